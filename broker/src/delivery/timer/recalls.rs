//! Keeps a timer from being delivered while its recall is being stored and added to the timer wheel. A recall is
//! acknowledged once it is in the commit log, but takes effect only when the timer service has added it to the wheel,
//! which may happen after the timer is due.
//!
//! A producer names the timer by a *recall handle*, which the broker has returned for its send. The time in that handle
//! identifies the timer's slot, and says whether the timer waits for a date or for a duration.
use super::Timers;
use super::put::{Now, steady_slot};
use std::cell::RefCell;
use std::collections::BTreeMap;
use uringmq_broker_shard::appends::{NewMessage, Receipt};
use uringmq_store::StoreError;

#[derive(Default)]
struct Pending {
    /// The number of recalls that are still being appended to the commit log.
    storing: usize,
    /// The timer queue offset after the newest stored recall.
    queue_end: u64,
}

/// The recalls that may not be on the wheel yet, by the time of their slot in ms.
#[derive(Default)]
pub(super) struct Recalls(RefCell<BTreeMap<i64, Pending>>);

impl Recalls {
    /// Returns the time of the first slot with a recall that is not on the wheel yet. All records before the timer
    /// queue offset `enqueued_to` are on the wheel.
    pub(super) fn first_slot(&self, enqueued_to: u64) -> Option<i64> {
        let mut slots = self.0.borrow_mut();
        loop {
            let first = slots.first_entry()?;
            if first.get().storing > 0 || first.get().queue_end > enqueued_to {
                return Some(*first.key());
            }
            first.remove();
        }
    }
}

/// The time in the recall handle of a timer with this `TIMER_OUT_MS`. For a date it is the first millisecond of that
/// slot. For a duration it is the second millisecond of the steady slot, so that the handle survives a clock step.
pub(crate) fn handle_ms(out_ms: i64, is_duration: bool, now: Now, precision_ms: i64) -> i64 {
    if is_duration && precision_ms > 1 { steady_slot(out_ms, now.skew_ms, precision_ms) + 2 } else { out_ms + 1 }
}

/// Returns the wall time that a handle names now, and whether its timer waits for a duration. The inverse of
/// [`handle_ms()`].
pub(crate) fn read_handle(handle_ms: i64, now: Now, precision_ms: i64) -> (i64, bool) {
    if handle_ms > 0 && (handle_ms - 1) % precision_ms == 1 {
        return (now.wall_slot(handle_ms - 2, precision_ms).saturating_add(1), true);
    }
    (handle_ms, false)
}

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
/// nothing, from the steady time `due_ms` on, when the timer may be delivered. Runs on shard 0.
pub(crate) fn begin(timers: &Timers, slot_ms: i64, due_ms: i64) -> bool {
    let is_in_time = timers.shard.steady_ms() < due_ms;
    if is_in_time {
        timers.recalls.0.borrow_mut().entry(slot_ms).or_default().storing += 1;
    }
    is_in_time
}

/// Reports that the append of a recall has ended. Call once after each [`begin`] that returned true. `queue_offset` is
/// the recall's offset in the timer queue, or `None` if the append failed. For a stored recall, deliveries stay paused
/// until it is on the wheel.
pub(crate) fn end(timers: &Timers, slot_ms: i64, queue_offset: Option<u64>) {
    let mut slots = timers.recalls.0.borrow_mut();
    let pending = slots.get_mut(&slot_ms).filter(|pending| pending.storing > 0);
    let pending = pending.expect("a slot stays paused while its recall is being stored");
    pending.storing -= 1;
    pending.queue_end = pending.queue_end.max(queue_offset.map_or(0, |offset| offset + 1));
    drop(slots);
    timers.due.set();
}
