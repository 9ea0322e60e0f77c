//! The timer wheel: each slot covers an interval of `precision_ms` and holds both ends of the timer log chain of
//! messages due in it. Used by the timer service on shard 0. Only occupied slots are kept in memory, so long delays
//! cost 24 bytes per slot.
//!
//! | at | bytes | field |
//! | 0  | 8     | the slot's time / precision; a slot that holds a different time counts as empty |
//! | 8  | 8     | `first`: position of the oldest unit |
//! | 16 | 8     | `last`: position of the newest unit |
//! | 24 | 4     | `num`: messages minus deletions |
//! | 28 | 4     | zero |
//!
//! The slot for time t is at byte 32 * (t / precision mod 1,209,600). A processed slot stays in the file until it is
//! overwritten; every slot before the timer's read time counts as processed.
use crate::StoreError;
use crate::io::{Access, File, Io, Open, write_all};
use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::io::ErrorKind;
use std::ops::Range;
use std::path::{Path, PathBuf};

const SLOT_BYTES: usize = 32;
/// The number of slots that the wheel spans: seven days at a precision of one second. The count is the same at any
/// precision.
pub(crate) const SLOTS_TOTAL: i64 = 7 * 86_400;
const SLOTS: i64 = 2 * SLOTS_TOTAL;
pub(super) const FILE_BYTES: u64 = SLOTS as u64 * SLOT_BYTES as u64;
const PIECE_BYTES: usize = 256 * 1024;
const PAGE_SLOTS: i64 = 450;
const PAGE_BYTES: usize = PAGE_SLOTS as usize * SLOT_BYTES;
const PAGES: usize = (SLOTS / PAGE_SLOTS) as usize;
pub(super) const PAGE_SET_BYTES: usize = PAGES / 8;
const _: () = assert!((PAGE_SET_BYTES * 8 * PAGE_BYTES) as u64 == FILE_BYTES);

/// A set of parts of the wheel file, one bit for each. The file has 37 MiB, and a start needs only the pages in use.
#[derive(Clone, Copy, Debug)]
pub(super) struct Pages(pub [u8; PAGE_SET_BYTES]);

impl Pages {
    pub(crate) const ALL: Self = Pages([u8::MAX; PAGE_SET_BYTES]);
    pub(crate) const NONE: Self = Pages([0; PAGE_SET_BYTES]);

    /// Adds the pages of the slots with these keys.
    pub(crate) fn add(&mut self, keys: Range<i64>) {
        for page in (keys.start.div_euclid(PAGE_SLOTS)..=(keys.end - 1).div_euclid(PAGE_SLOTS)).take(PAGES) {
            let page = page.rem_euclid(PAGES as i64) as usize;
            self.0[page / 8] |= 1 << (page % 8);
        }
    }

