//! Keeps a timer from being delivered while its recall is being stored and added to the timer wheel. A recall is
//! acknowledged once it is in the commit log, but takes effect only when the timer service has added it to the wheel,
//! which may happen after the timer is due.
//!
//! A producer names the timer by a *recall handle*, which the broker has returned for its send. The time in that handle
//! identifies the timer's slot, and says whether the timer waits for a date or for a duration.
use super::skew::{Now, steady_slot};
use std::cell::RefCell;
use std::collections::BTreeMap;

#[derive(Default)]
struct SlotRecalls {
    /// The number of recalls that are still being appended to the commit log.
    storing: usize,
    /// The timer queue offset after the newest stored recall.
    queue_end: u64,
}

/// The recalls that may not be on the wheel yet, by the time of their slot in ms.
#[derive(Default)]
pub struct Recalls(RefCell<BTreeMap<i64, SlotRecalls>>);

impl Recalls {
    /// Call before a recall for this slot is appended to the commit log.
    pub fn begin(&self, slot_ms: i64) {
        self.0.borrow_mut().entry(slot_ms).or_default().storing += 1;
    }

    /// Call once after each [`Recalls::begin`], with the recall's offset in the timer queue if it was stored.
    pub fn end(&self, slot_ms: i64, queue_offset: Option<u64>) {
        let mut slots = self.0.borrow_mut();
        let pending = slots.get_mut(&slot_ms).expect("a slot stays paused while its recall is being stored");
        assert!(pending.storing > 0, "each recall ends only once");
        pending.storing -= 1;
        pending.queue_end = pending.queue_end.max(queue_offset.map_or(0, |offset| offset + 1));
    }

    /// Returns the time of the first slot with a recall that is not on the wheel yet. All records before the timer
    /// queue offset `enqueued_to` are on the wheel.
    pub fn first_slot(&self, enqueued_to: u64) -> Option<i64> {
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
pub fn handle_ms(out_ms: i64, is_duration: bool, now: Now, precision_ms: i64) -> i64 {
    if is_duration && precision_ms > 1 { steady_slot(out_ms, now.skew_ms, precision_ms) + 2 } else { out_ms + 1 }
}

/// Returns the wall time that a handle names now, and whether its timer waits for a duration. The inverse of
/// [`handle_ms()`].
pub fn read_handle(handle_ms: i64, now: Now, precision_ms: i64) -> (i64, bool) {
    if handle_ms > 0 && (handle_ms - 1) % precision_ms == 1 {
        return (now.wall_slot(handle_ms - 2, precision_ms).saturating_add(1), true);
    }
    (handle_ms, false)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_slot_is_paused_until_its_recalls_are_enqueued_or_have_failed() {
        let recalls = Recalls::default();
        recalls.begin(2000);
        recalls.begin(1000);
        assert_eq!(recalls.first_slot(99), Some(1000));
        recalls.end(1000, Some(7));
        assert_eq!([7, 8].map(|enqueued_to| recalls.first_slot(enqueued_to)), [Some(1000), Some(2000)]);
        recalls.end(2000, None);
        assert_eq!(recalls.first_slot(8), None);
    }

    #[test]
    fn the_handle_of_a_duration_follows_a_clock_step_and_that_of_a_date_does_not() {
        let sent = Now { wall_ms: 0, skew_ms: 0 };
        for (is_duration, skew_ms, handle, named_ms) in
            [(false, 0, 9001, 9001), (false, 5000, 9001, 9001), (true, 0, 9002, 9001), (true, 5000, 9002, 14_001)]
        {
            assert_eq!(handle_ms(9000, is_duration, sent, 1000), handle);
            assert_eq!(read_handle(handle, Now { skew_ms, ..sent }, 1000), (named_ms, is_duration));
        }
    }
}
