//! Chooses a timer's slot on the wheel, and tells from a master's progress whether it has delivered a timer. All times
//! are steady times.
use super::skew::floor_ms;
use super::times::Times;
use crate::config::BrokerConfig;

/// The assumed maximum lag between a master storing a timer message and putting it on the wheel.
pub(super) const LATE_MS: i64 = 10_000;

/// The shape of a wheel.
#[derive(Clone, Copy)]
pub struct Layout {
    pub precision_ms: i64,
    /// The roll window: how far ahead the wheel reaches.
    pub window_ms: i64,
}

/// Where a timer goes on the wheel.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Placement {
    pub slot_ms: i64,
    /// The timer is due beyond the roll window, and is stored again at the start of this slot.
    pub rolls: bool,
}

impl Layout {
    pub fn of(config: &BrokerConfig) -> Self {
        let precision_ms = config.timer_precision_ms;
        Layout { precision_ms, window_ms: config.timer_roll_window_slots.saturating_mul(precision_ms) }
    }

    /// Places a timer that is enqueued in the slot `write_ms`. The slots before `earliest_ms` take no more timers.
    pub fn place(self, times: &Times, write_ms: i64, earliest_ms: i64) -> Placement {
        let own = self.own_slot(times);
        if own.rolls && times.out_ms > write_ms {
            // Roll the timer no later than in the slot that replicas compute from its store time. Once the replicated
            // progress passes that slot, a new master would assume that the timer has rolled, and skip it.
            return Placement { slot_ms: own.slot_ms.min(write_ms + self.window_ms).max(earliest_ms), rolls: true };
        }
        self.slot_for(times.out_ms, write_ms, earliest_ms)
    }

    /// The place that a record gets if it is enqueued at its store time. This depends only on the record and the
    /// settings, so all replicas agree on it.
    pub fn own_slot(self, times: &Times) -> Placement {
        self.slot_for(self.floor(times.out_ms), self.floor(times.stored_ms), i64::MIN)
    }

    /// An upper bound on the slot that a master chose. A message that was due soon may have been enqueued up to
    /// `LATE_MS` late, on a later slot.
    fn latest_master_slot(self, times: &Times) -> i64 {
        let stored_ms = self.floor(times.stored_ms);
        self.slot_for(self.floor(times.out_ms), stored_ms, stored_ms.saturating_add(LATE_MS)).slot_ms
    }

    /// The slot is `out_ms`, unless that is before `earliest_ms` or beyond the roll window, which starts at `write_ms`.
    fn slot_for(self, out_ms: i64, write_ms: i64, earliest_ms: i64) -> Placement {
        let window_ms = self.window_ms;
        let ahead_ms = out_ms.saturating_sub(write_ms);
        if ahead_ms < window_ms {
            return Placement { slot_ms: out_ms.max(earliest_ms), rolls: false };
        }
        // A timer just beyond the window advances by only half a window, so that it does not roll shortly before it is
        // due.
        let step_ms = if ahead_ms - window_ms < window_ms / 3 { self.floor(window_ms / 2) } else { window_ms };
        Placement { slot_ms: write_ms + step_ms, rolls: true }
    }

    fn floor(self, ms: i64) -> i64 {
        floor_ms(ms, self.precision_ms)
    }
}

/// A master's progress, as its slave has copied it from `timercheck`.
#[derive(Clone, Copy)]
pub struct MasterProgress {
    /// The master has put all timer queue offsets before this one on its wheel.
    pub enqueued_to: i64,
    /// It has finished all slots before this time.
    pub done_ms: i64,
}

impl MasterProgress {
    /// Whether the master has certainly delivered the timer at this offset of the timer queue.
    pub fn has_delivered(self, layout: Layout, queue_offset: i64, times: &Times) -> bool {
        queue_offset < self.enqueued_to && layout.latest_master_slot(times) < self.done_ms
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const WINDOW: i64 = 172_800_000;
    const LAYOUT: Layout = Layout { precision_ms: 1000, window_ms: WINDOW };

    fn times(out_ms: i64, stored_ms: i64) -> Times {
        Times { out_ms, due_ms: out_ms.saturating_add(1), stored_ms, skew_ms: 0, date: None }
    }

    fn waits(slot_ms: i64) -> Placement {
        Placement { slot_ms, rolls: false }
    }

    fn rolls(slot_ms: i64) -> Placement {
        Placement { slot_ms, rolls: true }
    }

    #[test]
    fn the_masters_latest_slot_follows_from_the_store_time() {
        let latest = |out_ms| LAYOUT.latest_master_slot(&times(out_ms, 50_000));
        assert_eq!(latest(90_000), 90_000);
        assert_eq!(latest(52_000), 50_000 + LATE_MS, "it may have been enqueued late");
        assert_eq!(latest(50_000 + 2 * WINDOW), 50_000 + WINDOW, "it rolled");
    }

    #[test]
    fn a_timer_gets_its_own_slot_or_rolls_if_beyond_the_window() {
        for (out_ms, want) in [
            (9000, waits(9000)),
            (4000, waits(5000)),
            (5000 + WINDOW - 1000, waits(5000 + WINDOW - 1000)),
            (5000 + WINDOW, rolls(5000 + WINDOW / 2)),
            (5000 + WINDOW + WINDOW / 3, rolls(5000 + WINDOW)),
            (i64::MAX, rolls(5000 + WINDOW)),
        ] {
            assert_eq!(LAYOUT.slot_for(out_ms, 5000, 5000), want, "{out_ms}");
        }
    }

    #[test]
    fn half_of_an_odd_window_ends_at_the_start_of_a_slot() {
        assert_eq!(Layout { precision_ms: 1000, window_ms: 9000 }.slot_for(14_000, 5000, 5000), rolls(9000));
        assert_eq!(Layout { precision_ms: 100, window_ms: 300 }.slot_for(5300, 5000, 5000), rolls(5100));
    }

    #[test]
    fn a_timer_that_is_enqueued_late_rolls_where_replicas_expect_it() {
        let layout = Layout { precision_ms: 1000, window_ms: 10_000 };
        for (write_ms, want, why) in [
            (5000, rolls(15_000), "enqueued at once"),
            (9000, rolls(15_000), "enqueued late"),
            (2000, rolls(12_000), "the wheel reaches no further"),
            (45_000, rolls(45_000), "its own slot is finished"),
            (60_000, waits(60_000), "it is overdue"),
        ] {
            assert_eq!(layout.place(&times(50_000, 5000), write_ms, write_ms), want, "{why}");
        }
    }

    #[test]
    fn a_master_has_delivered_what_it_enqueued_in_a_finished_slot() {
        let master = MasterProgress { enqueued_to: 7, done_ms: 61_000 };
        for (queue_offset, out_ms, stored_ms, want) in
            [(6, 60_000, 0, true), (7, 60_000, 0, false), (6, 61_000, 0, false), (6, 52_000, 51_000, false)]
        {
            let found = master.has_delivered(LAYOUT, queue_offset, &times(out_ms, stored_ms));
            assert_eq!(found, want, "{queue_offset} {out_ms} {stored_ms}");
        }
    }
}
