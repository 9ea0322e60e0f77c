//! Tests queue offsets and consumer offsets. Uses three shards, so that queue owners and connections are on different
//! shards.
//!
//! The labels of `check_healthy`, such as `F01`, only tell the tests apart in failure messages. Groups such as `f05`
//! are named after them.
use crate::common::{Server, Shared};
use uringmq_kit::{Client, Message, Pop, Pull, props, wait_for};
use uringmq_proto::body;
use uringmq_proto::body::stats::ConsumeStats;
use uringmq_proto::codes::{request, response};

static SERVER: Shared = Shared::new("faults-offsets", "shards=3");

/// `QUERY_CORRECTION_OFFSET` returns the smallest offsets of a topic's groups, leaving out those in `filterGroups`.
#[test]
fn a_correction_offset_query_changes_no_offset() {
    let (mut server, mut client) = Server::start("faults-offsets-query", "shards=3").with_topic("Asked", 2);
    client.send_many("Asked", 0, "", 10);
    client.pull_all("Asked", 0, 0, 10);
    for (group, offset) in [("g1", 3), ("g2", 7)] {
        client.create_group(group);
        assert_eq!(client.commit(group, "Asked", 0, offset).code, response::SUCCESS);
    }
    let ask = |client: &mut Client, filter: &str| {
        let ext = [("filterGroups", filter), ("compareGroup", "g2"), ("topic", "Asked")];
        client.text(request::QUERY_CORRECTION_OFFSET, &ext)
    };
    for filter in ["g1", "g2", "g1,g2", " g1 , g2 ", "stranger", ","] {
        ask(&mut client, filter);
        for (group, offset) in [("g1", 3), ("g2", 7)] {
            assert_eq!(client.committed(group, "Asked", 0), Some(offset), "{group} after a question without {filter}");
        }
    }
    assert!(ask(&mut client, "g2").contains(":3"), "the smallest offset of the groups that count");
    for clean in [true, false] {
        server.stop_or_kill(clean);
        let mut client = server.resume();
        for (group, offset) in [("g1", 3), ("g2", 7)] {
            assert_eq!(client.committed(group, "Asked", 0), Some(offset), "{group} after a restart");
        }
    }
    server.check_healthy("F01");
}

/// Pulls at and beyond both ends of a queue, and checks each response code and next offset.
fn pull_around(client: &mut Client, topic: &str, (min, max): (i64, i64)) {
    let mut ask = |offset| {
        let pulled = client.pull(&Pull::at(topic, 0, offset).now());
        assert_eq!((pulled.min, pulled.max), (min, max), "{offset}: {pulled:?}");
        (pulled.code, pulled.next)
    };
    assert_eq!(ask(max), (response::PULL_NOT_FOUND, max), "at the end there is nothing new");
    for beyond in [max + 1, max + 100, 1 << 62, i64::MAX] {
        assert_eq!(ask(beyond), (response::PULL_OFFSET_MOVED, max), "{beyond} is beyond the end");
    }
    for below in [min - 1, -1, -100, i64::MIN] {
        assert_eq!(ask(below), (response::PULL_OFFSET_MOVED, min), "{below} is below the beginning");
    }
    assert_eq!(ask(max - 1), (response::SUCCESS, max));
    let first = client.pull(&Pull { count: 1, ..Pull::at(topic, 0, min).now() });
    assert_eq!((first.code, first.next), (response::SUCCESS, min + 1));
}

#[test]
fn pulls_beyond_the_ends_of_a_queue_get_a_corrected_offset() {
    let server = SERVER.lease();
    let mut client = server.client_with_topic("Ends", 2);
    client.send_many("Ends", 0, "", 20);
    client.pull_all("Ends", 0, 0, 20);
    pull_around(&mut client, "Ends", (0, 20));
    // A pull at the maximum offset is held until a message arrives.
    let mut waiting = server.client();
    let held = waiting.ask_pull(&Pull { suspend_ms: 50_000, ..Pull::at("Ends", 0, 20) });
    client.sent("Ends", 0, "", b"something new");
    let pulled = waiting.pulled(held);
    assert_eq!((pulled.code, pulled.next), (response::SUCCESS, 21), "{pulled:?}");
    assert_eq!(pulled.messages[0].body, b"something new");
    server.check_healthy("F02");
}

