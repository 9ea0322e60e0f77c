//! Keeps the [`Timeline`] of the broker's clock in `config/clock.json`. Runs on shard 0.
use crate::Io;
use crate::base::clock::Timeline;
use crate::base::quiet::SharedLogLimiter;
use crate::shard::Shard;
use std::cell::RefCell;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use tracing::warn;
use uringmq_store::StoreError;
use uringmq_store::json_table::{self, Broken};
use uringmq_store::turn::AsyncLock;

const FILE: &str = "config/clock.json";

#[derive(Default)]
pub(crate) struct ClockFile {
    lock: AsyncLock,
    saved: RefCell<Option<Arc<Timeline>>>,
    failures: SharedLogLimiter,
}

pub(crate) async fn load(io: &Io, root: &Path) -> Result<Option<Timeline>, StoreError> {
    let parse = |text: &[u8]| serde_json::from_slice(text).map_err(|error| error.to_string());
    json_table::load_or(io, &root.join(FILE), Broken::StartWithout, parse).await
}

/// Looks for a step of the wall clock, and saves the timeline if it has changed. The next call retries a failure.
pub(crate) async fn save(shard: &Shard) {
    let file = &shard.clock_file;
    let _turn = file.lock.take().await;
    shard.clock.stamped_to(shard.marks.written.load(Ordering::Acquire));
    let timeline = shard.clock.check();
    if file.saved.borrow().as_ref() == Some(&timeline) {
        return;
    }
    let text = serde_json::to_vec(&*timeline).expect("numbers and a text");
    match json_table::save(&shard.io, &shard.config().store_root.join(FILE), &text).await {
        Ok(()) => *file.saved.borrow_mut() = Some(timeline),
        Err(error) => {
            if let Some(times) = file.failures.note(shard.steady_ms()) {
                warn!(file = FILE, %error, times, "failed to save table; retrying");
            }
        }
    }
}
