//! Elections that replace a live master: at its own request, at an operator's, or because it does not serve. The
//! successor must have responded just now, since a broker that dies silently counts as alive until its heartbeats time
//! out.
//!
//! A handover has three steps. A *roll call* finds the members that respond, the master completes its sends
//! (`PREPARE_HAND_OVER`), and an election is held among only those members. A master that resigns, or that has not
//! taken over, skips the second step.
//!
//! A broker's heartbeats carry its *standing*. It is *incomplete* if it lacks data that a peer may have, *impaired* if
//! it would serve badly, and *fit* if it is neither. An unfit master asks for *relief*. A winner has *taken over* once
//! it reports that it serves in its epoch. [`crate::elect`] defines *unverified*.
use crate::elect::{self, Alive};
use crate::elections::Unverified;
use crate::node::NodeError;
use crate::state::{ChangeRequest, Group, Outcome};
use crate::{Controller, NOT_LEADING, hosts, reach};
use std::collections::BTreeSet;
use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};
use thiserror::Error;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};
use tracing::{debug, warn};
use uringmq_net::client::Request;
use uringmq_net::tokio::{Client, connect_peer};
use uringmq_proto::codes::request;
use uringmq_proto::command::OwnedCommand;
use uringmq_proto::headers::controller::HAND_OVER_PREPARATION_MS;
use uringmq_proto::standing::HOLDERS;
use uringmq_security::Transport;
use uringmq_security::tls::Purpose;

const PREPARATION_MAX: Duration = Duration::from_millis(HAND_OVER_PREPARATION_MS + 200);
/// How long a roll call waits for the best candidate before another one will do.
const BEST_RESPONSE_MAX: Duration = Duration::from_millis(500);
/// How long it waits for any. This spans a heartbeat, which stands in for the response of an unreachable broker.
const ANY_RESPONSE_MAX: Duration = Duration::from_millis(1100);
const RESPONSE_POLL: Duration = Duration::from_millis(1);
/// How often the leader looks for live masters to replace.
const REVIEW_INTERVAL: Duration = Duration::from_millis(500);

/// Why the broker that an operator has named is not elected.
#[derive(Debug, Error)]
pub(crate) enum Objection {
    #[error("it is incomplete, and member {0} is not; `uringmq admin doctor` shows what it lacks")]
    Incomplete(i64),
    #[error("it does not respond")]
    Silent,
    #[error("it lacks the end of the master's log")]
    Behind,
}

impl Controller {
    /// Elects another member in place of the resigning master `id`, if at least `replicas` other brokers are alive.
    /// Otherwise nothing changes.
    pub(crate) async fn accept_resignation(&self, name: &str, id: i64, replicas: usize) -> Result<Outcome, NodeError> {
        self.node.up_to_date().await?;
        let group = self.group(name).unwrap_or_default();
        let others = self.alive_ids_of(name).into_iter().filter(|other| *other != id).count();
        let mut successors = BTreeSet::new();
        if group.master == Some(id) && others >= replicas {
            successors = self.roll_call(name, &group, self.verified_slaves(name, &group)).await;
        }
        self.replace_master(name, &group, id, &successors).await
    }

    /// Checks the broker that an operator has named, and lets a live master complete its sends. The caller then holds
    /// the election, which also decides on a broker that is no live slave in the SyncStateSet.
    /// `enableElectUncleanMaster` overrides all objections.
    pub(crate) async fn prepare_designation(&self, name: &str, id: i64) -> Result<(), Objection> {
        let group = self.group(name).unwrap_or_default();
        if !self.live_slaves(name, &group).contains(&id) {
            return Ok(());
        }
        let master = group.master.filter(|master| self.alive_ids_of(name).contains(master));
        let standing = |id| self.standing(name, &group, id);
        let is_incomplete = |id| standing(id).is_some_and(|it| it.is_incomplete);
        let complete = self.verified_slaves(name, &group).into_iter().chain(master).find(|id| !is_incomplete(*id));
        let is_forced = self.config().unclean;
        if !is_forced
            && is_incomplete(id)
            && let Some(other) = complete
        {
            return Err(Objection::Incomplete(other));
        }
        let Some(master) = master else { return Ok(()) };
        // A master without a standing, such as Apache's, hands over unchecked.
        let master_standing = standing(master);
        let is_checked = master_standing.is_some() && !is_forced;
        if is_checked && self.roll_call(name, &group, [id].into()).await.is_empty() {
            return Err(Objection::Silent);
        }
        let is_behind = self.prepare_master(name, &group).await.is_some_and(|holders| !holders.contains(&id));
        let has_all_acknowledged = master_standing.is_some_and(|it| it.awaits_all);
        if is_checked && is_behind && !has_all_acknowledged {
            return Err(Objection::Behind);
        }
        Ok(())
    }

