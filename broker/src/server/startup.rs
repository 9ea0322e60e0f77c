//! Starts a broker from its configuration: which role runs on which core, and the order in which components open.
use crate::access::{self, Access};
use crate::base::placement::ShardId;
use crate::base::stop_signal::StopHandle;
use crate::base::{descriptors, machine};
use crate::config::{BrokerConfig, BrokerRole, FlushDiskType};
use crate::control::{self, Control};
use crate::delivery::delay::{self, Delay};
use crate::delivery::escape::{self, Escape};
use crate::delivery::light_queues::Sends;
use crate::delivery::lite::Lite;
use crate::delivery::pop::{self, Pop};
use crate::delivery::timer::{self, Timers};
use crate::delivery::transaction::{self, HalfMessages};
use crate::handlers::stats::{self, Figures};
use crate::replication::acting::{follow, hand_over};
use crate::replication::controller::{Agent, Kept, Replicas, Role, Told, Who};
use crate::replication::sync_set::{self, Switch};
use crate::replication::{self, Replication, epoch_file};
use crate::server::cores::Cores;
use crate::server::guest::{self, Guest, Host};
use crate::server::inbox::{self, watch_flushes};
use crate::server::intake::BrokerService;
use crate::server::locked_memory::Reserve;
use crate::server::{doors, shutdown, start_checks};
use crate::shard::appends::Appends;
use crate::shard::components::Components;
use crate::shard::memory::{Memory, Pools};
use crate::shard::mesh::{Mesh, Wires};
use crate::shard::queue_info::bounds;
use crate::shard::records::OnDisk;
use crate::shard::stages::Stages;
use crate::shard::{self, Marks, Shard};
use crate::writer::checkpoint::checkpoint_periodically;
use crate::writer::copy::Copier;
use crate::writer::{self, Writer, compaction, held, upkeep};
use crate::{Index, Io, Log, LogReader};
use arc_swap::ArcSwap;
use glommio::{Latency, LocalExecutorBuilder, Placement, Shares, spawn_local, spawn_local_into};
use std::cell::RefCell;
use std::future::Future;
use std::net::SocketAddr;
use std::path::Path;
use std::pin::Pin;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};
use tracing::{info, warn};
use uringmq_proto::epochs::Epochs;
use uringmq_remoting::Limits;
use uringmq_remoting::listener::{self, Bound, Spread};
use uringmq_remoting::local::Entrance;
use uringmq_remoting::stop::Gate;
use uringmq_security::acl::Keeper;
use uringmq_store::commit_log::replay::replay;
use uringmq_store::commit_log::ring::Ring;
use uringmq_store::io::blocks;
use uringmq_store::io::glommio::OpLog;
use uringmq_store::open::{self, Opened, Progress};
use uringmq_store::timer::TimerFiles;
use uringmq_store::{EXTENSION_DIR, Extensions, StoreConfig, StoreError, checkpoint, cut, late_writes};

const RING_DEPTH: usize = 512;
const OWN_PORT_PATIENCE: Duration = Duration::from_secs(5);
/// A stop that takes longer is cut off: the store never depends on a clean one. Tens of thousands of new queues take tens of seconds to
/// be made on a slow disk.
const STOP_MAX: Duration = Duration::from_secs(60);

/// A server to run beside the broker on shard 0 (standalone: the NameServer). Resolves once it serves; it stops with the gate.
pub type Beside = Box<dyn FnOnce(Rc<Gate>) -> Pin<Box<dyn Future<Output = Result<(), String>>>> + Send>;

pub struct BrokerRun {
    pub config: BrokerConfig,
    pub beside: Option<Beside>,
    pub stop: StopHandle,
    /// Called once everything serves, with the address of the main listener.
    pub ready: Box<dyn FnOnce(SocketAddr) + Send>,
}

/// What every shard's thread is given.
#[derive(Clone)]
struct Parts {
    config: Arc<BrokerConfig>,
    users: Arc<Keeper>,
    store: StoreConfig,
    opened: Arc<Opened>,
    wires: Wires,
    marks: Arc<Marks>,
    on_disk: Arc<OnDisk>,
    spread: Spread,
    fast_spread: Spread,
    store_host: SocketAddr,
    shards: u16,
    writer_shard: ShardId,
    ha_shard: ShardId,
    /// Controller mode.
    replicas: Option<(Replicas, Epochs)>,
    memory_bytes: u64,
    pools: Pools,
    stop: StopHandle,
    outcome: flume::Sender<Result<(), String>>,
}

