//! A slave whose log has diverged from its master's reports this, or truncates to the last common offset if
//! slaveTruncateBytesMax allows.
use super::{POLLING, PULL_OFFSET_MOVED, TOPIC, master_log_end, pulled, same_logs, until};
use crate::common::files::read_json;
use crate::common::state::{log_offset, log_records, records_in, shards};
use crate::common::{Node, Pair, WAITING, copy_dir, start_slave};
use serde_json::json;
use std::time::Duration;
use uringmq_kit::{Client, Pull, now_ms, props, wait_for};
use uringmq_proto::codes::{request, response};
use uringmq_proto::names::STATE_LOG_TOPIC;

/// A truncation limit that exceeds all the data that these tests store.
const CUT: &str = "slaveTruncateBytesMax=100000000";

/// Sends `count` messages alternately to two queues, with `text` as their key, without waiting for the slave.
fn send(client: &mut Client, count: usize, text: &str, body_bytes: usize) {
    let body = |n| format!("{text} {n} {}", "x".repeat(body_bytes)).into_bytes();
    client.send_unconfirmed(TOPIC, &props(&[("KEYS", text)]), (0..count).map(|n| (n as i32 % 2, body(n))));
}

/// The truncation in the slave's repair report: its offset, and the numbers of bytes and of non-state records removed.
/// Asserts that the removed bytes were saved to a file.
pub(crate) fn reported_truncation(pair: &Pair) -> (u64, u64, u64) {
    let report = read_json(&pair.slave.table("repairReport.json"));
    let cut = &report["ordered_cut"];
    let number = |name: &str| cut[name].as_u64().unwrap_or_else(|| panic!("no {name} in {cut}"));
    let (at, bytes) = (number("at"), number("end") - number("at"));
    assert_eq!(report["cut_at"].as_u64(), Some(at));
    let kept = std::fs::read(cut["kept"].as_str().expect("a file")).expect("it is there");
    assert_eq!(kept.len() as u64, bytes);
    let records = records_in(&kept);
    assert_eq!(records.len() as u64, number("records"));
    (at, bytes, records.iter().filter(|record| record.topic != STATE_LOG_TOPIC).count() as u64)
}

/// Asserts that the slave is in sync: its log equals the master's from offset `from`, and it serves the same messages.
pub(crate) fn assert_in_sync(pair: &Pair, from: u64) {
    let mut client = pair.master.client_with_topic(TOPIC, 2);
    let waited = client.send(TOPIC, 0, "", b"in step");
    assert_eq!(waited.code, response::SUCCESS, "{waited:?}");
    let end = master_log_end(&mut client) as u64;
    same_logs(pair, from, end);
    for queue in 0..2 {
        let (min, max) = client.bounds(TOPIC, queue);
        wait_for("the queue at the slave", || pair.slave.client().bounds(TOPIC, queue) == (min, max));
        let mut at_master = Vec::new();
        while at_master.len() < (max - min) as usize {
            at_master.extend(client.pull(&Pull::at(TOPIC, queue, min + at_master.len() as i64).now()).messages);
        }
        let at_slave = pulled(&pair.slave, queue, min, max);
        let bodies = |all: &[super::Message]| all.iter().map(|m| m.body.clone()).collect::<Vec<_>>();
        assert!(bodies(&at_slave) == bodies(&at_master), "queue {queue}");
    }
    assert!(!pair.slave.log().contains("panic"), "{}", pair.slave.log());
}

/// Leaves the slave `lost` messages ahead of its stopped master, by restoring an older copy of the master's store.
/// Returns the pair and the end offset of that copy's log.
pub(crate) fn ahead(name: &str, both: &str, lost: usize) -> (Pair, u64) {
    let mut pair = Pair::start_master(name, both, WAITING);
    start_slave(&mut pair);
    let mut client = pair.master.client_with_topic(TOPIC, 2);
    send(&mut client, 30, "kept", 1000);
    assert_eq!(client.send(TOPIC, 0, "", b"the last that is kept").code, response::SUCCESS);
    assert!(pair.master.stop().success());
    let kept_to = log_records(&pair.master).last().expect("a record").end;
    let copy = pair.master.dir.join("copy");
    copy_dir(&pair.master.store(), &copy);
    pair.master.start();
    let mut client = pair.master.client();
    send(&mut client, lost - 1, "lost", 3000);
    client.subscribe("readers", TOPIC);
    let end = client.bounds(TOPIC, 0).1;
    assert_eq!(client.commit("readers", TOPIC, 0, end).code, response::SUCCESS);
    assert_eq!(client.send(TOPIC, 1, "", b"the last that is lost").code, response::SUCCESS);
    let mut slave = pair.slave.client();
    until("the offset at the slave", || slave.committed("readers", TOPIC, 0).filter(|offset| *offset == end));
    pair.master.kill();
    std::fs::remove_dir_all(pair.master.store()).expect("the master's store");
    std::fs::rename(copy, pair.master.store()).expect("the copy in its place");
    // A master that knows its slave would fetch what it lacks.
    let _ = std::fs::remove_file(pair.master.table("logExtent.json"));
    (pair, kept_to)
}

