//! Erasure, repair and late uploads.
use super::history::find;
use super::rig::{Rig, parsed, until};
use super::unreliable::Fault;
use crate::format::block::Block;
use crate::format::section::Decode;
use crate::{QueueId, Retention, fuzzing};
use object_store::ObjectStoreExt;
use std::collections::{BTreeMap, BTreeSet};
use uringmq_proto::message;

pub(crate) fn keep(rig: &Rig, topic: &str, hours: u32) {
    rig.broker.log().retentions.insert(topic.into(), Retention::Hours(hours));
}

pub(crate) fn send(rig: &Rig, topic: &str, queue: u32, bytes: usize) -> Vec<u8> {
    rig.broker.log().now_ms += 1;
    let key = format!("KEYS\u{1}k{}\u{2}", rig.broker.log().end);
    rig.send_with(topic, queue, &key, &vec![7; bytes])
}

pub(crate) fn settle(rig: &Rig) {
    rig.await_upload();
    until("nothing is left to rewrite", || {
        let state = rig.tier.replica.state();
        state.rewrites.omitted.keys().all(|topic| rig.broker.log().retentions[&**topic] == Retention::Hours(0))
            && state.rewrites.late.is_empty()
            && state.rewrites.unchecked.is_empty()
            && state.spans.iter().all(|span| !span.needs_sweep)
            && rig.tier.replica.lost.objects().is_empty()
    });
}

/// All records in the bucket, as topic, queue id and offset. `None` if a pack was deleted during the search.
pub(crate) fn stored_records(rig: &Rig) -> Option<BTreeSet<(String, u32, u64)>> {
    let mut records = BTreeSet::new();
    for pack in rig.objects("pack") {
        let bytes = rig.run(async { rig.store.objects.get(&pack.location).await?.bytes().await }).ok()?;
        for block in fuzzing::payloads(&bytes).into_iter().flat_map(Block::decode) {
            records.extend(block.all().map(|(id, slot)| (id.topic.to_string(), id.queue, slot.offset)));
        }
    }
    Some(records)
}

fn stored_topics(rig: &Rig) -> Option<BTreeSet<String>> {
    Some(stored_records(rig)?.into_iter().map(|(topic, ..)| topic).collect())
}

fn await_erasure(rig: &Rig, topic: &str) {
    until("the topic is erased", || stored_topics(rig).is_some_and(|topics| !topics.contains(topic)));
}

/// Checks a queue through a reader with an empty cache: in order, and by log offset, time and key.
pub(crate) fn assert_has(rig: &Rig, topic: &'static str, queue: u32, records: &[Vec<u8>]) {
    let reader = rig.replica();
    reader.tier.read_manifest().unwrap();
    let offsets = |all: &[Vec<u8>]| Vec::from_iter(all.iter().map(|bytes| parsed(bytes).queue_offset));
    let replayed = reader.try_replay(topic, queue, 0).unwrap();
    assert_eq!(offsets(&replayed), offsets(records), "{topic} {queue}");
    assert!(replayed == records);
    for bytes in records {
        let record = parsed(bytes);
        assert!(reader.read(|| reader.tier.record_at(record.phy_offset as u64)).unwrap().as_ref() == Some(bytes));
        let by_time = || reader.tier.offset_at(QueueId { topic: topic.into(), queue }, record.store_timestamp_ms);
        assert_eq!(reader.read(by_time).unwrap(), Some(record.queue_offset as u64));
        assert!(find(&reader, topic, message::property(record.properties, "KEYS").unwrap(), 2) == [bytes.clone()]);
    }
}

fn verify(rig: &Rig) {
    rig.tier.verify();
    until("the verification ends", || rig.status().verification.is_some_and(|report| !report.is_running));
}

fn lose(rig: &Rig, folder: &str, index: usize) {
    let objects = rig.objects(folder);
    if let Some(index) = index.checked_rem(objects.len()) {
        rig.run(rig.store.objects.delete(&objects[index].location)).unwrap();
    }
}

#[test]
fn the_tier_ends_up_with_what_the_disk_has_after_any_opt_outs_deletions_losses_and_kills() {
    const TOPICS: [&str; 3] = ["A", "B", "C"];
    let run = |seed: u64| {
        let mut random = fastrand::Rng::with_seed(seed);
        let mut rig = Rig::stopped(600 << 10);
        rig.broker.log().grace_hours = [0, 6][seed as usize % 2];
        rig.lead(1);
        let mut sent = BTreeMap::<_, Vec<_>>::new();
        for _ in 0..30 {
            for _ in 0..random.usize(1..6) {
                let id = (TOPICS[random.usize(..3)], random.u32(..3));
                sent.entry(id).or_default().push(send(&rig, id.0, id.1, random.usize(1..30_000)));
            }
            rig.await_upload();
            let topic = TOPICS[random.usize(..3)];
            match random.u32(..11) {
                0..3 => keep(&rig, topic, 0),
                3..5 => keep(&rig, topic, [72, 8760][random.usize(..2)]),
                5..7 => rig.close_span(),
                7..9 => lose(&rig, ["pack", "summary", "keys"][random.usize(..3)], random.usize(..)),
                9 => {
                    rig.kill();
                    rig.lead(1);
                }
                _ => {
                    let at = rig.broker.log().end;
                    rig.broker.log().deletions.push((topic.into(), at));
                    rig.broker.log().next.retain(|(name, _), _| name != topic);
                    sent.retain(|(name, _), _| *name != topic);
                    until("the deletion is committed", || rig.tier.replica.state().undo.last_deletion == at);
                }
            }
        }
        for topic in &TOPICS {
            keep(&rig, topic, 8760);
        }
        // An expiry that began before this round may still have had the former retentions.
        send(&rig, "Last", 0, 1);
        settle(&rig);
        verify(&rig);
        settle(&rig);
        for ((topic, queue), records) in &sent {
            assert_has(&rig, topic, *queue, records);
        }
    };
    std::thread::scope(|scope| {
        for seed in 0..4 {
            std::thread::Builder::new().name(format!("seed {seed}")).spawn_scoped(scope, move || run(seed)).unwrap();
        }
    });
}

