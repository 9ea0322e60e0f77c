//! A slave runs its dead master's background tasks, and sends the messages that they produce to another master in the
//! cluster.
//!
//! The slave then *acts* for its master, and those messages *escape*. It stores nothing itself, and refuses clients'
//! sends and acknowledgements with `SYSTEM_BUSY`. When the master returns, it takes over the slave's progress, so that
//! it repeats nothing.
use super::{ACTING, ALIVE, SYSTEM_BUSY, master_and_slave, texts, until, wait_for_slave};
use crate::common::halves::{COMMIT, HALF, ROLLBACK, end, join, next_check, send_half};
use crate::common::routes::master;
use crate::common::state::queue_count;
use crate::common::{Node, test_dir};
use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use uringmq_kit::{Client, Message, Pop, Pull, now_ms, props, wait_for};
use uringmq_proto::codes::{request, response};
use uringmq_store::timer::timer_check::TimerCheck;

pub(crate) const DELAYED: &str = "delayed";
const QUEUES: i32 = 2;
const MESSAGES: usize = 40;
/// The delay levels; `LEVEL_MS` has the same values in ms.
const LEVELS: &str = "messageDelayLevel=1s 12s 14s";
const LEVEL_MS: [i64; 3] = [1_000, 12_000, 14_000];
/// Open transactions are checked soon and every 2 s, and are never discarded.
const CHECKS: &str =
    "transactionTimeOut=500\ntransactionCheckInterval=2000\ntransactionCheckMax=1000\ntransactionOpBatchInterval=50";

pub(crate) struct Group {
    /// The NameServer.
    names: Node,
    /// The master of `slave`, which the tests kill.
    pub leader: Node,
    pub slave: Node,
    /// The master of another broker group, which gets the escaped messages.
    pub other: Node,
}

/// Starts a NameServer, a master with its slave, and the master of a second broker group. `escape` sets
/// `enableRemoteEscape`.
pub(crate) fn group(dir: &Path, escape: bool) -> Group {
    group_with(dir, &format!("enableRemoteEscape={escape}"))
}

fn group_with(dir: &Path, settings: &str) -> Group {
    let names =
        Node::on_free_port("namesrv", dir.join("names"), &format!("{ACTING}\nnotifyMinBrokerIdChanged=true")).started();
    let both = format!("{ALIVE}\n{LEVELS}\n{CHECKS}\nslaveTablesPeriodMs=500\n{settings}");
    let [leader, slave] = master_and_slave(dir, "broker-a", &names, &both);
    let other = master(dir, "other", &texts([&names.addr]), CHECKS).started();
    for node in [&leader, &other] {
        node.client().create_topic(DELAYED, QUEUES);
    }
    // A slave copies the log before it has the tables.
    until("the topic at the slave", || queue_count(&mut slave.client(), DELAYED));
    Group { names, leader, slave, other }
}

/// Maps each body in the topic `DELAYED` to the store times, in ms, of all its copies on this broker.
pub(crate) fn arrived(client: &mut Client) -> BTreeMap<String, Vec<i64>> {
    let mut all: BTreeMap<String, Vec<i64>> = BTreeMap::new();
    for queue in 0..QUEUES {
        let (mut at, max) = client.bounds(DELAYED, queue);
        while at < max {
            let got = client.pull(&Pull::at(DELAYED, queue, at).now());
            assert_eq!(got.code, response::SUCCESS, "{got:?}");
            for message in &got.messages {
                all.entry(message.text()).or_default().push(message.store_timestamp_ms);
            }
            at = got.next;
        }
    }
    all
}

/// Sends `MESSAGES` messages with delay levels 2 and 3. Maps each body to its earliest permitted delivery time, in ms.
fn put(client: &mut Client, name: &str) -> BTreeMap<String, i64> {
    let mut due = BTreeMap::new();
    for n in 0..MESSAGES {
        let level = 2 + n % 2;
        let body = format!("{name}/{n}");
        let before_ms = now_ms();
        client.sent(DELAYED, 0, &props(&[("DELAY", &level.to_string()), ("UNIQ_KEY", &body)]), body.as_bytes());
        due.insert(body, before_ms + LEVEL_MS[level - 1]);
    }
    due
}

