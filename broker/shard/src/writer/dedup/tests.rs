use super::judge::{Suspect, suspects};
use super::stamp::{DedupStamp, Identity, Name, STAMP_BYTES};
use super::{Entry, List, RECALLS, Table};
use std::collections::{HashMap, HashSet};
use uringmq_broker_rules::metadata::snapshot::Topic;
use uringmq_broker_rules::testing;
use uringmq_proto::body::topic::{DEDUP_WINDOW, TopicConfig};
use uringmq_proto::record::{self, Checksums};
use uringmq_proto::types::TopicId;

const WINDOW_MS: i64 = 10_000;

fn encoded(properties: &str) -> String {
    properties.replace('=', "\u{1}").replace(',', "\u{2}")
}

fn stamp(properties: &str) -> DedupStamp {
    Identity::of(&encoded(properties)).stamp("T", [10, 0, 0, 1].into(), 0).unwrap()
}

fn topic(id: u32, window_ms: i64) -> Topic {
    let mut config = TopicConfig::new(format!("T{id}"), 1);
    config.attributes.insert(DEDUP_WINDOW.into(), (window_ms / 1000).to_string());
    Topic { id: TopicId(id), name: config.topic_name.as_str().into(), config }
}

/// A table with the topics 0 and 1.
fn table(capacity: usize) -> Table {
    let mut table = Table::new(capacity, 0);
    for id in 0..2 {
        table.configure(&topic(id, WINDOW_MS), 0);
    }
    table
}

/// An entry whose offset and time are both `at`.
fn entry(topic: u32, name: u64, at: u64) -> Entry {
    Entry { topic: TopicId(topic), name: Name(name), content: 7, phy: at, stored_ms: at as i64 }
}

fn latest(table: &Table, topic: u32, name: u64, now_ms: i64) -> Option<u64> {
    table.latest(TopicId(topic), Name(name), || now_ms).map(|entry| entry.phy)
}

#[test]
fn a_stamp_is_read_back_and_no_other_text_is_taken_for_one() {
    let mut text = String::new();
    stamp("UNIQ_KEY=A").push(&mut text);
    assert_eq!(text.len(), STAMP_BYTES);
    assert_eq!(DedupStamp::find(&text), Some(stamp("UNIQ_KEY=A")));
    assert_eq!(DedupStamp::at_end(format!("A\u{1}b\u{2}{text}").as_bytes()), Some(stamp("UNIQ_KEY=A")));
    for properties in [format!("\u{2}MY_{text}"), format!("\u{2}A\u{1}{text}"), format!("\u{2}{text}A\u{1}b\u{2}")] {
        assert_eq!(DedupStamp::at_end(properties.as_bytes()), None, "{properties:?}");
    }
    for other in ["copy".to_owned(), "a".repeat(31) + "q", "é".repeat(16), "a".repeat(33)] {
        assert_eq!(DedupStamp::parse(&other), None, "{other}");
    }
}

#[test]
fn a_stamped_message_is_a_copy_unless_its_key_is_new() {
    let stamped = |properties: &str, has_key_hash: bool| {
        let mut text = String::new();
        if has_key_hash {
            Identity::of(&encoded(properties)).push_key_hash(&mut text);
        }
        stamp(properties).push(&mut text);
        text
    };
    for (received, key, is_copy) in [
        (stamped("DEDUP_KEY=k", true), "k", true),
        (stamped("DEDUP_KEY=k", true), "", true),
        (stamped("DEDUP_KEY=k", true), "own", false),
        (stamped("DEDUP_KEY=k", false), "own", true),
        (stamped("UNIQ_KEY=A", false), "", true),
        (stamped("UNIQ_KEY=A", false), "own", false),
        (encoded("DEDUP_STAMP=broker,"), "own", false),
        (encoded("DEDUP_STAMP=copy,"), "own", true),
        (String::new(), "own", false),
    ] {
        let sent = received + &encoded(&format!("DEDUP_KEY={key}"));
        assert_eq!(Identity::of(&sent).is_copy(), is_copy, "{sent:?}");
    }
}

#[test]
fn a_sender_is_the_same_with_any_port_and_in_any_notation() {
    for host in ["10.0.0.1", "10.0.0.1:7", "[::ffff:10.0.0.1]:8"] {
        assert_eq!(stamp(&format!("UNIQ_KEY=A,__BORNHOST={host}")), stamp("UNIQ_KEY=A"));
    }
}

#[test]
fn other_light_queues_make_another_message() {
    let to_both = |name| ["a", "b"].map(|queue| stamp(&format!("{name}=k,INNER_MULTI_DISPATCH={queue}")));
    let [one, other] = to_both("DEDUP_KEY");
    assert_ne!(one.name, other.name);
    let [one, other] = to_both("UNIQ_KEY");
    assert_eq!(one.name, other.name);
    assert_ne!(one.details, other.details);
}

#[test]
fn similar_properties_have_different_hashes() {
    let details = |n: u32| stamp(&format!("UNIQ_KEY=A,a={},b={}", n / 200, n % 200)).details;
    assert_eq!((0..40_000).map(details).collect::<HashSet<_>>().len(), 40_000);
}

