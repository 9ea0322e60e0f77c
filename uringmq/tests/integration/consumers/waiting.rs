//! Messages that the broker stores again: at the limits of a record and of a segment, and without their topic.
use crate::common::clock;
use crate::common::halves::{COMMIT, end, send_half, try_end};
use crate::common::state::bodies;
use crate::common::timers::await_pending_timers;
use uringmq_kit::{Client, Message, Pop, eventually, longest_accepted, now_ms, props, stays};
use uringmq_proto::codes::response;

const SETTINGS: &str =
    "brokerName=broker-a\nmessageDelayLevel=10m\nchannelExpiredTimeout=36000000000\ntransactionTimeOut=36000000";
const WAITS: [(&str, &str); 2] = [("DELAY", "1"), ("TIMER_DELAY_SEC", "600")];

#[track_caller]
fn await_all(client: &mut Client, topic: &str, count: usize) -> Vec<Message> {
    assert!(eventually(|| client.bounds(topic, 0).1 == count as i64), "{topic}: {:?}", client.bounds(topic, 0));
    client.pull_all(topic, 0, 0, count)
}

/// Takes the two messages that wait for `topic` through their delivery, a send-back, the dead-letter topic, a POP
/// retry, and the move of the send-backs when their group begins to pop. Returns the copies of each stage.
fn copies(client: &mut Client, clock: &uringmq_kit::Clock, topic: &str) -> [Vec<Message>; 5] {
    clock.elapse(601).unwrap();
    let due = await_all(client, topic, 2);
    for message in &due {
        client.send_back(message, "g", "1", "16");
        client.dead_letter(message, "g");
    }
    client.pop_all(&Pop::of(topic, "h"), 2);
    clock.elapse(1202).unwrap();
    let [retried, dead, revived] =
        ["%RETRY%g", "%DLQ%g", &format!("%RETRY%h_{topic}")].map(|to| await_all(client, to, 2));
    let moved_to = format!("%RETRY%g_{topic}");
    let pop = Pop { invisible_ms: 600_000, ..Pop::of(topic, "g") };
    let has_moved = eventually(|| {
        client.pop(&pop);
        client.bounds(&moved_to, 0).1 > 0
    });
    assert!(has_moved, "{moved_to} is empty");
    [due, retried, dead, revived, await_all(client, &moved_to, 2)]
}

#[test]
fn full_properties_survive_every_copy() {
    let (server, clock) = clock::start("waiting-properties", &format!("{SETTINGS}\nshards=8"));
    let mut client = server.client_with_topic("T", 1);
    let longs =
        WAITS.map(|wait| longest_accepted(|long| client.send("T", 0, &props(&[wait, ("long", long)]), b"x").code));
    let stages = copies(&mut client, &clock, "T");
    for stage in &stages {
        assert!(longs.iter().all(|long| stage.iter().any(|message| message.prop("long") == Some(long.as_str()))));
    }
    assert!(stages[1].iter().all(|retry| retry.prop("RETRY_TOPIC") == Some("T")));
    assert!(stages[3].iter().all(|retry| retry.prop("ORIGIN_GROUP") == Some("h")));
}

#[test]
fn a_message_that_fills_a_segment_survives_every_copy() {
    const TOPIC: &str = "LongerThanTheSystemTopics";
    let (server, clock) =
        clock::start("waiting-segment", &format!("{SETTINGS}\nshards=1\nmappedFileSizeCommitLog=65536"));
    let mut client = server.client_with_topic(TOPIC, 1);
    let sizes = WAITS.map(|wait| {
        let is_taken =
            |bytes: &usize| client.send(TOPIC, 0, &props(&[wait]), &vec![7; *bytes]).code == response::SUCCESS;
        (65_000..65_400).rev().find(is_taken).expect("a body that fits")
    });
    for stage in copies(&mut client, &clock, TOPIC) {
        assert!(sizes.iter().all(|bytes| stage.iter().any(|message| message.body.len() == *bytes)));
    }
}

#[test]
fn no_copy_reaches_a_recreated_topic() {
    let (server, clock) = clock::start("waiting-recreated", &format!("{SETTINGS}\nshards=8"));
    let mut client = server.client_with_topic("T", 1);
    client.sent("T", 0, "", b"pulled");
    let pulled = await_all(&mut client, "T", 1).remove(0);
    let half = send_half(&mut client, "T", 0, "p", "half", &[]);
    for wait in WAITS {
        client.send_many("T", 0, &props(&[wait]), 20);
    }
    client.delete_topic("T");
    client.create_topic("T", 1);
    client.send_back(&pulled, "g", "1", "16");
    client.dead_letter(&pulled, "g");
    assert_eq!(try_end(&mut client, "p", &half, COMMIT, false).code, response::TOPIC_NOT_EXIST);
    for wait in WAITS {
        client.sent("T", 0, &props(&[wait]), b"new");
    }
    clock.elapse(601).unwrap();
    await_all(&mut client, "T", 2);
    assert_eq!(bodies(&mut client, "T"), ["new", "new"]);
    assert!(eventually(|| client.statistic::<i64>("timerSkipped") == 20));
    assert_eq!(["%RETRY%g", "%DLQ%g"].map(|topic| client.bounds(topic, 0).1), [0, 0]);
}

/// `timerStopEnqueue` keeps the cancellation off the wheel, as a slow disk or a backlog of timers would.
fn cancels_while_enqueuing_lags(name: &str, cancel: fn(&mut Client, &[(&str, &str)])) {
    let (server, clock) = clock::start(name, &format!("{SETTINGS}\nshards=2"));
    let mut client = server.client_with_topic("T", 1);
    let date = (now_ms() + 600_000).to_string();
    for key in ["goes", "stays"] {
        client.sent("T", 0, &props(&[("UNIQ_KEY", key), ("TIMER_DELIVER_MS", &date)]), key.as_bytes());
    }
    await_pending_timers(&mut client, "T", 2);
    client.update_config("timerStopEnqueue=true");
    cancel(&mut client, &[("TIMER_DEL_UNIQKEY", "goes"), ("TIMER_DELIVER_MS", &date)]);
    clock.elapse(601).unwrap();
    assert!(stays(|| !bodies(&mut client, "T").contains(&"goes".to_owned())));
    client.update_config("timerStopEnqueue=false");
    assert_eq!(await_all(&mut client, "T", 1)[0].body, b"stays");
}

#[test]
fn a_send_cancels_its_timer_while_enqueuing_lags() {
    cancels_while_enqueuing_lags("waiting-cancel", |client, pairs| drop(client.sent("T", 0, &props(pairs), b"0")));
}

#[test]
fn a_commit_cancels_its_timer_while_enqueuing_lags() {
    cancels_while_enqueuing_lags("waiting-cancel-commit", |client, pairs| {
        let half = send_half(client, "T", 0, "p", "cancel", pairs);
        end(client, "p", &half, COMMIT);
    });
}
