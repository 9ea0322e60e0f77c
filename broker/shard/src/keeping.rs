//! Moves the messages that must outlive their segment into a queue's kept files, and releases them again. Runs on the
//! queue's owner. The services above decide from which offset on a queue's messages must stay.
//!
//! Kept messages always reach up to the commit log. So a queue that has any goes on keeping all later ones, until they
//! are released too.
use crate::queue_info::{entry_at, first_from, steady_time_at};
use crate::queues::Queue;
use crate::time_search::{Boundary, search};
use crate::{Io, KeptFiles, Shard};
use std::ops::Range;
use std::rc::Rc;
use std::time::{Duration, Instant};
use tracing::error;
use uringmq_base::units::HOUR_MS;
use uringmq_broker_rules::findings::{self, Level};
use uringmq_proto::queue_entry::Entry;
use uringmq_proto::types::{PhyOffset, QueueOffset};
use uringmq_runtime::yield_to_io;
use uringmq_store::StoreError;
use uringmq_store::derived::compaction::{Draft, Stored};

/// One step of a copy, between two yields, has at most this many records, and about this size.
const STEP_ENTRIES: usize = 64;
const STEP_BYTES_ENOUGH: u64 = 64 << 10;
/// A limit drops messages all the time, and each cut writes a file again. So a queue is cut only this often.
const CUT_PERIOD: Duration = Duration::from_secs(3600);

impl Queue {
    /// The first offset that had to stay at the last [`release`], or 0 if there has been none since the start.
    pub fn claimed_from(&self) -> u64 {
        self.claimed_from.get()
    }
}

/// How long an operator has to put tables right that no replica can confirm.
pub const PAUSE_HOURS: i64 = 72;

/// Releases nothing for [`PAUSE_HOURS`]. A table that was lost or edited may lack the group or the `reserve.time` that
/// claims a message.
pub async fn pause_releases(shard: &Rc<Shard>) {
    let until_ms = shard.steady_ms() + PAUSE_HOURS * HOUR_MS;
    shard.run_on_all(move |each| async move { each.queues.releases_paused_until_ms.set(until_ms) }).await;
}

/// Whether the tables may lack claims, so that all that has outlived the commit log must stay.
pub fn are_releases_paused(shard: &Shard) -> bool {
    shard.steady_ms() < shard.queues.releases_paused_until_ms.get()
        || matches!(shard.findings.level(findings::TABLES), Some(Level::Incomplete | Level::Fault))
}

/// Whether a release takes effect at once, or only as far as the previous one agreed.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Release {
    AtOnce,
    /// Leaves time for a claim that was out of sight for a moment, as a lease is while its retry is written.
    IfConfirmed,
}

/// Deletes the kept files that have no message from `claimed_from` on, and dropped messages whatever claims them.
pub async fn release(queue: &Queue, claimed_from: u64, how: Release) -> Result<(), StoreError> {
    let Some(kept) = queue.kept() else { return Ok(()) };
    let claimed_before = queue.claimed_from.replace(claimed_from);
    let below = if how == Release::AtOnce { claimed_from } else { claimed_from.min(claimed_before) };
    kept.release_below(below.max(queue.floor())).await?;
    let may_have_dropped = kept.offsets().is_some_and(|offsets| offsets.start < queue.floor());
    let may_cut = queue.cut_at.get().is_none_or(|at| at.elapsed() >= CUT_PERIOD);
    if may_have_dropped && may_cut && kept.damaged().is_none() && kept.cut_below(queue.floor()).await? {
        queue.cut_at.set(Some(Instant::now()));
    }
    Ok(())
}

/// The offsets of the messages that the commit log has below the log offset `below`, from the offset `from` on.
async fn logged(shard: &Shard, queue: &Queue, from: u64, below: PhyOffset) -> Result<Range<u64>, StoreError> {
    let from = from.min(queue.cq.max().0).max(queue.cq.min().0);
    let start = first_from(queue, from, shard.marks.min().0).await?;
    Ok(start..first_from(queue, start, below.0).await?)
}

/// Returns an offset below which all messages are older than `age_ms`. `None` if all are older that are kept, or that
/// lie below the log offset `below`.
pub async fn first_young(
    shard: &Shard,
    queue: &Queue,
    age_ms: i64,
    below: PhyOffset,
) -> Result<Option<u64>, StoreError> {
    let cutoff_ms = shard.steady_ms().saturating_sub(shard.clock.with_downtime(age_ms));
    let is_old = |stored: Stored| shard.steady_of(stored.ms, stored.phy) < cutoff_ms;
    if let Some(kept) = queue.kept()
        && let Some(offset) = kept.first_young(is_old).await?
    {
        return Ok(Some(offset));
    }
    if below <= shard.marks.min() {
        return Ok(None);
    }
    let from = queue.kept_offsets().map_or(0, |kept| kept.end).max(queue.floor());
    let offsets = logged(shard, queue, from, below).await?;
    // A message without a time is damaged, and says nothing about those before it.
    let time_at = async |offset| Ok::<_, StoreError>(steady_time_at(shard, queue, offset).await?.or(Some(i64::MAX)));
    let first = if offsets.is_empty() || time_at(offsets.start).await? >= Some(cutoff_ms) {
        offsets.start
    } else {
        search(offsets.start, offsets.end, cutoff_ms, Boundary::Lower, time_at).await?
    };
    Ok(offsets.contains(&first).then_some(first))
}

