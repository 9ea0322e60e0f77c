//! A send is stored if its first message may have been replaced or recalled. [`super`] defines the terms.
use super::recovery::{LAMP, cause_lists, damage, is_list, write_log};
use super::*;
use crate::common::findings::await_finding;
use crate::common::halves::{COMMIT, end, send_half};
use crate::common::state::log_records;
use crate::common::{clock, tiering};
use uringmq_kit::now_ms;
use uringmq_proto::names::WHEEL_TIMER_TOPIC;
use uringmq_proto::record::{self, NewRecord};

const OTHER: &str = "Other";

fn tomorrow() -> String {
    (now_ms() + 86_400_000).to_string()
}

fn timer<'a>(id: &'a str, key: &'a str, date: &'a str) -> [(&'a str, &'a str); 3] {
    [(UNIQ_KEY, id), (DEDUP_KEY, key), (prop::TIMER_DELIVER_MS, date)]
}

fn recall<'a>(delete_key: &'a str, date: &'a str) -> [(&'a str, &'a str); 2] {
    [(prop::TIMER_DEL_UNIQKEY, delete_key), (prop::TIMER_DELIVER_MS, date)]
}

/// The properties of the record that a send stored.
fn properties_of(client: &mut Client, sent: &OwnedCommand) -> String {
    let offset = u64::from_str_radix(&sent.get("msgId").unwrap()[16..], 16).unwrap().to_string();
    let viewed = client.call(request::VIEW_MESSAGE_BY_ID, &[("offset", &offset)], b"");
    record::parse_encoded(&viewed.body).properties.to_owned()
}

/// Appends to queue 0 in a stopped broker's log, as a master that checks nothing would.
fn append(server: &Server, topic: &str, properties: &str, body: &str, stored_ms: i64) {
    let new = NewRecord {
        topic,
        queue_id: 0,
        flag: 0,
        sys_flag: 0,
        born_timestamp_ms: stored_ms,
        born_host: server.broker,
        store_host: server.broker,
        reconsume_times: 0,
        prepared_transaction_offset: 0,
        body: body.as_bytes(),
        properties,
        more_properties: "",
    };
    let mut bytes = Vec::new();
    record::encode(&mut bytes, &new).unwrap();
    let records = log_records(server);
    let at = records.last().unwrap().end;
    record::patch(&mut bytes, records.iter().filter(|record| record.topic == topic).count() as u64, at, stored_ms);
    write_log(server, at, &bytes);
}

#[test]
fn a_start_forgets_what_precedes_a_damaged_message_and_says_so() {
    let (mut server, mut client) = start("gap", "");
    stored(&mut client, &[(DEDUP_KEY, "listed")], "on");
    cause_lists(&mut client, 0);
    client = server.kill_and_start();
    stored(&mut client, LAMP, "on");
    stored(&mut client, LAMP, "off");
    stored(&mut client, &[(DEDUP_KEY, "listed")], "off");
    let later = stored(&mut client, &[(UNIQ_KEY, "A")], "x");
    assert!(server.stop().success());
    log_records(&server).iter().filter(|record| record.body == b"off").for_each(|record| damage(&server, record));
    server.start_stopped();
    stored(&mut server.client(), LAMP, "on");
    resent(&mut server.client(), &[(UNIQ_KEY, "A")], "x", &later);
    await_finding(server.broker, "dedupWindow", "and 1 more");
    stored(&mut server.kill_and_start(), &[(DEDUP_KEY, "listed")], "on");
}

#[test]
fn a_start_forgets_what_precedes_a_lost_segment() {
    const SEGMENT: usize = 1 << 20;
    let (mut server, mut client) = start("lost-segment", &format!("mappedFileSizeCommitLog={SEGMENT}"));
    let large = "x".repeat(SEGMENT * 2 / 3);
    for body in ["on", "off"] {
        stored(&mut client, &[], &large);
        stored(&mut client, LAMP, body);
    }
    let later = stored(&mut client, &[(UNIQ_KEY, "A")], &large);
    stored(&mut client, &[], &large);
    assert!(server.stop().success());
    // This is what recovery puts in the place of a lost segment.
    let mut blank = [SEGMENT as u32, record::MAGIC_BLANK].map(u32::to_be_bytes).concat();
    blank.resize(SEGMENT, 0);
    std::fs::write(server.store().join(format!("commitlog/{SEGMENT:020}")), blank).unwrap();
    server.start_stopped();
    stored(&mut server.client(), LAMP, "on");
    resent(&mut server.client(), &[(UNIQ_KEY, "A")], &large, &later);
}

#[test]
fn a_start_scans_past_a_damaged_last_list() {
    let (mut server, mut client) = start("last-list", "");
    let first = stored(&mut client, LAMP, "on");
    cause_lists(&mut client, 0);
    stored(&mut client, &[], "last");
    assert!(server.stop().success());
    damage(&server, log_records(&server).iter().rfind(|record| is_list(record)).unwrap());
    server.start_stopped();
    resent(&mut server.client(), LAMP, "on", &first);
}

