//! Master election, as a pure function of the broker group, the request and the heartbeat data.
//!
//! An election has three steps. Each works on the list of live brokers that the step before has left.
//!
//! 1. `keep_candidates` removes the members whose logs may have lost acknowledged messages.
//! 2. `pass_over` removes the members that would serve badly, where that loses no message.
//! 3. [`choose`] picks the winner.
//!
//! The leader runs the first two steps (`elections.rs`), unless the winner is designated, and puts the remaining list
//! into the Raft entry. Every controller runs `choose` when it applies that entry, and all must get the same result.
//! So a new rule belongs in the first two steps.
//!
//! A *member* is a broker in the SyncStateSet. A broker is *unverified* if its log may lack messages that it once
//! confirmed: it started after an unclean stop, with an empty or shortened log, or from an old copy of its store. Its
//! heartbeats say so (`UNVERIFIED_LOG`) until it has caught up with a master, or has become the master itself.
//!
//! The model in `tests/model/` compiles this file too, so it may import only `crate::group` from this crate.
use crate::group::Group;
use serde::{Deserialize, Serialize};
use std::cmp::Reverse;
use std::collections::BTreeSet;

/// A live broker, with the election data from its last heartbeat.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Alive {
    pub id: i64,
    /// The last master epoch in the broker's log; -1 if the heartbeat omits it.
    pub epoch: i32,
    /// The end offset of the broker's log; -1 if the heartbeat omits it.
    pub max_offset: i64,
    /// The broker's `brokerElectionPriority`. Smaller values are preferred.
    pub priority: i32,
}

