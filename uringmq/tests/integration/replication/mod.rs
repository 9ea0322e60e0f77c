//! Replication between a UringMQ master and slave. Messages acknowledged with inSyncReplicas=2 are on the slave,
//! whichever broker is killed, and the slave's log is byte-identical to the master's.
//!
//! A [`Pair`] is a master, a slave and a NameServer, with segments of 1 MiB. Its constructors take the settings of both
//! brokers, and then those of the master alone. With [`WAITING`], a send waits for the slave.
//! `set` replaces text in a broker's configuration for its next start.
mod deletions;
pub(crate) mod known_faults;
mod lives;
mod offsets;
mod promotion;
mod reaching;
mod state;
pub(crate) mod truncation;

use crate::common::state::{json_of, queue_count};
use crate::common::{Node, Pair, WAITING, start_slave};
use serde_json::json;
use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;
use uringmq_kit::{Client, Message, Pull, eventually, now_ms, props, topic_ext, until, wait_for};
use uringmq_proto::codes::request;
use uringmq_proto::codes::response::{
    FLUSH_SLAVE_TIMEOUT, PULL_NOT_FOUND, PULL_OFFSET_MOVED, PULL_RETRY_IMMEDIATELY, SUBSCRIPTION_GROUP_NOT_EXIST,
    SUCCESS, SYSTEM_BUSY, SYSTEM_ERROR, TOPIC_NOT_EXIST,
};

pub(crate) const TOPIC: &str = "copied";
/// Makes a slave poll the master for metadata, as it does with an Apache master, instead of using the state log.
const POLLING: &str = "replicateState=false";
/// The timeout for a slave to reach an expected state.
const TIMEOUT: Duration = Duration::from_secs(60);

/// Sends the request `code`, and returns the first number named `field` in its JSON response.
pub(crate) fn number(client: &mut Client, code: i32, field: &str) -> i64 {
    let text = client.text(code, &[]);
    let (_, rest) = text.split_once(&format!("\"{field}\":")).unwrap_or_else(|| panic!("no {field} in {text}"));
    let digits: String = rest.chars().take_while(|c| c.is_ascii_digit() || *c == '-').collect();
    digits.parse().unwrap_or_else(|_| panic!("{field} in {text}"))
}

/// Pulls a queue from the slave, from `offset` to at least `end`, waiting for messages that it has not copied yet.
pub(crate) fn pulled(slave: &Node, queue: i32, offset: i64, end: i64) -> Vec<Message> {
    let mut client = slave.client();
    let mut all = Vec::new();
    let mut pull = Pull::at(TOPIC, queue, offset).now();
    while pull.offset < end {
        let got = until("messages at the slave", || {
            let got = client.pull(&pull);
            // A snapshot from before the master knew the group removes the one that this pull has just created.
            let later = [TOPIC_NOT_EXIST, SUBSCRIPTION_GROUP_NOT_EXIST, PULL_NOT_FOUND, PULL_RETRY_IMMEDIATELY]
                .contains(&got.code);
            assert!(later || got.code == SUCCESS, "{got:?}");
            (got.code == SUCCESS).then_some(got)
        });
        pull.offset = got.next;
        all.extend(got.messages);
    }
    all
}

/// Waits until the slave's commit log reaches `end`, and asserts that it equals the master's in `from..end`. `from` must
/// be the start of a segment.
fn same_logs(pair: &Pair, from: u64, end: u64) {
    let mut at_slave = pair.slave.client();
    wait_for("the slave's copy of the log", || at_slave.log_range().end >= end);
    let mut compared = 0;
    for start in (from..end).step_by(1 << 20) {
        let name = format!("commitlog/{start:020}");
        let [master, slave] =
            [&pair.master, &pair.slave].map(|node| std::fs::read(node.store().join(&name)).expect(&name));
        let bytes = (end - start).min(1 << 20) as usize;
        assert!(master[..bytes] == slave[..bytes], "{name} differs");
        compared += bytes as u64;
    }
    assert_eq!(compared, end - from);
}

