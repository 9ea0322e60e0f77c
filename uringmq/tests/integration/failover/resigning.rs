//! A master that cannot serve is replaced. These tests use the default timeouts, and print how long that took.
use super::{TOPIC, served};
use crate::common::disk::{Disk, Frozen};
use crate::common::group::{ALL_ACK, Group};
use crate::common::http::{Http, PROM};
use crate::common::isolated::{OTHER_ADDRESS, is_isolated, run};
use crate::common::test_dir;
use std::time::Instant;
use uringmq_kit::{send_ext, until, wait_for};
use uringmq_proto::codes::request::SEND_MESSAGE_V2;
use uringmq_proto::codes::response;

fn start(name: &str, of_master: &str) -> Group {
    let of_all = format!("{PROM}{ALL_ACK}\nminInSyncReplicas=2\nsyncBrokerMetadataPeriod=5000\nslaveTimeout=3000");
    let mut group = Group::start(name, 1, &format!("{of_all}\n{of_master}"));
    group.set_more(&of_all);
    (0..2).for_each(|_| group.add());
    group.in_sync(&[1, 2, 3]);
    let mut client = group.client_with_topic(TOPIC, 2);
    client.sent(TOPIC, 0, "", b"before");
    group
}

/// Asserts that another broker becomes master, and that sends to the former master's address succeed again.
fn assert_replaced(group: &Group, fault: &str) {
    let (begun, mut client) = (Instant::now(), group.brokers[0].client());
    client.ask(SEND_MESSAGE_V2, 0, &send_ext(TOPIC, "1", "", "0"), b"in flight");
    group.await_other_master(0);
    wait_for("two members", || group.set().len() >= 2);
    until("a send", || {
        group.brokers[0].client().try_send(TOPIC, 1, b"after").filter(|sent| sent.code == response::SUCCESS)
    });
    println!("{fault}: served again after {:?}", begun.elapsed());
    assert_eq!(served(&mut group.client_of_master(), 0), [b"before"]);
}

#[test]
fn a_master_with_a_frozen_disk_resigns_and_forwards() {
    let Some(disk) = Disk::mount(&test_dir("resign-disk-image")) else { return };
    let store = format!("storePathRootDir={}/store\nmappedFileSizeConsumeQueue=6000", disk.0.display());
    let group = start("resign-disk", &store);
    let frozen = Frozen::of(&disk);
    assert_replaced(&group, "frozen disk");
    assert_eq!(Http::of(&group.brokers[0]).get("/readyz").0, 503);
    drop(frozen);
    group.in_sync(&[1, 2, 3]);
    group.no_panic();
}

#[test]
fn a_master_that_is_cut_off_from_its_slaves_resigns() {
    if !is_isolated("failover::resigning::a_master_that_is_cut_off_from_its_slaves_resigns") {
        return;
    }
    let group = start("resign-cut", &format!("bindAddress=0.0.0.0\nbrokerIP2={OTHER_ADDRESS}"));
    run(&["ip", "address", "del", &format!("{OTHER_ADDRESS}/32"), "dev", "lo"]);
    assert_replaced(&group, "cut from its slaves");
    group.in_sync(&[1, 2, 3]);
    group.same_logs();
    group.no_panic();
}
