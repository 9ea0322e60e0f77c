//! A full disk: sends are rejected with a clear remark, whether or not they wait for the flush. Reads continue, and the
//! broker recovers automatically. Before rejecting sends it removes the oldest segments, unless that is disabled.
//!
//! A [`Disk`] has 64 MiB, and a *ballast* is a file that takes space on it. Where no disk can be mounted, `Disk`
//! reports the test as skipped and returns `None`. A server is dropped before its disk, which cannot be unmounted while
//! it is in use.
use crate::common::disk::Disk;
use crate::common::files::ring_dir;
use crate::common::{End, Server, test_dir};
use std::path::PathBuf;
use std::process::Command;
use uringmq_kit::{Client, Pull, eventually, props, until};
use uringmq_proto::codes::response;

const BALLAST_BYTES: usize = 24 << 20;
const BODY_BYTES: usize = 256 << 10;
/// Enough messages to overflow the disk.
const SENDS_MAX: usize = 400;

fn refuses_and_recovers(flush: &str) {
    let dir = test_dir(&format!("full-disk-{flush}"));
    let Some(disk) = Disk::mount(&dir) else { return };
    let ballast = disk.0.join("ballast");
    std::fs::write(&ballast, vec![1; BALLAST_BYTES]).expect("free space for the ballast");
    // Keep the periodic disk check from running: it would reject sends by the usage ratio before the disk is really
    // full.
    let settings = format!("{}\nflushDiskType={flush}\nshards=2\ncleanResourceInterval=600000", disk.store_setting());
    let (mut server, mut client) = Server::start(&format!("full-disk-server-{flush}"), &settings).with_topic("Full", 1);
    let waits = [props(&[("WAIT", "true")]), props(&[("WAIT", "false")])];
    let body = vec![7; BODY_BYTES];
    let mut stored = 0;
    let refused = (0..SENDS_MAX).find_map(|n| {
        let sent = client.send("Full", 0, &waits[n % 2], &body);
        if sent.code != response::SUCCESS {
            return Some(sent);
        }
        assert_eq!(sent.queue_offset, stored as i64);
        stored += 1;
        None
    });
    let refused = refused.expect("the disk is full by now");
    for sent in [refused, client.send("Full", 0, &waits[0], &body), client.send("Full", 0, &waits[1], &body)] {
        assert_eq!(sent.code, response::SERVICE_NOT_AVAILABLE, "{}", sent.remark);
        assert!(sent.remark.starts_with("service not available now. no space"), "{}", sent.remark);
    }
    assert!(stored > 8, "only {stored} were stored");
    assert_eq!(client.pull(&Pull::at("Full", 0, 0)).messages[0].body, body, "reads go on");

    std::fs::remove_file(&ballast).expect("the ballast");
    for properties in &waits {
        assert_eq!(client.sent("Full", 0, properties, &body).queue_offset, stored as i64, "no offset was lost");
        stored += 1;
    }
    assert_eq!(client.pull_all("Full", 0, 0, stored).len(), stored);
    server.check_healthy("a full disk");
    assert_eq!(server.kill_and_start().pull_all("Full", 0, 0, stored).len(), stored, "after kill -9");
    drop(server);
    drop(disk);
}

#[test]
fn a_full_disk_refuses_sends_and_recovers_with_async_flush() {
    refuses_and_recovers("ASYNC_FLUSH");
}

#[test]
fn a_full_disk_refuses_sends_and_recovers_with_sync_flush() {
    refuses_and_recovers("SYNC_FLUSH");
}

/// A broker on a disk of its own, with small segments; `None` where this user may not mount.
fn on_small_disk(name: &str, settings: &str) -> Option<(Server, Disk)> {
    on_disk(name, 0, settings)
}

/// Like `on_small_disk`, with `kept_percent` of the disk's blocks reserved for root.
fn on_disk(name: &str, kept_percent: u8, settings: &str) -> Option<(Server, Disk)> {
    let disk = Disk::with_reserve(&test_dir(&format!("full-disk-{name}")), kept_percent)?;
    let settings = format!("{}\nmappedFileSizeCommitLog=2097152\nshards=2\n{settings}", disk.store_setting());
    Some((Server::start(&format!("full-disk-server-{name}"), &settings), disk))
}

/// Sends until `count` messages are stored. Like a real client, it retries sends that are rejected while a segment is
/// being deleted.
fn send_all(server: &Server, count: usize, body: &[u8]) {
    let mut client = server.client();
    for n in 0..count as i64 {
        let sent = until("space for a send", || {
            Some(client.send("Full", 0, "", body)).filter(|sent| sent.code != response::SERVICE_NOT_AVAILABLE)
        });
        assert_eq!((sent.code, sent.queue_offset), (response::SUCCESS, n), "{}", sent.remark);
    }
}

