//! The order in which derived files (consume queues and key index) become durable and the checkpoint advances. Used by the shards'
//! background tasks, clean shutdown, recovery, and tests that crash between the steps.
//!
//! 1. Each shard calls [`sync_queues`]. The shard that owns the index also calls `Index::prepare`, which persists everything but the
//!    headers.
//! 2. The commit log is synced.
//! 3. [`advance`] raises the checkpoint's `index_ms`, and only then writes the index headers, because the Apache broker deletes index files
//!    newer than that time. Finally it advances the checkpoint to the last record that all shards and the log have synced.
pub mod compaction;
pub mod consume_queue;
pub mod dispatch;
pub mod index;
pub mod index_file;

use crate::StoreError;
use crate::derived::consume_queue::ConsumeQueue;
use crate::derived::index::Index;
use crate::io::seeded::{Bug, bug};
use crate::io::{Io, together};
use crate::state::checkpoint::{self, Checkpoint};
use std::cell::Cell;
use std::path::Path;
use uringmq_proto::types::PhyOffset;

/// Flushed entries that the queues of a shard keep in memory for hot pulls, all together: 14 MiB.
const RECENT_ENTRIES_MAX: usize = 256 * 1024;
/// Queues that are flushed and synced at a time. Each has a page at least to write.
const PORTION_QUEUES: usize = crate::UNSYNCED_BYTES_MAX as usize / crate::io::ALIGN;

/// How far one shard's queues are synced: all entries of its queues up to and with the record at `last`. 0: it dispatched nothing yet.
#[derive(Clone, Copy, Debug)]
pub struct Synced {
    pub last: PhyOffset,
    pub last_ms: i64,
}

/// Flushes those queues that have at least `entries` for it, several at once, and lets `files_max` of all keep their files open until the next
/// time: opening one costs more than what is written to it. The first error, once all were tried.
pub async fn flush_queues<I: Io>(
    queues: &[&ConsumeQueue<I>],
    entries: u64,
    files_max: usize,
) -> Result<(), StoreError> {
    let held = files_held(queues, files_max);
    let due = queues.iter().filter(|queue| queue.dirty() && queue.unflushed() >= entries);
    let flushed = together::all(due.map(|queue| flush_one(queue, &held, files_max))).await;
    let share = RECENT_ENTRIES_MAX / queues.iter().filter(|queue| queue.has_recent()).count().max(1);
    queues.iter().for_each(|queue| queue.keep_recent(share));
    flushed
}

/// How many queues hold files, once those beyond `files_max` have closed theirs.
fn files_held<I: Io>(queues: &[&ConsumeQueue<I>], files_max: usize) -> Cell<usize> {
    let holders = || queues.iter().filter(|queue| queue.holds_files());
    holders().skip(files_max).for_each(|queue| queue.close_idle());
    Cell::new(holders().count())
}

async fn flush_one<I: Io>(queue: &ConsumeQueue<I>, held: &Cell<usize>, files_max: usize) -> Result<(), StoreError> {
    let before = queue.holds_files();
    let flushed = queue.flush().await;
    if !before && queue.holds_files() {
        match held.get() < files_max {
            true => held.set(held.get() + 1),
            false => queue.close_idle(),
        }
    }
    flushed
}

/// Flushes and syncs queues of one store, whose root is `root`; `files_max` as for [`flush_queues`]. What is appended meanwhile may be left out.
pub async fn sync_queues<I: Io>(
    io: &I,
    root: &Path,
    queues: &[&ConsumeQueue<I>],
    files_max: usize,
) -> Result<(), StoreError> {
    let held = files_held(queues, files_max);
    let due: Vec<_> = queues.iter().copied().filter(|queue| queue.dirty() || queue.unsynced()).collect();
    for portion in due.chunks(PORTION_QUEUES) {
        let dirty = portion.iter().filter(|queue| queue.dirty());
        together::all(dirty.map(|queue| flush_one(queue, &held, files_max))).await?;
        if !bug(Bug::CheckpointBeforeQueueSync) {
            ConsumeQueue::sync_many(io, root, portion).await?;
        }
    }
    Ok(())
}

/// Writes the headers of an index whose `prepare` gave `index_ms`, and first a checkpoint that covers them. `now` is the checkpoint as it was
/// read. It is written even if it already covers them, because a kill or a failed sync may have left it in the page cache only.
pub(crate) async fn commit_index<I: Io>(
    io: &I,
    root: &Path,
    now: &mut Checkpoint,
    index: &Index<I>,
    index_ms: i64,
) -> Result<(), StoreError> {
    if index_ms > now.index_ms || index.has_prepared() {
        now.index_ms = now.index_ms.max(index_ms);
        checkpoint::write(io, root, now).await?;
    }
    index.commit().await
}

/// Writes the checkpoint that `all` shards and the log, synced up to `durable`, allow; nothing when they allow none yet. `index`: with what
/// `prepare` gave for it after the records of `all` were put. Returns the record that the checkpoint on the disk covers now.
pub async fn advance<I: Io>(
    io: &I,
    root: &Path,
    index: Option<(&Index<I>, i64)>,
    all: &[Synced],
    durable: PhyOffset,
) -> Result<PhyOffset, StoreError> {
    let mut now = checkpoint::read(io, root).await?;
    if let Some((index, index_ms)) = index {
        commit_index(io, root, &mut now, index, index_ms).await?;
    }
    let Some(least) = all.iter().min_by_key(|synced| synced.last) else { return Ok(now.logics_phy) };
    if least.last >= durable || least.last == PhyOffset(0) {
        return Ok(now.logics_phy);
    }
    let next = Checkpoint {
        physic_ms: least.last_ms.max(now.physic_ms),
        logics_ms: least.last_ms,
        logics_phy: least.last,
        ..now
    };
    if next != now {
        checkpoint::write(io, root, &next).await?;
    }
    Ok(next.logics_phy)
}
