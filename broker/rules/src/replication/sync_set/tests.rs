use super::*;
use crate::replication::view::Master;
use std::sync::LazyLock;
use uringmq_proto::in_sync::ALONE;

const EPOCH: i32 = 7;

fn at(ms: u64) -> Instant {
    static START: LazyLock<Instant> = LazyLock::new(Instant::now);
    *START + Duration::from_millis(ms)
}

fn ids(ids: &[i64]) -> BTreeSet<i64> {
    ids.iter().copied().collect()
}

fn limits(members_min: usize) -> Limits {
    let seconds = Duration::from_secs;
    Limits { members_min, lag_max: seconds(15), delay_max: seconds(1), lease_term: seconds(10) }
}

fn view(master: i64, epoch: i32, set_epoch: i32, members: &[i64]) -> View {
    let master = Some(Master { id: master, address: format!("h:{master}") });
    View { master, epoch, set: ids(members), set_epoch }
}

/// Master 1, whose other members have just connected with the whole log.
fn master_of(members: &[i64]) -> SyncSet {
    let mut set = SyncSet::new(1, view(1, EPOCH, 1, members), at(0));
    for id in set.other_members() {
        set.note_report(id, Some(at(0)), at(0));
        set.note_qualified(id);
    }
    set
}

/// Lets the replicas `slow` confirm nothing for two seconds, while the log is ahead of them.
fn stall(set: &mut SyncSet, slow: &[i64]) {
    for _ in 0..10 {
        set.sample_delays(&ids(slow), |_| Some(5), 100, limits(1));
    }
}

fn reports(offsets: &[(i64, u64)]) -> impl Fn(i64) -> Option<u64> {
    move |id| offsets.iter().find(|(replica, _)| *replica == id).map(|(_, offset)| *offset)
}

#[test]
fn the_replicas_of_removed_nodes_leave_while_the_minimum_remains() {
    let mut set = master_of(&[1, 2, 3, 4, 5]);
    assert!(!set.note_removed(&ids(&[1, 6])), "a master leaves by a handover");
    assert!(set.note_removed(&ids(&[4, 5])));
    let leaving = |set: &SyncSet, min| Vec::from_iter(set.leaving(limits(min), at(1)));
    assert_eq!([3, 4, 5].map(|min| leaving(&set, min)), [vec![4, 5], vec![4], vec![]]);
    set.note_gone(2, at(1));
    assert_eq!([2, 3, 5].map(|min| leaving(&set, min)), [vec![2, 4, 5], vec![2, 4], vec![]]);
}

#[test]
fn the_replica_of_a_removed_node_joins_only_if_sends_need_it() {
    let mut set = master_of(&[1, 2]);
    set.note_report(3, Some(at(0)), at(0));
    let may_join = |set: &SyncSet, is_needed| set.may_join(Candidate { id: 3, follows: true, is_needed }, at(0));
    assert!(may_join(&set, false));
    set.note_removed(&ids(&[3]));
    assert_eq!([may_join(&set, false), may_join(&set, true)], [false, true]);
}

#[test]
fn members_leave_only_while_the_minimum_remains() {
    #[derive(Debug)]
    struct Case {
        min: usize,
        gone: &'static [i64],
        slow: &'static [i64],
        leaving: &'static [i64],
        in_sync: usize,
    }
    for case in [
        Case { min: 2, gone: &[], slow: &[], leaving: &[], in_sync: 3 },
        Case { min: 2, gone: &[3], slow: &[], leaving: &[3], in_sync: 3 },
        Case { min: 1, gone: &[2, 3], slow: &[], leaving: &[2, 3], in_sync: 3 },
        Case { min: 2, gone: &[2, 3], slow: &[], leaving: &[], in_sync: 1 },
        Case { min: 3, gone: &[3], slow: &[], leaving: &[], in_sync: 2 },
        Case { min: 5, gone: &[3], slow: &[], leaving: &[], in_sync: 2 },
        Case { min: 2, gone: &[], slow: &[2], leaving: &[2], in_sync: 3 },
        Case { min: 2, gone: &[], slow: &[2, 3], leaving: &[], in_sync: 3 },
        Case { min: 2, gone: &[3], slow: &[2], leaving: &[3], in_sync: 3 },
        Case { min: 1, gone: &[3], slow: &[2], leaving: &[2, 3], in_sync: 3 },
    ] {
        let mut set = master_of(&[1, 2, 3]);
        for id in case.gone {
            set.note_gone(*id, at(1));
        }
        stall(&mut set, case.slow);
        assert_eq!(set.leaving(limits(case.min), at(1)), ids(case.leaving), "{case:?}");
        assert_eq!(set.in_sync(limits(case.min), at(1)), case.in_sync, "{case:?}");
        assert_eq!(set.stalled_members(limits(case.min)), case.slow.len(), "{case:?}");
    }
}

#[test]
fn a_member_lags_from_when_it_last_had_the_whole_log() {
    let mut set = SyncSet::new(1, view(1, EPOCH, 1, &[1, 2, 3]), at(0));
    set.note_report(2, Some(at(5000)), at(6000));
    set.note_report(2, None, at(14_000));
    for (now_ms, late) in [(15_000, ids(&[])), (15_001, ids(&[3])), (20_000, ids(&[3])), (20_001, ids(&[2, 3]))] {
        assert_eq!(set.leaving(limits(1), at(now_ms)), late, "at {now_ms} ms");
    }
}

