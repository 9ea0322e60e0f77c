//! Failures of the bucket, of masters and of objects.
use super::rig::{Rig, until};
use super::unreliable::Fault;
use crate::manifest::{commits, history};
use crate::{Retention, Role, TierError};
use object_store::ObjectStoreExt;

fn delete_all(rig: &Rig, folder: &str) {
    rig.objects(folder).iter().for_each(|object| rig.run(rig.store.objects.delete(&object.location)).unwrap());
}

#[test]
fn a_bucket_outage_fails_reads_and_blocks_retention_until_it_ends() {
    for fault in [Fault::Down, Fault::Hangs, Fault::PutsHang] {
        let rig = Rig::master();
        let mut records = rig.send("T", 10);
        rig.await_upload();
        let uploaded = rig.tier.committed_end();
        rig.store.set(fault);
        records.extend(rig.send("T", 10));
        rig.pass_hours(1);
        rig.await_problem("unavailable");
        until("the lag is shown", || rig.status().lag_ms == 3_600_000);
        let status = rig.status();
        assert!(!status.needs_operator && status.lag_bytes == uploaded, "{status:?}");
        assert!(rig.tier.releases(uploaded) && !rig.tier.releases(uploaded + 1));
        if fault != Fault::PutsHang {
            assert!(rig.try_replay("T", 0, 0).is_err_and(|error| error.is_transient()), "{fault:?}");
            assert!(rig.run(rig.tier.record_at(0)).is_err_and(|error| error.is_transient()));
        }
        rig.store.set(Fault::None);
        rig.await_upload();
        until("reads work again", || rig.try_replay("T", 0, 0).is_ok_and(|read| read == records));
    }
}

#[test]
fn a_bucket_that_has_lost_its_commits_gets_no_more() {
    let rig = Rig::master();
    rig.send("T", 1);
    rig.await_snapshot();
    let uploaded = rig.tier.committed_end();
    delete_all(&rig, "snapshot");
    delete_all(&rig, "commit");
    rig.send("T", 1);
    rig.await_problem("has lost commit");
    assert!(rig.status().needs_operator && !rig.tier.releases(uploaded + 1));
    assert_eq!((rig.objects("commit").len(), rig.tier.row("T", 0).unwrap().end), (0, 1));
}

#[test]
fn a_round_without_its_commit_is_repeated_and_its_pack_deleted() {
    let mut rig = Rig::master().without_grace();
    until("the tier is claimed", || rig.status().snapshot_ms.is_some());
    rig.store.set(Fault::RefusesCommits);
    let records = rig.send("T", 10);
    until("a pack is uploaded", || !rig.objects("pack").is_empty());
    rig.kill();
    rig.store.set(Fault::None);
    rig.lead(1);
    rig.await_upload();
    until("only the committed objects are left", || {
        rig.objects("pack").len() == 1 && rig.objects("snapshot").len() == 1
    });
    assert_eq!(rig.replay("T"), records);
}

#[test]
fn failed_deletions_do_not_stop_uploads_and_are_retried_by_the_cleanup() {
    let mut rig = Rig::master().without_grace();
    rig.store.set(Fault::RefusesDeletes);
    rig.send("T", 10);
    rig.close_span();
    rig.age(72);
    until("the manifest has dropped the span", || rig.tier.replica.state().spans.is_empty());
    let later = rig.send("T", 1);
    rig.await_upload();
    let packs = rig.objects("pack").len();
    rig.kill();
    rig.store.set(Fault::None);
    rig.lead(1);
    until("the expired objects are deleted", || rig.objects("pack").len() == 1 && rig.objects("summary").is_empty());
    assert_eq!((packs > 1, rig.replay("T")), (true, later));
}

#[test]
fn a_commit_whose_response_is_lost_counts_once() {
    for fault in [Fault::RepeatsCommits, Fault::LosesCommitResponses] {
        let rig = Rig::stopped(6 << 20);
        let records = rig.send("T", 10);
        rig.store.set(fault);
        rig.lead(1);
        until("the round is known", || rig.tier.committed_end() > 0);
        rig.store.set(Fault::None);
        rig.await_upload();
        assert_eq!(
            (rig.replay("T"), rig.objects("pack").len(), rig.status().is_writer),
            (records, 1, true),
            "{fault:?}"
        );
    }
}

