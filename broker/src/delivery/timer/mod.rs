//! Timer messages, which wait in the timer topic until an arbitrary delivery time and are then stored again under their
//! real topic. Runs on shard 0 of a master as four tasks: [`follow`] enqueues messages from the queue into the timer
//! log and wheel, [`load`] reads the slots that are nearly due, [`fire`] delivers due messages, and a fourth task saves
//! progress.
//!
//! The wheel only selects a slot of `timerPrecisionMs`. Within the slot, each message is delivered at the requested
//! millisecond and never earlier. Long waits cost memory per wheel slot rather than per message: a record is not loaded
//! until about one second before its slot, or earlier for a large slot.
//!
//! The wheel and all progress are in steady time. [`times`] converts the wall times of a record.
//!
//! - The *timer log* has one *unit* for each timer, which points to its record and to the previous unit of its slot.
//!   The *wheel* points to each slot's newest unit. `timercheck` holds the progress, and a [`Seal`] of the other two.
//! - A timer beyond the roll window *rolls*: it is put into an earlier slot, and then stored in the timer topic again.
//! - A *recall* is a record in the timer topic that cancels a timer of the same slot.
//!
//! A crash loses no message. A message is on the synced wheel before the queue's progress is saved, and the read time
//! is saved only once all copies up to it are durable. A restart redelivers at most the messages delivered since that
//! save.
//!
//! Differences from Apache's broker:
//!
//! - A relative delay that overflows is rejected. Apache treats it as a past time and delivers immediately.
//! - An undeliverable message is skipped and counted, so it does not block others. One that cannot be read or stored
//!   now is retried until it can be.
//! - A message that rolls over carries its exact delivery time in `TIMER_DELIVER_MS`.
pub(crate) mod acting;
pub(super) mod carried;
pub(crate) mod carry;
mod counts;
pub(crate) mod damage;
mod dates;
mod fire;
mod follow;
mod load;
pub(crate) mod near;
pub(crate) mod pending;
pub(crate) mod progress;
pub(crate) mod put;
pub(crate) mod recalls;
mod recount;
mod stops;
mod times;
pub(crate) mod unsettled;

use crate::control::Control;
use crate::control::table_file;
use crate::control::table_file::TableFile;
use crate::delivery::append::Copies;
use crate::delivery::carry::wait_until;
use crate::delivery::delivered::Delivered;
use crate::delivery::escape::Escape;
use crate::delivery::system_queue;
pub(crate) use carried::source_of as carried_from;
use counts::Counts;
pub(crate) use counts::reported_counts;
use futures_lite::future;
use near::{NEAR_MAX, Near};
use std::cell::{Cell, OnceCell, RefCell};
use std::collections::HashSet;
use std::path::PathBuf;
use std::rc::Rc;
use std::time::Duration;
use tracing::{error, info, warn};
use uringmq_base::wake::Event;
use uringmq_broker_rules::config::BrokerConfig;
use uringmq_broker_rules::placement::ShardId;
use uringmq_broker_rules::quiet::SharedLogLimiter;
use uringmq_broker_shard::Io;
use uringmq_broker_shard::Shard;
use uringmq_broker_shard::base::error::stopping;
use uringmq_broker_shard::periodic::Task;
use uringmq_broker_shard::queue_info::bounds;
use uringmq_broker_shard::sharded::Remote;
use uringmq_broker_shard::sharded::Sharded;
use uringmq_proto::body::timer::TimerMetrics;
use uringmq_proto::record::{self, Found};
use uringmq_proto::store_files;
use uringmq_proto::types::{PhyOffset, QueueKey};
use uringmq_proto::{fastjson, names};
use uringmq_runtime::spawn_local;
use uringmq_store::recovery::open::Opened;
use uringmq_store::state::json_table;
use uringmq_store::timer::seal::Seal;
use uringmq_store::timer::timer_check::{self, TimerCheck};
use uringmq_store::timer::timer_log::{Unit, Window};
use uringmq_store::timer::{TimerFiles, TimerStore, floor_ms};
use uringmq_store::{StoreError, timer as files};

const CHECK_FILE: &str = store_files::TIMER_CHECK.name();
const METRICS_FILE: &str = store_files::TIMER_METRICS.name();
/// Progress is saved at least this often, even if nothing has changed.
const SAVE_MS_MAX: i64 = 10_000;
/// The pause before a failed operation is retried.
const RETRY_MS: i64 = 200;

