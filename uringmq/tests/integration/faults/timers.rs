//! Tests timer messages, their limits and recalls. Messages are never delivered early, arrive in order of due time, and
//! survive restarts and kill -9. An undeliverable message never blocks others.
//!
//! A *timer* waits in the system topic [`TIMER`], and is then stored in its real topic. It asks for a delay with
//! `TIMER_DELAY_SEC` or `TIMER_DELAY_MS`, or for a date with `TIMER_DELIVER_MS`. The default limit is 3 days, or
//! 259,200 s.
//!
//! - The *wheel* sorts timers into *slots* of 1 s. `TIMER_OUT_MS` is the start of a timer's slot.
//! - The *timer log* has a *unit* of 52 bytes for each timer that was put on the wheel.
//! - A timer more than `timerRollWindowSlot` slots ahead, by default 2 days, *rolls*: it waits in an earlier slot, and
//!   is then stored in the timer topic again.
//! - A *recall* cancels a timer. It names the timer by the *handle* from the response to the send.
//! - `timerStopDequeue=true` pauses deliveries.
use crate::common::timers::{TIMER, await_pending_timers, waiting};
use crate::common::{Server, clock};
use nix::fcntl::{AT_FDCWD, RenameFlags, renameat2};
use std::io::Read;
use uringmq_kit::{
    Client, Message, Pull, eventually, longest_accepted, now_ms, props, send_ext, send_field, stays, texts, with_fields,
};
use uringmq_proto::codes::{request, response};
use uringmq_proto::command::OwnedCommand;
use uringmq_proto::recall;

const RECALLS: &str = "recallMessageEnable=true";

fn try_send(client: &mut Client, topic: &str, key: &str, more: &[(&str, &str)]) -> OwnedCommand {
    let mut pairs = vec![("UNIQ_KEY", key), ("TAGS", "TagA")];
    pairs.extend(more);
    let (born, text) = (now_ms().to_string(), props(&pairs));
    let ext = with_fields(send_ext(topic, "0", &text, "0"), &[(send_field::BORN_TIMESTAMP, &born)]);
    client.call(request::SEND_MESSAGE_V2, &ext, key.as_bytes())
}

/// Sends a message whose unique key and body are `key`, and returns its recall handle, if any.
fn send(client: &mut Client, topic: &str, key: &str, more: &[(&str, &str)]) -> Option<String> {
    let answer = try_send(client, topic, key, more);
    assert_eq!(answer.code, response::SUCCESS, "{key}: {:?}", answer.remark);
    assert_eq!(answer.get("queueId"), Some("0"), "the queue that was asked for");
    answer.get("recallHandle").map(str::to_owned)
}

/// Pulls queue 0 from its start until at least `count` messages have arrived.
fn await_count(client: &mut Client, topic: &str, count: usize) -> Vec<Message> {
    pull_until(client, topic, |all| all.len() >= count)
}

/// Pulls queue 0 from its start until the last message received has the body `key`.
fn await_last(client: &mut Client, topic: &str, key: &str) -> Vec<Message> {
    pull_until(client, topic, |all| all.last().is_some_and(|last| last.text() == key))
}

fn pull_until(client: &mut Client, topic: &str, is_complete: impl Fn(&[Message]) -> bool) -> Vec<Message> {
    // This pull outlasts the longest delay of these tests by far.
    let mut pull = Pull { suspend_ms: 50_000, ..Pull::at(topic, 0, 0) };
    let mut all = Vec::new();
    while !is_complete(&all) {
        let pulled = client.pull(&pull);
        assert_eq!(pulled.code, response::SUCCESS, "after {:?}: {pulled:?}", texts(&all));
        all.extend(pulled.messages);
        pull.offset = pulled.next;
    }
    all
}