#[test]
fn a_send_waits_for_the_slave_and_times_out_when_there_is_none() {
    let mut pair =
        Pair::start_master("replication-status", "", "brokerRole=SYNC_MASTER\ninSyncReplicas=2\nslaveTimeout=300");
    let mut client = pair.master.client_with_topic(TOPIC, 1);
    let alone = client.send(TOPIC, 0, "", b"alone");
    assert_eq!((alone.code, alone.queue_offset, alone.msg_id.len()), (FLUSH_SLAVE_TIMEOUT, 0, 32), "{alone:?}");
    let unwaited = client.send(TOPIC, 0, &props(&[("WAIT", "false")]), b"unwaited");
    assert_eq!((unwaited.code, unwaited.queue_offset), (FLUSH_SLAVE_TIMEOUT, 1), "WAIT=false weakens nothing");
    pair.slave.start();
    let mut sent = 2;
    wait_for("the slave in sync", || {
        sent += 1;
        let got = client.send(TOPIC, 0, "", b"in step?");
        assert!([SUCCESS, FLUSH_SLAVE_TIMEOUT].contains(&got.code), "{got:?}");
        got.code == SUCCESS
    });
    let bodies: Vec<_> = pulled(&pair.slave, 0, 0, sent).into_iter().map(|m| m.body).collect();
    assert_eq!((&bodies[0][..], &bodies[1][..]), (&b"alone"[..], &b"unwaited"[..]));
    assert_eq!(number(&mut client, request::GET_BROKER_HA_STATUS, "inSyncSlaveNums"), 1);

    let mut at_slave = pair.slave.client();
    let refused = at_slave.send(TOPIC, 0, "", b"a slave stores nothing");
    assert_eq!(refused.code, SYSTEM_BUSY, "{refused:?}");
    assert!(refused.remark.starts_with("[REJECTREQUEST]"), "{refused:?}");
    assert!(!pair.master.log().contains("inSyncReplicas=2 to have"), "{}", pair.master.log());
}

#[test]
fn records_longer_than_a_batch_are_copied_also_under_flow_control() {
    let limited = format!("{WAITING}\nhaFlowControlEnable=true\nmaxHaTransferByteInSecond=5000000");
    let pair = Pair::start("replication-long", "batchBytesMax=65536", &limited);
    let mut client = pair.master.client_with_topic(TOPIC, 1);
    let bodies = [10, 600_000, 10, 700_000, 65_000, 400_000].map(|bytes| vec![bytes as u8; bytes]);
    for body in &bodies {
        client.sent(TOPIC, 0, "", body);
    }
    assert!(pulled(&pair.slave, 0, 0, 6).iter().map(|m| &m.body).eq(&bodies));
    same_logs(&pair, 0, 2 << 20);
}

#[test]
fn a_slave_has_an_identical_log_when_in_sync_after_lagging_and_after_a_kill() {
    let mut pair = Pair::start("replication-bytes", "", WAITING);
    let mut client = pair.master.client_with_topic(TOPIC, 4);
    let body = vec![7; 3000];
    for n in 0..400 {
        client.sent(TOPIC, n % 4, "", &body); // crosses a segment boundary
    }
    assert!(pair.slave.stop().success());
    let behind = props(&[("KEYS", "behind")]);
    client.send_unconfirmed(TOPIC, &behind, (0..1200).map(|n| (n % 4, body.clone())));
    pair.slave.start();
    client.sent(TOPIC, 0, "", b"in step");
    pair.slave.kill();
    client.send_unconfirmed(TOPIC, &behind, (0..400).map(|n| (n % 4, body.clone())));
    pair.slave.start();
    client.sent(TOPIC, 0, "", b"in step again");
    let end = master_log_end(&mut client);
    assert!(end > 6 << 20, "{end} bytes");
    same_logs(&pair, 0, end as u64);
    let total: i64 = (0..4).map(|queue| client.bounds(TOPIC, queue).1).sum();
    let found: usize = (0..4).map(|queue| pulled(&pair.slave, queue, 0, client.bounds(TOPIC, queue).1).len()).sum();
    assert_eq!((total, found), (2002, 2002));
    let (code, by_key) = pair.slave.client().query(TOPIC, "behind", &[]);
    assert_eq!((code, by_key.len()), (SUCCESS, 32), "the slave has an index of its own");
}

/// A slave catches up while a producer keeps sending, and is killed twice meanwhile. The small tail cache makes the
/// master read most of the backlog from disk.
fn catches_up_beside_a_producer(name: &str, settings: &str) {
    let mut pair = Pair::start(name, &format!("tailCacheBytes=1048576\n{settings}"), "");
    let mut client = pair.master.client_with_topic(TOPIC, 1);
    let body = |n: usize| vec![n as u8; 1 + n * 7919 % 30_000];
    let mut sent = 0;
    let mut send = || {
        client.sent(TOPIC, 0, "", &body(sent));
        sent += 1;
        sent as i64
    };
    pulled(&pair.slave, 0, 0, send());
    pair.slave.kill();
    let backlog = (0..1000).map(|_| send()).last().unwrap();
    for reached in [backlog / 3, backlog] {
        pair.slave.start();
        let mut at_slave = pair.slave.client();
        wait_for("the slave gains", || {
            send();
            at_slave.bounds(TOPIC, 0).1 >= reached
        });
        pair.slave.kill();
    }
    pair.slave.start();
    let all = send();
    assert!(pulled(&pair.slave, 0, 0, all).into_iter().map(|m| m.body).eq((0..all as usize).map(body)));
    same_logs(&pair, 0, master_log_end(&mut client) as u64);
}

#[test]
fn a_slave_catches_up_beside_a_producer() {
    catches_up_beside_a_producer("replication-gains", "");
}

