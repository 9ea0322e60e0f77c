//! The tier keeps what is owed, loses what is dropped, and backs up kept files.
use super::backup::contents::{PUBLIC, SECRET, objects_with, send_back};
use super::*;
use crate::common::findings::finding;
use crate::common::lite_consumer;
use uringmq_kit::{Pull, eventually, texts};
use uringmq_proto::codes::request;

const DAY: i64 = 24 * 3600;

/// The bodies that one pull returns from the start of queue 0.
fn bodies(client: &mut Client, topic: &str) -> Vec<String> {
    let min = client.bounds(topic, 0).0;
    texts(&client.pull(&Pull::at(topic, 0, min).now()).messages)
}

#[test]
fn a_backlog_and_dead_letters_outlive_the_retention_until_they_are_consumed() {
    let (_server, clock, mut client) = start_with_clock("owed", "tieredStoreGraceHours=0");
    client.subscribe("g", "T");
    let sent = send(&mut client, "T", 0..10);
    client.commit("g", "T", 0, 4);
    client.dead_letter(&sent[0], "g");
    send(&mut client, "Unread", 0..10);
    leave_only_in_tier(&mut client);
    clock.elapse(4 * DAY).unwrap();
    assert!(eventually(|| client.bounds("Unread", 0) == (10, 10) && client.bounds("T", 0) == (4, 10)));
    assert_replays(&mut client, &sent[4..]);
    assert_eq!(bodies(&mut client, "%DLQ%g"), ["0"]);
    client.commit("g", "T", 0, 10);
    assert!(eventually(|| client.bounds("T", 0) == (10, 10)));
}

#[test]
fn a_message_from_a_clock_a_year_ahead_delays_no_expiry() {
    let (server, clock, mut client) = start_with_clock("year-ahead", "tieredStoreGraceHours=0");
    clock.set(365 * DAY).unwrap();
    send(&mut client, "Ahead", 0..1);
    clock.set(0).unwrap();
    wait_for("its span is closed", || !objects(&server, "summary").is_empty());
    send(&mut client, "Later", 0..10);
    leave_only_in_tier(&mut client);
    clock.elapse(10 * DAY).unwrap();
    assert!(eventually(|| client.bounds("Later", 0) == (10, 10) && client.bounds("Ahead", 0) == (1, 1)));
}

#[test]
fn a_search_by_time_in_the_tier_finds_no_purged_message() {
    let (_server, mut client) = start("dropped-search", "");
    send(&mut client, "T", 0..3);
    client.ok(request::PURGE_TOPIC, &[("topic", "T")], b"");
    send(&mut client, "T", 3..5);
    leave_only_in_tier(&mut client);
    assert_eq!(["lower", "upper"].map(|boundary| client.search("T", 0, 0, boundary)), [3, 3]);
}

#[test]
fn purged_messages_stay_away_after_an_undelete_or_a_restore_and_leave_the_bucket() {
    let (mut server, mut client) = start("dropped", "");
    client.sent("T", 0, "", SECRET.as_bytes());
    expire_log(&server);
    client.ok(request::PURGE_TOPIC, &[("topic", "T")], b"");
    client.sent("T", 0, "", PUBLIC.as_bytes());
    client.delete_topic("T");
    wait_for("the undelete", || admin(&server, "tier undelete -t T").is_success());
    assert_eq!(bodies(&mut client, "T"), [PUBLIC]);
    await_snapshot(&mut client);
    lose_and_restore(&mut server);
    let mut client = server.client();
    assert_eq!((client.bounds("T", 0), bodies(&mut client, "T")), ((1, 2), vec![PUBLIC.to_owned()]));
    assert!(!objects_with(&server, SECRET).is_empty());
    wait_for("the master uploads", || admin(&server, "tier purge -t T").is_success());
    succeeds(&server, "tier purge -t T --yes");
    assert!(objects_with(&server, SECRET).is_empty());
    assert_eq!(bodies(&mut client, "T"), [PUBLIC]);
}

#[test]
fn an_undelete_names_the_messages_that_only_kept_files_had() {
    let mut server = stopped("kept-undelete", "");
    let with_tier = server.settings.clone();
    server.settings.push_str("\ntieredStoreUrl=");
    let mut client = server.resume();
    client.subscribe("readers", "T");
    send(&mut client, "T", 0..10);
    client.commit("readers", "T", 0, 4);
    expire_log(&server);
    server.settings = with_tier;
    let mut client = server.restart();
    let later = send(&mut client, "T", 10..20);
    await_upload(&mut client);
    client.delete_topic("T");
    let said = succeeds(&server, "tier undelete -t T");
    assert!(said.contains("only kept files had them: T/0 4-9."), "{said}");

    let mut client = server.restart();
    assert_eq!(client.bounds("T", 0), (10, 20));
    assert_replays(&mut client, &later);
    assert!(!server.log().contains("is damaged or missing"));
}

/// The tier is added after the first messages have left the log, so only the kept files have those.
#[test]
fn kept_files_are_repaired_and_restored_from_the_backup_without_opt_outs() {
    let mut server = stopped("kept", lite_consumer::SETTINGS);
    let with_tier = server.settings.clone();
    server.settings.push_str("\ntieredStoreUrl=");
    server.start_stopped();
    let mut client = lite_consumer::prepare(&server);
    client.subscribe("readers", "T");
    let mut sent = send(&mut client, "T", 0..10);
    client.commit("readers", "T", 0, 4);
    client.create_topic_with("Out", "1", "+reserve.time=0");
    for (topic, body) in [("Out", SECRET), ("In", PUBLIC)] {
        send_back(&mut client, topic, body, "-1");
    }
    lite_consumer::subscribe(&mut client, lite_consumer::ME, "x");
    lite_consumer::send(&mut client, "x", 0);
    lite_consumer::consume(&mut client, &["x0"]);
    lite_consumer::send(&mut client, "x", 1);
    expire_log(&server);
    server.settings = with_tier;
    let mut client = server.restart();
    sent.extend(send(&mut client, "T", 10..20));
    lite_consumer::send(&mut client, "x", 2);
    await_snapshot(&mut client);
    assert!(objects_with(&server, SECRET).is_empty());

    server.kill();
    let files = files_in(&server.store().join("compacted/T/0"));
    std::fs::File::options().write(true).open(files.last().unwrap()).unwrap().set_len(100).unwrap();
    let mut client = server.resume();
    server.await_log("from the tier");
    assert_replays(&mut client, &sent[4..]);

    await_snapshot(&mut client);
    lose_and_restore(&mut server);
    let mut client = server.client();
    assert_replays(&mut client, &sent[4..]);
    assert_eq!(bodies(&mut client, "%DLQ%g"), [PUBLIC]);
    lite_consumer::subscribe(&mut client, lite_consumer::ME, "x");
    lite_consumer::consume(&mut client, &["x1", "x2"]);
    assert_eq!(["compactedFiles", "compactedLosses"].map(|kind| finding(server.broker, kind)), ["", ""]);
}
