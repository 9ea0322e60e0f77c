//! Reads a line of an import: one of an export, or a message as `consume --json` and `find --json` print it.
use base64::prelude::{BASE64_STANDARD, Engine};
use serde::Deserialize;
use serde::de::{Deserializer, MapAccess, Visitor};
use serde_json::value::RawValue;
use std::borrow::Cow;
use std::collections::BTreeMap;
use std::fmt;
use uringmq_proto::message::{NAME_END, VALUE_END, prop, push_property};
use uringmq_proto::record::PROPERTIES_BYTES_MAX;

/// These fields describe where and how the original was stored, so a copy has no use for them.
const OF_ORIGINAL: &[&str] = &[
    "offset",
    "bytes",
    "queueOffset",
    "msgId",
    "storeTimestamp",
    "bornHost",
    "reconsumeTimes",
    "preparedTransactionOffset",
    "offsetId",
    "storeTime",
    "realTopic",
    "firstTopic",
    "redriven",
];
/// These fields stand for a property.
const SHORTHANDS: [(&str, &str); 3] = [("tags", prop::TAGS), ("keys", prop::KEYS), ("id", prop::UNIQ_KEY)];
const TEXT: &str = "text in double quotes";
const INTEGER: &str = "a 32-bit integer";
const SHOWN_CHARS: usize = 40;
const USUAL_MEMBERS_MAX: usize = 20;

/// A string that is copied only if it has escapes.
#[derive(Deserialize)]
struct Text<'a>(#[serde(borrow)] Cow<'a, str>);

/// The members of a JSON object, including repeated ones.
#[derive(Default)]
struct Members<'a>(Vec<(Text<'a>, &'a RawValue)>);

impl<'a> Deserialize<'a> for Members<'a> {
    fn deserialize<D: Deserializer<'a>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_map(Members(Vec::with_capacity(USUAL_MEMBERS_MAX)))
    }
}

impl<'a> Visitor<'a> for Members<'a> {
    type Value = Self;

    fn expecting(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.write_str("a JSON object")
    }

    fn visit_map<M: MapAccess<'a>>(mut self, mut map: M) -> Result<Self, M::Error> {
        while let Some(member) = map.next_entry()? {
            self.0.push(member);
        }
        Ok(self)
    }
}

fn members_of(line: &[u8]) -> Result<Members<'_>, String> {
    let text = std::str::from_utf8(line)
        .map_err(|error| format!("byte {} is not UTF-8; save the file as UTF-8", error.valid_up_to() + 1))?;
    serde_json::from_str(text).map_err(|error| {
        const FORM: &str = "each line must be one JSON object";
        match text.trim_start().chars().next() {
            Some('[') => format!("it begins a JSON array, but {FORM}; convert the file with jq -c '.[]'"),
            Some('{') if error.is_eof() => {
                format!("it ends within its object, but {FORM}; if the file is indented, convert it with jq -c .")
            }
            Some('{') => format!("{FORM}: {}", error.to_string().replace(" at line 1 column", " at column")),
            _ => format!(r#"{FORM}, such as {{"body":"text"}}"#),
        }
    })
}

/// Parses the value of a member. `null` counts as absent.
fn value_of<'a, T: Deserialize<'a>>(name: &str, value: &'a RawValue, expected: &str) -> Result<Option<T>, String> {
    serde_json::from_str(value.get())
        .map_err(|_| format!("{name:.SHOWN_CHARS$} is {:.SHOWN_CHARS$}; expected {expected}", value.get()))
}

fn set<'a, T: Deserialize<'a>>(
    slot: &mut Option<T>,
    name: &str,
    value: &'a RawValue,
    expected: &str,
) -> Result<(), String> {
    let earlier = std::mem::replace(slot, value_of(name, value, expected)?);
    if earlier.is_some() { Err(format!("{name} is given twice")) } else { Ok(()) }
}

/// The fields that an import uses. Only a body is required.
#[derive(Default)]
pub(crate) struct ReadLine<'a> {
    pub topic: Option<String>,
    pub broker: Option<String>,
    pub store_host: Option<String>,
    pub queue: Option<u16>,
    pub born_timestamp: Option<i64>,
    pub flag: Option<i32>,
    pub sys_flag: Option<i32>,
    properties: BTreeMap<Cow<'a, str>, Cow<'a, str>>,
    body: Option<String>,
    body_base64: Option<String>,
    /// The size of the original's body.
    body_bytes: Option<u64>,
}

