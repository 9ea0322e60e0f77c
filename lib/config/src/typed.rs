//! Parses the durations, sizes and lists that people type into flags, attributes and forms.
use std::fmt::Display;
use std::ops::RangeInclusive;
use std::time::Duration;

/// Why typed text was refused, and what would be accepted. The caller adds the field's name and the text.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum InputError {
    #[error("expected a number of {unit}, or {examples}")]
    Malformed { unit: &'static str, examples: &'static str },
    #[error("M could mean minutes or months; write {0}m or {0}months")]
    MinutesOrMonths(String),
    #[error("that is not a whole number of {unit}; the nearest are {below} and {}", .below + 1)]
    NotWhole { unit: &'static str, below: u128 },
    #[error("expected from {min} to {max} {unit}")]
    OutOfRange { unit: &'static str, min: String, max: String },
    #[error("expected one or more items, separated by commas")]
    EmptyList,
}

/// Splits a list at commas, semicolons and line ends, including those of a Chinese keyboard. Skips blank items.
pub fn items(text: &str) -> impl Iterator<Item = &str> {
    text.split([',', ';', '\n', '，', '；', '、']).map(str::trim).filter(|item| !item.is_empty())
}

/// As [`items`], for a list that must not be empty.
pub fn list(text: &str) -> Result<Vec<&str>, InputError> {
    let all = Vec::from_iter(items(text));
    if all.is_empty() { Err(InputError::EmptyList) } else { Ok(all) }
}

const SECOND: u128 = 1_000_000_000;
/// Amounts are fixed-point numbers with this many decimals, so that `0.1h` is exactly 360 s.
const DECIMALS: usize = 9;
const ONE: u128 = 10u128.pow(DECIMALS as u32);

#[derive(Clone, Copy, Debug, PartialEq)]
enum Quantity {
    Duration,
    Size,
}

impl Quantity {
    /// Returns the nanoseconds or bytes of a suffix in lower case.
    fn factor(self, suffix: &str) -> Option<u128> {
        Some(match self {
            Quantity::Duration => unit_of_time(suffix)?.as_nanos(),
            Quantity::Size if matches!(suffix, "b" | "byte" | "bytes") => 1,
            Quantity::Size => {
                let power = "kmgt".find(suffix.chars().next()?)? as u32 + 1;
                match &suffix[1..] {
                    "" | "i" | "ib" => 1024u128.pow(power),
                    "b" => 1000u128.pow(power),
                    _ => return None,
                }
            }
        })
    }
}

/// Looks a suffix up in humantime. That parser gets no whole text, because it reads `1 2h` as 12 hours, and panics on
/// some sums that overflow.
fn unit_of_time(suffix: &str) -> Option<Duration> {
    let suffix = match suffix {
        "millisecond" | "milliseconds" | "毫秒" => "ms",
        "秒" => "s",
        "分钟" => "m",
        "小时" => "h",
        "天" => "d",
        "周" => "w",
        other => other,
    };
    humantime::parse_duration(&format!("1{suffix}")).ok()
}

/// The unit of a field. A bare number is in this unit, and text with suffixes, such as `1h30m`, is converted to it.
#[derive(Clone, Copy, Debug)]
pub struct Unit {
    quantity: Quantity,
    name: &'static str,
    /// In nanoseconds or bytes.
    factor: u128,
}

impl Unit {
    pub const MILLISECONDS: Unit = Unit { quantity: Quantity::Duration, name: "ms", factor: SECOND / 1000 };
    pub const SECONDS: Unit = Unit { quantity: Quantity::Duration, name: "seconds", factor: SECOND };
    pub const MINUTES: Unit = Unit { quantity: Quantity::Duration, name: "minutes", factor: 60 * SECOND };
    pub const HOURS: Unit = Unit { quantity: Quantity::Duration, name: "hours", factor: 3600 * SECOND };
    pub const DAYS: Unit = Unit { quantity: Quantity::Duration, name: "days", factor: 86_400 * SECOND };
    pub const BYTES: Unit = Unit { quantity: Quantity::Size, name: "bytes", factor: 1 };
    pub const MIB: Unit = Unit { quantity: Quantity::Size, name: "MiB", factor: 1 << 20 };
    pub const GB: Unit = Unit { quantity: Quantity::Size, name: "GB", factor: 1_000_000_000 };

    pub fn name(self) -> &'static str {
        self.name
    }

    /// Parses a whole number of this unit. It never rounds.
    pub fn whole<T>(self, text: &str, range: &RangeInclusive<T>) -> Result<T, InputError>
    where
        T: TryFrom<i128> + PartialOrd + Display,
    {
        let number = text.trim().parse().or_else(|_| {
            let amount = self.amount(text)?;
            let below = amount / (self.factor * ONE);
            if amount.is_multiple_of(self.factor * ONE) {
                Ok(below as i128)
            } else {
                Err(InputError::NotWhole { unit: self.name, below })
            }
        })?;
        self.check(T::try_from(number).ok(), range)
    }

    /// Parses a number of this unit that may have a fraction.
    pub fn fractional(self, text: &str, range: &RangeInclusive<f64>) -> Result<f64, InputError> {
        let number = match text.trim().parse() {
            Ok(number) => number,
            Err(_) => (self.amount(text)? / self.factor) as f64 / ONE as f64,
        };
        self.check(Some(number), range)
    }

    /// Returns [`Unit::whole`] as the parser of a flag.
    pub fn within<T>(self, range: RangeInclusive<T>) -> impl Fn(&str) -> Result<T, InputError> + Clone
    where
        T: TryFrom<i128> + PartialOrd + Display + Clone,
    {
        move |text| self.whole(text, &range)
    }

    fn check<T: PartialOrd + Display>(self, number: Option<T>, range: &RangeInclusive<T>) -> Result<T, InputError> {
        number.filter(|number| range.contains(number)).ok_or_else(|| InputError::OutOfRange {
            unit: self.name,
            min: range.start().to_string(),
            max: range.end().to_string(),
        })
    }

    /// Adds up the terms of `text`, as a fixed-point number of nanoseconds or bytes.
    fn amount(self, text: &str) -> Result<u128, InputError> {
        let mut rest = text.trim();
        let mut sum = None;
        while !rest.is_empty() {
            let number = take(&mut rest, |c| c.is_ascii_digit() || c == '.');
            let value = fixed_point(number).ok_or_else(|| self.malformed())?;
            let factor = match take(&mut rest, char::is_alphabetic) {
                // Only a lone number may omit its suffix.
                "" if sum.is_none() && rest.is_empty() => Some(self.factor),
                "M" if self.quantity == Quantity::Duration => return Err(InputError::MinutesOrMonths(number.into())),
                suffix => self.quantity.factor(&suffix.to_ascii_lowercase()),
            };
            let added = factor.and_then(|factor| value.checked_mul(factor)?.checked_add(sum.unwrap_or(0)));
            sum = Some(added.ok_or_else(|| self.malformed())?);
        }
        sum.ok_or_else(|| self.malformed())
    }

    fn malformed(self) -> InputError {
        let examples = match self.quantity {
            Quantity::Duration => "a duration such as 90s, 5m, 1h30m or 365d",
            Quantity::Size => "a size such as 512B, 4KiB, 16MiB or 2GB",
        };
        InputError::Malformed { unit: self.name, examples }
    }
}