/// The earliest permitted delivery time of a timer message. `waited` is its record in the timer topic, and `out_ms` is
/// the start of its slot.
fn due_ms(waited: &Message, delivered: &Message, out_ms: i64) -> i64 {
    let number = |name| waited.prop(name).map(|text| text.parse::<i64>().expect("a number"));
    match (number("TIMER_DELAY_SEC"), number("TIMER_DELAY_MS"), number("TIMER_DELIVER_MS")) {
        // The delay starts shortly before the store time, so cap the estimate at the end of the message's slot.
        (Some(sec), ..) => (waited.store_timestamp_ms + sec * 1000).min(out_ms + 1000),
        (None, Some(ms), _) => (waited.store_timestamp_ms + ms).min(out_ms + 1000),
        (None, None, at) => at.unwrap_or_else(|| panic!("no time: {delivered:?}")),
    }
}

/// Asserts that none of these messages was delivered early, and that each has the properties of a delivered timer.
fn check_times(client: &mut Client, delivered: &[Message]) {
    let waited = client.stored_messages(TIMER, 0);
    for message in delivered {
        let key = message.prop("UNIQ_KEY").expect("a key");
        let original = waited.iter().find(|waited| waited.prop("UNIQ_KEY") == Some(key)).expect("it waited");
        let out_ms: i64 = message.prop("TIMER_OUT_MS").and_then(|text| text.parse().ok()).expect("a slot");
        let due = due_ms(original, message, out_ms);
        assert!(message.store_timestamp_ms >= due, "early: {due} {message:?}");
        assert!(out_ms % 1000 == 0 && message.store_timestamp_ms > out_ms, "{message:?}");
        assert_eq!((message.prop("REAL_TOPIC"), message.prop("REAL_QID")), (Some(message.topic.as_str()), Some("0")));
        assert!(message.prop("TIMER_ENQUEUE_MS").is_some() && message.prop("TIMER_DEQUEUE_MS").is_some());
        assert_eq!(message.born_timestamp_ms, original.born_timestamp_ms);
    }
}

fn each_comes_at_its_time(name: &str, settings: &str) {
    let (server, mut client) = Server::start(name, settings).with_topic("timed", 1);
    // The expected order holds if the four sends take less than 4.8 s.
    let deliver = (now_ms() + 5700).to_string();
    for (key, property, value) in [
        ("last", "TIMER_DELAY_SEC", "6"),
        ("third", "TIMER_DELIVER_MS", deliver.as_str()),
        ("first", "TIMER_DELAY_MS", "300"),
        ("second", "TIMER_DELAY_MS", "900"),
    ] {
        let handle = send(&mut client, "timed", key, &[(property, value)]).expect("a handle");
        let recall = recall::parse(&handle).expect("a handle");
        assert_eq!((recall.topic.as_str(), recall.uniq_key.as_str()), ("timed", key));
    }
    let delivered = await_count(&mut client, "timed", 4);
    assert_eq!(texts(&delivered), ["first", "second", "third", "last"]);
    check_times(&mut client, &delivered);
    server.check_healthy(name);
}

#[test]
fn each_message_comes_at_its_time_on_one_shard() {
    each_comes_at_its_time("timers-1", "shards=1");
}

#[test]
fn each_message_comes_at_its_time_on_two_shards() {
    each_comes_at_its_time("timers-2", "shards=2\nflushDiskType=SYNC_FLUSH");
}

#[test]
fn each_message_comes_at_its_time_on_four_shards() {
    each_comes_at_its_time("timers-4", "shards=4");
}

