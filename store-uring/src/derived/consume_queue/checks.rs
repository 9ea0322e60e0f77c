//! Checks the entries that a queue reads from its files. An entry is trusted if the checksum of its block matches. Any
//! other is compared with its record, and rebuilt from the commit log if it differs. A hole is never trusted, because
//! its record may have been repaired since.
//!
//! A *slot* is an entry's position in the queue; it equals the queue offset except in a batch queue. A *block* is up to
//! 1,024 slots with one checksum (`sums.rs`). A *hole* is a placeholder entry for an offset without a record. A *unit*
//! is an entry's filter bitmap, in the queue's extension files. `repair.rs` does the rebuilding.
//!
//! This file uses these fields of the queue:
//!
//! - `state.min` is the first slot that has not expired, and `state.min_offset` its queue offset. The slots below
//!   `state.written` are in the files, and those from `state.recent_from()` on are in memory.
//! - `checks` is unset until [`ConsumeQueue::check_against`]. Its `source` reads the queue's records from the log. Its
//!   `last_sum` covers the newest entries, whose block may not be full and then has no saved checksum.
//! - `lock` is held while the queue's files are changed, and `checks.repairing` for a whole repair. A repair takes
//!   `lock` for each write, so the holder of `lock` must not wait for `repairing`.
use super::sums::Sum;
use super::{Checks, ConsumeQueue, Source};
use crate::StoreError;
use crate::io::{File, Io, is_unreadable};
use std::cell::Cell;
use std::io::ErrorKind;
use std::ops::Range;
use uringmq_proto::queue_entry::{Bounds, Entry};
use uringmq_proto::types::PhyOffset;

/// What a queue knows about itself that its files could lose.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Summary {
    pub(crate) bounds: Bounds,
    /// The commit log offset in the last entry.
    pub(crate) last_phy: u64,
    pub(crate) last_sum: Sum,
}

/// What the checksums say about an entry.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Verdict {
    /// A checksum covers it, and matches.
    Intact,
    /// No usable checksum covers it.
    Unknown,
    /// A checksum covers it, and does not match.
    Suspect,
}

/// Encoded entries from a file.
pub(super) struct Checked {
    pub bytes: Vec<u8>,
    /// The slots from the first wrong entry to the last.
    wrong: Option<Range<u64>>,
    /// The size of the records that the check had to read.
    record_bytes: u64,
    /// Whether the entries had to be looked up in the commit log.
    pub was_rebuilt: bool,
}

impl<I: Io> ConsumeQueue<I> {
    /// Turns on checksums, checks and repairs.
    pub fn check_against(&self, source: Box<dyn Source>) {
        self.checks.get_or_init(|| {
            Box::new(Checks {
                source,
                last_sum: Cell::default(),
                last_phy: Cell::new(None),
                repairing: Default::default(),
            })
        });
    }

    /// Returns what the [inventory](crate::derived::inventory) saves about the queue. Returns `None`, which leaves the
    /// queue out, if it has no checks, has never had an entry, or if its last entry cannot be read.
    pub async fn summary(&self) -> Option<Summary> {
        let checks = self.checks.get()?;
        let bounds = self.bounds();
        let last = bounds.end.checked_sub(1)?;
        let last_sum = checks.last_sum.get();
        let last_phy = match checks.last_phy.get() {
            Some((slot, phy)) if slot == last => phy,
            _ => self.entry(last).await.ok()??.phy.0,
        };
        checks.last_phy.set(Some((last, last_phy)));
        Some(Summary { bounds, last_phy, last_sum })
    }

    /// Takes the log offset in the last entry from `saved`, so that [`summary`](Self::summary) need not read it. Call
    /// this only if recovery has changed nothing: a rebuilt queue can have the same bounds and another last entry.
    pub fn assume_last_entry(&self, saved: &Summary) {
        if let Some(checks) = self.checks.get()
            && saved.bounds == self.bounds()
        {
            checks.last_phy.set(saved.bounds.end.checked_sub(1).map(|last| (last, saved.last_phy)));
        }
    }

