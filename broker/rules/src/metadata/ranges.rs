//! Limits on the numbers and names that a request may store. Tables already on disk are not checked against these
//! limits, so existing data still loads.
use crate::config::{BrokerConfig, QUEUES_MAX};
use crate::metadata::topics::{Topics, queues_of};
use crate::refusal::Refusal;
use std::ops::RangeInclusive;
use uringmq_proto::body::group::SubscriptionGroupConfig;
use uringmq_proto::body::mapping::TopicQueueMappingDetail;
use uringmq_proto::body::topic::TopicConfig;
use uringmq_proto::codes::response as code;
use uringmq_proto::{fastjson, names};

/// The largest queue offset. The byte position of its 20-byte consume queue entry must fit in an `i64`.
pub const OFFSET_MAX: i64 = i64::MAX / 20;
const ANY_INT: i64 = i32::MAX as i64;
const LOCKS_MAX: u64 = 1_000_000;
/// The length limit for names without a rule of their own, such as client ids.
const NAME_BYTES_MAX: usize = 1024;
/// The limit for the parts of a topic's or group's settings that have no fixed size, as JSON. Whole tables are listed
/// in one frame, so a few large rows could hide all others.
const SETTINGS_BYTES_MAX: usize = 64 << 10;
/// The same for a static topic's mapping, which takes about 140 bytes for each part of each queue.
const MAPPING_BYTES_MAX: usize = 1 << 20;
const FORBIDDEN_TOPICS_MAX: u64 = 10_000;

/// Refuses a number outside its range.
pub fn check(field: &str, value: impl Into<i64>, range: RangeInclusive<i64>) -> Result<(), Refusal> {
    let value = value.into();
    if range.contains(&value) {
        return Ok(());
    }
    let remark = format!("{field} is illegal: {value}; it must be from {} to {}", range.start(), range.end());
    Err(Refusal::new(code::INVALID_PARAMETER, remark))
}

pub fn check_topic(topic: &TopicConfig) -> Result<(), Refusal> {
    check("readQueueNums", topic.read_queue_nums, 0..=QUEUES_MAX)?;
    check("writeQueueNums", topic.write_queue_nums, 0..=QUEUES_MAX)?;
    check("perm", topic.perm, 0..=15)
}

/// Refuses a name longer than `maxTopicLength`. Retry topics, dead-letter topics and light queues have their own
/// limits.
pub fn check_new_topic(config: &BrokerConfig, name: &str) -> Result<(), Refusal> {
    let is_light = config.light_queues() && names::is_light_queue(name);
    if names::is_retry_or_dlq(name) || is_light || name.len() <= config.topic_bytes_max {
        return Ok(());
    }
    let remark =
        format!("The specified topic is longer than topic max length {} (maxTopicLength)", config.topic_bytes_max);
    Err(Refusal::new(code::INVALID_PARAMETER, remark))
}

pub fn check_length(field: &str, name: &str) -> Result<(), Refusal> {
    // Each pop comes here, so the remark is built only for a refusal.
    if name.len() <= NAME_BYTES_MAX {
        return Ok(());
    }
    check(&format!("the length of {field}"), name.len() as i64, 0..=NAME_BYTES_MAX as i64)
}

/// Refuses a row of more than `most` bytes. One that is `stored` beyond the limit may change, but not grow.
fn check_size(what: &str, bytes: usize, stored: Option<usize>, most: usize) -> Result<(), Refusal> {
    if bytes <= most.max(stored.unwrap_or(0)) {
        return Ok(());
    }
    Err(Refusal::new(code::INVALID_PARAMETER, format!("{what} would take {bytes} bytes, limit {most}")))
}

/// `wanted` has the attributes as they would be stored.
pub fn check_topic_size(wanted: &TopicConfig, stored: Option<&TopicConfig>) -> Result<(), Refusal> {
    let bytes = |topic: &TopicConfig| fastjson::to_vec(&topic.attributes).len();
    let what = format!("the attributes of topic[{}]", wanted.topic_name);
    check_size(&what, bytes(wanted), stored.map(bytes), SETTINGS_BYTES_MAX)
}