/// Asserts that every message in `got` is listed in `due`, and that no copy was stored before that time.
fn none_early(due: &BTreeMap<String, i64>, got: &BTreeMap<String, Vec<i64>>) {
    for (body, times) in got {
        let due_ms = due.get(body).unwrap_or_else(|| panic!("{body} was never put"));
        for at_ms in times {
            assert!(at_ms >= due_ms, "{body} came {} ms early", due_ms - at_ms);
        }
    }
}

#[test]
fn delayed_messages_of_a_dead_master_escape_and_are_not_repeated_on_its_return() {
    let dir = test_dir("several-escape");
    let mut group = group(&dir, true);
    let mut due = put(&mut group.leader.client(), "first");
    group.leader.kill();
    let mut at_other = group.other.client();
    let all: BTreeSet<String> = due.keys().cloned().collect();
    let got = until("all of them at the other master", || {
        let got = arrived(&mut at_other);
        (got.keys().cloned().collect::<BTreeSet<_>>() == all).then_some(got)
    });
    none_early(&due, &got);
    assert_eq!(
        group.slave.client().send(DELAYED, 0, "", b"never").code,
        SYSTEM_BUSY,
        "a slave takes no client's message"
    );

    group.leader.start();
    wait_for_slave(&group.leader);
    let mut at_leader = group.leader.client();
    due.append(&mut put(&mut at_leader, "second"));
    let seconds: BTreeSet<String> = due.keys().filter(|body| body.starts_with("second")).cloned().collect();
    let got = until("what was put after it at the master", || {
        let got = arrived(&mut at_leader);
        seconds.iter().all(|body| got.contains_key(body)).then_some(got)
    });
    none_early(&due, &got);
    let again: Vec<_> = got.keys().filter(|body| !seconds.contains(*body)).collect();
    assert!(again.is_empty(), "what the slave delivered is not delivered again: {again:?}");
    let there = arrived(&mut at_other);
    assert!(there.keys().all(|body| !seconds.contains(body)), "the slave stopped: {there:?}");
    drop(group.names);
}

/// Without `enableRemoteEscape`, the slave sends nothing to other brokers, and the master delivers the messages when it
/// returns.
#[test]
fn without_the_escape_delayed_messages_wait_for_their_master() {
    let dir = test_dir("several-no-escape");
    let mut group = group(&dir, false);
    let due = put(&mut group.leader.client(), "kept");
    group.leader.kill();
    group.slave.await_log("enableRemoteEscape is off");
    assert!(arrived(&mut group.other.client()).is_empty());
    group.leader.start();
    let mut at_leader = group.leader.client();
    let got = until("all of them at the master", || {
        let got = arrived(&mut at_leader);
        due.keys().all(|body| got.contains_key(body)).then_some(got)
    });
    none_early(&due, &got);
    assert!(got.values().all(|times| times.len() == 1), "once each: {got:?}");
}

#[test]
fn a_delayed_message_of_a_deleted_topic_is_left_for_an_undelete() {
    let dir = test_dir("several-held");
    let tier = format!("tieredStoreUrl=file://{}\ntieredStoreGroupCommitTimeout=200", dir.join("tier").display());
    let mut group = group_with(&dir, &format!("enableRemoteEscape=true\n{tier}"));
    let mut client = group.leader.client();
    client.sent(DELAYED, 0, &props(&[("DELAY", "3")]), b"held");
    client.delete_topic(DELAYED);
    group.leader.kill();
    group.slave.await_log("can be brought back");
    group.leader.start();
    wait_for_slave(&group.leader);
    wait_for("the undelete", || {
        group.leader.client().call(request::UNDELETE_TOPIC, &[("topic", DELAYED)], b"").code == response::SUCCESS
    });
    exactly(&group.leader, &["held"]);
    assert!(arrived(&mut group.other.client()).is_empty());
}

