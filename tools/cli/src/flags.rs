//! Parsers for the values of flags.
use crate::error::{Error, InvalidValue, Result};
use clap::builder::{StringValueParser, TypedValueParser};
use clap::{Arg, ArgAction, Command};
use encoding_rs::Encoding;
use std::ffi::OsStr;
use std::fmt::Display;
use std::ops::RangeInclusive;
use std::str::FromStr;
use std::sync::Arc;
use uringmq_admin::cluster::filter;
use uringmq_admin::time;
use uringmq_config::typed::{self, Unit};
use uringmq_proto::names;

/// Applies the conventions of all subcommands: help names a value by its flag's id, and a single value may begin
/// with a hyphen, as in `--attributes -a`.
pub(crate) fn with_conventions(arg: Arg) -> Arg {
    let is_single = matches!(arg.get_action(), ArgAction::Set) && !arg.is_positional();
    arg.value_name(None).allow_hyphen_values(is_single)
}

/// A parsed value, or the reason why it is invalid. The subcommand reports that reason instead of clap, so that it has
/// the form of the other errors: `uringmq admin NAME: ...`.
#[derive(Clone)]
pub(crate) struct Parsed<T>(Result<T, Box<InvalidValue>>);

impl<T: Clone> Parsed<T> {
    pub(crate) fn get(&self) -> Result<T> {
        self.0.clone().map_err(|invalid| (*invalid).into())
    }
}

/// Access to the value of an optional flag.
pub(crate) trait OptionalFlag<T> {
    fn get(&self) -> Result<Option<T>>;

    fn get_or(&self, default: T) -> Result<T> {
        Ok(self.get()?.unwrap_or(default))
    }
}

impl<T: Clone> OptionalFlag<T> for Option<Parsed<T>> {
    fn get(&self) -> Result<Option<T>> {
        self.as_ref().map(Parsed::get).transpose()
    }
}

type ParseFn<T> = dyn Fn(&str) -> Result<T, String> + Send + Sync;

/// The `value_parser` of a [`Parsed`] field.
#[derive(Clone)]
pub(crate) struct Parser<T> {
    parse: Arc<ParseFn<T>>,
}

impl<T> Parser<T> {
    /// `expected` describes the valid values for the error message.
    pub(crate) fn new(expected: impl Into<String>, parse: impl Fn(&str) -> Option<T> + Send + Sync + 'static) -> Self {
        let expected = expected.into();
        Self::explaining(move |text| parse(text).ok_or_else(|| format!("expected {expected}")))
    }

    /// For a function whose error says what is wrong with the text.
    pub(crate) fn explaining<E: Display>(parse: impl Fn(&str) -> Result<T, E> + Send + Sync + 'static) -> Self {
        Parser { parse: Arc::new(move |text| parse(text).map_err(|why| why.to_string())) }
    }
}

impl<T: Clone + Send + Sync + 'static> TypedValueParser for Parser<T> {
    type Value = Parsed<T>;

    fn parse_ref(&self, command: &Command, arg: Option<&Arg>, value: &OsStr) -> Result<Parsed<T>, clap::Error> {
        let text = StringValueParser::new().parse_ref(command, arg, value)?;
        let flag = arg.and_then(Arg::get_long).unwrap_or_default().to_owned();
        let parsed = (self.parse)(&text);
        Ok(Parsed(parsed.map_err(|why| Box::new(InvalidValue { flag, text, why }))))
    }
}

pub(crate) fn within<T: Display + FromStr + PartialOrd + Send + Sync + 'static>(range: RangeInclusive<T>) -> Parser<T> {
    let expected = format!("a number from {} to {}", range.start(), range.end());
    Parser::new(expected, move |text| text.trim().parse().ok().filter(|number| range.contains(number)))
}

/// Parses a duration into seconds, which is also the unit of a bare number.
pub(crate) fn seconds<T>(range: RangeInclusive<T>) -> Parser<T>
where
    T: Clone + Display + PartialOrd + TryFrom<i128> + Send + Sync + 'static,
{
    Parser::explaining(Unit::SECONDS.within(range))
}

pub(crate) fn list() -> Parser<Vec<String>> {
    Parser::explaining(|text| typed::list(text).map(|items| items.into_iter().map(str::to_owned).collect()))
}

/// Refuses a list in place of one name, because brokers confirm the deletion of any name that they do not know.
pub(crate) fn check_single(name: &str) -> Result<()> {
    if typed::items(name).count() > 1 && !names::is_light_queue(name) {
        return Err(Error::Usage("this takes one name, not a list; run it once for each"));
    }
    Ok(())
}

pub(crate) fn boolean() -> Parser<bool> {
    Parser::new("true or false", |text| text.trim().to_ascii_lowercase().parse().ok())
}

/// Parses a time into milliseconds since the epoch.
pub(crate) fn time_ms() -> Parser<i64> {
    Parser::explaining(parse_bound)
}

/// Parses the time at which reading starts or ends.
pub(crate) fn parse_bound(text: &str) -> Result<i64, time::TimeError> {
    let Some(ms) = time::of_small_number(text) else { return time::parse(text) };
    eprintln!("warning: {0} has no unit, and means {1}; write {0}s for a time ago", text.trim(), time::describe(ms));
    Ok(ms)
}

pub(crate) fn tags() -> Parser<String> {
    Parser::explaining(|text| filter::tags(text).map_err(|failure| failure.text))
}

pub(crate) fn charset() -> Parser<&'static Encoding> {
    Parser::new(filter::CHARSETS, filter::charset)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse<T: Clone + Send + Sync + 'static>(parser: Parser<T>, text: &str) -> Result<T> {
        let arg = with_conventions(Arg::new("someFlag").long("someFlag").value_parser(parser));
        let matches = Command::new("test").arg(arg).try_get_matches_from(["test", "--someFlag", text]).unwrap();
        matches.get_one::<Parsed<T>>("someFlag").unwrap().get()
    }

    #[test]
    fn values_may_have_spaces_around_them() {
        assert_eq!(parse(within(0..=7), " 7 ").unwrap(), 7);
        assert_eq!(parse(time_ms(), " 1700000000").unwrap(), 1_700_000_000_000);
        assert!(parse(boolean(), "TRUE ").unwrap());
    }

    #[test]
    fn an_invalid_value_passes_clap_and_its_error_names_the_flag() {
        for text in ["8", "-1", "many", ""] {
            let error = parse(within(0..=7), text).unwrap_err();
            assert_eq!(error.to_string(), format!("--someFlag is '{text}'; expected a number from 0 to 7"));
        }
    }
}
