//! Probes of keys whose effect is visible on a single broker.
use super::Key;
use crate::common::Server;
use std::time::Duration;
use uringmq_kit::Client;
use uringmq_proto::codes::{request, response};

mod consumers;
mod expiry;
mod filters;
mod pop;
mod reading;
mod timers;
mod topics;
mod transactions;

pub(crate) const KEYS: &[&[&str]] = &[
    consumers::KEYS,
    expiry::KEYS,
    filters::KEYS,
    pop::KEYS,
    reading::KEYS,
    timers::KEYS,
    topics::KEYS,
    transactions::KEYS,
];

/// With two shards, a change must also reach a shard other than the one that received it.
const SETTINGS: &str = "brokerName=broker-a\nshards=2";
const TOPIC: &str = "Probed";
/// A duration that never elapses during a test.
const HOUR_MS: i64 = 3_600_000;

/// Starts a server that has `TOPIC` with one queue.
fn start(key: &Key, settings: &str) -> (Server, Client) {
    Server::start(&key.dir(), &format!("{SETTINGS}\n{settings}")).with_topic(TOPIC, 1)
}

/// Sends `count` messages and waits until consumers can read them.
fn fill(client: &mut Client, topic: &str, properties: &str, body: &str, count: usize) {
    for _ in 0..count {
        let sent = client.sent(topic, 0, properties, body.as_bytes());
        client.await_end(topic, sent.queue_id, sent.queue_offset + 1);
    }
}

/// The end offset of queue 0.
fn end_of(client: &mut Client, topic: &str) -> i64 {
    client.bounds(topic, 0).1
}

fn topic_exists(client: &mut Client, topic: &str) -> bool {
    let answer = client.call(request::GET_TOPIC_CONFIG, &[("topic", topic)], b"");
    assert!(matches!(answer.code, response::SUCCESS | 17), "{answer:?}");
    answer.code == response::SUCCESS
}

/// Gives the broker time to do something that it must not do. A correct broker passes whatever the length of this
/// pause.
fn allow_time() {
    std::thread::sleep(Duration::from_millis(300));
}
