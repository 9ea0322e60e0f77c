//! The commit log: its sequence of segments, the single [`Appender`] (which tracks each queue's next offset), and the
//! placed, written and durable watermarks. Only the writer role uses it; readers use
//! [`crate::commit_log::log_reader::LogReader`].
//!
//! These invariants let recovery, in UringMQ or the Apache broker, find the end of the log:
//! - Only zeros follow the last record of the active segment. A new segment is all zeros, and opening the log zeroes
//!   everything after its end. Bytes left by a failed batch are zeroed and synced before the failure is reported, or at
//!   the latest before the next batch is written.
//! - Warming (writing zeros ahead of the tail) never overwrites appended bytes. It starts after everything submitted to
//!   the disk, and a write that would overlap a range being warmed waits for it.
//! - At most one closed segment is unsynced (two during a roll). Opening the log syncs that far back.
pub(crate) mod batch;
mod flight;
mod keeper;
pub mod known_dirs;
pub mod late_writes;
pub mod log_reader;
pub mod patch;
pub mod places;
pub mod replay;
pub mod retention;
pub mod ring;
pub mod segment;

use crate::commit_log::batch::{Batch, Part, align_down, align_up};
use crate::commit_log::places::SegmentDirs;
use crate::commit_log::retention::SpaceLimits;
use crate::commit_log::segment::{Segment, store_error};
use crate::io::seeded::{Bug, bug};
use crate::io::turn::AsyncLock;
use crate::io::{File, Io, write_all, write_whole, write_zeros};
use crate::{StoreConfig, StoreError};
pub use flight::WriteOutcome;
use hashbrown::HashMap;
pub use keeper::Keeper;
use std::cell::{Cell, RefCell};
use std::collections::VecDeque;
use std::rc::Rc;
use uringmq_base::wake::Progress;
use uringmq_proto::record::{BLANK_BYTES_MIN, patch};
use uringmq_proto::types::{PhyOffset, QueueKey, QueueOffset};

/// Roughly the number of recent writes that the moving average `write_bytes_mean` covers.
const MEAN_OF_WRITES: u64 = 64;
/// Number of segments before the active one that may be unsynced. Opening the log syncs them.
const UNSYNCED_SEGMENTS_MAX: u64 = 2;

/// The offsets and store time assigned to a run of consecutive records.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Placed {
    pub phy: PhyOffset,
    /// Queue offset of the first record; later records are numbered consecutively. 0 for records that take no queue
    /// offset.
    pub queue_offset: QueueOffset,
    pub store_timestamp_ms: i64,
}

/// The commit log range covered by one write.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Written {
    pub from: PhyOffset,
    pub to: PhyOffset,
    /// Whether the whole log up to `to` is also on stable storage.
    pub durable: bool,
}

/// Appends records to the commit log. A store has one appender, owned by the writer shard.
pub struct Appender<I: Io> {
    shared: Rc<Shared<I>>,
    /// The write batch that new records are added to. `None` before the first record.
    filling: Option<Filling<I::File>>,
    next: HashMap<QueueKey, u64>,
    /// Undo log of queue offset assignments, oldest first. Applied if a buffered or in-flight batch fails.
    undo: VecDeque<Undo>,
    pipeline: flight::WritesInFlight,
    store_timestamp_ms: i64,
    /// Commit log ranges `(from, to)` past the log's end that failed writes may have left bytes in. They must be zeroed
    /// before the next write. Sorted, and each `from` is block-aligned.
    to_zero: Vec<(u64, u64)>,
    ring: Option<ring::Ring>,
}

/// A queue's next offset as it was before the records at commit log offset `at` advanced it.
struct Undo {
    at: u64,
    key: QueueKey,
    before: u64,
}

struct Filling<F: File> {
    batch: Batch<F>,
    /// The segment that was active when the batch began. Write buffers are allocated through its file.
    segment: Rc<Segment<F>>,
}

