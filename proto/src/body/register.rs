//! The body of `REGISTER_BROKER`, in plain and compressed form.
//!
//! The compressed form is a zlib stream of the blocks below. Integers are big-endian. Each block is an int32 length
//! followed by that many bytes.
//!
//! | block           | layout                                                                                  |
//! | --------------- | --------------------------------------------------------------------------------------- |
//! | data version    | JSON                                                                                    |
//! | topics          | int32 count, then a block each: `name read write perm filterType[ attributes]`          |
//! | filter servers  | JSON array                                                                              |
//! | queue mappings  | int32 count, then a block of JSON each; only from brokers of version 413 on             |
use super::mapping::TopicQueueMappingInfo;
use super::topic::{DataVersion, TopicConfig, TopicConfigSerializeWrapper, TopicFilterType};
use super::{BodyError, nullable};
use crate::fastjson;
use flate2::Compression;
use flate2::read::ZlibDecoder;
use flate2::write::ZlibEncoder;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::io::{self, Read, Write};
use thiserror::Error;

/// First version whose compressed body ends with queue mappings (5.0.0).
pub const MAPPING_VERSION: i32 = 413;
/// The maximum size of a decompressed body, which guards against zip bombs. It allows about a million topics.
pub const INFLATED_BYTES_MAX: usize = 64 * 1024 * 1024;

/// The portion of a UringMQ broker's topics that one registration carries, sent in the header field [`Part::FIELD`].
/// Apache's NameServer ignores the field.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Part {
    /// Only the topics that changed.
    Changed,
    /// The first part of a full topic table that is split over several requests.
    First,
    Middle,
    Last,
}

impl Part {
    /// The name of the header field. The field is absent when one request carries all topics.
    pub const FIELD: &str = "topicsPart";

    pub fn name(self) -> &'static str {
        match self {
            Part::Changed => "changed",
            Part::First => "first",
            Part::Middle => "middle",
            Part::Last => "last",
        }
    }

    /// Parses the header field. An unknown value, as from a newer broker, counts as `Changed`, which deletes no topics.
    pub fn of(name: &str) -> Part {
        [Part::First, Part::Middle, Part::Last].into_iter().find(|part| part.name() == name).unwrap_or(Part::Changed)
    }
}

/// The topic names that a registration speaks for, besides those that it lists: the broker has none of the others.
/// UringMQ only. It is sent as JSON in the header field [`Coverage::FIELD`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Coverage {
    Names(Vec<String>),
    /// All names above `after` and up to `through`, in byte order. `None` leaves that end open.
    Range {
        after: Option<String>,
        through: Option<String>,
    },
}

impl Coverage {
    pub const FIELD: &str = "topicsCovered";

    pub fn encode(&self) -> String {
        serde_json::to_string(self).expect("only strings")
    }

