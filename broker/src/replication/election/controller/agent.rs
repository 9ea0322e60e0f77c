//! The agent thread: finds the controller leader, obtains this broker's id, reports that the broker is alive, and polls
//! for the state of its replica group.
//!
//! [`Agent::launch`] polls on the calling thread until the controller names a master, which gives this broker its role.
//! The agent then moves to its own thread. A *view* is the group's master and SyncStateSet, as the controller reports
//! them. The agent passes each new view to the shards, and restarts the broker if that implies another role.
//!
//! On its thread, [`Agent::run`] also carries out the shards' orders, such as a change of the SyncStateSet. The
//! submodules do the rest: `check_in.rs` proves that this store holds its broker id, `resign.rs` gives up the
//! master's role, and `resume.rs` follows the last known master while the controllers are down.
#![expect(clippy::disallowed_methods, reason = "runs on the main thread or the agent's threads")]
mod check_in;
mod resign;
mod resume;

use super::beats::Heartbeats;
use super::call::ControllerConnection;
use super::controller_list::ControllerList;
use super::identity::{self, Files, Identity, IdentityError};
use super::{AlterError, BrokerEndpoint, HeartbeatOffsets, ORDERS_MAX, Order, Reach, Replicas, leader};
use arc_swap::{ArcSwap, ArcSwapOption};
use check_in::CheckInState;
use flume::RecvTimeoutError;
use resign::Resignation;
use std::collections::BTreeSet;
use std::io;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};
use thiserror::Error;
use tracing::{debug, info, warn};
use uringmq_broker_rules::config::BrokerConfig;
use uringmq_broker_rules::findings::Findings;
use uringmq_broker_rules::lease::MasterLease;
use uringmq_broker_rules::replication::view::{Master, Role, View};
use uringmq_broker_shard::base::stop_signal::StopHandle;
use uringmq_net::client::CallError;
use uringmq_proto::body::controller::{BrokerReplicasInfo, Elected, SyncStateSet};
use uringmq_proto::body::nodes::REMOVED_IDS;
use uringmq_proto::codes::{request, response};
use uringmq_proto::command::{OwnedCommand, Value};
use uringmq_proto::fastjson;
use uringmq_proto::headers::controller::*;
use uringmq_proto::in_sync::{self, Change, SyncStateVersion};
use uringmq_proto::standing::Standing;

/// How often to poll the controller while this broker has no role or its group has no master.
const FAST_POLL: Duration = Duration::from_secs(1);
/// How many broker ids to apply for in one poll, when other brokers keep taking them first.
const ID_TRIES: usize = 5;
/// How many times a master polls the controller within one lease term.
const RENEWALS: u32 = 3;

#[derive(Debug, Error)]
enum AskError {
    #[error("no controller reports a leader: {0}")]
    NoLeader(String),
    #[error("{0}")]
    Call(#[from] CallError),
    #[error("request {code} failed with response code {answered}: {remark}")]
    Refused { code: i32, answered: i32, remark: String },
    #[error("invalid response to request {code}: {why}")]
    Answer { code: i32, why: String },
    #[error("{0}")]
    Identity(#[from] IdentityError),
    #[error(
        "the controllers do not know broker id {id}: it was removed, or other controllers assigned it; to join with a new id, stop this \
         broker and delete {path}"
    )]
    UnknownId { id: i64, path: String },
    #[error("{0} broker ids in a row were taken by other brokers")]
    Taken(usize),
    #[error("{0}")]
    NotAdmitted(String),
    #[error(
        "this broker has just restarted and is still listed as master of its previous epoch {0}; waiting for the controller to time it \
         out and elect a master"
    )]
    AwaitsNewEpoch(i32),
    #[error("an earlier change got no response and may still be applied as long as the SyncStateSet is unchanged")]
    Unanswered,
}

#[derive(Debug, Error)]
pub(crate) enum AgentError {
    #[error("failed to start the heartbeat threads: {0}")]
    HeartbeatThreads(io::Error),
    #[error("failed to start the controller client thread: {0}")]
    AgentThread(io::Error),
    #[error(transparent)]
    Identity(IdentityError),
}

/// The configured intervals for polling the group and finding the controller leader again, and the master's lease term.
struct Intervals {
    poll: Duration,
    leader: Duration,
    lease: Duration,
}

