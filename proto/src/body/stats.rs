//! Bodies of admin query responses: lists, statistics and connections.
use super::heartbeat::{ConsumeFromWhere, ConsumeType, MessageModel, SubscriptionData};
use super::{BareMap, MessageQueue, nullable};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// The field of `GET_TOPIC_STATS_INFO` that asks for [`TopicStatsTable::usage`].
pub const WITH_USAGE: &str = "withUsage";

/// Declares body structs with serde derives, camel-case field names, and defaults for absent fields.
macro_rules! bodies {
    ($($(#[$meta:meta])* pub struct $name:ident { $($(#[$note:meta])* $field:ident: $type:ty,)* })*) => {$(
        $(#[$meta])*
        #[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
        #[serde(rename_all = "camelCase", default)]
        pub struct $name {
            $($(#[$note])* pub $field: $type,)*
        }
    )*};
}
pub(super) use bodies;

bodies! {
    /// Response body of `GET_BROKER_RUNTIME_INFO`, `GET_KVLIST_BY_NAMESPACE` and `REGISTER_BROKER`.
    pub struct KvTable {
        #[serde(deserialize_with = "nullable")]
        table: BTreeMap<String, String>,
    }
    /// Response body of the requests that list topics, such as `GET_ALL_TOPIC_LIST_FROM_NAMESERVER`,
    /// `GET_TOPICS_BY_CLUSTER` and `QUERY_TOPICS_BY_CONSUMER`.
    pub struct TopicList {
        #[serde(skip_serializing_if = "Option::is_none")]
        broker_addr: Option<String>,
        #[serde(deserialize_with = "nullable")]
        topic_list: Vec<String>,
    }
    /// Response body of `QUERY_TOPIC_CONSUME_BY_WHO`.
    pub struct GroupList {
        #[serde(deserialize_with = "nullable")]
        group_list: Vec<String>,
    }
    /// Response body of `GET_CONSUMER_LIST_BY_GROUP`.
    pub struct ConsumerIdList {
        #[serde(deserialize_with = "nullable")]
        consumer_id_list: Vec<String>,
    }
    pub struct Connection {
        /// Formatted as `ip:port`.
        client_addr: String,
        client_id: String,
        /// The client's language, such as `JAVA`.
        language: String,
        version: i32,
    }
    /// Response body of `GET_CONSUMER_CONNECTION_LIST`. It must always include the message model and the consume type.
    pub struct ConsumerConnection {
        #[serde(deserialize_with = "nullable")]
        connection_set: Vec<Connection>,
        consume_from_where: ConsumeFromWhere,
        consume_type: ConsumeType,
        message_model: MessageModel,
        #[serde(deserialize_with = "nullable")]
        subscription_table: BTreeMap<String, SubscriptionData>,
    }
    /// Response body of `GET_PRODUCER_CONNECTION_LIST`.
    pub struct ProducerConnection {
        #[serde(deserialize_with = "nullable")]
        connection_set: Vec<Connection>,
    }
    /// Response body of `GET_ALL_PRODUCER_INFO`, keyed by producer group.
    pub struct ProducerTable {
        #[serde(deserialize_with = "nullable")]
        data: BTreeMap<String, Vec<ProducerInfo>>,
    }
    pub struct ProducerInfo {
        client_id: String,
        language: String,
        last_update_timestamp: i64,
        /// Formatted as `/ip:port`.
        #[serde(rename = "remoteIP")]
        remote_ip: String,
        version: i32,
    }
    /// Response body of `QUERY_SUBSCRIPTION_BY_CONSUMER`.
    pub struct QuerySubscriptionBody {
        group: String,
        #[serde(skip_serializing_if = "Option::is_none")]
        subscription_data: Option<SubscriptionData>,
        topic: String,
    }
    /// Response body of `GET_CONSUME_STATS`.
    pub struct ConsumeStats {
        consume_tps: f64,
        #[serde(deserialize_with = "nullable")]
        offset_table: BareMap<MessageQueue, OffsetWrapper>,
    }
    pub struct OffsetWrapper {
        broker_offset: i64,
        consumer_offset: i64,
        /// Store time of the message before `consumer_offset`, ms; 0 when unknown.
        last_timestamp: i64,
        pull_offset: i64,
    }
    /// Response body of `GET_BROKER_CONSUME_STATS`. Each list element maps a group to its statistics per topic.
    pub struct BrokerConsumeStats {
        broker_addr: String,
        #[serde(deserialize_with = "nullable")]
        consume_stats_list: Vec<BTreeMap<String, Vec<ConsumeStats>>>,
        total_diff: i64,
        total_inflight_diff: i64,
    }
    /// Response body of `GET_TOPIC_STATS_INFO`.
    pub struct TopicStatsTable {
        #[serde(deserialize_with = "nullable")]
        offset_table: BareMap<MessageQueue, TopicOffset>,
        topic_put_tps: f64,
        /// UringMQ only, and only if the request has the field [`WITH_USAGE`].
        #[serde(skip_serializing_if = "Vec::is_empty")]
        usage: Vec<QueueUsage>,
    }
    /// Where one queue's messages are. The times are the store times of the oldest ones.
    pub struct QueueUsage {
        queue_id: u32,
        /// The size of its records on the broker's disk. `None` while the broker is still measuring it.
        disk_bytes: Option<u64>,
        disk_oldest_time: Option<i64>,
        /// The number of messages that only the tier has.
        tier_messages: u64,
        tier_oldest_time: Option<i64>,
    }
    pub struct TopicOffset {
        last_update_timestamp: i64,
        max_offset: i64,
        min_offset: i64,
    }
    /// Response body of `QUERY_CONSUME_TIME_SPAN`.
    pub struct ConsumeTimeSpanBody {
        #[serde(deserialize_with = "nullable")]
        consume_time_span_set: Vec<ConsumeTimeSpan>,
    }
    /// The time span of one queue's messages, and a group's position in it. Times are in milliseconds, or -1 if
    /// unknown.
    pub struct ConsumeTimeSpan {
        consume_time_stamp: i64,
        delay_time: i64,
        max_time_stamp: i64,
        message_queue: MessageQueue,
        min_time_stamp: i64,
    }
    /// Response body of `VIEW_BROKER_STATS_DATA`.
    pub struct BrokerStatsData {
        stats_day: BrokerStatsItem,
        stats_hour: BrokerStatsItem,
        stats_minute: BrokerStatsItem,
    }
    pub struct BrokerStatsItem {
        avgpt: f64,
        sum: i64,
        tps: f64,
    }
    /// Response body of `QUERY_CONSUME_QUEUE`.
    pub struct QueryConsumeQueueBody {
        #[serde(skip_serializing_if = "Option::is_none")]
        filter_data: Option<String>,
        max_queue_index: i64,
        min_queue_index: i64,
        #[serde(deserialize_with = "nullable")]
        queue_data: Vec<ConsumeQueueData>,
        #[serde(skip_serializing_if = "Option::is_none")]
        subscription_data: Option<SubscriptionData>,
    }
    pub struct ConsumeQueueData {
        #[serde(skip_serializing_if = "Option::is_none")]
        bit_map: Option<String>,
        eval: bool,
        #[serde(skip_serializing_if = "Option::is_none")]
        extend_data_json: Option<String>,
        #[serde(skip_serializing_if = "Option::is_none")]
        msg: Option<String>,
        physic_offset: i64,
        physic_size: i32,
        tags_code: i64,
    }
    /// Response body of `GET_BROKER_HA_STATUS`.
    pub struct HaRuntimeInfo {
        #[serde(skip_serializing_if = "Option::is_none")]
        ha_client_runtime_info: Option<HaClientRuntimeInfo>,
        #[serde(deserialize_with = "nullable")]
        ha_connection_info: Vec<HaConnectionInfo>,
        in_sync_slave_nums: i32,
        master: bool,
        master_commit_log_max_offset: i64,
    }
    pub struct HaClientRuntimeInfo {
        last_read_timestamp: i64,
        last_write_timestamp: i64,
        #[serde(skip_serializing_if = "Option::is_none")]
        master_addr: Option<String>,
        master_flush_offset: i64,
        max_offset: i64,
        transferred_byte_in_second: i64,
    }
    pub struct HaConnectionInfo {
        addr: String,
        diff: i64,
        in_sync: bool,
        slave_ack_offset: i64,
        transfer_from_where: i64,
        transferred_byte_in_second: i64,
    }
}