/// The state of the timer service. Lives on shard 0.
pub(crate) struct Timers {
    pub(crate) shard: Rc<Shard>,
    pub(crate) shards: Sharded<Timers>,
    control: Remote<Control>,
    escape: &'static Escape,
    copies: &'static Copies,
    delivered: &'static Delivered,
    /// The timer log and wheel. Set when the service starts, which happens only on a master.
    store: OnceCell<TimerStore<Io>>,
    near: RefCell<Near>,
    counts: Counts,
    /// Whether the startup recount of pending timers has finished.
    recounted: Cell<bool>,
    carried: carried::Carried,
    recalls: recalls::Recalls,
    stops: stops::Stops,
    sampler: progress::Sampler,
    unsettled: unsettled::Tracker,
    /// The timer queue's end offset at startup; `None` once enqueuing has reached it. Nothing is delivered until then,
    /// because a later record may recall or replace an earlier one.
    replay_to: Cell<Option<u64>>,
    /// The earliest slot from which a timer from before this start can be delivered. Set together with the end of
    /// `replay_to`; `i64::MAX` if no such timer waits.
    resumed_from_ms: Cell<Option<i64>>,
    /// The range of due times, in ms, of the batch that is being delivered.
    firing: Cell<Option<(i64, i64)>>,
    /// The timer queue offset of the next message to put on the wheel.
    queue_offset: Cell<u64>,
    /// The wheel's read time: all slots before it are finished, meaning that none of their messages is still pending.
    read_ms: Cell<i64>,
    /// The earliest slot of the timers being written to the timer log. They are not on the wheel yet, so `read_ms` must
    /// not pass this slot.
    writing_from_ms: Cell<Option<i64>>,
    /// The records stored so far by delivering or rolling timers all start before this commit log offset.
    copied_to: Cell<u64>,
    /// A snapshot of `(read_ms, copied_to)`. This `read_ms` is saved to `timercheck` only once the commit log is
    /// durable up to this `copied_to`, so that a crash cannot lose a delivery that was saved as done.
    candidate: Cell<Option<(i64, u64)>>,
    saved: Cell<TimerCheck>,
    saved_at_ms: Cell<i64>,
    /// The value of [`Timers::work`] at the last save.
    saved_work: Cell<u64>,
    metrics_at_ms: Cell<i64>,
    metrics_file: TableFile,
    saving: uringmq_store::io::turn::AsyncLock,
    /// The number of timer log units read during startup, before the broker was ready.
    pub walked: Cell<u64>,
    /// The commit log offsets of timers that were enqueued before this start, but beyond the saved progress. They must
    /// not be enqueued again.
    known: RefCell<HashSet<PhyOffset>>,
    /// Wakes the enqueuing task when the timer queue grows.
    arrived: Event,
    /// Wakes the delivery task when a message may be due sooner than the task expects.
    due: Event,
    /// Wakes the loading task when a slot may need loading.
    slot: Event,
    /// The wheel's read time, sampled when every stored timer was on the wheel. Once the wheel has been read past this
    /// time, all earlier timers are known to be delivered, and the sample moves to `delivered_to`.
    caught_up: Cell<Option<i64>>,
    delivered_to: Cell<Option<i64>>,
    /// `(time in ms, enqueued, delivered)` at the start of the current sampling period of [`Timers::rates`].
    sampled: Cell<(i64, u64, u64)>,
    rates: Cell<(f64, f64)>,
    pub enqueued: Cell<u64>,
    pub fired: Cell<u64>,
    pub cancelled: Cell<u64>,
    pub rolled: Cell<u64>,
    /// The number of undeliverable records that were skipped.
    pub skipped: Cell<u64>,
    failures: SharedLogLimiter,
    skips: SharedLogLimiter,
    /// On a slave, whether `saved` holds progress received from the master.
    copied: Cell<bool>,
    /// Whether the progress received from the master has yet to be written to `timercheck`.
    has_unsaved_copy: Cell<bool>,
    /// On a promoted slave, the former master's progress: it had enqueued all messages before this queue offset, and
    /// finished all slots before this time (ms).
    inherited: Cell<(i64, i64)>,
}

