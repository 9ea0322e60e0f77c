//! The statistics and administrative state on shard 0, and the task that updates them.
use super::disk_outlook::Outlook;
use super::expired::Unconsumed;
use super::expiring::Risks;
use super::topic_usage::Background;
use super::traffic_history::TrafficHistory;
use crate::delivery::redriven::Summaries;
use crate::handlers::Services;
use std::cell::Ref;
use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::time::Instant;
use uringmq_broker_shard::Shard;
use uringmq_monitor::metrics::Metrics;
use uringmq_proto::body::topic::DataVersion;
use uringmq_store::io::turn::AsyncLock;

/// Statistics and configuration update state for administrative requests. Lives on shard 0.
#[derive(Default)]
pub(crate) struct AdminState {
    pub(crate) history: TrafficHistory,
    started_ms: Cell<i64>,
    /// Raised by each `UPDATE_BROKER_CONFIG`.
    config_version: Cell<DataVersion>,
    /// Whether an `UPDATE_BROKER_CONFIG` is being saved.
    config_saving: Cell<bool>,
    /// When a slave last relayed a change of users.
    users_relayed: Cell<Option<Instant>>,
    /// Held during `PROBE_SERVERS`, which bounds the connections of probes.
    pub(crate) probe_lock: AsyncLock,
    /// The result of the last check for expiring messages.
    expiring: RefCell<Risks>,
    /// The unconsumed messages that retention has removed since startup.
    expired: RefCell<Unconsumed>,
    outlook: RefCell<Outlook>,
    /// Unlike the fields above, this and the following ones are used on every shard.
    pub(crate) redriven: Summaries,
    pub(super) measuring: Background,
    /// Whether the ages of backlogs are being read from the tier.
    pub(super) is_reading_ages: Rc<Cell<bool>>,
}

impl AdminState {
    pub(crate) fn started_ms(&self) -> i64 {
        self.started_ms.get()
    }

    pub(crate) fn config_version(&self) -> DataVersion {
        self.config_version.get()
    }

    pub(crate) fn step_config_version(&self, now_ms: i64) {
        self.config_version.update(|version| version.next(version.state_version, now_ms));
    }

    /// Runs an update of the configuration. Returns `None` while another one runs.
    pub(crate) async fn update_config_alone<T>(&self, update: impl Future<Output = T>) -> Option<T> {
        if self.config_saving.replace(true) {
            return None;
        }
        let outcome = update.await;
        self.config_saving.set(false);
        Some(outcome)
    }

    pub(crate) fn users_relayed(&self) -> Option<Instant> {
        self.users_relayed.get()
    }

    pub(crate) fn record_users_relayed(&self) {
        self.users_relayed.set(Some(Instant::now()));
    }

    pub(super) fn expiring(&self) -> Ref<'_, Risks> {
        self.expiring.borrow()
    }

    pub(super) fn set_expiring(&self, risks: Risks) {
        self.expiring.replace(risks);
    }

    pub(super) fn set_outlook(&self, outlook: Outlook) {
        self.outlook.replace(outlook);
    }

    pub(super) fn count_expired(&self, shard: &Shard, lost: Unconsumed) {
        let mut expired = self.expired.borrow_mut();
        expired.drop_deleted(shard);
        expired.absorb(lost);
    }

    pub(super) fn add_expiry_metrics(&self, shard: &Shard, out: &mut Metrics) {
        self.expiring.borrow().add_metrics(out);
        self.outlook.borrow().add_metrics(out);
        self.expired.borrow_mut().add_metrics(shard, out);
    }
}

/// Samples the traffic every 10 s until shutdown. Runs on shard 0.
pub(crate) async fn sample(services: &'static Services) {
    let shard = &services.shard;
    shard.assert_shard_zero();

    services.admin.started_ms.set(shard.now_ms());
    let history = &services.admin.history;
    while !shard.stopping.is_closed() {
        history.sample(shard).await;
        history.lags.tick(services).await;
        shard.sleep(history.until_next_tick()).await;
    }
}