pub(crate) struct Agent {
    endpoint: BrokerEndpoint,
    /// See [`BrokerEndpoint::advertised`].
    address: String,
    controllers: ControllerList,
    transport: Arc<uringmq_security::Transport>,
    files: Files,
    times: Intervals,
    lease: Arc<MasterLease>,
    master: Arc<ArcSwapOption<Master>>,
    reach: Arc<Reach>,
    resignation: Resignation,
    check_in: CheckInState,
    findings: Arc<Findings>,
    /// This master has inherited members, and too few of them follow it yet. The replication shard clears it.
    taking_over: Arc<AtomicBool>,
    /// While `taking_over`: the replicas that the controller does not hear.
    dead: Arc<ArcSwap<BTreeSet<i64>>>,
    removed: Arc<ArcSwap<BTreeSet<i64>>>,
    id: Option<i64>,
    registered: bool,
    /// True until this broker has a role.
    is_starting: bool,
    leader: Option<ControllerConnection>,
    beats: Heartbeats,
    view: View,
    /// The epoch in which this broker must not lead: its log's last one at startup, or one that it has declined.
    /// Cleared once this broker has a role.
    spent_epoch: Option<i32>,
    /// Set when a SyncStateSet change got no conclusive response: the master epoch and set epoch that the request
    /// carried. The controller may still apply the change until it has newer epochs.
    unanswered: Option<SyncStateVersion>,
    last_error: String,
    orders: flume::Receiver<Order>,
    to_shards: flume::Sender<View>,
}

impl Agent {
    /// Registers this broker, waits until the controller assigns it a role, and then starts the agent thread. Returns
    /// `Ok(None)` if shutdown is requested first.
    ///
    /// `offsets` holds the log state that heartbeats report. `last_epoch` is the log's last epoch, in which this
    /// broker must not be master again.
    ///
    /// # Errors
    /// Fails if the identity file is unusable or belongs to another broker, or if a thread cannot be started.
    pub(crate) fn launch(
        config: &BrokerConfig,
        endpoint: BrokerEndpoint,
        offsets: Arc<HeartbeatOffsets>,
        last_epoch: Option<i32>,
        stop: &StopHandle,
        findings: Arc<Findings>,
    ) -> Result<Option<(Role, Replicas)>, AgentError> {
        let (orders, to_agent) = flume::bounded(ORDERS_MAX);
        let (to_shards, views) = flume::bounded(ORDERS_MAX);
        let mut agent =
            Agent::new(config, endpoint, offsets.clone(), to_agent, to_shards).map_err(AgentError::HeartbeatThreads)?;
        agent.spent_epoch = last_epoch;
        agent.findings = findings;
        let standing = Standing { is_incomplete: agent.findings.missing().is_some(), ..Standing::default() };
        agent.beats.standing().store(Arc::new(standing));
        agent.is_starting = true;
        let Some(role) = agent.poll_until_role(&config.store_root, stop)? else { return Ok(None) };
        agent.spent_epoch = None;
        agent.is_starting = false;
        let id = agent.id.expect("a broker with a role has an id");
        info!(id, ?role, view = ?agent.view, "controller assigned a role");
        agent.taking_over.store(role != Role::Slave && agent.view.set.len() > 1, Ordering::Release);
        let replicas = Replicas {
            id,
            heartbeat_offsets: offsets,
            orders,
            views,
            view_at_start: agent.view.clone(),
            replica_state: Default::default(),
            lease: agent.lease.clone(),
            is_in_sync: Arc::default(),
            forwarded: Arc::default(),
            members_max: Arc::default(),
            replicas_min: agent.resignation.replicas_min.clone(),
            disk: agent.resignation.disk.clone(),
            standing: agent.beats.standing().clone(),
            reach: agent.reach.clone(),
            taking_over: agent.taking_over.clone(),
            dead: agent.dead.clone(),
            removed: agent.removed.clone(),
            controllers: agent.controllers.published.clone(),
            master: agent.master.clone(),
            resignations: agent.resignation.requester.clone(),
        };
        let (running, stop) = (role.clone(), stop.clone());
        let thread = std::thread::Builder::new().name("replicas".to_owned());
        thread.spawn(move || agent.run(running, &stop)).map_err(AgentError::AgentThread)?;
        Ok(Some((role, replicas)))
    }

