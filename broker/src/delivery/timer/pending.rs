//! Determines which records of the timer queue still await delivery, for `GET_WAITING_MESSAGES`. A delivered timer may
//! be reported as waiting until its whole wheel slot has been delivered.
use super::follow::own_slot;
use super::put::Now;
use super::times::times_of;
use super::{Timers, carried, progress, recalls};
use crate::shard::Shard;
use uringmq_proto::record::Record;
use uringmq_proto::types::PhyOffset;

/// The timer queue offset before which no timer awaits delivery. `None` if the timer service is not running.
pub(crate) fn first_offset(shard: &Shard) -> Option<u64> {
    progress::current(shard).map(|progress| progress.check().queue_offset as u64)
}

/// Returns the time for the recall handle of a timer, and its due time by the wall clock. Returns `None` if the record
/// is invalid, its slot has been delivered, or a copy has replaced it.
pub(crate) fn times(shard: &Shard, record: &Record<'_>) -> Option<(i64, i64)> {
    let timers = shard.get::<Timers>();
    let config = shard.config();
    let (precision_ms, window_slots) = (config.timer_precision_ms, config.timer_roll_window_slots);
    let times = times_of(record, precision_ms).ok()?;
    let (slot_ms, _) = own_slot(&times, precision_ms, window_slots.saturating_mul(precision_ms));
    let waits = record.queue_offset as u64 >= timers.queue_offset.get() || slot_ms >= timers.read_ms.get();
    let now = Now::of(shard);
    let shown = match times.date {
        Some(date) => (recalls::handle_ms(date.out_ms, false, now, precision_ms), date.due_ms),
        None => (
            recalls::handle_ms(now.wall_slot(times.out_ms, precision_ms), true, now, precision_ms),
            times.due_ms.saturating_add(now.skew_ms),
        ),
    };
    (waits && !carried::is_replaced(shard, PhyOffset(record.phy_offset as u64))).then_some(shown)
}