#[test]
fn a_late_upload_holds_the_log_survives_a_failover_and_splits_a_full_span() {
    let old = Rig::stopped(600 << 10);
    keep(&old, "Late", 0);
    let mut late = Vec::new();
    let mut others = Vec::new();
    for _ in 0..150 {
        late.push(send(&old, "Late", 0, 10));
        others.push(send(&old, "Other", 0, 60_000));
    }
    old.lead(1);
    old.close_span();
    let slave = old.replica();
    slave.tier.read_manifest().unwrap();
    old.store.set(Fault::RefusesPacks);
    keep(&old, "Late", 72);
    until("the log is held", || !old.tier.releases(4 << 20));
    old.broker.log().is_paused = true;
    let new = old.replica().without_grace();
    late.push(send(&new, "Late", 0, 10));
    new.lead(2);
    settle(&new);
    assert!(new.tier.releases(4 << 20) && new.tier.replica.state().spans.len() > 1);
    assert_has(&new, "Late", 0, &late);
    assert_has(&new, "Other", 0, &others);
    assert!(slave.replay("Other") == others);
}

#[test]
fn a_late_upload_begins_within_a_round() {
    let rig = Rig::stopped(6 << 20);
    keep(&rig, "Late", 0);
    let other = send(&rig, "Other", 0, 1);
    let late = Vec::from_iter((0..4).map(|_| send(&rig, "Late", 0, 1)));
    rig.lead(1);
    rig.await_upload();
    rig.broker.log().min = parsed(&late[2]).phy_offset as u64;
    keep(&rig, "Late", 72);
    settle(&rig);
    assert_has(&rig, "Late", 0, &late[2..]);
    assert_has(&rig, "Other", 0, &[other]);
}

#[test]
fn expired_records_are_rewritten_only_once_a_neighbour_leaves_their_class() {
    let rig = Rig::stopped(6 << 20).without_grace();
    keep(&rig, "Short", 9);
    keep(&rig, "Long", 16);
    send(&rig, "Short", 0, 1);
    let long = send(&rig, "Long", 0, 1);
    rig.lead(1);
    rig.close_span();
    let packs = rig.objects("pack");
    rig.age(10);
    until("one topic has expired", || rig.tier.row("Short", 0).unwrap().is_empty());
    settle(&rig);
    assert_eq!(rig.objects("pack"), packs);
    keep(&rig, "Long", 8760);
    await_erasure(&rig, "Short");
    assert_has(&rig, "Long", 0, &[long]);
}

#[test]
fn a_summary_is_rebuilt_from_packs_among_replaced_ones() {
    let rig = Rig::stopped(600 << 10).without_grace();
    let mut records = Vec::new();
    for _ in 0..8 {
        send(&rig, "Gone", 0, 1);
        records.push(send(&rig, "T", 0, 1));
        send(&rig, "Large", 0, 40_000);
    }
    rig.store.set(Fault::RefusesDeletes);
    rig.lead(1);
    rig.close_span();
    let at = rig.broker.log().end;
    rig.broker.log().deletions.push(("Gone".into(), at));
    until("the deletion is final", || rig.tier.replica.state().rewrites.final_deletions.contains_key("Gone"));
    settle(&rig);
    rig.age(0);
    (0..rig.objects("summary").len()).for_each(|_| lose(&rig, "summary", 0));
    verify(&rig);
    settle(&rig);
    assert_has(&rig, "T", 0, &records);
    rig.store.set(Fault::None);
    await_erasure(&rig, "Gone");
    assert_has(&rig, "T", 0, &records);
}

#[test]
fn a_queue_stays_readable_when_its_last_copies_in_a_span_are_erased() {
    let rig = Rig::stopped(6 << 20).without_grace();
    rig.lead(1);
    let mut kept = [Vec::new(), Vec::new()];
    for span in [&[(0, "T"), (1, "T"), (0, "Out")][..], &[(1, "Out")], &[(2, "T")], &[(0, "T")]] {
        for (queue, origin) in span {
            let record = rig.send_with("%DLQ%g", *queue, &format!("RETRY_TOPIC\u{1}{origin}\u{2}"), b"x");
            if *origin == "T"
                && let Some(kept) = kept.get_mut(*queue as usize)
            {
                kept.push(record);
            }
            rig.await_upload();
        }
        rig.close_span();
    }
    keep(&rig, "Out", 0);
    until("the opt-out is final", || rig.tier.replica.state().rewrites.opted_out.contains("Out"));
    settle(&rig);
    assert_eq!([0, 1].map(|queue| rig.try_replay("%DLQ%g", queue, 0).unwrap()), kept);
}
