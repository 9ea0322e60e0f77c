//! The access rules that the request table refers to. A rule reads names as the handler does, and refuses a request
//! that lacks one. Where a request names a message by its offset, the handler checks that message too, with
//! [`Judge::record`].
use super::judge::{Judge, Verdict};
use serde::de::DeserializeOwned;
use uringmq_broker_shard::base::error::BrokerError;
use uringmq_monitor::report::ACCEPTS_RESTRICTED;
use uringmq_proto::body::group::{DeleteGroupList, SubscriptionGroupConfig, SubscriptionGroupList};
use uringmq_proto::body::heartbeat::{CheckClientRequest, HeartbeatData};
use uringmq_proto::body::large::ONLY;
use uringmq_proto::body::lite::SubscriptionChanges;
use uringmq_proto::body::lock::LockBatchRequest;
use uringmq_proto::body::pop::{BatchAckRequest, QueryAssignmentRequest, SetMessageRequestMode};
use uringmq_proto::body::stats::TopicList;
use uringmq_proto::body::topic::CreateTopicList;
use uringmq_proto::codes::response;
use uringmq_proto::command::Command;
use uringmq_proto::headers::admin::GetBrokerReport;
use uringmq_proto::headers::pull::{PullMessage, pull_flag};
use uringmq_proto::headers::send::SendMessage;
use uringmq_proto::headers::{Header, HeaderError};
use uringmq_proto::names::{self, TOOLS_CONSUMER};
use uringmq_security::acl::Actions as A;

pub struct Rule {
    /// The required rights, as worded in the manual's table of request codes.
    pub needs: &'static str,
    pub(super) check: fn(&Judge<'_>, &Command<'_>) -> Verdict,
    /// Whether the broker may later send messages on the request's connection, as after a long poll or a heartbeat.
    /// Such a connection is closed if its user loses a right.
    pub(super) has_deferred_deliveries: bool,
    /// Whether the request manages users or policies. Such a request needs a super user when policies are not enforced.
    pub(super) concerns_users: bool,
}

const fn rule(needs: &'static str, check: fn(&Judge<'_>, &Command<'_>) -> Verdict) -> Rule {
    Rule { needs, check, has_deferred_deliveries: false, concerns_users: false }
}

impl Rule {
    const fn with_deferred_deliveries(self) -> Self {
        Rule { has_deferred_deliveries: true, ..self }
    }

    const fn of_users(self) -> Self {
        Rule { concerns_users: true, ..self }
    }
}

fn field<'c>(cmd: &'c Command<'_>, name: &'static str) -> Result<&'c str, HeaderError> {
    cmd.ext.get(name).ok_or(HeaderError::Missing(name))
}

fn optional<'c>(cmd: &'c Command<'_>, name: &str) -> Option<&'c str> {
    cmd.ext.get(name).filter(|text| !text.trim().is_empty())
}

fn body<T: DeserializeOwned>(cmd: &Command<'_>) -> Result<T, BrokerError> {
    uringmq_proto::body::parse_request(cmd.body)
        .map_err(|e| BrokerError::refused(response::SYSTEM_ERROR, e.to_string()))
}

fn topic(j: &Judge<'_>, cmd: &Command<'_>, actions: A) -> Verdict {
    j.topic(field(cmd, "topic")?, actions)
}

fn both(j: &Judge<'_>, cmd: &Command<'_>, group: &'static str, actions: A) -> Verdict {
    j.both(field(cmd, group)?, field(cmd, "topic")?, actions)
}

fn consume(j: &Judge<'_>, cmd: &Command<'_>) -> Verdict {
    let group = field(cmd, "consumerGroup")?;
    j.group(group, A::SUB)?;
    j.messages(Some(group), field(cmd, "topic")?, A::SUB)
}

/// A pull as `TOOLS_CONSUMER` that neither commits nor waits only browses, so it needs the rights of a query by key. A
/// pull of a light queue does not count, because it creates the queue.
fn pull(j: &Judge<'_>, cmd: &Command<'_>) -> Verdict {
    if field(cmd, "consumerGroup")? == TOOLS_CONSUMER && !j.denies_group_by_name(TOOLS_CONSUMER, A::SUB) {
        let h = PullMessage::decode(cmd)?;
        if h.sys_flag == pull_flag::SUBSCRIPTION && h.lite_topic.is_none() && !names::is_light_queue(h.topic) {
            return consume(j, cmd).or_else(|_| (QUERY.check)(j, cmd));
        }
    }
    consume(j, cmd)
}

