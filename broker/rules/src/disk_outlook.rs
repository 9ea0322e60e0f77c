//! Estimates when a disk will be full. It follows only the bytes that a short disk cannot free, so a log whose messages
//! are all consumed in time gives no warning, however fast it grows.
use std::collections::VecDeque;
use uringmq_base::units::HOUR_MS;

const DAY_MS: i64 = 24 * HOUR_MS;
/// The last hour's rate is known once the samples span this long. The last day's needs a whole day, because a backlog
/// that grows by day may drain at night.
const SPAN_MIN_MS: i64 = 300_000;
/// Samples are kept about this far apart, which bounds their number.
const SPACING_MS: i64 = 60_000;
/// The last day's rate warns this many times earlier than `diskFullWarningHours`: a week ahead, by default.
const SLOW_FACTOR: f64 = 7.0;

/// The time over which a rate was measured.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Window {
    Hour,
    Day,
}

#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Forecast {
    /// The time until sends are refused.
    pub hours: f64,
    pub window: Window,
    /// Whether that is soon enough for a warning.
    pub is_near: bool,
}

#[derive(Clone, Copy, Debug)]
pub struct Limits {
    /// The use of the disk from which sends are refused.
    pub full_bytes: u64,
    /// Growth up to this size is ignored. A sample can be off by a segment that is just being created or deleted.
    pub noise_bytes: u64,
    /// `diskFullWarningHours`.
    pub warning_hours: u32,
}

#[derive(Clone, Copy, Debug)]
struct Sample {
    steady_ms: i64,
    bytes: u64,
}

/// The bytes of one disk that cannot be freed, over the last day. The oldest sample is first.
#[derive(Debug, Default)]
pub struct Trend(VecDeque<Sample>);

impl Trend {
    pub fn add(&mut self, steady_ms: i64, bytes: u64) {
        let samples = &mut self.0;
        if samples.iter().nth_back(1).is_some_and(|earlier| steady_ms - earlier.steady_ms < SPACING_MS) {
            samples.pop_back();
        }
        samples.push_back(Sample { steady_ms, bytes });
        // One sample that is at least a day old stays.
        while samples.get(1).is_some_and(|second| steady_ms - second.steady_ms >= DAY_MS) {
            samples.pop_front();
        }
    }

    /// Returns `None` if nothing has grown, or if the samples span too little time. The last hour's rate counts only if
    /// it calls for a warning, or while the last day gives none.
    pub fn forecast(&self, limits: Limits) -> Option<Forecast> {
        let by = |window, hours_max: f64| {
            self.hours_left(window, limits).map(|hours| Forecast { hours, window, is_near: hours < hours_max })
        };
        let warning_hours = f64::from(limits.warning_hours);
        match by(Window::Hour, warning_hours) {
            Some(by_hour) if by_hour.is_near => Some(by_hour),
            by_hour => by(Window::Day, warning_hours * SLOW_FACTOR).or(by_hour),
        }
    }

    fn hours_left(&self, window: Window, limits: Limits) -> Option<f64> {
        let last = self.0.back()?;
        let before = |ms: i64| self.0.iter().rfind(|sample| last.steady_ms - sample.steady_ms >= ms);
        let first = match window {
            Window::Hour => before(HOUR_MS).or_else(|| before(SPAN_MIN_MS).and(self.0.front()))?,
            Window::Day => before(DAY_MS)?,
        };
        let grown_bytes = last.bytes.saturating_sub(first.bytes);
        if grown_bytes <= limits.noise_bytes {
            return None;
        }
        let hours = (last.steady_ms - first.steady_ms) as f64 / HOUR_MS as f64;
        Some(limits.full_bytes.saturating_sub(last.bytes) as f64 * hours / grown_bytes as f64)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const LIMITS: Limits = Limits { full_bytes: 1_000_000, noise_bytes: 100, warning_hours: 24 };

    /// Samples `bytes_at(minute)` every minute, up to and including `minutes`.
    fn trend(minutes: u64, bytes_at: fn(u64) -> u64) -> Trend {
        let mut trend = Trend::default();
        (0..=minutes).for_each(|minute| trend.add(minute as i64 * 60_000, bytes_at(minute)));
        trend
    }

    #[test]
    fn the_forecast_follows_the_rate_that_matters() {
        use Window::{Day, Hour};
        type Case = (&'static str, u64, fn(u64) -> u64, Option<(u64, Window, bool)>);
        let cases: [Case; 11] = [
            ("level", 3000, |_| 800_000, None),
            ("falling", 3000, |minute| 800_000 - minute * 100, None),
            ("too early to say", 4, |minute| minute * 1000, None),
            ("a flood", 10, |minute| minute * 1000, Some((16, Hour, true))),
            ("one new segment", 10, |minute| 999_000 + minute / 10 * 100, None),
            ("slow, on the first day", 600, |minute| minute * 100, Some((156, Hour, false))),
            ("slow, and full within a week", 1500, |minute| minute * 100, Some((141, Day, true))),
            ("slow, and full in months", 1500, |minute| minute * 10, Some((1641, Day, false))),
            ("a flood after a level day", 1500, |minute| minute.saturating_sub(1440) * 1000, Some((15, Hour, true))),
            ("a backlog that drains each night", 2000, |minute| minute % 1440 * 100, Some((157, Hour, false))),
            ("beyond the limit", 10, |minute| 2_000_000 + minute * 1000, Some((0, Hour, true))),
        ];
        for (name, minutes, bytes_at, wanted) in cases {
            let forecast = trend(minutes, bytes_at).forecast(LIMITS);
            assert_eq!(forecast.map(|it| (it.hours as u64, it.window, it.is_near)), wanted, "{name}");
        }
    }

    #[test]
    fn zero_warning_hours_give_an_estimate_but_no_warning() {
        let forecast = trend(10, |minute| minute * 1000).forecast(Limits { warning_hours: 0, ..LIMITS });
        assert_eq!(forecast.map(|it| (it.hours as u64, it.is_near)), Some((16, false)));
    }

    #[test]
    fn frequent_samples_take_bounded_memory() {
        let mut trend = Trend::default();
        (0..3 * DAY_MS).step_by(5000).for_each(|steady_ms| trend.add(steady_ms, steady_ms as u64));
        assert!((1000..3000).contains(&trend.0.len()), "{}", trend.0.len());
        assert!(trend.hours_left(Window::Day, LIMITS).is_some());
    }
}
