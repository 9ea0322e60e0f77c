//! An export and its import keep a message's meaning: its delay, message group, tombstone and destination.
use super::dead_letters::{add_letters, retries};
use super::*;
use crate::common::clock;
use crate::common::halves::{COMMIT, end, send_half};
use uringmq_kit::{Message, stays};
use uringmq_proto::codes::response;
use uringmq_proto::sharding;

fn create_with(server: &Server, client: &mut Client, topic: &str, queues: &str, attributes: &str) {
    client.create_topic_with(topic, queues, attributes);
    await_route(server, topic);
}

fn copy(server: &Server, from: &str, to: &str, flags: &str) {
    run(server, &format!("export -t {from} -o {from}.jsonl{flags}")).succeeds();
    run(server, &format!("import {from}.jsonl -t {to}")).succeeds();
}

/// The queue, the body and the properties that an application has set.
fn meanings(client: &mut Client, topic: &str, queues: i32) -> Vec<(i32, String, Vec<Option<String>>)> {
    let meaning = |message: Message| {
        let names = ["UNIQ_KEY", "KEYS", "TAGS", "region", "_SYS_MSG_PRIORITY_", "__LITE_TOPIC"];
        (message.queue_id, message.text(), names.map(|name| message.prop(name).map(str::to_owned)).into())
    };
    (0..queues).flat_map(|queue| client.stored_messages(topic, queue)).map(meaning).collect()
}

#[test]
fn every_kind_of_topic_is_copied_unchanged() {
    let (server, mut client) = start("trip-kinds", "enableLmq=true\nenableMultiDispatch=true");
    for (kind, attributes, queues, more) in [
        ("Normal", "+message.type=NORMAL", 2, ("region", "eu")),
        ("Deduplicated", "+dedup.window=600", 2, ("region", "eu")),
        ("Priority", "+message.type=PRIORITY", 2, ("_SYS_MSG_PRIORITY_", "1")),
        ("Lite", "+message.type=LITE", 1, ("__LITE_TOPIC", "room")),
        ("Compacted", "+cleanup.policy=COMPACTION", 1, ("region", "eu")),
        ("Transacted", "+message.type=TRANSACTION", 1, ("region", "eu")),
    ] {
        let target = format!("{kind}Copy");
        for topic in [kind, &target] {
            create_with(&server, &mut client, topic, &queues.to_string(), attributes);
        }
        let properties = |id| props(&[("UNIQ_KEY", id), ("KEYS", "key"), ("TAGS", "tag"), more]);
        client.sent(kind, queues - 1, &properties("first"), b"first");
        match kind {
            "Compacted" => {
                assert_eq!(client.send_batch(kind, 0, &[(b"", &properties("tombstone"))]).code, response::SUCCESS)
            }
            "Transacted" => {
                let half = send_half(&mut client, kind, 0, "p", "committed", &[more]);
                end(&mut client, "p", &half, COMMIT);
            }
            _ => drop(client.sent(kind, queues - 1, &properties("second"), b"second")),
        }
        client.await_end(kind, queues - 1, 2);
        copy(&server, kind, &target, "");
        client.await_end(&target, queues - 1, 2);
        assert_eq!(meanings(&mut client, &target, queues), meanings(&mut client, kind, queues), "{kind}");
    }
}