#[test]
fn a_new_master_continues_at_the_committed_end_and_fences_the_old_one() {
    let old = Rig::master();
    let mut records = old.send("T", 10);
    old.await_upload();
    old.broker.log().is_paused = true;
    let new = old.replica();
    new.lead(2);
    records.extend(new.send("T", 5));
    new.await_upload();
    old.send("T", 9);
    old.broker.log().is_paused = false;
    old.await_problem("master-2 has claimed");
    assert!(!old.status().is_writer && !old.tier.releases(1));
    records.extend(new.send("T", 1));
    new.await_upload();
    assert_eq!(new.replay("T"), records);
    let stale = new.replica();
    stale.lead(1);
    stale.await_problem("master-2 has claimed");
}

#[test]
fn a_writer_that_slept_through_many_commits_cannot_create_an_old_number_again() {
    let rig = Rig::master();
    until("the tier is claimed", || rig.status().snapshot_ms.is_some());
    rig.broker.log().is_paused = true;
    let (old, bucket) = (rig.tier.replica.state(), rig.tier.replica.bucket());
    let (mut state, mut base) = (old.clone(), 0);
    for round in 1..=31 {
        state = rig.run(commits::append(bucket, state, base, Vec::new())).unwrap().into();
        if round % 10 == 0 {
            rig.run(commits::store_state(bucket, state.clone())).unwrap();
            base = state.number;
        }
    }
    rig.run(history::delete_before(bucket, state.older_base)).unwrap();
    assert_eq!((rig.objects("commit").len(), rig.objects("state").len()), (12, 2));
    assert!(matches!(rig.run(commits::append(bucket, old.clone(), 0, Vec::new())), Err(TierError::Conflict)));
    assert_eq!(rig.run(commits::newer_state(bucket, &old)).unwrap().as_ref(), Some(&*state));
}

#[test]
fn a_slave_writes_nothing_and_deletes_only_what_the_master_has_committed() {
    let master = Rig::stopped(6 << 20);
    let records = master.send("T", 10);
    let slave = master.replica();
    slave.tier.start(Role::Slave, slave.broker.clone());
    until("the slave has read the empty manifest", || slave.tier.has_manifest());
    assert!(!slave.tier.releases(1));
    master.lead(1);
    until("the slave follows", || slave.tier.releases(master.broker.log().end));
    assert_eq!((slave.replay("T"), slave.status().traffic.puts), (records, 0));
}

#[test]
fn only_replicated_records_are_uploaded_and_a_snapshot_waits_for_them() {
    let rig = Rig::stopped(6 << 20);
    let replicated = rig.send("T", 3);
    let safe_end = rig.broker.log().end;
    rig.broker.log().safe_end = Some(safe_end);
    rig.send("T", 3);
    rig.lead(1);
    until("a round is committed", || rig.tier.committed_end() == safe_end && !rig.objects("snapshot").is_empty());
    assert_eq!((rig.replay("T"), rig.status().snapshot_ms), (replicated, None));
    rig.broker.log().safe_end = None;
    until("the snapshot is committed", || rig.status().snapshot_ms.is_some());
}

#[test]
fn a_log_that_differs_stops_the_uploads_until_a_rewind() {
    for extra in [1, 30] {
        let old = Rig::master();
        let mut records = old.send("T", 10);
        old.await_upload();
        let new = old.replica();
        old.send("T", 10);
        old.close_span();
        old.broker.log().is_paused = true;
        records.extend(new.send("T", extra));
        new.lead(2);
        new.await_problem("tier rewind");
        assert!(new.status().needs_operator && !new.tier.releases(1));
        assert!(new.run(new.tier.rewind()).unwrap() > 0);
        new.await_upload();
        assert_eq!((new.replay("T"), new.run(new.tier.rewind()).unwrap()), (records, 0));
        until("a snapshot of this master is committed", || {
            new.tier.replica.state().snapshot.as_ref().is_some_and(|of| of.object.id.claim > 1)
        });
    }
}

#[test]
fn uploads_continue_after_a_gap_only_if_gaps_are_allowed() {
    let old = Rig::master();
    let mut records = old.send("T", 3);
    old.await_upload();
    old.broker.log().is_paused = true;
    let new = old.replica();
    let lost = new.send("T", 3).concat().len() as u64;
    let end = new.broker.log().end;
    new.broker.log().min = end;
    records.extend(new.send("T", 3));
    new.lead(2);
    new.await_problem("tieredStoreAllowGaps");
    new.broker.log().allows_gaps = true;
    new.await_upload();
    assert_eq!((new.replay("T"), new.status().gap_bytes), (records, lost));
}

