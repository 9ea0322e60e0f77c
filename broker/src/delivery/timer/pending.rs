//! Determines which records of the timer queue still await delivery, for `GET_WAITING_MESSAGES`. A delivered timer may
//! be reported as waiting until its whole wheel slot has been delivered.
use super::{Timers, put};
use uringmq_broker_rules::timer::recalls;
use uringmq_broker_rules::timer::slots::Layout;
use uringmq_broker_rules::timer::times::times_of;
use uringmq_proto::record::Record;
use uringmq_proto::types::PhyOffset;

/// The timer queue offset before which no timer of `topic` awaits delivery. If it has none on the wheel, only those
/// remain that are not enqueued yet. `None` if the timer service is not running.
pub(crate) fn first_offset(timers: &Timers, topic: &str) -> Option<u64> {
    let first = timers.sampler.current()?.first_waiting;
    let may_be_on_wheel = timers.seen_topics.may_have_timers(topic) || timers.is_damaged();
    Some(if may_be_on_wheel { first } else { first.max(timers.cursor.enqueued_to()) })
}

/// Returns two times of a timer that waits: the one in its *recall handle*, with which a producer or an operator
/// cancels it, and its due time by the wall clock. Returns `None` if the record is invalid, its slot has been
/// delivered, or a copy has replaced it.
pub(crate) fn times(timers: &Timers, record: &Record<'_>) -> Option<(i64, i64)> {
    let layout = Layout::of(&timers.shard.config());
    let precision_ms = layout.precision_ms;
    let times = times_of(record, precision_ms).ok()?;
    // For a far timer, this is the earlier slot in which a copy takes over from this record.
    let slot_ms = layout.own_slot(&times).slot_ms;
    let is_enqueued = (record.queue_offset as u64) < timers.cursor.enqueued_to();
    let is_slot_finished = slot_ms < timers.cursor.read_ms();
    if (is_enqueued && is_slot_finished) || timers.is_replaced(PhyOffset(record.phy_offset as u64)) {
        return None;
    }
    // A timer for a date has its wall times. Those of a timer for a duration follow from its steady times.
    let now = put::now(&timers.shard);
    let (wall_slot_ms, wall_due_ms) = match times.date {
        Some(date) => (date.out_ms, date.due_ms),
        None => (now.wall_slot(times.out_ms, precision_ms), times.due_ms.saturating_add(now.skew_ms)),
    };
    let is_duration = times.date.is_none();
    Some((recalls::handle_ms(wall_slot_ms, is_duration, now, precision_ms), wall_due_ms))
}