/// How a run ended.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Ended {
    /// The process's exit code.
    Status(i32),
    /// It stopped in order, to start over: the log's end is to be cut off, or the role is another one. The next start gets this variable of the
    /// environment.
    Again { variable: &'static str, value: String },
}

/// Runs the broker until it is stopped.
pub fn run(run: BrokerRun) -> Ended {
    run_with(run, None)
}

/// As [`run`], with a guest in the process.
pub fn run_with(run: BrokerRun, guest: Option<Guest>) -> Ended {
    let stop = run.stop.clone();
    match try_run(run, guest) {
        Ok(kept) if stop.again() => Ended::Again { variable: Kept::VARIABLE, value: kept.hand_on() },
        Ok(_) => Ended::Status(0),
        Err(text) => {
            eprintln!("uringmq broker: {text}");
            Ended::Status(1)
        }
    }
}

fn try_run(run: BrokerRun, guest: Option<Guest>) -> Result<Kept, String> {
    let started = Instant::now();
    machine::small_pages();
    let BrokerRun { mut config, beside, stop, ready } = run;
    let cpus = allowed_cpus(&config);
    config.restamp();
    // Fewer than the cores under a CPU quota.
    let quota = std::thread::available_parallelism().map_or(cpus.len(), usize::from).min(cpus.len());
    let mut shards = config.shard_count(quota);
    if config.shards == 0 {
        let (possible, warning) = start_checks::default_shards(shards);
        warning.iter().for_each(|text| warn!("{text}"));
        shards = possible;
    }
    if let Some(why) = cpus.iter().take(shards).find_map(|cpu| machine::lacks_cpu(*cpu)) {
        return Err(format!("cpuSet {why}"));
    }
    if let Some(why) = usize::try_from(config.writer_cpu).ok().filter(|_| shards == 1).and_then(machine::lacks_cpu) {
        return Err(format!("writerCpu {why}"));
    }
    // Containers with a quota share all cores; pinned, they would all crowd onto the first ones.
    let is_pinned = quota == cpus.len() || !config.cpu_set.0.is_empty() || config.writer_cpu >= 0;
    machine::COOPERATIVE_RINGS.store(shards == 1 && config.spin_before_park_us == 0, Ordering::Relaxed);
    let log_dirs = config.log_dirs();
    let checked = start_checks::check_store(shards, &config.store_root, &log_dirs).map_err(|e| e.to_string())?;
    checked.warnings.iter().for_each(|text| warn!("{text}"));
    descriptors::share_out(shards);
    listener::configure_connections(config.connections_max);
    let available_bytes = machine::available_memory_bytes();
    let pools = Pools::new(config.memory_plan(available_bytes, shards));
    if pools.plan.limit as u64 > available_bytes {
        warn!(limit = pools.plan.limit, available_bytes, "memoryLimitBytes is more than this process may use");
    }
    let mut lock = checked.lock; // held until the process ends its work
    if let Err(e) = lock.guard_all(log_dirs.all()) {
        warn!(error = %e, "failed to guard the store; only the lock keeps an Apache broker from opening it");
    }
    let users = doors::open(&mut config)?;
    log_dirs.all().iter().try_for_each(|dir| late_writes::wait(dir)).map_err(|e| e.to_string())?;
    if let Err(e) = blocks::reserve(pools.plan.read_cache_a_shard * shards) {
        info!(error = %e, "no huge pages for the block cache");
    }
    let bound = bind(&config, config.listen_addr(), "listenPort")?;
    let fast = match config.listen_port {
        0 => None,
        _ => Some(bind(&config, config.fast_listen_addr(), "the fast port, listenPort - 2")?),
    };
    let mut store = config.to_store_config();
    if store.extensions == Extensions::None && store.root.join(EXTENSION_DIR).is_dir() {
        store.extensions = Extensions::Read; // an earlier run wrote units
    }
    let root = std::path::absolute(&config.store_root).unwrap_or_else(|_| config.store_root.clone());
    let in_store = |why: String| format!("store {}: {why}", root.display());
    let reserve = Reserve::for_rings(shards + 1);
    let (opened, timers) = open_store(&config, &store, cpus[0]).map_err(in_store)?;
    (config.timer_precision_ms, config.timer_log_file_bytes) = (timers.precision_ms, timers.log_file_bytes);
    let replicas = match config.controller_mode {
        false => None,
        true => match take_role(&mut config, &opened, bound.addr.port(), cpus[0], &stop)? {
            Some(taken) => Some(taken),
            None => return Ok(Kept::default()),
        },
    };
    drop(reserve);
    let ha = match config.role {
        BrokerRole::Slave => None,
        _ => Some(bind_ha(&mut config)?),
    };
    store.topic_forms.clear(); // recovery's
    store.read_cache_bytes = pools.plan.read_cache_a_shard;
    let cores = Cores::place(&config, &cpus, shards);
    let (outcome, outcomes) = flume::unbounded();
    let spread = spread(&config, shards, cores.writer as usize);
    let parts = Parts {
        store_host: config.store_host(bound.addr.port()),
        memory_bytes: machine::memory_bytes(),
        on_disk: Arc::new(OnDisk {
            to: AtomicU64::new(if config.uses_ring() { opened.end.0 } else { u64::MAX }),
            failed: false.into(),
        }),
        config: Arc::new(config),
        users,
        marks: Arc::new(Marks {
            min: AtomicU64::new(opened.min.0),
            written: AtomicU64::new(opened.end.0),
            durable: AtomicU64::new(opened.end.0),
            readable: AtomicU64::new(opened.end.0),
            checkpointed: AtomicU64::new(opened.covered.0),
            // Above nothing that was acknowledged: it only answers what is written from now on.
            replicated: AtomicU64::new(if replicas.is_some() { opened.end.0 } else { 0 }),
            confirmed: AtomicU64::new(0),
            in_sync: AtomicU64::new(replicas.as_ref().map_or(0, |(of, _)| of.first.set.len() as u64)),
            following: AtomicU64::new(0),
            slaves: AtomicU64::new(0),
            disk_full: AtomicU64::new(0),
            disk_early: AtomicU64::new(0),
            disk_hours_left: AtomicU64::new(u64::MAX),
        }),
        store,
        opened: Arc::new(opened),
        wires: Wires::new(shards as u16).within(pools.work.clone()),
        pools,
        spread: spread(),
        fast_spread: spread(),
        shards: shards as u16,
        writer_shard: cores.writer,
        ha_shard: replication::shard_of(shards as u16, cores.writer),
        replicas: replicas.clone(),
        stop,
        outcome,
    };
    let guest = guest.map(|guest| {
        let host = Host {
            entrance: Entrance::new(parts.spread.clone()),
            address: parts.config.broker_addr(bound.addr.port()),
            config: Arc::new(ArcSwap::new(parts.config.clone())),
            transport: parts.config.transport.clone(),
            users: parts.users.clone(),
            cpus: guest::cpus_beside(cores.cpus[usize::from(cores.writer)], &cpus),
            pools: [&parts.pools.requests, &parts.pools.responses, &parts.pools.held].map(Arc::clone),
        };
        (guest, host)
    });
    let (mut first, mut ha) = (Some(First { bound, fast, beside, guest, ready, started }), ha);
    let mut threads = Vec::with_capacity(shards);
    for id in 0..shards as u16 {
        let parts = parts.clone();
        let extra = if id == 0 { first.take() } else { None };
        let ha = if id == parts.ha_shard { ha.take() } else { None };
        let spin = Duration::from_micros(parts.config.spin_before_park_us);
        let placement = if is_pinned { Placement::Fixed(cores.cpus[id as usize]) } else { Placement::Unbound };
        // One after another, so that each has its locked memory before the next asks.
        let _reserve = Reserve::for_rings(shards - 1 - usize::from(id));
        let (running, runs) = flume::bounded(1);
        let thread = executor(&format!("shard-{id}"), placement)
            .spin_before_park(spin)
            .spawn(move || {
                let _ = running.send(()); // received below
                run_shard(id, parts, extra, ha)
            })
            .map_err(|e| format!("failed to start the executor of shard {id}: {e}"))?;
        if runs.recv().is_err() {
            let why = thread.join().err().map(|e| e.to_string()).unwrap_or_default();
            return Err(format!(
                "shard {id} of {shards} did not start: {why}; check cpuSet and writerCpu, raise the limits of locked memory \
                 (ulimit -l) and open files (ulimit -n), or set fewer shards"
            ));
        }
        threads.push(thread);
    }
    drop(parts.outcome);
    let mut result = Ok(());
    while let Ok(outcome) = outcomes.recv() {
        if let Err(text) = outcome {
            // A shard that could not start cannot stop in order either: nothing was served yet.
            result = Err(text);
            break;
        }
    }
    if result.is_ok() {
        for thread in threads {
            if thread.join().is_err() {
                result = Err("a shard panicked".into());
            }
        }
    }
    // It was alive for the controller up to here, and where it starts over it stays so.
    result.map(|()| replicas.map(|(replicas, _)| replicas.end()).unwrap_or_default())
}

