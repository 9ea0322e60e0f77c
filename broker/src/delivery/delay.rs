//! Delay levels. Delayed messages wait in the schedule topic, one queue per level, and are stored again under their
//! real topic when due. Runs on shard 0 of a master or an acting slave, with one task per level. Entries are fetched in
//! batches from the shards that own the queues. A master sends the copies to the writer like any other message; an
//! acting slave sends them to another master.
//!
//! No failure stops a level: an entry that cannot be turned into a message is skipped and counted, and a copy that
//! cannot be stored now is retried. A level's offset advances only past completed entries, so a restart redelivers at
//! most one batch.
//!
//! Once a level has been read to its end, nothing in it can be due until its delay has passed. An empty queue is
//! therefore polled rarely. Otherwise the task sleeps until the exact millisecond at which the first waiting message is
//! due.
pub(crate) mod carry;
pub(crate) mod due;
mod offsets;

use crate::control::Control;
use crate::control::table_file::{self, TableFile};
use crate::delivery::append::Copies;
use crate::delivery::append::{self, Edits, NewCopy, NotStored, Source, To, real_topic};
use crate::delivery::delivered::{self, Delivered, Delivery};
use crate::delivery::escape::Escape;
use crate::delivery::escape::{self, EscapeError, Form};
use crate::delivery::system_queue::{self, Step};
use crate::delivery::timer;
use crate::delivery::timer::Timers;
use futures_util::future::join_all;
use offsets::{LevelOffsets, Progress};
use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::rc::Rc;
use std::sync::atomic::Ordering;
use std::time::Duration;
use thiserror::Error;
use tracing::{error, info, warn};
use uringmq_broker_rules::placement::ShardId;
use uringmq_broker_rules::quiet::SharedLogLimiter;
use uringmq_broker_shard::Shard;
use uringmq_broker_shard::base::error::stopping;
use uringmq_broker_shard::periodic::Task;
use uringmq_broker_shard::sharded::Remote;
use uringmq_broker_shard::sharded::Sharded;
use uringmq_proto::body::offset::DelayOffsetTable;
use uringmq_proto::message::prop;
use uringmq_proto::queue_entry::Entry;
use uringmq_proto::store_files;
use uringmq_proto::types::QueueKey;
use uringmq_proto::{fastjson, names};
use uringmq_runtime::spawn_local;
use uringmq_store::StoreError;

/// The limits of one delivery batch of a level. The first message is always included, whatever its size.
const BATCH_ENTRIES: usize = 128;
const BATCH_BYTES: usize = 1 << 20;
/// How often the first pending message is checked against the clock, because a sleep does not count a suspension.
const CLOCK_CHECK_MS: i64 = 100;
/// An empty delay queue is polled at half the level's delay, clamped to this range.
const IDLE_MS: std::ops::RangeInclusive<i64> = 100..=1000;
/// How often a slave checks whether it has started acting as master.
const ACTING_CHECK_MS: i64 = 200;
/// Retention turns the delayed messages of an expiring segment into timer messages. To keep the order, their delay
/// level pauses until these are delivered, and rechecks at this interval.
const CARRIED_RECHECK_MS: i64 = 5;
/// The retry backoff. It doubles from the start of this range to its end.
const RETRY_MS: std::ops::RangeInclusive<u64> = 100..=10_000;

/// The delay assumed for a level that is no longer configured. It exceeds any real delay, so the level's messages are
/// delivered at the times in their queue entries.
const REMOVED_LEVEL_MS: u64 = i64::MAX as u64;
/// Caps the number of levels found on disk, so that a stray queue directory with a large number does not start a task
/// for every level below it.
const STORED_LEVELS_MAX: usize = 4096;

/// The delivery progress of all delay levels. Lives on shard 0.
pub(crate) struct Delay {
    pub(crate) shard: Rc<Shard>,
    pub(crate) shards: Sharded<Delay>,
    control: Remote<Control>,
    escape: &'static Escape,
    copies: &'static Copies,
    delivered: &'static Delivered,
    timers: &'static Timers,
    offsets: RefCell<LevelOffsets>,
    file: TableFile,
    /// Undeliverable entries skipped since startup.
    skipped: Cell<u64>,
    fired: Cell<u64>,
    /// The levels that are currently delivering a batch.
    delivering: RefCell<BTreeSet<usize>>,
    /// The level whose messages are being copied out of an expiring segment. That level starts no delivery meanwhile.
    carrying: Cell<Option<usize>>,
    /// The delay offsets replicated through the state log. At startup they replace those in `delayOffset.json`.
    logged: RefCell<Option<DelayOffsetTable>>,
    /// The end of the commit log at startup. Later messages were stored with the present delays.
    started_at: Cell<u64>,
}

