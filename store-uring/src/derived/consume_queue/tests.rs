//! Consume queue tests on the simulated disk: byte layout, reads from memory and files, trimming, truncation and I/O
//! failures.
//!
//! `append` keeps an entry in memory, where it is *pending* or *dirty* until `flush` writes it. `sync` makes it
//! durable. Flushed entries stay cached, so a test that is to read the files first calls `shrink`, which empties the
//! caches. `close_idle` instead closes the files. `read_hot` reads only from memory, and returns false if that is not
//! enough. `trim` drops the entries whose records lie before a log offset, and `cut` drops those from a queue offset
//! on.
use super::*;
use crate::derived::{PORTION_QUEUES, RECENT_ENTRIES_MAX, flush_queues, sync_queues};
use crate::io::sim::{Faults, SimIo, block_on};
use uringmq_proto::queue_entry::BATCH_ENTRY_BYTES;

const DIR: &str = "/s/consumequeue/T/3";
/// Ten entries per file.
const FILE_BYTES: u64 = 10 * ENTRY_BYTES as u64;
const BATCH_FILE_BYTES: u64 = 10 * BATCH_ENTRY_BYTES as u64;
/// The most queues that may keep their files open after a flush of many.
const OPEN_FILES_MAX: usize = 8;

fn disk() -> SimIo {
    let io = SimIo::new(1, Faults::none());
    io.plant_dir(Path::new("/s/consumequeue"));
    io
}
fn queue(io: &SimIo, min: u64, max: u64) -> ConsumeQueue<SimIo> {
    ConsumeQueue::new(io.clone(), PathBuf::from(DIR), FILE_BYTES, QueueOffset(min), QueueOffset(max))
}
/// The entry at queue offset `n`. Every record has 100 bytes, so this one begins at the log offset `100 * n`.
fn entry(n: u64) -> Entry {
    // A tag code is the hash of a tag, which can be negative.
    let tags_code = -(n as i64);
    Entry { base: n, ..Entry::new(PhyOffset(n * 100), 100, tags_code) }
}
/// Replaces the disk's faults by a failure of its next sync. The disk numbers all its syncs from 0.
fn fail_next_sync(io: &SimIo) {
    io.set_faults(Faults { sync_error_at: Some(io.counts().syncs), ..Faults::none() });
}
fn fill(q: &ConsumeQueue<SimIo>, range: std::ops::Range<u64>) {
    for n in range {
        assert_eq!(q.append(QueueOffset(n), entry(n)), Appended::Done);
    }
}
/// Reads the whole queue in small pulls, as a consumer would.
fn drain(q: &ConsumeQueue<SimIo>) -> Vec<Entry> {
    let mut all = Vec::new();
    let mut at = q.min().0;
    while at < q.max().0 {
        let before = all.len();
        block_on(q.read(QueueOffset(at), 7, &mut all)).unwrap();
        assert!(all.len() > before && all.len() <= before + 7, "some, but not more than asked");
        at += (all.len() - before) as u64;
    }
    all
}
fn names(io: &SimIo) -> Vec<String> {
    let names = block_on(io.list(Path::new(DIR))).unwrap_or_default();
    names.iter().map(|n| n.to_str().unwrap().to_owned()).collect()
}

#[test]
fn the_bytes_match_apaches_format() {
    let io = disk();
    let q = queue(&io, 12, 12);
    let hash_of_tag_a = 0x0027_A807; // Java's `"TagA".hashCode()`
    let one = Entry::new(PhyOffset(0x0102_0304_0506), 101, hash_of_tag_a);
    assert_eq!(q.append(QueueOffset(12), one), Appended::Done);
    assert!(q.dirty());
    block_on(q.flush()).unwrap();
    assert!(!q.dirty());
    assert_eq!(names(&io), ["00000000000000000200"]);
    let bytes = io.contents(&Path::new(DIR).join("00000000000000000200")).unwrap();
    // An entry is a log offset (8 bytes), a size (4) and a tag code (8). The file begins with offset 10 and the queue
    // with 12, so two holes come first: placeholders, which have the largest possible size.
    let hole = [0, 0, 0, 0, 0, 0, 0, 0, 0x7F, 0xFF, 0xFF, 0xFF, 0, 0, 0, 0, 0, 0, 0, 0];
    assert_eq!(bytes[..20], hole);
    assert_eq!(bytes[20..40], hole);
    assert_eq!(bytes[40..60], [0, 0, 1, 2, 3, 4, 5, 6, 0, 0, 0, 101, 0, 0, 0, 0, 0, 0x27, 0xA8, 0x07]);
    assert_eq!(bytes.len(), 200);
    assert!(bytes[60..].iter().all(|b| *b == 0));
    assert_eq!((q.min(), q.max()), (QueueOffset(12), QueueOffset(13)));
}

