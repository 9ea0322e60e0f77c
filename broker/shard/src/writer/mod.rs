//! The writer role: it takes records from its inbox, batches them, writes them and acknowledges them. There is one
//! writer, and it owns the tail of the commit log. Its loop is in [`pipeline`], and for `asyncFlushAck=MEMORY` in
//! [`memory`].
//!
//! A *run*, or append, is the records of one send. A *group* is the runs that one shard has submitted together, with
//! one buffer for their bytes. The writer *places* each run: it gives the records their offsets, and copies them into
//! the log's write buffer. A *batch* is the placed runs of one write. When that has completed, the writer announces the
//! batch to the shards, and acknowledges each run by its *token*, the number under which its shard waits for it.
//!
//! This file has what the loops share: [`Writer`], the state that other tasks can reach; `PendingBatch`, whose methods
//! `place`, `committed` and `acknowledge` take a batch through those steps; and the syncs of the log. A master starts
//! in [`run`] or [`memory::run`], and a slave in [`refuse_appends`].
mod chains;
pub mod checkpoint;
mod commit;
pub mod compaction;
pub mod copy;
pub mod dedup;
pub mod held;
mod hints;
mod inbox;
pub mod kept_list;
mod marks;
pub mod memory;
pub mod next_offsets;
mod pipeline;
pub mod removal;
pub mod replicated;
pub mod unconfirmed;
pub mod upkeep;

use crate::Shard;
use crate::appends::{AppendGroup, NotAppended, Receipt, Run};
use crate::committed::{Committed, Entry, Span};
use crate::{Keeper, Log};
use chains::Chains;
use copy::Copier;
use dedup::Dedup;
use held::{Acks, HeldAcks};
use pipeline::Pipeline;
use smallvec::SmallVec;
use std::cell::{Cell, OnceCell};
use std::path::Path;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};
use tracing::error;
use unconfirmed::Unconfirmed;
use uringmq_base::wake::{Event, Progress};
use uringmq_broker_rules::placement::ShardId;
use uringmq_proto::message::{self, prop};
use uringmq_proto::names;
use uringmq_proto::record;
use uringmq_proto::types::{PhyOffset, QueueKey, QueueOffset};
use uringmq_runtime::timeout;
use uringmq_store::StoreError;
use uringmq_store::io::glommio::{OpKind, OpLog};

/// The maximum number of segments by which the checkpoint may lag behind the log's end. The Apache broker's recovery
/// searches back only 10 segments and then starts there, which would leave gaps in the consume queues.
const UNCOVERED_SEGMENTS_MAX: u64 = 5;
/// The longest time that a batch waits for a lagging checkpoint.
const CHECKPOINT_WAIT: Duration = Duration::from_secs(1);

/// The task that prepares segments is woken each time the log grows by this many bytes.
const KEEPER_STEP_BYTES: u64 = 64 * 1024;

/// The writer's inbox, and the state that it shares with other tasks on the writer shard.
pub struct Writer {
    inbox: inbox::Inbox,
    /// Wakes the writer loop. Set it after each addition to `inbox` or change of `stopping`.
    ready: Event,
    next: next_offsets::NextOffsets,
    stopping: Cell<bool>,
    stopped: Event,
    /// The part of the log that tasks beside the writer loop use: it syncs, and prepares and removes segments.
    pub keeper: Keeper,
    /// Wakes the task that prepares the next segment and the space ahead of the log's tail.
    pub tail_moved: Event,
    /// Wakes the periodic sync once `flushBytesCommitLog` bytes are unsynced.
    sync_due: Event,
    /// Set after each attempt to write a checkpoint. `checkpoint_failed` holds the outcome.
    checkpoint_tried: Event,
    checkpoint_failed: Cell<bool>,
    /// Set by a `DELETE_EXPIRED_COMMITLOG` request. Takes effect at the next retention run.
    clean_now: Cell<bool>,
    /// Creating a segment failed for lack of disk space. `space_short` wakes retention to free some.
    no_space: Cell<bool>,
    pub space_short: Event,
    /// The disk is too full even for the records that consuming needs. Producers were stopped long before.
    is_reserve_spent: Cell<bool>,
    /// The trace of the log's I/O operations, if one is recorded. Acknowledgements are added to it.
    pub ops: Option<OpLog>,
    pub held: HeldAcks,
    /// Incremented by each [`Writer::release`], so that tasks can wait for replication to advance.
    releases: Progress,
    /// In controller mode, the batches that are hidden from consumers until the SyncStateSet has them.
    pub unconfirmed: Unconfirmed,
    /// On a slave, owns the commit log and appends the master's data to it.
    pub copier: Option<Copier>,
    chains: Chains,
    dedup: Dedup,
    hints: hints::Hints,
    removal: removal::Removal,
    /// The write-behind state. Set only when the shared-memory ring is in use.
    behind: OnceCell<memory::WriteBehind>,
}

