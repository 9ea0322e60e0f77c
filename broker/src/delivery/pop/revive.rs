//! Consumes the revive topic, each queue on the shard that owns it. A checkpoint lists popped messages. It is "open"
//! until all of them are acknowledged or revived, and "settled" afterwards. Messages still unacknowledged when their
//! invisible time ends are revived: stored again in the group's retry topic.
//!
//! Acknowledgements can travel as timer messages. A checkpoint is therefore revived only once the timer service has
//! delivered everything due by the end of the invisible time, and those records have been read. A retry is stored
//! together with an acknowledgement of the original, so rereading the queue after a restart does not revive the message
//! again. After a crash the timer service redelivers some records; checkpoints that were settled shortly before the
//! restart are recognized by their keys.
//!
//! Each queue has a [`ReviveReader`], whose [`Table`] holds the open checkpoints by their offset in that queue. The
//! saved offset of the queue stays at the first open checkpoint, so a restart reads all open ones again.
pub(crate) mod acting;
mod copy;

use crate::delivery::append::void_pop;
use crate::delivery::carry::{batch_len, wait_until};
use crate::delivery::pop::{Pop, log, progress};
use crate::delivery::system_queue::{self, Step};
use crate::delivery::timer;
use copy::Revival;
use futures_util::future::join_all;
use hashbrown::HashSet;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;
use tracing::{error, info, warn};
use uringmq_broker_rules::copies::done::Item;
use uringmq_broker_rules::metadata::snapshot::Topic;
use uringmq_broker_rules::pop::record::{Entry, Key, Route, is_carried};
use uringmq_broker_rules::pop::revive::{Open, Position, Table};
use uringmq_broker_shard::Shard;
use uringmq_broker_shard::base::error::{BrokerError, stopping, tier_cause};
use uringmq_broker_shard::queue_info::bounds;
use uringmq_proto::names;
use uringmq_proto::queue_entry::Entry as QueueEntry;
use uringmq_proto::record::{self, Found};
use uringmq_proto::types::QueueKey;
use uringmq_runtime::{spawn_local, yield_to_io};
use uringmq_store::StoreError;

/// The pause between two passes over the revive queues.
const ROUND: Duration = Duration::from_millis(100);
/// How far back startup scans a revive queue for checkpoints that were already processed. The timer service may
/// redeliver them after a crash, and they must not be revived again.
const LOOK_BACK_MS: i64 = 30_000;
/// How long a checkpoint whose revival failed is postponed, so that it does not hold up the others.
const RETRY_MS: i64 = 1000;

/// Starts the revive tasks on every shard of a master, if it uses timers. They run until shutdown begins.
pub(crate) async fn start(pop: &Pop) {
    if !timer::is_in_use(&pop.shard) {
        return;
    }
    let spawn = |pop: &'static Pop| async move {
        spawn_local(copy::sweep_periodically(pop)).detach();
        spawn_local(run(pop)).detach();
    };
    pop.shards.run_on_all(spawn).await;
}

/// The reader of one revive queue.
struct ReviveReader {
    pop: &'static Pop,
    key: QueueKey,
    queue: i32,
    /// The queue offset of the next entry to read.
    next: u64,
    table: Table,
}

/// All queues of the revive topic, and of revive topics left from earlier cluster names.
pub(super) fn queues(shard: &Shard) -> Vec<(Arc<Topic>, u32)> {
    let topics = shard.topics.borrow();
    let revive = topics.by_name.values().filter(|topic| topic.name.starts_with(names::REVIVE_LOG_PREFIX));
    revive
        .flat_map(|topic| (0..topic.config.read_queue_nums.max(0) as u32).map(|queue| (topic.clone(), queue)))
        .collect()
}

pub(crate) fn queue_keys(shard: &Shard) -> Vec<QueueKey> {
    queues(shard).into_iter().map(|(topic, queue)| QueueKey { topic: topic.id, queue }).collect()
}

/// The number of revive queues that have a checkpoint with unacknowledged messages, or records that are not read yet.
pub(crate) async fn unsettled_queues(shard: &Rc<Shard>) -> u64 {
    let mut count = 0;
    for key in queue_keys(shard) {
        let asked = shard
            .run_on(shard.owner(key), move |owner| async move { progress::next(&owner, key) < bounds(&owner, key).1 });
        count += u64::from(asked.await != Some(false));
    }
    count
}

