//! POP consumption: acknowledged messages are not redelivered and unacknowledged ones are, across shards, restarts and
//! kill -9. Also covers invalid parameters, long retry topic names, the in-flight threshold, and the header fields and
//! receipt handles that clients depend on.
//!
//! A popped message is hidden from its group for its *invisible time*. Unless it is acknowledged by then, it is
//! *revived* into the group's retry topic. A pop without messages gets `POLLING_TIMEOUT`, and a *held* one waits for
//! messages first. A queue id of -1 means any queue. A pop with an `attempt` id is *ordered*.
//!
//! `clock.elapse(s)` puts the broker's clock `s` seconds ahead of the machine's. It takes a total, not an increment.
use crate::common::{End, Server, clock};
use std::collections::{BTreeMap, BTreeSet};
use uringmq_kit::{Client, Clock, Pop, Popped, now_ms, props};
use uringmq_proto::codes::{request, response};

/// The receipt handles that the tests' client builds contain this name.
const SETTINGS: &str = "brokerName=broker-a";
/// An invisible time that passes only when a test moves the clock. Up to 120 s, which is twice as much, the broker
/// stores a pop's checkpoint directly in the revive topic, and not as a timer. `owed_pops/` tests longer times.
const INVISIBLE_S: i64 = 60;
const INVISIBLE_MS: i64 = INVISIBLE_S * 1000;

fn start(name: &str, settings: &str) -> Server {
    Server::start(name, &format!("{SETTINGS}\n{settings}"))
}

fn start_with_clock(name: &str, settings: &str) -> (Server, Clock) {
    clock::start(name, &format!("{SETTINGS}\n{settings}"))
}

/// Lets a sentinel message expire, and asserts that the group gets no other. Any message whose invisible time is over
/// would be redelivered before it. The sentinel adds one message to the retry topic.
fn assert_nothing_is_revived(client: &mut Client, pop: &Pop<'_>) {
    client.sent(pop.topic, 0, "", b"sentinel");
    assert_eq!(client.pop(&Pop { invisible_ms: 1000, ..*pop }).bodies(), ["sentinel"]);
    let again = client.pop(&pop.held());
    assert_eq!(again.bodies(), ["sentinel"]);
    client.acked(pop.group, &again.messages[0]);
}

/// Sends `count` messages round-robin to a topic's queues, and returns their bodies.
fn send(client: &mut Client, topic: &str, queues: i32, count: usize) -> BTreeSet<String> {
    (0..count)
        .map(|number| {
            let body = format!("m{number:03}");
            client.sent(topic, number as i32 % queues, &props(&[("TAGS", "a")]), body.as_bytes());
            body
        })
        .collect()
}

fn bodies(popped: &[Popped]) -> BTreeSet<String> {
    popped.iter().map(Popped::body).collect()
}

/// The number of messages in the group's POP retry topic for `topic`.
fn retried(client: &mut Client, group: &str, topic: &str) -> i64 {
    client.bounds(&format!("%RETRY%{group}_{topic}"), 0).1
}

