//! A member that has lost the end of its log does not make the others lose theirs.
use super::{TOPIC, served};
use crate::common::group::{ALL_ACK, CONTROLLER, Group};
use crate::common::state::{count_in_log, log_offset};
use serde_json::Value;
use uringmq_kit::{stays, until};
use uringmq_proto::codes::request;

/// Kills the controller and all brokers, and erases an acknowledged message from the second broker's log. Then restarts
/// only the controller and that broker.
fn short_member_starts_first(name: &str) -> Group {
    let mut group = Group::synced(name, 3, ALL_ACK);
    let mut client = group.client_with_topic(TOPIC, 1);
    client.sent(TOPIC, 0, "", b"kept");
    let lost = log_offset(&client.sent(TOPIC, 0, "", b"lost"));
    for broker in &group.brokers {
        broker.await_saved("topics.json", TOPIC);
        until("the saved confirm offset", || {
            let state: Value = serde_json::from_slice(&std::fs::read(broker.table("replicaState.json")).ok()?).ok()?;
            state["confirmed"].as_u64().filter(|confirmed| *confirmed > lost)
        });
    }
    group.servers[CONTROLLER].kill();
    group.brokers.iter_mut().for_each(|broker| broker.kill());
    group.erase_log_tail(1, lost);
    group.start_controller();
    group.brokers[1].launch();
    group
}

#[test]
fn a_member_is_not_elected_after_an_unclean_stop_until_logs_can_be_compared() {
    let mut group = short_member_starts_first("failover-unverified");
    group.servers[CONTROLLER].await_log("may have lost messages");
    assert!(stays(|| group.try_master().is_none_or(|(master, _)| master != 1)));
    group.brokers[2].launch();
    group.in_sync(&[2, 3]);
    assert_eq!(group.master().0, 2);
    group.brokers[0].start();
    group.in_sync(&[1, 2, 3]);
    assert_eq!(served(&mut group.client_of_master(), 0), [b"kept", b"lost"]);
    group.same_logs();
    group.no_panic();
}

/// The test forces the election of the member with the shorter log, which Apache's controller would elect
/// automatically.
#[test]
fn confirmed_messages_are_truncated_only_when_an_operator_allows_it() {
    let mut group = short_member_starts_first("failover-confirmed");
    group.elect(1);
    group.client_of_master();
    for index in [0, 2] {
        group.brokers[index].start();
        group.brokers[index].await_log("lacks confirmed messages");
        group.brokers[index].await_log("The master may have newer messages");
        assert_eq!([index, 1].map(|of| count_in_log(&group.brokers[of], "lost")), [1, 0]);
    }
    // The broker may restart before it responds.
    let mut operator = group.brokers[2].client();
    operator.ask(request::UPDATE_BROKER_CONFIG, 0, &[], b"slaveTruncateBytesMax=1000000");
    group.in_sync(&[2, 3]);
    group.await_copy(2, 1);
    assert_eq!(count_in_log(&group.brokers[2], "lost"), 0);

    // The new master's state snapshot is confirmed data too, so truncating it also needs permission.
    group.brokers[1].client().update_config("slaveTruncateBytesMax=1000000");
    group.controller().ok(request::UPDATE_CONTROLLER_CONFIG, &[], b"enableElectUncleanMaster=true");
    group.elect(0);
    group.in_sync(&[1, 2, 3]);
    assert_eq!(served(&mut group.client_of_master(), 0), [b"kept", b"lost"]);
    group.same_logs();
    group.no_panic();
}

#[test]
fn a_master_that_restarts_with_its_controller_is_replaced_without_a_timeout() {
    let mut group = Group::start_with("failover-same-host", 2, "", "scanInactiveMasterInterval=3600000");
    group.in_sync(&[1, 2]);
    let (_, epoch) = group.master();
    group.servers[CONTROLLER].kill();
    group.brokers[0].kill();
    group.start_controller();
    group.brokers[0].start();
    assert!(group.master().1 > epoch);
    group.in_sync(&[1, 2]);
}
