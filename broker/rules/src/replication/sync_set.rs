//! The *SyncStateSet* is the set of replicas that have every acknowledged message. The master adds replicas that have
//! caught up and removes those that have lagged for too long. The controller must approve both changes.
//!
//! Once a master has taken over ([`super::take_over`]), the set never shrinks below `minInSyncReplicas`. Lagging
//! members then stay, so sends that wait for them do not succeed with too few copies, and those members can still be
//! elected. New sends are refused meanwhile.
//!
//! A member *lags* if it is disconnected, or has not had the whole log for `haMaxTimeSlaveNotCatchup`. It is *slow* if
//! it keeps acknowledgements waiting ([`super::delays`]). It is *removed* if its node has left the group, and exits once
//! it is no member.
//!
//! While a change is in progress, both the old and the new set apply: acknowledgements wait for the members of either,
//! which are the *awaited* replicas. If the change gets no response, they keep doing so until a newer set shows the
//! outcome. The parts that the controller's model also checks are in [`uringmq_proto::in_sync`].
#[cfg(test)]
mod tests;

use super::delays::Delays;
use super::followers::Followers;
use super::view::View;
use crate::config::BrokerConfig;
use std::collections::BTreeSet;
use std::time::{Duration, Instant};
use uringmq_proto::in_sync::{self, Change, Joining, SyncStateVersion};

/// The settings that govern the set.
#[derive(Clone, Copy)]
pub struct Limits {
    /// `minInSyncReplicas`.
    pub members_min: usize,
    /// `haMaxTimeSlaveNotCatchup`.
    pub lag_max: Duration,
    /// How long a member may keep acknowledgements waiting.
    pub delay_max: Duration,
    /// For how long a member's report renews the master's lease.
    pub lease_term: Duration,
}

impl Limits {
    pub fn of(config: &BrokerConfig) -> Self {
        Limits {
            members_min: config.min_in_sync_replicas as usize,
            lag_max: Duration::from_millis(config.ha_not_caught_up_ms),
            delay_max: Duration::from_millis((config.slave_timeout_ms / 2).max(config.ha_not_caught_up_ms / 10)),
            lease_term: Duration::from_millis(config.controller_heartbeat_timeout_ms.max(2 * config.ha_heartbeat_ms)),
        }
    }
}

/// What a view from the controller has changed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Renewal {
    /// Nothing: the view is older than the known one.
    Stale,
    /// The view names the same master as before, or none.
    NoNewMaster,
    NewMaster,
}

/// A connected replica that is neither a member nor a learner.
#[derive(Clone, Copy)]
pub struct Candidate {
    pub id: i64,
    /// It has reported that it has the log up to the start of this master's epoch.
    pub follows: bool,
    /// Sends are refused because the set has too few members in sync.
    pub is_needed: bool,
}

/// The SyncStateSet as one broker knows it. On a slave, only the view changes.
pub struct SyncSet {
    /// This broker's id.
    own: i64,
    /// The epoch that gave this broker its role.
    first_epoch: i32,
    view: View,
    joining: Joining,
    followers: Followers,
    delays: Delays,
    removed: BTreeSet<i64>,
    /// The highest log offset that all members were seen to have.
    copied_to: u64,
}

impl SyncSet {
    /// `first` is the view that gave broker `own` its role.
    pub fn new(own: i64, first: View, now: Instant) -> Self {
        SyncSet {
            own,
            first_epoch: first.epoch,
            followers: Followers::new(&first.set - &BTreeSet::from([own]), now),
            view: first,
            joining: Joining::default(),
            delays: Delays::default(),
            removed: BTreeSet::new(),
            copied_to: 0,
        }
    }

    pub fn view(&self) -> &View {
        &self.view
    }

    /// Adopts a view unless it is stale, and stops waiting for the replicas whose proposals it settles.
    pub fn renew(&mut self, received: View) -> Renewal {
        let has_new_master = received.master.is_some() && received.master != self.view.master;
        if !self.view.renew(received) {
            return Renewal::Stale;
        }
        self.joining.settle(self.view.stamp());
        if has_new_master { Renewal::NewMaster } else { Renewal::NoNewMaster }
    }

    /// On a master: whether another epoch has begun.
    pub fn is_replaced(&self) -> bool {
        self.view.epoch != self.first_epoch
    }

    pub fn is_member(&self, id: i64) -> bool {
        self.view.set.contains(&id)
    }

    pub fn other_members(&self) -> BTreeSet<i64> {
        self.view.set.iter().copied().filter(|id| *id != self.own).collect()
    }

    /// The replicas that acknowledgements wait for: the other members, and those that are joining.
    pub fn awaited(&self) -> BTreeSet<i64> {
        self.joining.counted(&self.view.set, self.own)
    }

    /// Returns the log offset up to which sends may be acknowledged. `confirmed` is `None` for a replica that is not
    /// connected or has not reported. `before` is the previous result, and consumers can read up to `shown`.
    pub fn confirm_offset(&self, confirmed: impl Fn(i64) -> Option<u64>, before: u64, shown: u64) -> u64 {
        // The members of another epoch's SyncStateSet cannot confirm this master's writes.
        let lowest = if self.is_replaced() { None } else { in_sync::lowest(self.awaited().into_iter().map(confirmed)) };
        in_sync::next_confirm_offset(before, lowest, shown)
    }

    /// Updates and returns the offset that all members have. It outlasts their connections and the epoch.
    pub fn record_copied(&mut self, confirmed: impl Fn(i64) -> Option<u64>, written: u64) -> u64 {
        // Without a previous value and a readable offset as floors, only the members' reports count.
        let reported = self.confirm_offset(confirmed, 0, 0);
        self.copied_to = self.copied_to.max(reported.min(written));
        self.copied_to
    }

