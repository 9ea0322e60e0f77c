//! A group never keeps two masters. A wrong configuration file or a copied store makes a second replica think that it
//! is the master; that one must refuse to start, or both must report it.
use crate::common::findings::await_finding;
use crate::common::group::{ALL_ACK, CONTROLLER, Group};
use crate::common::{Node, Pair, copy_dir};
use uringmq_kit::eventually;
use uringmq_proto::codes::response;

fn assert_refuses(broker: &mut Node, why: &str) {
    broker.launch();
    let is_refusal = |line: &str| line.starts_with("uringmq broker:") && line.contains(why);
    assert!(eventually(|| broker.log().lines().any(is_refusal)), "{}", broker.log());
    broker.kill();
}

#[test]
fn a_master_that_returns_after_a_promotion_is_reported_and_does_not_start_again() {
    let mut pair = Pair::start("returning-master", "", "");
    pair.master.client().sent("T", 0, "", b"x");
    for broker in [&pair.master, &pair.slave] {
        await_finding(broker.addr, "commitLog", "known peers: 1");
    }
    assert!(pair.slave.stop().success());
    pair.master.signal("STOP");
    pair.slave.promote();
    pair.master.signal("CONT");
    for broker in [&pair.master, &pair.slave] {
        await_finding(broker.addr, "twoMasters", "is a master too");
    }
    pair.master.kill();
    assert_refuses(&mut pair.master, "is a master too");
}

#[test]
fn a_replica_without_controller_mode_does_not_start_or_keeps_what_it_wrote() {
    let mut group = Group::synced("without-controller", 2, ALL_ACK);
    group.client_of_master().sent("T", 0, "", b"common");
    await_finding(group.brokers[1].addr, "commitLog", "known peers: 1");
    assert!(group.brokers[1].stop().success());
    group.in_sync(&[1]);
    group.brokers[1].set("enableControllerMode=true", "enableControllerMode=false");
    assert_refuses(&mut group.brokers[1], "set enableControllerMode=true");

    group.client_of_master().sent("T", 0, "", &[b'x'; 100_000]);
    assert!(group.brokers[0].stop().success());
    group.brokers[1].start();
    group.brokers[1].client().sent("T", 0, "", b"its own");
    assert!(group.brokers[1].stop().success());
    group.brokers[1].set("enableControllerMode=false", "enableControllerMode=true");
    group.brokers.iter_mut().for_each(Node::start);
    await_finding(group.brokers[1].addr, "divergedLog", "are kept");
    assert_eq!(group.set(), [1].into());
}

#[test]
fn a_copy_of_a_masters_store_does_not_start_beside_it() {
    let mut pair = Pair::start_master("copied-master", "totalReplicas=2", "");
    pair.master.client().sent("T", 0, "", b"x");
    assert!(pair.master.stop().success());
    copy_dir(&pair.master.store(), &pair.slave.store());
    pair.master.start();
    pair.namesrv.client().await_route("T");
    pair.slave.set("brokerRole=SLAVE\nbrokerId=1", "");
    assert_refuses(&mut pair.slave, "is a master too");
}

#[test]
fn a_replica_that_other_controllers_elected_does_not_depose_the_master() {
    // Otherwise the replica would keep what it has confirmed as a master, and stay outside the group.
    let mut group = Group::start("own-controllers", 2, "allAckInSyncStateSet=false");
    let other = Group::start("other-controllers", 0, "");
    group.in_sync(&[1, 2]);
    assert!(group.brokers[1].stop().success());
    group.in_sync(&[1]);
    group.client_of_master().send_many("T", 0, "", 5);
    let before = group.master();
    let [right, wrong] = [&group, &other].map(|of| format!("controllerAddr={}", of.servers[CONTROLLER].addr));
    group.brokers[1].set(&right, &wrong);
    group.brokers[1].launch();
    group.brokers[1].await_log("check controllerAddr");
    assert!(eventually(|| other.designate(2).code == response::SUCCESS));
    await_finding(group.brokers[1].addr, "replicaIdentity", "know this store");
    group.brokers[1].restart_with(&wrong, &right);
    group.in_sync(&[1, 2]);
    assert_eq!((group.master(), group.client_of_master().bounds("T", 0)), (before, (0, 5)));
}