#[test]
fn an_item_is_compared_with_the_latest_of_its_name_even_within_its_batch() {
    let mut properties = encoded("DEDUP_KEY=k");
    stamp("DEDUP_KEY=k").push(&mut properties);
    let records = ["on", "on", "off", "on", "on"].map(|body| {
        let mut bytes = Vec::new();
        let new = testing::new_record("T0", &properties, body.as_bytes());
        record::encode_with(&mut bytes, &new, Checksums::Seal, usize::MAX).unwrap();
        bytes
    });
    let mut table = table(8);
    table.insert(entry(0, 1, 5));
    let parsed = || records.iter().map(|bytes| record::parse_encoded(bytes)).collect();
    let found = suspects(&table, &[Some(entry(0, 1, 0)); 5], parsed, || 6);
    assert_eq!(found, [(0, Suspect::Record(entry(0, 1, 5))), (1, Suspect::Item(0)), (4, Suspect::Item(3))]);
}

#[test]
fn the_largest_topic_loses_its_oldest_entries_in_service_and_at_a_start() {
    let all = Vec::from_iter((0..1000).map(|at| entry((at > 0).into(), at, at)));
    let mut serving = table(100);
    for entry in &all {
        serving.insert(*entry);
    }
    let mut loaded = table(100);
    all.iter().rev().for_each(|entry| loaded.restore(*entry, 1000));
    for table in [serving, loaded] {
        assert_eq!(latest(&table, 0, 0, 1000), Some(0));
        assert_eq!(table.covered_ms(&table.windows[&TopicId(0)], 1000), WINDOW_MS);
        let covered_ms = table.covered_ms(&table.windows[&TopicId(1)], 1000) as u64;
        assert!((49..=100).contains(&covered_ms), "{covered_ms}");
        assert!((1..1000).all(|at| latest(&table, 1, at, 1000).is_some() == (1000 - at < covered_ms)));
        assert_eq!(table.covered_ms(&table.windows[&TopicId(1)], 1000 + WINDOW_MS), WINDOW_MS);
    }
}

#[test]
fn entries_end_with_their_window_and_when_it_is_turned_off() {
    let mut table = table(8);
    table.insert(entry(0, 1, 0));
    assert_eq!([WINDOW_MS - 1, WINDOW_MS].map(|now_ms| latest(&table, 0, 1, now_ms)), [Some(0), None]);
    table.follow(TopicId(0), Some(&topic(0, 0)), 50);
    table.follow(TopicId(0), Some(&topic(0, WINDOW_MS)), 60);
    assert_eq!(latest(&table, 0, 1, 70), None);
    table.follow(TopicId(0), None, 80);
    assert!(!table.expire(1, 90, 0));
    assert_eq!(Vec::from_iter(table.windows.keys()), [&RECALLS, &TopicId(1)]);
}

#[test]
fn a_lookup_finds_the_latest_record_or_a_reported_loss_through_evictions_and_failed_writes() {
    let mut random = fastrand::Rng::with_seed(1);
    let mut table = table(64);
    let mut written = HashMap::new();
    let mut end = 0;
    for round in 0..3000 {
        let now_ms = round * 200;
        let placed = end..end + random.u64(1..5);
        let new = |phy| Entry { stored_ms: now_ms, ..entry((random.u8(..8) == 0).into(), random.u64(..30), phy) };
        let placed = Vec::from_iter(placed.map(new));
        for entry in &placed {
            table.insert(*entry);
        }
        if random.u8(..4) == 0 {
            table.roll_back(end);
        } else {
            end += placed.len() as u64;
            written.extend(placed.iter().map(|entry| ((entry.topic, entry.name), *entry)));
        }
        table.expire(random.usize(1..3), now_ms, 0);
        for (&(topic, name), entry) in &written {
            match table.latest(topic, name, || now_ms) {
                Some(found) => assert_eq!(found, *entry),
                None => {
                    assert!(now_ms - entry.stored_ms >= table.covered_ms(&table.windows[&topic], now_ms), "{entry:?}")
                }
            }
        }
    }
}

#[test]
fn retention_shortens_the_covered_window() {
    let mut table = table(8);
    table.insert(entry(0, 1, 100));
    table.insert(entry(0, 2, 200));
    table.expire(1, 1000, 200);
    assert_eq!(table.covered_ms(&table.windows[&TopicId(0)], 1000), 900);
}

#[test]
fn lists_cover_the_written_log_without_gaps() {
    let mut table = table(100);
    (0..10).for_each(|name| table.insert(entry(0, name, 10 * name)));
    let bodies = [(); 2].map(|()| table.take_list(65, 100).encode());
    let lists = bodies.each_ref().map(|body| List::decode(body).unwrap());
    assert_eq!(lists.each_ref().map(|list| list.range.clone()), [0..40, 40..65]);
    let listed = lists.iter().flat_map(|list| &list.sections).flat_map(|section| section.entries.clone());
    assert!(listed.eq((0..7).map(|name| entry(0, name, 10 * name))));
    assert!((17..bodies[0].len()).all(|length| List::decode(&bodies[0][..length]).is_none()));
}
