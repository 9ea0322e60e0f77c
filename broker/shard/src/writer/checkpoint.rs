//! Writes the checkpoint, and trims the consume queues and the index after retention deletes segments. Runs on shard 0.
pub mod inventory;

use crate::ConsumeQueue;
use crate::periodic::Task;
use crate::upkeep::{TICK_MS, files_max};
use crate::{Shard, clock_file};
use std::rc::Rc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};
use tracing::{debug, error};
use uringmq_broker_rules::placement;
use uringmq_proto::store_files;
use uringmq_proto::types::PhyOffset;
use uringmq_runtime::{sleep, until_tick};
use uringmq_store::StoreError;
use uringmq_store::derived::{self, Synced};

/// A checkpoint is due after this many dispatched bytes (or one segment, if that is less), or after
/// `CHECKPOINT_PERIOD`. Checkpoints are spaced out because each rewrites most pages of the index's hash slots.
/// Replaying this much log at startup takes about 0.25 s.
const CHECKPOINT_BYTES: u64 = 256 * 1024 * 1024;

/// Log growth of `CHECKPOINT_BYTES` triggers a checkpoint only if it also amounts to this many bytes per unsynced
/// consume queue, because writing and syncing one queue file costs as much as a dozen sends.
const CHECKPOINT_QUEUE_BYTES: u64 = 64 * 1024;

const CHECKPOINT_PERIOD: Duration = Duration::from_secs(10);

/// Syncs this shard's consume queues, and returns the commit log position that they cover. The shard that has the key
/// index also syncs its entries, and returns the index's end timestamp (ms) for the checkpoint.
async fn sync_derived(shard: Rc<Shard>) -> Result<(Synced, Option<i64>), StoreError> {
    let (last, last_ms) = shard.dispatch.last();
    let queues = shard.queues.all();
    let root = shard.config().store_root.clone();
    let all: Vec<&ConsumeQueue> = queues.iter().map(|queue| &queue.cq).collect();
    derived::sync_queues(&shard.io, &root, &all, files_max(&shard)).await?;
    let index_ms = match &shard.index {
        Some(index) => Some(index.prepare().await?),
        None => None,
    };
    Ok((Synced { last, last_ms }, index_ms))
}

const SAVE: Task = Task::Save(store_files::CHECKPOINT.name());

/// Writes a checkpoint whenever enough data or time has accumulated, and trims queues after retention. Runs on shard 0.
pub async fn checkpoint_periodically(shard: Rc<Shard>) {
    let mut last_at = shard.dispatch.at();
    let mut last_time = Instant::now();
    let mut trimmed = shard.marks.min();
    {
        let _turn = shard.checkpoint_turn.take().await;
        inventory::save(&shard).await; // Recovery may have moved the checkpoint.
    }
    while !shard.gate.is_closed() {
        sleep(until_tick(Duration::from_millis(TICK_MS * 2))).await;
        clock_file::save(&shard).await;
        shard.take_quiet_hints();
        let at = shard.dispatch.at();
        let now = Instant::now();
        let min = shard.marks.min();
        if min > trimmed {
            trimmed = min;
            trim(&shard, min).await;
        }
        let grown = at.0.saturating_sub(last_at.0);
        let is_urgent = shard.run_on(placement::indexer(shard.shards), flush_index).await == Some(true);
        let is_time = now - last_time >= CHECKPOINT_PERIOD;
        // A failed checkpoint is repeated even if the log has not grown, so that its finding can end.
        let is_due = if at == last_at {
            is_time && shard.failures.has(SAVE)
        } else {
            is_urgent || is_time || is_due_by_size(&shard, grown).await
        };
        if !is_due {
            continue;
        }
        last_at = at;
        last_time = now;
        let written = write_checkpoint(&shard).await;
        shard.report(SAVE, &written);
        if written.is_ok() {
            debug!(%at, "checkpoint");
        }
    }
}

/// Writes new index entries early, so that the checkpoint does not have to write all of them at once. Returns
/// whether the entries need a checkpoint now.
async fn flush_index(shard: Rc<Shard>) -> bool {
    if let Some(index) = shard.index.as_ref().filter(|index| index.has_header()) {
        let _ = index.flush().await; // the checkpoint tries again, and logs a failure
    }
    shard.charge_unflushed();
    shard.index_needs_checkpoint()
}

/// Whether a checkpoint is due for a log that has grown by `grown` bytes since the last one.
async fn is_due_by_size(shard: &Rc<Shard>, grown: u64) -> bool {
    // Estimate the number of dirty queues by sampling one shard.
    let serving = placement::serving(shard.shards);
    let count = |sample: Rc<Shard>| async move { sample.queues.all().iter().filter(|queue| queue.cq.dirty()).count() };
    let queues = async { (shard.run_on(serving.start, count).await.unwrap_or(0) * serving.len()) as u64 };
    grown >= shard.config().segment_bytes
        || (grown >= CHECKPOINT_BYTES && grown >= queues.await * CHECKPOINT_QUEUE_BYTES)
}

/// Writes a checkpoint that covers what all shards have synced, and never more than the durable part of the commit log.
/// Call on shard 0. Concurrent calls are serialized.
pub async fn write_checkpoint(shard: &Rc<Shard>) -> Result<(), StoreError> {
    assert_eq!(shard.id, 0, "shard 0 owns the checkpoint");
    let _turn = shard.checkpoint_turn.take().await;
    let written = write_next_checkpoint(shard).await;
    let ok = written.is_ok();
    shard
        .run_on(shard.writer_shard, move |s| async move {
            s.writer().checkpoint_tried(ok);
        })
        .await;
    written
}

async fn write_next_checkpoint(shard: &Rc<Shard>) -> Result<(), StoreError> {
    let root = shard.config().store_root.clone();
    let mut all = Vec::with_capacity(shard.shards as usize);
    let mut index_ms = None;
    for synced in shard.run_on_all(sync_derived).await {
        let (synced, prepared) = synced?;
        all.push(synced);
        index_ms = index_ms.or(prepared);
    }
    if all.len() < shard.shards as usize {
        return Ok(()); // a shard has already stopped, and its queues may not be synced
    }
    clock_file::save(shard).await;
    let synced_log = shard.run_on(shard.writer_shard, |s| async move { super::sync(&s).await }).await;
    let Some(durable) = synced_log else { return Ok(()) };
    let advance = move |indexer: Rc<Shard>| async move {
        derived::advance(&indexer.io, &root, indexer.index.as_ref().zip(index_ms), &all, durable?).await
    };
    if let Some(covered) = shard.run_on(placement::indexer(shard.shards), advance).await {
        shard.marks.checkpointed.fetch_max(covered?.0, Ordering::AcqRel);
        inventory::save(shard).await;
    }
    Ok(())
}

async fn trim(shard: &Rc<Shard>, min: PhyOffset) {
    shard
        .run_on_all(move |s| async move {
            s.reader.trim(min);
            for queue in s.queues.all() {
                if let Err(e) = queue.cq.trim(min).await {
                    error!(topic = %queue.topic.name, queue = queue.key.queue, error = %e, "failed to trim consume queue");
                }
            }
            if let Some(index) = &s.index
                && let Err(e) = index.trim(min).await
            {
                error!(error = %e, "failed to trim index");
            }
        })
        .await;
    debug!(%min, "queues and index trimmed");
}