/// Controller mode: waits for a role, and brings configuration and epochs into line with it. `None` when a stop was asked for meanwhile.
fn take_role(
    config: &mut BrokerConfig,
    opened: &Opened,
    port: u16,
    cpu: usize,
    stop: &StopHandle,
) -> Result<Option<(Replicas, Epochs)>, String> {
    let end = opened.end.0;
    let read = epoch_file::read(&config.store_root).map_err(|e| e.to_string())?;
    let mut own = read.clone();
    own.cut(end);
    let told = Arc::new(Told::default());
    told.set_log(end, end);
    told.epoch.store(own.last().map_or(0, |last| last.epoch.into()), Ordering::Relaxed);
    let who = Who {
        cluster: config.cluster_name.clone(),
        broker: config.broker_name.clone(),
        address: config.store_host(port),
    };
    let newest = read.last().map(|last| last.epoch); // also where the log has lost its bytes
    let Some((role, replicas)) = Agent::start(config, who, told.clone(), newest, stop)? else { return Ok(None) };
    let epochs = epoch_file::in_role(read.clone(), end, &role).map_err(|e| e.to_string())?;
    if epochs != read {
        save_epochs(config, &epochs, cpu)?;
    }
    told.epoch.store(epochs.last().map_or(0, |last| last.epoch.into()), Ordering::Relaxed);
    (config.role, config.broker_id) = match role {
        Role::Master { .. } => (BrokerRole::SyncMaster, 0),
        Role::Slave => (BrokerRole::Slave, replicas.id),
    };
    Ok(Some((replicas, epochs)))
}

