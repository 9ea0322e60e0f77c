//! Validates the names, durations and filter expressions in requests.
use super::fault::{Fault, Outcome, refuse};
use crate::api::{Code, Duration, FilterExpression, FilterType, Resource};
use uringmq_base::units::HOUR_MS;
use uringmq_proto::body::heartbeat::{EXPRESSION_SQL92, SUB_ALL, SubscriptionData};
use uringmq_proto::{message, names};

pub(crate) const LITE_TOPIC_BYTES_MAX: usize = 64;
pub(crate) const INVISIBLE_MS_MAX: i64 = 12 * HOUR_MS;
const EXPRESSION_BYTES_MAX: usize = 32 * 1024;

/// Returns a resource's name, into which `namespace.rs` has put its namespace.
fn name_of(resource: &Option<Resource>) -> &str {
    resource.as_ref().map_or("", |resource| &resource.name)
}

pub(crate) fn topic(resource: &Option<Resource>) -> Outcome<&str> {
    let name = name_of(resource);
    names::check_topic(name).map_err(|error| Fault::new(Code::IllegalTopic, error.to_string()))?;
    // The broker decides who reads the audit trail, and refuses every send to it.
    if names::is_system_topic(name) && name != names::AUDIT_TOPIC {
        refuse(Code::IllegalTopic, format!("cannot access the system topic {name}"))
    } else {
        Ok(name)
    }
}

pub(crate) fn group(resource: &Option<Resource>) -> Outcome<&str> {
    let name = name_of(resource);
    names::check_group(name).map_err(|error| Fault::new(Code::IllegalConsumerGroup, error.to_string()))?;
    if name.starts_with(names::SYSTEM_GROUP_PREFIX) {
        refuse(Code::IllegalConsumerGroup, format!("cannot use the system consumer group {name}"))
    } else {
        Ok(name)
    }
}

pub(crate) fn lite_topic(name: &str) -> Outcome<&str> {
    let is_legal = name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"_-".contains(&byte));
    if is_legal && (1..=LITE_TOPIC_BYTES_MAX).contains(&name.len()) {
        Ok(name)
    } else {
        refuse(Code::IllegalLiteTopic, format!("lite_topic must be 1 to {LITE_TOPIC_BYTES_MAX} of a-zA-Z0-9_-"))
    }
}

/// Validates an optional lite topic name. An empty name counts as absent, because some clients send it that way.
pub(crate) fn optional_lite_topic(name: &Option<String>) -> Outcome<Option<&str>> {
    name.as_deref().filter(|name| !name.is_empty()).map(lite_topic).transpose()
}

pub(crate) fn invisible_ms(given: &Option<Duration>, least: i64) -> Outcome<i64> {
    match given.as_ref().map_or(0, Duration::ms) {
        ms if (least..=INVISIBLE_MS_MAX).contains(&ms) => Ok(ms),
        ms => {
            // Start with the error text of Apache's proxy, because applications match on it.
            let size = if ms < least { "small" } else { "large" };
            let limits = format!("invisible_duration is {ms} ms, not {least} to {INVISIBLE_MS_MAX}");
            refuse(Code::IllegalInvisibleTime, format!("the invisibleTime is too {size}: {limits}"))
        }
    }
}

/// Converts a gRPC filter to a remoting subscription. SQL syntax is not checked here: the broker compiles the
/// expression on first use.
pub(crate) fn subscription(topic: &str, filter: &Option<FilterExpression>) -> Outcome<SubscriptionData> {
    let (text, is_sql) = filter.as_ref().map_or(("", false), |f| (f.expression.trim(), f.kind() == FilterType::Sql));
    let illegal =
        |why: String| refuse(Code::IllegalFilterExpression, format!("the filter expression of {topic} {why}"));
    if text.len() > EXPRESSION_BYTES_MAX {
        return illegal(format!("has {} bytes, limit {EXPRESSION_BYTES_MAX}", text.len()));
    }
    let mut data = SubscriptionData { topic: topic.to_owned(), sub_string: text.to_owned(), ..Default::default() };
    match text {
        "" | SUB_ALL => data.sub_string = SUB_ALL.to_owned(),
        _ if is_sql => data.expression_type = EXPRESSION_SQL92.to_owned(),
        _ => {
            data.tags_set = text.split("||").map(str::trim).filter(|tag| !tag.is_empty()).map(String::from).collect();
            data.code_set = data.tags_set.iter().map(|tag| message::java_hash(tag, 0)).collect();
            if data.tags_set.is_empty() {
                return illegal("names no tag".to_owned());
            }
        }
    }
    Ok(data)
}