/// Checks `SEARCH_OFFSET_BY_TIMESTAMP` around each message's store time and at extreme times, for both boundary types.
fn search_around(client: &mut Client, topic: &str, messages: &[Message]) {
    let (first, last) = (&messages[0], &messages[messages.len() - 1]);
    let times: Vec<i64> = messages.iter().map(|m| m.store_timestamp_ms).collect();
    assert!(times.is_sorted());
    let edges = [0, -1, 1, i64::MIN, i64::MAX, times[0] - 1, last.store_timestamp_ms + 1];
    for at in times.iter().flat_map(|t| [*t - 1, *t, *t + 1]).chain(edges) {
        // `LOWER` finds the first message at or after the time. `UPPER` finds the last at or before it, or else the
        // first.
        let lower = first.queue_offset + times.partition_point(|t| *t < at) as i64;
        let upper = first.queue_offset + (times.partition_point(|t| *t <= at) as i64 - 1).max(0);
        for (boundary, want) in [("", lower), ("LOWER", lower), ("lower", lower), ("UPPER", upper), ("upper", upper)] {
            assert_eq!(client.search(topic, 0, at, boundary), want, "{topic} {boundary} of {at} in {times:?}");
        }
    }
}

#[test]
fn searches_and_resets_by_time_find_the_right_offset() {
    let server = SERVER.lease();
    let mut client = server.client_with_topic("Times", 2);
    for boundary in ["", "LOWER", "UPPER"] {
        for at in [i64::MIN, -1, 0, 1, i64::MAX] {
            assert_eq!(client.search("Times", 1, at, boundary), 0, "an empty queue");
        }
    }
    (0..12).for_each(|n: u32| drop(client.sent("Times", 0, "", n.to_string().as_bytes())));
    let all = client.pull_all("Times", 0, 0, 12);
    search_around(&mut client, "Times", &all);
    // An offset reset to the present or to the end of the queue leaves no lag.
    for time in [i64::MAX, -1, all[11].store_timestamp_ms + 1] {
        let group = format!("f03-{time}");
        client.create_group(&group);
        assert_eq!(client.commit(&group, "Times", 0, 2).code, response::SUCCESS);
        client.reset_offsets(&group, "Times", time);
        let pulled = client.pull(&Pull { group: &group, ..Pull::at("Times", 0, 2).now() });
        assert_eq!(
            (pulled.code, pulled.next),
            (response::PULL_OFFSET_MOVED, 12),
            "a consumer is sent to the end: {pulled:?}"
        );
        assert_eq!(client.committed(&group, "Times", 0), Some(12));
        assert_eq!(lags(&mut client, &group, "Times"), [0]);
    }
    server.check_healthy("F03");
}

/// A kill can keep a group's first POP retry, and lose the offset that the group got with it.
#[test]
fn a_pop_retry_is_lag_even_without_an_offset() {
    let settings = "shards=3\nreplicateState=false\nflushConsumerOffsetInterval=3600000";
    let (mut server, mut client) = Server::start("faults-offsets-retry", settings).with_topic("Popped", 1);
    client.create_group("popping");
    client.sent("Popped", 0, "", b"retried");
    client.pop_all(&Pop { invisible_ms: 100, ..Pop::of("Popped", "popping") }, 1);
    let retries = "%RETRY%popping_Popped";
    wait_for("the retry", || client.has_topic(retries) && client.bounds(retries, 0) == (0, 1));

    let mut client = server.kill_and_start();
    let report = client.ok(request::GET_BROKER_REPORT, &[("consumerGroup", "popping")], b"");
    let report: serde_json::Value = serde_json::from_slice(&report.body).unwrap();
    let rows = report["subscriptions"].as_array().unwrap();
    assert!(rows.iter().any(|row| row["topic"] == retries && row["lag"].as_u64() > Some(0)), "{rows:?}");
}