    /// Until when each awaited replica renews the master's lease; `None` for one that is disconnected. A member that
    /// still reports to this master has not been elected to replace it.
    pub fn lease_deadlines(&self, limits: Limits) -> impl Iterator<Item = Option<Instant>> {
        self.awaited().into_iter().map(move |id| Some(self.followers.last_report(id)? + limits.lease_term))
    }

    /// `caught_up` is the latest time at which the replica had the whole log, if this report has advanced it.
    pub fn note_report(&mut self, id: i64, caught_up: Option<Instant>, now: Instant) {
        self.followers.note_report(id, caught_up, now);
    }

    /// Records that a replica's last connection has ended.
    pub fn note_gone(&mut self, id: i64, now: Instant) {
        self.followers.note_gone(id, now);
    }

    /// Records that a replica is connected, and not as a learner. Returns whether [`SyncSet::qualifying`] has changed.
    pub fn note_qualified(&mut self, id: i64) -> bool {
        self.followers.note_qualified(id)
    }

    /// Inherited members that have not connected yet, or only as learners.
    pub fn qualifying(&self) -> &BTreeSet<i64> {
        self.followers.qualifying()
    }

    /// See [`Delays::sample`].
    pub fn sample_delays(
        &mut self,
        sampled: &BTreeSet<i64>,
        acked: impl Fn(i64) -> Option<u64>,
        written: u64,
        limits: Limits,
    ) {
        self.delays.sample(sampled, acked, written, limits.delay_max);
    }

    /// Takes the replicas that the controller calls removed. Returns whether one of them is a member.
    pub fn note_removed(&mut self, ids: &BTreeSet<i64>) -> bool {
        self.removed = ids.iter().copied().filter(|id| *id != self.own).collect();
        !self.removed.is_disjoint(&self.view.set)
    }

    pub fn is_slow(&self, id: i64) -> bool {
        self.delays.is_slow(id)
    }

    /// The number of members that have confirmed nothing for too long, although acknowledgements wait for them.
    pub fn stalled_members(&self, limits: Limits) -> usize {
        self.view.set.iter().filter(|id| self.delays.is_stalled(**id, limits.delay_max)).count()
    }

    fn laggards(&self, limits: Limits, now: Instant) -> BTreeSet<i64> {
        let lags = |id: &i64| *id != self.own && self.followers.lags(*id, limits.lag_max, now);
        self.view.set.iter().copied().filter(lags).collect()
    }

    /// The members to remove now.
    pub fn leaving(&self, limits: Limits, now: Instant) -> BTreeSet<i64> {
        self.leaving_with(0, limits, now)
    }

    /// Returns the members to remove in a change that adds `added` members. Either all or none of the lagging ones are
    /// removed, because the controller refuses a set with a dead member. Slow and removed ones follow if enough
    /// remain.
    fn leaving_with(&self, added: usize, limits: Limits, now: Instant) -> BTreeSet<i64> {
        let late = self.laggards(limits, now);
        let members = &self.view.set;
        let least = members.len().min(limits.members_min);
        let remaining = members.len() + added - late.len();
        if remaining < least {
            return BTreeSet::new();
        }
        let spare = remaining - least;
        let slow = BTreeSet::from_iter(members.difference(&late).copied().filter(|id| self.is_slow(*id)));
        // If one slow member must stay, removing another would cost a copy and speed up nothing.
        let mut leaving = if slow.len() <= spare { &late | &slow } else { late };
        let spare = members.len() + added - leaving.len() - least;
        let removed = &(members & &self.removed) - &leaving;
        leaving.extend(removed.into_iter().take(spare));
        leaving
    }

    /// On a master: the number of members, without the lagging ones that cannot be removed. Those that are about to be
    /// removed still count, so that sends are not refused for that moment.
    pub fn in_sync(&self, limits: Limits, now: Instant) -> usize {
        let are_laggards_stuck = self.leaving(limits, now).is_empty();
        let stuck = if are_laggards_stuck { self.laggards(limits, now).len() } else { 0 };
        self.view.set.len() - stuck
    }

    pub fn may_join(&self, candidate: Candidate, now: Instant) -> bool {
        // A replica that was slow must first keep up for a while, and a removed one stays out, unless sends are refused
        // for want of it.
        let is_unwanted = self.delays.is_on_probation(candidate.id) || self.removed.contains(&candidate.id);
        if is_unwanted && !candidate.is_needed {
            return false;
        }
        candidate.follows && self.followers.is_near(candidate.id, now)
    }

    /// Makes acknowledgements wait for a replica, before it is proposed.
    pub fn begin_join(&mut self, id: i64) {
        self.joining.begin(id);
    }

    /// Stops waiting for a replica, unless an earlier proposal of it may still be applied.
    pub fn abandon_join(&mut self, id: i64) {
        self.joining.give_up(id);
    }

    /// Returns the request that adds a replica and removes the members that can then leave. Acknowledgements wait for
    /// the replica until [`SyncSet::end_join`], or until a newer view shows the outcome.
    pub fn propose_join(&mut self, id: i64, limits: Limits, now: Instant) -> Change {
        let mut change = self.removal(&self.leaving_with(1, limits, now));
        change.set.insert(id);
        self.joining.propose(id, change.of);
        change
    }

    /// Records that the proposal of a replica has got a response, or can never be applied.
    pub fn end_join(&mut self, id: i64) {
        self.joining.answered(id);
    }

    /// Returns the request that removes the members `late`. It carries the epoch in which this broker became master,
    /// even if a newer epoch is known, so that the controller refuses changes from a replaced master.
    pub fn removal(&self, late: &BTreeSet<i64>) -> Change {
        Change { set: &self.view.set - late, of: SyncStateVersion { epoch: self.first_epoch, ..self.view.stamp() } }
    }
}