/// State shared between the appender and its background maintenance handle ([`Keeper`]), which runs on the same core.
struct Shared<I: Io> {
    io: I,
    places: SegmentDirs,
    /// The free space that a directory needs to take part in the round-robin for new segments.
    space_limits: Cell<SpaceLimits>,
    segment_bytes: u64,
    record_bytes_max: usize,
    batch_bytes_max: usize,
    warm_ahead_bytes: u64,
    min: Cell<u64>,
    written: Cell<u64>,
    durable: Cell<u64>,
    poisoned: Cell<Option<(&'static str, PhyOffset)>>,
    /// The bytes of the log's last, partly filled 4 KiB block, which the first write must repeat because direct I/O
    /// writes whole blocks. Set when the active segment is ready for writes, and taken by the first batch.
    tail: RefCell<Option<Vec<u8>>>,
    ready: Cell<bool>,
    /// Open segments, oldest first: full segments that are not yet synced, the active segment, and the preallocated
    /// next one.
    open: RefCell<VecDeque<Rc<Segment<I::File>>>>,
    making: Cell<bool>,
    made: Progress,
    /// Async lock that serializes syncs, because the kernel reports a writeback failure to only one of them.
    syncing: AsyncLock,
    /// The commit log offset up to which appends have been submitted to the disk. Writing zeros ahead of the tail must
    /// stay beyond it.
    submitted_to: Cell<u64>,
    /// Offset at which warming (writing zeros ahead of the tail) resumes. Earlier blocks are already written or are
    /// left to appends.
    warm_at: Cell<u64>,
    /// Whether the zeroed range ahead of the tail is being extended to `warm_ahead_bytes`.
    warm_refill: Cell<bool>,
    /// Whether the log is idle: nothing has been appended since [`Keeper::mark_idle`].
    idle: Cell<bool>,
    /// Moving average of the lengths of the log's writes.
    write_bytes_mean: Cell<u64>,
    /// The end of the log when that mean was last too large for zeroing ahead.
    streamed_to: Cell<Option<u64>>,
    warming: Cell<Option<(u64, u64)>>,
    warmed: Progress,
    zeros: RefCell<Option<<I::File as File>::Buf>>,
}

/// Reserves the next `count` offsets of a queue for the records at commit log offset `at`, and returns the first.
fn take_offsets(
    next: &mut HashMap<QueueKey, u64>,
    undo: &mut VecDeque<Undo>,
    at: u64,
    (key, count): (QueueKey, u64),
) -> u64 {
    let next = next.entry(key).or_insert(0);
    let before = *next;
    *next += count;
    undo.push_back(Undo { at, key, before });
    before
}

impl<I: Io> Appender<I> {
    /// Opens the log for appending at `end`, as determined by recovery. Any bytes after `end` are zeroed. Succeeds on a
    /// full disk, in which case the first appends fail with `NoSpace`.
    ///
    /// # Errors
    /// `Refused` if a segment is missing or has the wrong size; `Io` on a disk error.
    pub async fn open(io: I, config: &StoreConfig, min: PhyOffset, end: PhyOffset) -> Result<Self, StoreError> {
        let dirs = &config.log_dirs;
        let places = SegmentDirs::make(&io, dirs).await?;
        known_dirs::record(&io, &config.root, dirs).await?;
        let shared = Rc::new(Shared::new(io, config, places, min.0, end.0));
        shared.clear_scratch_dirs().await?;
        shared.remove_segments_after(end.0).await?;
        shared.sync_closed(end.0).await?;
        match shared.make_ready().await {
            // A full disk must not fail startup. `Keeper::step` prepares the segment later.
            Err(StoreError::NoSpace(_)) => {}
            done => done?,
        }
        Ok(Appender {
            shared,
            filling: None,
            next: HashMap::new(),
            undo: VecDeque::new(),
            pipeline: flight::WritesInFlight::default(),
            store_timestamp_ms: 0,
            to_zero: Vec::new(),
            ring: None,
        })
    }