/// Waits until the broker has all `bodies` in the topic, and asserts that it has each exactly once and no others.
fn exactly(node: &Node, bodies: &[&str]) -> BTreeMap<String, Vec<i64>> {
    let mut client = node.client();
    let whole = |got: &BTreeMap<String, _>| bodies.iter().all(|body| got.contains_key(*body));
    let got = until(&format!("{bodies:?}"), || Some(arrived(&mut client)).filter(whole));
    assert_eq!(got.values().flatten().count(), bodies.len(), "{got:?} for {bodies:?}");
    got
}

/// Waits until the slave has all of the master's current messages, topics and groups.
pub(crate) fn copied(group: &Group) {
    let mut client = group.leader.client_with_topic("last", 1);
    client.sent("last", 0, "", b"behind all others");
    client.create_group("reader");
    assert_eq!(client.commit("reader", "last", 0, 1).code, response::SUCCESS);
    wait_for("the tables", || group.slave.client().committed("reader", "last", 0) == Some(1));
}

/// Sends a timer. Returns its body and its due time, as an entry for [`none_early`].
fn timer(client: &mut Client, topic: &str, body: &str, due_ms: i64) -> (String, i64) {
    client.sent(topic, 0, &props(&[("UNIQ_KEY", body), ("TIMER_DELIVER_MS", &due_ms.to_string())]), body.as_bytes());
    (body.to_owned(), due_ms)
}

#[test]
fn timers_are_delivered_once_by_the_slave_or_by_the_master() {
    let mut group = group(&test_dir("several-timers"), true);
    let mut client = group.leader.client_with_topic("only-here", 1);
    // A relative delay cannot be in the past on arrival, so this message starts the master's timers.
    let mut due = BTreeMap::from([("before".to_owned(), now_ms() + 500)]);
    client.sent(DELAYED, 0, &props(&[("UNIQ_KEY", "before"), ("TIMER_DELAY_MS", "500")]), b"before");
    // A slave treats a timer as delivered only once the master's read time, up to which it has delivered its timers, is
    // 10 s past the timer's store time (the broker's `LATE_MS`).
    let past_ms = exactly(&group.leader, &["before"])["before"][0] + 11_000;
    wait_for("the master's progress at the slave", || {
        let answer = group.slave.client().call(request::GET_TIMER_CHECK_POINT, &[], b"");
        answer.code == response::SUCCESS && TimerCheck::decode(&answer.body).read_ms > past_ms
    });
    // Keep the master from delivering further timers, however slowly the test runs.
    client.update_config("timerStopDequeue=true");
    let at_ms = now_ms() + 8000;
    timer(&mut client, DELAYED, "recalled", at_ms);
    let recall = props(&[("TIMER_DEL_UNIQKEY", "recalled"), ("TIMER_DELIVER_MS", &at_ms.to_string())]);
    client.sent(DELAYED, 0, &recall, b"a recall");
    // The other master lacks this topic, so this timer cannot escape.
    timer(&mut client, "only-here", "holds up nobody", at_ms);
    for (body, after_ms) in [("far", 3_600_000), ("third", 6000), ("second", 700), ("first", 0)] {
        due.extend([timer(&mut client, DELAYED, body, at_ms + after_ms)]);
    }
    copied(&group);
    group.leader.kill();
    until("two at the other master", || arrived(&mut group.other.client()).remove("second"));
    // The slave's delivery progress survives its restart.
    group.slave.restart();
    none_early(&due, &exactly(&group.other, &["first", "second", "third"]));

    group.leader.start();
    wait_for_slave(&group.leader);
    let mut client = group.leader.client();
    due.extend([timer(&mut client, DELAYED, "after", now_ms() + 3000)]);
    none_early(&due, &exactly(&group.leader, &["before", "after"]));
    assert_eq!(client.bounds("only-here", 0), (0, 1), "what the slave could not send was left to the master");
    exactly(&group.other, &["first", "second", "third"]);
}

