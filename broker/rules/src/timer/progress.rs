//! The timer delivery progress that a master replicates through the state log, so that a new master repeats no
//! delivery. A timer is "finished" once it is delivered, rolled, recalled or skipped. Brokers may put the same timer in
//! different wheel slots, so the progress refers to a slot computed from the record alone (`own_slot`).
use super::damage::enqueue_again;
use super::follow::{LATE_MS, own_slot};
use super::times::{Times, times_of};
use super::{Timers, is_in_use};
use serde::{Deserialize, Serialize};
use std::cell::Cell;
use uringmq_broker_shard::Shard;
use uringmq_proto::record::Record;
use uringmq_proto::types::PhyOffset;
use uringmq_store::StoreError;
use uringmq_store::timer::floor_ms;
use uringmq_store::timer::timer_check::TimerCheck;

/// How long the replicated `done_ms` keeps advancing after the last timer activity. It must exceed [`LATE_MS`]: a
/// replica that reads `timercheck` counts a timer as delivered only once the progress is that far past its store time.
const SETTLE_MS: i64 = LATE_MS + 5000;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct TimerProgress {
    /// No record before this timer queue offset still awaits delivery.
    first_waiting: u64,
    /// The master has put all records before this timer queue offset on its wheel. Such a record is no longer pending
    /// if the slot computed from it (`own_slot`) is before `done_ms`.
    enqueued: u64,
    done_ms: i64,
    /// The master's `timerPrecisionMs`. With the master's roll window, `window_ms`, it lets a replica compute the same
    /// wheel slot for a record as the master.
    precision_ms: i64,
    window_ms: i64,
    /// The offset in the state log's queue from which a new master must read the lists of delivered timers. The other
    /// fields already cover the timers in earlier lists.
    pub lists_from: u64,
}

impl TimerProgress {
    fn covers(&self, record: &Record<'_>, times: &Times) -> bool {
        (record.queue_offset as u64) < self.enqueued
            && own_slot(times, self.precision_ms.max(1), self.window_ms).0 < self.done_ms
    }

    /// Converts the progress to Apache's `timercheck` format, for a broker whose own wheel is empty.
    pub(crate) fn check(&self) -> TimerCheck {
        let (queue_offset, master_queue_offset) = (self.first_waiting as i64, self.enqueued as i64);
        TimerCheck { read_ms: self.done_ms, queue_offset, master_queue_offset, ..TimerCheck::default() }
    }
}

/// Whether `progress` shows that the timer needs no delivery.
pub(crate) fn is_finished(progress: &TimerProgress, record: &Record<'_>) -> bool {
    (record.queue_offset as u64) < progress.first_waiting
        || times_of(record, progress.precision_ms.max(1)).is_ok_and(|times| progress.covers(record, &times))
}

/// A snapshot of how far the timer queue has been put on the wheel. It becomes part of the replicated progress once all
/// slots up to `until_ms` are delivered.
#[derive(Clone, Copy)]
struct Sample {
    enqueued: u64,
    until_ms: i64,
    lists_from: u64,
    work: u64,
}

#[derive(Default)]
pub(super) struct Sampler {
    /// The progress in the state log at this start, from the previous master or from this broker.
    pub inherited: Cell<Option<TimerProgress>>,
    current: Cell<Option<TimerProgress>>,
    /// The sum of the timer activity counters (`Timers::work`) as of the progress in `current`. Used to detect
    /// idleness.
    covered_work: Cell<Option<u64>>,
    /// The wheel's read time when timer activity was last seen, that is, when `covered_work` last changed.
    worked_ms: Cell<i64>,
    /// The snapshot that will next advance the progress's `enqueued`. It waits for the delivery of the slot that was
    /// current when it was taken, because overdue timers were put into that slot.
    overdue: Cell<Option<Sample>>,
    /// The snapshot that will next advance the progress's `first_waiting`. It waits for the delivery of every slot that
    /// held timers when it was taken.
    all: Cell<Option<Sample>>,
}

