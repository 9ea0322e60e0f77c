//! A shard's commit log reader: direct reads through a small block cache with read-ahead, shared by all pulls on the
//! shard.
//!
//! Blocks are 512 KiB and aligned to the start of their segment. A first read at a position fetches only part of its
//! block. A read that continues from there fetches the rest, and one that continues from the previous block fetches the
//! whole block. Only bytes below the caller's limit are cached, because they never change. If their segment is removed,
//! a read either succeeds through the open descriptor or returns an error.
//!
//! The cache keeps the buffers of the reads themselves, and [`LogReader::cached_records`] lends slices of them.
//!
//! Consumers that want only a small part of the log use the page cache instead; see `paged.rs`.
mod density;
mod paged;

pub use paged::Extent;

use crate::commit_log::batch::{align_down, align_up};
use crate::commit_log::places::SegmentDirs;
use crate::commit_log::segment::store_error;
use crate::io::blocks;
use crate::io::{ALIGN, Access, File, Io, Open, is_unreadable};
use crate::{StoreConfig, StoreError};
use hashbrown::HashMap;
use std::cell::{Cell, RefCell};
use std::collections::VecDeque;
use std::ops::Range;
use std::rc::Rc;
use uringmq_base::wake::Progress;
use uringmq_proto::frame::LARGE_FRAME_BYTES_MAX;
use uringmq_proto::record::{self, Found, RECORD_BYTES_MIN, RecordError};
use uringmq_proto::types::PhyOffset;

/// Size of a cache block, and of the largest read. Larger reads gain nothing, and can leave the process in
/// uninterruptible sleep on older kernels.
const BLOCK_BYTES: u64 = blocks::BLOCK_BYTES as u64;
/// Minimum bytes fetched by the first read in a block, when access is not yet known to be sequential.
const PIECE_BYTES: u64 = 64 * 1024;
/// Open segments kept per shard.
const FILES_MAX: usize = 64;
/// Maximum number of blocks to read ahead of a sequential reader. Read-ahead is also limited to a quarter of the cache.
const AHEAD_BLOCKS: usize = 8;
/// Capacity of the read-ahead queue, in blocks. When it is full, the oldest request is dropped.
const AHEAD_MAX: usize = 2 * AHEAD_BLOCKS;
/// Bytes to prefetch into the CPU cache beyond the record being validated.
const PREFETCH_BYTES: usize = 4096;

/// Reads the commit log through a block cache; each shard has one. All methods take `&self`, and no `RefCell` is
/// borrowed across an await.
pub struct LogReader<I: Io> {
    io: I,
    places: SegmentDirs,
    segment_bytes: u64,
    cache_bytes_max: usize,
    verifies_prop_crc: bool,
    min: Cell<u64>,
    /// Access counter that serves as the clock for LRU eviction.
    uses: Cell<u64>,
    files: RefCell<Vec<Opened<I::File>>>,
    slots: RefCell<HashMap<u64, Slot<I>>>,
    cached_bytes: Cell<usize>,
    ahead: RefCell<VecDeque<Ahead>>,
    density: RefCell<density::Density>,
}

/// A slice of the log that shares ownership of its read buffer, to avoid a copy.
pub struct Stretch<I: Io> {
    buf: Rc<<I::File as File>::Buf>,
    range: Range<usize>,
}

impl<I: Io> Stretch<I> {
    pub fn bytes(&self) -> &[u8] {
        &(*self.buf).as_ref()[self.range.clone()]
    }
}

struct Opened<F> {
    start: u64,
    direct: bool,
    used: u64,
    file: Rc<F>,
}

/// The cache entry for one block of the log.
struct Slot<I: Io> {
    used: u64,
    /// Whether a reader has accessed the block. Read-ahead does not count.
    touched: bool,
    /// The cached byte ranges, in log order and without gaps.
    pieces: Vec<Piece<I>>,
    /// Set while a read of this block is in flight; notifies waiters when it ends.
    loading: Option<Rc<Progress>>,
}

/// The result of one read: the log range `from..to`, within one cache block.
struct Piece<I: Io> {
    from: u64,
    to: u64,
    buf: Rc<<I::File as File>::Buf>,
}

impl<I: Io> Slot<I> {
    /// Returns the log offset at which the block's cached bytes end.
    fn to(&self) -> Option<u64> {
        self.pieces.last().map(|piece| piece.to)
    }