    /// Adopts the summary from before the restart, and corrects the queue's minimum offset.
    ///
    /// Recovery finds that minimum from unchecked entries, so it takes damaged entries at the front for expired ones.
    /// If the minimum is now higher than the saved one, either may be the cause, and checked entries must decide.
    pub async fn resume(&self, saved: &Summary) -> Result<(), StoreError> {
        let Some(checks) = self.checks.get() else { return Ok(()) };
        let bounds = self.bounds();
        checks.last_sum.set(saved.last_sum);
        let has_risen = saved.bounds.first <= bounds.first && saved.bounds.min < bounds.min;
        // In a batch queue, damage to the first entry can change the minimum offset without changing its slot.
        let has_wrong_base = saved.bounds.min != bounds.min && Bounds { min: bounds.min, ..saved.bounds } == bounds;
        if !has_risen && !has_wrong_base {
            return Ok(());
        }
        let Some(first_byte) = self.file_starts().await?.first().copied() else { return Ok(()) };
        let first_stored = first_byte / self.form.entry_bytes() as u64;
        // Lower the minimum as far as the files allow. `trim` then raises it again, by checked entries.
        let mut lowest_slot = saved.bounds.first;
        let mut lowest_offset = saved.bounds.min.0;
        if first_stored > saved.bounds.first {
            // Retention has deleted files since the summary was saved.
            match self.entry_of_file(first_stored).await? {
                Some(entry) if first_stored < bounds.first && entry.base < bounds.min.0 => {
                    lowest_slot = first_stored;
                    lowest_offset = entry.base;
                }
                // The files have no readable entry before the present minimum.
                _ => return Ok(()),
            }
        }
        {
            let mut s = self.state.borrow_mut();
            s.min = lowest_slot;
            s.min_offset = lowest_offset;
        }
        self.trim(checks.source.log_min()).await
    }

    /// Checks and repairs the next block at or after `slot`, and gives it a checksum if it lacks a valid one. Returns
    /// the slot to continue at and the bytes read, or `None` at the end of the queue.
    pub async fn scrub(&self, slot: u64) -> Result<Option<(u64, u64)>, StoreError> {
        let from = slot.max(self.state.borrow().min);
        let to = self.block_of(from).end.min(self.state.borrow().written);
        if from >= to {
            return Ok(None);
        }
        let Some(checks) = self.checks.get() else { return Ok(None) };
        self.close_idle(); // An open handle would hide that its file was deleted or replaced.
        self.extension.iter().for_each(|extension| extension.shrink());
        let Checked { bytes, record_bytes, was_rebuilt, .. } = self.checked(checks, from..to, to - from).await?;
        // A check reads records only for entries that no checksum vouches for.
        let lacked_valid_sum = record_bytes > 0 || was_rebuilt;
        if lacked_valid_sum {
            let sum = Sum { from, to, entries: crc32fast::hash(&bytes), units: self.crc_of_units(&bytes).await? };
            let _guard = self.lock.take().await;
            // During the awaits, the block may have expired, or a flush may have added entries and a newer `last_sum`.
            if self.state.borrow().min < to {
                self.save_sums(&[sum]).await;
            }
            if self.state.borrow().written == to {
                checks.last_sum.set(sum);
            }
        }
        self.close_idle();
        Ok(Some((to, bytes.len() as u64 + record_bytes)))
    }

