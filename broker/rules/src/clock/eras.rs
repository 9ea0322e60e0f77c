//! The history of a wall clock's steps, which turns its past readings into steady time.
//!
//! An *era* is the time between two steps. Within it, steady time is the reading minus a constant *skew*. For example,
//! a clock without skew that is set back from 1000 to 400 begins an era with a skew of -600. The reading 700 then means
//! 700 or 1300, and the log offset of its record helps to tell which.
use serde::{Deserialize, Serialize};
use std::cmp::Reverse;

/// Beyond this number of eras, the smallest step is forgotten.
const ERAS_MAX: usize = 64;
/// A reading may be this far ahead of the present and still belong to it. Some are rounded up, to be unique.
const AHEAD_MS: i64 = 1000;

/// The time between two steps.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Era {
    /// No record below this log offset has a reading of this era.
    pub phy: u64,
    /// Wall time minus steady time.
    pub skew_ms: i64,
    /// The step happened between these two steady times.
    pub after_ms: i64,
    pub noticed_ms: i64,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Eras {
    /// The skew before the first step.
    first_skew_ms: i64,
    /// How far the readings of an era have been found ahead of its end, because a step was not recorded.
    overrun_ms: i64,
    /// The later eras, oldest first.
    steps: Vec<Era>,
}

impl Eras {
    pub(crate) fn has_steps(&self) -> bool {
        !self.steps.is_empty()
    }

    pub(crate) fn skew_ms(&self) -> i64 {
        self.steps.last().map_or(self.first_skew_ms, |era| era.skew_ms)
    }

    pub(crate) fn skews_ms(&self) -> impl Iterator<Item = i64> {
        self.all().map(|(era, _)| era.skew_ms)
    }

    /// A damaged record can have any store time, so `ms` is limited to keep sums from overflowing.
    pub(crate) fn record_overrun(&mut self, ms: i64) {
        self.overrun_ms = self.overrun_ms.max(ms.min(i64::MAX / 4));
    }

    /// Each era, with the steady time by which it had ended.
    fn all(&self) -> impl Iterator<Item = (Era, Option<i64>)> {
        let first = Era { phy: 0, skew_ms: self.first_skew_ms, after_ms: i64::MIN, noticed_ms: i64::MIN };
        let ends = self.steps.iter().map(|next| Some(next.noticed_ms)).chain([None]);
        [first].into_iter().chain(self.steps.iter().copied()).zip(ends)
    }

    /// How far each step moved the clock forward.
    fn sizes_ms(&self) -> impl Iterator<Item = i64> {
        self.all().zip(&self.steps).map(|((before, _), era)| era.skew_ms - before.skew_ms)
    }

    pub(crate) fn push(&mut self, era: Era) {
        let smallest = self.sizes_ms().enumerate().min_by_key(|(_, size_ms)| size_ms.abs());
        if self.steps.len() >= ERAS_MAX
            && let Some((index, _)) = smallest
        {
            self.steps.remove(index);
        }
        self.steps.push(era);
    }

    /// Appends those steps of `other` that are newer than all of these.
    pub(crate) fn extend(&mut self, other: &Eras) {
        let known_ms = self.steps.last().map_or(i64::MIN, |era| era.noticed_ms);
        for era in other.steps.iter().filter(|era| era.noticed_ms > known_ms) {
            self.push(*era);
        }
    }

    /// Moves the steady time of every reading forward by `ms`.
    pub(crate) fn shift(&mut self, ms: i64) {
        self.first_skew_ms -= ms;
        for era in &mut self.steps {
            era.skew_ms -= ms;
            era.after_ms += ms;
            era.noticed_ms += ms;
        }
    }

    /// Adapts to a log that was cut at `end`.
    pub(crate) fn lower_to(&mut self, end: u64) {
        for era in &mut self.steps {
            era.phy = era.phy.min(end);
        }
    }

    /// The steady time at which the clock showed `reading_ms`, before the record at `phy` was stored. If it showed that
    /// more than once, the latest time counts, so that no wait is cut short. If it never did, the nearest era counts.
    pub(crate) fn steady_of(&self, reading_ms: i64, phy: u64, now_ms: impl Fn() -> i64) -> i64 {
        if !self.has_steps() {
            return reading_ms.saturating_sub(self.first_skew_ms);
        }
        let candidates = self.all().filter(|(era, _)| era.phy <= phy).map(|(era, end_ms)| {
            let steady_ms = reading_ms.saturating_sub(era.skew_ms);
            let nearest_ms = steady_ms.max(era.after_ms).min(end_ms.unwrap_or_else(|| now_ms() + AHEAD_MS));
            let distance_ms = steady_ms.abs_diff(nearest_ms);
            (Reverse(distance_ms), steady_ms.min(end_ms.unwrap_or(i64::MAX)))
        });
        let (_, steady_ms) = candidates.max().expect("the first era begins at offset 0");
        steady_ms
    }