    /// Returns the maintenance handle, which creates, pre-zeroes, syncs and deletes segments. Its methods run as tasks
    /// on the writer shard, concurrently with `write`.
    pub fn keeper(&self) -> Keeper<I> {
        Keeper { shared: self.shared.clone() }
    }

    /// Sets the next offset of a queue, at startup or when its topic is recreated.
    pub fn set_next(&mut self, key: QueueKey, next: QueueOffset) {
        self.next.insert(key, next.0);
    }

    /// Forgets the next offset of a deleted queue.
    pub fn forget_next(&mut self, key: QueueKey) {
        self.next.remove(&key);
    }

    /// The number of queues that have a next offset.
    pub fn queue_count(&self) -> usize {
        self.next.len()
    }

    /// Returns the queue offset that the queue's next record will get, or 0 for an unknown queue.
    pub fn next(&self, key: QueueKey) -> QueueOffset {
        QueueOffset(self.next.get(&key).copied().unwrap_or(0))
    }

    /// Raises the lower bound for store timestamps, which keeps them monotonic if the clock steps back, for example
    /// across a restart.
    pub fn set_store_timestamp_min(&mut self, ms: i64) {
        self.store_timestamp_ms = self.store_timestamp_ms.max(ms);
    }

    /// Sets the store timestamp of the next records, even if it is earlier than that of the last.
    pub fn set_store_timestamp(&mut self, ms: i64) {
        self.store_timestamp_ms = ms;
    }

    /// Whether `bytes` more record bytes fit in the current batch. Always true for an empty batch.
    pub fn fits(&self, bytes: usize) -> bool {
        let placed = self.placed();
        placed == 0 || placed + bytes <= self.shared.batch_bytes_max
    }

    fn placed(&self) -> usize {
        self.filling.as_ref().map_or(0, |filling| filling.batch.placed())
    }

    /// Adds a run of encoded records to the current batch, after patching their offsets and store time into `records`.
    /// `lens` holds the record lengths, which must sum to `records.len()`.
    ///
    /// A run is never split: the log first rolls to the next segment if the run and an 8-byte end-of-segment marker do
    /// not fit. `numbered` is false for prepared and rollback records, which get queue offset 0.
    ///
    /// # Errors
    /// `TooLarge`, `NoSpace` (no segment could be prepared yet) or `Poisoned`. The batch is then unchanged.
    pub fn place(
        &mut self,
        key: QueueKey,
        numbered: bool,
        records: &mut [u8],
        lens: &[u32],
    ) -> Result<Placed, StoreError> {
        self.place_counted((key, if numbered { lens.len() as u64 } else { 0 }), records, lens)
    }

    /// Like `place`, but the records take `count` queue offsets. `count` is 0 for prepared and rollback records, and
    /// can exceed `lens.len()` for an inner batch.
    pub fn place_counted(
        &mut self,
        (key, count): (QueueKey, u64),
        records: &mut [u8],
        lens: &[u32],
    ) -> Result<Placed, StoreError> {
        self.set_store_timestamp_min(self.shared.io.now_ms());
        self.place_stamped((key, count), records, lens)
    }

    /// Adds records to the current batch like `place_counted`, but without reading the clock. Their store time is the
    /// value that [`Appender::set_store_timestamp`] and [`Appender::set_store_timestamp_min`] have left.
    pub fn place_stamped(
        &mut self,
        (key, count): (QueueKey, u64),
        records: &mut [u8],
        lens: &[u32],
    ) -> Result<Placed, StoreError> {
        let numbered = count > 0;
        self.shared.check_poison()?;
        self.check_size(records.len(), lens)?;
        if self.filling.is_none() {
            self.begin()?;
        }
        let Filling { batch, segment } = self.filling.as_mut().expect("begun above");
        let phy = batch.make_room(&segment.file, records.len());
        let first = if numbered { take_offsets(&mut self.next, &mut self.undo, phy, (key, count)) } else { 0 };
        let mut at = 0;
        for (index, &bytes) in lens.iter().enumerate() {
            let record = &mut records[at..at + bytes as usize];
            let queue_offset = if numbered { first + index as u64 } else { 0 };
            patch(record, queue_offset, phy + at as u64, self.store_timestamp_ms);
            at += bytes as usize;
        }
        batch.push(&segment.file, records);
        Ok(Placed {
            phy: PhyOffset(phy),
            queue_offset: QueueOffset(first),
            store_timestamp_ms: self.store_timestamp_ms,
        })
    }

