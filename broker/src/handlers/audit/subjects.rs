//! What a request changes, and the state of that before and after.
use crate::handlers::Services;
use serde_json::{Map, Value, json};
use std::collections::BTreeMap;
use std::fmt;
use std::rc::Rc;
use uringmq_broker_rules::config::BrokerConfig;
use uringmq_broker_shard::Shard;
use uringmq_broker_shard::queue_info::bounds;
use uringmq_config::settings::audited::{self, Values};
use uringmq_config::settings::security::HIDDEN;
use uringmq_proto::body::group::{DeleteGroupList, SubscriptionGroupConfig, SubscriptionGroupList};
use uringmq_proto::body::parse_request;
use uringmq_proto::body::pop::SetMessageRequestMode;
use uringmq_proto::body::stats::TopicList;
use uringmq_proto::body::topic::CreateTopicList;
use uringmq_proto::codes::request as code;
use uringmq_proto::command::Command;
use uringmq_proto::types::QueueKey;
use uringmq_security::acl::wire::{AclInfo, UserInfo};

pub(super) enum Subject {
    Topic(String),
    /// The messages of a topic.
    Messages(String),
    Group(String),
    RequestMode {
        topic: String,
        group: String,
    },
    /// Without a topic, the group's offsets on all topics.
    Offsets {
        topic: Option<String>,
        group: String,
    },
    User(String),
    AllUsers,
    Settings(Values),
    ColdThresholds,
    Broker,
}

impl fmt::Display for Subject {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Subject::Topic(name) | Subject::Messages(name) => write!(f, "topic {name}"),
            Subject::Group(group) | Subject::Offsets { topic: None, group } => write!(f, "group {group}"),
            Subject::RequestMode { topic, group } | Subject::Offsets { topic: Some(topic), group } => {
                write!(f, "group {group} on topic {topic}")
            }
            Subject::User(name) => write!(f, "user {name}"),
            Subject::AllUsers => f.write_str("users"),
            Subject::Settings(values) => f.write_str(&audited::subject(values)),
            Subject::ColdThresholds | Subject::Broker => f.write_str("broker"),
        }
    }
}

/// Whether this is a change of the users or policies of ACL 2.0.
pub(super) fn changes_users(request: i32) -> bool {
    matches!(
        request,
        code::AUTH_CREATE_USER
            | code::AUTH_UPDATE_USER
            | code::AUTH_DELETE_USER
            | code::AUTH_CREATE_ACL
            | code::AUTH_UPDATE_ACL
            | code::AUTH_DELETE_ACL
    )
}

/// What the body of a request asks for, without secrets. `None` if its header says enough.
pub(super) fn wanted(cmd: &Command<'_>) -> Option<Value> {
    match cmd.code {
        code::UPDATE_BROKER_CONFIG => Some(json!(audited::requested::<BrokerConfig>(cmd.body))),
        code::AUTH_CREATE_USER | code::AUTH_UPDATE_USER => {
            let UserInfo { password, user_type, user_status, .. } = parse_request(cmd.body).ok()?;
            let password = password.filter(|text| !text.trim().is_empty()).map(|_| HIDDEN.to_owned());
            let given = [("password", password), ("userType", user_type), ("userStatus", user_status)];
            Some(given.into_iter().filter_map(|(name, value)| Some((name, value?))).collect())
        }
        code::AUTH_CREATE_ACL | code::AUTH_UPDATE_ACL => Some(json!(parse_request::<AclInfo>(cmd.body).ok()?)),
        _ => None,
    }
}

/// The user that an `AUTH_*` request names, in its header or else in its body.
fn user_of(cmd: &Command<'_>) -> Option<String> {
    let field = |name| cmd.ext.get(name).filter(|text| !text.trim().is_empty()).map(str::to_owned);
    if matches!(cmd.code, code::AUTH_CREATE_ACL | code::AUTH_UPDATE_ACL | code::AUTH_DELETE_ACL) {
        let subject = field("subject").or_else(|| parse_request::<AclInfo>(cmd.body).ok()?.subject)?;
        return Some(subject.split_once(':')?.1.to_owned());
    }
    field("username").or_else(|| parse_request::<UserInfo>(cmd.body).ok()?.username)
}

impl Subject {
    /// A request that names nothing, or cannot be read, is about the broker.
    pub(super) fn all_of(cmd: &Command<'_>) -> Vec<Subject> {
        Subject::named_in(cmd).filter(|all| !all.is_empty()).unwrap_or_else(|| vec![Subject::Broker])
    }

