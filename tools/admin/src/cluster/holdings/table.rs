//! Reads a broker group's users, policies, consumer groups, topics and settings into one table.
//!
//! That table is the group's [`Holdings`]. It leaves out system topics and groups, and the retry and dead-letter
//! topics, because each broker creates those for itself. `compare.rs` compares two such tables row by row.
use crate::cluster::settings::{Config, is_on};
use crate::cluster::{Broker, Cluster, Outcome, none_if_code, parse};
use serde_json::{Map, Value, json};
use std::collections::BTreeMap;
use std::fmt;
use uringmq_config::settings::key::AUTO;
use uringmq_monitor::report::is_system_topic;
use uringmq_proto::body::group::SubscriptionGroupWrapper;
use uringmq_proto::body::offset::ConsumerOffsetTable;
use uringmq_proto::body::on_call::{INITIAL_USER, INNER_USER};
use uringmq_proto::body::pop::MessageRequestModeTable;
use uringmq_proto::body::topic::{TopicConfig, TopicConfigSerializeWrapper};
use uringmq_proto::codes::{request, response};
use uringmq_proto::command::OwnedCommand;
use uringmq_proto::names::{self, perm};
use uringmq_security::acl::wire::{AclInfo, UserInfo};

pub(super) const RETENTION: &str = "fileReservedTime";
/// The default of a broker that does not know `auto`, such as Apache's.
const PLAIN_DEFAULT_HOURS: &str = "72";

/// The keys whose difference clients notice when a topic moves to another group.
const SETTINGS: &[&str] = &[
    "enableLmq",
    "enableMultiDispatch",
    "enablePropertyFilter",
    RETENTION,
    "maxMessageSize",
    "messageDelayLevel",
    "rejectTransactionMessage",
    "tieredStoreFileReservedTime",
    "timerMaxDelaySec",
    "timerWheelEnable",
    "traceTopicEnable",
];

/// The kinds of rows, in the order of a copy: a topic attracts clients, so what they need comes before it.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Kind {
    User,
    Policy,
    Group,
    /// A consumer group may not read a topic. Like the two kinds after `Topic`, it is named `TOPIC@GROUP`.
    Ban,
    Topic,
    /// A consumer group has offsets on a topic. Where it has none, it may start at the end and skip messages.
    Offsets,
    RequestMode,
    Setting,
}

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Key {
    pub kind: Kind,
    pub name: String,
}

impl Key {
    pub(crate) fn new(kind: Kind, name: &str) -> Self {
        Key { kind, name: name.to_owned() }
    }

    /// The topic without which the row has no use.
    pub(crate) fn topic(&self) -> Option<&str> {
        match self.kind {
            Kind::Topic | Kind::Offsets | Kind::RequestMode => self.name.split('@').next(),
            _ => None,
        }
    }

    pub(crate) fn is_of_user(&self) -> bool {
        matches!(self.kind, Kind::User | Kind::Policy)
    }
}

impl fmt::Display for Key {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let kind = match self.kind {
            Kind::User => "user",
            Kind::Policy => "policy of",
            Kind::Group => "consumer group",
            Kind::Ban => "read ban",
            Kind::Topic => "topic",
            Kind::Offsets => "start offset",
            Kind::RequestMode => "request mode",
            Kind::Setting => "setting",
        };
        write!(f, "{kind} {}", self.name)
    }
}

#[derive(Default)]
pub struct Holdings {
    pub broker: Broker,
    /// Each row is a JSON object, as in the request that creates it.
    pub(super) rows: BTreeMap<Key, Value>,
    /// The settings of the rows of [`Kind::Topic`].
    pub(super) topics: BTreeMap<String, TopicConfig>,
    /// The static topics that have a logical queue here.
    pub(super) static_topics: BTreeMap<String, TopicConfig>,
    pub config: Config,
    /// Whether the broker does not know `fileReservedTime=auto`, and has its own default.
    pub(super) has_plain_default_retention: bool,
    /// Whether `drain` has stopped the sends to this group.
    pub is_draining: bool,
    /// The user that the broker's file defines for the broker itself. No request can change it.
    pub(super) inner_user: Option<String>,
    /// The first administrator, whom the broker's file defines too.
    pub(super) initial_user: Option<String>,
    /// Whether the rows say exactly what a group must have, as a file of definitions does. Those of another group only
    /// say what it needs at least.
    pub(super) is_exact: bool,
    /// Whether the broker has listed its users and policies. Otherwise the absence of such a row means nothing.
    pub(super) lists_users: bool,
    /// What could not be read, and why.
    pub unread: Option<String>,
}

