//! Pipelined writes: a batch is submitted while the previous one is still in flight. The writer role uses this under
//! load. [`Appender::write`] writes one batch at a time and handles the rare cases (a segment roll, cleanup after a
//! failed batch).
//!
//! Two concurrent writes must not share a block, because the older bytes could reach the disk last. So a batch that
//! another will follow ends at its last whole block, and the remainder goes with the next batch. If a batch includes
//! its partial last block, no other write starts until it completes. Writes complete in submission order: one that the
//! disk finishes early counts only once all earlier ones have finished.
use super::{Appender, Filling, Shared, Written};
use crate::StoreError;
use crate::commit_log::batch::{Batch, Part, align_down};
use crate::commit_log::segment::{Segment, store_error};
use crate::io::seeded::{Bug, bug};
use crate::io::{ALIGN, File as _, Io};
use std::rc::Rc;
use uringmq_proto::types::PhyOffset;

/// The write of one batch to the commit log. It is pipelined: it may run while earlier writes are still in flight.
pub struct Flight<I: Io> {
    shared: Rc<Shared<I>>,
    segment: Rc<Segment<I::File>>,
    part: Part<I::File>,
    to: u64,
    synced: bool,
}

/// The result of a pipelined write, to be passed to [`Appender::complete_write`].
#[derive(Debug)]
pub struct WriteOutcome {
    to: u64,
    synced: bool,
    wrote: Result<(), StoreError>,
}

/// Tracks the pipelined writes that are in flight.
#[derive(Debug, Default)]
pub(super) struct WritesInFlight {
    flights: usize,
    /// Whether the latest write ends inside a 4 KiB block. The next write would rewrite that block, so it must wait
    /// until this write completes.
    holds_tail: bool,
}

impl WritesInFlight {
    pub(super) fn is_empty(&self) -> bool {
        self.flights == 0
    }
}

impl<I: Io> Flight<I> {
    /// Performs the write. The future must be polled to completion, because dropping it does not stop the I/O.
    pub async fn run(mut self) -> WriteOutcome {
        let wrote = self.shared.write_part(&self.segment, &mut self.part, self.synced).await;
        WriteOutcome { to: self.to, synced: self.synced, wrote }
    }
}

impl<I: Io> Appender<I> {
    /// Returns the number of pipelined writes that were started and not yet passed to `complete_write`.
    pub fn in_flight(&self) -> usize {
        self.pipeline.flights
    }

    /// Whether the current batch can start as a pipelined write. If not, the caller waits for all writes in flight. If
    /// it is still false then, the batch needs [`Appender::write`], which handles segment rolls and cleanup after a
    /// failed batch.
    pub fn may_start(&self) -> bool {
        let Some(Filling { batch, .. }) = self.filling.as_ref().filter(|filling| filling.batch.placed() > 0) else {
            return false;
        };
        let one_segment = batch.parts().len() == 1 && !batch.kept_to().is_multiple_of(self.shared.segment_bytes);
        let free = !self.pipeline.holds_tail || bug(Bug::BlockInTwoWrites);
        one_segment && free && self.to_zero.is_empty() && self.shared.poisoned.get().is_none()
    }

    /// Returns the end offset of the current batch, rounded down to a block boundary.
    pub fn whole_blocks_to(&self) -> PhyOffset {
        PhyOffset(self.filling.as_ref().map_or(0, |filling| align_down(filling.batch.end())))
    }

    /// Detaches the current batch as a pipelined write. Requires [`Appender::may_start`].
    ///
    /// With `whole_to`, only whole blocks are written, and the records after that offset belong to the next batch. It
    /// must be the end of a run of records, and at most [`Appender::whole_blocks_to`]. With `None`, everything is
    /// written, and no other write may start until this one completes.
    ///
    /// With `synced`, the write is on stable storage when it completes. It advances the durable watermark only if all
    /// earlier bytes are durable too.
    pub fn start(&mut self, whole_to: Option<PhyOffset>, synced: bool) -> Flight<I> {
        assert!(self.may_start(), "`start` requires `may_start`");
        let shared = self.shared.clone();
        let Filling { batch, segment } = self.filling.as_mut().expect("`may_start` found a batch");
        let to = whole_to.map_or(batch.end(), |to| to.0);
        assert!(shared.written.get() < to && to <= batch.end(), "offset {to} is outside the unwritten batch");
        let part = batch.detach_part(&segment.file, whole_to.is_some());
        shared.submitted_to.set(shared.submitted_to.get().max(part.written_to()));
        self.pipeline.flights += 1;
        self.pipeline.holds_tail = whole_to.is_none();
        let segment = segment.clone();
        if bug(Bug::RingReleasedBeforeWrite) {
            self.finish_ring_write(to, false);
        }
        Flight { shared, segment, part, to, synced }
    }