/// The handler removes the rows that the user has no rights on.
fn report(j: &Judge<'_>, cmd: &Command<'_>) -> Verdict {
    let Err(refusal) = j.inspection() else { return Ok(()) };
    let h = GetBrokerReport::decode(cmd)?;
    if h.node_only || cmd.ext.get(ACCEPTS_RESTRICTED) != Some("true") {
        return Err(refusal);
    }
    h.consumer_group.map_or(Ok(()), |group| j.group(group, A::SUB | A::GET))?;
    h.topic.map_or(Ok(()), |topic| j.topic(topic, A::SUB | A::GET))
}

fn statistics(j: &Judge<'_>, cmd: &Command<'_>) -> Verdict {
    let Err(refusal) = j.inspection() else { return Ok(()) };
    let key = field(cmd, "statsKey")?;
    match (field(cmd, "statsName")?.split('_').next(), names::split_topic_group(key)) {
        (Some("TOPIC"), _) => j.topic(key, A::SUB | A::GET),
        (Some("GROUP" | "SNDBCK" | "LAG"), Some((topic, group))) => j.both(group, topic, A::SUB | A::GET),
        _ => Err(refusal),
    }
}

fn pop(j: &Judge<'_>, cmd: &Command<'_>) -> Verdict {
    consume(j, cmd)?;
    j.pop_retries(field(cmd, "consumerGroup")?, field(cmd, "topic")?)
}

// Rules for producers' requests.
pub(crate) const SEND: Rule = rule("Pub on the topic and on its light queues", |j, cmd| {
    let (topic, properties) = SendMessage::topic_and_properties(cmd)?;
    j.send(topic, properties)
});
pub(crate) const REPLY: Rule = rule("Pub on the topic and on the cluster's reply topic", |j, cmd| {
    (SEND.check)(j, cmd)?;
    j.topic(&j.reply_topic(), A::PUB)
});
pub(crate) const PUBLISH: Rule = rule("Pub on the topic", |j, cmd| topic(j, cmd, A::PUB));
pub(crate) const END: Rule = rule("Pub on the half message's real topic", |_, _| Ok(()));
pub(crate) const RESUME: Rule = rule("Update on the named topic and on the half message's real topic", |j, cmd| {
    j.topic(optional(cmd, "topic").unwrap_or(names::TRANS_CHECK_MAX_TIME_TOPIC), A::UPDATE)
});

// Rules for consumers' requests.
pub(crate) const RECEIVE: Rule = rule("Sub on group and topic", consume).with_deferred_deliveries();
pub(crate) const PULL: Rule =
    rule("Sub on group and topic; Sub or Get on the topic to browse as `TOOLS_CONSUMER`", pull)
        .with_deferred_deliveries();
pub(crate) const POP: Rule = rule("Sub on group and topic", pop).with_deferred_deliveries();
pub(crate) const CONSUME: Rule = rule("Sub on group and topic", pop);
pub(crate) const HEARTBEAT: Rule = rule("Sub on each consumer group and its topics", |j, cmd| {
    body::<HeartbeatData>(cmd)?.consumer_data_set.iter().try_for_each(|consumer| {
        j.group(&consumer.group_name, A::SUB)?;
        consumer.subscription_data_set.iter().try_for_each(|sub| j.both(&consumer.group_name, &sub.topic, A::SUB))
    })
})
.with_deferred_deliveries();
pub(crate) const LEAVE: Rule = rule("Sub on the consumer group", |j, cmd| {
    optional(cmd, "consumerGroup").map_or(Ok(()), |group| j.group(group, A::SUB))
});
pub(crate) const MEMBERS: Rule =
    rule("Sub or Get on the group", |j, cmd| j.group(field(cmd, "consumerGroup")?, A::SUB | A::GET));
pub(crate) const CHECK_FILTER: Rule =
    rule("Sub on the group", |j, cmd| j.group(&body::<CheckClientRequest>(cmd)?.group, A::SUB));
pub(crate) const ASSIGN: Rule = rule("Sub on group and topic", |j, cmd| {
    let asked: QueryAssignmentRequest = body(cmd)?;
    j.both(&asked.consumer_group, &asked.topic, A::SUB)
});
pub(crate) const LOCK: Rule = rule("Sub on the group and each topic", |j, cmd| {
    let asked: LockBatchRequest = body(cmd)?;
    j.group(&asked.consumer_group, A::SUB)?;
    asked.mq_set.iter().try_for_each(|queue| j.both(&asked.consumer_group, &queue.topic, A::SUB))
});
pub(crate) const SEND_BACK: Rule =
    rule("Sub on the group and on the message's topic", |j, cmd| j.group(field(cmd, "group")?, A::SUB));
