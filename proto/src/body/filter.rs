//! The contents of `consumerFilter.json`: each group's filter expression and its bit positions in the messages' filter
//! bitmaps.
use super::nullable;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct ConsumerFilterFile {
    #[serde(deserialize_with = "nullable")]
    pub filter_data_by_topic: BTreeMap<String, TopicFilterData>,
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct TopicFilterData {
    /// Keyed by consumer group.
    #[serde(deserialize_with = "nullable")]
    pub group_filter_data: BTreeMap<String, ConsumerFilterData>,
    #[serde(deserialize_with = "nullable")]
    pub topic: String,
}

/// The filter of one consumer group on one topic. Timestamps are in milliseconds.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct ConsumerFilterData {
    #[serde(deserialize_with = "nullable")]
    pub bloom_filter_data: BloomFilterData,
    /// The time from which the filter applies. Only the bitmaps of messages stored later include its bit positions.
    pub born_time: i64,
    /// Version of the subscription.
    pub client_version: i64,
    #[serde(deserialize_with = "nullable")]
    pub consumer_group: String,
    pub dead: bool,
    /// When the group's last consumer left. Meaningful only if it is not before `born_time`.
    pub dead_time: i64,
    #[serde(deserialize_with = "nullable")]
    pub expression: String,
    #[serde(deserialize_with = "nullable")]
    pub expression_type: String,
    #[serde(deserialize_with = "nullable")]
    pub topic: String,
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct BloomFilterData {
    pub bit_num: u32,
    #[serde(deserialize_with = "nullable")]
    pub bit_pos: Vec<u32>,
}
