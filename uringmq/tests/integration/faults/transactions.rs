//! Tests transactional messages and their checks. A message is delivered once if it is committed and never otherwise,
//! across restarts and kill -9.
//!
//! A half message waits in the system topic [`HALF`] until its producer ends it. If it is still open after
//! `transactionTimeOut`, the broker *checks* it: it stores a copy with a higher `TRANSACTION_CHECK_TIMES`, and asks a
//! producer that has joined the group, here mostly `p`. After `transactionCheckMax` checks, it *discards* the message
//! into [`DISCARD_TOPIC`]. An *op message* in [`OP`] lists the queue offsets of ended half messages.
//!
//! A *marker* is a half message that stays open. Its checks show that the broker has gone through all the others.
//!
//! The labels of `check_healthy`, such as `T01`, only tell the tests apart in failure messages.
use crate::common::Server;
use crate::common::halves::{
    COMMIT, HALF, Half, ROLLBACK, end, end_ext, join, next_check, send_half, try_end, try_send_half,
};
use uringmq_kit::{Client, Message, Pull, assert_remark, longest_accepted, props, stays, texts, wait_for};
use uringmq_proto::codes::{request, response};
use uringmq_proto::message::sys_flag::{TRANSACTION_COMMIT, TRANSACTION_MASK, TRANSACTION_NONE};

pub(crate) const OP: &str = "RMQ_SYS_TRANS_OP_HALF_TOPIC";
pub(crate) const DISCARD_TOPIC: &str = "TRANS_CHECK_MAX_TIME_TOPIC";
/// Settings under which half messages are checked quickly, and discarded after three checks.
const QUICK: &str = "transactionTimeOut=500\ntransactionCheckInterval=300\ntransactionCheckMax=3\ntransactionOpBatchInterval=100\n\
                     flushConsumerOffsetInterval=1000";
/// Settings under which no transaction is checked during a test.
const SLOW: &str = "transactionTimeOut=3600000\ntransactionOpBatchInterval=100";
/// For `try_end`: whether the producer replies to a check, or ends the transaction of its own accord.
const FROM_CHECK: bool = true;
const NOT_FROM_CHECK: bool = false;

/// Like [`QUICK`], but no half message is discarded during a test.
fn patient() -> String {
    QUICK.replace("CheckMax=3", "CheckMax=1000")
}

/// Starts a server with a topic of one queue. Returns a client, and a producer that gets the checks of the group `p`.
fn start(name: &str, settings: &str, topic: &str) -> (Server, Client, Client) {
    let (server, client) = Server::start(&format!("faults-transactions-{name}"), settings).with_topic(topic, 1);
    let mut producer = server.client();
    join(&mut producer, "p");
    (server, client, producer)
}

/// Reads check requests until `key` has been checked `times` times. Returns the keys of all checks, in order.
fn checks_until(client: &mut Client, key: &str, times: usize) -> Vec<String> {
    let mut asked: Vec<String> = Vec::new();
    while asked.iter().filter(|of| *of == key).count() < times {
        asked.push(next_check(client).0.key);
    }
    asked
}

/// Waits for `count` discarded half messages in `TRANS_CHECK_MAX_TIME_TOPIC`, which is created with the first of them.
fn discarded(client: &mut Client, count: i64) -> Vec<Message> {
    wait_for(&format!("{count} are discarded"), || client.bounds(DISCARD_TOPIC, 0).1 >= count);
    client.stored_messages(DISCARD_TOPIC, 0)
}

/// Waits until op messages mark all of `halves` as ended. Returns the queue offsets that the op messages name.
fn await_ops(client: &mut Client, halves: &[Half]) -> Vec<i64> {
    let (mut named, mut pull) = (Vec::new(), Pull::at(OP, 0, 0));
    while let Some(open) = halves.iter().find(|half| !named.contains(&half.offset)) {
        let pulled = client.pull(&pull);
        assert_eq!(pulled.code, response::SUCCESS, "no op message names {open:?}");
        for op in &pulled.messages {
            assert_eq!(op.prop("TAGS"), Some("d"));
            let text = std::str::from_utf8(&op.body).expect("text");
            assert!(text.ends_with(','), "{text}");
            named.extend(text.trim_end_matches(',').split(',').map(|n| n.parse::<i64>().expect("a number")));
        }
        pull.offset = pulled.next;
    }
    named
}

