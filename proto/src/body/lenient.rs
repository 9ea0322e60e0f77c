//! Reads a parsed request body with the conversions that fastjson applies, on which clients other than Java's rely.
//! For each wanted type, it also accepts:
//!
//! - integer: a number in quotes, with or without `,` separators; a fraction, which is truncated; a boolean; `""` and
//!   `"null"` as 0
//! - boolean: `"true"` and `"false"` in any case, `"1"`, `"0"`, `"Y"`, `"N"`; a number, of which 1 is true; `""` and
//!   `"null"` as false
//! - text: a number or a boolean
//! - list: null elements, which are dropped
//! - object: null members, which count as absent; `[]` for an empty map
//! - enumeration: its name in any case, or its ordinal
//! - member name: any case, with any `_` and `-`, as fastjson 1 matches names; the exact name wins
//!
//! An error names the members that lead to the value.
use serde::Deserialize;
use serde::de::value::StrDeserializer;
use serde::de::{self, DeserializeSeed, Deserializer, Error as _, Visitor};
use serde_json::{Error, Map, Value};

pub(crate) struct Lenient(pub(crate) Value);

/// The maximum number of characters of a member name quoted in an error.
const SHOWN_CHARS: usize = 40;

/// A sentinel newtype name, with which [`value_and_source`] detects that its deserializer is [`Lenient`].
const SOURCE: &str = "$source";

/// Reads any value, and whether it comes from a request rather than from a stored table or a peer's response.
pub(crate) fn value_and_source<'de, D: Deserializer<'de>>(d: D) -> Result<(Value, bool), D::Error> {
    struct Source;
    impl<'de> Visitor<'de> for Source {
        type Value = (Value, bool);
        fn expecting(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
            f.write_str("a name or an ordinal")
        }
        fn visit_newtype_struct<D: Deserializer<'de>>(self, d: D) -> Result<Self::Value, D::Error> {
            Ok((Value::deserialize(d)?, false))
        }
        fn visit_some<D: Deserializer<'de>>(self, d: D) -> Result<Self::Value, D::Error> {
            Ok((Value::deserialize(d)?, true))
        }
    }
    d.deserialize_newtype_struct(SOURCE, Source)
}

fn is_null_text(text: &str) -> bool {
    matches!(text, "" | "null")
}

/// Coerces a value to an integer. Like the other conversions, it returns an unconvertible value unchanged, so that the
/// visitor reports the type error.
fn to_integer(value: Value) -> Value {
    // Beyond 2^53 a float no longer holds the integer that was written.
    let truncated = |number: f64| (number.abs() < 2f64.powi(53)).then(|| Value::from(number as i64));
    let converted = match &value {
        Value::Bool(truth) => Some(Value::from(u8::from(*truth))),
        Value::Number(number) if number.is_f64() => number.as_f64().and_then(truncated),
        Value::String(text) if is_null_text(text) => Some(Value::from(0)),
        Value::String(text) => {
            let digits = text.replace(',', "");
            let exact = digits.parse::<i64>().map(Value::from).or_else(|_| digits.parse::<u64>().map(Value::from));
            exact.ok().or_else(|| truncated(digits.parse().ok()?))
        }
        _ => None,
    };
    converted.unwrap_or(value)
}

fn to_boolean(value: Value) -> Value {
    let is_any = |text: &str, words: [&str; 3]| words.iter().any(|word| text.eq_ignore_ascii_case(word));
    match &value {
        Value::Number(number) => Value::Bool(number.as_i64() == Some(1)),
        Value::String(text) if is_any(text, ["true", "1", "Y"]) => Value::Bool(true),
        Value::String(text) if is_any(text, ["false", "0", "N"]) || is_null_text(text) => Value::Bool(false),
        _ => value,
    }
}

fn to_text(value: Value) -> Value {
    match value {
        Value::Number(_) | Value::Bool(_) => Value::String(value.to_string()),
        other => other,
    }
}

/// Renames each JSON member to the struct field that it matches, ignoring case, `_` and `-`. Other members are dropped.
fn match_names(members: Map<String, Value>, fields: &[&str]) -> Map<String, Value> {
    fn letters(name: &str) -> impl Iterator<Item = u8> {
        name.bytes().filter(|byte| !matches!(byte, b'_' | b'-')).map(|byte| byte.to_ascii_lowercase())
    }
    let mut matched = Map::new();
    for (name, value) in members {
        if fields.contains(&name.as_str()) {
            matched.insert(name, value);
        } else if let Some(field) = fields.iter().find(|field| letters(field).eq(letters(&name))) {
            matched.entry(*field).or_insert(value);
        }
    }
    matched
}

macro_rules! converting {
    ($($convert:ident: $($method:ident)*;)*) => {$($(
        fn $method<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
            $convert(self.0).$method(visitor)
        }
    )*)*};
}

impl<'de> Deserializer<'de> for Lenient {
    type Error = Error;