impl Holdings {
    /// Reads everything but the offsets.
    pub(crate) fn read(cluster: &Cluster, broker: &Broker) -> Outcome<Self> {
        let config = cluster.broker_config(&broker.address)?;
        let mut holdings = Holdings { broker: broker.clone(), ..Holdings::default() };
        for (key, value) in config.iter().filter(|(key, _)| SETTINGS.contains(&key.as_str())) {
            holdings.add(Kind::Setting, key, json!({"value": value}));
        }
        if config.get(RETENTION).is_some_and(|hours| hours == PLAIN_DEFAULT_HOURS) {
            holdings.has_plain_default_retention = !knows_auto_retention(cluster, broker)?;
        }
        holdings.config = config;
        holdings.read_topics(cluster)?;
        holdings.read_groups(cluster)?;
        match holdings.read_users(cluster) {
            Ok(()) => holdings.lists_users = true,
            Err(failure) if failure.code.is_none() => return Err(failure),
            Err(failure) if holdings.authenticates() => holdings.unread = Some(format!("users ({})", failure.text)),
            // Apache's broker has no table of users while authentication is off.
            Err(_) => {}
        }
        Ok(holdings)
    }

    pub fn read_with_offsets(cluster: &Cluster, broker: &Broker) -> Outcome<Self> {
        let mut holdings = Self::read(cluster, broker)?;
        let offsets: ConsumerOffsetTable = cluster.get(&broker.address, request::GET_ALL_CONSUMER_OFFSET, &[])?;
        for (topic, group) in offsets.offset_table.keys().filter_map(|key| names::split_topic_group(key)) {
            if holdings.has_topic(topic) && holdings.rows.contains_key(&Key::new(Kind::Group, group)) {
                holdings.add(Kind::Offsets, &format!("{topic}@{group}"), json!({}));
            }
        }
        Ok(holdings)
    }

    pub(crate) fn authenticates(&self) -> bool {
        is_on(&self.config, "authenticationEnabled") || is_on(&self.config, "aclEnable")
    }

    pub(crate) fn has_topic(&self, name: &str) -> bool {
        self.topics.contains_key(name)
    }

    /// Whether both groups have topics, and none in common, so that no client needs both.
    pub(crate) fn is_apart_from(&self, other: &Holdings) -> bool {
        !self.topics.is_empty() && !other.topics.is_empty() && !self.topics.keys().any(|name| other.has_topic(name))
    }

    pub(super) fn add(&mut self, kind: Kind, name: &str, row: Value) {
        self.rows.insert(Key::new(kind, name), row);
    }

    pub(super) fn add_topic(&mut self, config: TopicConfig) {
        self.add(Kind::Topic, &config.topic_name, json!(TopicConfig { has_dedup_keys: false, ..config.clone() }));
        self.topics.insert(config.topic_name.clone(), config);
    }

    pub(super) fn row(&self, kind: Kind, name: &str) -> Option<&Value> {
        self.rows.get(&Key::new(kind, name))
    }

    /// The rows of one kind, with their names.
    pub(super) fn rows_of(&self, kind: Kind) -> impl Iterator<Item = (&str, &Value)> {
        let rows = self.rows.range(Key::new(kind, "")..).take_while(move |(key, _)| key.kind == kind);
        rows.map(|(key, row)| (key.name.as_str(), row))
    }

    fn read_topics(&mut self, cluster: &Cluster) -> Outcome<()> {
        let table: TopicConfigSerializeWrapper =
            cluster.get(&self.broker.address, request::GET_ALL_TOPIC_CONFIG, &[])?;
        let mappings = table.topic_queue_mapping_detail_map.unwrap_or_default();
        for (name, config) in table.topic_config_table {
            let is_of_group = names::is_retry_or_dlq(&name);
            if name == names::DRAIN_TOPIC {
                self.is_draining = config.perm & perm::WRITE == 0;
            } else if let Some(mapping) = mappings.get(&name) {
                // The last item of a logical queue names the group that has it now.
                let mut newest = mapping.hosted_queues.values().filter_map(|items| items.last());
                if newest.any(|item| item.bname == self.broker.name) {
                    self.static_topics.insert(name, config);
                }
            } else if !is_of_group && !is_system_topic(&name, &self.broker.cluster, &self.broker.name) {
                self.add_topic(TopicConfig { topic_name: name, ..config });
            }
        }
        Ok(())
    }

