//! Every member has the whole commit log, whatever happens to one disk or one segment.
//!
//! A broker that lacks a segment fetches it from a replica, and says in its finding `commitLog` how much it has.
//! Segments have 1 MiB and messages 100 kB, so each segment holds ten.
use crate::common::disk::Disk;
use crate::common::files::open;
use crate::common::findings::{await_finding, finding};
use crate::common::group::{Group, SEGMENT_BYTES};
use crate::common::state::count_in_log;
use crate::common::{Node, Pair, WAITING, test_dir};
use std::fs;
use std::ops::Range;
use std::path::PathBuf;
use uringmq_kit::{Client, Pull, props, stays, stays_until, until, wait_for};
use uringmq_proto::codes::response;

const TOPIC: &str = "History";
/// Retention runs often, but deletes nothing until a test sets a limit.
const RETENTION: &str = "cleanResourceInterval=100\ndeleteWhen=;\ndeleteCommitLogFilesInterval=0";
/// A send waits for all members of the SyncStateSet, and needs at least two.
const THREE: &str = "allAckInSyncStateSet=true\nminInSyncReplicas=2\ninSyncReplicas=2";
/// Makes any disk count as full.
const FULL: &str = "diskFullFreeBytes=1000000000000000000";
const NOT_FULL: &str = "diskFullFreeBytes=0";
/// So many messages fill three segments and half of the fourth.
const COUNT: usize = 35;
/// The indexes of the segments that [`COUNT`] messages fill.
const FIRST: u64 = 0;
const MIDDLE: u64 = 1;
const LAST: u64 = 3;

#[derive(Clone, Copy, Debug)]
enum Fault {
    Deleted,
    Truncated,
    /// Replaced by a copy from an earlier time, which has only the first records.
    RolledBack,
}
use Fault::{Deleted, RolledBack, Truncated};

#[derive(Clone, Copy, PartialEq)]
enum Role {
    Master,
    Slave,
}

/// What a broker does while its segment is damaged.
#[derive(Clone, Copy, PartialEq)]
enum State {
    Running,
    Stopped,
}

fn body(n: usize) -> Vec<u8> {
    vec![n as u8 + 1; 100_000]
}

fn send(client: &mut Client, numbers: Range<usize>) {
    for n in numbers {
        assert_eq!(client.sent(TOPIC, 0, &props(&[("KEYS", &format!("key-{n}"))]), &body(n)).queue_offset, n as i64);
    }
}

fn assert_serves(client: &mut Client, count: usize) {
    wait_for("the whole queue", || client.bounds(TOPIC, 0) == (0, count as i64));
    let bodies = client.pull_all(TOPIC, 0, 0, count).into_iter().map(|message| message.body);
    assert!(bodies.eq((0..count).map(body)));
    for n in [0, count / 2, count - 1] {
        assert_eq!(client.query(TOPIC, &format!("key-{n}"), &[]).1.len(), 1, "key {n}");
    }
}

fn segment(node: &Node, index: u64) -> PathBuf {
    node.store().join(format!("commitlog/{:020}", index * SEGMENT_BYTES))
}

fn await_first_segment(node: &Node, index: u64) {
    wait_for("the start of the log", || node.client().log_range().start == index * SEGMENT_BYTES);
}

fn await_whole(node: &Node, peers: usize) {
    await_finding(node.addr, "commitLog", &format!("every segment from 0 on; known peers: {peers}"));
}

/// Returns a part of the segment that the fault has shortened, and that later records do not change.
fn inflict(node: &Node, index: u64, fault: Fault) -> Vec<u8> {
    let (path, kept) = (segment(node, index), 150_000);
    let mut bytes = fs::read(&path).unwrap();
    let before = bytes[..if index == LAST { 500_000 } else { bytes.len() }].to_vec();
    match fault {
        Deleted => fs::remove_file(path).unwrap(),
        Truncated => open(&path).set_len(kept as u64).unwrap(),
        RolledBack => {
            let mut end = 0;
            while end < kept {
                // A record begins with its size.
                end += u32::from_be_bytes(*bytes[end..].first_chunk().unwrap()) as usize;
            }
            bytes[end..].fill(0);
            let copy = node.store().with_file_name("earlier-copy");
            fs::write(&copy, bytes).and_then(|()| fs::rename(copy, path)).unwrap();
        }
    }
    before
}

fn await_restored(node: &Node, index: u64, before: &[u8]) {
    until("the segment's bytes", || fs::read(segment(node, index)).ok().filter(|now| now.starts_with(before)));
}

fn filled_group(name: &str) -> Group {
    let group = Group::synced(name, 3, &format!("{RETENTION}\n{THREE}"));
    group.brokers.iter().for_each(|broker| await_whole(broker, 2));
    let mut client = group.client_of_master();
    wait_for("a master that takes sends", || client.send("Probe", 0, "", b"x").code == response::SUCCESS);
    send(&mut client, 0..COUNT);
    group
}

fn filled_pair(name: &str, count: usize, more: &str) -> Pair {
    let pair = Pair::start(name, &format!("{RETENTION}\n{more}"), WAITING);
    send(&mut pair.master.client(), 0..count);
    for node in [&pair.master, &pair.slave] {
        await_whole(node, 1);
    }
    pair
}

