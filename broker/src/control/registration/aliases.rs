//! What NameServers need to list slaves as aliases: which brokers forward, and which of them are in sync.
//!
//! An *alias* is a slave that a route lists as a further, write-only broker, so that a producer retries through it when
//! the master is dead. A broker that forwards adds the field `FORWARDING` to its registrations; a master's has the ids
//! of its SyncStateSet.
//!
//! No request carries that field alone. So when the set changes, the broker registers some topic with aliases again,
//! and this module remembers such topics. Without any, no NameServer needs the set.
use super::server::Server;
use std::cell::RefCell;
use std::collections::BTreeSet;
use std::rc::Rc;
use std::sync::Arc;
use uringmq_broker_rules::config::BrokerConfig;
use uringmq_broker_rules::findings::Level;
use uringmq_broker_shard::Shard;
use uringmq_proto::body::register::Part;
use uringmq_proto::body::topic::TopicConfigSerializeWrapper;
use uringmq_proto::command::Value;
use uringmq_proto::headers::route::FORWARDING;

const FINDING: &str = "routeAliases";

#[derive(Default)]
pub(super) struct Aliases {
    /// On a master, the SyncStateSet.
    members: RefCell<BTreeSet<i64>>,
    /// The topics that were registered with `route.aliases`. Some may have lost it since.
    topics: RefCell<BTreeSet<Arc<str>>>,
}

impl Aliases {
    /// Call with each table that is about to be registered. `part` is `None` for a whole table in one request. That, or
    /// the first part of one, starts the list afresh.
    pub(crate) fn record_topics(&self, table: &TopicConfigSerializeWrapper, part: Option<Part>) {
        if matches!(part, None | Some(Part::First)) {
            self.topics.take();
        }
        let aliased = table.topic_config_table.values().filter(|topic| topic.has_aliases());
        self.topics.borrow_mut().extend(aliased.map(|topic| topic.topic_name.as_str().into()));
    }

    pub(crate) fn forget_topics(&self, deleted: &[String]) {
        let mut topics = self.topics.borrow_mut();
        for name in deleted {
            topics.remove(name.as_str());
        }
    }

    /// Returns a topic that still has aliases, and forgets those before it that do not.
    fn any_topic(&self, shard: &Shard) -> Option<Arc<str>> {
        let mut topics = self.topics.borrow_mut();
        loop {
            let name = topics.first()?;
            if shard.topic(name).is_some_and(|topic| topic.config.has_aliases()) {
                return Some(name.clone());
            }
            topics.pop_first();
        }
    }

    /// Stores the SyncStateSet. If it has changed and some topic has aliases, returns that topic. The caller registers
    /// it, so that the NameServers get the new set.
    pub(crate) fn set_members(&self, shard: &Shard, members: BTreeSet<i64>) -> Option<Arc<str>> {
        let before = self.members.replace(members);
        let topic = self.any_topic(shard);
        if before == *self.members.borrow() { None } else { topic }
    }

    /// Warns if a topic asks for aliases that one of `servers` cannot list.
    pub(crate) fn check(&self, shard: &Shard, servers: &[Rc<Server>]) {
        let lacking = servers.iter().find_map(|server| Some((&server.at, server.accepted().alias_obstacle?)));
        let (Some(topic), Some((address, why))) = (self.any_topic(shard), lacking) else {
            shard.findings.clear(FINDING);
            return;
        };
        let text = format!(
            "topic {topic} has route.aliases=true, but the NameServer {address} lists none for this broker: {why}"
        );
        shard.findings.set(FINDING, Level::Warning, text);
    }

    /// The field `FORWARDING` for a registration, if this broker forwards.
    pub(crate) fn field(&self, config: &BrokerConfig) -> Option<(&'static str, Value<'static>)> {
        let ids = Vec::from_iter(self.members.borrow().iter().map(i64::to_string));
        forwards(config).then(|| (FORWARDING, ids.join(",").into()))
    }
}

fn forwards(config: &BrokerConfig) -> bool {
    config.controller_mode && config.forward_to_master
}

/// Returns why a NameServer lists no aliases for this broker, or `None` if it can. `field` is `FORWARDING` from its
/// response: missing if it does not know aliases, and `false` if the group's master has registered without that field.
pub(super) fn obstacle(config: &BrokerConfig, field: Option<&str>) -> Option<&'static str> {
    match field {
        _ if !forwards(config) => Some("the broker needs enableControllerMode=true and forwardToMaster=true"),
        None => Some("that NameServer is Apache's"),
        Some("false") => Some("the master is Apache's, or has forwardToMaster=false"),
        Some(_) => None,
    }
}
