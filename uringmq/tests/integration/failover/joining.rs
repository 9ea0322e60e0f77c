//! A replica is in the SyncStateSet only when it is able to lead.
use super::{TOPIC, served};
use crate::common::compaction;
use crate::common::group::{self, ALL_ACK, CONTROLLER, Group};
use crate::common::http::{Http, PROM};
use crate::common::isolated::{is_isolated, run};
use serde_json::{Value, json};
use uringmq_kit::{Client, Pull, props, stays, wait_for};
use uringmq_proto::codes::{request, response};

fn alone(name: &str, more: &str) -> (Group, Client) {
    let retention = "cleanResourceInterval=100\ndeleteWhen=;\ndeleteCommitLogFilesInterval=0\ndiskMaxUsedSpaceRatio=95";
    let group = Group::start(name, 1, &format!("{ALL_ACK}\n{retention}\n{more}"));
    let mut client = group.client_with_topic(TOPIC, 1);
    client.sent(TOPIC, 0, "", b"first");
    (group, client)
}

#[test]
fn a_replica_that_is_elected_as_it_joins_has_all_tables() {
    let (mut group, mut client) = alone("failover-tables", "");
    let topic = |n| json!({"topicName": format!("t{n}"), "readQueueNums": 1, "writeQueueNums": 1, "perm": 6});
    client.ok(
        request::UPDATE_AND_CREATE_TOPIC_LIST,
        &[],
        json!({"topicConfigList": Value::from_iter((0..600).map(topic))}).to_string().as_bytes(),
    );
    client.create_group("readers");
    assert_eq!(client.commit("readers", TOPIC, 0, 1).code, response::SUCCESS);
    let count = |client: &mut Client| {
        client.ok(request::GET_ALL_TOPIC_CONFIG, &[], b"").get("totalTopicNum").expect("a count").to_owned()
    };
    let before = count(&mut client);
    group.add();
    group.elect(1);
    let mut client = group.client_of_master();
    assert_eq!((count(&mut client), client.committed("readers", TOPIC, 0)), (before.clone(), Some(1)));
    assert_eq!(served(&mut client, 0), [b"first"]);
    group.in_sync(&[1, 2]);
    assert_eq!(count(&mut group.brokers[0].client()), before);
    group.no_panic();
}

#[test]
fn a_replica_that_is_elected_as_it_joins_has_compacted_messages_and_queue_ends() {
    let (mut group, mut client) = alone("failover-history", "");
    compaction::create(&mut client, "1");
    (0..20).for_each(|n| _ = client.sent("State", 0, &props(&[("KEYS", &n.to_string())]), b"value"));
    compaction::expire(&mut client, &group.brokers[0].store());
    group.add();
    group.elect(1);
    let mut client = group.client_of_master();
    assert_eq!((client.bounds("State", 0), client.bounds(TOPIC, 0)), ((0, 20), (1, 1)));
    assert_eq!(client.pull(&Pull::at("State", 0, 19).now()).messages.len(), 1);
    assert_eq!(client.pull_all("State", 0, 0, 20).len(), 20);
    group.no_panic();
}

#[test]
fn a_replica_with_only_the_last_segment_joins_when_the_others_have_expired() {
    let (mut group, mut client) = alone("failover-last-file", &format!("{PROM}syncFromLastFile=true"));
    (0..2).for_each(|_| _ = client.sent(TOPIC, 0, "", &vec![7; 600_000]));
    group.add();
    for earlier_starts in 0..2 {
        group.await_copy(1, 0);
        // Each start logs this once, when it has compared its log with the master's.
        let decisions = || group.brokers[1].log().matches("stays out of the SyncStateSet").count();
        wait_for("the decision to stay out", || decisions() > earlier_starts);
        assert!(stays(|| group.set().len() == 1));
        let (status, why) = Http::of(&group.brokers[1]).get("/readyz");
        assert!(status == 503 && why.contains("not in the SyncStateSet"), "{why}");
        group.brokers[1].kill_and_start();
    }
    client.sent(TOPIC, 0, "", &vec![7; 600_000]);
    group.await_copy(1, 0);
    client.update_config("commitLogBytesMax=2097152");
    group.in_sync(&[1, 2]);
    wait_for("readiness", || Http::of(&group.brokers[1]).get("/readyz").0 == 200);
    group.no_panic();
}

#[test]
fn a_replica_copies_queue_ends_while_a_dead_member_holds_the_confirm_offset_back() {
    let (mut group, mut client) = alone("failover-held-back", group::NEVER_SHRINKS);
    compaction::create(&mut client, "1");
    compaction::expire(&mut client, &group.brokers[0].store());
    group.add();
    group.in_sync(&[1, 2]);
    group.brokers[1].kill();
    client.update_config("slaveTimeout=100");
    assert!(client.send("Filler", 0, "", b"unconfirmed").is_unconfirmed());
    group.add();
    group.in_sync(&[1, 3]);
    assert_eq!(group.brokers[2].client().bounds(TOPIC, 0), (1, 1));
    group.no_panic();
}

#[test]
fn a_slave_is_ready_without_waiting_for_its_next_query_of_the_controller() {
    let group = super::old_routes::start("joining-ready", 2, "syncBrokerMetadataPeriod=600000");
    wait_for("readiness", || Http::of(&group.brokers[1]).get("/readyz").0 == 200);
}

/// On the old connection, the next heartbeat would wait for TCP's next retransmission.
#[test]
fn a_broker_replaces_its_heartbeat_connection_after_a_network_outage() {
    if !is_isolated("failover::joining::a_broker_replaces_its_heartbeat_connection_after_a_network_outage") {
        return;
    }
    let (group, _) = alone("failover-outage", "brokerHeartbeatInterval=200\ncontrollerHeartBeatTimeoutMills=2000");
    // In this table, the peer's address is followed by the state, and 01 is ESTABLISHED.
    let to_controller = format!(":{:04X} 01 ", group.servers[CONTROLLER].addr.port());
    let is_connected = || std::fs::read_to_string("/proc/net/tcp").unwrap().contains(&to_controller);
    wait_for("a connection to the controller", is_connected);
    run(&["ip", "link", "set", "lo", "down"]);
    wait_for("the end of the heartbeat connection", || !is_connected());
    run(&["ip", "link", "set", "lo", "up"]);
    wait_for("a send", || {
        group.client_of_master().try_send(TOPIC, 0, b"second").is_some_and(|sent| sent.code == response::SUCCESS)
    });
}
