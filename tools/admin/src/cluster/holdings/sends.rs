//! Finds out whether a broker group takes sends, without sending.
//!
//! Of a group's [`Holdings`], this uses `broker`, the replica that was read; `config`, its running configuration;
//! `topics`, the settings of its topics; and `is_draining`, whether `drain` has stopped its sends.
use super::table::Holdings;
use crate::cluster::attributes::MESSAGE_TYPE;
use crate::cluster::sending::NEW_QUEUES;
use crate::cluster::settings::is_on;
use crate::cluster::{Cluster, Outcome};
use uringmq_monitor::report::Scope;
use uringmq_proto::body::route::TopicRouteData;
use uringmq_proto::body::topic::TopicConfig;
use uringmq_proto::codes::request;
use uringmq_proto::names::{SELF_TEST_TOPIC, perm};

pub(crate) const CLOSED: &str = "has no write permission, so it takes no messages";
pub(crate) const REOPEN: &str = "Undo the cause with uringmq admin drain --undo, addWritePerm, or brokerPermission=6.";

/// Whether a NameServer routes no sends to the group. Every broker registers `SELF_TEST_TOPIC` as writable, so its
/// route shows the permission of the whole group.
pub(crate) fn is_closed(cluster: &Cluster, name: &str) -> Outcome<bool> {
    // `None` if this NameServer does not respond, or does not know the group.
    let routes_sends = |address: &String| {
        let route: TopicRouteData =
            cluster.get(address, request::GET_ROUTEINFO_BY_TOPIC, &[("topic", SELF_TEST_TOPIC.into())]).ok()?;
        let queues = route.queue_datas.iter().find(|queues| queues.broker_name == name)?;
        Some(queues.perm & perm::WRITE != 0)
    };
    let verdicts = Vec::from_iter(cluster.namesrv.iter().filter_map(routes_sends));
    if verdicts.is_empty() {
        return Err(format!("no NameServer has a route to {name}").into());
    }
    Ok(verdicts.contains(&false))
}

impl Holdings {
    /// The topics with the settings that a send gives a new one. No broker records how a topic was created.
    pub(crate) fn auto_created_topics(&self) -> impl Iterator<Item = &String> {
        let creates = is_on(&self.config, "autoCreateTopicEnable");
        let has_defaults = |config: &TopicConfig| {
            [config.read_queue_nums, config.write_queue_nums] == [NEW_QUEUES; 2]
                && !config.order
                && config.attributes.keys().all(|key| key == MESSAGE_TYPE)
        };
        self.topics.iter().filter(move |(_, config)| creates && has_defaults(config)).map(|(name, _)| name)
    }

    /// Whether an operator has stopped the group's sends.
    pub(crate) fn is_closed(&self, cluster: &Cluster) -> Outcome<bool> {
        let is_read_only = self.number("brokerPermission").is_some_and(|bits| bits & perm::WRITE == 0);
        Ok(self.is_draining || is_read_only || is_closed(cluster, &self.broker.name)?)
    }

    /// Why a send to the group would fail now.
    pub(super) fn refusal(&self, cluster: &Cluster) -> Outcome<Option<String>> {
        if self.is_closed(cluster)? {
            return Ok(Some(CLOSED.to_owned()));
        }
        let node = cluster.report(&self.broker, &Scope::Node)?.node;
        let in_sync = node.replication.in_sync_slave_nums + 1;
        let needed = self.needed_replicas().unwrap_or(1);
        if in_sync < needed {
            return Ok(Some(format!("has {in_sync} of {needed} replicas in sync")));
        }
        if cluster.runtime_info(&self.broker.address)?.get("diskRefusesWrites").is_some_and(|value| value == "true") {
            return Ok(Some("has a full disk".to_owned()));
        }
        Ok(node.unready.map(|why| format!("is not ready: {why}")))
    }

    /// The topics that producers can write here, but on none of `others`.
    pub(crate) fn writable_only_here(&self, others: &[&Holdings]) -> Vec<&String> {
        let writable = self.topics.keys().filter(|name| self.is_writable(name));
        writable.filter(|name| !others.iter().any(|other| other.is_writable(name))).collect()
    }

    /// How many replicas, with the master, must be in sync for a send to succeed. `None` if the master is enough.
    fn needed_replicas(&self) -> Option<i32> {
        if is_on(&self.config, "enableControllerMode") {
            let copies = if is_on(&self.config, "allAckInSyncStateSet") { None } else { self.number("inSyncReplicas") };
            // `None` is less than any number, so this is the larger of those that apply.
            return copies.max(self.number("minInSyncReplicas"));
        }
        let awaits_slaves = self.config.get("brokerRole")? == "SYNC_MASTER";
        if awaits_slaves { self.number("inSyncReplicas") } else { None }
    }

    fn number(&self, key: &str) -> Option<i32> {
        self.config.get(key)?.parse().ok()
    }
}
