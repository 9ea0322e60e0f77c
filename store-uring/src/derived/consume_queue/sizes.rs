//! Adds up the sizes of a queue's records from its entries. Appends do nothing for this: the first query counts all
//! entries, and later ones only those that have come since.
//!
//! A *slot* is an entry's position in the queue. The queue's `state.totals` has a running total at least every
//! [`STEP_SLOTS`] slots, which takes 16 bytes of memory for 80 KiB of its files. So a query at any offset reads at most
//! that many entries. Counting bypasses the cached chunks, which serve consumers.
use super::{Checks, ConsumeQueue};
use crate::StoreError;
use crate::io::Io;
use std::collections::VecDeque;
use std::ops::Range;
use uringmq_proto::queue_entry::Entry;
use uringmq_proto::types::QueueOffset;

/// The most slots that one step counts.
pub(super) const STEP_SLOTS: u64 = 4096;
/// The number of recent queries that are answered again without a read.
const QUERIES_MAX: usize = 4;

/// The size of the records before `slot`, from an arbitrary origin.
#[derive(Clone, Copy, PartialEq, Eq)]
struct Total {
    slot: u64,
    bytes: i64,
}

#[derive(Default)]
pub(super) struct Totals {
    /// In the order of their slots. Counting continues at the last.
    totals: VecDeque<Total>,
    /// The queue offsets of recent queries, each with the running total at that offset.
    queries: VecDeque<(QueueOffset, i64)>,
    /// Grows whenever totals are discarded, so that a count from before is not applied.
    version: u64,
}

impl Totals {
    /// Discards the totals that depend on the entries from `slot` on, because those have changed.
    pub(super) fn forget_from(&mut self, slot: u64) {
        self.totals.truncate(self.totals.partition_point(|total| total.slot <= slot));
        self.queries.clear();
        self.version += 1;
    }

    /// Discards the totals of expired slots, and returns the one at which counting continues.
    fn resume_from(&mut self, first_slot: u64) -> Total {
        self.totals.drain(..self.totals.partition_point(|total| total.slot < first_slot));
        if let Some(last) = self.totals.back() {
            return *last;
        }
        self.forget_from(first_slot);
        let origin = Total { slot: first_slot, bytes: 0 };
        self.totals.push_back(origin);
        origin
    }

    fn push(&mut self, total: Total) {
        let last_but_one = self.totals.iter().nth_back(1);
        if last_but_one.is_some_and(|earlier| total.slot - earlier.slot <= STEP_SLOTS) {
            self.totals.pop_back();
        }
        self.totals.push_back(total);
    }

    fn remember(&mut self, offset: QueueOffset, bytes: i64) {
        self.queries.truncate(QUERIES_MAX - 1);
        self.queries.push_front((offset, bytes));
    }
}

/// The result of one step: the slot after it, and the size of its records.
struct Step {
    end: u64,
    bytes: i64,
}

fn record_bytes(entries: impl Iterator<Item = Entry>) -> i64 {
    entries.filter(|entry| !entry.is_hole()).map(|entry| i64::from(entry.bytes)).sum()
}

impl<I: Io> ConsumeQueue<I> {
    fn with_totals<T>(&self, work: impl FnOnce(&mut Totals) -> T) -> T {
        work(self.state.borrow_mut().totals.get_or_insert_default())
    }

    fn has_no_entries(&self) -> bool {
        let s = self.state.borrow();
        s.destroyed || s.min == s.max
    }

    /// Counts some of the entries that are not yet counted, and returns whether more remain. A caller on a shard
    /// repeats this, and yields in between, before it calls [`ConsumeQueue::bytes_from`].
    pub async fn count_more(&self) -> Result<bool, StoreError> {
        if self.has_no_entries() {
            return Ok(false);
        }
        let bounds = self.bounds();
        let (last, version) = self.with_totals(|totals| (totals.resume_from(bounds.first), totals.version));
        if last.slot == bounds.end {
            return Ok(false);
        }
        let Some(step) = self.step(last.slot..bounds.end).await? else { return Ok(true) };
        self.with_totals(|totals| {
            // During the read, another caller may have counted these entries, or a repair may have changed them.
            if totals.version != version || totals.totals.back() != Some(&last) {
                return Ok(true);
            }
            totals.push(Total { slot: step.end, bytes: last.bytes + step.bytes });
            Ok(step.end < bounds.end)
        })
    }