    /// Reads correct entries from the start of `slots`, which are written and lie in one file. Goes beyond the first
    /// `needed` only as far as checksums vouch for them.
    pub(super) async fn checked(&self, checks: &Checks, slots: Range<u64>, needed: u64) -> Result<Checked, StoreError> {
        let checked = self.check(checks, slots.clone(), needed).await?;
        if checked.wrong.is_none() {
            return Ok(checked);
        }
        let _turn = checks.repairing.take().await;
        self.close_idle(); // An open handle may belong to a file that was deleted or replaced.
        // Another reader may have repaired the entries meanwhile.
        let slots = slots.start..slots.end.min(slots.start.saturating_add(needed));
        let checked = self.check(checks, slots.clone(), needed).await?;
        let Some(wrong) = checked.wrong else { return Ok(checked) };
        Box::pin(self.repair(&*checks.source, wrong)).await?;
        Ok(Checked { bytes: self.stored(slots).await?, wrong: None, was_rebuilt: true, ..checked })
    }

    /// Like `checked`, but only reports wrong entries instead of repairing them.
    async fn check(&self, checks: &Checks, slots: Range<u64>, needed: u64) -> Result<Checked, StoreError> {
        // A checksum can be compared only with all of its entries, so read whole blocks.
        let first = self.block_of(slots.start).start;
        let blocks = first..self.block_of(slots.end - 1).end.min(self.state.borrow().written);
        let sums = self.load_sums(blocks.clone(), checks.last_sum.get()).await;
        let bytes = self.stored(blocks.clone()).await?;
        let (verdicts, mut wrong) = self.judge(blocks, &bytes, &sums).await?;
        let entry_at = |slot: u64| self.form.decode(slot, &bytes[self.bytes_of(&(slot..slot + 1), first)]);
        // The log offsets of a queue's entries never fall.
        let is_in_order = |slot: u64, phy: PhyOffset| slot == first || entry_at(slot - 1).is_some_and(|e| e.phy <= phy);
        let log_min = checks.source.log_min();
        // Collect the entries that only their records can confirm.
        let mut end = slots.end;
        let (mut unsure_slots, mut unsure) = (Vec::new(), Vec::new());
        for slot in slots.clone() {
            match (verdicts[(slot - first) as usize], entry_at(slot)) {
                // A checksum vouches for the entry. For a hole that is enough only if its record would have expired.
                (Verdict::Intact, Some(entry)) if !entry.is_hole() || entry.phy < log_min => {}
                // An expired entry has no record to be compared with, so its order is all that can be checked.
                (Verdict::Unknown, Some(entry)) if entry.phy < log_min && is_in_order(slot, entry.phy) => {}
                // Any other entry costs a read of the log. The caller does not need this one, so end the result here.
                _ if slot - slots.start >= needed => {
                    end = slot;
                    break;
                }
                (_, Some(entry)) if !entry.is_hole() => {
                    unsure_slots.push(slot);
                    unsure.push(entry);
                }
                // A hole or an undecodable entry points to no record, so only a repair can find one.
                _ => wrong.push(slot),
            }
        }
        let confirmed = self.confirm(&*checks.source, &mut unsure).await?;
        wrong.extend(unsure_slots.into_iter().zip(confirmed).filter(|(_, is_right)| !is_right).map(|(slot, _)| slot));
        Ok(Checked {
            bytes: bytes[self.bytes_of(&(slots.start..end), first)].to_vec(),
            wrong: wrong.iter().min().zip(wrong.iter().max()).map(|(first, last)| *first..last + 1),
            record_bytes: unsure.iter().map(|entry| u64::from(entry.bytes)).sum(),
            was_rebuilt: false,
        })
    }

    /// Compares `bytes`, the entries of `slots`, with `sums`, and returns a verdict for each slot. Also returns the
    /// slots whose units are in doubt. These count as wrong, because a record does not contain its bitmap, and so
    /// cannot confirm it.
    async fn judge(
        &self,
        slots: Range<u64>,
        bytes: &[u8],
        sums: &[Sum],
    ) -> Result<(Vec<Verdict>, Vec<u64>), StoreError> {
        let mut verdicts = vec![Verdict::Unknown; (slots.end - slots.start) as usize];
        let mut wrong = Vec::new();
        for sum in sums {
            let entries = &bytes[self.bytes_of(&(sum.from..sum.to), slots.start)];
            let verdict = if crc32fast::hash(entries) != sum.entries {
                Verdict::Suspect
            } else if self.crc_of_units(entries).await? == sum.units {
                Verdict::Intact
            } else {
                // Retention deletes the units of expired entries, which is no damage.
                if sum.from >= self.state.borrow().min {
                    wrong.extend(sum.from..sum.to);
                }
                Verdict::Unknown
            };
            verdicts[(sum.from - slots.start) as usize..(sum.to - slots.start) as usize].fill(verdict);
        }
        Ok((verdicts, wrong))
    }

