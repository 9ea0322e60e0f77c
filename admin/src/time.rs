//! Parses and formats times for operators, in the local time zone.
use chrono::{Local, NaiveDateTime, TimeZone};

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

pub(crate) const FORMS: &str = "now, ms since 1970, yyyy-MM-dd#HH:mm:ss:SSS or yyyy-MM-dd HH:mm:ss";

pub(crate) fn parse(text: &str) -> Option<i64> {
    let local = |form| Local.from_local_datetime(&NaiveDateTime::parse_from_str(text, form).ok()?).earliest();
    let dated = ["%Y-%m-%d#%H:%M:%S:%3f", "%Y-%m-%d %H:%M:%S%.f", "%Y-%m-%dT%H:%M:%S%.f"].into_iter().find_map(local);
    dated.map(|time| time.timestamp_millis()).or(text.parse().ok()).or((text == "now").then(now_ms))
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
}