#[test]
fn a_full_disk_of_one_member_costs_no_message() {
    let group = filled_group("history-full");
    let all_have_first = || group.brokers.iter().all(|broker| segment(broker, FIRST).exists());
    group.brokers[1].client().update_config(FULL);
    await_finding(group.brokers[1].addr, "diskFull", "this slave");
    assert!(stays(all_have_first));
    group.brokers[1].client().update_config(NOT_FULL);
    wait_for("space", || finding(group.brokers[1].addr, "diskFull").is_empty());
    group.elect(1);
    group.await_take_over();
    assert_serves(&mut group.client_of_master(), COUNT);

    group.in_sync(&[1, 2, 3]);
    group.brokers[1].client().update_config(FULL);
    group.await_other_master(1);
    assert_serves(&mut group.client_of_master(), COUNT);
    assert!(all_have_first());

    group.client_of_master().update_config(&format!("commitLogBytesMax={}", 3 * SEGMENT_BYTES));
    for broker in &group.brokers {
        await_finding(broker.addr, "commitLog", &format!("every segment from {SEGMENT_BYTES} on"));
    }
    group.no_panic();
}

#[test]
fn a_slave_keeps_what_its_full_master_deletes_until_both_are_full() {
    let pair = filled_pair("history-forced", COUNT, "cleanFileForciblyEnable=true");
    pair.master.client().update_config(FULL);
    await_first_segment(&pair.master, LAST);
    await_finding(pair.master.addr, "commitLog", "free disk space");
    assert_serves(&mut pair.slave.client(), COUNT);
    pair.master.client().update_config(NOT_FULL);
    await_whole(&pair.master, 1);
    assert_serves(&mut pair.master.client(), COUNT);

    for node in [&pair.slave, &pair.master] {
        node.client().update_config(FULL);
    }
    for node in [&pair.master, &pair.slave] {
        await_finding(node.addr, "commitLog", &format!("every segment from {} on", LAST * SEGMENT_BYTES));
    }
}

#[test]
fn an_empty_slave_gets_the_whole_log_without_a_controller() {
    let mut pair = Pair::start_master("history-empty", RETENTION, "");
    send(&mut pair.master.client(), 0..COUNT);
    pair.slave.start();
    assert_serves(&mut pair.slave.client(), COUNT);
    await_whole(&pair.slave, 1);

    pair.slave.kill();
    fs::remove_dir_all(pair.slave.store()).unwrap();
    pair.master.client().update_config(&format!("commitLogBytesMax={}", 3 * SEGMENT_BYTES));
    await_first_segment(&pair.master, MIDDLE);
    pair.slave.start();
    wait_for("what the master has", || pair.slave.client().bounds(TOPIC, 0) == (10, COUNT as i64));
    assert_eq!(count_in_log(&pair.slave, "restarting"), 0);
}

#[test]
fn a_slave_fetches_older_segments_unless_it_has_its_own_retention() {
    let mut pair = Pair::start_master("history-older", "syncFromLastFile=true\nshards=8", "");
    let mut client = pair.master.client();
    for topic in ["Idle", "Recreated"] {
        _ = client.sent(topic, 0, "", b"old");
    }
    client.delete_topic("Recreated");
    client.create_topic("Recreated", 1);
    send(&mut client, 0..COUNT);
    pair.slave.start();
    wait_for("the end of the idle queue", || pair.slave.client().bounds("Idle", 0) == (1, 1));
    await_finding(pair.slave.addr, "commitLog", &format!("from {} on; known peers: 1", LAST * SEGMENT_BYTES));

    pair.slave.stop();
    pair.slave.set("syncFromLastFile=true", "");
    pair.slave.start();
    await_whole(&pair.slave, 1);
    let mut client = pair.slave.client();
    assert_serves(&mut client, COUNT);
    assert_eq!([client.bounds("Idle", 0), client.bounds("Recreated", 0)], [(0, 1), (0, 0)]);
}

/// Applies each fault to the first, a middle and the last segment of one broker of a pair.
fn heals_every_fault(name: &str, role: Role, state: State) {
    let is_stopped = state == State::Stopped;
    let mut pair = filled_pair(name, COUNT, if is_stopped { "shards=1" } else { "" });
    for index in [FIRST, MIDDLE, LAST] {
        for fault in [Deleted, Truncated, RolledBack] {
            println!("segment {index}: {fault:?}");
            let node = if role == Role::Master { &mut pair.master } else { &mut pair.slave };
            if is_stopped {
                assert!(node.stop().success());
            }
            let before = inflict(node, index, fault);
            if is_stopped {
                node.start();
            }
            await_restored(node, index, &before);
            await_whole(node, 1);
            assert_serves(&mut node.client(), COUNT);
            pair.master.client().sent("Probe", 0, "", b"the slave follows");
        }
    }
}

#[test]
fn a_stopped_slave_heals_any_segment() {
    heals_every_fault("history-slave-stopped", Role::Slave, State::Stopped);
}