#[test]
fn a_sync_flush_slave_catches_up_while_producers_have_priority() {
    catches_up_beside_a_producer("replication-gives-way", "haProducersFirst=true\nflushDiskType=SYNC_FLUSH");
}

#[test]
fn a_slave_with_sync_from_last_file_begins_with_the_last_segment() {
    let mut pair = Pair::start_master("replication-late", "syncFromLastFile=true", WAITING);
    let mut client = pair.master.client_with_topic(TOPIC, 1);
    client.send_unconfirmed(TOPIC, "", (0..900).map(|n| (0, format!("{n} {}", "x".repeat(3000)).into_bytes())));
    let offsets = Vec::from_iter(client.pull_all(TOPIC, 0, 0, 900).iter().map(|message| message.phy_offset as u64));
    pair.slave.start();
    client.sent(TOPIC, 0, "", b"in step");
    let end = master_log_end(&mut client) as u64;
    let from = end - end % (1 << 20);
    assert_eq!(from, 2 << 20);
    same_logs(&pair, from, end);
    let first = offsets.iter().position(|offset| *offset >= from).expect("it is behind the segment's start") as i64;
    let check = |pair: &Pair| {
        let got = pulled(&pair.slave, 0, first, 901);
        assert_eq!(got.len() as i64, 901 - first);
        assert!(got[0].body.starts_with(format!("{first} ").as_bytes()));
        assert_eq!(pair.slave.client().bounds(TOPIC, 0), (first, 901));
    };
    check(&pair);
    pair.slave.kill_and_start();
    check(&pair);
    pair.slave.restart();
    check(&pair);
    check_pulls_before_first_offset(&mut pair, first);
}

/// A slave that lacks part of a queue must not move a consumer's offset past messages that its master has, unless
/// `offsetCheckInSlave` is set.
fn check_pulls_before_first_offset(pair: &mut Pair, first: i64) {
    let mut slave = pair.slave.client();
    let before = Pull { suspend_ms: 50, ..Pull::at(TOPIC, 0, 3) };
    wait_for("the master there", || slave.pull(&before).code == PULL_RETRY_IMMEDIATELY);
    let got = slave.pull(&before);
    assert_eq!((got.code, got.next), (PULL_RETRY_IMMEDIATELY, 3), "{got:?}");
    pair.master.kill();
    wait_for("the master gone", || slave.pull(&before).code == PULL_NOT_FOUND);
    let got = slave.pull(&before);
    assert_eq!((got.code, got.next), (PULL_NOT_FOUND, 3), "it waits for the master: {got:?}");
    let beyond = Pull { suspend_ms: 50, ..Pull::at(TOPIC, 0, 5000) };
    let got = slave.pull(&beyond);
    assert_eq!((got.code, got.next), (PULL_NOT_FOUND, 5000), "{got:?}");
    slave.update_config("offsetCheckInSlave=true");
    for (pull, next) in [(before, first), (beyond, 901)] {
        let got = until("the new setting", || Some(slave.pull(&pull)).filter(|got| got.code != PULL_NOT_FOUND));
        assert_eq!((got.code, got.next), (PULL_OFFSET_MOVED, next), "{got:?}");
    }
    let found = slave.pull(&Pull::at(TOPIC, 0, first).now());
    assert_eq!((found.messages[0].queue_offset, found.code), (first, SUCCESS));
}

/// The maximum offset of the master's commit log.
pub(crate) fn master_log_end(client: &mut Client) -> i64 {
    number(client, request::GET_BROKER_HA_STATUS, "masterCommitLogMaxOffset")
}

fn copies_the_tables(name: &str, mode: &str) {
    let mut pair = Pair::start(name, mode, WAITING);
    let mut client = pair.master.client_with_topic(TOPIC, 3);
    client.create_topic("gone", 1);
    client.sent(TOPIC, 2, "", b"one");
    client.sent("gone", 0, "", b"x");
    client.subscribe("readers", TOPIC);
    assert_eq!(client.commit("readers", TOPIC, 2, 1).code, SUCCESS);
    let mut slave = pair.slave.client();
    until("the offset at the slave", || slave.committed("readers", TOPIC, 2).filter(|offset| *offset == 1));
    client.delete_topic("gone");
    wait_for("the topic's end at the slave", || {
        slave.call(request::GET_TOPIC_CONFIG, &[("topic", "gone")], b"").code == TOPIC_NOT_EXIST
    });
    assert_eq!(queue_count(&mut slave, TOPIC), Some(3));

    pair.master.kill();
    let got = until("a pull without the master", || {
        Some(slave.pull(&Pull::at(TOPIC, 2, 0))).filter(|got| got.code == SUCCESS)
    });
    assert_eq!(got.messages[0].body, b"one");
    // With no master to redirect to, the slave holds the pull itself.
    wait_for("a held pull", || slave.pull(&Pull { suspend_ms: 100, ..Pull::at(TOPIC, 2, 1) }).code == PULL_NOT_FOUND);

    // The topic stays deleted on the slave, even when all queues are rebuilt from the commit log.
    pair.slave.await_saved("deletedTopics.json", "\"gone\"");
    pair.slave.kill();
    std::fs::remove_dir_all(pair.slave.store().join("consumequeue")).expect("the queues");
    pair.slave.start();
    assert_eq!(pulled(&pair.slave, 2, 0, 1)[0].body, b"one");
    assert!(!pair.slave.store().join("consumequeue/gone").exists());
}