#[test]
fn only_a_qualifying_member_has_a_second_to_reconnect() {
    let mut set = SyncSet::new(1, view(1, EPOCH, 1, &[1, 2, 3]), at(0));
    assert!(set.note_qualified(3));
    assert!(!set.note_qualified(3));
    assert_eq!(*set.qualifying(), ids(&[2]));
    set.note_gone(2, at(100));
    set.note_gone(3, at(100));
    assert_eq!(set.leaving(limits(1), at(1099)), ids(&[3]));
    assert_eq!(set.leaving(limits(1), at(1100)), ids(&[2, 3]));
    set.note_report(2, None, at(1200));
    assert_eq!(set.leaving(limits(1), at(1200)), ids(&[3]));
}

#[test]
fn the_confirm_offset_is_what_every_member_has_and_never_falls() {
    let set = master_of(&[1, 2, 3]);
    assert_eq!(set.confirm_offset(reports(&[(2, 90), (3, 70), (4, 10)]), 50, 40), 70);
    assert_eq!(set.confirm_offset(reports(&[(2, 90), (3, 30)]), 50, 40), 50);
    assert_eq!(set.confirm_offset(reports(&[(2, 90)]), 50, 40), 50, "a member is disconnected");
}

#[test]
fn a_sole_member_waits_for_a_replica_from_the_start_of_its_join() {
    let mut set = master_of(&[1]);
    assert_eq!(set.confirm_offset(reports(&[(2, 30)]), 0, 40), ALONE);
    set.begin_join(2);
    assert_eq!(set.confirm_offset(reports(&[(2, 30)]), ALONE, 40), 40, "what consumers have seen stays");
    set.abandon_join(2);
    assert_eq!(set.confirm_offset(reports(&[(2, 30)]), 40, 40), ALONE);
}

#[test]
fn a_replaced_master_confirms_nothing_more() {
    let mut set = master_of(&[1, 2]);
    set.renew(view(2, EPOCH + 1, 2, &[1, 2]));
    assert_eq!(set.confirm_offset(reports(&[(2, 90)]), 50, 40), 50);
    assert_eq!(set.removal(&ids(&[2])).of.epoch, EPOCH, "the controller must refuse its changes");
}

#[test]
fn what_all_members_had_outlasts_their_connections() {
    let mut set = master_of(&[1, 2]);
    assert_eq!(set.record_copied(reports(&[(2, 60)]), 100), 60);
    assert_eq!(set.record_copied(reports(&[]), 100), 60);
    assert_eq!(master_of(&[1]).record_copied(reports(&[]), 100), 100);
}

#[test]
fn each_awaited_replica_renews_the_lease_from_its_last_report() {
    let mut set = master_of(&[1, 2, 3]);
    set.note_report(2, None, at(500));
    set.note_gone(3, at(600));
    set.note_report(4, None, at(700));
    set.note_report(5, None, at(800));
    set.begin_join(4);
    assert_eq!(Vec::from_iter(set.lease_deadlines(limits(1))), [Some(at(10_500)), None, Some(at(10_700))]);
}

#[test]
fn a_replica_may_join_while_it_is_near_the_end_of_the_log() {
    let mut set = master_of(&[1]);
    let candidate = Candidate { id: 2, follows: true, is_needed: false };
    assert!(!set.may_join(candidate, at(0)), "it has never caught up");
    set.note_report(2, Some(at(100)), at(200));
    assert!(set.may_join(candidate, at(1099)));
    assert!(!set.may_join(candidate, at(1100)));
    assert!(!set.may_join(Candidate { follows: false, ..candidate }, at(200)));
}

#[test]
fn a_replica_on_probation_joins_only_if_it_is_needed() {
    let mut set = master_of(&[1]);
    set.note_report(2, Some(at(0)), at(0));
    stall(&mut set, &[2]);
    for is_needed in [false, true] {
        assert_eq!(set.may_join(Candidate { id: 2, follows: true, is_needed }, at(0)), is_needed);
    }
}

#[test]
fn a_new_member_replaces_one_that_could_not_leave() {
    let mut set = master_of(&[1, 2]);
    set.note_gone(2, at(1));
    assert_eq!(set.leaving(limits(2), at(1)), ids(&[]));
    let change = set.propose_join(3, limits(2), at(1));
    assert_eq!(change, Change { set: ids(&[1, 3]), of: SyncStateVersion { epoch: EPOCH, set_epoch: 1 } });
    assert_eq!(set.awaited(), ids(&[2, 3]), "both sets apply");
    set.end_join(3);
    assert_eq!(set.awaited(), ids(&[2]));
}

#[test]
fn an_unanswered_proposal_is_awaited_until_a_newer_view() {
    let mut set = master_of(&[1]);
    set.begin_join(2);
    set.propose_join(2, limits(1), at(0));
    set.abandon_join(2);
    set.renew(view(1, EPOCH, 1, &[1]));
    assert_eq!(set.awaited(), ids(&[2]));
    set.renew(view(1, EPOCH, 2, &[1]));
    assert_eq!(set.awaited(), ids(&[]));
}

#[test]
fn only_a_current_view_that_names_another_master_is_a_change_of_master() {
    for (received, renewal) in [
        (view(2, EPOCH - 1, 5, &[2]), Renewal::Stale),
        (view(1, EPOCH, 2, &[1]), Renewal::NoNewMaster),
        (View { master: None, ..view(1, EPOCH + 1, 1, &[1]) }, Renewal::NoNewMaster),
        (view(2, EPOCH + 1, 2, &[2]), Renewal::NewMaster),
    ] {
        assert_eq!(master_of(&[1, 2]).renew(received.clone()), renewal, "{received:?}");
    }
}
