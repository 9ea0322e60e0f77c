//! A damaged record is repaired, or reported and withheld, whichever of its bytes is damaged.
//!
//! Apache's checksum covers only a record's body. The *seal* covers the whole record, so the tests damage a property,
//! the amount of a payment, or a field of the head. A read or a *scrub*, the broker's periodic verification of its
//! files, finds that.
use crate::common::files::open;
use crate::common::findings::{await_finding, finding};
use crate::common::group::{Group, SEGMENT_BYTES};
use crate::common::tool::Run;
use crate::common::{Pair, Process, Server, tool};
use std::fs::File;
use std::os::unix::fs::FileExt;
use uringmq_kit::{Client, Message, Pop, Pull, longest_accepted, props, wait_for};
use uringmq_proto::codes::request::{READ_COMMIT_LOG, VIEW_MESSAGE_BY_ID};
use uringmq_proto::codes::response;
use uringmq_proto::record::{self, SEAL_BYTES};

const TOPIC: &str = "Payments";
const SEGMENTS: &str = "mappedFileSizeCommitLog=1048576";
const DAMAGED: &str = "damagedRecords";
/// Positions within a record: the last byte of its queue offset, and the first of its body.
const QUEUE_OFFSET: usize = 27;
const BODY: usize = 88;

/// Sends `count` payments, and then enough to complete their last disk block.
fn pay(client: &mut Client, count: usize) -> Vec<Message> {
    client.create_topic(TOPIC, 2);
    client.send_many(TOPIC, 0, &props(&[("KEYS", "key"), ("amount", "100")]), count);
    client.sent(TOPIC, 1, "", &[1; 8192]);
    client.pull_all(TOPIC, 0, 0, count)
}

fn first_segment(broker: &Process) -> File {
    open(&broker.store().join(format!("commitlog/{:020}", 0)))
}

fn stored(broker: &Process, message: &Message) -> Vec<u8> {
    let mut bytes = vec![0; message.record_bytes as usize];
    first_segment(broker).read_exact_at(&mut bytes, message.phy_offset as u64).unwrap();
    bytes
}

fn edit(broker: &Process, message: &Message, change: impl FnOnce(&mut [u8])) {
    let (mut bytes, file) = (stored(broker, message), first_segment(broker));
    change(&mut bytes);
    file.write_all_at(&bytes, message.phy_offset as u64).and_then(|()| file.sync_all()).unwrap();
}

/// Flips the bit that turns `amount=100` into 900.
fn raise_amount(record: &mut [u8]) {
    let at = record.windows(8).position(|text| text == b"amount\x011").unwrap();
    record[at + 7] ^= 8;
}

/// Returns the queue offsets that a consumer gets, and asserts that no amount has changed.
fn consumed(client: &mut Client, end: i64) -> Vec<i64> {
    let (mut offsets, mut next) = (Vec::new(), 0);
    wait_for("the end of the queue", || {
        let pulled = client.pull(&Pull::at(TOPIC, 0, next).now());
        next = next.max(pulled.next);
        assert!(pulled.messages.iter().all(|it| it.prop("amount") == Some("100")), "{:?}", pulled.messages);
        offsets.extend(pulled.messages.iter().map(|it| it.queue_offset));
        next == end
    });
    offsets
}

#[test]
fn a_lone_broker_withholds_and_reports_damage_outside_the_body() {
    let mut server = Server::start("records-lone", &format!("{SEGMENTS}\nscrubIntervalSeconds=1"));
    let messages = pay(&mut server.client(), 5);
    await_finding(server.broker, "logScrub", "; 0 records have a checksum of their body only");
    assert!(server.stop().success());
    edit(&server, &messages[1], raise_amount);
    edit(&server, &messages[3], |record| record[QUEUE_OFFSET] ^= 32);
    let check = tool::command("store check").arg(server.store()).run();
    assert!(!check.is_success() && check.stdout.contains("record checksum"), "{check:?}");

    server.start_stopped();
    await_finding(server.broker, DAMAGED, &format!("places: 2, the first at offset {}", messages[1].phy_offset));
    let mut client = server.client();
    assert_eq!(consumed(&mut client, 5), [0, 2, 4]);
    let popped = client.pop_all(&Pop { queue: 0, ..Pop::of(TOPIC, "poppers") }, 3);
    assert!(popped.iter().map(|it| it.message.queue_offset).eq([0, 2, 4]));
    assert_eq!(client.query(TOPIC, "key", &[]).1.len(), 3);
    let offset = messages[1].phy_offset.to_string();
    assert!(client.call(VIEW_MESSAGE_BY_ID, &[("offset", &offset), ("topic", TOPIC)], b"").body.is_empty());

    edit(&server, &messages[3], |record| record[QUEUE_OFFSET] ^= 32);
    await_finding(server.broker, DAMAGED, "places: 1,");
}

#[test]
fn damage_reaches_no_new_replica_and_two_equal_copies_do_not_outvote_the_good_one() {
    let mut group = Group::synced("records-group", 2, "scrubIntervalSeconds=1\nscrubBytesPerSecond=0");
    let messages = pay(&mut group.client_of_master(), 60);
    let good = Vec::from_iter(messages.iter().map(|message| stored(&group.brokers[0], message)));
    // The change of role empties the caches.
    group.elect(1);
    group.await_take_over();
    group.in_sync(&[1, 2]);
    edit(&group.brokers[1], &messages[30], |record| record[QUEUE_OFFSET] ^= 64);
    group.add();
    group.in_sync(&[1, 2, 3]);
    assert_eq!(stored(&group.brokers[2], &messages[30]), good[30]);
    assert_eq!(consumed(&mut group.brokers[2].client(), 60).len(), 60);

    group.brokers[1..].iter().for_each(|broker| edit(broker, &messages[10], raise_amount));
    for broker in &group.brokers {
        broker.client().update_config("scrubBytesPerSecond=10000000");
        await_finding(broker.addr, "logScrub", "the last scrub");
        let is_good = || messages.iter().zip(&good).all(|(message, good)| stored(broker, message) == *good);
        wait_for("the repair", || is_good() && finding(broker.addr, DAMAGED).is_empty());
    }
    group.no_panic();
}

