//! Lite topic bodies: subscription changes (`LITE_SUBSCRIPTION_CTL`) and admin query responses. Checked against the
//! Apache broker 5.5.0.
use super::nullable;
use super::stats::{OffsetWrapper, TopicOffset, bodies};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// The kind of change to a client's set of subscribed lite topics.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "SCREAMING_SNAKE_CASE")]
pub enum Action {
    PartialAdd,
    PartialRemove,
    /// Replaces the client's subscriptions with the given set.
    CompleteAdd,
    /// Removes all of the client's subscriptions.
    CompleteRemove,
}

/// How to set the group's consumer offset when it subscribes to a lite topic.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "type", content = "value", rename_all = "SCREAMING_SNAKE_CASE")]
pub enum OffsetOption {
    /// [`OffsetOption::MIN`] or [`OffsetOption::MAX`]. Any other value keeps the current offset.
    Policy(i64),
    Offset(i64),
    /// Rewinds the current offset by this number of messages.
    TailN(i64),
    /// Leaves the offset unchanged, as in Apache 5.5.0.
    Timestamp(i64),
}

impl OffsetOption {
    /// Starts at the first message.
    pub const MIN: Self = Self::Policy(1);
    /// Starts after the last message.
    pub const MAX: Self = Self::Policy(2);
}

bodies! {
    /// Request body of `LITE_SUBSCRIPTION_CTL`.
    pub struct SubscriptionChanges {
        #[serde(deserialize_with = "nullable")]
        subscription_set: Vec<SubscriptionChange>,
    }
    /// A change to the lite topic subscriptions of one client.
    pub struct SubscriptionChange {
        action: Option<Action>,
        #[serde(deserialize_with = "nullable")]
        client_id: String,
        /// UringMQ only, with `COMPLETE_ADD`: the listed lite topics from which the client is known to be evicted.
        #[serde(skip_serializing_if = "Vec::is_empty")]
        evicted_set: Vec<String>,
        #[serde(deserialize_with = "nullable")]
        group: String,
        /// UringMQ only, with `COMPLETE_ADD`: the client's other subscriptions stay.
        #[serde(skip_serializing_if = "std::ops::Not::not")]
        keeps_unlisted: bool,
        #[serde(deserialize_with = "nullable")]
        lite_topic_set: Vec<String>,
        offset_option: Option<OffsetOption>,
        #[serde(deserialize_with = "nullable")]
        topic: String,
    }
    /// Response body of `GET_BROKER_LITE_INFO`.
    pub struct BrokerLiteInfo {
        /// The number of topics and light message queues that have a consume queue.
        cq_table_size: usize,
        current_lmq_num: usize,
        /// The number of clients with lite subscriptions.
        event_map_size: usize,
        /// The consumer groups bound to each parent topic.
        group_meta: BTreeMap<String, BTreeSet<String>>,
        lite_subscription_count: usize,
        max_lmq_num: usize,
        offset_table_size: usize,
        order_info_count: usize,
        store_type: String,
        /// The lite topic expiration of each parent topic, in minutes.
        topic_meta: BTreeMap<String, i32>,
    }
    /// Response body of `GET_PARENT_TOPIC_INFO`.
    pub struct ParentTopicInfo {
        #[serde(skip_serializing_if = "BTreeSet::is_empty")]
        groups: BTreeSet<String>,
        lite_topic_count: usize,
        /// The number of light message queues on the whole broker.
        lmq_num: usize,
        topic: String,
        /// The expiration of the parent's lite topics, in minutes.
        ttl: i32,
    }
    /// Response body of `GET_LITE_TOPIC_INFO`.
    pub struct LiteTopicInfo {
        lite_topic: String,
        parent_topic: String,
        /// Whether proxies route this lite topic's messages to this broker.
        sharding_to_broker: bool,
        subscriber: Vec<Subscriber>,
        topic_offset: TopicOffset,
    }
    /// A subscriber of a lite topic. For a wildcard group, `client_id` is `*`.
    pub struct Subscriber {
        client_id: String,
        group: String,
    }
    /// Response body of `GET_LITE_CLIENT_INFO`.
    pub struct LiteClientInfo {
        client_id: String,
        group: String,
        /// The time of the client's last request, in milliseconds. For an unknown client, this and `lite_topic_count`
        /// are -1.
        last_access_time: i64,
        /// Always 0, as in Apache 5.5.0.
        last_consume_time: i64,
        lite_topic_count: i64,
        /// The subscribed lite topics, given as the names of their light message queues.
        #[serde(skip_serializing_if = "Option::is_none")]
        lite_topic_set: Option<Vec<String>>,
        parent_topic: String,
    }
    /// Response body of `GET_LITE_GROUP_INFO`.
    pub struct LiteGroupInfo {
        earliest_unconsumed_timestamp: i64,
        group: String,
        #[serde(skip_serializing_if = "Option::is_none")]
        lag_count_top_k: Option<Vec<LiteLag>>,
        #[serde(skip_serializing_if = "Option::is_none")]
        lag_timestamp_top_k: Option<Vec<LiteLag>>,
        #[serde(skip_serializing_if = "Option::is_none")]
        lite_topic: Option<String>,
        #[serde(skip_serializing_if = "Option::is_none")]
        lite_topic_offset_wrapper: Option<OffsetWrapper>,
        parent_topic: String,
        total_lag_count: i64,
    }
    /// How far a group is behind on one lite topic.
    pub struct LiteLag {
        earliest_unconsumed_timestamp: i64,
        lag_count: i64,
        lite_topic: String,
    }
}
