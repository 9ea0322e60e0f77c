//! What deliveries, retries and checks cost.
mod idle;

use crate::common::grpc::{Grpc, ask, ask_renewed, serve};
use crate::common::halves::{HALF, join, next_check, send_half};
use crate::common::{Process, Server};
use serde_json::json;
use std::collections::BTreeSet;
use uringmq_gateway::api::{Duration, Message, ReceiveMessageRequest};
use uringmq_kit::{Pop, eventually, props};

/// The log is written in whole blocks of this size.
const BLOCK_BYTES: u64 = 4096;

/// The bytes that the server has written to files.
fn written_bytes(server: &Server) -> u64 {
    let counters = std::fs::read_to_string(format!("/proc/{}/io", server.pid())).unwrap();
    counters.lines().find_map(|line| line.strip_prefix("write_bytes: ")?.parse().ok()).unwrap()
}

#[test]
fn the_copies_of_a_round_of_checks_share_their_writes() {
    const OPEN: u64 = 1000;
    let settings = "shards=2\ntransactionTimeOut=1\ntransactionCheckInterval=500\nflushDiskType=ASYNC_FLUSH";
    let (server, mut client) = Server::start("costs-checks", settings).with_topic("T", 1);
    let keys = BTreeSet::from_iter((0..OPEN).map(|n| format!("k{n}")));
    for key in &keys {
        send_half(&mut client, "T", 0, "p", key, &[]);
    }
    // No half message is copied while its group has no producer.
    let (written, copies) = (written_bytes(&server), client.bounds(HALF, 0).1);
    let mut producer = server.client();
    join(&mut producer, "p");
    let mut unchecked = keys;
    while !unchecked.is_empty() {
        unchecked.remove(&next_check(&mut producer).0.key);
    }
    // On a slow machine, further rounds have begun.
    let written = written_bytes(&server) - written;
    let copies = (client.bounds(HALF, 0).1 - copies) as u64;
    println!("{written} bytes written for {copies} copies");
    assert!(written < copies * BLOCK_BYTES / 2, "{written} bytes for {copies} copies");
}

/// Sends `count` messages, of which `settle` gets each at the first of its two attempts. Returns the number of receives
/// that the last attempts take.
fn receives_of_last_attempts(
    name: &str,
    request: &ReceiveMessageRequest,
    count: usize,
    settle: impl Fn(&Grpc, &Message),
) -> usize {
    let (server, grpc) = serve(name, "timerPrecisionMs=100\nflushDiskType=ASYNC_FLUSH", &["t"]);
    let mut client = server.client();
    let policy = json!({"type": "CUSTOMIZED", "customizedRetryPolicy": {"next": [1]}});
    client.update_group(json!({"groupName": "twice", "retryMaxTimes": 1, "groupRetryPolicy": policy}));
    client.send_many("t", 0, "", count);
    for message in grpc.receive_all(request, count) {
        settle(&grpc, &message);
    }
    client.await_end("%RETRY%twice_t", 0, count as i64);
    let (mut received, mut receives) = (0, 0);
    while received < count {
        received += grpc.receive(&ask("twice", "t")).len();
        receives += 1;
        assert!(receives <= 2 * count, "{received} of {count}");
    }
    println!("{name}: {receives} receives");
    receives
}

fn refuse(grpc: &Grpc, message: &Message) {
    assert!(grpc.change("twice", message, 0).status.unwrap().is_ok());
}

#[test]
fn refused_messages_make_their_last_attempts_together() {
    for (name, request) in
        [("costs-refused-simple", ask("twice", "t")), ("costs-refused-push", ask_renewed("twice", "t"))]
    {
        assert!(receives_of_last_attempts(name, &request, 320, refuse) <= 30, "{name}");
    }
}

/// The consumer asks for more time, as one does that is still working, and then dies.
#[test]
fn messages_whose_time_was_extended_make_their_last_attempts_alone() {
    let request = ReceiveMessageRequest { invisible_duration: Some(Duration::of_ms(3000)), ..ask("twice", "t") };
    // On a slow machine the handle has expired, with the same result.
    let extend = |grpc: &Grpc, message: &Message| drop(grpc.change("twice", message, 3001));
    assert_eq!(receives_of_last_attempts("costs-extended", &request, 3, extend), 3);
}

/// How often the shards have gone to sleep. A visit to another shard takes up to two sleeps.
fn shard_sleeps(server: &Process) -> u64 {
    thread_sleeps(server, "shard-")
}

/// How often the threads whose names start with `prefix` have gone to sleep.
fn thread_sleeps(server: &Process, prefix: &str) -> u64 {
    let threads = std::fs::read_dir(format!("/proc/{}/task", server.pid())).unwrap();
    let statuses = threads.filter_map(|thread| std::fs::read_to_string(thread.ok()?.path().join("status")).ok());
    let sleeps = |status: String| -> Option<u64> {
        status.lines().find_map(|line| line.strip_prefix("voluntary_ctxt_switches:")?.trim().parse().ok())
    };
    statuses.filter(|status| status.starts_with(&format!("Name:\t{prefix}"))).filter_map(sleeps).sum()
}

#[test]
fn a_pop_of_a_priority_topic_visits_no_empty_queue() {
    const POPS: u64 = 20;
    let server = Server::start("costs-priority", "shards=2");
    let mut client = server.client();
    client.create_topic_with("T", "100", "+message.type=PRIORITY");
    let pop = Pop::of("T", "g");
    // The shards also wake for their timers, so a slow round can fail.
    assert!(eventually(|| {
        let before = shard_sleeps(&server);
        (0..POPS).for_each(|_| assert!(client.pop(&pop).messages.is_empty()));
        let sleeps = shard_sleeps(&server) - before;
        println!("{sleeps} sleeps in {POPS} pops");
        sleeps < 8 * POPS
    }));

    for priority in ["3", "98", "0", "50", "97", "51"] {
        client.sent("T", 0, &props(&[("_SYS_MSG_PRIORITY_", priority)]), priority.as_bytes());
    }
    for priorities in [["98", "97", "51"], ["50", "3", "0"]] {
        let popped = client.pop(&Pop { count: 3, ..pop });
        assert_eq!(Vec::from_iter(popped.messages.iter().map(|popped| popped.body())), priorities);
    }
}
