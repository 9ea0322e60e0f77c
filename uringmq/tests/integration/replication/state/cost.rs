//! The log volume and network traffic of state replication depend on the amount of change, not on the size of the
//! state.
use crate::common::state::{GroupQueue, is_granted, queue_count};
use crate::common::{Node, Pair, WAITING, needs, start_slave};
use crate::replication::{PULL_NOT_FOUND, TOPIC, master_log_end};
use nix::sys::resource::{Resource, getrlimit, setrlimit};
use serde_json::{Value, json};
use std::process::Command;
use std::time::Instant;
use uringmq_kit::{Client, stays, until, wait_for};
use uringmq_proto::codes::request::*;
use uringmq_proto::command::OwnedCommand;

/// Waits until the commit log stops growing, so that all coalesced state records are written, and returns its end
/// offset.
fn settled_log_end(master: &mut Client) -> i64 {
    until("a log that does not grow", || {
        Some(master_log_end(master)).filter(|end| stays(|| master_log_end(master) == *end))
    })
}

type Consumer<'a> = (Client, GroupQueue<'a>);

/// Has all consumers send a request at once. `ask` also gets the consumer's id, and returns the opaque number.
fn ask_all(
    consumers: &mut [Consumer<'_>],
    code: i32,
    ask: impl Fn(&mut Consumer<'_>, &str) -> i32,
) -> Vec<OwnedCommand> {
    let asked = Vec::from_iter(consumers.iter_mut().zip(0..).map(|(one, n)| ask(one, &format!("consumer-{n}"))));
    let responses = consumers.iter_mut().zip(asked).map(|((client, _), opaque)| client.answer_to(opaque));
    responses.inspect(|response| assert_eq!(response.code, code, "{response:?}")).collect()
}

/// Each consumer sends the periodic requests of an idle orderly push consumer: heartbeat, lock renewal, offset commit
/// and pull.
fn idle_round(consumers: &mut [Consumer<'_>]) {
    ask_all(consumers, 0, |(client, queue), id| {
        let consumer = json!({
            "groupName": queue.group, "consumeType": "CONSUME_PASSIVELY", "messageModel": "CLUSTERING",
            "consumeFromWhere": "CONSUME_FROM_LAST_OFFSET",
            "subscriptionDataSet": [{"topic": TOPIC, "subString": "*", "subVersion": 1, "expressionType": "TAG"}]
        });
        client.ask(HEART_BEAT, 0, &[], json!({"clientID": id, "consumerDataSet": [consumer]}).to_string().as_bytes())
    });
    let locks = ask_all(consumers, 0, |(client, queue), id| client.ask(LOCK_BATCH_MQ, 0, &[], &queue.lock_body(id)));
    assert!(locks.iter().all(is_granted));
    ask_all(consumers, 0, |(client, queue), _| queue.ask(client, UPDATE_CONSUMER_OFFSET, 0, &[("commitOffset", "1")]));
    ask_all(consumers, PULL_NOT_FOUND, |(client, queue), _| {
        queue.commit_one_way(client, 1);
        queue.ask_committing_pull(client, 1, 500)
    });
}

#[test]
fn a_thousand_idle_consumers_write_under_a_megabyte_an_hour() {
    const GROUPS: i32 = 50;
    const QUEUES: i32 = 20;
    let (_, most) = getrlimit(Resource::RLIMIT_NOFILE).expect("the limit of open files");
    setrlimit(Resource::RLIMIT_NOFILE, most, most).expect("the hard limit");
    let mut pair = Pair::start_master("state-idle", "", WAITING);
    start_slave(&mut pair);
    let mut client = pair.master.client_with_topic(TOPIC, QUEUES);
    (0..QUEUES).for_each(|queue| _ = client.sent(TOPIC, queue, "", b"consumed"));
    let groups = Vec::from_iter((0..GROUPS).map(|n| format!("idle-{n}")));
    let queues =
        groups.iter().flat_map(|group| (0..QUEUES).map(move |queue| GroupQueue { group, topic: TOPIC, queue }));
    let mut consumers = Vec::from_iter(queues.map(|queue| (pair.master.client(), queue)));
    idle_round(&mut consumers);

    // Real consumers repeat these requests less often. A slow machine only raises the allowance.
    let (before, begun) = (settled_log_end(&mut client), Instant::now());
    (0..3).for_each(|_| idle_round(&mut consumers));
    let (bytes, elapsed) = (settled_log_end(&mut client) - before, begun.elapsed());
    assert!((bytes as f64) < 1e6 * elapsed.as_secs_f64() / 3600.0, "{bytes} bytes in {elapsed:?}");
}

/// The bytes that the master has sent on the open connections of its broker port and HA port, except to `client`.
fn bytes_to_slave(master: &Node, client: &Client) -> i64 {
    let (port, own) = (master.addr.port(), client.stream.local_addr().expect("an address").port());
    let filter = format!("( src 127.0.0.1:{port} or src 127.0.0.1:{} ) and dport != :{own}", port + 1);
    let output = Command::new("ss").args(["--tcp", "--info", "--numeric", &filter]).output().expect("ss");
    assert!(output.status.success(), "{output:?}");
    let text = String::from_utf8_lossy(&output.stdout);
    text.split_whitespace().filter_map(|word| word.strip_prefix("bytes_sent:")?.parse::<i64>().ok()).sum()
}

#[test]
fn changing_one_of_50_000_topics_sends_the_slave_under_4_kib() {
    if !needs::tools(&["ss"]) {
        return;
    }
    let mut pair = Pair::start_master("state-many-topics", "", "serverChannelMaxIdleTimeSeconds=3600");
    let mut client = pair.master.client();
    let topic = |n| json!({"topicName": format!("t{n}"), "readQueueNums": 1, "writeQueueNums": 1, "perm": 6});
    let topics = json!({"topicConfigList": Value::from_iter((0..50_000).map(topic))});
    // A debug build on a busy machine can need longer for this request than the default idle time.
    client.stream.set_read_timeout(Some(std::time::Duration::from_secs(300))).unwrap();
    client.ok(UPDATE_AND_CREATE_TOPIC_LIST, &[], topics.to_string().as_bytes());
    start_slave(&mut pair);
    let mut slave = pair.slave.client();
    until("the topics at the slave", || queue_count(&mut slave, "t49999"));

    // A slave that has just started also copies the end offsets of all queues, which may inflate the first
    // measurements.
    let mut queues = 1;
    wait_for("a change that sends under 4 KiB", || {
        let (end, sent) = (master_log_end(&mut client), bytes_to_slave(&pair.master, &client));
        queues += 1;
        client.create_topic("t25000", queues);
        wait_for("the change at the slave", || queue_count(&mut slave, "t25000") == Some(queues.into()));
        let (logged, sent) = (settled_log_end(&mut client) - end, bytes_to_slave(&pair.master, &client) - sent);
        println!("{logged} bytes logged, {sent} sent");
        assert!((1..4096).contains(&logged));
        (logged..4096).contains(&sent)
    });
}