/// An unparsable or too long delay is rejected, and must not overflow into the past. A time in the past is delivered at
/// once. Neither is stored in the timer topic.
#[test]
fn invalid_times_are_refused_and_past_times_are_delivered_at_once() {
    let (server, mut client) = Server::start("timers-odd", "shards=2").with_topic("odd", 1);
    let (past, beyond_limit) = ((now_ms() - 1).to_string(), (now_ms() + 259_260_000).to_string());
    let mut delivered_at_once = 0;
    for (name, value, code) in [
        ("TIMER_DELAY_SEC", "9223372036854775807", response::MESSAGE_ILLEGAL),
        ("TIMER_DELAY_MS", "9223372036854775807", response::MESSAGE_ILLEGAL),
        ("TIMER_DELAY_SEC", "9007199254740992", response::MESSAGE_ILLEGAL),
        ("TIMER_DELAY_SEC", "259201", response::MESSAGE_ILLEGAL),
        ("TIMER_DELAY_SEC", "1e3", response::MESSAGE_ILLEGAL),
        ("TIMER_DELAY_MS", "soon", response::MESSAGE_ILLEGAL),
        ("TIMER_DELIVER_MS", beyond_limit.as_str(), response::MESSAGE_ILLEGAL),
        ("TIMER_DELIVER_MS", "9223372036854775807", response::MESSAGE_ILLEGAL),
        ("TIMER_DELAY_SEC", "-1", response::SUCCESS),
        ("TIMER_DELAY_SEC", "-9223372036854775808", response::SUCCESS),
        ("TIMER_DELAY_SEC", "", response::SUCCESS),
        ("TIMER_DELIVER_MS", "0", response::SUCCESS),
        ("TIMER_DELIVER_MS", "1", response::SUCCESS),
        ("TIMER_DELIVER_MS", past.as_str(), response::SUCCESS),
    ] {
        let answer = try_send(&mut client, "odd", &format!("k{value}"), &[(name, value)]);
        assert_eq!(answer.code, code, "{name} = '{value}': {:?}", answer.remark);
        assert_eq!(answer.get("recallHandle"), None, "{name} = '{value}'");
        if code == response::MESSAGE_ILLEGAL {
            let remark = answer.remark.unwrap_or_default();
            assert!(remark.starts_with("timer message illegal") && remark.contains("259200000"), "{remark}");
        } else {
            delivered_at_once += 1;
        }
    }
    assert_eq!(client.bounds("odd", 0), (0, delivered_at_once), "what is past is there at once");
    assert_eq!(client.bounds(TIMER, 0), (0, 0));
    // Clients cannot send to the timer topic directly, and a batch item never becomes a timer.
    assert_ne!(
        try_send(&mut client, TIMER, "forged", &[("REAL_TOPIC", "odd"), ("REAL_QID", "0")]).code,
        response::SUCCESS
    );
    let in_batch = props(&[("TIMER_DELAY_SEC", "1")]);
    let batch = client.send_batch("odd", 0, &[(b"x", &in_batch)]);
    assert_eq!((batch.code, client.bounds(TIMER, 0)), (response::MESSAGE_ILLEGAL, (0, 0)));
    // A delay level takes precedence over the three timer properties.
    let level = try_send(&mut client, "odd", "level", &[("DELAY", "18"), ("TIMER_DELAY_SEC", "x")]);
    assert_eq!((level.code, level.get("recallHandle")), (response::SUCCESS, None));
    // Delay level 18 waits in queue 17 of this system topic.
    assert_eq!(client.bounds("SCHEDULE_TOPIC_XXXX", 17), (0, 1));
    // The limit that the rejections name is exactly the longest accepted delay, in seconds or in milliseconds.
    for (name, value) in [("TIMER_DELAY_SEC", "259199"), ("TIMER_DELAY_SEC", "259200"), ("TIMER_DELAY_MS", "259200000")]
    {
        send(&mut client, "odd", &format!("longest{value}"), &[(name, value)]);
    }
    assert_eq!(
        try_send(&mut client, "odd", "longer", &[("TIMER_DELAY_MS", "259200001")]).code,
        response::MESSAGE_ILLEGAL
    );
    assert_eq!(
        (client.bounds("odd", 0).1, client.bounds(TIMER, 0)),
        (delivered_at_once, (0, 3)),
        "nothing more was delivered"
    );
    server.check_healthy("odd times");
}

#[test]
fn switched_off_timers_are_refused() {
    let (server, mut client) = Server::start("timers-off", "shards=1\ntimerWheelEnable=false").with_topic("off", 1);
    let answer = try_send(&mut client, "off", "k", &[("TIMER_DELAY_SEC", "1")]);
    assert_eq!(answer.code, response::SYSTEM_ERROR);
    assert!(answer.remark.unwrap_or_default().starts_with("accurate timer message is not enabled"));
    assert_eq!(
        (
            client.call(request::GET_TIMER_CHECK_POINT, &[], b"").code,
            client.call(request::GET_TIMER_METRICS, &[], b"").code
        ),
        (response::SYSTEM_ERROR, response::SYSTEM_ERROR)
    );
    server.check_healthy("no timers");
}

