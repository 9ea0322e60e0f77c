//! Saves the inventory of the consume queues and the key index after each checkpoint, and hands it out at startup.
//!
//! The *inventory* is a file that summarises each queue and index file as of the last checkpoint. With it, a start
//! notices one that was truncated, deleted or replaced by an older version. The store crate has its format.
use crate::Shard;
use crate::base::off_shard::run_off_shard;
use crate::base::pace::{OFFSET_ROWS, yield_periodically};
use std::rc::Rc;
use std::sync::Arc;
use tracing::{error, warn};
use uringmq_proto::types::QueueKey;
use uringmq_store::StoreError;
use uringmq_store::derived::index::FileSum;
use uringmq_store::derived::inventory::{self, Inventory, Rows};
use uringmq_store::recovery::open::RepairReport;
use uringmq_store::state::checkpoint;

/// Gives each queue and the key index their saved summaries, and turns on the checks of queue entries against the log.
/// Without a usable inventory, there are no summaries to give. Call once the shards have their queues, and before any
/// is read.
pub async fn load(shard: &Rc<Shard>, recovery: &RepairReport) {
    let is_unchanged = !recovery.has_findings();
    let saved = Arc::new(inventory::load(&shard.io, &shard.config().store_root).await.unwrap_or_default());
    shard.run_on_all(move |owner| resume(owner, saved.clone(), is_unchanged)).await;
}

/// One shard's part of [`load`]. A saved queue is skipped if this shard does not own it, or its topic is gone.
/// `is_unchanged` says that recovery has rebuilt and truncated no queue.
async fn resume(shard: Rc<Shard>, saved: Arc<Inventory>, is_unchanged: bool) {
    shard.check_queues();
    for (topic, queue_id, summary) in &saved.queues {
        let key = shard.topics.borrow().stored(topic).map(|topic| QueueKey { topic: topic.id, queue: *queue_id });
        let Some(queue) = key.and_then(|key| shard.queues.get(key)) else { continue };
        if is_unchanged {
            queue.cq.assume_last_entry(summary);
        }
        if let Err(error) = queue.cq.resume(summary).await {
            error!(topic, queue = queue_id, %error, "failed to check the start of a consume queue");
        }
    }
    if let Some(index) = &shard.index
        && let Err(error) = index.resume_sums(&saved.index).await
    {
        warn!(%error, "failed to read the key index; computing its checksums again");
    }
}

/// Saves the inventory. A failure only weakens the next start's checks, so it is not returned; a full disk is reported
/// elsewhere. Call on shard 0, while holding `checkpoint_turn`, so that the checkpoint does not move meanwhile.
pub(super) async fn save(shard: &Rc<Shard>) {
    if let Some(error) = try_save(shard).await.err().filter(|error| !error.is_no_space()) {
        warn!(%error, "failed to save the inventory; the next start may not detect lost queue files");
    }
}

async fn try_save(shard: &Rc<Shard>) -> Result<(), StoreError> {
    let root = shard.config().store_root.clone();
    let log_min = shard.marks.min();
    let (mut queues, mut index, mut count) = (Vec::new(), Vec::new(), 0);
    for listed in shard.run_on_all(list).await {
        let listed = listed?;
        queues.push(listed.queues);
        index.extend(listed.index);
        count += listed.count;
    }
    if queues.len() < usize::from(shard.shards) {
        return Ok(()); // a shard has stopped, so its queues would be missing
    }
    // The log offset up to which the checkpoint says that the queues are synced.
    let covered = checkpoint::read(&shard.io, &root).await?.logics_phy;
    let encoded = run_off_shard(count, move || inventory::encode(log_min, covered, &index, &queues)).await;
    inventory::save(&shard.io, &root, &encoded).await
}

/// One shard's part of the inventory.
#[derive(Default)]
struct Listed {
    queues: Rows,
    /// The number of queues, by which the work of encoding is estimated.
    count: usize,
    index: Vec<FileSum>,
}

async fn list(shard: Rc<Shard>) -> Result<Listed, StoreError> {
    let mut listed = Listed::default();
    for queue in shard.queues.all() {
        if let Some(summary) = queue.cq.summary().await {
            listed.queues.add_queue(&queue.topic.name, queue.key.queue, &summary);
        }
        yield_periodically(listed.count, OFFSET_ROWS).await;
        listed.count += 1;
    }
    if let Some(index) = &shard.index {
        listed.index = index.update_sums().await?;
    }
    Ok(listed)
}
