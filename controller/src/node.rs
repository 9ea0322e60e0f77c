//! This controller's Raft node. It starts openraft on the stored files, appends requests to the log and reports the
//! leader.
use crate::config::ControllerConfig;
use crate::peers::Peers;
use crate::raft::chunks::Partial;
use crate::raft::journal::DiskError;
use crate::raft::log_store::{LogStore, blocking};
use crate::raft::machine::{Applied, Machine};
use crate::raft::network::Network;
use crate::raft::{Membership, Raft, Types};
use crate::state::{ChangeRequest, Outcome};
use futures_util::TryStreamExt;
use openraft::async_runtime::WatchReceiver;
use openraft::errors::{ClientWriteError, Fatal, LinearizableReadError, RaftError};
use openraft::raft::WriteOption;
use openraft::type_config::alias::WatchReceiverOf;
use openraft::{
    BasicNode, ChangeMembers, Config, EntryPayload, Instant, LinearizerOption, Precondition, RaftMetrics, ReadPolicy,
    SnapshotPolicy,
};
use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;
use thiserror::Error;
use tokio::sync::{OwnedRwLockWriteGuard, RwLock, RwLockReadGuard};
use tracing::{info, warn};

/// The interval of the Raft leader's heartbeats. openraft also takes it for the time that one may take.
const HEARTBEAT_MS: u64 = 300;
/// How long a read waits for a majority to confirm the leader. Its heartbeat follows the one that is in flight.
const CONFIRMATION_MAX: Duration = Duration::from_millis(2 * HEARTBEAT_MS);
/// The shortest Raft election timeout. openraft also takes it for the time that a vote may take.
pub(crate) const ELECTION_MS_MIN: u64 = 1_000;
/// The longest Raft election timeout. openraft also takes it for the leader's lease.
pub(crate) const ELECTION_MS_MAX: u64 = 2_000;
/// The longest wait for a quorum, the same as in Apache's controller.
const QUORUM_TIMEOUT: Duration = Duration::from_secs(5);
/// The log entries kept although a snapshot covers them, so that a slightly lagging follower needs no snapshot.
const ENTRIES_KEPT: u64 = 100;
const NO_TERM: u64 = u64::MAX;

