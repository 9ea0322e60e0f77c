//! Lite topics: order and offsets across shutdowns and kill -9 with any number of shards, long-polling pops, expiry,
//! cleanup and limits.
//!
//! The helpers of `lite_consumer` use the parent topic `P`, whose lite topics expire after 10 idle minutes, and the
//! group `g`. [`ME`] and [`OTHER`] are two of its clients.
//!
//! - `send(client, "a,b", 1)` sends the bodies `a1` and `b1` to the lite topics `a` and `b`, which must store them at
//!   offset 1.
//! - `consume` pops and acknowledges exactly the listed bodies.
//! - `lite::pop_ext` takes the client, the number of messages, the invisible time in ms and the poll time in ms. `pop`
//!   takes only the client and the poll time.
//! - `clock.elapse(s)` puts the broker's clock `s` seconds ahead of the machine's. It takes a total, not an increment.
use crate::common::lite::{self, Who};
use crate::common::lite_consumer::{
    AN_HOUR, HELD, ME, NOTHING, SETTINGS, ack, broker_info, change, consume, of_lite, pop, prepare, send, subscribe,
};
use crate::common::{Server, clock};
use serde_json::{Value, json};
use std::time::{Duration, Instant};
use uringmq_kit::{Client, Message, assert_remark, eventually, props, send_ext};
use uringmq_proto::codes::{request, response};
use uringmq_proto::names::lite_queue;

const TIMEOUT: Duration = Duration::from_secs(60);
const OTHER: Who<'_> = ("P", "g", "other");
/// Enough lite topics for every shard to own one.
const LITES: &str = "a,b,c,d";

fn start(name: &str, shards: u16, more: &str) -> (Server, Client) {
    let server = Server::start(&format!("lite-{name}-{shards}"), &format!("{SETTINGS}\nshards={shards}\n{more}"));
    let client = prepare(&server);
    (server, client)
}

/// Waits until a number in the response to `GET_BROKER_LITE_INFO` has this value.
fn wait_for_count(client: &mut Client, member: &str, count: usize) {
    assert!(eventually(|| broker_info(client)[member] == count), "{member} is not {count}: {}", broker_info(client));
}

/// Waits until all offsets committed so far are on disk. Of two saves, only the second is sure to start after those
/// commits.
fn wait_for_save(server: &Server, client: &mut Client) {
    // These offsets only have to be easy to find in the file.
    for mark in [777_777_001, 777_777_002] {
        client.commit("g", "P", 0, mark);
        server.await_saved("lmqConsumerOffset.json", &mark.to_string());
    }
}

#[test]
fn only_unacknowledged_messages_are_redelivered_after_a_restart() {
    for (clean, shards, shards_after) in [(true, 2, 4), (false, 1, 2), (false, 2, 4), (false, 4, 1)] {
        let (mut server, mut client) = start(&format!("restart-{clean}"), shards, "");
        subscribe(&mut client, ME, LITES);
        send(&mut client, LITES, 0);
        consume(&mut client, &["a0", "b0", "c0", "d0"]);
        send(&mut client, LITES, 1);
        // Two messages are popped for 200 ms, and never acknowledged.
        client.ok(request::POP_LITE_MESSAGE, &lite::pop_ext(ME, "2", "200", HELD), b"");
        if !clean {
            wait_for_save(&server, &mut client);
        }
        server.settings = format!("{SETTINGS}\nshards={shards_after}");
        server.stop_or_kill(clean);
        let mut client = server.resume();
        assert_eq!(client.committed("g", &lite_queue("P", "a"), 0), Some(1));
        send(&mut client, "a", 2);
        subscribe(&mut client, ME, LITES);
        consume(&mut client, &["a1", "a2", "b1", "c1", "d1"]);
        server.check_healthy("a restart with lite topics");
    }
}

#[test]
fn an_acknowledgement_from_before_a_restart_skips_no_message() {
    let (mut server, mut client) = start("late-ack", 2, "");
    subscribe(&mut client, ME, "a");
    (0..3).for_each(|offset| send(&mut client, "a", offset));
    let handle = lite::handle(&pop(&mut client, ME, HELD));
    let mut client = server.restart();
    for offset in ["0", "2"] {
        client.ok(request::ACK_MESSAGE, &lite::ack_ext("P", "g", "a", offset, &handle), b"");
    }
    subscribe(&mut client, ME, "a");
    assert_eq!(pop(&mut client, ME, "0").code, NOTHING, "a1 is still invisible");
    let mut failed = lite::ack_ext("P", "g", "a", "1", &handle);
    failed.push(("invisibleTime", "0"));
    client.ok(request::CHANGE_MESSAGE_INVISIBLETIME, &failed, b"");
    consume(&mut client, &["a1"]);
}

