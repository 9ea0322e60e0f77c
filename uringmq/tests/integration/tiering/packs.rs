//! Erasure from shared packs, the repair of lost objects, and late uploads.
//!
//! A *pack* has the messages of one upload, of all topics. *Erasure* removes a topic's bytes by rewriting the packs, at
//! once with `tier purge`, or else after the grace period of 24 hours. The replaced pack is deleted one grace period
//! later. A topic *opts out* with `reserve.time=0`; when it opts in again, a *late upload* sends what the disk still
//! has.
use super::backup::contents::{PUBLIC, SECRET, objects_with, send_back};
use super::backup::losses::{damage, delete, stored, verify};
use super::*;
use crate::common::files::flip;
use crate::common::halves::send_half;
use crate::common::state::bodies;
use uringmq_kit::eventually;
use uringmq_proto::codes::{request, response};

const HOUR: i64 = 3600;

/// Starts a server whose first round has all that `prepare` sends, so that its topics share a pack.
fn start_shared<T>(name: &str, prepare: impl FnOnce(&mut Client) -> T) -> (Server, Clock, T) {
    let (server, clock, mut client) = start_with_clock(name, "tieredStoreGroupCommitTimeout=600000");
    until("the first snapshot", || status(&mut client)["snapshotMs"].as_i64());
    let prepared = prepare(&mut client);
    client.update_config("tieredStoreGroupCommitTimeout=200");
    await_snapshot(&mut client);
    (server, clock, prepared)
}

/// Sets the retention of a topic in the tier. 0 opts out.
fn keep(client: &mut Client, topic: &str, hours: u32) {
    client.create_topic_with(topic, "1", &format!("+reserve.time={hours}"));
}

fn purge(server: &Server, topic: &str) -> Ran {
    let line = format!("tier purge -t {topic}");
    assert!(eventually(|| admin(server, &line).is_success()));
    admin(server, &format!("{line} --yes"))
}

pub(super) fn damage_first_section(object: &Path) {
    flip(object, 20, 1);
}

fn await_late_upload(client: &mut Client) {
    await_snapshot(client);
    assert!(eventually(|| status(client)["lateBytes"] == 0));
}

/// Checks that a restored broker finds the messages in order, by key and by id.
fn assert_restores(server: &mut Server, sent: &[Message]) {
    lose_and_restore(server);
    let mut client = server.client();
    assert_replays(&mut client, sent);
    for message in sent {
        let by_key = client.query(&message.topic, message.prop("UNIQ_KEY").unwrap(), &[]).1;
        let by_id = client.ok(
            request::VIEW_MESSAGE_BY_ID,
            &[("topic", &message.topic), ("offset", &message.phy_offset.to_string())],
            b"",
        );
        assert_eq!(identities(&by_key), identities(std::slice::from_ref(message)));
        assert_eq!(identities(&Message::all(&by_id.body)), identities(&by_key));
    }
}

fn send_waiting(client: &mut Client, topic: &str, body: &str) {
    client.sent(topic, 0, &props(&[("DELAY", "2")]), body.as_bytes());
    client.sent(topic, 0, &props(&[("TIMER_DELAY_SEC", "3600")]), body.as_bytes());
    send_half(client, topic, 0, "p", topic, &[("note", body)]);
}

fn send_neighbours(client: &mut Client) -> Vec<Message> {
    client.sent("Gone", 0, "", SECRET.as_bytes());
    client.sent("T", 0, "", PUBLIC.as_bytes());
    send(client, "T", 0..10)
}

#[test]
fn a_deleted_topic_leaves_a_neighbours_pack_after_two_grace_periods() {
    let (mut server, clock, sent) = start_shared("erase", send_neighbours);
    let mut client = server.client();
    let shared = objects_with(&server, SECRET);
    assert!(shared.len() == 1 && shared == objects_with(&server, PUBLIC));
    expire_log(&server);
    client.delete_topic("Gone");
    keep(&mut client, "T", 8760);
    await_snapshot(&mut client);
    clock.elapse(25 * HOUR).unwrap();
    server.await_log("rewrote packs");
    assert_eq!(objects_with(&server, SECRET), shared);
    clock.elapse(50 * HOUR).unwrap();
    assert!(eventually(|| objects_with(&server, SECRET).is_empty()));
    assert_restores(&mut server, &sent);
}

