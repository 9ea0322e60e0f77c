//! The statistics and administrative state on shard 0, and the task that updates them.
use super::expired::Unconsumed;
use super::expiring::{self, Risks};
use super::traffic_history::TrafficHistory;
use crate::handlers::Services;
use std::cell::{Cell, RefCell};
use std::time::Instant;
use uringmq_proto::body::topic::DataVersion;
use uringmq_runtime::spawn_local;
use uringmq_store::io::turn::AsyncLock;

/// Statistics and configuration update state for administrative requests. Lives on shard 0.
#[derive(Default)]
pub(crate) struct AdminState {
    pub(crate) history: TrafficHistory,
    pub started_ms: Cell<i64>,
    /// Raised by each `UPDATE_BROKER_CONFIG`.
    pub config_version: Cell<DataVersion>,
    /// Whether an `UPDATE_BROKER_CONFIG` is being saved.
    pub config_saving: Cell<bool>,
    /// When a slave last relayed a change of users.
    pub(crate) users_relayed: Cell<Option<Instant>>,
    /// Held during `PROBE_SERVERS`, which bounds the connections of probes.
    pub(crate) probe_lock: AsyncLock,
    /// The result of the last check for expiring messages.
    pub(super) expiring: RefCell<Risks>,
    /// The unconsumed messages that retention has removed since startup.
    pub(super) expired: RefCell<Unconsumed>,
}

/// Samples the traffic every 10 s until shutdown, and starts a master's check for expiring messages. Runs on shard 0.
pub(crate) async fn sample(services: &'static Services) {
    let shard = &services.shard;
    shard.assert_shard_zero();
    if !shard.is_slave() {
        spawn_local(expiring::watch(services)).detach();
    }
    services.admin.started_ms.set(shard.now_ms());
    let history = &services.admin.history;
    while !shard.stopping.is_closed() {
        history.sample(shard).await;
        history.lags.tick(services).await;
        shard.sleep(history.until_next_tick()).await;
    }
}
