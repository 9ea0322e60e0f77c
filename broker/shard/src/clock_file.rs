//! Keeps the [`Timeline`] of the broker's clock in the store. Runs on shard 0.
//!
//! The *timeline* records the steps of the wall clock and where in the log they happened. With it, a record's store
//! time can be converted to steady time, also after a restart. The file has two copies.
use crate::Io;
use crate::Shard;
use crate::periodic::Task;
use std::cell::RefCell;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use uringmq_broker_rules::clock::Timeline;
use uringmq_proto::store_files::CLOCK;
use uringmq_store::StoreError;
use uringmq_store::io::turn::AsyncLock;
use uringmq_store::state::small_file::SmallFile;

#[derive(Default)]
pub struct ClockFile {
    lock: AsyncLock,
    /// The timeline that this process last saved.
    saved: RefCell<Option<Arc<Timeline>>>,
}

/// Waiting messages depend on the timeline, and nothing can rebuild it. The second copy covers a lost file, and a
/// `config/` that is restored from a backup.
pub async fn load(io: &Io, root: &Path) -> Result<Option<Timeline>, StoreError> {
    let is_newer = |main: &Timeline, second: &Timeline| second.version > main.version;
    Ok(CLOCK.load_newer(io, root, is_newer).await?.map(|chosen| chosen.value))
}

/// Looks for a step of the wall clock, and saves the timeline if it has changed. The next call retries a failure.
pub async fn save(shard: &Shard) {
    let file = &shard.clock_file;
    let _turn = file.lock.take().await;
    // A step that is noticed now must not apply to the records that are already written.
    shard.clock.stamped_to(shard.marks.written.load(Ordering::Acquire));
    let timeline = shard.clock.check();
    if file.saved.borrow().as_ref() == Some(&timeline) {
        return;
    }
    let saved = CLOCK.save(&shard.io, &shard.config().store_root, &*timeline).await;
    shard.report(Task::Save(CLOCK.name()), &saved);
    if saved.is_ok() {
        *file.saved.borrow_mut() = Some(timeline);
    }
}
