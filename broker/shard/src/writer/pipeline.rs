//! The writer's loop. New records are placed in the next batch while the disk is writing. Several writes can be in
//! flight at once, plus one sync with `SYNC_FLUSH`. Batch sizes depend only on load; nothing waits for a timer.
//!
//! After a write completes, the writer yields for one event loop iteration before it submits the waiting records, so
//! that the shard can send responses and read requests. Under light load this costs almost nothing. A busy shard gets
//! fewer, larger writes and therefore sends its responses in fewer, larger batches.
//!
//! A batch moves through three fields of [`Pipeline`]: `filling`, then `flights`, and with `SYNC_FLUSH`, `unsynced`. It
//! leaves each in log order, whichever write completes first. Two writes in flight must not share a disk block. So a
//! write that takes the log's last, partial block must complete before the next one starts.
use super::commit::{Unsynced, announce};
use super::marks;
use super::{PendingBatch, Writer, await_checkpoint, checkpoint_lags, next_offsets, refused_now, sync};
use crate::Log;
use crate::Shard;
use crate::stages::Stage;
use futures_lite::future;
use std::collections::VecDeque;
use std::future::{Future, poll_fn};
use std::mem;
use std::pin::Pin;
use std::rc::Rc;
use std::sync::atomic::Ordering;
use std::task::{Context, Poll};
use std::time::Instant;
use uringmq_proto::types::PhyOffset;
use uringmq_runtime::yield_to_io;
use uringmq_store::StoreError;
use uringmq_store::commit_log::{WriteOutcome, Written};
use uringmq_store::io::glommio::OpKind;

/// The maximum number of concurrent writes. With two, the disk stays busy while this core handles the completion of the
/// first.
const WRITES_MAX: usize = 2;
/// The maximum number of concurrent writes when batches are full and so gain nothing by waiting. A disk with 2 ms
/// latency needs this many to reach 4 GB/s.
const FULL_WRITES_MAX: usize = 16;
/// The smallest batch that is written while another write or sync is in flight. A smaller batch waits and merges with
/// later arrivals, because each write costs about 40 us of CPU time.
const CONCURRENT_WRITE_BYTES_MIN: usize = 192 * 1024;
/// Replaces `CONCURRENT_WRITE_BYTES_MIN` under `SYNC_FLUSH`. It is lower because the I/O in flight includes a sync, so
/// a batch that is held back waits longer.
const SYNC_FLUSH_BYTES_MIN: usize = 64 * 1024;

type Running<T> = Pin<Box<dyn Future<Output = T>>>;

/// A write in flight, with the appends that wait for it.
struct InFlightWrite {
    waiting: PendingBatch,
    begun: Instant,
    /// The write includes a sync, so its data is durable on completion.
    synced: bool,
    run: Running<WriteOutcome>,
    /// Set when `run` has completed, which must then not be polled again.
    outcome: Option<WriteOutcome>,
}

/// A commit log sync in flight.
struct Sync {
    run: Running<Result<PhyOffset, StoreError>>,
    done: Option<Result<PhyOffset, StoreError>>,
}

pub(super) struct Pipeline {
    shard: Rc<Shard>,
    log: Log,
    sync_flush: bool,
    /// The next batch: appends that have log offsets but have not been submitted to the disk.
    filling: PendingBatch,
    flights: VecDeque<InFlightWrite>,
    unsynced: VecDeque<Unsynced>,
    sync: Option<Sync>,
}

impl Pipeline {
    pub(super) fn new(shard: Rc<Shard>, log: Log, sync_flush: bool) -> Self {
        let (flights, unsynced) = (VecDeque::new(), VecDeque::new());
        Pipeline { shard, log, sync_flush, filling: PendingBatch::new(), flights, unsynced, sync: None }
    }

    /// Runs until a stop is requested and every append has its result.
    pub(super) async fn run(mut self) {
        let shard = self.shard.clone();
        let writer = shard.writer();
        loop {
            self.place_arrived(writer);
            self.start_sync();
            if self.start(writer).await {
                continue;
            }
            if self.settle().await {
                self.yield_before_write(writer).await;
                continue;
            }
            let busy = !self.flights.is_empty() || self.sync.is_some();
            if !busy && writer.inbox.is_empty() && writer.stopping.get() {
                break;
            }
            self.wait_for_event(writer).await;
        }
        writer.held.give_up(&shard);
        writer.stopped.set();
    }

    /// Yields for one event loop iteration if appends are pending and no write is in flight. The shard can then send
    /// responses and read more requests into the next batch.
    async fn yield_before_write(&self, writer: &Writer) {
        let awaited = self.log.pending() || !writer.inbox.is_empty();
        if awaited && self.flights.is_empty() {
            yield_to_io().await;
        }
    }

