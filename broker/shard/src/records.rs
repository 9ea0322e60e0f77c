//! Reads stored records on any shard: from the tail cache, the block cache or the disk. With `asyncFlushAck=MEMORY`,
//! the newest records are readable before they are on the disk. If the tail cache lacks such a record, the read waits
//! for it.
//!
//! The *tail cache* (`shard.tail`) has the buffers of the newest batches. A batch may have been announced without
//! waking this shard, so `take_quiet_hints` comes before a look into it. `shard.reader` reads the files, and has the
//! block cache. A *position* is a record's log offset, its size, and a queue offset that is not used here. For a
//! compacted or tiered message, a *virtual address* stands in place of the log offset (`addresses.rs`).
//!
//! To read one record, call [`Shard::read_record`], or [`Shard::stored_record`] to get `None` for an expired or damaged
//! one. A read for a consumer uses their twins in `tiered.rs`, `read_message` and `stored_message`, which also try the
//! tier. For many records, `gather_records` serves a pull, `stored_records` (`sparse_reads.rs`) takes them in any
//! order, and [`scan`] reads a range of the log.
pub mod scan;

use crate::Io;
use crate::Shard;
use crate::addresses::is_address;
use crate::base::disk_watch::DiskWatch;
use crate::sparse_reads::extents_of;
use crate::tail_cache::TailCache;
use futures_lite::future::poll_once;
use smallvec::SmallVec;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;
use tracing::error;
use uringmq_proto::record;
use uringmq_proto::types::PhyOffset;
use uringmq_runtime::{sleep, spawn_local};
use uringmq_store::StoreError;
use uringmq_store::commit_log::log_reader::Stretch;

/// Stands for the size of a record if the caller knows only its offset.
pub(super) const UNKNOWN_SIZE: u32 = 0;

/// How often a waiting read polls [`OnDisk`]. This is about half the interval at which the in-memory ring is written to
/// disk.
const WRITE_POLL: Duration = Duration::from_millis(1);

/// How far the commit log is written to its files. Readable on every core. Written by the writer core alone.
#[derive(Debug)]
pub struct OnDisk {
    /// The end offset of the last record on disk. `u64::MAX` without the in-memory ring, where nothing is readable
    /// before it is written.
    pub to: AtomicU64,
    /// Set after a failed write; `to` then never advances.
    pub failed: AtomicBool,
    pub watch: Arc<DiskWatch>,
}

pub enum Located<T> {
    InTail(T),
    /// The log's files may be read up to this offset.
    OnDisk(PhyOffset),
}

/// Stored bytes of whole records.
enum Stored {
    Cached(Stretch<Io>),
    Copied(Vec<u8>),
}

impl Stored {
    fn bytes(&self) -> &[u8] {
        match self {
            Stored::Cached(stretch) => stretch.bytes(),
            Stored::Copied(bytes) => bytes,
        }
    }
}

/// The records of one response. Adjacent records in the block cache share one element.
#[derive(Default)]
pub(super) struct Records(SmallVec<Stored, 32>);

impl Records {
    /// Copies the records out of the block cache. Called before a wait, so that blocks evicted meanwhile can be freed.
    fn detach(&mut self) {
        for record in self.0.iter_mut().filter(|record| matches!(record, Stored::Cached(_))) {
            *record = Stored::Copied(record.bytes().to_vec());
        }
    }

    /// Awaits `read`. If that is not ready at once, first lets go of the block cache's buffers.
    pub(super) async fn wait_for<T>(&mut self, read: impl Future<Output = T>) -> T {
        let mut read = std::pin::pin!(read);
        if let Some(ready) = poll_once(&mut read).await {
            return ready;
        }
        self.detach();
        read.await
    }

    pub(super) fn parts(&self) -> SmallVec<&[u8], 32> {
        self.0.iter().map(Stored::bytes).collect()
    }
}

impl Shard {
    /// Returns the offset up to which the log is both readable and written to its files.
    pub fn settled_end(&self) -> PhyOffset {
        self.marks.readable().min(PhyOffset(self.on_disk.to.load(Ordering::Acquire)))
    }

    /// Returns the offset up to which the log is written to its files.
    pub fn files_end(&self) -> PhyOffset {
        PhyOffset(self.marks.written.load(Ordering::Acquire).min(self.on_disk.to.load(Ordering::Acquire)))
    }