    /// Applies the result of a pipelined write to the watermarks. Results must be passed in submission order. An error
    /// voids this write and all later ones: wait for those to finish, then call [`Appender::give_up`].
    pub fn complete_write(&mut self, outcome: WriteOutcome) -> Result<Written, StoreError> {
        self.pipeline.flights -= 1;
        self.finish_ring_write(outcome.to, outcome.wrote.is_err() || self.shared.poisoned.get().is_some());
        outcome.wrote?;
        self.shared.check_poison()?;
        let from = self.shared.written.replace(outcome.to);
        // A synchronous write guarantees durability only for its own bytes, not for earlier writes.
        if outcome.synced && (self.shared.durable.get() >= from || bug(Bug::SyncedWriteVouchesForAll)) {
            self.shared.durable.set(self.shared.durable.get().max(outcome.to));
        }
        if self.pipeline.is_empty() {
            self.pipeline.holds_tail = false;
        }
        let still = self.undo.partition_point(|undo| undo.at < outcome.to);
        self.undo.drain(..still);
        self.shared.close_synced();
        let durable = self.shared.durable.get() >= outcome.to;
        Ok(Written { from: PhyOffset(from), to: PhyOffset(outcome.to), durable })
    }

    /// Discards all records since the last successful write and rolls back their queue offsets. Call it once a
    /// pipelined write has failed with `e` and all later writes have finished. After `NoSpace`, the discarded range is
    /// zeroed and the log stays usable.
    pub async fn give_up(&mut self, e: &StoreError) {
        self.pipeline = WritesInFlight::default();
        self.undo_offsets();
        let shared = self.shared.clone();
        let written = shared.written.get();
        let segment_end = shared.start_of(written) + shared.segment_bytes;
        self.to_zero.push((align_down(written), shared.submitted_to.get().min(segment_end)));
        let Some(segment) = self.filling.take().map(|filling| filling.segment) else { return };
        match shared.tail_on_disk(&segment, written).await {
            Ok(tail) => {
                let batch = Batch::new(&segment.file, written, &tail, shared.segment_bytes, shared.batch_bytes_max);
                if matches!(e, StoreError::NoSpace(_)) {
                    // Zero the discarded records before the failure is reported, so that crash recovery cannot find
                    // them.
                    let _ = shared.zero_failed_writes(&mut self.to_zero, batch.tail()).await;
                }
                self.filling = Some(Filling { batch, segment });
            }
            // The next write must repeat the log's last partial block. It could not be read, so disable writes.
            Err(e) => drop(shared.poison(e)),
        }
    }

    /// Restores each queue's next offset to its value before the records that failed to be written.
    pub(super) fn undo_offsets(&mut self) {
        for undo in self.undo.drain(..).rev() {
            if !bug(Bug::OffsetKeptAfterRefusal) {
                self.next.insert(undo.key, undo.before);
            }
        }
    }
}

impl<I: Io> Shared<I> {
    /// Reads from the disk the bytes between the start of the block containing `at` and `at`.
    async fn tail_on_disk(&self, segment: &Segment<I::File>, at: u64) -> Result<Vec<u8>, StoreError> {
        let block = align_down(at);
        let kept = (at - block) as usize;
        if kept == 0 {
            return Ok(Vec::new());
        }
        let fail = |source| store_error("read", at, source);
        let read = segment.file.read_at(block - segment.start, ALIGN).await.map_err(fail)?;
        match read.as_ref().get(..kept) {
            Some(tail) => Ok(tail.to_vec()),
            None => Err(fail(std::io::ErrorKind::UnexpectedEof.into())),
        }
    }
}