    /// Moves groups from the inbox into the next batch, until the inbox is empty or the batch is full.
    fn place_arrived(&mut self, writer: &Writer) {
        next_offsets::update(&self.shard, writer, &mut self.log);
        let refused = refused_now(&self.shard);
        while let Some(group) = writer.inbox.pop_if(|bytes| self.log.fits(bytes)) {
            self.filling.place(&self.shard, &mut self.log, *group, refused);
        }
        if !self.filling.refused.is_empty() {
            self.filling.answer_refused(&self.shard);
        }
    }

    /// Submits the next batch, unless it should wait for I/O in flight. Returns whether a write was started.
    async fn start(&mut self, writer: &Writer) -> bool {
        if !self.log.pending() {
            return false;
        }
        if checkpoint_lags(&self.shard) {
            if !self.flights.is_empty() || self.sync.is_some() {
                return false; // complete the batches in flight before waiting for the checkpoint
            }
            await_checkpoint(&self.shard, writer).await;
        }
        // The log allows no concurrent write now. If that is still so with none in flight, the batch needs
        // `write_alone`. That may sync, and would wait for ever behind a sync that only this task polls.
        if !self.log.may_start() {
            if self.flights.is_empty() && self.sync.is_none() {
                self.write_alone().await;
                writer.tail_moved.set();
                return true;
            }
            return false;
        }
        let large_bytes = if self.sync_flush { SYNC_FLUSH_BYTES_MIN } else { CONCURRENT_WRITE_BYTES_MIN };
        let is_large = self.filling.bytes() >= large_bytes;
        // `place_arrived` leaves a group in the inbox only if the batch has no room for it.
        let is_full = !writer.inbox.is_empty();
        let in_flight = self.flights.len();
        let writes_max = if is_full { FULL_WRITES_MAX } else { WRITES_MAX };
        let is_disk_busy = in_flight > 0 || self.sync.is_some();
        let should_grow = is_disk_busy && !is_large && !is_full;
        if in_flight >= writes_max || should_grow {
            return false;
        }
        // Under load, write only whole disk blocks. The next write then shares no block with this one, and can run
        // concurrently. A large batch made of several submissions counts as load, because more appends are likely to
        // follow.
        let is_under_load = in_flight > 0 || is_full || (self.filling.groups.len() > 1 && is_large);
        // The end of the last run within those blocks; later runs stay for the next batch. `None` writes everything.
        let whole_to = if is_under_load { self.filling.end_of_run(self.log.whole_blocks_to()) } else { None };
        if in_flight > 0 && whole_to.is_none() {
            return false;
        }
        let synced = self.syncs_at_once();
        let flight = self.log.start(whole_to, synced);
        let rest = whole_to.map_or_else(PendingBatch::new, |to| self.filling.split_off(to));
        let waiting = mem::replace(&mut self.filling, rest);
        let begun = self.begin(&waiting);
        let shard = self.shard.clone();
        let mut run: Running<WriteOutcome> = Box::pin(async move {
            let _pending = shard.on_disk.watch.begin();
            flight.run().await
        });
        // Poll once to submit the write now. `poll_running` does the rest.
        let outcome = future::poll_once(&mut run).await;
        self.flights.push_back(InFlightWrite { waiting, begun, synced, run, outcome });
        true
    }

    /// Whether the next write should include its sync. With slaves the two are separate steps, so that replication can
    /// overlap the sync.
    fn syncs_at_once(&self) -> bool {
        let slaves = self.shard.marks.slaves.load(Ordering::Relaxed) > 0;
        self.sync_flush
            && !slaves
            && self.filling.groups.iter().flat_map(|group| &group.runs).any(|run| run.wait_durable)
    }

    /// Records how long the batch's groups waited for their write, and returns the write's start time.
    fn begin(&self, waiting: &PendingBatch) -> Instant {
        let begun = Instant::now();
        waiting.groups.iter().for_each(|g| self.shard.stages.took(Stage::Wait, begun - g.times.taken));
        begun
    }

    /// Writes a batch with no other write or sync in flight. This is required when rolling to a new segment, and after a failed
    /// write.
    async fn write_alone(&mut self) {
        let mut waiting = mem::replace(&mut self.filling, PendingBatch::new());
        let begun = self.begin(&waiting);
        let watch = self.shard.on_disk.watch.clone();
        let _pending = watch.begin();
        match self.log.write(false).await {
            Ok(written) => self.written(waiting, written, (begun, Stage::Write)),
            Err(e) => waiting.fail(&self.shard, &e, |_| true),
        }
    }

