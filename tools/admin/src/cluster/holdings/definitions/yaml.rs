//! Reads YAML as people type it.
//!
//! Every scalar is read as the text that was typed, so a name such as `007` or `no` stays that name, and a number may
//! be in quotes. An error never quotes a value of the wrong type, which could be a misplaced password.
use serde::de::value::{MapAccessDeserializer, SeqAccessDeserializer};
use serde::de::{DeserializeOwned, Error, MapAccess, SeqAccess, Visitor};
use serde::{Deserialize, Deserializer};
use std::collections::BTreeMap;
use std::fmt;
use std::marker::PhantomData;
use uringmq_config::settings::ConfigValue;
use uringmq_config::typed;
use uringmq_security::yaml_depth;

/// YAML's marker of the end of a document.
pub(super) const END: &str = "...";
const NO_PASSWORDS: &str = "a file of definitions has no passwords; name one with passwordEnv or passwordFile";

pub(super) fn parse<T: DeserializeOwned>(text: &str) -> Result<T, String> {
    yaml_depth::check(text).map_err(|error| error.to_string())?;
    serde_norway::from_str(text).map_err(|error| explain(&error, text))
}

/// Whether the last line, apart from comments, is the end marker. JSON needs none: it does not parse without its end.
pub(super) fn has_end(text: &str) -> bool {
    if text.trim_start().starts_with('{') {
        return true;
    }
    let mut lines = text.split(['\r', '\n']).map(|line| line.split('#').next().unwrap_or_default().trim_end());
    lines.rfind(|line| !line.is_empty()) == Some(END)
}

fn explain(error: &serde_norway::Error, text: &str) -> String {
    let mut message = error.to_string();
    if message.contains("more than one document") {
        return format!("it has more than one YAML document; remove each {END} or --- between the definitions");
    }
    let Some(number) = error.location().map(|at| at.line()) else { return message };
    let unknown = message.split_once("unknown field `").map(|(_, rest)| rest.to_ascii_lowercase());
    let names_secret = |rest: &str| {
        ["password`", "password:", "password=", "password ", "secretkey"].iter().any(|it| rest.starts_with(it))
    };
    if unknown.is_some_and(|rest| names_secret(&rest)) {
        return format!("line {number}: {NO_PASSWORDS}");
    }
    if let (Some(start), Some(end)) = (message.find("invalid type: "), message.rfind(", expected ")) {
        message.replace_range(start..end + ", ".len(), "");
    }
    // The parser may notice such a character only on the next line.
    let lines = text.lines().zip(1..).skip(number.saturating_sub(2)).take(2);
    let hint = lines.filter_map(|(line, number)| Some(format!("; line {number} has {}", lookalike(line)?))).last();
    message + &hint.unwrap_or_default()
}

/// Describes a character that looks like YAML's syntax, but is not.
fn lookalike(line: &str) -> Option<&'static str> {
    line.chars().take_while(|c| *c != '#').find_map(|c| match c {
        '\t' => Some("a tab; indent with spaces"),
        '\u{a0}' | '\u{3000}' => Some("a no-break or wide space; type a plain space"),
        '\u{ff1a}' => Some("a full-width colon; type ':' and a space"),
        '\u{feff}' => Some("a byte order mark; remove it"),
        _ => None,
    })
}

/// Reads a scalar with a function. An error that arises within a visitor gets the scalar's line.
struct Scalar<T>(fn(&str) -> Result<T, String>);

impl<T> Visitor<'_> for Scalar<T> {
    type Value = T;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a single value")
    }

    fn visit_str<E: Error>(self, text: &str) -> Result<T, E> {
        if text.contains(char::REPLACEMENT_CHARACTER) {
            return Err(E::custom("the file is not UTF-8; save it as UTF-8"));
        }
        self.0(text).map_err(E::custom)
    }
}

struct Text(String);

impl<'de> Deserialize<'de> for Text {
    fn deserialize<D: Deserializer<'de>>(input: D) -> Result<Self, D::Error> {
        input.deserialize_str(Scalar(|text| Ok(Text(text.to_owned()))))
    }
}

