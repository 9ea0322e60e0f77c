//! Writes a slave's chunks, the pieces of its master's log that the [`Copier`] receives. A chunk is first *placed* in
//! the log's buffer, and reported once a write has covered its end. Under `SYNC_FLUSH` each write includes its sync, so
//! a chunk waits for the disk once.
//!
//! A lone chunk takes one write. While more are waiting, several writes are in flight. Those must not share a block, so
//! each ends at its chunk's last whole block, and the chunk is complete only with the next write.
//!
//! A [`Job`] is a chunk (`piece`) and the channel for its result. `Job::finish` announces a written chunk to the
//! shards, and sends that result. New jobs wait in `copier.inbox`, and set `copier.arrived`. The [`Copier`] lends the
//! log to one [`Pipeline`] at a time, which ends when every placed chunk has its result.
use super::{Copier, Job, Piece, check_space, is_sync_flush};
use crate::Log;
use crate::Shard;
use crate::writer::marks;
use futures_lite::future;
use std::collections::VecDeque;
use std::rc::Rc;
use std::sync::atomic::Ordering;
use uringmq_proto::types::PhyOffset;
use uringmq_runtime::{Task, spawn_local};
use uringmq_store::StoreError;
use uringmq_store::commit_log::{WriteOutcome, Written};

pub(super) struct Pipeline<'a> {
    shard: &'a Rc<Shard>,
    copier: &'a Copier,
    log: &'a mut Log,
    /// The chunks that are in the log's buffer or partly written, oldest first.
    placed: VecDeque<Job>,
    /// The writes in flight, oldest first. The log must get their outcomes in that order.
    writes: VecDeque<Task<WriteOutcome>>,
    /// The log's end once all `writes` have succeeded.
    started_to: PhyOffset,
    /// Whether the log's buffer holds at most a partial block. Only then does it take a chunk, so it stays small.
    /// Placing a chunk clears this, and starting a write sets it.
    has_room: bool,
}

impl<'a> Pipeline<'a> {
    pub(crate) fn new(shard: &'a Rc<Shard>, copier: &'a Copier, log: &'a mut Log) -> Self {
        let started_to = log.written();
        Pipeline { shard, copier, log, placed: VecDeque::new(), writes: VecDeque::new(), started_to, has_room: true }
    }

    /// Appends `first`, and the chunks that arrive before the disk is idle again.
    pub(crate) async fn run(mut self, first: Job) {
        self.place(first).await;
        while !self.placed.is_empty() {
            if self.start_write() {
                continue;
            }
            // No write could start, and none is in flight that would change that.
            if self.writes.is_empty() {
                self.write_alone().await;
                continue;
            }
            if self.has_room
                && let Some(job) = self.next_job()
            {
                self.place(job).await;
                continue;
            }
            self.wait().await;
        }
    }

    /// Takes a further chunk from the inbox. With a shared-memory ring (`behind`) it takes none, because the [`Copier`]
    /// must offer each chunk to the ring first, after this pipeline has ended.
    fn next_job(&self) -> Option<Job> {
        if self.shard.writer().behind.get().is_some() { None } else { self.copier.next_job() }
    }

    async fn place(&mut self, job: Job) {
        match self.try_place(&job.piece).await {
            Ok(()) => {
                self.placed.push_back(job);
                self.has_room = false;
            }
            Err(error) => job.finish(self.shard, Err(error)).await,
        }
    }

    async fn try_place(&mut self, piece: &Piece) -> Result<(), StoreError> {
        check_space(self.shard)?;
        // An empty log starts at its first chunk.
        if self.placed.is_empty() && self.log.written() == PhyOffset(0) && piece.at != PhyOffset(0) {
            let _pending = self.shard.on_disk.watch.begin();
            self.log.start_at(piece.at).await?;
            marks::start_at(&self.shard.marks, piece.at);
            self.shard.on_disk.to.fetch_max(piece.at.0, Ordering::AcqRel);
            self.started_to = piece.at;
        }
        self.log.place_copy(piece.at, &piece.bytes)
    }

    /// Starts to write the log's buffer, and returns true. Returns false if the buffer is empty, needs
    /// [`Self::write_alone`], or must wait for the writes in flight.
    fn start_write(&mut self) -> bool {
        let newest = &self.placed.back().expect("called only with a chunk").piece;
        let fills_segment = newest.end().0.is_multiple_of(self.shard.config.borrow().segment_bytes);
        if fills_segment || !self.log.may_start() {
            return false;
        }
        let is_under_load = !self.writes.is_empty() || !self.copier.inbox.borrow().is_empty();
        // A write of whole blocks counts only up to a record boundary, because the log must not end inside a record.
        let boundary = last_boundary(newest, self.log.whole_blocks_to());
        let completes_a_record = boundary > self.started_to;
        // With `Some`, the write ends at a whole block, so that another can start beside it. With `None` it takes the
        // partial block too, and must be the only one.
        let whole_to = if is_under_load && completes_a_record { Some(boundary) } else { None };
        if whole_to.is_none() && !self.writes.is_empty() {
            return false;
        }
        self.started_to = whole_to.unwrap_or(newest.end());
        self.has_room = true;
        let flight = self.log.start(whole_to, is_sync_flush(self.shard));
        let shard = self.shard.clone();
        self.writes.push_back(spawn_local(async move {
            let _pending = shard.on_disk.watch.begin();
            flight.run().await
        }));
        true
    }

