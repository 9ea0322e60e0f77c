//! Reads the queues of the broker's system topics, for the delivery services and the state log. A caller keeps its own
//! offset, reads a batch of entries with [`step`] or [`step_below`], and then reads their records. It can also resume
//! at [`stored_progress`], search with [`skip_below`] or [`count_expiring`], and wait with [`await_entry`].
//!
//! | Record reader | Use it | A missing or corrupt record |
//! | --- | --- | --- |
//! | [`each_record`] | To scan a queue to its end, on a master or an acting slave | Is skipped |
//! | [`visit_records`] | To look at the records of any number of entries, without keeping them | Is skipped |
//! | [`records_of`] | To keep the records of one batch of entries, each with its own result | Is `None` |
//! | [`logged_records_of`] | Like `records_of`, where an unreachable tier must not be an error | Is `None` |
//! | [`read_in_order`] | To copy records out of an expiring segment; it reads the log ahead | Is an empty buffer |
use crate::delivery::carry::{Expiring, Mode, batch_len};
use crate::delivery::escape;
use crate::delivery::escape::Escape;
use std::ops::Range;
use std::rc::Rc;
use uringmq_broker_shard::Shard;
use uringmq_broker_shard::base::error::stopping;
use uringmq_broker_shard::queue_info::bounds;
use uringmq_proto::queue_entry::Entry;
use uringmq_proto::record::{self, Found, Record};
use uringmq_proto::types::{PhyOffset, QueueKey, QueueOffset};
use uringmq_runtime::{yield_if_needed, yield_to_io};
use uringmq_store::StoreError;
use uringmq_store::derived::dispatch;

/// The consumer offset of a system group, clamped to the queue's bounds. Defaults to the queue's minimum offset.
pub(crate) async fn stored_progress(shard: &Rc<Shard>, key: QueueKey, group: &'static str) -> Result<u64, StoreError> {
    let asked = shard.run_on(shard.owner(key), move |owner| async move {
        let (min, max) = bounds(&owner, key);
        let stored = owner.offsets.get(key, group).and_then(|offset| u64::try_from(offset).ok());
        stored.map_or(min, |offset| offset.clamp(min, max))
    });
    asked.await.ok_or_else(stopping)
}

