//! Tests runtime changes of the NameServer's keys. A simulated broker is a connection that sends `REGISTER_BROKER`.
use super::{goes_idle, stays};
use crate::common::http::{Http, PROM};
use crate::common::routes::{brokers_of, name_server, route};
use crate::common::{Node, test_dir};
use crate::immediate::Key;
use uringmq_kit::{Client, eventually, free_port};
use uringmq_proto::body::register::RegisterBrokerBody;
use uringmq_proto::body::stats::KvTable;
use uringmq_proto::body::topic::TopicConfig;
use uringmq_proto::codes::request;
use uringmq_proto::codes::response::{SUCCESS, SYSTEM_ERROR};
use uringmq_proto::command::OwnedCommand;
use uringmq_proto::fastjson;

const ORDER: &str = "broker-a:1";

probes! { NAMESRV:
    log_level => "logLevel",
    order_message => "orderMessageEnable",
    return_order_config => "returnOrderTopicConfigToBroker",
    scan_interval => "scanNotActiveBrokerInterval",
    support_acting_master => "supportActingMaster",
    all_topic_list => "enableAllTopicList",
    topic_list => "enableTopicList",
    notify_min_broker_id => "notifyMinBrokerIdChanged",
    wait_for_service => "needWaitForService",
    readiness_needs_routes => "readinessNeedsRoutes",
    wait_seconds => "waitSecondsForService",
    delete_topic_with_registration => "deleteTopicWithBrokerRegistration",
}

fn start(key: &Key, settings: &str) -> (Node, Client) {
    let dir = test_dir(&key.dir());
    let mut names = name_server(&dir, "names", [127, 0, 0, 1], free_port());
    names.set("bindAddress=", &format!("kvConfigPath={}\n{settings}\nbindAddress=", dir.join("kv.json").display()));
    names.start();
    let client = names.client();
    (names, client)
}

/// Registers broker `id` of broker-a, with `more` header fields.
fn register(client: &mut Client, id: &str, topics: &[&str], more: &[(&str, &str)]) -> OwnedCommand {
    let mut body = RegisterBrokerBody::default();
    body.topic_config_serialize_wrapper.topic_config_table =
        topics.iter().map(|name| ((*name).to_owned(), TopicConfig::new(*name, 1))).collect();
    let addr = format!("127.0.0.1:1{id}");
    let broker = [("clusterName", "c"), ("brokerName", "broker-a"), ("brokerId", id)];
    let addrs = [("brokerAddr", addr.as_str()), ("haServerAddr", &addr)];
    client.ok(request::REGISTER_BROKER, &[&broker[..], &addrs, more].concat(), &body.encode_plain())
}

fn put_order_config(client: &mut Client) {
    client.ok(request::PUT_KV_CONFIG, &[("namespace", "ORDER_TOPIC_CONFIG"), ("key", "T"), ("value", ORDER)], b"");
}

fn assert_refused(answer: OwnedCommand, remark: &str) {
    assert_eq!((answer.code, answer.remark.as_deref()), (SYSTEM_ERROR, Some(remark)));
}

fn order_message(key: &Key) {
    let (names, mut client) = start(key, "");
    register(&mut client, "0", &["T"], &[]);
    put_order_config(&mut client);
    assert_eq!(route(&names, "T").order_topic_conf.as_deref(), Some(ORDER));
    key.set(&mut client, "false");
    assert_eq!(route(&names, "T").order_topic_conf, None);
}

fn return_order_config(key: &Key) {
    let (_names, mut client) = start(key, "");
    put_order_config(&mut client);
    let returned: KvTable = fastjson::from_slice(&register(&mut client, "0", &["T"], &[]).body).expect("a table");
    assert_eq!(returned.table["T"], ORDER);
    key.set(&mut client, "false");
    assert_eq!(register(&mut client, "0", &["T"], &[]).body, b"");
}

fn scan_interval(key: &Key) {
    let (names, mut client) = start(key, "");
    let silent_broker = || {
        let mut broker = names.client();
        register(&mut broker, "0", &["T"], &[("heartbeatTimeoutMillis", "1")]);
        broker
    };
    let _broker = silent_broker();
    assert!(eventually(|| brokers_of(&names, "T").is_empty()));
    key.set(&mut client, "3600000");
    assert!(goes_idle(|_| {
        let _broker = silent_broker();
        stays(|| client.has_route("T"))
    }));
}

