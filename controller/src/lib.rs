//! The controller, which elects the masters of broker groups. It behaves like Apache's controller and works with Apache
//! brokers. The Raft library openraft orders and replicates the state among controllers. As part of the control plane,
//! the controller runs on its own tokio runtime and shares nothing with the shards.
mod audit;
mod call;
mod clock;
mod config;
pub mod elect;
mod elections;
mod front;
mod group;
mod hand_over;
mod handlers;
mod hosts;
mod identity;
pub mod lead;
mod live;
mod members;
mod node;
mod nodes;
mod notify;
mod peers;
pub mod raft;
mod reach;
pub mod requests;
mod server;
pub mod state;
mod tenures;
mod watch;

pub use config::ControllerConfig;

use clock::Clock;
use front::Front;
use live::Live;
use node::{Node, NodeError, NodeStartError};
use openraft::async_runtime::WatchReceiver;
use raft::{integrity, rejoin};
use state::Group;
use std::collections::BTreeSet;
use std::future::Future;
use std::io;
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::atomic::{AtomicI64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;
use tenures::Tenures;
use thiserror::Error;
use tokio::net::TcpListener;
use tokio::task::JoinSet;
use tracing::{info, warn};
use uringmq_config::settings::listed::UpdateError;
use uringmq_config::settings::update::Pending;
use uringmq_proto::body::BodyError;
use uringmq_proto::codes::response;
use uringmq_proto::command::Response;
use uringmq_proto::headers::HeaderError;
use uringmq_proto::standing::Standing;
use uringmq_security::Transport;

/// How long shutdown waits for Raft, and then for the remaining tasks.
const STOP_MAX: Duration = Duration::from_secs(3);
/// The value of `leads_since_ms` while this controller is not the leader.
const NOT_LEADING: i64 = -1;

/// Why a controller does not start.
#[derive(Debug, Error)]
pub(crate) enum StartError {
    #[error("cannot listen on {addr} (listenPort, or controllerDLegerPeers): {source}")]
    Bind { addr: SocketAddr, source: io::Error },
    #[error(transparent)]
    Node(#[from] NodeStartError),
    #[error("cannot start the controller's threads: {0}")]
    Runtime(io::Error),
}

/// Why a request failed; [`ControllerError::response`] builds the caller's response. Refusals by the state machine are
/// separate: see [`state::Refusal`].
#[derive(Debug, Error)]
pub(crate) enum ControllerError {
    #[error(" request type {0} not supported")]
    UnknownCode(i32),
    #[error(transparent)]
    Header(#[from] HeaderError),
    #[error(transparent)]
    Body(#[from] BodyError),
    #[error("header field {0} is empty")]
    Blank(&'static str),
    #[error("header field {field} has {bytes} bytes, limit {max}")]
    TooLong { field: &'static str, bytes: usize, max: usize },
    #[error(transparent)]
    Node(#[from] NodeError),
    #[error("header field brokerId is missing in a heartbeat")]
    HeartbeatWithoutId,
    #[error("broker group {0} is unknown to this controller")]
    NoGroup(String),
    #[error("brokerControllerIdsToClean: '{0}' is not a number; ids are separated by ;")]
    CleanIds(String),
    #[error(transparent)]
    Update(#[from] UpdateError),
    #[error("a controller embedded in a NameServer can only be configured in the NameServer's file")]
    Inside,
    #[error(
        "misdirected request: this is not controller n{to} of {group} (controllerDLegerSelfId, controllerDLegerGroup)"
    )]
    Astray { group: String, to: i64 },
}

impl ControllerError {
    /// Maps the error to a response code and remark.
    pub(crate) fn response(&self) -> Response {
        let code = match self {
            ControllerError::UnknownCode(_) => response::REQUEST_CODE_NOT_SUPPORTED,
            ControllerError::Node(NodeError::NotLeader(_)) => response::CONTROLLER_NOT_LEADER,
            ControllerError::HeartbeatWithoutId => response::CONTROLLER_INVALID_REQUEST,
            ControllerError::NoGroup(_) => response::CONTROLLER_BROKER_METADATA_NOT_EXIST,
            ControllerError::CleanIds(_) => response::CONTROLLER_INVALID_CLEAN_BROKER_METADATA,
            ControllerError::Update(error) => error.code(),
            ControllerError::Inside => response::NO_PERMISSION,
            ControllerError::Header(_)
            | ControllerError::Body(_)
            | ControllerError::Blank(_)
            | ControllerError::TooLong { .. }
            | ControllerError::Node(NodeError::NoMajority | NodeError::Failed(_))
            | ControllerError::Astray { .. } => response::SYSTEM_ERROR,
        };
        Response::err(code, self.to_string())
    }
}

/// A running controller. Its blocking mutexes are held briefly, and never across an await. Only the async ones,
/// such as `pending` and `changing`, are held longer.
pub(crate) struct Controller {
    node: Node,
    live: Mutex<Live>,
    identities: identity::Identities,
    tenures: Mutex<Tenures>,
    failed_elections: Mutex<elections::FailedElections>,
    election_times: nodes::ElectionTimes,
    leaving: nodes::Leaving,
    config: Mutex<Arc<ControllerConfig>>,
    pending: tokio::sync::Mutex<Pending>,
    /// Held during a change of the controller membership.
    changing: tokio::sync::Mutex<()>,
    clock: Clock,
    lead: lead::Lead,
    /// When this controller became the leader, on the clock of [`Controller::now_ms`], or [`NOT_LEADING`].
    leads_since_ms: AtomicI64,
}

impl Controller {
    /// Returns the milliseconds for which this controller has been running.
    fn now_ms(&self) -> i64 {
        self.clock.now_ms()
    }

    fn live(&self) -> MutexGuard<'_, Live> {
        self.live.lock().expect("a panic ends the process")
    }

    fn tenures(&self) -> MutexGuard<'_, Tenures> {
        self.tenures.lock().expect("a panic ends the process")
    }

    fn config(&self) -> Arc<ControllerConfig> {
        self.config.lock().expect("a panic ends the process").clone()
    }

    fn set_config(&self, config: ControllerConfig) {
        *self.config.lock().expect("a panic ends the process") = Arc::new(config);
    }

    fn group(&self, name: &str) -> Option<Group> {
        self.node.applied().state.group(name).cloned()
    }

    fn alive_ids(&self, name: &str, cluster: &str) -> BTreeSet<i64> {
        self.live().alive(cluster, name, self.now_ms()).iter().map(|one| one.id).collect()
    }

    /// Returns the ids of a group's live brokers; empty for an unknown group.
    fn alive_ids_of(&self, name: &str) -> BTreeSet<i64> {
        self.group(name).map(|group| self.alive_ids(name, &group.cluster)).unwrap_or_default()
    }

    /// What the last heartbeat of a live broker said about its ability to lead.
    fn standing(&self, name: &str, group: &Group, id: i64) -> Option<Standing> {
        self.live().standing(&group.cluster, name, id).cloned()
    }

    /// Operators wait for a replica to be in sync before they stop the next. So a member that the master has inherited
    /// is not shown as in sync until it follows that master and has its tables.
    fn hide_inherited_members(&self, name: &str, group: &mut Group) {
        let Some(master) = group.master else { return };
        let Some(standing) = self.standing(name, group, master) else { return };
        let has_led = standing.led_epoch == group.master_epoch;
        group.sync_state_set.retain(|id| *id == master || (has_led && !standing.qualifying.contains(id)));
    }

    fn group_names(&self) -> Vec<String> {
        self.node.applied().state.groups.keys().cloned().collect()
    }

    async fn check_all_groups(&self) {
        self.elect_if_needed(self.group_names()).await;
    }

    fn connection_closed(self: &Arc<Self>, connection: u64) {
        let gone = self.live().closed(connection, self.now_ms());
        if gone.is_empty() {
            return;
        }
        for key in &gone {
            warn!(group = key.group, id = key.id, "broker connection closed");
        }
        let server = self.clone();
        tokio::spawn(async move { server.elect_if_needed(gone.into_iter().map(|key| key.group)).await });
    }

    async fn scan_brokers(self: Arc<Self>) {
        loop {
            tokio::time::sleep(Duration::from_millis(self.config().scan_ms)).await;
            let expired = self.live().expire(self.now_ms());
            for key in &expired {
                warn!(group = key.group, id = key.id, "broker heartbeat timed out");
            }
            self.elect_if_needed(expired.into_iter().map(|key| key.group)).await;
        }
    }

    async fn scan_masters(self: Arc<Self>) {
        loop {
            tokio::time::sleep(Duration::from_millis(self.config().scan_master_ms)).await;
            self.check_all_groups().await;
        }
    }

    /// Tracks when this controller gains and loses leadership. Returns the reason once openraft has failed.
    async fn watch(self: Arc<Self>) -> String {
        let mut metrics = self.node.metrics();
        loop {
            let (failed, leads) = {
                let now = metrics.borrow_and_update();
                (now.running_state.as_ref().err().map(ToString::to_string), now.state.is_leader())
            };
            if let Some(why) = failed {
                return why;
            }
            let led = self.leads_since_ms.load(Ordering::Acquire) != NOT_LEADING;
            if leads != led {
                info!(leads, "leadership changed on controller n{}", self.node.number);
                let since = if leads { self.now_ms() } else { NOT_LEADING };
                self.leads_since_ms.store(since, Ordering::Release);
                if leads {
                    let server = self.clone();
                    tokio::spawn(async move { server.check_all_groups().await });
                }
            }
            if metrics.changed().await.is_err() {
                return "Raft stopped unexpectedly".to_owned();
            }
        }
    }
}

fn listen_on(addr: SocketAddr) -> io::Result<(TcpListener, SocketAddr)> {
    let (listener, reported) = uringmq_net::listen::on(addr)?;
    listener.set_nonblocking(true)?;
    Ok((TcpListener::from_std(listener)?, reported))
}

/// Runs the controller. Returns `None` once `stop` resolves, or the reason if Raft fails.
async fn serve(
    mut config: ControllerConfig,
    mut stop: Pin<Box<dyn Future<Output = ()>>>,
    ready: Box<dyn FnOnce(SocketAddr)>,
) -> Result<Option<String>, StartError> {
    let addr = config.listen_addrs()[0];
    let opened =
        Transport::load_for("controller", &config.security, addr.ip(), "elect masters and change its configuration");
    config.transport = opened.map_err(|why| StartError::Bind { addr, source: io::Error::other(why) })?;
    let mut listeners = Vec::new();
    for addr in config.listen_addrs() {
        listeners.push(listen_on(addr).map_err(|source| StartError::Bind { addr, source })?);
    }
    let (_, addr) = listeners[0];
    let front = Arc::new(Front::new(config.clone()));
    let mut tasks = JoinSet::new();
    // The ports open once: before the wait for the peers if this controller is empty, because other empty ones wait for
    // its response, and otherwise when Raft runs.
    let mut open = Some(|tasks: &mut JoinSet<()>| {
        for (listener, _) in listeners {
            drop(tasks.spawn(server::accept(front.clone(), listener)));
        }
        tasks.spawn(watch::answer(front.clone()));
        front.config.monitor.watch.start();
        ready(addr);
    });
    let has_peers = config.all_peers().iter().count() > 1;
    let (lock, own) = integrity::open(&config, has_peers).await.map_err(NodeStartError::Disk)?;
    if has_peers
        && own.is_empty()
        && let Some(open) = open.take()
    {
        open(&mut tasks);
        tokio::select! {
            () = &mut stop => return Ok(None),
            joined = rejoin::wait(&config, own) => joined.map_err(NodeStartError::Disk)?,
        }
    }
    let server = Arc::new(Controller {
        node: Node::start(&config, lock).await?,
        live: Mutex::default(),
        identities: Default::default(),
        tenures: Mutex::default(),
        failed_elections: Mutex::default(),
        election_times: nodes::ElectionTimes::default(),
        leaving: nodes::Leaving::default(),
        config: Mutex::new(Arc::new(config)),
        pending: tokio::sync::Mutex::default(),
        changing: tokio::sync::Mutex::default(),
        clock: Clock::start(),
        lead: lead::Lead::default(),
        leads_since_ms: AtomicI64::new(NOT_LEADING),
    });
    front.controller.get_or_init(|| server.clone());
    tasks.spawn(server.clone().mind_the_lead());
    tasks.spawn(server.clone().scan_brokers());
    tasks.spawn(server.clone().scan_masters());
    tasks.spawn(server.clone().review_masters());
    tasks.spawn(members::finish_changes(server.clone()));
    if server.config().is_of_node {
        tasks.spawn(nodes::watch_groups(server.clone()));
    }
    if let Some(open) = open {
        open(&mut tasks);
    }
    let failed = tokio::select! {
        () = stop => None,
        () = server.clock.keep_running() => None,
        why = server.clone().watch() => Some(why),
    };
    tasks.abort_all();
    if tokio::time::timeout(STOP_MAX, server.node.raft.shutdown()).await.is_err() {
        warn!("timed out waiting for Raft to shut down");
    }
    Ok(failed)
}

/// Runs a controller on the calling thread until `stop` resolves, and returns the process exit code. Calls `ready` with
/// the listening address once it accepts requests.
///
/// The arguments are boxed, because a generic function would compile the controller and openraft in the caller's crate.
pub fn run(
    config: ControllerConfig,
    stop: Pin<Box<dyn Future<Output = ()>>>,
    ready: Box<dyn FnOnce(SocketAddr)>,
) -> i32 {
    // Each Raft message passes through several tasks. With workers, most of those steps would wake another thread.
    let runtime = tokio::runtime::Builder::new_current_thread()
        .thread_name("controller-io")
        .enable_io()
        .enable_time()
        .build()
        .map_err(StartError::Runtime);
    let served = runtime.and_then(|runtime| {
        let served = runtime.block_on(serve(config, stop, ready));
        runtime.shutdown_timeout(STOP_MAX);
        served
    });
    match served {
        Ok(None) => 0,
        Ok(Some(why)) => {
            eprintln!("uringmq controller: failed: {why}");
            1
        }
        Err(why) => {
            eprintln!("uringmq controller: {why}");
            1
        }
    }
}