    /// Polls and sends heartbeats until this broker has a role. Returns `Ok(None)` if shutdown is requested first.
    fn poll_until_role(&mut self, store_root: &Path, stop: &StopHandle) -> Result<Option<Role>, AgentError> {
        while !stop.requested() {
            match self.poll() {
                Ok(()) => self.last_error.clear(),
                Err(AskError::Identity(e)) => return Err(AgentError::Identity(e)),
                Err(e @ (AskError::NoLeader(_) | AskError::Call(_))) => {
                    self.log_failure(&e);
                    self.resume(store_root);
                }
                Err(e) => self.log_failure(&e),
            }
            self.beat();
            if !self.awaits_new_epoch()
                && let Some(role) = self.id.and_then(|id| self.view.role_of(id))
            {
                return Ok(Some(role));
            }
            std::thread::sleep(FAST_POLL.min(self.times.poll));
        }
        Ok(None)
    }

    fn new(
        config: &BrokerConfig,
        endpoint: BrokerEndpoint,
        offsets: Arc<HeartbeatOffsets>,
        orders: flume::Receiver<Order>,
        to_shards: flume::Sender<View>,
    ) -> io::Result<Self> {
        let ms = |ms: u64| Duration::from_millis(ms);
        let controllers = ControllerList::open(config)?;
        let check_in = CheckInState::new(config, offsets.clone());
        let beats = Heartbeats::start(config, endpoint.clone(), offsets, &controllers.all())?;
        let master = Arc::<ArcSwapOption<Master>>::default();
        Ok(Agent {
            address: endpoint.advertised(config),
            endpoint,
            controllers,
            transport: config.transport.clone(),
            files: Files::of(&config.store_root),
            times: Intervals {
                poll: ms(config.sync_broker_metadata_ms),
                leader: ms(config.sync_controller_metadata_ms),
                lease: ms(config.controller_heartbeat_timeout_ms),
            },
            lease: Arc::new(MasterLease::new(Instant::now())),
            reach: Arc::new(Reach::new(config, master.clone())),
            master,
            resignation: Resignation::new(config),
            check_in,
            findings: Arc::default(),
            taking_over: Arc::default(),
            dead: Arc::default(),
            removed: Arc::default(),
            id: None,
            registered: false,
            is_starting: false,
            leader: None,
            beats,
            view: View::default(),
            spent_epoch: None,
            unanswered: None,
            last_error: String::new(),
            orders,
            to_shards,
        })
    }

    /// Logs a failed request. Consecutive repeats of the same error are logged only at debug level.
    fn log_failure(&mut self, e: &AskError) {
        let text = e.to_string();
        if text == self.last_error {
            debug!(error = text, "controller request failed");
        } else if matches!(e, AskError::Refused { answered: response::CONTROLLER_ELECT_MASTER_FAILED, .. }) {
            warn!(
                error = text,
                "the group has no master; start a member of its SyncStateSet, or see the runbook for UringMQNoMaster if \
                 all are lost or this store was restored"
            );
        } else {
            warn!(error = text, "controller request failed; retrying");
        }
        self.last_error = text;
    }

    /// The agent thread's loop, until the shards end it. `running` is the role that this broker started with.
    fn run(mut self, running: Role, stop: &StopHandle) {
        let id = self.id.expect("a running agent has an id");
        self.beats.start_periodic(id);
        let mut reported_standing = self.beats.standing().load_full();
        let now = Instant::now();
        if running != Role::Slave {
            self.times.poll = self.times.poll.min(self.times.lease / RENEWALS);
        }
        let mut next_poll = now + self.times.poll;
        let mut next_leader_lookup = now + self.times.leader;
        let mut was_unverified = self.beats.reports_unverified();
        loop {
            let now = Instant::now();
            if now >= next_leader_lookup {
                self.leader = None;
                next_leader_lookup = now + self.times.leader;
            }
            if now >= next_poll {
                // Send a heartbeat as soon as this replica's log is verified, which means that it has caught up with a
                // master after an empty or unclean start. The replica is about to join the SyncStateSet, and cannot
                // replace its master until the controller knows this.
                if was_unverified && !self.beats.reports_unverified() {
                    was_unverified = false;
                    self.beat();
                }
                let standing = self.beats.standing().load_full();
                if standing != reported_standing {
                    reported_standing = standing;
                    self.beats.request(id);
                }
                self.poll_and_publish(&running, stop);
                let interval = if self.view.master.is_none() { FAST_POLL } else { self.times.poll };
                next_poll = Instant::now() + interval;
            }
            self.check_in_if_due(stop);
            let wait = next_poll.saturating_duration_since(Instant::now());
            match self.orders.recv_timeout(wait) {
                Ok(Order::Look) => next_poll = Instant::now(),
                Ok(Order::Alter { change, done }) => {
                    let altered = self.alter_or_poll(change);
                    // A refusal may mean that another broker is the master, so poll soon.
                    next_poll = next_poll.min(Instant::now() + FAST_POLL);
                    let _ = done.send(altered); // the caller may have stopped waiting
                }
                Ok(Order::End(done)) => {
                    self.check_out(stop);
                    if stop.should_restart() {
                        self.beats.announce_restart(id);
                    }
                    let _ = done.send(self.beats.end());
                    return;
                }
                Err(RecvTimeoutError::Timeout) => {}
                Err(RecvTimeoutError::Disconnected) => return, // the shards could not start
            }
        }
    }