    /// Reserves the next `count` offsets of queue `key` for the record last added to the batch, and returns the first.
    /// The reservation is rolled back if that batch fails to be written.
    pub fn take_offsets(&mut self, key: QueueKey, count: u64) -> u64 {
        let at = self.filling.as_ref().map_or(0, |filling| filling.batch.end() - 1);
        take_offsets(&mut self.next, &mut self.undo, at, (key, count))
    }

    /// Adds raw `bytes` replicated from offset `at` of the master's log to the current batch. They may start or end
    /// inside a record, and include end-of-segment padding. Both logs must use the same segment size.
    ///
    /// # Errors
    /// `OutOfRange` if this log does not end at `at`; `NoSpace`; `Poisoned`. The batch is then unchanged.
    pub fn place_copy(&mut self, at: PhyOffset, bytes: &[u8]) -> Result<(), StoreError> {
        self.shared.check_poison()?;
        if self.filling.is_none() {
            self.begin()?;
        }
        let Filling { batch, segment } = self.filling.as_mut().expect("begun above");
        if batch.end() != at.0 {
            return Err(StoreError::OutOfRange(at));
        }
        batch.push_copy(&segment.file, bytes);
        Ok(())
    }

    /// Moves the start of an empty log to the segment boundary `start`. An empty slave needs this when replication
    /// begins at the master's last segment.
    ///
    /// # Errors
    /// `Refused` if `start` is not a segment boundary or the log is not empty; any error from creating a segment.
    pub async fn start_at(&mut self, start: PhyOffset) -> Result<(), StoreError> {
        let shared = self.shared.clone();
        let refused = |what: String| Err(StoreError::Refused { path: shared.places.all[0].log.clone(), what });
        if !start.0.is_multiple_of(shared.segment_bytes) {
            return refused(format!(
                "cannot start the log at {start}: not a segment boundary (mappedFileSizeCommitLog)"
            ));
        }
        if shared.written.get() != 0 || self.pending() {
            return refused(format!("is not empty, so the log cannot restart at {start}"));
        }
        // Remove the old segments before creating the new one, so that a crash leaves an empty log rather than a log
        // with a gap.
        let (mut out, mut taken) = (0, Vec::new());
        loop {
            while shared.making.get() {
                shared.made.changed().await;
            }
            let next = shared.open.borrow().get(out).cloned();
            let Some(segment) = next else { break };
            taken.extend(segment::move_to_scratch(&shared.io, &shared.places, segment.start).await?);
            out += 1;
        }
        shared.open.borrow_mut().clear();
        self.filling = None;
        self.to_zero.clear();
        for mark in [&shared.min, &shared.written, &shared.durable, &shared.submitted_to, &shared.warm_at] {
            mark.set(start.0);
        }
        shared.tail.replace(Some(Vec::new()));
        shared.segment_or_make(start.0).await?;
        segment::free(&shared.io, taken).await
    }

    fn check_size(&self, bytes: usize, lens: &[u32]) -> Result<(), StoreError> {
        let sum: usize = lens.iter().map(|&len| len as usize).sum();
        assert!(sum == bytes && bytes > 0, "the run has {bytes} bytes, but its record lengths sum to {sum}");
        let largest = lens.iter().copied().max().unwrap_or(0) as usize;
        if largest > self.shared.record_bytes_max {
            return Err(StoreError::TooLarge { bytes: largest, max: self.shared.record_bytes_max });
        }
        let max = self.shared.segment_bytes as usize - BLANK_BYTES_MIN;
        if bytes > max {
            return Err(StoreError::TooLarge { bytes, max });
        }
        Ok(())
    }

