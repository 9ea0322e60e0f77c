//! A *card* is what a node says about itself in `GREET_NODE`; the peer responds with its own. Once a node has a group,
//! it also saves its card in `node.json`.
//!
//! A *group* is the nodes whose brokers share a `brokerName`, and a *cluster* is the groups that `--join` has
//! connected. Nodes of different releases read each other's cards, so a new field needs a default.
use super::args::NodeArgs;
use super::backup::TierState;
use super::group::Group;
use super::settings::{NodeSettings, Shared};
use super::waiting::{Step, fail};
pub(super) use crate::servers::NODE_FILE as FILE;
use serde::{Deserialize, Serialize};
use std::fs;
use std::path::Path;
use tracing::warn;
use uringmq_broker::replication::election::controller::identity::{Files, Identity};
use uringmq_broker_rules::config::{BrokerConfig, Machine};
use uringmq_broker_shard::base::sealed_file;
use uringmq_config::settings::listed::Settings;
use uringmq_proto::body::topic::TopicConfigSerializeWrapper;
use uringmq_proto::store_files;
use uringmq_proto::{fastjson, names};

/// What a node's store holds. An empty one counts as such until it has first been in sync.
#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
pub(super) enum Store {
    Empty,
    /// It has data, but no broker id: it comes from `standalone` or `store restore`.
    Lone,
    Replica,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Card {
    pub address: String,
    /// The hosts of its group, or `--peers` while it has none.
    pub peers: Vec<String>,
    /// The hosts of `--join`.
    pub join: Vec<String>,
    pub is_secured: bool,
    pub store: Store,
    /// The `brokerName` and `brokerClusterName` that the settings or the store require, if any.
    pub name: Option<String>,
    pub cluster: Option<String>,
    pub group: Option<Group>,
    /// The node with the group's data, until the group has had a master. Nodes without data wait for that, because the
    /// controllers elect the first broker that asks.
    pub first_master: Option<String>,
    /// The cluster's other groups.
    pub others: Vec<Group>,
    /// Set if this node has no group, but a running cluster knows its host.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub invitation: Option<Invitation>,
    /// This node has no group, and an invitation may still arrive.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub has_just_started: bool,
    /// While this node has no group: the hosts of a running one to which it belongs, belonged or could be added. No
    /// node that hears of this founds a group.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub running_group: Vec<String>,
    /// Set if this node has a tier. It is not saved.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub tier: Option<TierState>,
    /// As of this node's start. They are not saved.
    #[serde(default, skip_serializing_if = "Shared::is_empty")]
    pub settings: Shared,
}

/// A running cluster misses a group on this node's host. A group that is founded here joins that cluster, as with
/// `--join`.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(super) struct Invitation {
    /// The node of that cluster that has sent it.
    pub from: String,
    /// The name of the group that ran on this host.
    pub name: String,
}

impl Card {
    /// Describes this node. Fails if the flags contradict what it has saved.
    pub(crate) fn load(args: &NodeArgs, settings: &NodeSettings) -> Step<Card> {
        let config = &settings.broker.config;
        let mut card = Card {
            address: args.address.clone(),
            peers: args.peers.clone(),
            join: args.join.clone(),
            is_secured: settings.is_secured(),
            store: Store::of(config),
            name: settings.given.name.then(|| config.broker_name.clone()),
            cluster: settings.given.cluster.then(|| config.cluster_name.clone()),
            group: None,
            first_master: None,
            others: Vec::new(),
            invitation: None,
            has_just_started: false,
            running_group: Vec::new(),
            tier: TierState::unread(config),
            settings: settings.shared(),
        };
        let Some(saved) = sealed_file::read::<Card>(&args.dir.join(FILE)) else {
            card.take_names_of_store(&config.store_root);
            return Ok(card);
        };
        if saved.address != card.address {
            return Err(fail(format!(
                "{} belongs to the node with --address {}; start it with that. To move a node to another host, give \
                 that an empty --dir, and run uringmq admin replaceNode",
                args.dir.display(),
                saved.address
            )));
        }
        if let Some(notice) = saved.notice_of_removal() {
            return Err(fail(notice));
        }
        if saved.peers != card.peers && saved.group.as_ref().is_some_and(|group| group.members.is_none()) {
            let (members, flag) = (saved.peers.join(","), card.peers.join(","));
            warn!(members, flag, "--peers counts only at a group's first start; see uringmq admin addNode");
        }
        if saved.is_secured && !card.is_secured {
            return Err(fail(
                "this node's group is secured; start it with the same --security as its peers. If they have none, \
                 delete node.json",
            ));
        }
        if saved.store == Store::Empty {
            // It has never been in sync, whatever files it has by now.
            card.store = Store::Empty;
        } else if card.store == Store::Empty
            && let Some(group) = &saved.group
        {
            // The store is lost, perhaps with a volume of its own, so the checks for an empty node apply.
            card.name.get_or_insert(group.name.clone());
            card.cluster.get_or_insert(group.cluster.clone());
            return Ok(Card { peers: saved.peers, ..card });
        }
        card.with_group_of(saved)
    }

