//! NameServers and masters as separate processes, and the routes that the NameServers report.
use super::Node;
use std::net::{IpAddr, Ipv4Addr};
use std::path::Path;
use uringmq_kit::{free_port, wait_for};
use uringmq_proto::body::route::TopicRouteData;
use uringmq_proto::codes::request;
use uringmq_proto::codes::response::{SUCCESS, TOPIC_NOT_EXIST};
use uringmq_proto::fastjson;

/// Configures a NameServer at a loopback address without starting it.
pub(crate) fn name_server(dir: &Path, name: &str, ip: [u8; 4], port: u16) -> Node {
    let ip = Ipv4Addr::from(ip);
    let conf = format!("listenPort={port}\nbindAddress={ip}\nscanNotActiveBrokerInterval=200\n");
    let mut node = Node::new("namesrv", dir.join(name), conf, port);
    node.addr.set_ip(IpAddr::V4(ip));
    node
}

/// Starts two NameServers.
pub(crate) fn name_servers(dir: &Path) -> [Node; 2] {
    ["names-0", "names-1"].map(|name| name_server(dir, name, [127, 0, 0, 1], free_port()).started())
}

/// Configures a master with the NameServer addresses `names`, without starting it.
pub(crate) fn master(dir: &Path, name: &str, names: &[String], more: &str) -> Node {
    Node::broker(dir.join(name), &format!("brokerName={name}\nnamesrvAddr={}\n{more}", names.join(";")))
}

/// A topic's route according to this NameServer; empty if the topic is unknown.
pub(crate) fn route(names: &Node, topic: &str) -> TopicRouteData {
    let answer = names.client().call(
        request::GET_ROUTEINFO_BY_TOPIC,
        &[("topic", topic), ("acceptStandardJsonOnly", "true")],
        b"",
    );
    if answer.code == TOPIC_NOT_EXIST {
        return TopicRouteData::default();
    }
    assert_eq!(answer.code, SUCCESS, "{answer:?}");
    fastjson::from_slice(&answer.body).expect("a route")
}

/// The brokers of a topic's route, sorted; none without a route.
pub(crate) fn brokers_of(names: &Node, topic: &str) -> Vec<String> {
    let mut brokers: Vec<String> =
        route(names, topic).broker_datas.into_iter().map(|broker| broker.broker_name).collect();
    brokers.sort();
    brokers
}

pub(crate) fn routed(names: &Node, topic: &str, wanted: &[&str]) {
    wait_for(&format!("{topic} on {wanted:?} at {}", names.addr), || brokers_of(names, topic) == wanted);
}