#[test]
fn append_reports_a_lower_offset_as_known_and_a_higher_as_a_gap() {
    let q = queue(&disk(), 0, 0);
    fill(&q, 0..3);
    assert_eq!(q.append(QueueOffset(2), entry(2)), Appended::Known);
    assert_eq!(q.append(QueueOffset(4), entry(4)), Appended::Gap { expected: QueueOffset(3) });
    assert_eq!(q.max(), QueueOffset(3));
}

#[test]
fn everything_is_read_from_memory_and_from_files() {
    let io = disk();
    let q = queue(&io, 0, 0);
    fill(&q, 0..25);
    let all: Vec<Entry> = (0..25).map(entry).collect();
    assert_eq!(drain(&q), all);
    block_on(q.flush()).unwrap();
    q.shrink();
    let mut out = Vec::new();
    assert!(!q.read_hot(QueueOffset(0), 1, &mut out) && out.is_empty());
    assert_eq!(drain(&q), all);
    assert!(q.read_hot(QueueOffset(21), 4, &mut out), "the chunk that was just read");
    assert_eq!(out, all[21..]);
    q.close_idle();
    fill(&q, 25..31);
    block_on(async {
        q.flush().await.unwrap();
        q.sync().await.unwrap();
    });
    assert!(!q.unsynced());
    let again = queue(&io.after_crash(), 0, 31);
    assert_eq!(drain(&again), (0..31).map(entry).collect::<Vec<_>>());
    assert_eq!(names(&io).len(), 4);
    out.clear();
    block_on(q.read(QueueOffset(31), 5, &mut out)).unwrap();
    assert!(q.read_hot(QueueOffset(31), 5, &mut out) && out.is_empty(), "nothing beyond the end");
}

#[test]
fn memory_is_bounded_when_flushed() {
    let io = disk();
    let q = ConsumeQueue::new(io, PathBuf::from(DIR), 6_000_000, QueueOffset(0), QueueOffset(0));
    fill(&q, 0..50_000);
    block_on(q.flush()).unwrap();
    assert_eq!(q.state.borrow().recent.len(), RECENT_MAX);
    let mut out = Vec::new();
    assert!(q.read_hot(QueueOffset(50_000 - RECENT_MAX as u64), 32, &mut out));
    out.clear();
    block_on(q.read(QueueOffset(10), 100_000, &mut out)).unwrap();
    assert_eq!(out.len(), CHUNK_ENTRIES as usize);
    q.shrink();
    assert!(q.memory_bytes() < 1000, "{}", q.memory_bytes());
}

#[test]
fn appends_continue_during_a_flush() {
    let io = SimIo::new(1, Faults { yielding: true, ..Faults::none() });
    io.plant_dir(Path::new("/s/consumequeue"));
    let q = queue(&io, 0, 0);
    fill(&q, 0..25);
    let mut next = 25;
    let mut flushes = [Box::pin(q.flush()), Box::pin(q.flush())];
    let mut cx = std::task::Context::from_waker(std::task::Waker::noop());
    let mut done = [false; 2];
    while done != [true; 2] {
        for (flush, done) in flushes.iter_mut().zip(&mut done) {
            if !*done && flush.as_mut().poll(&mut cx).is_ready() {
                *done = true;
            }
        }
        if next < 60 {
            fill(&q, next..next + 1);
            next += 1;
            let mut out = Vec::new();
            assert!(q.read_hot(QueueOffset(next - 1), 1, &mut out));
        }
    }
    drop(flushes);
    block_on(q.flush()).unwrap();
    q.shrink();
    assert_eq!(drain(&q), (0..next).map(entry).collect::<Vec<_>>());
}

