//! JSON bodies, one file per request family. The table types also define the format of the broker's JSON configuration
//! files.
//!
//! Fields are in alphabetical order, as Java writes them. Parsing is tolerant: unknown fields are ignored, and absent
//! or null fields take their default. A missing required field causes an error that names it.
use crate::body::lenient::Lenient;
use crate::fastjson::{self, bare_key};
use crate::relaxed_json;
use serde::de::{DeserializeOwned, Deserializer, Error as _, MapAccess, Visitor};
use serde::ser::Serializer;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use std::collections::BTreeMap;
use std::ops::{Deref, DerefMut};
use thiserror::Error;

pub mod bulk;
pub mod controller;
pub mod filter;
pub mod group;
pub mod heartbeat;
pub mod identity;
pub mod large;
mod lenient;
pub mod links;
pub mod lite;
pub mod lock;
pub mod mapping;
pub mod nodes;
pub mod offset;
pub mod on_call;
pub mod patch;
pub mod pop;
pub mod register;
pub mod route;
pub mod stats;
pub mod tier;
pub mod timer;
pub mod topic;
mod version;

/// Why a request body is invalid. The error text is suitable as a response remark.
#[derive(Debug, Error)]
pub enum BodyError {
    #[error("the request body is missing")]
    Missing,
    #[error("the request body is not a JSON object")]
    NotObject,
    #[error("the request body cannot be read: {0}")]
    Json(#[from] serde_json::Error),
}

/// Parses a request's body, which must be a JSON object in fastjson's dialect. Values are converted as fastjson
/// converts them (numbers in quotes, for example), and bytes that are not UTF-8 become U+FFFD, as in Java.
pub fn parse_request<T: DeserializeOwned>(body: &[u8]) -> Result<T, BodyError> {
    match request_value(body)? {
        object @ Value::Object(_) => Ok(T::deserialize(Lenient(object))?),
        _ => Err(BodyError::NotObject),
    }
}

/// As [`parse_request`], for a body that is a JSON array.
pub fn parse_request_list<T: DeserializeOwned>(body: &[u8]) -> Result<Vec<T>, BodyError> {
    Ok(Vec::deserialize(Lenient(request_value(body)?))?)
}

/// The maximum number of values and member names in a request's JSON. Each takes about 100 bytes during parsing.
pub(crate) const REQUEST_ITEMS_MAX: usize = 500_000;
/// The maximum nesting depth of a request's JSON.
pub(crate) const REQUEST_DEPTH_MAX: usize = 100;

/// Rejects JSON that exceeds `REQUEST_ITEMS_MAX` or `REQUEST_DEPTH_MAX`, before parsing allocates memory for it.
fn check_size(body: &[u8]) -> Result<(), BodyError> {
    let refused = |why: String| Err(BodyError::Json(serde_json::Error::custom(why)));
    let mut bytes = body.iter();
    let mut items = 0;
    let mut depth = 0usize;
    while let Some(byte) = bytes.next() {
        match byte {
            b'"' | b'\'' => {
                while let Some(inner) = bytes.next().filter(|inner| *inner != byte) {
                    if *inner == b'\\' {
                        bytes.next();
                    }
                }
            }
            b'{' | b'[' => (items, depth) = (items + 1, depth + 1),
            b'}' | b']' => depth = depth.saturating_sub(1),
            b',' | b':' => items += 1,
            _ => {}
        }
        if depth > REQUEST_DEPTH_MAX {
            return refused(format!("its JSON is nested more than {REQUEST_DEPTH_MAX} levels deep"));
        }
        if items > REQUEST_ITEMS_MAX {
            return refused(format!("its JSON has more than {REQUEST_ITEMS_MAX} values and names"));
        }
    }
    Ok(())
}

fn request_value(body: &[u8]) -> Result<Value, BodyError> {
    check_size(body)?;
    let text = String::from_utf8_lossy(body);
    let relaxed = || {
        let strict = relaxed_json::to_strict(&text)?;
        // Check again: a quote inside a JSON comment may have hidden the rest of the text from the first check.
        check_size(&strict).ok()?;
        serde_json::from_slice(&strict).ok()
    };
    fastjson::from_slice(text.as_bytes()).or_else(|error| {
        relaxed().ok_or(match body.trim_ascii_start().first() {
            None => BodyError::Missing,
            Some(b'{' | b'[') => BodyError::Json(error),
            Some(_) => BodyError::NotObject,
        })
    })
}

/// Parses a JSON object in fastjson's dialect without type coercion. This suits the metadata files that a broker
/// stores.
pub fn parse<T: DeserializeOwned>(body: &[u8]) -> Result<T, BodyError> {
    match body.trim_ascii_start().first() {
        None => Err(BodyError::Missing),
        Some(b'{') => Ok(fastjson::from_slice(body)?),
        Some(_) => Err(BodyError::NotObject),
    }
}

/// Deserializes JSON `null` as the type's default value.
pub(crate) fn nullable<'de, D: Deserializer<'de>, T: Deserialize<'de> + Default>(d: D) -> Result<T, D::Error> {
    Ok(Option::deserialize(d)?.unwrap_or_default())
}