#[test]
fn a_slave_that_is_ahead_is_truncated_to_its_masters_log() {
    truncates_to_master("truncation-ahead", "", None);
}

/// As after a power cut of the whole site, when the NameServer returns last. The master's log has grown past the
/// slave's, so the offsets alone do not show the divergence.
#[test]
fn a_slave_compares_its_log_before_any_name_server_responds() {
    let (mut pair, kept_to) = ahead("truncation-no-namesrv", CUT, 3);
    assert!(pair.slave.stop().success());
    pair.master.start();
    send(&mut pair.master.client(), 20, "new", 3000);
    pair.namesrv.kill();
    let ha_port = pair.master.addr.port() + 1;
    pair.slave.set("brokerId=1", &format!("brokerId=1\nhaMasterAddress=127.0.0.1:{ha_port}"));
    pair.slave.start();
    pair.slave.await_log("truncating this slave's commit log");
    pair.namesrv.start();
    assert_in_sync(&pair, 0);
    let (at, _, records) = reported_truncation(&pair);
    assert_eq!((at, records), (kept_to, 3));
}

#[test]
fn a_polling_slave_lowers_its_offsets_to_the_truncation_point() {
    // Queue 0 has 16 messages before the truncation point. The offset must not skip the message that was sent
    // afterwards.
    truncates_to_master("truncation-ahead-polling", POLLING, Some(16));
}

/// Asserts that a slave that is ahead truncates its log and resumes replication. `offset` is the expected offset of a
/// group that had committed beyond the truncation point.
fn truncates_to_master(name: &str, mode: &str, offset: Option<i64>) {
    let (mut pair, kept_to) = ahead(name, &format!("{CUT}\n{mode}\noffsetCheckInSlave=true"), 800);
    let pid = pair.slave.pid();
    pair.master.start();
    assert_in_sync(&pair, 0);
    let (at, bytes, records) = reported_truncation(&pair);
    assert_eq!((at, records), (kept_to, 800));
    assert!(bytes > 2 << 20, "{bytes} bytes");
    assert_eq!(pair.slave.pid(), pid);
    assert_eq!(std::fs::read_to_string(format!("/proc/{pid}/comm")).unwrap(), "uringmq\n");
    let mut slave = pair.slave.client();
    assert!(slave.query(TOPIC, "lost", &[]).1.is_empty(), "the index knows nothing of what was cut");
    assert_eq!(slave.query(TOPIC, "kept", &[]).1.len(), 30);
    wait_for("the offset", || slave.stored_offset("readers", TOPIC, 0) == offset);
    let beyond = slave.pull(&Pull::at(TOPIC, 0, 10_000).now());
    assert_eq!((beyond.code, beyond.next), (PULL_OFFSET_MOVED, slave.bounds(TOPIC, 0).1));
    pair.slave.restart();
    assert_in_sync(&pair, 0);
}

/// Both brokers accepted writes as masters, and their logs diverge for more than one segment.
#[test]
fn a_slave_that_took_writes_as_a_master_is_truncated_to_the_common_log() {
    let mut pair = Pair::start_master("truncation-diverged", &(shards(16) + CUT), &(shards(2) + WAITING));
    start_slave(&mut pair);
    let mut client = pair.master.client_with_topic(TOPIC, 2);
    send(&mut client, 700, "of both", 2000);
    let last = client.sent(TOPIC, 0, "", b"the last of both");
    pair.master.kill();
    assert!(pair.slave.stop().success());
    let agreed = log_records(&pair.slave).last().expect("a record").end;
    assert!(agreed > log_offset(&last) && agreed > 1 << 20, "{agreed}");
    pair.slave.set("brokerRole=SLAVE\nbrokerId=1", "brokerRole=ASYNC_MASTER\nbrokerId=0");
    pair.slave.start();
    let mut other = pair.slave.client_with_topic("only-here", 1);
    send(&mut other, 600, "of the second", 2500);
    other.sent("only-here", 0, "", b"x");
    // The truncation also removes pending timers and delayed messages.
    let tomorrow = now_ms() + 24 * 3600 * 1000;
    other.sent(TOPIC, 0, &props(&[("TIMER_DELIVER_MS", &tomorrow.to_string())]), b"tomorrow");
    other.sent(TOPIC, 0, &props(&[("DELAY", "18")]), b"in two hours");
    wait_for("the timer on the wheel", || pair.slave.store().join("timerwheel").exists());
    assert!(pair.slave.stop().success());
    pair.slave.set("brokerRole=ASYNC_MASTER\nbrokerId=0", "brokerRole=SLAVE\nbrokerId=1");
    pair.master.start();
    send(&mut pair.master.client(), 1500, "of the first, who stays", 2500);
    pair.slave.start();
    assert_in_sync(&pair, 0);
    let (at, _, records) = reported_truncation(&pair);
    assert_eq!((at, records), (agreed, 604), "with the audit record of the new topic");
    let mut slave = pair.slave.client();
    assert!(slave.query(TOPIC, "second", &[]).1.is_empty());
    assert_eq!(slave.bounds("only-here", 0), (0, 0));
}

