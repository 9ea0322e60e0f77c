//! Consumers and queries find messages that only the tier has.
//!
//! Those messages are a queue's *history*. The helpers come from `common/tiering.rs`:
//!
//! - `send` stores numbered messages in queue 0. Number `n` has the body and the property `n`, the tag `even` or `odd`,
//!   the unique key `idN`, and the key `k` followed by its last digit.
//! - `expire_log` leaves all messages so far only in the tier. For that it sends messages to the topic `Filler`.
//! - `assert_replays` asserts that pulls return these messages.
//! - A topic's `reserve.time` is its retention in the tier, in hours. With 0 it is not uploaded.
//! - `clock.elapse(s)` lets time pass until the broker is `s` seconds ahead, and `clock.set(s)` only makes its wall
//!   clock wrong.
use super::backup::contents::{SECRET, objects_with};
use super::*;
use crate::common::http::Http;
use uringmq_kit::{Pop, Pull, eventually, stays};
use uringmq_proto::codes::{request, response};

fn numbers(messages: &[Message]) -> Vec<i64> {
    messages.iter().map(|message| String::from_utf8_lossy(&message.body).parse().unwrap()).collect()
}

/// Pulls to the end of the queue, as a consumer does.
fn drain(client: &mut Client, mut pull: Pull<'_>) -> Vec<Message> {
    let mut found = Vec::new();
    wait_for("the end of the queue", || {
        let pulled = client.pull(&pull);
        found.extend(pulled.messages);
        pull.offset = pulled.next;
        pulled.next == pulled.max
    });
    found
}

#[test]
fn pulls_replay_the_history_into_the_local_log_also_after_a_kill() {
    let (mut server, mut client) = start("pulls", "");
    let mut sent = send(&mut client, "T", 0..12);
    await_upload(&mut client);
    sent.extend(send(&mut client, "T", 12..300));
    expire_log(&server);
    sent.extend(send(&mut client, "T", 300..320));
    for _ in 0..2 {
        assert_eq!(client.bounds("T", 0), (0, 320));
        assert_replays(&mut client, &sent);
        assert_replays(&mut client, &sent[299..]);
        // A group without an offset starts as if there were no history.
        assert!(eventually(|| client.committed("new", "T", 0).is_none()));
        client = server.kill_and_start();
    }
    let odd = drain(&mut client, Pull { count: 3, ..Pull::at("T", 0, 10).of("odd") });
    assert_eq!(numbers(&odd), Vec::from_iter((11..320).step_by(2)));
    let sql = Pull::at("T", 0, 0).sql("n > 40 AND n < 43");
    assert_eq!(numbers(&drain(&mut client, sql)), [41, 42]);
}

#[test]
fn a_consumer_misses_and_repeats_nothing_while_retention_overtakes_it() {
    let (server, mut client) = start("overtaken", "commitLogBytesMax=2097152");
    client.create_topic("T", 1);
    let mut producer = server.client();
    let sending = std::thread::spawn(move || {
        (0..3000).for_each(|number| drop(producer.sent("T", 0, "", format!("{number:<8000}").as_bytes())));
    });
    let mut next = 0;
    while next < 3000 {
        // Stay near the start of the local log, where messages are being deleted.
        let (pulled, log) = (client.pull(&Pull { count: 5, ..Pull::at("T", 0, next) }), client.log_range());
        assert_eq!((pulled.code, pulled.min), (response::SUCCESS, 0), "{}", pulled.remark);
        if pulled.messages[0].phy_offset as u64 > log.start + SEGMENT_BYTES && !sending.is_finished() {
            std::thread::sleep(std::time::Duration::from_millis(10));
            continue;
        }
        for message in pulled.messages {
            assert_eq!(String::from_utf8_lossy(&message.body).trim(), next.to_string());
            next += 1;
        }
    }
    sending.join().unwrap();
    assert!(eventually(|| client.log_range().start > 0));
}

#[test]
fn a_tiered_message_is_sent_back_retried_and_dead_lettered() {
    let (server, mut client) = start("send-back", "");
    client.subscribe("g", "T");
    let sent = send(&mut client, "T", 0..3);
    expire_log(&server);
    let (delay_level, max_retries) = ("1", "16");
    client.send_back(&sent[1], "g", delay_level, max_retries);
    client.dead_letter(&sent[2], "g");
    assert_eq!(
        [numbers(&client.pull_all("%RETRY%g", 0, 0, 1)), numbers(&client.pull_all("%DLQ%g", 0, 0, 1))],
        [[1], [2]]
    );
    expire_log(&server);
    assert_eq!(numbers(&client.pull_all("%DLQ%g", 0, 0, 1)), [2]);
}