/// The value of a key that may be left out. A key without a value is an error.
#[derive(Default)]
pub(super) struct Given<T>(pub Option<T>);

impl<'de, T: ConfigValue> Deserialize<'de> for Given<T> {
    fn deserialize<D: Deserializer<'de>>(input: D) -> Result<Self, D::Error> {
        input.deserialize_str(Scalar(|text| match text.trim() {
            "" => Err("has no value".to_owned()),
            text => T::read(text).map(|value| Given(Some(value))).map_err(|why| format!("'{text}' {why}")),
        }))
    }
}

/// A list of texts: YAML's, or one text with commas as on the command line.
#[derive(Default)]
pub(super) struct List(pub Vec<String>);

impl<'de> Deserialize<'de> for List {
    fn deserialize<D: Deserializer<'de>>(input: D) -> Result<Self, D::Error> {
        input.deserialize_any(List::default())
    }
}

impl<'de> Visitor<'de> for List {
    type Value = List;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a list, such as [a, b]")
    }

    fn visit_str<E: Error>(self, text: &str) -> Result<List, E> {
        let items = typed::list(text).map_err(E::custom)?;
        Ok(List(items.into_iter().map(str::to_owned).collect()))
    }

    fn visit_seq<A: SeqAccess<'de>>(self, items: A) -> Result<List, A::Error> {
        let items = Vec::<Text>::deserialize(SeqAccessDeserializer::new(items))?;
        Ok(List(items.into_iter().map(|Text(text)| text).collect()))
    }
}

/// Values by name. A name that occurs twice is an error, where a map would keep the last value.
pub(super) struct Named<T>(pub BTreeMap<String, T>);

impl<T> Default for Named<T> {
    fn default() -> Self {
        Named(BTreeMap::new())
    }
}

impl<'de, T: Deserialize<'de>> Deserialize<'de> for Named<T> {
    fn deserialize<D: Deserializer<'de>>(input: D) -> Result<Self, D::Error> {
        input.deserialize_map(Named::default())
    }
}

impl<'de, T: Deserialize<'de>> Visitor<'de> for Named<T> {
    type Value = Self;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a line 'NAME: ...' for each entry, without a dash")
    }

    fn visit_map<A: MapAccess<'de>>(mut self, mut entries: A) -> Result<Self, A::Error> {
        while let Some(Text(name)) = entries.next_key()? {
            if self.0.contains_key(&name) {
                return Err(A::Error::custom(format!("{name} occurs twice in the entries that start")));
            }
            self.0.insert(name, entries.next_value()?);
        }
        Ok(self)
    }
}

/// One definition, or a list of them for different broker groups. A name without any has the defaults.
pub(super) struct Variants<T>(pub Vec<T>);

impl<'de, T: Deserialize<'de> + Default> Deserialize<'de> for Variants<T> {
    fn deserialize<D: Deserializer<'de>>(input: D) -> Result<Self, D::Error> {
        input.deserialize_any(OneOrMore(PhantomData))
    }
}

struct OneOrMore<T>(PhantomData<T>);

impl<'de, T: Deserialize<'de> + Default> Visitor<'de> for OneOrMore<T> {
    type Value = Variants<T>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("indented lines 'KEY: VALUE', with a space after the colon")
    }

    fn visit_unit<E: Error>(self) -> Result<Variants<T>, E> {
        Ok(Variants(vec![T::default()]))
    }

    fn visit_map<A: MapAccess<'de>>(self, fields: A) -> Result<Variants<T>, A::Error> {
        Ok(Variants(vec![T::deserialize(MapAccessDeserializer::new(fields))?]))
    }

    fn visit_seq<A: SeqAccess<'de>>(self, items: A) -> Result<Variants<T>, A::Error> {
        let variants = Vec::deserialize(SeqAccessDeserializer::new(items))?;
        if variants.is_empty() {
            return Err(A::Error::custom("an empty list defines nothing; write {} for the defaults"));
        }
        Ok(Variants(variants))
    }
}