impl Timers {
    pub(crate) fn new(
        shards: Sharded<Timers>,
        control: Remote<Control>,
        escape: &'static Escape,
        copies: &'static Copies,
        delivered: &'static Delivered,
    ) -> Self {
        Timers {
            shard: shards.shard().clone(),
            shards,
            control,
            escape,
            copies,
            delivered,
            store: Default::default(),
            near: Default::default(),
            counts: Default::default(),
            recounted: Default::default(),
            carried: Default::default(),
            recalls: Default::default(),
            stops: Default::default(),
            sampler: Default::default(),
            unsettled: Default::default(),
            replay_to: Default::default(),
            resumed_from_ms: Default::default(),
            firing: Default::default(),
            queue_offset: Default::default(),
            read_ms: Default::default(),
            writing_from_ms: Default::default(),
            copied_to: Default::default(),
            candidate: Default::default(),
            saved: Default::default(),
            saved_at_ms: Default::default(),
            saved_work: Default::default(),
            metrics_at_ms: Default::default(),
            metrics_file: Default::default(),
            saving: Default::default(),
            walked: Default::default(),
            known: Default::default(),
            arrived: Default::default(),
            due: Default::default(),
            slot: Default::default(),
            caught_up: Default::default(),
            delivered_to: Default::default(),
            sampled: Default::default(),
            rates: Default::default(),
            enqueued: Default::default(),
            fired: Default::default(),
            cancelled: Default::default(),
            rolled: Default::default(),
            skipped: Default::default(),
            failures: Default::default(),
            skips: Default::default(),
            copied: Default::default(),
            has_unsaved_copy: Default::default(),
            inherited: Default::default(),
        }
    }
}

fn count(cell: &Cell<u64>) {
    cell.set(cell.get() + 1);
}

impl Timers {
    /// The sum of all activity counters. If it is unchanged, the service has been idle.
    fn work(&self) -> u64 {
        [&self.enqueued, &self.fired, &self.cancelled, &self.rolled, &self.skipped].iter().map(|cell| cell.get()).sum()
    }

    fn store(&self) -> &TimerStore<Io> {
        self.store.get().expect("set before the tasks start")
    }

    /// The due time from which deliveries are paused because the wheel is incomplete: during the startup replay, or
    /// until copies made by retention are enqueued.
    fn held_from(&self) -> Option<i64> {
        let (queue_end, from_ms) = self.carried.hold.get();
        if self.replay_to.get().is_some() {
            return Some(i64::MIN);
        }
        if self.queue_offset.get() < queue_end { Some(from_ms) } else { None }
    }

    /// The due time from which deliveries are paused for any reason: the earlier of [`Timers::held_from`] and the first
    /// slot with a recall that is not on the wheel yet. All are paused while dates are moved after a clock step,
    /// and once the timer log is damaged.
    fn paused_from(&self) -> Option<i64> {
        if self.carried.misplaced_to().is_some() || self.is_damaged() {
            return Some(i64::MIN);
        }
        self.held_from().into_iter().chain(self.recalls.first_slot(self.queue_offset.get())).min()
    }

    /// The time up to which messages can be delivered in order. Delivery waits for slots to finish loading, unless more
    /// than `NEAR_MAX` messages are already in memory.
    fn deliverable_to(&self, now_ms: i64) -> i64 {
        let to_ms = self.paused_from().map_or(now_ms, |from_ms| now_ms.min(from_ms.saturating_sub(1)));
        if self.near.borrow().count() > NEAR_MAX { to_ms } else { self.loaded_to(to_ms) }
    }

    /// The first slot before `to_ms` that is not fully loaded, or else `to_ms`.
    fn loaded_to(&self, to_ms: i64) -> i64 {
        let wheel = &self.store().wheel;
        let near = self.near.borrow();
        let slot_from = |ms| wheel.next_from(ms).map(|(slot_ms, _)| slot_ms).filter(|slot_ms| *slot_ms < to_ms);
        let mut slots = std::iter::successors(slot_from(0), |slot_ms| slot_from(slot_ms + wheel.precision_ms()));
        slots.find(|slot_ms| !near.has(*slot_ms) || near.is_loading(*slot_ms)).unwrap_or(to_ms)
    }

    /// The saved progress, as in `timercheck` and the `GET_TIMER_CHECK_POINT` response. On a slave, the progress that
    /// its master last reported. `None` until either is known.
    pub(crate) fn check(&self) -> Option<TimerCheck> {
        let known = self.store.get().is_some() || self.copied.get();
        known.then(|| self.saved.get())
    }

    /// [`Timers::check`] for a slave that polls. It may take the read time for steady or for wall time, so that time is
    /// before every waiting timer on both clocks.
    pub(crate) fn polled_check(&self) -> Option<TimerCheck> {
        let check = self.check()?;
        let lag_ms = self.carried.lag_ms(check.read_ms).max(-put::shift_ms(self.carried.skew_ms.get()));
        Some(TimerCheck { read_ms: check.read_ms.saturating_sub(lag_ms), ..check })
    }