    fn bytes(&self) -> usize {
        self.pieces.iter().map(|piece| (*piece.buf).as_ref().len()).sum()
    }
}

/// How to serve a cache miss: wait for a read in flight, or start a new one.
enum Plan {
    Wait(Rc<Progress>),
    Read { from: u64, to: u64 },
}

#[derive(Clone, Copy)]
struct Ahead {
    at: u64,
    limit: u64,
}

/// Guard that clears a block's `loading` state and wakes its waiters, even if the read fails or is cancelled.
struct Loading<'a, I: Io> {
    reader: &'a LogReader<I>,
    key: u64,
}

impl<I: Io> Drop for Loading<'_, I> {
    fn drop(&mut self) {
        let mut slots = self.reader.slots.borrow_mut();
        let Some(slot) = slots.get_mut(&self.key) else { return };
        let loading = slot.loading.take();
        if slot.pieces.is_empty() {
            slots.remove(&self.key);
        }
        drop(slots);
        if let Some(loading) = loading {
            loading.increment();
        }
    }
}

impl<I: Io> LogReader<I> {
    pub fn new(io: I, config: &StoreConfig) -> Self {
        LogReader {
            io,
            places: SegmentDirs::of(config),
            segment_bytes: config.segment_bytes,
            cache_bytes_max: config.read_cache_bytes,
            verifies_prop_crc: false,
            min: Cell::new(0),
            uses: Cell::new(0),
            files: RefCell::new(Vec::new()),
            slots: RefCell::new(HashMap::new()),
            cached_bytes: Cell::new(0),
            ahead: RefCell::new(VecDeque::new()),
            density: RefCell::new(density::Density::new(config.read_cache_bytes)),
        }
    }

    /// Sets whether a wrong `__CRC32#` counts as damage in a record without a seal (`forceVerifyPropCRC`).
    pub fn verifying_prop_crc(self, verifies_prop_crc: bool) -> Self {
        LogReader { verifies_prop_crc, ..self }
    }

    /// Appends the record at `at` to `out`, validating its size, magic code and CRC. Pass 0 for `bytes` if the size is
    /// unknown. `limit` is the offset up to which the log is readable.
    ///
    /// # Errors
    /// `OutOfRange`, `Corrupt` or `Io`. `out` is then unchanged.
    pub async fn read_record(
        &self,
        at: PhyOffset,
        bytes: u32,
        limit: PhyOffset,
        out: &mut Vec<u8>,
    ) -> Result<(), StoreError> {
        let start = out.len();
        let done = self.read_checked(at.0, u64::from(bytes), limit.0, out).await;
        if done.is_err() {
            out.truncate(start);
        }
        done
    }

    /// Cache-only, zero-copy variant of [`LogReader::read_record`], for adjacent records with the given `sizes`
    /// starting at `at`. Returns the leading records that are valid and cached in a single buffer, and their count. Use
    /// `read_record` to load the next record or get its error.
    pub fn cached_records(
        &self,
        at: PhyOffset,
        sizes: impl Iterator<Item = u32> + Clone,
        limit: PhyOffset,
    ) -> Option<(Stretch<I>, usize)> {
        if at.0 < self.min.get() || at >= limit {
            return None;
        }
        let end = at.0 + sizes.clone().map(u64::from).sum::<u64>();
        let mut stretch = self.cached(at.0, end.min(limit.0), limit.0)?;
        let all = stretch.bytes();
        let mut good = 0;
        let mut fetched = 0;
        let is_intact = |bytes: &u32| {
            let Some(record) = all.get(good..good + *bytes as usize) else { return false };
            let ahead = (good + record.len() + PREFETCH_BYTES).min(all.len());
            prefetch(&all[std::mem::replace(&mut fetched, ahead)..ahead]);
            let is_intact = check(record, at.0 + good as u64, record.len() as u64, self.verifies_prop_crc).is_ok();
            good += if is_intact { record.len() } else { 0 };
            is_intact
        };
        let count = sizes.take_while(is_intact).count();
        stretch.range.end = stretch.range.start + good;
        (count > 0).then_some((stretch, count))
    }

    /// Empties the cache if nothing was read since the previous call. Returns the access counter, to be passed as
    /// `uses` next time.
    pub fn release_if_idle(&self, uses: u64) -> u64 {
        if self.uses.get() == uses {
            self.clear();
        }
        self.uses.get()
    }