fn executor(name: &str, placement: Placement) -> LocalExecutorBuilder {
    LocalExecutorBuilder::new(placement).name(name).io_memory(start_checks::IO_MEMORY_BYTES).ring_depth(RING_DEPTH)
}

fn save_epochs(config: &BrokerConfig, epochs: &Epochs, cpu: usize) -> Result<(), String> {
    let (root, epochs) = (config.store_root.clone(), epochs.clone());
    executor("epochs", Placement::Fixed(cpu))
        .spawn(move || async move {
            let saved = epoch_file::save(&Io::starting(), &root, &epochs).await;
            saved.map_err(|e| format!("failed to save the epoch file: {e}"))
        })
        .map_err(|e| format!("failed to start the executor that saves the epoch file: {e}"))?
        .join()
        .map_err(|e| format!("the executor that saves the epoch file failed: {e}"))?
}

/// A port in use is waited for longer where this store's last broker was killed or started over: the kernel may still be closing it.
fn bind(config: &BrokerConfig, addr: SocketAddr, key: &str) -> Result<Bound, String> {
    let was_own = config.store_root.join("abort").exists() || std::env::var_os(Kept::VARIABLE).is_some();
    let bound = if was_own { listener::bind_within(addr, OWN_PORT_PATIENCE) } else { listener::bind(addr) };
    bound.map_err(|e| format!("cannot listen on {addr}: {e} ({key})"))
}

/// Where slaves connect. With a free port for clients (tests) it is a free one too.
fn bind_ha(config: &mut BrokerConfig) -> Result<Bound, String> {
    let mut addr = config.listen_addr();
    addr.set_port(config.ha_listen_port);
    let bound = listener::bind(addr).map_err(|e| format!("cannot listen for slaves on {addr}: {e} (haListenPort)"))?;
    config.ha_listen_port = bound.addr.port();
    Ok(bound)
}