/// Calls `each` with the offset, entry and record of every readable message, starting at the queue offset `at`. Returns
/// the offset reached. Call on shard 0.
///
/// # Errors
/// Fails if a read fails, shutdown begins, or the slave stops acting as master.
pub(crate) async fn each_record(
    escape: &Escape,
    key: QueueKey,
    mut at: u64,
    mut each: impl FnMut(u64, &Entry, &Record<'_>),
) -> Result<u64, StoreError> {
    let shard = &escape.shard;
    while !shard.stopping.is_closed() && escape::is_master_or_acting(escape) {
        let entries = match step(shard, key, at).await? {
            Step::Entries(entries) if !entries.is_empty() => entries,
            Step::Outside(first) if first > at => {
                at = first;
                continue;
            }
            _ => return Ok(at),
        };
        visit_records(shard, &entries, |index, record| each(at + index as u64, &entries[index], record)).await?;
        at += entries.len() as u64;
        yield_if_needed().await;
    }
    Err(stopping())
}

/// Calls `each` with the index and record of every entry whose record is readable. Unlike a read of one record at a
/// time, this does not fetch the blocks of the log around thinly spread records.
pub(crate) async fn visit_records(
    shard: &Shard,
    entries: &[Entry],
    mut each: impl FnMut(usize, &Record<'_>),
) -> Result<(), StoreError> {
    let mut from = 0;
    while from < entries.len() {
        let to = from + batch_len(entries[from..].iter().map(|entry| entry.bytes));
        for (index, bytes) in (from..).zip(logged_records_of(shard, &entries[from..to]).await) {
            if let Some(bytes) = bytes?
                && let Ok(Found::Record(record)) = record::parse(&bytes, false)
            {
                each(index, &record);
            }
        }
        from = to;
        yield_if_needed().await;
    }
    Ok(())
}

/// Skips the leading `offsets` of a queue whose records start before the log offset `phy`, and returns the next one.
/// It may stop early at a placeholder. The reads grow with the logarithm of the distance.
pub(crate) async fn skip_below(
    shard: &Rc<Shard>,
    key: QueueKey,
    mut offsets: Range<u64>,
    phy: PhyOffset,
) -> Result<u64, StoreError> {
    let first = offsets.start;
    while !offsets.is_empty() {
        // Double the distance from `first`, but probe no further than the middle of what is left.
        let skipped = offsets.start - first;
        let probe = offsets.start + skipped.min((offsets.end - offsets.start) / 2);
        let entries = step(shard, key, probe).await?.into_entries();
        let below = entries.iter().take_while(|entry| !entry.is_hole() && entry.phy < phy).count();
        if below == 0 {
            offsets.end = probe;
            continue;
        }
        offsets.start = offsets.end.min(probe + below as u64);
        if below < entries.len() {
            break;
        }
    }
    Ok(offsets.start)
}

/// The result of reading a queue at an offset.
pub(crate) enum Step {
    /// The next entries; none at the end of the queue.
    Entries(Vec<Entry>),
    /// The offset is outside the queue, after retention or a truncation. Holds the nearest valid offset.
    Outside(u64),
}

impl Step {
    /// Returns the entries, or an empty list if the offset was outside the queue.
    pub(crate) fn into_entries(self) -> Vec<Entry> {
        match self {
            Step::Entries(entries) => entries,
            Step::Outside(_) => Vec::new(),
        }
    }
}

/// Reads a queue from an offset, on any shard. The caller keeps the offset, since each service saves its progress in
/// its own way.
pub(crate) async fn step(shard: &Rc<Shard>, key: QueueKey, from: u64) -> Result<Step, StoreError> {
    let fetched = shard.run_on(shard.owner(key), move |owner| fetch(owner, key, from)).await.ok_or_else(stopping)??;
    Ok(match from.clamp(fetched.min, fetched.max) {
        inside if inside == from => Step::Entries(fetched.entries),
        nearest => Step::Outside(nearest),
    })
}

/// Reads the next entries at or after the queue offset `from` whose records start before the log offset `end`. Returns
/// the queue offset of the first entry, and the entries.
pub(crate) async fn step_below(
    shard: &Rc<Shard>,
    key: QueueKey,
    mut from: u64,
    end: PhyOffset,
) -> Result<(u64, Vec<Entry>), StoreError> {
    while !shard.stopping.is_closed() {
        yield_to_io().await;
        match step(shard, key, from).await? {
            Step::Outside(first) if first > from => from = first,
            found => return Ok((from, found.into_entries().into_iter().take_while(|entry| entry.phy < end).collect())),
        }
    }
    Err(stopping())
}

/// Counts the entries at or after `from` whose records lie in the expiring segment and whose queue offset satisfies
/// `waits`. Except in [`Mode::Drop`], stops after the first batch with a match.
pub(crate) async fn count_expiring(
    shard: &Rc<Shard>,
    key: QueueKey,
    mut from: u64,
    segment: Expiring,
    waits: impl Fn(u64) -> bool,
) -> Result<u64, StoreError> {
    let mut count = 0;
    loop {
        let (first, entries) = step_below(shard, key, from, segment.end).await?;
        let is_stored = |entry: &Entry| !entry.is_hole() && entry.phy >= shard.marks.min();
        count += (first..).zip(&entries).filter(|(at, entry)| is_stored(entry) && waits(*at)).count() as u64;
        if entries.is_empty() || (count > 0 && segment.mode != Mode::Drop) {
            return Ok(count);
        }
        from = first + entries.len() as u64;
    }
}

/// Reads the record of each consume queue entry. An item is `None` if the entry is a placeholder without a message, or
/// its record has expired or is corrupt.
pub(crate) async fn records_of(shard: &Shard, entries: &[Entry]) -> Vec<Result<Option<Vec<u8>>, StoreError>> {
    let stored = entries.iter().filter(|entry| !entry.is_hole()).map(|entry| (entry.phy, entry.bytes));
    let mut reads = shard.stored_records(stored).await.into_iter();
    entries.iter().filter_map(|entry| if entry.is_hole() { Some(Ok(None)) } else { reads.next() }).collect()
}

/// Like [`records_of`], for a queue that has no history in the tier. A missing record is `None` even while the bucket
/// is unreachable, so that it cannot stop a start.
pub(crate) async fn logged_records_of(shard: &Shard, entries: &[Entry]) -> Vec<Result<Option<Vec<u8>>, StoreError>> {
    let mut reads = records_of(shard, entries).await;
    for (read, entry) in reads.iter_mut().zip(entries).filter(|(read, _)| read.is_err()) {
        *read = shard.stored_record(entry.phy, entry.bytes).await;
    }
    reads
}

/// Reads records, given their offsets and sizes in log order. An expired or corrupt record yields an empty buffer.
pub(crate) async fn read_in_order(
    shard: &Rc<Shard>,
    places: impl Iterator<Item = (PhyOffset, u32)>,
) -> Result<Vec<Vec<u8>>, StoreError> {
    let mut records = Vec::new();
    for (phy, bytes) in places {
        records.push(shard.stored_record(phy, bytes).await?.unwrap_or_default());
        shard.read_ahead();
    }
    Ok(records)
}

/// The longest sleep of a service that waits for entries.
pub(crate) const IDLE_MAX: std::time::Duration = std::time::Duration::from_secs(30);

/// Waits until the queue may have an entry at `from`, or at most for `IDLE_MAX`. Does not poll, so idle shards can
/// sleep.
pub(crate) async fn await_entry(shard: &Rc<Shard>, key: QueueKey, from: u64) {
    let wait = move |owner: Rc<Shard>| async move {
        if bounds(&owner, key).1 == from {
            owner.await_entries(owner.dispatch.batches.at(), IDLE_MAX).await;
        }
    };
    shard.run_on(shard.owner(key), wait).await;
}

/// The maximum number of entries per fetch from a queue's owner.
pub(crate) const FETCH_ENTRIES: usize = 256;

/// A queue's offset bounds and a batch of its entries.
pub(crate) struct Fetched {
    pub min: u64,
    pub max: u64,
    /// The entries starting at the requested offset. Empty if that offset is not in `min..max`.
    pub entries: Vec<Entry>,
}

/// Reads a batch of entries starting at `from`. Call on the queue's owner.
pub(crate) async fn fetch(owner: Rc<Shard>, key: QueueKey, from: u64) -> Result<Fetched, StoreError> {
    owner.assert_owns(key);
    let Some(queue) = owner.queues.get(key) else {
        return Ok(Fetched { min: 0, max: 0, entries: Vec::new() });
    };
    let min = queue.cq.min().0;
    let max = queue.cq.max().0;
    let mut entries = Vec::new();
    if (min..max).contains(&from) {
        queue.cq.read(QueueOffset(from), FETCH_ENTRIES.min((max - from) as usize), &mut entries).await?;
        for entry in entries.iter_mut().filter(|entry| entry.tags().is_none()) {
            entry.tags_code = deliver_ms(&owner, key, entry).await?;
        }
    }
    Ok(Fetched { min, max, entries })
}

/// Recomputes the delivery time of a delayed message whose consume queue extension unit is lost: its store time plus
/// its level's delay. Returns 0 if the record is lost too, so that the entry is due at once and is skipped.
async fn deliver_ms(owner: &Rc<Shard>, key: QueueKey, entry: &Entry) -> Result<i64, StoreError> {
    let Some(bytes) = owner.stored_record(entry.phy, entry.bytes).await? else { return Ok(0) };
    let Ok(Found::Record(record)) = record::parse(&bytes, false) else { return Ok(0) };
    let levels = owner.appends.delay_levels_ms();
    let delay_ms = dispatch::level_delay_ms(i32::try_from(key.queue + 1).unwrap_or(i32::MAX), levels);
    Ok(record.store_timestamp_ms.saturating_add(delay_ms))
}
