//! Damaged consume queues and key indexes are rebuilt from the commit log. `common/layout.rs` gives the fields of a
//! queue's entry. `queuesums/` has the checksums of the queue files; without it, a store looks like the Apache
//! broker's.
use super::{SCRUB, bodies, bodies_of, consume, first_file, numbers, restart};
use crate::common::files::{flip, open, zero};
use crate::common::findings::{await_finding, finding};
use crate::common::group::Group;
use crate::common::layout::{BATCH_ENTRY_BYTES, ENTRY_BYTES, ENTRY_TAG_CODE_AT, RECORD_BODY_AT};
use crate::common::{Server, clock, compaction, extension};
use std::fs;
use std::path::{Path, PathBuf};
use uringmq_kit::{Client, Pull, eventually, props};

fn queue_file(store: &Path, topic: &str) -> PathBuf {
    first_file(store, &format!("consumequeue/{topic}/0"))
}

fn fill(client: &mut Client, topic: &str, count: usize) {
    client.create_topic(topic, 1);
    client.send_many(topic, 0, &props(&[("TAGS", "A")]), count);
}

#[test]
fn an_elected_slave_serves_all_despite_a_zeroed_queue_and_a_rebuild_over_damaged_records() {
    let mut group = Group::synced("derived-elected", 2, "");
    let mut client = group.client_of_master();
    for topic in &["Rebuilt", "Zeroed"] {
        fill(&mut client, topic, 100);
    }
    let sent = client.pull_all("Rebuilt", 0, 0, 100);
    group.await_copy(1, 0);
    assert!(group.brokers[1].stop().success());
    let store = group.brokers[1].store();
    zero(&queue_file(&store, "Zeroed"), 512, 512);
    for damaged in [0, 50, 99] {
        flip(&first_file(&store, "commitlog"), sent[damaged].phy_offset as u64 + RECORD_BODY_AT, 1);
    }
    fs::remove_dir_all(store.join("consumequeue/Rebuilt")).unwrap();
    group.brokers[1].start();
    group.in_sync(&[1, 2]);
    group.elect(1);
    group.await_take_over();
    assert!(eventually(|| group.master().0 == 1));
    let mut client = group.client_of_master();
    for topic in ["Zeroed", "Rebuilt"] {
        assert_eq!(bodies(&mut client, topic), numbers(100), "{topic}");
        assert_eq!(client.sent(topic, 0, "", b"next").queue_offset, 100, "{topic}");
    }
    group.brokers[1].await_log("rebuilt damaged consume queue entries");
    group.no_panic();
}

/// Each byte of an entry is damaged in a topic of its own: in the first, a middle and the last entry.
#[test]
fn no_flipped_bit_of_an_entry_changes_what_a_consumer_gets() {
    let sizes = "mappedFileSizeConsumeQueue=2000\nmapperFileSizeBatchConsumeQueue=4600";
    let mut server = Server::start("derived-flips", &format!("shards=2\n{sizes}"));
    let mut client = server.client();
    let mut cases = Vec::new();
    for (dir, size, bytes) in [
        ("consumequeue", ENTRY_BYTES, &[0, 5, 6, 7, 8, 11, 19][..]),
        ("batchconsumequeue", BATCH_ENTRY_BYTES, &[7, 11, 27, 34, 35, 36, 37]),
    ] {
        for byte in bytes {
            let topic = format!("T{size}-{byte}");
            match size {
                ENTRY_BYTES => client.create_topic(&topic, 1),
                _ => client.create_batch_topic(&topic, "1"),
            }
            client.send_many(&topic, 0, &props(&[("TAGS", "A")]), 10);
            cases.push((format!("{dir}/{topic}/0"), topic, size, byte));
        }
    }
    for (slot, has_sums) in [(0, true), (5, true), (9, true), (5, false)] {
        let mut client = restart(&mut server, |store| {
            for (dir, _, size, byte) in &cases {
                flip(&first_file(store, dir), slot * size + *byte, 1);
            }
            if !has_sums {
                fs::remove_dir_all(store.join("queuesums")).unwrap();
            }
        });
        for (_, topic, ..) in &cases {
            assert_eq!(client.bounds(topic, 0), (0, 10), "{topic}, slot {slot}");
            assert_eq!(bodies_of(&mut client, Pull::at(topic, 0, 0).of("A")), numbers(10), "{topic}, slot {slot}");
        }
    }
    server.check_healthy("flipped entries");
}

