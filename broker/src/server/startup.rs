//! Starts a broker from its configuration: which role runs on which core, and the order in which components open.
//!
//! [`try_run`] runs on the main thread, and blocks until the broker has stopped. Each shard's thread then runs
//! `shard_thread.rs`, and shard 0 goes on with `services.rs`.
mod duties;
mod ha_port;
mod new_role;
mod probe;
mod recovery;
mod role;
mod services;
mod shard_thread;
mod shards;
mod wiring;

use crate::control::identity;
use crate::inherited::{self, Kind, Ports, RestartSockets, Socket};
use crate::replication::election::controller::{HeartbeatSockets, Replicas};
use crate::server::cores::Cores;
use crate::server::embedded::{EmbeddedService, Host};
use crate::server::error::RunError;
use crate::server::startup::duties::Role;
use crate::server::succession::ShutdownContext;
use crate::server::{kept_config, security, start_checks};
use crate::tiering::start as tiering;
use arc_swap::ArcSwap;
pub use probe::shard_cpus;
use probe::{Resources, probe_host};
use recovery::{Recovered, open_store};
use role::take_role;
use shards::run_shards;
use std::future::Future;
use std::net::SocketAddr;
use std::pin::Pin;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::time::{Duration, Instant};
use tracing::{info, warn};
use uringmq_broker_rules::clock::Clock;
use uringmq_broker_rules::config::{BrokerConfig, BrokerRole, IoMode};
use uringmq_broker_rules::findings::Findings;
use uringmq_broker_rules::placement::{self, ShardId};
use uringmq_broker_shard::Marks;
use uringmq_broker_shard::base::stop_signal::StopHandle;
use uringmq_broker_shard::base::store_settings::StoreSettings;
use uringmq_broker_shard::base::{descriptors, machine};
use uringmq_broker_shard::memory::Pools;
use uringmq_broker_shard::mesh::Wires;
use uringmq_broker_shard::records::OnDisk;
use uringmq_config::store_file::ReadBlocking;
use uringmq_proto::epochs::Epochs;
use uringmq_proto::store_files;
use uringmq_remoting::listener::{self, Bound, ConnectionBalancer};
use uringmq_remoting::local::LocalConnector;
use uringmq_remoting::stop::Gate;
use uringmq_runtime::Backend;
use uringmq_runtime::locked_memory::{self, Reserve};
use uringmq_runtime::{Executor, Selection};
use uringmq_security::acl::AclStore;
use uringmq_store::commit_log::late_writes;
use uringmq_store::io::blocks;
use uringmq_store::recovery::open::Opened;
use uringmq_store::state::lock::StoreLock;
use uringmq_store::{EXTENSION_DIR, Extensions, StoreConfig};
use uringmq_tier::Tier;

const RING_DEPTH: usize = 256;
/// Enough for the log's writes in flight and the batch that is being filled.
const WRITE_BUFFERS_BYTES: usize = 10 << 20;
const OWN_PORT_WAIT: Duration = Duration::from_secs(5);

/// Starts another server on shard 0, such as the NameServer in standalone mode. The future resolves once it is serving,
/// and the server stops when the gate closes.
pub type EmbeddedServer = Box<dyn FnOnce(Rc<Gate>) -> Pin<Box<dyn Future<Output = Result<(), String>>>> + Send>;

pub struct BrokerRun {
    pub config: BrokerConfig,
    pub beside: Option<EmbeddedServer>,
    pub embedded: EmbeddedService,
    pub stop: StopHandle,
    /// Called with the main listener's address once the broker is ready for clients.
    pub ready: Box<dyn FnOnce(SocketAddr) + Send>,
}

/// The shared startup state passed to every shard's thread.
#[derive(Clone)]
struct ShardContext {
    config: Arc<BrokerConfig>,
    users: Arc<AclStore>,
    store: StoreConfig,
    opened: Arc<Opened>,
    wires: Wires,
    directory: wiring::Directory,
    marks: Arc<Marks>,
    clock: Arc<Clock>,
    findings: Arc<Findings>,
    on_disk: Arc<OnDisk>,
    balancer: ConnectionBalancer,
    fast_balancer: ConnectionBalancer,
    store_host: SocketAddr,
    shards: u16,
    writer_shard: ShardId,
    ha_shard: ShardId,
    /// The replica group state and the log's epochs; `None` outside controller mode.
    replicas: Option<(Replicas, Epochs)>,
    memory_bytes: u64,
    pools: Pools,
    tier: Option<Arc<Tier>>,
    stop: StopHandle,
    outcome: flume::Sender<Result<(), RunError>>,
}