    /// Creates the first write batch. Fails with `NoSpace` if the log was opened on a full disk and background
    /// maintenance has not yet prepared the active segment.
    fn begin(&mut self) -> Result<(), StoreError> {
        let shared = &self.shared;
        let end = shared.written.get();
        let (Some(tail), Some(segment)) = (shared.tail.take(), shared.segment(end)) else {
            return Err(StoreError::NoSpace(PhyOffset(end)));
        };
        let batch = Batch::new(&segment.file, end, &tail, shared.segment_bytes, shared.batch_bytes_max);
        self.filling = Some(Filling { batch, segment });
        Ok(())
    }

    /// Whether the current batch holds bytes that have not been submitted to the disk.
    pub fn pending(&self) -> bool {
        self.placed() > 0
    }

    /// Writes the current batch, then syncs if `durable`. The future must not be dropped before it completes.
    ///
    /// # Errors
    /// On any error the whole batch is discarded and its queue offsets are rolled back. After `NoSpace`, partially
    /// written bytes are zeroed and the log stays usable. An I/O error poisons the log.
    pub async fn write(&mut self, durable: bool) -> Result<Written, StoreError> {
        assert!(self.pipeline.is_empty(), "`write` was called while pipelined writes are in flight");
        if self.unwritten() > 0 {
            self.shared.check_poison()?;
            unreachable!("records acknowledged from the ring must be written by pipelined writes, not by `write`");
        }
        let from = self.shared.written.get();
        let done = self.write_batch(durable).await;
        match done {
            Ok(to) => {
                self.undo.clear();
                let durable = self.shared.durable.get() >= to;
                Ok(Written { from: PhyOffset(from), to: PhyOffset(to), durable })
            }
            Err(e) => {
                let Some(Filling { batch, segment }) = &mut self.filling else { return Err(e) };
                if batch.kept_to() != from {
                    // An earlier pipelined write already put the first bytes of this batch's records on the disk.
                    // Rewinding the buffer would keep those bytes, so discard everything after the written watermark.
                    self.give_up(&e).await;
                    return Err(e);
                }
                batch.rewind(&segment.file);
                if matches!(e, StoreError::NoSpace(_)) {
                    // Zero the partial write before reporting the failure, so that crash recovery cannot find the
                    // rejected records. If zeroing fails, the next batch retries it.
                    let _ = self.shared.zero_failed_writes(&mut self.to_zero, batch.tail()).await;
                }
                self.undo_offsets();
                Err(e)
            }
        }
    }

    async fn write_batch(&mut self, durable: bool) -> Result<u64, StoreError> {
        let shared = self.shared.clone();
        shared.check_poison()?;
        if let Some(filling) = self.filling.as_mut().filter(|filling| filling.batch.placed() > 0) {
            let end = filling.batch.end();
            shared.submitted_to.set(shared.submitted_to.get().max(align_up(end)));
            for start in filling.batch.parts().iter().map(|part| part.segment_end - shared.segment_bytes) {
                shared.segment_or_make(start).await?;
            }
            let rolls = filling.batch.parts().len() > 1 || shared.written.get().is_multiple_of(shared.segment_bytes);
            if rolls && shared.durable.get() < shared.start_of(shared.written.get()) {
                shared.sync_to(shared.written.get()).await?; // Keep at most one closed segment unsynced.
            }
            shared.zero_failed_writes(&mut self.to_zero, filling.batch.tail()).await?;
            shared.write_parts(&mut filling.batch, &mut self.to_zero).await?;
            if durable {
                shared.sync_to(end).await?;
            }
            shared.check_poison()?;
            self.to_zero.clear();
            filling.segment = shared.segment(end - 1).expect("written to just now");
            filling.batch.advance(&filling.segment.file);
            shared.written.set(end);
            shared.close_synced();
        } else if durable {
            shared.sync_to(shared.written.get()).await?;
        }
        Ok(shared.written.get())
    }