/// The progress to replicate, or `None` if the timer service is not running.
pub(crate) fn current(timers: &Timers) -> Option<TimerProgress> {
    timers.sampler.current.get()
}

fn with_layout(shard: &Shard, progress: TimerProgress) -> TimerProgress {
    let config = shard.config();
    let window_ms = config.timer_roll_window_slots.saturating_mul(config.timer_precision_ms);
    TimerProgress { precision_ms: config.timer_precision_ms, window_ms, ..progress }
}

/// Sets the progress to replicate until `advance` updates it: the one from the state log, or else one derived from
/// `check`.
pub(super) fn start(timers: &Timers, check: &TimerCheck) {
    let sampler = &timers.sampler;
    let saved = TimerProgress {
        enqueued: check.master_queue_offset.max(0) as u64,
        done_ms: check.read_ms.saturating_sub(LATE_MS).max(0),
        lists_from: timers.delivered.next_list.get(),
        ..TimerProgress::default()
    };
    sampler.current.set(sampler.inherited.get().or(Some(with_layout(&timers.shard, saved))));
}

/// Updates the progress to replicate. Takes snapshots of the enqueue offset, and applies each once the slots that it
/// waits for are delivered. Called periodically, after `sweep`. The progress does not change while the service is idle.
pub(super) fn advance(timers: &Timers) {
    let sampler = &timers.sampler;
    let wheel = &timers.store().wheel;
    let read_ms = timers.read_ms.get();
    if timers.replay_to.get().is_some() {
        return;
    }
    let Some(mut progress) = sampler.current.get() else { return };
    let now = Sample {
        enqueued: timers.queue_offset.get(),
        until_ms: read_ms.max(floor_ms(timers.shard.steady_ms(), wheel.precision_ms())),
        lists_from: timers.delivered.next_list.get(),
        work: timers.work(),
    };
    // Once all slots that a sample waits for are delivered, returns it and puts `next` in its place.
    let renew = |sample: &Cell<Option<Sample>>, next: Sample| match sample.get() {
        Some(waiting) if read_ms <= waiting.until_ms => None,
        _ => sample.replace(Some(next)),
    };
    if let Some(done) = renew(&sampler.all, Sample { until_ms: wheel.last_ms().unwrap_or(i64::MIN), ..now }) {
        progress.first_waiting = done.enqueued;
    }
    if let Some(done) = renew(&sampler.overdue, now) {
        if sampler.covered_work.get() != Some(done.work) {
            sampler.covered_work.set(Some(done.work));
            sampler.worked_ms.set(read_ms);
        }
        let worked_ms = sampler.worked_ms.get();
        let was_recently_active = worked_ms == read_ms || progress.done_ms < worked_ms + SETTLE_MS;
        if done.enqueued > 0 && was_recently_active {
            progress =
                with_layout(&timers.shard, TimerProgress { enqueued: done.enqueued, done_ms: read_ms, ..progress });
        }
        progress.lists_from = done.lists_from;
    }
    sampler.current.set(Some(progress));
}

/// Adopts the progress from the state log. Call before a master's timer service starts. A promoted slave discards the
/// wheel of any earlier term as master, because it may count deliveries that were later truncated.
pub(crate) async fn inherit(timers: &Timers, progress: TimerProgress, is_promoted: bool) -> Result<(), StoreError> {
    timers.sampler.inherited.set(Some(progress));
    if is_promoted && is_in_use(&timers.shard) {
        enqueue_again(&timers.shard, &progress.check()).await?;
    }
    Ok(())
}

impl Timers {
    /// Whether the state log shows that this timer was finished before this broker started.
    pub(super) fn was_finished(&self, record: &Record<'_>, times: &Times) -> bool {
        self.sampler.inherited.get().is_some_and(|progress| {
            progress.covers(record, times) || self.delivered.was_finished(PhyOffset(record.phy_offset as u64))
        })
    }
}
