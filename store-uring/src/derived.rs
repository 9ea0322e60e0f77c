//! The order in which derived files (consume queues and key index) become durable and the checkpoint advances. Used by
//! the shards' background tasks, clean shutdown, recovery, and tests that crash between the steps.
//!
//! 1. Each shard calls [`sync_queues`]. The shard that owns the index also calls `Index::prepare`, which persists
//!    everything but the headers.
//! 2. The commit log is synced.
//! 3. [`advance`] raises the checkpoint's `index_ms`, and only then writes the index headers, because the Apache broker
//!    deletes index files newer than that time. Finally it advances the checkpoint to the last record that all shards
//!    and the log have synced.
pub mod compaction;
pub mod consume_queue;
pub mod dispatch;
pub mod index;
pub mod index_file;
pub mod inventory;

use crate::StoreError;
use crate::derived::consume_queue::ConsumeQueue;
use crate::derived::index::Index;
use crate::io::seeded::{Bug, bug};
use crate::io::{Io, together};
use crate::state::checkpoint::{self, Checkpoint};
use std::cell::Cell;
use std::path::Path;
use uringmq_proto::types::PhyOffset;

/// Maximum number of flushed entries that a shard's queues cache in total for pulls near the tail (14 MiB).
const RECENT_ENTRIES_MAX: usize = 256 * 1024;
/// Number of queues flushed and synced per round, chosen to limit unsynced data. Each queue dirties at least one page.
const PORTION_QUEUES: usize = crate::UNSYNCED_BYTES_MAX as usize / crate::io::ALIGN;

/// A shard's sync progress: its consume queue entries are durable up to and including the record at `last`. `last` is 0
/// if the shard has dispatched nothing yet.
#[derive(Clone, Copy, Debug)]
pub struct Synced {
    pub last: PhyOffset,
    pub last_ms: i64,
}

/// Concurrently flushes the queues that have at least `entries` unflushed entries. Up to `files_max` queues keep their
/// files open afterwards, because opening a file costs more than the write. Tries every queue, then returns the first
/// error.
pub async fn flush_queues<I: Io>(
    queues: &[&ConsumeQueue<I>],
    entries: u64,
    files_max: usize,
) -> Result<(), StoreError> {
    let held = files_held(queues, files_max);
    let due = queues.iter().filter(|queue| queue.dirty() && queue.unflushed() >= entries);
    let flushed = together::all(due.map(|queue| flush_one(queue, &held, files_max))).await;
    let share = RECENT_ENTRIES_MAX / queues.iter().filter(|queue| queue.has_recent()).count().max(1);
    for queue in queues {
        queue.keep_recent(share);
    }
    flushed
}

/// Closes the files of all but `files_max` queues, and returns the number of queues that still have open files.
fn files_held<I: Io>(queues: &[&ConsumeQueue<I>], files_max: usize) -> Cell<usize> {
    let holders = || queues.iter().filter(|queue| queue.holds_files());
    holders().skip(files_max).for_each(|queue| queue.close_idle());
    Cell::new(holders().count())
}

async fn flush_one<I: Io>(queue: &ConsumeQueue<I>, held: &Cell<usize>, files_max: usize) -> Result<(), StoreError> {
    let before = queue.holds_files();
    let flushed = queue.flush().await;
    if !before && queue.holds_files() {
        if held.get() < files_max { held.set(held.get() + 1) } else { queue.close_idle() }
    }
    flushed
}

/// Flushes and syncs `queues`, which belong to the store at `root`. Entries appended during the call may not be
/// covered. See [`flush_queues`] for `files_max`.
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

/// Writes the key index's file headers, after raising the checkpoint's index timestamp to `index_ms` (from
/// `Index::prepare`). The order matters, because the Apache broker deletes index files newer than that timestamp.
///
/// `now` is the current checkpoint. If headers are pending, it is rewritten even when unchanged, because a kill or a
/// failed sync may have left it only in the page cache.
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

/// Advances the checkpoint to the last record that `all` shards have synced, provided that record is below the log's
/// `durable` watermark. Returns the offset of the last record covered by the checkpoint on disk.
///
/// `index` is the key index with the result of its `prepare`, which must have run after those records were indexed.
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