#[test]
fn a_slave_copies_the_tables_and_serves_reads_without_its_master() {
    copies_the_tables("replication-tables", "");
}

#[test]
fn a_polling_slave_copies_the_tables() {
    copies_the_tables("replication-tables-polling", POLLING);
}

/// Topic metadata reaches the slave when it changes, without waiting for `slaveTablesPeriodMs`.
#[test]
fn a_new_topic_a_changed_one_and_a_mapping_are_at_the_slave_at_once() {
    let mut pair = Pair::start("replication-at-once", "slaveTablesPeriodMs=86400000", WAITING);
    let mut client = pair.master.client();
    let mut slave = pair.slave.client();
    let mut shown = |what: &str, topic: &str, part: &str| {
        until(what, || {
            let answer = slave.call(request::GET_TOPIC_CONFIG, &[("topic", topic), ("lo", "true")], b"");
            (answer.code == SUCCESS)
                .then(|| String::from_utf8(answer.body).expect("JSON"))
                .filter(|text| text.contains(part))
        });
    };
    client.create_topic(TOPIC, 3);
    shown("the new topic", TOPIC, "\"readQueueNums\":3");
    client.create_topic(TOPIC, 5);
    shown("the changed topic", TOPIC, "\"readQueueNums\":5");
    // The first message of an auto-created topic may reach the slave before the topic's configuration.
    client.sent("made-by-a-message", 0, "", b"x");
    let made = client.text(request::GET_TOPIC_CONFIG, &[("topic", "made-by-a-message"), ("lo", "true")]);
    shown("the topic of the message", "made-by-a-message", &made);
    // A static topic, whose logical queue 0 is the physical queue 2 from the logical offset 100 on.
    let body = r#"{"bname":"pair","dirty":false,"epoch":7,"hostedQueues":{"0":[{"bname":"pair","endOffset":-1,"gen":0,"logicOffset":100,
        "queueId":2,"startOffset":0,"timeOfEnd":-1,"timeOfStart":-1}]},"scope":"__global__","topic":"static","totalQueues":1}"#;
    client.ok(request::UPDATE_AND_CREATE_STATIC_TOPIC, &topic_ext("static", "8", &[]), body.as_bytes());
    shown("the mapping", "static", "\"logicOffset\":100");
    client.sent("static", 0, "", b"logical");
    until("a pull of the logical queue at the slave", || {
        let got = slave.pull(&Pull::at("static", 0, 100).now());
        (got.code == SUCCESS).then(|| assert_eq!((got.messages[0].body.as_slice(), got.next), (&b"logical"[..], 101)))
    });
    // The mapping survives a restart of the slave while the master is down.
    pair.master.kill();
    pair.slave.restart();
    let text = pair.slave.client().text(request::GET_TOPIC_CONFIG, &[("topic", "static"), ("lo", "true")]);
    assert!(text.contains("\"epoch\":7"), "{text}");
}

/// For [`lock`]: whether the broker decides alone, or asks the other replicas too.
const ONLY_HERE: bool = true;
const ALL_REPLICAS: bool = false;

/// Sends `LOCK_BATCH_MQ` or `UNLOCK_BATCH_MQ` as client `who`, and returns the ids of the queues that were locked.
pub(crate) fn lock(client: &mut Client, code: i32, who: &str, queues: &[i32], only_here: bool) -> Vec<i32> {
    let set =
        Vec::from_iter(queues.iter().map(|queue| json!({"brokerName": "pair", "queueId": queue, "topic": TOPIC})));
    let body = json!({"clientId": who, "consumerGroup": "orderly", "mqSet": set, "onlyThisBroker": only_here});
    let response = json_of(&client.ok(code, &[], body.to_string().as_bytes()));
    let locked = response["lockOKMQSet"].as_array().cloned().unwrap_or_default();
    (0..10).filter(|queue| locked.iter().any(|one| one["queueId"] == *queue)).collect()
}