/// How a run ended.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Ended {
    /// The process's exit code.
    Status(i32),
    /// The broker stopped cleanly and must be restarted, to truncate its log or change its role. The new process needs
    /// this environment variable.
    Again { variable: &'static str, value: String },
}

/// Runs the broker until it is stopped.
pub fn run(run: BrokerRun) -> Ended {
    let (stop, updates) = (run.stop.clone(), run.config.updates.clone());
    let (restart_tx, sockets) = flume::unbounded(); // unbounded is safe: at most one entry per open socket
    match try_run(run, restart_tx) {
        Ok(heartbeat_sockets) if stop.commits_to_restart() => Ended::Again {
            variable: HeartbeatSockets::VARIABLE,
            value: heartbeat_sockets.hand_on()
                + &kept_config::hand_on(&updates.load())
                + &inherited::hand_on(sockets.drain().collect()),
        },
        Ok(_) => Ended::Status(0),
        Err(error) => {
            eprintln!("uringmq broker: {error}");
            Ended::Status(1)
        }
    }
}

#[expect(clippy::disallowed_methods, reason = "runs on the main thread")]
fn try_run(run: BrokerRun, restart_tx: RestartSockets) -> Result<HeartbeatSockets, RunError> {
    let started = Instant::now();
    machine::small_pages();
    let BrokerRun { mut config, beside, embedded, stop, ready } = run;
    let findings = Arc::new(Findings::default());
    config.rebuild_added_properties();
    let Resources { cpus, disk_interrupt_cpu, shards, is_pinned, selection, pools } = probe_host(&config)?;
    tiering::prepare_restored(&mut config, beside.is_some())?;
    // The lock is held until the broker has stopped.
    let (_lock, users) = lock_store(&mut config, selection)?;
    descriptors::share_out(shards);
    listener::configure_connections(config.connections_max);
    if let Err(e) = blocks::reserve(pools.plan.shard_read_cache * shards + WRITE_BUFFERS_BYTES) {
        info!(error = %e, "no huge pages for the write buffers and the block cache");
    }

    // Open the ports.
    let (listeners, mut connections) =
        inherited::take_over().into_iter().partition(|socket| matches!(socket.kind, Kind::Listener(_)));
    let mut ports = Ports { inherited: listeners, restart_tx: config.controller_mode.then(|| restart_tx.clone()) };
    let bound = bind(&mut ports, &config, config.listen_addr(), "listenPort")?;
    let fast = match config.listen_port {
        0 => None,
        _ => Some(bind(&mut ports, &config, config.fast_listen_addr(), "the fast port, listenPort - 2")?),
    };

    // Recover the store.
    let mut store = config.to_store_config();
    if store.extensions == Extensions::None && store.root.join(EXTENSION_DIR).is_dir() {
        store.extensions = Extensions::Read; // the store has extensions from when they were enabled
    }
    start_checks::adapt_to_filesystem(&mut store, &config.log_dirs(), &findings);
    let root = std::path::absolute(&config.store_root).unwrap_or_else(|_| config.store_root.clone());
    let in_store = |error| RunError::OpenStore { root, source: Box::new(error) };
    // Keeps recovery's executor from taking the locked memory that the later rings need.
    let reserve = Reserve::for_rings(shards + 1);
    let on_long_scan = || close_inherited(&mut ports, &mut connections);
    let Recovered { opened, timers, timeline, log_end } =
        open_store(&config, &store, findings.clone(), users.clone(), cpus[0], on_long_scan).map_err(in_store)?;
    (config.timer_precision_ms, config.timer_log_file_bytes) = (timers.precision_ms, timers.log_file_bytes);

    // Open the tier, and take a role. Both may wait for other servers.
    let cores = Cores::place(&config, &cpus, shards, disk_interrupt_cpu);
    let spare_cpus = cores.spare(&cpus);
    let tier_cpus = if cpus.len() > WRITER_SERVES_MAX_SHARDS { &spare_cpus } else { &cpus };
    let tier = tiering::open(&config, (pools.plan.tier, tier_cpus), opened.min.0..opened.end.0, &stop)?;
    if tier.as_ref().is_some_and(|tier| !tier.has_manifest()) {
        return Ok(HeartbeatSockets::default()); // shutdown was requested during the wait for the manifest
    }
    let replicas = if config.controller_mode {
        let Some(taken) = take_role(&mut config, &opened, bound.addr.port(), cpus[0], &stop, &findings)? else {
            return Ok(HeartbeatSockets::default()); // shutdown was requested during the wait for a role
        };
        Some(taken)
    } else {
        None
    };
    drop(reserve);
    if config.role != BrokerRole::Slave
        && let Some(tier) = &tier
    {
        tiering::check_master(tier, &config, opened.end.0)?;
    }
    users.apply_first_user(&config.security, config.role != BrokerRole::Slave)?;
    identity::establish(&config, &findings);
    let ha = match config.role {
        BrokerRole::Slave => ha_port::bind_on_slave(&config),
        _ => Some(ha_port::bind(&mut config, &findings)?),
    };

    // Run the shards.
    store.topic_forms.clear(); // needed only for recovery
    store.read_cache_bytes = pools.plan.shard_read_cache;
    let (outcome, outcomes) = flume::unbounded();
    let new_balancer = balancer(&config, shards, cores.writer as usize);
    let parts = ShardContext {
        directory: wiring::Directory::new(shards as u16),
        store_host: config.store_host(bound.addr.port()),
        memory_bytes: machine::available_memory_bytes(),
        on_disk: Arc::new(OnDisk {
            to: AtomicU64::new(if config.uses_ring() { opened.end.0 } else { u64::MAX }),
            failed: false.into(),
            watch: replicas.as_ref().map(|(of, _)| of.disk.clone()).unwrap_or_default(),
        }),
        clock: Arc::new(Clock::start(timeline, log_end, config.role != BrokerRole::Slave)),
        config: Arc::new(config),
        findings,
        users,
        marks: Arc::new(marks_at_start(&opened, replicas.as_ref().map(|(of, _)| of))),
        store,
        opened: Arc::new(opened),
        wires: Wires::new(shards as u16, pools.work.clone()),
        pools,
        tier,
        balancer: new_balancer(),
        fast_balancer: new_balancer(),
        shards: shards as u16,
        writer_shard: cores.writer,
        ha_shard: placement::replication(shards as u16, cores.writer),
        replicas: replicas.clone(),
        stop,
        outcome,
    };
    drop(ports);
    let host = parts.host(bound.addr.port(), spare_cpus);
    let departure = ShutdownContext { stop: parts.stop.clone(), embedded: host.shutdown.clone(), restart_tx };
    let of_shard_zero =
        ShardZeroContext { bound, fast, connections, departure, beside, embedded, host, ready, started };
    run_shards(parts, of_shard_zero, ha, is_pinned.then_some(&cores), &outcomes)?;
    // Keep the controller session until here. On a restart it is passed on, so the controller still sees the broker as
    // alive.
    Ok(replicas.map(|(replicas, _)| replicas.end()).unwrap_or_default())
}