    fn named_in(cmd: &Command<'_>) -> Option<Vec<Subject>> {
        let field = |name| cmd.ext.get(name).map(str::to_owned);
        let one = match cmd.code {
            code::UPDATE_AND_CREATE_TOPIC_LIST => {
                let topics = parse_request::<CreateTopicList>(cmd.body).ok()?.topic_config_list;
                return Some(topics.into_iter().map(|topic| Subject::Topic(topic.topic_name)).collect());
            }
            code::DELETE_TOPIC_IN_BROKER_LIST => {
                let names = parse_request::<TopicList>(cmd.body).ok()?.topic_list;
                return Some(names.into_iter().map(Subject::Topic).collect());
            }
            code::UPDATE_AND_CREATE_SUBSCRIPTIONGROUP_LIST => {
                let groups = parse_request::<SubscriptionGroupList>(cmd.body).ok()?.group_config_list;
                return Some(groups.into_iter().map(|group| Subject::Group(group.group_name)).collect());
            }
            code::DELETE_SUBSCRIPTION_GROUP_LIST => {
                let names = parse_request::<DeleteGroupList>(cmd.body).ok()?.group_name_list;
                return Some(names.into_iter().map(Subject::Group).collect());
            }
            code::UPDATE_AND_CREATE_SUBSCRIPTIONGROUP => {
                Subject::Group(parse_request::<SubscriptionGroupConfig>(cmd.body).ok()?.group_name)
            }
            code::DELETE_SUBSCRIPTIONGROUP => Subject::Group(field("groupName")?),
            code::UPDATE_AND_GET_GROUP_FORBIDDEN | code::MARK_REDRIVEN | code::TRIGGER_LITE_DISPATCH => {
                Subject::Group(field("group")?)
            }
            code::SET_MESSAGE_REQUEST_MODE => {
                let SetMessageRequestMode { topic, consumer_group: group, .. } = parse_request(cmd.body).ok()?;
                Subject::RequestMode { topic, group }
            }
            code::INVOKE_BROKER_TO_RESET_OFFSET => Subject::Offsets { topic: field("topic"), group: field("group")? },
            code::CLONE_GROUP_OFFSET => Subject::Offsets { topic: field("topic"), group: field("destGroup")? },
            code::PURGE_TOPIC => Subject::Messages(field("topic")?),
            code::UPDATE_BROKER_CONFIG => Subject::Settings(audited::requested::<BrokerConfig>(cmd.body)),
            code::UPDATE_COLD_DATA_FLOW_CTR_CONFIG | code::REMOVE_COLD_DATA_FLOW_CTR_CONFIG => Subject::ColdThresholds,
            code::UPDATE_AND_CREATE_ACL_CONFIG | code::DELETE_ACL_CONFIG => Subject::User(field("accessKey")?),
            code::AUTH_LIST_USER => Subject::AllUsers,
            request if request == code::AUTH_GET_USER || changes_users(request) => Subject::User(user_of(cmd)?),
            _ => Subject::Topic(field("topic")?),
        };
        Some(vec![one])
    }

    /// The present state, or `Null` if the subject does not exist.
    pub(super) async fn read(&self, services: &Services) -> Value {
        let (shard, control) = (&services.shard, services.control.local());
        match self {
            Subject::Topic(name) => json!(control.topics.borrow().get(name).map(|topic| &topic.config)),
            Subject::Messages(topic) => json!({"firstOffsets": first_offsets(shard, topic).await}),
            Subject::Group(name) => {
                let Some(config) = control.groups.borrow().get(name).map(|config| json!(config)) else {
                    return Value::Null;
                };
                let forbidden = shard.groups.borrow().get(name).map(|group| json!(group.forbidden));
                let mut state: Map<_, _> = serde_json::from_value(config).expect("a group's settings are an object");
                state.extend(forbidden.map(|topics| ("forbiddenTopics".to_owned(), topics)));
                state.into()
            }
            Subject::RequestMode { topic, group } => {
                json!(control.modes.borrow().logged(&(topic.clone(), group.clone())))
            }
            Subject::Offsets { topic, group } => json!({"offsets": offsets(shard, topic.clone(), group.clone()).await}),
            Subject::User(name) => json!(services.access.keeper.table().user(name).map(|user| user.describe())),
            Subject::AllUsers => Value::Null,
            Subject::Settings(requested) => {
                let config = shard.config();
                json!(audited::present(&*config, &config.pending, requested))
            }
            Subject::ColdThresholds => json!(*control.cold_thresholds.borrow()),
            Subject::Broker => json!({"draining": shard.is_draining.get()}),
        }
    }
}

/// A record has no room for more queues than this.
const QUEUES_MAX: usize = 256;

/// The first offset of each queue, by its id.
async fn first_offsets(shard: &Rc<Shard>, topic: &str) -> BTreeMap<u32, u64> {
    let Some(topic) = shard.topic(topic) else { return BTreeMap::new() };
    let count = (topic.config.read_queue_nums.max(0) as u32).min(QUEUES_MAX as u32);
    let id = topic.id;
    let of_owner = move |owner: Rc<Shard>| async move {
        let own = (0..count).map(|queue| QueueKey { topic: id, queue }).filter(|key| owner.owner(*key) == owner.id);
        Vec::from_iter(own.map(|key| (key.queue, bounds(&owner, key).0)))
    };
    shard.run_on_all(of_owner).await.into_iter().flatten().collect()
}

/// The committed offsets, by `TOPIC:QUEUE`.
async fn offsets(shard: &Rc<Shard>, topic: Option<String>, group: String) -> BTreeMap<String, u64> {
    let of_owner = move |owner: Rc<Shard>| {
        let topics = owner.topics.borrow();
        let only = topic.as_deref().filter(|name| !name.is_empty());
        let rows = match only.and_then(|name| topics.get(name)) {
            Some(topic) => {
                let keys =
                    (0..topic.config.read_queue_nums.max(0) as u32).map(|queue| QueueKey { topic: topic.id, queue });
                let committed = |key| Some((key, owner.offsets.get(key, &group)? as u64));
                Vec::from_iter(keys.take(QUEUES_MAX).filter_map(committed))
            }
            None if only.is_some() => Vec::new(),
            None => {
                let rows = owner.offsets.metrics_rows_of_group(&group).take(QUEUES_MAX);
                Vec::from_iter(rows.filter_map(|(row, _)| Some((row.key, row.committed?))))
            }
        };
        let named =
            |(key, offset): (QueueKey, u64)| Some((format!("{}:{}", topics.by_id(key.topic)?.name, key.queue), offset));
        std::future::ready(Vec::from_iter(rows.into_iter().filter_map(named)))
    };
    shard.run_on_all(of_owner).await.into_iter().flatten().collect()
}