impl Writer {
    pub fn new(keeper: Keeper, ops: Option<OpLog>, copier: Option<Copier>) -> Self {
        Writer {
            copier,
            chains: Chains::default(),
            dedup: Dedup::default(),
            hints: hints::Hints::default(),
            removal: removal::Removal::default(),
            behind: OnceCell::new(),
            held: HeldAcks::default(),
            releases: Progress::default(),
            unconfirmed: Unconfirmed::default(),
            inbox: inbox::Inbox::default(),
            ready: Event::default(),
            next: next_offsets::NextOffsets::default(),
            stopping: Cell::new(false),
            stopped: Event::default(),
            keeper,
            tail_moved: Event::default(),
            sync_due: Event::default(),
            checkpoint_tried: Event::default(),
            checkpoint_failed: Cell::new(false),
            clean_now: Cell::new(false),
            no_space: Cell::new(false),
            space_short: Event::default(),
            is_reserve_spent: Cell::new(false),
            ops,
        }
    }
    /// Queues a group of records that one shard submitted for writing. Returns the time since the submission.
    pub fn take(&self, mut group: Box<AppendGroup>) -> Duration {
        group.times.taken = Instant::now();
        let transit = group.times.taken - group.times.pushed;
        self.inbox.push(group);
        self.ready.set();
        transit
    }
    /// Queues a send that has already waited once, ahead of the others.
    fn take_first(&self, send: AppendGroup) {
        self.inbox.push_first(Box::new(send));
        self.ready.set();
    }
    /// Wakes the segment preparation and sync tasks as needed, after the log has grown from `from` to `to`.
    fn grown(&self, shard: &Shard, from: PhyOffset, to: PhyOffset) {
        if from.0 / KEEPER_STEP_BYTES != to.0 / KEEPER_STEP_BYTES {
            self.tail_moved.set();
            self.dedup.log_grew(to);
            if self.wants_sync(shard) {
                self.sync_due.set();
            }
        }
    }
    fn wants_sync(&self, shard: &Shard) -> bool {
        let unsynced = self.keeper.written().0.saturating_sub(self.keeper.durable().0);
        let flush_bytes = shard.config.borrow().flush_bytes;
        flush_bytes > 0 && unsynced >= flush_bytes
    }
    pub fn set_next(&self, next: Vec<(QueueKey, QueueOffset)>) {
        self.next.give(next);
    }
    /// Call when the replicated or confirmed offset advances. Makes the covered batches readable, then sends their held
    /// acknowledgements.
    pub fn release(&self, shard: &Shard) {
        self.unconfirmed.release(shard, unconfirmed::bound(shard));
        self.held.release(shard);
        self.releases.increment();
    }
    pub(crate) fn checkpoint_tried(&self, ok: bool) {
        self.checkpoint_failed.set(!ok);
        self.checkpoint_tried.set();
    }
    /// Waits until the log's files have everything that was acknowledged before the call.
    pub async fn drain_ring(&self, shard: &Shard) -> Result<(), StoreError> {
        match self.behind.get() {
            Some(behind) => behind.drain(shard).await,
            None => Ok(()),
        }
    }
    /// Asks the writer loop to drain its inbox and exit, and waits until it has.
    pub async fn stop(&self) {
        self.stopping.set(true);
        self.ready.set();
        self.stopped.wait().await;
    }

    fn begin_write_behind(&self, behind: memory::WriteBehind) -> &memory::WriteBehind {
        self.behind.get_or_init(|| behind)
    }

    pub fn request_cleaning(&self) {
        self.clean_now.set(true);
    }

    fn take_cleaning_request(&self) -> bool {
        self.clean_now.take()
    }

    fn record_no_space(&self) {
        self.no_space.set(true);
    }

    fn take_no_space(&self) -> bool {
        self.no_space.take()
    }

    /// Returns the former value.
    fn set_reserve_spent(&self, is_spent: bool) -> bool {
        self.is_reserve_spent.replace(is_spent)
    }
}