fn support_acting_master(key: &Key) {
    let (names, mut client) = start(key, "");
    register(&mut client, "1", &["T", "U"], &[("enableActingMaster", "true")]);
    let ids = || route(&names, "T").broker_datas[0].broker_addrs.0.keys().copied().collect::<Vec<i64>>();
    assert_eq!(ids(), [1]);
    key.set(&mut client, "true");
    assert_eq!(ids(), [0]);
}

fn list_is_switched_off(key: &Key, code: i32, ext: &[(&str, &str)]) {
    let (_names, mut client) = start(key, "");
    register(&mut client, "0", &["listed"], &[]);
    assert!(client.text(code, ext).contains("listed"));
    key.set(&mut client, "false");
    assert_refused(client.call(code, ext, b""), "disable");
}

fn all_topic_list(key: &Key) {
    list_is_switched_off(key, request::GET_ALL_TOPIC_LIST_FROM_NAMESERVER, &[]);
}

fn topic_list(key: &Key) {
    list_is_switched_off(key, request::GET_TOPICS_BY_CLUSTER, &[("cluster", "c")]);
}

fn notify_min_broker_id(key: &Key) {
    let (names, mut slave) = start(key, "");
    // A notification precedes the response to any later request on the same connection.
    let next_code = |slave: &mut Client| {
        slave.ask(request::GET_BROKER_CLUSTER_INFO, 0, &[], b"");
        slave.receive().expect("a frame").code
    };
    let (mut smaller, mut master) = (names.client(), names.client());
    register(&mut slave, "2", &["T"], &[]);
    register(&mut smaller, "1", &["T"], &[]);
    assert_eq!(next_code(&mut slave), SUCCESS);
    key.set(&mut slave, "true");
    register(&mut master, "0", &["T"], &[]);
    assert_eq!(next_code(&mut slave), request::NOTIFY_MIN_BROKER_ID_CHANGE);
}

/// Asserts that the NameServer stops serving routes once the key is set to `value`, which gives it a startup wait of
/// one hour.
fn routes_are_withheld(key: &Key, settings: &str, value: &str) {
    let (names, mut client) = start(key, settings);
    register(&mut client, "0", &["T"], &[]);
    assert_eq!(brokers_of(&names, "T"), ["broker-a"]);
    key.set(&mut client, value);
    assert_refused(client.call(request::GET_ROUTEINFO_BY_TOPIC, &[("topic", "T")], b""), "name server not ready");
}

fn wait_for_service(key: &Key) {
    routes_are_withheld(key, "needWaitForService=false\nwaitSecondsForService=3600", "true");
}

fn readiness_needs_routes(key: &Key) {
    let (names, mut client) = start(key, &format!("{PROM}waitSecondsForService=3600"));
    let http = Http::of(&names);
    assert_eq!(http.get("/readyz").0, 200);
    key.set(&mut client, "true");
    assert_eq!(http.get("/readyz"), (503, "no broker has registered yet (readinessNeedsRoutes)\n".to_owned()));
    for (seconds, status) in [(0, 200), (3600, 503)] {
        client.ok(request::UPDATE_NAMESRV_CONFIG, &[], format!("waitSecondsForService={seconds}").as_bytes());
        assert_eq!(http.get("/readyz").0, status);
    }
    register(&mut client, "0", &["T", "U"], &[]);
    assert_eq!(http.get("/readyz").0, 200);
}

fn wait_seconds(key: &Key) {
    routes_are_withheld(key, "needWaitForService=true\nwaitSecondsForService=0", "3600");
}

fn delete_topic_with_registration(key: &Key) {
    let (names, mut client) = start(key, "");
    register(&mut client, "0", &["T", "U", "absent"], &[]);
    register(&mut client, "0", &["T", "U"], &[]);
    assert_eq!(brokers_of(&names, "absent"), ["broker-a"]);
    key.set(&mut client, "true");
    register(&mut client, "0", &["T", "U"], &[]);
    assert!(brokers_of(&names, "absent").is_empty());
}

fn log_level(key: &Key) {
    let (names, mut client) = start(key, "");
    crate::immediate::follows_log_level(key, &names, &mut client);
}