/// Sends more than the disk holds, and asserts that the oldest segments are deleted and the newest message is readable.
fn frees_space(name: &str, settings: &str) {
    let Some((server, disk)) = on_small_disk(name, settings) else { return };
    let body = vec![7; BODY_BYTES];
    server.client().create_topic("Full", 1);
    send_all(&server, SENDS_MAX, &body);
    let mut client = server.client();
    let (min, max) = client.bounds("Full", 0);
    assert!(max == SENDS_MAX as i64 && min > 0, "{min} to {max}");
    assert_eq!(client.pull(&Pull::at("Full", 0, max - 1)).messages[0].body, body);
    server.await_log("removed the oldest segment");
    server.check_healthy("a disk that was cleaned by force");
    drop(server);
    drop(disk);
}

#[test]
fn the_oldest_segments_are_deleted_by_force_when_disk_usage_is_high() {
    frees_space("ratio", "cleanFileForciblyEnable=true\ncleanResourceInterval=100\ndeleteCommitLogFilesInterval=0");
}

#[test]
fn the_oldest_segment_is_deleted_when_the_next_one_cannot_be_created() {
    frees_space("enospc", "cleanFileForciblyEnable=true\ncleanResourceInterval=600000\ndeleteCommitLogFilesInterval=0");
}

/// Half of the disk is reserved for root. A broker that counted those blocks as used would consider the disk nearly
/// full and delete its oldest segments.
#[test]
fn blocks_reserved_for_root_do_not_count_as_used() {
    let settings = "cleanFileForciblyEnable=true\ncleanResourceInterval=100\ndeleteCommitLogFilesInterval=0";
    let Some((server, disk)) = on_disk("kept", 50, settings) else { return };
    let mut client = server.client_with_topic("Kept", 1);
    let body = vec![7; BODY_BYTES];
    (0..32).for_each(|n| assert_eq!(client.sent("Kept", 0, "", &body).queue_offset, n));
    let by_df = || {
        let df = Command::new("df").arg("--output=pcent").arg(&disk.0).output().expect("df");
        let df = String::from_utf8_lossy(&df.stdout);
        let percent = df.lines().nth(1).and_then(|line| line.trim().trim_end_matches('%').parse::<f64>().ok());
        percent.expect("a percentage")
    };
    let mut seen = Vec::new();
    // Retry, because the next segment may be allocated between the broker's measurement and that of `df`.
    // 75 is the default of `diskMaxUsedSpaceRatio`, the lowest threshold for deletions.
    let agrees = (0..1000).any(|_| {
        seen.push((client.statistic::<f64>("commitLogDiskRatio") * 100.0, by_df()));
        seen.last().is_some_and(|(reported, by_df)| (reported - by_df).abs() <= 1.0 && *by_df < 75.0)
    });
    assert!(agrees, "the reported ratio and df's: {seen:?}");
    assert_eq!(client.bounds("Kept", 0), (0, 32), "nothing was deleted");
    assert!(!server.log().contains("removed the oldest segment"), "{}", server.log());
    drop(server);
    drop(disk);
}

#[test]
fn a_free_space_limit_refuses_sends_and_listed_topics_are_refused_earlier() {
    let free = 50 << 20; // the disk has 64 MiB, less filesystem overhead
    let settings = format!(
        "cleanResourceInterval=100\ndiskFullFreeBytes={free}\ndiskRefuseEarlyTopics=Early\ndiskRefuseEarlyRatio=10"
    );
    let Some((server, disk)) = on_small_disk("bytes", &settings) else { return };
    let mut client = server.client();
    for topic in &["Full", "Early"] {
        client.create_topic(topic, 1);
    }
    assert_eq!(client.sent("Early", 0, "", b"while there is room").code, response::SUCCESS);
    let ballast = disk.0.join("ballast");
    let refused = |topic: &str, client: &mut Client, remark: &str| {
        let found =
            until("a refusal", || Some(client.send(topic, 0, "", b"x")).filter(|sent| sent.code != response::SUCCESS));
        assert!(
            found.code == response::SERVICE_NOT_AVAILABLE && found.remark.contains(remark),
            "{}: {}",
            found.code,
            found.remark
        );
    };
    std::fs::write(&ballast, vec![1; 6 << 20]).expect("free space for the ballast");
    refused("Early", &mut client, "topic[Early] is one of diskRefuseEarlyTopics");
    std::fs::write(&ballast, vec![1; BALLAST_BYTES]).expect("free space for the ballast");
    refused("Full", &mut client, "the disk is nearly full");
    assert_eq!(client.pull(&Pull::at("Early", 0, 0)).messages[0].body, b"while there is room", "reads go on");
    std::fs::remove_file(&ballast).expect("the ballast");
    for topic in ["Full", "Early"] {
        let again = eventually(|| client.send(topic, 0, "", b"again").code == response::SUCCESS);
        assert!(again, "{topic} is taken again");
    }
    drop(server);
    drop(disk);
}