    /// Finds where log offset `at` can be read: in the tail cache, through `from_tail`, or on disk. If `at` is below
    /// `limit` but in neither place yet, waits. The tail cache is checked again during the wait, because the writer's
    /// batch can reach this shard long before it reaches the disk.
    pub async fn locate<T>(
        &self,
        at: PhyOffset,
        limit: PhyOffset,
        mut from_tail: impl FnMut(&TailCache) -> Option<T>,
    ) -> Result<Located<T>, StoreError> {
        loop {
            self.take_quiet_hints();
            if let Some(found) = from_tail(&self.tail.borrow()) {
                return Ok(Located::InTail(found));
            }
            let on_disk = PhyOffset(self.on_disk.to.load(Ordering::Acquire));
            if at < on_disk || at >= limit {
                return Ok(Located::OnDisk(limit.min(on_disk)));
            }
            if self.on_disk.failed.load(Ordering::Acquire) {
                return Err(StoreError::Poisoned { op: "write", at: on_disk });
            }
            sleep(WRITE_POLL).await;
        }
    }

    /// Appends one record to `out`, from the tail cache or else from disk. `bytes` is the record's size, or 0 if
    /// unknown.
    pub async fn read_record(&self, phy: PhyOffset, bytes: u32, out: &mut Vec<u8>) -> Result<(), StoreError> {
        if !is_address(phy) {
            return self.read_logged(phy, bytes, out).await;
        }
        let record = Box::pin(self.read_addressed(vec![phy], bytes as usize)).await?;
        out.extend_from_slice(&record);
        if record.is_empty() { Err(StoreError::OutOfRange(phy)) } else { Ok(()) }
    }

    /// Like `read_record`, but `phy` must be a commit log offset, not a virtual address.
    pub(super) async fn read_logged(&self, phy: PhyOffset, bytes: u32, out: &mut Vec<u8>) -> Result<(), StoreError> {
        let copy = |tail: &TailCache| tail.get(phy, bytes).map(|stored| out.extend_from_slice(stored));
        let Located::OnDisk(limit) = self.locate(phy, self.marks.readable(), copy).await? else { return Ok(()) };
        let read = self.reader.read_record(phy, bytes, limit, out).await;
        // A segment whose file is missing reads as if it had expired.
        let is_in_log = || bytes != UNKNOWN_SIZE && self.marks.min() <= phy && phy + u64::from(bytes) <= limit;
        let is_missing = matches!(read, Err(StoreError::OutOfRange(_))) && is_in_log();
        if (is_missing || matches!(read, Err(StoreError::Corrupt { .. })))
            && let Some(record) = Box::pin(self.repaired(phy, bytes, limit)).await?
        {
            out.extend_from_slice(&record);
            return Ok(());
        }
        read
    }

    /// Reads a record of the commit log that is written, even if consumers may not read it yet.
    pub(crate) async fn written_record(&self, phy: PhyOffset) -> Result<Vec<u8>, StoreError> {
        if phy < self.marks.min() {
            return Err(StoreError::OutOfRange(phy));
        }
        let written = PhyOffset(self.marks.written.load(Ordering::Acquire));
        match self.locate(phy, written, |tail| tail.get(phy, UNKNOWN_SIZE).map(<[u8]>::to_vec)).await? {
            Located::InTail(record) => Ok(record),
            Located::OnDisk(limit) => {
                let _permit = self.memory.cold_reads.acquire_permit(1).await;
                let mut record = Vec::new();
                self.reader.read_record(phy, UNKNOWN_SIZE, limit, &mut record).await.map(|()| record)
            }
        }
    }

    /// Fetches an intact copy of a damaged record from another replica. If the size is unknown, the offset may come
    /// from a client, so a repair is tried only if a record appears to start there.
    async fn repaired(&self, phy: PhyOffset, bytes: u32, limit: PhyOffset) -> Result<Option<Vec<u8>>, StoreError> {
        let head = self.reader.read_range(phy, record::RECORD_BYTES_MIN, limit);
        let is_head = |head: &[u8]| record::stated_bytes(head).is_some() || record::stated_offset(head) == Some(phy.0);
        if bytes == UNKNOWN_SIZE && head.await.is_ok_and(|head| !is_head(&head)) {
            return Ok(None);
        }
        self.repaired_record(phy, bytes).await
    }

    /// Repairs and returns the record that starts at `phy`; `None` if no replica has it intact.
    pub async fn repaired_record(&self, phy: PhyOffset, bytes: u32) -> Result<Option<Vec<u8>>, StoreError> {
        self.events().record_damaged(phy, bytes).recv_async().await.unwrap_or(Ok(None))
    }

    /// Reads one record; pass 0 for `bytes` if its size is unknown. Returns `None` if it has expired or is damaged, so
    /// that a retry would not help.
    pub async fn stored_record(&self, phy: PhyOffset, bytes: u32) -> Result<Option<Vec<u8>>, StoreError> {
        let mut out = Vec::with_capacity(bytes as usize);
        match self.read_record(phy, bytes, &mut out).await {
            Ok(()) => Ok(Some(out)),
            Err(StoreError::OutOfRange(_) | StoreError::Corrupt { .. }) => Ok(None),
            Err(e) => Err(e),
        }
    }