    fn deserialize_any<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        match self.0 {
            Value::Array(elements) => visitor.visit_seq(Elements(elements.into_iter())),
            Value::Object(members) => visitor.visit_map(Members { rest: members.into_iter(), current: None }),
            Value::Null => visitor.visit_unit(),
            Value::Bool(truth) => visitor.visit_bool(truth),
            Value::Number(number) => number.deserialize_any(visitor),
            Value::String(text) => visitor.visit_string(text),
        }
    }

    converting! {
        to_integer: deserialize_i8 deserialize_i16 deserialize_i32 deserialize_i64;
        to_integer: deserialize_u8 deserialize_u16 deserialize_u32 deserialize_u64;
        to_boolean: deserialize_bool;
        to_text: deserialize_str deserialize_string;
    }

    fn deserialize_option<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        if self.0.is_null() { visitor.visit_none() } else { visitor.visit_some(self) }
    }

    fn deserialize_newtype_struct<V: Visitor<'de>>(self, name: &'static str, visitor: V) -> Result<V::Value, Error> {
        if name == SOURCE { visitor.visit_some(self) } else { visitor.visit_newtype_struct(self) }
    }

    fn deserialize_map<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        match self.0 {
            Value::Array(elements) if elements.is_empty() => Lenient(Map::new().into()).deserialize_any(visitor),
            _ => self.deserialize_any(visitor),
        }
    }

    fn deserialize_struct<V: Visitor<'de>>(
        self,
        _: &'static str,
        fields: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, Error> {
        match self.0 {
            Value::Object(members) => {
                visitor.visit_map(Members { rest: match_names(members, fields).into_iter(), current: None })
            }
            _ => Err(Error::custom("expected an object")),
        }
    }

    fn deserialize_enum<V: Visitor<'de>>(
        self,
        name: &'static str,
        variants: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, Error> {
        match to_text(self.0) {
            Value::String(text) => {
                let named = variants.iter().find(|variant| variant.eq_ignore_ascii_case(&text));
                let known = named.or_else(|| variants.get(text.parse::<usize>().ok()?));
                visitor.visit_enum(StrDeserializer::new(known.copied().unwrap_or(&text)))
            }
            other => other.deserialize_enum(name, variants, visitor),
        }
    }

    serde::forward_to_deserialize_any! {
        i128 u128 f32 f64 char bytes byte_buf unit unit_struct seq tuple tuple_struct identifier ignored_any
    }
}

struct Elements(std::vec::IntoIter<Value>);

impl<'de> de::SeqAccess<'de> for Elements {
    type Error = Error;

    fn next_element_seed<T: DeserializeSeed<'de>>(&mut self, seed: T) -> Result<Option<T::Value>, Error> {
        self.0.find(|element| !element.is_null()).map(|element| seed.deserialize(Lenient(element))).transpose()
    }
}

struct Members {
    rest: serde_json::map::IntoIter,
    /// The member whose name was read last.
    current: Option<(String, Value)>,
}

impl<'de> de::MapAccess<'de> for Members {
    type Error = Error;

    fn next_key_seed<K: DeserializeSeed<'de>>(&mut self, seed: K) -> Result<Option<K::Value>, Error> {
        self.current = self.rest.find(|(_, value)| !value.is_null());
        self.current.as_ref().map(|(name, _)| seed.deserialize(Lenient(Value::String(name.clone())))).transpose()
    }

    fn next_value_seed<V: DeserializeSeed<'de>>(&mut self, seed: V) -> Result<V::Value, Error> {
        let (name, value) = self.current.take().expect("serde reads a name before its value");
        seed.deserialize(Lenient(value)).map_err(|error| Error::custom(format!("{name:.SHOWN_CHARS$}: {error}")))
    }
}

#[cfg(test)]
mod tests {
    use crate::body::group::SubscriptionGroupConfig;
    use crate::body::heartbeat::{ConsumeFromWhere, ConsumeType, HeartbeatData, MessageModel, SubscriptionData};
    use crate::body::lite::{Action, OffsetOption, SubscriptionChange};
    use crate::body::{MessageQueue, parse, parse_request};

    fn subscription(member: &str, value: &str) -> Result<SubscriptionData, String> {
        parse_request(format!("{{\"{member}\":{value}}}").as_bytes()).map_err(|error| error.to_string())
    }

    /// The expected values are those of Apache 5.5.0's `RemotingSerializable.decode`.
    #[test]
    fn scalars_are_converted_as_by_fastjson() {
        let versions = [
            ("\"1798251051986\"", 1_798_251_051_986),
            ("\"1,000\"", 1000),
            ("1.5", 1),
            ("\"1.5\"", 1),
            ("1e3", 1000),
            ("true", 1),
            ("\"\"", 0),
            ("\"null\"", 0),
            ("null", 0),
        ];
        for (text, want) in versions {
            assert_eq!(subscription("subVersion", text).unwrap().sub_version, want, "{text}");
        }
        for (texts, want) in [(["1", "\"1\"", "\"TRUE\"", "\"Y\""], true), (["2", "\"0\"", "\"\"", "\"N\""], false)] {
            for text in texts {
                assert_eq!(subscription("classFilterMode", text).unwrap().class_filter_mode, want, "{text}");
            }
        }
        assert_eq!(subscription("subString", "12").unwrap().sub_string, "12");
    }