pub(crate) const BATCH_ACK: Rule = rule("Sub on each group and topic", |j, cmd| {
    // An empty body passes, so that the handler can return its own error.
    let acks = if cmd.body.is_empty() { Vec::new() } else { body::<BatchAckRequest>(cmd)?.acks };
    acks.iter().try_for_each(|ack| j.both(&ack.consumer_group, &ack.topic, A::SUB))
});
pub(crate) const SUBSCRIBE_LITE: Rule = rule("Sub on each group and topic", |j, cmd| {
    let changes = body::<SubscriptionChanges>(cmd)?.subscription_set;
    changes.iter().try_for_each(|change| j.both(&change.group, &change.topic, A::SUB))
})
.with_deferred_deliveries();
pub(crate) const READ_OFFSET: Rule =
    rule("Sub or Get on group and topic", |j, cmd| both(j, cmd, "consumerGroup", A::SUB | A::GET));
pub(crate) const COMMIT: Rule =
    rule("Sub or Update on group and topic", |j, cmd| both(j, cmd, "consumerGroup", A::SUB | A::UPDATE));
pub(crate) const QUEUE_BOUNDS: Rule = rule("Sub or Get on the topic", |j, cmd| topic(j, cmd, A::SUB | A::GET));

// Rules for requests that look up stored messages.
pub(crate) const QUERY: Rule =
    rule("Sub or Get on the topic", |j, cmd| j.messages(None, field(cmd, "topic")?, A::SUB | A::GET));
pub(crate) const VIEW: Rule = rule("Sub or Get on the message's topic", |_, _| Ok(()));
pub(crate) const DELIVER: Rule =
    rule("Sub on the group and on the message's topic", |j, cmd| j.group(field(cmd, "consumerGroup")?, A::SUB));
pub(crate) const ENTRIES: Rule = rule("Get on group and topic", |j, cmd| {
    optional(cmd, "consumerGroup").map_or(Ok(()), |group| j.group(group, A::GET))?;
    topic(j, cmd, A::GET)
});

// Rules for topic administration.
pub(crate) const GET_TOPIC: Rule = rule("Get on the topic", |j, cmd| topic(j, cmd, A::GET));
pub(crate) const GET_PARENT: Rule = rule("Get on the topic", |j, cmd| j.topic(field(cmd, "parentTopic")?, A::GET));
pub(crate) const CREATE_TOPIC: Rule = rule("Create on the topic", |j, cmd| topic(j, cmd, A::CREATE));
pub(crate) const CREATE_TOPICS: Rule = rule("Create on each topic", |j, cmd| {
    body::<CreateTopicList>(cmd)?.topic_config_list.iter().try_for_each(|topic| j.topic(&topic.topic_name, A::CREATE))
});
pub(crate) const DELETE_TOPIC: Rule = rule("Delete on the topic", |j, cmd| topic(j, cmd, A::DELETE));
pub(crate) const DELETE_TOPICS: Rule = rule("Delete on each topic", |j, cmd| {
    body::<TopicList>(cmd)?.topic_list.iter().try_for_each(|topic| j.topic(topic, A::DELETE))
});

// Rules for consumer group administration.
pub(crate) const GET_GROUP: Rule = rule("Get on the group", |j, cmd| j.group(field(cmd, "group")?, A::GET));
pub(crate) const LIST_GROUPS: Rule =
    rule("Get or List on the cluster, or Get on the one group that is named", |j, cmd| {
        j.inspection().or_else(|refusal| cmd.ext.get(ONLY).map_or(Err(refusal), |group| j.group(group, A::GET)))
    });
pub(crate) const GET_CONSUMERS: Rule = rule("Get on the group", |j, cmd| j.group(field(cmd, "consumerGroup")?, A::GET));
pub(crate) const GET_BOTH: Rule = rule("Get on group and topic", |j, cmd| both(j, cmd, "group", A::GET));
pub(crate) const GET_SUBSCRIPTION: Rule =
    rule("Sub or Get on group and topic", |j, cmd| both(j, cmd, "group", A::SUB | A::GET));