    /// Whether the controller missed this broker's restart, and still lists it as master of the epoch that it led
    /// before. The broker then sends no heartbeats until the controller has timed it out and begun a new epoch.
    fn awaits_new_epoch(&self) -> bool {
        self.leads() && !in_sync::may_lead(self.spent_epoch, self.view.epoch)
    }

    fn leads(&self) -> bool {
        self.view.master.as_ref().is_some_and(|master| Some(master.id) == self.id)
    }

    /// Sends one heartbeat to every controller, so that a future leader also knows which brokers are alive.
    fn beat(&self) {
        if !self.awaits_new_epoch()
            && let Some(id) = self.id
        {
            self.beats.once(id);
        }
    }

    /// Resigns if that is due, polls, and passes a changed view to the shards. Requests a restart if the view gives
    /// this broker a role other than `running`.
    fn poll_and_publish(&mut self, running: &Role, stop: &StopHandle) {
        let before = self.view.clone();
        // Dropping a request wakes its sender, so they are kept until the poll has shown the outcome.
        let requests = Vec::from_iter(self.resignation.requests.drain());
        if *running != Role::Slave {
            self.resign_if_due(!requests.is_empty());
        }
        if let Err(e) = self.poll() {
            self.log_failure(&e);
            return;
        }
        self.last_error.clear();
        let id = self.id.expect("a running agent has an id");
        match self.view.role_of(id) {
            Some(role) if role != *running => {
                if !stop.requested() {
                    info!(?running, ?role, "controller assigned a new role; restarting the broker");
                }
                self.lease.revoke();
                stop.request_restart();
            }
            _ => {}
        }
        if self.view == before {
            return;
        }
        let sent = self.to_shards.try_send(self.view.clone());
        if sent.is_err() {
            self.view = before; // makes the next poll send the change again
        }
    }

    /// Polls the controller for the group's state. Registers first if necessary, and requests an election if the group
    /// has no master.
    fn poll(&mut self) -> Result<(), AskError> {
        let asked = Instant::now();
        self.controllers.take_lookup();
        self.beats.send_to(&self.controllers.all());
        let id = self.claim_id()?;
        self.id = Some(id);
        if self.spent_epoch.is_some() || self.is_starting {
            self.check_earlier_election(id)?;
        }
        if !self.registered {
            self.register(id)?;
            self.registered = true;
            self.beat(); // the controller elects only live brokers
        } else {
            self.fetch_view()?;
        }
        if self.view.master.is_none() {
            self.elect(id)?;
        }
        if self.leads() {
            // The term counts from the request, because the response may have been delayed.
            self.lease.renew_by_controller(asked + self.times.lease);
        }
        if self.leads() && self.taking_over.load(Ordering::Acquire) {
            self.update_dead_replicas().unwrap_or_else(|e| self.log_failure(&e));
        }
        Ok(())
    }

    /// Handles an election of this broker from before its start. Declines it if the log may be damaged, and fails while
    /// the controller lists this broker as master of a spent epoch.
    fn check_earlier_election(&mut self, id: i64) -> Result<(), AskError> {
        // Query before registering: the response to a registration depends on whether the controller considers this
        // broker alive.
        match self.fetch_view() {
            Ok(()) | Err(AskError::Refused { .. }) => {} // the controller may not know the group yet
            Err(e) => return Err(e),
        }
        if self.is_starting && !self.registered {
            self.decline_if_damaged(id);
        }
        if self.awaits_new_epoch() {
            return Err(AskError::AwaitsNewEpoch(self.view.epoch));
        }
        Ok(())
    }

