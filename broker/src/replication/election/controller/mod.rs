//! The broker's side of controller mode: its identity at the controller, its heartbeats and its role.
//!
//! The agent is an ordinary thread with blocking sockets. It starts before the shards and outlives them, because a role
//! change is a graceful shutdown and restart of the whole program (as is a log truncation), and the controller must
//! keep receiving heartbeats throughout. For the same reason, the heartbeat sockets are passed on to the restarted
//! program ([`HeartbeatSockets`]). Shards communicate with the agent over two channels: they send it commands and
//! receive views.
mod agent;
mod beats;
mod call;
mod controller_list;
mod heartbeat_sockets;
pub mod identity;
pub(super) mod last_master;
mod leader;
mod reach;
mod registration_file;

pub(crate) use agent::{Agent, AgentError};
pub(crate) use heartbeat_sockets::HeartbeatSockets;
pub(crate) use reach::Reach;

use crate::replication::election::replica_state::ReplicaState;
use arc_swap::{ArcSwap, ArcSwapOption};
use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicI64, AtomicU32, AtomicU64, AtomicUsize, Ordering};
use std::time::Instant;
use thiserror::Error;
use uringmq_broker_rules::config::BrokerConfig;
use uringmq_broker_rules::config::HostPort;
use uringmq_broker_rules::lease::MasterLease;
use uringmq_broker_rules::replication::view::{Master, View};
use uringmq_broker_shard::base::disk_watch::DiskWatch;
use uringmq_proto::headers::controller::UNVERIFIED_LOG;
use uringmq_proto::in_sync::Change;
use uringmq_proto::standing::Standing;

/// The capacity of the agent's command, view and resignation channels.
const ORDERS_MAX: usize = 64;

#[derive(Clone, Debug, Error, PartialEq, Eq)]
pub(crate) enum AlterError {
    /// The change was not applied and never will be. The current SyncStateSet is unknown.
    #[error("failed to alter the SyncStateSet: {0}")]
    NotMade(String),
    /// The change may have been applied, or may still be, until the set that it was based on is replaced.
    #[error("outcome of the SyncStateSet change is unknown: {0}")]
    Unknown(String),
    #[error("the broker is stopping")]
    Stopping,
}

/// A command for the agent thread.
pub(crate) enum Order {
    /// Polls the controller at once, for example after `NOTIFY_BROKER_ROLE_CHANGED`.
    Look,
    /// Sends `CONTROLLER_ALTER_SYNC_STATE_SET` for a master. `done` receives the resulting view.
    Alter { change: Change, done: flume::Sender<Result<View, AlterError>> },
    /// Stops the agent, which returns its heartbeat sockets.
    End(flume::Sender<HeartbeatSockets>),
}

/// The commit log state that heartbeats report. The shards keep it up to date.
#[derive(Debug, Default)]
pub(crate) struct HeartbeatOffsets {
    pub epoch: AtomicI64,
    pub max_offset: AtomicI64,
    pub confirm_offset: AtomicI64,
}

impl HeartbeatOffsets {
    /// Sets the log offsets that heartbeats report, adjusted for elections. A replica that has not caught up since an
    /// empty or unclean start reports `UNVERIFIED_LOG` as its confirm offset. A replica that lacks the data from before
    /// its log reports an end offset of 0, so that elections rank it last in its epoch.
    pub(crate) fn set_log_of(&self, replica_state: ReplicaState, end: u64, confirm: u64) {
        let end = if replica_state.lacks_older_data { 0 } else { end };
        let confirm = if replica_state.unverified { UNVERIFIED_LOG } else { confirm as i64 };
        self.store(end, confirm);
    }

    fn store(&self, end: u64, confirm: i64) {
        self.max_offset.store(end as i64, Ordering::Relaxed);
        self.confirm_offset.store(confirm, Ordering::Relaxed);
    }
}