/// A queue whose 35 entries are only in its files. Each operation of its disk needs two polls.
fn stored_queue_on_yielding_disk() -> ConsumeQueue<SimIo> {
    let io = SimIo::new(1, Faults { yielding: true, ..Faults::none() });
    io.plant_dir(Path::new("/s/consumequeue"));
    let written = queue(&io, 0, 0);
    fill(&written, 0..35);
    block_on(written.flush()).unwrap();
    queue(&io, 0, 35)
}

#[test]
fn a_read_at_any_step_of_a_trim_does_not_fail() {
    let mut cx = std::task::Context::from_waker(std::task::Waker::noop());
    let log_min = entry(25).phy;
    // Count how often an undisturbed trim waits for the disk.
    let alone = stored_queue_on_yielding_disk();
    let mut whole_trim = Box::pin(alone.trim(log_min));
    let waits = (0..60).position(|_| whole_trim.as_mut().poll(&mut cx).is_ready()).expect("the trim did not end");
    assert!(waits >= 5, "{waits} waits");
    assert_eq!(alone.min().0, 25);
    // At each of those waits, begin to read an entry that the trim removes. Either of the two may finish first.
    for (steps, trim_ends_first) in (0..=waits).flat_map(|steps| [(steps, false), (steps, true)]) {
        let q = stored_queue_on_yielding_disk();
        let mut out = Vec::new();
        let mut trim = Box::pin(q.trim(log_min));
        for _ in 0..steps {
            assert!(trim.as_mut().poll(&mut cx).is_pending());
        }
        let mut read = Box::pin(q.read(QueueOffset(3), 1, &mut out));
        let begun = read.as_mut().poll(&mut cx);
        if trim_ends_first {
            block_on(trim).unwrap();
        }
        let outcome = if let std::task::Poll::Ready(outcome) = begun { outcome } else { block_on(read.as_mut()) };
        drop(read);
        assert!(outcome.is_ok(), "after {steps} steps: {outcome:?}");
        assert!(out == [entry(3)] || (out.is_empty() && q.min().0 == 25), "after {steps} steps: {out:?}");
    }
}

#[test]
fn trimming_removes_whole_files_and_raises_the_minimum() {
    let io = disk();
    let q = queue(&io, 0, 0);
    fill(&q, 0..35);
    block_on(q.flush()).unwrap();
    q.shrink();
    // Returns the queue's minimum offset and its number of files.
    let trim = |log_min: u64| {
        block_on(q.trim(PhyOffset(log_min))).unwrap();
        (q.min().0, names(&io).len())
    };
    assert_eq!(trim(0), (0, 4));
    assert_eq!(trim(1), (1, 4));
    assert_eq!(trim(950), (10, 4), "the last expired entry stays");
    assert_eq!(trim(1050), (11, 3));
    assert_eq!(trim(900), (11, 3), "never lowered");
    assert_eq!(trim(2500), (25, 2));
    assert_eq!(trim(1_000_000), (35, 1), "the last file stays, the offset too");
    fill(&q, 35..37);
    assert_eq!(drain(&q), [entry(35), entry(36)]);
    block_on(q.trim(entry(36).phy)).unwrap();
    assert_eq!(q.min().0, 36, "an entry that is not flushed yet expires too");
}

#[test]
fn truncation_zeroes_the_removed_entries() {
    let io = disk();
    for at in [0, 1, 9, 10, 11, 20, 24, 25] {
        let q = queue(&io, 0, 0);
        fill(&q, 0..25);
        block_on(async {
            q.flush().await.unwrap();
            q.cut(QueueOffset(at)).await.unwrap();
        });
        assert_eq!(q.max().0, at);
        let starts = block_on(q.file_starts()).unwrap();
        assert_eq!(starts.len() as u64, at.div_ceil(10));
        if let Some(last) = starts.last() {
            let bytes = io.contents(&q.path(*last)).unwrap();
            assert_eq!(bytes.len(), 200);
            assert!(bytes[(at * 20 - last) as usize..].iter().all(|b| *b == 0));
        }
        fill(&q, at..30);
        block_on(q.flush()).unwrap();
        q.shrink();
        assert_eq!(drain(&q), (0..30).map(entry).collect::<Vec<_>>());
        block_on(q.destroy()).unwrap();
        assert_eq!(io.paths().iter().filter(|p| p.starts_with("/s/consumequeue/T")).count(), 0);
    }
}