/// Why a controller does not start.
#[derive(Debug, Error)]
pub(crate) enum NodeStartError {
    #[error(transparent)]
    Disk(#[from] DiskError),
    #[error("controllerDLegerPeers names {configured}, but {dir} belongs to the group of {stored}")]
    Members { configured: String, stored: String, dir: String },
    #[error("failed to start Raft: {0}")]
    Raft(String),
}

/// Why a request could not be decided here.
#[derive(Debug, Error)]
pub(crate) enum NodeError {
    #[error("this controller is not the leader{}", leader_text(*.0))]
    NotLeader(Option<u64>),
    #[error("no controller quorum within {} s; the request may still be applied later", QUORUM_TIMEOUT.as_secs())]
    NoMajority,
    #[error("this controller has failed: {0}")]
    Failed(String),
}

fn leader_text(leader: Option<u64>) -> String {
    leader.map_or("; no leader is known".to_owned(), |number| format!("; the leader is n{number}"))
}

type Metrics = RaftMetrics<Types>;
type WriteError = RaftError<Types, ClientWriteError<Types>>;

/// The controller membership, according to this controller's Raft log.
pub(crate) struct Members {
    /// Voters and learners.
    pub all: Peers,
    /// The voting members. During a membership change, both the old and the new voters.
    pub voters: BTreeSet<u64>,
    pub is_joint: bool,
    /// Whether the membership has changed since the Raft group was created.
    pub have_changed: bool,
}

/// While this is held, no other request is decided, and no broker is told the state of its group.
pub(crate) type ElectionLock = OwnedRwLockWriteGuard<()>;

/// This controller's Raft node.
pub(crate) struct Node {
    pub raft: Raft,
    pub number: u64,
    pub group: String,
    /// The peers from `controllerDLegerPeers`. The Raft log decides the actual membership.
    pub peers: Peers,
    pub partial_snapshot: Mutex<Partial>,
    machine: Machine,
    /// An election can take two entries. A winner that saw the state between them would take itself for the only
    /// member, and acknowledge without members that can still be elected.
    electing: Arc<RwLock<()>>,
    /// The term whose leader this follower no longer hears, or [`NO_TERM`].
    silent_term: AtomicU64,
    _lock: File,
}

impl Node {
    /// Opens the stored files and starts Raft. The caller passes the directory's `lock`. Closing that and locking again
    /// could fail, because a child process that is being started shares the lock until `exec`.
    ///
    /// # Errors
    /// Fails if the files are unusable, if Raft cannot start, or if the files list other members but no peers are
    /// configured.
    pub(crate) async fn start(config: &ControllerConfig, lock: File) -> Result<Node, NodeStartError> {
        let dir = config.own_dir();
        let number = config.number();
        let peers = config.all_peers();
        let shown = dir.display().to_string();
        let (log, machine) =
            blocking(move || Ok::<_, DiskError>((LogStore::open(&dir)?, Machine::open(&dir)?))).await?;
        let members = members(number, &peers, config);
        let is_new = log.is_new() && machine.applied().last.is_none();
        if is_new {
            log.found(members.clone().into()).await?;
        }
        let network = Network {
            group: config.group.clone(),
            peers: peers.clone(),
            transport: config.transport.clone(),
            pool: Arc::default(),
        };
        let settings = Arc::new(settings(config).validate().map_err(|error| NodeStartError::Raft(error.to_string()))?);
        let raft_error = |error: &dyn std::fmt::Display| NodeStartError::Raft(error.to_string());
        let raft = Raft::new(number, settings, network, log, machine.clone()).await.map_err(|e| raft_error(&e))?;
        let stored = raft.with_raft_state(|state| BTreeSet::from_iter(state.membership_state.effective().voter_ids()));
        let stored = stored.await.map_err(|e| raft_error(&e))?;
        let is_voter = stored.contains(&number);
        // `stored` is empty if only a vote was saved. The log, including the membership, then comes from the leader.
        if !stored.is_empty() && !stored.iter().eq(members.keys()) {
            let names = |numbers: Vec<&u64>| numbers.iter().map(|n| format!("n{n}")).collect::<Vec<_>>().join(",");
            let configured = names(members.keys().collect());
            let stored = names(stored.iter().collect());
            if peers.is_empty() {
                let _ = raft.shutdown().await; // startup fails anyway, so ignore errors
                return Err(NodeStartError::Members { configured: "nobody".to_owned(), stored, dir: shown });
            }
            if config.is_of_node {
                info!("the members are {stored}");
            } else if is_voter {
                warn!(
                    "controllerDLegerPeers names {configured}, but the members are {stored}; `uringmq admin` changes them"
                );
            } else {
                warn!("n{number} takes no part unless `uringmq admin addController` adds it; the members are {stored}");
            }
        }
        let is_only_voter = is_voter && stored.len() == 1;
        if is_new || is_only_voter {
            raft.trigger().elect(false).await.map_err(|e| raft_error(&e))?;
        }
        if is_only_voter {
            // It leads before it gets its first request. If Raft fails instead, `Controller::watch` reports why.
            let _ = raft.metrics().wait_until(|now| now.state.is_leader()).await;
        }
        info!(dir = shown, "controller n{number} of group {}, peers {}", config.group, peers.to_listing());
        Ok(Node {
            raft,
            number,
            group: config.group.clone(),
            peers,
            partial_snapshot: Mutex::default(),
            machine,
            electing: Arc::default(),
            silent_term: AtomicU64::new(NO_TERM),
            _lock: lock,
        })
    }

    /// Locks the applied state. Hold the guard only briefly.
    pub(crate) fn applied(&self) -> MutexGuard<'_, Applied> {
        self.machine.applied()
    }

    pub(crate) fn metrics(&self) -> WatchReceiverOf<Types, Metrics> {
        self.raft.metrics()
    }

    pub(crate) fn members(&self) -> Members {
        let stored = self.raft.metrics().borrow_watched().membership_config.clone();
        let all = self.peers.locate(stored.membership());
        Members {
            all: if all.is_empty() { self.peers.clone() } else { all },
            voters: stored.voter_ids().collect(),
            is_joint: stored.membership().get_joint_config().len() > 1,
            have_changed: stored.log_id().is_some_and(|id| id.index > 0),
        }
    }

    /// On the leader: returns the number of log entries that a member has not confirmed.
    pub(crate) fn entries_behind(&self, number: u64) -> u64 {
        let metrics = self.raft.metrics();
        let now = metrics.borrow_watched();
        let matched = now.replication.as_ref().and_then(|all| *all.get(&number)?);
        let count = |last: Option<u64>| last.map_or(0, |index| index + 1);
        count(now.last_log_index).saturating_sub(count(matched.map(|id| id.index)))
    }

    /// Commits a change of the learners or the addresses. Once this returns, [`Node::members`] reflects it.
    pub(crate) async fn change_members(&self, change: ChangeMembers<u64, BasicNode>) -> Result<(), NodeError> {
        let changed = async {
            let keeps_removed_as_learners = false;
            let written = self.raft.change_membership(change, keeps_removed_as_learners).await?;
            let shown = |now: &Metrics| now.last_applied >= Some(written.log_id);
            let _ = self.raft.metrics().wait_until(shown).await; // fails only if Raft is shutting down
            Ok(())
        };
        written(changed).await
    }

