//! Follows the members of a node's group, which its parent process saves in `node.json`. Runs on shard 0.
use crate::control::{registration, settings};
use crate::replication::election::Election;
use serde::Deserialize;
use std::sync::atomic::Ordering;
use std::time::Duration;
use tracing::info;
use uringmq_broker_rules::config::{BrokerConfig, HostPort};
use uringmq_broker_shard::base::sealed_file;
use uringmq_proto::body::links::{CONTROLLER_PORT, NAMESRV_PORT};
use uringmq_proto::body::nodes::{NodeMembers, host_of};
use uringmq_proto::store_files;
use uringmq_runtime::{blocking, spawn_local, until_tick};

const PERIOD: Duration = Duration::from_millis(500);

/// The part of `node.json` that concerns the broker.
#[derive(Deserialize)]
struct NodeFile {
    group: GroupPart,
}

#[derive(Deserialize)]
struct GroupPart {
    /// Absent until the members have changed.
    members: Option<NodeMembers>,
}

pub(crate) fn start(election: &'static Election) {
    let shard = &election.shard;
    // Only the broker of a node has this file, in the same directory as `node.json`.
    let Some(beside) = shard.config().more_namesrv_file.clone() else { return };
    let follow = async move {
        while !shard.stopping.is_closed() {
            let path = beside.with_file_name(store_files::NODE_CARD.name());
            let file = blocking::in_order(move || sealed_file::read::<NodeFile>(&path)).await;
            if let Some(members) = file.and_then(|file| file.group.members) {
                apply(election, &members);
            }
            shard.sleep(until_tick(PERIOD)).await;
        }
    };
    spawn_local(follow).detach();
}

fn apply(election: &Election, members: &NodeMembers) {
    let hosts = members.hosts();
    let at = |port| Vec::from_iter(hosts.iter().map(|host| HostPort { host: host.clone(), port }));
    let old = election.shard.config();
    let total_replicas = if old.counts_nodes { members.voters.len() } else { old.total_replicas };
    if old.namesrv_addr.0 != at(NAMESRV_PORT) || old.total_replicas != total_replicas {
        info!(hosts = hosts.join(","), total_replicas, "the group's nodes have changed");
        let mut new = BrokerConfig::clone(&old);
        new.namesrv_addr.0 = at(NAMESRV_PORT);
        new.controller_addr.0 = at(CONTROLLER_PORT);
        new.total_replicas = total_replicas;
        settings::publish(&election.shard, &new);
        registration::reload(election.control.local());
        // A repair must not wait for the answer of a removed replica. The next change of the SyncStateSet raises this
        // again.
        if let Some(replicas) = election.replicas.as_ref() {
            replicas.members_max.fetch_min(hosts.len(), Ordering::Relaxed);
        }
    }
    // Nor must an edit of the group's settings wait for its consent.
    settings::change(election.control.local(), |stored| {
        stored.others.retain(|other| !members.former.contains(host_of(&other.address)))
    });
}