    pub fn written(&self) -> PhyOffset {
        PhyOffset(self.shared.written.get())
    }

    pub fn durable(&self) -> PhyOffset {
        PhyOffset(self.shared.durable.get())
    }
}

impl<I: Io> Shared<I> {
    fn new(io: I, config: &StoreConfig, places: SegmentDirs, min: u64, end: u64) -> Self {
        assert!(config.segment_bytes.is_multiple_of(crate::io::ALIGN as u64), "segments are whole blocks");
        Shared {
            io,
            places,
            space_limits: Cell::new(SpaceLimits::ANY),
            segment_bytes: config.segment_bytes,
            record_bytes_max: config.record_bytes_max,
            batch_bytes_max: config.batch_bytes_max,
            warm_ahead_bytes: config.warm_ahead_bytes,
            min: Cell::new(min),
            written: Cell::new(end),
            durable: Cell::new(end),
            poisoned: Cell::new(None),
            tail: RefCell::new(None),
            ready: Cell::new(false),
            open: RefCell::new(VecDeque::new()),
            making: Cell::new(false),
            made: Progress::default(),
            syncing: AsyncLock::default(),
            submitted_to: Cell::new(align_up(end)),
            warm_at: Cell::new(align_up(end)),
            warm_refill: Cell::new(false),
            idle: Cell::new(false),
            write_bytes_mean: Cell::new(0),
            streamed_to: Cell::new(None),
            warming: Cell::new(None),
            warmed: Progress::default(),
            zeros: RefCell::new(None),
        }
    }

    fn start_of(&self, at: u64) -> u64 {
        at - at % self.segment_bytes
    }

    fn check_poison(&self) -> Result<(), StoreError> {
        match self.poisoned.get() {
            Some((op, at)) => Err(StoreError::Poisoned { op, at }),
            None => Ok(()),
        }
    }

    /// Poisons the log if `e` is an I/O error other than a full disk, and returns `e`. A poisoned log rejects all
    /// writes until a restart runs recovery.
    fn poison(&self, e: StoreError) -> StoreError {
        if let StoreError::Io { op, at, .. } = &e
            && self.poisoned.get().is_none()
        {
            self.poisoned.set(Some((op, *at)));
        }
        e
    }

    /// The open segment that holds `at`.
    fn segment(&self, at: u64) -> Option<Rc<Segment<I::File>>> {
        let start = self.start_of(at);
        self.open.borrow().iter().find(|segment| segment.start == start).cloned()
    }

    /// Empties the scratch directories, where an earlier process may have left partly created or partly deleted
    /// segments.
    async fn clear_scratch_dirs(&self) -> Result<(), StoreError> {
        let at = self.written.get();
        for place in &self.places.all {
            let names = self.io.list(&place.scratch).await.map_err(|e| store_error("list", at, e))?;
            segment::free(&self.io, names.iter().map(|name| place.scratch.join(name)).collect()).await?;
        }
        Ok(())
    }

    /// Deletes the segments after the one containing `end`. They were preallocated and never used, or were discarded by
    /// recovery.
    async fn remove_segments_after(&self, end: u64) -> Result<(), StoreError> {
        let mut starts = Vec::new();
        for place in &self.places.all {
            let names = self.io.list(&place.log).await.map_err(|e| store_error("list", end, e))?;
            starts.extend(names.iter().filter_map(|name| segment::parse_name(name)));
        }
        starts.sort();
        // Delete the newest segment first, so that a crash leaves no gap.
        for start in
            starts.into_iter().rev().filter(|&start| start > self.start_of(end) && !bug(Bug::SegmentsBehindKept))
        {
            segment::free(&self.io, segment::move_to_scratch(&self.io, &self.places, start).await?).await?;
        }
        Ok(())
    }