    fn update_dead_replicas(&mut self) -> Result<(), AskError> {
        let code = request::CONTROLLER_GET_SYNC_STATE_DATA;
        let names = fastjson::to_vec(&[&self.endpoint.broker]);
        let answer = expect_ok(code, self.ask(code, &[], &names)?)?;
        let groups: BrokerReplicasInfo =
            fastjson::from_slice(&answer.body).map_err(|e| AskError::Answer { code, why: e.to_string() })?;
        let groups = groups.replicas_info_table.values();
        let replicas = groups.flat_map(|group| group.in_sync_replicas.iter().chain(&group.not_in_sync_replicas));
        self.dead.store(Arc::new(replicas.filter(|one| !one.alive).map(|one| one.broker_id).collect()));
        Ok(())
    }

    /// Adopts the view in the response to request `code`, unless it is stale. `set` and `set_epoch` come from the
    /// response's body. If `set_epoch` is `None`, it is read from the header, or else stays as it is.
    fn apply_view(
        &mut self,
        answer: &OwnedCommand,
        code: i32,
        set: BTreeSet<i64>,
        set_epoch: Option<i32>,
    ) -> Result<(), AskError> {
        let master = match (answer.get("masterBrokerId").map(str::parse::<i64>), answer.get("masterAddress")) {
            (Some(Ok(id)), Some(address)) if id > 0 && !address.is_empty() => {
                Some(Master { id, address: address.to_owned() })
            }
            (Some(Err(e)), _) => return Err(AskError::Answer { code, why: format!("masterBrokerId: {e}") }),
            _ => None,
        };
        self.check_master_address(master.as_ref())?;
        let number = |key: &str| answer.get(key).and_then(|text| text.parse::<i32>().ok());
        let epoch = number("masterEpoch").unwrap_or(self.view.epoch);
        let set_epoch = set_epoch.or(number("syncStateSetEpoch")).unwrap_or(self.view.set_epoch);
        if !self.view.renew(View { master, epoch, set, set_epoch }) {
            debug!(epoch, set_epoch, known = ?self.view.stamp(), "ignoring stale state from the controller");
        }
        self.master.store(self.view.master.clone().map(Arc::new));
        Ok(())
    }

    /// Reads the broker id from its file, or else applies for one. A poll uses `claim_id`, which also checks that this
    /// store may use the id.
    fn obtain_id(&mut self) -> Result<i64, AskError> {
        let endpoint = self.endpoint.clone();
        if let Some(known) = identity::read(&self.files.kept, &endpoint.cluster, &endpoint.broker)? {
            return Ok(known.id);
        }
        for _ in 0..ID_TRIES {
            let asking = match identity::read(&self.files.asking, &endpoint.cluster, &endpoint.broker)? {
                Some(asking) if asking.check_code.is_some() => asking,
                _ => {
                    let asking = self.propose_identity()?;
                    identity::write(&self.files.asking, &asking)?;
                    asking
                }
            };
            let header = ApplyBrokerId {
                cluster_name: &endpoint.cluster,
                broker_name: &endpoint.broker,
                applied_broker_id: asking.id,
                register_check_code: asking.check_code.as_deref().expect("checked or set above"),
            };
            let answer = self.ask(request::CONTROLLER_APPLY_BROKER_ID, &header.ext(), &[])?;
            match answer.code {
                response::SUCCESS => {
                    let kept = Identity { check_code: None, ..asking };
                    identity::write(&self.files.kept, &kept)?;
                    let _ = std::fs::remove_file(&self.files.asking); // never read once the identity is saved
                    info!(id = kept.id, "controller assigned a broker id");
                    return Ok(kept.id);
                }
                response::CONTROLLER_BROKER_ID_INVALID => {
                    let _ = std::fs::remove_file(&self.files.asking); // makes the next attempt request a new id
                }
                _ => return Err(refused(request::CONTROLLER_APPLY_BROKER_ID, answer)),
            }
        }
        Err(AskError::Taken(ID_TRIES))
    }

    fn propose_identity(&mut self) -> Result<Identity, AskError> {
        let (cluster, broker) = (self.endpoint.cluster.clone(), self.endpoint.broker.clone());
        let header = GetNextBrokerId { cluster_name: &cluster, broker_name: &broker };
        let code = request::CONTROLLER_GET_NEXT_BROKER_ID;
        let answer = expect_ok(code, self.ask(code, &header.ext(), &[])?)?;
        let id = answer.get("nextBrokerId").and_then(|id| id.parse().ok());
        let id = id.ok_or_else(|| AskError::Answer { code, why: "no nextBrokerId".into() })?;
        let check_code = Some(format!("{};{}", self.address, now_ms()));
        Ok(Identity { cluster, broker, id, check_code })
    }