#[test]
fn a_destroyed_queue_stays_gone() {
    let io = disk();
    io.plant(Path::new("/s/consumequeue/T/4/00000000000000000000"), &[0; 200]);
    let q = queue(&io, 0, 0);
    fill(&q, 0..5);
    block_on(async {
        q.flush().await.unwrap();
        q.destroy().await.unwrap();
    });
    assert_eq!(q.append(q.max(), entry(5)), Appended::Done);
    block_on(q.flush()).unwrap();
    assert!(names(&io.after_crash()).is_empty());
    assert!(io.contents(Path::new("/s/consumequeue/T/4/00000000000000000000")).is_some(), "its neighbour stays");
}

#[test]
fn io_errors_are_returned_and_lose_no_entries() {
    let io = disk();
    let q = queue(&io, 0, 0);
    fill(&q, 0..5);
    let next_write = io.counts().writes;
    io.set_faults(Faults { write_error_at: Some(next_write), ..Faults::none() });
    assert!(matches!(block_on(q.flush()), Err(StoreError::File { op: "write", .. })));
    assert!(q.dirty());
    io.set_faults(Faults { capacity_bytes: Some(0), ..Faults::none() });
    assert!(block_on(q.flush()).is_err());
    fail_next_sync(&io);
    block_on(q.flush()).unwrap();
    assert!(matches!(block_on(q.sync()), Err(StoreError::File { op: "sync", .. })));
    assert!(matches!(block_on(q.sync()), Err(StoreError::Poisoned { .. })), "no later sync may succeed");
    assert_eq!(drain(&q), (0..5).map(entry).collect::<Vec<_>>());
}

#[test]
fn many_queues_are_synced_with_one_operation() {
    for seed in 0..10 {
        let io = SimIo::new(seed, Faults::none());
        io.plant_dir(Path::new("/s/consumequeue"));
        let dir = |n: u64| Path::new("/s/consumequeue/T").join(n.to_string());
        // More than `SYNC_ONE_BY_ONE_MAX` queues, so that the whole file system is synced instead of each file.
        let queues: Vec<_> = (0..40)
            .map(|n| ConsumeQueue::new(io.clone(), dir(n), FILE_BYTES, QueueOffset(0), QueueOffset(0)))
            .collect();
        for (n, q) in queues.iter().enumerate() {
            fill(q, 0..n as u64);
            block_on(q.flush()).unwrap();
        }
        let all: Vec<_> = queues.iter().collect();
        let before = io.operations();
        block_on(ConsumeQueue::sync_many(&io, Path::new("/s"), &all)).unwrap();
        assert_eq!(io.operations() - before, 1);
        assert!(queues.iter().all(|q| !q.unsynced()));
        let after = io.after_crash();
        for n in 0..40 {
            let q = ConsumeQueue::new(after.clone(), dir(n), FILE_BYTES, QueueOffset(0), QueueOffset(n));
            assert_eq!(drain(&q), (0..n).map(entry).collect::<Vec<_>>());
        }
        for q in &all {
            fill(q, q.max().0..q.max().0 + 1);
        }
        for q in &all {
            block_on(q.flush()).unwrap();
        }
        fail_next_sync(&io);
        assert!(block_on(ConsumeQueue::sync_many(&io, Path::new("/s"), &all)).is_err());
        assert!(matches!(block_on(all[7].sync()), Err(StoreError::Poisoned { .. })), "no later sync may succeed");
    }
}

/// Creates a batch queue with one entry per message count in `counts`.
fn batches(io: &SimIo, counts: &[u16]) -> ConsumeQueue<SimIo> {
    io.plant_dir(Path::new("/s/batchconsumequeue"));
    let dir = PathBuf::from("/s/batchconsumequeue/T/0");
    let bounds = Bounds::empty(QueueType::Batch, QueueOffset(0));
    let q = ConsumeQueue::of_form(QueueType::Batch, io.clone(), dir, BATCH_FILE_BYTES, bounds);
    for (n, count) in counts.iter().enumerate() {
        assert_eq!(q.append(q.max(), batch(n as u64, *count)), Appended::Done);
    }
    q
}
/// The entry of the `n`th record, which has `count` messages and begins at the log offset `100 * n`.
fn batch(n: u64, count: u16) -> Entry {
    Entry { count, stored_ms: 1_700_000_000_000 + n as i64, ..Entry::new(PhyOffset(n * 100), 100, n as i64) }
}
fn read_batches(q: &ConsumeQueue<SimIo>, from: u64) -> Vec<Entry> {
    let mut all = Vec::new();
    block_on(q.read(QueueOffset(from), 32, &mut all)).unwrap();
    all
}