/// The group's lag on each queue where its offset is not 0, according to `GET_CONSUME_STATS`.
fn lags(client: &mut Client, group: &str, topic: &str) -> Vec<i64> {
    let answer = client.ok(request::GET_CONSUME_STATS, &[("consumerGroup", group), ("topic", topic)], b"");
    let stats: ConsumeStats = body::parse(&answer.body).expect("statistics");
    let committed = stats.offset_table.0.into_values().filter(|o| o.consumer_offset != 0);
    committed.map(|o| o.broker_offset - o.consumer_offset).collect()
}

/// Round 0 leaves a high offset behind, which the later rounds must not see. In round 2, a pull already waits for the
/// first message.
#[test]
fn a_recreated_topic_begins_at_offset_zero() {
    let server = SERVER.lease();
    let (mut client, mut waiting) = (server.client(), server.client());
    for round in 0..3 {
        client.create_topic("Anew", 1);
        client.subscribe("f05", "Anew");
        assert!(matches!(client.committed("f05", "Anew", 0), None | Some(0)), "round {round}: a stale offset");
        let pull = |at| Pull { group: "f05", suspend_ms: 600_000, ..Pull::at("Anew", 0, at) };
        if round == 0 {
            client.send_many("Anew", 0, "", 1000);
            client.pull_all("Anew", 0, 0, 1000);
            assert_eq!(client.commit("f05", "Anew", 0, 1000).code, response::SUCCESS);
        } else {
            let held = (round == 2).then(|| waiting.ask_pull(&pull(0)));
            (0..10).for_each(|n: i64| assert_eq!(client.sent("Anew", 0, "", b"x").queue_offset, n));
            if let Some(held) = held {
                assert!(!waiting.pulled(held).messages.is_empty());
            }
            assert_eq!(client.pull_all("Anew", 0, 0, 10).len(), 10, "round {round}");
            assert!(lags(&mut client, "f05", "Anew").iter().all(|lag| *lag >= 0));
            assert_eq!(client.commit("f05", "Anew", 0, 10).code, response::SUCCESS);
            assert_eq!(lags(&mut client, "f05", "Anew"), [0]);
        }
        let end = client.bounds("Anew", 0).1;
        let held = waiting.ask_pull(&pull(end));
        client.delete_topic("Anew");
        let answer = waiting.pulled(held); // times out unless the deletion wakes the pull
        assert!(answer.code != response::SUCCESS && answer.messages.is_empty(), "{answer:?}");
    }
    server.check_healthy("F05");
}

/// If `topics.json` was lost or replaced, offsets can exist for an unknown topic. They must not apply to a new topic of
/// that name.
#[test]
fn offsets_of_an_unknown_topic_are_deleted_when_it_is_created() {
    let mut server = Server::start("faults-offsets-ghost", "shards=3\nflushConsumerOffsetInterval=100");
    let mut client = server.client_with_topic("Known", 1);
    client.create_group("f05");
    assert_eq!(client.commit("f05", "Known", 0, 7).code, response::SUCCESS);
    assert!(server.stop().success());
    server.edit_table("consumerOffset.json", "\"Known@f05\"", "\"Ghost@f05\"");
    let mut client = server.resume();
    client.create_topic("Ghost", 1);
    assert_eq!(client.stored_offset("f05", "Ghost", 0), None);
    client.send_many("Ghost", 0, "", 3);
    client.pull_all("Ghost", 0, 0, 3);
    assert!(lags(&mut client, "f05", "Ghost").iter().all(|lag| (0..=3).contains(lag)));
    assert_eq!(server.restart().committed("f05", "Ghost", 0), Some(0), "none is stored: the queue begins at 0");
    server.check_healthy("F05");
}

const START_MODES: [&str; 3] = ["CONSUME_FROM_LAST_OFFSET", "CONSUME_FROM_FIRST_OFFSET", "CONSUME_FROM_TIMESTAMP"];

