//! Reads, searches, expiry and deletion.
use super::rig::{HOUR_MS, Rig, START_MS, parsed, until};
use crate::{KeyQuery, QueueId, Retention};
use std::collections::BTreeMap;
use uringmq_proto::{message, record};

pub(crate) fn find(rig: &Rig, topic: &'static str, key: &str, count_max: usize) -> Vec<Vec<u8>> {
    let search = || {
        let (hash, key) = (record::index_hash(topic, key), key.to_owned());
        let matches = Box::new(move |of: &record::Record<'_>| {
            of.topic == topic && message::property(of.properties, "KEYS") == Some(&key)
        });
        let query =
            KeyQuery { hash, store_ms: 0..=i64::MAX, log: 0..u64::MAX, count_max, bytes_max: usize::MAX, matches };
        rig.run(rig.tier.find_key(query))
    };
    let mut found = search();
    // A busy host can use up the time of one search.
    if found.unfinished.as_ref().is_some_and(|(_, error)| error.is_transient()) {
        found = search();
    }
    assert!(found.unfinished.is_none(), "{:?}", found.unfinished);
    found.records
}

/// Covers dense and sparse queues, records larger than a round, spans without messages of a queue, and a key index that
/// needs several parts.
#[test]
fn every_offset_time_id_and_key_finds_its_record() {
    let (rig, mut random, mut sent) =
        (Rig::stopped(600 << 10), fastrand::Rng::with_seed(5), BTreeMap::<_, Vec<_>>::new());
    rig.lead(0);
    for span in 0..7 {
        for _ in 0..if span == 1 { 8000 } else { 600 } {
            let topic =
                ["Dense", "Dense", "Dense", "Other", "Rare"][random.usize(..5).min(if span % 3 == 0 { 4 } else { 3 })];
            let (queue, bytes) =
                (random.u32(..3), if random.u32(..2000) == 0 { 300_000 } else { random.usize(1..400) });
            let properties = format!("KEYS\u{1}k{}\u{2}", random.u32(..20_000));
            rig.broker.log().now_ms += random.i64(..=1).rem_euclid(2);
            sent.entry((topic, queue)).or_default().push(rig.send_with(
                topic,
                queue,
                &properties,
                &vec![random.u8(..); bytes],
            ));
        }
        if span < 6 { rig.close_span() } else { rig.await_upload() }
    }
    assert!(rig.objects("keys").len() > rig.objects("summary").len(), "no span has several parts");
    for (&(topic, queue), records) in &sent {
        assert!(rig.try_replay(topic, queue, 0).unwrap() == *records, "{topic} {queue}");
        let id = QueueId { topic: topic.into(), queue };
        for offset in (0..40).map(|_| random.usize(..records.len())).chain([0, records.len() - 1]) {
            let record = parsed(&records[offset]);
            let batch = rig.read(|| rig.tier.read(id.clone(), offset as u64, 1, None)).unwrap().unwrap();
            assert_eq!(batch.entries[0].phy.0, record.phy_offset as u64);
            let at = |phy: i64| rig.read(|| rig.tier.record_at(phy as u64)).unwrap();
            assert_eq!((at(record.phy_offset).as_ref(), at(record.phy_offset + 4)), (Some(&records[offset]), None));
            for ms in [record.store_timestamp_ms, record.store_timestamp_ms + 1] {
                let first = records.iter().position(|bytes| parsed(bytes).store_timestamp_ms >= ms);
                assert_eq!(rig.read(|| rig.tier.offset_at(id.clone(), ms)).unwrap(), first.map(|first| first as u64));
            }
            let key = message::property(record.properties, "KEYS").unwrap();
            let of_topic = sent.iter().filter(|((name, _), _)| *name == topic).flat_map(|(_, records)| records);
            let mut wanted =
                Vec::from_iter(of_topic.filter(|bytes| parsed(bytes).properties == record.properties).cloned());
            let mut found = find(&rig, topic, key, 64);
            for records in [&mut wanted, &mut found] {
                records.sort();
            }
            assert!(found == wanted, "{topic} {key}: {} of {}", found.len(), wanted.len());
        }
    }
}

#[test]
fn topics_expire_by_their_own_retention_and_the_bucket_shrinks() {
    let rig = Rig::master().without_grace();
    rig.broker.log().retentions.extend([("Day".into(), Retention::Hours(24)), ("Year".into(), Retention::Hours(8760))]);
    let (old, year) = (rig.send("Day", 2000), rig.send("Year", 10));
    rig.close_span();
    rig.pass_hours(12);
    let new = rig.send("Day", 10);
    rig.close_span();
    let bytes = || rig.objects("pack").iter().map(|pack| pack.size).sum::<u64>();
    let before = bytes();
    rig.age(5);
    until("the old packs are deleted", || bytes() < before / 20);
    // A reader at the expired start continues at the first message that is left.
    assert_eq!((rig.replay("Day"), rig.replay("Year"), rig.tier.row("Day", 0).unwrap().min), (new, year, 2000));
    assert_eq!(rig.run(rig.tier.record_at(parsed(&old[0]).phy_offset as u64)).unwrap(), None);
    assert_eq!(rig.run(rig.tier.offset_at(QueueId { topic: "Day".into(), queue: 0 }, START_MS)).unwrap(), Some(2000));
}

