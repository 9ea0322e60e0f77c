//! Tests a killed broker and its controller with the additions of format 6: the group's id and settings, the replica's
//! registration, and the checksums of records, queues and tables.
//!
//! `write` produces the fixture, and `verify` must also pass on the archives of old releases: see [`super`].
use super::{NOTES, export, fixture_binary, fixtures, read_notes, rewind_clock, write_notes};
use crate::common::binary;
use crate::common::files::unpack;
use crate::common::findings::await_finding;
use crate::common::group::{ALL_ACK, CONTROLLER, Group};
use serde_json::{Value, json};
use uringmq_kit::{Pull, props};
use uringmq_proto::codes::request::{GET_BROKER_CONFIG, GET_GROUP_IDENTITY};

const NAME: &str = "store-member";

/// A stopped controller with an empty store, and a stopped broker whose store has a relative path.
fn stopped(name: &str) -> Group {
    let small = "mappedFileSizeConsumeQueue=400\nmappedFileSizeTimerLog=4096\nfileReservedTime=48";
    let mut group = Group::start(name, 0, &format!("{ALL_ACK}\n{small}"));
    group.servers[CONTROLLER].kill();
    std::fs::remove_dir_all(group.servers[CONTROLLER].store()).unwrap();
    let broker = group.add_stopped();
    broker.set(&broker.store().display().to_string(), "store");
    group
}

fn group_id(group: &Group) -> Value {
    group.brokers[0].client().json(GET_GROUP_IDENTITY, &[])["id"].as_str().expect("an id").into()
}

fn write(group: &mut Group) {
    group.start_controller();
    group.brokers[0].start();
    let mut client = group.client_with_topic("Sealed", 1);
    for amount in ["100", "200", "300"] {
        client.sent("Sealed", 0, &props(&[("amount", amount)]), amount.as_bytes());
    }
    group.brokers[0].restart();
    group.client_of_master().update_config("fileReservedTime=500");
    write_notes(&group.brokers[0], json!({"groupId": group_id(group)}));
    group.servers[CONTROLLER].kill();
    group.brokers[0].kill();
}

/// Changes `amount=100` to 900 in the first message. Only the seal, the checksum of the whole record, covers a
/// property.
fn damage_a_property(group: &Group) {
    let path = group.brokers[0].store().join(format!("commitlog/{:020}", 0));
    let mut log = std::fs::read(&path).unwrap();
    let at = log.windows(10).position(|bytes| bytes == b"amount\x01100").expect("the property");
    log[at + 7] = b'9';
    std::fs::write(&path, log).unwrap();
}

fn verify(group: &mut Group) {
    let _clock = rewind_clock(&mut group.brokers[0]);
    damage_a_property(group);
    group.start_controller();
    group.brokers[0].start();
    let mut client = group.client_of_master();
    assert_eq!((group.id_of(0), &group_id(group)), (1, &read_notes(&group.brokers[0])["groupId"]));
    let settings = client.text(GET_BROKER_CONFIG, &[]);
    assert!(settings.lines().any(|line| line == "fileReservedTime=500"), "{settings}");
    let pulled = client.pull(&Pull::at("Sealed", 0, 0).now());
    assert_eq!(Vec::from_iter(pulled.messages.iter().filter_map(|it| it.prop("amount"))), ["200", "300"]);
    await_finding(group.brokers[0].addr, "damagedRecords", "Fault");
}

#[test]
fn a_released_member_keeps_its_identity_settings_and_checksums() {
    for archive in fixtures(6, &format!("{NAME}.tar.gz")) {
        let mut group = stopped("release-member");
        unpack(&archive, &group.brokers[0].dir.join(".."));
        verify(&mut group);
    }
}

#[test]
fn a_newly_written_store_passes_the_same_checks() {
    let mut group = stopped("release-new-member");
    (group.servers[CONTROLLER].binary, group.brokers[0].binary) = (fixture_binary(), fixture_binary());
    write(&mut group);
    let entries = ["controller/store", "broker-0/store", &format!("broker-0/{NOTES}")];
    export(NAME, &group.brokers[0].dir.join(".."), &entries);
    (group.servers[CONTROLLER].binary, group.brokers[0].binary) = (binary().into(), binary().into());
    verify(&mut group);
}
