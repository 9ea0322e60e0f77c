//! A message is charged only with attempts that an application could have made.
//!
//! Each *charge* raises its count of deliveries. A pop with an `attempt` id is ordered (FIFO), and one with
//! `invisible_ms: 0` fails at once. An ordered pop gives the counts in `orderCountInfo`, where only a message that has
//! failed has an entry with `qo`. A change with `spare=true` releases the message of a consumer that died, without a
//! charge.
use super::{fill, pop, settings};
use crate::common::lite::{ack_ext, handle, pop_ext};
use crate::common::{Server, lite_consumer};
use serde_json::json;
use std::collections::BTreeSet;
use uringmq_kit::{Client, Message, Pop, Popped, eventually};
use uringmq_proto::codes::{request, response};

/// The number of failures of a response's last message, from `orderCountInfo`.
fn failures(counts: &str) -> i32 {
    counts.rsplit(' ').next().unwrap().parse().unwrap()
}

fn places(popped: &[Popped]) -> BTreeSet<(i32, i64)> {
    popped.iter().map(|popped| (popped.queue, popped.offset)).collect()
}

#[test]
fn a_failed_fifo_batch_returns_one_by_one_and_only_its_first_is_charged() {
    let mut server = Server::start("popping-poison", &settings(2));
    let mut client = server.client();
    fill(&mut client, "T", 1, 20);
    let failing = |attempt| Pop { attempt, invisible_ms: 0, ..pop("T", 10) };
    assert_eq!(client.pop(&failing("batch")).messages.len(), 10);
    for (attempt, count) in [("a", 1), ("a", 1), ("b", 2)] {
        let answer = client.pop(&failing(attempt));
        assert_eq!((answer.bodies(), failures(&answer.counts)), (vec!["0".into()], count));
    }
    let mut client = server.restart();
    for offset in 0..10 {
        let answer = client.pop(&Pop { attempt: &offset.to_string(), ..pop("T", 10) });
        assert_eq!(answer.bodies(), [offset.to_string()]);
        assert_eq!(failures(&answer.counts), if offset == 0 { 3 } else { 0 });
        client.acked("g", &answer.messages[0]);
    }
    assert_eq!(client.pop(&failing("next")).messages.len(), 10);
}

#[test]
fn a_failed_lite_batch_returns_one_by_one_and_only_its_first_is_charged() {
    let server = Server::start("popping-poison-lite", &settings(2));
    let mut client = lite_consumer::prepare(&server);
    (0..3).for_each(|offset| lite_consumer::send(&mut client, "a", offset));
    lite_consumer::subscribe(&mut client, lite_consumer::ME, "a");
    let failing = pop_ext(lite_consumer::ME, "32", "0", "30000");
    assert_eq!(client.ok(request::POP_LITE_MESSAGE, &failing, b"").get("orderCountInfo"), Some("0;0;0"));
    for (offset, counts) in [("0", "0 qo0%0 1"), ("1", "0"), ("2", "0")] {
        let answer = client.ok(request::POP_LITE_MESSAGE, &failing, b"");
        assert_eq!(answer.get("orderCountInfo"), Some(counts));
        assert_eq!(Message::all(&answer.body)[0].body, format!("a{offset}").as_bytes());
        client.ok(request::ACK_MESSAGE, &ack_ext("P", "g", "a", offset, &handle(&answer)), b"");
    }
}

#[test]
fn failed_fifo_messages_of_two_queues_come_in_separate_responses() {
    let server = Server::start("popping-suspects", &settings(2));
    let mut client = server.client();
    fill(&mut client, "T", 2, 1);
    assert_eq!(client.pop(&Pop { attempt: "a", invisible_ms: 0, ..pop("T", 32) }).messages.len(), 2);
    assert_eq!(["b", "c", "d"].map(|attempt| client.pop(&Pop { attempt, ..pop("T", 32) }).messages.len()), [1, 1, 0]);
}