    /// The steady time of a date that a user gave. Unless the clock has shown it since its last step, it may be the
    /// true time or a store time of a clock that was wrong. The earliest meaning counts, so that a search skips
    /// nothing.
    pub(crate) fn steady_of_date(&self, date_ms: i64, now_ms: i64) -> i64 {
        let by_present_ms = date_ms.saturating_sub(self.skew_ms());
        if self.steps.last().is_none_or(|era| (era.noticed_ms..=now_ms + AHEAD_MS).contains(&by_present_ms)) {
            return by_present_ms;
        }
        self.earliest_of_date(date_ms)
    }

    /// The earliest steady time that a date can mean: by the present clock, or when an earlier one showed it.
    pub(crate) fn earliest_of_date(&self, date_ms: i64) -> i64 {
        let shown = self.all().filter_map(|(era, end_ms)| {
            let steady_ms = date_ms.saturating_sub(era.skew_ms);
            (era.after_ms..=end_ms?).contains(&steady_ms).then_some(steady_ms)
        });
        shown.fold(date_ms.saturating_sub(self.skew_ms()), i64::min)
    }

    /// The lowest reading since the steady time `from_ms`.
    pub(crate) fn lowest_since(&self, from_ms: i64) -> i64 {
        let recent = self.all().filter(|(_, end_ms)| end_ms.is_none_or(|end_ms| end_ms >= from_ms));
        recent.map(|(era, _)| era.after_ms.max(from_ms) + era.skew_ms).min().expect("the last era has no end")
    }

    /// The highest reading that a record from `phy` on can have at the steady time `now_ms`.
    pub(crate) fn highest_from(&self, phy: u64, now_ms: i64) -> i64 {
        let ended = self.all().zip(&self.steps).filter(|(_, next)| next.phy > phy);
        ended
            .map(|((era, _), next)| next.noticed_ms + era.skew_ms + self.overrun_ms)
            .fold(now_ms + self.skew_ms(), i64::max)
    }

    /// The sum of the backward steps, which bounds how far a reading can be below an earlier one.
    pub(crate) fn setback_ms(&self) -> i64 {
        self.sizes_ms().map(|size_ms| (-size_ms).max(0)).sum::<i64>() + self.overrun_ms
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const HOUR: i64 = 3_600_000;

    /// A clock that is wrong by `error_ms` from hour 10 and offset 100 until hour 12 and offset 200.
    fn corrected(error_ms: i64) -> Eras {
        let era = |phy, skew_ms, at_ms| Era { phy, skew_ms, after_ms: at_ms, noticed_ms: at_ms };
        Eras { first_skew_ms: 0, overrun_ms: 0, steps: vec![era(100, error_ms, 10 * HOUR), era(200, 0, 12 * HOUR)] }
    }

    #[test]
    fn every_reading_gets_its_true_time() {
        for error_ms in [5000, -5000, HOUR, -HOUR, 9000 * HOUR, -9000 * HOUR] {
            let records = [(99, 10 * HOUR - 1, 0), (100, 10 * HOUR + 1, error_ms), (200, 12 * HOUR + 1, 0)];
            for (phy, true_ms, error) in records {
                assert_eq!(corrected(error_ms).steady_of(true_ms + error, phy, || 20 * HOUR), true_ms, "{error_ms}");
            }
        }
    }

    #[test]
    fn a_reading_that_was_copied_after_a_step_is_never_too_old() {
        assert_eq!(corrected(HOUR).steady_of(9 * HOUR, 150, || 20 * HOUR), 9 * HOUR);
        assert_eq!(corrected(100 * HOUR).steady_of(111 * HOUR, 250, || 20 * HOUR), 11 * HOUR);
        assert_eq!(corrected(-HOUR).steady_of(9 * HOUR + 5, 150, || 20 * HOUR), 10 * HOUR + 5, "shown twice");
    }

    #[test]
    fn a_date_that_was_shown_twice_has_an_earlier_meaning() {
        let (eras, date_ms) = (corrected(HOUR), 12 * HOUR + 5);
        assert_eq!(
            [eras.steady_of_date(date_ms, 20 * HOUR), eras.earliest_of_date(date_ms)],
            [date_ms, date_ms - HOUR]
        );
        assert_eq!(eras.earliest_of_date(14 * HOUR), 14 * HOUR);
    }

    #[test]
    fn the_bounds_of_readings_cover_a_wrong_era_only_while_it_matters() {
        let (behind, ahead) = (corrected(-5 * HOUR), corrected(5 * HOUR));
        assert_eq!([9, 11, 13].map(|hour| behind.lowest_since(hour * HOUR) / HOUR), [5, 6, 13]);
        assert_eq!([199, 200].map(|phy| ahead.highest_from(phy, 13 * HOUR) / HOUR), [17, 13]);
        assert_eq!((ahead.setback_ms(), Eras::default().setback_ms()), (5 * HOUR, 0));
    }

    #[test]
    fn many_small_steps_do_not_displace_a_large_one() {
        let mut eras = corrected(HOUR);
        for n in 1..500 {
            let at_ms = (12 + n) * HOUR;
            eras.push(Era { phy: 200 + n as u64, skew_ms: 30 * n, after_ms: at_ms, noticed_ms: at_ms });
        }
        assert_eq!((eras.steps.len(), eras.skew_ms()), (ERAS_MAX, 30 * 499));
        assert_eq!(eras.steady_of(12 * HOUR, 150, || 600 * HOUR), 11 * HOUR);
    }
}
