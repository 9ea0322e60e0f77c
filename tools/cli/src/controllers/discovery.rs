//! Finds what the flags of a subcommand for controllers leave out: a controller, the broker groups, and a host's replica.
//!
//! These subcommands are needed most when a group has no master, or no broker of it is registered. So the brokers that
//! the NameServers miss count too, and a node is asked for its peers.
use crate::error::{Error, Result};
use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, ToSocketAddrs};
use uringmq_admin::cluster::contact::Server;
use uringmq_admin::cluster::{Broker, Cluster, Outcome};
use uringmq_config::typed;
use uringmq_proto::body::controller::{Replica, ReplicasInfo};
use uringmq_proto::body::links::CONTROLLER_PORT;
use uringmq_proto::body::nodes::{endpoint, host_of};
use uringmq_proto::codes::request;

pub(super) fn with_port(typed: &str) -> String {
    let host = typed.trim_matches(['[', ']']);
    if host.parse::<IpAddr>().is_ok() || !host.contains(':') {
        endpoint(host, CONTROLLER_PORT)
    } else {
        typed.to_owned()
    }
}

/// The address of a controller that responds. Without `group`, all groups must have the same controllers.
pub(super) fn controller_of(cluster: &Cluster, group: Option<&str>) -> Result<String> {
    let mut named = BTreeSet::new();
    let mut failure = None;
    for (name, data) in cluster.listed_groups()?.broker_addr_table {
        if group.is_some_and(|group| group != name) {
            continue;
        }
        match first_success(data.broker_addrs.values(), |address| cluster.broker_config(address)) {
            Ok(config) => {
                let list = config.as_ref().and_then(|config| config.get("controllerAddr")).map_or("", String::as_str);
                named.insert(BTreeSet::from_iter(typed::items(list).map(str::to_owned)));
            }
            Err(cause) => failure = Some(cause),
        }
    }
    named.remove(&BTreeSet::new());
    if named.len() > 1 {
        return Err(Error::Refused("the broker groups have different controllers; give one with -a"));
    }
    let addresses = named.pop_first().unwrap_or_else(|| controllers_of_nodes(cluster));
    let probe = |address: &str| {
        cluster.ok(address, request::CONTROLLER_GET_METADATA_INFO, &[], b"").map(|_| address.to_owned())
    };
    first_success(&addresses, probe)?.ok_or_else(|| failure.map_or(Error::NoController, Error::from))
}

/// Fails as the last server does, if all do. Returns `None` if there is none.
fn first_success<'a, T>(
    addresses: impl IntoIterator<Item = &'a String>,
    ask: impl Fn(&str) -> Outcome<T>,
) -> Outcome<Option<T>> {
    let mut outcome = Ok(None);
    for address in addresses {
        outcome = ask(address).map(Some);
        if outcome.is_ok() {
            break;
        }
    }
    outcome
}

/// The controllers of the first node among the given NameServers.
fn controllers_of_nodes(cluster: &Cluster) -> BTreeSet<String> {
    let servers = Vec::from_iter(cluster.namesrv.iter().map(|address| Server::NameServer(address)));
    let links = cluster.contact(&servers).into_iter().flatten().flatten().next();
    cluster.forget_silent();
    links.iter().flat_map(|links| &links.peers).map(|host| endpoint(host, CONTROLLER_PORT)).collect()
}

/// The names of the broker groups. With `host`, only those that are known to run there, if any is.
pub(super) fn groups(cluster: &Cluster, cluster_name: Option<&str>, host: Option<&str>) -> Result<BTreeSet<String>> {
    let mut brokers = cluster.known_brokers()?;
    brokers.retain(|broker| cluster_name.is_none_or(|name| name == broker.cluster));
    if let Some(name) = cluster_name
        && brokers.is_empty()
    {
        return Err(Error::NoMaster(name.to_owned()));
    }
    let there = host.map(|host| on_host(host, &brokers, |broker: &Broker| &broker.address)).unwrap_or_default();
    Ok(if there.is_empty() { brokers } else { there }.into_iter().map(|broker| broker.name).collect())
}

/// The replicas on a host, each with the name of its group. Fails if there is none.
pub(super) fn replicas_on(host: &str, groups: &BTreeMap<String, ReplicasInfo>) -> Result<Vec<(String, Replica)>> {
    let mut all = Vec::new();
    for (name, group) in groups {
        let replicas = group.in_sync_replicas.iter().chain(&group.not_in_sync_replicas);
        all.extend(replicas.map(|replica| (name.clone(), replica.clone())));
    }
    let found = on_host(host, &all, |(_, replica)| &replica.broker_address);
    if found.is_empty() { Err(Error::NoReplicaOn(host.to_owned())) } else { Ok(found) }
}

/// Selects the servers at `HOST` or `HOST:PORT`. Names are resolved only if no address is spelled like that.
fn on_host<T: Clone>(typed: &str, servers: &[T], address_of: impl Fn(&T) -> &String) -> Vec<T> {
    let select = |is_wanted: &dyn Fn(&str) -> bool| {
        Vec::from_iter(servers.iter().filter(|server| is_wanted(address_of(server))).cloned())
    };
    let host = typed.trim_matches(['[', ']']);
    let spelled = select(&|address| address.eq_ignore_ascii_case(typed) || host_of(address).eq_ignore_ascii_case(host));
    if !spelled.is_empty() {
        return spelled;
    }
    // Port 0 stands for any.
    let wanted = Vec::from_iter(typed.to_socket_addrs().or_else(|_| (host, 0).to_socket_addrs()).into_iter().flatten());
    select(&|address| {
        let mut sockets = address.to_socket_addrs().into_iter().flatten();
        sockets.any(|socket| wanted.iter().any(|it| it.ip() == socket.ip() && [0, socket.port()].contains(&it.port())))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_controller_without_a_port_gets_that_of_a_node() {
        let typed = ["mq1", "mq1:1", "::1", "[::1]", "[::1]:1"];
        assert_eq!(typed.map(with_port), ["mq1:9877", "mq1:1", "[::1]:9877", "[::1]:9877", "[::1]:1"]);
    }

    #[test]
    fn a_host_is_found_by_its_address_or_its_name() {
        let servers = ["127.0.0.1:1", "127.0.0.1:2", "127.0.0.12:1"].map(str::to_owned);
        let found = |typed| on_host(typed, &servers, |address| address);
        assert_eq!(found("127.0.0.1"), servers[..2]);
        assert_eq!(found("localhost"), servers[..2]);
        assert_eq!(found("localhost:2"), servers[1..2]);
        assert_eq!(found("127.0.0.2"), servers[..0]);
    }
}
