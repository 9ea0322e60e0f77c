//! Timer messages, which wait in the timer topic until an arbitrary delivery time and are then stored again under their
//! real topic. Runs on shard 0 of a master as four tasks: [`follow`] enqueues messages from the queue into the timer
//! log and wheel, [`load`] reads the slots that are nearly due, [`fire`] delivers due messages, and [`checkpoint`]
//! saves progress.
//!
//! The wheel only selects a slot of `timerPrecisionMs`. Within the slot, each message is delivered at the requested
//! millisecond and never earlier. Long waits cost memory per wheel slot rather than per message: a record is not loaded
//! until about one second before its slot, or earlier for a large slot.
//!
//! [`uringmq_broker_rules::timer`] defines the terms, and has the decisions and the owners of the state. `timercheck`
//! holds the progress, and a seal of the timer log and the wheel. A slave runs none of the tasks, and only keeps a copy
//! of its master's progress ([`slave`]).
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
pub(crate) mod carry;
mod checkpoint;
pub(crate) mod damage;
mod dates;
pub(crate) mod edits;
mod fire;
mod follow;
mod load;
pub(crate) mod pending;
pub(crate) mod progress;
pub(crate) mod put;
pub(crate) mod recalls;
mod recount;
mod slave;
mod start;
pub(crate) mod unsettled;

pub(crate) use checkpoint::{save, save_after};
pub(crate) use slave::{copy, copy_counts, copy_unsaved, save_copied};
pub(crate) use start::{cut, start, stored_files};

use crate::control::{Control, table_file};
use crate::delivery::append::Copies;
use crate::delivery::carry::wait_until;
use crate::delivery::delivered::Delivered;
use crate::delivery::escape::Escape;
use futures_lite::future;
use std::cell::{OnceCell, RefCell};
use std::path::PathBuf;
use std::rc::Rc;
use std::time::Duration;
use tracing::{error, info, warn};
use uringmq_base::wake::Event;
use uringmq_broker_rules::config::BrokerConfig;
use uringmq_broker_rules::placement::ShardId;
use uringmq_broker_rules::quiet::SharedLogLimiter;
use uringmq_broker_rules::timer::carried::Carried;
use uringmq_broker_rules::timer::counts::Counts;
use uringmq_broker_rules::timer::cursor::Cursor;
use uringmq_broker_rules::timer::near::{NEAR_MAX, Near};
use uringmq_broker_rules::timer::progress::{Sampler, TimerProgress};
use uringmq_broker_rules::timer::recalls::Recalls;
use uringmq_broker_rules::timer::resume::Resumed;
use uringmq_broker_rules::timer::saves::Saves;
use uringmq_broker_rules::timer::seen_topics::SeenTopics;
use uringmq_broker_rules::timer::skew::shift_ms;
use uringmq_broker_rules::timer::stops::Stops;
use uringmq_broker_rules::timer::totals::{Rates, Step, Totals};
use uringmq_broker_rules::timer::unsettled::Tracker;
use uringmq_broker_shard::base::error::stopping;
use uringmq_broker_shard::queue_info::bounds;
use uringmq_broker_shard::sharded::{Remote, Sharded};
use uringmq_broker_shard::{Io, Shard};
use uringmq_proto::body::timer::TimerMetrics;
use uringmq_proto::types::{PhyOffset, QueueKey};
use uringmq_proto::{names, store_files};
use uringmq_store::StoreError;
use uringmq_store::timer::timer_check::TimerCheck;
use uringmq_store::timer::{TimerFiles, TimerStore, floor_ms};

const CHECK_FILE: &str = store_files::TIMER_CHECK.name();
/// The pause before a failed operation is retried.
const RETRY_MS: i64 = 200;
const OVERDUE_SLOTS_MAX: usize = 3600;

