//! When the leader holds an election, and among whom. The candidates are chosen before the request enters the Raft log,
//! so that controllers of all versions apply the entry alike. [`crate::elect`] has the rules, and defines *unverified*.
//!
//! This module replaces a master that is dead; [`crate::hand_over`] replaces one that is alive. A broker's *standing*
//! is what its heartbeats say about its ability to lead. Apache's brokers report none.
use crate::elect::{self, Alive, Screening};
use crate::lead::Hearing;
use crate::live::{DEFAULT_TIMEOUT_MS, Live};
use crate::node::{ElectionLock, NodeError};
use crate::state::{ChangeRequest, Group, Outcome, State};
use crate::{Controller, NOT_LEADING, hosts, notify};
use std::collections::HashSet;
use std::sync::MutexGuard;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};
use tracing::{debug, info, warn};

/// Longest wait for a broker's first heartbeat. Brokers wait 3 s for the response to an election.
const FIRST_HEARTBEAT_MAX: Duration = Duration::from_secs(2);
const FIRST_HEARTBEAT_POLL: Duration = Duration::from_millis(10);

/// Why an election is held. A request may name no broker.
#[derive(Clone, Copy)]
pub(crate) enum Trigger {
    /// This controller has found that the group has no live master.
    MasterLost,
    /// This broker asks for an election. The best candidate wins, which may be another one.
    Requested(Option<i64>),
    /// The request has `designateElect`: this broker wins or nobody does, even if the master is alive.
    Designated(Option<i64>),
}

impl Trigger {
    fn broker(self) -> Option<i64> {
        match self {
            Trigger::MasterLost => None,
            Trigger::Requested(id) | Trigger::Designated(id) => id,
        }
    }
}

/// How an election treats unverified members.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Unverified {
    Withheld,
    /// With `enableElectUncleanMaster`, they compete like all others.
    Eligible,
}

/// The groups whose failed election was logged as a warning, until they need none or one is decided.
#[derive(Default)]
pub(crate) struct FailedElections(HashSet<String>);

impl FailedElections {
    /// Records a failure, and returns whether it deserves a warning. `led_ms` says for how long this controller has
    /// led, and is 0 if it no longer does.
    fn record(&mut self, name: &str, error: &NodeError, led_ms: i64) -> bool {
        let is_routine = match error {
            // That leader holds the election.
            NodeError::NotLeader(Some(_)) => true,
            // The lead may move while the servers start and connect. If the failure lasts, a retry warns.
            NodeError::NotLeader(None) => led_ms < DEFAULT_TIMEOUT_MS,
            NodeError::NoMajority | NodeError::Failed(_) => false,
        };
        !is_routine && self.0.insert(name.to_owned())
    }

    fn clear(&mut self, name: &str) {
        self.0.remove(name);
    }
}

/// Whether a master that is not `Live::alive` here counts as lost, for a controller that has led since `since_ms`.
/// The controller may itself have been cut off until it won, unless it hears most of the group's replicas. A master
/// that it has never heard may not have connected yet.
fn is_master_lost(live: &Live, name: &str, group: &Group, id: i64, since_ms: i64, now_ms: i64) -> bool {
    if hearing(live, name, group, id, now_ms).is_some_and(|hearing| hearing.is_in_doubt()) {
        return false;
    }
    let hears_most = elect::is_majority(group, &live.alive(&group.cluster, name, now_ms));
    live.is_lost(&group.cluster, name, id, since_ms)
        || (hears_most && live.has_heard(&group.cluster, name, id))
        || now_ms - since_ms >= DEFAULT_TIMEOUT_MS
}

/// Counts the slaves that were heard while the `master` was silent, and those that have fallen silent with it. Only the
/// second half of its silence counts, because their last heartbeats came a little earlier or later than its own.
/// Returns `None` if its connection has closed, or it was never heard.
fn hearing(live: &Live, name: &str, group: &Group, master: i64, now_ms: i64) -> Option<Hearing> {
    let last_heard_ms = |id: i64| live.last_heard_ms(&group.cluster, name, id);
    let halfway_ms = last_heard_ms(master)?.midpoint(now_ms);
    let mut hearing = Hearing { replicas: group.brokers.len(), heard: 0, fallen_silent: 0 };
    for at_ms in group.brokers.keys().filter(|id| **id != master).filter_map(|id| last_heard_ms(*id)) {
        if at_ms > halfway_ms {
            hearing.heard += 1;
        } else if now_ms - at_ms < DEFAULT_TIMEOUT_MS {
            hearing.fallen_silent += 1;
        }
    }
    Some(hearing)
}

