//! Rebuilds the entries that `checks.rs` has found to be wrong, in place. It finds a right entry on each side of them,
//! and scans the commit log in between.
//!
//! A *slot* is an entry's position in the queue. It equals the queue offset, except in a batch queue, where one entry
//! covers several offsets. Neither may change, so offsets for which the log has no record get *holes*: placeholder
//! entries. A *unit* is an entry's filter bitmap, in the queue's extension files.
//!
//! In the queue's `state`, `min..max` are the slots in use. Those below `written` are in the files, and only those are
//! repaired; the others wait in `recent`. `destroyed` is set once the topic is deleted. The caller holds
//! `checks.repairing`. Appends, flushes and expiry go on during a repair, which takes the queue's `lock` only to write.
use super::{ConsumeQueue, Source};
use crate::StoreError;
use crate::io::{File, Io, write_all};
use std::collections::VecDeque;
use std::ops::Range;
use uringmq_proto::queue_entry::{BATCH_COUNT_MAX, Entry, QueueType};
use uringmq_proto::types::PhyOffset;

/// The most entries that one scan of the log keeps in memory (12 MiB).
const FOUND_MAX: usize = 1 << 18;

/// A boundary between two slots: the later slot, its queue offset, and the log offset at which a scan starts or ends.
#[derive(Clone, Copy)]
struct Edge {
    slot: u64,
    offset: u64,
    /// 0 or `u64::MAX` if no entry limits the scan on that side.
    phy: u64,
}

/// The entries for the slots between two edges.
struct Refill {
    form: QueueType,
    /// The edge before the next slot to fill. `take` moves it towards `end`.
    next: Edge,
    end: Edge,
    /// The entries of the scanned records that have no slot yet, in the order of their queue offsets.
    found: VecDeque<Entry>,
    /// The number of records that did not fit into `found`.
    left_out: u64,
}

impl Refill {
    /// The number of remaining slots without a record, or `None` if the records need more slots than there are.
    fn holes(&self) -> Option<u64> {
        (self.end.slot - self.next.slot).checked_sub(self.found.len() as u64 + self.left_out)
    }

    /// Returns the entry for the next slot, which now holds `stored`: that of the next record if its queue offset is
    /// due, and otherwise a hole. Returns `None` if another scan is needed, or if the records do not fit the slots.
    fn take(&mut self, stored: Option<Entry>) -> Option<Entry> {
        let Edge { slot, offset, phy } = self.next;
        let holes = self.holes()?;
        // The number of offsets before the next record.
        let gap = self.found.front().map_or(self.end.offset, |entry| entry.base).checked_sub(offset)?;
        let needs_another_scan = self.found.is_empty() && self.left_out > 0;
        if needs_another_scan {
            return None;
        }
        let entry = if gap == 0 {
            self.found.pop_front()?
        } else {
            // In a batch queue, a hole can cover several offsets. It keeps the stored entry's count if that fits into
            // the gap. Otherwise it takes the gap, except for one offset for each hole that is still to come.
            let later_holes = holes.checked_sub(1)?;
            let most = if self.form == QueueType::Plain { 1 } else { u64::from(BATCH_COUNT_MAX) };
            let count = match stored {
                Some(stored) if stored.base == offset && u64::from(stored.count) <= gap => stored.count,
                _ => gap.saturating_sub(later_holes).clamp(1, most) as u16,
            };
            Entry { base: offset, count, ..Entry::hole(PhyOffset(phy)) }
        };
        self.next = Edge { slot: slot + 1, offset: entry.end(), phy: entry.phy.0 };
        Some(entry)
    }
}

/// Whether a slot may keep its `stored` entry, given the one that was `rebuilt` for it. `is_doubted` says whether the
/// check has reported the slot, or it only lies near those that were.
fn may_stay(source: &dyn Source, stored: &Entry, rebuilt: &Entry, log_min: PhyOffset, is_doubted: bool) -> bool {
    if !rebuilt.is_hole() {
        // The damage may be in the unit, which a record cannot confirm. The rebuilt entry has none.
        let has_doubtful_unit = stored.unit != 0 && is_doubted;
        return source.agree(stored, rebuilt) && !has_doubtful_unit;
    }
    if (stored.base, stored.count) != (rebuilt.base, rebuilt.count) {
        return false;
    }
    // Where the record has expired, any expired entry will do.
    if rebuilt.phy < log_min { stored.phy < log_min } else { stored.is_hole() && stored.phy == rebuilt.phy }
}

impl<I: Io> ConsumeQueue<I> {
    /// Rebuilds the slots `wrong`, and the damaged slots next to them. Rebuilt entries have no extension units.
    pub(super) async fn repair(&self, source: &dyn Source, wrong: Range<u64>) -> Result<(), StoreError> {
        let mut from = self.edge_before(source, wrong.start).await?;
        let end = self.edge_from(source, wrong.end).await?;
        // One scan is enough, unless it finds more than `FOUND_MAX` records.
        while from.slot < wrong.end && !self.state.borrow().destroyed {
            let mut refill = self.scan(source, from, end).await?;
            let mut changed = 0;
            for part in self.by_block(from.slot..end.slot) {
                changed += self.rewrite(source, part.clone(), &mut refill, &wrong).await?;
                let has_run_out = refill.next.slot < part.end;
                if has_run_out {
                    break;
                }
            }
            if changed > 0 {
                source.rebuilt(from.offset, changed);
            }
            // If not even one slot was filled, another scan would find the same records.
            if refill.next.slot == from.slot {
                let what = "its entries do not fit the commit log; stop the broker and run `uringmq store rebuild`";
                return Err(StoreError::Refused { path: self.dir.clone(), what: what.into() });
            }
            from = refill.next;
        }
        Ok(())
    }

