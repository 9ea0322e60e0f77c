//! Several independent NameServers and several masters. A dead or unresponsive server blocks no other, a NameServer's
//! host name may resolve to a new address, and a dead master's routes are removed.
pub(crate) mod acting;
pub(crate) mod discovery;
mod moves;
mod replies;
pub(crate) mod silent;

use crate::common::hosts::Hosts;
use crate::common::routes::{brokers_of, master, name_server, name_servers, route, routed};
use crate::common::{Node, WAITING, test_dir};
use silent::{accepting, dropping};
use std::net::SocketAddr;
use std::path::Path;
use uringmq_kit::{Client, Pull, free_port, until, wait_for};
use uringmq_proto::body::pop::QueryAssignmentResponse;
use uringmq_proto::codes::request;
use uringmq_proto::codes::response::{SUCCESS, SYSTEM_BUSY};
use uringmq_proto::fastjson;

const TOPIC: &str = "spread";
const QUEUES: i32 = 4;
/// Timeouts longer than any test, so that a broker that blocks on an unresponsive NameServer fails the test.
const FOR_EVER: &str = "connectTimeoutMillis=3600000\nregisterBrokerTimeoutMills=3600000";

/// Enables heartbeats to the NameServer between the 10 s registrations, so that an unresponsive broker times out after
/// 4 s.
const ALIVE: &str = "enableSlaveActingMaster=true\nbrokerHeartbeatInterval=200\nbrokerNotActiveTimeoutMillis=4000";
/// The settings of a NameServer that lets a slave act as master.
const ACTING: &str = "scanNotActiveBrokerInterval=200\nsupportActingMaster=true";
const WRITE: i32 = 2;

/// Starts a synchronous master and its slave, and waits until they replicate.
fn master_and_slave(dir: &Path, name: &str, names: &Node, both: &str) -> [Node; 2] {
    let both = format!("brokerName={name}\nnamesrvAddr={}\n{both}", names.addr);
    let roles = [(name, WAITING), ("slave", "brokerRole=SLAVE\nbrokerId=1\nslaveReadEnable=true")];
    let brokers = roles.map(|(folder, role)| Node::broker(dir.join(folder), &format!("{both}\n{role}")).started());
    wait_for_slave(&brokers[0]);
    brokers
}

fn texts<'a>(addrs: impl IntoIterator<Item = &'a SocketAddr>) -> Vec<String> {
    addrs.into_iter().map(SocketAddr::to_string).collect()
}

/// The queues that `QUERY_ASSIGNMENT` assigns to a group's only client. The broker gets the topic's route from a
/// NameServer.
fn assigned(client: &mut Client, group: &str) -> Vec<(String, i32)> {
    let ask = format!(
        "{{\"topic\":\"{TOPIC}\",\"consumerGroup\":\"{group}\",\"clientId\":\"client-of-{group}\",\"strategyName\":\"AVG\",\
         \"messageModel\":\"CLUSTERING\"}}"
    );
    let answer = client.ok(request::QUERY_ASSIGNMENT, &[], ask.as_bytes());
    let got: QueryAssignmentResponse = fastjson::from_slice(&answer.body).expect("assignments");
    let queues = got.message_queue_assignments.into_iter().flatten().map(|one| one.message_queue);
    let mut queues: Vec<_> = queues.map(|queue| (queue.broker_name, queue.queue_id)).collect();
    queues.sort();
    queues
}