/// With `lockInStrictMode`, a lock needs a majority of the replicas, and an unlock is sent to all of them.
#[test]
fn in_strict_mode_replicas_lock_together() {
    let mut pair = Pair::start_master("replication-strict-locks", "lockInStrictMode=true\ntotalReplicas=2", "");
    start_slave(&mut pair);
    let (mut master, mut slave) = (pair.master.client(), pair.slave.client());
    assert_eq!(lock(&mut slave, request::LOCK_BATCH_MQ, "a", &[0], ONLY_HERE), [0]);
    // The master reaches a majority once both brokers are registered with the NameServer.
    wait_for("a lock of both", || lock(&mut master, request::LOCK_BATCH_MQ, "b", &[0, 1], ALL_REPLICAS) == [1]);
    assert_eq!(lock(&mut slave, request::LOCK_BATCH_MQ, "a", &[1], ONLY_HERE), [0; 0], "it is b's there, too");
    lock(&mut master, request::UNLOCK_BATCH_MQ, "b", &[0, 1], ALL_REPLICAS);
    assert!(
        eventually(|| lock(&mut slave, request::LOCK_BATCH_MQ, "a", &[1], ONLY_HERE) == [1]),
        "b has given it up there, too"
    );
    // One of two replicas is not a majority.
    pair.slave.kill();
    assert_eq!(lock(&mut master, request::LOCK_BATCH_MQ, "b", &[2], ALL_REPLICAS), [0; 0]);
    assert_eq!(lock(&mut master, request::LOCK_BATCH_MQ, "b", &[3], ONLY_HERE), [3], "asked of this one alone");
    master.update_config("lockInStrictMode=false\n");
    assert_eq!(lock(&mut master, request::LOCK_BATCH_MQ, "b", &[2], ALL_REPLICAS), [2]);
}

/// The broker's own and its master's timer queue offsets, according to `GET_TIMER_CHECK_POINT`.
fn timers_at(client: &mut Client) -> Option<(i64, i64)> {
    let answer = client.call(request::GET_TIMER_CHECK_POINT, &[], b"");
    let field = |n: usize| i64::from_be_bytes(answer.body[n * 8..][..8].try_into().expect("8 bytes"));
    (answer.code == SUCCESS).then(|| (field(2), field(3)))
}

/// A slave copies its master's timer progress, and resumes from there when it is promoted.
fn repeats_no_old_timer(name: &str, mode: &str) {
    let mut pair = Pair::start(name, mode, WAITING);
    let mut client = pair.master.client_with_topic(TOPIC, 1);
    let due_in = |seconds: i64| props(&[("TIMER_DELIVER_MS", &(now_ms() + seconds * 1000).to_string())]);
    // A relative delay cannot be in the past on arrival, so the message always passes through the timer queue.
    client.sent(TOPIC, 0, &props(&[("TIMER_DELAY_MS", "1000")]), b"soon");
    client.sent(TOPIC, 0, &due_in(86_400), b"tomorrow");
    client.sent(TOPIC, 0, &due_in(3 * 86_400 - 60), b"rolls before");
    wait_for("the first", || client.bounds(TOPIC, 0).1 == 1);
    // The read time, the first field of the timer checkpoint, says up to when timers have been delivered. A promoted
    // slave treats a timer as delivered only if that is 10 s past its store time (the broker's `LATE_MS`).
    let passed = now_ms() + 13_000;
    let read_to = |client: &mut Client| {
        let answer = client.call(request::GET_TIMER_CHECK_POINT, &[], b"");
        (answer.code == SUCCESS).then(|| i64::from_be_bytes(answer.body[..8].try_into().expect("8 bytes")))
    };
    let mut slave = pair.slave.client();
    until("the slave's copy", || read_to(&mut slave).filter(|read| *read > passed));
    // A slave puts no timers on its own wheel, but knows that the master has taken all three.
    assert_eq!(timers_at(&mut slave), Some((0, 3)));
    let has_two_pending = |client: &mut Client| {
        let text = client.text(request::GET_TIMER_METRICS, &[]);
        text.split_once("\"count\":").map(|(_, rest)| rest.starts_with('2'))
    };
    until("the slave's count of pending timers", || has_two_pending(&mut slave).filter(|two| *two));
    assert!(pair.master.stop().success());
    assert!(pair.slave.stop().success());
    let mut client = pair.slave.promote();
    until("all of the queue", || timers_at(&mut client).filter(|(own, _)| *own == 3));
    client.sent(TOPIC, 0, &due_in(1), b"of the new master");
    wait_for("its own", || client.bounds(TOPIC, 0).1 >= 2);
    let all: Vec<_> = pulled(&pair.slave, 0, 0, 2).into_iter().map(|m| m.body).collect();
    assert_eq!(all, [&b"soon"[..], b"of the new master"]);
    // A delivered message is visible before it leaves the count.
    until("two pending timers", || has_two_pending(&mut client).filter(|two| *two));
}

#[test]
fn a_promoted_slave_repeats_no_timer_that_its_master_delivered() {
    repeats_no_old_timer("replication-timers", "");
}

#[test]
fn a_polling_slave_repeats_no_old_timer() {
    repeats_no_old_timer("replication-timers-polling", POLLING);
}