/// The queue that a checkpoint's messages were popped from. Returns `None` if they must not be revived, because the
/// topic or group was deleted or an operator skipped the group's backlog.
fn popped_queue(shard: &Shard, open: &Open) -> Option<QueueKey> {
    let c = &open.check_point;
    if shard.config.borrow().pop_revive_needs_group && shard.groups.borrow().get(&c.group).is_none() {
        return None;
    }
    if void_pop::is_void(shard, c, open.terms.popped_ms) {
        return None;
    }
    let topic = shard.topic(&c.topic)?;
    Some(QueueKey { topic: topic.id, queue: u32::try_from(c.queue_id).ok()? })
}

/// Identifies a checkpoint in the set of items that an acting slave has processed.
pub(crate) fn item_of(open: &Open) -> Item {
    Item::Pop(open.key.check_point_id())
}

async fn run(pop: &'static Pop) {
    let shard = &pop.shard;
    let mut readers: Vec<ReviveReader> = Vec::new();
    let mut unstarted = Vec::from_iter(queue_keys(shard).into_iter().filter(|key| shard.owner(*key) == shard.id));
    while !shard.stopping.is_closed() {
        for key in std::mem::take(&mut unstarted) {
            match ReviveReader::start(pop, key).await {
                Ok(reader) => readers.push(reader),
                Err(e) => {
                    log_failure(pop, Some(key.queue), &e.into());
                    unstarted.push(key);
                }
            }
        }
        // Taken before the round, so that an entry that arrives during the round ends the wait below.
        let seen = shard.dispatch.batches.at();
        match round(pop, &mut readers).await {
            Ok(()) if readers.iter().all(|reader| reader.table.is_idle()) => {
                shard.await_entries(seen, system_queue::IDLE_MAX).await;
            }
            Ok(()) => {}
            Err(e) => log_failure(pop, None, &e),
        }
        shard.sleep(ROUND).await;
    }
}

/// Logs a failure to revive messages, with rate limiting. `queue` is the revive queue that failed, if known.
fn log_failure(pop: &Pop, queue: Option<u32>, e: &BrokerError) {
    if let Some(times) = pop.failures.note(pop.shard.now_ms()) {
        error!(error = %e, queue, times, "failed to revive popped messages; retrying");
    }
}

/// Reads each revive queue to its end, and revives the checkpoints that are due.
async fn round(pop: &Pop, readers: &mut [ReviveReader]) -> Result<(), BrokerError> {
    let shard = &pop.shard;
    for reader in readers.iter_mut() {
        let outcome = async {
            reader.read().await?;
            reader.copy_expiring().await
        }
        .await;
        reader.commit_or_log(outcome);
    }
    let now_ms = shard.steady_ms();
    // A new reader keeps the keys of settled checkpoints until the timer service has caught up. Only the steps below
    // find that out, so they run even if nothing is due.
    let is_starting = readers.iter().any(|reader| reader.table.expects_repeats());
    if !is_starting && readers.iter().all(|reader| reader.table.due(now_ms).is_empty()) {
        return Ok(());
    }
    let Some(delivered_to) = await_delivered_acks(pop).await? else { return Ok(()) };
    // Read again, for those acknowledgements.
    for reader in readers {
        let outcome = reader.read().await;
        if outcome.is_ok() {
            reader.table.end_repeats();
            reader.revive(delivered_to.min(now_ms)).await;
        }
        reader.commit_or_log(outcome);
    }
    Ok(())
}

/// Returns a time such that every checkpoint due by then has all its acknowledgements in this shard's queues. Returns
/// `None` if the timer service has not caught up since the start, or if the queues do not catch up with the log.
async fn await_delivered_acks(pop: &Pop) -> Result<Option<i64>, BrokerError> {
    let shard = &pop.shard;
    let delivered = pop.timers.shards.run_on(0, |timers| async move { timer::delivered_to(timers).await }).await;
    let Some(delivered_to) = delivered.ok_or_else(stopping)?? else { return Ok(None) };
    // Wait until everything written so far is in this shard's queues. An acknowledgement that the timer service has
    // delivered may still await replication or dispatch, and missing it would revive an acknowledged message.
    let written = shard.marks.written.load(Ordering::Acquire);
    let is_dispatched = || {
        shard.take_quiet_hints();
        shard.dispatch.at().0 >= written
    };
    if !wait_until(shard, is_dispatched).await {
        return Ok(None);
    }
    Ok(Some(delivered_to))
}

