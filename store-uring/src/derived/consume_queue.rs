//! A consume queue: one queue's index of 20-byte entries. Entries are buffered in memory until `flush`, and the newest
//! stay cached for pulls near the tail. Used by the shard that owns the queue, and by recovery.
//!
//! Entry n is at byte 20n of the queue's file sequence. Each file is named after the position of its first byte, and is
//! created sparse at full length. In the first file, the slots before the first entry are holes. See [`entry`] for the
//! byte layout.
//!
//! In a batch queue ([`QueueType::Batch`]), entries are contiguous regardless of their queue offsets: *slots* count
//! entries, while offsets count messages. In other queues, slot and offset are equal.
mod checks;
pub mod extension;
mod removal;
mod repair;
mod sizes;
mod source;
pub(crate) mod sums;
mod units;

pub(crate) use checks::Summary;
pub use source::Source;
use uringmq_proto::queue_entry::{Bounds, ENTRY_BYTES, Entry, QueueType};

use crate::StoreError;
use crate::io::turn::AsyncLock;
use crate::io::{Access, File, Io, Open, write_all};
use extension::{Extension, Unit};
use std::cell::{Cell, OnceCell, RefCell};
use std::collections::VecDeque;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::rc::Rc;
use uringmq_proto::store_files;
use uringmq_proto::types::{PhyOffset, QueueOffset};

/// The directory of the queues' checksums and of their inventory, relative to the store root.
pub(crate) const SUMS_DIR: &str = store_files::QUEUE_SUMS.name();
/// Maximum number of entries that a queue keeps in memory after a flush.
const RECENT_MAX: usize = 1024;
/// A buffer of entries that has grown beyond this capacity during a slow flush is shrunk afterwards.
const SPARE_MAX: usize = 32 * 1024;
/// Entries per file read (64 KiB), so that only one in a hundred sequential pulls of 32 needs a read.
pub const CHUNK_ENTRIES: u64 = 3276;
/// Number of cached read chunks, so that two consumer groups at distant offsets do not evict each other's chunk.
const CHUNKS: usize = 2;
/// With more unsynced queues than this, syncing the whole file system is faster, because each file sync is a journal
/// commit that takes milliseconds.
const SYNC_ONE_BY_ONE_MAX: usize = 16;
/// Maximum entries per write (512 KiB in a plain queue).
const WRITE_ENTRIES: u64 = 26_214;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Appended {
    Done,
    /// The offset is below the queue's end, so the entry already exists.
    Known,
    /// The offset is past the queue's end; nothing was added.
    Gap {
        expected: QueueOffset,
    },
}

/// One queue's index into the commit log. All methods take `&self` and hold no borrow across an await, so a shard's
/// tasks can share it through an `Rc`.
pub struct ConsumeQueue<I: Io> {
    io: I,
    form: QueueType,
    dir: PathBuf,
    file_bytes: u64,
    /// The queue's `consumequeue_ext` files, or `None` if the queue neither reads nor writes them.
    extension: Option<Extension<I>>,
    /// Async lock held while modifying the queue's files.
    lock: AsyncLock,
    state: RefCell<State<I::File>>,
    /// Set if the queue checks what it reads from its files.
    checks: OnceCell<Box<Checks>>,
}

struct Checks {
    source: Box<dyn Source>,
    /// The checksum of the newest written entries.
    last_sum: Cell<sums::Sum>,
    /// The slot and commit log offset of a recent last entry, which saves reading it for each inventory.
    last_phy: Cell<Option<(u64, u64)>>,
    /// Async lock held during a repair, which reads the commit log and must not hold up flushes.
    repairing: AsyncLock,
}

