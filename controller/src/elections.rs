//! When the leader holds an election, and among whom. The candidates are chosen before the request enters the Raft log,
//! so that controllers of all versions apply the entry alike.
use crate::elect::{self, Alive};
use crate::live::DEFAULT_TIMEOUT_MS;
use crate::node::{ElectionLock, NodeError};
use crate::state::{ChangeRequest, Group, Outcome, State};
use crate::{Controller, NOT_LEADING, notify};
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};
use tracing::{debug, info, warn};

/// Longest wait for a broker's first heartbeat. Brokers wait 3 s for the response to an election.
const FIRST_HEARTBEAT_MAX: Duration = Duration::from_secs(2);
const FIRST_HEARTBEAT_POLL: Duration = Duration::from_millis(10);

/// Whether the group's master may be silent only because this controller has just started.
fn master_may_reconnect(group: &Group, uptime_ms: i64, has_heard: impl Fn(i64) -> bool) -> bool {
    uptime_ms < DEFAULT_TIMEOUT_MS && group.master.is_some_and(|master| !has_heard(master))
}

impl Controller {
    /// Runs an election, and notifies the group's brokers of a new master. `by` is the requesting or designated broker;
    /// it is `None` if this controller starts the election.
    pub(crate) async fn elect(&self, name: &str, by: Option<i64>, designate: bool) -> Result<Outcome, NodeError> {
        self.node.up_to_date().await?;
        if let Some(id) = by {
            self.await_first_heartbeat(name, id).await;
        }
        if let Some(outcome) = self.elect_if_lost(name, by.filter(|_| designate)).await? {
            return Ok(outcome);
        }
        let lock = self.node.lock_for_election().await?;
        let group = self.group(name).unwrap_or_default();
        let mut unclean = self.config().unclean;
        let mut alive = self.live().alive(&group.cluster, name, self.now_ms());
        if !designate || by.is_none() {
            alive.extend(self.slow_winner(name, &group));
            unclean |= self.keep_candidates(name, &group, &mut alive, unclean);
        }
        self.commit_election(lock, ChangeRequest::Elect { group: name.to_owned(), by, designate, unclean, alive }).await
    }

    /// Holds an election whose candidates do not depend on the group's present master.
    pub(crate) async fn hold_election(&self, req: ChangeRequest) -> Result<Outcome, NodeError> {
        self.commit_election(self.node.lock_for_election().await?, req).await
    }

    pub(crate) async fn commit_election(&self, lock: ElectionLock, req: ChangeRequest) -> Result<Outcome, NodeError> {
        let name = &*req.group().to_owned();
        let inheritance = self.inheritance(&req);
        let outcome = self.node.decide_election(lock, req, inheritance).await?;
        let Some(group) = outcome.group.as_ref().filter(|_| outcome.role_changed) else { return Ok(outcome) };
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

    /// Returns the request that gives the winner of `election` the former SyncStateSet. A broker that reports no standing
    /// starts alone, because it would wait `haMaxTimeSlaveNotCatchup` for the master that it replaces.
    fn inheritance(&self, election: &ChangeRequest) -> Option<ChangeRequest> {
        let name = election.group();
        let before = self.group(name)?;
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
    fn slow_winner(&self, name: &str, group: &Group) -> Option<Alive> {
        let id = group.master?;
        let is_silent = self.live().is_silent(&group.cluster, name, id, self.now_ms());
        let may_be_silent = self.tenures().may_be_silent(name, group.master_epoch, self.now_ms());
        (is_silent && may_be_silent).then_some(Alive { id, epoch: -1, max_offset: -1, priority: i32::MAX })
    }

    /// Reduces `alive` to the brokers that may be elected. Returns whether the only candidate is a substitute from
    /// outside the SyncStateSet.
    pub(crate) fn keep_candidates(&self, name: &str, group: &Group, alive: &mut Vec<Alive>, is_forced: bool) -> bool {
        let live = self.live();
        let is_unverified = |id| live.is_unverified(&group.cluster, name, id);
        let (substitute, withheld) = elect::keep_candidates(group, alive, |id| !is_forced && is_unverified(id));
        let standing = |id| live.standing(&group.cluster, name, id);
        elect::rank_last(group, alive, is_unverified, |id| standing(id).is_some_and(|it| it.is_incomplete));
        // Without `allAckInSyncStateSet`, an impaired member may have messages that the others lack.
        let is_impaired = |id| standing(id).is_some_and(|it| it.is_impaired && it.awaits_all);
        elect::rank_last(group, alive, is_unverified, is_impaired);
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

    /// Waits for a heartbeat that the election request of broker `id` may have overtaken.
    ///
    /// - In a group that has never had a master, that is its own. The first epoch must be above those in the master's
    ///   log, which only a heartbeat reports. A broker sends one just before it asks, but on another connection.
    /// - Otherwise it is the master's, if this controller has just started. One without peers leads at once, and
    ///   would depose a sound master that has not yet connected again.
    async fn await_first_heartbeat(&self, name: &str, id: i64) {
        let uptime_ms = self.now_ms();
        let is_awaited = || match self.group(name) {
            Some(group) if group.is_new() => group.brokers.contains_key(&id) && !self.alive_ids_of(name).contains(&id),
            Some(group) => {
                master_may_reconnect(&group, uptime_ms, |id| self.live().has_heard(&group.cluster, name, id))
            }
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

    /// Whether this controller should start an election for the group by itself. A master that has sent it no heartbeat
    /// counts as lost only once this controller has led long enough to receive one.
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
            Some(id) => live.is_lost(&group.cluster, name, id, since) || now_ms - since >= DEFAULT_TIMEOUT_MS,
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
            let Some(group) = self.group(&name) else { continue };
            if !self.needs_master(&name, &group) {
                continue;
            }
            match self.elect(&name, None, false).await {
                Ok(outcome) => debug!(group = name, "election: {:?}", outcome.refusal),
                Err(error) => debug!(group = name, "election failed: {error}"),
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_an_unheard_master_of_a_young_controller_is_awaited() {
        let group = Group { master: Some(1), ..Group::default() };
        assert!(master_may_reconnect(&group, DEFAULT_TIMEOUT_MS - 1, |id| id == 2));
        assert!(!master_may_reconnect(&group, DEFAULT_TIMEOUT_MS, |id| id == 2));
        assert!(!master_may_reconnect(&group, 0, |id| id == 1));
        assert!(!master_may_reconnect(&Group::default(), 0, |_| false));
    }
}
