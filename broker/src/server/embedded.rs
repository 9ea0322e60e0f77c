//! Lets the *embedded* service act as a client of the shards. That is the gRPC gateway on threads of its own, or in
//! controller mode the threads that serve the gateway's process.
use crate::control::registration;
use crate::handlers::Services;
use crate::server::error::RunError;
use arc_swap::ArcSwap;
use serde::{Deserialize, Serialize};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};
use uringmq_base::memory::Pool;
use uringmq_broker_rules::config::BrokerConfig;
use uringmq_broker_shard::base::off_shard::run_off_shard_with;
use uringmq_broker_shard::base::stop_signal::StopHandle;
use uringmq_remoting::local::LocalConnector;
use uringmq_runtime::{sleep, spawn_local, until_tick};
use uringmq_security::Transport;
use uringmq_security::acl::AclStore;

const CONFIG_PERIOD: Duration = Duration::from_secs(1);
const GROUP_PERIOD: Duration = Duration::from_millis(100);
/// How long a slave must be without a master before [`GroupState::is_cut_off`] reports it. An ordinary election is
/// shorter.
const CUT_OFF_AFTER: Duration = Duration::from_secs(3);

/// Starts the embedded service. Called once the shards are serving, before the broker reports ready. It may block, and
/// an error aborts startup.
pub type EmbeddedService = Box<dyn FnOnce(Host) -> Result<(), String> + Send>;

/// The broker's resources that the embedded service may use.
#[derive(Clone)]
pub struct Host {
    pub entrance: LocalConnector,
    /// The broker's client address: `brokerIP1` and the listening port.
    pub address: String,
    /// The broker's configuration, refreshed every second. Its `namesrv_addr` lists the NameServers in use, including
    /// discovered ones.
    pub config: Arc<ArcSwap<BrokerConfig>>,
    /// Stays at its default outside controller mode.
    pub group: Arc<ArcSwap<GroupState>>,
    pub transport: Arc<Transport>,
    pub users: Arc<AclStore>,
    /// The cores for the service's threads. They exclude the writer's, unless that is the only core.
    pub cpus: Vec<usize>,
    /// How many threads can run at once on `cpus`. A CPU quota lowers it.
    pub parallelism: usize,
    /// The memory pools for incoming requests, outgoing responses and long polls, in that order.
    pub pools: [Arc<Pool>; 3],
    /// Signalled when the shards are about to close their connections, or to keep them for a restart.
    pub shutdown: StopHandle,
}

/// What a broker in controller mode knows of its group.
#[derive(Clone, Default, Serialize, Deserialize)]
pub struct GroupState {
    pub master_address: Option<String>,
    /// Whether the broker is a slave that has had no connection to a master for some seconds.
    pub is_cut_off: bool,
    /// The addresses of the other replicas that do not respond.
    pub silent_replicas: Vec<String>,
}

impl Host {
    /// While this is set, the broker goes on taking the service's requests after `shutdown`, for some seconds at most.
    pub fn delay_shutdown(&self, delays: bool) {
        self.shutdown.is_busy.store(delays, Ordering::SeqCst);
    }

    pub fn delays_shutdown(&self) -> bool {
        self.shutdown.is_busy.load(Ordering::SeqCst)
    }
}

/// Starts the embedded service, and the tasks that keep its `host` up to date. Must run on shard 0.
pub(super) async fn start_embedded_service(
    services: &'static Services,
    embedded: EmbeddedService,
    host: Host,
) -> Result<(), RunError> {
    follow_config(services, &host);
    follow_group(services, &host);
    // Keep the normal thread priority, because the service's threads inherit it.
    run_off_shard_with(|| (), usize::MAX, move || embedded(host)).await.map_err(RunError::EmbeddedServer)
}

/// The task ends when the service drops its `host`.
fn follow_config(services: &'static Services, host: &Host) {
    let config = Arc::downgrade(&host.config);
    spawn_local(async move {
        while let Some(config) = config.upgrade() {
            config.store(registration::config_in_use(services.control.local()));
            sleep(until_tick(CONFIG_PERIOD)).await;
        }
    })
    .detach();
}

/// The task ends when the service drops its `host`.
fn follow_group(services: &'static Services, host: &Host) {
    let Some(replicas) = &services.replicas else { return };
    let shard = &services.shard;
    let group = Arc::downgrade(&host.group);
    spawn_local(async move {
        let mut connected = Instant::now();
        while let Some(group) = group.upgrade() {
            if !shard.is_slave() || shard.master_is_there() {
                connected = Instant::now();
            }
            group.store(Arc::new(GroupState {
                master_address: replicas.reach.master_address(),
                is_cut_off: connected.elapsed() > CUT_OFF_AFTER,
                silent_replicas: replicas.reach.silent(),
            }));
            sleep(until_tick(GROUP_PERIOD)).await;
        }
    })
    .detach();
}
