//! What a master has dropped stays dropped on its slave, and the next master goes on applying the limits.
use super::TOPIC;
use crate::common::Pair;
use crate::common::group::Group;
use crate::limits::topics::{by_key, purge, put, readable};
use uringmq_kit::eventually;
use uringmq_proto::codes::{request, response};

#[test]
fn a_purge_and_a_limit_hold_after_a_failover() {
    let group = Group::synced("failover-purge", 2, "cleanResourceInterval=100");
    let mut master = group.client_with_topic(TOPIC, 1);
    put(&mut master, TOPIC, 0, "purged");
    assert_eq!(purge(&mut master, TOPIC, &[]).0, 1);
    let stored = put(&mut master, TOPIC, 0, "one");
    master.create_topic_with(TOPIC, "1", &format!("+max.bytes={}", stored.record_bytes));

    let mut slave = group.brokers[1].client();
    assert!(eventually(|| by_key(&mut slave, TOPIC) == ["one"]));
    assert_eq!(slave.call(request::PURGE_TOPIC, &[("topic", TOPIC)], b"").code, response::SLAVE_NOT_AVAILABLE);

    group.elect(1);
    group.await_take_over();
    let mut master = group.client_of_master();
    assert_eq!(readable(&mut master, TOPIC, 0), ["one"]);
    put(&mut master, TOPIC, 0, "two");
    assert!(eventually(|| readable(&mut master, TOPIC, 0) == ["two"]));
    group.in_sync(&[1, 2]);
    assert!(eventually(|| by_key(&mut group.brokers[0].client(), TOPIC) == ["two"]));
    group.no_panic();
}

/// Without the state log, a message is the last record, by which the slave compares its log.
#[test]
fn a_slave_whose_last_record_was_dropped_still_agrees_with_its_master() {
    let mut pair = Pair::start("pair-purge", "replicateState=false", "");
    let mut master = pair.master.client_with_topic(TOPIC, 1);
    put(&mut master, TOPIC, 0, "purged");
    assert!(eventually(|| by_key(&mut pair.slave.client(), TOPIC) == ["purged"]));
    assert!(pair.slave.stop().success());
    assert_eq!(purge(&mut master, TOPIC, &[]).0, 1);
    put(&mut master, TOPIC, 0, "later");
    pair.slave.start();
    assert!(eventually(|| by_key(&mut pair.slave.client(), TOPIC) == ["later"]), "{}", pair.slave.log());
    assert!(!pair.slave.log().contains("diverged") && !pair.slave.store().join("cut").exists());
}