#[test]
fn a_damaged_or_missing_pack_is_named_and_later_ones_stay_readable() {
    for is_missing in [false, true] {
        let rig = Rig::stopped(6 << 20);
        rig.send("T", 10);
        rig.lead(1);
        rig.await_upload();
        rig.age(0);
        let pack = rig.objects("pack").remove(0).location;
        let mut bytes = rig.run(async { rig.store.objects.get(&pack).await?.bytes().await }).unwrap().to_vec();
        bytes[20] ^= 1;
        rig.run(rig.store.objects.put(&pack, bytes.into())).unwrap();
        if is_missing {
            delete_all(&rig, "pack");
        }
        let later = rig.send("T", 5);
        rig.close_span();
        let error = rig.try_replay("T", 0, 0).unwrap_err();
        assert!(!error.is_transient() && error.to_string().contains(pack.filename().unwrap()), "{error}");
        assert_eq!(rig.try_replay("T", 0, 10).unwrap(), later);
        rig.tier.verify();
        until("the verification ends", || rig.status().verification.is_some_and(|report| !report.is_running));
        let report = rig.status().verification.unwrap();
        assert_eq!(
            (report.bad_objects, report.problems, report.checked_bytes),
            (1, vec![error.to_string()], report.total_bytes)
        );
    }
}

#[test]
fn a_reader_with_an_old_manifest_learns_that_a_missing_pack_has_expired() {
    let master = Rig::master().without_grace();
    master.send("T", 3);
    master.close_span();
    let reader = master.replica();
    reader.tier.read_manifest().unwrap();
    master.age(72);
    until("the pack is deleted", || master.objects("pack").is_empty());
    assert_eq!((reader.replay("T").len(), reader.tier.row("T", 0).unwrap().min), (0, 3));
}

#[test]
fn a_server_that_ignores_conditional_writes_gets_no_upload() {
    let rig = Rig::stopped(6 << 20);
    rig.store.set(Fault::IgnoresConditions);
    rig.send("T", 1);
    rig.lead(1);
    rig.await_problem("If-None-Match");
    assert!(rig.objects("commit").is_empty() && rig.objects("pack").is_empty() && rig.status().needs_operator);
}

#[test]
fn a_restart_knows_the_history_without_the_bucket_and_expires_nothing_before_its_claim() {
    let mut rig = Rig::master();
    rig.send("T", 10);
    rig.close_span();
    rig.store.set(Fault::Down);
    rig.kill();
    rig.age(100);
    rig.lead(1);
    rig.await_problem("unavailable");
    assert!(rig.tier.has_manifest() && rig.tier.releases(rig.broker.log().end));
    assert_eq!(rig.tier.row("T", 0).map(|row| row.min..row.end), Some(0..10));
}

#[test]
fn a_second_restore_ignores_what_the_first_has_copied() {
    let rig = Rig::master();
    rig.broker.log().retentions.insert("Timers".into(), Retention::ForRestore);
    let waiting = rig.send("Timers", 3);
    rig.await_snapshot();
    let restore = |log_start| {
        let (fresh, mut records) = (rig.replica(), Vec::new());
        let backup = fresh.tier.backup(None).unwrap();
        let take = |record: &[u8]| {
            records.push(record.to_vec());
            Ok::<_, TierError>(())
        };
        backup.each_record(take, &|_| ()).unwrap();
        let group = backup.group_id();
        backup.hand_over(log_start, group, false).unwrap();
        records
    };
    assert_eq!(restore(1 << 40), waiting);
    // The restored broker uploads its copies, but dies before its own snapshot is committed.
    let restored = rig.replica();
    let set_log = |start| {
        let mut log = restored.broker.log();
        (log.min, log.end) = (start, start);
    };
    set_log(1 << 40);
    restored.send("Timers", 3);
    let end = restored.broker.log().end;
    restored.broker.log().safe_end = Some(end);
    restored.send("T", 1);
    restored.lead(1);
    until("the copies are uploaded", || restored.tier.committed_end() == end);
    assert_eq!(restore(2 << 40), waiting);
}