/// Also checks that repeated and invalid recalls leave the count of pending timers at 0.
#[test]
fn a_recalled_message_is_not_delivered() {
    let server = Server::start("timers-recall", &format!("shards=2\n{RECALLS}"));
    let mut client = server.client_with_topic("recalled", 1);
    client.create_topic("other", 1);
    // Both timers are due in the middle of a slot that starts in 6 to 7 s. The recalls must arrive before that.
    let deliver = ((now_ms() / 1000 + 7) * 1000 + 500).to_string();
    let timer_property = [("TIMER_DELIVER_MS", deliver.as_str())];
    let handle = send(&mut client, "recalled", "goes", &timer_property).expect("a handle");
    send(&mut client, "recalled", "stays", &timer_property);
    let try_recall = |client: &mut Client, topic: &str, handle: &str| {
        client.call(request::RECALL_MESSAGE, &[("producerGroup", "p"), ("topic", topic), ("recallHandle", handle)], b"")
    };
    for _ in 0..2 {
        let answer = try_recall(&mut client, "recalled", &handle);
        assert_eq!((answer.code, answer.get("msgId")), (response::SUCCESS, Some("goes")), "{:?}", answer.remark);
    }
    let broker = recall::parse(&handle).expect("a handle").broker_name;
    let handle_of = |topic: &str, broker: &str, time: i64| recall::handle(topic, broker, time, "nobody");
    let soon = now_ms() + 60_000;
    for (topic, handle, code, remark) in [
        ("recalled", "rubbish".to_owned(), response::ILLEGAL_OPERATION, "recall handle is invalid"),
        ("other", handle.clone(), response::ILLEGAL_OPERATION, "recall failed, topic not match"),
        ("missing", handle.clone(), response::TOPIC_NOT_EXIST, "recall failed, the topic[missing] not exist"),
        (
            "recalled",
            handle_of("recalled", "another", soon),
            response::ILLEGAL_OPERATION,
            "recall failed, broker service not available",
        ),
        (
            "recalled",
            handle_of("recalled", &broker, now_ms() - 1),
            response::ILLEGAL_OPERATION,
            "recall failed, timestamp invalid",
        ),
        (
            "recalled",
            handle_of("recalled", &broker, now_ms() + 259_300_000),
            response::ILLEGAL_OPERATION,
            "recall failed, timestamp invalid",
        ),
    ] {
        let answer = try_recall(&mut client, topic, &handle);
        assert_eq!((answer.code, answer.remark.as_deref()), (code, Some(remark)));
    }
    // Recalling a message that was never sent succeeds and has no effect.
    assert_eq!(try_recall(&mut client, "recalled", &handle_of("recalled", &broker, soon)).code, response::SUCCESS);
    let delivered = await_count(&mut client, "recalled", 1);
    assert_eq!(texts(&delivered), ["stays"]);
    // A message in a later slot is delivered only after the recalled message's slot has been fully processed.
    send(&mut client, "recalled", "later", &[("TIMER_DELAY_MS", "1500")]);
    let pulled = client.pull(&Pull::at("recalled", 0, 1));
    assert_eq!(texts(&pulled.messages), ["later"]);
    assert_eq!(try_recall(&mut client, "recalled", &handle).code, response::ILLEGAL_OPERATION, "it is too late");
    await_pending_timers(&mut client, "recalled", 0);
    // The count stays at 0 while further slots are processed.
    let until_ms = now_ms() + 2500;
    while now_ms() < until_ms {
        assert!(stays(|| waiting(&mut client, "recalled") == 0));
    }
    server.check_healthy("recalls");
}