struct State<F: File> {
    form: QueueType,
    /// `min..max` are the slots (entry numbers) in use, and `min_offset..max_offset` are their queue offsets. The two
    /// differ only in a batch queue, where one entry covers several messages.
    min: u64,
    max: u64,
    min_offset: u64,
    max_offset: u64,
    /// The newest entries, ending at slot `max`. Includes all unflushed entries.
    recent: VecDeque<Entry>,
    /// The `ConsumeQueueExt` units of the entries in `recent`, each with its entry's slot number.
    units: VecDeque<(u64, Unit)>,
    /// All entries below this slot have been written to the files.
    written: u64,
    /// Start positions (which are also the names) of the files written since their last sync.
    unsynced: Vec<u64>,
    /// Whether a file was created or removed since the last sync of the queue's directory.
    names_unsynced: bool,
    /// Whether that directory may itself be new, so that the next sync must cover its ancestors too.
    dir_made: bool,
    /// Whether a sync has failed. The files' contents are then unknown, so no later sync may report success.
    failed: bool,
    /// Whether the queue's topic was deleted. Nothing may create its files again.
    destroyed: bool,
    /// Whether the queue was appended to or read since the last idle check ([`ConsumeQueue::release_if_idle`]).
    used: bool,
    /// The files that are open for writing and for reading, each with its start position.
    writer: Option<(u64, Rc<F>)>,
    reader: Option<(u64, Rc<F>)>,
    chunks: VecDeque<Chunk>,
    /// The running totals of the records' sizes. Set by the first query.
    totals: Option<Box<sizes::Totals>>,
}

/// Consecutive encoded entries, cached from one file read.
struct Chunk {
    /// Slot of the chunk's first entry.
    from: u64,
    count: u64,
    bytes: Vec<u8>,
}

impl<F: File> State<F> {
    fn recent_from(&self) -> u64 {
        self.max - self.recent.len() as u64
    }
    fn trim_recent(&mut self, keep: usize) {
        let droppable = (self.written.saturating_sub(self.recent_from())) as usize;
        let drop = self.recent.len().saturating_sub(keep).min(droppable);
        self.recent.drain(..drop);
        if self.recent.capacity() > SPARE_MAX.max(4 * self.recent.len()) {
            self.recent.shrink_to(SPARE_MAX / 2);
        }
        self.trim_units();
    }
    /// Appends up to `count` cached entries, starting at slot `from`, to `out`. Returns false if that slot is not in
    /// memory.
    fn read_memory(&self, from: u64, count: u64, out: &mut Vec<Entry>) -> bool {
        if from >= self.recent_from() {
            let first = (from - self.recent_from()) as usize;
            let last = (first + count as usize).min(self.recent.len());
            out.extend(self.recent.range(first..last));
            return true;
        }
        let Some(chunk) = self.chunks.iter().find(|c| (c.from..c.from + c.count).contains(&from)) else { return false };
        let first = (from - chunk.from) as usize;
        let last = (first as u64 + count).min(chunk.count) as usize;
        let form = self.form;
        let size = self.form.entry_bytes();
        let bytes = chunk.bytes[first * size..last * size].chunks_exact(size);
        out.extend(
            bytes
                .zip(from..)
                .map(|(b, slot)| form.decode(slot, b).unwrap_or(Entry { base: slot, ..Entry::hole(PhyOffset(0)) })),
        );
        true
    }
    /// Returns the slot of the entry containing the message at `offset`, or `None` if finding it requires a file read.
    fn slot_in_memory(&self, offset: u64) -> Option<u64> {
        if self.form == QueueType::Plain {
            return Some(offset);
        }
        if self.recent.front().is_some_and(|first| first.base <= offset) {
            return Some(self.recent_from() + self.recent.partition_point(|e| e.end() <= offset) as u64);
        }
        let size = self.form.entry_bytes();
        self.chunks.iter().find_map(|chunk| {
            let at = |n: u64| self.form.decode(chunk.from + n, &chunk.bytes[n as usize * size..][..size]);
            let holds = at(0)?.base <= offset && offset < at(chunk.count - 1)?.end();
            let (mut low, mut high) = (0, chunk.count);
            while holds && low < high {
                let middle = low + (high - low) / 2;
                if at(middle)?.end() <= offset { low = middle + 1 } else { high = middle }
            }
            holds.then_some(chunk.from + low)
        })
    }
    fn bounds(&self) -> Bounds {
        Bounds { min: QueueOffset(self.min_offset), max: QueueOffset(self.max_offset), first: self.min, end: self.max }
    }
    fn mark_unsynced(&mut self, start: u64) {
        if !self.unsynced.contains(&start) {
            self.unsynced.push(start);
        }
    }
    /// Call this when the entries from `slot` on may have changed.
    fn forget_totals_from(&mut self, slot: u64) {
        if let Some(totals) = &mut self.totals {
            totals.forget_from(slot);
        }
    }
    fn forget_files(&mut self) {
        self.writer = None;
        self.reader = None;
        self.chunks.clear();
    }
}