#[test]
fn a_copy_of_a_timer_that_keeps_its_stamp_neither_hides_a_recall_nor_restarts_the_window() {
    let (mut server, clock) = clock::start("dedup-kept-stamp", "");
    let mut client = with_topic(server.client());
    let date = tomorrow();
    let kinds = [
        ("recalled", WHEEL_TIMER_TOPIC, prop::TIMER_ROLL_TIMES),
        ("rolled", WHEEL_TIMER_TOPIC, prop::TIMER_ROLL_TIMES),
        ("carried", WHEEL_TIMER_TOPIC, "CARRIED_DELAY"),
        ("delivered", TOPIC, prop::TIMER_DEQUEUE_MS),
    ];
    let copies = kinds.map(|(name, topic, added)| {
        let sent = stored(&mut client, &timer(name, name, &date), "x");
        (topic, properties_of(&mut client, &sent) + &props(&[(added, "1")]))
    });
    stored(&mut client, &recall("recalled", &date), "x");
    assert!(server.stop().success());
    clock.elapse(2000).unwrap();
    for (topic, properties) in copies {
        append(&server, topic, &properties, "x", now_ms() + 2_000_000);
    }
    server.start_stopped();
    await_bodies(&mut server.client(), &["x"]);
    stored(&mut server.client(), &timer("new", "recalled", &date), "x");
    clock.elapse(3700).unwrap();
    for (key, ..) in &kinds[1..] {
        stored(&mut server.client(), &timer("new", key, &date), "x");
    }
}

#[test]
fn a_forwarded_message_that_keeps_its_stamp_is_the_latest_of_its_name() {
    let (mut server, mut client) = start("forwarded-stamp", "");
    let of_another_name = "b".repeat(32);
    let forwarded: [&Pairs<'_>; 3] = [
        &[(DEDUP_KEY, "a"), (DEDUP_STAMP, &of_another_name)],
        &[(DEDUP_KEY, "b"), (DEDUP_STAMP, "broker"), (prop::REAL_TOPIC, OTHER)],
        &[(DEDUP_KEY, "c"), (DEDUP_STAMP, "broker"), (prop::REAL_TOPIC, TOPIC), ("MAX_OFFSET", "1")],
    ];
    let switch_on = |client: &mut Client| forwarded.map(|properties| stored(client, &properties[..1], "on"));
    switch_on(&mut client);
    assert!(server.stop().success());
    for properties in forwarded {
        append(&server, TOPIC, &props(properties), "off", now_ms());
    }
    server.start_stopped();
    switch_on(&mut server.client());
}

#[test]
fn a_recall_through_another_topic_frees_the_name_also_when_listed_or_scanned() {
    let (mut server, mut client) = start("other-recall", "");
    client.create_topic(OTHER, 1);
    let date = tomorrow();
    let kept = stored(&mut client, &timer("kept", "kept", &date), "x");
    for name in ["listed", "scanned", "running", "named", "committed"] {
        stored(&mut client, &timer(name, name, &date), "x");
    }
    client.sent(OTHER, 0, &props(&recall("listed", &date)), b"x");
    cause_lists(&mut client, 0);
    for delete_key in ["scanned", "running", "T+named", "Other+kept"] {
        client.sent(OTHER, 0, &props(&recall(delete_key, &date)), b"x");
    }
    let half = send_half(&mut client, OTHER, 0, "p", "half", &recall("committed", &date));
    end(&mut client, "p", &half, COMMIT);
    for key in ["running", "named", "committed"] {
        stored(&mut client, &timer("new", key, &date), "x");
    }
    client = server.kill_and_start();
    for key in ["listed", "scanned"] {
        stored(&mut client, &timer("new", key, &date), "x");
    }
    resent(&mut client, &timer("new", "kept", &date), "x", &kept);
}

#[test]
fn a_timer_that_an_earlier_recall_cancels_does_not_hold_its_key() {
    let (_server, mut client) = start("earlier-recall", "");
    let date = tomorrow();
    stored(&mut client, &recall("A", &date), "x");
    stored(&mut client, &timer("A", "k", &date), "x");
    let live = stored(&mut client, &timer("B", "k", &date), "x");
    resent(&mut client, &timer("C", "k", &date), "x", &live);
}

#[test]
fn the_commit_of_a_half_message_without_a_stamp_is_the_latest_of_its_name() {
    let server = Server::start("dedup-unstamped-half", "");
    server.client().create_topic(TOPIC, 2);
    let half = send_half(&mut server.client(), TOPIC, 0, "p", "off", LAMP);
    let mut client = with_topic(server.client());
    stored(&mut client, LAMP, "on");
    end(&mut client, "p", &half, COMMIT);
    await_bodies(&mut client, &["on", "off"]);
    stored(&mut client, LAMP, "on");
}

#[test]
fn a_restored_timer_does_not_hold_a_name_that_a_message_in_the_tier_has_taken() {
    let (mut server, _) = tiering::start("dedup", "");
    let mut client = with_topic(server.client());
    stored(&mut client, &timer("A", "lamp", &tomorrow()), "on");
    stored(&mut client, LAMP, "off");
    tiering::await_snapshot(&mut client);
    tiering::lose_and_restore(&mut server);
    let first = stored(&mut server.client(), LAMP, "on");
    resent(&mut server.client(), LAMP, "on", &first);
}