/// `timerStopEnqueue` keeps the recall off the wheel, as a slow disk or a backlog of timers would.
#[test]
fn an_acknowledged_recall_holds_although_it_reaches_the_wheel_late() {
    let (server, clock) = clock::start("timers-late-recall", &format!("shards=2\n{RECALLS}"));
    let mut client = server.client_with_topic("recalled", 1);
    let deliver = (now_ms() + 100_000).to_string();
    let at = [("TIMER_DELIVER_MS", deliver.as_str())];
    let handle = send(&mut client, "recalled", "goes", &at).expect("a handle");
    send(&mut client, "recalled", "stays", &at);
    await_pending_timers(&mut client, "recalled", 2);
    client.update_config("timerStopEnqueue=true");
    client.ok(
        request::RECALL_MESSAGE,
        &[("producerGroup", "p"), ("topic", "recalled"), ("recallHandle", &handle)],
        b"",
    );
    clock.elapse(101).expect("the clock moves");
    // The timers are due. Give the broker time for a wrong delivery.
    std::thread::sleep(std::time::Duration::from_secs(2));
    client.update_config("timerStopEnqueue=false");
    send(&mut client, "recalled", "last", &[("TIMER_DELAY_MS", "1500")]);
    assert_eq!(texts(&await_count(&mut client, "recalled", 2)), ["stays", "last"]);
}

#[test]
fn recalls_can_be_forbidden() {
    let (server, mut client) =
        Server::start("timers-no-recall", "shards=1\nrecallMessageEnable=false").with_topic("t", 1);
    let answer = client.call(request::RECALL_MESSAGE, &[("topic", "t"), ("recallHandle", "x")], b"");
    assert_eq!(
        (answer.code, answer.remark.as_deref()),
        (response::NO_PERMISSION, Some("recall failed, operation is forbidden (recallMessageEnable)"))
    );
    server.check_healthy("a forbidden recall");
}

/// Pending timers survive a clean stop and a kill, whether they become due during or after the restart. Messages
/// delivered before a clean stop are not delivered again.
#[test]
fn pending_timers_survive_restarts_and_kills() {
    for (name, settings) in [("timers-again-1", "shards=1"), ("timers-again-2", "shards=2\nflushDiskType=SYNC_FLUSH")] {
        let (mut server, mut client) = Server::start(name, settings).with_topic("again", 1);
        send(&mut client, "again", "done", &[("TIMER_DELAY_MS", "200")]);
        send(&mut client, "again", "while-away", &[("TIMER_DELAY_MS", "2600")]);
        send(&mut client, "again", "after", &[("TIMER_DELAY_SEC", "6")]);
        send(&mut client, "again", "much-later", &[("TIMER_DELAY_SEC", "7200")]);
        send(&mut client, "again", "rolls", &[("TIMER_DELAY_SEC", "200000")]);
        // Later messages may be due already on a slow machine. `check_times` verifies that none was early.
        assert_eq!(texts(&await_count(&mut client, "again", 1)[..1]), ["done"]);
        let mut client = server.restart();
        assert_eq!(texts(&await_count(&mut client, "again", 2)[..2]), ["done", "while-away"]);
        let mut client = server.kill_and_start();
        let delivered = await_last(&mut client, "again", "after");
        check_times(&mut client, &delivered);
        let done = delivered.iter().filter(|message| message.body == b"done").count();
        assert_eq!(done, 1, "a clean stop forgot nothing");
        // If the timer wheel file is lost, the pending timers are recovered from the timer log.
        server.stop();
        std::fs::remove_file(server.store().join("timerwheel")).expect("a wheel");
        let mut client = server.resume();
        await_pending_timers(&mut client, "again", 2);
        send(&mut client, "again", "new", &[("TIMER_DELAY_MS", "100")]);
        let delivered = await_last(&mut client, "again", "new");
        let far = |message: &&Message| matches!(message.body.as_slice(), b"much-later" | b"rolls");
        assert_eq!(delivered.iter().find(far).map(|message| &message.body), None);
        server.check_healthy(name);
    }
}