/// A run that has its commit log offset.
#[derive(Clone, Copy)]
struct PlacedRun {
    /// An index into `PendingBatch::groups`.
    group: u32,
    /// An index into that group's `runs`.
    run: u32,
    receipt: Receipt,
}

/// The appends of one write batch that await their results, in log order.
struct PendingBatch {
    groups: Vec<AppendGroup>,
    placed: Vec<PlacedRun>,
    /// The requesting shard, the token and the reason for each refused run that has no response yet.
    refused: Vec<(ShardId, u32, NotAppended)>,
}

impl PendingBatch {
    fn new() -> Self {
        PendingBatch { groups: Vec::new(), placed: Vec::new(), refused: Vec::new() }
    }

    /// The size of the log range that the accepted appends occupy.
    fn bytes(&self) -> usize {
        match (self.placed.first(), self.placed.last()) {
            (Some(first), Some(&last)) => (self.end_of(last) - first.receipt.phy.0) as usize,
            _ => 0,
        }
    }

    /// The log offset at which one append in `placed` ends.
    fn end_of(&self, PlacedRun { group, run, receipt }: PlacedRun) -> u64 {
        receipt.phy.0 + u64::from(self.groups[group as usize].runs[run as usize].bytes)
    }

    /// The end offset of the last append that ends at or before `to`.
    fn end_of_run(&self, to: PhyOffset) -> Option<PhyOffset> {
        let ends = self.placed.iter().rev().map(|&placed| self.end_of(placed));
        ends.into_iter().find(|end| *end <= to.0).map(PhyOffset)
    }

    /// Splits off the appends that start at or after the log offset `to`. Rejected appends stay in `self`.
    fn split_off(&mut self, to: PhyOffset) -> PendingBatch {
        let keep = self.placed.partition_point(|placed| placed.receipt.phy < to);
        let mut placed = self.placed.split_off(keep);
        let Some(&PlacedRun { group, run, .. }) = placed.first() else { return PendingBatch::new() };
        let split = self.groups[group as usize].split_off(run as usize);
        let mut groups = vec![split];
        groups.extend(self.groups.drain(group as usize + 1..));
        // Make the indexes relative to the new batch, whose first group is the rest of the one that was split.
        for moved in &mut placed {
            if moved.group == group {
                moved.run -= run;
            }
            moved.group -= group;
        }
        PendingBatch { groups, placed, refused: Vec::new() }
    }

    /// Places or refuses each run of `group`. `refused` is the reason if the broker takes no messages at present.
    fn place(&mut self, shard: &Shard, log: &mut Log, group: AppendGroup, refused: Option<NotAppended>) {
        assert!(!shard.is_slave(), "only the master adds to a slave's log");
        log.set_store_timestamp(shard.clock.store_ms());
        self.placed.reserve(group.runs.len());
        let index = self.groups.len() as u32;
        self.groups.push(group);
        let group = self.groups.last_mut().expect("just pushed");
        let from = group.from;
        let chains = &shard.writer().chains;
        for n in 0..group.runs.len() {
            // A run that may be a resend is diverted to a task, which acknowledges it or returns it to the inbox.
            let dedup = (group.runs[n].is_checked() && refused.is_none()).then(|| Dedup::of(shard));
            let was_diverted = dedup.is_some_and(|dedup| dedup.diverts(shard, group, n));
            if was_diverted {
                continue;
            }
            if group.runs[n].late.reserved > 0 {
                fill_in_offsets(log, group, n);
            }
            let run = &group.runs[n];
            let Run { at, bytes, first_record, record_count, late, .. } = *run;
            let records = &mut group.bytes[at as usize..(at + bytes) as usize];
            let lens = &group.lens[first_record as usize..(first_record + record_count) as usize];
            // How many queue offsets the run takes. An inner batch is one record with several messages.
            let count = match (run.numbered, late.messages) {
                (false, _) => 0,
                (true, 0) => record_count as u64,
                (true, messages) => messages as u64,
            };
            // The state log is exempt from the refusal of the whole group.
            let refusal = if refused.is_some() && is_state_log(shard, run.key) { None } else { refused };
            let outcome = match chains.check(from, run.link()).or(refusal) {
                Some(refusal) => Err(refusal),
                None => log.place_stamped((run.key, count), records, lens).map_err(|e| NotAppended::of(&e)),
            };
            match outcome {
                Ok(p) => {
                    for (key, at) in &group.lights[late.first_light as usize..][..late.light_count as usize] {
                        assert_eq!(log.take_offsets(*key, 1), at.0, "light queue offset differs from the record");
                    }
                    let receipt = Receipt {
                        phy: p.phy,
                        queue_offset: p.queue_offset,
                        store_timestamp_ms: p.store_timestamp_ms,
                        replicated: true,
                    };
                    self.placed.push(PlacedRun { group: index, run: n as u32, receipt });
                    if let Some(dedup) = dedup {
                        dedup.placed(shard, group, n, receipt);
                    }
                }
                Err(refusal) => {
                    chains.record_failure(from, run.link(), refusal);
                    self.refused.push((from, run.token, refusal));
                }
            }
        }
        match self.placed.last() {
            Some(&last) if last.group == index => shard.clock.stamped_to(self.end_of(last)),
            // Nothing of this group was placed. Drop it now, since there may be no write whose end would do so.
            _ => drop(self.groups.pop()),
        }
    }