impl Delay {
    pub(crate) fn new(
        shards: Sharded<Delay>,
        control: Remote<Control>,
        escape: &'static Escape,
        copies: &'static Copies,
        delivered: &'static Delivered,
        timers: &'static Timers,
    ) -> Self {
        Delay {
            shard: shards.shard().clone(),
            shards,
            control,
            escape,
            copies,
            delivered,
            timers,
            offsets: Default::default(),
            file: Default::default(),
            skipped: Default::default(),
            fired: Default::default(),
            delivering: Default::default(),
            carrying: Default::default(),
            logged: Default::default(),
            started_at: Default::default(),
        }
    }

    /// Returns `(level, next offset)` for each level used so far.
    pub(crate) fn progress(&self) -> Vec<(u32, u64)> {
        self.offsets.borrow().used()
    }

    /// The number of undeliverable entries skipped since startup.
    pub(crate) fn skipped(&self) -> u64 {
        self.skipped.get()
    }

    /// The number of messages delivered since startup.
    pub(crate) fn delivered(&self) -> u64 {
        self.fired.get()
    }

    /// Whether [`start`] has loaded the levels' offsets.
    pub(crate) fn is_loaded(&self) -> bool {
        self.level_count() > 0
    }

    pub(crate) fn level_count(&self) -> u32 {
        self.offsets.borrow().count() as u32
    }

    pub(crate) fn offset(&self, level: usize) -> u64 {
        self.offsets.borrow().offset(level)
    }

    fn advance(&self, level: usize, offset: u64, version_step: u64, now_ms: i64) {
        self.offsets.borrow_mut().advance(level, offset, version_step, now_ms);
        self.file.mark_changed();
    }

    /// On a slave, adopts the master's delay offsets. The next periodic save persists them.
    pub(crate) fn copy(&self, table: &DelayOffsetTable) {
        if self.offsets.borrow_mut().copy(table) {
            self.file.mark_changed();
        }
    }

    /// Adopts `(level, offset)` pairs from the state log. May be called before `start`.
    pub(crate) fn copy_levels(&self, levels: &[(u32, u64)]) {
        let table = self.offsets.borrow().table_of(levels);
        if self.is_loaded() { self.copy(&table) } else { *self.logged.borrow_mut() = Some(table) }
    }
}

/// The delay offsets as JSON, for `delayOffset.json` and the `GET_ALL_DELAY_OFFSET` response.
pub(crate) fn table_text(delay: &Delay) -> Vec<u8> {
    fastjson::to_vec_pretty(&delay.offsets.borrow().table())
}

const FILE: &str = store_files::DELAY_OFFSETS.name();

/// Writes `delayOffset.json` if an offset has changed since the last save, or if the file was changed externally. Does
/// nothing until [`start`] has read the file.
pub(crate) async fn save(delay: &Delay) -> Result<(), StoreError> {
    delay.shard.assert_shard_zero();
    if !delay.is_loaded() {
        return Ok(());
    }
    delay.file.save(&delay.control, FILE, async { Ok(table_text(delay)) }).await.map(drop)
}