    /// Handles a completed sync and the completed writes, in log order. Returns whether there were any.
    async fn settle(&mut self) -> bool {
        let mut settled = false;
        if let Some(done) = self.sync.as_mut().and_then(|sync| sync.done.take()) {
            self.sync = None;
            self.synced(done);
            settled = true;
        }
        while let Some(outcome) = self.flights.front_mut().and_then(|flight| flight.outcome.take()) {
            let mut flight = self.flights.pop_front().expect("checked above");
            match self.log.complete_write(outcome) {
                Ok(written) => {
                    let stage = if flight.synced { Stage::Sync } else { Stage::Write };
                    self.written(flight.waiting, written, (flight.begun, stage));
                }
                Err(e) => {
                    self.give_up(&e).await;
                    flight.waiting.fail(&self.shard, &e, |_| true);
                }
            }
            settled = true;
        }
        settled
    }

    /// After a failed write, waits for the later writes in flight, and fails their appends and those of the unsubmitted
    /// batch.
    async fn give_up(&mut self, e: &StoreError) {
        let behind = mem::take(&mut self.flights);
        let mut refused = vec![mem::replace(&mut self.filling, PendingBatch::new())];
        for flight in behind {
            if flight.outcome.is_none() {
                flight.run.await;
            }
            refused.push(flight.waiting);
        }
        self.log.give_up(e).await;
        for waiting in &mut refused {
            waiting.fail(&self.shard, e, |_| true);
        }
    }

    /// Handles a successful write: publishes the batch or, under `SYNC_FLUSH`, queues it for a sync unless it is
    /// durable.
    fn written(&mut self, waiting: PendingBatch, written: Written, (begun, stage): (Instant, Stage)) {
        let shard = &self.shard;
        shard.waited_for_disk(stage, begun);
        shard.writer().grown(shard, written.from, written.to);
        if !self.sync_flush {
            announce(shard, waiting, written);
            return;
        }
        let unsynced = Unsynced::begin(shard, waiting, written);
        // A durable batch must not overtake earlier batches that still wait for a sync.
        if written.durable && self.unsynced.is_empty() {
            marks::advance_durable(&shard.marks, written.to);
            unsynced.commit(shard, OpKind::AckedDurable);
        } else {
            self.unsynced.push_back(unsynced);
        }
    }

    fn start_sync(&mut self) {
        if self.sync.is_some() || self.unsynced.is_empty() {
            return;
        }
        let shard = self.shard.clone();
        let run = Box::pin(async move { sync(&shard).await });
        self.sync = Some(Sync { run, done: None });
    }

    /// Handles a completed sync: commits the batches that it covers. After an error, fails all unsynced batches,
    /// because their durability is unknown.
    fn synced(&mut self, done: Result<PhyOffset, StoreError>) {
        let shard = self.shard.clone();
        let durable = match done {
            Ok(durable) => durable,
            Err(e) => {
                for mut unsynced in mem::take(&mut self.unsynced) {
                    unsynced.waiting.fail(&shard, &e, |run| run.wait_durable);
                }
                return;
            }
        };
        while self.unsynced.front().is_some_and(|unsynced| unsynced.written.to <= durable) {
            let unsynced = self.unsynced.pop_front().expect("checked above");
            shard.waited_for_disk(Stage::Sync, unsynced.since);
            unsynced.commit(&shard, OpKind::AckedDurable);
        }
    }

    /// Waits until the oldest write or the sync completes, or the writer is woken by new appends or a stop request.
    async fn wait_for_event(&mut self, writer: &Writer) {
        let ready = writer.ready.wait();
        let mut ready = std::pin::pin!(ready);
        poll_fn(|cx| {
            let ended = self.poll_running(cx);
            if ready.as_mut().poll(cx).is_ready() || ended { Poll::Ready(()) } else { Poll::Pending }
        })
        .await
    }

    /// Polls the writes and the sync, and stores their results. Returns whether the oldest write or the sync has ended.
    fn poll_running(&mut self, cx: &mut Context<'_>) -> bool {
        for flight in self.flights.iter_mut().filter(|flight| flight.outcome.is_none()) {
            if let Poll::Ready(outcome) = flight.run.as_mut().poll(cx) {
                flight.outcome = Some(outcome);
            }
        }
        let mut ended = self.flights.front().is_some_and(|flight| flight.outcome.is_some());
        if let Some(sync) = self.sync.as_mut().filter(|sync| sync.done.is_none()) {
            if let Poll::Ready(done) = sync.run.as_mut().poll(cx) {
                sync.done = Some(done);
            }
            ended |= sync.done.is_some();
        }
        ended
    }
}
