//! Topic configuration, as sent in topic administration and broker registration and stored in `topics.json`.
use super::mapping::{TopicQueueMappingDetail, TopicQueueMappingInfo};
pub use super::version::DataVersion;
use super::{nullable, text_enum};
use crate::names::is_retry_or_dlq;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

text_enum! {
    pub enum TopicFilterType saved {
        SingleTag = "SINGLE_TAG" at 0,
        MultiTag = "MULTI_TAG" at 1,
    }
}

/// The topic attribute that selects the consume queue type, and its value for batch consume queues.
pub const QUEUE_TYPE: &str = "queue.type";
pub const QUEUE_TYPE_BATCH: &str = "BatchCQ";
/// The topic attribute with the seconds for which a resent message is not stored again, and its largest value.
pub const DEDUP_WINDOW: &str = "dedup.window";
/// Without that attribute, a `DEDUP_KEY` holds for this long.
const DEDUP_WINDOW_S_DEFAULT: u32 = 300;
pub const DEDUP_WINDOW_S_MAX: u32 = 86_400;
/// The topic attribute that says how a resend is recognised, and its value for `DEDUP_KEY` alone.
pub const DEDUP_BY: &str = "dedup.by";
pub const DEDUP_BY_KEY: &str = "KEY";
/// The topic attribute that has NameServers list the group's slaves as write-only brokers.
pub const ROUTE_ALIASES: &str = "route.aliases";

/// A topic's configuration on a broker. The numbers are signed, as in Java, and their ranges are not validated here.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct TopicConfig {
    #[serde(deserialize_with = "nullable")]
    pub attributes: BTreeMap<String, String>,
    /// UringMQ only: the broker has got a message with a `DEDUP_KEY` while the topic had no [`DEDUP_WINDOW`]. A start
    /// looks for recent keys only in such topics.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub has_dedup_keys: bool,
    pub order: bool,
    /// Bits of [`crate::names::perm`].
    pub perm: i32,
    pub read_queue_nums: i32,
    pub topic_filter_type: TopicFilterType,
    #[serde(deserialize_with = "nullable")]
    pub topic_name: String,
    /// Bit 0 marks a unit topic, and bit 1 a topic with unit subscribers.
    pub topic_sys_flag: i32,
    pub write_queue_nums: i32,
}

impl Default for TopicConfig {
    fn default() -> Self {
        TopicConfig {
            attributes: BTreeMap::new(),
            has_dedup_keys: false,
            order: false,
            perm: 6,
            read_queue_nums: 16,
            topic_filter_type: TopicFilterType::SingleTag,
            topic_name: String::new(),
            topic_sys_flag: 0,
            write_queue_nums: 16,
        }
    }
}

impl TopicConfig {
    /// A readable and writable topic of `queues` read and write queues.
    pub fn new(name: impl Into<String>, queues: i32) -> Self {
        let topic_name = name.into();
        TopicConfig { topic_name, read_queue_nums: queues, write_queue_nums: queues, ..TopicConfig::default() }
    }

    /// The value of [`ROUTE_ALIASES`].
    pub fn has_aliases(&self) -> bool {
        self.attributes.get(ROUTE_ALIASES).is_some_and(|text| text.eq_ignore_ascii_case("true"))
    }

    /// The seconds for which resends are recognised; 0 if none is, or none has had to be.
    #[inline]
    pub fn dedup_window_s(&self) -> u32 {
        match self.attributes.get(DEDUP_WINDOW) {
            Some(text) => text.parse().unwrap_or(0).min(DEDUP_WINDOW_S_MAX),
            None if self.has_dedup_keys => DEDUP_WINDOW_S_DEFAULT,
            None => 0,
        }
    }

    /// Whether a message with a `DEDUP_KEY` must first set [`TopicConfig::has_dedup_keys`]. The topics of retries and
    /// dead letters hold only copies.
    pub fn awaits_dedup_keys(&self) -> bool {
        !self.has_dedup_keys && !self.attributes.contains_key(DEDUP_WINDOW) && !is_retry_or_dlq(&self.topic_name)
    }

    /// Whether a message without `DEDUP_KEY` is recognised by its id, given a window.
    pub fn dedups_by_id(&self) -> bool {
        self.attributes.contains_key(DEDUP_WINDOW) && self.attributes.get(DEDUP_BY).is_none_or(|by| by != DEDUP_BY_KEY)
    }
}

/// All topics of a broker: the response body of `GET_ALL_TOPIC_CONFIG`, and part of the body of `REGISTER_BROKER`.
/// Leave the mapping fields `None` when writing `topics.json`, which does not have them.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct TopicConfigSerializeWrapper {
    #[serde(deserialize_with = "nullable")]
    pub data_version: DataVersion,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub mapping_data_version: Option<DataVersion>,
    #[serde(deserialize_with = "nullable")]
    pub topic_config_table: BTreeMap<String, TopicConfig>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub topic_queue_mapping_detail_map: Option<BTreeMap<String, TopicQueueMappingDetail>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub topic_queue_mapping_info_map: Option<BTreeMap<String, TopicQueueMappingInfo>>,
}

/// Request body of `UPDATE_AND_CREATE_TOPIC_LIST`. Attribute keys have a `+` (set) or `-` (delete) prefix.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct CreateTopicList {
    pub topic_config_list: Vec<TopicConfig>,
}

/// Response body of `GET_TOPIC_CONFIG`.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct TopicConfigAndMapping {
    #[serde(skip_serializing_if = "Option::is_none")]
    pub mapping_detail: Option<TopicQueueMappingDetail>,
    #[serde(flatten)]
    pub config: TopicConfig,
}