/// Acknowledges half of the popped messages, and asserts that exactly the other half is redelivered, once, as retries.
fn unacked_messages_are_redelivered(name: &str, settings: &str) {
    let (server, clock) = start_with_clock(name, settings);
    let mut client = server.client_with_topic("popped", 4);
    let sent = send(&mut client, "popped", 4, 40);
    let pop = Pop { invisible_ms: INVISIBLE_MS, ..Pop::of("popped", "g") };
    let first = client.pop_all(&pop, 40);
    assert_eq!((bodies(&first), first.len()), (sent, 40), "each once");
    assert_eq!(client.pop(&pop).code, response::POLLING_TIMEOUT, "all are invisible");
    let (acked, unacked): (Vec<Popped>, Vec<Popped>) =
        first.into_iter().partition(|popped| popped.message.queue_offset % 2 == 0);
    client.ack_each("g", &acked);
    clock.elapse(INVISIBLE_S).expect("the clock moves");
    let second = client.pop_all(&pop, unacked.len());
    assert_eq!((bodies(&second), second.len()), (bodies(&unacked), unacked.len()));
    for popped in &second {
        let message = &popped.message;
        assert_eq!((message.topic.as_str(), message.reconsume_times), ("popped", 1));
        assert_eq!((message.prop("TAGS"), message.prop("ORIGIN_GROUP")), (Some("a"), Some("g")));
        let was = unacked.iter().find(|was| was.message.body == message.body).expect("one of them");
        // The second field of a receipt handle is the time of the pop.
        let first_pop_ms = was.handle.split(' ').nth(1);
        assert_eq!(
            (message.prop("1ST_POP_TIME"), message.born_timestamp_ms),
            (first_pop_ms, was.message.born_timestamp_ms)
        );
    }
    // An acknowledgement may name either the original topic or the retry topic.
    for (number, popped) in second.iter().enumerate() {
        let topic = if number % 2 == 0 { popped.topic.clone() } else { "popped".to_owned() };
        client.acked("g", &Popped { topic, ..popped.clone() });
    }
    clock.elapse(2 * INVISIBLE_S).expect("the clock moves");
    assert_nothing_is_revived(&mut client, &pop);
    assert_eq!(retried(&mut client, "g", "popped"), unacked.len() as i64 + 1);
    server.check_healthy(name);
}

#[test]
fn unacked_messages_are_redelivered_on_one_shard() {
    unacked_messages_are_redelivered("pop-1", "shards=1");
}

#[test]
fn unacked_messages_are_redelivered_on_two_shards() {
    unacked_messages_are_redelivered("pop-2", "shards=2\nflushDiskType=SYNC_FLUSH");
}

#[test]
fn unacked_messages_are_redelivered_on_four_shards() {
    unacked_messages_are_redelivered("pop-4", "shards=4");
}

/// Groups consume independently, and two clients of one group get each message once between them. Messages that do not
/// match the filter are skipped.
#[test]
fn groups_pop_independently_and_members_split_the_messages() {
    let server = start("pop-groups", "shards=2");
    let (mut one, mut two) = (server.client(), server.client());
    one.create_topic("shared", 4);
    let sent = send(&mut one, "shared", 4, 64);
    for number in 0..8 {
        one.sent("shared", number % 4, &props(&[("TAGS", "b")]), format!("b{number}").as_bytes());
    }
    let pop = Pop { count: 5, expression: "a", ..Pop::of("shared", "g") };
    let mut seen: BTreeMap<String, usize> = BTreeMap::new();
    let mut count = 0;
    while count < 64 {
        for client in [&mut one, &mut two] {
            let answer = client.pop(&pop);
            assert!(
                answer.messages.len() <= 5 && matches!(answer.code, response::SUCCESS | response::POLLING_TIMEOUT),
                "{answer:?}"
            );
            count += answer.messages.len();
            answer.messages.iter().for_each(|popped| *seen.entry(popped.body()).or_default() += 1);
        }
    }
    assert_eq!((seen.keys().cloned().collect::<BTreeSet<_>>(), count), (sent.clone(), 64), "each once");
    assert_eq!(bodies(&two.pop_all(&Pop { expression: "b", ..Pop::of("shared", "h") }, 8)).len(), 8);
    let all = two.pop_all(&Pop::of("shared", "i"), 72);
    assert_eq!(all.len(), 72);
    server.check_healthy("groups");
}

