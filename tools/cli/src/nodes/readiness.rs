//! The checks of a change of nodes that its controllers cannot make. Each returns what stands in the way, if anything.
//!
//! `nodes.rs` repeats them before each step. `Ok(Some(why))` means that the command waits and tries again. The *voters*
//! are the hosts in the controllers' Raft group. A *candidate* is an empty node that waits to be added.
use std::collections::BTreeSet;
use uringmq_admin::cluster::agreement::{self, Configured};
use uringmq_admin::cluster::contact::Server;
use uringmq_admin::cluster::{Broker, Cluster, Failure, Outcome};
use uringmq_proto::body::links::{DNS_PORT, NAMESRV_PORT, NodeLinks};
use uringmq_proto::body::nodes::{NODES_MIN, NodeChange, NodeMembers, endpoint, host_of};
use uringmq_proto::codes::response;

/// The voters after the change.
fn target<'a>(members: &'a NodeMembers, change: &'a NodeChange) -> BTreeSet<&'a String> {
    members.voters.keys().chain(&change.add).filter(|host| !change.remove.contains(*host)).collect()
}

fn reports(cluster: &Cluster, hosts: &[&String]) -> Vec<Outcome<Option<NodeLinks>>> {
    let addresses = Vec::from_iter(hosts.iter().map(|host| endpoint(host, NAMESRV_PORT)));
    let reports = cluster.contact(&Vec::from_iter(addresses.iter().map(|address| Server::NameServer(address))));
    cluster.forget_silent();
    reports
}

/// The group's brokers, according to the NameServer of a member. Those of `-n` may all be removed by this change.
pub(super) fn brokers(cluster: &Cluster, members: &NodeMembers, change: &NodeChange) -> Outcome<Vec<Broker>> {
    let mut hosts = Vec::from_iter(members.voters.keys());
    hosts.sort_by_key(|host| change.remove.contains(*host));
    let mut last = Failure::from("the group has no members");
    for host in hosts {
        match cluster.brokers_at(&endpoint(host, NAMESRV_PORT)) {
            Ok(all) if all.iter().any(|broker| broker.name == change.group) => {
                return Ok(all.into_iter().filter(|broker| broker.name == change.group).collect());
            }
            Ok(_) => last = format!("the NameServer of {host} knows no broker of {}", change.group).into(),
            Err(failure) => last = failure,
        }
    }
    Err(last)
}

/// Checks that each new host waits for this group, and that enough nodes remain for its sends.
pub(super) fn of_request(cluster: &Cluster, members: &NodeMembers, change: &NodeChange) -> Outcome<Option<String>> {
    let count = target(members, change).len();
    // Only a group that shrinks can lose its quorum, and the controllers refuse one below `NODES_MIN`.
    if (NODES_MIN..members.voters.len()).contains(&count) {
        check_quorum(cluster, &brokers(cluster, members, change)?[0], count)?;
    }
    let strangers = Vec::from_iter(change.add.iter().filter(|host| members.id_of(host).is_none()));
    let mut reports = strangers.iter().zip(reports(cluster, &strangers));
    Ok(reports.find_map(|(host, report)| why_no_candidate(host, report, members)))
}

fn check_quorum(cluster: &Cluster, broker: &Broker, nodes: usize) -> Outcome<()> {
    let config = cluster.broker_config(&broker.address)?;
    for key in ["minInSyncReplicas", "inSyncReplicas"] {
        if let Some(value) = config.get(key).filter(|value| value.parse().is_ok_and(|quorum: usize| quorum > nodes)) {
            let text = format!("{key} is {value}, so {nodes} nodes could acknowledge nothing; lower it first");
            return Err(Failure { text, code: Some(response::CONTROLLER_INVALID_REQUEST) });
        }
    }
    Ok(())
}