#[test]
fn a_running_slave_heals_any_segment() {
    heals_every_fault("history-slave-running", Role::Slave, State::Running);
}

#[test]
fn a_stopped_master_heals_any_segment() {
    heals_every_fault("history-master-stopped", Role::Master, State::Stopped);
}

#[test]
fn a_running_master_heals_any_segment() {
    heals_every_fault("history-master-running", Role::Master, State::Running);
}

#[test]
fn a_master_that_has_lost_a_segment_heals_and_leads_again() {
    let mut group = filled_group("history-leads");
    for (index, fault, loses_queues) in [(FIRST, Deleted, false), (MIDDLE, RolledBack, true), (LAST, Deleted, false)] {
        group.brokers[0].kill();
        let before = inflict(&group.brokers[0], index, fault);
        if loses_queues {
            // Recovery then reads the whole log, and must not take the zeros for its end.
            fs::remove_dir_all(group.brokers[0].store().join("consumequeue")).unwrap();
        }
        group.await_other_master(0);
        group.brokers[0].start();
        await_restored(&group.brokers[0], index, &before);
        await_whole(&group.brokers[0], 2);
        group.in_sync(&[1, 2, 3]);
        group.elect(0);
        group.await_take_over();
        assert_serves(&mut group.client_of_master(), COUNT);
        group.in_sync(&[1, 2, 3]);
    }
    group.same_logs();
    group.no_panic();
}

#[test]
fn a_master_waits_for_the_slave_that_has_what_it_lost() {
    let mut pair = filled_pair("history-waits", COUNT, "");
    pair.master.stop();
    pair.slave.stop();
    inflict(&pair.master, FIRST, Deleted);
    pair.master.start();
    await_finding(pair.master.addr, "commitLog", "lacks the segments from 0");
    assert_eq!(pair.master.client().pull(&Pull::at(TOPIC, 0, 0).now()).next, 0);
    pair.slave.start();
    await_whole(&pair.master, 1);

    pair.master.stop();
    pair.slave.stop();
    inflict(&pair.master, LAST, RolledBack);
    pair.master.launch();
    pair.master.await_log("start a slave first");
    pair.master.kill();
    pair.slave.start();
    pair.master.start();
    assert_serves(&mut pair.master.client(), COUNT);

    pair.slave.stop();
    for node in [&pair.slave, &pair.master] {
        _ = inflict(node, MIDDLE, Deleted);
    }
    pair.slave.start();
    for node in [&pair.master, &pair.slave] {
        await_finding(node.addr, "commitLog", "no running replica has them");
    }
    send(&mut pair.master.client(), COUNT..COUNT + 1);
}

#[test]
fn a_replica_gets_its_only_segment_back() {
    let mut pair = filled_pair("history-only", 7, "");
    for node in [&mut pair.slave, &mut pair.master] {
        node.stop();
        inflict(node, FIRST, Deleted);
        node.start();
        await_whole(node, 1);
        assert_serves(&mut node.client(), 7);
    }
    send(&mut pair.master.client(), 7..8);
}

#[test]
fn a_master_gets_back_what_a_power_cut_took_after_its_checkpoint() {
    let mut pair = filled_pair("history-power-cut", 1, "");
    pair.master.stop();
    let checkpoint = pair.master.store().join("checkpoint");
    let earlier = fs::read(&checkpoint).unwrap();
    pair.master.start();
    send(&mut pair.master.client(), 1..7);
    pair.master.kill();
    fs::write(checkpoint, earlier).unwrap();
    inflict(&pair.master, FIRST, RolledBack);
    pair.master.start();
    send(&mut pair.master.client(), 7..8);
    assert_serves(&mut pair.master.client(), 8);
}

#[test]
fn a_slave_without_space_keeps_its_log_and_catches_up_later() {
    let Some(disk) = Disk::mount(&test_dir("history-no-space-disk")) else { return };
    let mut pair = Pair::new("history-no-space", RETENTION, "");
    pair.slave.set("brokerId=1", &format!("brokerId=1\nstorePathCommitLog={}", disk.0.join("commitlog").display()));
    pair.master.start();
    pair.slave.start();
    // If the master left its first segment while the slave connects, the slave would fetch that segment and restart.
    pair.master.await_log("replicating to slave");
    send(&mut pair.master.client(), 0..COUNT);
    assert_serves(&mut pair.slave.client(), COUNT);
    disk.fill_to(99);
    pair.slave.await_log("disk full: pops");
    send(&mut pair.master.client(), COUNT..2 * COUNT);
    await_finding(pair.slave.addr, "diskFull", "this slave");
    // The slave disconnects when it refuses data, and tries again after a second.
    let connections = || pair.master.log().matches("replicating to slave").count();
    let before = connections();
    let is_unchanged = || pair.slave.client().bounds(TOPIC, 0) == (0, COUNT as i64);
    assert!(stays_until("the slave's next attempt", || connections() > before, is_unchanged));
    assert!(stays(is_unchanged));
    disk.fill_to(0);
    assert_serves(&mut pair.slave.client(), 2 * COUNT);
}
