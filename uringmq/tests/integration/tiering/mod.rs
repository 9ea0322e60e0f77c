//! Tiered storage as clients and operators see it. `tier/src/tests` injects faults into the bucket, and
//! `bench-harness/interop/tiering` runs Apache's client against a group with failovers.
mod backup;
mod operating;
mod owner;
mod packs;
mod pair;
mod proxy;
mod reading;
mod replay;
mod restoring;
mod s3;
mod undo;

use crate::common::{Client, Message, Process, Server, props, until, uringmq};
use serde_json::Value;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::process::Output;
use uringmq_bench::Clock;

pub const SEGMENT_BYTES: u64 = 1 << 20;
/// Retention runs often, but deletes nothing until a test sets a limit. The client timeout exceeds any clock step.
pub const SETTINGS: &str = "brokerName=broker-a\nmappedFileSizeCommitLog=1048576\ncleanResourceInterval=100\n\
    deleteCommitLogFilesInterval=0\ndeleteWhen=;\ndiskMaxUsedSpaceRatio=95\ntieredStoreGroupCommitTimeout=200\n\
    flushIntervalCommitLog=20\nenablePropertyFilter=true\nrecallMessageEnable=true\nmessageDelayLevel=1s 1h 1h\n\
    shards=2\nchannelExpiredTimeout=36000000000\nmetricsExporterType=PROM\n";

/// A stopped server whose tier is in the directory `tier` beside its store.
pub fn stopped(name: &str, settings: &str) -> Server {
    let mut server = Server::stopped(&format!("tiering-{name}"), "");
    server.settings = format!("{SETTINGS}tieredStoreUrl=file://{}\n{settings}", server.dir.join("tier").display());
    server
}

pub fn start(name: &str, settings: &str) -> (Server, Client) {
    let mut server = stopped(name, settings);
    server.start_stopped();
    let client = server.client();
    (server, client)
}

pub fn start_with_clock(name: &str, settings: &str) -> (Server, Clock, Client) {
    let mut server = stopped(name, settings);
    let clock = Clock::make(&server.dir.join("clock")).unwrap();
    server.through = clock.command_prefix();
    server.start_stopped();
    let client = server.client();
    (server, clock, client)
}

pub fn status(client: &mut Client) -> Value {
    serde_json::from_slice(&client.ok(31007, &[], b"").body).unwrap()
}

pub fn log_range(client: &mut Client) -> Range<u64> {
    let info: Value = serde_json::from_slice(&client.ok(28, &[], b"").body).unwrap();
    let number = |name: &str| info["table"][name].as_str().unwrap().parse().unwrap();
    number("commitLogMinOffset")..number("commitLogMaxOffset")
}

pub fn await_upload(client: &mut Client) {
    let end = log_range(client).end;
    until("the log is uploaded", || (status(client)["logEnd"].as_u64().unwrap() >= end).then_some(()));
}

/// Waits for a snapshot that was taken after this call. Sends a message, because an idle broker takes none.
pub fn await_snapshot(client: &mut Client) {
    for _ in 0..2 {
        let before = status(client)["snapshotMs"].clone();
        client.sent("Filler", 0, "", b"x");
        until("a new snapshot", || (status(client)["snapshotMs"] != before).then_some(()));
    }
    await_upload(client);
}

pub fn fill(client: &mut Client, bytes: u64) {
    (0..bytes.div_ceil(100_000)).for_each(|_| drop(client.sent("Filler", 0, "", &[7; 100_000])));
}

/// Makes retention on the broker `of` delete all current messages from its commit log. The filler messages that this
/// needs are sent to `master`.
pub fn expire_log_of(master: &mut Client, of: &mut Client) {
    let end = log_range(master).end;
    fill(master, 3 * SEGMENT_BYTES);
    of.ok(25, &[], format!("commitLogBytesMax={}", 2 * SEGMENT_BYTES).as_bytes());
    until("the log is deleted", || (log_range(of).start >= end).then_some(()));
    of.ok(25, &[], b"commitLogBytesMax=0");
}

/// Leaves all messages so far only in the tier.
pub fn expire_log(server: &Server) {
    expire_log_of(&mut server.client(), &mut server.client());
}

/// Sends the messages `numbers` to queue 0, and returns them as a consumer gets them. Odd ones have the tag `odd`.
pub fn send(client: &mut Client, topic: &str, numbers: Range<i64>) -> Vec<Message> {
    let mut first = None;
    for number in numbers.clone() {
        let (text, tag) = (number.to_string(), ["even", "odd"][number as usize % 2]);
        let properties = props(&[
            ("UNIQ_KEY", &format!("id{number}")),
            ("KEYS", &format!("k{}", number % 10)),
            ("TAGS", tag),
            ("n", &text),
        ]);
        first.get_or_insert(client.sent(topic, 0, &properties, text.as_bytes()).queue_offset);
    }
    client.pull_all(topic, 0, first.unwrap(), numbers.count())
}

/// The fields that must be equal in a message and in its copy from the tier.
pub fn identities(messages: &[Message]) -> Vec<(i64, i64, i64, &str, &[u8])> {
    messages.iter().map(|m| (m.queue_offset, m.phy_offset, m.store_timestamp_ms, &*m.properties, &*m.body)).collect()
}

#[track_caller]
pub fn assert_replays(client: &mut Client, messages: &[Message]) {
    let replayed = client.pull_all(&messages[0].topic, 0, messages[0].queue_offset, messages.len());
    assert_eq!(identities(&replayed), identities(messages));
}

pub fn files_in(dir: &Path) -> Vec<PathBuf> {
    let mut files = Vec::from_iter(std::fs::read_dir(dir).into_iter().flatten().flatten().map(|entry| entry.path()));
    files.sort();
    files
}

pub fn objects(server: &Process, folder: &str) -> Vec<PathBuf> {
    files_in(&server.dir.join("tier/DefaultCluster/broker-a").join(folder))
}

fn try_restore(server: &Process, flags: &[&str]) -> Output {
    uringmq().args(["store", "restore", "-c"]).arg(server.conf_path()).arg(server.store()).args(flags).output().unwrap()
}

/// Kills the server, deletes its store, restores it and starts it. Returns the report.
pub fn lose_and_restore(server: &mut Server) -> String {
    server.kill();
    let _ = std::fs::remove_dir_all(server.store()); // a test may have deleted it
    let output = try_restore(server, &[]);
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    server.start_stopped();
    String::from_utf8(output.stdout).unwrap()
}

pub fn admin(server: &Server, line: &str) -> (bool, String) {
    // A start waits at most a second for the registration.
    until("the broker's registration", || {
        let brokers = server.namesrv_client().ok(106, &[], b"").body;
        String::from_utf8_lossy(&brokers).contains(&format!(":{}", server.broker.port())).then_some(())
    });
    let output =
        uringmq().arg("admin").args(line.split(' ')).args(["-n", &server.namesrv.to_string()]).output().unwrap();
    (output.status.success(), String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned())
}

/// The header fields of a pull at offset 0 of queue 0, for tests that expect an error response without offsets.
fn pull_header(topic: &str) -> Vec<(&str, &str)> {
    let mut ext =
        vec![("consumerGroup", "g"), ("topic", topic), ("subscription", "*"), ("sysFlag", "4"), ("maxMsgNums", "32")];
    ext.extend(
        ["queueId", "queueOffset", "commitOffset", "suspendTimeoutMillis", "subVersion"].map(|name| (name, "0")),
    );
    ext
}