    /// Replaces the voters, always through a joint membership. openraft would drop a single voter in one entry. If that
    /// entry were never committed, it would hide a voter for which [`crate::raft::rejoin`] must wait.
    pub(crate) async fn set_voters(&self, voters: BTreeSet<u64>) -> Result<(), NodeError> {
        let old = self.raft.metrics().borrow_watched().membership_config.clone();
        let nodes = BTreeMap::from_iter(old.nodes().map(|(number, node)| (*number, node.clone())));
        let joint = Membership::new(vec![old.voter_ids().collect(), voters], nodes)
            .map_err(|error| NodeError::Failed(error.to_string()))?;
        let unchanged = Precondition::LastMembershipLogId { last_membership_log_id: *old.log_id() };
        written(self.raft.append_membership(joint, EntryPayload::Blank, [unchanged])).await?;
        self.keep_new_voters().await
    }

    /// Completes an interrupted change of the voters, if there is one.
    pub(crate) async fn leave_joint(&self) -> Result<(), NodeError> {
        if self.members().is_joint {
            self.keep_new_voters().await?;
            info!("completed an interrupted change; the controllers are {}", self.members().all.to_listing());
        }
        Ok(())
    }

    /// Makes the new voters of a joint membership the only ones.
    async fn keep_new_voters(&self) -> Result<(), NodeError> {
        // A change that adds nobody only makes openraft take the next step.
        self.change_members(ChangeMembers::AddVoterIds(BTreeSet::new())).await
    }

    /// Returns the leader, as far as this controller knows. It reports none once the leader or its quorum has been
    /// silent for long enough to elect another. A non-voter may get no updates, so it reports no leader.
    pub(crate) fn leader(&self) -> Option<u64> {
        let has_quorum = self.has_quorum();
        let metrics = self.raft.metrics();
        let now = metrics.borrow_watched();
        let leader = now.current_leader?;
        let is_heard = if leader == self.number {
            has_quorum
        } else {
            self.silent_term.load(Ordering::Relaxed) != now.current_term
        };
        let votes = |number: u64| now.membership_config.voter_ids().any(|voter| voter == number);
        (is_heard && votes(leader) && votes(self.number)).then_some(leader)
    }

    /// Whether this controller leads, and a quorum has responded within its lease.
    pub(crate) fn has_quorum(&self) -> bool {
        let metrics = self.raft.metrics();
        let now = metrics.borrow_watched();
        let is_only_voter = now.membership_config.voter_ids().eq([self.number]);
        let is_confirmed =
            now.last_quorum_acked.is_some_and(|at| at.elapsed() <= Duration::from_millis(ELECTION_MS_MAX));
        now.state.is_leader() && (is_only_voter || is_confirmed)
    }

    pub(crate) fn set_silent_term(&self, term: Option<u64>) {
        self.silent_term.store(term.unwrap_or(NO_TERM), Ordering::Relaxed);
    }

    /// Confirms leadership for a linearizable read. Once this returns, [`Node::applied`] includes everything committed
    /// before the call.
    pub(crate) async fn up_to_date(&self) -> Result<(), NodeError> {
        let option = LinearizerOption::from(ReadPolicy::ReadIndex).with_wait_timeout(CONFIRMATION_MAX);
        match tokio::time::timeout(QUORUM_TIMEOUT, self.raft.ensure_linearizable(option)).await {
            Err(_) => Err(NodeError::NoMajority),
            Ok(Ok(_)) => Ok(()),
            Ok(Err(RaftError::APIError(LinearizableReadError::ForwardToLeader(to)))) => {
                Err(NodeError::NotLeader(to.leader_id))
            }
            Ok(Err(RaftError::APIError(LinearizableReadError::QuorumNotEnough(_)))) => Err(NodeError::NotLeader(None)),
            Ok(Err(RaftError::Fatal(why))) => Err(NodeError::Failed(why.to_string())),
        }
    }

