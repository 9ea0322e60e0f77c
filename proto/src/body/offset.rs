//! Offset tables, as returned by `GET_ALL_CONSUMER_OFFSET` and `GET_ALL_DELAY_OFFSET` and stored in
//! `consumerOffset.json` and `delayOffset.json`. Also the bodies for resetting, querying and correcting consumer
//! offsets.
use super::topic::DataVersion;
use super::{BareMap, MessageQueue, nullable};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// Queue id to next offset.
pub type QueueOffsets = BareMap<i32, i64>;

/// Committed offsets. Keys are `topic@group`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct ConsumerOffsetTable {
    #[serde(deserialize_with = "nullable")]
    pub data_version: DataVersion,
    /// Derived from the offsets; ignored on load.
    #[serde(deserialize_with = "nullable", skip_serializing_if = "BTreeMap::is_empty")]
    pub group_topic_map: BTreeMap<String, Vec<String>>,
    #[serde(deserialize_with = "nullable")]
    pub offset_table: BTreeMap<String, QueueOffsets>,
    /// The offsets in queue 0 of groups whose names start with `%LMQ%`. Used only in `lmqConsumerOffset.json`.
    #[serde(deserialize_with = "nullable", skip_serializing_if = "BTreeMap::is_empty")]
    pub lmq_offset_table: BTreeMap<String, i64>,
    /// Pull offsets, which the Apache broker tracks separately from committed offsets. They are not restored at
    /// startup.
    #[serde(deserialize_with = "nullable", skip_serializing_if = "BTreeMap::is_empty")]
    pub pull_offset_table: BTreeMap<String, QueueOffsets>,
}

impl ConsumerOffsetTable {
    /// Yields the `topic@group` key, queue id and offset of each entry, skipping negative queue ids.
    pub fn rows(&self) -> impl Iterator<Item = (&str, u32, i64)> + Clone {
        let plain = self.offset_table.iter().flat_map(|(name, queues)| {
            let queues = queues.iter().filter_map(|(queue, at)| Some((u32::try_from(*queue).ok()?, *at)));
            queues.map(move |(queue, at)| (name.as_str(), queue, at))
        });
        plain.chain(self.lmq_offset_table.iter().map(|(name, at)| (name.as_str(), 0, *at)))
    }
}

/// Progress of the delay levels: level to next queue offset.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct DelayOffsetTable {
    #[serde(deserialize_with = "nullable")]
    pub data_version: DataVersion,
    #[serde(deserialize_with = "nullable")]
    pub offset_table: BareMap<i32, i64>,
}

/// Response body of `INVOKE_BROKER_TO_RESET_OFFSET`, and request body of `RESET_CONSUMER_CLIENT_OFFSET`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct ResetOffsetBody {
    #[serde(deserialize_with = "nullable")]
    pub offset_table: BareMap<MessageQueue, i64>,
}

/// Request body of `RESET_CONSUMER_CLIENT_OFFSET` when a C++ client requested the reset. It has a list instead of a
/// map.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct ResetOffsetBodyForC {
    pub offset_table: Vec<MessageQueueForC>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct MessageQueueForC {
    pub broker_name: String,
    pub offset: i64,
    pub queue_id: i32,
    pub topic: String,
}

/// Response body of `GET_CONSUMER_STATUS_FROM_CLIENT` and `INVOKE_BROKER_TO_GET_CONSUMER_STATUS`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct ConsumerStatusBody {
    /// Each client's offsets, keyed by client id.
    #[serde(deserialize_with = "nullable")]
    pub consumer_table: BTreeMap<String, BareMap<MessageQueue, i64>>,
    #[serde(deserialize_with = "nullable")]
    pub message_queue_table: BareMap<MessageQueue, i64>,
}

/// Response body of `QUERY_CORRECTION_OFFSET`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct CorrectionOffsetBody {
    #[serde(deserialize_with = "nullable")]
    pub correction_offsets: QueueOffsets,
}
