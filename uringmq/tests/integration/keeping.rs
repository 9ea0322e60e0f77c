//! What must stay outlives its segment, and leaves when nothing claims it any more.
mod doubts;
mod short_disk;

use crate::common::files::{files_in, flip};
use crate::common::keeping::{
    SETTINGS, assert_has, assert_numbered, await_deletion, close_segment, consume_to, expire, send_numbered,
};
use crate::common::tool::{self, Ran, Run, admin};
use crate::common::{End, Server, clock};
use uringmq_kit::{Client, Clock, Pop, Pull, props, stays, wait_for};

const DAY_S: i64 = 86_400;

fn start(name: &str, settings: &str) -> (Server, Clock, Client) {
    let lasting = "channelExpiredTimeout=360000000000";
    let (server, clock) = clock::start(&format!("keeping-{name}"), &format!("{SETTINGS}\n{lasting}\n{settings}"));
    let mut client = server.client_with_topic("T", 1);
    client.create_topic("Filler", 1);
    (server, clock, client)
}

/// Lets the present segments expire by age, `days` after the start.
fn expire_after(client: &mut Client, clock: &Clock, days: i64) {
    let end = close_segment(client);
    clock.elapse(days * DAY_S).unwrap();
    client.update_config(&format!("deleteWhen={}", Vec::from_iter((0..24).map(|hour| hour.to_string())).join(";")));
    await_deletion(client, end);
}

fn check(server: &Server) -> Ran {
    tool::command("store check store -c broker.conf").current_dir(&server.dir).run()
}

fn await_first(client: &mut Client, topic: &str, offset: i64) {
    wait_for("the release of kept messages", || client.bounds(topic, 0).0 == offset);
}

#[test]
fn the_backlog_of_a_group_that_is_away_for_four_days_stays_and_consumed_messages_expire() {
    let (mut server, clock, mut client) = start("backlog", "shards=2");
    send_numbered(&mut client, "T", 0..50, 60_000);
    consume_to(&mut client, "current", "T", 50);
    consume_to(&mut client, "away", "T", 10);
    expire_after(&mut client, &clock, 4);
    assert_has(&mut client, "T", 10..50);
    assert!(client.bounds("Filler", 0).0 > 0, "a topic without a group expires");

    let mut client = server.kill_and_start();
    send_numbered(&mut client, "T", 50..52, 10);
    assert_has(&mut client, "T", 10..52);
    let messages = client.pull_all("T", 0, 10, 42);
    let stored_ms = messages[20].store_timestamp_ms;
    let first_then = messages.iter().find(|message| message.store_timestamp_ms == stored_ms).unwrap();
    assert_eq!(client.search("T", 0, stored_ms, ""), first_then.queue_offset);

    consume_to(&mut client, "away", "T", 50);
    await_first(&mut client, "T", 50);
    wait_for("the removal of their files", || {
        let files = files_in(&server.store().join("compacted/T/0"));
        files.iter().flat_map(|file| file.metadata()).map(|about| about.len()).sum::<u64>() < 100
    });
    expire(&mut client);
    assert_has(&mut client, "T", 50..52);
    client.delete_group("away");
    client.delete_group("current");
    clock.elapse(8 * DAY_S).unwrap();
    await_first(&mut client, "T", 52);
    End::Stopped.apply(&mut server);
    check(&server).succeeds();
}

#[test]
fn a_recreated_topic_is_owed_to_a_former_consumer_that_runs_without_it() {
    let (_server, _clock, mut client) = start("recreated", "");
    consume_to(&mut client, "g", "T", 0);
    client.delete_topic("T");
    client.subscribe("g", "Filler");
    client.create_topic("T", 1);
    send_numbered(&mut client, "T", 0..3, 10);
    expire(&mut client);
    assert_has(&mut client, "T", 0..3);
}

#[test]
fn a_written_retention_deletes_a_backlog_but_no_reserve() {
    let (_server, clock, mut client) = start("written", "fileReservedTime=72");
    client.create_topic_with("Year", "1", "+reserve.time=365d");
    client.create_topic_with("Hour", "1", "+reserve.time=1");
    for topic in ["T", "Year", "Hour"] {
        send_numbered(&mut client, topic, 0..5, 10);
    }
    consume_to(&mut client, "away", "T", 0);
    clock.elapse(DAY_S).unwrap();
    assert!(stays(|| client.bounds("Hour", 0) == (0, 5)), "a reserve shortens nothing");
    expire_after(&mut client, &clock, 5);
    assert_eq!([client.bounds("T", 0), client.bounds("Hour", 0)], [(5, 5); 2]);

    send_numbered(&mut client, "Year", 5..8, 10);
    expire_after(&mut client, &clock, 364);
    assert_has(&mut client, "Year", 0..8);
    clock.elapse(366 * DAY_S).unwrap();
    await_first(&mut client, "Year", 5);
    assert_has(&mut client, "Year", 5..8);
}