#[test]
fn a_purge_erases_the_stored_and_waiting_messages_of_a_deleted_topic() {
    let (mut server, clock, sent) = start_shared("erase-now", |client| {
        let sent = send_neighbours(client);
        send_waiting(client, "Gone", SECRET);
        send_waiting(client, "Later", PUBLIC);
        sent
    });
    assert_eq!(objects_with(&server, SECRET).len(), 2);
    server.client().delete_topic("Gone");
    assert!(purge(&server, "Gone").is_success() && objects_with(&server, SECRET).is_empty());
    // A repair from the disk must not bring them back.
    for pack in &objects_with(&server, PUBLIC) {
        delete(pack);
    }
    assert!(eventually(|| verify(&server).is_success()) && objects_with(&server, SECRET).is_empty());
    assert_restores(&mut server, &sent);
    clock.elapse(2 * HOUR).unwrap();
    assert!(eventually(|| bodies(&mut server.client(), "Later") == [PUBLIC; 2]));
}

#[test]
fn a_purge_names_a_damaged_pack_that_it_cannot_rewrite() {
    let (server, _clock, _) = start_shared("erase-damaged", send_neighbours);
    expire_log(&server);
    let pack = objects_with(&server, SECRET).remove(0);
    damage_first_section(&pack);
    server.client().delete_topic("Gone");
    let ran = purge(&server, "Gone");
    assert!(!ran.is_success() && ran.said().contains(pack.file_name().unwrap().to_str().unwrap()), "{ran:?}");
}

#[test]
fn opting_out_erases_every_copy_and_opting_in_uploads_them_again() {
    let (mut server, clock, ()) = start_shared("out-and-in", |client| {
        // Otherwise the dead letters are owed, and stay.
        client.update_config("fileReservedTime=72");
        client.create_group("g");
        for (topic, body) in [("Out", SECRET), ("T", PUBLIC), ("Out", SECRET)] {
            send_back(client, topic, body, "-1");
        }
        send_waiting(client, "Waiting", SECRET);
        client.create_topic_with("Compacted", "1", "+cleanup.policy=COMPACTION");
        client.sent("Compacted", 0, &props(&[("KEYS", "k")]), SECRET.as_bytes());
    });
    let mut client = server.client();
    let topics = ["Out", "Waiting", "Compacted"];
    for topic in topics {
        assert!(!objects_with(&server, SECRET).is_empty());
        keep(&mut client, topic, 0);
        purge(&server, topic).succeeds();
    }
    assert!(objects_with(&server, SECRET).is_empty());
    for topic in &topics {
        keep(&mut client, topic, 72);
    }
    await_late_upload(&mut client);
    lose_and_restore(&mut server);
    let mut client = server.client();
    assert_eq!(bodies(&mut client, "%DLQ%g"), [SECRET, PUBLIC, SECRET]);
    assert_eq!(bodies(&mut client, "Out"), [SECRET; 2]);
    assert_eq!(bodies(&mut client, "Compacted"), [SECRET]);
    clock.elapse(2 * HOUR).unwrap();
    assert!(eventually(|| bodies(&mut server.client(), "Waiting") == [SECRET; 2]));
}

#[test]
fn a_topic_that_opts_in_gets_all_that_the_disk_has_but_not_its_predecessor() {
    let (mut server, mut client) = start("late", "tieredStoreFileReservedTime=0\nshards=8");
    client.sent("T", 0, "", SECRET.as_bytes());
    client.delete_topic("T");
    client.create_topic("T", 1);
    let mut sent = send(&mut client, "T", 0..5);
    await_upload(&mut client);
    client.update_config("tieredStoreFileReservedTime=72");
    for (part, hours) in [(1, 0), (2, 8760), (3, 8760)] {
        sent.extend(send(&mut client, "T", part * 5..part * 5 + 5));
        await_upload(&mut client);
        keep(&mut client, "T", hours);
    }
    server.kill_and_start();
    expire_log(&server);
    assert!(objects_with(&server, SECRET).is_empty());
    assert_restores(&mut server, &sent);
}