    fn register(&mut self, id: i64) -> Result<(), AskError> {
        let (endpoint, address) = (self.endpoint.clone(), self.address.clone());
        let header = RegisterToController {
            cluster_name: &endpoint.cluster,
            broker_name: &endpoint.broker,
            broker_id: id,
            broker_address: &address,
            invoke_ms: Some(now_ms()),
        };
        let code = request::CONTROLLER_REGISTER_BROKER;
        let answer = self.ask(code, &header.ext(), &[])?;
        if answer.code == response::CONTROLLER_BROKER_NEED_TO_BE_REGISTERED {
            return Err(AskError::UnknownId { id, path: self.files.kept.display().to_string() });
        }
        let answer = expect_ok(code, answer)?;
        let set = set_of(code, &answer)?;
        self.apply_view(&answer, code, set.sync_state_set, None)
    }

    fn fetch_view(&mut self) -> Result<(), AskError> {
        let broker = self.endpoint.broker.clone();
        let code = request::CONTROLLER_GET_REPLICA_INFO;
        let answer = self.ask(code, &GetReplicaInfo { broker_name: &broker }.ext(), &[])?;
        if answer.code == response::CONTROLLER_BROKER_NEED_TO_BE_REGISTERED
            || answer.code == response::CONTROLLER_BROKER_METADATA_NOT_EXIST
        {
            self.registered = false;
        }
        let answer = expect_ok(code, answer)?;
        let removed = answer.get(REMOVED_IDS).unwrap_or_default().split(',').filter_map(|id| id.parse().ok());
        self.removed.store(Arc::new(removed.collect()));
        let set = set_of(code, &answer)?;
        self.apply_view(&answer, code, set.sync_state_set, Some(set.sync_state_set_epoch))
    }

    /// Asks the controller to elect this broker. If another master is alive, adopts the state in the response instead.
    fn elect(&mut self, id: i64) -> Result<(), AskError> {
        let endpoint = self.endpoint.clone();
        let header = ElectMaster {
            cluster_name: &endpoint.cluster,
            broker_name: &endpoint.broker,
            broker_id: id,
            designate_elect: false,
            invoke_ms: Some(now_ms()),
        };
        let code = request::CONTROLLER_ELECT_MASTER;
        let answer = self.ask(code, &header.ext(), &[])?;
        match answer.code {
            response::SUCCESS | response::CONTROLLER_MASTER_STILL_EXIST => {
                let why = |e: &dyn std::fmt::Display| AskError::Answer { code, why: e.to_string() };
                let elected: Elected = if answer.body.is_empty() {
                    Elected::default()
                } else {
                    fastjson::from_slice(&answer.body).map_err(|e| why(&e))?
                };
                self.apply_view(&answer, code, elected.sync_state_set, None)
            }
            _ => Err(refused(code, answer)),
        }
    }

    /// Requests a SyncStateSet change, and returns the group's resulting state. If the request fails, polls the
    /// controller for that state. The controller may still apply a change whose response was lost, so the outcome stays
    /// unknown unless the change was refused or the set that it was based on has been replaced.
    fn alter_or_poll(&mut self, change: Change) -> Result<View, AlterError> {
        let based_on = change.of;
        if let Err(e) = self.alter(change) {
            info!(error = %e, "failed to alter the SyncStateSet");
            self.poll().map_err(|e| {
                if in_sync::is_settled(self.unanswered, based_on) {
                    AlterError::NotMade(e.to_string()) // the change was refused or never sent
                } else {
                    AlterError::Unknown(e.to_string())
                }
            })?;
        }
        if in_sync::is_settled(self.unanswered, self.view.stamp()) {
            Ok(self.view.clone())
        } else {
            Err(AlterError::Unknown(AskError::Unanswered.to_string()))
        }
    }