#[test]
fn a_batch_entry_matches_apaches_format() {
    let io = disk();
    let q = batches(&io, &[3]);
    assert_eq!(q.append(QueueOffset(3), batch(1, 5)), Appended::Done);
    assert_eq!((q.min(), q.max()), (QueueOffset(0), QueueOffset(8)));
    block_on(q.flush()).unwrap();
    let bytes = io.contents(Path::new("/s/batchconsumequeue/T/0/00000000000000000000")).unwrap();
    assert_eq!(bytes.len(), 460);
    let mut second = Vec::new();
    second.extend(100u64.to_be_bytes()); // log offset
    second.extend(100u32.to_be_bytes()); // size
    second.extend(1i64.to_be_bytes()); // tag code
    second.extend(1_700_000_000_001i64.to_be_bytes()); // store time
    second.extend(3u64.to_be_bytes()); // queue offset of the first message
    second.extend(5u16.to_be_bytes()); // number of messages
    second.extend((-1i32).to_be_bytes()); // Apache's compacted offset: none
    second.extend([0; 4]); // reserved
    assert_eq!(bytes[46..92], second);
    assert!(bytes[92..].iter().all(|b| *b == 0));
}

#[test]
fn every_offset_leads_to_the_entry_that_holds_it() {
    let io = disk();
    let counts: Vec<u16> = (0..35).map(|n| 1 + n % 4).collect();
    let q = batches(&io, &counts);
    let bases: Vec<u64> = counts.iter().scan(0, |at, count| Some(std::mem::replace(at, *at + *count as u64))).collect();
    let check = || {
        for (n, base) in bases.iter().enumerate() {
            for offset in *base..*base + counts[n] as u64 {
                let found = read_batches(&q, offset);
                assert_eq!(found[0], Entry { base: *base, ..batch(n as u64, counts[n]) }, "offset {offset}");
                assert!(found.windows(2).all(|pair| pair[0].end() == pair[1].base));
            }
        }
        assert!(read_batches(&q, q.max().0).is_empty());
    };
    check();
    block_on(q.flush()).unwrap();
    q.shrink();
    check();
    // Reopen the queue so that it reads only from its files, as after a restart.
    let bounds = q.bounds();
    assert_eq!((bounds.first, bounds.end), (0, 35));
    let dir = PathBuf::from("/s/batchconsumequeue/T/0");
    let again = ConsumeQueue::of_form(QueueType::Batch, io.clone(), dir, BATCH_FILE_BYTES, bounds);
    assert_eq!(read_batches(&again, bases[20])[0].base, bases[20]);
    assert_eq!(again.append(again.max(), batch(35, 2)), Appended::Done);
    assert_eq!(again.append(QueueOffset(1), batch(9, 1)), Appended::Known);
    assert_eq!(read_batches(&again, again.max().0 - 1)[0].base, bounds.max.0);
}

#[test]
fn a_batch_queue_is_trimmed_and_truncated_at_whole_entries() {
    let io = disk();
    let q = batches(&io, &[4; 35]);
    block_on(q.flush()).unwrap();
    q.shrink();
    // Records 0 to 12 begin before this log offset, and have 13 * 4 messages.
    block_on(q.trim(PhyOffset(1250))).unwrap();
    assert_eq!((q.min(), q.max()), (QueueOffset(52), QueueOffset(140)));
    assert!(io.contents(Path::new("/s/batchconsumequeue/T/0/00000000000000000000")).is_none(), "ten entries went");
    assert_eq!(read_batches(&q, 53)[0].base, 52);
    block_on(q.cut(QueueOffset(100))).unwrap();
    assert_eq!((q.min(), q.max(), q.bounds().end), (QueueOffset(52), QueueOffset(100), 25));
    assert_eq!(q.append(QueueOffset(100), batch(25, 7)), Appended::Done);
    block_on(q.flush()).unwrap();
    q.shrink();
    assert_eq!(read_batches(&q, 104)[0], Entry { base: 100, ..batch(25, 7) });
    block_on(q.trim(PhyOffset(1 << 40))).unwrap();
    assert_eq!((q.min(), q.max()), (QueueOffset(107), QueueOffset(107)), "the number stays when all is gone");
}