impl Alive {
    /// Orders logs from old to new: by their last epoch, and then by their length.
    fn log_rank(&self) -> (i32, i64) {
        (self.epoch, self.max_offset)
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Choice {
    /// The present master stays.
    Keep(i64),
    New(i64),
    Nobody,
}

/// Chooses a group's master. `by` is the broker named in the request, if any; with `designate`, only that broker can
/// win. With `unclean`, a replica outside the SyncStateSet can win if no member can, and the messages that it lacks are
/// lost.
///
/// A group that never had a master elects the first broker that asks, because none has acknowledged anything.
pub(crate) fn choose(group: &Group, by: Option<i64>, designate: bool, unclean: bool, alive: &[Alive]) -> Choice {
    let wanted = if designate { by } else { None };
    if group.is_new() {
        return match by {
            Some(id) => Choice::New(id),
            None => best_candidate(alive, |id| group.brokers.contains_key(&id)).map_or(Choice::Nobody, Choice::New),
        };
    }
    let members = |id: i64| group.sync_state_set.contains(&id);
    let all = |id: i64| group.brokers.contains_key(&id);
    let clean = choose_among(group.master, wanted, alive, members);
    match clean {
        Choice::Nobody if unclean => choose_among(group.master, wanted, alive, all),
        other => other,
    }
}

/// What [`keep_candidates`] has done.
pub struct Screening {
    /// The [`substitute`], which is then the only candidate. It is no member, so [`choose`] accepts it only if the
    /// caller sets `unclean`.
    pub substitute: Option<i64>,
    /// The [`withheld`] members.
    pub withheld: Vec<i64>,
}

/// Step 1: reduces `alive` to the substitute if there is one, and otherwise removes the withheld members.
pub fn keep_candidates(group: &Group, alive: &mut Vec<Alive>, is_unverified: impl Fn(i64) -> bool) -> Screening {
    let substitute = substitute(group, alive, &is_unverified);
    let withheld = withheld(group, alive, &is_unverified);
    match substitute {
        Some(id) => alive.retain(|one| one.id == id),
        None => alive.retain(|one| !withheld.contains(&one.id)),
    }
    Screening { substitute, withheld }
}

/// Step 2: removes each unfit slave from `alive`, if a fit member can lead in its place without a loss: the log of that
/// member is verified, or at least as new. An unfit master stays, because it leaves by a handover.
///
/// `is_unfit` tests for one defect that heartbeats report. The leader calls this first for brokers that lack data which
/// a peer may have, then through [`pass_over_outsiders`], and then for those that would serve badly, as with a full
/// disk.
pub fn pass_over(
    group: &Group,
    alive: &mut Vec<Alive>,
    is_unverified: impl Fn(i64) -> bool,
    is_unfit: impl Fn(i64) -> bool,
) {
    let mut fit_members = alive.clone();
    fit_members.retain(|one| group.sync_state_set.contains(&one.id) && !is_unfit(one.id));
    let can_replace = |fit: &Alive, unfit: &Alive| !is_unverified(fit.id) || fit.log_rank() >= unfit.log_rank();
    let is_replaced = |one: &Alive| is_unfit(one.id) && fit_members.iter().any(|fit| can_replace(fit, one));
    alive.retain(|one| group.master == Some(one.id) || !is_replaced(one));
}

/// Step 2 for the `outsiders`: the brokers of nodes that are being added, or have been removed. One that does not
/// report `allAckInSyncStateSet` may have the only copy of an acknowledged message, so its log must then be no newer
/// than that of the member that leads in its place.
pub(crate) fn pass_over_outsiders(
    group: &Group,
    alive: &mut Vec<Alive>,
    outsiders: &BTreeSet<i64>,
    is_unverified: impl Fn(i64) -> bool,
    awaits_all: impl Fn(i64) -> bool,
) {
    let may_be_ahead = alive.iter().any(|one| outsiders.contains(&one.id) && !awaits_all(one.id));
    pass_over(group, alive, |id| may_be_ahead || is_unverified(id), |id| outsiders.contains(&id));
}

/// The SyncStateSet that the winner inherits, given the group `before` and `after` an election. The former members so
/// stay eligible until the winner removes them, which it must do before it acknowledges anything without them.
pub fn inherited_set(before: &Group, after: &Group) -> Option<BTreeSet<i64>> {
    let was_member = before.sync_state_set.contains(&after.master?);
    if !was_member || before.sync_state_set == after.sync_state_set {
        return None;
    }
    Some(before.sync_state_set.clone())
}

/// The live, unverified members that an election leaves out. The present master is never one of them.
///
/// They compete after all, so that the newest of their logs wins, if three conditions hold:
///
/// - No other member is alive.
/// - They are a majority of the SyncStateSet.
/// - If the only member is a [`suspect`], a majority of all replicas is alive, with whose logs it can be compared.
fn withheld(group: &Group, alive: &[Alive], is_unverified: impl Fn(i64) -> bool) -> Vec<i64> {
    let members = alive.iter().map(|one| one.id).filter(|id| group.sync_state_set.contains(id));
    let (unverified, others): (Vec<i64>, Vec<i64>) =
        members.partition(|id| is_unverified(*id) && group.master != Some(*id));
    let are_most_members = 2 * unverified.len() > group.sync_state_set.len();
    let awaits_replicas = suspect(group, alive, &is_unverified).is_some() && !is_majority(group, alive);
    let may_compete = others.is_empty() && are_most_members && !awaits_replicas;
    if may_compete { Vec::new() } else { unverified }
}

/// The replica outside the SyncStateSet that is elected in place of a [`suspect`] member, because its log is newer.
/// There is none until a majority of all replicas is alive.
fn substitute(group: &Group, alive: &[Alive], is_unverified: impl Fn(i64) -> bool) -> Option<i64> {
    let member = suspect(group, alive, is_unverified)?;
    if !is_majority(group, alive) {
        return None;
    }
    let newer = Vec::from_iter(alive.iter().filter(|one| one.log_rank() > member.log_rank()).cloned());
    best_candidate(&newer, |id| group.brokers.contains_key(&id))
}

/// The only member of a group without a master, if its unverified log lacks the epoch for which it was elected. It may
/// have been elected as it died, which removed replicas with complete logs from the set.
fn suspect<'a>(group: &Group, alive: &'a [Alive], is_unverified: impl Fn(i64) -> bool) -> Option<&'a Alive> {
    if group.master.is_some() || group.sync_state_set.len() != 1 {
        return None;
    }
    let member = alive.iter().find(|one| group.sync_state_set.contains(&one.id))?;
    // Losing a master also increments the epoch.
    let elected_epoch = group.master_epoch - 1;
    (is_unverified(member.id) && member.epoch < elected_epoch).then_some(member)
}

/// Whether most of the group's replicas are in `alive`, members or not.
pub(crate) fn is_majority(group: &Group, alive: &[Alive]) -> bool {
    2 * alive.iter().filter(|one| group.brokers.contains_key(&one.id)).count() > group.brokers.len()
}

/// Chooses among the live brokers that are `eligible`. An eligible live `master` stays, unless another broker is
/// `wanted`.
fn choose_among(master: Option<i64>, wanted: Option<i64>, alive: &[Alive], eligible: impl Fn(i64) -> bool) -> Choice {
    let is_candidate = |id: i64| eligible(id) && alive.iter().any(|one| one.id == id);
    match (master.filter(|id| is_candidate(*id)), wanted) {
        (Some(id), None) => Choice::Keep(id),
        (Some(id), Some(other)) if id == other => Choice::Keep(id),
        (_, Some(id)) if is_candidate(id) => Choice::New(id),
        (_, Some(_)) => Choice::Nobody,
        (None, None) => best_candidate(alive, eligible).map_or(Choice::Nobody, Choice::New),
    }
}