/// Closes the sockets that were kept across a restart, so that nobody waits for this broker. The controllers then count
/// it as down and elect a ready one, the NameServers drop its routes, and clients try another broker.
fn close_inherited(ports: &mut Ports, connections: &mut Vec<Socket>) {
    let heartbeats = HeartbeatSockets::take_over();
    if !heartbeats.0.is_empty() {
        warn!("this broker cannot be master until its store is recovered; disconnecting from the controllers");
    }
    drop(heartbeats);
    ports.inherited.clear();
    connections.clear();
}

/// Locks the store, and loads the identity, the settings and the users that recovery needs.
fn lock_store(config: &mut BrokerConfig, selection: Selection) -> Result<(StoreLock, Arc<AclStore>), RunError> {
    let log_dirs = config.log_dirs();
    let (checked, buffered) = start_checks::prepare_store(config.io_backend, &config.store_root, &log_dirs)?;
    let uses_epoll = selection.backend == Backend::Epoll;
    config.io = Arc::new(IoMode { uses_epoll, epoll_warning: selection.fallback_warning(), buffered });
    config.io.fallbacks().chain(checked.warnings).for_each(|text| warn!("{text}"));
    let mut lock = checked.lock;
    if let Err(e) = lock.guard_all(log_dirs.all()) {
        warn!(error = %e, "failed to guard the store; only the lock keeps an Apache broker from opening it");
    }
    identity::load(config)?;
    config.open_group_settings();
    let users = security::open(config)?;
    log_dirs.all().iter().try_for_each(|dir| late_writes::wait(dir))?;
    Ok((lock, users))
}