#[test]
fn light_queues_delivery_times_and_bitmaps_are_checked() {
    let settings = "shards=8\nenableLmq=true\nenableMultiDispatch=true\nenablePropertyFilter=true\nmessageDelayLevel=1h\n\
                    enableConsumeQueueExt=true\nenableCalcFilterBitMap=true";
    let (mut server, clock) = clock::start("derived-kinds", settings);
    let (mut client, topic) = (server.client(), extension::TOPIC);
    for topic in [topic, "Delayed"] {
        client.create_topic(topic, 1);
    }
    client.sent(topic, 0, &props(&[("n", "0")]), b"unwanted");
    extension::subscribe(&mut client, "filtered", "n = 1");
    client.send_many(topic, 0, &props(&[("n", "1"), ("INNER_MULTI_DISPATCH", "%LMQ%a")]), 10);
    client.send_many("Delayed", 0, &props(&[("DELAY", "1")]), 10);
    let mut client = restart(&mut server, |store| {
        flip(&queue_file(store, "%LMQ%a"), 3 * ENTRY_BYTES + 6, 1);
        zero(&queue_file(store, "SCHEDULE_TOPIC_XXXX"), ENTRY_TAG_CODE_AT, 8); // due at once
        flip(&queue_file(store, "SCHEDULE_TOPIC_XXXX"), 3 * ENTRY_BYTES + 7, 1);
        // The first unit of the extension has no bitmap, and takes 20 bytes. The second has the size of its bitmap in
        // its 20th byte, and the bitmap behind that.
        let units = first_file(store, &format!("consumequeue_ext/{topic}/0"));
        let map_bytes = fs::read(&units).unwrap()[39];
        assert!(map_bytes > 0);
        zero(&units, 40, map_bytes.into());
    });
    await_finding(server.broker, "queueRepairs", "SCHEDULE_TOPIC_XXXX/0");
    assert_eq!(bodies(&mut client, "%LMQ%a"), numbers(10));
    extension::subscribe(&mut client, "filtered", "n = 1");
    assert_eq!(bodies_of(&mut client, Pull { group: "filtered", ..Pull::at(topic, 0, 0).of("") }), numbers(10));
    assert_eq!(client.bounds("Delayed", 0), (0, 0));
    clock.elapse(3700).unwrap();
    let mut client = server.client();
    assert!(eventually(|| client.bounds("Delayed", 0).1 >= 10));
    assert_eq!(bodies(&mut client, "Delayed"), numbers(10));
}

#[test]
fn offsets_never_go_back_after_a_kill_and_the_loss_of_an_idle_queues_file() {
    let mut server = Server::start("derived-ends", compaction::SETTINGS);
    let mut client = server.client();
    compaction::create(&mut client, "1");
    fill(&mut client, "Expired", 10);
    compaction::expire(&mut client, &server.store());
    let topics = ["Deleted", "Emptied", "Truncated", "RolledBack", "ZeroedFront"];
    for topic in &topics {
        fill(&mut client, topic, 10);
    }
    fill(&mut client, "Busy", 1);
    server.restart();
    server.kill();
    let file = |topic| queue_file(&server.store(), topic);
    for topic in &["Expired", "Deleted"] {
        fs::remove_file(file(topic)).unwrap();
    }
    open(&file("Emptied")).set_len(0).unwrap();
    open(&file("Truncated")).set_len(70).unwrap();
    // This removes the last five of the ten entries.
    zero(&file("RolledBack"), 100, 100);
    zero(&file("ZeroedFront"), 0, 8);
    let mut client = server.resume();
    assert_eq!(client.bounds("Expired", 0), (10, 10));
    for topic in topics {
        assert_eq!(bodies(&mut client, topic), numbers(10), "{topic}");
        assert_eq!(client.sent(topic, 0, "", b"next").queue_offset, 10, "{topic}");
    }
}