    #[test]
    fn an_unreadable_value_is_refused_with_its_path() {
        for text in ["\"x\"", "\" 1\"", "\"NaN\"", "1e30", "\"9223372036854775808\"", "{}"] {
            assert!(subscription("subVersion", text).unwrap_err().contains("subVersion: "), "{text}");
        }
        assert!(subscription("classFilterMode", "\"yes\"").unwrap_err().contains("classFilterMode: "));
        let body =
            br#"{"clientID":"c","consumerDataSet":[{"groupName":"g","subscriptionDataSet":[{"subVersion":"x"}]}]}"#;
        let error = parse_request::<HeartbeatData>(body).unwrap_err().to_string();
        assert!(error.contains("consumerDataSet: subscriptionDataSet: subVersion: "), "{error}");
    }

    #[test]
    fn names_match_in_any_case_and_the_exact_name_wins() {
        for body in [r#"{"client_id":"a"}"#, r#"{"clientId":"b","clientID":"a"}"#, r#"{"clientID":"a","ClientId":"b"}"#]
        {
            assert_eq!(parse_request::<HeartbeatData>(body.as_bytes()).unwrap().client_id, "a", "{body}");
        }
    }

    #[test]
    fn numbers_of_enumerations_are_java_ordinals() {
        let body = br#"{"clientID":"c","consumerDataSet":[null,
            {"groupName":"g","messageModel":1,"consumeType":1,"consumeFromWhere":4},
            {"groupName":"h","messageModel":"0","consumeType":"consume_actively","consumeFromWhere":5}]}"#;
        let consumers = parse_request::<HeartbeatData>(body).unwrap().consumer_data_set;
        let read: Vec<_> = consumers.iter().map(|c| (c.message_model, c.consume_type, c.consume_from_where)).collect();
        assert_eq!(read[0], (MessageModel::Clustering, ConsumeType::Passively, ConsumeFromWhere::FirstOffset));
        assert_eq!(read[1], (MessageModel::Broadcasting, ConsumeType::Actively, ConsumeFromWhere::Timestamp));
    }

    #[test]
    fn the_bodies_of_the_dotnet_client_are_read() {
        let body = br#"{"ClientID":"c","ConsumerDataSet":[{"GroupName":"g","ConsumeType":"CONSUME_ACTIVELY",
            "SubscriptionDataSet":[{"Topic":"T","SubString":"*","SubVersion":7}]}]}"#;
        let parsed = &parse_request::<HeartbeatData>(body).unwrap().consumer_data_set[0].subscription_data_set[0];
        assert_eq!((parsed.topic.as_str(), parsed.sub_version, parsed.takes_all()), ("T", 7, true));
        assert_eq!(parse_request::<MessageQueue>(br#"{"Topic":"T","BrokerName":"b"}"#).unwrap().queue_id, 0);
    }

    #[test]
    fn null_members_take_their_default() {
        let body = b"{'groupName':'g','retryMaxTimes':null,'consumeEnable':null,'attributes':[],}";
        assert_eq!(parse_request::<SubscriptionGroupConfig>(body).unwrap(), SubscriptionGroupConfig::new("g"));
    }

    #[test]
    fn an_unknown_enum_name_is_refused_only_if_a_request_would_store_it() {
        let body = br#"{"groupName":"g","groupRetryPolicy":{"type":"LINEAR"}}"#;
        let error = parse_request::<SubscriptionGroupConfig>(body).unwrap_err().to_string();
        assert!(error.contains("type: \"LINEAR\" is not one of CUSTOMIZED, EXPONENTIAL"), "{error}");
        assert_eq!(parse::<SubscriptionGroupConfig>(body).unwrap(), SubscriptionGroupConfig::new("g"));
        let beat = br#"{"clientID":"c","consumerDataSet":[{"groupName":"g","consumeFromWhere":"UNKNOWN"}]}"#;
        assert_eq!(parse_request::<HeartbeatData>(beat).unwrap().consumer_data_set.len(), 1);
    }

    #[test]
    fn enumerations_of_lite_topics_are_read_by_ordinal_and_in_any_case() {
        let change: SubscriptionChange =
            parse_request(br#"{"action":2,"offsetOption":{"type":"tail_n","value":"3"}}"#).unwrap();
        assert_eq!((change.action, change.offset_option), (Some(Action::CompleteAdd), Some(OffsetOption::TailN(3))));
    }

    /// In a stored table, invalid UTF-8 means corruption. Parsing must fail so that the backup file is used.
    #[test]
    fn only_a_request_may_hold_bytes_that_are_not_utf8() {
        let body = b"{\"clientID\":\"a\xD6\"}";
        assert_eq!(parse_request::<HeartbeatData>(body).unwrap().client_id, "a\u{fffd}");
        assert!(parse::<HeartbeatData>(body).is_err());
    }
}