    /// The pending message counts per topic, including deleted topics.
    pub(crate) fn metrics(&self) -> TimerMetrics {
        self.counts.table_less(self.near.borrow().done_counts())
    }

    /// The number of messages in the wheel slot for `slot_ms`.
    pub(crate) fn waiting_at(&self, slot_ms: i64) -> i64 {
        self.store.get().and_then(|store| store.wheel.get(slot_ms)).map_or(0, |slot| slot.num.into())
    }

    /// The total number of messages on the wheel.
    pub(crate) fn waiting(&self) -> i64 {
        self.store.get().map_or(0, |store| store.wheel.total().max(0))
    }

    /// How far timer delivery (the wheel's read time) lags behind the wall time `now_ms`, in seconds.
    pub(crate) fn read_behind_s(&self, now_ms: i64) -> i64 {
        self.store.get().map_or(0, |_| (now_ms - self.carried.skew_ms.get() - self.read_ms.get()).max(0) / 1000)
    }

    /// The messages in the overdue slots of the wheel. Only the oldest [`OVERDUE_SLOTS_MAX`] slots are counted.
    pub(crate) fn overdue(&self, steady_ms: i64) -> u64 {
        let Some(store) = self.store.get() else { return 0 };
        let precision_ms = store.wheel.precision_ms();
        let slots = (self.read_ms.get()..steady_ms - precision_ms).step_by(precision_ms as usize);
        slots.take(OVERDUE_SLOTS_MAX).map(|slot_ms| self.waiting_at(slot_ms).max(0) as u64).sum()
    }

    /// The enqueue and delivery rates of the last sampling period, in messages per second.
    pub(crate) fn rates(&self) -> (f64, f64) {
        self.rates.get()
    }

    fn sample(&self, now_ms: i64) {
        let (since_ms, enqueued, delivered) = self.sampled.get();
        let now = (now_ms, self.enqueued.get(), self.fired.get());
        let ms = now_ms - since_ms;
        if (0..SAVE_MS_MAX).contains(&ms) {
            return;
        }
        let rate = |now: u64, before: u64| {
            if ms > 0 && since_ms > 0 { (now - before) as f64 * 1000.0 / ms as f64 } else { 0.0 }
        };
        self.rates.set((rate(now.1, enqueued), rate(now.2, delivered)));
        self.sampled.set(now);
    }
}

fn path(shard: &Shard, file: &str) -> PathBuf {
    table_file::path(&shard.config().store_root, file)
}

fn queue_of(shard: &Shard) -> Result<(ShardId, QueueKey), StoreError> {
    let topic = shard.topic(names::WHEEL_TIMER_TOPIC).ok_or_else(stopping)?;
    let key = QueueKey { topic: topic.id, queue: 0 };
    Ok((shard.owner(key), key))
}

const OVERDUE_SLOTS_MAX: usize = 3600;

/// The timer queue, and the offset of its first entry that is not on the wheel yet.
pub(crate) fn next_to_enqueue(timers: &Timers) -> Option<(QueueKey, u64)> {
    Some((queue_of(&timers.shard).ok()?.1, timers.queue_offset.get()))
}

/// The number of timer queue entries that are not on the wheel yet.
pub(crate) async fn behind(timers: &Timers) -> u64 {
    let Ok((owner, key)) = queue_of(&timers.shard) else { return 0 };
    let max = timers.shard.run_on(owner, move |owner| async move { bounds(&owner, key).1 }).await;
    max.map_or(0, |max| max.saturating_sub(timers.queue_offset.get()))
}

