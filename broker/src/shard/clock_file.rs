//! Keeps the [`Timeline`] of the broker's clock in the store. Runs on shard 0.
use crate::Io;
use crate::base::clock::Timeline;
use crate::base::quiet::SharedLogLimiter;
use crate::shard::Shard;
use std::cell::RefCell;
use std::cmp::Reverse;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use tracing::warn;
use uringmq_store::StoreError;
use uringmq_store::json_table::{self, Broken};
use uringmq_store::turn::AsyncLock;

/// Waiting messages depend on the timeline, and nothing can rebuild it. The second copy covers a lost file, and a
/// `config/` that is restored from a backup.
const FILES: [&str; 2] = ["config/clock.json", "clock.json"];

#[derive(Default)]
pub(crate) struct ClockFile {
    lock: AsyncLock,
    saved: RefCell<Option<Arc<Timeline>>>,
    failures: SharedLogLimiter,
}

pub(crate) async fn load(io: &Io, root: &Path) -> Result<Option<Timeline>, StoreError> {
    let parse = |text: &[u8]| serde_json::from_slice(text).map_err(|error| error.to_string());
    let mut copies: Vec<Timeline> = Vec::new();
    for file in FILES {
        copies.extend(json_table::load_private(io, &root.join(file), Broken::StartWithout, parse).await?);
    }
    Ok(copies.into_iter().min_by_key(|copy| Reverse(copy.version)))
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
    for name in FILES {
        if let Err(error) = json_table::save(&shard.io, &shard.config().store_root.join(name), &text).await {
            if let Some(times) = file.failures.note(shard.steady_ms()) {
                warn!(file = name, %error, times, "failed to save table; retrying");
            }
            return;
        }
    }
    *file.saved.borrow_mut() = Some(timeline);
}
