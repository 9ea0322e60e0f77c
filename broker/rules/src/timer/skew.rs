//! Converts slots between wall time, in which records state them, and steady time, on which the wheel runs.
//!
//! The *skew* is wall time minus steady time. Suppose that it is 0 at 12:00, when one timer is sent for the date 12:10,
//! and one with a delay of 10 minutes. Both are due at steady 12:10. The clock is then set 5 minutes ahead, which makes
//! the skew 5 minutes. The first timer moves to steady 12:05, which is 12:10 on the wall clock. The second stays, and
//! fires at 12:15 on the wall clock.
use uringmq_proto::message::{self, prop};

/// The wall time, and its distance from steady time. The two agree even if the clock steps meanwhile.
#[derive(Clone, Copy)]
pub struct Now {
    /// The wall time in ms since the epoch.
    pub wall_ms: i64,
    /// Wall time minus steady time.
    pub skew_ms: i64,
}

impl Now {
    /// Completes the properties of a timer whose times were computed from `wall_ms`.
    pub fn push_skew(self, text: &mut String) {
        if self.skew_ms != 0 {
            message::push_property(text, prop::TIMER_SKEW_MS, &self.skew_ms.to_string());
        }
    }

    /// The inverse of [`steady_slot`]. That rounds down, so this rounds up.
    pub fn wall_slot(self, slot_ms: i64, precision_ms: i64) -> i64 {
        floor_ms(slot_ms.saturating_add(shift_ms(self.skew_ms) + precision_ms - 1), precision_ms)
    }
}

/// The skew by which slots are shifted. It is rounded to seconds, so that the small difference between the clocks of
/// two replicas moves no timer.
pub fn shift_ms(skew_ms: i64) -> i64 {
    skew_ms.saturating_add(500).div_euclid(1000).saturating_mul(1000)
}

/// The wheel slot, in steady time, for a `TIMER_OUT_MS`. It subtracts the rounded skew, and rounds down to a multiple
/// of `precision_ms`.
pub fn steady_slot(out_ms: i64, skew_ms: i64, precision_ms: i64) -> i64 {
    floor_ms(out_ms.saturating_sub(shift_ms(skew_ms)).max(0), precision_ms)
}

/// The slot time for `deliver_ms`: the largest multiple of `precision_ms` strictly below it.
pub fn slot_of(deliver_ms: i64, precision_ms: i64) -> i64 {
    deliver_ms - 1 - (deliver_ms - 1).rem_euclid(precision_ms)
}

/// The start of the slot of the time `ms`.
pub(super) fn floor_ms(ms: i64, precision_ms: i64) -> i64 {
    ms - ms.rem_euclid(precision_ms)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn slots_follow_the_skew_in_whole_seconds() {
        for (skew_ms, shift) in [(0, 0), (499, 0), (500, 1000), (-500, 0), (-501, -1000), (300_000, 300_000)] {
            assert_eq!(shift_ms(skew_ms), shift, "{skew_ms}");
            assert_eq!(steady_slot(600_000, skew_ms, 1000), 600_000 - shift, "{skew_ms}");
        }
        assert_eq!(steady_slot(1000, 5000, 1000), 0, "no slot is before 0");
    }

    #[test]
    fn a_steady_slot_survives_the_conversion_to_wall_time() {
        for precision_ms in [100, 1000, 3000] {
            for skew_ms in [0, 499, -501, 5000, -7321] {
                let wall_ms = Now { wall_ms: 0, skew_ms }.wall_slot(60_000, precision_ms);
                assert_eq!(steady_slot(wall_ms, skew_ms, precision_ms), 60_000, "{precision_ms} {skew_ms}");
            }
        }
    }

    #[test]
    fn a_slot_includes_its_end_but_not_its_start() {
        assert_eq!([9000, 9001, 10_000].map(|due_ms| slot_of(due_ms, 1000)), [8000, 9000, 9000]);
    }
}