#[test]
fn an_acknowledgement_for_a_deleted_lite_topic_skips_no_message_of_the_next() {
    let (server, mut client) = start("stale-ack", 2, "");
    subscribe(&mut client, ME, "a");
    send(&mut client, "a", 0);
    let stale = pop(&mut client, ME, HELD);
    client.delete_topic("P");
    send(&mut prepare(&server), "a", 0);
    assert_eq!(client.commit("g", &lite_queue("P", "a"), 0, 0).code, response::SUCCESS);
    ack(&mut client, &stale);
    assert_eq!(client.committed("g", &lite_queue("P", "a"), 0), Some(0));
    subscribe(&mut client, ME, "a");
    consume(&mut client, &["a0"]);
}

#[test]
fn a_message_in_flight_does_not_block_the_next_lite_topic_of_its_name() {
    let mut blocked = Vec::new();
    for end in ["parent", "itself", "expiry"] {
        for has_state_log in [true, false] {
            let case = format!("{end}-{has_state_log}");
            let settings = format!("{SETTINGS}\nminLiteTTl=0\nliteTtlCheckInterval=20\nreplicateState={has_state_log}");
            let (mut server, clock) = clock::start(&format!("lite-successor-{case}"), &settings);
            let mut client = prepare(&server);
            subscribe(&mut client, ME, "a");
            send(&mut client, "a", 0);
            assert_eq!(pop(&mut client, ME, HELD).code, response::SUCCESS);
            let mut client = server.restart(); // which saves the message in flight
            match end {
                "parent" => client.delete_topic("P"),
                "itself" => client.delete_topic(&lite_queue("P", "a")),
                _ => clock.elapse(660).expect("the clock moves"),
            }
            wait_for_count(&mut client, "currentLmqNum", 0);
            send(&mut prepare(&server), "a", 0);
            // After a kill, a state log would replay the deletion.
            server.stop_or_kill(has_state_log);
            let mut client = server.resume();
            subscribe(&mut client, ME, "a");
            if pop(&mut client, ME, "0").code != response::SUCCESS {
                blocked.push(case);
            }
        }
    }
    assert_eq!(blocked, [""; 0]);
}

#[test]
fn a_reset_reaches_subscribers_and_outlives_a_kill() {
    for shards in [1, 2, 4] {
        let (mut server, mut client) = start("reset", shards, "");
        let reset = |client: &mut Client, offset| {
            let whose = [("topic", "%LMQ%$P$a"), ("group", "g"), ("queueId", "0")];
            client.ok(
                request::INVOKE_BROKER_TO_RESET_OFFSET,
                &[whose, [("timestamp", "-1"), ("isForce", "true"), ("offset", offset)]].concat(),
                b"",
            );
        };
        subscribe(&mut client, ME, "a");
        (0..3).for_each(|offset| send(&mut client, "a", offset));
        consume(&mut client, &["a0", "a1", "a2"]);
        reset(&mut client, "2");
        consume(&mut client, &["a2"]);
        reset(&mut client, "1");
        wait_for_save(&server, &mut client);
        let mut client = server.kill_and_start();
        subscribe(&mut client, ME, "a");
        consume(&mut client, &["a1", "a2"]);
    }
}

#[test]
fn a_pop_waits_for_a_subscription_a_message_or_an_acknowledgement() {
    for shards in [1, 2, 4] {
        let (server, mut client) = start("held", shards, "popPollingSize=0");
        let mut waiter = server.client();
        let mut woken_by = |client: &mut Client, event: &dyn Fn(&mut Client)| {
            // Send two pops. `POLLING_FULL` for one proves that the other is being held.
            (0..2).for_each(|_| {
                _ = waiter.ask(request::POP_LITE_MESSAGE, 0, &lite::pop_ext(ME, "1", AN_HOUR, HELD), b"")
            });
            assert_eq!(waiter.receive().expect("an answer").code, response::POLLING_FULL);
            event(client);
            waiter.receive().expect("an answer")
        };
        send(&mut client, "a", 0);
        let first = woken_by(&mut client, &|client| subscribe(client, ME, LITES));
        send(&mut client, "a", 1);
        let second = woken_by(&mut client, &|client| assert_eq!(ack(client, &first), ["a0"]));
        assert_eq!(ack(&mut client, &second), ["a1"]);
        for lite in ["b", "c", "d"] {
            let popped = woken_by(&mut client, &|client| send(client, lite, 0));
            assert_eq!(ack(&mut client, &popped), [format!("{lite}0")]);
        }
        server.check_healthy("held pops of lite topics");
    }
}

