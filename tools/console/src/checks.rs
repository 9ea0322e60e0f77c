//! Exports the result of `doctor` as a metric of each master. A scrape starts the checks and never waits for them.
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};
use uringmq_admin::cluster::{Cluster, MASTER_ID};
use uringmq_monitor::Watch;
use uringmq_monitor::metrics::names;
use uringmq_monitor::watch::ServerStatus;

const PAUSE_MIN: Duration = Duration::from_secs(10);
const PAUSE_MAX: Duration = Duration::from_secs(120);
/// The pause after a run is this many times its duration, so that the checks of a large cluster stay cheap.
const PAUSE_FACTOR: u32 = 100;

#[derive(Default)]
pub(crate) struct ClusterChecks(Arc<Mutex<LastRun>>);

#[derive(Default)]
struct LastRun {
    /// The label values of `CLUSTER_PROBLEMS`, each with its number of problems.
    counts: Vec<([&'static str; 2], usize)>,
    is_running: bool,
    next: Option<Instant>,
}

impl ClusterChecks {
    /// Adds the result of the last run to a master's metrics, and starts the next run if it is due.
    pub(crate) fn add_to(&self, status: &mut ServerStatus, watch: &Watch) {
        let Some(broker) = status.broker.as_ref() else { return };
        if !broker.own.broker_addrs.contains_key(&MASTER_ID) {
            return;
        }
        let signer = status.transport.credentials().cloned();
        if broker.users.authenticates() && signer.is_none() {
            // The brokers would refuse unsigned checks.
            status.metrics.add(names::CLUSTER_PROBLEMS, &["brokers", "unchecked"], 1.0);
            return;
        }
        let mut last = self.0.lock().expect("a panic ends the process");
        for (labels, count) in &last.counts {
            status.metrics.add(names::CLUSTER_PROBLEMS, labels, *count as f64);
        }
        if last.is_running || last.next.is_some_and(|next| Instant::now() < next) {
            return;
        }
        last.is_running = true;
        let shared = self.0.clone();
        let mut cluster = Cluster::new(&broker.namesrv, status.transport.clone(), signer);
        cluster.fallback = Some(broker.own.clone());
        cluster.fallback_socket = watch.socket.get().copied();
        tokio::task::spawn_blocking(move || {
            let started = Instant::now();
            let counts = cluster.count_problems();
            let next = Instant::now() + (started.elapsed() * PAUSE_FACTOR).clamp(PAUSE_MIN, PAUSE_MAX);
            *shared.lock().expect("a panic ends the process") = LastRun { counts, is_running: false, next: Some(next) };
        });
    }
}