/// One queue of a topic on a broker; a key of many tables.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct MessageQueue {
    pub broker_name: String,
    /// The .NET client omits this field when it is 0.
    #[serde(default)]
    pub queue_id: i32,
    pub topic: String,
}

impl Ord for MessageQueue {
    /// Java's order: topic, broker, queue.
    fn cmp(&self, other: &Self) -> std::cmp::Ordering {
        (&self.topic, &self.broker_name, self.queue_id).cmp(&(&other.topic, &other.broker_name, other.queue_id))
    }
}

impl PartialOrd for MessageQueue {
    fn partial_cmp(&self, other: &Self) -> Option<std::cmp::Ordering> {
        Some(self.cmp(other))
    }
}

/// A key that fastjson writes without quotes.
pub(crate) trait BareKey: Ord + Sized {
    /// JSON text of the key.
    fn text(&self) -> String;
    fn from_text(text: &str) -> Option<Self>;
}

macro_rules! integer_keys {
    ($($type:ty),*) => {$(
        impl BareKey for $type {
            fn text(&self) -> String {
                self.to_string()
            }
            fn from_text(text: &str) -> Option<Self> {
                text.parse().ok()
            }
        }
    )*};
}
integer_keys!(i32, i64, u32, u64);

impl BareKey for MessageQueue {
    fn text(&self) -> String {
        serde_json::to_string(self).expect("strings and a number")
    }
    fn from_text(text: &str) -> Option<Self> {
        parse_request(text.as_bytes()).ok()
    }
}

/// A table whose keys are integers or message queues. [`fastjson::to_vec`] writes the keys without quotes, and
/// [`fastjson::to_vec_strict`] writes them with quotes. Both forms can be read.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BareMap<K: Ord, V>(pub BTreeMap<K, V>);

impl<K: Ord, V> Default for BareMap<K, V> {
    fn default() -> Self {
        BareMap(BTreeMap::new())
    }
}

impl<K: Ord, V> Deref for BareMap<K, V> {
    type Target = BTreeMap<K, V>;
    fn deref(&self) -> &Self::Target {
        &self.0
    }
}

impl<K: Ord, V> DerefMut for BareMap<K, V> {
    fn deref_mut(&mut self) -> &mut Self::Target {
        &mut self.0
    }
}

impl<K: Ord, V> FromIterator<(K, V)> for BareMap<K, V> {
    fn from_iter<I: IntoIterator<Item = (K, V)>>(pairs: I) -> Self {
        BareMap(pairs.into_iter().collect())
    }
}

impl<K: BareKey, V: Serialize> Serialize for BareMap<K, V> {
    fn serialize<S: Serializer>(&self, s: S) -> Result<S::Ok, S::Error> {
        s.collect_map(self.0.iter().map(|(key, value)| (bare_key(key.text()), value)))
    }
}

