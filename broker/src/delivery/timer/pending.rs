//! Determines which records of the timer queue still await delivery, for `GET_WAITING_MESSAGES`. A delivered timer may
//! be reported as waiting until its whole wheel slot has been delivered.
use super::follow::own_slot;
use super::put::Now;
use super::times::times_of;
use super::{Timers, carried, progress, recalls};
use uringmq_proto::record::Record;
use uringmq_proto::types::PhyOffset;

/// The timer queue offset before which no timer awaits delivery. `None` if the timer service is not running.
pub(crate) fn first_offset(timers: &Timers) -> Option<u64> {
    progress::current(timers).map(|progress| progress.check().queue_offset as u64)
}

/// Returns two times of a timer that waits: the one in its *recall handle*, with which a producer or an operator
/// cancels it, and its due time by the wall clock. Returns `None` if the record is invalid, its slot has been
/// delivered, or a copy has replaced it.
pub(crate) fn times(timers: &Timers, record: &Record<'_>) -> Option<(i64, i64)> {
    let config = timers.shard.config();
    let (precision_ms, window_slots) = (config.timer_precision_ms, config.timer_roll_window_slots);
    let times = times_of(record, precision_ms).ok()?;
    // For a far timer, this is the earlier slot in which a copy takes over from this record.
    let (slot_ms, _) = own_slot(&times, precision_ms, window_slots.saturating_mul(precision_ms));
    let is_enqueued = (record.queue_offset as u64) < timers.queue_offset.get();
    let is_slot_finished = slot_ms < timers.read_ms.get();
    if (is_enqueued && is_slot_finished) || carried::is_replaced(timers, PhyOffset(record.phy_offset as u64)) {
        return None;
    }
    // A timer for a date has its wall times. Those of a timer for a duration follow from its steady times.
    let now = Now::of(&timers.shard);
    let (wall_slot_ms, wall_due_ms) = match times.date {
        Some(date) => (date.out_ms, date.due_ms),
        None => (now.wall_slot(times.out_ms, precision_ms), times.due_ms.saturating_add(now.skew_ms)),
    };
    let is_duration = times.date.is_none();
    Some((recalls::handle_ms(wall_slot_ms, is_duration, now, precision_ms), wall_due_ms))
}