/// Loads the timer files, reconciles them with the commit log, and starts the timer tasks, which run until shutdown
/// begins. `log_end` is where the commit log ended when the store was opened. Call on shard 0, after every shard has
/// loaded its queues. Does nothing on a slave, or if timers are not in use.
pub(crate) async fn start(timers: &'static Timers, log_end: PhyOffset) -> Result<(), StoreError> {
    let shard = &timers.shard;
    shard.assert_shard_zero();
    let config = shard.config();
    if config.broker_id != 0 || !is_in_use(shard) {
        return Ok(());
    }
    damage::discard_if_damaged(timers).await?;
    let check = timer_check::read(&shard.io, &path(shard, CHECK_FILE)).await?;
    let parse = |text: &[u8]| fastjson::from_slice::<TimerMetrics>(text).map_err(|e| e.to_string());
    match json_table::load(&shard.io, &path(shard, METRICS_FILE), parse).await {
        Ok(stored) => timers.counts.load(stored.unwrap_or_default()),
        Err(StoreError::Refused { path, what }) => {
            warn!(path = %path.display(), what, "ignoring invalid timer metrics file; counting starts from now");
        }
        Err(e) => return Err(e),
    }
    let files = files_of(&config);
    let has_check = check.is_some();
    let check = check.unwrap_or_default();
    let seal = Seal::read(&shard.io, &path(shard, CHECK_FILE)).await?;
    let store = files::resume(shard.io.clone(), &files, &check, seal.as_ref(), log_end, shard.steady_ms()).await?;
    let fresh = !has_check && store.last.is_none();
    let read_ms = if fresh { floor_ms(shard.steady_ms(), files.precision_ms) } else { store.read_ms };
    timers.read_ms.set(read_ms);
    if check.master_queue_offset > check.queue_offset {
        timers.inherited.set((check.master_queue_offset, read_ms));
    }
    timers.saved.set(TimerCheck { read_ms, ..check });
    let last = store.last;
    let waiting = store.wheel.total();
    timers.walked.set(store.walked);
    if timers.store.set(store).is_err() {
        return Ok(()); // already started
    }
    timers.replay_to.set(Some(u64::MAX)); // until `find_queue_offset` knows the end of the queue
    timers.carried.searched_to.set(timers.store().wheel.first().unwrap_or(timers.store().log.end()));
    find_queue_offset(timers, &check, last).await?;
    carried::load(timers, log_end).await?;
    stops::load(timers, &check).await?;
    progress::start(timers, &check);
    unsettled::start(timers);
    // A damaged timer log does not fail the start. It pauses deliveries until a restart replaces it.
    if let Err(error) = look_back(timers, last).await
        && !timers.is_damaged()
    {
        return Err(error);
    }
    let walked = timers.walked.get();
    info!(
        from = timers.queue_offset.get(),
        read_ms,
        waiting,
        walked,
        known = timers.known.borrow().len(),
        "timer state loaded"
    );
    let (_, key) = queue_of(shard)?;
    shard.run_on_all(move |s| async move { s.dispatch.watched.set(Some(key)) }).await;
    spawn_local(follow::run(timers)).detach();
    spawn_local(load::run(timers)).detach();
    spawn_local(fire::run(timers)).detach();
    spawn_local(save_periodically(timers)).detach();
    Ok(())
}

/// Whether `timerWheelEnable` is on, or has been on for this store. Timers from that time are still delivered.
pub(crate) fn is_in_use(shard: &Shard) -> bool {
    shard.topics.borrow().get(names::WHEEL_TIMER_TOPIC).is_some()
}

/// The layout of the timer files: the configured one, unless existing files use another. Call before the shards start.
pub(crate) async fn stored_files(io: &Io, config: &BrokerConfig, clean: bool) -> Result<TimerFiles, StoreError> {
    files::stored_layout(io, &files_of(config), &table_file::path(&config.store_root, CHECK_FILE), clean).await
}

pub(crate) fn files_of(config: &BrokerConfig) -> TimerFiles {
    TimerFiles {
        root: config.store_root.clone(),
        log_file_bytes: config.timer_log_file_bytes,
        precision_ms: config.timer_precision_ms,
    }
}

/// After a truncation of the commit log, removes the truncated messages from the timer files too. Call before the
/// shards start.
pub(crate) async fn cut(io: &Io, files: &TimerFiles, opened: &Opened) -> Result<(), StoreError> {
    let queue = opened.queues.iter().find(|queue| queue.topic == names::WHEEL_TIMER_TOPIC && queue.queue == 0);
    let queue_end = queue.map_or(0, |queue| queue.bounds.max.0);
    files::cut(io, files, &table_file::path(&files.root, CHECK_FILE), opened.end, queue_end).await
}

/// On a slave, the master's last known timer progress, from memory or from `timercheck`.
async fn copied_check(timers: &Timers) -> Result<TimerCheck, StoreError> {
    if timers.copied.get() {
        Ok(timers.saved.get())
    } else {
        Ok(timer_check::read(&timers.shard.io, &path(&timers.shard, CHECK_FILE)).await?.unwrap_or_default())
    }
}

/// On a slave, saves the master's timer progress and pending counts, so that a promotion does not repeat the master's
/// deliveries. Does nothing if the timer service runs on this broker.
pub(crate) async fn copy(
    timers: &Timers,
    theirs: &TimerCheck,
    waiting: Option<TimerMetrics>,
) -> Result<(), StoreError> {
    if timers.store.get().is_some() {
        return Ok(());
    }
    copy_unsaved(timers, theirs).await?;
    save_copied(timers).await?;
    copy_counts(timers, waiting).await
}

