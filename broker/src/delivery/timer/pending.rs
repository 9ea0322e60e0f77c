//! Determines which records of the timer queue still await delivery, for `GET_WAITING_MESSAGES`. A delivered timer may
//! be reported as waiting until its whole wheel slot has been delivered.
use super::follow::{own_slot, times_of};
use super::{Timers, carried, progress};
use crate::shard::Shard;
use uringmq_proto::record::Record;
use uringmq_proto::types::PhyOffset;

/// The timer queue offset before which no timer awaits delivery. `None` if the timer service is not running.
pub(crate) fn first_offset(shard: &Shard) -> Option<u64> {
    progress::current(shard).map(|progress| progress.check().queue_offset as u64)
}

/// Returns the slot time and the due time of a timer or a recall. Returns `None` if the record is invalid, its slot has
/// been delivered, or retention has replaced it with a copy.
pub(crate) fn times(shard: &Shard, record: &Record<'_>) -> Option<(i64, i64)> {
    let (timers, config) = (shard.get::<Timers>(), shard.config());
    let (precision_ms, window_slots) = (config.timer_precision_ms, config.timer_roll_window_slots);
    let times = times_of(record, precision_ms).ok()?;
    let (slot_ms, _) = own_slot(record, &times, precision_ms, window_slots.saturating_mul(precision_ms));
    let waits = record.queue_offset as u64 >= timers.queue_offset.get() || slot_ms >= timers.read_ms.get();
    (waits && !carried::is_replaced(shard, PhyOffset(record.phy_offset as u64))).then_some((times.out_ms, times.due_ms))
}