    /// Drops the cached blocks, for example after the log was repaired.
    pub fn clear(&self) {
        self.drop_blocks(|_| true);
    }

    async fn read_checked(&self, at: u64, bytes: u64, limit: u64, out: &mut Vec<u8>) -> Result<(), StoreError> {
        let corrupt = |what| StoreError::Corrupt { at: PhyOffset(at), what };
        if at < self.min.get() || at >= limit || bytes > limit - at {
            return Err(StoreError::OutOfRange(PhyOffset(at)));
        }
        let start = out.len();
        let bytes = if bytes == 0 {
            if limit - at < RECORD_BYTES_MIN as u64 {
                return Err(StoreError::OutOfRange(PhyOffset(at)));
            }
            // The offset may come from a client, so check the magic code too. Otherwise any four bytes would be taken
            // as a size and could trigger a read of hundreds of MiB.
            self.copy(at, record::BLANK_BYTES_MIN as u64, limit, out).await?;
            let size = record::stated_bytes(&out[start..]);
            out.truncate(start);
            size.ok_or(corrupt("no record starts here"))? as u64
        } else {
            bytes
        };
        let rest = (self.segment_end(at) - at).min(limit - at);
        if bytes < RECORD_BYTES_MIN as u64 || bytes > rest.min(LARGE_FRAME_BYTES_MAX as u64) {
            return Err(corrupt("impossible size"));
        }
        self.copy(at, bytes, limit, out).await?;
        check(&out[start..], at, bytes, self.verifies_prop_crc)
    }

    /// Reads up to `bytes` unvalidated bytes from `at`, stopping at the end of the segment or at `limit`. Used by
    /// recovery and by a lagging dispatcher.
    ///
    /// # Errors
    /// `OutOfRange`, `Corrupt` (the file is too short) or `Io`.
    pub async fn read_range(&self, at: PhyOffset, bytes: usize, limit: PhyOffset) -> Result<Vec<u8>, StoreError> {
        if at.0 < self.min.get() || at >= limit {
            return Err(StoreError::OutOfRange(at));
        }
        let bytes = (bytes as u64).min(self.segment_end(at.0) - at.0).min(limit.0 - at.0);
        let mut out = Vec::with_capacity(bytes as usize);
        self.copy(at.0, bytes, limit.0, &mut out).await?;
        Ok(out)
    }

    /// Like [`LogReader::read_range`], but `at` is the start of a record, and that record is read in full even if it is
    /// longer than `bytes`.
    pub async fn read_records(&self, at: PhyOffset, bytes: usize, limit: PhyOffset) -> Result<Vec<u8>, StoreError> {
        let read = self.read_range(at, bytes, limit).await?;
        let first = read.first_chunk().map_or(0, |size| u32::from_be_bytes(*size)) as usize;
        if first > bytes && record::is_incomplete(&read) { self.read_range(at, first, limit).await } else { Ok(read) }
    }

    /// Returns the end offset of an aligned read of `bytes` (a multiple of 4 KiB) that includes `at`, capped at the end
    /// of the segment and at `limit`.
    pub fn stretch_end(&self, at: PhyOffset, bytes: usize, limit: PhyOffset) -> PhyOffset {
        PhyOffset((align_down(at.0) + bytes as u64).min(self.segment_end(at.0)).min(limit.0))
    }

    /// Reads `at..to` with one direct read that bypasses the cache, for callers that need each byte only once. `to`
    /// comes from [`LogReader::stretch_end`].
    ///
    /// # Errors
    /// `OutOfRange`, `Corrupt` (the file is too short) or `Io`.
    pub async fn read_stretch(&self, at: PhyOffset, to: PhyOffset) -> Result<Stretch<I>, StoreError> {
        if at.0 < self.min.get() || at >= to {
            return Err(StoreError::OutOfRange(at));
        }
        let segment = self.segment_start(at.0);
        let from = align_down(at.0);
        let file = self.file(segment, at.0, true).await?;
        let read = file.read_at(from - segment, (align_up(to.0) - from) as usize).await;
        let buf = read.map_err(|e| store_error("read", from, e))?;
        let range = (at.0 - from) as usize..(to.0 - from) as usize;
        if buf.as_ref().len() < range.end {
            Err(self.short_read_error(at.0))
        } else {
            Ok(Stretch { buf: Rc::new(buf), range })
        }
    }