    /// Syncs the closed segments that the previous process may have left unsynced.
    async fn sync_closed(&self, end: u64) -> Result<(), StoreError> {
        let active = self.start_of(end);
        let oldest = active.saturating_sub(UNSYNCED_SEGMENTS_MAX * self.segment_bytes);
        for start in (oldest.max(self.start_of(self.min.get()))..active).step_by(self.segment_bytes as usize) {
            if let Some(closed) = segment::open(&self.io, &self.places, start, self.segment_bytes).await? {
                closed.file.datasync().await.map_err(|e| store_error("sync", start, e))?;
            }
        }
        Ok(())
    }

    /// Opens the segment containing the end of the log and prepares it for the first batch. A missing segment is
    /// created if the log ends on a segment boundary.
    async fn make_ready(&self) -> Result<(), StoreError> {
        let end = self.written.get();
        let start = self.start_of(end);
        let segment = match segment::open(&self.io, &self.places, start, self.segment_bytes).await? {
            Some(segment) => Rc::new(segment),
            None if end == start => self.segment_or_make(start).await?,
            None => {
                let what = "is missing, but the log ends in this segment".to_owned();
                return Err(StoreError::Refused { path: self.places.all[0].segment(start), what });
            }
        };
        let tail = self.zero_after_end(&segment, end).await?;
        if self.segment(start).is_none() {
            self.open.borrow_mut().push_back(segment);
        }
        self.tail.replace(Some(tail));
        self.ready.set(true);
        Ok(())
    }

    /// Zeroes the segment from `end` onward and syncs it. Returns the bytes of the last partial block, up to `end`.
    async fn zero_after_end(&self, segment: &Segment<I::File>, end: u64) -> Result<Vec<u8>, StoreError> {
        let file = &segment.file;
        let fail = |op| move |e| store_error(op, end, e);
        if bug(Bug::NoTailZeroing) {
            let tail = file.read_at(align_down(end) - segment.start, crate::io::ALIGN).await.map_err(fail("read"))?;
            return Ok(tail.as_ref()[..(end - align_down(end)) as usize].to_vec());
        }
        let block = align_down(end);
        let kept = (end - block) as usize;
        let at = block - segment.start;
        let mut tail = Vec::new();
        let mut zero_from = at;
        if kept > 0 {
            let mut buf = file.read_at(at, crate::io::ALIGN).await.map_err(fail("read"))?;
            if buf.as_ref().len() < crate::io::ALIGN {
                return Err(StoreError::Corrupt { at: PhyOffset(end), what: "its block cannot be read" });
            }
            tail.extend_from_slice(&buf.as_ref()[..kept]);
            buf.as_mut()[kept..].fill(0);
            write_all(file, at, buf).await.0.map_err(fail("write"))?;
            zero_from += crate::io::ALIGN as u64;
        }
        if zero_from < self.segment_bytes {
            file.zero_range(zero_from, self.segment_bytes).await.map_err(fail("zero"))?;
        }
        file.datasync().await.map_err(fail("sync"))?;
        Ok(tail)
    }

    /// Returns the segment that begins at `start`, creating it if needed. Waits if another task is already creating a
    /// segment.
    async fn segment_or_make(&self, start: u64) -> Result<Rc<Segment<I::File>>, StoreError> {
        loop {
            if let Some(segment) = self.segment(start) {
                return Ok(segment);
            }
            if !self.making.get() {
                break;
            }
            self.made.changed().await;
        }
        self.making.set(true);
        let made = segment::make(&self.io, &self.places, (start, self.segment_bytes), self.space_limits.get()).await;
        self.making.set(false);
        let made = made.map(Rc::new).map_err(|e| match e {
            // Nothing was written yet (too many open files, for example), so the log stays usable.
            StoreError::Io { op: "open" | "remove", .. } => e,
            other => self.poison(other),
        });
        if let Ok(segment) = &made {
            self.open.borrow_mut().push_back(segment.clone());
        }
        self.made.increment();
        made
    }

