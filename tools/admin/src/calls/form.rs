//! The fields of a call. An empty field counts as absent.
use crate::cluster::Outcome;
use crate::cluster::filter::{self, Filter};
use crate::time::{self, Zone};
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

    pub(crate) fn parsed<T>(
        &self,
        name: &str,
        expected: &str,
        parse: impl Fn(&str) -> Option<T>,
    ) -> Outcome<Option<T>> {
        self.typed(name, |text| parse(text).ok_or_else(|| format!("expected {expected}")))
    }

    /// As [`Form::parsed`], for a function whose error says what is wrong with the text.
    pub(crate) fn typed<T, E: Display>(&self, name: &str, parse: impl Fn(&str) -> Result<T, E>) -> Outcome<Option<T>> {
        let parsed =
            |text: &str| parse(text.trim()).map_err(|why| format!("the field {name} is '{text}'; {why}").into());
        self.get(name).map(parsed).transpose()
    }

    /// The time zone of the form's dates.
    pub(crate) fn zone(&self) -> Outcome<Zone> {
        Ok(self.parsed("zone", Zone::FORM, Zone::parse)?.unwrap_or(Zone::Host))
    }

    pub(crate) fn time(&self, name: &str) -> Outcome<Option<i64>> {
        // The page always sends its zone, so a request without one comes from a script.
        if self.get("zone").is_none()
            && let Some(ms) = self.get(name).and_then(time::of_small_number)
        {
            return Ok(Some(ms));
        }
        let zone = self.zone()?;
        self.typed(name, |text| time::parse_in(text, &zone))
    }

    pub(crate) fn number(&self, name: &str, range: RangeInclusive<i32>) -> Outcome<Option<i32>> {
        let expected = format!("a number from {} to {}", range.start(), range.end());
        self.parsed(name, &expected, |text| text.parse().ok().filter(|number| range.contains(number)))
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
        let filter = Filter {
            from_ms: self.time("from")?,
            to_ms: self.time("to")?,
            body: text("body"),
            charset: self.parsed("charset", filter::CHARSETS, filter::charset)?,
            sql: self.get("sql").map(filter::sql).transpose()?,
            tags: self.get("tag").map(filter::tags).transpose()?,
            keys: self.get("key").map(filter::owned_keys),
            first_topic: text("firstTopic"),
        };
        let filter = filter.resumed_at(self.get("cursor"));
        filter::check_range(filter.from_ms, filter.to_ms).map(|()| filter)
    }
}