    /// Collects results by requesting shard: all rejections, and the accepted appends that `which` selects. If `failed`
    /// is set, the selected appends get that error.
    fn acks(&mut self, shard: &Shard, failed: Option<NotAppended>, which: impl Fn(&Run) -> bool) -> Acks {
        let mut acks: Acks = vec![Vec::new(); shard.shards as usize];
        for &PlacedRun { group: g, run: r, receipt } in &self.placed {
            let group = &self.groups[g as usize];
            let run = &group.runs[r as usize];
            if which(run) {
                acks[group.from as usize].push((run.token, failed.map_or(Ok(receipt), Err)));
            }
        }
        for (from, token, refusal) in self.refused.drain(..) {
            acks[from as usize].push((token, Err(refusal)));
        }
        acks
    }

    /// Responds to the refused runs. The placed ones keep waiting.
    fn answer_refused(&mut self, shard: &Shard) {
        held::send(shard, self.acks(shard, None, |_| false));
    }

    /// Acknowledges the appends that `which` selects, as written or as durable according to `kind`. If `slaves` is set,
    /// holds the acknowledgements until replication reaches that offset. The I/O trace records them immediately in
    /// either case.
    fn acknowledge(&mut self, shard: &Shard, kind: OpKind, slaves: Option<PhyOffset>, which: impl Fn(&Run) -> bool) {
        if let Some(&last) = self.placed.last() {
            let mark = if matches!(kind, OpKind::AckedDurable) { &shard.marks.durable } else { &shard.marks.written };
            let end = self.end_of(last);
            let covered = mark.load(Ordering::Relaxed);
            assert!(end <= covered, "{kind:?} for records up to {end}, but the log covers only {covered}");
        }
        if let Some(ops) = shard.writer.as_ref().and_then(|w| w.ops.as_ref()) {
            let no_file: Rc<Path> = Path::new("").into();
            for &PlacedRun { group: g, run: r, receipt } in &self.placed {
                let run = &self.groups[g as usize].runs[r as usize];
                if which(run) {
                    ops.note(kind, &no_file, receipt.phy.0, run.bytes as u64);
                }
            }
        }
        let acks = self.acks(shard, None, which);
        match (slaves, shard.writer.as_ref()) {
            (Some(end), Some(writer)) if acks.iter().any(|for_shard| !for_shard.is_empty()) => {
                writer.held.hold(end.0, acks, Duration::from_millis(shard.config.borrow().slave_timeout_ms));
                writer.release(shard); // the slaves may have confirmed before the local sync finished
            }
            _ => held::send(shard, acks),
        }
    }

    /// Reports a disk error to the appends that `which` selects. These must be the ones not yet acknowledged.
    fn fail(&mut self, shard: &Shard, e: &StoreError, which: impl Fn(&Run) -> bool) {
        error!(error = %e, "commit log append failed; failing the unacknowledged messages");
        if matches!(e, StoreError::Poisoned { .. }) {
            shard.on_disk.watch.record_failure();
        }
        Dedup::of(shard).write_failed(shard);
        let refusal = NotAppended::of(e);
        for &PlacedRun { group, run, .. } in &self.placed {
            let group = &self.groups[group as usize];
            shard.writer().chains.record_failure(group.from, group.runs[run as usize].link(), refusal);
        }
        held::send(shard, self.acks(shard, Some(refusal), which));
    }