#[test]
fn a_shared_pack_stays_for_its_last_topic_but_hides_the_others() {
    let rig = Rig::stopped(6 << 20);
    rig.broker.log().retentions.extend([("Short".into(), Retention::Hours(9)), ("Long".into(), Retention::Hours(16))]);
    let (short, long) = (rig.send_with("Short", 0, "KEYS\u{1}k\u{2}", b"s"), rig.send("Long", 1));
    rig.lead(0);
    rig.close_span();
    assert_eq!(find(&rig, "Short", "k", 1), [short]);
    rig.age(6);
    until("one topic has expired", || rig.tier.row("Short", 0).unwrap().is_empty());
    assert_eq!((rig.objects("pack").len(), rig.replay("Long"), find(&rig, "Short", "k", 1).len()), (1, long, 0));
    assert_eq!(rig.run(rig.tier.record_at(0)).unwrap(), None);
}

#[test]
fn uploads_continue_after_everything_has_expired() {
    let rig = Rig::master().without_grace();
    rig.send_with("T", 0, "KEYS\u{1}k\u{2}", b"first");
    rig.close_span();
    rig.age(72);
    until("the bucket is empty", || ["pack", "summary", "keys"].iter().all(|folder| rig.objects(folder).is_empty()));
    let later = rig.send("T", 3);
    rig.close_span();
    assert_eq!((rig.replay("T"), rig.tier.row("T", 0).map(|row| row.min..row.end)), (later, Some(1..4)));
}

/// No master runs while the time passes, so only the store times can expire a span.
#[test]
fn a_store_time_a_year_ahead_delays_no_expiry() {
    let mut rig = Rig::master().without_grace();
    rig.send("Earlier", 1);
    rig.close_span();
    rig.kill();
    rig.pass_hours(8760);
    rig.send("Ahead", 1);
    rig.pass_hours(-8760);
    rig.lead(1);
    rig.close_span();
    rig.send("Later", 1);
    rig.close_span();
    let rig = rig.replica();
    rig.pass_hours(240);
    let new = rig.send("Later", 1);
    rig.lead(2);
    rig.close_span();
    rig.age(0);
    until("the old messages expire", || rig.tier.row("Later", 0).unwrap().min == 1);
    assert_eq!([rig.replay("Earlier"), rig.replay("Ahead"), rig.replay("Later")], [vec![], vec![], new]);
}

#[test]
fn a_topic_that_the_broker_has_lost_keeps_its_retention() {
    let rig = Rig::master();
    rig.broker.log().retentions.insert("Year".into(), Retention::Hours(8760));
    let (year, _) = (rig.send("Year", 3), rig.send("Default", 3));
    rig.close_span();
    rig.broker.log().retentions.insert("Year".into(), Retention::Unknown);
    rig.age(100);
    until("the other topic has expired", || rig.tier.row("Default", 0).unwrap().is_empty());
    assert_eq!(rig.replay("Year"), year);
}

#[test]
fn a_deleted_topic_frees_its_packs_and_its_successor_starts_clean() {
    let rig = Rig::master().without_grace();
    rig.send("T", 5);
    rig.close_span();
    rig.send("T", 5);
    rig.await_upload();
    let delete = || {
        let mut log = rig.broker.log();
        log.deletions = vec![("T".into(), log.end)];
        log.next.clear();
    };
    delete();
    until("its packs are deleted", || rig.objects("pack").is_empty());
    assert_eq!(rig.tier.row("T", 0), None);
    // One round holds messages of both the deleted topic and the recreated one.
    rig.broker.log().is_paused = true;
    rig.send("T", 4);
    delete();
    let successor = rig.send("T", 2);
    rig.broker.log().is_paused = false;
    rig.await_upload();
    assert_eq!(rig.replay("T"), successor);
}

#[test]
fn an_unexpected_queue_offset_neither_stops_the_upload_nor_repeats_a_message() {
    let rig = Rig::stopped(6 << 20);
    let skip_to = |offset| rig.broker.log().next.insert(("T".into(), 0), offset);
    let mut wanted = rig.send("T", 3);
    skip_to(1);
    rig.send("T", 1);
    skip_to(10);
    wanted.extend(rig.send("T", 2));
    rig.lead(0);
    rig.await_upload();
    skip_to(11);
    wanted.push(rig.send("T", 2).remove(1));
    rig.await_upload();
    assert_eq!((rig.replay("T"), rig.status().skipped_records), (wanted, 1));
}

#[test]
fn a_damaged_record_is_repaired_or_left_out() {
    let rig = Rig::stopped(6 << 20);
    let mut records = rig.send("T", 7);
    let phy = |index: usize| parsed(&records[index]).phy_offset as u64;
    let (body, magic) = (90, 4);
    for (index, at) in [(1, body), (3, magic), (5, magic)] {
        rig.broker.write(phy(index) + at, b"????");
    }
    rig.broker.log().copies.insert(phy(5), records[5].clone());
    rig.lead(0);
    rig.await_upload();
    for index in [3, 1] {
        drop(records.remove(index));
    }
    assert_eq!((rig.replay("T"), rig.status().skipped_records), (records, 2));
}

#[test]
fn an_old_log_is_uploaded_from_its_first_byte_in_spans_of_its_own_time() {
    let rig = Rig::stopped(600 << 10);
    let mut records = Vec::new();
    for _ in 0..8 {
        records.extend((0..100).map(|_| rig.send_with("T", 0, "", &[1; 1000])));
        rig.broker.log().now_ms += 2 * HOUR_MS;
    }
    rig.lead(0);
    rig.await_upload();
    assert!(rig.replay("T") == records);
    assert!((2..=5).contains(&rig.objects("summary").len()), "{}", rig.objects("summary").len());
}
