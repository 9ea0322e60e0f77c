//! A NameServer routes exactly the topics that a broker has.
use crate::common::findings::await_finding;
use crate::common::routes::{brokers_of, master, name_servers, routed};
use crate::common::{Node, Pair, test_dir};
use serde_json::json;
use uringmq_kit::{Pop, Tap, eventually, wait_for};
use uringmq_proto::body::register::RegisterBrokerBody;
use uringmq_proto::codes::request;
use uringmq_proto::names::{AUDIT_TOPIC, AUTO_CREATE_TOPIC};

/// Leaves out the periodic registration of an unchanged table, which would hide a missing one.
const ONLY_CHANGES: &str = "shards=1\nforceRegister=false\nregisterNameServerPeriod=60000";

#[track_caller]
fn await_route_count(names: &Node, wanted: usize) {
    let is_reached = eventually(|| names.client().routed_topics().len() == wanted);
    assert!(is_reached, "{} routes, not {wanted}", names.client().routed_topics().len());
}

fn create_routed(broker: &Node, names: &Node, topic: &str) {
    broker.client().create_topic(topic, 1);
    names.client().await_route(topic);
}

fn copy_route(names: &Node, from: &str, to: &str) {
    let route = names.client().text(request::GET_ROUTEINFO_BY_TOPIC, &[("topic", from)]);
    names.client().ok(request::REGISTER_TOPIC_IN_NAMESRV, &[("topic", to)], route.as_bytes());
}

fn delete_route(names: &Node, topic: &str) {
    names.client().ok(request::DELETE_TOPIC_IN_NAMESRV, &[("topic", topic)], b"");
}

/// Waits until the NameServer has had a registration of `broker`.
fn await_member(names: &Node, broker: &Node) {
    let address = format!("\"{}\"", broker.addr);
    wait_for("the registration", || names.client().text(request::GET_BROKER_CLUSTER_INFO, &[]).contains(&address));
}

#[test]
fn a_pop_retry_topic_leaves_the_routes_with_its_topic() {
    let pair = Pair::start_master("routes-pop-retry", ONLY_CHANGES, "brokerName=broker-a");
    let mut client = pair.master.client_with_topic("T", 1);
    for topic in ["T", AUDIT_TOPIC] {
        pair.namesrv.client().await_route(topic);
    }
    let before = pair.namesrv.client().routed_topics().len() - 1;
    client.sent("T", 0, "", b"retried");
    client.pop_all(&Pop { invisible_ms: 100, ..Pop::of("T", "g") }, 1);
    pair.namesrv.client().await_route("%RETRY%g_T");
    client.delete_topic("T");
    delete_route(&pair.namesrv, "T");
    await_route_count(&pair.namesrv, before);
}

#[test]
fn a_deletion_at_one_of_three_brokers_reaches_both_name_servers() {
    let dir = test_dir("routes-one-of-three");
    let names = name_servers(&dir);
    let addresses = names.each_ref().map(|names| names.addr.to_string());
    let brokers = ["a", "b", "c"].map(|name| master(&dir, name, &addresses, ONLY_CHANGES).started());
    for broker in &brokers {
        broker.client().create_topic("T", 1);
    }
    for names in &names {
        routed(names, "T", &["a", "b", "c"]);
    }
    brokers[1].client().delete_topic("T");
    for names in &names {
        routed(names, "T", &["a", "c"]);
    }
}

#[test]
fn the_template_is_routed_only_while_sends_create_topics() {
    // The slave keeps the group's routes while the master restarts.
    let mut pair = Pair::start("routes-template", ONLY_CHANGES, "autoCreateTopicEnable=true");
    await_member(&pair.namesrv, &pair.slave);
    routed(&pair.namesrv, AUTO_CREATE_TOPIC, &["pair"]);
    pair.master.restart_with("autoCreateTopicEnable=true", "autoCreateTopicEnable=false");
    create_routed(&pair.master, &pair.namesrv, "after-the-restart");
    assert_eq!(brokers_of(&pair.namesrv, AUTO_CREATE_TOPIC).len(), 0);
    pair.master.client().update_config("autoCreateTopicEnable=true");
    routed(&pair.namesrv, AUTO_CREATE_TOPIC, &["pair"]);
    pair.master.client().update_config("autoCreateTopicEnable=false");
    routed(&pair.namesrv, AUTO_CREATE_TOPIC, &[]);
}

/// Starts a broker, a proxy that records its registrations, and their NameServer.
fn tapped(test: &str) -> (Node, Tap, Node) {
    let dir = test_dir(test);
    let names = Node::on_free_port("namesrv", dir.join("names"), "").started();
    let tap = Tap::to(names.addr);
    (master(&dir, "a", &[tap.address().to_string()], ONLY_CHANGES).started(), tap, names)
}

