//! The audit trail of a group: it has the records of all its servers, and outlives its master.
use crate::common::audit::{await_record, trail};
use crate::common::group::{ALL_ACK, Group, NAME};
use serde_json::Value;
use std::collections::HashSet;
use uringmq_kit::{Client, until};
use uringmq_proto::codes::request;

/// A relay that an election interrupts is repeated, so a record can be stored twice.
fn distinct_records(client: &mut Client) -> Vec<Value> {
    let mut ids = HashSet::new();
    Vec::from_iter(trail(client).into_iter().filter(|record| ids.insert(record["id"].to_string())))
}

#[test]
fn the_trail_has_the_changes_of_all_servers_after_the_masters_host_is_lost() {
    let mut group = Group::synced("audit-failover", 3, ALL_ACK);
    let mut master = group.client_with_topic("T", 1);
    group.brokers[1].client().ok(request::UPDATE_BROKER_CONFIG, &[], b"brokerPermission=4");
    let of_slave = await_record(&mut master, ["UPDATE_BROKER_CONFIG", "setting brokerPermission", "done"]);
    assert!(of_slave["server"].as_str().unwrap().ends_with(&group.brokers[1].addr.to_string()), "{of_slave}");
    group.brokers[1].client().ok(request::UPDATE_BROKER_CONFIG, &[], b"brokerPermission=6");

    group.elect(2);
    let mut master = group.client_of_master();
    let election = await_record(&mut master, ["CONTROLLER_ELECT_MASTER", &format!("broker group {NAME}"), "done"]);
    let masters = [0, 2].map(|index| group.brokers[index].addr.to_string());
    assert_eq!([&election["before"]["master"], &election["after"]["master"]], [&*masters[0], &*masters[1]]);
    group.in_sync(&[1, 2, 3]);

    // A slave responds before it has relayed its record, so that of the second setting may follow the election's.
    let acknowledged = until("all four records", || Some(distinct_records(&mut master)).filter(|all| all.len() >= 4));
    master.delete_topic("T");
    group.brokers[2].kill();
    group.await_other_master(2);
    let mut kept = distinct_records(&mut group.client_of_master());
    assert_eq!(kept.pop().unwrap()["action"], "DELETE_TOPIC_IN_BROKER");
    assert_eq!((kept.len(), kept), (4, acknowledged));
}