/// Kills the broker while timers are being delivered. Every acknowledged message must arrive, and none early.
#[test]
fn no_acknowledged_message_is_lost_by_kills() {
    let mut server = Server::start("timers-kills", "shards=2\ntimerFlushIntervalMs=100");
    server.client().create_topic("kills", 1);
    let mut sent = Vec::new();
    for round in 0..3 {
        let mut client = server.client();
        for n in 0..200 {
            // Spread the delays over 2 s, so that timers are due at every kill.
            let (key, delay) = (format!("{round}-{n}"), (50 + n * 13 % 2000).to_string());
            send(&mut client, "kills", &key, &[("TIMER_DELAY_MS", &delay)]);
            sent.push(key);
        }
        server.kill_and_start();
    }
    let mut client = server.client();
    send(&mut client, "kills", "last", &[("TIMER_DELAY_MS", "3000")]);
    let delivered = await_last(&mut client, "kills", "last");
    let came: std::collections::HashSet<String> = texts(&delivered).into_iter().collect();
    let lost: Vec<&String> = sent.iter().filter(|key| !came.contains(*key)).collect();
    assert!(lost.is_empty(), "{lost:?}");
    check_times(&mut client, &delivered);
    server.check_healthy("kills");
}

/// A timer message whose topic has been deleted is skipped.
#[test]
fn a_timer_of_a_deleted_topic_blocks_no_other_timer() {
    let (server, mut client) = Server::start("timers-poison", "shards=2\ntimerStopDequeue=true").with_topic("gone", 1);
    client.create_topic("here", 1);
    send(&mut client, "gone", "poison", &[("TIMER_DELAY_MS", "1000")]);
    send(&mut client, "here", "sound", &[("TIMER_DELAY_MS", "1300")]);
    client.delete_topic("gone");
    client.update_config("timerStopDequeue=false"); // nothing is delivered before the topic is deleted
    assert_eq!(texts(&await_count(&mut client, "here", 1)), ["sound"]);
    // If both timers are in one batch, the skip is counted after the delivery.
    assert!(eventually(|| client.statistic::<i64>("timerSkipped") > 0));
    assert_eq!(["timerSkipped", "timerOffsetBehind"].map(|key| client.statistic::<i64>(key)), [1, 0]);
    for key in ["timerReadBehind", "timerCongestNum", "timerEnqueueTps", "timerDequeueTps"] {
        assert!(client.statistic::<String>(key).parse::<f64>().is_ok(), "{key}");
    }
    server.check_healthy("a poison message");
}

/// A delayed message whose topic has been deleted must not block its level, and clients cannot send to system topics
/// directly.
#[test]
fn a_delayed_message_without_a_topic_stops_no_level() {
    let (server, mut client) = Server::start("timers-level-poison", "shards=2").with_topic("gone", 1);
    client.create_topic("here", 1);
    for (topic, body) in [("gone", "poison"), ("here", "sound")] {
        client.sent(topic, 0, &props(&[("DELAY", "1")]), body.as_bytes());
    }
    client.delete_topic("gone");
    assert_eq!(texts(&await_count(&mut client, "here", 1)), ["sound"]);
    for system in ["SCHEDULE_TOPIC_XXXX", TIMER, "RMQ_SYS_TRANS_HALF_TOPIC", "RMQ_SYS_TRANS_OP_HALF_TOPIC"] {
        for forged in [&[][..], &[("REAL_TOPIC", "here")], &[("REAL_TOPIC", "here"), ("REAL_QID", "-1")]] {
            assert_eq!(
                client.send(system, 0, &props(forged), b"forged").code,
                response::NO_PERMISSION,
                "{system} {forged:?}"
            );
        }
    }
    client.sent("here", 0, &props(&[("DELAY", "1")]), b"next");
    assert_eq!(texts(&await_count(&mut client, "here", 2)), ["sound", "next"]);
    server.check_healthy("a poisoned level");
}