fn why_no_candidate(host: &str, report: Outcome<Option<NodeLinks>>, members: &NodeMembers) -> Option<String> {
    let report = match report {
        Ok(Some(report)) => report,
        Ok(None) => return Some(format!("{host} runs a NameServer, but not `uringmq node`")),
        Err(failure) => {
            let peers = members.hosts().join(",");
            return Some(format!(
                "{}. Start `uringmq node --peers {peers} --address {host}` there, with the --dir and --security of the others",
                failure.text
            ));
        }
    };
    let knows_group = report.peers.iter().any(|peer| members.id_of(peer).is_some());
    match report.waits_for {
        _ if report.host != host => Some(format!("the node at {host} has --address {}; name it so", report.host)),
        _ if report.is_candidate && knows_group => None,
        Some(why) => Some(format!("{host} does not wait for this group: {why}")),
        None => Some(format!(
            "{host} is a node of the group on {}, and may have its messages; remove it from there, or retire that group",
            report.peers.join(",")
        )),
    }
}

/// Checks the links between each new host and the running hosts that stay.
pub(super) fn of_links(cluster: &Cluster, members: &NodeMembers, change: &NodeChange) -> Option<String> {
    let is_new = |host: &String| change.add.contains(host) && !members.voters.contains_key(host);
    let hosts = Vec::from_iter(target(members, change));
    if !hosts.iter().any(|host| is_new(host)) {
        return None;
    }
    let reports = Vec::from_iter(reports(cluster, &hosts).into_iter().flatten().flatten());
    let report_of = |host: &String| reports.iter().find(|report| report.host == *host);
    if let Some(host) = hosts.iter().find(|host| is_new(host) && report_of(host).is_none()) {
        return Some(format!("the node of {host} does not respond"));
    }
    for from in &reports {
        for link in from.broken.iter().filter(|link| link.host != from.host) {
            let is_served =
                report_of(&link.host).is_some_and(|to| link.port == DNS_PORT || to.ports.contains(&link.port));
            if is_served && (is_new(&from.host) || is_new(&link.host)) {
                return Some(format!("{} cannot reach {}: {}", from.host, endpoint(&link.host, link.port), link.error));
            }
        }
    }
    None
}

/// Whether each member that responds has taken in the change.
pub(super) fn is_known_to_all(cluster: &Cluster, members: &NodeMembers) -> bool {
    let mut reports = reports(cluster, &Vec::from_iter(members.voters.keys())).into_iter().flatten().flatten();
    reports.all(|report| report.peers == members.hosts() && report.waits_for.is_none())
}

/// Checks that no setting is lost with a host, or missing on a new one.
pub(super) fn of_settings(
    cluster: &Cluster,
    members: &NodeMembers,
    change: &NodeChange,
    ignores_differences: bool,
) -> Outcome<Option<String>> {
    if ignores_differences && change.add.is_empty() {
        return Ok(None);
    }
    let is_concerned = |host: &str| {
        // Only the size of a segment is then compared, and a host that leaves may have the wrong one.
        let is_left_out = ignores_differences && change.remove.contains(host);
        (members.voters.contains_key(host) || change.add.contains(host)) && !is_left_out
    };
    let mut brokers = brokers(cluster, members, change)?;
    brokers.retain(|broker| is_concerned(host_of(&broker.address)));
    if let Some(host) = change.add.iter().find(|host| brokers.iter().all(|it| host_of(&it.address) != *host)) {
        return Ok(Some(format!("the broker of {host} has not registered yet")));
    }
    let mut replicas = Vec::new();
    for broker in &brokers {
        match cluster.broker_config(&broker.address) {
            Ok(config) => replicas.push(Configured { broker, config }),
            // The routes may still list a host that is lost.
            Err(_) if change.remove.contains(host_of(&broker.address)) => {}
            Err(_) if ignores_differences && !change.add.contains(host_of(&broker.address)) => {}
            Err(failure) => return Err(failure),
        }
    }
    if ignores_differences {
        let sizes = agreement::segment_sizes(&replicas);
        return Ok(sizes.map(|sizes| format!("{sizes}, so these nodes cannot copy each other's commit log")));
    }
    let are_nodes = true;
    let found = agreement::differences(&replicas, are_nodes);
    Ok((!found.is_empty()).then(|| {
        format!(
            "the nodes differ: {}. Give them the same node.conf and restart the changed ones, or add --ignoreDifferences",
            found.join("; ")
        )
    }))
}
