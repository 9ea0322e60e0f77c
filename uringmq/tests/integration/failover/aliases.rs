//! The route of a topic with `route.aliases` lists slaves as write-only brokers.
//!
//! An *alias* is such an entry, named `group~1`, `group~2` and so on. A producer whose master has died retries under
//! another broker name, and so reaches a slave, which forwards the send to the new master. The route always has the
//! same aliases, so one slave may fill several.
use super::{TOPIC, old_routes};
use crate::common::Server;
use crate::common::findings::{await_finding, finding};
use crate::common::group::{CONTROLLER, Group, NAME, NAME_SERVER};
use crate::common::state::{bodies, json_of};
use crate::common::tool::{admin, run_admin};
use serde_json::json;
use std::io::{ErrorKind, Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::time::Duration;
use uringmq_kit::frames::json_frame;
use uringmq_kit::{Client, free_port, props, send_ext, stays, topic_ext, until, wait_for};
use uringmq_proto::body::route::TopicRouteData;
use uringmq_proto::codes::request::*;
use uringmq_proto::codes::response::{QUERY_NOT_FOUND, SERVICE_NOT_AVAILABLE, SUCCESS};
use uringmq_proto::fastjson;
use uringmq_proto::headers::route::{ABSENT_QUEUES, NO_ALIASES};

/// Values of a route's `perm`.
const READ_WRITE: i32 = 6;
const WRITE_ONLY: i32 = 2;
const ON: &str = "+route.aliases=true";

fn start(name: &str, brokers: usize, more: &str) -> Group {
    let group = old_routes::start(name, brokers, more);
    group.client_of_master().create_topic_with(TOPIC, "3", ON);
    for broker in &group.brokers {
        wait_for("the attribute on every replica", || {
            let config = json_of(&broker.client().call(GET_TOPIC_CONFIG, &[("topic", TOPIC)], b""));
            config["attributes"]["route.aliases"] == "true"
        });
    }
    await_masters(&group, &[0, 1, brokers - 1]);
    group
}

fn route(name_server: &mut Client, more: &[(&str, &str)]) -> TopicRouteData {
    let response = name_server.call(GET_ROUTEINFO_BY_TOPIC, &[&[("topic", TOPIC)], more].concat(), b"");
    fastjson::from_slice(&response.body).unwrap_or_default()
}

/// The addresses that a producer takes for masters.
fn masters(route: &TopicRouteData) -> Vec<String> {
    route.broker_datas.iter().filter_map(|broker| broker.broker_addrs.get(&0).cloned()).collect()
}

/// Waits until the route gives these brokers as masters, in this order. The real masters come before the aliases.
fn await_masters(group: &Group, indexes: &[usize]) {
    let wanted = Vec::from_iter(indexes.iter().map(|index| group.brokers[*index].addr.to_string()));
    wait_for(&format!("a route to the brokers {indexes:?}"), || {
        masters(&route(&mut group.servers[NAME_SERVER].client(), &[])) == wanted
    });
}

#[test]
fn the_queues_stay_the_same_and_an_old_alias_reaches_the_new_master() {
    let mut group = start("aliases-failover", 3, "");
    let name_server = &mut group.servers[NAME_SERVER].client();
    let before = route(name_server, &[]).queue_datas;
    let rows = before.iter().map(|it| (&*it.broker_name, it.perm, it.read_queue_nums, it.write_queue_nums));
    assert_eq!(
        Vec::from_iter(rows),
        [(NAME, READ_WRITE, 3, 3), ("group~1", WRITE_ONLY, 0, 3), ("group~2", WRITE_ONLY, 0, 3)]
    );
    for field in [NO_ALIASES, ABSENT_QUEUES] {
        assert_eq!(route(name_server, &[(field, "true")]).queue_datas, before[..1]);
    }

    group.brokers[0].kill();
    let master = group.await_other_master(0).0;
    // The survivors have the indexes 1 and 2.
    let slave = 3 - master;
    await_masters(&group, &[master, slave, slave]);
    assert_eq!(route(name_server, &[]).queue_datas, before);
    wait_for("a forwarded send", || group.brokers[slave].client().send(TOPIC, 0, "", b"x").code == SUCCESS);
    assert_eq!(bodies(&mut group.client_of_master(), TOPIC), ["x"]);

    group.client_of_master().create_topic_with(TOPIC, "3", "-route.aliases");
    await_masters(&group, &[master]);
}

#[test]
fn a_killed_broker_resets_a_producers_connection_and_a_stopped_one_closes_it() {
    let mut group = start("aliases-reset", 2, "");
    let [mut killed, mut stopped] = [0, 1].map(|index| {
        let mut socket = TcpStream::connect(group.brokers[index].addr).unwrap();
        socket.set_read_timeout(Some(Duration::from_secs(60))).unwrap();
        socket.write_all(&json_frame(SEND_MESSAGE_V2, 1, 0, &send_ext(TOPIC, "0", "", "0"), b"x")).unwrap();
        socket.read_exact(&mut [0]).unwrap();
        socket
    });
    assert!(group.brokers[1].stop().success());
    stopped.read_to_end(&mut Vec::new()).unwrap();
    group.brokers[0].kill();
    assert_eq!(killed.read_to_end(&mut Vec::new()).unwrap_err().kind(), ErrorKind::ConnectionReset);
}

#[test]
fn a_slave_that_hangs_or_does_not_forward_is_no_alias() {
    let mut group = start("aliases-members", 3, "haMaxTimeSlaveNotCatchup=3000\ncheckSyncStateSetPeriod=500");
    group.brokers[1].signal("STOP");
    group.brokers[0].client().send(TOPIC, 0, "", b"x");
    await_masters(&group, &[0, 2, 2]);
    assert_eq!(route(&mut group.servers[NAME_SERVER].client(), &[]).broker_datas[0].broker_addrs.len(), 3);
    group.brokers[1].signal("CONT");
    await_masters(&group, &[0, 1, 2]);

    assert_eq!(finding(group.brokers[2].addr, "routeAliases"), "");
    group.brokers[2].restart_with("bindAddress=", "forwardToMaster=false\nbindAddress=");
    await_finding(group.brokers[2].addr, "routeAliases", "forwardToMaster=true");
    group.in_sync(&[1, 2, 3]);
    await_masters(&group, &[0, 1, 1]);
    assert!(stays(
        || !masters(&route(&mut group.servers[NAME_SERVER].client(), &[])).contains(&group.brokers[2].addr.to_string())
    ));
    group.elect(2);
    await_masters(&group, &[2]);
    await_finding(group.brokers[1].addr, "routeAliases", "the master is");
    group.client_of_master().delete_topic(TOPIC);
    wait_for("the end of the finding", || finding(group.brokers[2].addr, "routeAliases").is_empty());
}

#[test]
fn only_the_sole_writable_group_has_aliases_and_outside_clients_get_their_outside_addresses() {
    let mut group = start("aliases-routes", 2, "");
    let outside = SocketAddr::from(([127, 0, 0, 1], free_port()));
    group.servers[NAME_SERVER].set("bindAddress=", &format!("namesrvOutsidePort={}\nbindAddress=", outside.port()));
    group.servers[NAME_SERVER].kill_and_start();
    group.brokers[1].client().update_config("outsideAddress=slave.invalid:1");
    until("the outside address", || {
        let found = masters(&route(&mut Client::try_connect(outside)?, &[]));
        (found.get(1..)? == ["slave.invalid:1"; 2]).then_some(())
    });

    group.set_more("brokerName=other");
    group.add();
    wait_for("the topic", || group.brokers[2].client().try_create_topic(TOPIC, 3).code == SUCCESS);
    await_masters(&group, &[0, 2]);
    let wipe = |name| group.servers[NAME_SERVER].client().ok(WIPE_WRITE_PERM_OF_BROKER, &[("brokerName", name)], b"");
    wipe("other");
    await_masters(&group, &[0, 2, 1, 1]);
    wipe(NAME);
    await_masters(&group, &[0, 2]);
}

#[test]
fn consumers_get_the_masters_members_from_an_alias_and_are_not_registered_twice() {
    let group = start("aliases-consumers", 2, "");
    let join = |index: usize, id: &str| {
        let subscription = json!({"topic": TOPIC, "subString": "*", "expressionType": "TAG"});
        let consumer = json!({"groupName": "g", "messageModel": "CLUSTERING", "subscriptionDataSet": [subscription]});
        let mut client = group.brokers[index].client();
        client.ok(HEART_BEAT, &[], json!({"clientID": id, "consumerDataSet": [consumer]}).to_string().as_bytes());
        client
    };
    let mut direct = [join(0, "a"), join(0, "b")];
    let fields = [("consumerGroup", "g")];
    let query = json!({
        "topic": TOPIC, "consumerGroup": "g", "clientId": "b", "strategyName": "AVG", "messageModel": "CLUSTERING"
    });
    let mut check = |mut alias: Client| {
        assert_eq!(json_of(&alias.ok(GET_CONSUMER_LIST_BY_GROUP, &fields, b""))["consumerIdList"], json!(["a", "b"]));
        let assigned = json_of(&alias.ok(QUERY_ASSIGNMENT, &[], query.to_string().as_bytes()));
        let queue = json!({"brokerName": NAME, "queueId": 2, "topic": TOPIC});
        assert_eq!(assigned["messageQueueAssignments"][0]["messageQueue"], queue);
        let connections = json_of(&direct[0].ok(GET_CONSUMER_CONNECTION_LIST, &fields, b""));
        assert_eq!(connections["connectionSet"].as_array().unwrap().len(), 2);
    };
    check(group.brokers[1].client());
    check(join(1, "b"));
}

#[test]
fn an_alias_adds_nothing_to_the_results_of_tools_unless_it_has_no_master() {
    let mut group = start("aliases-tools", 2, "");
    let alias = &mut group.brokers[1].client();
    let master = &mut group.brokers[0].client();
    alias.sent(TOPIC, 0, &props(&[("KEYS", "k")]), b"x");
    master.subscribe("g", TOPIC);
    assert_eq!(master.commit("g", TOPIC, 0, 1).code, SUCCESS);
    until("the slave's index", || alias.query(TOPIC, "k", &[(NO_ALIASES, "true")]).1.pop());
    assert_eq!(alias.query(TOPIC, "k", &[]).0, QUERY_NOT_FOUND);
    let fields = [("topic", TOPIC), ("group", "g"), ("consumerGroup", "g"), ("timestamp", "0")];
    for code in [INVOKE_BROKER_TO_RESET_OFFSET, GET_CONSUME_STATS] {
        assert_eq!(json_of(&alias.ok(code, &fields, b""))["offsetTable"], json!({}));
    }
    assert_eq!(json_of(&alias.ok(QUERY_CONSUME_TIME_SPAN, &fields, b""))["consumeTimeSpanSet"], json!([]));
    for meant_for_it in [("queueId", "0"), (NO_ALIASES, "true")] {
        assert_ne!(
            alias.call(INVOKE_BROKER_TO_RESET_OFFSET, &[&fields[..], &[meant_for_it]].concat(), b"").code,
            SUCCESS
        );
    }
    assert_eq!(master.committed("g", TOPIC, 0), Some(1));
    let rows = |line| admin(group.servers[NAME_SERVER].addr, &format!("{line} -t {TOPIC}")).as_array().unwrap().len();
    assert_eq!(["topicRoute", "topicStatus", "queryMsgByKey -k k"].map(rows), [3, 3, 1]);
    admin(group.servers[NAME_SERVER].addr, &format!("queryMsgByOffset -t {TOPIC} -b {NAME}~1 -i 0 -o 0"));
    assert!(master.try_create_topic(TOPIC, 4).remark.unwrap().contains("no dedup.window"));
    let fields = topic_ext(TOPIC, "4", &[]);
    assert!(master.call(UPDATE_AND_CREATE_STATIC_TOPIC, &fields, b"").remark.unwrap().contains("a static topic"));

    group.servers[CONTROLLER].kill();
    group.brokers[0].kill();
    await_masters(&group, &[1, 1]);
    let alias = &mut group.brokers[1].client();
    assert_eq!(alias.send(TOPIC, 0, "", b"y").code, SERVICE_NOT_AVAILABLE);
    assert_eq!(alias.query(TOPIC, "k", &[]).1.len(), 1);
}

#[test]
fn aliases_are_refused_where_they_would_do_harm_or_nothing() {
    let server = Server::start("aliases-refused", "");
    for (arguments, cause) in [
        (format!("-t T -a {ON},+message.type=FIFO"), "not retried"),
        (format!("-t T -a {ON},+message.type=LITE"), "not retried"),
        (format!("-t T -a {ON} -o true"), "not retried"),
        (format!("-t %RETRY%g -a {ON}"), "retry topic"),
        (format!("-t T -a {ON} -p 7"), "template"),
        (format!("-t T -a {ON}"), "enableControllerMode"),
        ("-t T -a +route.aliases=2".to_owned(), "true or false"),
    ] {
        let output = run_admin(server.namesrv, &format!("updateTopic -c DefaultCluster {arguments}"));
        assert!(!output.is_success() && output.said().contains(cause), "{output:?}");
    }
}
