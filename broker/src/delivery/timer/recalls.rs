//! Keeps a timer from being delivered while its recall is being stored and added to the timer wheel. A recall is
//! acknowledged once it is in the commit log, but takes effect only when the timer service has added it to the wheel,
//! which may happen after the timer is due.
use super::Timers;
use crate::shard::Shard;
use std::cell::RefCell;
use std::collections::BTreeMap;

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

/// Pauses the delivery of timers from the slot `slot_ms` on. Call before storing a recall. Returns false, and pauses
/// nothing, if delivery of that slot may already have begun. Runs on shard 0.
pub(crate) fn begin(shard: &Shard, slot_ms: i64) -> bool {
    let is_in_time = shard.now_ms() <= slot_ms;
    if is_in_time {
        shard.get::<Timers>().recalls.0.borrow_mut().entry(slot_ms).or_default().storing += 1;
    }
    is_in_time
}

/// Reports that the append of a recall has ended. Call once after each [`begin`] that returned true. `queue_offset` is
/// the recall's offset in the timer queue, or `None` if the append failed. For a stored recall, deliveries stay paused
/// until it is on the wheel.
pub(crate) fn end(shard: &Shard, slot_ms: i64, queue_offset: Option<u64>) {
    let timers = shard.get::<Timers>();
    let mut slots = timers.recalls.0.borrow_mut();
    let pending = slots.get_mut(&slot_ms).filter(|pending| pending.storing > 0);
    let pending = pending.expect("a slot stays paused while its recall is being stored");
    pending.storing -= 1;
    pending.queue_end = pending.queue_end.max(queue_offset.map_or(0, |offset| offset + 1));
    drop(slots);
    timers.due.set();
}