impl Controller {
    /// Runs an election, and notifies the group's brokers of a new master.
    pub(crate) async fn elect(&self, name: &str, trigger: Trigger) -> Result<Outcome, NodeError> {
        let by = trigger.broker();
        let designate = matches!(trigger, Trigger::Designated(_));
        let designated = if designate { by } else { None };
        self.node.up_to_date().await?;
        if let Some(id) = by {
            self.await_first_heartbeat(name, id).await;
        }
        if let Some(outcome) = self.elect_if_relearning(name, designated).await? {
            return Ok(outcome);
        }
        if designated.is_none() && self.misses_master(name) {
            self.confirm_hearing().await?;
        }
        let lock = self.node.lock_for_election().await?;
        let group = self.group(name).unwrap_or_default();
        let mut unclean = self.config().unclean;
        let mut alive = self.live().alive(&group.cluster, name, self.now_ms());
        if designated.is_none() {
            alive.extend(self.slow_winner(name, &group));
            let unverified = if unclean { Unverified::Eligible } else { Unverified::Withheld };
            let has_substitute = self.keep_candidates(name, &group, &mut alive, unverified);
            // A substitute is no member, so only an unclean election accepts it.
            unclean |= has_substitute;
        }
        self.commit_election(lock, ChangeRequest::Elect { group: name.to_owned(), by, designate, unclean, alive }).await
    }

    /// Holds an election whose candidates do not depend on the group's present master.
    pub(crate) async fn hold_election(&self, req: ChangeRequest) -> Result<Outcome, NodeError> {
        self.commit_election(self.node.lock_for_election().await?, req).await
    }

    /// Commits the election `req`, whose candidates were chosen under `lock`, and announces the winner.
    pub(crate) async fn commit_election(&self, lock: ElectionLock, req: ChangeRequest) -> Result<Outcome, NodeError> {
        let name = &*req.group().to_owned();
        let inheritance = self.inheritance(&req);
        let outcome = self.node.decide_election(lock, req, inheritance).await?;
        if !outcome.role_changed {
            return Ok(outcome);
        }
        let Some(group) = &outcome.group else { return Ok(outcome) };
        let Some(master) = group.master else {
            warn!(group = name, epoch = group.master_epoch, "broker group has no master");
            return Ok(outcome);
        };
        info!(group = name, master, epoch = group.master_epoch, "master elected");
        if group.sync_state_set.len() > 1 {
            self.tenures().await_winner(name, master, group.master_epoch, self.now_ms());
        }
        if self.config().notify {
            self.notify_brokers(name, group);
        }
        Ok(outcome)
    }

    /// Returns the request that gives the winner of `election` the former SyncStateSet. A broker that reports no
    /// standing starts alone, because it would wait `haMaxTimeSlaveNotCatchup` for the master that it replaces.
    fn inheritance(&self, election: &ChangeRequest) -> Option<ChangeRequest> {
        let name = election.group();
        let before = self.group(name)?;
        // The election is tried on a copy, because both requests are committed together.
        let mut trial = State { groups: [(name.to_owned(), before.clone())].into() };
        let after = trial.apply(election).group?;
        let set = elect::inherited_set(&before, &after)?;
        let master = after.master.filter(|id| self.standing(name, &after, *id).is_some())?;
        Some(ChangeRequest::AlterSyncStateSet {
            group: name.to_owned(),
            master,
            master_epoch: after.master_epoch,
            set_epoch: after.sync_state_set_epoch,
            alive: set.clone(),
            set,
        })
    }

    /// The master, if it counts as alive although it is silent: a broker sends no heartbeats while it opens its store.
    /// Its log is unknown, which does not matter because a live master stays.
    fn slow_winner(&self, name: &str, group: &Group) -> Option<Alive> {
        let id = group.master?;
        let is_silent = self.live().is_silent(&group.cluster, name, id, self.now_ms());
        let may_be_silent = self.tenures().may_be_silent(name, group.master_epoch, self.now_ms());
        (is_silent && may_be_silent).then_some(Alive { id, epoch: -1, max_offset: -1, priority: i32::MAX })
    }