/// A pop with an out-of-range count, invisible time or queue id, or with an invalid topic, filter or group, is
/// rejected.
#[test]
fn invalid_pops_are_refused() {
    let (server, mut client) = start("pop-odd", "shards=2").with_topic("odd", 1);
    client.sent("odd", 0, "", b"x");
    let pop = Pop::of("odd", "g");
    for (odd, code) in [
        (Pop { count: 0, ..pop }, response::INVALID_PARAMETER),
        (Pop { count: -1, ..pop }, response::INVALID_PARAMETER),
        (Pop { count: 33, ..pop }, response::INVALID_PARAMETER),
        (Pop { count: i32::MAX, ..pop }, response::INVALID_PARAMETER),
        (Pop { invisible_ms: -1, ..pop }, response::INVALID_PARAMETER),
        (Pop { invisible_ms: i64::MAX, ..pop }, response::INVALID_PARAMETER),
        (Pop { queue: 999, ..pop }, response::INVALID_PARAMETER),
        (Pop { topic: "none", ..pop }, response::TOPIC_NOT_EXIST),
        (Pop { expression: "||", ..pop }, response::SUBSCRIPTION_PARSE_FAILED),
        (Pop { group: "", ..pop }, response::SUBSCRIPTION_GROUP_NOT_EXIST),
    ] {
        let answer = client.pop(&odd);
        assert_eq!((answer.code, answer.rest), (code, 0), "{odd:?}: {}", answer.remark);
    }
    assert_eq!(client.pop(&Pop { poll_ms: -1, ..pop }).code, response::SUCCESS, "it is not held, that is all");
    assert_eq!(client.pop(&Pop { queue: -7, ..pop }).code, response::POLLING_TIMEOUT, "below 0 means any");
    server.check_healthy("odd pops");
}

#[test]
fn switched_off_timers_refuse_pops() {
    let (server, mut client) = start("pop-off", "shards=1\ntimerWheelEnable=false").with_topic("off", 1);
    let answer = client.pop(&Pop::of("off", "g"));
    assert!(answer.code == response::SYSTEM_ERROR && answer.remark.contains("timerWheelEnable"), "{answer:?}");
    server.check_healthy("no timers");
}

/// A message to any queue completes exactly one of the held pops.
#[test]
fn a_held_pop_is_answered_by_the_next_message() {
    let server = start("pop-held", "shards=4");
    let (mut sender, mut waiters) = (server.client(), [server.client(), server.client(), server.client()]);
    sender.create_topic("held", 8);
    let pop = Pop { count: 1, ..Pop::of("held", "g") };
    let asked: Vec<i32> = waiters.iter_mut().map(|waiter| waiter.ask_pop(&pop.held())).collect();
    sender.await_polling("held", "g", -1, 3);
    for (number, queue) in [7, 2, 5].into_iter().enumerate() {
        sender.sent("held", queue, "", format!("m{number}").as_bytes());
    }
    let mut all = Vec::new();
    for (waiter, opaque) in waiters.iter_mut().zip(asked) {
        let answer = waiter.popped(opaque, "g");
        assert_eq!((answer.code, answer.messages.len()), (response::SUCCESS, 1), "{answer:?}");
        all.extend(answer.bodies());
    }
    all.sort();
    assert_eq!((all, sender.polling("held", "g", -1)), (vec!["m0".into(), "m1".into(), "m2".into()], 0));
    // A held pop whose connection has closed must not consume the next message.
    let mut gone = server.client();
    gone.ask_pop(&pop.held());
    sender.await_polling("held", "g", -1, 1);
    drop(gone);
    sender.await_polling("held", "g", -1, 0);
    let left = waiters[0].ask_pop(&pop.held());
    sender.sent("held", 3, "", b"last");
    assert_eq!(waiters[0].popped(left, "g").bodies(), ["last"]);
    server.check_healthy("held pops");
}

#[test]
fn long_polls_beyond_the_limit_get_polling_full() {
    let server = start("pop-full", "shards=1\npopPollingSize=1");
    let (mut client, mut waiter) = (server.client(), server.client());
    client.create_topic("full", 1);
    let pop = Pop { poll_ms: 60_000, ..Pop::of("full", "g") };
    // A pop is refused only when more than `popPollingSize` wait already, so two are held.
    for _ in 0..2 {
        waiter.ask_pop(&pop);
    }
    client.await_polling("full", "g", -1, 2);
    assert_eq!(client.pop(&pop).code, response::POLLING_FULL);
    let ext = [("consumerGroup", "g"), ("topic", "full"), ("queueId", "-1"), ("pollTime", "60000")];
    let born = now_ms().to_string();
    let answer = client.ok(request::NOTIFICATION, &[&ext[..], &[("bornTime", &born)]].concat(), b"");
    assert_eq!((answer.get("hasMsg"), answer.get("pollingFull")), (Some("false"), Some("true")));
    assert_eq!(client.pop(&Pop::of("full", "h")).code, response::POLLING_TIMEOUT, "the polling limit is per group");
    server.check_healthy("too many waiters");
}