#[test]
fn a_half_message_is_visible_only_after_its_commit() {
    for shards in [1, 2, 4] {
        let server = Server::start(&format!("faults-transactions-{shards}"), &format!("{SLOW}\nshards={shards}"));
        let mut client = server.client_with_topic("Paid", 4);
        let halves: Vec<Half> =
            (0..8).map(|n| send_half(&mut client, "Paid", n % 4, "p", &format!("k{n}"), &[("a", "1")])).collect();
        assert_eq!(halves.iter().map(|half| half.offset).collect::<Vec<_>>(), (0..8).collect::<Vec<_>>());
        for queue in 0..4 {
            assert_eq!(client.bounds("Paid", queue), (0, 0), "nothing is seen of a half");
        }
        let stored = client.stored_messages(HALF, 0).remove(5);
        for (name, value) in [
            ("REAL_TOPIC", "Paid"),
            ("REAL_QID", "1"),
            ("TRAN_MSG", "true"),
            ("PGROUP", "p"),
            ("__transactionId__", "k5"),
        ] {
            assert_eq!(stored.prop(name), Some(value), "{name}");
        }
        assert_eq!((stored.sys_flag & TRANSACTION_MASK, stored.prepared_transaction_offset), (TRANSACTION_NONE, 0));
        for (half, how) in halves.iter().zip([COMMIT, ROLLBACK].into_iter().cycle()) {
            end(&mut client, "p", half, how);
        }
        for queue in 0..4 {
            let want: &[&str] = match queue {
                0 => &["k0", "k4"],
                2 => &["k2", "k6"],
                _ => &[],
            };
            assert_eq!(texts(&client.stored_messages("Paid", queue)), want, "{shards} shards, queue {queue}");
        }
        let paid = client.stored_messages("Paid", 2).remove(1);
        // `send_half` gives each message the user flag 7.
        assert_eq!(
            (paid.sys_flag & TRANSACTION_MASK, paid.prepared_transaction_offset, paid.flag),
            (TRANSACTION_COMMIT, halves[6].phy, 7)
        );
        for (name, value) in [
            ("REAL_TOPIC", None),
            ("REAL_QID", None),
            ("TRAN_MSG", Some("true")),
            ("PGROUP", Some("p")),
            ("__transactionId__", Some("k6")),
            ("UNIQ_KEY", Some("k6")),
            ("TAGS", Some("TagA")),
            ("a", Some("1")),
        ] {
            assert_eq!(paid.prop(name), value, "{name}");
        }
        assert_eq!(client.pull(&Pull::at("Paid", 2, 0).of("TagA")).messages.len(), 2, "its tag counts");
        let mut named = await_ops(&mut client, &halves);
        named.sort_unstable();
        assert_eq!(named, (0..8).collect::<Vec<_>>());
        server.check_healthy("transactions");
    }
}