    /// Reduces `alive` to the brokers that may be elected: steps 1 and 2 of [`crate::elect`]. Returns whether the only
    /// candidate is a substitute from outside the SyncStateSet.
    pub(crate) fn keep_candidates(
        &self,
        name: &str,
        group: &Group,
        alive: &mut Vec<Alive>,
        unverified: Unverified,
    ) -> bool {
        let outsiders = hosts::outsiders(self, group);
        let live = self.live();
        let is_unverified = |id| live.is_unverified(&group.cluster, name, id);
        let may_be_withheld = |id| unverified == Unverified::Withheld && is_unverified(id);
        let Screening { substitute, withheld } = elect::keep_candidates(group, alive, may_be_withheld);
        let standing = |id| live.standing(&group.cluster, name, id);
        let is_incomplete = |id| standing(id).is_some_and(|it| it.is_incomplete);
        elect::pass_over(group, alive, is_unverified, is_incomplete);
        let awaits_all = |id| standing(id).is_some_and(|it| it.awaits_all);
        elect::pass_over_outsiders(group, alive, &outsiders, is_unverified, awaits_all);
        // Without `allAckInSyncStateSet`, an impaired member may have messages that the others lack.
        let is_impaired = |id| standing(id).is_some_and(|it| it.is_impaired && it.awaits_all);
        elect::pass_over(group, alive, is_unverified, is_impaired);
        drop(live);
        if let Some(id) = substitute {
            warn!(group = name, id, "electing a replica whose log is newer than that of the only member");
        } else if !withheld.is_empty() && alive.iter().all(|one| !group.sync_state_set.contains(&one.id)) {
            warn!(
                group = name,
                ids = ?withheld,
                "the live members may have lost messages in an unclean stop; start more replicas, or use electMaster");
        }
        substitute.is_some()
    }

    /// Whether the group has a master whose heartbeats this controller does not receive.
    fn misses_master(&self, name: &str) -> bool {
        self.group(name).and_then(|group| group.master).is_some_and(|id| !self.alive_ids_of(name).contains(&id))
    }

    /// Waits for a heartbeat that the election request of broker `id` may have overtaken.
    ///
    /// - In a group that has never had a master, that is its own. The first epoch must be above those in the master's
    ///   log, which only a heartbeat reports. A broker sends one just before it asks, but on another connection.
    /// - Otherwise it is that of a master that does not count as lost. A controller without peers leads as soon as it
    ///   has started, and would depose a sound master that has not yet connected again.
    async fn await_first_heartbeat(&self, name: &str, id: i64) {
        let is_awaited = || match self.group(name) {
            Some(group) if group.is_new() => group.brokers.contains_key(&id) && !self.alive_ids_of(name).contains(&id),
            Some(group) => self.misses_master(name) && !self.needs_master(name, &group),
            None => false,
        };
        let until = Instant::now() + FIRST_HEARTBEAT_MAX;
        while is_awaited() && Instant::now() < until {
            tokio::time::sleep(FIRST_HEARTBEAT_POLL).await;
        }
    }

    fn notify_brokers(&self, name: &str, group: &Group) {
        let living = self.alive_ids(name, &group.cluster);
        let transport = self.config().transport.clone();
        for (_, broker) in group.brokers.iter().filter(|(id, _)| living.contains(id)) {
            tokio::spawn(notify::send(transport.clone(), broker.address.clone(), notify::notice(&transport, group)));
        }
    }

    /// Whether this controller should start an election for the group by itself.
    fn needs_master(&self, name: &str, group: &Group) -> bool {
        let since = self.leads_since_ms.load(Ordering::Acquire);
        if since == NOT_LEADING || group.is_new() {
            return false;
        }
        let now_ms = self.now_ms();
        let live = self.live();
        let alive = live.alive(&group.cluster, name, now_ms);
        match group.master {
            Some(id) if alive.iter().any(|one| one.id == id) => false,
            Some(id) => is_master_lost(&live, name, group, id, since, now_ms),
            None => {
                let unclean = self.config().unclean;
                let eligible =
                    |id: i64| group.sync_state_set.contains(&id) || unclean && group.brokers.contains_key(&id);
                alive.iter().any(|one| eligible(one.id))
            }
        }
    }

