//! Stores recalls, and pauses the deliveries that they could miss; see [`uringmq_broker_rules::timer::recalls`].
use super::Timers;
use uringmq_broker_shard::appends::{NewMessage, Receipt};
use uringmq_store::StoreError;

/// Stores a recall between [`begin`] and [`end`], from any shard. Returns `None` if it is too late.
pub(crate) async fn store(
    timers: &Timers,
    recall: NewMessage<'_>,
    slot_ms: i64,
    due_ms: i64,
) -> Option<Result<Receipt, StoreError>> {
    if !timers.shards.run_on(0, move |timers| async move { begin(timers, slot_ms, due_ms) }).await? {
        return None;
    }
    // The check for resends must learn that the timer's id or key is free again.
    let is_checked = true;
    let gathered = timers.shard.gather_checked(&recall, &[], is_checked);
    timers.shard.push_appends();
    let stored = async { gathered?.stored().await }.await;
    let queue_offset = stored.as_ref().ok().map(|receipt| receipt.queue_offset.0);
    timers.shards.run_on(0, move |timers| async move { end(timers, slot_ms, queue_offset) }).await;
    Some(stored)
}

/// Pauses the delivery of timers from the slot `slot_ms` on. Call before storing a recall. Returns false, and pauses
/// nothing, from the steady time `due_ms` on, when the timer may be delivered.
pub(crate) fn begin(timers: &Timers, slot_ms: i64, due_ms: i64) -> bool {
    timers.shard.assert_shard_zero();
    let is_in_time = timers.shard.steady_ms() < due_ms;
    if is_in_time {
        timers.recalls.begin(slot_ms);
    }
    is_in_time
}

/// Reports that the append of a recall has ended. Call once after each [`begin`] that returned true. `queue_offset` is
/// the recall's offset in the timer queue, or `None` if the append failed. For a stored recall, deliveries stay paused
/// until it is on the wheel.
pub(crate) fn end(timers: &Timers, slot_ms: i64, queue_offset: Option<u64>) {
    timers.recalls.end(slot_ms, queue_offset);
    timers.due.set();
}