#[test]
fn an_invalid_or_repeated_end_transaction_changes_nothing() {
    let (server, mut client) = Server::start("faults-transactions-bad", SLOW).with_topic("Bad", 1);
    let plain = client.sent("Bad", 0, "", b"plain");
    let half = send_half(&mut client, "Bad", 0, "p", "k", &[]);
    // A message id is the broker's address in 16 hex digits, followed by the record's offset in the commit log.
    let plain_phy = i64::from_str_radix(&plain.msg_id[16..], 16).expect("an offset");
    for (group, named, how, want) in [
        ("q", half.clone(), COMMIT, "The producer group wrong"),
        ("p", Half { offset: half.offset + 1, ..half.clone() }, COMMIT, "The transaction state table offset wrong"),
        ("p", Half { phy: half.phy + 1, ..half.clone() }, COMMIT, "Find prepared transaction message failed"),
        ("p", Half { phy: -1, ..half.clone() }, ROLLBACK, "Find prepared transaction message failed"),
        ("p", Half { phy: i64::MAX, ..half.clone() }, ROLLBACK, "Find prepared transaction message failed"),
        ("p", Half { phy: plain_phy, ..half.clone() }, COMMIT, "Find prepared transaction message failed"),
        ("p", half.clone(), "4", "commitOrRollback field wrong"),
        ("p", half.clone(), "-8", "commitOrRollback field wrong"),
    ] {
        let answer = try_end(&mut client, group, &named, how, NOT_FROM_CHECK);
        assert_remark(&answer, response::SYSTEM_ERROR, want);
    }
    // `END_TRANSACTION` with the outcome "unknown" gets no response, so the next response belongs to the next request.
    let numbers = [half.offset.to_string(), half.phy.to_string()];
    client.ask(request::END_TRANSACTION, 0, &end_ext("p", &half, "0", "false", &numbers), b"");
    assert_eq!(client.bounds("Bad", 0), (0, 1));
    // Commit, commit again, and then roll back. Only the first request takes effect.
    for how in [COMMIT, COMMIT, ROLLBACK] {
        end(&mut client, "p", &half, how);
    }
    assert_eq!(texts(&client.stored_messages("Bad", 0)), ["plain", "k"], "once");
    // A rollback is final too.
    let half = send_half(&mut client, "Bad", 0, "p", "k2", &[]);
    for how in [ROLLBACK, COMMIT] {
        end(&mut client, "p", &half, how);
    }
    assert_eq!(client.bounds("Bad", 0), (0, 2));
    server.check_healthy("ends that name no half");
}

#[test]
fn half_messages_are_refused_when_transactions_are_disabled() {
    let server = Server::start("faults-transactions-off", "rejectTransactionMessage=true");
    let mut client = server.client_with_topic("Off", 1);
    let answer = try_send_half(&mut client, "Off", 0, "p", "k", &[]);
    assert_eq!(answer.code, response::NO_PERMISSION);
    assert!(answer.remark.as_ref().unwrap().ends_with("sending transaction message is forbidden"), "{answer:?}");
    assert_eq!((client.bounds("Off", 0), client.bounds(HALF, 0)), ((0, 0), (0, 0)));
    assert_eq!(client.send(HALF, 0, "", b"x").code, response::NO_PERMISSION, "only the broker writes there");
    server.check_healthy("refused halves");
}

/// The delay starts at the commit, not when the half message is stored.
#[test]
fn a_committed_half_message_keeps_its_delay() {
    let (server, mut client) = Server::start("faults-transactions-delay", SLOW).with_topic("Later", 1);
    assert_eq!(
        try_send_half(&mut client, "Later", 0, "p", "far", &[("TIMER_DELAY_SEC", "259201")]).code,
        response::MESSAGE_ILLEGAL
    );
    let half = send_half(&mut client, "Later", 0, "p", "k", &[("DELAY", "1")]);
    end(&mut client, "p", &half, COMMIT);
    let committed = client.stored_messages("SCHEDULE_TOPIC_XXXX", 0).remove(0);
    let delivered = client.pull_all("Later", 0, 0, 1).remove(0);
    assert_eq!(delivered.body, b"k");
    assert!(delivered.store_timestamp_ms - committed.store_timestamp_ms >= 1000, "level 1 is a second");
    server.check_healthy("delayed transactions");
}