    /// Like [`Node::up_to_date`]. While the guard is held, the state also shows no unfinished election.
    pub(crate) async fn between_elections(&self) -> Result<RwLockReadGuard<'_, ()>, NodeError> {
        self.up_to_date_under(self.electing.read()).await
    }

    pub(crate) async fn lock_for_election(&self) -> Result<ElectionLock, NodeError> {
        self.up_to_date_under(self.electing.clone().write_owned()).await
    }

    async fn up_to_date_under<G>(&self, lock: impl Future<Output = G>) -> Result<G, NodeError> {
        // A former leader may hold the lock until it learns what became of its entries. Callers must not wait for that.
        if self.leader() != Some(self.number) {
            self.up_to_date().await?;
        }
        let guard = tokio::time::timeout(QUORUM_TIMEOUT, lock).await.map_err(|_| NodeError::NoMajority)?;
        self.up_to_date().await?;
        Ok(guard)
    }

    /// Evaluates a request, and commits it through the Raft log if it changes the state. The returned outcome is final.
    pub(crate) async fn decide(&self, req: ChangeRequest) -> Result<Outcome, NodeError> {
        let _guard = self.between_elections().await?;
        match self.outcome_without_change(&req) {
            Some(outcome) => Ok(outcome),
            None => Ok(written(self.raft.client_write(req)).await?.data),
        }
    }

    /// Like [`Node::decide`], but commits `sequel` directly after the election. If leadership changes between the two,
    /// the next leader commits the sequel before its first response, or never.
    pub(crate) async fn decide_election(
        &self,
        lock: ElectionLock,
        election: ChangeRequest,
        sequel: Option<ChangeRequest>,
    ) -> Result<Outcome, NodeError> {
        if let Some(outcome) = self.outcome_without_change(&election) {
            return Ok(outcome);
        }
        let Some(sequel) = sequel else { return Ok(written(self.raft.client_write(election)).await?.data) };
        let raft = self.raft.clone();
        // The task keeps the lock after a timeout, because the entries may still be committed.
        let both = tokio::spawn(async move {
            // One call appends both entries or neither.
            let results = raft.client_write_many([election, sequel], WriteOption::default()).await?;
            let results: Vec<_> = results.try_collect().await?;
            drop(lock);
            let Ok([first, second]) = <[_; 2]>::try_from(results) else { unreachable!("one result for each entry") };
            let first = first.map_err(WriteError::APIError)?.response;
            let second = second.map_err(WriteError::APIError)?.response;
            Ok::<_, WriteError>(Outcome { group: second.group, ..first })
        });
        written(async { both.await.unwrap_or(Err(RaftError::Fatal(Fatal::Stopped))) }).await
    }

    fn outcome_without_change(&self, req: &ChangeRequest) -> Option<Outcome> {
        let applied = self.applied();
        let verdict = applied.state.judge(req);
        (!verdict.changes()).then(|| applied.state.outcome(req, verdict))
    }
}

/// Waits for a write to the log.
pub(crate) async fn written<T>(write: impl Future<Output = Result<T, WriteError>>) -> Result<T, NodeError> {
    match tokio::time::timeout(QUORUM_TIMEOUT, write).await {
        Err(_) => Err(NodeError::NoMajority),
        Ok(Ok(written)) => Ok(written),
        Ok(Err(RaftError::APIError(
            ClientWriteError::ForwardToLeader(to) | ClientWriteError::LogEntryDiscarded(to),
        ))) => Err(NodeError::NotLeader(to.leader_id)),
        Ok(Err(error)) => Err(NodeError::Failed(error.to_string())),
    }
}

fn settings(config: &ControllerConfig) -> Config {
    Config {
        cluster_name: config.group.clone(),
        heartbeat_interval: HEARTBEAT_MS,
        election_timeout_min: ELECTION_MS_MIN,
        election_timeout_max: ELECTION_MS_MAX,
        install_snapshot_timeout: QUORUM_TIMEOUT.as_millis() as u64,
        snapshot_policy: SnapshotPolicy::LogsSinceLast(config.snapshot_entries),
        max_in_snapshot_log_to_keep: ENTRIES_KEPT.min(config.snapshot_entries),
        // `crate::lead` decides when to campaign. A former leader that did so at its start would depose its successor.
        enable_elect: false,
        enable_leader_restore: Some(false),
        ..Config::default()
    }
}

fn members(number: u64, peers: &Peers, config: &ControllerConfig) -> BTreeMap<u64, BasicNode> {
    if peers.is_empty() {
        return BTreeMap::from([(number, BasicNode::new(config.listen_addrs()[0]))]);
    }
    peers.iter().map(|(number, address)| (number, BasicNode::new(address))).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::raft::journal;

    #[tokio::test]
    async fn a_node_starts_while_a_child_process_shares_its_lock_and_keeps_the_lock() {
        let root = tempfile::tempdir().unwrap();
        let mut config = ControllerConfig::default();
        root.path().clone_into(&mut config.store_dir);
        let lock = journal::lock(&config.own_dir()).unwrap();
        let inherited = lock.try_clone().unwrap();
        let _node = Node::start(&config, lock).await.unwrap();
        drop(inherited);
        assert!(matches!(journal::lock(&config.own_dir()), Err(DiskError::InUse { .. })));
    }
}
