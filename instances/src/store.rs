//! Wrappers for the functions that open the store. They use the real disk (`GlommioIo`) and return boxed futures.
#![allow(deprecated)]
use std::pin::Pin;
use uringmq_proto::types::PhyOffset;
use uringmq_store::commit_log::Appender;
use uringmq_store::commit_log::replay::{self, Replay};
use uringmq_store::io::glommio::GlommioIo;
use uringmq_store::open::{self, Opened, Progress};
use uringmq_store::timer::{self, TimerFiles, TimerStore};
use uringmq_store::timer_check::TimerCheck;
use uringmq_store::{StoreConfig, StoreError};

pub type Opening<'a, T> = Pin<Box<dyn Future<Output = Result<T, StoreError>> + 'a>>;

/// Calls [`replay::replay`] and boxes the future.
pub fn replay<'a>(io: &'a GlommioIo, config: &'a StoreConfig) -> Opening<'a, Replay> {
    Box::pin(replay::replay(io, config))
}

/// Calls [`open::open_after`] and boxes the future.
pub fn recover<'a>(
    io: GlommioIo,
    config: &'a StoreConfig,
    replay: &'a Replay,
    progress: &'a mut dyn FnMut(Progress),
) -> Opening<'a, Opened> {
    Box::pin(open::open_after(io, config, replay, progress))
}

/// Calls [`Appender::open`] and boxes the future.
pub fn open_log(
    io: GlommioIo,
    config: &StoreConfig,
    min: PhyOffset,
    end: PhyOffset,
) -> Opening<'_, Appender<GlommioIo>> {
    Box::pin(Appender::open(io, config, min, end))
}

/// Calls [`timer::open`] and boxes the future.
pub fn open_timers<'a>(
    io: GlommioIo,
    files: &'a TimerFiles,
    check: &'a TimerCheck,
    log_end: PhyOffset,
) -> Opening<'a, TimerStore<GlommioIo>> {
    Box::pin(timer::open(io, files, check, log_end))
}