/// A producer can give a half message an *immunity time*, in which it is not checked. That time does not use up its
/// checks, and a count of checks from the producer is ignored. After `transactionCheckMax` checks the message is
/// discarded, and `RESUME_CHECK_HALF_MESSAGE` restores it.
#[test]
fn immunity_uses_up_no_check_and_a_discarded_half_message_can_be_resumed() {
    let (server, mut client, mut producer) = start("immune", QUICK, "Immune");
    let properties = [("CHECK_IMMUNITY_TIME_IN_SECONDS", "3"), ("TRANSACTION_CHECK_TIMES", "99")];
    send_half(&mut client, "Immune", 0, "p", "k", &properties);
    let born = client.stored_messages(HALF, 0).remove(0).born_timestamp_ms;
    for times in 1..=3 {
        let (half, message) = next_check(&mut producer);
        assert_eq!((half.key.as_str(), message.topic.as_str(), message.queue_id), ("k", "Immune", 0));
        assert_eq!(message.prop("TRANSACTION_CHECK_TIMES"), Some(times.to_string().as_str()));
        assert!(message.store_timestamp_ms - born > 3000, "checked while immune");
        // After the immunity time, a commit that is not a response to a check gets `ILLEGAL_OPERATION`.
        let late = try_end(&mut client, "p", &half, COMMIT, NOT_FROM_CHECK);
        assert_eq!(late.code, response::ILLEGAL_OPERATION, "{:?}", late.remark);
    }
    let discarded = discarded(&mut client, 1).remove(0);
    assert_eq!((discarded.prop("REAL_TOPIC"), discarded.body.as_slice()), (Some("Immune"), &b"k"[..]));
    // A message id has the broker's IP address, its port and the record's offset in the commit log, all in hex.
    let id = format!("7F000001{:08X}{:016X}", server.broker.port(), discarded.phy_offset);
    for bad in ["", "x", &id[..30], &format!("{}{:016X}", &id[..16], 0)] {
        assert_eq!(
            client.call(request::RESUME_CHECK_HALF_MESSAGE, &[("topic", "Immune"), ("msgId", bad)], b"").code,
            response::SYSTEM_ERROR,
            "{bad}"
        );
    }
    // Keep the resumed message from being discarded again before the commit.
    client.update_config("transactionCheckMax=1000");
    client.ok(request::RESUME_CHECK_HALF_MESSAGE, &[("topic", "Immune"), ("msgId", &id)], b"");
    let (half, message) = next_check(&mut producer);
    assert_eq!(message.prop("TRANSACTION_CHECK_TIMES"), Some("1"));
    assert_eq!(try_end(&mut client, "p", &half, COMMIT, FROM_CHECK).code, response::SUCCESS);
    assert_eq!(texts(&client.stored_messages("Immune", 0)), ["k"]);
    server.check_healthy("T01");
}

/// Half messages with invalid properties or no live producer must not block the checks of later ones.
#[test]
fn bad_half_messages_are_discarded_and_good_ones_are_checked() {
    // The check limit is lowered only after the commits, so that no valid half message is discarded first.
    let (server, mut client, mut producer) = start("odd", &patient(), "Odd");
    for (n, bad) in [
        [("CHECK_IMMUNITY_TIME_IN_SECONDS", "abc"), ("REAL_TOPIC", "")],
        [("REAL_TOPIC", "Elsewhere"), ("REAL_QID", "-1")],
        [("TRAN_PREPARED_QUEUE_OFFSET", "5"), ("TRANSACTION_CHECK_TIMES", "-7")],
        [("TRAN_PREPARED_QUEUE_OFFSET", "x"), ("CHECK_IMMUNITY_TIME_IN_SECONDS", "-9")],
    ]
    .iter()
    .enumerate()
    {
        send_half(&mut client, "Odd", 0, "p", &format!("bad{n}"), bad);
        // These have no producer group, or one that no producer has joined yet.
        let nobody = if n % 2 == 0 { "" } else { "nobody-is-there" };
        send_half(&mut client, "Odd", 0, nobody, &format!("lost{n}"), bad);
    }
    let good: Vec<Half> = (0..10).map(|n| send_half(&mut client, "Odd", 0, "p", &format!("good{n}"), &[])).collect();
    let mut seen = std::collections::BTreeSet::new();
    while good.iter().any(|half| !seen.contains(&half.key)) {
        let (half, message) = next_check(&mut producer);
        assert_eq!((message.topic.as_str(), message.queue_id), ("Odd", 0), "where it was sent to");
        if half.key.starts_with("good") && seen.insert(half.key.clone()) {
            assert_eq!(try_end(&mut client, "p", &half, COMMIT, FROM_CHECK).code, response::SUCCESS);
        }
    }
    let mut delivered = texts(&client.stored_messages("Odd", 0));
    delivered.sort_unstable();
    assert_eq!(delivered, good.iter().map(|half| half.key.clone()).collect::<Vec<_>>());
    client.update_config("transactionCheckMax=3");
    let mut silent = server.client();
    join(&mut silent, "nobody-is-there");
    // Every unresolved half message ends up in the discard topic; none is lost.
    let mut discarded = texts(&discarded(&mut client, 8));
    discarded.sort_unstable();
    assert_eq!(discarded, ["bad0", "bad1", "bad2", "bad3", "lost0", "lost1", "lost2", "lost3"]);
    server.check_healthy("T03");
}