impl<'a> ReadLine<'a> {
    /// Refuses an unknown field unless `ignores_unknown` is set, because its value would be lost.
    pub(crate) fn parse(text: &'a [u8], ignores_unknown: bool) -> Result<Self, String> {
        let mut line = ReadLine::default();
        for (Text(name), value) in members_of(text)?.0 {
            if !line.take_field(&name, value)? && !ignores_unknown {
                return Err(format!(
                    "the field '{name:.SHOWN_CHARS$}' is unknown, and would be lost; use body, bodyBase64, tags, keys, \
                     id, topic, queue or properties, or run import with --ignore-unknown"
                ));
            }
        }
        Ok(line)
    }

    /// Returns whether the field is known.
    fn take_field(&mut self, name: &str, value: &'a RawValue) -> Result<bool, String> {
        match name {
            "topic" => set(&mut self.topic, name, value, TEXT)?,
            "broker" => set(&mut self.broker, name, value, TEXT)?,
            "storeHost" => set(&mut self.store_host, name, value, TEXT)?,
            "queue" => set(&mut self.queue, name, value, "an integer from 0 to 65535")?,
            "bornTimestamp" | "bornTime" => {
                set(&mut self.born_timestamp, name, value, "a whole number of ms since 1970")?
            }
            "flag" => set(&mut self.flag, name, value, INTEGER)?,
            "sysFlag" => set(&mut self.sys_flag, name, value, INTEGER)?,
            "body" => set(&mut self.body, name, value, TEXT)?,
            "bodyBytes" => self.body_bytes = serde_json::from_str(value.get()).ok(),
            "bodyBase64" => set(&mut self.body_base64, name, value, TEXT)?,
            "properties" => {
                let members: Option<Members<'a>> = value_of(name, value, "an object of names and texts")?;
                for (Text(property), value) in members.unwrap_or_default().0 {
                    let text = value_of(&property, value, TEXT).map_err(|why| format!("the property {why}"))?;
                    self.add_property(property, text)?;
                }
            }
            _ => match SHORTHANDS.into_iter().find(|(field, _)| *field == name) {
                Some((_, property)) => self.add_property(property.into(), value_of(name, value, TEXT)?)?,
                None => return Ok(OF_ORIGINAL.contains(&name)),
            },
        }
        Ok(true)
    }

    fn add_property(&mut self, name: Cow<'a, str>, value: Option<Text<'a>>) -> Result<(), String> {
        let Some(Text(value)) = value else { return Ok(()) };
        if let Some(other) = self.properties.get(&name).filter(|other| **other != value) {
            return Err(format!(
                "the property {name:?} is given as both '{other:.SHOWN_CHARS$}' and '{value:.SHOWN_CHARS$}'; remove one"
            ));
        }
        self.properties.insert(name, value);
        Ok(())
    }

    pub(crate) fn take_body(&mut self) -> Result<Vec<u8>, String> {
        let body = match (self.body.take(), &self.body_base64) {
            (Some(text), None) => text.into_bytes(),
            (None, Some(text)) => BASE64_STANDARD.decode(text).map_err(|error| format!("bodyBase64: {error}"))?,
            _ => return Err("it needs exactly one of body and bodyBase64".to_owned()),
        };
        // A tombstone never had a body. Any other line without one is a mistake.
        if body.is_empty() && self.body_bytes != Some(0) { Err("the body is empty".to_owned()) } else { Ok(body) }
    }

    pub(crate) fn encoded_properties(&self) -> Result<String, String> {
        let bytes = self.properties.iter().map(|(name, value)| name.len() + value.len() + 2).sum();
        if bytes > PROPERTIES_BYTES_MAX {
            return Err(format!("the properties have {bytes} bytes, limit {PROPERTIES_BYTES_MAX}"));
        }
        let mut text = String::with_capacity(bytes);
        for (name, value) in &self.properties {
            if [name, value]
                .iter()
                .any(|part| memchr::memchr2(NAME_END as u8, VALUE_END as u8, part.as_bytes()).is_some())
            {
                return Err(format!("the property {name:?} holds the byte 1 or 2"));
            }
            push_property(&mut text, name, value);
        }
        Ok(text)
    }
}