/// `wanted` has the attributes as they would be stored.
pub fn check_group_size(
    wanted: &SubscriptionGroupConfig,
    stored: Option<&SubscriptionGroupConfig>,
) -> Result<(), Refusal> {
    let bytes = |group: &SubscriptionGroupConfig| {
        fastjson::to_vec(&(&group.attributes, &group.group_retry_policy, &group.subscription_data_set)).len()
    };
    let what = format!("the attributes, retry policy and subscriptions of group[{}]", wanted.group_name);
    check_size(&what, bytes(wanted), stored.map(bytes), SETTINGS_BYTES_MAX)
}

pub fn check_mapping_size(
    wanted: &TopicQueueMappingDetail,
    stored: Option<&TopicQueueMappingDetail>,
) -> Result<(), Refusal> {
    let bytes = |mapping: &TopicQueueMappingDetail| fastjson::to_vec(mapping).len();
    check_size("the mapping of a static topic", bytes(wanted), stored.map(bytes), MAPPING_BYTES_MAX)
}

/// Fails if a group that may not read `count` topics cannot be forbidden another.
pub fn check_forbidden_count(count: usize) -> Result<(), Refusal> {
    check_count("forbidden topics of a group", (count as u64 + 1, 1), (FORBIDDEN_TOPICS_MAX, ""))
}

/// Fails if adding `more` entries gives a `total` above `most`. Changes that add nothing pass, even if the table is
/// already over its limit.
fn check_count(what: &str, (total, more): (u64, u64), (most, key): (u64, &str)) -> Result<(), Refusal> {
    if more == 0 || total <= most {
        return Ok(());
    }
    Err(Refusal::new(code::SYSTEM_ERROR, format!("too many {what}: {total} would exceed the limit of {most}{key}")))
}

pub fn check_lock_count((total, new): (usize, usize)) -> Result<(), Refusal> {
    check_count("queue locks", (total as u64, new as u64), (LOCKS_MAX, ""))
}

/// Fails if adding `new` groups to the existing `count` would exceed `maxGroups`.
pub fn check_group_count(config: &BrokerConfig, count: usize, new: usize) -> Result<(), Refusal> {
    check_count("groups", ((count + new) as u64, new as u64), (config.groups_max as u64, " (maxGroups)"))
}

/// Fails if adding `more` queues would exceed `maxQueues`.
pub fn check_queue_count(config: &BrokerConfig, topics: &Topics, more: u64) -> Result<(), Refusal> {
    check_count("queues", (topics.queue_count() + more, more), (config.queues_max, " (maxQueues)"))
}

/// Fails if creating or resizing the `(topic, queue count)` pairs in `wanted` would exceed `maxTopics` or `maxQueues`.
pub fn check_topic_count<'a>(
    config: &BrokerConfig,
    topics: &Topics,
    wanted: impl IntoIterator<Item = (&'a str, u64)>,
) -> Result<(), Refusal> {
    let (mut new, mut more) = (0, 0);
    for (name, queues) in wanted {
        let before = topics.get(name).map(|topic| queues_of(&topic.config));
        new += u64::from(before.is_none());
        more += queues.saturating_sub(before.unwrap_or(0));
    }
    check_count("topics", (topics.count() as u64 + new, new), (config.topics_max as u64, " (maxTopics)"))?;
    check_queue_count(config, topics, more)
}

pub fn check_group(group: &SubscriptionGroupConfig) -> Result<(), Refusal> {
    check("retryQueueNums", group.retry_queue_nums, 0..=QUEUES_MAX)?;
    check("retryMaxTimes", group.retry_max_times, -1..=ANY_INT)?;
    check("consumeTimeoutMinute", group.consume_timeout_minute, 0..=ANY_INT)?;
    check("brokerId", group.broker_id, 0..=i64::MAX)?;
    check("whichBrokerWhenConsumeSlowly", group.which_broker_when_consume_slowly, 0..=i64::MAX)?;
    let policy = &group.group_retry_policy;
    let customized = policy.customized_retry_policy.iter().flat_map(|delays| &delays.next).map(|ms| ("next", *ms));
    let exponential = policy.exponential_retry_policy.iter();
    let exponential =
        exponential.flat_map(|it| [("initial", it.initial), ("max", it.max), ("multiplier", it.multiplier)]);
    customized
        .chain(exponential)
        .try_for_each(|(field, value)| check(&format!("groupRetryPolicy: {field}"), value, 0..=i64::MAX))
}

#[cfg(test)]
mod tests;
