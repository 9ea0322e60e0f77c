//! A slave follows only the master of its own group.
use super::*;
use crate::common::findings::finding;
use crate::common::group::{ALL_ACK, CONTROLLER};
use crate::common::{Pair, WAITING, tiering};
use std::io::{Read, Write};
use std::net::TcpStream;
use uringmq_kit::{stays_until, wait_for};
use uringmq_proto::codes::response;
use uringmq_proto::ha_switch::{self, Handshake};

const ID_FILES: [&str; 2] = ["config/groupId", "groupId"];

fn lose_id(node: &Node) {
    for file in &ID_FILES {
        std::fs::remove_file(node.store().join(file)).unwrap();
    }
}

#[test]
fn a_foreign_master_at_the_masters_address_changes_nothing() {
    let mut group = Group::synced("identity-address", 2, ALL_ACK);
    send(&group, "own");
    let (slave, own_id) = (group.brokers[1].addr, group_id(group.brokers[0].addr));
    assert_eq!(group_id(slave), own_id);
    // The other group has the same names and epoch, and its log begins after the end of this one.
    let mut other = Group::start("identity-address-other", 1, "commitLogBytesMax=2097152\ncleanResourceInterval=100");
    let mut client = other.client_of_master();
    tiering::fill(&mut client, 4 << 20);
    wait_for("the expiry of a segment", || client.log_range().start > 0);
    let other_id = group_id(other.brokers[0].addr);
    assert!(other.brokers[0].stop().success());

    group.servers[CONTROLLER].kill();
    group.brokers[0].kill();
    move_to(&mut other.brokers[0], group.brokers[0].addr.port());
    other.brokers[0].start();
    let said = await_finding(slave, "groupIdentity", &other_id);
    assert!(said.contains(&own_id) && said.contains("To keep this log"), "{said}");
    assert_ne!(group.brokers[1].client().send(TOPIC, 0, "", b"forwarded").code, response::SUCCESS);

    other.brokers[0].kill();
    other.brokers[0].set("enableControllerMode=true", "");
    other.brokers[0].set("brokerName=group", "brokerName=another");
    other.brokers[0].start();
    await_finding(slave, "groupIdentity", "belongs to group another");

    group.start_controller();
    group.await_other_master(0);
    assert_serves(&group, &["own"]);
    assert_eq!(group_id(slave), own_id);
}

#[test]
fn a_slave_without_name_servers_checks_the_master_at_its_ha_address() {
    let mut pair = Pair::new("identity-ha-address", "", WAITING);
    pair.namesrv.kill();
    let ha_port = pair.master.addr.port() + 1;
    pair.slave.set("brokerName=pair", &format!("brokerName=another\nhaMasterAddress=127.0.0.1:{ha_port}"));
    pair.master.start();
    pair.slave.start();
    await_finding(pair.slave.addr, "groupIdentity", "but this slave to group another");
    assert_eq!(pair.slave.client().log_range(), 0..0);
    // At this level, the slave logs the end of every attempt to replicate.
    pair.slave.set("brokerName=another", "brokerName=pair\nlogLevel=debug");
    pair.slave.kill_and_start();
    pair.master.client().sent(TOPIC, 0, "", b"own");

    // The master returns empty, and its log soon passes the slave's.
    pair.master.kill();
    std::fs::remove_dir_all(pair.master.store()).unwrap();
    pair.master.set("slaveTimeout=60000", "slaveTimeout=300");
    pair.master.start();
    await_finding(pair.slave.addr, "groupIdentity", "restart this slave with brokerId=0");
    let kept = pair.slave.client().log_range();
    assert_eq!(
        pair.master.client().send(TOPIC, 0, "", &[b'x'; 200_000]).code,
        response::FLUSH_SLAVE_TIMEOUT,
        "no slave confirms it"
    );
    let attempts = || pair.slave.log().matches("not replicating from master").count();
    let before = attempts();
    let is_unchanged = || pair.slave.client().log_range() == kept;
    assert!(stays_until("the slave's next attempt", || attempts() > before, is_unchanged));
}

#[test]
fn lost_id_files_do_not_split_a_group() {
    let mut pair = Pair::start("identity-lost-id", "", WAITING);
    pair.master.client().sent(TOPIC, 0, "", b"first");
    let id = group_id(pair.master.addr);
    for file in ID_FILES {
        pair.master.kill();
        flip_bit(&pair.master.store().join(file), 14);
        pair.master.start();
        assert_eq!(group_id(pair.master.addr), id, "{file}");
    }
    pair.slave.kill();
    lose_id(&pair.slave);
    pair.slave.start();
    assert_eq!(group_id(pair.slave.addr), id);

    // The group now has two ids, as after a master that died before it had passed its own on.
    pair.master.kill();
    lose_id(&pair.master);
    pair.master.start();
    pair.master.client().sent(TOPIC, 0, "", b"second");
    assert_ne!(group_id(pair.master.addr), id);
    let [of_master, of_slave] = [&pair.master, &pair.slave].map(|node| std::fs::read(node.store().join(ID_FILES[0])));
    assert_eq!(of_master.unwrap(), of_slave.unwrap());
}

#[test]
fn a_stranger_cannot_acknowledge_for_a_member() {
    let group = Group::synced("identity-stranger", 2, &format!("{ALL_ACK}\nhaHousekeepingInterval=600000"));
    let master = &group.brokers[0];
    let report_as = |broker_id| {
        let mut link = TcpStream::connect(("127.0.0.1", master.addr.port() + 1)).unwrap();
        link.write_all(&Handshake { from_last_file: false, learner: true, broker_id }.encode()).unwrap();
        link.read_exact(&mut [0; ha_switch::REPLY_HEAD_BYTES]).unwrap();
        link.write_all(&ha_switch::report(0)).unwrap();
        link
    };
    let _refused = report_as(2);
    master.await_log("broker id 2 belongs to the slave at");
    assert_eq!(finding(master.addr, "slaveIdentity"), "");
    let _named = report_as(9);
    await_finding(master.addr, "slaveIdentity", "do not check which group");
}

#[test]
fn a_restore_from_the_tier_keeps_the_id() {
    let (mut server, mut client) = tiering::start("identity-restore", "");
    tiering::await_snapshot(&mut client);
    let before = std::fs::read(server.store().join(ID_FILES[0])).unwrap();
    tiering::lose_and_restore(&mut server);
    for file in &ID_FILES {
        assert_eq!(std::fs::read(server.store().join(file)).unwrap(), before);
    }
}