/// Ended transactions are not checked after a clean stop, or after kill -9 once their op messages are written.
#[test]
fn ended_transactions_are_not_checked_after_a_restart() {
    // Leave enough time to end each transaction before its first check.
    let settings = QUICK.replace("TimeOut=500", "TimeOut=3000");
    let mut server = Server::start("faults-transactions-over", &format!("{settings}\nshards=2"));
    for (round, kill) in [false, true, true].into_iter().enumerate() {
        let mut client = server.client_with_topic(&format!("Over{round}"), 2);
        let topic = format!("Over{round}");
        let mut ended = Vec::new();
        for n in 0..200 {
            let half = send_half(&mut client, &topic, n % 2, "p", &format!("{round}-{n}"), &[]);
            end(&mut client, "p", &half, if n < 100 { COMMIT } else { ROLLBACK });
            ended.push(half);
        }
        if kill {
            await_ops(&mut client, &ended);
        }
        server.stop_or_kill(!kill);
        server.start_stopped();
        let (mut client, mut producer) = (server.client(), server.client());
        join(&mut producer, "p");
        let marker = format!("marker{round}");
        send_half(&mut client, &topic, 0, "p", &marker, &[]);
        let asked = checks_until(&mut producer, &marker, 3);
        assert_eq!(asked, [marker.as_str(); 3], "round {round}");
        let seen = client.bounds(&topic, 0).1 + client.bounds(&topic, 1).1;
        assert_eq!(seen, 100, "round {round}");
    }
    server.check_healthy("T04");
}

#[test]
fn a_half_message_with_full_properties_is_checked_and_committed() {
    let (_server, mut client, mut producer) = start("full", &format!("{QUICK}\ntransactionCheckMax=1000"), "Full");
    let long = longest_accepted(|long| try_send_half(&mut client, "Full", 0, "p", "k", &[("long", long)]).code);
    next_check(&mut producer);
    let (half, checked) = next_check(&mut producer);
    assert_eq!(checked.prop("TRANSACTION_CHECK_TIMES"), Some("2"));
    assert_eq!(try_end(&mut client, "p", &half, COMMIT, FROM_CHECK).code, response::SUCCESS);
    let stored = client.stored_messages("Full", 0);
    assert_eq!(Vec::from_iter(stored.iter().map(|message| message.prop("long"))), [Some(&*long)]);
}

#[test]
fn commits_that_meet_a_shutdown_are_stored_once() {
    let mut server = Server::start("faults-transactions-stop", &format!("{SLOW}\nshards=2"));
    for topic in ["Stop0", "Stop1", "Stop2"] {
        let mut client = server.client_with_topic(topic, 1);
        let halves = Vec::from_iter((0..500).map(|n| send_half(&mut client, topic, 0, "p", &format!("{n:03}"), &[])));
        for half in &halves {
            let numbers = [half.offset.to_string(), half.phy.to_string()];
            client.ask(request::END_TRANSACTION, 0, &end_ext("p", half, COMMIT, "false", &numbers), b"");
        }
        let mut client = server.restart();
        // These stand for the producer's responses to the checks.
        for half in &halves {
            end(&mut client, "p", half, COMMIT);
        }
        let mut stored = texts(&client.stored_messages(topic, 0));
        stored.sort();
        assert_eq!(stored, Vec::from_iter(halves.into_iter().map(|half| half.key)));
    }
}

