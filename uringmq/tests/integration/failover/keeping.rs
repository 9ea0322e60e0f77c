//! Kept messages are on every replica that can be elected.
use crate::common::Node;
use crate::common::files::files_in;
use crate::common::group::{ALL_ACK, Group};
use crate::common::keeping::{SEGMENT_BYTES, SETTINGS, assert_has, await_deletion, consume_to, expire, send_numbered};
use std::path::Path;
use uringmq_kit::wait_for;

const LOG_BYTES: u64 = 2 * SEGMENT_BYTES;
const MESSAGE_BYTES: usize = 20_000;

fn bytes_in(dir: &Path) -> u64 {
    let size = |path: std::path::PathBuf| match path.metadata() {
        Ok(found) if found.is_dir() => bytes_in(&path),
        found => found.map_or(0, |found| found.len()),
    };
    files_in(dir).into_iter().map(size).sum()
}

fn await_bounds(broker: &Node, topic: &str, bounds: (i64, i64)) {
    wait_for("the queue's bounds", || broker.client().bounds(topic, 0) == bounds);
}

#[test]
fn a_topic_that_is_kept_for_a_year_replays_whole_from_a_replaced_node_after_a_flood() {
    let mut group = Group::synced("keeping-year", 3, &format!("{ALL_ACK}\n{SETTINGS}\ncommitLogBytesMax={LOG_BYTES}"));
    let mut client = group.client_with_topic("Flood", 1);
    client.create_topic_with("Year", "1", "+reserve.time=365d");
    for turn in 0..20 {
        send_numbered(&mut client, "Year", 5 * turn..5 * (turn + 1), MESSAGE_BYTES);
        (0..8).for_each(|_| drop(client.sent("Flood", 0, "", &vec![7; LOG_BYTES as usize / 8])));
        // On a slow disk, expiry would otherwise fall further behind than one wait allows.
        let end = client.log_range().end;
        await_deletion(&mut client, end.saturating_sub(4 * LOG_BYTES));
    }
    let end = client.log_range().end;
    await_deletion(&mut client, end - LOG_BYTES);

    group.brokers[2].kill();
    group.add();
    group.in_sync(&[1, 2, 4]);
    group.brokers[1].kill();
    group.in_sync(&[1, 4]);
    group.brokers[0].kill();
    assert_eq!(group.await_other_master(0).0, 3);
    assert_has(&mut group.client_of_master(), "Year", 0..100);

    // The log has the next segment too, which is prepared ahead.
    let bytes_max = LOG_BYTES + SEGMENT_BYTES + 100 * (MESSAGE_BYTES as u64 + 400);
    for broker in [&group.brokers[0], &group.brokers[3]] {
        let used = || bytes_in(&broker.store().join("commitlog")) + bytes_in(&broker.store().join("compacted"));
        wait_for("a disk with only the log and the topic", || used() <= bytes_max);
    }
    group.no_panic();
}

#[test]
fn a_slave_keeps_releases_and_repairs_a_backlog_with_its_master() {
    let mut group = Group::synced("keeping-slave", 2, &format!("{ALL_ACK}\n{SETTINGS}"));
    let mut client = group.client_with_topic("T", 1);
    client.create_topic("Filler", 1);
    consume_to(&mut client, "g", "T", 0);
    for offsets in [0..5, 5..10] {
        send_numbered(&mut client, "T", offsets, 10);
        expire(&mut client);
    }
    client.update_config(&format!("commitLogBytesMax={SEGMENT_BYTES}"));
    let start = client.log_range().start;
    await_deletion(&mut group.brokers[1].client(), start);
    consume_to(&mut client, "g", "T", 5);
    await_bounds(&group.brokers[1], "T", (5, 10));

    group.brokers[1].kill();
    std::fs::remove_dir_all(group.brokers[1].store().join("compacted")).unwrap();
    std::fs::remove_file(group.brokers[1].table("keptFiles.json")).unwrap();
    group.brokers[1].start();
    group.brokers[1].await_log("fetched a damaged or missing compacted file topic=T ");
    group.elect(1);
    assert_has(&mut group.client_of_master(), "T", 5..10);
    group.no_panic();
}
