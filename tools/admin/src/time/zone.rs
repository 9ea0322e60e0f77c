//! The time zone in which a typed date is meant.
use chrono::{Local, NaiveDateTime, TimeZone};

pub enum Zone {
    Host,
    /// A browser's zone, as ascending pairs of a time in ms and the minutes east of UTC from then on.
    Offsets(Vec<(i64, i16)>),
}

impl Zone {
    pub(crate) const FORM: &str = "minutes east of UTC, then each change as MS:MINUTES, as in 60,1774746000000:120";

    /// Parses [`Zone::FORM`]. A zone's name would not do, because the server may have no time zone database.
    pub(crate) fn parse(text: &str) -> Option<Self> {
        let period = |item: &str| match item.split_once(':') {
            Some((since_ms, minutes)) => Some((since_ms.parse().ok()?, minutes.parse().ok()?)),
            None => Some((i64::MIN, item.parse().ok()?)),
        };
        let periods: Vec<(i64, i16)> = text.split(',').map(period).collect::<Option<_>>()?;
        (periods[0].0 == i64::MIN && periods.is_sorted_by(|a, b| a.0 < b.0)).then_some(Zone::Offsets(periods))
    }

    /// Returns ms since the epoch, or `None` if a change of the clocks skips or repeats `time`.
    pub(super) fn resolve(&self, time: NaiveDateTime) -> Option<i64> {
        let Zone::Offsets(periods) = self else {
            return Some(Local.from_local_datetime(&time).single()?.timestamp_millis());
        };
        let ends = periods.iter().skip(1).map(|(since_ms, _)| *since_ms).chain([i64::MAX]);
        let mut readings = periods.iter().zip(ends).filter_map(|(&(since_ms, minutes), end_ms)| {
            let ms = time.and_utc().timestamp_millis() - i64::from(minutes) * 60_000;
            (since_ms..end_ms).contains(&ms).then_some(ms)
        });
        let first = readings.next()?;
        if readings.next().is_some() { None } else { Some(first) }
    }
}
