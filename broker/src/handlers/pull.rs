//! `PULL_MESSAGE` and `LITE_PULL_MESSAGE`: validates the request before it goes to the shard that owns the
//! queue. Checks run in the same order as in Apache's `PullMessageProcessor`.
//!
//! A pull either brings its subscription, or relies on the one that the client's heartbeats have registered. Each
//! subscription has a *version*, by which the broker sees that a pull is newer than the last heartbeat. A group has a
//! *roster*, which lists each member's own subscriptions, only if it broadcasts, disagrees or is strict.
use crate::delivery::pop::{handover, retry};
use crate::handlers::Services;
use crate::handlers::request::{Answer, Request};
use crate::handlers::{create, static_topic};
use std::sync::Arc;
use uringmq_broker_rules::config::QUEUES_MAX;
use uringmq_broker_rules::metadata::snapshot::{Group, OnlineGroup, Sql, Subscription, Topic};
use uringmq_broker_shard::Shard;
use uringmq_broker_shard::base::error::BrokerError;
use uringmq_broker_shard::mesh::Msg;
use uringmq_broker_shard::property_filter::PropertyFilter;
use uringmq_broker_shard::pulls::{PullAsk, SysFlags, pull_refusal};
use uringmq_proto::body::bulk::ANY_QUEUE;
use uringmq_proto::body::heartbeat::{EXPRESSION_SQL92, EXPRESSION_TAG, SUB_ALL};
use uringmq_proto::codes::{request, response as code};
use uringmq_proto::command::FAQ;
use uringmq_proto::headers::Header;
use uringmq_proto::headers::pull::{PullMessage, pull_flag};
use uringmq_proto::message;
use uringmq_proto::names::{self, perm};
use uringmq_proto::types::ConnId;
use uringmq_proto::types::{QueueKey, TopicId};

/// The maximum long-polling time. It is limited because a held pull stays after its connection closes. Clients request
/// 15 to 20 s.
const SUSPEND_MS_MAX: u64 = 300_000;

/// The values of a refusal's field `forbiddenType`, as in Apache's `ForbiddenType`.
#[derive(Clone, Copy)]
enum Forbidden {
    Broker = 1,
    Group = 2,
    Topic = 3,
    Broadcasting = 4,
    Subscription = 5,
}

/// Why a pull gets no subscription.
enum NoSubscription {
    /// `NO_PERMISSION`, with its remark and `forbiddenType`.
    Forbidden(String, Forbidden),
    Error(BrokerError),
}