#[test]
fn the_commit_log_is_kept_below_its_size_limit() {
    let settings = "mappedFileSizeCommitLog=1048576\ncommitLogBytesMax=4194304\ncleanResourceInterval=100\ndeleteCommitLogFilesInterval=0";
    let server = Server::start("full-disk-size", settings);
    server.client().create_topic("Full", 1);
    send_all(&server, 60, &vec![7; BODY_BYTES]);
    let mut client = server.client();
    // The size limit allows four segments, and each holds three messages.
    let kept = eventually(|| {
        let (min, max) = client.bounds("Full", 0);
        max - min <= 12
    });
    assert!(kept, "{:?}", client.bounds("Full", 0));
    let (min, max) = client.bounds("Full", 0);
    assert_eq!(client.pull_all("Full", 0, min, (max - min) as usize).len(), (max - min) as usize);
    server.check_healthy("a limit of the log's size");
}

/// Fills the disk to the last block with a ballast file, and returns the file's path.
fn fill(disk: &Disk) -> PathBuf {
    let ballast = disk.0.join("ballast");
    for bytes in [1 << 20, 4096] {
        let open = std::fs::File::options().create(true).append(true).open(&ballast);
        let mut file = open.expect("the ballast");
        while std::io::Write::write_all(&mut file, &vec![1; bytes]).is_ok() {}
        let _ = file.sync_all(); // the sync may fail on the full disk
    }
    ballast
}

/// The broker must start without free space for rebuilt consume queue entries, metadata files or the `abort` file.
fn starts_on_a_full_disk(name: &str, end: End, settings: &str) {
    let settings = format!("cleanResourceInterval=600000\ncleanFileForciblyEnable=false\n{settings}");
    let Some((mut server, disk)) = on_small_disk(name, &settings) else { return };
    let mut client = server.client_with_topic("Full", 4);
    for queue in 0..4 {
        client.send_many("Full", queue, "", 200);
    }
    if end == End::Stopped {
        let mut client = server.restart();
        for queue in 0..4 {
            client.send_many("Full", queue, "", 100);
        }
        assert!(server.stop().success());
    } else {
        server.kill();
    }
    let per_queue = if end == End::Stopped { 300 } else { 200 };
    // Delete a queue's files, so that rebuilding its entries needs disk space.
    // A killed broker may not have created the directory yet.
    let _ = std::fs::remove_dir_all(disk.0.join("store/consumequeue/Full/2"));
    let ballast = fill(&disk);
    let mut large_stored = 0;
    for round in 0..2 {
        let mut client = server.resume();
        for queue in 0..4 {
            let all = client.pull_all("Full", queue, 0, if queue == 0 { per_queue + large_stored } else { per_queue });
            assert!(all.iter().enumerate().all(|(n, m)| m.queue_offset == n as i64), "round {round}, queue {queue}");
        }
        // A message of 1.5 MiB is stored only if the current segment, or one that was allocated earlier, has space.
        let sent = client.send("Full", 0, "", &vec![7; 3 << 20 >> 1]);
        assert!(
            matches!(sent.code, response::SUCCESS | response::SERVICE_NOT_AVAILABLE),
            "{}: {}",
            sent.code,
            sent.remark
        );
        large_stored += usize::from(sent.code == response::SUCCESS);
        if round == 0 {
            server.kill();
        }
    }
    std::fs::remove_file(&ballast).expect("the ballast");
    let mut client = server.client();
    let taken = eventually(|| client.send("Full", 1, "", b"room again").code == response::SUCCESS);
    assert!(taken, "{}", server.log());
    assert_eq!(client.pull_all("Full", 1, per_queue as i64, 1)[0].body, b"room again");
    server.check_healthy("a start on a full disk");
    let mut client = server.restart();
    for (queue, count) in [per_queue + large_stored, per_queue + 1, per_queue, per_queue].into_iter().enumerate() {
        client.pull_all("Full", queue as i32, 0, count);
    }
    assert_eq!(client.bounds("Full", 1), (0, per_queue as i64 + 1));
    drop(server);
    drop(disk);
}

#[test]
fn a_start_on_a_full_disk_after_a_clean_stop() {
    starts_on_a_full_disk("start-stopped", End::Stopped, "");
}

#[test]
fn a_start_on_a_full_disk_after_kill_9() {
    starts_on_a_full_disk("start-killed", End::Killed, "");
}

/// The *ring* is the shared memory of `asyncFlushAck=MEMORY`. To use it, the broker must save `ring.json` on the disk.
#[test]
fn a_start_on_a_full_disk_does_without_the_ring() {
    let (_rings, settings) = ring_dir();
    starts_on_a_full_disk("start-ring", End::Stopped, &settings);
}