/// Returns a queue file's name: the position of its first byte, padded to 20 digits.
pub(crate) fn file_name(start: u64) -> String {
    format!("{start:020}")
}

/// Parses a 20-digit file name into the file's start position.
pub(crate) fn file_start(name: &Path) -> Option<u64> {
    let name = name.to_str()?;
    (name.len() == 20 && name.bytes().all(|b| b.is_ascii_digit())).then(|| name.parse().ok()).flatten()
}

const READ: Open = Open { access: Access::Read, direct: false };
const WRITE: Open = Open { access: Access::Write, direct: false };
const CREATE: Open = Open { access: Access::Create, direct: false };

impl<I: Io> ConsumeQueue<I> {
    /// Creates a plain queue with the offsets `min..max` found by recovery. `dir` is `consumequeue/<topic>/<queue>`,
    /// which the first flush creates if needed.
    pub fn new(io: I, dir: PathBuf, file_bytes: u64, min: QueueOffset, max: QueueOffset) -> Self {
        ConsumeQueue::of_form(QueueType::Plain, io, dir, file_bytes, Bounds::plain(min, max))
    }
    /// Like `new`, for either queue type. For a batch queue, `dir` is `batchconsumequeue/<topic>/<queue>`.
    pub(crate) fn of_form(form: QueueType, io: I, dir: PathBuf, file_bytes: u64, bounds: Bounds) -> Self {
        assert!(file_bytes > 0 && file_bytes.is_multiple_of(form.entry_bytes() as u64), "a file holds whole entries");
        assert!(bounds.min <= bounds.max && bounds.first <= bounds.end, "queue {bounds:?}");
        let state = State {
            form,
            min: bounds.first,
            max: bounds.end,
            min_offset: bounds.min.0,
            max_offset: bounds.max.0,
            recent: VecDeque::new(),
            units: VecDeque::new(),
            written: bounds.end,
            unsynced: Vec::new(),
            names_unsynced: false,
            dir_made: false,
            failed: false,
            destroyed: false,
            used: true,
            writer: None,
            reader: None,
            chunks: VecDeque::new(),
            totals: None,
        };
        ConsumeQueue {
            io,
            form,
            dir,
            file_bytes,
            extension: None,
            lock: AsyncLock::default(),
            state: RefCell::new(state),
            checks: OnceCell::new(),
        }
    }
    /// Creates a queue like `of_form`, with `pending` as its last entries. Recovery could not write these on a full
    /// disk, so the next flush writes them.
    pub fn with_pending(
        form: QueueType,
        io: I,
        dir: PathBuf,
        file_bytes: u64,
        bounds: Bounds,
        pending: &[Entry],
    ) -> Self {
        let queue = ConsumeQueue::of_form(form, io, dir, file_bytes, bounds);
        {
            let mut s = queue.state.borrow_mut();
            s.recent.extend(pending);
            s.written = bounds.end.checked_sub(pending.len() as u64).expect("every pending entry has a slot");
        }
        queue
    }
    pub fn form(&self) -> QueueType {
        self.form
    }
    pub fn bounds(&self) -> Bounds {
        self.state.borrow().bounds()
    }
    /// Returns the unflushed entries.
    pub(crate) fn pending(&self) -> Vec<Entry> {
        let s = self.state.borrow();
        let written = s.written.saturating_sub(s.recent_from()) as usize;
        s.recent.range(written.min(s.recent.len())..).copied().collect()
    }
    pub fn min(&self) -> QueueOffset {
        QueueOffset(self.state.borrow().min_offset)
    }
    /// The next offset to be appended.
    pub fn max(&self) -> QueueOffset {
        QueueOffset(self.state.borrow().max_offset)
    }
    /// Makes a new queue start at queue offset `at`, the offset of its first record in this store. Returns false and
    /// does nothing if the queue's maximum offset is already above 0.
    pub fn begin_at(&self, at: QueueOffset) -> bool {
        let mut s = self.state.borrow_mut();
        let fresh = s.max_offset == 0;
        if fresh {
            let bounds = Bounds::empty(self.form, at);
            (s.min_offset, s.max_offset) = (at.0, at.0);
            (s.min, s.max, s.written) = (bounds.first, bounds.end, bounds.end);
        }
        fresh
    }
    /// Loads the fields that [`ConsumeQueue::append`] uses into the CPU cache. Calling it for many queues in a row
    /// overlaps their cache misses.
    pub fn prefetch(&self) {
        let s = self.state.borrow();
        std::hint::black_box((self.form, self.makes_units(), s.used, s.max_offset, s.recent.back().map(|e| e.count)));
    }
    /// Appends the entry of the record whose first message has the offset `at`.
    pub fn append(&self, at: QueueOffset, entry: Entry) -> Appended {
        assert!(entry.count == 1 || self.form == QueueType::Batch && entry.count > 0, "{} messages", entry.count);
        let mut s = self.state.borrow_mut();
        s.used = true;
        match at.0.cmp(&s.max_offset) {
            std::cmp::Ordering::Less => Appended::Known,
            std::cmp::Ordering::Greater => Appended::Gap { expected: QueueOffset(s.max_offset) },
            std::cmp::Ordering::Equal => {
                let entry = Entry { base: at.0, ..entry };
                s.recent.push_back(entry);
                s.max += 1;
                s.max_offset = entry.end();
                Appended::Done
            }
        }
    }
    /// Appends up to `count` entries to `out` without I/O, starting with the entry that contains queue offset `from`.
    /// Returns false and adds nothing if any of them needs a file read. Returns true and adds nothing if `from` is
    /// outside `min..max`.
    pub fn read_hot(&self, from: QueueOffset, count: usize, out: &mut Vec<Entry>) -> bool {
        let before = out.len();
        let all = {
            let mut s = self.state.borrow_mut();
            s.used = true;
            if !(s.min_offset..s.max_offset).contains(&from.0) {
                return true;
            }
            let Some(slot) = s.slot_in_memory(from.0) else { return false };
            let count = (count as u64).min(s.max - slot);
            s.read_memory(slot, count, out) && (out.len() - before) as u64 == count
        };
        let all = all && self.resolve_hot(&mut out[before..]);
        if !all {
            out.truncate(before);
        }
        all
    }
    /// Appends up to `count` entries from queue offset `from` to `out`, reading the files if needed. May return fewer,
    /// for example at the end of a file, but at least one if `from` is in `min..max`. An offset without a record is
    /// returned as a placeholder (`Entry::hole`).
    pub async fn read(&self, from: QueueOffset, count: usize, out: &mut Vec<Entry>) -> Result<(), StoreError> {
        let before = out.len();
        loop {
            let min = self.state.borrow().min;
            let read = match self.read_entries(from, count, out).await {
                Ok(()) => self.resolve(&mut out[before..]).await,
                failed => failed,
            };
            if read.is_ok() || self.state.borrow().min == min {
                return read;
            }
            out.truncate(before); // Retry, because a concurrent `trim` may have deleted the file.
        }
    }
    /// Like `read`, but leaves a `ConsumeQueueExt` address in an entry's tag code field instead of looking up the real
    /// tag code.
    async fn read_entries(&self, from: QueueOffset, count: usize, out: &mut Vec<Entry>) -> Result<(), StoreError> {
        let known = {
            let mut s = self.state.borrow_mut();
            s.used = true;
            if !(s.min_offset..s.max_offset).contains(&from.0) || count == 0 {
                return Ok(());
            }
            s.slot_in_memory(from.0)
        };
        let from = match known {
            Some(slot) => slot,
            None => self.slot_of(from.0).await?,
        };
        let size = self.form.entry_bytes() as u64;
        let slots = {
            let s = self.state.borrow();
            if !(s.min..s.max).contains(&from) {
                return Ok(()); // The queue was trimmed or destroyed during the await.
            }
            // A chunk of entries without a checksum is only as long as its first reader needed.
            let wanted = (count as u64).min(s.recent_from().min(self.file_of(from).end).saturating_sub(from));
            let before = out.len();
            if s.read_memory(from, (count as u64).min(s.max - from), out)
                && (self.checks.get().is_none() || (out.len() - before) as u64 >= wanted.min(CHUNK_ENTRIES))
            {
                return Ok(());
            }
            out.truncate(before);
            from..self.file_of(from).end.min(s.written).min(from + CHUNK_ENTRIES)
        };
        let (bytes, was_rebuilt) = match self.checks.get() {
            Some(checks) => {
                let checked = Box::pin(self.checked(checks, slots, count as u64)).await?;
                (checked.bytes, checked.was_rebuilt)
            }
            None => (self.stored(slots).await?, false),
        };
        let got = bytes.len() as u64 / size;
        if got == 0 {
            return Err(self.failed("read", self.file_of(from).start * size, ErrorKind::UnexpectedEof.into()));
        }
        let mut s = self.state.borrow_mut();
        if !(s.min..s.max).contains(&from) {
            return Ok(()); // The queue was trimmed or destroyed during the read.
        }
        s.chunks.retain(|chunk| !(chunk.from..chunk.from + chunk.count).contains(&from));
        if s.chunks.len() == CHUNKS {
            s.chunks.pop_front();
        }
        s.chunks.push_back(Chunk { from, count: got, bytes });
        s.read_memory(from, count as u64, out);
        if was_rebuilt {
            s.chunks.pop_back(); // It may have holes, which the next read looks up again.
        }
        Ok(())
    }
    /// Returns the base queue offset and the slot of the entry containing the message at `offset`, or of the next entry
    /// if none contains it.
    pub(crate) async fn place_of(&self, offset: QueueOffset) -> Result<(QueueOffset, u64), StoreError> {
        let slot = self.slot_of(offset.0).await?;
        let bounds = self.bounds();
        if self.form == QueueType::Plain || slot >= bounds.end {
            return Ok((offset.min(bounds.max), slot));
        }
        let base = self.entry(slot).await?.map_or(bounds.max, |e| QueueOffset(e.base));
        Ok((base, slot))
    }
    /// The slot of the entry that holds the message at `offset`, or of the next one.
    async fn slot_of(&self, offset: u64) -> Result<u64, StoreError> {
        match self.form {
            QueueType::Plain => Ok(offset.clamp(self.bounds().first, self.bounds().end)),
            QueueType::Batch => Box::pin(self.partition(|entry| entry.end() <= offset)).await,
        }
    }
    pub fn dirty(&self) -> bool {
        self.unflushed() > 0
    }
    /// Returns the number of entries not yet written to the files.
    pub(crate) fn unflushed(&self) -> u64 {
        let s = self.state.borrow();
        s.max - s.written
    }
    /// Whether any file write or directory change has not been synced successfully.
    pub(crate) fn unsynced(&self) -> bool {
        let s = self.state.borrow();
        let extension = self.extension.as_ref().is_some_and(Extension::unsynced);
        extension || !s.unsynced.is_empty() || s.names_unsynced || s.failed
    }
    /// Writes pending entries to the files, without sync. One flush at a time per queue.
    pub async fn flush(&self) -> Result<(), StoreError> {
        let _guard = self.lock.take().await;
        let size = self.form.entry_bytes();
        loop {
            let (from, start) = {
                let s = self.state.borrow();
                if s.destroyed || s.written == s.max {
                    return Ok(());
                }
                let at = s.written * size as u64;
                (s.written, at - at % self.file_bytes)
            };
            let file = self.writer(start, from).await?;
            let file_end = (start + self.file_bytes) / size as u64;
            let count = (self.state.borrow().max - from).min(file_end - from).min(WRITE_ENTRIES);
            self.place_units(from, count).await?;
            let buf = {
                let s = self.state.borrow();
                let mut buf = file.buffer(count as usize * size);
                let first = (from - s.recent_from()) as usize;
                let entries = s.recent.range(first..first + count as usize);
                for (place, entry) in buf.as_mut().chunks_exact_mut(size).zip(entries) {
                    self.form.encode(entry, place);
                }
                buf
            };
            self.state.borrow_mut().mark_unsynced(start);
            let at = from * size as u64 - start;
            let sums = self.sums_after_flush(from..from + count, buf.as_ref());
            write_all(&*file, at, buf).await.0.map_err(|e| self.failed("write", start, e))?;
            self.save_sums(&sums).await;
            let mut s = self.state.borrow_mut();
            if let (Some(checks), Some(sum)) = (self.checks.get(), sums.last()) {
                checks.last_sum.set(*sum);
                checks.last_phy.set(s.recent.back().map(|last| (s.max - 1, last.phy.0)));
            }
            s.written = from + count;
            // Only a read from the file looks for the record of a hole.
            let has_hole = s.recent.range((from - s.recent_from()) as usize..).take(count as usize).any(Entry::is_hole);
            s.trim_recent(if has_hole { 0 } else { RECENT_MAX });
        }
    }
    /// Syncs the files written since the last sync, and their directory if it changed. After a failed file sync, every
    /// later call returns `Poisoned`: entries may have been lost, and the next startup rebuilds them.
    pub async fn sync(&self) -> Result<(), StoreError> {
        let _guard = self.lock.take().await;
        if self.state.borrow().failed {
            let at = PhyOffset(self.state.borrow().written * self.form.entry_bytes() as u64);
            return Err(StoreError::Poisoned { op: "sync of a queue", at });
        }
        if let Some(extension) = &self.extension
            && let Err(e) = extension.sync().await
        {
            self.state.borrow_mut().failed = true;
            return Err(e);
        }
        let files = self.state.borrow().unsynced.clone();
        for start in files {
            let held = self.state.borrow().writer.clone().filter(|(held, _)| *held == start);
            let file = match held {
                Some((_, file)) => file,
                None => match self.io.open(&self.path(start), WRITE).await {
                    // The file was lost. The next read or start rebuilds it.
                    Err(e) if e.kind() == ErrorKind::NotFound && self.checks.get().is_some() => {
                        self.state.borrow_mut().unsynced.retain(|s| *s != start);
                        continue;
                    }
                    opened => Rc::new(opened.map_err(|e| self.failed("open", start, e))?),
                },
            };
            if let Err(e) = file.datasync().await {
                self.state.borrow_mut().failed = true;
                return Err(self.failed("sync", start, e));
            }
            self.state.borrow_mut().unsynced.retain(|s| *s != start);
        }
        let (names_unsynced, dir_made) = {
            let s = self.state.borrow();
            (s.names_unsynced, s.dir_made)
        };
        if names_unsynced {
            // If the queue's directory is new, its ancestors may be new too, even `batchconsumequeue` itself. Sync all
            // of them, up to the store root.
            let dirs = self.dir.ancestors().take(if dir_made { 4 } else { 1 });
            for dir in dirs {
                match self.io.sync_dir(dir).await {
                    Ok(()) => {}
                    // The queue has never been flushed, so it has no directory to sync.
                    Err(e) if e.kind() == ErrorKind::NotFound => {}
                    Err(source) => return Err(StoreError::File { op: "sync", path: dir.to_owned(), source }),
                }
            }
            let mut s = self.state.borrow_mut();
            s.names_unsynced = false;
            s.dir_made = false;
        }
        Ok(())
    }
    /// Syncs several queues of one store: individually if few need it, otherwise with one sync of the whole file
    /// system. `dir` is the store root or a directory under it. Fails like `sync`.
    pub async fn sync_many(io: &I, dir: &Path, queues: &[&ConsumeQueue<I>]) -> Result<(), StoreError> {
        let unsynced: Vec<_> = queues.iter().filter(|q| q.unsynced()).collect();
        if unsynced.len() <= SYNC_ONE_BY_ONE_MAX || unsynced.iter().any(|q| q.state.borrow().failed) {
            for q in unsynced {
                q.sync().await?;
            }
            return Ok(());
        }
        // Clear the unsynced flags before the sync, so that concurrent writes set them again.
        let mut taken = Vec::with_capacity(unsynced.len());
        for q in &unsynced {
            let _guard = q.lock.take().await;
            let mut s = q.state.borrow_mut();
            let extension = q.extension.as_ref().map(Extension::take_unsynced);
            taken.push((std::mem::take(&mut s.unsynced), s.names_unsynced, s.dir_made, extension));
            (s.names_unsynced, s.dir_made) = (false, false);
        }
        let synced = io.sync_all(dir).await;
        if synced.is_err() {
            for (q, (files, names, made, extension)) in unsynced.iter().zip(taken) {
                if let (Some(extension), Some(taken)) = (&q.extension, extension) {
                    extension.restore_unsynced(taken);
                }
                let mut s = q.state.borrow_mut();
                for start in files {
                    s.mark_unsynced(start);
                }
                s.names_unsynced |= names;
                s.dir_made |= made;
                s.failed = true;
            }
        }
        synced.map_err(|source| StoreError::File { op: "sync", path: dir.to_owned(), source })
    }
    /// Approximate bytes held in memory.
    #[cfg(test)]
    fn memory_bytes(&self) -> usize {
        let s = self.state.borrow();
        let chunks: usize = s.chunks.iter().map(|c| c.count as usize * self.form.entry_bytes()).sum();
        s.recent.capacity() * size_of::<Entry>() + chunks + size_of::<Self>()
    }
    /// Closes files and frees caches if the queue was neither appended to nor read since the last call.
    pub fn release_if_idle(&self) {
        if !std::mem::replace(&mut self.state.borrow_mut().used, false) {
            self.shrink();
            self.close_idle();
        }
    }
    pub(crate) fn holds_files(&self) -> bool {
        let s = self.state.borrow();
        s.writer.is_some() || s.reader.is_some() || self.extension.as_ref().is_some_and(Extension::holds_files)
    }
    /// Frees an idle queue's cached entries. Unflushed entries are kept.
    pub fn shrink(&self) {
        let mut s = self.state.borrow_mut();
        s.trim_recent(0);
        s.recent.shrink_to_fit();
        s.units.shrink_to_fit();
        s.chunks = VecDeque::new();
        self.extension.iter().for_each(Extension::shrink);
    }
    pub(crate) fn has_recent(&self) -> bool {
        !self.state.borrow().recent.is_empty()
    }
    /// Limits the recent entries held in memory to `entries`, but never drops unflushed ones.
    pub(crate) fn keep_recent(&self, entries: usize) {
        self.state.borrow_mut().trim_recent(entries);
    }
    /// Closes the queue's files. They are reopened on demand.
    pub fn close_idle(&self) {
        let mut s = self.state.borrow_mut();
        s.writer = None;
        s.reader = None;
        self.extension.iter().for_each(Extension::close);
    }