#[test]
fn a_restart_that_the_name_server_has_not_noticed_replaces_the_routes() {
    let (mut broker, tap, names) = tapped("routes-unnoticed");
    await_member(&names, &broker);
    broker.stop();
    routed(&names, AUTO_CREATE_TOPIC, &[]);
    // This stands for the connection of a host that has lost power.
    let mut half_open = names.client();
    for sent in tap.requests(request::REGISTER_BROKER) {
        let fields = ["clusterName", "brokerName", "brokerAddr", "brokerId", "haServerAddr", "compressed"];
        half_open.ok(request::REGISTER_BROKER, &fields.map(|field| (field, sent.get(field).unwrap())), &sent.body);
    }
    assert_eq!(brokers_of(&names, AUTO_CREATE_TOPIC), ["a"]);
    broker.set(&tap.address().to_string(), &format!("{}\nautoCreateTopicEnable=false", names.addr));
    broker.start();
    routed(&names, AUTO_CREATE_TOPIC, &[]);
}

#[test]
fn deletions_register_no_other_topic() {
    let (broker, tap, names) = tapped("routes-cost");
    create_routed(&broker, &names, "kept");
    let before = tap.requests(request::REGISTER_BROKER).len();
    for topic in ["T1", "T2", "T3", "T4", "T5"] {
        create_routed(&broker, &names, topic);
        broker.client().delete_topic(topic);
        routed(&names, topic, &[]);
        delete_route(&names, topic);
    }
    let requests = tap.requests(request::REGISTER_BROKER).split_off(before);
    let bodies = requests.iter().map(|request| RegisterBrokerBody::decode_plain(&request.body).unwrap());
    let whole = bodies.filter(|body| body.topic_config_serialize_wrapper.topic_config_table.len() > 1).count();
    assert!(whole <= 1, "{whole} whole tables, of which only one can be periodic");
}

#[test]
fn a_table_in_parts_undoes_changes_at_the_name_server_alone() {
    let pair = Pair::start_master("routes-parts", ONLY_CHANGES, "");
    let topic = |n| json!({"topicName": format!("T{n:04}"), "readQueueNums": 1, "writeQueueNums": 1, "perm": 6});
    let list = json!({"topicConfigList": Vec::from_iter((0..2100).map(topic))});
    pair.master.client().ok(request::UPDATE_AND_CREATE_TOPIC_LIST, &[], list.to_string().as_bytes());
    create_routed(&pair.master, &pair.namesrv, "z");
    let mut names = pair.namesrv.client();
    let mut wanted = names.routed_topics();
    for stray in ["%first", "T1500-middle", "zzz-last"] {
        copy_route(&pair.namesrv, "z", stray);
    }
    delete_route(&pair.namesrv, "T0007");
    create_routed(&pair.master, &pair.namesrv, "zz");
    wanted.push("zz".to_owned());
    await_route_count(&pair.namesrv, wanted.len());
    assert_eq!(names.routed_topics(), wanted);
}

#[test]
fn a_name_server_that_was_stalled_learns_of_deletions() {
    let pair = Pair::start("routes-stalled", ONLY_CHANGES, "");
    await_member(&pair.namesrv, &pair.slave);
    create_routed(&pair.master, &pair.namesrv, "T");
    let mut client = pair.master.client();
    client.update_config("registerBrokerTimeoutMills=200");
    pair.namesrv.signal("STOP");
    client.create_topic("U", 1);
    pair.master.await_log("cannot register");
    client.update_config("registerBrokerTimeoutMills=24000");
    client.delete_topic("T");
    client.delete_topic("U");
    pair.namesrv.signal("CONT");
    create_routed(&pair.master, &pair.namesrv, "V");
    routed(&pair.namesrv, "T", &[]);
    routed(&pair.namesrv, "U", &[]);
}

#[test]
fn an_empty_slave_without_a_master_removes_no_route() {
    let mut pair = Pair::start_master("routes-empty-slave", ONLY_CHANGES, "");
    let settings = format!("namesrvAddr={}\nbrokerName=pair\nbrokerRole=SLAVE\nbrokerId=2", pair.namesrv.addr);
    let second = Node::broker(pair.slave.dir.with_file_name("second"), &settings).started();
    await_member(&pair.namesrv, &second);
    create_routed(&pair.master, &pair.namesrv, "T");
    pair.master.stop();
    second.signal("STOP"); // its registrations would restore the route
    pair.slave.start();
    await_member(&pair.namesrv, &pair.slave);
    assert_eq!(brokers_of(&pair.namesrv, "T"), ["pair"]);
}

#[test]
fn a_master_that_lost_its_tables_removes_only_the_routes_that_it_deletes() {
    let mut pair = Pair::start_master("routes-doubt", ONLY_CHANGES, "");
    pair.master.client_with_topic("T", 1).sent("T", 0, "", b"stored");
    pair.master.stop();
    std::fs::remove_dir_all(pair.master.store().join("config")).unwrap();
    pair.master.start();
    await_finding(pair.master.addr, "tables", "Fault");
    create_routed(&pair.master, &pair.namesrv, "U");
    copy_route(&pair.namesrv, "U", "unknown-to-the-master");
    delete_route(&pair.namesrv, "U");
    pair.master.client().delete_topic("T");
    routed(&pair.namesrv, "U", &["pair"]); // a whole table has arrived
    routed(&pair.namesrv, "T", &[]);
    assert_eq!(brokers_of(&pair.namesrv, "unknown-to-the-master"), ["pair"]);
}