#[test]
fn open_transactions_are_checked_by_another_master_and_ended_ones_are_not() {
    let mut group = group(&test_dir("several-halves"), true);
    let mut client = group.leader.client_with_topic("only-here", 1);
    for (ops, (key, how)) in (1..).zip([("committed", COMMIT), ("rolled back", ROLLBACK)]) {
        let half = send_half(&mut client, DELAYED, 0, "p", key, &[]);
        end(&mut client, "p", &half, how);
        wait_for("its op message", || client.bounds("RMQ_SYS_TRANS_OP_HALF_TOPIC", 0).1 >= ops);
    }
    let [_, yes, _] = [("only-here", "stays"), (DELAYED, "yes"), (DELAYED, "no")]
        .map(|(topic, key)| send_half(&mut client, topic, 0, "p", key, &[]));
    let mut silent = group.leader.client();
    join(&mut silent, "p");
    // Each check stores a copy in the half topic. Five originals and three more make eight.
    wait_for("copies that were put back", || client.bounds(HALF, 0).1 >= 8);
    // Stop the checks, so that no half message copy is still being replicated when the master dies.
    client.update_config("transactionTimeOut=3600000");
    copied(&group);
    group.leader.kill();

    let (mut producer, mut asked) = (group.other.client(), BTreeMap::new());
    join(&mut producer, "p");
    while !(asked.contains_key("yes") && asked.contains_key("no")) {
        let (half, _) = next_check(&mut producer);
        asked.insert(half.key.clone(), half);
    }
    exactly(&group.other, &[]);
    let mut at_other = group.other.client();
    end(&mut at_other, "p", &asked["no"], ROLLBACK);
    end(&mut at_other, "p", &asked["yes"], COMMIT);

    group.leader.start();
    wait_for_slave(&group.leader);
    let mut producer = group.leader.client();
    join(&mut producer, "p");
    for _ in 0..3 {
        assert_eq!(next_check(&mut producer).0.key, "stays", "the others are ended, or another master's");
    }
    // A late commit at the original master must not deliver the message again.
    end(&mut group.leader.client(), "p", &yes, COMMIT);
    exactly(&group.leader, &["committed"]);
    exactly(&group.other, &["yes"]);
    let stored = at_other.bounds(HALF, 0).1 as usize;
    let mut escaped = at_other.pull_all(HALF, 0, 0, stored);
    // Leave out the copies that the other master's own checks have stored.
    escaped.retain(|half| half.prop("TRAN_PREPARED_QUEUE_OFFSET").is_none());
    assert_eq!(bodies(&escaped), ["no", "yes"]);
}

/// The message bodies, sorted.
fn bodies(messages: &[Message]) -> Vec<&str> {
    let mut all: Vec<&str> = messages.iter().map(|one| str::from_utf8(&one.body).expect("a text")).collect();
    all.sort_unstable();
    all
}