impl ReviveReader {
    /// Creates a reader at the revive queue's saved offset. Also loads the keys of the checkpoints processed shortly
    /// before that offset, in order to ignore duplicates of them.
    async fn start(pop: &'static Pop, key: QueueKey) -> Result<Self, StoreError> {
        let (min, max) = pop.shard.queues.get(key).map_or((0, 0), |queue| (queue.cq.min().0, queue.cq.max().0));
        let next = progress::next(&pop.shard, key);
        let table = Table::default();
        let mut reader = ReviveReader { pop, key, queue: key.queue as i32, next, table };
        // A floor of `next` looks back at nothing.
        let floor = if next > min && reader.may_get_repeats().await? { min } else { next };
        let known = reader.look_back(floor).await?;
        if max > next || known > 0 {
            info!(queue = key.queue, from = next, to = max, known, "resuming revive queue");
        }
        Ok(reader)
    }

    /// Whether the timer service may deliver one of the processed records again. It does so only for a timer that it
    /// found waiting at the start. And a timer that was delivered before was due by the store time of the last
    /// processed record, give or take the difference between two masters' clocks and slots.
    async fn may_get_repeats(&self) -> Result<bool, StoreError> {
        let last = log::entries(&self.pop.shard, self.key, self.next - 1..self.next).await?;
        let mut to_ms = i64::MAX; // if that record is unreadable, any timer counts
        let visited = system_queue::visit_records(&self.pop.shard, &last, |index, record| {
            to_ms = self.pop.shard.steady_of(record.store_timestamp_ms, last[index].phy) + LOOK_BACK_MS;
        });
        visited.await?;
        let asked = self
            .pop
            .timers
            .shards
            .run_on(0, move |timers| async move { timer::may_repeat_before(timers, to_ms).await });
        asked.await.ok_or_else(stopping)
    }

    /// Collects the keys of the already processed checkpoints shortly before `self.next`, so that they are ignored if
    /// the timer service redelivers them. Reads back to the queue offset `floor` at most. Returns their number.
    async fn look_back(&mut self, floor: u64) -> Result<usize, StoreError> {
        // The scan ends at a record that is `LOOK_BACK_MS` older than the newest one.
        let mut limit_ms = None;
        let mut settled = HashSet::new();
        for step in log::backward(floor..self.next) {
            let mut oldest_ms = i64::MAX;
            let entries = log::entries(&self.pop.shard, self.key, step).await?;
            let visited = system_queue::visit_records(&self.pop.shard, &entries, |index, record| {
                let stored_ms = self.pop.shard.steady_of(record.store_timestamp_ms, entries[index].phy);
                oldest_ms = oldest_ms.min(stored_ms);
                limit_ms = limit_ms.max(Some(stored_ms - LOOK_BACK_MS));
                // Only checkpoints that came through the timer service can be redelivered. Any other checkpoint
                // reappears only when retention copies it, and that copy must not be ignored: it still has
                // unacknowledged messages.
                if Route::of(record) == Route::Timers
                    && let Some(Entry::CheckPoint(check_point)) = Entry::read(record.properties, record.body)
                {
                    settled.insert(Key::of_check_point(&check_point));
                }
            });
            visited.await?;
            if limit_ms.is_some_and(|limit| oldest_ms < limit) {
                break;
            }
        }
        let count = settled.len();
        self.table.expect_repeats(settled);
        Ok(count)
    }

    /// Reads the revive queue into the table, up to its current end.
    async fn read(&mut self) -> Result<(), StoreError> {
        let end = bounds(&self.pop.shard, self.key).1;
        loop {
            let entries = match system_queue::step(&self.pop.shard, self.key, self.next).await? {
                Step::Entries(entries) if entries.is_empty() => break,
                Step::Entries(entries) => entries,
                Step::Outside(corrected) => {
                    warn!(
                        queue = self.queue,
                        from = self.next,
                        corrected,
                        "revive queue offset was out of range; corrected"
                    );
                    self.next = corrected;
                    continue;
                }
            };
            let batch = &entries[..batch_len(entries.iter().map(|entry| entry.bytes))];
            // The revive topic also holds the messages that retention has carried. They mean nothing to the table, so
            // they are not read. `reads` has one item for each other entry.
            let wanted = Vec::from_iter(batch.iter().filter(|entry| !is_carried(entry)).copied());
            let mut reads = system_queue::logged_records_of(&self.pop.shard, &wanted).await.into_iter();
            for entry in batch {
                if !is_carried(entry)
                    && let Some(bytes) = reads.next()
                {
                    self.add_record(entry, bytes?.as_deref());
                }
                self.next += 1;
            }
            if self.next >= end {
                break;
            }
            yield_to_io().await;
        }
        let now_ms = self.pop.shard.steady_ms();
        self.table.forget_old_early_acks(now_ms);
        Ok(())
    }