/// The timer service. Only the instance of shard 0 has timers. Each part of its state changes only by its own methods.
pub(crate) struct Timers {
    pub(crate) shard: Rc<Shard>,
    pub(crate) shards: Sharded<Timers>,
    control: Remote<Control>,
    escape: &'static Escape,
    copies: &'static Copies,
    delivered: &'static Delivered,
    /// The timer log and wheel. Set when the service starts, which happens only on a master.
    store: OnceCell<TimerStore<Io>>,
    /// What a slave has in place of `store` and `checkpoint`.
    copied: slave::Copied,
    checkpoint: checkpoint::Checkpoint,
    search: carry::Search,
    cursor: Cursor,
    near: RefCell<Near>,
    counts: Counts,
    seen_topics: SeenTopics,
    carried: Carried,
    recalls: Recalls,
    resumed: Resumed,
    saves: Saves,
    stops: Stops,
    sampler: Sampler,
    unsettled: Tracker,
    totals: Totals,
    /// Wakes the enqueuing task when the timer queue grows.
    arrived: Event,
    /// Wakes the delivery task when a message may be due sooner than the task expects.
    due: Event,
    /// Wakes the loading task when a slot may need loading.
    slot: Event,
    failures: SharedLogLimiter,
    skips: SharedLogLimiter,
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
            copied: Default::default(),
            checkpoint: Default::default(),
            search: Default::default(),
            cursor: Default::default(),
            near: Default::default(),
            counts: Default::default(),
            seen_topics: Default::default(),
            carried: Default::default(),
            recalls: Default::default(),
            resumed: Default::default(),
            saves: Default::default(),
            stops: Default::default(),
            sampler: Default::default(),
            unsettled: Default::default(),
            totals: Default::default(),
            arrived: Default::default(),
            due: Default::default(),
            slot: Default::default(),
            failures: Default::default(),
            skips: Default::default(),
        }
    }

    fn open(&self, store: TimerStore<Io>) -> &TimerStore<Io> {
        assert!(self.store.get().is_none(), "the timer service starts only once");
        self.store.get_or_init(|| store)
    }

    fn store(&self) -> &TimerStore<Io> {
        self.store.get().expect("set before the tasks start")
    }

    fn first_slot_ms(&self) -> Option<i64> {
        self.store().wheel.next_from(0).map(|(slot_ms, _)| slot_ms)
    }

    /// Whether the timer record at `phy` must be ignored, because a copy has replaced it or its segment was deleted.
    fn is_replaced(&self, phy: PhyOffset) -> bool {
        self.carried.is_replaced(phy) || phy < self.shard.marks.min()
    }

    /// The due time from which deliveries are paused for any reason: the earlier of [`Cursor::held_from`] and the first
    /// slot with a recall that is not on the wheel yet. All are paused while dates are moved after a clock step,
    /// and once the timer log is damaged.
    fn paused_from(&self) -> Option<i64> {
        if self.carried.misplaced_to().is_some() || self.is_damaged() {
            return Some(i64::MIN);
        }
        self.cursor.held_from().into_iter().chain(self.recalls.first_slot(self.cursor.enqueued_to())).min()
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
        if self.store.get().is_some() { Some(self.checkpoint.saved()) } else { self.copied.check() }
    }

    /// [`Timers::check`] for a slave that polls. It may take the read time for steady or for wall time, so that time is
    /// before every waiting timer on both clocks.
    pub(crate) fn polled_check(&self) -> Option<TimerCheck> {
        let check = self.check()?;
        let lag_ms = self.carried.polled_lag_ms(check.read_ms);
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
        self.store.get().map_or(0, |_| (now_ms - self.carried.skew_ms() - self.cursor.read_ms()).max(0) / 1000)
    }

    /// The messages in the overdue slots of the wheel. Only the oldest [`OVERDUE_SLOTS_MAX`] slots are counted.
    pub(crate) fn overdue(&self, steady_ms: i64) -> u64 {
        let Some(store) = self.store.get() else { return 0 };
        let precision_ms = store.wheel.precision_ms();
        let slots = (self.cursor.read_ms()..steady_ms - precision_ms).step_by(precision_ms as usize);
        slots.take(OVERDUE_SLOTS_MAX).map(|slot_ms| self.waiting_at(slot_ms).max(0) as u64).sum()
    }

    /// The enqueue and delivery rates of the last sampling period.
    pub(crate) fn rates(&self) -> Rates {
        self.totals.rates()
    }

    /// The number of undeliverable records that were skipped.
    pub(crate) fn skipped(&self) -> u64 {
        self.totals.of(Step::Skipped)
    }

    /// The number of timer log units read during startup, before the broker was ready.
    pub(crate) fn walked(&self) -> u64 {
        self.resumed.walked()
    }
}

/// Returns the table to save or to report, which has no deleted topics. Timers that still wait for such a topic stay
/// counted in memory, because its deletion may be undone.
pub(crate) fn reported_counts(timers: &Timers) -> TimerMetrics {
    let shard = &timers.shard;
    let exists = |topic: &str| shard.topic(topic).is_some();
    timers.counts.drop_unused(exists, shard.now_ms());
    let mut table = timers.metrics();
    table.timing_count.retain(|topic, _| exists(topic) || shard.generations.borrow().topic(topic).phy == 0);
    table
}

