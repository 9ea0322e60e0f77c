//! What a start reads of the commit log on behalf of the consume queues.
//!
//! Retention removes the front of a queue, and a start must not take that for damage and scan the log to repair it. The
//! log has [`SETTLED_BYTES`] that no start needs, so a scan exceeds [`START_BYTES_MAX`]. The *inventory* in
//! `queuesums/` lists the queues that a store should have.
use crate::common::files::{files_in, zero};
use crate::common::findings::{await_finding, finding};
use crate::common::group::{ALL_ACK, Group, NEVER_SHRINKS};
use crate::common::layout::ENTRY_BYTES;
use crate::common::state::bodies;
use crate::common::tiering::{self, fill};
use crate::common::tool::{Run, command};
use crate::common::{Process, Server};
use std::fs;
use std::path::PathBuf;
use uringmq_kit::wait_for;
use uringmq_proto::codes::request::CLEAN_EXPIRED_CONSUMEQUEUE;

const MIB: u64 = 1 << 20;
/// A queue file has 10 entries. Retention deletes nothing until a test sets a limit.
const SETTINGS: &str = "mappedFileSizeCommitLog=1048576\nmappedFileSizeConsumeQueue=200\n\
    mapperFileSizeBatchConsumeQueue=460\ncleanResourceInterval=100\ndeleteCommitLogFilesInterval=0\ndeleteWhen=;\n\
    diskMaxUsedSpaceRatio=95\ntimerWheelEnable=false";
const SETTLED_BYTES: u64 = 24 * MIB;
const START_BYTES_MAX: u64 = 8 * MIB;

/// The bytes that the last start read, according to its log line.
fn read_by_start(process: &Process) -> u64 {
    let log = process.log();
    let line = log.lines().rfind(|line| line.contains("broker is accepting requests")).unwrap();
    line.split_once("read_bytes=").expect(line).1.split(' ').next().unwrap().parse().unwrap()
}

#[track_caller]
fn assert_short_start(process: &Process) {
    let read = read_by_start(process);
    assert!(read < START_BYTES_MAX, "the start read {read} bytes:\n{}", process.log());
}

fn queue_files(process: &Process, topic: &str) -> Vec<PathBuf> {
    files_in(&process.store().join(format!("consumequeue/{topic}/0")))
}

/// Starts a server whose topic `Old` has 25 expired messages, and then 30 others.
fn with_expired_front(name: &str) -> Server {
    let (server, mut client) = Server::start(name, SETTINGS).with_topic("Old", 1);
    client.send_many("Old", 0, "", 25);
    tiering::expire_log(&server);
    wait_for("the expiry of two files", || queue_files(&server, "Old").len() == 1);
    client.send_many("Old", 0, "", 30);
    fill(&mut client, 1);
    server
}

#[test]
fn queues_that_were_busy_once_cost_a_start_no_scan() {
    let mut server = Server::start("aged-idle", SETTINGS);
    let mut client = server.client();
    client.create_batch_topic("Batches", "1");
    // The expired entries of `Resumed` end with a file.
    for (topic, count) in [("Idle", 25), ("Batches", 25), ("Resumed", 20)] {
        client.send_many(topic, 0, "", count);
    }
    tiering::expire_log(&server);
    fill(&mut client, SETTLED_BYTES);
    client.sent("Resumed", 0, "", b"again");
    server.restart().ok(CLEAN_EXPIRED_CONSUMEQUEUE, &[], b"");
    assert_short_start(&server);
    assert_eq!(queue_files(&server, "Idle").len(), 1);
    server.kill_and_start();
    assert_short_start(&server);

    // Apache's stores have no inventory.
    server.kill();
    fs::remove_dir_all(server.store().join("queuesums")).unwrap();
    let mut client = server.resume();
    assert_short_start(&server);
    assert_eq!(["Idle", "Batches", "Resumed"].map(|topic| client.bounds(topic, 0)), [(25, 25), (25, 25), (20, 21)]);
}