#[test]
fn a_written_tombstone_without_a_queue_reaches_the_queue_of_its_key() {
    let (server, mut client) = start("trip-tombstone", "");
    create_with(&server, &mut client, "State", "4", "+cleanup.policy=COMPACTION");
    client.sent("State", 2, "KEYS\u{1}k\u{2}", b"value");
    std::fs::write(server.dir.join("delete.jsonl"), r#"{"keys":"k","body":"","bodyBytes":0}"#).unwrap();
    run(&server, "import delete.jsonl -t State").succeeds();
    client.await_end("State", 2, 2);
    let stored = meanings(&mut client, "State", 4);
    assert_eq!(Vec::from_iter(stored.iter().map(|(queue, body, _)| (*queue, body.as_str()))), [(2, "value"), (2, "")]);
}

#[test]
fn the_messages_of_a_stored_batch_are_imported_one_by_one() {
    let (server, mut client) = start("trip-batch", "");
    client.create_batch_topic("B", "1");
    await_route(&server, "B");
    client.send_inner_batch("B", 0, "key", 5);
    client.await_end("B", 0, 5);
    copy(&server, "B", "T", "");
    assert_eq!(client.pull_all("T", 0, 0, 5).len(), 5);
}

#[test]
fn waiting_messages_keep_their_time_and_delivered_ones_do_not_wait_again() {
    let (server, clock) = clock::start("on-call-trip-timers", "brokerName=broker-a\nshards=2\nmessageDelayLevel=1h");
    let mut client = server.client();
    for topic in ["T", "Copy"] {
        create(&server, &mut client, topic, 1);
    }
    for (body, delay) in
        [("due", ("TIMER_DELAY_SEC", "1")), ("timer", ("TIMER_DELAY_SEC", "7200")), ("level", ("DELAY", "1"))]
    {
        client.sent("T", 0, &props(&[("UNIQ_KEY", body), delay]), body.as_bytes());
    }
    client.await_end("T", 0, 1);
    copy(&server, "T", "Copy", " --waiting");
    for (hours, count) in [(0, 1), (1, 2), (2, 3)] {
        clock.elapse(hours * 3610).unwrap();
        client.await_end("Copy", 0, count);
        assert!(
            stays(|| client.bounds("Copy", 0).1 == count),
            "after {hours} h: {:?}",
            meanings(&mut client, "Copy", 1)
        );
    }
    assert_eq!(Vec::from_iter(client.stored_messages("Copy", 0).iter().map(Message::text)), ["due", "level", "timer"]);
}

#[test]
fn a_message_group_is_placed_where_its_next_message_will_go() {
    let (server, mut client) = start("trip-fifo", "");
    for (topic, queues) in [("Four", "4"), ("Eight", "8")] {
        create_with(&server, &mut client, topic, queues, "+message.type=FIFO");
    }
    let groups = Vec::from_iter((0..8).map(|number| format!("order-{number}")));
    for (body, group) in ["1", "2"].iter().flat_map(|body| groups.iter().map(move |group| (body, group))) {
        client.sent("Four", sharding::queue_of(group, 4) as i32, &props(&[("__SHARDINGKEY", group)]), body.as_bytes());
    }
    assert!(eventually(|| meanings(&mut client, "Four", 4).len() == 16));
    copy(&server, "Four", "Eight", "");
    assert!(eventually(|| meanings(&mut client, "Eight", 8).len() == 16));
    for group in &groups {
        let queue = client.stored_messages("Eight", sharding::queue_of(group, 8) as i32);
        let own = queue.iter().filter(|message| message.prop("__SHARDINGKEY") == Some(group));
        assert_eq!(Vec::from_iter(own.map(Message::text)), ["1", "2"], "{group}");
    }
}

#[test]
fn an_exported_dead_letter_needs_a_destination_and_reaches_it() {
    let (server, mut client) = start("trip-letters", "");
    add_letters(&server, &mut client, 0..2);
    client.await_end("%DLQ%g", 0, 2);
    run(&server, "dlq export -g g -o letters").succeeds();
    assert_has(&refusal(&server, "import letters"), "Add -t %RETRY%g to deliver it to its group, -t T for all groups");
    for topic in ["%RETRY%g", "T"] {
        run(&server, &format!("import letters -t {topic}")).succeeds();
        client.await_end(topic, 0, 2);
    }
    assert_eq!((retries(&mut client), client.bounds("%DLQ%g", 0).1), (vec![0, 1], 2));
    let origins =
        ["%RETRY%g", "T"].map(|topic| client.stored_messages(topic, 0)[0].prop("RETRY_TOPIC").map(str::to_owned));
    assert_eq!(origins, [Some("T".to_owned()), None]);
}