    /// Parses the header field. An unknown form, as from a newer broker, covers no names.
    pub fn of(field: &str) -> Coverage {
        serde_json::from_str(field).unwrap_or(Coverage::Names(Vec::new()))
    }
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct RegisterBrokerBody {
    /// `None` keeps the broker's registered filter servers, and an empty list removes them.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub filter_server_list: Option<Vec<String>>,
    #[serde(deserialize_with = "nullable")]
    pub topic_config_serialize_wrapper: TopicConfigSerializeWrapper,
}

#[derive(Debug, Error)]
pub enum RegisterError {
    #[error("the compressed body cannot be inflated: {0}")]
    Inflate(#[source] io::Error),
    #[error("the compressed body is larger than {INFLATED_BYTES_MAX} bytes")]
    TooLarge,
    #[error("the compressed body is malformed: {0}")]
    Malformed(&'static str),
    #[error(transparent)]
    Body(#[from] BodyError),
    #[error("the compressed body holds unreadable JSON: {0}")]
    Json(#[from] serde_json::Error),
}

impl RegisterBrokerBody {
    pub fn encode_plain(&self) -> Vec<u8> {
        fastjson::to_vec(self)
    }

    pub fn decode_plain(body: &[u8]) -> Result<Self, RegisterError> {
        // Try the parser without coercion first. It tolerates an unknown filter type, which must not cause thousands of
        // other topics to be rejected.
        Ok(super::parse(body).or_else(|_| super::parse_request(body))?)
    }

    /// Encodes the compressed form as a broker of `version` sends it. This form omits each topic's order flag and
    /// sysFlag.
    pub fn encode_compressed(&self, version: i32) -> Vec<u8> {
        let wrapper = &self.topic_config_serialize_wrapper;
        let mut plain = Vec::new();
        put_block(&mut plain, &fastjson::to_vec(&wrapper.data_version));
        put_count(&mut plain, wrapper.topic_config_table.len());
        for topic in wrapper.topic_config_table.values() {
            put_block(&mut plain, topic_text(topic).as_bytes());
        }
        put_block(&mut plain, &fastjson::to_vec(&self.filter_server_list.as_deref().unwrap_or_default()));
        if version >= MAPPING_VERSION {
            let mappings = wrapper.topic_queue_mapping_info_map.iter().flat_map(BTreeMap::values);
            put_count(&mut plain, mappings.clone().count());
            mappings.for_each(|mapping| put_block(&mut plain, &fastjson::to_vec(mapping)));
        }
        deflate(&plain, Compression::default())
    }

    /// Decodes the compressed form from a broker of `version`. Every length is checked against the remaining input
    /// before it is used.
    pub fn decode_compressed(body: &[u8], version: i32) -> Result<Self, RegisterError> {
        if body.is_empty() {
            return Err(BodyError::Missing.into());
        }
        let plain = inflate(body, INFLATED_BYTES_MAX)?;
        let mut blocks = Blocks(&plain);
        let data_version: DataVersion = fastjson::from_slice(blocks.block()?)?;
        let mut topic_config_table = BTreeMap::new();
        for _ in 0..blocks.count()? {
            let topic = parse_topic(blocks.block()?)?;
            topic_config_table.insert(topic.topic_name.clone(), topic);
        }
        let filter_server_list: Option<Vec<String>> = fastjson::from_slice(blocks.block()?)?;
        let mut mappings = None;
        if version >= MAPPING_VERSION {
            let table = mappings.insert(BTreeMap::new());
            for _ in 0..blocks.count()? {
                let mapping: TopicQueueMappingInfo = fastjson::from_slice(blocks.block()?)?;
                table.insert(mapping.topic.clone(), mapping);
            }
        }
        Ok(RegisterBrokerBody {
            filter_server_list,
            topic_config_serialize_wrapper: TopicConfigSerializeWrapper {
                data_version,
                topic_config_table,
                topic_queue_mapping_info_map: mappings,
                ..TopicConfigSerializeWrapper::default()
            },
        })
    }
}

fn put_count(out: &mut Vec<u8>, count: usize) {
    out.extend_from_slice(&u32::try_from(count).expect("fewer than 2^31 entries").to_be_bytes());
}

fn put_block(out: &mut Vec<u8>, block: &[u8]) {
    put_count(out, block.len());
    out.extend_from_slice(block);
}

fn topic_text(topic: &TopicConfig) -> String {
    let TopicConfig { topic_name, read_queue_nums, write_queue_nums, perm, topic_filter_type, .. } = topic;
    let filter = topic_filter_type.as_str();
    let mut text = format!("{topic_name} {read_queue_nums} {write_queue_nums} {perm} {filter}");
    if !topic.attributes.is_empty() {
        text.push(' ');
        text.push_str(&serde_json::to_string(&topic.attributes).expect("a map of strings"));
    }
    text
}

fn parse_topic(block: &[u8]) -> Result<TopicConfig, RegisterError> {
    let text = std::str::from_utf8(block).map_err(|_| RegisterError::Malformed("a topic is not UTF-8"))?;
    // Split at most five times, because the last field (the attributes) is JSON and may contain spaces.
    let mut pieces = text.splitn(6, ' ');
    let name = pieces.next().unwrap_or_default().to_owned();
    let mut number = || {
        let number = pieces.next().and_then(|piece| piece.parse().ok());
        number.ok_or(RegisterError::Malformed("a topic's queue counts or permission are missing or invalid"))
    };
    let (read, write, perm) = (number()?, number()?, number()?);
    let filter = pieces.next().and_then(TopicFilterType::from_name).unwrap_or_default();
    let attributes = match pieces.next() {
        Some(json) if !json.trim().is_empty() => fastjson::from_slice(json.as_bytes())?,
        _ => BTreeMap::new(),
    };
    Ok(TopicConfig {
        attributes,
        perm,
        read_queue_nums: read,
        write_queue_nums: write,
        topic_filter_type: filter,
        topic_name: name,
        ..TopicConfig::default()
    })
}

pub(super) fn deflate(plain: &[u8], level: Compression) -> Vec<u8> {
    let mut zlib = ZlibEncoder::new(Vec::new(), level);
    zlib.write_all(plain).and_then(|()| zlib.finish()).expect("a Vec takes every write")
}

pub(super) fn inflate(body: &[u8], bytes_max: usize) -> Result<Vec<u8>, RegisterError> {
    let mut plain = Vec::new();
    let mut limited = ZlibDecoder::new(body).take(bytes_max as u64 + 1);
    limited.read_to_end(&mut plain).map_err(RegisterError::Inflate)?;
    if plain.len() > bytes_max { Err(RegisterError::TooLarge) } else { Ok(plain) }
}

struct Blocks<'a>(&'a [u8]);

impl<'a> Blocks<'a> {
    fn count(&mut self) -> Result<usize, RegisterError> {
        let (count, rest) = self.0.split_first_chunk::<4>().ok_or(RegisterError::Malformed("cut short"))?;
        self.0 = rest;
        usize::try_from(i32::from_be_bytes(*count)).map_err(|_| RegisterError::Malformed("negative length"))
    }

    fn block(&mut self) -> Result<&'a [u8], RegisterError> {
        let bytes = self.count()?;
        let (block, rest) = self.0.split_at_checked(bytes).ok_or(RegisterError::Malformed("cut short"))?;
        self.0 = rest;
        Ok(block)
    }
}