    /// The size of the records from queue offset `from` to the end. A batch that contains `from` counts whole.
    pub async fn bytes_from(&self, from: QueueOffset) -> Result<u64, StoreError> {
        // Only expiry, a repair or an append during a read causes another round.
        loop {
            while self.count_more().await? {}
            let from = from.max(self.min());
            if self.has_no_entries() || from >= self.max() {
                return Ok(0);
            }
            let before = self.total_before(from).await?;
            if let Some((before, end)) = before.zip(self.with_totals(|totals| totals.totals.back().copied())) {
                return Ok((end.bytes - before) as u64);
            }
        }
    }

    /// The running total at `offset`. Returns `None` if that has expired, is not counted yet, or was repaired meanwhile.
    async fn total_before(&self, offset: QueueOffset) -> Result<Option<i64>, StoreError> {
        let known = self.with_totals(|totals| totals.queries.iter().find(|(at, _)| *at == offset).copied());
        if let Some((_, bytes)) = known {
            return Ok(Some(bytes));
        }
        let mut slot = if offset == self.min() { self.bounds().first } else { self.slot_of(offset.0).await? };
        // Count back from the next total, because the entries after the previous one may have expired.
        let (next, version) = self.with_totals(|totals| {
            let index = totals.totals.partition_point(|total| total.slot < slot);
            (totals.totals.get(index).copied(), totals.version)
        });
        let Some(Total { slot: end, mut bytes }) = next else { return Ok(None) };
        while slot < end {
            let Some(step) = self.step(slot..end).await? else { return Ok(None) };
            slot = step.end;
            bytes -= step.bytes;
        }
        self.with_totals(|totals| {
            if totals.version != version {
                return Ok(None);
            }
            totals.remember(offset, bytes);
            Ok(Some(bytes))
        })
    }

    /// Counts the first of `slots`, as many as one read can. Returns `None` if the first has expired.
    async fn step(&self, slots: Range<u64>) -> Result<Option<Step>, StoreError> {
        let from = slots.start;
        let has_expired = || self.has_no_entries() || from < self.bounds().first;
        if has_expired() {
            return Ok(None);
        }
        let mut end = slots.end.min(from + STEP_SLOTS);
        {
            let s = self.state.borrow();
            let recent_from = s.recent_from();
            if from >= recent_from {
                let entries = s.recent.range((from - recent_from) as usize..(end - recent_from) as usize);
                return Ok(Some(Step { end, bytes: record_bytes(entries.copied()) }));
            }
            end = end.min(recent_from).min(self.file_of(from).end);
        }
        let stored = match self.checks.get() {
            Some(checks) => Box::pin(self.plausible(checks, from..end)).await,
            None => self.stored(from..end).await,
        };
        if has_expired() {
            return Ok(None);
        }
        Ok(Some(Step { end, bytes: record_bytes(self.decoded(&stored?, from).flatten()) }))
    }

    fn decoded(&self, bytes: &[u8], first_slot: u64) -> impl Iterator<Item = Option<Entry>> {
        let form = self.form;
        bytes.chunks_exact(form.entry_bytes()).zip(first_slot..).map(move |(bytes, slot)| form.decode(slot, bytes))
    }

    /// Reads the entries of `slots`, which lie in one file. Unlike `checked`, this compares them with their records
    /// only if they are visibly damaged. A store of Apache's has no checksums, and counting must not read its whole log.
    async fn plausible(&self, checks: &Checks, slots: Range<u64>) -> Result<Vec<u8>, StoreError> {
        let first = self.block_of(slots.start).start;
        let blocks = first..self.block_of(slots.end - 1).end.min(self.state.borrow().written);
        let sums = self.load_sums(blocks.clone(), checks.last_sum.get()).await;
        let bytes = self.stored(blocks).await?;
        let sums_match =
            sums.iter().all(|sum| crc32fast::hash(&bytes[self.bytes_of(&(sum.from..sum.to), first)]) == sum.entries);
        let wanted = &bytes[self.bytes_of(&slots, first)];
        let is_trimmed = slots.start < self.bounds().first;
        if is_trimmed || sums_match && lie_apart(self.decoded(wanted, slots.start)) {
            return Ok(wanted.to_vec());
        }
        Ok(self.checked(checks, slots.clone(), slots.end - slots.start).await?.bytes)
    }
}

/// Whether all entries are decodable, and each record ends before the next one begins.
fn lie_apart(entries: impl Iterator<Item = Option<Entry>>) -> bool {
    let mut previous_end = 0;
    for entry in entries {
        match entry {
            Some(entry) if entry.is_hole() => {}
            Some(entry) if entry.phy.0 >= previous_end => previous_end = entry.phy.0 + u64::from(entry.bytes),
            _ => return false,
        }
    }
    true
}
