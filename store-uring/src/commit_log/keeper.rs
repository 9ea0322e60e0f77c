//! Commit log maintenance alongside appends: preparing the next segment, zeroing ahead of the tail, syncing and
//! removing segments. Used by the writer core's background tasks.
use super::Shared;
use crate::commit_log::batch::{align_down, align_up};
use crate::commit_log::retention::SpaceLimits;
use crate::commit_log::segment::{self, Segment, store_error};
use crate::io::seeded::{Bug, bug};
use crate::io::{File, Io};
use crate::{StoreError, UNSYNCED_BYTES_MAX};
use std::rc::Rc;
use uringmq_proto::types::PhyOffset;

/// Size of one warming write (zeros ahead of the tail): large enough to be efficient, and small enough to barely delay
/// an append.
const WARM_PIECE_BYTES: u64 = 256 * 1024;
/// Average write size at which writing zeros ahead of the tail pauses. The zeros spare appends the file system's
/// conversion of unwritten extents. For writes this large that saves little, and they need the disk's bandwidth.
const STREAMING_BYTES: u64 = 64 * 1024;
/// How far an idle log is zeroed ahead if its last writes were that large. The next ones are likely to be large too, and
/// every zeroed byte would be written twice for nothing.
const AFTER_STREAMING_BYTES: u64 = 8 << 20;
/// From there the zeroed range grows back by one byte for this many bytes of small writes.
const REGROWTH_DIVISOR: u64 = 8;

/// Performs background maintenance of the commit log. All methods may run while a `write` is in flight.
pub struct Keeper<I: Io> {
    pub(super) shared: Rc<Shared<I>>,
}

impl<I: Io> Keeper<I> {
    /// Performs one small maintenance step: creates the next segment once the current one is half full, or writes one
    /// chunk of zeros within `warm_ahead_bytes` of the tail. Returns true if it should be called again immediately.
    pub async fn step(&self) -> Result<bool, StoreError> {
        let shared = &self.shared;
        if shared.poisoned.get().is_some() {
            return Ok(false);
        }
        if !shared.ready.get() {
            shared.make_ready().await?;
            return Ok(true);
        }
        let written = shared.written.get();
        let active = shared.start_of(written);
        let next = active + shared.segment_bytes;
        if shared.segment(active).is_none() {
            // The active segment can be missing on a slave, if replicated bytes exactly filled the previous one.
            shared.segment_or_make(active).await?;
            return Ok(true);
        }
        let near = written - active >= shared.segment_bytes / 2 || written + shared.warm_ahead_bytes > next;
        if near && shared.segment(next).is_none() {
            shared.segment_or_make(next).await?;
            return Ok(true);
        }
        self.warm().await
    }

    /// Sets the free space threshold for log directories. A directory below it gets a new segment only if no other
    /// directory has enough space.
    pub fn set_space_limits(&self, space_limits: SpaceLimits) {
        self.shared.space_limits.set(space_limits);
    }

    /// Marks the log as idle. Until the next append, `step` finishes zeroing ahead of the tail, because doing so delays
    /// no appends.
    pub fn mark_idle(&self) {
        self.shared.idle.set(true);
    }

    /// Whether the log has been marked idle since the last append.
    pub fn is_idle(&self) -> bool {
        self.shared.idle.get()
    }

    /// Writes one chunk of zeros ahead of the tail if needed, and returns whether it did.
    ///
    /// Zeroing causes file system journal updates that delay log syncs, so it runs in bursts. A burst starts when less
    /// than half of the wanted range is zeroed ahead of the tail, and ends when all of it is.
    async fn warm(&self) -> Result<bool, StoreError> {
        let shared = &self.shared;
        let written = shared.written.get();
        let Some(last) = shared.open.borrow().back().map(|last| last.start + shared.segment_bytes) else {
            return Ok(false);
        };
        let streaming = shared.write_bytes_mean.get() >= STREAMING_BYTES;
        if streaming {
            shared.streamed_to.set(Some(written));
        }
        let regrown = |streamed_to: u64| AFTER_STREAMING_BYTES + written.saturating_sub(streamed_to) / REGROWTH_DIVISOR;
        let ahead = shared.streamed_to.get().map_or(u64::MAX, regrown).min(shared.warm_ahead_bytes);
        let to = align_down(written + ahead).min(last);
        let submitted_to = shared.submitted_to.get();
        if shared.warm_at.get() < submitted_to {
            // Appends have passed the end of the zeroed range. Resume zeroing two batches ahead of them, so that the
            // next appends do not wait for an overlapping write of zeros.
            shared.warm_at.set(submitted_to + align_up(2 * shared.batch_bytes_max as u64));
        }
        let from = shared.warm_at.get();
        if from >= to {
            shared.warm_refill.set(false);
            return Ok(false);
        }
        if from - written.min(from) < ahead / 2 {
            shared.warm_refill.set(true);
        }
        let due = (shared.warm_refill.get() && !streaming) || (shared.idle.get() && to - from >= WARM_PIECE_BYTES);
        if !due || shared.warming.get().is_some() {
            return Ok(false);
        }
        let Some(segment) = shared.segment(from) else { return Ok(false) };
        let to = to.min(from + WARM_PIECE_BYTES).min(segment.start + shared.segment_bytes);
        self.warm_piece(&segment, from, to).await?;
        if from / UNSYNCED_BYTES_MAX != to / UNSYNCED_BYTES_MAX {
            let _guard = shared.syncing.take().await;
            shared.sync_segment(&segment).await?;
        }
        Ok(true)
    }