    /// Returns the error for a short read. It is not corruption if the segment has expired, because deletion truncates
    /// a file that may still be open.
    fn short_read_error(&self, at: u64) -> StoreError {
        if self.min.get() > at {
            StoreError::OutOfRange(PhyOffset(at))
        } else {
            StoreError::Corrupt { at: PhyOffset(at), what: "the segment file ends before this offset" }
        }
    }

    /// Drops the cached blocks and open files below `min`. Call it before or immediately after deleting segments.
    pub fn trim(&self, min: PhyOffset) {
        self.min.set(self.min.get().max(min.0));
        self.files.borrow_mut().retain(|opened| opened.start + self.segment_bytes > min.0);
        self.drop_blocks(|to| to <= min.0);
    }

    /// Drops the cached blocks whose end offset satisfies `ends_in`, except those with a read in flight.
    fn drop_blocks(&self, ends_in: impl Fn(u64) -> bool) {
        self.slots.borrow_mut().retain(|_, slot| {
            let is_dropped = slot.loading.is_none() && slot.to().is_some_and(&ends_in);
            if is_dropped {
                self.cached_bytes.set(self.cached_bytes.get() - slot.bytes());
            }
            !is_dropped
        });
    }

    /// Returns the offset of the next block queued for read-ahead. If there is one, the caller should spawn
    /// [`LogReader::read_ahead`].
    pub fn wants_ahead(&self) -> Option<PhyOffset> {
        self.ahead.borrow().front().map(|ahead| PhyOffset(ahead.at))
    }

    /// Loads the oldest block in the read-ahead queue. Errors are ignored, since a reader that needs the block will
    /// retry and report them.
    pub async fn read_ahead(&self) {
        let Some(Ahead { at, limit }) = self.ahead.borrow_mut().pop_front() else { return };
        if !self.slots.borrow().contains_key(&self.key(at)) {
            let _ = self.load(at, BLOCK_BYTES, limit).await;
        }
    }

    fn segment_start(&self, at: u64) -> u64 {
        at - at % self.segment_bytes
    }

    fn segment_end(&self, at: u64) -> u64 {
        self.segment_start(at) + self.segment_bytes
    }

    /// Returns the start offset of the cache block containing `at`.
    fn key(&self, at: u64) -> u64 {
        let inside = at % self.segment_bytes;
        at - inside % BLOCK_BYTES
    }

    fn block_end(&self, key: u64) -> u64 {
        (key + BLOCK_BYTES).min(self.segment_end(key))
    }

    /// Appends the log range `at..at + bytes` to `out`. The range must be below `limit` and within one segment.
    async fn copy(&self, at: u64, bytes: u64, limit: u64, out: &mut Vec<u8>) -> Result<(), StoreError> {
        let end = at + bytes;
        let mut at = at;
        while at < end {
            match self.cached(at, end, limit) {
                None => self.load(at, end - at, limit).await?,
                Some(stretch) => {
                    out.extend_from_slice(stretch.bytes());
                    at += stretch.range.len() as u64;
                }
            }
        }
        Ok(())
    }

    /// Returns as much of `at..end` as the cached buffer containing `at` holds, or `None` on a cache miss.
    fn cached(&self, at: u64, end: u64, limit: u64) -> Option<Stretch<I>> {
        let key = self.key(at);
        let mut slots = self.slots.borrow_mut();
        let slot = slots.get_mut(&key)?;
        let piece = slot.pieces.iter().rev().find(|piece| (piece.from..piece.to).contains(&at))?;
        let range = (at - piece.from) as usize..(piece.to.min(end) - piece.from) as usize;
        let stretch = Stretch { buf: piece.buf.clone(), range };
        self.uses.set(self.uses.get() + 1);
        slot.used = self.uses.get();
        if !slot.touched {
            slot.touched = true;
            self.queue_read_ahead(&slots, key, limit);
        }
        Some(stretch)
    }

    /// Queues the blocks after `key` for read-ahead if access looks sequential.
    fn queue_read_ahead(&self, slots: &HashMap<u64, Slot<I>>, key: u64, limit: u64) {
        if !self.follows_cached_block(slots, key) {
            return;
        }
        let blocks = (self.cache_bytes_max / BLOCK_BYTES as usize / 4).clamp(1, AHEAD_BLOCKS);
        let next = std::iter::successors(Some(self.block_end(key)), |key| Some(self.block_end(*key)));
        // Wait until about half of the read-ahead window is consumed, so that the kernel can submit several reads to
        // the device together.
        if next.clone().take(blocks / 2 + 1).all(|at| slots.contains_key(&at)) {
            return;
        }
        let mut ahead = self.ahead.borrow_mut();
        for at in next.take(blocks).filter(|at| *at < limit && !slots.contains_key(at)) {
            if ahead.iter().all(|queued| queued.at != at) {
                if ahead.len() == AHEAD_MAX {
                    ahead.pop_front();
                }
                ahead.push_back(Ahead { at, limit });
            }
        }
    }