/// The shards' handle to the agent thread. Cheap to clone.
#[derive(Clone)]
pub(crate) struct Replicas {
    /// The broker id that the controller assigned to this broker.
    pub id: i64,
    /// The log state that heartbeats report.
    pub heartbeat_offsets: Arc<HeartbeatOffsets>,
    orders: flume::Sender<Order>,
    /// Updates of the group's state from the agent. One task on the replication shard reads them.
    pub views: flume::Receiver<View>,
    /// The view from which this broker's role was decided at startup.
    pub view_at_start: View,
    /// The state of this replica's log at startup.
    pub(crate) replica_state: ReplicaState,
    pub(crate) lease: Arc<MasterLease>,
    /// This slave is in the SyncStateSet, and has caught up since it last connected.
    pub(crate) is_in_sync: Arc<AtomicBool>,
    /// The number of requests that this broker has forwarded to its master.
    pub(crate) forwarded: Arc<AtomicU64>,
    pub(crate) disk: Arc<DiskWatch>,
    /// The size of the largest SyncStateSet since startup. Log repair uses it to tell how many replicas should respond.
    pub(crate) members_max: Arc<AtomicUsize>,
    /// The current value of `minInSyncReplicas`, for the agent.
    pub(crate) replicas_min: Arc<AtomicU32>,
    /// What heartbeats say about this broker's ability to lead.
    pub(super) standing: Arc<ArcSwap<Standing>>,
    pub(crate) reach: Arc<Reach>,
    /// See [`Replicas::is_taking_over`].
    pub(super) taking_over: Arc<AtomicBool>,
    /// While this master takes over: the replicas that the controller does not hear.
    pub(super) dead: Arc<ArcSwap<BTreeSet<i64>>>,
    /// The replicas whose nodes have been removed from the group.
    pub(super) removed: Arc<ArcSwap<BTreeSet<i64>>>,
    /// The addresses at which the agent looks for the controllers.
    pub(super) controllers: Arc<ArcSwap<Vec<HostPort>>>,
    /// The group's current master. The agent updates it until the shards have stopped.
    master: Arc<ArcSwapOption<Master>>,
    resignations: flume::Sender<flume::Sender<()>>,
}

impl Replicas {
    /// Whether this master has inherited members that may lack the end of its log, and could still replace it.
    pub(crate) fn is_taking_over(&self) -> bool {
        self.taking_over.load(Ordering::Acquire)
    }

    /// Whether a slave cannot reach its master, or a master can reach neither a controller nor any replica. Such a
    /// broker serves nobody, although its replication connections and its lease end only later.
    pub(crate) fn is_isolated(&self) -> bool {
        let unreached = self.reach.unreached();
        match self.master.load().as_deref() {
            Some(master) if master.id != self.id => unreached.contains(&master.id),
            _ => {
                !unreached.is_empty() && self.reach.responding().is_empty() && self.lease.is_unconfirmed(Instant::now())
            }
        }
    }

    /// The master's address, unless that is this broker.
    pub(crate) fn other_master(&self) -> Option<String> {
        self.master.load().as_ref().filter(|master| master.id != self.id).map(|master| master.address.clone())
    }

    /// Asks the controller to elect another member, and returns when the outcome is known.
    pub(crate) async fn resign(&self) {
        let (request, tried) = flume::bounded(0);
        if self.resignations.try_send(request).is_ok() {
            self.look();
            let _ = tried.recv_async().await; // returns when the agent drops the sender
        }
    }

    /// Asks the agent to poll the controller. If its command queue is full, the request is dropped, which is harmless
    /// because the queue already holds poll requests.
    pub(crate) fn look(&self) {
        let _ = self.orders.try_send(Order::Look);
    }

    /// Asks the controller to change the SyncStateSet of this master. Returns the resulting view once the outcome is
    /// final, whether or not the change was applied.
    ///
    /// # Errors
    /// See [`AlterError`].
    pub(crate) async fn alter(&self, change: Change) -> Result<View, AlterError> {
        let (done, answer) = flume::bounded(1);
        self.orders.send_async(Order::Alter { change, done }).await.map_err(|_| AlterError::Stopping)?;
        answer.recv_async().await.unwrap_or(Err(AlterError::Stopping))
    }

    /// Stops the agent thread, and returns its heartbeat sockets, which stay open.
    #[expect(clippy::disallowed_methods, reason = "runs after the shards stop")]
    pub(crate) fn end(&self) -> HeartbeatSockets {
        let (sender, sockets) = flume::bounded(1);
        match self.orders.send(Order::End(sender)) {
            Ok(()) => sockets.recv().unwrap_or_default(),
            Err(_) => HeartbeatSockets::default(),
        }
    }
}

/// How this broker is known to the controller.
#[derive(Clone, Debug)]
pub(crate) struct BrokerEndpoint {
    pub cluster: String,
    pub broker: String,
    pub address: SocketAddr,
}

impl BrokerEndpoint {
    /// The address that the controllers get: with `brokerIP1` as written, if `address` stands for that.
    fn advertised(&self, config: &BrokerConfig) -> String {
        if self.address.ip() == config.store_ip {
            config.broker_addr(self.address.port())
        } else {
            self.address.to_string()
        }
    }
}
