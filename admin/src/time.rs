//! Parses and formats times for operators, in the local time zone.
use chrono::{DateTime, Local, NaiveDateTime, TimeZone};
use std::ops::Range;

pub(crate) fn now_ms() -> i64 {
    Local::now().timestamp_millis()
}

/// Formats ms since the epoch as local time. An unknown time (zero or negative) is shown as `-`.
pub fn show(ms: i64) -> String {
    let time = Local.timestamp_millis_opt(ms).single().filter(|_| ms > 0);
    time.map_or("-".to_owned(), |time| time.format("%Y-%m-%d %H:%M:%S%.3f").to_string())
}

pub(crate) fn show_span(ms: i64) -> String {
    match ms / 1000 {
        0 => format!("{ms} ms"),
        seconds @ ..120 => format!("{seconds} s"),
        seconds @ ..7200 => format!("{} min", seconds / 60),
        seconds @ ..172_800 => format!("{} h", seconds / 3600),
        seconds => format!("{} days", seconds / 86_400),
    }
}

pub(crate) const FORMS: &str = "now; a time ago, as 90m or 2d; a local time, as 2026-01-31, '2026-01-31 08:00:00' or \
                                20260131080000; RFC 3339; or seconds or ms since 1970";

const LOCAL_FORMS: [&str; 5] =
    ["%Y-%m-%d#%H:%M:%S:%3f", "%Y-%m-%d %H:%M:%S%.f", "%Y-%m-%dT%H:%M:%S%.f", "%Y-%m-%d %H:%M", "%Y-%m-%dT%H:%M"];
/// Numbers in this range are seconds, from 2001 on. As ms they would lie before 1974.
const SECONDS: Range<i64> = 1_000_000_000..100_000_000_000;

/// Parses one of [`FORMS`] into ms since the epoch.
pub(crate) fn parse(text: &str) -> Option<i64> {
    let text = text.trim();
    let local = |text: &str, form: &str| {
        let time = Local.from_local_datetime(&NaiveDateTime::parse_from_str(text, form).ok()?).earliest()?;
        Some(time.timestamp_millis())
    };
    if let Ok(number) = text.parse::<i64>() {
        return match text.len() {
            // As ms, 14 digits would lie after the year 2286, so an invalid date is rejected rather than read as ms.
            14 => local(text, "%Y%m%d%H%M%S"),
            8 if text.starts_with("20") => local(&format!("{text}000000"), "%Y%m%d%H%M%S").or(Some(number)),
            _ if SECONDS.contains(&number) => Some(number * 1000),
            _ => Some(number),
        };
    }
    let ago = || {
        let duration = humantime::parse_duration(text.strip_suffix(" ago").unwrap_or(text).trim_start_matches('-'));
        Some((now_ms() - i64::try_from(duration.ok()?.as_millis()).ok()?).max(0))
    };
    (LOCAL_FORMS.iter().find_map(|form| local(text, form)))
        .or_else(|| local(&format!("{text} 00:00"), "%Y-%m-%d %H:%M"))
        .or_else(|| DateTime::parse_from_rfc3339(text).ok().map(|time| time.timestamp_millis()))
        .or_else(ago)
        .or_else(|| (text == "now").then(now_ms))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_time_that_is_shown_can_be_typed() {
        let ms = parse("2026-01-15#04:05:06:789").unwrap();
        assert_eq!(show(ms), "2026-01-15 04:05:06.789");
        assert_eq!([parse(&show(ms)), parse(&ms.to_string()), parse("yesterday")], [Some(ms), Some(ms), None]);
    }

    #[test]
    fn every_form_of_a_time_means_the_same() {
        let ms = parse("2026-01-01 00:00:00").unwrap();
        for text in ["20260101000000", "20260101", "2026-01-01", "2026-01-01T00:00", &(ms / 1000).to_string()] {
            assert_eq!(parse(text), Some(ms), "{text}");
        }
        assert_eq!(["1970-01-01T08:00:01+08:00", "1000", "0", "-1"].map(parse), [1000, 1000, 0, -1].map(Some));
        assert_eq!(["20261301000000", "2026-02-30", "1 hr later", ""].map(parse), [None; 4]);
    }

    #[test]
    fn a_duration_lies_in_the_past() {
        for text in ["90m", "1h30m", "-1h 30min", "5400s ago"] {
            let (before, ms, after) = (now_ms(), parse(text).unwrap(), now_ms());
            assert!((before..=after).contains(&(ms + 5_400_000)), "{text}");
        }
    }
}