/// A `NOTIFICATION` request is held until a message arrives, and does not consume it.
#[test]
fn a_notification_waits_and_takes_nothing() {
    let server = start("pop-notify", "shards=2");
    let (mut client, mut waiter) = (server.client(), server.client());
    client.create_topic("noted", 2);
    let born = now_ms().to_string();
    let ext = [
        ("consumerGroup", "g"),
        ("topic", "noted"),
        ("queueId", "-1"),
        ("pollTime", "30000"),
        ("bornTime", born.as_str()),
    ];
    let opaque = waiter.ask(request::NOTIFICATION, 0, &ext, b"");
    client.await_polling("noted", "g", -1, 1);
    client.sent("noted", 1, "", b"x");
    assert_eq!(waiter.answer_to(opaque).get("hasMsg"), Some("true"));
    assert_eq!(client.pop(&Pop::of("noted", "g")).bodies(), ["x"]);
    server.check_healthy("notifications");
}

/// A longer invisible time postpones redelivery, and a shorter one causes a single earlier redelivery. The new receipt
/// handle acknowledges the message.
#[test]
fn the_invisible_time_of_one_message_is_changed() {
    let (server, clock) = start_with_clock("pop-change", "shards=2");
    let mut client = server.client_with_topic("changed", 1);
    send(&mut client, "changed", 1, 3);
    let pop = Pop { invisible_ms: INVISIBLE_MS, ..Pop::of("changed", "g") };
    let first = client.pop_all(&pop, 3);
    let longer = client.change_invisible("g", &first[0], 2 * INVISIBLE_MS);
    let shorter = client.change_invisible("g", &first[1], 1000);
    assert_ne!((&longer.handle, &shorter.handle), (&first[0].handle, &first[1].handle));
    client.acked("g", &first[2]);
    let second = client.pop_all(&Pop { count: 1, ..pop }, 1);
    assert_eq!(second[0].body(), "m001");
    client.acked("g", &second[0]);
    clock.elapse(INVISIBLE_S).expect("the clock moves");
    assert_nothing_is_revived(&mut client, &pop);
    client.acked("g", &longer);
    clock.elapse(2 * INVISIBLE_S).expect("the clock moves");
    assert_nothing_is_revived(&mut client, &pop);
    // The retries are `m001` and the two sentinels.
    assert_eq!(retried(&mut client, "g", "changed"), 3);
    server.check_healthy("changed times");
}

#[test]
fn one_request_acknowledges_many() {
    let (server, clock) = start_with_clock("pop-batch", "shards=4");
    let mut client = server.client_with_topic("batched", 4);
    send(&mut client, "batched", 4, 40);
    let pop = Pop { invisible_ms: INVISIBLE_MS, ..Pop::of("batched", "g") };
    let (kept, acked): (Vec<Popped>, Vec<Popped>) =
        client.pop_all(&pop, 40).into_iter().partition(|popped| popped.body() == "m017");
    client.batch_ack("g", &acked);
    clock.elapse(INVISIBLE_S).expect("the clock moves");
    let second = client.pop_all(&pop, 1);
    assert_eq!((bodies(&second), retried(&mut client, "g", "batched")), (bodies(&kept), 1));
    client.batch_ack("g", &second);
    clock.elapse(2 * INVISIBLE_S).expect("the clock moves");
    assert_nothing_is_revived(&mut client, &pop);
    server.check_healthy("batch acknowledgements");
}