    /// Collects the written batch's queue entries and record buffers for the shards. The buffers are moved out of the
    /// groups, and the shards keep them as their cache of the log's tail.
    fn committed(&mut self, shard: &Shard, from: PhyOffset, to: PhyOffset) -> Committed {
        let record_count: usize = self.groups.iter().map(|g| g.records.len()).sum();
        let mut entries = Vec::with_capacity(record_count);
        let mut spans: SmallVec<Span, 4> = SmallVec::new();
        let mut hashes = Vec::with_capacity(self.groups.iter().map(|g| g.hashes.len()).sum());
        let mut buffers: Vec<Arc<Vec<u8>>> = Vec::with_capacity(self.groups.len());
        let mut hash_base = vec![0u32; self.groups.len()];
        for (i, g) in self.groups.iter_mut().enumerate() {
            hash_base[i] = hashes.len() as u32;
            hashes.extend_from_slice(&g.hashes);
            let mut bytes = std::mem::take(&mut g.bytes);
            if bytes.len() < bytes.capacity() / 4 * 3 {
                // Cache an exact-size copy, because unused capacity would take up the tail cache's budget. The
                // original buffer was just used and is likely in the CPU cache, so it is recycled for new appends.
                let exact = bytes.as_slice().to_vec();
                shard.appends.recycle(std::mem::replace(&mut bytes, exact));
            }
            buffers.push(Arc::new(bytes));
        }
        for &PlacedRun { group: g, run: r, receipt } in &self.placed {
            let group = &self.groups[g as usize];
            let run = &group.runs[r as usize];
            let count = run.late.messages.max(1);
            let mut phy = receipt.phy;
            for (n, meta) in group.records[run.first_record as usize..][..run.record_count as usize].iter().enumerate()
            {
                let tags_code = if meta.delayed { receipt.store_timestamp_ms + meta.tags_code } else { meta.tags_code };
                entries.push(Entry {
                    key: run.key,
                    queue_offset: receipt.queue_offset + if run.numbered { n as u64 } else { 0 },
                    phy,
                    bytes: meta.bytes,
                    tags_code,
                    store_timestamp_ms: receipt.store_timestamp_ms,
                    count,
                    numbered: run.numbered,
                    hash_from: hash_base[g as usize] + meta.hash_from,
                    hash_count: meta.hash_count,
                });
                phy = phy + meta.bytes as u64;
            }
            let first_light_entry = entries.len();
            for (key, at) in &group.lights[run.late.first_light as usize..][..run.late.light_count as usize] {
                let record = entries[first_light_entry - 1];
                entries.push(Entry { key: *key, queue_offset: *at, count: 1, hash_count: 0, ..record });
            }
            let buffer = &buffers[g as usize];
            let ends_at_run = |span: &Span| {
                let is_adjacent_in_log = span.phy + span.bytes as u64 == receipt.phy;
                is_adjacent_in_log && span.at + span.bytes == run.at && Arc::ptr_eq(buffer, &span.buffer)
            };
            match spans.last_mut() {
                Some(last) if ends_at_run(&*last) => last.bytes += run.bytes,
                _ => spans.push(Span { phy: receipt.phy, at: run.at, bytes: run.bytes, buffer: Arc::clone(buffer) }),
            }
        }
        Committed { since: Instant::now(), from, to, spans, entries, hashes }
    }
}

/// Adds the properties that only the writer knows to the group's `n`th append: an inner batch's base queue offset, and
/// the record's light queue offsets. The queues' next offsets advance only later, when the record is placed in the log.
fn fill_in_offsets(log: &Log, group: &mut AppendGroup, n: usize) {
    let run = &mut group.runs[n];
    let late = run.late;
    let mut text = String::with_capacity(late.reserved as usize);
    if late.messages > 0 {
        message::push_property(&mut text, prop::INNER_BASE, &log.next(run.key).0.to_string());
    }
    let lights = &mut group.lights[late.first_light as usize..][..late.light_count as usize];
    if !lights.is_empty() {
        for (key, at) in lights.iter_mut() {
            *at = log.next(*key);
        }
        let numbers: Vec<String> = lights.iter().map(|(_, at)| at.0.to_string()).collect();
        message::push_property(&mut text, prop::INNER_MULTI_QUEUE_OFFSET, &numbers.join(","));
    }
    let record = &mut group.bytes[run.at as usize..(run.at + run.bytes) as usize];
    run.bytes = record::finish(record, late.reserved as usize, &text) as u32;
    group.lens[run.first_record as usize] = run.bytes;
    group.records[run.first_record as usize].bytes = run.bytes;
}