/// Copies the messages from the offset `from` on that lie below the log offset `below` into the kept files, and syncs
/// them. Returns their size. All records below `below` must be dispatched.
pub async fn move_out(shard: &Rc<Shard>, queue: &Queue, from: u64, below: PhyOffset) -> Result<u64, StoreError> {
    let offsets = match queue.kept_offsets() {
        Some(kept) => kept.end.max(queue.cq.min().0)..first_from(queue, queue.cq.min().0, below.0).await?,
        // Gaps before the first file of a compaction topic are left for a slave's copy from its master.
        None if queue.compacts() => queue.cq.min().0..first_from(queue, queue.cq.min().0, below.0).await?,
        None => begin(shard, queue, from.max(queue.floor()), below).await?,
    };
    if offsets.is_empty() {
        return Ok(0);
    }
    let kept = shard.queues.kept_files(queue);
    let copied = copy(shard, queue, kept, offsets).await;
    if queue.compacts() {
        shard.queues.compaction_due.set(); // even after an error: compaction may free disk space
    }
    if kept.is_destroyed() { Ok(0) } else { copied }
}

/// For a queue without kept messages: returns the offsets to copy, and lets its files cover those before them.
async fn begin(shard: &Shard, queue: &Queue, from: u64, below: PhyOffset) -> Result<Range<u64>, StoreError> {
    if queue.kept().is_none() && from >= queue.cq.max().0 {
        return Ok(0..0);
    }
    let mut offsets = logged(shard, queue, from, below).await?;
    if offsets.is_empty() {
        if queue.kept().is_none() {
            return Ok(offsets);
        }
        let end = first_from(queue, queue.cq.min().0, below.0).await?;
        offsets = end..end;
    } else if let Some(first) = entry_at(queue, offsets.start).await? {
        offsets.start = first.base; // a record of several messages stays whole
    }
    let kept = shard.queues.kept_files(queue);
    match kept.begin_at(offsets.start).await {
        Err(_) if kept.is_destroyed() => Ok(0..0),
        outcome => outcome.map(|()| offsets),
    }
}

async fn copy(shard: &Rc<Shard>, queue: &Queue, kept: &KeptFiles, offsets: Range<u64>) -> Result<u64, StoreError> {
    let mut at = offsets.start;
    let mut draft = None::<Draft<Io>>;
    let mut copied_bytes = 0;
    while at < offsets.end {
        let entries = next_step(queue, at..offsets.end).await?;
        if entries.is_empty() {
            break; // the queue was deleted
        }
        shard.await_cold_turn().await;
        let is_wanted = |entry: &Entry| !entry.is_hole() && entry.phy >= shard.marks.min();
        let extents = entries.iter().filter(|entry| is_wanted(entry)).map(|entry| (entry.phy, entry.bytes));
        let mut records = shard.stored_records(extents).await.into_iter();
        shard.read_ahead_if_dense(entries[0].phy);
        for entry in &entries {
            let open = match &mut draft {
                Some(open) => open,
                None => draft.insert(kept.draft(at).await?),
            };
            if is_wanted(entry) {
                let record = records.next().transpose()?.flatten().unwrap_or_default();
                if !open.push(entry.base, &record).await? {
                    error!(at = %entry.phy, topic = %queue.topic.name, "skipped a damaged record");
                }
                copied_bytes += record.len() as u64;
            }
            at = entry.end();
            if let Some(full) = draft.take_if(|open| open.is_full()) {
                kept.add(full, at).await?;
            }
        }
        yield_to_io().await;
    }
    if let Some(draft) = draft {
        kept.add(draft, at).await?;
    }
    Ok(copied_bytes)
}

/// The first entries of `offsets`, as many as one step takes.
async fn next_step(queue: &Queue, offsets: Range<u64>) -> Result<Vec<Entry>, StoreError> {
    let mut entries = Vec::new();
    queue.cq.read(QueueOffset(offsets.start), STEP_ENTRIES, &mut entries).await?;
    let mut bytes = 0;
    entries.retain(|entry| {
        let fits = entry.base < offsets.end && bytes < STEP_BYTES_ENOUGH;
        bytes += u64::from(entry.bytes);
        fits
    });
    Ok(entries)
}