#[test]
fn replicas_repair_each_other_while_the_nameserver_is_down() {
    let mut pair = Pair::start("records-no-namesrv", "", "");
    let messages = pay(&mut pair.master.client(), 4);
    wait_for("the slave's copy", || pair.slave.client().bounds(TOPIC, 1).1 == 1);
    pair.master.await_saved("stateLog.json", r#""isAlone":false"#);
    pair.namesrv.kill();
    assert!(pair.master.stop().success());
    edit(&pair.master, &messages[1], |record| record[BODY] ^= 1);
    edit(&pair.master, &messages[2], raise_amount);
    pair.master.start();
    let mut client = pair.master.client();
    assert_eq!(consumed(&mut client, 4), [0, 1, 2, 3]);
    assert!(messages.iter().all(|message| stored(&pair.master, message) == stored(&pair.slave, message)));

    let refused = client.call(READ_COMMIT_LOG, &[("offset", "0"), ("length", "0"), ("replicaAddress", "x")], b"");
    assert_eq!(refused.remark.as_deref(), Some("replicaAddress must be HOST:PORT"));
}

#[test]
fn a_slave_says_that_it_cannot_copy_damage_and_continues_once_the_segment_is_restored() {
    let mut pair = Pair::start_master("records-only-copy", "", "");
    let messages = pay(&mut pair.master.client(), 3);
    assert!(pair.master.stop().success());
    let good = stored(&pair.master, &messages[1]);
    edit(&pair.master, &messages[1], raise_amount);
    pair.master.start();
    pair.slave.start();
    let place = format!("at offset {}", messages[1].phy_offset);
    await_finding(pair.master.addr, DAMAGED, &place);
    await_finding(pair.slave.addr, "refusedRecord", &place);
    edit(&pair.master, &messages[1], |record| record.copy_from_slice(&good));
    assert_eq!(consumed(&mut pair.slave.client(), 3), [0, 1, 2]);
    for (broker, kind) in [(&pair.master, DAMAGED), (&pair.slave, "refusedRecord")] {
        wait_for(kind, || finding(broker.addr, kind).is_empty());
    }
}

#[test]
fn apaches_property_is_appended_and_a_stale_one_is_damage_only_if_verification_is_forced() {
    let mut pair = Pair::new("records-property", "", "recordChecksumEnable=false");
    let (broker, stale) = (&mut pair.master, props(&[("amount", "100"), ("__CRC32#", "7654321000")]));
    broker.start();
    broker.client().create_topic(TOPIC, 1);
    assert_eq!(broker.client().send_batch(TOPIC, 0, &[(b"copied", &stale)]).code, response::SUCCESS);
    assert!(broker.stop().success());

    broker.set("recordChecksumEnable=false", "enabledAppendPropCRC=true");
    broker.start();
    let mut client = broker.client();
    client.sent(TOPIC, 0, &stale, b"forwarded");
    assert_eq!(client.send_batch(TOPIC, 0, &[(b"open", "amount\u{1}100")]).code, response::SUCCESS);
    longest_accepted(|long| client.send(TOPIC, 0, &props(&[("amount", "100"), ("long", long)]), b"full").code);
    let matches = client.pull_all(TOPIC, 0, 0, 4).into_iter().map(|it| record::prop_crc_matches(&stored(broker, &it)));
    assert_eq!(Vec::from_iter(matches), [false, true, true, true].map(Some));
    assert!(broker.stop().success());

    broker.set("enabledAppendPropCRC=true", "enabledAppendPropCRC=true\nforceVerifyPropCRC=true");
    broker.start();
    assert_eq!(consumed(&mut broker.client(), 4), [1, 2, 3]);
    await_finding(broker.addr, DAMAGED, "places: 1,");
}

#[test]
fn checksums_lower_no_limit() {
    let server = Server::start("records-limits", SEGMENTS);
    let mut client = server.client_with_topic(TOPIC, 1);
    let overhead = record::RECORD_BYTES_MIN + TOPIC.len();
    let segment = SEGMENT_BYTES as usize - record::BLANK_BYTES_MIN;
    let full = props(&[("a", &"x".repeat(record::PROPERTIES_BYTES_MAX - 3))]);
    let (whole, half) = (vec![1; segment - overhead], vec![1; segment / 2 - overhead]);
    let batches: [&[(&[u8], &str)]; 3] = [&[(b"x", &full)], &[(&whole, "")], &[(&half, ""), (&half, "")]];
    for items in &batches {
        assert_eq!(client.send_batch(TOPIC, 0, items).code, response::SUCCESS);
    }
    client.update_config("maxMessageSize=2000");
    let body = vec![1; 1000 - overhead];
    assert_eq!(client.send_batch(TOPIC, 0, &[(&body, ""), (&body, "")]).code, response::SUCCESS);
    let messages = client.pull_all(TOPIC, 0, 0, 6);
    assert_eq!((&messages[0].properties, messages[5].record_bytes as usize), (&full, 1000 + SEAL_BYTES));
}