#[test]
fn retention_does_not_take_damaged_entries_for_expired_ones() {
    let mut server = Server::start("derived-retention", compaction::SETTINGS);
    let mut client = server.client();
    fill(&mut client, "T", 10);
    (0..4).for_each(|_| drop(client.sent("Filler", 0, "", &vec![7; compaction::SEGMENT_BYTES / 2])));
    client.send_many("T", 0, "", 10);
    let mut client = server.restart();
    zero(&queue_file(&server.store(), "T"), 8 * ENTRY_BYTES, 8 * ENTRY_BYTES as usize);
    client.update_config(&format!("commitLogBytesMax={}", 2 * compaction::SEGMENT_BYTES));
    assert!(eventually(|| client.bounds("T", 0).0 > 0));
    assert_eq!(bodies(&mut client, "T"), numbers(10));
}

#[test]
fn the_scrub_restores_the_queue_files_of_a_running_broker_and_not_a_deleted_topics() {
    let mut server = Server::start("derived-scrub", &format!("mappedFileSizeConsumeQueue=30000\n{SCRUB}"));
    let mut client = server.client();
    client.send_many("T", 0, "", 5);
    client.delete_topic("T");
    fill(&mut client, "T", 1600);
    let mut client = server.restart();
    await_finding(server.broker, "derivedScrub", "the last scrub read");
    assert_eq!(finding(server.broker, "queueRepairs"), "");
    let file = queue_file(&server.store(), "T");
    let intact = fs::read(&file).unwrap();
    let damages: [fn(&Path); 3] = [
        |file| flip(file, 1100 * ENTRY_BYTES + 19, 1),
        |file| open(file).set_len(777).unwrap(),
        |file| fs::remove_file(file).unwrap(),
    ];
    for damage in damages {
        damage(&file);
        assert!(eventually(|| fs::read(&file).is_ok_and(|bytes| bytes == intact)));
    }
    assert_eq!(consume(&mut client, Pull::at("T", 0, 0).of("A")).len(), 1600);
}

#[test]
fn a_key_index_that_is_rolled_back_or_damaged_is_rebuilt() {
    let mut server = Server::start("derived-index", SCRUB);
    let send = |client: &mut Client, key: &str| {
        for key in &[key, "other"] {
            client.sent("T", 0, &props(&[("KEYS", key)]), b"body");
        }
    };
    let found = |client: &mut Client| ["a", "b"].map(|key| client.query("T", key, &[]).1.len());
    let mut older = Vec::new();
    send(&mut server.client(), "a");
    send(&mut restart(&mut server, |store| older = fs::read(first_file(store, "index")).unwrap()), "b");
    assert_eq!(
        found(&mut restart(&mut server, |store| fs::write(first_file(store, "index"), &older).unwrap())),
        [1, 1]
    );
    // An index file has a header of 40 bytes, 10,000 slots of 4 bytes here, and then items of 20, of which the first is
    // unused.
    let (slot, first_item) = (40, 40 + 4 * 10_000 + 20);
    for at in [first_item + 3, slot + 3] {
        restart(&mut server, |store| flip(&first_file(store, "index"), at, 1));
        await_finding(server.broker, "derivedScrub", "restart the broker to rebuild it");
        assert_eq!(found(&mut server.restart()), [1, 1]);
        await_finding(server.broker, "derivedScrub", "the last scrub read");
    }
}
