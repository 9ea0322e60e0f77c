//! Tells which records of the timer queue still wait, for operators' lists. A delivered timer can count as waiting
//! until its slot is complete.
use super::follow::{own_slot, times_of};
use super::{Timers, carried, progress};
use crate::shard::Shard;
use uringmq_proto::record::Record;
use uringmq_proto::types::PhyOffset;

/// The timer queue offset before which nothing waits. `None` if the timer service is not running.
pub(crate) fn first_offset(shard: &Shard) -> Option<u64> {
    progress::current(shard).map(|progress| progress.check().queue_offset as u64)
}

/// Returns the slot time and the due time of a timer or a recall, unless it is finished or a later copy replaces it.
pub(crate) fn times(shard: &Shard, record: &Record<'_>) -> Option<(i64, i64)> {
    let (timers, config) = (shard.get::<Timers>(), shard.config());
    let (precision_ms, window_slots) = (config.timer_precision_ms, config.timer_roll_window_slots);
    let times = times_of(record, precision_ms).ok()?;
    let (slot_ms, _) = own_slot(record, &times, precision_ms, window_slots.saturating_mul(precision_ms));
    let waits = record.queue_offset as u64 >= timers.queue_offset.get() || slot_ms >= timers.read_ms.get();
    (waits && !carried::is_replaced(shard, PhyOffset(record.phy_offset as u64))).then_some((times.out_ms, times.due_ms))
}