#[test]
fn lost_objects_are_uploaded_again_from_the_disk_or_from_the_packs() {
    let (mut server, mut client) = start("repair", "");
    keep(&mut client, "Filler", 0);
    let sent = send(&mut client, "T", 0..10);
    await_snapshot(&mut client);
    let lose = |folder: &str| {
        for fault in [delete, damage] {
            let lost = stored(&server, folder);
            for path in &lost {
                fault(path);
            }
            assert!(!lost.is_empty() && eventually(|| verify(&server).is_success()), "{folder}");
            assert!(stored(&server, folder).iter().any(|path| !lost.contains(path)));
        }
    };
    ["pack", "keys", "summary"].into_iter().for_each(lose);
    expire_log(&server);
    ["keys", "summary"].into_iter().for_each(lose);
    assert_restores(&mut server, &sent);
}

#[test]
fn a_lost_summary_is_not_rebuilt_without_a_lost_pack() {
    let (mut server, clock, mut client) = start_with_clock("repair-both", "");
    keep(&mut client, "Filler", 0);
    let mut sent = Vec::new();
    for (number, topic) in (0..).zip(["T", "T", "T", "Gone"]) {
        sent.extend(send(&mut client, topic, number..number + 1));
        await_upload(&mut client);
    }
    let packs = stored(&server, "pack");
    expire_log(&server);
    // The pack of this topic waits for its deletion, and makes up the number of packs.
    client.delete_topic("Gone");
    await_snapshot(&mut client);
    clock.elapse(25 * HOUR).unwrap();
    server.await_log("Gone: 1 (deleted)");
    await_snapshot(&mut client);
    assert!(server.stop().success() && packs[3].exists());
    for summary in &stored(&server, "summary") {
        delete(summary);
    }
    for pack in &packs[..3] {
        let bytes = std::fs::read(pack).unwrap();
        delete(pack);
        let failures = |server: &Server| server.log().matches("task=Repair").count();
        let before = failures(&server);
        server.start_stopped();
        assert!(eventually(|| failures(&server) > before));
        assert!(stored(&server, "summary").is_empty() && !verify(&server).is_success());
        server.kill();
        std::fs::write(pack, bytes).unwrap();
    }
    server.start_stopped();
    assert!(eventually(|| verify(&server).is_success()));
    assert_replays(&mut server.client(), &sent[..3]);
}

#[test]
fn a_read_that_meets_a_damaged_summary_has_it_replaced() {
    let (mut server, clock, mut client) = start_with_clock("repair-read", "");
    let sent = send(&mut client, "T", 0..10);
    expire_log(&server);
    clock.elapse(5 * HOUR).unwrap();
    assert!(eventually(|| !stored(&server, "summary").is_empty()));
    await_snapshot(&mut client);
    server.kill();
    // The first section has the rows, which no background task reads.
    let summary = stored(&server, "summary").remove(0);
    damage_first_section(&summary);
    let mut client = server.resume();
    assert_ne!(client.call(request::PULL_MESSAGE, &pull_header("T"), b"").code, response::SUCCESS);
    assert!(eventually(|| client.call(request::PULL_MESSAGE, &pull_header("T"), b"").code == response::SUCCESS));
    assert_replays(&mut client, &sent);
}

#[test]
fn an_opt_out_that_is_undone_loses_nothing_that_left_the_disk_meanwhile() {
    let (mut server, mut client) = start("out-by-mistake", "");
    let mut sent = send(&mut client, "T", 0..5);
    await_upload(&mut client);
    keep(&mut client, "T", 0);
    sent.extend(send(&mut client, "T", 5..10));
    expire_log(&server);
    keep(&mut client, "T", 72);
    sent.extend(send(&mut client, "T", 10..12));
    await_snapshot(&mut client);
    assert_eq!(server.log().matches("a shorter retention in the tier").count(), 1);
    assert_restores(&mut server, &sent);
}

#[test]
fn a_stop_right_after_an_opt_in_uploads_the_earlier_messages() {
    let (mut server, mut client) = start("late-stop", "");
    keep(&mut client, "T", 0);
    let sent = send(&mut client, "T", 0..10);
    await_upload(&mut client);
    keep(&mut client, "T", 72);
    assert!(server.stop().success());
    assert_restores(&mut server, &sent);
}