#[test]
fn clients_that_share_lite_topics_get_each_message_once_and_in_order() {
    const EACH: usize = 50;
    for (shards, attributes) in [(1, &[][..]), (2, &[("lite.sub.wildcard", "*")]), (4, &[])] {
        let (server, mut client) = start("shared", shards, "");
        client.bind_group("g", "P", attributes);
        let (seen, begun) = (std::sync::Mutex::new(Vec::new()), Instant::now());
        std::thread::scope(|scope| {
            for who in [ME, OTHER] {
                let (mut client, seen) = (server.client(), &seen);
                scope.spawn(move || {
                    subscribe(&mut client, who, LITES);
                    while seen.lock().unwrap().len() < 4 * EACH && begun.elapsed() < TIMEOUT {
                        let popped =
                            client.call(request::POP_LITE_MESSAGE, &lite::pop_ext(who, "3", AN_HOUR, "100"), b"");
                        if popped.code != NOTHING {
                            seen.lock().unwrap().extend(Message::all(&popped.body).into_iter().map(|m| m.body));
                            ack(&mut client, &popped);
                        }
                    }
                });
            }
            (0..EACH).for_each(|offset| send(&mut client, LITES, offset as i64));
        });
        let mut seen = seen.into_inner().unwrap();
        seen.sort_by_key(|body| body[0]);
        let sent = LITES.split(',').flat_map(|lite| (0..EACH).map(move |n| format!("{lite}{n}").into_bytes()));
        assert_eq!(seen, sent.collect::<Vec<_>>());
    }
}

#[test]
fn idle_lite_topics_expire_and_restart_at_offset_zero() {
    for shards in [1, 2, 4] {
        let settings = format!("{SETTINGS}\nshards={shards}\nminLiteTTl=0\nliteTtlCheckInterval=20");
        let (mut server, clock) = clock::start(&format!("lite-expiry-{shards}"), &settings);
        let mut client = prepare(&server);
        client.create_topic_with("Lasting", "1", "+message.type=LITE");
        client.sent("Lasting", 0, &of_lite("a"), b"stays");
        subscribe(&mut client, ME, LITES);
        send(&mut client, LITES, 0);
        consume(&mut client, &["a0", "b0", "c0", "d0"]);
        send(&mut client, "a", 1);
        clock.elapse(300).expect("the clock moves");
        send(&mut client, "d", 1);
        // After 11 minutes, `a`, `b` and `c` have expired. `d` has been idle for only 6, and `Lasting` never expires.
        clock.elapse(660).expect("the clock moves");
        wait_for_count(&mut client, "currentLmqNum", 2);
        send(&mut client, "a", 0);
        consume(&mut client, &["a0", "d1"]);
        server.settings = format!("{SETTINGS}\nshards={shards}");
        let mut client = server.kill_and_start();
        let ends = ["a", "b", "c", "d"].map(|lite| client.bounds(&lite_queue("P", lite), 0).1);
        assert_eq!((ends, client.bounds(&lite_queue("Lasting", "a"), 0).1), ([1, 0, 0, 2], 1));
        assert_eq!(client.committed("g", &lite_queue("P", "b"), 0), None);
        server.check_healthy("expiry");
    }
}

#[test]
fn a_send_that_races_with_the_expiry_is_not_lost() {
    for shards in [1, 4] {
        let settings = format!("{SETTINGS}\nshards={shards}\nminLiteTTl=0\nliteTtlCheckInterval=1");
        let (server, clock) = clock::start(&format!("lite-race-{shards}"), &settings);
        prepare(&server);
        for round in 0..20 {
            // Each round begins 11 minutes after the last, so its lite topics expire just as it sends to them.
            clock.elapse(round * 660).expect("the clock moves");
            let mut client = server.client();
            let bodies = ["a", "b", "c", "d"].map(|lite| format!("{lite}{round}"));
            for body in &bodies {
                _ = client.sent("P", 0, &of_lite(&body[..1]), body.as_bytes());
            }
            subscribe(&mut client, ME, LITES);
            consume(&mut client, &bodies.each_ref().map(String::as_str));
        }
    }
}