#[test]
fn pops_read_the_history_and_retry_what_is_not_acknowledged() {
    let (server, clock, mut client) = start_with_clock("pops", "");
    send(&mut client, "T", 0..100);
    expire_log(&server);
    let pop = Pop { invisible_ms: 100_000, ..Pop::of("T", "g") };
    let mut popped = client.pop_all(&pop, 100);
    assert_eq!(Vec::from_iter(popped.iter().map(|one| one.offset)), Vec::from_iter(0..100));
    popped.remove(7);
    client.batch_ack("g", &popped);
    clock.elapse(100).unwrap();
    let again = until("the retry", || Some(client.pop(&pop).messages).filter(|messages| !messages.is_empty()));
    assert_eq!((again.len(), again[0].body().as_str(), again[0].message.reconsume_times), (1, "7", 1));
}

#[test]
fn queries_by_time_key_and_id_reach_into_the_tier() {
    let (server, clock, mut client) = start_with_clock("queries", "");
    let mut sent = Vec::new();
    // Four parts of 20 messages, 5 hours apart. Only the last is still in the local log.
    for part in 0..4 {
        clock.elapse(part * 5 * 3600).unwrap();
        sent.extend(send(&mut client, "T", part * 20..part * 20 + 20));
        if part < 3 {
            expire_log(&server);
        }
    }
    for ms in [0, 19, 20, 45, 59, 60, 79]
        .into_iter()
        .flat_map(|index| [-1, 0, 1].map(|off| sent[index].store_timestamp_ms + off))
    {
        let count = |holds: &dyn Fn(i64) -> bool| sent.iter().filter(|m| holds(m.store_timestamp_ms)).count() as i64;
        assert_eq!(client.search("T", 0, ms, "LOWER"), count(&|stored| stored < ms), "{ms}");
        assert_eq!(client.search("T", 0, ms, "UPPER"), (count(&|stored| stored <= ms) - 1).max(0), "{ms}");
    }
    let earliest = client.ok(request::GET_EARLIEST_MSG_STORETIME, &[("topic", "T"), ("queueId", "0")], b"");
    assert_eq!(earliest.get("timestamp"), Some(&*sent[0].store_timestamp_ms.to_string()));
    assert_eq!(numbers(&client.query("T", "k3", &[]).1), [3, 13, 23, 33, 43, 53, 63, 73]);
    assert_eq!(numbers(&client.query("T", "k3", &[("maxNum", "3")]).1), [53, 63, 73]);
    assert_eq!(
        numbers(&client.query("T", "k3", &[("endTimestamp", &sent[19].store_timestamp_ms.to_string())]).1),
        [3, 13]
    );
    assert_eq!(numbers(&client.query("T", "id25", &[("_UNIQUE_KEY_QUERY", "true")]).1), [25]);
    assert_eq!(client.query("T", "nothing", &[]).0, response::QUERY_NOT_FOUND);
    let mut view =
        |phy: i64| client.call(request::VIEW_MESSAGE_BY_ID, &[("topic", "T"), ("offset", &phy.to_string())], b"");
    assert_eq!(identities(&Message::all(&view(sent[5].phy_offset).body)), identities(&sent[5..6]));
    assert_eq!(view(sent[5].phy_offset + 1).code, response::SYSTEM_ERROR);
}

#[test]
fn a_batch_queue_is_replayed_from_within_a_batch() {
    let (server, mut client) = start("batches", "");
    client.create_batch_topic("B", "1");
    (0..4).for_each(|batch| _ = client.send_inner_batch("B", 0, &format!("key{batch}"), 5));
    let local = drain(&mut client, Pull::at("B", 0, 7));
    expire_log(&server);
    let replayed = drain(&mut client, Pull::at("B", 0, 7));
    assert_eq!((identities(&replayed), client.bounds("B", 0)), (identities(&local), (0, 20)));
}

#[test]
fn topics_expire_separately_and_the_bucket_shrinks() {
    let (server, clock, mut client) = start_with_clock("expiry", "tieredStoreGraceHours=0");
    for (topic, hours) in [("Day", 24), ("Year", 8760), ("Local", 0)] {
        client.create_topic_with(topic, "1", &format!("+reserve.time={hours}"));
    }
    let (day, year, _) =
        (send(&mut client, "Day", 0..2000), send(&mut client, "Year", 0..10), send(&mut client, "Local", 0..10));
    leave_only_in_tier(&mut client);
    assert!(eventually(|| client.bounds("Local", 0) == (10, 10)));
    assert_replays(&mut client, &day);
    let bytes =
        || objects(&server, "pack").iter().filter_map(|pack| pack.metadata().ok()).map(|of| of.len()).sum::<u64>();
    let before = bytes();
    clock.elapse(25 * 3600).unwrap();
    assert!(eventually(|| client.bounds("Day", 0) == (2000, 2000) && bytes() < before / 10), "{} of {before}", bytes());
    let moved = client.pull(&Pull::at("Day", 0, 0));
    assert_eq!((moved.code, moved.next), (response::PULL_OFFSET_MOVED, 2000));
    assert_replays(&mut client, &year);
    assert_eq!(client.sent("Day", 0, "", b"next").queue_offset, 2000);
}

