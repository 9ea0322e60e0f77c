//! The fields of a call. An empty field counts as absent. An error that begins with "the field NAME" is shown there.
use crate::cluster::Outcome;
use crate::cluster::filter::{self, Filter};
use crate::time::{self, TimeError, Zone};
use std::collections::HashMap;
use std::fmt::Display;
use std::ops::RangeInclusive;

pub(super) struct Form<'a>(pub &'a HashMap<String, String>);

impl Form<'_> {
    pub(crate) fn get(&self, name: &str) -> Option<&str> {
        self.0.get(name).map(String::as_str).filter(|text| !text.is_empty())
    }

    pub(crate) fn need(&self, name: &str) -> Outcome<&str> {
        self.get(name).ok_or_else(|| format!("the field {name} is missing").into())
    }

    pub(crate) fn parsed<'a, T>(
        &'a self,
        name: &str,
        expected: &str,
        parse: impl Fn(&'a str) -> Option<T>,
    ) -> Outcome<Option<T>> {
        self.typed(name, |text| parse(text).ok_or_else(|| format!("expected {expected}")))
    }

    /// As [`Form::parsed`], for a function whose error says what is wrong with the text.
    pub(crate) fn typed<'a, T, E: Display>(
        &'a self,
        name: &str,
        parse: impl Fn(&'a str) -> Result<T, E>,
    ) -> Outcome<Option<T>> {
        let parsed =
            |text: &'a str| parse(text.trim()).map_err(|why| format!("the field {name} is '{text}'; {why}").into());
        self.get(name).map(parsed).transpose()
    }

    /// As [`Form::typed`], for a function of the admin client.
    pub(crate) fn checked<T>(&self, name: &str, parse: impl Fn(&str) -> Outcome<T>) -> Outcome<Option<T>> {
        self.typed(name, |text| parse(text).map_err(|failure| failure.text))
    }

    /// The time zone of the form's dates.
    pub(crate) fn zone(&self) -> Outcome<Zone> {
        Ok(self.parsed("zone", Zone::FORM, Zone::parse)?.unwrap_or(Zone::Host))
    }

    pub(crate) fn time(&self, name: &str) -> Outcome<Option<i64>> {
        self.time_by(name, time::parse_in)
    }

    /// The fields `from` and `to`. Both are inclusive, so the same shown time or date in both covers it.
    pub(crate) fn time_range(&self) -> Outcome<(Option<i64>, Option<i64>)> {
        let (from_ms, to_ms) = (self.time("from")?, self.time_by("to", time::parse_end_in)?);
        // A relative start has moved on since the first page.
        if self.get("cursor").is_none() {
            self.checked("from", |_| filter::check_range(from_ms, to_ms))?;
        }
        Ok((from_ms, to_ms))
    }

    fn time_by(&self, name: &str, parse: fn(&str, &Zone) -> Result<i64, TimeError>) -> Outcome<Option<i64>> {
        // The page always sends its zone, so a request without one comes from a script.
        if self.get("zone").is_none()
            && let Some(ms) = self.get(name).and_then(time::of_small_number)
        {
            return Ok(Some(ms));
        }
        let zone = self.zone()?;
        self.typed(name, |text| parse(text, &zone))
    }

    pub(crate) fn number(&self, name: &str, range: RangeInclusive<i32>) -> Outcome<Option<i32>> {
        let expected = format!("a number from {} to {}", range.start(), range.end());
        self.parsed(name, &expected, |text| text.parse().ok().filter(|number| range.contains(number)))
    }

    pub(crate) fn offset(&self) -> Outcome<Option<i64>> {
        self.parsed("offset", "a queue offset", |text| text.parse().ok().filter(|offset| *offset >= 0))
    }

    pub(crate) fn flag(&self, name: &str) -> Outcome<Option<bool>> {
        self.parsed(name, "true or false", |text| text.parse().ok())
    }

    /// Whether dead letters go to their topic, and not to their group alone.
    pub(crate) fn is_to_topic(&self, name: &str) -> Outcome<bool> {
        let is_topic = |text: &str| ["group", "topic"].contains(&text).then_some(text == "topic");
        Ok(self.parsed(name, "group or topic", is_topic)?.unwrap_or(false))
    }

    pub(crate) fn filter(&self) -> Outcome<Filter> {
        let text = |name| self.get(name).map(str::to_owned);
        let (from_ms, to_ms) = self.time_range()?;
        let filter = Filter {
            from_ms,
            to_ms,
            body: text("body"),
            charset: self.parsed("charset", filter::CHARSETS, filter::charset)?,
            sql: self.checked("sql", filter::sql)?,
            tags: self.checked("tag", filter::tags)?,
            keys: self.get("key").map(filter::owned_keys),
            first_topic: text("firstTopic"),
        };
        Ok(filter.resumed_at(self.get("cursor")))
    }
}