    /// Runs an election for each named group that has lost its master or has an eligible candidate again.
    pub(crate) async fn elect_if_needed(&self, names: impl IntoIterator<Item = String>) {
        for name in names {
            if self.group(&name).is_some_and(|group| self.needs_master(&name, &group)) {
                match self.elect(&name, Trigger::MasterLost).await {
                    Ok(outcome) => debug!(group = name, "election: {:?}", outcome.refusal),
                    Err(error) => {
                        self.log_failed_election(&name, &error);
                        continue;
                    }
                }
            }
            self.failed_elections().clear(&name);
        }
    }

    fn log_failed_election(&self, name: &str, error: &NodeError) {
        let since_ms = self.leads_since_ms.load(Ordering::Acquire);
        let led_ms = if since_ms == NOT_LEADING { 0 } else { self.now_ms() - since_ms };
        if self.failed_elections().record(name, error, led_ms) {
            warn!(group = name, %error, "failed to elect a master; retrying");
        } else {
            debug!(group = name, "election failed: {error}");
        }
    }

    fn failed_elections(&self) -> MutexGuard<'_, FailedElections> {
        self.failed_elections.lock().expect("a panic ends the process")
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::group::Broker;
    use uringmq_proto::headers::route::BrokerHeartbeat;

    #[test]
    fn only_the_first_failed_election_of_a_group_is_a_warning() {
        let mut failed = FailedElections::default();
        let warns = ["g", "g", "h"].map(|name| failed.record(name, &NodeError::NoMajority, 0));
        assert_eq!(warns, [true, false, true]);
        failed.clear("g");
        assert!(failed.record("g", &NodeError::NoMajority, 0), "a new outage");
    }

    #[test]
    fn a_change_of_the_leader_is_no_reason_to_warn_of_an_election() {
        let mut failed = FailedElections::default();
        assert!(!failed.record("g", &NodeError::NotLeader(Some(2)), DEFAULT_TIMEOUT_MS));
        assert!(!failed.record("g", &NodeError::NotLeader(None), DEFAULT_TIMEOUT_MS - 1));
        assert!(failed.record("g", &NodeError::NotLeader(None), DEFAULT_TIMEOUT_MS), "it has lost its quorum");
    }

    #[test]
    fn a_leader_trusts_a_timeout_only_if_it_hears_most_replicas_or_has_waited() {
        let broker = |id| (id, Broker { address: String::new(), check_code: String::new() });
        let group = Group { brokers: (1..=3).map(broker).collect(), master: Some(1), ..Group::default() };
        let beat = BrokerHeartbeat {
            cluster_name: "",
            broker_addr: "",
            broker_name: "g",
            broker_id: None,
            epoch: None,
            max_offset: None,
            confirm_offset: None,
            heartbeat_timeout_ms: Some(2_500),
            election_priority: None,
        };
        // The controller has led since 2,000.
        let is_lost = |heartbeats: &[(i64, i64)], now_ms| {
            let mut live = Live::default();
            for (id, at_ms) in heartbeats {
                live.heard(&beat, None, *id, *id as u64, *at_ms);
            }
            live.expire(now_ms);
            is_master_lost(&live, "g", &group, 1, 2_000, now_ms)
        };
        assert!(is_lost(&[(1, 0), (2, 2_900), (3, 2_900)], 3_000));
        assert!(!is_lost(&[(1, 0), (2, 0), (3, 2_900)], 3_000), "the controller may have been cut off");
        assert!(is_lost(&[(1, 2_000), (3, 4_900)], 5_000), "it has heard the master as the leader");
        assert!(!is_lost(&[(2, 2_900), (3, 2_900)], 3_000), "the master may not have connected yet");
        assert!(is_lost(&[], 2_000 + DEFAULT_TIMEOUT_MS));

        let with_silent_slave = |now_ms| is_lost(&[(1, 20_000), (2, 20_400), (3, now_ms)], now_ms);
        assert_eq!([22_600, 30_300, 30_400].map(with_silent_slave), [false, false, true], "it hears only one replica");
    }
}
