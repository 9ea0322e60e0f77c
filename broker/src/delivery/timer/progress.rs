//! Exchanges the timers' progress with the state log, so that neither a restart nor a failover repeats a delivery.
use super::damage::enqueue_again;
use super::{Timers, check_of, is_in_use};
use crate::delivery::escape;
use uringmq_broker_rules::copies::done::Item;
use uringmq_broker_rules::timer::progress::{Observation, TimerProgress};
use uringmq_broker_rules::timer::slots::Layout;
use uringmq_broker_rules::timer::times::{Times, times_of};
use uringmq_proto::record::Record;
use uringmq_proto::types::PhyOffset;
use uringmq_store::StoreError;
use uringmq_store::timer::floor_ms;

/// The progress to replicate, or `None` if the timer service is not running.
pub(crate) fn current(timers: &Timers) -> Option<TimerProgress> {
    timers.sampler.current()
}

/// Updates the progress to replicate. Called periodically, after `sweep`.
pub(super) fn advance(timers: &Timers) {
    if timers.cursor.is_replaying() {
        return;
    }
    let wheel = &timers.store().wheel;
    let seen = Observation {
        enqueued_to: timers.cursor.enqueued_to(),
        read_ms: timers.cursor.read_ms(),
        current_slot_ms: floor_ms(timers.shard.steady_ms(), wheel.precision_ms()),
        last_slot_ms: wheel.last_ms(),
        next_list: timers.delivered.next_list(),
        work: timers.totals.work(),
    };
    timers.sampler.advance(seen, Layout::of(&timers.shard.config()));
}

/// Adopts the progress from the state log. Call before a master's timer service starts. A promoted slave discards the
/// wheel of any earlier term as master, because it may count deliveries that were later truncated.
pub(crate) async fn inherit(timers: &Timers, progress: TimerProgress, is_promoted: bool) -> Result<(), StoreError> {
    timers.sampler.inherit(progress);
    if is_promoted && is_in_use(&timers.shard) {
        enqueue_again(&timers.shard, &check_of(progress)).await?;
    }
    Ok(())
}

impl Timers {
    /// Whether the state log shows that this timer was finished before this broker started.
    pub(super) fn was_finished(&self, record: &Record<'_>, times: &Times) -> bool {
        self.sampler.inherited().is_some_and(|progress| {
            progress.covers(record, times) || self.delivered.was_finished(PhyOffset(record.phy_offset as u64))
        })
    }

    /// Whether a timer on the wheel was delivered before this start: by this broker, by the previous master, or by a
    /// slave that acted for this broker.
    pub(super) fn was_done(&self, record: &Record<'_>, slot_ms: i64, due_ms: i64) -> bool {
        let times = || times_of(record, self.store().wheel.precision_ms());
        self.stops.covers(record, slot_ms, due_ms)
            || (self.shard.logs_state() && times().is_ok_and(|times| self.was_finished(record, &times)))
            || escape::was_done(self.escape, &Item::Timer(record.queue_offset as u64))
    }
}