    /// Returns for each entry whether it agrees with the record that it points to. An entry that has a unit stores its
    /// tag code there, so this first fills in the tag codes of `entries`.
    pub(super) async fn confirm(&self, source: &dyn Source, entries: &mut [Entry]) -> Result<Vec<bool>, StoreError> {
        self.resolve(entries).await?;
        let derived = source.entries_at(entries).await?;
        let agree = |(stored, derived): (&Entry, Option<Entry>)| derived.is_some_and(|it| source.agree(stored, &it));
        Ok(entries.iter().zip(derived).map(agree).collect())
    }

    /// Reads the unchecked bytes of `slots`, which lie in one file. If the queue can be repaired, bytes that are
    /// missing or unreadable are returned as zeros. Zeros decode to no entry, so a check then finds those slots wrong.
    pub(super) async fn stored(&self, slots: Range<u64>) -> Result<Vec<u8>, StoreError> {
        let first = self.file_of(slots.start).start;
        let start = first * self.form.entry_bytes() as u64;
        let place = self.bytes_of(&slots, first);
        let read = async {
            let read = self.reader(start).await?.read_at(place.start as u64, place.len()).await;
            read.map(|buf| buf.as_ref().to_vec()).map_err(|e| self.failed("read", start, e))
        };
        let is_lost = |e: &std::io::Error| e.kind() == ErrorKind::NotFound || is_unreadable(e);
        let mut bytes = match read.await {
            read if self.checks.get().is_none() => return read,
            Err(StoreError::File { source, .. }) if is_lost(&source) => Vec::new(),
            read => read?,
        };
        bytes.resize(place.len(), 0);
        Ok(bytes)
    }

    /// Like `entry`, but checked.
    pub(super) async fn checked_entry(&self, slot: u64) -> Result<Option<Entry>, StoreError> {
        let is_in_file = slot < self.state.borrow().recent_from();
        if is_in_file && let Some(checks) = self.checks.get() {
            let checked = Box::pin(self.checked(checks, slot..slot + 1, 1)).await?;
            return Ok(self.form.decode(slot, &checked.bytes));
        }
        self.entry(slot).await
    }

    /// Returns the first slot whose entry is not `before`, or the end of the queue. `before` must hold for all entries
    /// up to some slot, and for none after it. A slot without a decodable entry counts as `before`.
    ///
    /// A check costs a block for each probe. So this searches the unchecked entries, and checks only the two next to
    /// the result. If damage has misled that search, it is repeated with checked entries.
    pub(super) async fn partition(&self, before: impl Fn(Entry) -> bool) -> Result<u64, StoreError> {
        let Bounds { first, end, .. } = self.bounds();
        let is_before = async |slot: u64, is_checked: bool| {
            let entry = if is_checked { self.checked_entry(slot).await } else { self.entry(slot).await };
            entry.map(|entry| entry.is_none_or(&before))
        };
        let search = async |is_checked: bool| {
            let (mut low, mut high, mut probe) = (first, end, first);
            while low < high {
                if is_before(probe, is_checked).await? {
                    low = probe + 1;
                } else {
                    high = probe;
                }
                probe = low + (high - low) / 2;
            }
            Ok::<u64, StoreError>(low)
        };
        let found = search(false).await?;
        let is_late = found > first && !is_before(found - 1, true).await?;
        let is_early = found < end && is_before(found, true).await?;
        if is_late || is_early { search(true).await } else { Ok(found) }
    }
}
