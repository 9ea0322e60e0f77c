//! Recovery on the production back end, for the broker and for `uringmq store`.
//!
//! A generic `async fn` is compiled in each crate that polls it. These functions have concrete types and return boxed
//! futures, so recovery is compiled once, in this crate.
use crate::commit_log::replay::{self, Replay};
use crate::io::glommio::GlommioIo;
use crate::recovery::open::{self, Opened, Progress};
use crate::{StoreConfig, StoreError};
use futures_util::future::LocalBoxFuture;

/// See [`replay::replay`].
pub fn replay_ring<'a>(io: &'a GlommioIo, config: &'a StoreConfig) -> LocalBoxFuture<'a, Result<Replay, StoreError>> {
    Box::pin(replay::replay(io, config))
}

/// See [`open::open_after`].
pub fn open<'a>(
    io: &GlommioIo,
    config: &'a StoreConfig,
    replay: &'a Replay,
    progress: &'a mut dyn FnMut(Progress),
) -> LocalBoxFuture<'a, Result<Opened, StoreError>> {
    Box::pin(open::open_after(io.clone(), config, replay, progress))
}
