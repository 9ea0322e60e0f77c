//! Applies the [rules] on which controller leads. openraft's election timer knows nothing of brokers, so it is off,
//! and this module starts the campaigns.
//!
//! A controller *hears* a broker whose heartbeats and requests reach it. Its *outlook* is what it reports to its peers:
//! how many brokers it hears, and whether it has a leader. A leader is *outdone* while a peer that could lead hears
//! more brokers, and *gives way* if that lasts.
mod reports;
pub mod rules;

use crate::Controller;
use crate::node::{ELECTION_MS_MAX, ELECTION_MS_MIN, NodeError};
use crate::raft::Vote;
use openraft::async_runtime::{TokioInstant, WatchReceiver};
use openraft::raft::VoteRequest;
pub(crate) use reports::OUTLOOK_REQUEST;
use reports::Reports;
pub(crate) use rules::Hearing;
use rules::{Outlook, Survey};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use tokio::time::sleep;
use tracing::{info, warn};

const TICK: Duration = Duration::from_millis(100);
/// How often the peers are asked while nothing is amiss. Otherwise they are asked at each tick.
const CALM_REFRESH_MS: i64 = 500;
/// How long a connection for those requests is used. With TLS, each new one costs a handshake.
const CALM_CONNECTION_AGE: Duration = Duration::from_secs(10);
/// The same while the lead may soon change.
const CONTESTED_CONNECTION_AGE: Duration = Duration::from_secs(1);
/// A leader that is silent for this long has missed a heartbeat. A new connection then succeeds or times out before
/// [`LEASE_MS`] ends.
const OVERDUE_MS: i64 = 700;
/// How long openraft refuses votes after it has heard its leader.
const LEASE_MS: i64 = ELECTION_MS_MAX as i64;
/// How long a campaign has to succeed.
const CAMPAIGN_MS: i64 = ELECTION_MS_MIN as i64;
/// How long a better candidate has to win.
const DEFERRAL_MS: i64 = 2_000;
/// How long a peer must hear more brokers before the leader gives way. It exceeds the time between a broker's
/// heartbeats, by which the controllers may differ on when that broker has died.
const OUTDONE_MS: i64 = 1_500;
/// How long a controller leads regardless, if it has given way and nobody else has taken over.
const REST_MS: i64 = 30_000;
const RECHECK: Duration = Duration::from_millis(20);
/// A leader steps down by voting for this number in its own term. openraft ranks that vote above the leader's own and
/// below any of the next term. openraft's own transfer needs a request that a peer may lack, and leaves the leader
/// refusing all requests if it fails.
const NOBODY: u64 = u64::MAX;

#[derive(Default)]
pub(crate) struct Lead {
    reports: Reports,
    has_leader: AtomicBool,
    /// It has given way in vain, so the peer that hears more cannot lead.
    is_resting: AtomicBool,
}

/// When each condition began, on the controller's clock.
#[derive(Default)]
struct Times {
    /// openraft's time of the last contact with a leader or a candidate. It changes with each contact.
    contact: Option<TokioInstant>,
    contact_ms: i64,
    refreshed_ms: i64,
    could_win_ms: Option<i64>,
    outdone_ms: Option<i64>,
    gave_way_ms: Option<i64>,
}

/// Returns for how long a condition has held, or `None` if it does not hold now.
fn lasted_ms(since_ms: &mut Option<i64>, holds: bool, now_ms: i64) -> Option<i64> {
    *since_ms = if holds { since_ms.or(Some(now_ms)) } else { None };
    since_ms.map(|since_ms| now_ms - since_ms)
}

impl Controller {
    fn survey(&self) -> Survey {
        let metrics = self.node.metrics();
        let (voters, was_voter) = {
            let now = metrics.borrow_watched();
            let was_voter = now.committed_membership_config.voter_ids().any(|voter| voter == self.node.number);
            (now.membership_config.get_joint_config().clone(), was_voter)
        };
        let own = Outlook {
            has_leader: self.lead.has_leader.load(Ordering::Relaxed),
            reaches_majority: false,
            brokers: self.live().count_in_touch(self.now_ms()),
            last_log: self.node.raft.data_metrics().borrow_watched().last_log,
        };
        let mut survey = Survey { number: self.node.number, own, peers: self.lead.reports.latest(), voters, was_voter };
        survey.own.reaches_majority = survey.reaches_majority();
        survey
    }

    /// The body of the response to a peer that asks for this controller's outlook.
    pub(crate) fn outlook(&self) -> Vec<u8> {
        serde_json::to_vec(&self.survey().own).expect("serializable as JSON")
    }

    fn refresh_reports(&self) {
        self.lead.reports.refresh(&self.config(), &self.node.members().all);
    }

