//! Tests runtime changes of the keys for pulls and message queries.
use super::{HOUR_MS, Key, TOPIC, fill, start};
use crate::common::Server;
use std::time::{Duration, Instant};
use uringmq_kit::{Client, Pull, eventually, props};
use uringmq_proto::codes::{request, response};

probes! { BROKER:
    long_polling => "longPollingEnable",
    short_polling_time => "shortPollingTimeMills",
    lite_pull => "litePullMessageEnable",
    hot_bytes => "maxTransferBytesOnMessageInMemory",
    hot_count => "maxTransferCountOnMessageInMemory",
    cold_bytes => "maxTransferBytesOnMessageInDisk",
    cold_count => "maxTransferCountOnMessageInDisk",
    query_limit => "maxMsgsNumBatch",
    unique_key_query_limit => "defaultQueryMaxNum",
}

/// A setting under which every message counts as on disk instead of in memory.
const COLD: &str = "accessMessageInMemoryMaxRatio=0";
/// A lower bound for a pull that is held for 600 ms.
const HELD: Duration = Duration::from_millis(500);

/// How long the broker holds a pull of the empty queue. If it really holds it for `HOUR_MS`, the client times out and
/// the test fails.
fn hold_time(client: &mut Client, suspend_ms: i64) -> Duration {
    let began = Instant::now();
    assert_eq!(
        client.pull(&Pull { suspend_ms: suspend_ms as u64, ..Pull::at(TOPIC, 0, 0) }).code,
        response::PULL_NOT_FOUND
    );
    began.elapsed()
}

fn long_polling(key: &Key) {
    let (_server, mut client) = start(key, "longPollingEnable=true\nshortPollingTimeMills=1");
    assert!(hold_time(&mut client, 600) >= HELD);
    key.set(&mut client, "false");
    hold_time(&mut client, HOUR_MS);
}

fn short_polling_time(key: &Key) {
    let (_server, mut client) = start(key, "longPollingEnable=false\nshortPollingTimeMills=1");
    hold_time(&mut client, HOUR_MS);
    key.set(&mut client, "600");
    assert!(hold_time(&mut client, HOUR_MS) >= HELD);
}

fn lite_pull(key: &Key) {
    let (_server, mut client) = start(key, "litePullMessageEnable=true");
    fill(&mut client, TOPIC, "", "stored", 1);
    let pull = [
        ("consumerGroup", "g"),
        ("topic", TOPIC),
        ("queueId", "0"),
        ("queueOffset", "0"),
        ("maxMsgNums", "1"),
        ("sysFlag", "4"),
        ("commitOffset", "0"),
        ("suspendTimeoutMillis", "0"),
        ("subscription", "*"),
        ("subVersion", "0"),
    ];
    assert_eq!(client.call(request::LITE_PULL_MESSAGE, &pull, b"").code, response::SUCCESS);
    key.set(&mut client, "false");
    assert_eq!(client.call(request::LITE_PULL_MESSAGE, &pull, b"").code, response::NO_PERMISSION);
}

#[test]
fn by_default_only_its_bytes_limit_a_pull() {
    for (name, settings) in [("pull-size-hot", ""), ("pull-size-cold", COLD)] {
        let (_server, mut client) = Server::start(name, settings).with_topic(TOPIC, 1);
        fill(&mut client, TOPIC, "", &"x".repeat(1000), 300);
        let mut pull = |count| client.pull(&Pull { count, ..Pull::at(TOPIC, 0, 0).now() }).messages;
        assert_eq!(pull(100).len(), 100);
        let all_that_fit = pull(i32::MAX);
        assert_eq!(all_that_fit.len(), (256 << 10) / all_that_fit[0].record_bytes as usize);
    }
}

/// A pull returns all of five 10 kB messages under the default limits, and two under `limit`.
fn limits_a_pull(key: &Key, settings: &str, limit: &str) {
    let (_server, mut client) = start(key, settings);
    fill(&mut client, TOPIC, "", &"x".repeat(10_000), 5);
    let pull = Pull::at(TOPIC, 0, 0).now();
    assert_eq!(client.pull(&pull).messages.len(), 5);
    key.set(&mut client, limit);
    assert_eq!(client.pull(&pull).messages.len(), 2);
}

fn hot_bytes(key: &Key) {
    limits_a_pull(key, "", "25000");
}

fn hot_count(key: &Key) {
    limits_a_pull(key, "", "2");
}

fn cold_bytes(key: &Key) {
    limits_a_pull(key, COLD, "25000");
}

fn cold_count(key: &Key) {
    limits_a_pull(key, COLD, "2");
}

/// A query returns all of five messages with the same `property` under the default limit, and two after the change.
fn limits_a_query(key: &Key, property: &str, fields: &[(&str, &str)]) {
    let (_server, mut client) = start(key, "");
    fill(&mut client, TOPIC, &props(&[(property, "wanted")]), "stored", 5);
    assert!(eventually(|| client.query(TOPIC, "wanted", fields).1.len() == 5));
    key.set(&mut client, "2");
    assert_eq!(client.query(TOPIC, "wanted", fields).1.len(), 2);
}

fn query_limit(key: &Key) {
    limits_a_query(key, "KEYS", &[]);
}

fn unique_key_query_limit(key: &Key) {
    limits_a_query(key, "UNIQ_KEY", &[("_UNIQUE_KEY_QUERY", "true")]);
}