    /// Writes the log's buffer with no other write in flight, as the end of a segment and a failed write require.
    async fn write_alone(&mut self) {
        let watch = self.shard.on_disk.watch.clone();
        let pending = watch.begin();
        let written = self.log.write(false).await;
        drop(pending);
        match written {
            Ok(written) => self.on_written(written).await,
            Err(error) => self.fail(error).await,
        }
    }

    /// Waits until the oldest write completes, and handles that, or until another chunk arrives.
    async fn wait(&mut self) {
        let oldest = self.writes.front_mut().expect("called only with a write in flight");
        let arrived = async {
            self.copier.arrived.wait().await;
            None
        };
        let Some(outcome) = future::or(async { Some(oldest.await) }, arrived).await else { return };
        self.writes.pop_front();
        match self.log.complete_write(outcome) {
            Ok(written) => self.on_written(written).await,
            Err(error) => {
                // The failure voids the later writes too. The log can discard them only once they have ended.
                for later in std::mem::take(&mut self.writes) {
                    later.await;
                }
                self.log.give_up(&error).await;
                self.fail(error).await;
            }
        }
    }

    /// Advances the log's watermarks after a write, and finishes the chunks that it has completed.
    async fn on_written(&mut self, written: Written) {
        let Written { from, to, durable } = written;
        let shard = self.shard;
        shard.on_disk.to.fetch_max(to.0, Ordering::AcqRel);
        marks::advance_written(&shard.marks, to);
        if durable {
            marks::advance_durable(&shard.marks, to);
        }
        shard.writer().grown(shard, from, to);
        while self.placed.front().is_some_and(|job| job.piece.end() <= to) {
            self.placed.pop_front().expect("checked above").finish(shard, Ok(())).await;
        }
    }

    /// Fails the oldest chunk with `error`, and the later ones because they no longer continue the log. An earlier
    /// write may have stored the first records of the oldest. The log keeps those, so they are announced to the shards.
    async fn fail(&mut self, error: StoreError) {
        let mut jobs = std::mem::take(&mut self.placed).into_iter();
        let Job { piece, done } = jobs.next().expect("a write has a chunk");
        if let Some(head) = head_of(piece, self.log.written()) {
            let _ = super::announce(self.shard, head).await; // the first error is the one to report
        }
        let _ = done.send(Err(error));
        for later in jobs {
            let at = later.piece.at;
            later.finish(self.shard, Err(StoreError::OutOfRange(at))).await;
        }
    }
}

/// The last offset up to `limit` at which a record of `piece` is known to begin or end, or 0 if there is none.
fn last_boundary(piece: &Piece, limit: PhyOffset) -> PhyOffset {
    let starts = piece.entries.iter().rev().map(|entry| entry.phy);
    let mut boundaries = [piece.end()].into_iter().chain(starts).chain([piece.at]);
    boundaries.find(|boundary| *boundary <= limit).unwrap_or(PhyOffset(0))
}

/// The records of `piece` before the record boundary `end`, if there are any.
fn head_of(mut piece: Piece, end: PhyOffset) -> Option<Piece> {
    if end <= piece.at {
        return None;
    }
    piece.bytes.truncate((end.0 - piece.at.0) as usize);
    piece.entries.retain(|entry| entry.phy < end);
    Some(piece)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::committed::Entry;
    use uringmq_proto::types::{QueueKey, QueueOffset};

    /// Records at 1000, 1100 and 1200, of 100 bytes each. The first has no entry.
    fn piece() -> Piece {
        let entry = |phy| Entry {
            key: QueueKey::default(),
            queue_offset: QueueOffset(0),
            phy: PhyOffset(phy),
            bytes: 100,
            tags_code: 0,
            store_timestamp_ms: 0,
            count: 1,
            numbered: true,
            hash_from: 0,
            hash_count: 0,
        };
        Piece { at: PhyOffset(1000), bytes: vec![7; 300], entries: vec![entry(1100), entry(1200)], hashes: Vec::new() }
    }

    #[test]
    fn a_write_of_whole_blocks_counts_up_to_a_record_boundary() {
        let boundaries = [999, 1099, 1100, 1299, 1300].map(|limit| last_boundary(&piece(), PhyOffset(limit)).0);
        assert_eq!(boundaries, [0, 1000, 1100, 1200, 1300]);
    }

    #[test]
    fn the_head_of_a_chunk_has_the_entries_of_its_records() {
        let head = head_of(piece(), PhyOffset(1200)).unwrap();
        assert_eq!((head.end(), head.entries.len()), (PhyOffset(1200), 1));
        assert!(head_of(piece(), PhyOffset(1000)).is_none());
    }
}