/// Of four NameServers, one accepts connections but never responds, and one drops SYN packets. Neither may delay the
/// broker's start, client heartbeats, or registration with the other two.
#[test]
fn silent_name_servers_hold_up_no_start_no_client_and_no_registration() {
    let dir = test_dir("several-silent");
    let good = name_servers(&dir);
    let (accepting, dropping) = (accepting(), dropping());
    let all = texts([&accepting.local_addr().expect("its address"), &dropping.addr, &good[0].addr, &good[1].addr]);
    let mut a = master(&dir, "broker-a", &all, FOR_EVER);
    let mut b = master(&dir, "broker-b", &texts(good.iter().map(|names| &names.addr)), "");
    a.start();
    b.start();
    let mut client = a.client_with_topic(TOPIC, QUEUES);
    b.client().create_topic(TOPIC, QUEUES);
    for names in &good {
        routed(names, TOPIC, &["broker-a", "broker-b"]);
    }
    // The broker has sent a request to the unresponsive NameServer and is still waiting for the response.
    let (mut call, _) = accepting.accept().expect("the broker's call");
    assert!(silent::receives_data(&mut call));

    let groups: Vec<String> = (0..10).map(|n| format!("group-{n}")).collect();
    for group in &groups {
        client.subscribe(group, TOPIC);
    }
    for names in &good {
        for group in &groups {
            routed(names, &format!("%RETRY%{group}"), &["broker-a"]);
        }
    }
    client.create_topic("later", 1);
    for names in &good {
        routed(names, "later", &["broker-a"]);
    }
    let every: Vec<_> = ["broker-a", "broker-b"]
        .iter()
        .flat_map(|name| (0..QUEUES).map(move |queue| (name.to_string(), queue)))
        .collect();
    assert_eq!(assigned(&mut client, &groups[0]), every, "a NameServer that answers is asked");

    assert!(a.stop().success());
    for names in &good {
        routed(names, TOPIC, &["broker-b"]);
    }
    assert!(!a.log().contains("panic"), "{}", a.log());
}

/// A paused or killed NameServer misses registrations while the other one keeps serving. It must get all topics when it
/// returns.
#[test]
fn a_returning_name_server_gets_the_registrations_that_it_missed() {
    let dir = test_dir("several-back");
    let mut names = name_servers(&dir);
    let broker =
        master(&dir, "broker-a", &texts(names.iter().map(|names| &names.addr)), "registerBrokerTimeoutMills=500")
            .started();
    let mut client = broker.client_with_topic(TOPIC, QUEUES);
    for names in &names {
        routed(names, TOPIC, &["broker-a"]);
    }

    names[0].signal("STOP");
    client.create_topic("while-it-stands", 1);
    client.subscribe("stands", TOPIC);
    routed(&names[1], "while-it-stands", &["broker-a"]);
    routed(&names[1], "%RETRY%stands", &["broker-a"]);
    names[0].signal("CONT");
    routed(&names[0], "while-it-stands", &["broker-a"]);
    routed(&names[0], "%RETRY%stands", &["broker-a"]);

    names[0].kill();
    client.create_topic("while-it-is-dead", 1);
    client.subscribe("dead", TOPIC);
    routed(&names[1], "while-it-is-dead", &["broker-a"]);
    names[0].start();
    for topic in [TOPIC, "while-it-stands", "while-it-is-dead", "%RETRY%dead"] {
        routed(&names[0], topic, &["broker-a"]);
    }
}

/// A NameServer's host name is unresolvable at first, then resolves to one address, and then to another.
#[test]
fn a_name_servers_new_address_is_found() {
    let dir = test_dir("several-moved");
    let Some(hosts) = Hosts::new(&dir) else { return };
    let port = free_port();
    let by_address = name_server(&dir, "by-address", [127, 0, 0, 1], free_port()).started();
    let first = name_server(&dir, "first", [127, 0, 0, 2], port).started();
    let second = name_server(&dir, "second", [127, 0, 0, 3], port).started();
    let all = [format!("names.test:{port}"), by_address.addr.to_string()];
    let mut broker = master(&dir, "broker-a", &all, "updateNameServerAddrPeriod=1000");
    broker.through = hosts.wrapper();
    broker.start();
    broker.client().create_topic(TOPIC, QUEUES);
    routed(&by_address, TOPIC, &["broker-a"]);

    hosts.set_entries("127.0.0.2 names.test");
    routed(&first, TOPIC, &["broker-a"]);
    hosts.set_entries("127.0.0.3 names.test");
    routed(&second, TOPIC, &["broker-a"]);
    routed(&first, TOPIC, &[]);
    assert_eq!(brokers_of(&by_address, TOPIC), ["broker-a"], "the other one is not touched");
}