impl<'de, K: BareKey, V: Deserialize<'de>> Deserialize<'de> for BareMap<K, V> {
    fn deserialize<D: Deserializer<'de>>(d: D) -> Result<Self, D::Error> {
        d.deserialize_map(BareMapVisitor(BareMap::default()))
    }
}

struct BareMapVisitor<K: Ord, V>(BareMap<K, V>);

impl<'de, K: BareKey, V: Deserialize<'de>> Visitor<'de> for BareMapVisitor<K, V> {
    type Value = BareMap<K, V>;

    fn expecting(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("a map")
    }

    fn visit_map<A: MapAccess<'de>>(mut self, mut members: A) -> Result<Self::Value, A::Error> {
        while let Some((text, value)) = members.next_entry::<String, V>()? {
            let key = K::from_text(&text).ok_or_else(|| A::Error::custom(format!("unreadable key {text:.40}")))?;
            self.0.insert(key, value);
        }
        Ok(self.0)
    }
}

/// Declares an enum that is serialized as the name of its Java constant. Deserialization accepts the name in any case,
/// and also the Java ordinal (the number after `at`), which the C++ client sends.
///
/// Null, and an unknown name or ordinal, deserialize as the first variant, so that stored metadata and peers of other
/// versions do not cause failures. A keyword after the enum's name makes request bodies stricter:
///
/// - `saved` rejects an unknown name or ordinal.
/// - `required` also rejects null and an empty name.
macro_rules! text_enum {
    ($($(#[$meta:meta])* pub enum $name:ident $($saved:ident)? {
        $first:ident = $first_text:literal at $first_ordinal:literal,
        $($variant:ident = $text:literal at $ordinal:literal,)*
    })*) => {$(
        $(#[$meta])*
        #[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
        pub enum $name {
            #[default]
            $first,
            $($variant,)*
        }

        impl $name {
            const ALL: &[(&str, u64, $name)] =
                &[($first_text, $first_ordinal, $name::$first), $(($text, $ordinal, $name::$variant),)*];

            pub fn as_str(self) -> &'static str {
                match self {
                    $name::$first => $first_text,
                    $($name::$variant => $text,)*
                }
            }

            /// Returns the variant with exactly this upper-case name.
            pub fn from_name(name: &str) -> Option<Self> {
                Self::ALL.iter().find(|(text, ..)| *text == name).map(|(.., value)| *value)
            }
        }

        impl serde::Serialize for $name {
            fn serialize<S: serde::Serializer>(&self, s: S) -> Result<S::Ok, S::Error> {
                s.serialize_str(self.as_str())
            }
        }

        impl<'de> serde::Deserialize<'de> for $name {
            fn deserialize<D: serde::Deserializer<'de>>(d: D) -> Result<Self, D::Error> {
                let (value, is_request) = $crate::body::lenient::value_and_source(d)?;
                let name = value.as_str().unwrap_or_default();
                let number = value.as_u64().or_else(|| name.parse().ok());
                let mut all = Self::ALL.iter();
                let found = all.find(|(text, ordinal, _)| text.eq_ignore_ascii_case(name) || Some(*ordinal) == number);
                let is_blank = value.is_null() || value == "";
                let rule = stringify!($($saved)?);
                if found.is_none() && is_request && (rule == "required" || (rule == "saved" && !is_blank)) {
                    let names = [$first_text, $($text),*].join(", ");
                    return Err(serde::de::Error::custom(format!("{:.40} is not one of {names}", value.to_string())));
                }
                Ok(found.map(|(.., value)| *value).unwrap_or_default())
            }
        }
    )*};
}
pub(crate) use text_enum;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_later_spelling_of_a_key_wins_in_a_stored_table() {
        for text in [r#"{"1":5,"01":6}"#, r#"{"01":5,"1":6}"#] {
            let table: BareMap<i32, i64> = parse(text.as_bytes()).unwrap();
            assert_eq!(Vec::from_iter(table.0), [(1, 6)], "{text}");
        }
    }
}