    /// Zeroes and syncs the ranges written by failed batches. The next batch may be shorter, and recovery must not read
    /// the leftover bytes as records.
    async fn zero_failed_writes(&self, to_zero: &mut Vec<(u64, u64)>, tail: &[u8]) -> Result<(), StoreError> {
        if to_zero.is_empty() || bug(Bug::RefusedBatchLeft) {
            to_zero.clear();
            return Ok(());
        }
        for &(from, to) in to_zero.iter() {
            let Some(segment) = self.segment(from) else { continue };
            let fail = |op| move |e| self.poison(store_error(op, from, e));
            let mut at = from - segment.start;
            if from == align_down(self.written.get()) && !tail.is_empty() {
                let mut block = segment.file.buffer(crate::io::ALIGN);
                block.as_mut()[..tail.len()].copy_from_slice(tail);
                write_all(&segment.file, at, block).await.0.map_err(fail("write"))?;
                at += crate::io::ALIGN as u64;
            }
            write_zeros(&segment.file, at, to - segment.start).await.map_err(fail("write"))?;
            segment.file.datasync().await.map_err(fail("sync"))?;
        }
        to_zero.clear();
        Ok(())
    }

    async fn write_parts(&self, batch: &mut Batch<I::File>, to_zero: &mut Vec<(u64, u64)>) -> Result<(), StoreError> {
        for part in batch.parts_mut() {
            let from = part.from;
            let to = part.written_to();
            let segment = self.segment(from).expect("the segment was created before the first write");
            to_zero.push((from, to));
            self.write_part(&segment, part, false).await?;
        }
        Ok(())
    }

    async fn write_part(
        &self,
        segment: &Segment<I::File>,
        part: &mut Part<I::File>,
        synced: bool,
    ) -> Result<(), StoreError> {
        let from = part.from;
        let to = part.written_to();
        self.idle.set(false);
        while self.warming.get().is_some_and(|(warm_from, warm_to)| warm_from < to && from < warm_to) {
            self.warmed.changed().await;
        }
        self.write_bytes_mean.set((self.write_bytes_mean.get() * (MEAN_OF_WRITES - 1) + to - from) / MEAN_OF_WRITES);
        let buf = part.take_padded(&segment.file);
        let synced = synced && !bug(Bug::AckBeforeSync);
        let (wrote, buf) = write_whole(&segment.file, (from - segment.start, synced), buf).await;
        part.put_back(buf);
        wrote.map_err(|e| self.poison(store_error("write", from, e)))
    }

    /// Syncs every segment with bytes between the durable watermark and `to`.
    async fn sync_to(&self, to: u64) -> Result<(), StoreError> {
        let _guard = self.syncing.take().await;
        self.check_poison()?;
        if self.durable.get() < to {
            self.sync_segments(to).await?;
            // An `O_DSYNC` write that completed during the sync may have moved the durable watermark past `to`, and the
            // watermark must never decrease.
            self.durable.set(self.durable.get().max(to));
            self.close_synced();
        }
        Ok(())
    }

    async fn sync_segments(&self, to: u64) -> Result<(), StoreError> {
        let from = self.start_of(self.durable.get());
        for start in (from..to).step_by(self.segment_bytes as usize) {
            let Some(segment) = self.segment(start) else { continue };
            if bug(Bug::AckBeforeSync) || bug(Bug::RollSyncsNewSegmentOnly) && start < self.start_of(to - 1) {
                continue;
            }
            self.sync_segment(&segment).await?;
        }
        Ok(())
    }

    /// Syncs one segment. Any failure, even a full disk, disables writes until a restart, because it is unknown which
    /// writes were lost.
    async fn sync_segment(&self, segment: &Segment<I::File>) -> Result<(), StoreError> {
        let failed = |source| self.poison(StoreError::Io { op: "sync", at: PhyOffset(segment.start), source });
        segment.file.datasync().await.map_err(failed)
    }

    /// Drops the handles of segments that are full and synced.
    fn close_synced(&self) {
        let done = self.start_of(self.durable.get().min(self.written.get()));
        let mut open = self.open.borrow_mut();
        while open.len() > 1 && open[0].start < done {
            open.pop_front();
        }
    }
}
