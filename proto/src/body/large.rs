//! Compact encodings for metadata tables that would not fit in a frame. Omitting default values works with every
//! client; zlib compression is used between UringMQ brokers.
use super::register::{RegisterError, deflate, inflate};
use crate::fastjson;
use serde::ser::{Serialize, SerializeMap, Serializer};
use serde_json::Value;
use std::collections::BTreeMap;

/// A header field. In a request, it says that the sending UringMQ broker accepts a zlib body. In a response, it marks
/// the body as compressed.
pub const COMPRESSED: &str = "compressed";
/// A request header field for paging: the page starts after this name, so changes to earlier entries do not shift it.
/// The response has the field too, to confirm that it was honoured.
pub const AFTER: &str = "afterName";
/// A header field of `GET_ALL_SUBSCRIPTIONGROUP_CONFIG`: only the group with this name is wanted. A broker that does not
/// know the field lists all groups.
pub const ONLY: &str = "onlyName";
/// The maximum size of a table after decompression.
const TABLE_BYTES_MAX: usize = 512 << 20;

pub fn compress(body: &[u8]) -> Vec<u8> {
    deflate(body, flate2::Compression::fast())
}

pub fn decompress(body: &[u8]) -> Result<Vec<u8>, String> {
    inflate(body, TABLE_BYTES_MAX).map_err(|error| match error {
        RegisterError::TooLarge => format!("the compressed body is larger than {TABLE_BYTES_MAX} bytes"),
        other => other.to_string(),
    })
}

/// Serializes `rest` as JSON, with its member `name` replaced by `entries`. Each entry omits the members that have
/// their default value.
pub fn without_defaults<T: Serialize + Default>(
    rest: &impl Serialize,
    name: &str,
    entries: &BTreeMap<String, T>,
) -> Vec<u8> {
    let rest = members(rest);
    let defaults = members(&T::default());
    fastjson::to_vec(&Table { rest, name, entries: Entries { entries, defaults } })
}

type Members = serde_json::Map<String, Value>;

fn members(object: &impl Serialize) -> Members {
    match serde_json::to_value(object) {
        Ok(Value::Object(members)) => members,
        _ => unreachable!("tables and their entries are objects with string keys"),
    }
}

struct Table<'a, T> {
    rest: Members,
    name: &'a str,
    entries: Entries<'a, T>,
}

struct Entries<'a, T> {
    entries: &'a BTreeMap<String, T>,
    defaults: Members,
}

impl<T: Serialize> Serialize for Table<'_, T> {
    fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        let mut map = to.serialize_map(None)?;
        for (name, value) in &self.rest {
            if name == self.name {
                map.serialize_entry(name, &self.entries)
            } else {
                map.serialize_entry(name, value)
            }?;
        }
        map.end()
    }
}

impl<T: Serialize> Serialize for Entries<'_, T> {
    fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        to.collect_map(self.entries.iter().map(|(name, entry)| {
            let mut entry = members(entry);
            entry.retain(|member, value| self.defaults.get(member) != Some(value));
            (name, entry)
        }))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::body::parse;
    use crate::body::topic::{TopicConfig, TopicConfigSerializeWrapper};

    #[test]
    fn the_short_forms_read_as_the_same_table() {
        let topics = [TopicConfig::new("A", 16), TopicConfig { perm: 4, ..TopicConfig::new("B", 2) }];
        let entries = topics.into_iter().map(|topic| (topic.topic_name.clone(), topic)).collect();
        let rest = TopicConfigSerializeWrapper::default();
        let text = without_defaults(&rest, "topicConfigTable", &entries);
        assert!(String::from_utf8_lossy(&text).contains(r#""A":{"topicName":"A"},"B":{"perm":4,"read"#));
        let read: TopicConfigSerializeWrapper = parse(&decompress(&compress(&text)).unwrap()).unwrap();
        assert_eq!(read, TopicConfigSerializeWrapper { topic_config_table: entries, ..rest });
    }
}