    fn path(&self, start: u64) -> PathBuf {
        self.dir.join(file_name(start))
    }
    fn failed(&self, op: &'static str, start: u64, source: std::io::Error) -> StoreError {
        StoreError::File { op, path: self.path(start), source }
    }
    /// Returns the sorted start positions of the queue's files, or an empty list if the directory does not exist.
    async fn file_starts(&self) -> Result<Vec<u64>, StoreError> {
        match self.io.list(&self.dir).await {
            Ok(names) => Ok(names.iter().filter_map(|name| file_start(name)).collect()),
            Err(e) if e.kind() == ErrorKind::NotFound => Ok(Vec::new()),
            Err(source) => Err(StoreError::File { op: "list", path: self.dir.clone(), source }),
        }
    }
    async fn reader(&self, start: u64) -> Result<Rc<I::File>, StoreError> {
        {
            let s = self.state.borrow();
            let held = [&s.reader, &s.writer].into_iter().flatten().find(|(held, _)| *held == start);
            if let Some((_, file)) = held {
                return Ok(file.clone());
            }
        }
        let file = self.io.open(&self.path(start), READ).await.map_err(|e| self.failed("open", start, e))?;
        let file = Rc::new(file);
        self.state.borrow_mut().reader = self.io.may_keep_open().then(|| (start, file.clone()));
        Ok(file)
    }
    /// Opens the file at `start` for writing entry number `from`, creating it at full size if needed. In a non-batch
    /// queue, unwritten slots before the first entry are filled with placeholder entries.
    async fn writer(&self, start: u64, from: u64) -> Result<Rc<I::File>, StoreError> {
        if let Some((held, file)) = &self.state.borrow().writer
            && *held == start
        {
            return Ok(file.clone());
        }
        let path = self.path(start);
        let opened = match self.io.open(&path, CREATE).await {
            Err(e) if e.kind() == ErrorKind::NotFound => {
                let made = self.io.create_dir(&self.dir).await;
                made.map_err(|source| StoreError::File { op: "create", path: self.dir.clone(), source })?;
                self.state.borrow_mut().dir_made = true;
                self.io.open(&path, CREATE).await
            }
            other => other,
        };
        let file = Rc::new(opened.map_err(|e| self.failed("open", start, e))?);
        let bytes = file.len().await.map_err(|e| self.failed("stat", start, e))?;
        if bytes < self.file_bytes {
            self.state.borrow_mut().names_unsynced = true;
            file.set_len(self.file_bytes).await.map_err(|e| self.failed("extend", start, e))?;
        }
        let first = from.min(self.state.borrow().min);
        let before = (first * self.form.entry_bytes() as u64).saturating_sub(start) as usize;
        if before > 0 && self.form == QueueType::Plain {
            let last = file.read_at((before - ENTRY_BYTES) as u64, ENTRY_BYTES).await;
            let last = last.map_err(|e| self.failed("read", start, e))?;
            if Entry::decode(last.as_ref()).is_none() {
                self.state.borrow_mut().mark_unsynced(start);
                self.write_holes(&file, start, before).await?;
            }
        }
        self.state.borrow_mut().writer = self.io.may_keep_open().then(|| (start, file.clone()));
        Ok(file)
    }
    async fn write_holes(&self, file: &I::File, start: u64, bytes: usize) -> Result<(), StoreError> {
        let mut at = 0;
        while at < bytes {
            let mut buf = file.buffer((bytes - at).min(WRITE_ENTRIES as usize * ENTRY_BYTES));
            let written = buf.as_ref().len();
            for place in buf.as_mut().as_chunks_mut::<ENTRY_BYTES>().0 {
                Entry::hole(PhyOffset(0)).encode(place);
            }
            write_all(file, at as u64, buf).await.0.map_err(|e| self.failed("write", start, e))?;
            at += written;
        }
        Ok(())
    }
    /// Returns the entry in slot `at`, from memory or the files, or `None` if the slot is empty.
    async fn entry(&self, at: u64) -> Result<Option<Entry>, StoreError> {
        {
            let s = self.state.borrow();
            if at >= s.recent_from() {
                return Ok(s.recent.get((at - s.recent_from()) as usize).copied());
            }
        }
        self.entry_of_file(at).await
    }
    async fn entry_of_file(&self, at: u64) -> Result<Option<Entry>, StoreError> {
        let bytes = self.stored(at..at + 1).await?;
        Ok(if bytes.len() == self.form.entry_bytes() { self.form.decode(at, &bytes) } else { None })
    }
}

#[cfg(all(test, feature = "sim"))]
mod extension_tests;
#[cfg(all(test, feature = "sim"))]
mod sizes_tests;
#[cfg(all(test, feature = "sim"))]
mod tests;