/// Who gets the connections: with many cores the log alone keeps the writer's busy, with few every one is needed.
fn spread(config: &BrokerConfig, shards: usize, writer: usize) -> impl Fn() -> Spread + use<> {
    let serves = match config.writer_connections {
        -1 => shards <= WRITER_SERVES_MAX_SHARDS,
        wanted => wanted == 1,
    };
    move || if serves || shards == 1 { Spread::preferring(shards, writer) } else { Spread::sparing(shards, writer) }
}

fn allowed_cpus(config: &BrokerConfig) -> Vec<usize> {
    if config.cpu_set.0.is_empty() { machine::usable_cpus() } else { config.cpu_set.0.clone() }
}

/// Recovery, on an executor of its own that ends with it.
fn open_store(config: &BrokerConfig, store: &StoreConfig, cpu: usize) -> Result<(Opened, TimerFiles), String> {
    let (config, mut store) = (config.clone(), store.clone());
    // A slave may be told only later that it is one.
    let slave = config.role == BrokerRole::Slave || config.controller_mode;
    executor("recovery", Placement::Fixed(cpu))
        .spawn(move || async move {
            let io = Io::starting();
            let started = Instant::now();
            let show = |p: Progress| {
                let (done, of) = ((p.at.0 - p.from.0) >> 20, (p.to.0 - p.from.0) >> 20);
                info!(at = %p.at, done_mib = done, of_mib = of, mib_per_s = p.bytes_per_s >> 20, "recovering");
            };
            if !slave {
                withdraw_cut(&io, &store).await.map_err(|e| e.to_string())?;
            }
            store.topic_forms = control::topic_forms(&io, &config).await.map_err(|e| e.to_string())?;
            let replayed = replay(&io, &store).await.map_err(|e| e.to_string())?;
            let opened = open::open_after(io.clone(), &store, &replayed, show).await.map_err(|e| e.to_string())?;
            let timers = timer::stored_files(&io, &config, opened.clean).await.map_err(|e| e.to_string())?;
            if opened.report.ordered_cut.is_some() {
                timer::cut(&io, &timers, &opened).await.map_err(|e| e.to_string())?;
            }
            checkpoint::mark_running(&io, &store.root).await.map_err(|e| e.to_string())?;
            info!(
                min = %opened.min, end = %opened.end, clean = opened.clean, queues = opened.queues.len(),
                scanned = opened.report.scanned_bytes, ms = started.elapsed().as_millis() as u64, "store open"
            );
            Ok((opened, timers))
        })
        .map_err(|e| format!("failed to start the recovery executor: {e}"))?
        .join()
        .map_err(|e| format!("recovery did not run: {e}; check cpuSet and the limit of locked memory (ulimit -l)"))?
}

/// Only a slave gets back from a master what is cut.
async fn withdraw_cut(io: &Io, store: &StoreConfig) -> Result<(), StoreError> {
    let Some(order) = cut::read(io, &store.root).await? else { return Ok(()) };
    warn!(at = order.at, why = order.why, "cancelled the scheduled commit log truncation: this broker is not a slave");
    cut::done(io, &store.root).await
}

/// Up to so many shards the writer's core serves connections too (`writerConnections=-1`).
const WRITER_SERVES_MAX_SHARDS: usize = 3;

/// What only shard 0 is given.
struct First {
    bound: Bound,
    fast: Option<Bound>,
    beside: Option<Beside>,
    guest: Option<(Guest, Host)>,
    ready: Box<dyn FnOnce(SocketAddr) + Send>,
    started: Instant,
}

async fn run_shard(id: ShardId, parts: Parts, first: Option<First>, ha: Option<Bound>) {
    let outcome = parts.outcome.clone();
    match start_shard(id, &parts).await {
        Ok(shard) => {
            if let Some(ha) = ha {
                spawn_local(replication::master::serve(shard.clone(), ha)).detach();
            }
            if id == parts.ha_shard && parts.replicas.is_some() {
                spawn_local(sync_set::watch(shard.clone())).detach();
                spawn_local(sync_set::tell(shard.clone())).detach();
                if !shard.follows() {
                    spawn_local(sync_set::check(shard.clone())).detach();
                }
            }
            serve(shard, parts, first).await;
        }
        Err(text) => {
            let _ = outcome.send(Err(format!("store {}: {text}", parts.config.store_root.display())));
        }
    }
}