    /// Returns the stored entry of `slot` if its record confirms it.
    async fn confirmed(&self, source: &dyn Source, slot: u64) -> Result<Option<Entry>, StoreError> {
        let Some(entry) = self.entry_of_file(slot).await?.filter(|entry| !entry.is_hole()) else { return Ok(None) };
        Ok(self.confirm(source, &mut [entry]).await?[0].then_some(entry))
    }

    /// The edge after a confirmed entry before `slot`, or else the queue's start. Probes at doubling distances.
    async fn edge_before(&self, source: &dyn Source, slot: u64) -> Result<Edge, StoreError> {
        let bounds = self.bounds();
        let probes = (0..u64::BITS).map_while(|power| slot.checked_sub(1 << power));
        for probe in probes.take_while(|probe| *probe >= bounds.first) {
            if let Some(entry) = self.confirmed(source, probe).await? {
                return Ok(Edge { slot: probe + 1, offset: entry.end(), phy: entry.phy.0 });
            }
        }
        Ok(Edge { slot: bounds.first, offset: bounds.min.0, phy: 0 })
    }

    /// The edge before a confirmed entry at or after `slot`, or else the end of the written entries.
    async fn edge_from(&self, source: &dyn Source, slot: u64) -> Result<Edge, StoreError> {
        let probes = (0..u64::BITS).map_while(|power| slot.checked_add((1 << power) - 1));
        for probe in probes.take_while(|probe| *probe < self.state.borrow().written) {
            if let Some(entry) = self.confirmed(source, probe).await? {
                return Ok(Edge { slot: probe, offset: entry.base, phy: entry.phy.0 });
            }
        }
        let s = self.state.borrow();
        Ok(match s.recent.get((s.written - s.recent_from()) as usize) {
            Some(unwritten) => Edge { slot: s.written, offset: unwritten.base, phy: unwritten.phy.0 },
            None => Edge { slot: s.max, offset: s.max_offset, phy: u64::MAX },
        })
    }

    /// Collects the entries between two edges from the commit log.
    async fn scan(&self, source: &dyn Source, next: Edge, end: Edge) -> Result<Refill, StoreError> {
        let mut refill = Refill { form: self.form, next, end, found: VecDeque::new(), left_out: 0 };
        // The queue offset after the previous record. Offsets only rise, unless a new topic begins again at 0.
        let mut previous_end = 0;
        let mut add = |entry: Entry| {
            let goes_back = entry.base < previous_end;
            if goes_back && entry.base > 0 {
                return; // a duplicate
            }
            if goes_back {
                // The earlier records belong to a deleted topic of the same name.
                refill.found.clear();
                refill.left_out = 0;
            }
            previous_end = entry.end();
            if !(next.offset..end.offset).contains(&entry.base) {
                return;
            }
            if refill.found.len() < FOUND_MAX {
                refill.found.push_back(entry);
            } else {
                refill.left_out += 1;
            }
        };
        let has_passed_damage = source.search(next.phy..end.phy, &mut add).await?;
        if has_passed_damage {
            // A hole takes the log offset of the edge before it, and counts as expired if that lies before the log.
            // But the missing records may be in the damaged part, so their holes must point into the log.
            refill.next.phy = next.phy.max(source.log_min().0);
        }
        Ok(refill)
    }

    /// Writes the entries of `refill` for `slots`, which lie in one block. Returns how many have changed.
    async fn rewrite(
        &self,
        source: &dyn Source,
        slots: Range<u64>,
        refill: &mut Refill,
        wrong: &Range<u64>,
    ) -> Result<u64, StoreError> {
        let size = self.form.entry_bytes();
        let log_min = source.log_min();
        let mut bytes = self.stored(slots.clone()).await?;
        let mut changed = 0;
        for (slot, place) in slots.clone().zip(bytes.chunks_exact_mut(size)) {
            let mut stored = self.form.decode(slot, place);
            self.resolve(stored.as_mut_slice()).await?;
            let Some(entry) = refill.take(stored) else { break };
            if !stored.is_some_and(|stored| may_stay(source, &stored, &entry, log_min, wrong.contains(&slot))) {
                self.form.encode(&entry, place);
                changed += 1;
            }
        }
        let _guard = self.lock.take().await;
        // The queue may have been deleted meanwhile, or the block may have expired. A write could recreate its file.
        if changed == 0 || self.state.borrow().destroyed || self.state.borrow().min >= slots.end {
            return Ok(0);
        }
        self.close_idle(); // An open handle may belong to a file that was deleted or replaced.
        let start = self.file_of(slots.start).start * size as u64;
        let file = self.writer(start, slots.start).await?;
        let mut buf = file.buffer(bytes.len());
        buf.as_mut().copy_from_slice(&bytes);
        self.state.borrow_mut().mark_unsynced(start);
        let written = write_all(&*file, slots.start * size as u64 - start, buf).await.0;
        // Drop what was cached of the former entries, also if the write has failed halfway.
        self.state.borrow_mut().forget_files();
        self.state.borrow_mut().forget_totals_from(slots.start);
        if let Some(checks) = self.checks.get() {
            checks.last_phy.set(None);
        }
        written.map(|()| changed).map_err(|e| self.failed("write", start, e))
    }
}
