//! Where enqueuing resumes after a start, and what the start has found out about the timers from before it.
use super::slots::{Layout, MasterProgress};
use super::times::Times;
use std::cell::{Cell, RefCell};
use std::collections::HashSet;
use std::ops::RangeInclusive;
use uringmq_proto::types::PhyOffset;

/// The two timer queue offsets of `timercheck`. A master saves them equal.
#[derive(Clone, Copy)]
pub struct SavedOffsets {
    /// On a former slave, where its own enqueuing must begin.
    pub own: i64,
    /// On a former slave, how far its master had got.
    pub master: i64,
}

/// The timer queue offset at which enqueuing resumes: `after_last`, which follows the message of the newest timer log
/// unit, but within the saved offsets. Retention or a truncation may have left it outside the queue.
pub fn resume_offset(saved: SavedOffsets, after_last: Option<u64>) -> u64 {
    let earliest = u64::try_from(saved.own.min(saved.master)).unwrap_or(0);
    let latest = u64::try_from(saved.master).unwrap_or(0);
    after_last.map_or(earliest, |offset| offset.clamp(earliest, latest))
}

/// The time from which a start without saved progress delivers: that of the wheel's first slot, or the store time of the
/// timer queue's first message, so that each timer gets its own slot. It is kept within `possible_ms`.
pub fn first_read_ms(
    first_slot_ms: Option<i64>,
    first_stored_ms: Option<i64>,
    possible_ms: RangeInclusive<i64>,
) -> i64 {
    let (oldest_ms, now_ms) = possible_ms.into_inner();
    [first_slot_ms, first_stored_ms].into_iter().flatten().fold(now_ms, i64::min).max(oldest_ms)
}

#[derive(Default)]
pub struct Resumed {
    /// On a promoted slave, the former master's progress.
    master: Cell<Option<MasterProgress>>,
    /// The commit log offsets of timers that were enqueued before this start, but beyond the saved progress. They must
    /// not be enqueued again.
    enqueued: RefCell<HashSet<PhyOffset>>,
    walked: Cell<u64>,
    is_recounted: Cell<bool>,
}

impl Resumed {
    /// Call with the saved progress, and the number of timer log units that recovery has read.
    pub fn start(&self, saved: SavedOffsets, read_ms: i64, walked: u64) {
        if saved.master > saved.own {
            self.master.set(Some(MasterProgress { enqueued_to: saved.master, done_ms: read_ms }));
        }
        self.walked.set(walked);
    }

    /// Whether this broker was promoted, and its copy of `timercheck` shows that the former master delivered the timer.
    pub fn master_has_delivered(&self, layout: Layout, queue_offset: i64, times: &Times) -> bool {
        self.master.get().is_some_and(|master| master.has_delivered(layout, queue_offset, times))
    }

    /// Records the timers that are on the wheel although they lie beyond the resume offset.
    pub fn found_enqueued(&self, timers: HashSet<PhyOffset>) {
        self.walked.set(self.walked.get() + timers.len() as u64);
        self.enqueued.replace(timers);
    }

    /// Whether the timer at `phy` is one of those. Returns true once for each.
    pub fn take_enqueued(&self, phy: PhyOffset) -> bool {
        self.enqueued.borrow_mut().remove(&phy)
    }

    /// How many of those are left.
    pub fn enqueued_count(&self) -> usize {
        self.enqueued.borrow().len()
    }

    /// The number of timer log units read before the broker was ready.
    pub fn walked(&self) -> u64 {
        self.walked.get()
    }

    /// Whether the recount of pending timers has ended. No timer is carried until then.
    pub fn is_recounted(&self) -> bool {
        self.is_recounted.get()
    }

    pub fn end_recount(&self) {
        self.is_recounted.set(true);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn enqueuing_resumes_after_the_newest_unit_within_the_saved_offsets() {
        for (own, master, after_last, want, why) in [
            (5, 5, None, 5, "the timer log is empty"),
            (5, 5, Some(9), 5, "the wheel may lack units after the save"),
            (5, 5, Some(2), 5, "the last timers were skipped"),
            (3, 8, None, 3, "a promoted slave"),
            (3, 8, Some(6), 6, "it had begun to enqueue"),
            (8, 3, Some(9), 3, "its master was behind it"),
            (-1, -1, Some(4), 0, "invalid offsets"),
        ] {
            assert_eq!(resume_offset(SavedOffsets { own, master }, after_last), want, "{why}");
        }
    }

    #[test]
    fn without_saved_progress_delivery_begins_with_the_first_timer() {
        for (first_slot_ms, first_stored_ms, want, why) in [
            (None, None, 9000, "a new store"),
            (None, Some(4000), 4000, "a kill before the first timer was enqueued"),
            (Some(12_000), Some(4000), 4000, "a timer that is not on the wheel yet may be due before its first slot"),
            (Some(3000), Some(4000), 3000, "a timer was overdue when it was stored"),
            (None, Some(5), 1000, "older than the wheel reaches"),
        ] {
            assert_eq!(first_read_ms(first_slot_ms, first_stored_ms, 1000..=9000), want, "{why}");
        }
    }

    #[test]
    fn only_a_promoted_slave_skips_what_its_master_delivered() {
        let layout = Layout { precision_ms: 1000, window_ms: 100_000 };
        let times = Times { out_ms: 20_000, due_ms: 20_001, stored_ms: 0, skew_ms: 0, date: None };
        for (own, want) in [(3, true), (8, false)] {
            let resumed = Resumed::default();
            resumed.start(SavedOffsets { own, master: 8 }, 30_000, 0);
            assert_eq!(resumed.master_has_delivered(layout, 4, &times), want, "{own}");
        }
    }

    #[test]
    fn a_timer_on_the_wheel_is_skipped_once() {
        let resumed = Resumed::default();
        resumed.found_enqueued(HashSet::from([PhyOffset(7)]));
        assert_eq!([6, 7, 7].map(|phy| resumed.take_enqueued(PhyOffset(phy))), [false, true, false]);
        assert_eq!(resumed.walked(), 1);
    }
}