/// The rebuilt queue has its former bounds, but its last entry is a placeholder.
#[test]
fn an_expired_queue_that_was_rebuilt_costs_later_starts_no_scan() {
    let (mut server, mut client) = Server::start("aged-rebuilt", SETTINGS).with_topic("Idle", 1);
    client.send_many("Idle", 0, "", 25);
    tiering::expire_log(&server);
    fill(&mut client, SETTLED_BYTES);
    server.restart();
    assert!(server.stop().success());
    fs::remove_dir_all(server.store().join("consumequeue/Idle")).unwrap();
    assert_eq!(server.resume().bounds("Idle", 0), (25, 25));

    assert_eq!(server.restart().bounds("Idle", 0), (25, 25));
    assert_short_start(&server);
    assert_eq!(server.kill_and_start().bounds("Idle", 0), (25, 25));
    assert_short_start(&server);
}

#[test]
fn a_queue_that_was_busy_once_costs_an_election_no_scan() {
    let group = Group::synced("aged-election", 2, &format!("{SETTINGS}\n{ALL_ACK}"));
    let mut client = group.client_with_topic("Idle", 1);
    client.send_many("Idle", 0, "", 25);
    fill(&mut client, 3 * MIB);
    let limit_log = |bytes: u64| {
        for broker in &group.brokers {
            broker.client().update_config(&format!("commitLogBytesMax={bytes}"));
        }
    };
    limit_log(2 * MIB);
    wait_for("the expiry", || group.brokers[1].client().bounds("Idle", 0) == (25, 25));
    limit_log(0);
    fill(&mut client, SETTLED_BYTES);
    let starts = || group.brokers[1].log().matches("broker is accepting requests").count();
    let before = starts();
    group.elect(1);
    wait_for("the winner's start", || starts() > before);
    assert_short_start(&group.brokers[1]);
}

#[test]
fn an_unused_batch_topic_costs_no_scan_after_a_kill() {
    let mut server = Server::start("aged-unused-batches", SETTINGS);
    server.client().create_batch_topic("Unused", "1");
    fill(&mut server.client(), SETTLED_BYTES);
    server.restart();
    server.kill_and_start();
    assert_short_start(&server);
}

#[test]
fn an_undeleted_queue_without_files_costs_a_start_no_scan() {
    let (mut server, mut client) = tiering::start("aged-undeleted", "timerWheelEnable=false");
    let mut sent = tiering::send(&mut client, "Idle", 0..5);
    tiering::await_snapshot(&mut client);
    client.delete_topic("Idle");
    wait_for("the undelete", || tiering::admin(&server, "tier undelete -t Idle").is_success());
    fill(&mut server.client(), SETTLED_BYTES);
    let mut client = server.restart();
    assert_short_start(&server);
    sent.extend(tiering::send(&mut client, "Idle", 5..6));
    let mut client = server.kill_and_start();
    assert_short_start(&server);
    tiering::assert_replays(&mut client, &sent);
}

#[test]
fn a_deletion_that_cannot_be_recorded_costs_a_start_no_scan() {
    let (mut server, mut client) = Server::start("aged-unrecorded", SETTINGS).with_topic("Gone", 1);
    client.send_many("Gone", 0, "", 5);
    fill(&mut client, SETTLED_BYTES);
    let mut client = server.restart();
    // As on a full disk, neither the deletion nor a new inventory can be saved.
    let obstacles = [server.table("deletedTopics.json.tmp"), server.store().join("queuesums/inventory.bin.tmp")];
    for obstacle in &obstacles {
        wait_for("the end of a save", || fs::create_dir(obstacle).is_ok());
    }
    client.delete_topic("Gone");
    server.await_log("failed to record topic deletions");
    assert!(queue_files(&server, "Gone").is_empty());
    server.kill();
    for obstacle in &obstacles {
        fs::remove_dir(obstacle).unwrap();
    }
    assert!(!server.resume().has_topic("Gone"));
    assert_short_start(&server);
}