#[test]
fn a_slave_with_a_diverged_log_reports_it_and_keeps_its_messages() {
    let mut pair = Pair::start("replication-diverged", "", WAITING);
    let mut client = pair.master.client_with_topic(TOPIC, 1);
    client.sent(TOPIC, 0, "", b"of the first master");
    pulled(&pair.slave, 0, 0, 1);

    // The master loses all but the group's id, so the slave is ahead of it.
    assert!(pair.master.stop().success());
    std::fs::remove_dir_all(pair.master.store()).expect("the master's store");
    std::fs::create_dir_all(pair.master.store().join("config")).unwrap();
    std::fs::copy(pair.slave.table("groupId"), pair.master.table("groupId")).unwrap();
    pair.master.set("slaveTimeout=60000", "slaveTimeout=300");
    pair.master.start();
    wait_for("the slave's log line", || {
        let says_so =
            |line: &str| line.contains("slave is ahead of master") && line.contains("; no record in this log matches");
        pair.slave.log().lines().any(says_so)
    });
    // The new log grows past the slave's end; sends are stored, but no slave has them.
    let mut client = pair.master.client_with_topic(TOPIC, 1);
    assert_eq!(client.send(TOPIC, 0, "", &[b'x'; 200_000]).code, FLUSH_SLAVE_TIMEOUT);
    let expected = "differs from the master's; no record in this log matches the master's";
    pair.slave.await_log(expected);
    let still = pulled(&pair.slave, 0, 0, 1);
    assert_eq!(still.len(), 1);
    assert!(still.iter().all(|message| message.body == b"of the first master"));
}

/// The bodies of all successfully sent messages, by queue id and queue offset.
type AckedMessages = Arc<Mutex<BTreeMap<(i32, i64), String>>>;

/// Sends to one queue until `stop` is set, reconnecting as needed, and records each successful send in `acked`.
fn write(addr: std::net::SocketAddr, queue: i32, stop: &AtomicBool, count: &AtomicU64, acked: &AckedMessages) {
    let mut client = None;
    for n in 0.. {
        if stop.load(Ordering::Relaxed) {
            return;
        }
        if client.is_none() {
            client = Client::try_connect(addr);
        }
        let Some(open) = &mut client else {
            uringmq_kit::pause();
            continue;
        };
        let body = format!("{queue}/{n} {}", "y".repeat(n % 900));
        match open.try_send(TOPIC, queue, body.as_bytes()) {
            Some(sent) if sent.code == SUCCESS => {
                acked.lock().unwrap().insert((queue, sent.queue_offset), body);
                count.fetch_add(1, Ordering::Relaxed);
            }
            Some(_) => {}
            None => client = None,
        }
    }
}

fn killed_under_load(name: &str, flush: &str) {
    let settings = format!("flushDiskType={flush}");
    let mut pair = Pair::start_master(name, &settings, "brokerRole=SYNC_MASTER\ninSyncReplicas=2\nslaveTimeout=2000");
    pair.master.client().create_topic(TOPIC, 4);
    pair.slave.start();
    wait_for("the topic at the slave", || pair.slave.client().has_topic(TOPIC));
    let acked = AckedMessages::default();
    let stop = Arc::new(AtomicBool::new(false));
    let count = Arc::new(AtomicU64::new(0));
    let addr = pair.master.addr;
    let writers: Vec<_> = (0..4)
        .map(|queue| {
            let (acked, stop, count) = (acked.clone(), stop.clone(), count.clone());
            std::thread::spawn(move || write(addr, queue, &stop, &count, &acked))
        })
        .collect();
    let more = |what: &str| {
        let wanted = count.load(Ordering::Relaxed) + 100;
        wait_for(what, || count.load(Ordering::Relaxed) >= wanted);
    };
    more("acknowledged at first");
    for round in 0..2 {
        pair.slave.kill_and_start();
        more("acknowledged after the slave's death");
        pair.master.kill_and_start();
        more(&format!("acknowledged after the master's death, round {round}"));
    }
    // Finally kill both brokers, and restart only the slave.
    pair.master.kill();
    pair.slave.kill();
    stop.store(true, Ordering::Relaxed);
    for writer in writers {
        writer.join().expect("a writer");
    }
    pair.slave.start();
    let acked = acked.lock().unwrap();
    assert!(acked.len() >= 500);
    for queue in 0..4 {
        let acknowledged: Vec<_> = acked.iter().filter(|((of, _), _)| *of == queue).collect();
        let end = acknowledged.last().map_or(0, |((_, offset), _)| offset + 1);
        let found: BTreeMap<i64, Vec<u8>> =
            pulled(&pair.slave, queue, 0, end).into_iter().map(|m| (m.queue_offset, m.body)).collect();
        for ((_, offset), body) in acknowledged {
            assert_eq!(found.get(offset).map(Vec::as_slice), Some(body.as_bytes()), "queue {queue} at {offset}");
        }
    }
    assert!(!pair.slave.log().contains("panic") && !pair.master.log().contains("panic"));
}