#[test]
fn what_is_popped_and_not_acknowledged_is_popped_again_at_another_master() {
    const RETRIES: &str = "%RETRY%g_delayed";
    let mut group = group(&test_dir("several-pops"), true);
    let mut client = group.leader.client();
    let pop = |client: &mut Client, bodies: &[&str], invisible_ms| {
        for body in bodies {
            client.sent(DELAYED, 0, "", body.as_bytes());
        }
        client.pop_all(&Pop { invisible_ms, ..Pop::of(DELAYED, "g") }, bodies.len())
    };
    // The master revives one message itself. That retry is popped and unacknowledged when the master dies.
    pop(&mut client, &["retried"], 1500);
    wait_for("the retry", || client.has_topic(RETRIES));
    // Keep the master from reviving further messages, however slowly the test runs.
    client.update_config("timerStopDequeue=true");
    let visible_ms = now_ms() + 8000;
    client.pop_all(&Pop { invisible_ms: 8000, ..Pop::of(DELAYED, "g") }, 1);
    let popped = pop(&mut client, &["acknowledged", "prolonged", "forgotten", "too late"], 8000);
    client.acked("g", &popped[0]);
    client.change_invisible("g", &popped[1], 3_600_000);
    copied(&group);
    group.leader.kill();
    assert_eq!(group.slave.client().ack("g", &popped[3]).code, SYSTEM_BUSY);

    let (mut at_other, mut again) = (group.other.client(), Vec::new());
    wait_for("three at the other master", || {
        let asked = at_other.ask_pop(&Pop { init_mode: 1, invisible_ms: 3_600_000, ..Pop::of(DELAYED, "g") });
        again.extend(Message::all(&at_other.answer_to(asked).body));
        again.len() >= 3
    });
    assert_eq!(bodies(&again), ["forgotten", "retried", "too late"]);
    for one in &again {
        assert!(one.store_timestamp_ms >= visible_ms, "early: {one:?}");
        assert_eq!(one.reconsume_times, if one.body == b"retried" { 2 } else { 1 });
    }

    group.leader.start();
    wait_for_slave(&group.leader);
    let mut client = group.leader.client();
    assert_eq!(pop(&mut client, &["after"], 3000)[0].body(), "after");
    assert_eq!(client.pop_all(&Pop::of(DELAYED, "g"), 1)[0].body(), "after");
    assert_eq!((client.bounds(RETRIES, 0).1, at_other.bounds(RETRIES, 0).1), (2, 3), "none was revived twice");
}

/// The master returns with an empty log and stores new messages at offsets that the slave has already delivered. It
/// must not adopt the slave's progress.
#[test]
fn a_master_does_not_adopt_the_progress_of_a_slave_with_a_diverged_log() {
    let mut group = group(&test_dir("several-other-log"), true);
    let fill = |node: &Node, name: &str| {
        let mut due = put(&mut node.client(), name);
        due.extend([timer(&mut node.client(), DELAYED, name, now_ms() + LEVEL_MS[1])]);
        due.into_keys().collect::<Vec<String>>()
    };
    let old = fill(&group.leader, "old");
    group.leader.kill();
    exactly(&group.other, &old.iter().map(String::as_str).collect::<Vec<_>>());
    // The master keeps the group's id, so that only the logs tell the two apart.
    let id = std::fs::read(group.leader.table("groupId")).unwrap();
    std::fs::remove_dir_all(group.leader.store()).expect("the master's store");
    std::fs::create_dir_all(group.leader.store().join("config")).unwrap();
    std::fs::write(group.leader.table("groupId"), id).unwrap();
    group.leader.set("inSyncReplicas=2", "inSyncReplicas=1");
    group.leader.start();
    group.leader.client().create_topic(DELAYED, QUEUES);
    let new = fill(&group.leader, "new");
    group.leader.restart();
    exactly(&group.leader, &new.iter().map(String::as_str).collect::<Vec<_>>());
    group.leader.await_log("slave's commit log differs from this one");
}

#[test]
fn a_min_broker_id_notification_makes_a_slave_take_over_before_its_next_poll() {
    let mut group = group(&test_dir("several-notice"), true);
    group.slave.restart_with("brokerId=1", "brokerId=1\nsyncBrokerMemberGroupPeriod=3600000");
    wait_for_slave(&group.leader);
    copied(&group);
    group.leader.kill();
    // Repeat `NOTIFY_MIN_BROKER_ID_CHANGE`, because the NameServer's own notification may arrive before the slave
    // notices that its master is gone.
    wait_for("the slave's taking over", || {
        group.slave.client().ok(
            request::NOTIFY_MIN_BROKER_ID_CHANGE,
            &[("minBrokerId", "1"), ("brokerName", "broker-a")],
            b"",
        );
        group.slave.log().contains("this slave is acting as master")
    });
}
