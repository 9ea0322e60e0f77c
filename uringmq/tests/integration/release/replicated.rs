//! Tests a killed slave's store with the additions of format 4: a saved position in the state log, and state changes of
//! every kind that exist only in that log.
//!
//! `write` produces the fixture, and `verify` must also pass on the archives of old releases: see [`super`].
use super::store::{HOUR_S, expect, send_named};
use super::{NOTES, export, fixture_binary, fixtures, note_time, rewind_clock};
use crate::common::files::{edit_json, unpack};
use crate::common::security::{ACL, as_acl_super_user};
use crate::common::state::{LOG_ONLY, assert_success};
use crate::common::workloads::tables::{self, READERS, Stage};
use crate::common::{Node, Pair, WAITING, binary, start_slave};
use serde_json::json;
use uringmq_kit::Pop;

const NAME: &str = "store-replicated";

fn stopped(name: &str) -> Pair {
    let small = "mappedFileSizeConsumeQueue=400\nmappedFileSizeTimerLog=4096\nmessageDelayLevel=1s 1h";
    let mut pair = Pair::new(name, &format!("{ACL}{LOG_ONLY}\n{small}"), WAITING);
    let absolute = pair.slave.store().display().to_string();
    pair.slave.set(&absolute, "store");
    pair
}

fn ordered_pop(attempt: &str) -> Pop<'_> {
    Pop { attempt, count: 1, invisible_ms: HOUR_S * 1000, ..Pop::of("Kept", "orderly") }
}

fn write(pair: &mut Pair) {
    pair.master.start();
    start_slave(pair);
    let mut client = pair.master.client();
    tables::establish(&mut client);
    assert!(READERS.lock(&mut client, "first"));
    pair.slave.restart();
    for (topic, key, later) in [("Timed", "TIMER_DELAY_SEC", "3600"), ("Delayed", "DELAY", "2")] {
        client.create_topic(topic, 1);
        send_named(&mut client, topic, "delivered", (key, "1"));
        send_named(&mut client, topic, "waiting", (key, later));
        expect(&mut client, topic, &["delivered"]);
    }
    assert_eq!(client.pop(&ordered_pop("first")).messages.len(), 1);
    tables::change(&mut client, assert_success);
    pair.slave.kill();
    pair.master.kill();
    note_time(&pair.slave);
}

fn verify(slave: &mut Node) {
    let (clock, shift_s) = rewind_clock(slave);
    let mut client = slave.promote();
    assert_eq!(["second", "first"].map(|holder| READERS.lock(&mut client, holder)), [false, true]);
    assert!(client.pop(&ordered_pop("second")).messages.is_empty());
    tables::assert_at_master(slave, Stage::Changed);
    clock.elapse(shift_s + HOUR_S + 10).expect("set");
    for topic in ["Timed", "Delayed"] {
        expect(&mut slave.client(), topic, &["delivered", "waiting"]);
    }
    assert!(slave.stop().success());
}

/// From format 6 on, the store lists its master, whose port may now belong to another test.
fn readdress_peer(pair: &Pair) {
    let path = pair.slave.table("logExtent.json");
    if path.exists() {
        edit_json(&path, |extent| {
            extent["peers"] = json!([pair.master.addr]);
            extent.as_object_mut().unwrap().remove("crc");
        });
    }
}

#[test]
fn a_released_slave_is_promoted_with_all_state() {
    let _root = as_acl_super_user();
    for archive in fixtures(4, &format!("{NAME}.tar.gz")) {
        let mut pair = stopped("release-replicated");
        unpack(&archive, &pair.slave.dir);
        readdress_peer(&pair);
        verify(&mut pair.slave);
    }
}

#[test]
fn a_newly_written_store_passes_the_same_checks() {
    let _root = as_acl_super_user();
    let mut pair = stopped("release-new-replicated");
    (pair.master.binary, pair.slave.binary) = (fixture_binary(), fixture_binary());
    write(&mut pair);
    export(NAME, &pair.slave.dir, &["store", NOTES]);
    pair.slave.binary = binary().into();
    verify(&mut pair.slave);
}