/// Runs the writer loop until a stop is requested and the inbox is empty.
pub async fn run(shard: Rc<Shard>, log: Log, sync_flush: bool) {
    Pipeline::new(shard, log, sync_flush).run().await;
}

/// Whether `key` is a queue of the state log. Its records are stored even while messages are rejected, because the
/// changes that they describe have already been applied.
fn is_state_log(shard: &Shard, key: QueueKey) -> bool {
    shard.topics.borrow().by_id(key.topic).is_some_and(|topic| &*topic.name == names::STATE_LOG_TOPIC)
}

/// The reason why appends are currently rejected, if any.
fn refused_now(shard: &Shard) -> Option<NotAppended> {
    if shard.writer().is_reserve_spent.get() {
        return Some(NotAppended::DiskFull);
    }
    (shard.config.borrow().too_few(shard.marks.in_sync()) || !shard.holds_lease())
        .then_some(NotAppended::TooFewReplicas)
}

/// The writer loop of a slave. Rejects all local appends, because only the [`Copier`] may add to a slave's log. Runs
/// until stopped.
pub async fn refuse_appends(shard: Rc<Shard>) {
    let writer = shard.writer();
    while !writer.stopping.get() {
        let mut waiting = PendingBatch::new();
        let groups = writer.inbox.take_all();
        for group in groups {
            waiting.refused.extend(group.runs.iter().map(|run| (group.from, run.token, NotAppended::Slave)));
        }
        waiting.answer_refused(&shard);
        writer.ready.wait().await;
    }
    writer.copier.as_ref().expect("a slave has a copier").finish(&shard).await;
    writer.stopped.set();
}

/// Whether the checkpoint lags so far that the next batch must wait for it. This happens only with small segments.
fn checkpoint_lags(shard: &Shard) -> bool {
    let segment_bytes = shard.config.borrow().segment_bytes;
    let segments = |mark: &AtomicU64| mark.load(Ordering::Acquire) / segment_bytes;
    segments(&shard.marks.written) > segments(&shard.marks.checkpointed) + UNCOVERED_SEGMENTS_MAX
}

/// Waits for a lagging checkpoint to catch up, at most for `CHECKPOINT_WAIT`. A checkpoint that fails, or that a slow
/// shard holds back, must not stop writes.
async fn await_checkpoint(shard: &Shard, writer: &Writer) {
    if !checkpoint_lags(shard) {
        return;
    }
    let covered = async {
        while checkpoint_lags(shard) && !writer.checkpoint_failed.get() {
            writer.checkpoint_tried.wait().await;
        }
    };
    timeout(CHECKPOINT_WAIT, covered).await;
}

/// Announces a batch to all shards. A shard that misses the announcement reads the batch from the log.
fn notify_all(shard: &Shard, committed: Committed) {
    shard.writer().hints.notify_all(shard, committed);
}

/// Syncs everything that was acknowledged before the call. May be called on any shard.
pub async fn sync_log(shard: &Rc<Shard>) -> Result<(), StoreError> {
    let synced = shard.run_on(shard.writer_shard, |writer| async move { sync(&writer).await }).await;
    synced.ok_or_else(crate::base::error::stopping)?.map(drop)
}

/// Syncs the commit log, and returns its durable offset, which covers everything written before the call.
async fn sync(shard: &Rc<Shard>) -> Result<PhyOffset, StoreError> {
    shard.writer().drain_ring(shard).await?;
    sync_written(shard).await
}