    /// The position and size of each read that is needed.
    fn reads(&self) -> Vec<(u64, usize)> {
        let pages = Vec::from_iter((0..PAGES).filter(|page| self.0[page / 8] & (1 << (page % 8)) != 0));
        let runs = pages.chunk_by(|a, b| a + 1 == *b).flat_map(|run| run.chunks(PIECE_BYTES / PAGE_BYTES));
        runs.map(|run| ((run[0] * PAGE_BYTES) as u64, run.len() * PAGE_BYTES)).collect()
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Slot {
    pub first: u64,
    pub last: u64,
    pub num: i32,
}

pub struct Wheel<I: Io> {
    io: I,
    path: PathBuf,
    precision_ms: i64,
    /// The occupied slots, keyed by their time divided by `precision_ms`.
    slots: RefCell<BTreeMap<i64, Slot>>,
    /// The slots changed since the last flush. A slot stays here even after its messages are delivered: a power failure
    /// may lose those deliveries, and recovery then needs the slot in the wheel file, because it does not rescan the
    /// timer log before the checkpoint.
    dirty: RefCell<BTreeMap<i64, Slot>>,
    /// Whether the wheel file was missing or empty at startup.
    missing: bool,
    /// The XOR of the hashes of `slots`.
    sum: Cell<u64>,
    /// A timer log position after the newest unit on the wheel, and not after the next to be added.
    added_to: Cell<u64>,
    /// The key after the latest slot that was processed since startup.
    removed_to: Cell<i64>,
}

fn failed(op: &'static str, path: &Path, source: std::io::Error) -> StoreError {
    StoreError::File { op, path: path.to_owned(), source }
}

/// Calls `each` with the key (time divided by precision) and contents of every occupied slot in these pages of the
/// wheel file. Returns false if the file is missing or empty.
pub(super) async fn each_slot<I: Io>(
    io: &I,
    path: &Path,
    pages: &Pages,
    mut each: impl FnMut(i64, Slot),
) -> Result<bool, StoreError> {
    let file = match io.open(path, Open { access: Access::Read, direct: false }).await {
        Ok(file) => file,
        Err(e) if e.kind() == ErrorKind::NotFound => return Ok(false),
        Err(e) => return Err(failed("open", path, e)),
    };
    let len = file.len().await.map_err(|e| failed("stat", path, e))?;
    if len != FILE_BYTES && len != 0 {
        let what = format!("has {len} bytes, expected {FILE_BYTES}; remove it to rebuild it from the timer log");
        return Err(StoreError::Refused { path: path.to_owned(), what });
    }
    let zeros = vec![0; PIECE_BYTES];
    for (at, bytes) in pages.reads().into_iter().filter(|(at, _)| *at < len) {
        let piece = file.read_at(at, bytes).await.map_err(|e| failed("read", path, e))?;
        if zeros.starts_with(piece.as_ref()) {
            continue; // Fast path: most of the file is zeros.
        }
        for (bytes, index) in piece.as_ref().as_chunks::<SLOT_BYTES>().0.iter().zip((at / SLOT_BYTES as u64) as i64..) {
            if let Some((key, slot)) = decode(bytes).filter(|(key, _)| *key % SLOTS == index) {
                each(key, slot);
            }
        }
    }
    Ok(len != 0)
}

impl<I: Io> Wheel<I> {
    /// Loads the slots of `pages` that are due at or after `from_ms`. A missing file is created by the first flush. A
    /// file of the wrong size is rejected, as in the Apache broker.
    pub(super) async fn open(
        io: I,
        path: PathBuf,
        precision_ms: i64,
        from_ms: i64,
        pages: &Pages,
    ) -> Result<Self, StoreError> {
        let (mut slots, from) = (BTreeMap::new(), from_ms / precision_ms);
        let found = each_slot(&io, &path, pages, |key, slot| {
            if key >= from {
                slots.insert(key, slot);
            }
        })
        .await?;
        let added_to = Cell::new(slots.values().map(|slot| slot.last + 1).max().unwrap_or(0));
        let sum = Cell::new(sum_of(&slots));
        let slots = RefCell::new(slots);
        Ok(Wheel {
            io,
            path,
            precision_ms,
            slots,
            dirty: RefCell::default(),
            missing: !found,
            sum,
            added_to,
            removed_to: Cell::new(0),
        })
    }

    pub(super) fn sum(&self) -> u64 {
        self.sum.get()
    }

    pub(super) fn added_to(&self) -> u64 {
        self.added_to.get()
    }

    /// The pages of the slots from `from_ms` on, including those that were processed ahead of an earlier one.
    pub(super) fn pages_from(&self, from_ms: i64) -> Pages {
        let mut pages = Pages::NONE;
        let mut next = self.key(from_ms);
        pages.add(next..self.removed_to.get());
        let slots = self.slots.borrow();
        while let Some((&key, _)) = slots.range(next..).next() {
            pages.add(key..key + 1);
            next = (key.div_euclid(PAGE_SLOTS) + 1) * PAGE_SLOTS;
        }
        pages
    }

    /// Adds a slot to the sum, or takes it out again.
    fn toggle(&self, key: i64, slot: Option<Slot>) {
        self.sum.update(|sum| sum ^ slot.map_or(0, |slot| hash_of(key, &slot)));
    }

    /// Whether there was no saved wheel at startup, so that it must be rebuilt from the timer log.
    pub(crate) fn is_missing(&self) -> bool {
        self.missing
    }

    fn key(&self, time_ms: i64) -> i64 {
        time_ms.div_euclid(self.precision_ms)
    }

    pub fn precision_ms(&self) -> i64 {
        self.precision_ms
    }

    pub fn get(&self, time_ms: i64) -> Option<Slot> {
        self.slots.borrow().get(&self.key(time_ms)).copied()
    }

    pub fn put(&self, time_ms: i64, slot: Slot) {
        let key = self.key(time_ms);
        self.toggle(key, self.slots.borrow_mut().insert(key, slot));
        self.toggle(key, Some(slot));
        self.added_to.update(|to| to.max(slot.last + 1));
        self.dirty.borrow_mut().insert(key, slot);
    }

    /// Adds the timer log unit at position `at` to the slot for `time_ms`, unless the slot already includes it. `num`
    /// is 1 for a message and -1 for a deletion.
    pub fn add(&self, time_ms: i64, at: u64, num: i32) {
        let slot = match self.get(time_ms) {
            Some(slot) if slot.last >= at => return,
            Some(slot) => Slot { last: at, num: slot.num.saturating_add(num), ..slot },
            None => Slot { first: at, last: at, num },
        };
        self.put(time_ms, slot);
    }

    /// Drops the slot for `time_ms` from memory once it has been processed. It is still flushed, and stays in the file.
    pub fn remove(&self, time_ms: i64) {
        let key = self.key(time_ms);
        self.toggle(key, self.slots.borrow_mut().remove(&key));
        self.removed_to.update(|to| to.max(key + 1));
    }

    /// Makes the next flush write a processed slot with the timer log unit at position `at`.
    pub(super) fn add_processed(&self, time_ms: i64, at: u64) {
        self.dirty.borrow_mut().insert(self.key(time_ms), Slot { first: at, last: at, num: 0 });
    }

    /// Drops the slots that point to timer log positions at or after `end`. Returns the position of their oldest unit,
    /// from which they must be rebuilt.
    pub(crate) fn drop_beyond(&self, end: u64) -> Option<u64> {
        let mut first = None;
        self.slots.borrow_mut().retain(|_, slot| {
            let beyond = slot.last >= end;
            if beyond {
                first = Some(first.map_or(slot.first, |first: u64| first.min(slot.first)));
            }
            !beyond
        });
        self.dirty.borrow_mut().retain(|_, slot| slot.last < end);
        self.added_to.update(|to| to.min(end));
        self.sum.set(sum_of(&self.slots.borrow()));
        first
    }

    /// Returns the time and contents of the first occupied slot at or after `time_ms`.
    pub fn next_from(&self, time_ms: i64) -> Option<(i64, Slot)> {
        let slots = self.slots.borrow();
        slots.range(self.key(time_ms)..).next().map(|(key, slot)| (key * self.precision_ms, *slot))
    }

    /// Returns the due time, in ms, of the latest occupied slot.
    pub fn last_ms(&self) -> Option<i64> {
        self.slots.borrow().keys().next_back().map(|key| key * self.precision_ms)
    }

    /// Returns the timer log position of the oldest unit in any slot.
    pub fn first(&self) -> Option<u64> {
        self.slots.borrow().values().map(|slot| slot.first).min()
    }

    /// Returns the timer log position of each slot's newest unit.
    pub fn newest_units(&self) -> Vec<u64> {
        self.slots.borrow().values().map(|slot| slot.last).collect()
    }

    /// Returns the number of pending messages in all slots, minus deletions.
    pub fn total(&self) -> i64 {
        self.slots.borrow().values().map(|slot| i64::from(slot.num)).sum()
    }

    pub fn is_empty(&self) -> bool {
        self.slots.borrow().is_empty()
    }

    /// Writes the changed slots and syncs the file. After a failure, the next call retries them. Flushes must not
    /// overlap.
    pub async fn flush(&self) -> Result<(), StoreError> {
        let changed = Vec::from_iter(self.dirty.take());
        if changed.is_empty() {
            return Ok(());
        }
        let flushed = self.save(&changed).await;
        if flushed.is_err() {
            let mut dirty = self.dirty.borrow_mut();
            for (key, slot) in changed {
                dirty.entry(key).or_insert(slot);
            }
        }
        flushed
    }

    async fn save(&self, changed: &[(i64, Slot)]) -> Result<(), StoreError> {
        let path = &self.path;
        let file = match self.io.open(path, Open { access: Access::Write, direct: false }).await {
            Ok(file) => file,
            Err(e) if e.kind() == ErrorKind::NotFound => return self.create(changed).await,
            Err(e) => return Err(failed("open", path, e)),
        };
        if file.len().await.map_err(|e| failed("stat", path, e))? < FILE_BYTES {
            return self.create(changed).await;
        }
        Self::write_synced(&file, path, changed).await
    }

    /// The file gets its name only when it has all its slots. A start after a kill would take a part of them for the
    /// whole wheel, or search the whole file for the unit that proves the precision.
    async fn create(&self, slots: &[(i64, Slot)]) -> Result<(), StoreError> {
        let tmp = self.path.with_extension("tmp");
        let how = Open { access: Access::Create, direct: false };
        let file = self.io.open(&tmp, how).await.map_err(|e| failed("open", &tmp, e))?;
        file.set_len(0).await.map_err(|e| failed("truncate", &tmp, e))?;
        file.set_len(FILE_BYTES).await.map_err(|e| failed("lengthen", &tmp, e))?;
        Self::write_synced(&file, &tmp, slots).await?;
        self.io.rename(&tmp, &self.path).await.map_err(|e| failed("rename", &tmp, e))?;
        let dir = self.path.parent().unwrap_or(Path::new("."));
        self.io.sync_dir(dir).await.map_err(|e| failed("sync", dir, e))
    }

    async fn write_synced(file: &I::File, path: &Path, changed: &[(i64, Slot)]) -> Result<(), StoreError> {
        // Write only the dirty slots, not the gaps between them: a slot that was just processed must stay on disk, in
        // case a power failure requires processing it again.
        let runs = changed.chunk_by(|(a, _), (b, _)| a + 1 == *b && b.rem_euclid(SLOTS) != 0);
        for piece in runs.flat_map(|run| run.chunks(PIECE_BYTES / SLOT_BYTES)) {
            let mut buf = file.buffer(piece.len() * SLOT_BYTES);
            for ((key, slot), out) in piece.iter().zip(buf.as_mut().as_chunks_mut::<SLOT_BYTES>().0) {
                encode(*key, slot, out);
            }
            let at = piece[0].0.rem_euclid(SLOTS) as u64 * SLOT_BYTES as u64;
            write_all(file, at, buf).await.0.map_err(|e| failed("write", path, e))?;
        }
        file.sync().await.map_err(|e| failed("sync", path, e))
    }
}

/// Hashes a slot without its count, which each start corrects. Unlike a CRC the hash is not linear, so equal changes to
/// two slots do not cancel out in a sum.
pub(super) fn hash_of(key: i64, slot: &Slot) -> u64 {
    let mix = |hash: u64, field: u64| (hash ^ field).wrapping_mul(0x9E37_79B9_7F4A_7C15).rotate_left(29);
    [key as u64, slot.first, slot.last].into_iter().fold(0, mix)
}

fn sum_of(slots: &BTreeMap<i64, Slot>) -> u64 {
    slots.iter().fold(0, |sum, (key, slot)| sum ^ hash_of(*key, slot))
}

fn encode(key: i64, slot: &Slot, out: &mut [u8]) {
    out[..8].copy_from_slice(&key.to_be_bytes());
    out[8..16].copy_from_slice(&slot.first.to_be_bytes());
    out[16..24].copy_from_slice(&slot.last.to_be_bytes());
    out[24..28].copy_from_slice(&slot.num.to_be_bytes());
    out[28..32].fill(0);
}

/// Decodes a slot and its key (time divided by precision). Returns `None` if the slot was never used.
fn decode(bytes: &[u8]) -> Option<(i64, Slot)> {
    let i64_at = |at: usize| i64::from_be_bytes(bytes[at..at + 8].try_into().expect("8 bytes"));
    let time = i64_at(0);
    if time <= 0 {
        return None;
    }
    let num = i32::from_be_bytes(bytes[24..28].try_into().expect("4 bytes"));
    Some((time, Slot { first: u64::try_from(i64_at(8)).ok()?, last: u64::try_from(i64_at(16)).ok()?, num }))
}

#[cfg(all(test, feature = "sim"))]
mod tests {
    use super::*;
    use crate::io::sim::{Faults, SimIo, block_on};

    const PATH: &str = "/s/timerwheel";

    fn disk() -> SimIo {
        let io = SimIo::new(1, Faults::none());
        io.plant_dir(Path::new("/s"));
        io
    }
    fn open(io: &SimIo, from_ms: i64) -> Wheel<SimIo> {
        block_on(Wheel::open(io.clone(), PATH.into(), 1000, from_ms, &Pages::ALL)).unwrap()
    }

    #[test]
    fn the_file_is_apaches() {
        // Slot 1796047841 as written by Apache RocketMQ 5.5.0, with one message and two deletions.
        let golden = [
            0, 0, 0, 0, 0x6B, 0x0D, 0x83, 0xE1, 0, 0, 0, 0, 0, 0, 0x01, 0x38, 0, 0, 0, 0, 0, 0, 0x01, 0xA0, 0xFF, 0xFF,
            0xFF, 0xFF, 0, 0, 0, 0,
        ];
        let io = disk();
        let wheel = open(&io, 0);
        for (at, num) in [(312, 1), (364, -1), (416, -1)] {
            wheel.add(1_796_047_841_000, at, num);
        }
        block_on(wheel.flush()).unwrap();
        let bytes = io.contents(Path::new(PATH)).unwrap();
        assert_eq!(bytes.len(), 38_707_200);
        let at = 1_001_441 * 32;
        assert_eq!(bytes[at..at + 32], golden);
        assert_eq!(bytes.iter().filter(|b| **b != 0).count(), golden.iter().filter(|b| **b != 0).count());
        let again = open(&io.after_crash(), 0);
        assert_eq!(again.get(1_796_047_841_999), Some(Slot { first: 312, last: 416, num: -1 }));
        assert_eq!(again.next_from(0).map(|(time, _)| time), Some(1_796_047_841_000));
        assert_eq!(again.total(), -1);
        assert!(open(&io, 1_796_047_842_000).is_empty(), "it was read");
    }

    #[test]
    fn a_flush_preserves_the_slots_between_the_changed_ones() {
        let io = disk();
        let wheel = open(&io, 0);
        let times = [5_000, 6_000, 9_000, 200_000, 1_209_599_000, 1_209_600_000, 1_209_603_000];
        for (n, time) in times.iter().enumerate() {
            wheel.add(*time, n as u64, 1);
            block_on(wheel.flush()).unwrap();
        }
        // Flushing slots 5 and 7 must preserve slot 6 between them.
        wheel.add(5_000, 50, 1);
        wheel.add(7_000, 70, 1);
        block_on(wheel.flush()).unwrap();
        let again = open(&io.after_crash(), 0);
        for time in [6_000, 9_000, 200_000, 1_209_599_000, 1_209_600_000, 1_209_603_000, 7_000, 5_000] {
            assert_eq!(again.get(time), wheel.get(time), "{time}");
        }
        // When the wheel wraps around, a new slot overwrites the old one at the same index.
        wheel.remove(6_000);
        wheel.add((6 + SLOTS) * 1000, 99, 1);
        block_on(wheel.flush()).unwrap();
        let again = open(&io, 0);
        assert_eq!((again.get(6_000), again.get((6 + SLOTS) * 1000).map(|slot| slot.last)), (None, Some(99)));
    }

    #[test]
    fn slots_processed_before_or_during_a_flush_survive_a_power_failure() {
        let io = disk();
        let wheel = open(&io, 0);
        wheel.add(1000, 0, 1);
        wheel.add(2000, 52, 1);
        wheel.remove(1000);
        io.set_faults(Faults { yielding: true, ..Faults::none() });
        let (flushed, ()) = block_on(futures_util::future::join(wheel.flush(), async { wheel.remove(2000) }));
        flushed.unwrap();
        assert!(wheel.is_empty());
        let again = open(&io.after_crash(), 0);
        assert_eq!([1000, 2000].map(|time| again.get(time).map(|slot| slot.last)), [Some(0), Some(52)]);
    }

    #[test]
    fn a_slot_that_points_past_the_timer_log_is_dropped() {
        let wheel = open(&disk(), 0);
        wheel.add(1000, 52, 1);
        wheel.add(2000, 104, 1);
        wheel.add(2000, 208, 1);
        wheel.add(3000, 156, 1);
        wheel.add(3000, 260, 1);
        assert_eq!(wheel.drop_beyond(208), Some(104));
        assert_eq!((wheel.get(1000).is_some(), wheel.get(2000), wheel.get(3000)), (true, None, None));
        assert_eq!(wheel.drop_beyond(208), None);
        wheel.add(2000, 104, 1);
        wheel.add(2000, 104, 1);
        assert_eq!(
            wheel.get(2000),
            Some(Slot { first: 104, last: 104, num: 1 }),
            "the same unit again changes nothing"
        );
    }

    #[test]
    fn a_file_of_another_length_is_refused() {
        let io = disk();
        io.plant(Path::new(PATH), &[0; 64]);
        assert!(block_on(Wheel::open(io, PATH.into(), 1000, 0, &Pages::ALL)).is_err());
    }

    #[test]
    fn a_failed_flush_is_retried() {
        let io = disk();
        let wheel = open(&io, 0);
        wheel.add(1000, 7, 1);
        io.set_faults(Faults { capacity_bytes: Some(0), ..Faults::none() });
        assert!(block_on(wheel.flush()).is_err());
        io.set_faults(Faults::none());
        block_on(wheel.flush()).unwrap();
        assert_eq!(open(&io, 0).get(1000), wheel.get(1000));
    }
}