/// Adopts and saves the master's counts of pending timers.
pub(crate) async fn copy_counts(timers: &Timers, waiting: Option<TimerMetrics>) -> Result<(), StoreError> {
    if let Some(waiting) = waiting.filter(|waiting| *waiting != timers.counts.table()) {
        save_metrics(timers, &waiting).await?;
        timers.counts.load(waiting);
    }
    Ok(())
}

/// Adopts the master's timer progress in memory. `save_copied` persists it.
pub(crate) async fn copy_unsaved(timers: &Timers, theirs: &TimerCheck) -> Result<(), StoreError> {
    let before = copied_check(timers).await?;
    let next = TimerCheck {
        read_ms: theirs.read_ms,
        master_queue_offset: theirs.master_queue_offset,
        version: theirs.version,
        ..before
    };
    timers.has_unsaved_copy.set(timers.has_unsaved_copy.get() || next != before);
    timers.saved.set(next);
    timers.copied.set(true);
    Ok(())
}

pub(crate) async fn save_copied(timers: &Timers) -> Result<(), StoreError> {
    if !timers.has_unsaved_copy.take() {
        return Ok(());
    }
    let saved = timer_check::write(&timers.shard.io, &path(&timers.shard, CHECK_FILE), &timers.saved.get()).await;
    saved.inspect_err(|_| timers.has_unsaved_copy.set(true))
}

async fn save_metrics(timers: &Timers, metrics: &TimerMetrics) -> Result<(), StoreError> {
    let file = &timers.metrics_file;
    file.mark_changed();
    file.save(&timers.control, METRICS_FILE, async { Ok(fastjson::to_vec(metrics)) }).await.map(drop)
}

/// Sets the timer queue offset at which enqueuing resumes: after the message of the newest timer log unit, but not
/// beyond the `master_queue_offset` saved in `timercheck`.
async fn find_queue_offset(timers: &Timers, check: &TimerCheck, last: Option<(u64, Unit)>) -> Result<(), StoreError> {
    let shard = &timers.shard;
    let mut after_last = None;
    if let Some((_, unit)) = last {
        let mut bytes = Vec::new();
        if shard.read_record(unit.phy, unit.bytes, &mut bytes).await.is_ok()
            && let Ok(Found::Record(record)) = record::parse(&bytes, false)
            && record.topic == names::WHEEL_TIMER_TOPIC
        {
            after_last = u64::try_from(record.queue_offset).ok().map(|offset| offset + 1);
        }
    }
    // `save` makes the two offsets equal. On a former slave, the first is where its own enqueuing must
    // begin, and the second is how far its master had got.
    let noted = u64::try_from(check.queue_offset.min(check.master_queue_offset)).unwrap_or(0);
    let wanted = match after_last {
        Some(offset) => offset.min(u64::try_from(check.master_queue_offset).unwrap_or(0)).max(noted),
        None => noted,
    };
    let (owner, key) = queue_of(shard)?;
    let (min, max) = shard.run_on(owner, move |owner| async move { bounds(&owner, key) }).await.ok_or_else(stopping)?;
    let offset = wanted.clamp(min, max);
    if offset != wanted {
        warn!(noted = wanted, used = offset, min, max, "timer queue offset was out of range; corrected");
    }
    timers.queue_offset.set(offset);
    timers.replay_to.set(Some(max));
    Ok(())
}

/// Scans the timer log backward for the messages at or after the resume offset. They are already on the wheel, and are
/// recorded in `known` so that they are not enqueued twice.
async fn look_back(timers: &Timers, last: Option<(u64, Unit)>) -> Result<(), StoreError> {
    let log = &timers.store().log;
    let mut known = HashSet::new();
    let ahead =
        system_queue::step(&timers.shard, queue_of(&timers.shard)?.1, timers.queue_offset.get()).await?.into_entries();
    if let Some(first) = ahead.first().map(|entry| entry.phy) {
        let mut window = Window::default();
        let mut next = last;
        while let Some((at, unit)) = next.filter(|(_, unit)| unit.phy >= first) {
            known.insert(unit.phy);
            next = match log.before(at) {
                Some(before) => log.unit(before, &mut window).await?.map(|unit| (before, unit)),
                None => None,
            };
        }
    }
    timers.walked.set(timers.walked.get() + known.len() as u64);
    *timers.known.borrow_mut() = known;
    Ok(())
}