#[test]
fn a_truncation_beyond_the_limit_waits_until_the_limit_is_raised() {
    let (mut pair, kept_to) = ahead("truncation-limit", "slaveTruncateBytesMax=5000", 40);
    pair.master.start();
    let expected = format!("the two agree up to {kept_to}, and the ");
    pair.slave.await_log(&expected);
    pair.slave.await_log("slaveTruncateBytesMax=5000 does not allow");
    assert_eq!(pulled(&pair.slave, 0, 0, 16 + 20).len(), 36, "it keeps what it has");
    // The slave may restart before it responds.
    let mut operator = pair.slave.client();
    operator.ask(request::UPDATE_BROKER_CONFIG, 0, &[], CUT.as_bytes());
    assert_in_sync(&pair, 0);
    assert_eq!(reported_truncation(&pair).0, kept_to);
}

/// Kills the slave after each step of the truncation and of the restart that performs it.
#[test]
fn a_truncation_that_a_kill_interrupts_is_completed_by_the_next_start() {
    let (mut pair, kept_to) = ahead("truncation-kill", CUT, 900);
    pair.master.start();
    let steps = [
        "commit log truncation scheduled",
        "log cut at",
        "store open ",
        "shards assigned to cores",
        "broker is accepting requests",
    ];
    for step in steps {
        let before = pair.slave.log().len();
        if !pair.slave.runs() {
            pair.slave.launch();
        }
        // The first slave process was running before the master returned, and may have logged the step already.
        let from = if step == steps[0] { 0 } else { before };
        // Poll often, so that the kill follows the step immediately.
        let begun = std::time::Instant::now();
        let reached =
            |log: String| log[from..].contains(step) || log[before..].contains("broker is accepting requests");
        while !reached(pair.slave.log()) {
            assert!(begun.elapsed() < super::TIMEOUT, "{step}: not within {:?}", super::TIMEOUT);
            std::thread::sleep(Duration::from_micros(500));
        }
        pair.slave.kill();
    }
    pair.slave.start();
    assert_in_sync(&pair, 0);
    assert!(pair.slave.log().contains(&format!("log cut at {kept_to}")));
}

/// A scheduled truncation is performed only by a slave. A broker that is started as master cancels it and keeps its
/// data.
#[test]
fn only_a_slave_performs_a_scheduled_truncation() {
    let mut pair = Pair::new("truncation-promoted", "", "");
    let (slave, master) = ("brokerRole=SLAVE\nbrokerId=1", "brokerRole=ASYNC_MASTER\nbrokerId=0");
    pair.slave.set(slave, master);
    pair.slave.start();
    let mut client = pair.slave.client_with_topic(TOPIC, 2);
    send(&mut client, 20, "x", 100);
    let cut = pulled(&pair.slave, 0, 0, 10)[7].phy_offset as u64;
    assert!(pair.slave.stop().success());
    let order_for = |broker: &Node| {
        let (kept, removed): (Vec<_>, Vec<_>) = log_records(broker).into_iter().partition(|record| record.start < cut);
        let last = kept.last().expect("a record").start;
        let end = removed.last().expect("a record").end;
        json!({
            "last": last, "at": cut, "end": end, "records": removed.len(),
            "first_crc": null, "why": "a test", "kept": null
        })
    };
    let path = pair.slave.table("cutOrder.json");
    std::fs::write(&path, order_for(&pair.slave).to_string()).expect("the order");
    pair.slave.start();
    pair.slave.await_log("cancelled the scheduled commit log truncation: this broker is not a slave");
    assert!(!path.exists());
    assert_eq!((pair.slave.client().bounds(TOPIC, 0), pair.slave.client().bounds(TOPIC, 1)), ((0, 10), (0, 10)));
    assert!(pair.slave.stop().success());
    std::fs::write(&path, order_for(&pair.slave).to_string()).expect("the order");
    pair.slave.set(master, slave);
    pair.slave.start();
    assert!(!path.exists());
    assert_eq!((pair.slave.client().bounds(TOPIC, 0), pair.slave.client().bounds(TOPIC, 1)), ((0, 7), (0, 7)));
}