#[test]
fn a_timer_beyond_an_odd_roll_window_is_enqueued_again() {
    let (server, mut client) = Server::start("timers-roll", "shards=1\ntimerRollWindowSlot=9").with_topic("rolled", 1);
    send(&mut client, "rolled", "far", &[("TIMER_DELAY_MS", "10700")]);
    send(&mut client, "rolled", "near", &[("TIMER_DELAY_MS", "2900")]);
    let delivered = await_count(&mut client, "rolled", 2);
    assert_eq!(texts(&delivered), ["near", "far"]);
    assert_eq!((delivered[0].prop("TIMER_ROLL_TIMES"), delivered[1].prop("TIMER_ROLL_TIMES")), (None, Some("1")));
    check_times(&mut client, &delivered);
    await_pending_timers(&mut client, "rolled", 0);
    server.check_healthy("a roll");
}

#[test]
fn a_timer_whose_properties_are_at_the_limit_survives_a_roll() {
    let server = Server::start("timers-roll-long", "shards=1\ntimerRollWindowSlot=8");
    let mut client = server.client_with_topic("rolled", 1);
    let long = longest_accepted(|long| {
        try_send(&mut client, "rolled", "far", &[("TIMER_DELAY_MS", "11700"), ("long", long)]).code
    });
    assert!(long.len() >= 32_500, "only {} bytes were accepted", long.len());
    let delivered = await_count(&mut client, "rolled", 1);
    assert_eq!(texts(&delivered), ["far"]);
    let stored = client.stored_messages(TIMER, 0);
    assert_eq!(stored.len(), 2, "the timer and its rolled copy");
    let out_ms = stored[0].prop("TIMER_OUT_MS").and_then(|text| text.parse().ok()).expect("a slot");
    assert!(delivered[0].store_timestamp_ms >= due_ms(&stored[0], &delivered[0], out_ms));
    assert!(delivered[0].store_timestamp_ms >= stored[0].born_timestamp_ms + 11_700);
}

#[test]
fn a_full_timer_slot_rejects_sends() {
    let server = Server::start("timers-full", "shards=2\ntimerCongestNumEachSlot=3");
    let mut client = server.client_with_topic("full", 1);
    let deliver = (now_ms() + 3_600_000).to_string();
    // A message enters the timer wheel shortly after it is stored, so more than the limit may be accepted.
    let mut taken = 0;
    let refused = loop {
        let answer = try_send(&mut client, "full", &taken.to_string(), &[("TIMER_DELIVER_MS", &deliver)]);
        if answer.code != response::SUCCESS {
            break answer;
        }
        taken += 1;
        assert!(taken < 20_000, "a slot for 3 takes no more than 6, and what was on its way");
    };
    assert!(taken >= 3);
    let remark = refused.remark.unwrap_or_default();
    assert_eq!(refused.code, response::SYSTEM_ERROR, "{remark}");
    assert!(remark.starts_with("timer message is under flow control"), "{remark}");
    let other = (now_ms() + 1_800_000).to_string();
    send(&mut client, "full", "other-slot", &[("TIMER_DELIVER_MS", &other)]);
    server.check_healthy("a full slot");
}

/// The `timercheck` file and the `GET_TIMER_CHECK_POINT` response have the binary layout that Apache slaves read.
#[test]
fn the_timer_checkpoint_has_apaches_binary_layout() {
    let mut server = Server::start("timers-check", "shards=1\ntimerFlushIntervalMs=50");
    let mut client = server.client_with_topic("check", 1);
    for n in 0..3 {
        send(&mut client, "check", &n.to_string(), &[("TIMER_DELAY_SEC", "3600")]);
    }
    send(&mut client, "check", "now", &[("TIMER_DELAY_MS", "100")]);
    await_count(&mut client, "check", 1);
    await_pending_timers(&mut client, "check", 3);
    server.stop();
    let bytes = std::fs::read(server.table("timercheck")).expect("the file");
    let number = |field: usize| i64::from_be_bytes(bytes[field * 8..field * 8 + 8].try_into().expect("8 bytes"));
    let [read_ms, timer_log_end, queue_offset, master_queue_offset, version_counter] = [0, 1, 2, 3, 6].map(number);
    // Four timers were sent, and each has one unit.
    assert_eq!((bytes.len(), timer_log_end, queue_offset, master_queue_offset), (4096, 4 * 52, 4, 4));
    assert!(read_ms % 1000 == 0 && version_counter > 0);
    let mut log = std::fs::File::open(server.store().join("timerlog/00000000000000000000")).expect("the log");
    let mut unit_size = [0; 4];
    log.read_exact(&mut unit_size).expect("its first unit");
    // A file of the timer log has 100 MiB, and a unit begins with its own size.
    assert_eq!((log.metadata().expect("its size").len(), unit_size), (104_857_600, [0, 0, 0, 52]));
    let mut client = server.resume();
    let answered = client.ok(request::GET_TIMER_CHECK_POINT, &[], b"").body;
    // The response is the 56 bytes of the checkpoint. Bytes 8 to 32 have the positions in the timer log and in the
    // timer queue.
    assert_eq!((answered.len(), &answered[8..32]), (56, &bytes[8..32]));
    assert_eq!(waiting(&mut client, "check"), 3);
    server.check_healthy("progress");
}

