//! A start loads the table from the lists in the commit log, and scans what they do not cover. [`super`] defines the
//! terms.
use super::*;
use crate::common::files::{open, ring_dir};
use crate::common::group::{ALL_ACK, Group};
use crate::common::layout::RECORD_BODY_AT;
use crate::common::state::{LogRecord, log_records};
use crate::common::{Process, clock};
use std::ops::Range;
use std::os::unix::fs::FileExt;
use uringmq_kit::wait_for;
use uringmq_proto::codes::response;
use uringmq_proto::names::STATE_LOG_TOPIC;

/// The name of a message whose body is `on` or `off`. After on, off, a second `on` is no resend: dropping it would
/// leave the lamp off.
pub(super) const LAMP: &Pairs<'_> = &[(DEDUP_KEY, "lamp")];
const BUSY: &str = "Busy";
/// Enough checked messages for those before them to be listed.
const MANY: usize = 6000;

/// Sends a message for each key, in batches. Returns how many were stored.
pub(crate) fn send_keys(client: &mut Client, topic: &str, keys: Range<usize>) -> usize {
    let before = client.bounds(topic, 0).1;
    for batch in Vec::from_iter(keys.map(|key| props(&[(DEDUP_KEY, &key.to_string())]))).chunks(500) {
        let items = Vec::from_iter(batch.iter().map(|properties| (&b"x"[..], properties.as_str())));
        wait_for("a batch", || client.send_batch(topic, 0, &items).code == response::SUCCESS);
    }
    (client.bounds(topic, 0).1 - before) as usize
}

/// Sends so many messages to another topic that the broker lists all earlier ones. Each `round` uses other keys.
pub(super) fn cause_lists(client: &mut Client, round: usize) {
    client.create_topic_with(BUSY, "1", WINDOW);
    assert_eq!(send_keys(client, BUSY, round * MANY..(round + 1) * MANY), MANY);
}

/// Unlike the state log's text, a list begins with a small binary offset.
pub(super) fn is_list(record: &LogRecord) -> bool {
    record.topic == STATE_LOG_TOPIC && record.body[0] == 0
}

/// Overwrites bytes in the first segment.
pub(super) fn write_log(broker: &Process, at: u64, bytes: &[u8]) {
    open(&broker.store().join(format!("commitlog/{:020}", 0))).write_all_at(bytes, at).unwrap();
}

pub(super) fn damage(broker: &Process, record: &LogRecord) {
    write_log(broker, record.start + RECORD_BODY_AT, b"?");
}

/// How much of the log the last start has scanned to fill the table.
fn scanned_bytes(broker: &Process) -> u64 {
    broker.logged_number("scanned_bytes")
}

#[test]
fn listed_and_unlisted_messages_are_known_after_two_kills() {
    let (_ring, memory) = ring_dir();
    let layouts = [shards(1) + "replicateState=false", shards(2) + &memory, shards(16)];
    for (number, settings) in layouts.iter().enumerate() {
        let (mut server, mut client) = start(&format!("kills-{number}"), settings);
        let listed = stored(&mut client, &[(UNIQ_KEY, "A")], "x");
        stored(&mut client, LAMP, "on");
        cause_lists(&mut client, 0);
        let unlisted = stored(&mut client, LAMP, "off");
        cause_lists(&mut server.kill_and_start(), 1);
        let mut client = server.kill_and_start();
        resent(&mut client, &[(UNIQ_KEY, "A")], "x", &listed);
        resent(&mut client, LAMP, "off", &unlisted);
        stored(&mut client, LAMP, "on");
        assert_eq!(send_keys(&mut client, BUSY, 0..2 * MANY + 1), 1);
        assert!(server.stop().success());
        let log_bytes = log_records(&server).last().unwrap().end;
        assert!(scanned_bytes(&server) < log_bytes * 3 / 4, "the lists were not used: {}", server.log());
    }
}

#[test]
fn a_new_master_knows_the_listed_messages_of_the_former() {
    let mut group = Group::synced("dedup-inherited-lists", 2, &format!("{ALL_ACK}\nslaveTimeout=60000"));
    let (master, _) = group.master();
    cause_lists(&mut group.client_of_master(), 0);
    group.brokers[master].kill();
    group.await_other_master(master);
    let mut client = group.client_of_master();
    wait_for("a send", || client.send(BUSY, 0, "", b"x").code == response::SUCCESS);
    assert_eq!(send_keys(&mut client, BUSY, 0..MANY + 1), 1);
}

#[test]
fn a_damaged_list_loses_nothing_and_a_damaged_message_is_stored_again() {
    let (mut server, mut client) = start("damage", "");
    stored(&mut client, &[(UNIQ_KEY, "A")], "damaged");
    cause_lists(&mut client, 0);
    cause_lists(&mut client, 1);
    assert!(server.stop().success());
    let records = log_records(&server);
    damage(&server, records.iter().find(|record| record.body == b"damaged").unwrap());
    damage(&server, records.iter().filter(|record| is_list(record) && record.body.len() > 1000).nth(1).unwrap());
    let mut client = server.resume();
    assert_eq!(send_keys(&mut client, BUSY, 0..2 * MANY), 0);
    let second = stored(&mut client, &[(UNIQ_KEY, "A")], "damaged");
    resent(&mut client, &[(UNIQ_KEY, "A")], "damaged", &second);
}

#[test]
fn a_message_from_before_a_pause_of_the_checks_or_a_deletion_is_not_known() {
    let id = &[(UNIQ_KEY, "A")];
    let (mut server, mut client) = start("pauses", "");
    for (round, pause) in [Some("+dedup.window=0"), Some("+dedup.by=KEY"), None].into_iter().enumerate() {
        stored(&mut client, id, &format!("on {round}"));
        match pause {
            Some(attributes) => {
                client.create_topic_with(TOPIC, "2", attributes);
                stored(&mut client, id, "off");
            }
            None => client.delete_topic(TOPIC),
        }
        client.create_topic_with(TOPIC, "2", &format!("{WINDOW},+dedup.by=ID"));
        cause_lists(&mut client, round);
        client = server.kill_and_start();
        stored(&mut client, id, &format!("on {round}"));
    }
}

#[test]
fn loaded_entries_keep_their_age_over_a_clock_step() {
    let (mut server, clock) = clock::start("dedup-loaded-age", "");
    let mut client = with_topic(server.client());
    let listed = stored(&mut client, &[(UNIQ_KEY, "A")], "x");
    cause_lists(&mut client, 0);
    clock.set(-86_400).unwrap();
    let unlisted = stored(&mut client, LAMP, "on");
    assert!(server.stop().success());
    clock.elapse(2000).unwrap();
    server.start_stopped();
    resent(&mut server.client(), &[(UNIQ_KEY, "A")], "x", &listed);
    resent(&mut server.client(), LAMP, "on", &unlisted);
    clock.elapse(4000).unwrap();
    stored(&mut server.client(), &[(UNIQ_KEY, "A")], "x");
    stored(&mut server.client(), LAMP, "on");
}
