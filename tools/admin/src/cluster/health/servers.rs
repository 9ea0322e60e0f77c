//! Checks the NameServers and controllers of a broker group, and the replicas that those controllers expect. A broker
//! probes them, so this needs neither their addresses nor access to them.
use super::check::{Area, Check, State};
use super::nodes::Nodes;
use super::remedies::{LIST_ALL, START_NODE};
use super::{access, links};
use crate::cluster::agreement::Configured;
use crate::cluster::settings::is_on;
use crate::cluster::{Broker, Cluster};
use uringmq_proto::body::controller::ReplicasInfo;
use uringmq_proto::body::on_call::ProbedServer;
use uringmq_proto::codes::response;

/// Has `prober` probe its servers, and adds them to `nodes` if they are such. `brokers` are all that respond.
pub(super) fn check(cluster: &Cluster, prober: &Broker, brokers: &[Configured<'_>], nodes: &mut Nodes) -> Vec<Check> {
    let name = &prober.name;
    let unchecked =
        |why: &str| Check::unchecked(name, "controllers and further NameServers", why).about(Area::Controllers);
    if nodes.would_hinder_probe(&prober.address) {
        return vec![unchecked(links::BROKEN)];
    }
    let probed = match cluster.probe_servers(prober) {
        Ok(probed) => probed,
        Err(failure) => {
            let is_old = failure.code == Some(response::REQUEST_CODE_NOT_SUPPORTED);
            let why = if is_old { "its brokers cannot probe them" } else { &failure.text };
            return vec![unchecked(why)];
        }
    };
    if probed.are_nodes {
        nodes.add_group(cluster, &Vec::from_iter(probed.controllers.iter().map(|server| server.address.as_str())));
    }
    let mut checks = Vec::new();
    let unless_node = |remedy| if probed.are_nodes { START_NODE } else { remedy };
    let replicas = brokers.iter().filter(|it| it.broker.name == *name).count();
    for server in &probed.name_servers {
        let subject = format!("NameServer {}", server.address);
        let remedy = "Start it. If it is retired, remove it from the brokers' namesrvAddr.";
        checks.extend(of_server(&subject, server, Area::NameServers, unless_node(remedy)));
        if server.problem.is_none() && server.replicas < replicas {
            let text = format!("knows {} of {replicas} replicas of {name}", server.replicas);
            checks.push(Check::fail(&subject, text, LIST_ALL).about(Area::NameServers).hearsay_of(&server.address));
        }
    }
    for own in brokers.iter().filter(|it| it.broker.name == *name) {
        let mut name_servers = probed.name_servers.iter().filter_map(|server| server.access.as_ref());
        checks.extend(name_servers.find_map(|server| access::of_reach(server, name, &own.config)));
    }
    for server in &probed.controllers {
        let remedy = "Start it, and a majority of its peers. If it is retired, run uringmq admin removeController.";
        let subject = format!("controller {}", server.address);
        checks.extend(of_server(&subject, server, Area::Controllers, unless_node(remedy)));
    }
    if let Some(leader) = &probed.leader {
        checks.extend(of_voters(name, probed.controllers.len(), probed.are_nodes));
        if !probed.groups.contains_key(name) {
            let text = "is unknown to its controllers, so it cannot fail over".to_owned();
            checks.push(Check::fail(name, text, "Read its brokers' logs.").about(Area::Controllers));
        }
        for (name, group) in &probed.groups {
            checks.extend(of_replicas(name, group, leader, probed.are_nodes, brokers));
        }
    } else if !probed.controllers.is_empty() {
        let text = "its controllers have no leader, so it cannot fail over".to_owned();
        let check = Check::fail(name, text, "Start a majority of the controllers.");
        checks.push(check.about(Area::Controllers).hearsay_of(&prober.address));
        checks.push(Check::unchecked(name, "the SyncStateSet", "no controller lists it").about(Area::Replicas));
    }
    checks
}

fn of_voters(name: &str, count: usize, are_nodes: bool) -> Option<Check> {
    let (state, text) = match count {
        1 => (State::Warn, "has one controller, and cannot fail over without it"),
        2 => (State::Fail, "has two controllers, and cannot fail over without both"),
        _ if count % 2 == 1 => return None,
        _ => (State::Warn, "has an even number of controllers, so one of them adds no fault tolerance"),
    };
    let remedy = if are_nodes {
        "Give a group three or five nodes; see uringmq admin addNode."
    } else {
        "Run three or five controllers; see uringmq admin addController."
    };
    Some(Check::new(state, name, text.to_owned(), remedy).about(Area::Controllers))
}

fn of_server(subject: &str, server: &ProbedServer, area: Area, remedy: &'static str) -> Vec<Check> {
    match &server.problem {
        Some(why) => {
            let check = Check::fail(subject, format!("does not serve the brokers: {why}"), remedy);
            vec![check.about(area).hearsay_of(&server.address)]
        }
        None => {
            vec![
                Check::ok(subject, "serves the brokers".to_owned()),
                access::of_server(subject, server.access.as_ref()),
            ]
        }
    }
}

fn of_replicas(
    name: &str,
    group: &ReplicasInfo,
    leader: &str,
    are_nodes: bool,
    brokers: &[Configured<'_>],
) -> Vec<Check> {
    let all = Vec::from_iter(group.in_sync_replicas.iter().chain(&group.not_in_sync_replicas));
    let mut checks = Vec::new();
    for replica in &all {
        let subject = format!("{name} at {}", replica.broker_address);
        let id = replica.broker_id;
        // Routes list the master under id 0, whatever id the controllers have given it.
        let route_id = if group.master_broker_id == Some(id) { 0 } else { id };
        let seen = brokers.iter().find(|it| it.broker.name == name && it.broker.id == route_id);
        // A broker that starts on an empty store gets a new id at its old address.
        let is_replaced = all.iter().any(|other| other.alive && other.broker_address == replica.broker_address);
        let only = if all.iter().any(|other| other.alive) { format!(" -b {id}") } else { String::new() };
        let clean = format!("uringmq admin cleanBrokerMetadata -a {leader} -bn {name}{only}");
        let check = match seen {
            _ if !replica.alive && is_replaced => {
                Check::warn(&subject, format!("replica {id} was replaced; remove its id with {clean}"), "")
            }
            _ if !replica.alive && are_nodes => Check::fail(&subject, format!("replica {id} is down"), START_NODE),
            _ if !replica.alive => {
                Check::fail(&subject, format!("replica {id} is down; start it, or if it is retired, run {clean}"), "")
            }
            None => {
                let text = format!("replica {id} runs, but does not serve");
                Check::fail(&subject, text, "Wait until it has started, or read its log.")
            }
            Some(_) if group.in_sync_replicas.contains(replica) => {
                Check::ok(&subject, format!("replica {id} is in the SyncStateSet"))
            }
            Some(seen) if is_on(&seen.config, "asyncLearner") => {
                Check::ok(&subject, format!("replica {id} is a learner"))
            }
            Some(_) => {
                let text = format!("replica {id} is outside the SyncStateSet, so it cannot be elected");
                Check::fail(&subject, text, "Wait until it has caught up, or read its log.")
            }
        };
        checks.push(check.about(Area::Replicas).hearsay_of(&replica.broker_address));
    }
    checks
}