/// Loads the delay offsets and starts one task per level, which runs until shutdown begins. Call on shard 0, after
/// every shard has loaded its queues. `handed_over` maps each level to the offset that acting slaves reached.
pub(crate) async fn start(delay: &'static Delay, handed_over: &BTreeMap<u32, u64>) -> Result<(), StoreError> {
    let shard = &delay.shard;
    shard.assert_shard_zero();
    let config = shard.config();
    let parse = |text: &[u8]| fastjson::from_slice::<DelayOffsetTable>(text);
    let mut stored = table_file::load(&shard.io, &config, FILE, parse).await?.unwrap_or_default();
    if let Some(logged) = delay.logged.take() {
        stored.offset_table = logged.offset_table;
        delay.file.mark_changed();
    }
    delay.file.note(shard, FILE).await;
    delay.started_at.set(shard.marks.written.load(Ordering::Acquire));
    let mut delays_ms = config.delay_levels.ms.clone();
    delays_ms.resize(delays_ms.len().max(last_stored_level(shard).await), REMOVED_LEVEL_MS);
    let mut levels = Vec::with_capacity(delays_ms.len());
    for level in 1..=delays_ms.len() {
        let (min, max) = bounds_of(shard, level).await?;
        let (number, own) = (level as i32, &stored.offset_table);
        let found = own.get(&number).copied().max(handed_over.get(&(level as u32)).map(|offset| *offset as i64));
        if found != own.get(&number).copied() {
            info!(level, own = own.get(&number), used = found, "using the delay offset reached by an acting slave");
            delay.file.mark_changed();
        }
        // On a slave, the offset is not raised to `min`: the master may still have undelivered entries from before the
        // start of the slave's queue. The offset is capped at `max`, because it would otherwise skip the entries that
        // are appended after a log truncation.
        let offset = if shard.is_slave() {
            found.and_then(|offset| u64::try_from(offset).ok()).unwrap_or(0).min(max)
        } else {
            clamp(found, min, max)
        };
        if let Some(found) = found
            && i64::try_from(offset) != Ok(found)
        {
            warn!(level, stored = found, used = offset, min, max, "delay offset was out of range; corrected");
            delay.file.mark_changed();
        }
        levels.push(Progress { offset, used: found.is_some() });
    }
    delay.offsets.replace(LevelOffsets::new(levels, stored.data_version));
    if config.broker_id != 0 && !escape::may_act(shard) {
        return Ok(());
    }
    for (level, delay_ms) in (1..).zip(&delays_ms) {
        spawn_local(run_level(delay, level, *delay_ms as i64)).detach();
    }
    Ok(())
}

/// The highest level that has a queue, which `messageDelayLevel` may no longer list.
async fn last_stored_level(shard: &Rc<Shard>) -> usize {
    let last = shard.run_on_all(|s| async move {
        let queues = s.queues.all();
        queues
            .iter()
            .filter(|queue| &*queue.topic.name == names::SCHEDULE_TOPIC)
            .map(|queue| queue.key.queue as usize + 1)
            .max()
    });
    last.await.into_iter().flatten().max().unwrap_or(0).min(STORED_LEVELS_MAX)
}

/// The offset to resume from: the saved offset clamped to the queue's bounds, or `min` if none was saved. An offset
/// beyond the end of the queue would stall the level.
fn clamp(stored: Option<i64>, min: u64, max: u64) -> u64 {
    match stored.map(u64::try_from) {
        Some(Ok(offset)) => offset.clamp(min, max),
        Some(Err(_)) | None => min,
    }
}

/// The owning shard and key of a level's queue. Level n uses queue n - 1 of the schedule topic.
fn queue_of(shard: &Shard, level: usize) -> Option<(ShardId, QueueKey)> {
    let key = QueueKey { topic: shard.topic(names::SCHEDULE_TOPIC)?.id, queue: level as u32 - 1 };
    Some((shard.owner(key), key))
}

/// The minimum and (exclusive) maximum offset of a level's queue.
pub(crate) async fn bounds_of(shard: &Rc<Shard>, level: usize) -> Result<(u64, u64), StoreError> {
    let Some((owner, key)) = queue_of(shard, level) else { return Ok((0, 0)) };
    shard
        .run_on(owner, move |s| async move { uringmq_broker_shard::queue_info::bounds(&s, key) })
        .await
        .ok_or_else(stopping)
}

/// The number of leading entries that are due and fit into one batch. Each `tags_code` must be a steady due time.
fn due_count<'e>(entries: impl IntoIterator<Item = &'e Entry>, now_ms: i64) -> usize {
    let mut bytes = 0;
    let mut fits = |entry: &&Entry| {
        let first = bytes == 0;
        bytes += entry.bytes as usize;
        first || bytes <= BATCH_BYTES
    };
    let due = entries.into_iter().take(BATCH_ENTRIES).take_while(|entry| entry.tags_code <= now_ms);
    due.take_while(|entry| fits(entry)).count()
}

