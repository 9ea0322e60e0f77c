//! Repairs of the manifest, and uploads while commits fail.
use super::rig::{Rig, until};
use super::unreliable::Fault;
use object_store::ObjectStoreExt;

#[test]
fn refused_commits_leave_one_copy_of_a_summary() {
    let rig = Rig::master();
    rig.send("T", 3);
    rig.await_snapshot();
    // An earlier refusal, as of a snapshot's commit, would keep the writer from reaching the summary.
    rig.store.set(Fault::RefusesCommitsAfterSummary);
    let failures = rig.status().traffic.failures;
    rig.pass_hours(4);
    until("four attempts", || rig.status().traffic.failures >= failures + 4);
    assert_eq!(rig.objects("summary").len(), 1);
    rig.store.set(Fault::None);
    rig.close_span();
}

#[test]
fn a_master_does_not_repair_a_prefix_that_another_has_started_again() {
    let old = Rig::master();
    for _ in 0..10 {
        old.send("T", 1);
        old.await_upload();
    }
    old.store.set(Fault::Down);
    old.send("T", 1);
    old.await_problem("unavailable");
    old.objects("commit").iter().for_each(|object| old.run(old.store.objects.delete(&object.location)).unwrap());
    let new = old.replica();
    new.lead(1);
    new.await_upload();
    old.store.set(Fault::None);
    old.await_problem("has lost commit");
    assert!(old.objects("state").is_empty());
}