    /// Reads about `bytes` of the log from the record at `at`, below `limit`. At least the first record is complete.
    pub(super) async fn read_records(
        &self,
        at: PhyOffset,
        bytes: usize,
        limit: PhyOffset,
    ) -> Result<Vec<u8>, StoreError> {
        let copy = |tail: &TailCache| {
            let first_bytes = record::stated_bytes(tail.rest(at)?).unwrap_or(0);
            let wanted = bytes.max(first_bytes).min(limit.0.saturating_sub(at.0) as usize);
            let mut cached = Vec::new();
            while cached.len() < wanted
                && let Some(span) = tail.rest(at + cached.len() as u64)
            {
                cached.extend_from_slice(&span[..span.len().min(wanted - cached.len())]);
            }
            (!cached.is_empty()).then_some(cached)
        };
        match self.locate(at, limit, copy).await? {
            Located::InTail(cached) => Ok(cached),
            Located::OnDisk(limit) => self.reader.read_records(at, bytes, limit).await,
        }
    }

    /// Adds the leading records of `positions` that are in the block cache, validated but not copied. Returns their
    /// count.
    pub(super) fn gather_cached(&self, positions: &[(PhyOffset, u32, u32)], records: &mut Records) -> usize {
        let limit = self.settled_end();
        let mut gathered = 0;
        while let Some(run) = positions[gathered..].chunk_by(|one, next| one.0 + u64::from(one.1) == next.0).next()
            && let Some((stretch, count)) = self.reader.cached_records(run[0].0, run.iter().map(|at| at.1), limit)
        {
            records.0.push(Stored::Cached(stretch));
            gathered += count;
        }
        if gathered > 0 {
            self.reader.record_demand(&extents_of(&positions[..gathered]));
        }
        gathered
    }

    /// Adds the records at `positions` to `records`, without those that are gone or damaged.
    pub(super) async fn gather_records(
        self: &Rc<Self>,
        mut positions: &[(PhyOffset, u32, u32)],
        records: &mut Records,
    ) -> Result<(), StoreError> {
        if positions.first().is_some_and(|(phy, ..)| is_address(*phy)) {
            let bytes = positions.iter().map(|(_, bytes, _)| *bytes as usize).sum();
            let read = Box::pin(self.read_addressed(positions.iter().map(|(phy, ..)| *phy).collect(), bytes)).await?;
            records.0.extend((!read.is_empty()).then_some(Stored::Copied(read)));
            return Ok(());
        }
        let mut sparse = Vec::new();
        // First read as many leading records as possible through the page cache.
        let paged = records.wait_for(self.read_sparse(&extents_of(positions), &mut sparse)).await;
        positions = &positions[paged..];
        records.0.extend((!sparse.is_empty()).then_some(Stored::Copied(sparse)));
        // Then take what the block cache has, and read the first record that it lacks, until none is left.
        loop {
            let cached = self.gather_cached(positions, records);
            let Some((&(phy, bytes, _), rest)) = positions[cached..].split_first() else { break };
            positions = rest;
            self.read_ahead_if_dense(phy);
            match records.wait_for(self.stored_copy(phy, bytes)).await {
                Ok(copy) => records.0.push(copy),
                Err(StoreError::OutOfRange(_)) => {
                    let tiered = records.wait_for(self.tiered_at(phy)).await?;
                    records.0.extend(tiered.map(Stored::Copied));
                }
                Err(e @ StoreError::Corrupt { .. }) => error!(error = %e, "skipped a damaged record"),
                Err(e) => return Err(e),
            }
        }
        Ok(())
    }

    async fn stored_copy(&self, phy: PhyOffset, bytes: u32) -> Result<Stored, StoreError> {
        let _permit = self.memory.cold_reads.acquire_permit(1).await; // cannot fail: the semaphore is never closed
        let mut copy = Vec::with_capacity(bytes as usize);
        self.read_record(phy, bytes, &mut copy).await.map(|()| Stored::Copied(copy))
    }

    /// Starts read-ahead only if consumers want most of the log around offset `at`. A consumer that needs only a few
    /// records from each cached block must not cause more whole blocks to be read.
    pub fn read_ahead_if_dense(self: &Rc<Self>, at: PhyOffset) {
        if self.reader.wants_ahead().is_some() && self.reader.is_dense(at) {
            self.read_ahead();
        }
    }

    /// Starts to read the blocks that sequential readers will want next.
    pub fn read_ahead(self: &Rc<Self>) {
        let mut started = None;
        // A spawned task runs at once, up to its first wait. Each task therefore removes its block from the
        // read-ahead list before `wants_ahead` is called again.
        while let Some(next) = self.reader.wants_ahead().filter(|next| started != Some(*next)) {
            started = Some(next);
            let shard = self.clone();
            spawn_local(async move { shard.reader.read_ahead().await }).detach();
        }
    }
}
