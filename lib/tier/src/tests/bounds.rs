//! Expiry stops at what is owed, and dropped messages leave whatever their age.
use super::packs::{assert_has, keep, send, settle, stored_records};
use super::rig::{Rig, until};
use std::collections::BTreeSet;
use std::ops::Range;

fn owe(rig: &Rig, topic: &str, queue: u32, offset: u64) {
    rig.broker.log().first_owed.insert((topic.into(), queue), offset);
}

fn drop_below(rig: &Rig, topic: &str, queue: u32, offset: u64) {
    rig.broker.log().floors.insert((topic.into(), queue), offset);
}

fn await_min(rig: &Rig, topic: &str, queue: u32, min: u64) {
    until("the minimum", || rig.tier.row(topic, queue).unwrap().min == min);
}

/// Waits until the packs in the bucket have exactly these offsets.
fn await_stored(rig: &Rig, queues: &[(&str, u32, Range<u64>)]) {
    let records = |(topic, queue, offsets): &(&str, u32, Range<u64>)| {
        Vec::from_iter(offsets.clone().map(|offset| (topic.to_string(), *queue, offset)))
    };
    let wanted = BTreeSet::from_iter(queues.iter().flat_map(records));
    until("the bucket has just these records", || stored_records(rig).is_some_and(|stored| stored == wanted));
}

/// Uploads three spans of two rounds. In each round, the queues `T/0`, `T/1` and `Other/0` share a pack, and get two
/// messages. Returns those of `T/0`.
fn upload_shared_packs(rig: &Rig) -> Vec<Vec<u8>> {
    let mut records = Vec::new();
    for _ in 0..3 {
        for _ in 0..2 {
            rig.broker.log().safe_end = Some(rig.tier.committed_end());
            for _ in 0..2 {
                records.push(send(rig, "T", 0, 100));
                send(rig, "T", 1, 100);
                send(rig, "Other", 0, 100);
            }
            rig.broker.log().safe_end = None;
            rig.await_upload();
        }
        rig.close_span();
    }
    records
}

#[test]
fn an_owed_message_holds_only_its_own_queue_until_it_is_consumed() {
    let rig = Rig::master().without_grace();
    let records = upload_shared_packs(&rig);
    owe(&rig, "T", 0, 5);
    rig.age(100);
    await_min(&rig, "T", 0, 5);
    await_stored(&rig, &[("T", 0, 5..12)]);
    assert_has(&rig, "T", 0, &records[5..]);
    owe(&rig, "T", 0, 8);
    await_stored(&rig, &[("T", 0, 8..12)]);
    assert_has(&rig, "T", 0, &records[8..]);
    rig.broker.log().first_owed.clear();
    until("the bucket is empty", || ["pack", "summary", "keys"].iter().all(|folder| rig.objects(folder).is_empty()));
}

#[test]
fn nothing_expires_while_the_survey_fails() {
    let rig = Rig::master().without_grace();
    let records = rig.send("T", 3);
    rig.close_span();
    rig.broker.log().fails_survey = true;
    rig.age(100);
    until("three surveys", || rig.broker.log().surveys >= 3);
    assert_eq!(rig.replay("T"), records);
    rig.broker.log().fails_survey = false;
    await_min(&rig, "T", 0, 3);
}

#[test]
fn an_opt_out_leaves_the_owed_messages_and_dead_letters() {
    let rig = Rig::master().without_grace();
    let records = rig.send("T", 4);
    for _ in 0..3 {
        rig.send_with("%DLQ%g", 0, "RETRY_TOPIC\u{1}T\u{2}", b"dead");
    }
    rig.close_span();
    owe(&rig, "T", 0, 3);
    owe(&rig, "%DLQ%g", 0, 1);
    keep(&rig, "T", 0);
    await_stored(&rig, &[("T", 0, 3..4), ("%DLQ%g", 0, 1..3)]);
    assert_eq!(rig.replay("T"), records[3..]);
    owe(&rig, "T", 0, 4);
    await_stored(&rig, &[("%DLQ%g", 0, 1..3)]);
}

#[test]
fn dropped_messages_are_erased_from_shared_packs_once_an_hour() {
    let rig = Rig::master().without_grace();
    let records = upload_shared_packs(&rig);
    drop_below(&rig, "T", 0, 7);
    await_stored(&rig, &[("T", 0, 7..12), ("T", 1, 0..12), ("Other", 0, 0..12)]);
    settle(&rig);
    assert_has(&rig, "T", 0, &records[7..]);
    drop_below(&rig, "T", 0, 12);
    for _ in 0..3 {
        rig.send("Other", 1);
        rig.await_upload();
    }
    assert_eq!(rig.tier.row("T", 0).unwrap().min, 7);
    rig.pass_hours(1);
    await_stored(&rig, &[("T", 1, 0..12), ("Other", 0, 0..15)]);
}

#[test]
fn dropped_messages_of_the_open_span_are_erased_once_it_is_closed() {
    let rig = Rig::stopped(6 << 20).without_grace();
    rig.send("T", 3);
    rig.send("Other", 1);
    drop_below(&rig, "T", 0, 3);
    rig.lead(1);
    rig.close_span();
    await_stored(&rig, &[("Other", 0, 0..1)]);
    let later = rig.send("T", 1);
    rig.await_upload();
    assert_eq!(rig.replay("T"), later);
}

#[test]
fn a_purge_erases_dropped_messages_without_the_grace_period() {
    let rig = Rig::master();
    rig.send("T", 3);
    rig.send("Other", 1);
    rig.await_snapshot();
    drop_below(&rig, "T", 0, 2);
    let causes = |topic: &str, is_confirmed| {
        let removals = rig.run(rig.tier.purge(Some(topic.into()), is_confirmed)).unwrap();
        Vec::from_iter(removals.into_iter().map(|removal| removal.cause))
    };
    assert!(causes("Other", false).is_empty());
    assert_eq!(causes("T", true), ["dropped"]);
    await_stored(&rig, &[("T", 0, 2..3), ("Other", 0, 0..1)]);
}

#[test]
fn a_late_upload_leaves_out_dropped_messages() {
    let rig = Rig::stopped(6 << 20);
    keep(&rig, "T", 0);
    let records = rig.send("T", 4);
    rig.lead(1);
    rig.await_upload();
    drop_below(&rig, "T", 0, 3);
    keep(&rig, "T", 72);
    settle(&rig);
    await_stored(&rig, &[("T", 0, 3..4)]);
    assert_eq!(rig.replay("T"), records[3..]);
}
