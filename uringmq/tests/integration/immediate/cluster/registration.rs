//! Tests runtime changes of the keys for a broker's requests to its NameServers.
use super::{goes_idle, stays};
use crate::common::routes::{brokers_of, master, name_server, name_servers, routed};
use crate::common::{Node, test_dir};
use crate::immediate::Key;
use std::path::Path;
use uringmq_kit::{Tap, eventually, free_port};
use uringmq_proto::body::register::RegisterBrokerBody;
use uringmq_proto::codes::request::{GET_BROKER_MEMBER_GROUP, QUERY_DATA_VERSION, REGISTER_BROKER};

const NAME: &str = "broker-a";

probes! { BROKER:
    namesrv_addr => "namesrvAddr",
    register_timeout => "registerBrokerTimeoutMills",
    force_register => "forceRegister",
    compressed_register => "compressedRegister",
    member_group_period => "syncBrokerMemberGroupPeriod",
}

fn running_namesrv(dir: &Path) -> Node {
    name_server(dir, "names", [127, 0, 0, 1], free_port()).started()
}

/// Starts a broker that reaches its NameServer through a recording proxy. Returns the broker, the proxy and the
/// NameServer.
fn tapped(key: &Key, settings: &str) -> (Node, Tap, Node) {
    let dir = test_dir(&key.dir());
    let names = running_namesrv(&dir);
    let tap = Tap::to(names.addr);
    let broker = master(&dir, NAME, &[tap.address().to_string()], settings).started();
    (broker, tap, names)
}

fn namesrv_addr(key: &Key) {
    let dir = test_dir(&key.dir());
    let [old, new] = name_servers(&dir);
    let broker = master(&dir, NAME, &[old.addr.to_string()], "").started();
    let mut client = broker.client_with_topic("T", 1);
    routed(&old, "T", &[NAME]);
    assert!(brokers_of(&new, "T").is_empty());
    key.set(&mut client, &new.addr.to_string());
    routed(&new, "T", &[NAME]);
    routed(&old, "T", &[]);
}

fn register_timeout(key: &Key) {
    let dir = test_dir(&key.dir());
    let names = running_namesrv(&dir);
    let broker = master(&dir, NAME, &[names.addr.to_string()], "registerBrokerTimeoutMills=200").started();
    // The broker logs each change between success and failure.
    let wait_for_outcome = |text: &str| {
        let is_outcome = |line: &&str| line.contains("cannot register") || line.contains(" registered");
        let seen = eventually(|| broker.log().lines().rfind(is_outcome).is_some_and(|line| line.contains(text)));
        assert!(seen, "{text}: {}", broker.log());
    };
    let times_out = |topic: &str, text: &str| {
        wait_for_outcome(" registered");
        names.signal("STOP");
        broker.client().create_topic(topic, 1);
        wait_for_outcome(text);
    };
    times_out("old", " in 200 ms");
    key.set(&mut broker.client(), "300");
    names.signal("CONT");
    times_out("new", " in 300 ms");
}

fn force_register(key: &Key) {
    let (broker, tap, _names) = tapped(key, "forceRegister=true");
    let mut client = broker.client();
    assert!(eventually(|| !tap.requests(REGISTER_BROKER).is_empty()));
    assert_eq!(tap.requests(QUERY_DATA_VERSION), []);
    key.set(&mut client, "false");
    client.update_config("brokerPermission=4"); // starts a full registration
    assert!(eventually(|| !tap.requests(QUERY_DATA_VERSION).is_empty()));
}

fn compressed_register(key: &Key) {
    let (broker, tap, names) = tapped(key, "compressedRegister=false");
    let mut client = broker.client_with_topic("old", 1);
    routed(&names, "old", &[NAME]);
    let plain = tap.requests(REGISTER_BROKER).pop().expect("a registration");
    assert_eq!(plain.get("compressed"), Some("false"));
    RegisterBrokerBody::decode_plain(&plain.body).expect("a plain body");
    key.set(&mut client, "true");
    client.create_topic("new", 1);
    routed(&names, "new", &[NAME]);
    let compressed = tap.requests(REGISTER_BROKER).pop().expect("a registration");
    assert_eq!(compressed.get("compressed"), Some("true"));
    RegisterBrokerBody::decode_compressed(&compressed.body, compressed.version).expect("a compressed body");
}

fn member_group_period(key: &Key) {
    let settings = "brokerRole=SLAVE\nbrokerId=1\nenableSlaveActingMaster=true\nbrokerNotActiveTimeoutMillis=3600000\n\
                    syncBrokerMemberGroupPeriod=20";
    let (slave, tap, _names) = tapped(key, settings);
    let requests = || tap.requests(GET_BROKER_MEMBER_GROUP).len();
    assert!(eventually(|| requests() >= 5));
    key.set(&mut slave.client(), "3600000");
    assert!(goes_idle(|_| {
        let before = requests();
        stays(|| requests() == before)
    }));
}