/// Startup scans only the timer log entries after the last checkpoint, however many timers are pending. They are
/// counted in the background.
#[test]
fn startup_does_not_scan_all_pending_timers() {
    let mut server = Server::start("timers-many", "shards=2\ntimerFlushIntervalMs=100");
    let mut client = server.client_with_topic("many", 1);
    let mut sent = 0;
    let mut send_timers = |client: &mut Client, count: usize| {
        for _ in 0..count {
            sent += 1;
            send(client, "many", &sent.to_string(), &[("TIMER_DELAY_SEC", "3600")]);
        }
    };
    send_timers(&mut client, 600);
    await_pending_timers(&mut client, "many", 600);
    let mut client = server.restart();
    assert_eq!(client.statistic::<i64>("timerStartWalked"), 0, "after a clean stop");
    await_pending_timers(&mut client, "many", 600);
    send_timers(&mut client, 20);
    await_pending_timers(&mut client, "many", 620);
    let mut client = server.kill_and_start();
    let walked = client.statistic::<i64>("timerStartWalked");
    // `timerStartWalked` counts the units that the start read. The limit only has to be far below the 620.
    assert!((0..=40).contains(&walked), "{walked} units read, and 20 came after the clean stop");
    await_pending_timers(&mut client, "many", 620);
    // If the `timermetrics` file is lost, the counts of pending timers are rebuilt.
    server.stop();
    for suffix in ["", ".bak", ".sum"] {
        drop(std::fs::remove_file(server.store().join(format!("config/timermetrics{suffix}"))));
    }
    let mut client = server.resume();
    await_pending_timers(&mut client, "many", 620);
    send(&mut client, "many", "soon", &[("TIMER_DELAY_MS", "100")]);
    assert_eq!(texts(&await_count(&mut client, "many", 1)), ["soon"]);
    server.check_healthy("many timers");
}

#[test]
fn a_timer_is_delivered_once_the_timer_log_is_readable_again() {
    let (mut server, clock) = clock::start("timers-unreadable", "");
    send(&mut server.client(), "unreadable", "kept", &[("TIMER_DELAY_SEC", "600")]);
    let (file, aside) = (server.store().join("timerlog/00000000000000000000"), server.dir.join("aside"));
    assert!(eventually(|| file.exists()) && server.stop().success());
    server.start_stopped();
    // A directory can be opened, but every read of it fails. The exchange is atomic, because the recount after a start
    // would take a missing file for damage.
    std::fs::create_dir(&aside).unwrap();
    renameat2(AT_FDCWD, &file, AT_FDCWD, &aside, RenameFlags::RENAME_EXCHANGE).unwrap();
    clock.elapse(700).unwrap();
    server.await_log("failed to read the timer log");
    // The outage lasts for many retries, and ends only after a shutdown.
    std::thread::sleep(std::time::Duration::from_secs(2));
    server.stop();
    std::fs::remove_dir(&file).and_then(|()| std::fs::rename(&aside, &file)).unwrap();
    server.start_stopped();
    assert_eq!(texts(&await_count(&mut server.client(), "unreadable", 1)), ["kept"]);
}