    /// Replaces winners that do not take over, and masters that ask for relief or that replicas cannot reach.
    pub(crate) async fn review_masters(self: Arc<Self>) {
        let mut ticks = self.clock.ticks(REVIEW_INTERVAL);
        loop {
            ticks.tick().await;
            if self.leads_since_ms.load(Ordering::Acquire) == NOT_LEADING {
                continue;
            }
            for name in self.group_names() {
                if let Err(error) = self.review_master(&name).await {
                    debug!(group = name, "election failed: {error}");
                }
            }
        }
    }

    async fn review_master(&self, name: &str) -> Result<(), NodeError> {
        let group = self.group(name).unwrap_or_default();
        let Some(id) = group.master else { return Ok(()) };
        if group.sync_state_set.len() <= 1 {
            return Ok(()); // nobody could replace it
        }
        let Some(standing) = self.standing(name, &group, id) else { return Ok(()) };
        let has_led = standing.led_epoch == group.master_epoch;
        if standing.wants_relief {
            let mut fit = self.fit_slaves(name, &group);
            fit.retain(|other| !self.tenures().is_resting(name, *other, self.now_ms()));
            // A master that has not taken over counts as one that has acknowledged nothing.
            let is_replicated = standing.awaits_all || !has_led;
            if self.relieve(name, &group, id, fit, is_replicated).await? {
                warn!(group = name, id, "replaced a master that is incomplete or impaired");
                self.tenures().record_relief(name, id, self.now_ms());
                return Ok(());
            }
        }
        let better = self.better_reached(name, &group, id);
        let is_unreached = has_led && !better.is_empty();
        let stays_unreached = self.tenures().stays_unreached(name, group.master_epoch, is_unreached, self.now_ms());
        if stays_unreached && self.relieve(name, &group, id, better, standing.awaits_all).await? {
            warn!(group = name, id, "replaced a master whose broker port other replicas cannot reach");
        }
        if !has_led {
            self.tenures().await_winner(name, id, group.master_epoch, self.now_ms());
            let slaves = self.live_slaves(name, &group);
            let next = self.tenures().next_in_turn(name, slaves, self.now_ms());
            let next = self.roll_call(name, &group, next).await;
            if !next.is_empty() && self.replace_master(name, &group, id, &next).await?.role_changed {
                warn!(group = name, id, "replaced a master that did not start, or that no member followed");
            }
        }
        Ok(())
    }

    /// The slaves for which a master that still serves is worth replacing.
    fn fit_slaves(&self, name: &str, group: &Group) -> BTreeSet<i64> {
        let mut fit = &self.verified_slaves(name, group) - &hosts::outsiders(self, group);
        fit.retain(|id| self.standing(name, group, *id).is_some_and(|it| it.is_fit()));
        fit
    }

    /// The fit members that more replicas reach than the `master`.
    fn better_reached(&self, name: &str, group: &Group, master: i64) -> BTreeSet<i64> {
        let unreached_by = |id: &i64| Some((*id, self.standing(name, group, *id)?.unreached));
        let unreached = group.brokers.keys().filter_map(unreached_by).collect();
        reach::better_reached(master, self.fit_slaves(name, group), &unreached)
    }

    /// Hands the role of master `id` to one of `members`, and returns whether it did. `is_replicated` says that every
    /// member has all that the master has acknowledged.
    async fn relieve(
        &self,
        name: &str,
        group: &Group,
        id: i64,
        members: BTreeSet<i64>,
        is_replicated: bool,
    ) -> Result<bool, NodeError> {
        let mut successors = self.roll_call(name, group, members).await;
        if successors.is_empty() {
            return Ok(false);
        }
        let holders = self.prepare_master(name, group).await.unwrap_or_default();
        successors.retain(|other| is_replicated || holders.contains(other));
        Ok(self.replace_master(name, group, id, &successors).await?.role_changed)
    }

