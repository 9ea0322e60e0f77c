//! Keeps a timer from being delivered while its recall is on the way to the wheel. A recall is acknowledged once it is
//! in the commit log, but takes effect only when the timer queue has been enqueued that far, which may be late.
use super::Timers;
use crate::shard::Shard;
use std::cell::RefCell;
use std::collections::BTreeMap;

#[derive(Default)]
struct Pending {
    /// The number of recalls whose append has not ended.
    storing: usize,
    /// The timer queue offset after the newest stored recall.
    queue_end: u64,
}

/// The recalls that may not be on the wheel yet, by the time of their slot in ms.
#[derive(Default)]
pub(super) struct Recalls(RefCell<BTreeMap<i64, Pending>>);

impl Recalls {
    /// Returns the first slot that awaits a recall, given that the timer queue is on the wheel before `enqueued_to`.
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

/// Pauses deliveries from `slot_ms` on, before a recall is stored. Returns false if that slot may have begun to
/// deliver. Runs on shard 0.
pub(crate) fn begin(shard: &Shard, slot_ms: i64) -> bool {
    let is_in_time = shard.now_ms() <= slot_ms;
    if is_in_time {
        shard.get::<Timers>().recalls.0.borrow_mut().entry(slot_ms).or_default().storing += 1;
    }
    is_in_time
}

/// Follows each successful [`begin`]. `queue_offset` is the recall's place in the timer queue, if it was stored.
pub(crate) fn end(shard: &Shard, slot_ms: i64, queue_offset: Option<u64>) {
    let timers = shard.get::<Timers>();
    if let Some(pending) = timers.recalls.0.borrow_mut().get_mut(&slot_ms) {
        pending.storing -= 1;
        pending.queue_end = pending.queue_end.max(queue_offset.map_or(0, |offset| offset + 1));
    }
    timers.due.set();
}
