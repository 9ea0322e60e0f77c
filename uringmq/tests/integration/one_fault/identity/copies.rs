//! A broker id belongs to one store.
use super::*;
use crate::common::controllers;
use crate::common::group::{ALL_ACK, CONTROLLER};
use uringmq_kit::{free_port, stays, wait_for};

#[test]
fn a_copy_joins_as_a_new_replica_and_a_moved_store_keeps_its_id() {
    let mut group = Group::synced("identity-clone", 2, "");
    send(&group, "before");
    assert!(group.brokers[1].stop().success());
    let original = group.brokers[1].store();
    copy_dir(&original, &group.add_stopped().store());
    move_to(&mut group.brokers[1], free_port());
    group.brokers[1].start();
    group.brokers[2].start();
    group.in_sync(&[1, 2, 3]);
    assert_eq!([group.id_of(1), group.id_of(2)], [2, 3]);

    group.brokers[0].kill();
    group.await_other_master(0);
    group.in_sync(&[2, 3]);
    for (index, body) in [(1, "through one"), (2, "through the other")] {
        group.brokers[index].client().sent(TOPIC, 0, "", body.as_bytes());
    }
    assert_serves(&group, &["before", "through one", "through the other"]);
}

#[test]
fn a_paused_broker_whose_id_was_taken_joins_as_a_new_replica() {
    let mut group = Group::synced("identity-displaced", 2, "");
    assert!(group.brokers[1].stop().success());
    let original = group.brokers[1].store();
    copy_dir(&original, &group.add_stopped().store());
    group.brokers[1].start();
    group.brokers[1].signal("STOP");
    group.brokers[2].start();
    assert_eq!(group.id_of(2), 2);
    group.brokers[1].signal("CONT");
    group.in_sync(&[1, 2, 3]);
    assert_eq!([group.id_of(1), group.id_of(2)], [3, 2]);
}

#[test]
fn an_old_copy_that_starts_first_does_not_lead() {
    let mut group = Group::synced("identity-old-copy", 3, ALL_ACK);
    send(&group, "in the copy");
    assert!(group.brokers[2].stop().success());
    let (store, copy) = (group.brokers[2].store(), group.brokers[2].store().with_extension("copy"));
    copy_dir(&store, &copy);
    group.in_sync(&[1, 2]);
    group.brokers[2].start();
    group.in_sync(&[1, 2, 3]);
    send(&group, "after the copy");
    // Broker 3 stops last, as the master and only member.
    assert!(group.brokers[1].stop().success() && group.brokers[0].stop().success());
    group.in_sync(&[3]);
    group.client_of_master();
    assert!(group.brokers[2].stop().success());
    wait_for("a group without a master", || group.try_master().is_none());

    copy_dir(&copy, &store);
    group.brokers[2].launch();
    group.brokers[2].await_log("this store is an old copy");
    assert!(stays(|| group.try_master().is_none()));
    group.brokers[..2].iter_mut().for_each(Node::launch);
    group.in_sync(&[1, 2, 3]);
    group.elect(2);
    assert_serves(&group, &["in the copy", "after the copy"]);
}

#[test]
fn the_only_replica_leads_again_after_the_loss_of_an_identity_file() {
    let mut group = Group::start("identity-files", 1, "");
    send(&group, "kept");
    let faults: [fn(&Path); 3] = [
        |store| std::fs::remove_file(store.join("brokerIdentity")).unwrap(),
        |store| flip_bit(&store.join("brokerIdentity"), 0),
        |store| flip_bit(&store.join("config/registration"), 20),
    ];
    for fault in faults {
        assert!(group.brokers[0].stop().success());
        fault(&group.brokers[0].store());
        group.brokers[0].start();
        assert_eq!((group.id_of(0), group.set()), (1, [1].into()));
        assert_serves(&group, &["kept"]);
    }
}

#[test]
fn the_store_of_another_group_of_the_same_name_is_refused_until_the_group_is_removed() {
    let [mut group, mut other] = ["identity-store", "identity-store-other"].map(|name| Group::start(name, 1, ""));
    send(&other, "of the other");
    let ids = [&group, &other].map(|one| group_id(one.brokers[0].addr));
    assert!(group.brokers[0].stop().success() && other.brokers[0].stop().success());
    wait_for("a group without a master", || group.try_master().is_none());
    copy_dir(&other.brokers[0].store(), &group.brokers[0].store());
    group.brokers[0].launch();
    group.brokers[0].await_log(&format!("{}), but the controllers have", ids[1]));
    assert!(group.brokers[0].log().contains(&ids[0]) && group.try_master().is_none());
    controllers::admin(&format!("cleanBrokerMetadata -a {} -bn group", group.servers[CONTROLLER].addr)).unwrap();
    assert_serves(&group, &["of the other"]);
}

#[test]
fn two_empty_replicas_let_a_stale_one_lead_only_by_an_unclean_election() {
    let mut group = Group::synced("identity-two-empty", 3, ALL_ACK);
    send(&group, "on all");
    assert!(group.brokers[2].stop().success());
    group.in_sync(&[1, 2]);
    send(&group, "on two");
    for broker in group.brokers[..2].iter_mut().rev() {
        assert!(broker.stop().success());
        let file = broker.store().join("brokerIdentity");
        let identity = std::fs::read(&file).unwrap();
        std::fs::remove_dir_all(broker.store()).unwrap();
        std::fs::create_dir(broker.store()).unwrap();
        std::fs::write(file, identity).unwrap();
    }
    wait_for("a group without a master", || group.try_master().is_none());
    group.brokers[2].launch();
    group.brokers[2].await_log("no replica of group could be elected");
    for broker in &mut group.brokers[..2] {
        broker.launch();
        broker.await_log("If two stores are empty");
    }
    assert!(stays(|| group.try_master().is_none()));

    group.servers[CONTROLLER].kill();
    group.servers[CONTROLLER].set("controllerDLegerGroup", "enableElectUncleanMaster=true\ncontrollerDLegerGroup");
    group.start_controller();
    assert_serves(&group, &["on all"]);
}