pub(crate) fn pull_message(services: &'static Services, req: &Request<'_>) -> Result<Answer, BrokerError> {
    let shard = &services.shard;
    let mut h = PullMessage::decode(req.cmd)?;
    let place = match static_topic::for_pull(shard, req.cmd, (h.topic, h.queue_id, h.queue_offset)) {
        Ok(static_topic::PullPlace::Here(place)) => place,
        Ok(static_topic::PullPlace::Elsewhere(part)) => {
            static_topic::forward_pull(services, req, part, &h);
            return Ok(Answer::Later);
        }
        Err(response) => return Ok(Answer::Now(response)),
    };
    // For a static topic, the rest of this function works with the physical queue and its offsets.
    if let Some(place) = place {
        // A consumer may pull from a new part while it still works on the one before, which has its own offset.
        if !static_topic::is_in(shard, (h.topic, h.queue_id, h.commit_offset), place) {
            h.sys_flag &= !pull_flag::COMMIT_OFFSET;
        }
        h.queue_id = i32::try_from(place.queue).unwrap_or(i32::MAX);
        h.queue_offset = h.queue_offset.saturating_sub(place.delta);
        h.commit_offset = h.commit_offset.saturating_sub(place.delta).max(0);
    }
    let config = shard.config();
    let forbidden = |remark: String, kind: Forbidden| {
        Ok(Answer::Now(pull_refusal(code::NO_PERMISSION, remark, h.queue_offset).with("forbiddenType", kind as i32)))
    };
    if config.broker_permission as i32 & perm::READ == 0 {
        return forbidden(format!("the broker[{}] pulling message is forbidden", config.broker_ip1), Forbidden::Broker);
    }
    if req.cmd.code == request::LITE_PULL_MESSAGE && !config.lite_pull {
        return forbidden(
            format!("the broker[{}] for lite pull consumer is forbidden", config.broker_ip1),
            Forbidden::Broker,
        );
    }
    let known = shard.groups.borrow().get(h.consumer_group).cloned();
    let group = match known {
        Some(group) => group,
        None if req.retried => return Err(BrokerError::NoGroup(h.consumer_group.into())),
        None => return create::ask_control(services, req),
    };
    if !group.config.consume_enable {
        return forbidden(format!("subscription group no permission, {}", h.consumer_group), Forbidden::Group);
    }
    let Some((topic, read_id)) = find_topic(shard, req, &h)? else { return create::ask_control(services, req) };
    if topic.config.perm & perm::READ == 0 {
        return forbidden(format!("the topic[{}] pulling message is forbidden", h.topic), Forbidden::Topic);
    }
    if h.queue_id < 0 || (h.queue_id >= topic.config.read_queue_nums && !may_read_any_queue(req, &h)) {
        let remark = format!(
            "queueId[{}] is illegal, topic:[{}] topicConfig.readQueueNums:[{}] consumer:[{}]",
            h.queue_id, h.topic, topic.config.read_queue_nums, req.origin.peer
        );
        return Err(BrokerError::refused(code::INVALID_PARAMETER, remark));
    }
    let subscription = if h.has(pull_flag::SUBSCRIPTION) {
        subscription_in_request(shard, &h).map_err(NoSubscription::Error)
    } else {
        subscription_from_heartbeats(shard, req.origin.conn, &h, &group)
    };
    let filter = match subscription {
        Ok(filter) => filter,
        Err(NoSubscription::Forbidden(remark, kind)) => return forbidden(remark, kind),
        Err(NoSubscription::Error(error)) => return Err(error),
    };
    if filter.expression_type != EXPRESSION_TAG && !config.property_filter {
        let remark = format!("The broker does not support consumer to filter message by {}", filter.expression_type);
        return Err(BrokerError::refused(code::SYSTEM_ERROR, remark));
    }
    if let Err(refusal) = shard.admit_reader(req.origin.conn, &group.name, h.topic, &filter) {
        return forbidden(refusal.to_string(), Forbidden::Subscription);
    }
    // The client has a subscription that no heartbeat has brought yet. It checks tags itself, so it gets every message.
    let filter = if filter.version < h.sub_version { every_tag(h.sub_version) } else { filter };
    let is_retry = h.topic.starts_with(names::RETRY_PREFIX);
    if is_retry {
        handover::note_reader(services.pop, &group.name, &topic.name);
    }
    // A retry topic holds messages of several topics, so each needs the group's filter on its original topic.
    let by_properties = match (&filter.sql, is_retry) {
        (_, true) if config.filter_supports_retry || retry::is_shared_with_pops(shard, &group.name, h.topic) => {
            retry_filter(shard, &group)
        }
        (Some(sql), false) => PropertyFilter::Sql(sql.expression.clone()),
        (_, _) => PropertyFilter::None,
    };
    let key = QueueKey { topic: read_id, queue: h.queue_id as u32 };
    let suspend_ms = if config.long_polling { h.suspend_timeout_ms.max(0) as u64 } else { config.short_polling_ms };
    let suspend_ms = suspend_ms.min(SUSPEND_MS_MAX);
    let sys_flags = SysFlags { topic: topic.config.topic_sys_flag, group: group.config.group_sys_flag };
    let ask = PullAsk {
        origin: req.origin,
        key,
        sys_flags,
        group,
        offset: h.queue_offset,
        max_count: h.max_msg_nums.max(1) as u32,
        filter,
        by_properties,
        suspend_ms: (h.has(pull_flag::SUSPEND)).then_some(suspend_ms),
        commit: (h.has(pull_flag::COMMIT_OFFSET)).then_some(h.commit_offset),
        delta: place.map(|place| place.delta),
    };
    let owner = shard.owner(key);
    if shard.mesh.is_jammed(owner) {
        return Err(BrokerError::Busy(
            format!("[OVERLOAD]system busy, too many requests wait for shard {owner}").into(),
        ));
    }
    shard.mesh.push(owner, Msg::Pull(Box::new(ask)));
    Ok(Answer::Later)
}