/// Retries must work for the longest topic and group names, with both the V1 and V2 retry topic names.
#[test]
fn the_longest_names_are_retried() {
    for (v2, joint) in [("false", '_'), ("true", '+')] {
        let server = start(&format!("pop-long-{v2}"), &format!("shards=2\nenableRetryTopicV2={v2}"));
        let mut client = server.client();
        let (topic, group) = ("t".repeat(127), "g".repeat(120));
        client.create_topic(&topic, 1);
        client.sent(&topic, 0, "", b"x");
        let pop = Pop { invisible_ms: 1000, ..Pop::of(&topic, &group) };
        assert_eq!(client.pop_all(&pop, 1)[0].message.reconsume_times, 0);
        let again = client.pop_all(&Pop { invisible_ms: 60_000, ..pop }, 1);
        assert_eq!((again[0].body(), again[0].message.reconsume_times), ("x".to_owned(), 1));
        let retry = format!("%RETRY%{group}{joint}{topic}");
        assert_eq!((again[0].topic.as_str(), client.bounds(&retry, 0)), (retry.as_str(), (0, 1)));
        assert_eq!(client.committed(&group, &retry, 0), Some(1));
        client.acked(&group, &again[0]);
        server.check_healthy("long names");
    }
}

/// Stops or kills the broker between all steps. Every unacknowledged message must be redelivered, and no acknowledged
/// one.
fn restarts_lose_and_repeat_nothing(name: &str, settings: &str, end: End) {
    let (mut server, clock) = start_with_clock(name, settings);
    let end_and_start = if end == End::Killed { Server::kill_and_start } else { Server::restart };
    let mut client = server.client_with_topic("kept", 4);
    let sent = send(&mut client, "kept", 4, 60);
    let pop = Pop { invisible_ms: INVISIBLE_MS, ..Pop::of("kept", "g") };
    let mut first = client.pop_all(&pop, 30);
    let mut client = end_and_start(&mut server);
    // Popped messages stay invisible after a restart.
    first.extend(client.pop_all(&pop, 60 - first.len()));
    assert_eq!((bodies(&first), first.len()), (sent, 60), "each once");
    let (acked, unacked): (Vec<Popped>, Vec<Popped>) = first.into_iter().partition(|popped| popped.offset % 3 != 0);
    client.ack_each("g", &acked);
    let mut client = end_and_start(&mut server);
    clock.elapse(INVISIBLE_S).expect("the clock moves");
    let second = client.pop_all(&pop, unacked.len());
    assert_eq!((bodies(&second), second.len()), (bodies(&unacked), unacked.len()), "each once");
    client.ack_each("g", &second);
    let mut client = end_and_start(&mut server);
    clock.elapse(2 * INVISIBLE_S).expect("the clock moves");
    client.sent("kept", 0, "", b"last");
    let last = client.pop_all(&Pop { invisible_ms: 1500, ..pop }, 1);
    let mut client = end_and_start(&mut server);
    let back = client.pop_all(&pop, 1);
    assert_eq!((last[0].body(), back[0].body()), ("last".to_owned(), "last".to_owned()));
    client.acked("g", &back[0]);
    assert_eq!(client.pop(&pop).code, response::POLLING_TIMEOUT);
    assert_eq!(retried(&mut client, "g", "kept"), unacked.len() as i64 + 1, "each was stored again once");
    server.check_healthy(name);
}

#[test]
fn restarts_lose_and_repeat_nothing_on_one_shard() {
    restarts_lose_and_repeat_nothing("pop-restart-1", "shards=1", End::Stopped);
}

#[test]
fn kills_lose_and_repeat_nothing_on_one_shard() {
    restarts_lose_and_repeat_nothing("pop-kill-1", "shards=1", End::Killed);
}

#[test]
fn kills_lose_and_repeat_nothing_on_two_shards() {
    restarts_lose_and_repeat_nothing("pop-kill-2", "shards=2\nflushDiskType=SYNC_FLUSH", End::Killed);
}

#[test]
fn kills_lose_and_repeat_nothing_on_four_shards() {
    restarts_lose_and_repeat_nothing("pop-kill-4", "shards=4", End::Killed);
}