/// Syncs the records that are in the log's files, without waiting for those in the ring.
async fn sync_written(shard: &Shard) -> Result<PhyOffset, StoreError> {
    let (keeper, watch) = (&shard.writer().keeper, &shard.on_disk.watch);
    // A sync with nothing to do returns at once. Counted as progress, it would hide a write that hangs.
    let _pending = (keeper.written() > keeper.durable()).then(|| watch.begin());
    let durable = keeper.sync().await.inspect_err(|error| {
        if matches!(error, StoreError::Poisoned { .. }) {
            watch.record_failure();
        }
    })?;
    marks::advance_durable(&shard.marks, durable);
    Ok(durable)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::appends::{RecordMeta, StageTimes, WriterProperties};
    use uringmq_proto::types::TopicId;

    fn key(queue: u32) -> QueueKey {
        QueueKey { topic: TopicId(1), queue }
    }

    /// Builds a group of `runs` appends, each with two 10-byte records and one light queue. Each record has one index
    /// key hash. Tokens, hashes and contents are numbered from `first`.
    fn group(first: u32, runs: u32) -> AppendGroup {
        let now = Instant::now();
        let records = 0..2 * runs;
        let meta = |n: u32| RecordMeta {
            bytes: 10,
            tags_code: (first + n).into(),
            delayed: false,
            hash_from: n,
            hash_count: 1,
        };
        let run = |n| Run {
            token: first + n,
            key: key(0),
            numbered: true,
            wait_durable: true,
            first_record: 2 * n,
            record_count: 2,
            at: 20 * n,
            bytes: 20,
            late: WriterProperties { first_light: n, light_count: 1, ..WriterProperties::default() },
        };
        AppendGroup {
            from: 0,
            bytes: records.clone().flat_map(|n| [(first + n) as u8; 10]).collect(),
            lens: vec![10; 2 * runs as usize],
            records: records.clone().map(meta).collect(),
            hashes: records.map(|n| first + n).collect(),
            lights: (0..runs).map(|n| (key(first + n), QueueOffset(0))).collect(),
            runs: (0..runs).map(run).collect(),
            times: StageTimes { begun: now, pushed: now, taken: now },
        }
    }

    /// A batch at log offset 1000 with two groups. The first has three appends, of which the second was rejected, and
    /// the other has one.
    fn waiting() -> PendingBatch {
        let receipt =
            |at| Receipt { phy: PhyOffset(at), queue_offset: QueueOffset(0), store_timestamp_ms: 0, replicated: true };
        let placed_at = |group, run, at| PlacedRun { group, run, receipt: receipt(at) };
        let placed = vec![placed_at(0, 0, 1000), placed_at(0, 2, 1020), placed_at(1, 0, 1040)];
        PendingBatch { groups: vec![group(0, 3), group(100, 1)], placed, refused: Vec::new() }
    }

    #[test]
    fn end_of_run_finds_the_last_complete_append_before_an_offset() {
        let waiting = waiting();
        assert_eq!(waiting.bytes(), 60);
        let ends = [1019, 1020, 1059, 1060, 2000].map(|to| waiting.end_of_run(PhyOffset(to)).map(|end| end.0));
        assert_eq!(ends, [None, Some(1020), Some(1040), Some(1060), Some(1060)]);
        assert_eq!((PendingBatch::new().bytes(), PendingBatch::new().end_of_run(PhyOffset(9))), (0, None));
    }

    #[test]
    fn split_off_moves_later_appends_with_their_records_hashes_and_light_queues() {
        let mut kept = waiting();
        let rest = kept.split_off(PhyOffset(1020));
        let tokens = |waiting: &PendingBatch| -> Vec<(u32, u64)> {
            let token = |&PlacedRun { group: g, run: r, receipt }: &PlacedRun| {
                (waiting.groups[g as usize].runs[r as usize].token, receipt.phy.0)
            };
            waiting.placed.iter().map(token).collect()
        };
        assert_eq!((tokens(&kept), tokens(&rest)), (vec![(0, 1000)], vec![(2, 1020), (100, 1040)]));
        let (split, other) = (&rest.groups[0], &rest.groups[1]);
        assert_eq!((kept.groups.len(), rest.groups.len(), other.hashes.as_slice()), (1, 2, &[100, 101][..]));
        assert_eq!(kept.groups[0].bytes, [[0; 10], [1; 10], [2; 10], [3; 10]].concat());
        let Run { at, bytes, first_record, late, .. } = split.runs[0];
        assert_eq!((at, bytes, first_record, late.first_light), (0, 20, 0, 0));
        assert_eq!((&split.bytes[..], &split.lens[..]), (&[[4; 10], [5; 10]].concat()[..], &[10, 10][..]));
        assert_eq!((&split.hashes[..], split.lights[0].0), (&[4, 5][..], key(2)));
        let metas: Vec<(u32, i64)> = split.records.iter().map(|meta| (meta.hash_from, meta.tags_code)).collect();
        assert_eq!(metas, [(0, 4), (1, 5)]);
        // Splitting at the end of the batch moves nothing.
        assert!(kept.split_off(PhyOffset(1020)).groups.is_empty() && tokens(&kept).len() == 1);
    }
}