/// Searches and exports also read the queues that `readQueueNums` hides from consumers.
fn may_read_any_queue(req: &Request<'_>, h: &PullMessage<'_>) -> bool {
    let only_reads = h.consumer_group == names::TOOLS_CONSUMER && h.sys_flag == pull_flag::SUBSCRIPTION;
    only_reads && req.cmd.ext.get(ANY_QUEUE).is_some() && i64::from(h.queue_id) < QUEUES_MAX
}

/// Returns the filter for a group's retry topic. Members that disagree get every retry, because another member may have
/// accepted the message with another filter.
fn retry_filter(shard: &Shard, group: &Arc<Group>) -> PropertyFilter {
    if shard.rosters.get(&group.name).is_none_or(|roster| roster.is_uniform) {
        return PropertyFilter::OfOrigin(group.clone());
    }
    let unfiltered =
        Group { name: group.name.clone(), config: group.config.clone(), online: None, forbidden: Vec::new() };
    PropertyFilter::OfOrigin(Arc::new(unfiltered))
}

/// Returns the subscription that heartbeats have registered for the reader on `conn`, and whether the reader broadcasts.
fn registered(
    shard: &Shard,
    conn: ConnId,
    h: &PullMessage<'_>,
    online: &OnlineGroup,
) -> (Option<Arc<Subscription>>, bool) {
    let of_group = online.subscriptions.get(h.topic);
    let Some(roster) = shard.rosters.get(h.consumer_group) else { return (of_group.cloned(), online.broadcasting) };
    match roster.members.get(&conn) {
        Some(own) => (own.get(h.topic).map(|subscribed| subscribed.filter()), own.is_broadcasting),
        // A client that has reconnected may pull before its heartbeat. Another member's filter would skip its messages.
        None => {
            let is_safe = |filter: &&Arc<Subscription>| {
                let skips_nothing = filter.all && filter.sql.is_none();
                let client_filters = h.expression_type != Some(EXPRESSION_SQL92);
                filter.version == h.sub_version || (online.broadcasting && skips_nothing && client_filters)
            };
            (of_group.filter(is_safe).cloned(), online.broadcasting)
        }
    }
}

/// Returns the requested topic, whose permissions apply, and the id of the topic to read, which differs for a lite
/// topic.
///
/// `None` means that this shard does not know the topic, and the pull must be retried via the control shard. That
/// creates a missing light queue, and ensures that a topic created just before has reached this shard's table.
fn find_topic(
    shard: &Shard,
    req: &Request<'_>,
    h: &PullMessage<'_>,
) -> Result<Option<(Arc<Topic>, TopicId)>, BrokerError> {
    let find = |name: &str| match shard.topic(name) {
        None if !req.retried && (h.lite_topic.is_none() || names::is_light_queue(name)) => Ok(None),
        None => Err(BrokerError::NoTopic(name.into())),
        found => Ok(found),
    };
    let Some(topic) = find(h.topic)? else { return Ok(None) };
    let read = match h.lite_topic {
        Some(lite) => find(&names::lite_queue(h.topic, lite))?.map(|queue| queue.id),
        None => Some(topic.id),
    };
    Ok(read.map(|read| (topic, read)))
}

fn subscription_in_request(shard: &Shard, h: &PullMessage<'_>) -> Result<Arc<Subscription>, BrokerError> {
    const FAILED: &str = "parse the consumer's subscription failed";
    let parsed = parse(h.subscription.unwrap_or(SUB_ALL), h.expression_type.unwrap_or(EXPRESSION_TAG), h.sub_version);
    let mut parsed = parsed.ok_or_else(|| BrokerError::refused(code::SUBSCRIPTION_PARSE_FAILED, FAILED))?;
    // Reject an expression that does not compile or has an unknown type. The Apache broker delivers every message
    // instead.
    let filters_by_properties = parsed.expression_type != EXPRESSION_TAG && parsed.expression != SUB_ALL;
    if filters_by_properties && shard.config.borrow().property_filter {
        let compiled = match parsed.expression_type.as_str() {
            EXPRESSION_SQL92 => shard.filters.get(&parsed.expression).map_err(|e| e.to_string()),
            _ => Err("expressionType is neither TAG nor SQL92".to_owned()),
        };
        let expression = compiled
            .map_err(|why| BrokerError::refused(code::SUBSCRIPTION_PARSE_FAILED, format!("{FAILED}: {why}")))?;
        parsed.sql = Some(Sql { expression, version: h.sub_version });
    }
    Ok(Arc::new(parsed))
}