#[test]
fn nothing_acknowledged_is_lost_when_either_side_is_killed() {
    killed_under_load("replication-kill", "ASYNC_FLUSH");
}

#[test]
fn nothing_acknowledged_is_lost_when_either_side_is_killed_with_sync_flush() {
    killed_under_load("replication-kill-sync", "SYNC_FLUSH");
}

/// A slave builds batch queues and light queues from the commit log, even if a topic's records arrive before its
/// configuration, and continues them after a restart.
#[test]
fn a_slave_has_batch_queues_and_light_queues() {
    let lights = "enableLmq=true\nenableMultiDispatch=true";
    let mut pair = Pair::start_master("replication-batches", lights, "brokerRole=ASYNC_MASTER");
    let mut client = pair.master.client();
    client.create_batch_topic("batches", "1");
    client.create_batch_topic("single", "1");
    client.create_topic("plain", 1);
    client.send_many("single", 0, "", 20); // these records do not reveal the topic's queue type
    let light = props(&[("INNER_MULTI_DISPATCH", "%LMQ%a,%LMQ%b")]);
    let mut records = 0;
    for n in 0..30 {
        client.send_inner_batch("batches", 0, &format!("b{n}"), 1 + n % 5);
        client.sent("plain", 0, &light, format!("{n}").as_bytes());
        records += 1;
    }
    pair.slave.start();
    let read = |node: &Node, topic: &str, end: i64| {
        let mut client = node.client();
        let mut all = Vec::new();
        let mut offset = 0;
        while offset < end {
            let pull = Pull::at(topic, 0, offset).now();
            let got = until("messages at the slave", || Some(client.pull(&pull)).filter(|got| got.code == SUCCESS));
            offset = got.next;
            all.extend(got.messages);
        }
        assert_eq!(client.bounds(topic, 0), (0, end), "{topic}");
        all
    };
    for restart in 0..3 {
        let end = client.bounds("batches", 0).1;
        let found = read(&pair.slave, "batches", end);
        assert_eq!(found.len(), records);
        let next: Vec<i64> = found.iter().skip(1).map(|m| m.queue_offset).chain([end]).collect();
        for (message, next) in found.iter().zip(next) {
            let count: i64 = message.prop("INNER_NUM").expect("a batch").parse().expect("a number");
            assert_eq!(message.queue_offset + count, next);
        }
        assert_eq!(read(&pair.slave, "single", 20).len(), 20);
        for light in ["%LMQ%a", "%LMQ%b"] {
            let bodies: Vec<_> = read(&pair.slave, light, records as i64).into_iter().map(|m| m.body).collect();
            assert_eq!(bodies, (0..records).map(|n| n.to_string().into_bytes()).collect::<Vec<_>>());
        }
        // The queue files are guaranteed to exist only after the clean stop.
        assert!(restart != 1 || pair.slave.store().join("batchconsumequeue/batches/0").is_dir());
        pair.slave.stop_or_kill(restart == 0);
        client.send_inner_batch("batches", 0, "behind", 3);
        client.sent("plain", 0, &light, format!("{records}").as_bytes());
        records += 1;
        pair.slave.start();
    }
}

/// The dispatcher reads the commit log in chunks of 1 MiB when it has missed the writer's notifications or, as here,
/// rebuilds a queue.
#[test]
fn queues_are_built_from_a_log_with_a_record_longer_than_a_read() {
    let pair = Pair::start("replication-reput-long", "mappedFileSizeCommitLog=8388608", WAITING);
    let mut client = pair.master.client_with_topic(TOPIC, 1);
    client.sent(TOPIC, 0, "", &vec![7; 3 << 20]);
    pulled(&pair.slave, 0, 0, 1);
    client.create_batch_topic("late", "1");
    client.sent("late", 0, "", b"before its topic's kind is known");
    let mut at_slave = pair.slave.client();
    wait_for("the batch queue", || at_slave.pull(&Pull::at("late", 0, 0).now()).code == SUCCESS);
    client.sent(TOPIC, 0, "", b"behind");
    assert_eq!(pulled(&pair.slave, 0, 1, 2)[0].body, b"behind");
}

