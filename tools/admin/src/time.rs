//! Parses and formats times for operators, in the local time zone.
mod zone;

pub use zone::Zone;

use chrono::{DateTime, Datelike, FixedOffset, Local, NaiveDateTime, TimeDelta, TimeZone};
use uringmq_config::typed::{InputError, Unit};

pub fn now_ms() -> i64 {
    Local::now().timestamp_millis()
}

/// Formats ms since the epoch as local time. An unknown time (zero or negative) is shown as `-`.
pub fn show(ms: i64) -> String {
    let time = if ms > 0 { Local.timestamp_millis_opt(ms).single() } else { None };
    time.map_or("-".to_owned(), |time| time.format("%Y-%m-%d %H:%M:%S%.3f").to_string())
}

/// Formats a time so that its reader can notice a mistake: with the time zone, and the distance from now.
pub fn describe(ms: i64) -> String {
    let Some(time) = Local.timestamp_millis_opt(ms).single() else { return format!("{ms} ms after 1970") };
    let age_ms = now_ms() - ms;
    let direction = if age_ms < 0 { "from now" } else { "ago" };
    format!("{} ({} {direction})", time.format("%Y-%m-%d %H:%M:%S %:z"), show_span(age_ms.abs()))
}

pub fn show_span(ms: i64) -> String {
    match ms / 1000 {
        0 => format!("{ms} ms"),
        seconds @ ..120 => format!("{seconds} s"),
        seconds @ ..7200 => format!("{} min", seconds / 60),
        seconds @ ..172_800 => format!("{} h", seconds / 3600),
        seconds => format!("{} days", seconds / 86_400),
    }
}

pub const FORMS: &str = "now; a time ago, as 90m or 2d; a local time, as 2026-01-31, '2026-01-31 08:00:00' or \
                                20260131080000; RFC 3339; or seconds or ms since 1970";

const LOCAL_FORMS: [&str; 3] = ["%Y-%m-%d %H:%M:%S:%3f", "%Y-%m-%d %H:%M:%S%.f", "%Y-%m-%d %H:%M"];

/// Why text is not a time, and what would be accepted.
#[derive(Debug, PartialEq, thiserror::Error)]
pub enum TimeError {
    #[error("expected {FORMS}")]
    Malformed,
    #[error(
        "this number has no unit; write 0 for the start, {0}s or {0}m for a time ago, a date as 2026-01-31, or now"
    )]
    NoUnit(u64),
    #[error("this could be a date or seconds since 1970; write {0}00 for the date, or {0}000 for ms since 1970")]
    DateOrSeconds(i64),
    #[error(
        "this has the wrong number of digits for seconds (10) or ms (13) since 1970, or for a date as 20260131080000"
    )]
    DigitCount,
    #[error("a change of the clocks skips or repeats this local time; add the offset, as in 2026-10-25T02:30:00+02:00")]
    ClockChange,
    #[error(transparent)]
    Duration(InputError),
}

/// Parses one of [`FORMS`] into ms since the epoch, in this host's time zone.
pub fn parse(text: &str) -> Result<i64, TimeError> {
    parse_in(text, &Zone::Host)
}

/// The result is negative only for `-1`, because brokers take any negative time for the end of a queue.
pub(crate) fn parse_in(text: &str, zone: &Zone) -> Result<i64, TimeError> {
    let text = text.trim();
    let ms = if text == "-1" {
        return Ok(-1);
    } else if text.eq_ignore_ascii_case("now") {
        now_ms()
    } else if let Ok(number) = text.parse() {
        of_number(number, zone)?
    } else if let Some(time) = local_time(text) {
        zone.resolve(time).ok_or(TimeError::ClockChange)?
    } else if let Some(time) = time_with_offset(text)
        && time.year() >= 1000
    {
        time.timestamp_millis()
    } else {
        now_ms() - age_ms(text)?
    };
    Ok(ms.max(0))
}

/// As [`parse_in`], for the inclusive end of a range: a local time covers its whole day, minute or second.
pub(crate) fn parse_end_in(text: &str, zone: &Zone) -> Result<i64, TimeError> {
    let (text, ms) = (text.trim(), parse_in(text, zone)?);
    let is_number = text.bytes().all(|byte| byte.is_ascii_digit());
    let (start, precision) = match (local_time(text), text.matches(':').count()) {
        (Some(start), 0) => (Some(start), TimeDelta::days(1)),
        (Some(start), 1) => (Some(start), TimeDelta::minutes(1)),
        (Some(start), 2) if !text.contains('.') => (Some(start), TimeDelta::seconds(1)),
        (None, _) if is_number && text.starts_with("20") => match text.len() {
            8 => (compact_date(text), TimeDelta::days(1)),
            12 => (compact_date(text), TimeDelta::minutes(1)),
            14 => (compact_date(text), TimeDelta::seconds(1)),
            _ => return Ok(ms),
        },
        _ => return Ok(ms),
    };
    // The day on which the clocks change is not 24 hours long.
    let next_ms = start.and_then(|start| zone.resolve(start.checked_add_signed(precision)?));
    Ok(next_ms.unwrap_or(ms + precision.num_milliseconds()) - 1)
}

fn compact_date(digits: &str) -> Option<NaiveDateTime> {
    NaiveDateTime::parse_from_str(&format!("{digits:0<14}"), "%Y%m%d%H%M%S").ok()
}

