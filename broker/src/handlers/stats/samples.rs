//! Periodic samples of the broker's traffic counters. `GET_BROKER_RUNTIME_INFO` derives its TPS values and its message
//! totals at the start of today and yesterday from them.
use chrono::{Local, TimeZone};
use std::collections::VecDeque;
use uringmq_broker_shard::traffic::Totals;

const PERIOD_MS: i64 = 10_000;
/// The lengths of the rate windows, as multiples of `PERIOD_MS`.
const WINDOWS: [usize; 3] = [1, 6, 60];

#[derive(Clone, Copy, Default)]
pub(super) struct Sample {
    /// The steady time.
    pub at_ms: i64,
    pub totals: Totals,
}

#[derive(Default)]
pub(crate) struct Samples {
    /// Enough samples to span the longest window, oldest first.
    recent: VecDeque<Sample>,
    day: Option<i64>,
    /// The totals at the start of today and of yesterday; zero if the broker started later.
    pub mornings: (Totals, Totals),
}

impl Samples {
    /// Adds a sample. `skew_ms` is the wall clock minus the steady time.
    pub(super) fn push(&mut self, sample: Sample, skew_ms: i64) {
        // Drop a sample only if it follows the last by less than half a period, because the timer is not exact.
        let is_too_soon = |last: &Sample| sample.at_ms - last.at_ms < PERIOD_MS / 2;
        if !self.recent.back().is_some_and(is_too_soon) {
            if self.recent.len() > WINDOWS[2] {
                self.recent.pop_front();
            }
            self.recent.push_back(sample);
        }
        let today = local_day(sample.at_ms + skew_ms);
        let previous = self.day.replace(today);
        if previous.is_some_and(|before| before != today) {
            self.mornings = (sample.totals, self.mornings.0);
        }
    }

    /// The rates over 10, 60 and 600 s in the Apache broker's format. A window with too few samples is left empty.
    pub(crate) fn rates(&self, count: impl Fn(&Totals) -> u64) -> String {
        let rate = |periods| {
            let first = self.recent.iter().nth_back(periods)?;
            let last = self.recent.back()?;
            let counted = count(&last.totals).saturating_sub(count(&first.totals));
            let ms = last.at_ms - first.at_ms;
            Some(format!("{:?}", if ms > 0 { counted as f64 * 1000.0 / ms as f64 } else { 0.0 }))
        };
        WINDOWS.map(|periods| rate(periods).unwrap_or_default()).join(" ")
    }
}

/// Days since 1970 in the local time zone.
fn local_day(now_ms: i64) -> i64 {
    Local
        .timestamp_millis_opt(now_ms)
        .single()
        .map_or(0, |now| now.naive_local().and_utc().timestamp().div_euclid(86_400))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn sample(at_ms: i64, put_messages: u64) -> Sample {
        Sample { at_ms, totals: Totals { put_messages, ..Totals::default() } }
    }

    #[test]
    fn rates_are_empty_until_there_are_enough_samples() {
        let mut samples = Samples::default();
        samples.push(sample(0, 0), 0);
        samples.push(sample(4999, 7), 0);
        assert_eq!(samples.rates(|t| t.put_messages), "  ");
        samples.push(sample(10_000, 1000), 0);
        assert_eq!(samples.rates(|t| t.put_messages), "100.0  ");
        (2..=70).for_each(|n| samples.push(sample(n * 10_000, n as u64 * 1000), 0));
        assert_eq!(samples.rates(|t| t.put_messages), "100.0 100.0 100.0");
        assert_eq!(samples.rates(|t| t.get_messages), "0.0 0.0 0.0");
        assert_eq!(samples.recent.len(), 61);
    }

    #[test]
    fn start_of_day_totals_roll_over_when_the_day_changes() {
        let mut samples = Samples::default();
        for (day, total, expected) in [(10, 5, (0, 0)), (11, 50, (50, 0)), (11, 60, (50, 0)), (12, 70, (70, 50))] {
            samples.push(sample(day * 86_400_000, total), 0);
            assert_eq!((samples.mornings.0.put_messages, samples.mornings.1.put_messages), expected);
        }
    }
}