/// Returns the best eligible broker: by highest epoch, then longest log, then smallest priority value, then smallest
/// id.
pub(crate) fn best_candidate(alive: &[Alive], eligible: impl Fn(i64) -> bool) -> Option<i64> {
    let key = |one: &&Alive| (Reverse(one.epoch), Reverse(one.max_offset), one.priority, one.id);
    alive.iter().filter(|one| eligible(one.id)).min_by_key(key).map(|one| one.id)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::group::Broker;

    /// Builds a group of brokers 1 to 4, with 1, 2 and 3 in the SyncStateSet.
    fn group(master: Option<i64>) -> Group {
        let broker = |id: i64| (id, Broker { address: format!("h:{id}"), check_code: String::new() });
        Group {
            cluster: "c".into(),
            brokers: (1..=4).map(broker).collect(),
            next_id: 5,
            master,
            master_epoch: 3,
            sync_state_set: [1, 2, 3].into(),
            sync_state_set_epoch: 3,
        }
    }

    fn alive(all: &[(i64, i32, i64, i32)]) -> Vec<Alive> {
        all.iter().map(|&(id, epoch, max_offset, priority)| Alive { id, epoch, max_offset, priority }).collect()
    }

    fn plain(ids: &[i64]) -> Vec<Alive> {
        alive(&ids.iter().map(|id| (*id, 3, 100, i32::MAX)).collect::<Vec<_>>())
    }

    #[test]
    fn a_sole_member_without_its_epoch_is_compared_with_the_other_replicas() {
        let group = Group { sync_state_set: [3].into(), ..group(None) };
        let judge = |logs: &[_]| (withheld(&group, &alive(logs), |_| true), substitute(&group, &alive(logs), |_| true));
        assert_eq!(judge(&[(3, 2, 50, 0)]), (vec![], None), "it has led");
        assert_eq!(judge(&[(3, 1, 50, 0), (1, 1, 90, 0)]), (vec![3], None), "two of four");
        assert_eq!(judge(&[(3, 1, 50, 0), (1, 1, 90, 0), (2, 1, 99, 0)]).1, Some(2));
        assert_eq!(judge(&[(3, 1, 99, 0), (1, 1, 90, 0), (2, 1, 99, 0)]), (vec![], None));
    }

    #[test]
    fn a_substitute_is_chosen_only_in_an_unclean_election() {
        let group = Group { sync_state_set: [3].into(), ..group(None) };
        let mut candidates = alive(&[(3, 1, 50, 0), (1, 1, 90, 0), (2, 1, 99, 0)]);
        let screening = keep_candidates(&group, &mut candidates, |_| true);
        assert_eq!((screening.substitute, screening.withheld), (Some(2), vec![]));
        let choice = |unclean| choose(&group, None, false, unclean, &candidates);
        assert_eq!([choice(false), choice(true)], [Choice::Nobody, Choice::New(2)]);
    }

    #[test]
    fn an_incomplete_member_is_passed_over_unless_that_may_lose_messages() {
        let kept = |master, logs: &[_], is_unverified: bool| {
            let mut alive = alive(logs);
            pass_over(&group(master), &mut alive, |_| is_unverified, |id| id == 2);
            Vec::from_iter(alive.iter().map(|one| one.id))
        };
        let longer = [(2, 3, 99, 0), (3, 3, 50, 0)];
        assert_eq!(kept(None, &longer, false), [3]);
        assert_eq!(kept(None, &longer, true), [2, 3], "the other log may have lost its end");
        assert_eq!(kept(None, &[(2, 3, 50, 0), (3, 3, 50, 0)], true), [3]);
        assert_eq!(kept(None, &[(2, 3, 50, 0), (4, 3, 50, 0)], false), [2, 4], "the other is not a member");
        assert_eq!(kept(Some(2), &longer, false), [2, 3], "a master leaves by a handover");
    }

    #[test]
    fn an_outsider_wins_only_if_no_member_can_lead_without_a_loss() {
        let winner = |logs: &[_], is_unverified: bool, awaits_all: bool| {
            let mut alive = alive(logs);
            pass_over_outsiders(&group(None), &mut alive, &[2].into(), |_| is_unverified, |_| awaits_all);
            choose(&group(None), None, false, false, &alive)
        };
        let (longer, equal) = ([(2, 3, 99, 0), (3, 3, 50, 9)], [(2, 3, 50, 0), (3, 3, 50, 9)]);
        assert_eq!(winner(&longer, false, true), Choice::New(3));
        assert_eq!(winner(&longer, true, true), Choice::New(2), "the member's log may have lost its end");
        assert_eq!(winner(&longer, false, false), Choice::New(2), "the end of its log may be acknowledged");
        assert_eq!(winner(&equal, true, false), Choice::New(3));
        assert_eq!(winner(&[(2, 3, 50, 0), (4, 3, 50, 0)], false, true), Choice::New(2), "the other is not in sync");
    }

    #[test]
    fn a_living_master_stays() {
        for by in [None, Some(1), Some(2), Some(4)] {
            assert_eq!(choose(&group(Some(1)), by, false, false, &plain(&[1, 2, 4])), Choice::Keep(1), "{by:?}");
        }
        assert_eq!(choose(&group(Some(1)), Some(1), true, true, &plain(&[1, 2])), Choice::Keep(1));
    }

    #[test]
    fn only_the_designated_broker_can_be_elected() {
        let elect = |id, unclean, ids: &[i64]| choose(&group(Some(1)), Some(id), true, unclean, &plain(ids));
        assert_eq!(elect(2, false, &[1, 2, 3]), Choice::New(2), "over a living master");
        assert_eq!(elect(2, false, &[2, 3]), Choice::New(2));
        assert_eq!(elect(2, false, &[1, 3]), Choice::Nobody, "dead");
        assert_eq!(elect(4, false, &[1, 4]), Choice::Nobody, "not in the set");
        assert_eq!(elect(4, true, &[1, 4]), Choice::New(4), "not in the set, unclean");
        assert_eq!(elect(4, true, &[1, 2]), Choice::Nobody, "dead, unclean");
    }

    #[test]
    fn the_newest_log_wins_when_the_master_is_dead() {
        let elect = |all: &[(i64, i32, i64, i32)]| choose(&group(Some(1)), None, false, false, &alive(all));
        assert_eq!(elect(&[(2, 3, 10, 0), (3, 4, 5, 9)]), Choice::New(3), "epoch before length");
        assert_eq!(elect(&[(2, 3, 10, 9), (3, 3, 9, 0)]), Choice::New(2), "length before priority");
        assert_eq!(elect(&[(2, 3, 10, 9), (3, 3, 10, 5)]), Choice::New(3), "priority");
        assert_eq!(elect(&[(3, 3, 10, 5), (2, 3, 10, 5)]), Choice::New(2), "the same every time");
        assert_eq!(elect(&[(2, 3, 0, 1), (3, 3, 5 << 30, 1)]), Choice::New(3), "more than 2 GiB apart");
        assert_eq!(elect(&[(2, -1, -1, 1), (3, 3, 0, 1)]), Choice::New(3), "a heartbeat without log data ranks last");
        assert_eq!(elect(&[(4, 9, 100, 0)]), Choice::Nobody, "only members of the set");
        assert_eq!(elect(&[(4, 9, 100, 0), (3, 1, 1, 9)]), Choice::New(3));
        assert_eq!(elect(&[(9, 9, 100, 0)]), Choice::Nobody, "an unknown broker");
    }

    #[test]
    fn unclean_elections_prefer_a_live_member() {
        let elect = |ids: &[i64]| choose(&group(Some(1)), None, false, true, &plain(ids));
        assert_eq!(elect(&[4]), Choice::New(4));
        assert_eq!(elect(&[3, 4]), Choice::New(3), "a living member goes before");
        assert_eq!(elect(&[9]), Choice::Nobody, "an unknown broker");
        assert_eq!(elect(&[]), Choice::Nobody);
        let mut lonely = group(Some(4));
        lonely.sync_state_set = [4].into();
        assert_eq!(choose(&lonely, Some(2), false, true, &plain(&[2, 4])), Choice::Keep(4));
    }

    #[test]
    fn a_group_without_a_master_elects_a_returning_member() {
        assert_eq!(choose(&group(None), Some(2), false, false, &plain(&[2, 3])), Choice::New(2));
        assert_eq!(choose(&group(None), Some(4), false, false, &plain(&[4])), Choice::Nobody);
        assert_eq!(choose(&group(None), None, false, false, &plain(&[3])), Choice::New(3));
    }

    #[test]
    fn a_new_group_elects_the_first_requester() {
        let new = Group { master_epoch: 0, sync_state_set: [].into(), ..group(None) };
        assert_eq!(choose(&new, Some(4), false, false, &[]), Choice::New(4), "alive or not");
        assert_eq!(choose(&new, Some(3), true, false, &plain(&[1])), Choice::New(3));
        assert_eq!(choose(&new, None, false, false, &plain(&[2, 3])), Choice::New(2), "no broker is named");
        assert_eq!(choose(&new, None, false, false, &plain(&[9])), Choice::Nobody);
        assert_eq!(choose(&new, None, false, false, &[]), Choice::Nobody);
    }
}