/// Reads a number that [`parse`] refuses for lack of a unit as ms since 1970. Scripts bound a search that way.
pub fn of_small_number(text: &str) -> Option<i64> {
    let Err(TimeError::NoUnit(_)) = parse(text) else { return None };
    text.trim().parse::<u32>().ok().map(i64::from)
}

fn of_number(number: i64, zone: &Zone) -> Result<i64, TimeError> {
    let digits = number.to_string();
    let is_this_century = digits.starts_with("20");
    let date = compact_date(&digits);
    let as_date = || zone.resolve(date.ok_or(TimeError::Malformed)?).ok_or(TimeError::ClockChange);
    match digits.len() {
        _ if number < 0 => Err(TimeError::NoUnit(number.unsigned_abs())),
        // Scripts pass 0 or 1 for the start.
        _ if number <= 1 => Ok(number),
        // As ms, these would lie before 1977 or after 2286.
        8 | 12 if is_this_century => as_date(),
        14 => as_date(),
        ..10 => Err(TimeError::NoUnit(number.unsigned_abs())),
        10 if is_this_century && date.is_some() && number * 1000 > now_ms() => Err(TimeError::DateOrSeconds(number)),
        // A present-day time with a digit too many or too few would lie decades away.
        11 | 12 if digits.starts_with(['1', '2']) => Err(TimeError::DigitCount),
        13 if is_this_century && date.is_some() && number > now_ms() => Err(TimeError::DigitCount),
        10 | 11 => Ok(number * 1000),
        // These are microseconds, nanoseconds or a date with ms. Numbers such as `Long.MAX_VALUE` mean "no limit".
        15.. if digits.starts_with(['1', '2']) => Err(TimeError::DigitCount),
        _ => Ok(number),
    }
}

/// Parses RFC 3339, also without its seconds.
fn time_with_offset(text: &str) -> Option<DateTime<FixedOffset>> {
    let without_seconds = || DateTime::parse_from_str(&text.replacen(' ', "T", 1), "%Y-%m-%dT%H:%M%#z").ok();
    text.parse().ok().or_else(without_seconds)
}

fn local_time(text: &str) -> Option<NaiveDateTime> {
    let mut text = text.replace(['#', 'T'], " ").replace('/', "-");
    if !text.contains(' ') {
        text.push_str(" 00:00");
    }
    let time = LOCAL_FORMS.iter().find_map(|form| NaiveDateTime::parse_from_str(&text, form).ok());
    // In 01/02/26, any of the numbers could be the year.
    time.filter(|time| time.year() >= 1000)
}

fn age_ms(text: &str) -> Result<i64, TimeError> {
    let duration = text.strip_suffix(" ago").unwrap_or(text).trim_start_matches('-');
    if !duration.ends_with(char::is_alphabetic) {
        return Err(TimeError::Malformed);
    }
    match Unit::MILLISECONDS.fractional(duration, &(0.0..=1e18)) {
        Ok(ms) => Ok(ms as i64),
        Err(error @ InputError::MinutesOrMonths(_)) => Err(TimeError::Duration(error)),
        Err(_) => Err(TimeError::Malformed),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_end_of_a_range_covers_what_was_typed() {
        let berlin = Zone::parse("60,1774746000000:120").unwrap();
        for (text, length_ms) in [
            ("2026-01-31", 86_400_000),
            ("20260131", 86_400_000),
            ("2026-03-29", 82_800_000),
            ("2026-01-31 08:00", 60_000),
            ("2026-01-31 08:00:07", 1000),
            ("20260131080007", 1000),
            ("2026-01-31 08:00:07.250", 1),
            ("1769846407250", 1),
        ] {
            assert_eq!(
                parse_end_in(text, &berlin).unwrap() + 1 - parse_in(text, &berlin).unwrap(),
                length_ms,
                "{text}"
            );
        }
    }

    #[test]
    fn a_time_that_is_shown_can_be_typed() {
        let ms = parse("2026-01-15#04:05:06:789").unwrap();
        assert_eq!(show(ms), "2026-01-15 04:05:06.789");
        assert_eq!(
            [parse(&show(ms)), parse(&ms.to_string()), parse("yesterday")],
            [Ok(ms), Ok(ms), Err(TimeError::Malformed)]
        );
    }

    #[test]
    fn every_form_of_a_time_means_the_same() {
        let ms = parse("2026-01-01 00:00:00").unwrap();
        for text in [
            "20260101000000",
            "202601010000",
            "20260101",
            "2026/1/1",
            "2026-01-01",
            "2026-01-01T00:00",
            &(ms / 1000).to_string(),
        ] {
            assert_eq!(parse(text), Ok(ms), "{text}");
        }
        assert_eq!(["1970-01-01T08:01+08:00", "1970-01-01 00:01Z"].map(parse), [60_000; 2].map(Ok));
        assert_eq!(["1970-01-01T08:00:01+08:00", "1969-01-01", "0", "-1"].map(parse), [1000, 0, 0, -1].map(Ok));
        for text in
            ["20261301000000", "20260230", "2026-02-30", "01/02/26", "1 hr later", "+1h", "1.5", "5 ago", "inf", ""]
        {
            assert_eq!(parse(text), Err(TimeError::Malformed), "{text}");
        }
    }

    #[test]
    fn a_duration_lies_in_the_past() {
        for text in ["90m", "1h30m", "-1h 30min", "5400s ago"] {
            let (before, ms, after) = (now_ms(), parse(text).unwrap(), now_ms());
            assert!((before..=after).contains(&(ms + 5_400_000)), "{text}");
        }
    }
}