/// A retryable failure to deliver a delayed message to its real topic.
#[derive(Debug, Error)]
enum DeliveryError {
    #[error("{0}")]
    Store(#[from] StoreError),
    #[error("{0}")]
    Escape(#[from] EscapeError),
}

/// The state of the task that delivers one delay level.
struct Level {
    delay: &'static Delay,
    number: usize,
    delay_ms: i64,
    failures: SharedLogLimiter,
    skips: SharedLogLimiter,
}

async fn run_level(delay: &'static Delay, number: usize, delay_ms: i64) {
    let level =
        Level { delay, number, delay_ms, failures: SharedLogLimiter::default(), skips: SharedLogLimiter::default() };
    let mut ahead: VecDeque<Entry> = VecDeque::new();
    let mut retry_ms = *RETRY_MS.start();
    let shard = &delay.shard;
    // `ahead_at` is the queue offset of the first entry in `ahead`. `follows_timers` is true if retention may have
    // turned earlier entries into timers, which must be delivered first.
    let mut ahead_at = delay.offset(number);
    let mut follows_timers = true;
    while !shard.stopping.is_closed() {
        // Retention or a slave's master has moved the level's offset, or the last batch was not completed.
        if ahead_at != delay.offset(number) {
            (ahead_at, follows_timers) = (delay.offset(number), true);
            ahead.clear();
        }
        if !escape::is_master_or_acting(delay.escape) {
            ahead.clear(); // the master may advance the level's offset meanwhile
            level.sleep(ACTING_CHECK_MS).await;
            continue;
        }
        if ahead.is_empty() {
            match level.read_entries().await {
                Ok(entries) => {
                    retry_ms = *RETRY_MS.start();
                    ahead.extend(entries);
                }
                Err(e) => {
                    level.failed(&e, "failed to read delay queue");
                    level.sleep(retry_ms as i64).await;
                    retry_ms = (retry_ms * 2).min(*RETRY_MS.end());
                    continue;
                }
            }
        }
        let now_ms = shard.steady_ms();
        match due_count(&ahead, now_ms) {
            0 => {
                level.sleep(level.wait_ms(ahead.front(), now_ms)).await;
                if ahead.is_empty()
                    && let Some((_, key)) = queue_of(shard, number)
                {
                    system_queue::await_entry(shard, key, delay.offset(number)).await;
                }
            }
            // The offset has moved during the read, so the next round reads again.
            _ if ahead_at != delay.offset(number) => {}
            _ if delay.carrying.get() == Some(number)
                || (follows_timers && timer::carry::may_be_overtaken(delay.timers, ahead[0].tags_code)) =>
            {
                level.sleep(CARRIED_RECHECK_MS).await;
            }
            due => {
                let batch: Vec<Entry> = ahead.drain(..due).collect();
                delay.delivering.borrow_mut().insert(number);
                if !level.deliver(&batch).await {
                    ahead.clear();
                }
                delay.delivering.borrow_mut().remove(&number);
                (ahead_at, follows_timers) = (ahead_at + due as u64, false);
            }
        }
    }
}

impl Level {
    async fn sleep(&self, ms: i64) {
        self.delay.shard.sleep(Duration::from_millis(ms.max(1) as u64)).await;
    }

    /// How long to sleep before the next check. `head` is the first pending entry, if any.
    fn wait_ms(&self, head: Option<&Entry>, now_ms: i64) -> i64 {
        match head {
            Some(entry) => entry.tags_code.saturating_sub(now_ms).clamp(1, CLOCK_CHECK_MS),
            None => (self.delay_ms / 2).clamp(*IDLE_MS.start(), *IDLE_MS.end()),
        }
    }

    fn failed(&self, e: &dyn std::error::Error, what: &'static str) {
        if let Some(times) = self.failures.note(self.delay.shard.now_ms()) {
            error!(level = self.number, error = %e, times, "{what}; retrying");
        }
    }

    fn skipped(&self, offset: u64, entry: &Entry, why: &'static str) {
        let delay = self.delay;
        delay.skipped.set(delay.skipped.get() + 1);
        if let Some(times) = self.skips.note(self.delay.shard.now_ms()) {
            warn!(level = self.number, offset, phy = %entry.phy, times, why, "skipped delayed message");
        }
    }

    /// Reads the level's next entries, with steady times. If the level's offset is outside its queue (after retention
    /// or truncation), a master corrects the offset. A slave leaves it and returns nothing, because a corrected offset
    /// would make its master skip messages that only the master has.
    async fn read_entries(&self) -> Result<Vec<Entry>, StoreError> {
        let Some((_, key)) = queue_of(&self.delay.shard, self.number) else { return Ok(Vec::new()) };
        let from = self.delay.offset(self.number);
        let step = system_queue::step(&self.delay.shard, key, from).await?;
        if let Step::Outside(corrected) = step
            && !self.delay.shard.is_slave()
            && from == self.delay.offset(self.number)
        {
            warn!(level = self.number, from, corrected, "delay offset was out of range; corrected");
            self.advance(corrected);
        }
        let mut entries = step.into_entries();
        due::make_steady(self.delay, self.number, &mut entries).await?;
        Ok(entries)
    }

    fn advance(&self, offset: u64) {
        let step = self.delay.shard.config.borrow().delay_offset_version_step;
        self.delay.advance(self.number, offset, step, self.delay.shard.now_ms());
    }

    /// Delivers a batch that starts at the level's offset, retrying failures, and advances the offset past the
    /// completed prefix. Returns false if shutdown begins, or the slave stops acting as master, before the batch is
    /// complete.
    async fn deliver(&self, batch: &[Entry]) -> bool {
        let first = self.delay.offset(self.number);
        let mut done: Vec<bool> = batch.iter().map(|entry| self.delay.delivered.was_finished(entry.phy)).collect();
        let mut retry_ms = *RETRY_MS.start();
        loop {
            let failed = if self.delay.shard.is_slave() {
                self.try_escape(batch, &mut done).await
            } else {
                self.try_deliver(first, batch, &mut done).await
            };
            let finished = done.iter().take_while(|done| **done).count() as u64;
            if first + finished > self.delay.offset(self.number) {
                self.advance(first + finished);
            }
            let Some(e) = failed else { return true };
            if self.delay.shard.stopping.is_closed() || !escape::is_master_or_acting(self.delay.escape) {
                return false;
            }
            self.failed(&e, "failed to store delayed messages");
            self.sleep(retry_ms as i64).await;
            retry_ms = (retry_ms * 2).min(*RETRY_MS.end());
        }
    }

    /// Makes one attempt at the entries not yet marked in `done`: reads their records, submits the copies to the writer
    /// in order, and waits for the results. Returns the first error, if any.
    async fn try_deliver(&self, first: u64, batch: &[Entry], done: &mut [bool]) -> Option<DeliveryError> {
        let pending: Vec<usize> = (0..batch.len()).filter(|index| !done[*index]).collect();
        let reads =
            system_queue::records_of(&self.delay.shard, &Vec::from_iter(pending.iter().map(|index| batch[*index])))
                .await;
        let _delivery = Delivery::begin(self.delay.delivered);
        let mut failed = None;
        let mut due = Vec::with_capacity(pending.len());
        for (index, read) in pending.into_iter().zip(reads) {
            match read {
                Ok(stored) => due.push((index, stored.unwrap_or_default())),
                Err(e) => failed = failed.or(Some(e)),
            }
        }
        let encoder = append::encoder(&self.delay.shard, due.iter().map(|(_, stored)| stored.as_slice()), false);
        let copies =
            match append::store_batch(&self.delay.shards, encoder, due, |delay, (_, stored)| due_copy(delay, stored))
                .await
            {
                Ok(copies) => copies,
                Err(e) => return Some(e.into()),
            };
        for ((index, _), copy) in copies {
            match copy {
                Ok(copy) if copy.waits_again => {}
                Ok(_) => self.delay.fired.update(|count| count + 1),
                Err(NotStored::Obsolete(why)) => self.skipped(first + index as u64, &batch[index], why),
                Err(NotStored::Later(e)) => {
                    failed = failed.or(Some(e));
                    continue;
                }
            }
            delivered::record_finished(self.delay.delivered, batch[index].phy);
            done[index] = true;
        }
        failed.map(DeliveryError::Store)
    }

    /// On an acting slave, makes one attempt to send the entries not yet marked in `done` to another master,
    /// [`escape::AT_ONCE`] at a time. Returns the first error, if any.
    async fn try_escape(&self, batch: &[Entry], done: &mut [bool]) -> Option<DeliveryError> {
        let pending: Vec<usize> = (0..batch.len()).filter(|index| !done[*index]).collect();
        let mut failed = None;
        for chunk in pending.chunks(escape::AT_ONCE) {
            let sent = join_all(chunk.iter().map(|index| self.escape(batch[*index]))).await;
            for (index, sent) in chunk.iter().zip(sent) {
                match sent {
                    Ok(()) => {
                        self.delay.fired.set(self.delay.fired.get() + 1);
                        done[*index] = true;
                    }
                    Err(e) => failed = failed.or(Some(e)),
                }
            }
        }
        failed
    }

    /// Sends one delayed message to another master. A missing record or topic is an error and is not skipped: the
    /// slave's own master resumes at the slave's offset, and may have what is missing here.
    async fn escape(&self, entry: Entry) -> Result<(), DeliveryError> {
        let bytes = escape::read(&self.delay.shard, &entry).await?;
        let record = escape::parsed(&bytes)?;
        if append::is_held(&self.delay.shard, &record) {
            return Err(EscapeError::Odd("its topic was deleted, and can be brought back").into());
        }
        if append::is_orphan(&self.delay.shard, &record) {
            return Ok(());
        }
        let topic = real_topic(&record, names::SCHEDULE_TOPIC).map_err(EscapeError::Odd)?;
        Ok(escape::send(self.delay.escape, &record, topic, Form::Due).await?)
    }
}

/// The copy of a due message, normally for its real topic. While that topic's deletion can still be undone, the message
/// is *held* and waits again: as a timer, or at the last delay level if this broker has no timers.
fn due_copy<'a>(delay: &'a Delay, stored: &'a [u8]) -> Result<NewCopy<'a>, NotStored> {
    let shard = &delay.shard;
    let record = append::parse(stored)?;
    let source = Source::Waiting(record, names::SCHEDULE_TOPIC);
    let mut edits = Edits::removing(&[]);
    let copy = match append::held_until(shard, &record) {
        None => NewCopy::new(delay.copies, source, To::Real, edits)?,
        Some(until_ms) if timer::is_in_use(shard) => {
            timer::carry::delayed_as_timer(delay.timers, record, until_ms, shard.config().timer_precision_ms)?
        }
        Some(_) => {
            let last_level = set_level(&mut edits, i32::MAX, shard.appends.delay_levels_ms().len());
            NewCopy::new(delay.copies, source, To::Wait(names::SCHEDULE_TOPIC, last_level), edits)?
        }
    };
    Ok(copy.linked(delivered::link_to(shard, &record)))
}

/// Delays a copy by `level`, clamped to `1..=top`. Returns its queue id in the schedule topic.
pub(crate) fn set_level(edits: &mut Edits, level: i32, top: usize) -> u32 {
    let level = level.clamp(1, top.max(1) as i32);
    edits.remove(&[prop::TIMER_DELAY_SEC, prop::TIMER_DELAY_MS, prop::TIMER_DELIVER_MS]);
    edits.set(prop::DELAY, &level.to_string());
    level as u32 - 1
}

/// Logs how many delayed messages were delivered and skipped. Called once at shutdown.
pub(crate) fn log_totals(delay: &Delay) {
    if delay.delivered() + delay.skipped() > 0 {
        info!(delivered = delay.delivered(), skipped = delay.skipped(), "delayed message totals since startup");
    }
}

/// Saves the delay offsets periodically until shutdown.
pub(crate) async fn save_periodically(delay: &Delay) {
    let period = Duration::from_millis(delay.shard.config().flush_delay_offset_ms.max(1));
    delay.shard.every(Task::Save(FILE), || period, async || save(delay).await).await;
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::delivery::append::destination;
    use std::sync::Arc;
    use uringmq_broker_rules::metadata::snapshot::Topic;
    use uringmq_broker_rules::testing;
    use uringmq_proto::body::topic::TopicConfig;
    use uringmq_proto::message;
    use uringmq_proto::record::{self, Found};
    use uringmq_proto::types::{PhyOffset, TopicId};

    fn entry(bytes: u32, tags_code: i64) -> Entry {
        Entry::new(PhyOffset(0), bytes, tags_code)
    }

    /// A saved offset outside its queue must not stall the level.
    #[test]
    fn saved_offsets_are_clamped_to_the_queue() {
        for (stored, want) in [
            (None, 3),
            (Some(-5), 3),
            (Some(i64::MIN), 3),
            (Some(0), 3),
            (Some(3), 3),
            (Some(7), 7),
            (Some(10), 10),
            (Some(999_999), 10),
            (Some(i64::MAX), 10),
        ] {
            assert_eq!(clamp(stored, 3, 10), want, "{stored:?}");
        }
        assert_eq!(clamp(Some(5), 0, 0), 0, "an empty queue");
    }

    #[test]
    fn a_batch_ends_at_an_entry_not_yet_due_or_at_its_limits() {
        let small = vec![entry(100, 5); 1000];
        assert_eq!(due_count(&small, 10), BATCH_ENTRIES);
        assert_eq!(due_count(&[entry(100, 5), entry(100, 10), entry(100, 11), entry(100, 5)], 10), 2);
        let large = [entry(4 << 20, 5), entry(1, 5)];
        assert_eq!(due_count(&large, 10), 1, "the first entry is included whatever its size");
        let halves = [entry(BATCH_BYTES as u32 / 2, 5); 3];
        assert_eq!(due_count(&halves, 10), 2);
        assert_eq!(due_count(&[], 10), 0);
    }

    fn topic(reads: i32, writes: i32) -> Arc<Topic> {
        let config = TopicConfig { read_queue_nums: reads, write_queue_nums: writes, ..TopicConfig::default() };
        Arc::new(Topic { id: TopicId(1), name: "T".into(), config })
    }

    fn real_queue(stored_under: &str, properties: &str) -> Result<u32, &'static str> {
        let bytes = testing::record(stored_under, properties);
        let Ok(Found::Record(record)) = record::parse(&bytes, true) else { panic!("just encoded") };
        destination(&record, names::SCHEDULE_TOPIC, |name| (name != "gone").then(|| topic(4, 4)))
            .map(|(_, queue)| queue)
    }

    /// A malformed record in the schedule topic must be recognized as undeliverable, so that it does not stall its
    /// level.
    #[test]
    fn records_without_a_valid_destination_are_undeliverable() {
        let text = |pairs: &[(&str, &str)]| {
            let mut text = String::new();
            for (name, value) in pairs {
                message::push_property(&mut text, name, value);
            }
            text
        };
        let schedule = names::SCHEDULE_TOPIC;
        assert_eq!(real_queue(schedule, &text(&[("DELAY", "1"), ("REAL_TOPIC", "T"), ("REAL_QID", "3")])), Ok(3));
        let forged = text(&[("REAL_TOPIC", "U"), ("REAL_TOPIC", "T"), ("REAL_QID", "x"), ("REAL_QID", "2")]);
        assert_eq!(real_queue(schedule, &forged), Ok(2), "the last values, the broker's, win");
        assert_eq!(real_queue(schedule, &text(&[("REAL_TOPIC", "T"), ("REAL_QID", "9")])), Ok(1), "the topic shrank");
        for bad in [
            text(&[]),
            text(&[("REAL_TOPIC", "T")]),
            text(&[("REAL_QID", "0")]),
            text(&[("REAL_TOPIC", "T"), ("REAL_QID", "abc")]),
            text(&[("REAL_TOPIC", "T"), ("REAL_QID", "-1")]),
            text(&[("REAL_TOPIC", "T"), ("REAL_QID", "2147483648")]),
            text(&[("REAL_TOPIC", "gone"), ("REAL_QID", "0")]),
            text(&[("REAL_TOPIC", names::TRANS_HALF_TOPIC), ("REAL_QID", "0")]),
            text(&[("REAL_TOPIC", schedule), ("REAL_QID", "0")]),
        ] {
            assert!(real_queue(schedule, &bad).is_err(), "{bad:?}");
        }
        assert!(real_queue("T", &text(&[("REAL_TOPIC", "T"), ("REAL_QID", "0")])).is_err());
    }

    #[test]
    fn a_level_is_clamped_and_replaces_other_delays() {
        let mut edits = Edits::removing(&[]);
        assert_eq!(set_level(&mut edits, 99, 18), 17);
        let before = "TAGS\u{1}a\u{2}DELAY\u{1}99\u{2}TIMER_DELAY_SEC\u{1}5\u{2}";
        assert_eq!(edits.apply(before), "TAGS\u{1}a\u{2}DELAY\u{1}18\u{2}");
        assert_eq!(set_level(&mut Edits::removing(&[]), 3, 18), 2);
    }
}
