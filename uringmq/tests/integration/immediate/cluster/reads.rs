//! Tests runtime changes of the keys for reads and queue locks that involve another broker.
use crate::common::{Pair, static_topic};
use crate::immediate::Key;
use crate::replication::{TOPIC, lock, pulled};
use std::time::{Duration, Instant};
use uringmq_kit::{Client, Pull, eventually};
use uringmq_proto::codes::request::LOCK_BATCH_MQ;
use uringmq_proto::codes::response::{PULL_OFFSET_MOVED, SYSTEM_BUSY};

probes! { BROKER:
    lock_in_strict_mode => "lockInStrictMode",
    total_replicas => "totalReplicas",
    slave_read => "slaveReadEnable",
    offset_check_in_slave => "offsetCheckInSlave",
    in_memory_ratio => "accessMessageInMemoryMaxRatio",
    forward_timeout => "forwardTimeout",
}

/// A master without a slave grants locks until the key is set to `value`, which makes a lock require a second replica.
fn lock_needs_a_quorum(key: &Key, settings: &str, value: &str) {
    let pair = Pair::start_master(&key.dir(), "", settings);
    let mut client = pair.master.client();
    assert_eq!(lock(&mut client, LOCK_BATCH_MQ, "a", &[0], false), [0]);
    key.set(&mut client, value);
    assert_eq!(lock(&mut client, LOCK_BATCH_MQ, "a", &[1], false), [0; 0]);
}

fn lock_in_strict_mode(key: &Key) {
    lock_needs_a_quorum(key, "lockInStrictMode=false\ntotalReplicas=2", "true");
}

fn total_replicas(key: &Key) {
    lock_needs_a_quorum(key, "lockInStrictMode=true\ntotalReplicas=1", "2");
}

/// A pair whose slave has served the only message, and a client of that slave.
fn readable_slave(key: &Key) -> (Pair, Client) {
    let mut pair = Pair::start_master(&key.dir(), "", "");
    let mut client = pair.master.client_with_topic(TOPIC, 1);
    client.sent(TOPIC, 0, "", b"x");
    pair.slave.start();
    pulled(&pair.slave, 0, 0, 1);
    let client = pair.slave.client();
    (pair, client)
}

fn slave_read(key: &Key) {
    let (_pair, mut slave) = readable_slave(key);
    let pull = Pull::at(TOPIC, 0, 0).now();
    assert_eq!(slave.pull(&pull).messages.len(), 1);
    key.set(&mut slave, "false");
    assert_eq!(slave.pull(&pull).code, SYSTEM_BUSY);
}

fn offset_check_in_slave(key: &Key) {
    let (_pair, mut slave) = readable_slave(key);
    let beyond = Pull::at(TOPIC, 0, 5000).now();
    assert_eq!(slave.pull(&beyond).next, 5000);
    key.set(&mut slave, "true");
    let corrected = slave.pull(&beyond);
    assert_eq!((corrected.code, corrected.next), (PULL_OFFSET_MOVED, 1));
}

fn in_memory_ratio(key: &Key) {
    let pair = Pair::start_master(&key.dir(), "", "slaveReadEnable=true");
    let mut client = pair.master.client_with_topic(TOPIC, 1);
    client.sent(TOPIC, 0, "", b"x");
    client.await_end(TOPIC, 0, 1);
    let suggested = |client: &mut Client| {
        let asked = client.ask_pull(&Pull::at(TOPIC, 0, 0));
        client.answer_to(asked).get("suggestWhichBrokerId").expect("a suggestion").to_owned()
    };
    assert_eq!(suggested(&mut client), "0");
    key.set(&mut client, "0"); // no message counts as in memory
    assert_eq!(suggested(&mut client), "1");
}

/// The older part of a static topic's queue is on a broker that does not respond.
fn forward_timeout(key: &Key) {
    let mut pair = Pair::new(&key.dir(), "forwardTimeout=100", "");
    pair.slave.set("brokerRole=SLAVE\nbrokerId=1\nslaveReadEnable=true", "");
    let moved: &[&[(&str, i32, i64, i64)]] = &[&[("broker-a", 3, 0, 5), ("broker-b", 1, 100, -1)]];
    for (node, name) in [(&mut pair.master, "broker-a"), (&mut pair.slave, "broker-b")] {
        node.set("brokerName=pair", &format!("brokerName={name}"));
        node.start();
        assert_eq!(static_topic::create(&mut node.client(), "moved", 1, moved), 0);
    }
    pair.master.signal("STOP");
    let mut client = pair.slave.client();
    let times_out_after = |client: &mut Client, ms: u64| {
        eventually(|| {
            let begun = Instant::now();
            let remark = client.pull(&Pull::at("moved", 0, 0).now()).remark;
            remark.contains(&format!(" in {ms} ms")) && begun.elapsed() >= Duration::from_millis(ms)
        })
    };
    assert!(times_out_after(&mut client, 100));
    key.set(&mut client, "400");
    assert!(times_out_after(&mut client, 400));
}