#[test]
fn a_dead_letter_stays_until_it_is_redriven() {
    let (server, clock, mut client) = start("dead-letters", "shards=2");
    send_numbered(&mut client, "T", 0..3, 10);
    consume_to(&mut client, "g", "T", 3);
    let messages = client.pull_all("T", 0, 0, 3);
    client.dead_letter(&messages[0], "g");
    assert_eq!(admin(server.namesrv, "dlq redrive -g g")["redriven"], 1);
    client.dead_letter(&messages[1], "g");
    expire_after(&mut client, &clock, 4);
    assert_eq!(client.bounds("%DLQ%g", 0), (1, 2));
    assert_eq!(client.bounds("%RETRY%g", 0), (0, 1), "the group has yet to get the first");

    client.dead_letter(&messages[2], "g");
    assert_eq!(admin(server.namesrv, "dlq redrive -g g")["redriven"], 2);
    await_first(&mut client, "%DLQ%g", 2);
    assert_numbered(&client.pull_all("%RETRY%g", 0, 0, 3), 0..3);
}

#[test]
fn dead_letters_that_stay_are_still_known_as_redriven() {
    let (server, _clock, mut client) = start("marks", "");
    send_numbered(&mut client, "T", 0..1, 10);
    consume_to(&mut client, "g", "T", 1);
    let message = client.pull_all("T", 0, 0, 1).remove(0);
    client.dead_letter(&message, "g");
    client.create_topic_with("%DLQ%g", "1", "+reserve.time=365d");
    assert_eq!(admin(server.namesrv, "dlq redrive -g g")["redriven"], 1);
    expire(&mut client);
    assert_eq!(client.bounds("%DLQ%g", 0), (0, 1));
    assert_eq!(admin(server.namesrv, "dlq redrive -g g")["redriven"], 0);
}

#[test]
fn a_kept_message_that_is_popped_stays_until_its_retry() {
    let (_server, clock, mut client) = start("popped", "shards=2");
    send_numbered(&mut client, "T", 0..3, 10);
    consume_to(&mut client, "g", "T", 0);
    expire(&mut client);
    clock.elapse(4 * DAY_S).unwrap();
    let pop = Pop { invisible_ms: 3_600_000, ..Pop::of("T", "g") };
    let popped = client.pop_all(&pop, 3);
    client.ack_each("g", &popped[1..]);
    expire(&mut client);
    assert!(stays(|| client.bounds("T", 0) == (0, 3)));
    clock.elapse(4 * DAY_S + 3700).unwrap();
    assert_eq!(client.pop_all(&pop, 1)[0].body().trim(), "0");
    await_first(&mut client, "T", 3);
}

#[test]
fn an_acknowledged_message_is_not_kept_for_an_ordered_group_that_stopped_at_a_dropped_one() {
    let (_server, _clock, mut client) = start("acked-ahead", "");
    send_numbered(&mut client, "T", 0..3, 0);
    let popped = client.pop_all(&Pop { attempt: "a", count: 2, invisible_ms: 600_000, ..Pop::of("T", "g") }, 2);
    client.acked("g", &popped[1]);
    let after_first = (client.pull_all("T", 0, 0, 3)[0].phy_offset + 1).to_string();
    crate::limits::topics::purge(&mut client, "T", &[("logOffset", &after_first)]);
    expire(&mut client);
    assert_has(&mut client, "T", 2..3);
}

#[test]
fn an_ordered_group_does_not_get_again_what_it_acknowledged_after_a_dropped_message() {
    let (_server, _clock, mut client) = start("acked-after-dropped", "");
    send_numbered(&mut client, "T", 0..3, 0);
    let ordered = |attempt| Pop { attempt, count: 2, invisible_ms: 600_000, ..Pop::of("T", "g") };
    let popped = client.pop_all(&ordered("a"), 2);
    client.acked("g", &popped[1]);
    let after_first = (client.pull_all("T", 0, 0, 3)[0].phy_offset + 1).to_string();
    crate::limits::topics::purge(&mut client, "T", &[("logOffset", &after_first)]);
    assert_eq!(client.pop(&ordered("b")).bodies(), ["2"]);
}