#[test]
fn a_clock_that_jumps_ahead_expires_no_history() {
    let (_server, clock, mut client) = start_with_clock("clock-step", "tieredStoreGraceHours=0");
    client.create_topic_with("Day", "1", "+reserve.time=24");
    let (_, kept) = (send(&mut client, "Day", 0..10), send(&mut client, "T", 0..10));
    leave_only_in_tier(&mut client);
    clock.set(365 * 24 * 3600).unwrap();
    clock.elapse(25 * 3600).unwrap();
    assert!(eventually(|| client.bounds("Day", 0) == (10, 10)));
    assert_replays(&mut client, &kept);
}

#[test]
fn a_deleted_topic_has_no_history_at_once_and_its_objects_go() {
    let (server, mut client) = start("deletion", "tieredStoreGraceHours=0");
    client.create_topic_with("Filler", "1", "+reserve.time=0");
    let old = send(&mut client, "T", 0..50);
    client.sent("T", 0, "", SECRET.as_bytes());
    expire_log(&server);
    assert_eq!(objects_with(&server, SECRET).len(), 1);
    client.delete_topic("T");
    client.create_topic("T", 1);
    assert_eq!((client.bounds("T", 0), client.query("T", "k1", &[]).0), ((0, 0), response::QUERY_NOT_FOUND));
    assert_eq!(
        client
            .call(request::VIEW_MESSAGE_BY_ID, &[("topic", "T"), ("offset", &old[0].phy_offset.to_string())], b"")
            .code,
        response::SYSTEM_ERROR
    );
    assert!(eventually(|| objects_with(&server, SECRET).is_empty()));
    let new = send(&mut client, "T", 100..110);
    expire_log(&server);
    assert_replays(&mut client, &new);
    assert_eq!(client.bounds("T", 0), (0, 10));
}

#[test]
fn a_backlog_in_the_tier_is_no_loss_and_is_read_only_once_for_its_age() {
    let (server, clock, mut client) = start_with_clock("lag", "");
    client.subscribe("g", "T");
    send(&mut client, "T", 0..50);
    client.commit("g", "T", 0, 10);
    fill(&mut client, SEGMENT_BYTES);
    clock.elapse(2 * 3600).unwrap();
    fill(&mut client, SEGMENT_BYTES);
    expire_log(&server);
    clock.elapse(3 * 3600).unwrap();
    send(&mut client, "T", 50..51);
    let http = Http::of(&server);
    let age_hours = || Some(http.metric("rocketmq_consumer_lag_latency", &[("topic", "T")])? as u64 / 3_600_000);
    assert!(matches!(until("an age", age_hours), 1 | 3), "the age of the commit log stands in");
    assert!(eventually(|| age_hours() == Some(3)));

    // The writer's heartbeat fetches a commit that is in progress, so the count begins after the last one.
    await_snapshot(&mut client);
    wait_for("an idle writer", || {
        let commit = status(&mut client)["commit"].clone();
        stays(|| status(&mut client)["commit"] == commit)
    });
    let gets = status(&mut client)["traffic"]["gets"].clone();
    assert!(eventually(|| http.metric("rocketmq_consumer_lag_messages", &[("topic", "T")]) == Some(41.0)));
    assert!(stays(|| status(&mut client)["traffic"]["gets"] == gets));
    assert!(!server.log().contains("unconsumed"), "{}", server.log());
}

#[test]
fn a_missing_pack_is_named_and_moves_no_offset() {
    let (mut server, mut client) = start("missing", "");
    client.create_topic_with("Filler", "1", "+reserve.time=0");
    await_upload(&mut client); // The audit record of that creation gets a pack of its own.
    send(&mut client, "T", 0..1);
    await_upload(&mut client);
    let (pack, later) = (objects(&server, "pack").into_iter().max().unwrap(), send(&mut client, "T", 1..5));
    expire_log(&server);
    server.kill();
    std::fs::remove_file(&pack).unwrap();
    server.start_stopped();
    let (mut client, name) = (server.client(), pack.file_name().unwrap().to_str().unwrap());
    let (pulled, popped) = (
        client.call(request::PULL_MESSAGE, &pull_header("T"), b""),
        client.pop(&Pop { queue: 0, ..Pop::of("T", "g") }),
    );
    assert!(
        pulled.code == response::SYSTEM_ERROR && pulled.remark.as_ref().unwrap().contains(name),
        "{:?}",
        pulled.remark
    );
    assert!(popped.remark.contains(name) && client.stored_offset("g", "T", 0) == Some(0), "{popped:?}");
    assert_replays(&mut client, &later);
    fails(&server, "tier verify", name);
}