    async fn warm_piece(&self, segment: &Segment<I::File>, from: u64, to: u64) -> Result<(), StoreError> {
        let shared = &self.shared;
        let bytes = (to - from) as usize;
        let zeros = shared.zeros.take().filter(|zeros| zeros.as_ref().len() == bytes);
        let zeros = zeros.unwrap_or_else(|| segment.file.buffer(bytes));
        shared.warm_at.set(to);
        shared.warming.set(Some((from, to)));
        let (wrote, zeros) = segment.file.write_at(from - segment.start, zeros).await;
        shared.warming.set(None);
        shared.warmed.increment();
        shared.zeros.replace(Some(zeros));
        // A short or failed write of zeros only makes later appends slower, so the log stays writable.
        wrote.map(|_| ()).map_err(|e| store_error("warm", from, e))
    }

    /// Syncs everything written before the call, and returns the durable watermark. Used with `ASYNC_FLUSH`.
    pub async fn sync(&self) -> Result<PhyOffset, StoreError> {
        self.shared.sync_to(self.shared.written.get()).await?;
        Ok(self.durable())
    }

    /// Returns the lowest commit log offset that is still stored.
    pub fn min(&self) -> PhyOffset {
        PhyOffset(self.shared.min.get())
    }

    pub fn written(&self) -> PhyOffset {
        PhyOffset(self.shared.written.get())
    }

    pub fn durable(&self) -> PhyOffset {
        PhyOffset(self.shared.durable.get())
    }

    /// Returns the failed operation and its offset if an I/O error has disabled writes.
    pub fn poisoned(&self) -> Option<(&'static str, PhyOffset)> {
        self.shared.poisoned.get()
    }

    /// Returns the start offset and modification time (ms) of each segment before the active one, oldest first.
    pub async fn closed_segments(&self) -> Result<Vec<(PhyOffset, i64)>, StoreError> {
        let shared = &self.shared;
        let mut closed = Vec::new();
        let first = shared.start_of(shared.min.get());
        for start in (first..shared.start_of(shared.written.get())).step_by(shared.segment_bytes as usize) {
            match shared.places.find(&shared.io, start).await {
                Ok((_, found)) => closed.push((PhyOffset(start), found.modified_ms)),
                Err(e) if e.kind() == std::io::ErrorKind::NotFound => {}
                Err(error) if shared.places.only().is_none() => {
                    tracing::warn!(start, %error, "failed to find a commit log segment; retention stops before it");
                    break;
                }
                Err(e) => return Err(store_error("stat", start, e)),
            }
        }
        Ok(closed)
    }

    /// Deletes the oldest closed segment, if any, and returns the log's new minimum offset. The file is renamed out of
    /// the log, truncated in steps and unlinked.
    ///
    /// `synced` is the checkpoint's offset, up to which consume queue entries are durable. A segment that extends past
    /// it is kept: otherwise a crash could lose both a queue's last entries and their records, and the queue would
    /// restart at offset 0.
    ///
    /// The caller must pass the new minimum to readers. Until then, a read of the deleted range may fail, but never
    /// returns wrong bytes.
    pub async fn remove_oldest(&self, synced: PhyOffset) -> Result<PhyOffset, StoreError> {
        let shared = &self.shared;
        let start = shared.start_of(shared.min.get());
        let next = start + shared.segment_bytes;
        let unsynced = next > synced.0 && !bug(Bug::RetentionBeforeCheckpoint);
        if unsynced || next > shared.start_of(shared.written.get()) {
            return Ok(self.min());
        }
        shared.sync_to(next).await?;
        let taken = segment::move_to_scratch(&shared.io, &shared.places, start).await?;
        shared.min.set(shared.min.get().max(next));
        segment::free(&shared.io, taken).await?;
        Ok(self.min())
    }
}