/// Sleeps for `ms` (at least 1), or until shutdown begins.
async fn sleep(shard: &Shard, ms: i64) {
    shard.sleep(Duration::from_millis(ms.max(1) as u64)).await;
}

async fn sleep_or(shard: &Shard, ms: i64, event: &Event) {
    future::or(sleep(shard, ms), event.wait()).await;
}

fn log_failure(timers: &Timers, e: &StoreError, what: &'static str) {
    if let Some(times) = timers.failures.note(timers.shard.now_ms()) {
        error!(error = %e, times, "{what}; retrying");
    }
}

fn log_skip(timers: &Timers, phy: PhyOffset, why: &'static str) {
    count(&timers.skipped);
    if let Some(times) = timers.skips.note(timers.shard.now_ms()) {
        warn!(%phy, times, why, "skipped timer message");
    }
}

/// Whether timers may still be added to the wheel slot of the present time.
#[derive(Clone, Copy)]
enum CurrentSlot {
    Open,
    /// The service has stopped, so that slot can be removed too.
    Closed,
}

/// Removes the fully delivered slots from the wheel, and advances `read_ms` past them.
fn sweep(timers: &Timers, current: CurrentSlot) {
    let wheel = &timers.store().wheel;
    let now_ms = timers.shard.now_ms();
    let current_ms = floor_ms(timers.shard.steady_ms(), wheel.precision_ms());
    let passed = match current {
        CurrentSlot::Open => current_ms,
        CurrentSlot::Closed => current_ms + wheel.precision_ms(),
    };
    let held = timers.paused_from().map(|from_ms| floor_ms(from_ms.max(timers.read_ms.get()), wheel.precision_ms()));
    let limit = [timers.writing_from_ms.get(), held].into_iter().flatten().fold(passed, i64::min);
    for (slot_ms, done) in timers.near.borrow_mut().sweep(limit) {
        wheel.remove(slot_ms);
        for (topic, done) in &done {
            timers.counts.add(topic, -done, now_ms);
        }
    }
    let reached = wheel.next_from(0).map_or(limit, |(slot_ms, _)| limit.min(slot_ms));
    timers.read_ms.set(reached);
}

async fn save_periodically(timers: &Timers) {
    let shard = &timers.shard;
    while !shard.stopping.is_closed() {
        let period_ms = shard.config.borrow().timer_flush_ms.max(1) as i64;
        sleep(shard, period_ms).await;
        sweep(timers, CurrentSlot::Open);
        progress::advance(timers);
        unsettled::advance(timers);
        timers.sample(shard.steady_ms());
        let saved = save(timers, false).await;
        shard.report(Task::Save(store_files::TIMER_CHECK.name()), &saved);
        let retired = timers.store().log.retire(shard.marks.min()).await;
        shard.report(Task::RemoveTimerFiles, &retired);
    }
}

/// Syncs the timer log and wheel, and saves the progress. `last` marks the final save at shutdown, after the commit log
/// is fully synced.
pub(crate) async fn save(timers: &Timers, last: bool) -> Result<(), StoreError> {
    let shard = &timers.shard;
    shard.assert_shard_zero();
    let Some(store) = timers.store.get() else { return Ok(()) };
    let _turn = timers.saving.take().await;
    let now_ms = shard.steady_ms();
    let work = timers.work();
    let idle = work == timers.saved_work.get()
        && timers.candidate.get().is_none()
        && timers.saved.get().read_ms <= timers.read_ms.get();
    if idle && !last && (0..SAVE_MS_MAX).contains(&(now_ms - timers.saved_at_ms.get())) {
        return Ok(());
    }
    if last {
        sweep(timers, CurrentSlot::Closed);
    }
    if last || timers.candidate.get().is_none() {
        timers.candidate.set(Some((timers.read_ms.get(), timers.copied_to.get())));
    }
    // A start treats the slots before the saved read time as delivered. So that time may fall at once, but it rises
    // only to a `candidate` whose deliveries are synced in the commit log.
    let before = timers.saved.get();
    let mut read_ms = before.read_ms.min(timers.read_ms.get());
    if let Some((reached, copied_to)) = timers.candidate.get()
        && copied_to <= shard.marks.durable().0
    {
        timers.candidate.set(None);
        read_ms = reached.min(timers.read_ms.get());
    }
    let queue_offset = timers.queue_offset.get() as i64;
    let log_at = store.log.end() as i64;
    // Each file must be on the disk before the one that refers to it: the timer log, the wheel, and then `timercheck`.
    store.log.write().await?;
    store.log.sync().await?;
    let seal = Seal::of(&store.log, &store.wheel, timers.read_ms.get());
    store.wheel.flush().await?;
    carried::save(timers).await?;
    let changed = (read_ms, queue_offset) != (before.read_ms, before.queue_offset);
    let version = if changed { before.version.next(0, shard.now_ms()) } else { before.version };
    let check = TimerCheck { read_ms, log_at, queue_offset, master_queue_offset: queue_offset, version };
    Seal::write(&shard.io, &path(shard, CHECK_FILE), &check, Some(seal)).await?;
    timers.saved.set(check);
    timers.saved_work.set(work);
    timers.saved_at_ms.set(now_ms);
    if last {
        stops::save(timers, &check).await?;
    }
    if last || !(0..SAVE_MS_MAX).contains(&(now_ms - timers.metrics_at_ms.get())) {
        save_metrics(timers, &reported_counts(timers)).await?;
        timers.metrics_at_ms.set(now_ms);
    }
    Ok(())
}