    /// Sends `CONTROLLER_ALTER_SYNC_STATE_SET` once, and records an inconclusive outcome in `unanswered`. The request
    /// carries the epochs that the change was based on, even if newer ones are known, so that the controller refuses a
    /// stale change.
    fn alter(&mut self, change: Change) -> Result<(), AskError> {
        let broker = self.endpoint.broker.clone();
        let id = self.id.expect("a running agent has an id");
        let header = AlterSyncStateSet {
            broker_name: &broker,
            master_broker_id: id,
            master_epoch: change.of.epoch,
            invoke_ms: Some(now_ms()),
        };
        let wanted = SyncStateSet { sync_state_set: change.set, sync_state_set_epoch: change.of.set_epoch };
        let code = request::CONTROLLER_ALTER_SYNC_STATE_SET;
        // This shows that responses arrive. A master that can only send would otherwise remove the slaves that it does
        // not hear, and leave no member to replace it.
        let mut conn = self.take_leader()?;
        let answer = conn.call(code, &header.ext(), &fastjson::to_vec(&wanted));
        if !answer.as_ref().is_ok_and(|answer| is_conclusive(answer.code)) {
            self.unanswered = self.unanswered.max(Some(change.of));
        }
        let answer = answer?;
        if answer.code != response::CONTROLLER_NOT_LEADER {
            self.leader = Some(conn);
        }
        let altered = set_of(code, &expect_ok(code, answer)?)?;
        let (set, set_epoch) = (altered.sync_state_set, altered.sync_state_set_epoch);
        self.view.renew(View { set, epoch: change.of.epoch, set_epoch, ..self.view.clone() });
        Ok(())
    }

    /// Sends a request to the controller leader. Looks the leader up first if it is unknown, and retries once if it has
    /// changed or is unreachable.
    fn ask(&mut self, code: i32, ext: &[(&str, Value<'_>)], body: &[u8]) -> Result<OwnedCommand, AskError> {
        for is_last_try in [false, true] {
            let mut conn = self.take_leader()?;
            match conn.call(code, ext, body) {
                Ok(answer) if answer.code == response::CONTROLLER_NOT_LEADER && !is_last_try => {}
                Ok(answer) => {
                    if answer.code != response::CONTROLLER_NOT_LEADER {
                        self.leader = Some(conn);
                    }
                    if let Some(members) = answer.get(CONTROLLER_MEMBERS) {
                        self.controllers.take_members(members);
                        self.beats.send_to(&self.controllers.all());
                    }
                    return Ok(answer);
                }
                Err(e) if is_last_try => return Err(e.into()),
                Err(e) => debug!(error = %e, code, "controller request failed; looking up the leader again"),
            }
        }
        unreachable!("the last try returns")
    }

    /// Takes the cached connection to the leader, or looks the leader up. Either way the leader has just responded.
    fn take_leader(&mut self) -> Result<ControllerConnection, AskError> {
        if let Some(mut conn) = self.leader.take()
            && leader::still_leads(&mut conn)
        {
            return Ok(conn);
        }
        leader::find(&self.transport, &self.controllers.all(), self.beats.unusable()).map_err(AskError::NoLeader)
    }
}

/// Whether this response code proves that a SyncStateSet change was applied or finally refused. After any other code
/// the change may still be applied, for example if the controller lost leadership while processing it.
fn is_conclusive(code: i32) -> bool {
    matches!(
        code,
        response::SUCCESS
            | response::CONTROLLER_FENCED_MASTER_EPOCH
            | response::CONTROLLER_FENCED_SYNC_STATE_SET_EPOCH
            | response::CONTROLLER_INVALID_MASTER
            | response::CONTROLLER_INVALID_REPLICAS
            | response::CONTROLLER_BROKER_NOT_ALIVE
            | response::CONTROLLER_ALTER_SYNC_STATE_SET_FAILED
    )
}

fn refused(code: i32, answer: OwnedCommand) -> AskError {
    AskError::Refused { code, answered: answer.code, remark: answer.remark.unwrap_or_default() }
}

fn expect_ok(code: i32, answer: OwnedCommand) -> Result<OwnedCommand, AskError> {
    if answer.code == response::SUCCESS { Ok(answer) } else { Err(refused(code, answer)) }
}

fn set_of(code: i32, answer: &OwnedCommand) -> Result<SyncStateSet, AskError> {
    if answer.body.is_empty() {
        return Ok(SyncStateSet::default());
    }
    fastjson::from_slice(&answer.body).map_err(|e| AskError::Answer { code, why: e.to_string() })
}

fn now_ms() -> i64 {
    SystemTime::now().duration_since(UNIX_EPOCH).map_or(0, |since| since.as_millis() as i64)
}

#[cfg(test)]
mod tests;