/// A client loses its subscriptions after 180 s without a pop. In the end `OTHER` has been silent for 200 s, and `ME`
/// for 100.
#[test]
fn the_subscriptions_of_an_inactive_client_expire() {
    let (server, clock) =
        clock::start("lite-silent", &format!("{SETTINGS}\nshards=2\nliteSubscriptionCheckInterval=20"));
    let mut client = prepare(&server);
    subscribe(&mut client, ME, "a");
    subscribe(&mut client, OTHER, "a,b");
    clock.elapse(100).expect("the clock moves");
    pop(&mut client, ME, "0");
    clock.elapse(200).expect("the clock moves");
    wait_for_count(&mut client, "liteSubscriptionCount", 1);
}

#[test]
fn nothing_stays_of_a_deleted_group_or_parent() {
    for shards in [1, 2, 4] {
        let (mut server, mut client) = start("deleted", shards, "");
        let counts = |client: &mut Client| {
            let info = broker_info(client);
            ["currentLmqNum", "liteSubscriptionCount", "orderInfoCount"].map(|name| info[name].as_u64().expect(name))
        };
        send(&mut client, LITES, 0);
        subscribe(&mut client, ME, LITES);
        consume(&mut client, &["a0", "b0", "c0", "d0"]);
        assert_eq!(counts(&mut client), [4, 4, 4]);
        let info = broker_info(&mut client);
        assert_eq!((&info["groupMeta"], &info["topicMeta"]), (&json!({"P": ["g"]}), &json!({"P": 10})));
        client.ok(request::DELETE_SUBSCRIPTIONGROUP, &[("groupName", "g"), ("cleanOffset", "true")], b"");
        assert_eq!(counts(&mut client), [4, 0, 0]);
        client.bind_group("g", "P", &[]);
        subscribe(&mut client, ME, LITES);
        consume(&mut client, &["a0", "b0", "c0", "d0"]);
        client.delete_topic("P");
        assert_eq!(counts(&mut client), [0, 0, 0]);
        assert!(!server.store().join("consumequeue").join(lite_queue("P", "a")).exists());
        send(&mut prepare(&server), "b", 0);
        let mut client = server.kill_and_start();
        subscribe(&mut client, ME, LITES);
        consume(&mut client, &["b0"]);
    }
}

#[test]
fn quotas_hold() {
    let (_server, mut client) =
        start("quota", 2, "maxLiteSubscriptionCount=2\nenableLmqQuota=true\nmaxLmqConsumeQueueNum=2");
    subscribe(&mut client, ME, "a,b");
    for (action, lites) in [("PARTIAL_ADD", "c"), ("COMPLETE_ADD", "a,b,c")] {
        assert_remark(
            &change(&mut client, ME, action, lites),
            response::LITE_SUBSCRIPTION_QUOTA_EXCEEDED,
            "3 lite subscriptions, limit 2",
        );
    }
    subscribe(&mut client, ME, "b,c");
    subscribe(&mut client, OTHER, "");
    assert_remark(
        &change(&mut client, ("P", "g", "third"), "COMPLETE_ADD", ""),
        response::LITE_SUBSCRIPTION_QUOTA_EXCEEDED,
        "3 lite clients, limit 2",
    );
    send(&mut client, "a,b", 0);
    assert_remark(
        &client.call(request::SEND_MESSAGE_V2, &send_ext("P", "0", &of_lite("c"), "0"), b"x"),
        response::SYSTEM_ERROR,
        "maxLmqConsumeQueueNum",
    );
    consume(&mut client, &["b0"]);
}