    /// Whether the block before the one at offset `key` is cached up to its end, which suggests a sequential reader.
    fn follows_cached_block(&self, slots: &HashMap<u64, Slot<I>>, key: u64) -> bool {
        key > 0 && slots.get(&self.key(key - 1)).and_then(Slot::to) == Some(key)
    }

    /// Loads the bytes at `at` into the cache, or waits for a read of the same block that is already in flight. The
    /// caller must check the cache again, since the bytes may still be missing.
    async fn load(&self, at: u64, want: u64, limit: u64) -> Result<(), StoreError> {
        let key = self.key(at);
        let (mut from, mut to) = match self.plan(key, at, want, limit) {
            Plan::Wait(loading) => {
                loading.changed().await;
                return Ok(()); // The caller checks the cache again.
            }
            Plan::Read { from, to } => (from, to),
        };
        let loading = Loading { reader: self, key };
        let segment = self.segment_start(from);
        let file = self.file(segment, at, true).await?;
        let bytes = |from, to| (align_up(to).min(segment + self.segment_bytes) - from) as usize;
        let mut read = file.read_at(from - segment, bytes(from, to)).await;
        if read.as_ref().is_err_and(is_unreadable) {
            // The bad sector may be outside the requested bytes, so retry with only those.
            (from, to) = (align_down(at), (at + want).min(self.block_end(key)).min(limit));
            read = file.read_at(from - segment, bytes(from, to)).await;
        }
        if read.as_ref().is_err_and(is_unreadable) && self.reads_elsewhere(&file, from - segment, to - segment).await {
            return Err(StoreError::Corrupt { at: PhyOffset(at), what: "one of its blocks cannot be read" });
        }
        let buf = read.map_err(|e| store_error("read", from, e))?;
        let to = to.min(from + buf.as_ref().len() as u64);
        if at >= to {
            return Err(self.short_read_error(at));
        }
        self.keep(key, Piece { from, to, buf: Rc::new(buf) });
        drop(loading);
        self.evict(key);
        Ok(())
    }

    /// Whether the segment's first or last block, outside `from..to`, is readable. This distinguishes a bad sector from
    /// a failed disk, on which every record would otherwise be reported as corrupt.
    async fn reads_elsewhere(&self, file: &I::File, from: u64, to: u64) -> bool {
        let block = ALIGN as u64;
        for at in [0, self.segment_bytes - block] {
            if (at + block <= from || at >= align_up(to)) && file.read_at(at, ALIGN).await.is_ok() {
                return true;
            }
        }
        false
    }

    /// Chooses the range to read for a cache miss at `at`, and marks the block as loading. Returns `Plan::Wait` if it
    /// is already loading.
    fn plan(&self, key: u64, at: u64, want: u64, limit: u64) -> Plan {
        let mut slots = self.slots.borrow_mut();
        let follows = self.follows_cached_block(&slots, key);
        let slot = slots.entry(key).or_insert(Slot { used: 0, touched: false, pieces: Vec::new(), loading: None });
        if let Some(loading) = &slot.loading {
            return Plan::Wait(loading.clone());
        }
        slot.loading = Some(Rc::new(Progress::default()));
        self.uses.set(self.uses.get() + 1);
        slot.used = self.uses.get();
        let end = self.block_end(key).min(limit);
        match slot.to() {
            // Extend the cached range to the end of the block.
            Some(old) if at >= old => Plan::Read { from: align_down(old), to: end },
            Some(_) => Plan::Read { from: key, to: end },
            None if follows => Plan::Read { from: key, to: end },
            None => Plan::Read { from: align_down(at), to: align_up(at + want.max(PIECE_BYTES)).min(end) },
        }
    }