/// Removes the leading characters that `belongs` accepts, and the spaces after them. Returns those characters.
fn take<'a>(rest: &mut &'a str, belongs: fn(char) -> bool) -> &'a str {
    let (taken, after) = rest.split_at(rest.find(|c| !belongs(c)).unwrap_or(rest.len()));
    *rest = after.trim_start();
    taken
}

/// Parses a decimal number, and multiplies it by [`ONE`].
fn fixed_point(number: &str) -> Option<u128> {
    let (whole, fraction) = number.split_once('.').unwrap_or((number, ""));
    if matches!(number, "" | ".") || fraction.len() > DECIMALS {
        return None;
    }
    format!("{whole}{fraction:0<DECIMALS$}").parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn amounts_are_converted_exactly() {
        for (unit, text, expected) in [
            (Unit::HOURS, "365d", 8760),
            (Unit::HOURS, " 72 ", 72),
            (Unit::HOURS, "-1", -1),
            (Unit::HOURS, "1y", 8766),
            (Unit::HOURS, "7天", 168),
            (Unit::DAYS, "25months", 761),
            (Unit::SECONDS, "2000 milliseconds", 2),
            (Unit::SECONDS, "0.1H", 360),
            (Unit::SECONDS, "1 hour 30min", 5400),
            (Unit::BYTES, "4k", 4096),
            (Unit::BYTES, "4kB", 4000),
            (Unit::BYTES, "1M", 1 << 20),
            (Unit::MIB, "1.5 GiB", 1536),
        ] {
            assert_eq!(unit.whole(text, &(-1..=i64::MAX)), Ok(expected), "{text}");
        }
        assert_eq!(Unit::SECONDS.fractional("250ms", &(0.0..=1.0)), Ok(0.25));
        assert!(Unit::SECONDS.fractional("NaN", &(0.0..=1.0)).is_err());
    }

    #[test]
    fn a_refusal_gives_the_cause_and_what_would_work() {
        let refusal = |text: &str| Unit::HOURS.whole(text, &(0..=100u8)).unwrap_err().to_string();
        assert_eq!(refusal("30M"), "M could mean minutes or months; write 30m or 30months");
        assert_eq!(refusal("90m"), "that is not a whole number of hours; the nearest are 1 and 2");
        assert_eq!(refusal("365d"), "expected from 0 to 100 hours");
        for text in ["", ".", "h", "1h30", "1 2h", "1,5h", "1.2.3h", "-1d", "4KiB", "1é", &("9".repeat(28) + "y")] {
            assert!(refusal(text).starts_with("expected a number of hours, or a duration such as"), "{text}");
        }
    }

    #[test]
    fn lists_take_any_usual_separator() {
        assert_eq!(list("a, b;c\r\nd，e;"), Ok(vec!["a", "b", "c", "d", "e"]));
        assert_eq!(list(" ;, "), Err(InputError::EmptyList));
    }
}