async fn start_shard(id: ShardId, parts: &Parts) -> Result<Rc<Shard>, String> {
    let io = Io::new();
    let config = &parts.config;
    let opened = &parts.opened;
    let mut log = None;
    let mut writer = None;
    if id == parts.writer_shard {
        let ops = (!config.operation_log_path.is_empty()).then(OpLog::default);
        let log_io = ops.clone().map_or_else(|| io.clone(), Io::recording);
        let mut appender = Log::open(log_io, &parts.store, opened.min, opened.end).await.map_err(|e| e.to_string())?;
        appender.set_store_timestamp_min(opened.last_store_timestamp_ms);
        if config.uses_ring() {
            let ring = Ring::create(&io, &parts.store, &config.ring_dir, config.ring_bytes).await;
            appender.attach_ring(ring.map_err(|e| format!("{e} (asyncFlushRingDir, asyncFlushRingBytes)"))?);
        }
        let keeper = appender.keeper();
        let copier = match config.role {
            BrokerRole::Slave => Some(Copier::new(appender)),
            _ => {
                log = Some(appender);
                None
            }
        };
        writer = Some(Writer::new(keeper, ops, copier));
    }
    let index = match id == 0 && config.index_enabled {
        true => Some(open_index(&io, parts).await.map_err(|e| e.to_string())?),
        false => None,
    };
    let control = match id {
        0 => Some(Control::load(&io, config, &opened.queues).await.map_err(|e| e.to_string())?),
        _ => None,
    };
    let switch = || parts.replicas.clone().map(|(replicas, epochs)| Switch::new(replicas, epochs));
    let components = Components::default()
        .with(writer)
        .with(control)
        .with(Some(Access::new(parts.users.clone())))
        .with_default::<Sends>()
        .with_default::<Escape>()
        .with_default::<Delay>()
        .with_default::<HalfMessages>()
        .with_default::<Timers>()
        .with_default::<Pop>()
        .with_default::<Lite>()
        .with((id == parts.ha_shard).then(|| Replication::new(parts.stop.clone(), switch())))
        .with(parts.replicas.as_ref().map(|(replicas, _)| replicas.clone()))
        .with_default::<stats::history::History>()
        .with_default::<Figures>();
    let shard = Rc::new(Shard {
        id,
        shards: parts.shards,
        writer_shard: parts.writer_shard,
        ha_shard: parts.ha_shard,
        // A copy a core: its counter is touched on every request.
        config: RefCell::new(Arc::new(BrokerConfig::clone(config))),
        store_host: parts.store_host,
        memory_bytes: parts.memory_bytes,
        mesh: Mesh::new(id, &parts.wires),
        memory: Memory::new(&parts.pools),
        conns: Rc::new(parts.pools.conns()),
        gate: Gate::new(),
        doors: Gate::new(),
        topics: RefCell::default(),
        mappings: RefCell::default(),
        groups: RefCell::default(),
        marks: parts.marks.clone(),
        on_disk: parts.on_disk.clone(),
        stirred: Default::default(),
        reader: LogReader::new(io.clone(), &parts.store),
        tail: RefCell::new(shard::tail_cache::TailCache::new(parts.pools.plan.tail_cache)),
        appends: Appends::new(parts.store.delay_levels_ms.clone(), config.stamp.clone())
            .within(parts.pools.sends.clone()),
        queues: shard::queues::Queues::new(io.clone(), parts.store.clone()),
        offsets: shard::offsets::Offsets::default(),
        dispatch: shard::dispatch::Cursor::new(opened.end, opened.last_store_timestamp_ms),
        group_filters: RefCell::default(),
        filters: uringmq_filter::Cache::default(),
        counters: shard::Counters::default(),
        traffic: shard::traffic::Meter::default(),
        stages: Stages::default(),
        slow: Default::default(),
        components,
        events: &inbox::Events,
        index,
        checkpoint_turn: Default::default(),
        io,
    });
    shard.conns.secure(&config.transport);
    shard.reader.trim(opened.min);
    spawn_roles(&shard, log, config);
    Ok(shard)
}

