//! A member that has lost the end of its log does not make the others lose theirs.
use super::group::Group;
use super::{ALL_ACK, TOPIC, served};
use crate::common::state::count_in_log;
use crate::common::{stays, until};

/// Kills the controller and all brokers, and erases an acknowledged message from the second broker's log. Then restarts
/// only the controller and that broker.
fn short_member_starts_first(name: &str) -> Group {
    let mut group = Group::start(name, 3, ALL_ACK);
    group.in_sync(&[1, 2, 3]);
    let mut client = group.client_of_master();
    client.create_topic(TOPIC, 1);
    client.sent(TOPIC, 0, "", b"kept");
    let kept = group.written(0);
    client.sent(TOPIC, 0, "", b"lost");
    let confirmed = format!("\"confirmed\":{},", group.written(0));
    for broker in &group.brokers {
        for (file, part) in [("topics.json", TOPIC), ("replicaState.json", &confirmed)] {
            let path = broker.store().join("config").join(file);
            until(file, || std::fs::read_to_string(&path).ok().filter(|text| text.contains(part)));
        }
    }
    group.servers[0].kill();
    group.brokers.iter_mut().for_each(|broker| broker.kill());
    group.erase_log_tail(1, kept);
    group.servers[0].start();
    group.brokers[1].launch();
    group
}

#[test]
fn a_member_is_not_elected_after_an_unclean_stop_until_logs_can_be_compared() {
    let mut group = short_member_starts_first("failover-unverified");
    until("a refused election", || group.servers[0].log().contains("may have lost messages").then_some(()));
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
        until("the refusal", || group.brokers[index].log().contains("lacks confirmed messages").then_some(()));
        assert_eq!([index, 1].map(|of| count_in_log(&group.brokers[of], "lost")), [1, 0]);
    }
    // The broker may restart before it responds.
    let mut operator = group.brokers[2].client();
    operator.ask(25, 0, &[], b"slaveTruncateBytesMax=1000000");
    group.in_sync(&[2, 3]);
    assert_eq!(group.written(2), group.written(1));

    // The new master's state snapshot is confirmed data too, so truncating it also needs permission.
    group.brokers[1].client().ok(25, &[], b"slaveTruncateBytesMax=1000000");
    group.controller().ok(1009, &[], b"enableElectUncleanMaster=true");
    group.elect(0);
    group.in_sync(&[1, 2, 3]);
    assert_eq!(served(&mut group.client_of_master(), 0), [b"kept", b"lost"]);
    group.same_logs();
    group.no_panic();
}
