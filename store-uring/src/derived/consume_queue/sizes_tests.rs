//! Compares `bytes_from` with the sizes that were appended, on the simulated disk.
use super::sizes::STEP_SLOTS;
use super::*;
use crate::io::sim::{Faults, SimIo, block_on};
use futures_util::future::LocalBoxFuture;
use std::ops::Range;

/// A file ends within a step, and within a block of checksums.
const FILE_SLOTS: u64 = 6000;
const SLOTS: u64 = 3 * STEP_SLOTS + 100;
/// The distance between two records in the log.
const RECORD_SPACING: u64 = 1000;

/// A queue, with the entries that it has got.
struct Filled {
    io: SimIo,
    queue: ConsumeQueue<SimIo>,
    entries: Vec<Entry>,
}

impl Filled {
    fn empty(form: QueueType) -> Self {
        let io = SimIo::new(1, Faults::none());
        let dir = Path::new("/s").join(form.dir());
        io.plant_dir(&dir);
        let (file_bytes, bounds) = (FILE_SLOTS * form.entry_bytes() as u64, Bounds::empty(form, QueueOffset(0)));
        let queue = ConsumeQueue::of_form(form, io.clone(), dir.join("T/0"), file_bytes, bounds);
        Filled { io, queue, entries: Vec::new() }
    }

    fn append(&mut self, count: u64) {
        for slot in self.entries.len() as u64..self.entries.len() as u64 + count {
            let count = if self.queue.form() == QueueType::Batch { 1 + slot as u16 % 3 } else { 1 };
            let entry = Entry::new(PhyOffset(slot * RECORD_SPACING), 100 + slot as u32 % 777, 0);
            let entry = Entry { base: self.queue.max().0, count, ..entry };
            assert_eq!(self.queue.append(self.queue.max(), entry), Appended::Done);
            self.entries.push(entry);
        }
    }

    /// Leaves the entries only in the files.
    fn store(&self) {
        block_on(self.queue.flush()).unwrap();
        self.queue.shrink();
    }

    /// Asserts the result for the offset `from`, and returns the number of reads that it took.
    #[track_caller]
    fn check(&self, from: u64) -> u64 {
        let first = from.max(self.queue.min().0);
        let wanted = self.entries.iter().filter(|entry| entry.end() > first).map(|entry| u64::from(entry.bytes));
        let reads = self.io.counts().reads;
        assert_eq!(block_on(self.queue.bytes_from(QueueOffset(from))).unwrap(), wanted.sum::<u64>(), "from {from}");
        self.io.counts().reads - reads
    }

    #[track_caller]
    fn check_everywhere(&self) {
        let max = self.queue.max().0;
        for from in (0..max).step_by(997).chain([STEP_SLOTS, FILE_SLOTS, max.saturating_sub(1), max, u64::MAX]) {
            self.check(from);
        }
    }
}

/// A commit log that has the record of each entry, and counts how often it is read.
struct Log(Vec<Entry>, Rc<Cell<u64>>);

impl Source for Log {
    fn log_min(&self) -> PhyOffset {
        PhyOffset(0)
    }
    fn entries_at<'a>(&'a self, stored: &'a [Entry]) -> LocalBoxFuture<'a, Result<Vec<Option<Entry>>, StoreError>> {
        self.1.update(|reads| reads + stored.len() as u64);
        let record_of = |entry: &Entry| self.0.get((entry.phy.0 / RECORD_SPACING) as usize).copied();
        Box::pin(std::future::ready(Ok(stored.iter().map(record_of).collect())))
    }
    fn search<'a>(
        &'a self,
        range: Range<u64>,
        each: &'a mut dyn FnMut(Entry),
    ) -> LocalBoxFuture<'a, Result<bool, StoreError>> {
        self.0.iter().copied().filter(|entry| range.contains(&entry.phy.0)).for_each(each);
        Box::pin(std::future::ready(Ok(false)))
    }
    fn agree(&self, stored: &Entry, derived: &Entry) -> bool {
        stored == derived
    }
    fn rebuilt(&self, _: u64, _: u64) {}
}

#[test]
fn the_size_is_exact_while_a_queue_grows_and_expires() {
    for form in QueueType::ALL {
        let mut filled = Filled::empty(form);
        filled.check_everywhere();
        // The second trim passes all that was counted, and the last leaves nothing.
        for (appended, expired) in [(SLOTS, 0), (1, 5000), (SLOTS, SLOTS + 500), (10, 3 * SLOTS)] {
            filled.append(appended);
            filled.store();
            filled.append(50);
            block_on(filled.queue.trim(PhyOffset(expired * RECORD_SPACING))).unwrap();
            filled.check_everywhere();
        }
    }
}

#[test]
fn only_the_first_query_reads_the_whole_queue() {
    let mut filled = Filled::empty(QueueType::Plain);
    filled.append(SLOTS);
    filled.store();
    assert!(filled.check(0) >= SLOTS / STEP_SLOTS);
    assert_eq!([7, 9000, 7, 0].map(|from| filled.check(from)), [1, 1, 0, 0]);
    filled.append(10);
    assert_eq!(filled.check(7), 0, "new entries are counted in memory");
}

#[test]
fn the_log_is_read_only_for_damaged_entries() {
    // A checksum shows any damage to a size. Without one, the record must reach into the next.
    for (has_checksums, damaged_byte) in [(true, 11), (false, 8)] {
        let mut filled = Filled::empty(QueueType::Plain);
        filled.append(SLOTS);
        if !has_checksums {
            filled.store();
        }
        let log_reads = Rc::new(Cell::new(0));
        filled.queue.check_against(Box::new(Log(filled.entries.clone(), log_reads.clone())));
        filled.store();
        filled.check(0);
        assert_eq!(log_reads.get(), 0);

        assert!(filled.io.flip_bit(&filled.queue.path(0), 20 * ENTRY_BYTES as u64 + damaged_byte, 0));
        filled.check(10);
        assert!(log_reads.get() > 0);
        filled.check_everywhere();
    }
}

#[test]
fn a_hole_has_no_size_until_its_record_is_found() {
    let mut filled = Filled::empty(QueueType::Plain);
    let record = Entry::new(PhyOffset(0), 100, 0);
    filled.queue.append(QueueOffset(0), Entry::hole(PhyOffset(0)));
    filled.entries.push(Entry { bytes: 0, ..record });
    filled.append(10);
    filled.store();
    filled.check(0);

    filled.entries[0] = record;
    filled.queue.check_against(Box::new(Log(filled.entries.clone(), Rc::default())));
    block_on(filled.queue.read(QueueOffset(0), 1, &mut Vec::new())).unwrap();
    filled.check(0);
}