/// Returns the [`registered`] subscription, if the group may use it and it is recent enough for this pull.
fn subscription_from_heartbeats(
    shard: &Shard,
    conn: ConnId,
    h: &PullMessage<'_>,
    group: &Group,
) -> Result<Arc<Subscription>, NoSubscription> {
    let with_faq =
        |what: &str, code: i32| Err(NoSubscription::Error(BrokerError::refused(code, format!("{what}{FAQ}"))));
    let Some(online) = &group.online else {
        return with_faq("the consumer's group info not exist", code::SUBSCRIPTION_NOT_EXIST);
    };
    let (subscription, is_broadcasting) = registered(shard, conn, h, online);
    if is_broadcasting && !group.config.consume_broadcast_enable {
        let remark = format!("the consumer group[{}] can not consume by broadcast way", group.name);
        return Err(NoSubscription::Forbidden(remark, Forbidden::Broadcasting));
    }
    if group.forbidden.iter().any(|t| t == h.topic) {
        let remark = format!("the consumer group[{}] is forbidden for topic[{}]", group.name, h.topic);
        return Err(NoSubscription::Forbidden(remark, Forbidden::Subscription));
    }
    let Some(subscription) = subscription else {
        return with_faq("the consumer's subscription not exist", code::SUBSCRIPTION_NOT_EXIST);
    };
    let client_filters = subscription.expression_type == EXPRESSION_TAG
        && h.expression_type.is_none_or(|kind| kind.is_empty() || kind == EXPRESSION_TAG);
    if subscription.version < h.sub_version && !client_filters {
        return with_faq("the consumer's subscription not latest", code::SUBSCRIPTION_NOT_LATEST);
    }
    if subscription.expression_type != EXPRESSION_TAG {
        const NONE: &str = "The broker's consumer filter data is not exist!Your expression may be wrong!";
        match &subscription.sql {
            None => {
                let remark = match shard.filters.get(&subscription.expression) {
                    Err(why) => format!("{NONE} ({why})"),
                    Ok(_) => NONE.to_owned(),
                };
                return Err(NoSubscription::Error(BrokerError::refused(code::FILTER_DATA_NOT_EXIST, remark)));
            }
            Some(sql) if sql.version < h.sub_version => {
                let remark = "The broker's consumer filter data is not latest";
                return Err(NoSubscription::Error(BrokerError::refused(code::FILTER_DATA_NOT_LATEST, remark)));
            }
            Some(_) => {}
        }
    }
    Ok(subscription)
}

fn every_tag(version: i64) -> Arc<Subscription> {
    Arc::new(parse(SUB_ALL, EXPRESSION_TAG, version).expect("a valid expression"))
}

/// Parses a subscription expression. Returns `None` for a TAG expression with separators but no tag. Other expression
/// types match all tags, and are not compiled here.
pub fn parse(expression: &str, expression_type: &str, version: i64) -> Option<Subscription> {
    let tag = expression_type.is_empty() || expression_type == EXPRESSION_TAG;
    let all = !tag || expression.is_empty() || expression == SUB_ALL;
    let mut codes = Vec::new();
    if !all {
        codes.extend(expression.split("||").map(str::trim).filter(|t| !t.is_empty()).map(|t| message::java_hash(t, 0)));
        if codes.is_empty() {
            return None;
        }
    }
    Some(Subscription {
        version,
        expression_type: if tag { EXPRESSION_TAG.into() } else { expression_type.into() },
        expression: expression.into(),
        codes,
        all,
        sql: None,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tags_are_split_and_trimmed_as_in_java() {
        let s = parse(" TagA || TagB", "TAG", 7).unwrap();
        assert_eq!(s.codes, vec![message::java_hash("TagA", 0), message::java_hash("TagB", 0)]);
        assert!(s.matches(message::tags_code(Some("TagB"))));
        assert!(!s.matches(0));
        assert!(parse("||", "TAG", 0).is_none());
        for everything in ["*", ""] {
            assert!(parse(everything, "TAG", 0).unwrap().matches(0));
        }
    }
}