/// Each check stores a new copy of the half message. Ending any copy ends the transaction, and a commit delivers the
/// message once.
#[test]
fn any_copy_of_a_half_message_ends_its_transaction_once() {
    let (server, mut client, mut producer) = start("copies", &patient(), "Copies");
    let first = send_half(&mut client, "Copies", 0, "p", "first", &[]);
    let newest = send_half(&mut client, "Copies", 0, "p", "newest", &[]);
    let never = send_half(&mut client, "Copies", 0, "p", "never", &[]);
    send_half(&mut client, "Copies", 0, "p", "marker", &[]);
    checks_until(&mut producer, "marker", 2);
    let (mut copies, mut others) = (Vec::new(), 0);
    while copies.is_empty() || others == 0 {
        let (half, _) = next_check(&mut producer);
        match half.key.as_str() {
            "newest" => copies.push(half),
            "marker" => others += 1,
            _ => {}
        }
    }
    // End the transactions by the offsets from the send response, and one of them also by the offsets from a check.
    end(&mut client, "p", &first, COMMIT);
    end(&mut client, "p", &copies[0], COMMIT);
    end(&mut client, "p", &newest, COMMIT);
    end(&mut client, "p", &never, ROLLBACK);
    end(&mut client, "p", &never, COMMIT);
    // The heartbeat's round trip skips the checks that wait in the socket, however many they are.
    join(&mut producer, "p");
    // Skip checks that were already in flight. After that, only the marker may be checked.
    checks_until(&mut producer, "marker", 2);
    assert_eq!(checks_until(&mut producer, "marker", 3), ["marker"; 3]);
    assert_eq!(texts(&client.stored_messages("Copies", 0)), ["first", "newest"]);
    server.check_healthy("ended copies");
}

/// Kills the broker while checks keep copying half messages. No transaction may be lost or duplicated.
#[test]
fn open_transactions_survive_kill_9_without_duplicates() {
    let mut server = Server::start("faults-transactions-killed", &format!("{}\nshards=4", patient()));
    let mut client = server.client_with_topic("Survives", 1);
    let halves: Vec<Half> =
        (0..20).map(|n| send_half(&mut client, "Survives", 0, "p", &format!("k{n}"), &[])).collect();
    for _ in 0..3 {
        let mut producer = server.client();
        join(&mut producer, "p");
        checks_until(&mut producer, "k7", 2); // so that the kill interrupts a round of checks
        server.kill_and_start();
    }
    let (mut client, mut producer) = (server.client(), server.client());
    for (n, half) in halves.iter().enumerate().take(10) {
        end(&mut client, "p", half, if n % 2 == 0 { COMMIT } else { ROLLBACK });
    }
    join(&mut producer, "p");
    let mut open: std::collections::BTreeSet<String> = halves[10..].iter().map(|half| half.key.clone()).collect();
    while !open.is_empty() {
        let (half, _) = next_check(&mut producer);
        if open.remove(&half.key) {
            assert_eq!(try_end(&mut client, "p", &half, COMMIT, FROM_CHECK).code, response::SUCCESS);
        }
    }
    send_half(&mut client, "Survives", 0, "p", "marker", &[]);
    checks_until(&mut producer, "marker", 1);
    assert_eq!(checks_until(&mut producer, "marker", 3), ["marker"; 3]);
    let mut seen = texts(&client.stored_messages("Survives", 0));
    seen.sort_unstable();
    let mut want: Vec<String> = (0..20).filter(|n| *n >= 10 || n % 2 == 0).map(|n| format!("k{n}")).collect();
    want.sort_unstable();
    assert_eq!(seen, want, "each once");
    server.check_healthy("killed transactions");
}