    /// The part that `node.json` has.
    pub(crate) fn to_saved(&self) -> Card {
        Card { tier: None, settings: Shared::default(), ..self.clone() }
    }

    /// Takes the group from this node's saved card, or from a peer's.
    pub(crate) fn with_group_of(self, other: Card) -> Step<Card> {
        let Some(group) = &other.group else { return Ok(self) };
        for (key, own, theirs) in
            [("--group (brokerName)", &self.name, &group.name), ("brokerClusterName", &self.cluster, &group.cluster)]
        {
            if let Some(own) = own.as_ref().filter(|own| *own != theirs) {
                return Err(fail(format!(
                    "{key} is {own} in this node's settings or store, but {theirs} in its group"
                )));
            }
        }
        if !self.join.is_empty() && !group.has_joined() {
            return Err(fail(
                "this group was first started without --join, so it is a cluster of its own. To make it join with all \
                 its messages, stop its nodes, delete node.json on each, and start them with --join",
            ));
        }
        let peers = group.peers.clone();
        Ok(Card { peers, group: other.group, first_master: other.first_master, others: other.others, ..self })
    }

    /// The message for the operator, if this node's group no longer lists it.
    pub(crate) fn notice_of_removal(&self) -> Option<String> {
        let group = self.group.as_ref().filter(|group| !group.peers.contains(&self.address))?;
        Some(format!(
            "{} was removed from {}, whose nodes are now {}. Disable its service; its --dir can be deleted. To add \
             this host again, start it with an empty --dir, and those nodes as --peers",
            self.address,
            group.name,
            group.peers.join(",")
        ))
    }

    /// A store keeps its names, because receipts, static topics and the tier refer to them.
    fn take_names_of_store(&mut self, root: &Path) {
        if let Some(identity) = fs::read_to_string(Files::of(root).kept).ok().as_deref().and_then(Identity::parse) {
            self.name.get_or_insert(identity.broker);
            self.cluster.get_or_insert(identity.cluster);
        } else if self.store == Store::Lone {
            // Only the names of its system topics reveal them.
            let file = fs::read(store_files::TOPICS.path(root)).unwrap_or_default();
            let topics: TopicConfigSerializeWrapper = fastjson::from_slice(&file).unwrap_or_default();
            let only_name_after = |prefix: &str| {
                let mut found = topics.topic_config_table.keys().filter_map(|topic| topic.strip_prefix(prefix));
                let first = found.next()?;
                if found.next().is_none() { Some(first.to_owned()) } else { None }
            };
            let name = only_name_after(names::SYNC_BROKER_MEMBER_PREFIX);
            self.name.get_or_insert(name.unwrap_or_else(|| Machine::this().host_name));
            self.cluster = self.cluster.take().or(only_name_after(names::REVIVE_LOG_PREFIX));
        }
    }
}

/// Whether the broker has saved the controllers' record of its group. An empty store gets that once it has caught up.
pub(super) fn has_registration(config: &BrokerConfig) -> bool {
    store_files::REGISTRATION.path(&config.store_root).exists()
}

impl Store {
    pub(crate) fn of(config: &BrokerConfig) -> Store {
        if Files::of(&config.store_root).kept.exists() || has_registration(config) {
            Store::Replica
        } else if config.has_data() {
            Store::Lone
        } else {
            Store::Empty
        }
    }
}
