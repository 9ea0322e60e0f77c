//! A slave that could not save a new epoch ends up with its master's epochs, in memory and on disk.
use super::{TOPIC, served};
use crate::common::Node;
use crate::common::group::Group;
use std::fs;
use uringmq_kit::wait_for;
use uringmq_proto::codes::request::UPDATE_CONTROLLER_CONFIG;

/// Makes both copies of the epoch file unwritable, as on a full disk, or writable again. A save begins with a temporary
/// file, which it cannot create while a directory has that name.
fn block_epoch_file(broker: &Node, is_blocked: bool) {
    for name in ["epochFileCheckpoint.tmp", "epochFileCheckpoint.bak.tmp"] {
        let path = broker.store().join(name);
        if is_blocked {
            wait_for("the end of a save", || fs::create_dir(&path).is_ok());
        } else {
            fs::remove_dir(path).unwrap();
        }
    }
}

fn group_with_message(name: &str) -> Group {
    let group = Group::synced(name, 3, "");
    group.client_with_topic(TOPIC, 1).sent(TOPIC, 0, "", b"first");
    group.same_logs();
    group
}

fn epoch_file(broker: &Node) -> String {
    fs::read_to_string(broker.store().join("epochFileCheckpoint")).unwrap()
}

#[test]
fn a_slave_repeats_the_failed_save_of_an_epoch_and_can_lead_later() {
    let group = group_with_message("failover-unsaved-epoch");
    block_epoch_file(&group.brokers[2], true);
    group.elect(1);
    group.brokers[2].await_log("epochFileCheckpoint.tmp");
    group.await_take_over();
    group.client_of_master().sent(TOPIC, 0, "", b"second");
    block_epoch_file(&group.brokers[2], false);
    group.await_copy(2, 1);
    assert_eq!(epoch_file(&group.brokers[2]), epoch_file(&group.brokers[1]));

    group.in_sync(&[1, 2, 3]);
    group.elect(2);
    group.await_take_over();
    group.in_sync(&[1, 2, 3]);
    assert_eq!(served(&mut group.client_of_master(), 0), [&b"first"[..], b"second"]);
    group.same_logs();
    group.no_panic();
}

#[test]
fn an_epoch_without_records_does_not_claim_those_of_the_next_master() {
    let mut group = group_with_message("failover-empty-epoch");
    let elect_outsider = |group: &mut Group, index: usize| {
        group.brokers[index].launch();
        wait_for("the broker's heartbeat", || group.is_alive(index as i64 + 1) == Some(true));
        group.controller().ok(UPDATE_CONTROLLER_CONFIG, &[], b"enableElectUncleanMaster=true");
        wait_for("the election", || group.try_master().is_some_and(|(master, _)| master == index));
        group.await_take_over();
        group.controller().ok(UPDATE_CONTROLLER_CONFIG, &[], b"enableElectUncleanMaster=false");
    };
    group.brokers[2].stop();
    group.brokers[1].stop();
    group.in_sync(&[1]);
    group.client_of_master().sent(TOPIC, 0, "", b"second");
    group.brokers[0].stop();
    group.await_dead(1);

    // The third broker hears of the second one's epoch, but stores none of its records.
    elect_outsider(&mut group, 1);
    block_epoch_file(&group.brokers[2], true);
    group.brokers[2].start();
    group.brokers[2].await_log("epochFileCheckpoint.tmp");
    group.brokers[1].kill();
    group.await_dead(2);

    elect_outsider(&mut group, 0);
    block_epoch_file(&group.brokers[2], false);
    group.in_sync(&[1, 3]);
    group.await_copy(2, 0);
    assert_eq!(epoch_file(&group.brokers[2]), epoch_file(&group.brokers[0]));
    assert_eq!(served(&mut group.client_of_master(), 0), [&b"first"[..], b"second"]);
    group.no_panic();
}