#[test]
fn a_light_queue_keeps_its_backlog_under_its_own_offsets() {
    let (mut server, _clock, mut client) = start("light", "enableLmq=true\nenableMultiDispatch=true");
    client.sent("T", 0, "", b"in no light queue");
    for body in ["a", "b", "c"] {
        client.sent("T", 0, &props(&[("INNER_MULTI_DISPATCH", "%LMQ%inbox")]), body.as_bytes());
    }
    client.commit("%LMQ%device", "%LMQ%inbox", 0, 1);
    expire(&mut client);
    let mut client = server.restart();
    assert_eq!((client.bounds("T", 0), client.bounds("%LMQ%inbox", 0)), ((4, 4), (1, 3)));
    let pulled = client.pull(&Pull { group: "%LMQ%device", ..Pull::at("%LMQ%inbox", 0, 1) });
    assert_eq!((uringmq_kit::texts(&pulled.messages), pulled.next), (vec!["b".to_owned(), "c".to_owned()], 3));
}

#[test]
fn a_consumer_that_the_expiry_overtakes_again_and_again_misses_nothing() {
    const COUNT: i64 = 600;
    let (server, _clock, mut client) = start("overtaken", "shards=2\ncommitLogBytesMax=1048576");
    consume_to(&mut client, "g", "T", 0);
    let mut producer = server.client();
    std::thread::scope(|scope| {
        scope.spawn(move || send_numbered(&mut producer, "T", 0..COUNT, 20_000));
        let mut at = 0;
        wait_for("all messages", || {
            let pulled = client.pull(&Pull { group: "g", ..Pull::at("T", 0, at).now() });
            assert_numbered(&pulled.messages, at..pulled.next);
            at = pulled.next;
            client.commit("g", "T", 0, at);
            at == COUNT
        });
    });
    server.await_log("removed the oldest segment");
}

#[test]
fn a_flipped_bit_in_a_kept_file_is_repaired_and_lost_files_are_reported() {
    let (mut server, _clock, mut client) = start("damage", "");
    consume_to(&mut client, "g", "T", 0);
    for offsets in [0..3, 3..6] {
        send_numbered(&mut client, "T", offsets, 10);
        expire(&mut client);
    }
    End::Stopped.apply(&mut server);
    let files = files_in(&server.store().join("compacted/T/0"));
    flip(&files[1], 100, 4);
    std::fs::remove_file(&files[0]).unwrap();
    assert!(check(&server).stdout.contains("compacted/T/0 byte 0: the file with the queue offsets 0 to 2 is missing"));
    let mut client = server.resume();
    server.await_log("messages were lost from 1 compacted files");
    let pull = Pull::at("T", 0, 3).now();
    client.must_succeed = false;
    wait_for("the repair", || client.pull(&pull).messages.len() == 3);
    assert_numbered(&client.pull(&pull).messages, 3..6);

    End::Stopped.apply(&mut server);
    std::fs::remove_dir_all(server.store().join("compacted")).unwrap();
    let checked = check(&server);
    assert!(checked.code == Some(1) && checked.stdout.contains("queue offsets 0 to 5 is missing"), "{checked:?}");
    std::fs::create_dir_all(server.store().join("compacted/T/0")).unwrap(); // accepts the loss
    server.start_stopped();
    // The finding names one queue, which may be the audit trail's.
    server.await_log("kept its intact messages topic=T queue=0 offsets=0..6");
}

#[test]
fn a_kill_before_the_first_kept_file_of_a_queue_is_no_loss() {
    let (mut server, _clock, mut client) = start("unfinished", "");
    send_numbered(&mut client, "T", 0..3, 10);
    expire(&mut client);
    send_numbered(&mut client, "T", 3..6, 10);
    consume_to(&mut client, "g", "T", 3);
    End::Stopped.apply(&mut server);
    std::fs::create_dir_all(server.store().join("compacted/T/0")).unwrap();
    check(&server).succeeds();
    let mut client = server.resume();
    expire(&mut client);
    assert_has(&mut client, "T", 3..6);
    assert!(!server.log().contains("is damaged or missing"));
}