    fn read_groups(&mut self, cluster: &Cluster) -> Outcome<()> {
        let table: SubscriptionGroupWrapper =
            cluster.get(&self.broker.address, request::GET_ALL_SUBSCRIPTIONGROUP_CONFIG, &[])?;
        for (name, config) in table.subscription_group_table.iter().filter(|(name, _)| !names::is_system_group(name)) {
            self.add(Kind::Group, name, json!(config));
        }
        for (group, topics) in &table.forbidden_table {
            for (topic, _) in topics.iter().filter(|(_, bits)| **bits & perm::READ != 0) {
                self.add(Kind::Ban, &format!("{topic}@{group}"), json!({}));
            }
        }
        let listed = cluster.get(&self.broker.address, request::GET_ALL_MESSAGE_REQUEST_MODE, &[]);
        let modes: MessageRequestModeTable =
            none_if_code(response::REQUEST_CODE_NOT_SUPPORTED, listed)?.unwrap_or_default();
        for mode in modes.message_request_mode_map.values().flat_map(BTreeMap::values) {
            self.add(Kind::RequestMode, &format!("{}@{}", mode.topic, mode.consumer_group), json!(mode));
        }
        Ok(())
    }

    fn read_users(&mut self, cluster: &Cluster) -> Outcome<()> {
        let users = cluster.ok(&self.broker.address, request::AUTH_LIST_USER, &[(INNER_USER, true.into())], b"")?;
        let acls = cluster.ok(&self.broker.address, request::AUTH_LIST_ACL, &[], b"")?;
        self.inner_user = users.get(INNER_USER).map(str::to_owned);
        self.initial_user = users.get(INITIAL_USER).map(str::to_owned);
        for user in list_of::<UserInfo>(&users)? {
            if user.password.is_none() && self.authenticates() {
                self.unread = Some("passwords (only a super user sees them)".to_owned());
            }
            let user = UserInfo { login_id: None, ..user }; // each group has its own
            self.add(Kind::User, user.username.as_deref().unwrap_or_default(), json!(user));
        }
        for acl in list_of::<AclInfo>(&acls)? {
            let subject = acl.subject.clone().unwrap_or_default();
            self.add(Kind::Policy, subject.strip_prefix("User:").unwrap_or(&subject), policy_row(acl));
        }
        Ok(())
    }
}

fn knows_auto_retention(cluster: &Cluster, broker: &Broker) -> Outcome<bool> {
    let fields = [("withSources", true.into()), ("withDescriptions", true.into())];
    let described = cluster.server_config(&broker.address, request::GET_BROKER_CONFIG, &fields)?;
    Ok(described.get(&format!("{RETENTION}.values")).is_some_and(|values| values.contains(AUTO)))
}

/// Apache's broker sends an empty list as an empty body.
fn list_of<T: serde::de::DeserializeOwned>(response: &OwnedCommand) -> Outcome<Vec<T>> {
    if response.body.is_empty() { Ok(Vec::new()) } else { parse(response) }
}

/// Makes a policy of each entry, named by its type and resource, so that the order of entries does not count.
pub(super) fn policy_row(acl: AclInfo) -> Value {
    let mut row = Map::new();
    for policy in acl.policies.unwrap_or_default() {
        let kind = policy.policy_type.unwrap_or_default();
        for mut entry in policy.entries.unwrap_or_default() {
            entry.actions.get_or_insert_default().sort();
            entry.source_ips.get_or_insert_default().sort();
            let name = format!("{kind} {}", entry.resource.as_deref().unwrap_or_default());
            let same_resource = row.entry(name).or_insert_with(|| json!({"policyType": kind, "entries": []}));
            let entries = same_resource["entries"].as_array_mut().expect("created as a list");
            entries.push(json!(entry));
            entries.sort_by_key(Value::to_string);
        }
    }
    row.into()
}
