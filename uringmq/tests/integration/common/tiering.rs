//! A broker whose tier is a directory, and the steps that move its messages there. Messages to the topic `Filler`
//! only make the log grow.
//!
//! Terms of tiered storage: a *round* is one upload, and a *pack* the object with its messages. The *manifest* lists
//! the objects, and each change of it is a *commit*. A *snapshot* has the broker's tables. A topic with
//! `reserve.time=0` *opts out*: it is not uploaded. `tieredStoreGroupCommitTimeout` is the time between rounds, so a
//! test raises it to keep messages in one round.
use super::files::files_in;
use super::tool::{self, Ran, Run, run_admin};
use super::{Process, Server};
use serde_json::Value;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::process::Command;
use uringmq_kit::{Client, Clock, Message, props, wait_for};
use uringmq_proto::codes::request;
pub(crate) const SEGMENT_BYTES: u64 = 1 << 20;
/// Retention runs often, but deletes nothing until a test sets a limit. The client timeout exceeds any clock step.
pub(crate) const SETTINGS: &str = "brokerName=broker-a\nmappedFileSizeCommitLog=1048576\ncleanResourceInterval=100\n\
    deleteCommitLogFilesInterval=0\ndeleteWhen=;\ndiskMaxUsedSpaceRatio=95\ntieredStoreGroupCommitTimeout=200\n\
    flushIntervalCommitLog=20\nenablePropertyFilter=true\nrecallMessageEnable=true\nmessageDelayLevel=1s 1h 1h\n\
    shards=2\nchannelExpiredTimeout=36000000000\nmetricsExporterType=PROM\n";

/// A stopped server whose tier is in the directory `tier` beside its store.
pub(crate) fn stopped(name: &str, settings: &str) -> Server {
    let mut server = Server::stopped(&format!("tiering-{name}"), "");
    server.settings = format!("{SETTINGS}tieredStoreUrl=file://{}\n{settings}", server.dir.join("tier").display());
    server
}

pub(crate) fn start(name: &str, settings: &str) -> (Server, Client) {
    let mut server = stopped(name, settings);
    let client = server.resume();
    (server, client)
}

pub(crate) fn start_with_clock(name: &str, settings: &str) -> (Server, Clock, Client) {
    let mut server = stopped(name, settings);
    let clock = server.use_clock();
    let client = server.resume();
    (server, clock, client)
}

pub(crate) fn status(client: &mut Client) -> Value {
    client.json(request::GET_TIER_STATUS, &[])
}

/// Waits until the tier has the commit log up to its present end.
pub(crate) fn await_upload(client: &mut Client) {
    let end = client.log_range().end;
    wait_for("the log is uploaded", || status(client)["logEnd"].as_u64().unwrap() >= end);
}

/// Waits for a snapshot that was taken after this call. Sends a message, because an idle broker takes none.
pub(crate) fn await_snapshot(client: &mut Client) {
    for _ in 0..2 {
        let before = status(client)["snapshotMs"].clone();
        client.sent("Filler", 0, "", b"x");
        wait_for("a new snapshot", || status(client)["snapshotMs"] != before);
    }
    await_upload(client);
}

/// Makes the log grow by at least `bytes`.
pub(crate) fn fill(client: &mut Client, bytes: u64) {
    (0..bytes.div_ceil(100_000)).for_each(|_| drop(client.sent("Filler", 0, "", &[7; 100_000])));
}

/// Makes retention on the broker `of` delete all current messages from its commit log. The filler messages that this
/// needs are sent to `master`.
pub(crate) fn expire_log_of(master: &mut Client, of: &mut Client) {
    let end = master.log_range().end;
    fill(master, 3 * SEGMENT_BYTES);
    of.update_config(&format!("commitLogBytesMax={}", 2 * SEGMENT_BYTES));
    wait_for("the log is deleted", || of.log_range().start >= end);
    of.update_config("commitLogBytesMax=0");
}

/// Leaves all messages so far only in the tier.
pub(crate) fn expire_log(server: &Server) {
    expire_log_of(&mut server.client(), &mut server.client());
}

/// As [`expire_log`], but leaves nothing on disk that the tier has too, because that would keep its span from
/// expiring. So the filler opts out, and the log's limit stays: lifting it would leave an audit record.
pub(crate) fn leave_only_in_tier(client: &mut Client) {
    client.create_topic_with("Filler", "1", "+reserve.time=0");
    client.update_config(&format!("commitLogBytesMax={}", 2 * SEGMENT_BYTES));
    await_upload(client); // or their round could reach into the filler
    let end = client.log_range().end;
    fill(client, 3 * SEGMENT_BYTES);
    wait_for("the log is deleted", || client.log_range().start >= end);
}

/// Sends the messages `numbers` to queue 0, and returns them as a consumer gets them. Odd ones have the tag `odd`.
pub(crate) fn send(client: &mut Client, topic: &str, numbers: Range<i64>) -> Vec<Message> {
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
pub(crate) fn identities(messages: &[Message]) -> Vec<(i64, i64, i64, &str, &[u8])> {
    messages.iter().map(|m| (m.queue_offset, m.phy_offset, m.store_timestamp_ms, &*m.properties, &*m.body)).collect()
}

#[track_caller]
pub(crate) fn assert_replays(client: &mut Client, messages: &[Message]) {
    let replayed = client.pull_all(&messages[0].topic, 0, messages[0].queue_offset, messages.len());
    assert_eq!(identities(&replayed), identities(messages));
}

/// The files in one folder of the tier, such as `pack` or `commit`, sorted.
pub(crate) fn objects(server: &Process, folder: &str) -> Vec<PathBuf> {
    files_in(&server.dir.join("tier/DefaultCluster/broker-a").join(folder))
}

pub(crate) fn admin(server: &Server, line: &str) -> Ran {
    server.await_registration();
    run_admin(server.namesrv, line)
}

/// Runs an [`admin`] command that must succeed, and returns all that it printed.
#[track_caller]
pub(crate) fn succeeds(server: &Server, line: &str) -> String {
    let ran = admin(server, line);
    ran.succeeds() + &ran.stderr
}

/// Runs an [`admin`] command that must fail, with `why` in either output.
#[track_caller]
pub(crate) fn fails(server: &Server, line: &str, why: &str) {
    let ran = admin(server, line);
    assert!(!ran.is_success() && ran.said().contains(why), "{why}: {ran:?}");
}

/// A command that restores into `store` with the configuration file of `server`.
pub(crate) fn restore_command(server: &Process, store: &Path) -> Command {
    let mut command = tool::command("store restore -c");
    command.arg(server.conf_path()).arg(store);
    command
}

pub(crate) fn try_restore(server: &Process, flags: &[&str]) -> Ran {
    restore_command(server, &server.store()).args(flags).run()
}

/// Kills the server, deletes its store, restores it and starts it. Returns the report.
pub(crate) fn lose_and_restore(server: &mut Server) -> String {
    server.kill();
    let _ = std::fs::remove_dir_all(server.store()); // a test may have deleted it
    let report = try_restore(server, &[]).succeeds();
    server.start_stopped();
    report
}
