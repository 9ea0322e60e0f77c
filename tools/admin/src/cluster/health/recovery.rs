//! Names the way back for a group of nodes that has lost most of its hosts.
//!
//! While they are down, the others can elect nobody. If the group is then founded again on other hosts, its new
//! controllers wait for the lost replicas, which might have newer messages, until an operator names the master.
use super::check::{Area, Check};
use crate::cluster::{Cluster, parse};
use uringmq_proto::body::controller::{BrokerReplicasInfo, Replica, ReplicasInfo};
use uringmq_proto::body::links::CONTROLLER_PORT;
use uringmq_proto::body::nodes::{endpoint, host_of};
use uringmq_proto::body::on_call::ALL_OF_CLUSTER;
use uringmq_proto::codes::request;

const WITHOUT_MAJORITY: &str = "Start those nodes. If they are lost for good, start empty ones under the same names, each with a file acceptLoss in its --dir. For other names, stop the remaining nodes, delete their node.json, start all with the new --peers, and run uringmq admin electMaster HOST for a host that has the data. What only the lost hosts had is then gone.";

pub(super) fn of_majority(hosts: &[String], down: &[String]) -> Option<Check> {
    if down.is_empty() || down.len() * 2 < hosts.len() {
        return None;
    }
    let text = format!("{} of {} are down, so the others have no majority, and take no sends", down.len(), hosts.len());
    Some(Check::fail(&format!("nodes {}", hosts.join(", ")), text, WITHOUT_MAJORITY).about(Area::Replicas))
}

/// Asks the controllers on `hosts`, whose group has no registered master.
pub(super) fn of_awaited_replicas(cluster: &Cluster, hosts: &[String]) -> Vec<Check> {
    let all = [(ALL_OF_CLUSTER, "*".into())];
    // Only the leader responds. Other checks report a group that has none.
    let ask = |host: &String| {
        let code = request::CONTROLLER_GET_SYNC_STATE_DATA;
        parse::<BrokerReplicasInfo>(&cluster.ok(&endpoint(host, CONTROLLER_PORT), code, &all, b"[]").ok()?).ok()
    };
    let groups = hosts.iter().find_map(ask).into_iter().flat_map(|info| info.replicas_info_table);
    groups.filter_map(|(name, group)| of_group(&name, &group, hosts)).collect()
}

fn of_group(name: &str, group: &ReplicasInfo, hosts: &[String]) -> Option<Check> {
    let all = || group.in_sync_replicas.iter().chain(&group.not_in_sync_replicas);
    let has_master = all().any(|replica| replica.alive && group.master_broker_id == Some(replica.broker_id));
    let is_left_out = |it: &&Replica| !it.alive && hosts.iter().all(|host| host != host_of(&it.broker_address));
    let lost = Vec::from_iter(all().filter(is_left_out).map(|replica| replica.broker_address.as_str()));
    if has_master || lost.is_empty() {
        return None;
    }
    let text = format!("has no master, because its controllers wait for the former replicas {}", lost.join(", "));
    let remedy = "If those are lost for good, run uringmq admin electMaster HOST for the host that has the newest data. What only they had is then gone.";
    Some(Check::fail(name, text, remedy).about(Area::Replicas))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_majority_needs_more_than_half_of_the_hosts() {
        let hosts = ["a", "b", "c", "d", "e"].map(str::to_owned);
        for (count, down, is_lost) in [(3, 1, false), (3, 2, true), (4, 2, true), (5, 2, false), (5, 3, true)] {
            assert_eq!(of_majority(&hosts[..count], &hosts[..down]).is_some(), is_lost, "{down} of {count}");
        }
    }
}