    /// Caches the result of a read. The block's earlier pieces are kept only if the new piece continues them.
    fn keep(&self, key: u64, piece: Piece<I>) {
        let mut slots = self.slots.borrow_mut();
        let Some(slot) = slots.get_mut(&key) else { return };
        let before = slot.bytes();
        let continues = slot.to().is_some_and(|to| piece.from <= to);
        slot.pieces.retain(|old| continues && old.from < piece.from);
        slot.pieces.push(piece);
        self.cached_bytes.set(self.cached_bytes.get() + slot.bytes() - before);
    }

    /// Evicts least recently used blocks until the cache is within its limit. The block `just_read` is never evicted.
    fn evict(&self, just_read: u64) {
        let mut slots = self.slots.borrow_mut();
        while self.cached_bytes.get() > self.cache_bytes_max {
            let idle = slots.iter().filter(|(key, slot)| **key != just_read && slot.loading.is_none());
            let Some(oldest) = idle.min_by_key(|(_, slot)| slot.used).map(|(key, _)| *key) else { return };
            let freed = slots.remove(&oldest).map_or(0, |slot| slot.bytes());
            self.cached_bytes.set(self.cached_bytes.get() - freed);
        }
    }

    fn open_file(&self, start: u64, direct: bool) -> Option<Rc<I::File>> {
        let mut files = self.files.borrow_mut();
        let opened = files.iter_mut().find(|opened| (opened.start, opened.direct) == (start, direct))?;
        self.uses.set(self.uses.get() + 1);
        opened.used = self.uses.get();
        Some(opened.file.clone())
    }

    /// Returns the segment file that starts at `start`, opening it if needed. Fails with `OutOfRange` if it was
    /// deleted.
    async fn file(&self, start: u64, at: u64, direct: bool) -> Result<Rc<I::File>, StoreError> {
        if let Some(file) = self.open_file(start, direct) {
            return Ok(file);
        }
        let how = Open { access: Access::Read, direct };
        let file = match self.places.open(&self.io, start, how).await {
            Ok((_, file)) => Rc::new(file),
            Err(e) if e.kind() == std::io::ErrorKind::NotFound => return Err(StoreError::OutOfRange(PhyOffset(at))),
            Err(e) => return Err(store_error("open", start, e)),
        };
        if let Some(file) = self.open_file(start, direct) {
            return Ok(file); // Another task opened the file during the await.
        }
        file.advise_random();
        let mut files = self.files.borrow_mut();
        if (files.len() == FILES_MAX || !self.io.may_keep_open())
            && let Some(oldest) = files.iter().enumerate().min_by_key(|(_, opened)| opened.used).map(|(index, _)| index)
        {
            files.swap_remove(oldest);
        }
        files.push(Opened { start, direct, used: self.uses.get(), file: file.clone() });
        Ok(file)
    }
}

/// Prefetches `bytes` into the CPU cache. Data that arrived by DMA is not cached, and the hardware prefetcher stops at
/// page boundaries.
fn prefetch(bytes: &[u8]) {
    #[cfg(target_arch = "x86_64")]
    for line in bytes.chunks(64) {
        use std::arch::x86_64::{_MM_HINT_T1, _mm_prefetch};
        // SAFETY: a prefetch reads and changes nothing, and every x86-64 processor has SSE.
        unsafe { _mm_prefetch::<_MM_HINT_T1>(line.as_ptr().cast()) };
    }
    #[cfg(not(target_arch = "x86_64"))]
    let _ = bytes;
}

/// Verifies that `stored` is an intact record with size `bytes` and commit log offset `at`.
fn check(stored: &[u8], at: u64, bytes: u64, prop_crc: bool) -> Result<(), StoreError> {
    let corrupt = |what| StoreError::Corrupt { at: PhyOffset(at), what };
    match record::parse(stored, true) {
        Ok(Found::Record(found)) if found.bytes as u64 != bytes => {
            Err(corrupt("size differs from its consume queue entry"))
        }
        Ok(Found::Record(found)) if found.phy_offset != at as i64 => {
            Err(corrupt("stored offset differs from its position in the log"))
        }
        Ok(Found::Record(_)) if prop_crc && record::fails_prop_crc(stored) => Err(corrupt("__CRC32# does not match")),
        Ok(Found::Record(_)) => Ok(()),
        Ok(Found::Blank { .. }) => Err(corrupt("end-of-segment padding, not a record")),
        Err(RecordError::Crc { .. }) => Err(corrupt("body CRC does not match")),
        Err(RecordError::Short { .. }) => Err(corrupt("size differs from its consume queue entry")),
        Err(RecordError::Bad(what)) => Err(corrupt(what)),
    }
}