#[test]
fn plain_retries_make_their_last_attempts_in_separate_responses() {
    let server = Server::start("popping-last", &settings(2));
    let mut client = server.client();
    client.update_group(json!({"groupName": "g", "consumeEnable": true, "retryMaxTimes": 2}));
    fill(&mut client, "T", 1, 3);
    for retries in [3, 6] {
        assert_eq!(client.pop(&Pop { invisible_ms: 0, ..pop("T", 32) }).messages.len(), 3);
        client.await_end("%RETRY%g_T", 0, retries);
    }
    for body in ["0", "1", "2"] {
        assert_eq!(client.pop(&pop("T", 32)).bodies(), [body]);
    }
}

#[test]
fn a_message_is_spared_only_one_attempt() {
    let server = Server::start("popping-spared", &settings(2));
    let mut client = server.client();
    for (topic, attempts) in [("Plain", [""; 4]), ("Fifo", ["a", "b", "c", "d"])] {
        fill(&mut client, topic, 1, 1);
        let counts = attempts.map(|attempt| {
            let answer = client.pop(&Pop { attempt, ..pop(topic, 1) }.held());
            assert_eq!(client.try_change("g", &answer.messages[0], 0, &[("spare", "true")]).code, response::SUCCESS);
            if attempt.is_empty() { answer.messages[0].message.reconsume_times } else { failures(&answer.counts) }
        });
        assert_eq!(counts, [0, 0, 1, 2], "{topic}");
    }
}

#[test]
fn a_repeated_attempt_id_gets_the_lost_batches_on_any_connection() {
    for shards in [1, 4] {
        let server = Server::start(&format!("popping-repeated-{shards}"), &settings(shards));
        let mut client = server.client();
        fill(&mut client, "T", 8, 2);
        let repeated = Pop { attempt: "a", ..pop("T", 5) };
        let lost = client.pop_all(&repeated, 5);
        fill(&mut client, "T", 8, 5);
        for _ in 0..8 {
            let answer = server.client().pop(&repeated);
            assert_eq!(places(&answer.messages), places(&lost));
            assert!(!answer.counts.contains("qo"), "no attempt is counted: {}", answer.counts);
        }
    }
}

#[test]
fn a_repeated_attempt_id_gets_the_lost_lite_batch() {
    let server = Server::start("popping-repeated-lite", &settings(2));
    let mut client = lite_consumer::prepare(&server);
    lite_consumer::send(&mut client, "a,b,c", 0);
    lite_consumer::subscribe(&mut client, lite_consumer::ME, "a,b,c");
    let ext = [pop_ext(lite_consumer::ME, "1", "3600000", "30000"), vec![("attemptId", "a")]].concat();
    let [lost, again] = [(); 2].map(|()| client.ok(request::POP_LITE_MESSAGE, &ext, b""));
    assert_eq!((&again.body, again.get("orderCountInfo")), (&lost.body, Some("0")));
}

/// The consumer reads nothing, so the broker cannot write the last of its large responses.
#[test]
fn a_pop_whose_connection_closes_before_the_response_is_no_attempt() {
    const QUEUES: i32 = 12;
    let (server, mut client) = Server::start("popping-closed", &settings(1)).with_topic("T", QUEUES);
    let groups = [("plain", "", ""), ("fifo", "lost", "next")];
    let mut deaf = server.client();
    let mut park = |client: &mut Client, queue, group, attempt| {
        deaf.ask_pop(&Pop { queue, group, attempt, poll_ms: 600_000, ..pop("T", 1) });
        client.await_polling("T", group, queue, 1);
    };
    for (group, attempt, _) in groups {
        (0..QUEUES).for_each(|queue| park(&mut client, queue, group, attempt));
    }
    for queue in 0..QUEUES {
        client.sent("T", queue, "", &vec![b'x'; 2 << 20]);
    }
    assert!(eventually(|| groups.iter().all(|(group, ..)| client.polling("T", group, QUEUES - 1) == 0)));
    drop(deaf);
    for (group, _, attempt) in groups {
        let answer = client.pop(&Pop { group, attempt, ..pop("T", 1) }.held());
        assert_eq!(answer.code, response::SUCCESS, "{group}");
        assert_eq!((answer.messages[0].message.reconsume_times, answer.counts.contains("qo")), (0, false));
    }
}