#[test]
fn invalid_names_and_numbers_are_refused() {
    let (mut server, mut client) = start("odd", 2, "");
    // The name of a lite topic's queue is the name of a directory, which has at most 255 bytes.
    let longest = "x".repeat(255 - lite_queue("P", "").len());
    for lite in ["../../x", "a$b", "a@g", "a b", &format!("{longest}x")] {
        assert_remark(
            &client.call(request::SEND_MESSAGE_V2, &send_ext("P", "0", &of_lite(lite), "0"), b"x"),
            response::MESSAGE_ILLEGAL,
            "__LITE_TOPIC",
        );
        assert_remark(&change(&mut client, ME, "PARTIAL_ADD", lite), response::INVALID_PARAMETER, "liteTopicSet");
    }
    assert_remark(
        &change(&mut client, ("P", "g", &"c".repeat(256)), "PARTIAL_ADD", "a"),
        response::INVALID_PARAMETER,
        "limit 255",
    );
    assert_remark(&change(&mut client, ME, "SOME_ADD", "a"), response::SYSTEM_ERROR, "SOME_ADD");
    let before_all = lite::change(ME, "PARTIAL_ADD", "a", Some("OFFSET:-1"));
    assert_remark(
        &client.call(request::LITE_SUBSCRIPTION_CTL, &[], before_all.as_bytes()),
        response::INVALID_PARAMETER,
        "offsetOption",
    );
    assert_remark(
        &client.call(request::POP_LITE_MESSAGE, &lite::pop_ext(ME, "0", "1", "0"), b""),
        response::INVALID_PARAMETER,
        "maxMsgNum",
    );
    assert_remark(
        &client.call(request::POP_LITE_MESSAGE, &lite::pop_ext(ME, "1", "-1", "0"), b""),
        response::INVALID_PARAMETER,
        "invisibleTime",
    );
    assert_remark(
        &client.call(request::POP_LITE_MESSAGE, &lite::pop_ext(ME, "1", "1", HELD), &[0; 8192]),
        response::INVALID_PARAMETER,
        "limit 8192",
    );
    let many: Vec<Value> = (0..1025)
        .map(|n| json!({"action": "COMPLETE_ADD", "clientId": n.to_string(), "group": "g", "topic": "P"}))
        .collect();
    let body = json!({"subscriptionSet": many}).to_string();
    assert_remark(
        &client.call(request::LITE_SUBSCRIPTION_CTL, &[], body.as_bytes()),
        response::INVALID_PARAMETER,
        "limit 1024",
    );
    send(&mut client, &longest, 0);
    let mut client = server.restart();
    subscribe(&mut client, ME, &longest);
    let never = i64::MAX.to_string();
    let popped = client.call(request::POP_LITE_MESSAGE, &lite::pop_ext(ME, "1", &never, &never), b"");
    assert_eq!(ack(&mut client, &popped), [format!("{longest}0")]);
    server.check_healthy("odd lite topics");
}

#[test]
fn each_change_of_a_request_keeps_its_offset() {
    let (_server, mut client) = start("two-changes", 1, "");
    let changes = ["a", "b"].map(|name| {
        let body: Value = serde_json::from_str(&lite::change(ME, "PARTIAL_ADD", name, Some("OFFSET:1"))).expect("JSON");
        body["subscriptionSet"][0].clone()
    });
    client.ok(request::LITE_SUBSCRIPTION_CTL, &[], json!({"subscriptionSet": changes}).to_string().as_bytes());
    (0..3).for_each(|offset| send(&mut client, "a,b", offset));
    consume(&mut client, &["a1", "a2", "b1", "b2"]);
}

#[test]
fn a_subscriber_gets_a_lite_topic_from_its_start_however_old_that_is() {
    // With this setting, no message counts as recent.
    let (_server, mut client) = start("old-start", 2, "accessMessageInMemoryMaxRatio=0");
    subscribe(&mut client, ME, "a");
    (0..3).for_each(|offset| send(&mut client, "a", offset));
    consume(&mut client, &["a0", "a1", "a2"]);
}

/// Each kind of pending message has its own lite topic, so that none relies on a queue that another has created.
#[test]
fn waiting_messages_reach_lite_topics_that_a_restart_has_forgotten() {
    use crate::common::halves;
    let (mut server, mut client) = start("forgotten", 8, "timerStopDequeue=true\nmessageDelayLevel=2s");
    let half = halves::send_half(&mut client, "P", 0, "producers", "key", &[("__LITE_TOPIC", "half")]);
    client.send_many("P", 0, &props(&[("__LITE_TOPIC", "timer"), ("TIMER_DELAY_MS", "1000")]), 40);
    client.send_many("P", 0, &props(&[("__LITE_TOPIC", "level"), ("DELAY", "1")]), 40);
    assert!(server.stop().success());
    std::thread::sleep(Duration::from_secs(2)); // so that all messages become due in one batch
    server.settings = server.settings.replace("timerStopDequeue=true", "");
    let mut client = server.resume();
    halves::end(&mut client, "producers", &half, halves::COMMIT);
    client.await_end("P", 0, 81);
    assert_eq!(["half", "timer", "level"].map(|lite| client.bounds(&lite_queue("P", lite), 0).1), [1, 40, 40]);
}