    fn better_leader(&self) -> Option<u64> {
        if self.lead.is_resting.load(Ordering::Relaxed) { None } else { self.survey().better_leader() }
    }

    /// Call before a decision that takes a broker for dead. Fails if a peer that could lead keeps hearing more brokers.
    pub(crate) async fn confirm_hearing(&self) -> Result<(), NodeError> {
        let until_ms = self.now_ms() + OUTDONE_MS;
        while self.better_leader().is_some() {
            if self.now_ms() >= until_ms {
                return Err(NodeError::NotLeader(None));
            }
            self.refresh_reports();
            sleep(RECHECK).await;
        }
        Ok(())
    }

    /// Runs until Raft stops.
    pub(crate) async fn mind_the_lead(self: Arc<Self>) {
        let mut times = Times::default();
        let raft = &self.node.raft;
        let mut ticks = self.clock.ticks(TICK);
        while let Ok((vote, contact, role)) =
            raft.with_raft_state(|state| (*state.vote_ref(), state.vote_last_modified(), state.server_state)).await
        {
            let now_ms = self.now_ms();
            if contact != times.contact {
                (times.contact, times.contact_ms) = (contact, now_ms);
            }
            let is_calm = if role.is_leader() {
                self.tick_as_leader(&mut times, vote).await
            } else {
                self.tick_as_follower(&mut times, vote).await
            };
            if !is_calm || now_ms - times.refreshed_ms >= CALM_REFRESH_MS {
                times.refreshed_ms = now_ms;
                self.refresh_reports();
            }
            let is_leader_overdue = !role.is_leader() && now_ms - times.contact_ms >= OVERDUE_MS;
            let is_contested = is_leader_overdue || self.survey().is_contested();
            let age_max = if is_contested { CONTESTED_CONNECTION_AGE } else { CALM_CONNECTION_AGE };
            self.lead.reports.reconnect(&self.config(), age_max);
            ticks.tick().await;
        }
    }

    /// Gives way to a better leader. Returns whether nothing is amiss.
    async fn tick_as_leader(&self, times: &mut Times, vote: Vote) -> bool {
        let now_ms = self.now_ms();
        times.could_win_ms = None;
        // The winner of a campaign has no responses from a quorum yet.
        let is_new = now_ms - times.contact_ms < CAMPAIGN_MS;
        self.lead.has_leader.store(is_new || self.node.has_quorum(), Ordering::Relaxed);
        let is_resting = times.gave_way_ms.is_some_and(|at_ms| now_ms - at_ms < REST_MS);
        self.lead.is_resting.store(is_resting, Ordering::Relaxed);
        let better = self.better_leader();
        let outdone_ms = lasted_ms(&mut times.outdone_ms, better.is_some(), now_ms);
        if let Some(peer) = better
            && outdone_ms.is_some_and(|lasted_ms| lasted_ms >= OUTDONE_MS)
        {
            let request = VoteRequest {
                vote: Vote::new(vote.leader_id.term, NOBODY),
                last_log_id: self.survey().own.last_log,
                // Without its own consent, a leader refuses votes while a majority responds to it.
                leadership_transfer_from: Some(vote),
            };
            if self.node.raft.vote(request).await.is_ok_and(|response| response.vote_granted) {
                warn!("controller n{peer} hears brokers that this one does not; giving up the lead");
                times.gave_way_ms = Some(now_ms);
            }
        }
        better.is_none()
    }

    /// Campaigns if the leader is silent and the peers agree. Returns whether nothing is amiss.
    async fn tick_as_follower(&self, times: &mut Times, vote: Vote) -> bool {
        let now_ms = self.now_ms();
        let silent_ms = now_ms - times.contact_ms;
        // A vote that is not committed went to a candidate, which counts as the leader while it campaigns.
        let patience_ms = if vote.committed { LEASE_MS } else { CAMPAIGN_MS };
        // The only voter has nobody to wait for.
        let is_only_voter = self.node.members().voters.iter().eq([&self.node.number]);
        let has_leader = silent_ms < patience_ms && !is_only_voter;
        times.outdone_ms = None;
        if has_leader && vote.committed {
            times.gave_way_ms = None;
        }
        self.lead.has_leader.store(has_leader, Ordering::Relaxed);
        self.node.set_silent_term(if has_leader { None } else { Some(vote.leader_id.term) });
        let survey = self.survey();
        let would_win = survey.would_win();
        if let Some(waited_ms) = lasted_ms(&mut times.could_win_ms, would_win, now_ms)
            && (survey.better_candidate().is_none() || waited_ms >= DEFERRAL_MS)
        {
            info!(silent_ms, "a majority of the controllers has no leader; campaigning");
            let _ = self.node.raft.trigger().elect(false).await; // fails only if Raft is shutting down
        }
        has_leader
    }
}