/// A killed master's routes are removed when its connections close, and a paused master's when its heartbeat times out.
/// Each NameServer detects this independently, and keeps the other master's routes.
#[test]
fn every_name_server_removes_a_dead_masters_routes_and_restores_them_on_its_return() {
    let dir = test_dir("several-masters");
    let names = name_servers(&dir);
    let addrs = texts(names.iter().map(|names| &names.addr));
    let [mut a, mut b] = ["broker-a", "broker-b"].map(|name| {
        let node = master(&dir, name, &addrs, ALIVE).started();
        node.client().create_topic(TOPIC, QUEUES);
        node
    });
    let everywhere = |wanted: &[&str]| names.iter().for_each(|names| routed(names, TOPIC, wanted));
    everywhere(&["broker-a", "broker-b"]);
    b.kill();
    everywhere(&["broker-a"]);
    b.start();
    everywhere(&["broker-a", "broker-b"]);

    b.signal("STOP");
    everywhere(&["broker-a"]);
    assert!(names.iter().all(|names| names.log().contains("broker heartbeat timed out")));
    b.signal("CONT");
    everywhere(&["broker-a", "broker-b"]);
    assert!(a.stop().success() && b.stop().success());
    everywhere(&[]);
}

/// Waits until the master is replicating to a slave. With `enableSlaveActingMaster` and `inSyncReplicas=2`, it rejects
/// sends until then.
fn wait_for_slave(leader: &Node) {
    let mut client = leader.client();
    until("a slave that is fed", || {
        client.json(request::GET_BROKER_HA_STATUS, &[])["haConnectionInfo"][0]["transferFromWhere"].as_u64()
    });
}

/// With `supportActingMaster`, routes list the slave as a read-only master while the real master is down.
#[test]
fn a_slave_stands_in_for_its_dead_master_in_routes() {
    let dir = test_dir("several-acting");
    let names = Node::on_free_port("namesrv", dir.join("names"), ACTING).started();
    let [mut leader, slave] = master_and_slave(&dir, "group", &names, ALIVE);
    let mut client = leader.client_with_topic(TOPIC, 1);
    for n in 0..10 {
        client.sent(TOPIC, 0, "", format!("message {n}").as_bytes());
    }
    // Returns the route's addresses by broker id, and whether any queue is writable.
    let routes = |names: &Node| {
        let route = route(names, TOPIC);
        let addrs: Vec<(i64, String)> =
            route.broker_datas.into_iter().flat_map(|broker| broker.broker_addrs.0).collect();
        (addrs, route.queue_datas.iter().any(|queues| queues.perm & WRITE != 0))
    };
    let of_both = (vec![(0, leader.addr.to_string()), (1, slave.addr.to_string())], true);
    wait_for("both", || routes(&names) == of_both);
    wait_for("the topic at the slave", || {
        let got = slave.client().pull(&Pull::at(TOPIC, 0, 0).now());
        got.code == SUCCESS && got.messages.len() == 10
    });
    leader.kill();
    wait_for("the slave in its place", || routes(&names) == (vec![(0, slave.addr.to_string())], false));
    let mut at_slave = slave.client();
    at_slave.subscribe("readers", TOPIC);
    assert_eq!(at_slave.pull(&Pull::at(TOPIC, 0, 4).now()).messages.len(), 6);
    assert_eq!(at_slave.commit("readers", TOPIC, 0, 7).code, SUCCESS);
    assert_eq!(at_slave.committed("readers", TOPIC, 0), Some(7));
    assert_eq!(at_slave.send(TOPIC, 0, "", b"never").code, SYSTEM_BUSY);
    leader.start();
    wait_for("both again", || routes(&names) == of_both);
    wait_for_slave(&leader);
    leader.client().sent(TOPIC, 0, "", b"after it");
}