    /// Elects one of `successors` in place of master `id`, unless the group has had an election since it was `seen`.
    async fn replace_master(
        &self,
        name: &str,
        seen: &Group,
        id: i64,
        successors: &BTreeSet<i64>,
    ) -> Result<Outcome, NodeError> {
        let lock = self.node.lock_for_election().await?;
        let group = self.group(name).filter(|group| group.master_epoch == seen.master_epoch);
        let alive = group.map(|group| self.candidates_among(name, &group, successors)).unwrap_or_default();
        // The master is not among the candidates, so it loses. Because `by` names a broker, an election without a
        // candidate is refused, and leaves that master in place.
        let req =
            ChangeRequest::Elect { group: name.to_owned(), by: Some(id), designate: false, unclean: false, alive };
        self.commit_election(lock, req).await
    }

    fn candidates_among(&self, name: &str, group: &Group, ids: &BTreeSet<i64>) -> Vec<Alive> {
        let mut alive = self.live().alive(&group.cluster, name, self.now_ms());
        alive.retain(|one| ids.contains(&one.id));
        self.keep_candidates(name, group, &mut alive, Unverified::Withheld);
        alive
    }

    /// The live members of the SyncStateSet, without the master.
    fn live_slaves(&self, name: &str, group: &Group) -> BTreeSet<i64> {
        let mut ids = &self.alive_ids(name, &group.cluster) & &group.sync_state_set;
        ids.retain(|id| group.master != Some(*id));
        ids
    }

    fn verified_slaves(&self, name: &str, group: &Group) -> BTreeSet<i64> {
        let mut ids = self.live_slaves(name, group);
        ids.retain(|id| !self.live().is_unverified(&group.cluster, name, *id));
        ids
    }

    /// Returns those of `ids` that respond to a request, with any code, or send a heartbeat meanwhile. It does not wait
    /// for brokers that would lose the election anyway.
    async fn roll_call(&self, name: &str, group: &Group, ids: BTreeSet<i64>) -> BTreeSet<i64> {
        let Some(best) = elect::best_candidate(&self.candidates_among(name, group, &ids), |_| true) else {
            return BTreeSet::new();
        };
        // An unverified log wins only in a comparison with the others.
        let awaited = if self.live().is_unverified(&group.cluster, name, best) { ids.clone() } else { [best].into() };
        let begun = Instant::now();
        let begun_ms = self.now_ms();
        let mut calls = JoinSet::new();
        for (&id, broker) in group.brokers.iter().filter(|(id, _)| ids.contains(id)) {
            let transport = self.config().transport.clone();
            let address = broker.address.clone();
            calls.spawn(async move { call(&transport, &address, request::GET_BROKER_EPOCH_CACHE).await.map(|_| id) });
        }
        let mut present = BTreeSet::new();
        loop {
            sleep(RESPONSE_POLL).await;
            while let Some(joined) = calls.try_join_next() {
                if let Ok(Ok(id)) = joined {
                    present.insert(id);
                }
            }
            present.extend(ids.iter().filter(|id| self.live().is_heard_after(&group.cluster, name, **id, begun_ms)));
            let limit = if present.is_empty() { ANY_RESPONSE_MAX } else { BEST_RESPONSE_MAX };
            if present.is_superset(&awaited) || begun.elapsed() >= limit {
                return present;
            }
        }
    }

    /// Lets the master complete its sends before an election. Returns the members that have its whole log, if it names
    /// them. Apache's broker does not know `PREPARE_HAND_OVER`.
    async fn prepare_master(&self, name: &str, group: &Group) -> Option<BTreeSet<i64>> {
        let address = group.master_address()?;
        let transport = self.config().transport.clone();
        let response = timeout(PREPARATION_MAX, call(&transport, address, request::PREPARE_HAND_OVER)).await;
        match response.unwrap_or_else(|late| Err(late.into())) {
            Ok(response) => Some(response.get(HOLDERS)?.split(',').filter_map(|id| id.parse().ok()).collect()),
            Err(error) => {
                warn!(group = name, address, %error, "the master did not prepare for the election; its last sends may fail");
                None
            }
        }
    }
}

async fn call(transport: &Transport, address: &str, code: i32) -> io::Result<OwnedCommand> {
    let mut client = Client::new(connect_peer(address, transport.client_tls(Purpose::Remoting)).await?);
    client.call(Request { code, ext: &[], body: &[], signer: transport.credentials() }).await.map_err(io::Error::other)
}