/// An ordered pop blocks its queue until its messages are acknowledged or expire. Expired messages are redelivered
/// first, also after a restart.
///
/// `counts` is the response's `orderCountInfo`. Each of its entries has a retry flag, a key and the number of earlier
/// deliveries. The key is a queue id, or `qoQUEUE%OFFSET` for one message.
#[test]
fn ordered_pops_keep_the_order_over_a_restart() {
    let (mut server, clock) = start_with_clock("pop-order", "shards=2");
    let mut client = server.client_with_topic("ordered", 2);
    send(&mut client, "ordered", 2, 12);
    let pop = Pop { count: 2, invisible_ms: INVISIBLE_MS, queue: 1, attempt: "one", ..Pop::of("ordered", "g") };
    let bodies = |popped: &[Popped]| popped.iter().map(Popped::body).collect::<Vec<_>>();
    let first = client.pop(&pop).messages;
    assert_eq!(bodies(&first), ["m001", "m003"]);
    assert_eq!(client.pop(&Pop { attempt: "two", ..pop }).code, response::POLLING_TIMEOUT);
    // A pop that is repeated with the same attempt id, as after a lost response, must return the same messages.
    for _ in 0..100 {
        let again = client.pop(&pop);
        assert_eq!((bodies(&again.messages), again.counts.as_str()), (bodies(&first), "0 1 0"));
    }
    let first = client.pop(&pop).messages;
    client.acked("g", &first[0]);
    assert_eq!(client.committed("g", "ordered", 1), Some(1));
    let mut client = server.restart();
    assert_eq!(
        client.pop(&Pop { attempt: "two", ..pop }).code,
        response::POLLING_TIMEOUT,
        "the queue is still blocked"
    );
    clock.elapse(INVISIBLE_S).expect("the clock moves");
    let answer = client.pop(&Pop { attempt: "two", ..pop }.held());
    assert_eq!((bodies(&answer.messages), answer.counts.as_str()), (vec!["m003".into()], "0 qo1%1 1;0 1 1"));
    client.ack_each("g", &answer.messages);
    let rest = client.pop(&Pop { attempt: "three", count: 32, ..pop }).messages;
    assert_eq!(bodies(&rest), ["m005", "m007", "m009", "m011"]);
    // Acknowledging the batch unblocks the queue and wakes a held pop.
    let mut waiter = server.client();
    let opaque = waiter.ask_pop(&Pop { attempt: "four", ..pop }.held());
    client.sent("ordered", 1, "", b"more");
    let rest = client.pop(&Pop { attempt: "three", count: 4, ..pop }).messages;
    client.ack_each("g", &rest);
    assert_eq!(waiter.popped(opaque, "g").bodies(), ["more"]);
    server.check_healthy("ordered pops");
}

/// An offset reset also applies to a POP group.
#[test]
fn a_reset_moves_a_pop_group() {
    let (server, mut client) = start("pop-reset", "shards=2").with_topic("moved", 1);
    let sent = send(&mut client, "moved", 1, 5);
    let pop = Pop::of("moved", "g");
    assert_eq!(bodies(&client.pop_all(&pop, 5)), sent);
    let ext = [
        ("topic", "moved"),
        ("group", "g"),
        ("queueId", "0"),
        ("offset", "3"),
        ("timestamp", "0"),
        ("isForce", "true"),
    ];
    client.ok(request::INVOKE_BROKER_TO_RESET_OFFSET, &ext, b"");
    assert_eq!(client.pop(&pop).bodies(), ["m003", "m004"]);
    assert_eq!(client.pop(&pop).code, response::POLLING_TIMEOUT);
    server.check_healthy("a reset");
}

