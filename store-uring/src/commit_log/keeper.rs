//! Commit log maintenance alongside appends: preparing the next segment, zeroing ahead of the tail, syncing and removing segments. Used by
//! the writer core's background tasks.
use super::Shared;
use crate::commit_log::batch::{align_down, align_up};
use crate::commit_log::retention::Room;
use crate::commit_log::segment::{self, Segment, store_error};
use crate::io::seeded::{Bug, bug};
use crate::io::{File, Io};
use crate::{StoreError, UNSYNCED_BYTES_MAX};
use std::rc::Rc;
use uringmq_proto::types::PhyOffset;

/// One warming write: long enough for the device, short enough that a write of the log hardly waits behind it.
const WARM_PIECE_BYTES: u64 = 256 * 1024;
/// While the log's writes are so long on average nothing is warmed: they need the disk's bandwidth, and convert their blocks at little cost.
const STREAMING_BYTES: u64 = 64 * 1024;

/// The appender's background half. All methods may run while a `write` is in flight.
pub struct Keeper<I: Io> {
    pub(super) shared: Rc<Shared<I>>,
}

impl<I: Io> Keeper<I> {
    /// One paced step of what is due: make the next segment when the tail passed half of the current one, warm up to
    /// `warm_ahead_bytes` in pieces. True when there is more to do at once.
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
            shared.segment_or_make(active).await?; // a copy filled the one before to its last byte
            return Ok(true);
        }
        let near = written - active >= shared.segment_bytes / 2 || written + shared.warm_ahead_bytes > next;
        if near && shared.segment(next).is_none() {
            shared.segment_or_make(next).await?;
            return Ok(true);
        }
        self.warm().await
    }

    /// Of several directories, those without this much room get a new segment only if no other has room.
    pub fn set_room(&self, room: Room) {
        self.shared.room.set(room);
    }

    /// Says that nothing was appended for a while. Until the next append, steps make the warm stretch whole: nobody waits behind them now.
    pub fn note_lull(&self) {
        self.shared.lull.set(true);
    }

    /// Whether a lull was noted since the last append.
    pub fn in_lull(&self) -> bool {
        self.shared.lull.get()
    }

    /// Writes one piece of zeros ahead of the tail. A refill begins when half of the stretch is used up and goes on until it is
    /// whole, so that between refills no sync of the log finds the journal busy with blocks that warming touched.
    async fn warm(&self) -> Result<bool, StoreError> {
        let shared = &self.shared;
        let written = shared.written.get();
        let Some(last) = shared.open.borrow().back().map(|last| last.start + shared.segment_bytes) else {
            return Ok(false);
        };
        let to = align_down(written + shared.warm_ahead_bytes).min(last);
        let busy_to = shared.busy_to.get();
        if shared.warm_at.get() < busy_to {
            // Overtaken: leave room for the next batches, so that none waits for a piece of this.
            shared.warm_at.set(busy_to + align_up(2 * shared.batch_bytes_max as u64));
        }
        let from = shared.warm_at.get();
        if from >= to {
            shared.warm_refill.set(false);
            return Ok(false);
        }
        if from - written.min(from) < shared.warm_ahead_bytes / 2 {
            shared.warm_refill.set(true);
        }
        let streaming = shared.write_bytes_mean.get() >= STREAMING_BYTES;
        let due = (shared.warm_refill.get() && !streaming) || (shared.lull.get() && to - from >= WARM_PIECE_BYTES);
        if !due || shared.warming.get().is_some() {
            return Ok(false);
        }
        let Some(segment) = shared.segment(from) else { return Ok(false) };
        let to = to.min(from + WARM_PIECE_BYTES).min(segment.start + shared.segment_bytes);
        self.warm_piece(&segment, from, to).await?;
        if from / UNSYNCED_BYTES_MAX != to / UNSYNCED_BYTES_MAX {
            let _turn = shared.syncing.take().await;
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
        // A short or failed piece leaves blocks as they were, which is slower and not wrong.
        wrote.map(|_| ()).map_err(|e| store_error("warm", from, e))
    }

    /// Syncs the log up to what was written when called; returns the durable mark. Used with ASYNC_FLUSH.
    pub async fn sync(&self) -> Result<PhyOffset, StoreError> {
        self.shared.sync_to(self.shared.written.get()).await?;
        Ok(self.durable())
    }

    /// First offset still stored.
    pub fn min(&self) -> PhyOffset {
        PhyOffset(self.shared.min.get())
    }

    pub fn written(&self) -> PhyOffset {
        PhyOffset(self.shared.written.get())
    }

    pub fn durable(&self) -> PhyOffset {
        PhyOffset(self.shared.durable.get())
    }

    /// Why writes are refused, if they are.
    pub fn poisoned(&self) -> Option<(&'static str, PhyOffset)> {
        self.shared.poisoned.get()
    }

    /// Closed segments, oldest first: start and last modification (ms). The active one is not in it.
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

    /// Removes the oldest closed segment (renamed out, truncated in steps, unlinked); returns the new minimum. Without a closed one
    /// nothing happens, nor when it reaches above `synced` (the record that the checkpoint names, whose queue entries are durable with those
    /// of all before it): after a crash, a queue whose last entries and records are both gone would be numbered from 0 again. Readers are
    /// to be told the new minimum; one that reads there meanwhile gets an error, not other bytes.
    pub async fn remove_oldest(&self, synced: PhyOffset) -> Result<PhyOffset, StoreError> {
        let shared = &self.shared;
        let start = shared.start_of(shared.min.get());
        let next = start + shared.segment_bytes;
        let unsynced = next > synced.0 && !bug(Bug::RetentionBeforeCheckpoint);
        if unsynced || next > shared.start_of(shared.written.get()) {
            return Ok(self.min());
        }
        shared.sync_to(next).await?;
        let taken = segment::take_out(&shared.io, &shared.places, start).await?;
        shared.min.set(shared.min.get().max(next));
        segment::free(&shared.io, taken).await?;
        Ok(self.min())
    }
}