/// Converts the progress to Apache's `timercheck` format, for a broker whose own wheel is empty.
pub(crate) fn check_of(progress: TimerProgress) -> TimerCheck {
    TimerCheck {
        read_ms: progress.done_ms,
        queue_offset: progress.first_waiting as i64,
        master_queue_offset: progress.enqueued as i64,
        ..TimerCheck::default()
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

/// The timer queue, and the offset of its first entry that is not on the wheel yet.
pub(crate) fn next_to_enqueue(timers: &Timers) -> Option<(QueueKey, u64)> {
    Some((queue_of(&timers.shard).ok()?.1, timers.cursor.enqueued_to()))
}

/// The number of timer queue entries that are not on the wheel yet.
pub(crate) async fn behind(timers: &Timers) -> u64 {
    let Ok((owner, key)) = queue_of(&timers.shard) else { return 0 };
    let max = timers.shard.run_on(owner, move |owner| async move { bounds(&owner, key).1 }).await;
    max.map_or(0, |max| max.saturating_sub(timers.cursor.enqueued_to()))
}

/// Whether `timerWheelEnable` is on, or has been on for this store. Timers from that time are still delivered.
pub(crate) fn is_in_use(shard: &Shard) -> bool {
    shard.topics.borrow().get(names::WHEEL_TIMER_TOPIC).is_some()
}

fn files_of(config: &BrokerConfig) -> TimerFiles {
    TimerFiles {
        root: config.store_root.clone(),
        log_file_bytes: config.timer_log_file_bytes,
        precision_ms: config.timer_precision_ms,
    }
}

/// Sleeps for `ms` (at least 1), or until shutdown begins.
async fn sleep(shard: &Shard, ms: i64) {
    shard.sleep(Duration::from_millis(ms.max(1) as u64)).await;
}

/// Waits for `event`, but at most for `longest`, or until shutdown begins.
async fn sleep_or(shard: &Shard, longest: Duration, event: &Event) {
    future::or(shard.sleep(longest), event.wait()).await;
}

fn log_failure(timers: &Timers, e: &StoreError, what: &'static str) {
    if let Some(times) = timers.failures.note(timers.shard.now_ms()) {
        error!(error = %e, times, "{what}; retrying");
    }
}

fn log_skip(timers: &Timers, phy: PhyOffset, why: &'static str) {
    timers.totals.count(Step::Skipped);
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

/// Removes the fully delivered slots from the wheel, and advances the read time past them.
fn sweep(timers: &Timers, current: CurrentSlot) {
    let wheel = &timers.store().wheel;
    let now_ms = timers.shard.now_ms();
    let current_ms = floor_ms(timers.shard.steady_ms(), wheel.precision_ms());
    let passed = match current {
        CurrentSlot::Open => current_ms,
        CurrentSlot::Closed => current_ms + wheel.precision_ms(),
    };
    let limit = timers.cursor.sweep_limit(passed, timers.paused_from(), wheel.precision_ms());
    for (slot_ms, done) in timers.near.borrow_mut().sweep(limit) {
        wheel.remove(slot_ms);
        for (topic, done) in &done {
            timers.counts.add(topic, -done, now_ms);
        }
    }
    timers.cursor.swept(limit, timers.first_slot_ms());
}

/// Returns a steady time such that every timer stored and due before it has been delivered, or `None` until one is
/// known. Call on shard 0.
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
    Ok(timers.cursor.advance_delivered_to(end))
}

/// Whether the start found a timer waiting in a slot up to the steady time `to_ms`. Only such a timer can have been
/// delivered by then, and be delivered again. Waits until that is known. Call on shard 0 of a master that uses timers.
pub(crate) async fn may_repeat_before(timers: &Timers, to_ms: i64) -> bool {
    wait_until(&timers.shard, || timers.cursor.resumed_from_ms().is_some()).await;
    timers.cursor.resumed_from_ms().is_none_or(|from_ms| from_ms <= to_ms)
}

/// Logs the timer totals. Called once at shutdown.
pub(crate) fn log_totals(timers: &Timers) {
    let skew_ms = shift_ms(timers.shard.skew_ms());
    if skew_ms != 0 && timers.store.get().is_some() {
        warn!(
            skew_ms,
            waiting = timers.waiting(),
            "the clock has stepped; Apache's broker or an older release would shift the timers of this store"
        );
    }
    let total = |step| timers.totals.of(step);
    if total(Step::Enqueued) + total(Step::Delivered) + total(Step::Skipped) > 0 {
        info!(
            enqueued = total(Step::Enqueued),
            delivered = total(Step::Delivered),
            cancelled = total(Step::Recalled),
            rolled = total(Step::Rolled),
            skipped = total(Step::Skipped),
            "timer message totals since startup"
        );
    }
}

/// Notifies the timer service on shard 0 that the timer queue has new entries.
pub(crate) fn wake(timers: &Timers) {
    timers.shards.tell(0, |timers: &'static Timers| timers.arrived.set());
}
