//! Deferred deletion, and the manifest's clock.
use super::rig::{HOUR_MS, Rig, until};
use crate::host::Retention;
use crate::manifest::change::Change;
use crate::manifest::{commits, history};

/// Lets time pass, and waits until deletion has passed the commit `number`.
fn pass_beyond(rig: &Rig, hours: i64, number: u64) {
    rig.pass_hours(hours);
    until("the commit has left the grace period", || {
        rig.send("Filler", 1);
        rig.await_upload();
        rig.tier.replica.state().timeline.deleted_to >= number
    });
}

#[test]
fn an_object_that_a_rewind_brought_back_gets_a_full_period_when_it_is_dropped_again() {
    let mut rig = Rig::master();
    until("the first snapshot", || rig.status().snapshot_ms.is_some());
    let earlier = rig.tier.replica.state();
    let name = earlier.snapshot.as_ref().unwrap().object.id.name();
    let exists = |rig: &Rig| rig.run(rig.tier.replica.bucket().get(&name)).is_ok();
    let await_drop = |rig: &Rig| {
        until("the snapshot is replaced", || rig.tier.replica.state().snapshot != earlier.snapshot);
        rig.tier.replica.state().number
    };
    rig.pass_hours(1);
    rig.send("T", 1);
    let first_drop = await_drop(&rig);
    rig.pass_hours(20);
    until("the time is committed", || rig.tier.replica.state().timeline.elapsed_ms == 21 * HOUR_MS);
    rig.kill();
    let bucket = rig.tier.replica.bucket();
    let found = rig.run(history::state_at(bucket, &rig.tier.replica.state(), earlier.timeline.wall_ms)).unwrap();
    assert_eq!(found.snapshot, earlier.snapshot);
    until("the rewind", || {
        rig.tier.read_manifest().unwrap();
        let changes = vec![Change::Rewound(Box::new(found.clone()))];
        rig.run(commits::append(bucket, rig.tier.replica.state(), 0, changes)).is_ok()
    });
    rig.tier.read_manifest().unwrap();
    rig.lead(2);
    let second_drop = await_drop(&rig);
    pass_beyond(&rig, 23, first_drop);
    assert!(exists(&rig));
    pass_beyond(&rig, 2, second_drop);
    assert!(!exists(&rig));
    assert!(rig.run(history::state_at(bucket, &rig.tier.replica.state(), earlier.timeline.wall_ms)).is_err());
}

#[test]
fn only_the_time_for_which_masters_run_counts_however_short_their_runs_are() {
    let mut rig = Rig::stopped(6 << 20);
    for minutes in 1..=3 {
        rig.lead(1);
        until("the claim", || rig.status().is_writer);
        rig.broker.log().now_ms += 60_000;
        until("the time is committed", || rig.tier.replica.state().timeline.elapsed_ms == minutes * 60_000);
        rig = rig.replica();
        rig.pass_hours(8760);
    }
}

/// Sends a timer message, which goes into a restore pack and gives its topic no row.
fn send_timer(rig: &Rig, topic: &str) {
    rig.broker.log().retentions.insert("rmq_sys_wheel_timer".to_owned(), Retention::ForRestore);
    rig.send_with("rmq_sys_wheel_timer", 0, &format!("REAL_TOPIC\u{1}{topic}\u{2}"), b"waits");
    rig.await_upload();
}

#[test]
fn a_topic_without_a_row_leaves_the_manifest_with_its_configuration() {
    let rig = Rig::master();
    let has = |topic: &str| rig.tier.replica.state().topics.contains_key(topic);
    rig.send("Stored", 1);
    send_timer(&rig, "Waiting");
    assert!(has("Waiting"));
    rig.broker.log().retentions.extend(["Stored", "Waiting"].map(|topic| (topic.to_owned(), Retention::Unknown)));
    until("the topic is forgotten", || !has("Waiting"));
    assert!(has("Stored"));
}

#[test]
fn many_deletions_cause_a_search_before_its_hour() {
    let rig = Rig::master().without_grace();
    send_timer(&rig, "Waiting");
    for round in 1..=2 {
        rig.send("Filler", 1);
        let end = rig.broker.log().end;
        rig.broker.log().deletions.extend((0..600).map(|n| (format!("T{round}-{n}").into(), end)));
        rig.await_snapshot();
        until("the search", || {
            let rewrites = rig.tier.replica.state().rewrites.clone();
            rewrites.final_deletions.len() == 600 * round && rewrites.unchecked.is_empty()
        });
    }
}