#[test]
fn a_reader_that_is_far_behind_is_sent_to_the_slave_that_its_group_names() {
    let pair = Pair::start_master("replication-suggestion", "", "slaveReadEnable=true");
    let mut client = pair.master.client_with_topic(TOPIC, 1);
    client.sent(TOPIC, 0, "", b"to be read");
    client.pull_all(TOPIC, 0, 0, 1);
    client.ok(
        request::UPDATE_AND_CREATE_SUBSCRIPTIONGROUP,
        &[],
        br#"{"groupName":"slow","whichBrokerWhenConsumeSlowly":2}"#,
    );
    // With `accessMessageInMemoryMaxRatio=0`, every consumer counts as far behind.
    for (share, slave_reads, broker) in [(40, true, "0"), (0, true, "2"), (0, false, "0")] {
        let settings = format!("accessMessageInMemoryMaxRatio={share}\nslaveReadEnable={slave_reads}");
        client.update_config(&settings);
        wait_for(&settings, || {
            let asked = client.ask_pull(&Pull { group: "slow", ..Pull::at(TOPIC, 0, 0) });
            let answer = client.answer_to(asked);
            answer.code == SUCCESS && answer.get("suggestWhichBrokerId") == Some(broker)
        });
    }
}

#[test]
fn a_slave_follows_an_unregistered_master_after_exchange_broker_ha_info() {
    let mut pair = Pair::new("replication-told", "enableSlaveActingMaster=true", WAITING);
    pair.master.set("namesrvAddr=", "#namesrvAddr=");
    pair.master.start();
    pair.slave.start();
    let mut client = pair.master.client();
    let said = client.ok(request::EXCHANGE_BROKER_HA_INFO, &[], b"");
    let fields = ["masterHaAddress", "masterAddress", "masterFlushOffset"];
    pair.slave.client().ok(
        request::EXCHANGE_BROKER_HA_INFO,
        &fields.map(|field| (field, said.get(field).expect(field))),
        b"",
    );
    client.create_topic(TOPIC, 1);
    wait_for("the slave in sync", || client.send(TOPIC, 0, "", b"copied").code == SUCCESS);
    assert_eq!(pulled(&pair.slave, 0, 0, 1)[0].body, b"copied");
}

#[test]
fn in_acting_master_mode_a_master_without_slaves_refuses_sends_or_needs_fewer_replicas() {
    let of_master = "shards=1\nbrokerRole=SYNC_MASTER\ninSyncReplicas=2\nslaveTimeout=300";
    let mut pair = Pair::start_master("replication-fewer", "enableSlaveActingMaster=true", of_master);
    let mut client = pair.master.client_with_topic(TOPIC, 1);
    for settings in ["enableAutoInSyncReplicas=false", "enableAutoInSyncReplicas=true\nminInSyncReplicas=2"] {
        client.update_config(settings);
        let refused = client.send(TOPIC, 0, "", b"refused");
        assert!(refused.code == SYSTEM_ERROR && refused.remark.contains("too few replicas"), "{refused:?}");
    }
    pair.slave.start();
    let mut answers = |what: &str, code| {
        wait_for(what, || client.send(TOPIC, 0, "", what.as_bytes()).code == code);
    };
    answers("two copies", SUCCESS);
    assert_eq!(pulled(&pair.slave, 0, 0, 1)[0].body, b"two copies");
    pair.master.client().update_config("minInSyncReplicas=1");
    pair.slave.signal("STOP");
    answers("a slave in step is waited for", FLUSH_SLAVE_TIMEOUT);
    pair.slave.kill();
    answers("one that is gone is not", SUCCESS);
}

#[test]
fn a_slave_that_starts_first_does_not_wait_a_period_for_its_master() {
    let mut pair = Pair::new("replication-slave-first", "", WAITING);
    pair.slave.set("registerNameServerPeriod=10000", "registerNameServerPeriod=60000");
    pair.master.set("slaveTimeout=60000", "slaveTimeout=40000");
    pair.slave.start();
    pair.slave.await_log("knows no master");
    pair.master.start();
    let mut client = pair.master.client_with_topic(TOPIC, 1);
    client.sent(TOPIC, 0, "", b"first");
}

#[test]
fn a_polling_slave_drops_the_offsets_that_were_deleted_with_their_group() {
    let pair = Pair::start("replication-polled-group", &format!("{POLLING}\nslaveTablesPeriodMs=200"), WAITING);
    let mut client = pair.master.client_with_topic(TOPIC, 1);
    client.sent(TOPIC, 0, "", b"one");
    for group in ["cleaned", "kept"] {
        client.create_group(group);
        client.commit(group, TOPIC, 0, 1);
    }
    let mut slave = pair.slave.client();
    let mut has_offset =
        |group: &str| slave.text(request::GET_ALL_CONSUMER_OFFSET, &[]).contains(&format!("{TOPIC}@{group}"));
    wait_for("both offsets", || has_offset("cleaned") && has_offset("kept"));
    client.ok(request::DELETE_SUBSCRIPTIONGROUP, &[("groupName", "kept"), ("cleanOffset", "false")], b"");
    client.ok(request::DELETE_SUBSCRIPTIONGROUP, &[("groupName", "cleaned"), ("cleanOffset", "true")], b"");
    wait_for("the removal", || !has_offset("cleaned"));
    assert!(has_offset("kept"));
}