fn marks_at_start(opened: &Opened, replicas: Option<&Replicas>) -> Marks {
    Marks {
        min: AtomicU64::new(opened.min.0),
        written: AtomicU64::new(opened.end.0),
        durable: AtomicU64::new(opened.end.0),
        readable: AtomicU64::new(opened.end.0),
        // A store that was restored from the tier has no checkpoint, and its log begins far from offset 0. Start at
        // the log's first offset, so that the checkpoint does not appear to lag by that distance.
        checkpointed: AtomicU64::new(opened.covered.max(opened.min).0),
        // The slaves may not have the whole log yet. Starting `replicated` at the log's end is still safe, because
        // it is used only to acknowledge records written after startup.
        replicated: AtomicU64::new(if replicas.is_some() { opened.end.0 } else { 0 }),
        confirmed: AtomicU64::new(0),
        in_sync: AtomicU64::new(replicas.map_or(0, |of| of.view_at_start.set.len() as u64)),
        following: AtomicU64::new(0),
        slaves: AtomicU64::new(0),
        disk_full: AtomicU64::new(0),
        disk_early: AtomicU64::new(0),
        disk_hours_left: AtomicU64::new(u64::MAX),
    }
}

impl ShardContext {
    /// What the embedded service gets of the broker that listens on `port`.
    fn host(&self, port: u16, cpus: Vec<usize>) -> Host {
        Host {
            shutdown: StopHandle::new(),
            group: Arc::default(),
            entrance: LocalConnector::new(self.balancer.clone()),
            address: self.config.broker_addr(port),
            config: Arc::new(ArcSwap::new(self.config.clone())),
            transport: self.config.transport.clone(),
            users: self.users.clone(),
            parallelism: machine::cpu_quota().unwrap_or(usize::MAX).min(cpus.len()),
            cpus,
            pools: [&self.pools.requests, &self.pools.responses, &self.pools.held].map(Arc::clone),
        }
    }

    fn role(&self) -> Role {
        if self.config.role == BrokerRole::Slave { Role::Slave } else { Role::Master }
    }
}

fn executor(config: &BrokerConfig, name: &str) -> Executor {
    let backend = if config.io.uses_epoll { Backend::Epoll } else { Backend::IoUring };
    let executor = Executor::new(backend, name);
    executor.rings(RING_DEPTH, locked_memory::IO_MEMORY_BYTES).pool_cpus(&config.cpu_set.0)
}

/// Binds a listener or reuses an inherited one. After a crash or self-restart, it waits longer for a port in use,
/// because the kernel may still be closing it.
#[expect(clippy::disallowed_methods, reason = "runs on the main thread")]
fn bind(ports: &mut Ports, config: &BrokerConfig, addr: SocketAddr, key: &'static str) -> Result<Bound, RunError> {
    let was_own =
        store_files::ABORT.exists(&config.store_root) || std::env::var_os(HeartbeatSockets::VARIABLE).is_some();
    let bound =
        ports.listen(addr, || if was_own { listener::bind_within(addr, OWN_PORT_WAIT) } else { listener::bind(addr) });
    bound.map_err(|source| RunError::Listen { addr, key, source })
}

/// Returns a factory for the policy that assigns connections to shards. With many cores, the writer gets none, because
/// the log keeps it busy. With few cores, every shard is needed.
fn balancer(config: &BrokerConfig, shards: usize, writer: usize) -> impl Fn() -> ConnectionBalancer + use<> {
    let serves = match config.writer_connections {
        -1 => shards <= WRITER_SERVES_MAX_SHARDS,
        wanted => wanted == 1,
    };
    move || match placement::dedicated_writer(shards as u16) {
        Some(_) if serves => ConnectionBalancer::excluding_range(shards, 0..writer),
        Some(_) => ConnectionBalancer::excluding_range(shards, 0..placement::serving(shards as u16).start.into()),
        None if serves || shards == 1 => ConnectionBalancer::preferring(shards, writer),
        None => ConnectionBalancer::sparing(shards, writer),
    }
}

/// With `writerConnections=-1`, the writer also serves connections if there are at most this many shards.
const WRITER_SERVES_MAX_SHARDS: usize = 3;

/// The startup state passed only to shard 0.
struct ShardZeroContext {
    bound: Bound,
    fast: Option<Bound>,
    /// The client and NameServer connections inherited across a restart.
    connections: Vec<Socket>,
    departure: ShutdownContext,
    beside: Option<EmbeddedServer>,
    embedded: EmbeddedService,
    host: Host,
    ready: Box<dyn FnOnce(SocketAddr) + Send>,
    started: Instant,
}