pub(crate) const GET_POLLING: Rule = rule("Get on group and topic", |j, cmd| both(j, cmd, "consumerGroup", A::GET));
pub(crate) const GET_PROGRESS: Rule = rule("Get on the group and each topic that is named", |j, cmd| {
    let group = field(cmd, "consumerGroup")?;
    let listed = optional(cmd, "topicList").into_iter().flat_map(|list| list.split(';').map(str::trim));
    let mut topics = listed.chain(optional(cmd, "topic")).filter(|topic| !topic.is_empty());
    j.group(group, A::GET)?;
    topics.try_for_each(|topic| j.both(group, topic, A::GET))
});
pub(crate) const COMPARE: Rule = rule("Get on group and topic", |j, cmd| both(j, cmd, "compareGroup", A::GET));
pub(crate) const UPDATE_GROUP: Rule = rule("Update on the group", |j, cmd| j.group(field(cmd, "group")?, A::UPDATE));
pub(crate) const UPDATE_BOTH: Rule = rule("Update on group and topic", |j, cmd| both(j, cmd, "group", A::UPDATE));
pub(crate) const SET_MODE: Rule = rule("Update on group and topic", |j, cmd| {
    let mode: SetMessageRequestMode = body(cmd)?;
    j.both(&mode.consumer_group, &mode.topic, A::UPDATE)
});
pub(crate) const CLONE: Rule =
    rule("Get on the source group; Update on the other, and on the topic if one is named", |j, cmd| {
        j.group(field(cmd, "srcGroup")?, A::GET | A::UPDATE)?;
        j.group(field(cmd, "destGroup")?, A::UPDATE)?;
        optional(cmd, "topic").map_or(Ok(()), |topic| j.topic(topic, A::UPDATE))
    });
pub(crate) const CREATE_GROUP: Rule =
    rule("Create on the group", |j, cmd| j.group(&body::<SubscriptionGroupConfig>(cmd)?.group_name, A::CREATE));
pub(crate) const CREATE_GROUPS: Rule = rule("Create on each group", |j, cmd| {
    let groups = body::<SubscriptionGroupList>(cmd)?.group_config_list;
    groups.iter().try_for_each(|group| j.group(&group.group_name, A::CREATE))
});
pub(crate) const DELETE_GROUP: Rule =
    rule("Delete on the group", |j, cmd| j.group(field(cmd, "groupName")?, A::DELETE));
pub(crate) const DELETE_GROUPS: Rule = rule("Delete on each group", |j, cmd| {
    body::<DeleteGroupList>(cmd)?.group_name_list.iter().try_for_each(|group| j.group(group, A::DELETE))
});
pub(crate) const GET_REDRIVEN: Rule =
    rule("Sub or Get on the group", |j, cmd| j.group(field(cmd, "group")?, A::SUB | A::GET));
pub(crate) const MARK_REDRIVEN: Rule = rule("Sub on the group", |j, cmd| j.group(field(cmd, "group")?, A::SUB));

// Rules for broker and cluster administration.
pub(crate) const INSPECT: Rule = rule("Get or List on the cluster", |j, _| j.inspection());
pub(crate) const REPORT: Rule = rule("Get or List on the cluster, or Sub or Get on each topic and group shown", report);
pub(crate) const STATISTICS: Rule =
    rule("Get or List on the cluster, or Sub or Get on the key's topic and group", statistics);
pub(crate) const OPERATE: Rule = rule("Update on the cluster", |j, _| j.cluster(A::UPDATE));
/// Changing an address needs a super user, because the new peer receives the node's signed requests and can replay
/// them.
pub(crate) const CONFIGURE: Rule = rule("Update on the cluster; a super user to change an address", |j, cmd| {
    j.cluster(A::UPDATE)?;
    let pairs = uringmq_config::properties::parse(&String::from_utf8_lossy(cmd.body)).unwrap_or_default();
    let is_address = |key: &str| {
        key.ends_with("Addr") || key.ends_with("Address") || key.starts_with("brokerIP") || key == "listenPort"
    };
    if pairs.iter().any(|pair| is_address(&pair.key)) { j.super_user() } else { Ok(()) }
});
pub(crate) const NODE: Rule = rule("A super user", |j, _| j.super_user());
pub(crate) const READ_USERS: Rule = INSPECT.of_users();
pub(crate) const CHANGE_USERS: Rule = OPERATE.of_users();
pub(crate) const SUPER: Rule = NODE.of_users();
pub(crate) const ANNOUNCE: Rule = rule("Pub, Sub or Get on the topic, if one is named", |j, cmd| {
    optional(cmd, "topic").map_or(Ok(()), |topic| j.topic(topic, A::PUB | A::SUB | A::GET))
});