/// Runs `sync`, a sync of the commit log, and then saves the delivery progress made before the sync. Retention calls
/// this before deleting a segment. Otherwise a restart could reread a slot whose recalls were in that segment, and
/// deliver recalled messages.
pub(crate) async fn save_after(
    timers: &Timers,
    sync: impl Future<Output = Result<(), StoreError>>,
) -> Result<(), StoreError> {
    let reached = (timers.read_ms.get(), timers.copied_to.get());
    sync.await?;
    if timers.work() == 0 || timers.saved.get().read_ms >= reached.0 {
        return Ok(());
    }
    timers.candidate.set(Some(reached));
    save(timers, false).await
}

/// Returns a steady time such that every timer stored and due before it has been delivered, or `None` until one is
/// known. Call on shard 0.
///
/// An overdue timer goes into the slot of the current read time, or an earlier one. So if the whole queue was enqueued
/// at some read time, all overdue timers have been delivered once that slot is finished.
pub(crate) async fn delivered_to(timers: &Timers) -> Result<Option<i64>, StoreError> {
    let shard = &timers.shard;
    shard.assert_shard_zero();
    if timers.store.get().is_none() {
        return Ok(None);
    }
    let (owner, key) = queue_of(shard)?;
    let end = shard.run_on(owner, move |owner| async move {
        let dispatched = owner.dispatch.at() >= owner.marks.readable();
        dispatched.then(|| bounds(&owner, key).1)
    });
    let end = end.await.ok_or_else(stopping)?;
    sweep(timers, CurrentSlot::Open);
    let read_ms = timers.read_ms.get();
    if let Some(before_ms) = timers.caught_up.get().filter(|before_ms| read_ms > *before_ms) {
        timers.delivered_to.set(Some(before_ms));
        timers.caught_up.set(None);
    }
    let enqueued = timers.writing_from_ms.get().is_none() && end.is_some_and(|end| timers.queue_offset.get() >= end);
    if enqueued && timers.caught_up.get().is_none() {
        timers.caught_up.set(Some(read_ms));
    }
    Ok(timers.delivered_to.get())
}

/// Whether the start found a timer waiting in a slot up to the steady time `to_ms`. Only such a timer can have been
/// delivered by then, and be delivered again. Waits until that is known. Call on shard 0 of a master that uses timers.
pub(crate) async fn may_repeat_before(timers: &Timers, to_ms: i64) -> bool {
    let resumed_from_ms = &timers.resumed_from_ms;
    wait_until(&timers.shard, || resumed_from_ms.get().is_some()).await;
    resumed_from_ms.get().is_none_or(|from_ms| from_ms <= to_ms)
}

/// Logs the timer totals. Called once at shutdown.
pub(crate) fn log_totals(timers: &Timers) {
    let skew_ms = put::shift_ms(timers.shard.skew_ms());
    if skew_ms != 0 && timers.store.get().is_some() {
        warn!(
            skew_ms,
            waiting = timers.waiting(),
            "the clock has stepped; Apache's broker or an older release would shift the timers of this store"
        );
    }
    if timers.enqueued.get() + timers.fired.get() + timers.skipped.get() > 0 {
        info!(
            enqueued = timers.enqueued.get(),
            delivered = timers.fired.get(),
            cancelled = timers.cancelled.get(),
            rolled = timers.rolled.get(),
            skipped = timers.skipped.get(),
            "timer message totals since startup"
        );
    }
}

/// Notifies the timer service on shard 0 that the timer queue has new entries.
pub(crate) fn wake(timers: &Timers) {
    timers.shards.tell(0, |timers: &'static Timers| timers.arrived.set());
}
