//! A slave deletes what its master has deleted, and nothing else.
use super::{POLLING, TOPIC, pulled};
use crate::common::Pair;
use uringmq_kit::{Client, until, wait_for};
use uringmq_proto::codes::request::{
    DELETE_SUBSCRIPTION_GROUP_LIST, DELETE_TOPIC_IN_BROKER_LIST, GET_ALL_SUBSCRIPTIONGROUP_CONFIG, GET_ALL_TOPIC_CONFIG,
};
use uringmq_proto::codes::response;

fn lists(client: &mut Client, name: &str) -> [bool; 2] {
    [GET_ALL_TOPIC_CONFIG, GET_ALL_SUBSCRIPTIONGROUP_CONFIG]
        .map(|code| client.text(code, &[]).contains(&format!("\"{name}\"")))
}

/// Creates a topic and a consumer group with the same name.
fn create(client: &mut Client, name: &str) {
    client.create_topic(name, 2);
    client.create_group(name);
}

/// Both brokers have [`TOPIC`], with a consumed message in each queue.
fn in_sync(name: &str, mode: &str) -> Pair {
    let mut pair = Pair::start_master(name, &format!("slaveTablesPeriodMs=100\n{mode}"), "");
    let mut client = pair.master.client();
    for name in ["gone", TOPIC] {
        create(&mut client, name);
    }
    for queue in 0..2 {
        client.sent(TOPIC, queue, "", b"old");
        assert_eq!(client.commit(TOPIC, TOPIC, queue, 1).code, response::SUCCESS);
    }
    pair.slave.start();
    pulled(&pair.slave, 1, 0, 1);
    let mut slave = pair.slave.client();
    until("the offsets", || slave.committed(TOPIC, TOPIC, 1).filter(|offset| *offset == 1));
    pair
}

fn keeps_what_its_master_lost(name: &str, mode: &str) {
    let mut pair = in_sync(name, mode);
    assert!(pair.master.stop().success());
    std::fs::remove_dir_all(pair.master.store().join("config")).unwrap();
    pair.master.start();
    for name in ["first", "second", "after-restart"] {
        if name == "after-restart" {
            pair.slave.restart();
        }
        create(&mut pair.master.client(), name);
        let mut slave = pair.slave.client();
        wait_for("the master's tables", || lists(&mut slave, name) == [true; 2]);
        assert_eq!((lists(&mut slave, TOPIC), slave.committed(TOPIC, TOPIC, 1)), ([true; 2], Some(1)), "{name}");
        assert_eq!(pulled(&pair.slave, 1, 0, 1)[0].body, b"old");
    }
}

#[test]
fn a_master_without_its_tables_deletes_nothing_at_its_slave() {
    keeps_what_its_master_lost("replication-no-tables", "");
}

#[test]
fn a_polling_slave_keeps_what_its_master_lost() {
    keeps_what_its_master_lost("replication-no-tables-polling", POLLING);
}

fn applies_missed_deletions(name: &str, mode: &str) {
    let mut pair = in_sync(name, mode);
    assert!(pair.slave.stop().success());
    let mut client = pair.master.client();
    client.delete_topic("gone");
    client.delete_group("gone");
    client.delete_topic(TOPIC);
    client.create_topic(TOPIC, 2);
    (0..2).for_each(|_| _ = client.sent(TOPIC, 0, "", b"new"));
    pair.slave.start();
    let mut slave = pair.slave.client();
    let queues = |client: &mut Client| [0, 1].map(|queue| client.bounds(TOPIC, queue));
    wait_for("the deletions", || lists(&mut slave, "gone") == [false; 2]);
    wait_for("the new generation", || queues(&mut slave) == [(0, 2), (0, 0)]);
    assert_eq!(slave.committed(TOPIC, TOPIC, 1).unwrap_or(0), 0);

    pair.slave.await_log("emptied queues");
    pair.master.kill();
    pair.slave.kill();
    std::fs::remove_dir_all(pair.slave.store().join("consumequeue")).unwrap();
    pair.slave.start();
    assert_eq!(queues(&mut pair.slave.client()), [(0, 2), (0, 0)]);
}

#[test]
fn a_slave_applies_the_deletions_and_recreations_that_it_missed() {
    applies_missed_deletions("replication-tombstones", "");
}

#[test]
fn a_slave_repeats_a_failed_save_of_a_deletion() {
    let pair = in_sync("replication-unsaved-deletion", "");
    let obstacle = pair.slave.table("deletedTopics.json.tmp");
    wait_for("the end of a save", || std::fs::create_dir(&obstacle).is_ok());
    pair.master.client().delete_topic(TOPIC);
    pair.slave.await_log("deletedTopics.json.tmp");
    std::fs::remove_dir(obstacle).unwrap();
    pair.slave.await_saved("deletedTopics.json", TOPIC);
}

#[test]
fn a_slave_applies_the_deletions_of_lists() {
    let pair = in_sync("replication-lists", "");
    let mut master = pair.master.client();
    let mut slave = pair.slave.client();
    for (cleans, left) in [(false, Some(1)), (true, None)] {
        let groups = format!(r#"{{"groupNameList":["gone","{TOPIC}"],"cleanOffset":{cleans}}}"#);
        master.ok(DELETE_SUBSCRIPTION_GROUP_LIST, &[], groups.as_bytes());
        assert_eq!(master.stored_offset(TOPIC, TOPIC, 1), left);
    }
    master.ok(DELETE_TOPIC_IN_BROKER_LIST, &[], format!(r#"{{"topicList":["gone","{TOPIC}"]}}"#).as_bytes());
    wait_for("the deletions", || ["gone", TOPIC].map(|name| lists(&mut slave, name)) == [[false; 2]; 2]);
}

#[test]
fn a_polling_slave_applies_missed_deletions() {
    applies_missed_deletions("replication-tombstones-polling", POLLING);
}