    /// Adds the record at `self.next` to the table. `bytes` is `None` if it is unreadable.
    fn add_record(&mut self, entry: &QueueEntry, bytes: Option<&[u8]>) {
        let record = bytes.and_then(|bytes| match record::parse(bytes, false) {
            Ok(Found::Record(record)) => Some((Entry::read(record.properties, record.body)?, record)),
            _ => None,
        });
        match record {
            Some((Entry::CheckPoint(check_point), record)) => {
                let position = Position { queue_offset: self.next, log_offset: entry.phy.0, route: Route::of(&record) };
                let terms = log::terms_of(&self.pop.shard, &record, &check_point);
                self.table.open(position, check_point, terms);
            }
            Some((Entry::Ack(ack), _)) => self.table.ack(&ack, self.pop.shard.steady_ms()),
            None => warn!(queue = self.queue, offset = self.next, "skipped unreadable revive queue entry"),
        }
    }

    /// Copies the checkpoints that still have unacknowledged messages out of the segment that retention is about to
    /// delete, to the end of the revive queue. `carry_before` is the end of that segment, or 0 if there is none.
    async fn copy_expiring(&mut self) -> Result<(), StoreError> {
        loop {
            let mut expiring = self.table.stored_before(self.pop.carry_before.get());
            if expiring.is_empty() {
                return Ok(());
            }
            // A checkpoint is void if its topic or group was deleted, or its backlog skipped. It needs no copy.
            let void = expiring.extract_if(.., |(_, c, terms)| void_pop::is_void(&self.pop.shard, c, terms.popped_ms));
            for (offset, ..) in void {
                self.table.close(offset);
            }
            let copies = Vec::from_iter(
                expiring.iter().map(|(offset, c, terms)| (*offset, log::gather_copy(self.pop, self.key, c, *terms))),
            );
            self.pop.shard.push_appends();
            for (from, copy) in copies {
                let stored = copy?.stored().await?;
                self.table.relocate(
                    from,
                    Position { queue_offset: stored.queue_offset.0, log_offset: stored.phy.0, route: Route::Direct },
                );
            }
        }
    }

    /// Commits the revive queue's offset, up to the first checkpoint that still has unacknowledged messages. A failure
    /// is only logged, so that the other queues go on.
    fn commit_or_log(&self, outcome: Result<(), StoreError>) {
        if let Err(e) = outcome {
            return log_failure(self.pop, Some(self.key.queue), &e.into());
        }
        let offset = self.table.first_open().unwrap_or(self.next);
        progress::commit(&self.pop.shard, self.key, offset);
    }

    /// Revives the checkpoints whose messages are visible again by `now_ms`.
    async fn revive(&mut self, now_ms: i64) {
        let shard = &self.pop.shard;
        let pop = self.pop;
        loop {
            let due = self.table.due(now_ms);
            if due.is_empty() || shard.stopping.is_closed() {
                return;
            }
            let mut revivals = Vec::new();
            for offset in due {
                match Revival::prepare(pop, self.table.at(offset).clone(), self.queue).await {
                    Ok(Some(revival)) => revivals.push(async move { (offset, revival.run(pop).await) }),
                    Ok(None) => self.table.close(offset),
                    Err(e) => self.postpone(offset, &e),
                }
            }
            for (offset, revived) in join_all(revivals).await {
                match revived {
                    Ok(()) => self.table.close(offset),
                    Err(e) => self.postpone(offset, &e),
                }
            }
            yield_to_io().await;
        }
    }

    /// Retries a failed revival later. A transient failure of the tier, such as a slow fetch, is not logged.
    fn postpone(&mut self, offset: u64, e: &BrokerError) {
        if !tier_cause(e).is_some_and(|cause| cause.is_transient()) {
            log_failure(self.pop, Some(self.key.queue), e);
        }
        self.table.postpone(offset, self.pop.shard.steady_ms() + RETRY_MS);
    }
}