async fn open_index(io: &Io, parts: &Parts) -> Result<Index, StoreError> {
    let index = Index::open(io.clone(), &parts.store).await?;
    open::index_again(io, &parts.store, &parts.opened, &index).await?;
    Ok(index)
}

fn spawn_roles(shard: &Rc<Shard>, log: Option<Log>, config: &BrokerConfig) {
    let receiving = shard.clone();
    spawn_local(async move {
        loop {
            receiving.mesh.receive(|msg| inbox::handle(&receiving, msg)).await;
        }
    })
    .detach();
    for to in (0..shard.shards).filter(|to| *to != shard.id) {
        let sending = shard.clone();
        spawn_local(async move { sending.mesh.run_outbox(to).await }).detach();
    }
    // Background work gets a small share of the core when requests want it.
    let background = glommio::executor().create_task_queue(Shares::Static(100), Latency::NotImportant, "background");
    let _ = spawn_local_into(shard::upkeep::tick(shard.clone()), background).map(|t| t.detach());
    let _ = spawn_local_into(compaction::compact(shard.clone()), background).map(|t| t.detach());
    let sync_flush = config.flush_disk_type == FlushDiskType::SyncFlush;
    if sync_flush {
        spawn_local(watch_flushes(shard.clone())).detach();
    }
    if shard.try_get::<Writer>().is_none() {
        return;
    }
    match log {
        Some(log) => {
            match config.uses_ring() {
                true => spawn_local(writer::memory::run(shard.clone(), log)).detach(),
                false => spawn_local(writer::run(shard.clone(), log, sync_flush)).detach(),
            };
            spawn_local(held::expire(shard.clone())).detach();
        }
        None => {
            shard
                .get::<Writer>()
                .copier
                .iter()
                .filter(|_| config.uses_ring())
                .for_each(|copier| copier.use_ring(shard));
            spawn_local(writer::refuse_appends(shard.clone())).detach();
        }
    }
    let _ = spawn_local_into(upkeep::keep_segments(shard.clone()), background).map(|t| t.detach());
    let _ = spawn_local_into(upkeep::retain(shard.clone()), background).map(|t| t.detach());
    if !sync_flush {
        let _ = spawn_local_into(upkeep::sync_periodically(shard.clone()), background).map(|t| t.detach());
    }
}

/// Serves until stopped, then closes in order.
async fn serve(shard: Rc<Shard>, parts: Parts, first: Option<First>) {
    for (spread, fast) in [(parts.spread.clone(), false), (parts.fast_spread.clone(), true)] {
        let service = Rc::new(BrokerService { shard: shard.clone(), fast });
        let limits = Limits { idle_ms: parts.config.idle_seconds.saturating_mul(1000), ..Limits::default() };
        spawn_local(listener::serve(spread, shard.id, shard.conns.clone(), service, limits, shard.doors.clone()))
            .detach();
    }
    let Some(First { bound, fast, beside, guest, ready, started }) = first else {
        // The other shards stop when shard 0 has closed what depends on them.
        shard.gate.closed().await;
        return;
    };
    let opened = match (open_doors(&shard, &parts, bound, fast, beside).await, guest) {
        (Ok(addr), Some((guest, host))) => guest::welcome(&shard, guest, host).await.map(|()| addr),
        (opened, _) => opened,
    };
    match opened {
        Ok(addr) => {
            info!(%addr, ms = started.elapsed().as_millis() as u64, "broker is accepting requests");
            ready(addr);
        }
        Err(text) => {
            let _ = parts.outcome.send(Err(text));
            return;
        }
    }
    parts.stop.wait().await;
    if glommio::timer::timeout(STOP_MAX, async {
        shutdown::stop(&shard, &parts.store.root).await;
        Ok::<(), glommio::GlommioError<()>>(())
    })
    .await
    .is_err()
    {
        warn!("graceful shutdown timed out; the next start will run recovery");
        std::process::exit(1);
    }
}