/// A group that exceeds `popInflightMessageThreshold` gets no more messages until it acknowledges some, which also
/// wakes a held pop. Messages whose invisible time has expired do not count as in flight, and the group can continue
/// after a restart.
fn threshold_limits_messages_in_flight(name: &str, settings: &str) {
    let limits = "enablePopMessageThreshold=true\npopInflightMessageThreshold=1";
    let (mut server, mut client) = start(name, &format!("{settings}\n{limits}")).with_topic("limited", 1);
    let sent = send(&mut client, "limited", 1, 12);
    let pop = Pop { count: 2, ..Pop::of("limited", "g") };
    let first = client.pop(&pop).messages;
    assert_eq!(first.len(), 2);
    for _ in 0..3 {
        let refused = client.pop(&pop);
        assert_eq!((refused.code, refused.rest), (response::POLLING_TIMEOUT, 10), "what is left is counted");
    }
    assert_eq!(client.pop(&Pop { group: "h", ..pop }).messages.len(), 2, "the threshold is per group");
    // A duplicate acknowledgement counts only once.
    client.acked("g", &first[0]);
    client.acked("g", &first[0]);
    let second = client.pop(&pop).messages;
    assert_eq!(second.len(), 2);
    let mut waiter = server.client();
    let opaque = waiter.ask_pop(&pop.held());
    assert_eq!(client.pop(&pop).code, response::POLLING_TIMEOUT);
    client.acked("g", &first[1]);
    client.acked("g", &second[0]);
    let third = waiter.popped(opaque, "g").messages;
    assert_eq!(third.len(), 2, "an acknowledgement wakes the held pop");
    client.ack_each("g", [&second[1], &third[0], &third[1]]);
    // These messages are never acknowledged. Their expiry alone must lower the in-flight count and wake the held pop.
    let left = client.pop(&Pop { invisible_ms: 1500, ..pop }).messages;
    let opaque = waiter.ask_pop(&pop.held());
    let fourth = waiter.popped(opaque, "g").messages;
    assert_eq!((left.len(), fourth.len()), (2, 2));
    let mut client = server.kill_and_start();
    let mut seen: BTreeSet<String> = [first, second, third, fourth.clone()].concat().iter().map(Popped::body).collect();
    client.ack_each("g", &fourth);
    // Two messages remain that were never popped, and two that are redelivered.
    while seen.len() < sent.len() {
        let popped = client.pop(&pop.held()).messages;
        client.ack_each("g", &popped);
        seen.extend(popped.iter().map(Popped::body));
    }
    assert_eq!(seen, sent);
    server.check_healthy(name);
}

#[test]
fn threshold_limits_messages_in_flight_on_one_shard() {
    threshold_limits_messages_in_flight("pop-limit-1", "shards=1");
}

#[test]
fn threshold_limits_messages_in_flight_on_four_shards() {
    threshold_limits_messages_in_flight("pop-limit-4", "shards=4");
}

/// A message is stored in the queue whose id is its priority, and pops read the highest queue first, across shards and
/// a kill.
fn priorities_come_first(name: &str, settings: &str) {
    let mut server = start(name, settings);
    let mut client = server.client();
    client.create_topic_with("ranked", "6", "+message.type=PRIORITY");
    let send = |client: &mut Client, priority: i32| {
        let properties = props(&[("_SYS_MSG_PRIORITY_", &priority.to_string())]);
        let sent = client.sent("ranked", 0, &properties, format!("p{priority}").as_bytes());
        // The response to a send may precede the message's entry in its queue.
        client.await_end("ranked", sent.queue_id, sent.queue_offset + 1);
        sent.queue_id
    };
    let queues: Vec<i32> = [2, 5, 0, 9, 3, 1, 4].into_iter().map(|priority| send(&mut client, priority)).collect();
    assert_eq!(queues, [2, 5, 0, 5, 3, 1, 4], "above the last queue is the last queue");
    let pop = Pop { count: 1, ..Pop::of("ranked", "g") };
    let one_by_one = |client: &mut Client, count: usize| -> Vec<String> {
        (0..count).map(|_| client.pop(&pop.held()).messages[0].body()).collect()
    };
    assert_eq!(one_by_one(&mut client, 3), ["p5", "p9", "p4"]);
    let mut client = server.kill_and_start();
    send(&mut client, 8);
    assert_eq!(one_by_one(&mut client, 5), ["p8", "p3", "p2", "p1", "p0"]);
    server.check_healthy(name);
}

#[test]
fn priorities_come_first_on_one_shard() {
    priorities_come_first("pop-ranked-1", "shards=1");
}

#[test]
fn priorities_come_first_on_four_shards() {
    priorities_come_first("pop-ranked-4", "shards=4");
}