/// A new group's offset is 0 while the queue's first message exists, unless it wants to start at a time.
/// Clients depend on this behaviour of the Apache broker.
#[test]
fn a_new_group_starts_at_offset_zero_while_the_first_message_exists() {
    let server = SERVER.lease();
    let mut client = server.client_with_topic("Small", 1);
    client.send_many("Small", 0, "", 10);
    client.pull_all("Small", 0, 0, 10);
    for mode in START_MODES {
        let group = format!("f06-{mode}");
        client.heartbeat(&group, "Small", ("TAG", "*"), mode);
        let start = (mode != "CONSUME_FROM_TIMESTAMP").then_some(0);
        assert_eq!(client.committed(&group, "Small", 0), start, "{mode}");
        assert_eq!(client.stored_offset(&group, "Small", 0), None, "{mode}");
    }
    server.check_healthy("F06");
}

/// Checks out-of-range pulls, searches by time and a new group's offset on a queue whose first segment has been
/// deleted.
#[test]
fn pulls_searches_and_new_groups_follow_the_deletion_of_the_first_segment() {
    let server = Server::start("faults-offsets-head", "shards=3\ncleanResourceInterval=200");
    let mut client = server.client_with_topic("Head", 2);
    let body = vec![b'x'; 900 << 10];
    (0..14).for_each(|_| drop(client.sent("Head", 0, "", &body))); // a segment has 8 MiB
    client.pull_all("Head", 0, 0, 14);
    client.update_config("fileReservedTime=0");
    wait_for("the first segment is deleted", || {
        client.ok(request::DELETE_EXPIRED_COMMITLOG, &[], b"");
        client.bounds("Head", 0).0 > 0
    });
    let (min, max) = client.bounds("Head", 0);
    assert!((1..14).contains(&min) && max == 14, "{min} {max}");
    pull_around(&mut client, "Head", (min, max));
    let kept = client.pull_all("Head", 0, min, (max - min) as usize);
    search_around(&mut client, "Head", &kept);
    for mode in START_MODES {
        let group = format!("f06-{mode}");
        client.heartbeat(&group, "Head", ("TAG", "*"), mode);
        let at_creation = (mode == "CONSUME_FROM_LAST_OFFSET").then_some(max);
        assert_eq!(client.committed(&group, "Head", 0), at_creation, "{mode}");
    }
    server.check_healthy("F02, F03, F06 without the head");
}

#[test]
fn following_the_next_offset_finds_a_rare_tag_match() {
    let server = SERVER.lease();
    let mut client = server.client_with_topic("Rare", 1);
    let (other, wanted) = (props(&[("TAGS", "Other")]), props(&[("TAGS", "Wanted")]));
    let items: Vec<(&[u8], &str)> = vec![(b"no", &other); 1000];
    for _ in 0..100 {
        let sent = client.send_batch("Rare", 0, &items);
        assert_eq!(sent.code, response::SUCCESS, "{}", sent.remark);
    }
    let at = client.sent("Rare", 0, &wanted, b"yes").queue_offset;
    assert_eq!(at, 100_000);
    let mut pull = Pull { suspend_ms: 1000, ..Pull::at("Rare", 0, 0).of("Wanted") };
    let mut found = Vec::new();
    while found.is_empty() {
        let pulled = client.pull(&pull);
        let range = pull.offset..pulled.next;
        if pulled.code == response::PULL_NOT_FOUND && pull.offset <= at {
            continue; // dispatch to the consume queue may lag behind the log
        }
        assert!(pulled.next > pull.offset, "it goes nowhere from {}: {pulled:?}", pull.offset);
        assert!(matches!(pulled.code, response::SUCCESS | response::PULL_RETRY_IMMEDIATELY), "{pulled:?}");
        assert!(pulled.messages.iter().all(|m| range.contains(&m.queue_offset)), "{range:?}: {pulled:?}");
        pull.offset = pulled.next;
        found = pulled.messages;
    }
    assert_eq!((found.len(), found[0].queue_offset, found[0].body.as_slice()), (1, at, &b"yes"[..]));
    assert_eq!(pull.offset, at + 1);
    server.check_healthy("F07");
}