/// Any live producer of the group can receive the check and end the transaction.
#[test]
fn another_producer_of_the_group_gets_the_check() {
    let server = Server::start("faults-transactions-group", &patient());
    let (mut client, mut gone, mut stays, mut stranger) =
        (server.client(), server.client(), server.client(), server.client());
    client.create_topic("Group", 1);
    join(&mut gone, "p");
    join(&mut stranger, "other");
    send_half(&mut gone, "Group", 0, "p", "k", &[]);
    next_check(&mut gone);
    join(&mut stays, "p");
    drop(gone);
    let (half, _) = next_check(&mut stays);
    assert_eq!(try_end(&mut client, "p", &half, COMMIT, FROM_CHECK).code, response::SUCCESS);
    assert_eq!(texts(&client.stored_messages("Group", 0)), ["k"]);
    send_half(&mut client, "Group", 0, "other", "marker", &[]);
    assert_eq!(checks_until(&mut stranger, "marker", 1), ["marker"], "other groups get no check of k");
    server.check_healthy("checks of a group");
}

#[test]
fn a_check_that_reaches_nobody_does_not_count() {
    let settings = "transactionTimeOut=1\ntransactionCheckInterval=20\ntransactionCheckMax=3";
    let server = Server::start("faults-transactions-absent", settings);
    let (mut client, mut present, mut late) = (server.client(), server.client(), server.client());
    client.create_topic("Absent", 1);
    // This message's born time is years in the past, as from a producer with a wrong clock.
    client.sent("Absent", 0, &props(&[("UNIQ_KEY", "k"), ("TRAN_MSG", "true"), ("PGROUP", "p")]), b"k");
    assert!(stays(|| client.bounds(HALF, 0).1 <= 1), "it is copied although nobody can be asked");
    join(&mut present, "q");
    send_half(&mut client, "Absent", 0, "q", "marker", &[]);
    assert_eq!(texts(&discarded(&mut client, 1)), ["marker"]);
    client.update_config("transactionCheckMax=100000");
    join(&mut late, "p");
    let (half, message) = next_check(&mut late);
    assert_eq!((half.key.as_str(), message.prop("TRANSACTION_CHECK_TIMES")), ("k", Some("1")));
    assert_eq!(try_end(&mut client, "p", &half, COMMIT, FROM_CHECK).code, response::SUCCESS);
    assert_eq!(texts(&client.pull_all("Absent", 0, 0, 1)), ["k"]);
}

#[test]
fn a_commit_for_a_removed_queue_reaches_a_remaining_one() {
    let (_server, mut client) = Server::start("faults-transactions-shrunk", SLOW).with_topic("Shrunk", 4);
    let half = send_half(&mut client, "Shrunk", 3, "p", "k", &[]);
    client.create_topic("Shrunk", 2);
    end(&mut client, "p", &half, COMMIT);
    // Queue 3 modulo the two queues that remain is queue 1.
    assert_eq!(texts(&client.pull_all("Shrunk", 1, 0, 1)), ["k"]);
}

#[test]
fn a_late_commit_stores_only_a_discarded_half_message() {
    let (_server, mut client, mut producer) = start("late", &patient(), "Late");
    let halves = ["committed", "rolled-back", "discarded"].map(|key| send_half(&mut client, "Late", 0, "p", key, &[]));
    let (checked, _) = next_check(&mut producer);
    end(&mut client, "p", &halves[0], COMMIT);
    end(&mut client, "p", &halves[1], ROLLBACK);
    checks_until(&mut producer, "discarded", 3);
    client.update_config("transactionCheckMax=3");
    assert_eq!(texts(&discarded(&mut client, 1)), ["discarded"]);
    assert_eq!(try_end(&mut client, "p", &checked, COMMIT, FROM_CHECK).code, response::SUCCESS);
    halves.iter().chain(&halves).for_each(|half| end(&mut client, "p", half, COMMIT));
    assert_eq!(texts(&client.stored_messages("Late", 0)), ["committed", "discarded"]);
}