#[test]
fn sync_makes_all_directories_up_to_the_store_root_durable() {
    for form in QueueType::ALL {
        let io = SimIo::new(1, Faults::none());
        io.plant_dir(Path::new("/s"));
        let dir = Path::new("/s").join(form.dir()).join("T").join("3");
        let bytes = 10 * form.entry_bytes() as u64;
        let bounds = Bounds::empty(form, QueueOffset(0));
        let q = ConsumeQueue::of_form(form, io.clone(), dir.clone(), bytes, bounds);
        fill(&q, 0..3);
        block_on(q.flush()).unwrap();
        block_on(q.sync()).unwrap();
        // A seed chooses which unsynced changes survive a power cut. One seed could keep a directory by luck.
        for seed in 0..8 {
            let left = block_on(io.after_crash_of(seed).list(&dir)).unwrap_or_default();
            assert_eq!(left, [PathBuf::from(file_name(0))], "{form:?}, power cut {seed}");
        }
    }
}

#[test]
fn many_busy_queues_share_the_memory_for_recent_entries() {
    const BUSY_QUEUES: usize = 512;
    const SHARE: usize = RECENT_ENTRIES_MAX / BUSY_QUEUES;
    // Both numbers exceed the share. Only a queue with the larger one is flushed.
    const TOO_FEW_TO_FLUSH: u64 = SHARE as u64 + 100;
    const ENOUGH_TO_FLUSH: u64 = SHARE as u64 + 200;
    let io = disk();
    let make = |n| ConsumeQueue::new(io.clone(), format!("{DIR}{n}").into(), 20_000, QueueOffset(0), QueueOffset(0));
    let queues: Vec<_> = (0..2000).map(make).collect();
    let last_busy = BUSY_QUEUES - 1;
    queues[..last_busy].iter().for_each(|q| fill(q, 0..ENOUGH_TO_FLUSH));
    fill(&queues[last_busy], 0..TOO_FEW_TO_FLUSH);
    block_on(flush_queues(&queues.iter().collect::<Vec<_>>(), ENOUGH_TO_FLUSH, OPEN_FILES_MAX)).unwrap();
    let recent = |n: usize| queues[n].state.borrow().recent.len();
    assert_eq!([recent(0), recent(last_busy - 1)], [SHARE, SHARE], "idle queues take no share");
    assert_eq!(recent(last_busy), TOO_FEW_TO_FLUSH as usize, "what is in no file stays");
    assert_eq!(drain(&queues[0]), (0..ENOUGH_TO_FLUSH).map(entry).collect::<Vec<_>>());
}

#[test]
fn a_checkpoint_syncs_many_queues_in_portions_and_leaves_none_out() {
    const PORTIONS: usize = 3;
    const CHANGED_QUEUES: usize = PORTIONS * PORTION_QUEUES;
    // These need only a sync. They end in the middle of a portion.
    const FLUSHED_QUEUES: usize = PORTION_QUEUES + PORTION_QUEUES / 2;
    let io = disk();
    let make = |io: &SimIo, n, max| {
        ConsumeQueue::new(io.clone(), format!("{DIR}{n}").into(), FILE_BYTES, QueueOffset(0), QueueOffset(max))
    };
    // The queues without entries would fill one more portion, but need no sync.
    let queues: Vec<_> = (0..CHANGED_QUEUES + PORTION_QUEUES).map(|n| make(&io, n, 0)).collect();
    queues[..CHANGED_QUEUES].iter().for_each(|q| fill(q, 0..3));
    queues[..FLUSHED_QUEUES].iter().for_each(|q| block_on(q.flush()).unwrap());
    let before = io.counts().syncs;
    block_on(sync_queues(&io, Path::new("/s"), &queues.iter().collect::<Vec<_>>(), OPEN_FILES_MAX)).unwrap();
    assert_eq!(io.counts().syncs - before, PORTIONS as u64, "one sync of the file system for each portion");
    assert_eq!(queues.iter().filter(|q| q.holds_files()).count(), OPEN_FILES_MAX);
    assert!(!queues.iter().any(|q| q.dirty() || q.unsynced()));
    let after = io.after_crash();
    for n in 0..CHANGED_QUEUES {
        assert_eq!(drain(&make(&after, n, 3)), [0, 1, 2].map(entry), "queue {n}");
    }
}