#[test]
fn the_front_of_an_old_queue_is_still_repaired_at_the_start() {
    let mut server = with_expired_front("aged-front");
    let damages: [fn(&PathBuf); 3] = [
        |file| zero(file, 5 * ENTRY_BYTES, 8), // the first unexpired entry looks expired
        |file| zero(file, 0, 200),
        |file| fs::remove_file(file).unwrap(),
    ];
    for is_clean in [true, false] {
        for (number, damage) in damages.iter().enumerate() {
            server.restart();
            server.stop_or_kill(is_clean);
            damage(&queue_files(&server, "Old")[0]);
            let mut client = server.resume();
            assert_eq!(client.bounds("Old", 0), (25, 55), "damage {number}");
            assert_eq!(client.pull_all("Old", 0, 25, 30)[0].text(), "0", "damage {number}");
        }
    }
}

#[test]
fn the_scrub_finds_a_message_that_only_looks_expired() {
    let mut server = with_expired_front("aged-hidden");
    assert!(server.stop().success());
    zero(&queue_files(&server, "Old")[0], 5 * ENTRY_BYTES, 8);
    fs::remove_dir_all(server.store().join("queuesums")).unwrap();
    server.settings += "\nscrubIntervalSeconds=1\nscrubBytesPerSecond=1000000000";
    server.start_stopped();
    await_finding(server.broker, "hiddenMessages", "Old/0 begins at offset 26");

    assert!(server.stop().success());
    command("store rebuild").arg(server.store()).run().succeeds();
    assert_eq!(server.resume().bounds("Old", 0), (25, 55));
    await_finding(server.broker, "logScrub", "the last scrub read");
    assert_eq!(finding(server.broker, "hiddenMessages"), "");
}

/// Heartbeats do not time out here, so only the winner itself can give up the role.
#[test]
fn a_winner_that_needs_a_long_scan_gives_way() {
    let settings = format!("{ALL_ACK}\ncontrollerHeartBeatTimeoutMills=600000");
    let mut group = Group::synced("aged-long-scan", 2, &settings);
    let mut client = group.client_with_topic("Lost", 1);
    client.sent("Lost", 0, "", b"first");
    fill(&mut client, 65 * MIB);
    assert!(group.brokers[1].stop().success());
    group.brokers[1].start();
    group.in_sync(&[1, 2]);
    fs::remove_dir_all(group.brokers[1].store().join("consumequeue/Lost")).unwrap();
    let (_, epoch) = group.master();
    group.elect(1);
    group.brokers[1].await_log("disconnecting from the controllers");
    wait_for("a second election", || group.try_master().is_some_and(|(_, now)| now > epoch + 1));
    wait_for("the end of the scan", || read_by_start(&group.brokers[1]) > 65 * MIB);
    let log = group.brokers[1].log();
    assert!(log.lines().any(|line| line.contains("needs a long scan") && line.contains("Lost/0")), "{log}");
    group.await_take_over();
    assert_eq!(bodies(&mut group.client_of_master(), "Lost"), ["first"]);
    group.no_panic();
}

#[test]
fn a_former_master_truncates_its_log_without_reading_the_whole_segment() {
    let settings = format!("{ALL_ACK}\n{NEVER_SHRINKS}\nmappedFileSizeCommitLog=67108864\ntimerWheelEnable=false");
    let mut group = Group::synced("aged-truncation", 2, &settings);
    let mut client = group.client_of_master();
    fill(&mut client, SETTLED_BYTES);
    assert!(group.brokers[1].stop().success());
    client.update_config("slaveTimeout=20");
    assert!(client.send("Filler", 0, "", b"only here").is_unconfirmed());
    assert!(group.brokers[0].stop().success());
    group.brokers[1].launch();
    group.await_other_master(0);
    group.brokers[0].start();
    group.brokers[0].await_log("commit log truncated");
    // Unlike the broker's own count, the kernel's covers the run before the restart.
    let counters = fs::read_to_string(format!("/proc/{}/io", group.brokers[0].pid())).unwrap();
    let read: u64 = counters.lines().find_map(|line| line.strip_prefix("read_bytes: ")?.parse().ok()).unwrap();
    assert!(read < 2 * START_BYTES_MAX, "two starts and the truncation read {read} bytes");
}