async fn open_doors(
    shard: &Rc<Shard>,
    parts: &Parts,
    bound: Bound,
    fast: Option<Bound>,
    beside: Option<Beside>,
) -> Result<SocketAddr, String> {
    if let (Some((replicas, _)), false) = (&parts.replicas, shard.follows()) {
        shard.get::<Control>().topics.borrow_mut().begin_epoch(replicas.first.epoch, shard.now_ms());
    }
    shard.get::<Control>().publish(shard);
    let topics = shard.topics.borrow().clone();
    let opened = parts.opened.clone();
    shard
        .run_on_all(move |s| {
            let (topics, opened) = (topics.clone(), opened.clone());
            async move {
                *s.topics.borrow_mut() = topics.clone();
                s.queues.adopt(&opened.queues, opened.end, &topics, s.id, s.shards);
            }
        })
        .await;
    compaction::load(shard).await.map_err(|e| e.to_string())?;
    set_next_offsets(shard).await;
    control::load_offsets(shard).await.map_err(|e| e.to_string())?;
    pop::load_orders(shard).await.map_err(|e| e.to_string())?;
    if let Some(cut) = &parts.opened.report.ordered_cut {
        settle_cut(shard, &parts.store.root).await.map_err(|e| e.to_string())?;
        info!(at = cut.at, bytes = cut.end - cut.at, records = cut.records, kept = ?cut.kept, "commit log truncated");
    }
    if !parts.opened.clean {
        pop::recover::restore(shard).await.map_err(|e| e.to_string())?;
    }
    transaction::load(shard).await.map_err(|e| e.to_string())?;
    if let Some(beside) = beside {
        beside(shard.gate.clone()).await?;
    }
    replication::pre_online::take_offsets(shard).await;
    let addr = bound.addr;
    spawn_local(listener::accept(bound, parts.spread.clone(), shard.doors.clone())).detach();
    if let Some(fast) = fast {
        spawn_local(listener::accept(fast, parts.fast_spread.clone(), shard.doors.clone())).detach();
    }
    spawn_local(delay::save_periodically(shard.clone())).detach();
    spawn_local(access::upkeep::watch_files(shard.clone())).detach();
    control::start(shard).await;
    let levels = hand_over::take(shard).await.map_err(|e| e.to_string())?;
    transaction::start_checks(shard);
    delay::start(shard, &levels).await.map_err(|e| e.to_string())?;
    if shard.follows() {
        let following = |s: Rc<Shard>| async move { drop(spawn_local(replication::slave::follow(s)).detach()) };
        shard.run_on(shard.ha_shard, following).await;
        spawn_local(replication::tables::follow(shard.clone())).detach();
        spawn_local(replication::compacted::follow(shard.clone())).detach();
        if escape::may_act(shard) {
            spawn_local(follow(shard.clone())).detach();
        }
    }
    timer::start(shard, parts.opened.end).await.map_err(|e| e.to_string())?;
    pop::revive::start(shard).await;
    crate::delivery::lite::expiry::start(shard);
    spawn_local(pop::save_orders_periodically(shard.clone())).detach();
    spawn_local(stats::sample(shard.clone())).detach();
    spawn_local(stats::metrics::answer(shard.clone())).detach();
    parts.config.monitor.watch.start();
    spawn_local(checkpoint_periodically(shard.clone())).detach();
    Ok(addr)
}

/// The log was cut: consumer offsets behind the end of their queue would pass over what comes to stand there; they go to the end, where a
/// consumer that comes with one is sent as well. Then all of the cut is done.
async fn settle_cut(shard: &Rc<Shard>, root: &Path) -> Result<(), StoreError> {
    let lowered = shard.run_on_all(|s| async move { s.offsets.lower_to(|key| bounds(&s, key).1) }).await;
    let lowered: usize = lowered.into_iter().sum();
    if lowered > 0 {
        warn!(lowered, "consumer offsets beyond the end of their queues were corrected");
    }
    control::persist::save_offsets(shard).await?;
    cut::done(&shard.io, root).await
}

/// Tells the writer where each queue goes on.
async fn set_next_offsets(shard: &Rc<Shard>) {
    let next = shard
        .run_on_all(|s| async move { s.queues.all().iter().map(|q| (q.key, q.cq.max())).collect::<Vec<_>>() })
        .await;
    shard
        .run_on(shard.writer_shard, move |s| async move {
            let writer = s.get::<Writer>();
            writer.set_next(next.into_iter().flatten().collect());
        })
        .await;
}
