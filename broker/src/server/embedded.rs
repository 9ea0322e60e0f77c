//! Lets an in-process service with its own threads (such as the gRPC gateway) act as a client of the shards.
use crate::control::registration;
use crate::handlers::Services;
use crate::inherited::Ports;
use crate::replication::election::controller::Reach;
use crate::server::error::RunError;
use arc_swap::ArcSwap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};
use uringmq_base::memory::Pool;
use uringmq_broker_rules::config::BrokerConfig;
use uringmq_broker_shard::base::off_shard::run_off_shard_with;
use uringmq_broker_shard::base::stop_signal::StopHandle;
use uringmq_remoting::listener::{self, Bound};
use uringmq_remoting::local::LocalConnector;
use uringmq_runtime::{sleep, spawn_local};
use uringmq_security::Transport;
use uringmq_security::acl::AclStore;

const CONFIG_PERIOD: Duration = Duration::from_secs(1);
/// How long a slave must be without a master before `Host::is_cut_off` reports it. An ordinary election is shorter.
const CUT_OFF_AFTER: Duration = Duration::from_secs(3);

/// Starts an in-process service. Called once the shards are serving, before the broker reports ready. It may block, and
/// an error aborts startup.
pub type EmbeddedService = Box<dyn FnOnce(Host) -> Result<(), String> + Send>;

/// The broker's resources that an in-process service, such as the gRPC gateway, may use.
pub struct Host {
    pub entrance: LocalConnector,
    /// The broker's client address: `brokerIP1` and the listening port.
    pub address: String,
    /// The broker's configuration, refreshed every second. Its `namesrv_addr` lists the NameServers in use, including
    /// discovered ones.
    pub config: Arc<ArcSwap<BrokerConfig>>,
    pub transport: Arc<Transport>,
    pub users: Arc<AclStore>,
    /// The cores for the service's threads. They exclude the writer's, unless that is the only core.
    pub cpus: Vec<usize>,
    /// How many threads can run at once on `cpus`. A CPU quota lowers it.
    pub parallelism: usize,
    /// The memory pools for incoming requests, outgoing responses and long polls, in that order.
    pub pools: [Arc<Pool>; 3],
    /// Signalled when the shards are about to close their connections.
    pub shutdown: StopHandle,
    pub(super) ports: Ports,
    pub(super) cut_off: Arc<AtomicBool>,
    pub(super) reach: Option<Arc<Reach>>,
}

impl Host {
    /// Whether the broker is a slave in controller mode that has had no connection to a master for some seconds.
    pub fn is_cut_off(&self) -> bool {
        self.cut_off.load(Ordering::Relaxed)
    }

    /// The addresses of the group's other replicas that neither lead nor respond. `None` outside controller mode.
    pub fn lost_replicas(&self) -> Option<Vec<String>> {
        self.reach.as_deref().map(Reach::lost)
    }

    /// While this is set, the broker goes on taking the service's requests after `shutdown`, for some seconds at most.
    pub fn delay_shutdown(&self, delays: bool) {
        self.shutdown.is_busy.store(delays, Ordering::SeqCst);
    }

    /// Opens a port. In controller mode it stays open while the broker restarts for a new role. Blocking.
    pub fn listen(&mut self, addr: SocketAddr) -> std::io::Result<Bound> {
        self.ports.listen(addr, || listener::bind(addr))
    }
}

/// Starts the in-process service, and a task that keeps `Host::config` and `Host::is_cut_off` up to date. Must run on
/// shard 0.
pub(super) async fn start_embedded_service(
    services: &'static Services,
    embedded: EmbeddedService,
    host: Host,
) -> Result<(), RunError> {
    let shard = &services.shard;
    let config = Arc::downgrade(&host.config);
    let cut_off = host.cut_off.clone();
    // Keep the normal thread priority, because the service's threads inherit it.
    run_off_shard_with(|| (), usize::MAX, move || embedded(host)).await.map_err(RunError::EmbeddedServer)?;
    spawn_local(async move {
        let mut connected = Instant::now();
        while let Some(config) = config.upgrade() {
            if !shard.config().controller_mode || !shard.is_slave() || shard.master_is_there() {
                connected = Instant::now();
            }
            cut_off.store(connected.elapsed() > CUT_OFF_AFTER, Ordering::Relaxed);
            config.store(registration::config_in_use(services.control.local()));
            sleep(CONFIG_PERIOD).await;
        }
    })
    .detach();
    Ok(())
}
