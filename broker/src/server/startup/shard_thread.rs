//! The main function of a shard's thread: builds the shard, spawns its tasks and serves until shutdown.
use super::services::start_services;
use super::{ShardContext, ShardZeroContext, wiring};
use crate::handlers::Services;
use crate::replication::log_copy::master;
use crate::server::embedded;
use crate::server::error::{OpenError, RunError};
use crate::server::inbox::{self, watch_flushes};
use crate::server::intake::BrokerService;
use crate::server::shutdown;
use std::cell::RefCell;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;
use tracing::{info, warn};
use uringmq_base::store_reads;
use uringmq_broker_rules::config::{BrokerConfig, BrokerRole, FlushDiskType};
use uringmq_broker_rules::placement::{self, ShardId};
use uringmq_broker_shard::appends::Appends;
use uringmq_broker_shard::memory::Memory;
use uringmq_broker_shard::mesh::Mesh;
use uringmq_broker_shard::queues::Tiering;
use uringmq_broker_shard::stages::Stages;
use uringmq_broker_shard::writer::copy::Copier;
use uringmq_broker_shard::writer::{self, Writer, compaction, held, upkeep};
use uringmq_broker_shard::{Counters, dispatch, offsets, queues, tail_cache};
use uringmq_broker_shard::{Index, Io, Log, LogReader};
use uringmq_broker_shard::{Shard, clock_file};
use uringmq_proto::store_files;
use uringmq_remoting::Limits;
use uringmq_remoting::listener::{self, Bound};
use uringmq_remoting::stop::Gate;
use uringmq_runtime::{Background, spawn_local, timeout};
use uringmq_store::StoreError;
use uringmq_store::commit_log::ring::Ring;
use uringmq_store::io::glommio::OpLog;
use uringmq_store::recovery::open;

/// The shutdown timeout; the store never depends on a clean shutdown. It is long because creating the files of tens of
/// thousands of new queues takes tens of seconds on a slow disk.
const STOP_MAX: Duration = Duration::from_secs(60);

pub(super) async fn run_shard(id: ShardId, parts: ShardContext, first: Option<ShardZeroContext>, ha: Option<Bound>) {
    let outcome = parts.outcome.clone();
    match start_shard(id, &parts).await {
        Ok(services) => {
            if let Some(ha) = ha {
                spawn_local(master::serve(services.log_copy, ha)).detach();
            }
            if id == parts.ha_shard && parts.replicas.is_some() {
                parts.role().watch_group(services);
            }
            serve(services, parts, first).await;
        }
        Err(error) => {
            let _ = outcome
                .send(Err(RunError::OpenStore { root: parts.config.store_root.clone(), source: Box::new(error) }));
        }
    }
}

async fn start_shard(id: ShardId, parts: &ShardContext) -> Result<&'static Services, OpenError> {
    let io = Io::new();
    let config = &parts.config;
    let opened = &parts.opened;
    let (writer, log) = if id == parts.writer_shard {
        let (writer, log) = open_writer(&io, parts).await?;
        (Some(writer), log)
    } else {
        (None, None)
    };
    let index = if id != placement::indexer(parts.shards) {
        None
    } else if config.index_enabled {
        Some(open_index(&io, parts).await?)
    } else {
        remove_index(&io, config).await?;
        None
    };
    let dispatch = dispatch::Cursor::new(opened.end, opened.last_store_timestamp_ms);
    let stopping = Gate::new();
    let generations = Rc::<RefCell<_>>::default();
    let tiering = parts.tier.clone().map(|tier| Tiering { tier, generations: generations.clone() });
    let shard = Rc::new(Shard {
        id,
        shards: parts.shards,
        writer_shard: parts.writer_shard,
        ha_shard: parts.ha_shard,
        // Each shard gets its own copy, because every request touches the reference count.
        config: RefCell::new(Arc::new(BrokerConfig::clone(config))),
        store_host: parts.store_host,
        memory_bytes: parts.memory_bytes,
        mesh: Mesh::new(id, &parts.wires),
        memory: Memory::new(&parts.pools),
        conns: Rc::new(parts.pools.conns()),
        gate: Gate::new(),
        stopping,
        topics: RefCell::default(),
        topic_ids: RefCell::default(),
        deleted_names: Default::default(),
        mappings: RefCell::default(),
        groups: RefCell::default(),
        rosters: Default::default(),
        consume_rates: Default::default(),
        generations,
        marks: parts.marks.clone(),
        findings: parts.findings.clone(),
        clock: parts.clock.clone(),
        failures: Default::default(),
        clock_file: Default::default(),
        lease: match &parts.replicas {
            Some((replicas, _)) if config.role != BrokerRole::Slave => Some(replicas.lease.clone()),
            _ => None,
        },
        has_state_log: false.into(),
        is_replicated: false.into(),
        is_draining: false.into(),
        disk_fillers: RefCell::default(),
        on_disk: parts.on_disk.clone(),
        timer_wake: Default::default(),
        prefetch: Default::default(),
        cold_pace: Default::default(),
        reader: LogReader::new(io.clone(), &parts.store).verifying_prop_crc(config.verify_prop_crc),
        tail: RefCell::new(tail_cache::TailCache::new(parts.pools.plan.tail_cache)),
        appends: Appends::new(parts.store.delay_levels_ms.clone(), parts.pools.sends.clone()),
        queues: queues::Queues::new(io.clone(), parts.store.clone(), tiering),
        offsets: offsets::Offsets::default(),
        dispatch,
        group_filters: RefCell::default(),
        filters: uringmq_filter::Cache::default(),
        counters: Counters::default(),
        traffic: Default::default(),
        stages: Stages::default(),
        slow: Default::default(),
        writer,
        events: Default::default(),
        index,
        checkpoint_turn: Default::default(),
        io,
    });
    shard.conns.secure(&config.transport);
    shard.reader.trim(opened.min);
    let services = wiring::build(&shard, parts).await?;
    shard.set_events(services);
    spawn_roles(services, log, config);
    Ok(services)
}

/// Opens the commit log for appending. A slave's log goes into the writer's `Copier`. A master's is returned, for the
/// task that writes it.
async fn open_writer(io: &Io, parts: &ShardContext) -> Result<(Writer, Option<Log>), OpenError> {
    let (config, opened) = (&parts.config, &parts.opened);
    let ops = (!config.operation_log_path.is_empty()).then(OpLog::default);
    let log_io = ops.clone().map_or_else(|| io.clone(), Io::recording);
    let mut appender = Log::open(log_io, &parts.store, opened.min, opened.end).await?;
    if config.uses_ring() {
        let is_of_store =
            |error: &StoreError| matches!(error, StoreError::File { path, .. } if *path != config.ring_dir);
        match Ring::create(io, &parts.store, &config.ring_dir, config.ring_bytes).await {
            Ok(ring) => appender.attach_ring(ring),
            // Every record then takes the path of those that the ring cannot hold.
            Err(error) if error.is_no_space() && is_of_store(&error) => {
                warn!(%error, "failed to record the ring; sends wait for their write until the next start");
            }
            Err(error) => return Err(OpenError::Ring(error)),
        }
    }
    let keeper = appender.keeper();
    Ok(match config.role {
        BrokerRole::Slave => (Writer::new(keeper, ops, Some(Copier::new(appender))), None),
        _ => (Writer::new(keeper, ops, None), Some(appender)),
    })
}

async fn open_index(io: &Io, parts: &ShardContext) -> Result<Index, StoreError> {
    let index = Index::open(io.clone(), &parts.store).await?;
    open::index_again(io, &parts.store, &parts.opened, &index).await?;
    Ok(index)
}

/// An index that was kept while it is switched off would have a gap once it is switched on again. Without its files,
/// that start indexes the whole log.
async fn remove_index(io: &Io, config: &BrokerConfig) -> Result<(), StoreError> {
    use uringmq_store::io::Io as _;
    let dir = store_files::INDEX.path(&config.store_root);
    let remove = async {
        let is_index_file = |name: &&std::path::PathBuf| name.to_str().is_some_and(|name| name.parse::<u64>().is_ok());
        // Newest first, so that an interruption leaves no gap between the files.
        for name in io.list(&dir).await?.iter().rev().filter(is_index_file) {
            info!(file = %name.display(), "removing a key index file, because messageIndexEnable is false");
            io.remove(&dir.join(name)).await?;
        }
        io.sync_dir(&dir).await
    };
    let failure = remove.await.err().filter(|error| error.kind() != std::io::ErrorKind::NotFound);
    failure.map_or(Ok(()), |source| Err(StoreError::File { op: "empty", path: dir, source }))
}

/// Spawns the tasks of every shard, and then those of the writer shard. Only a master's writer shard has a `log`.
fn spawn_roles(services: &'static Services, log: Option<Log>, config: &BrokerConfig) {
    let shard = &services.shard;
    spawn_local(async move {
        loop {
            shard.mesh.receive(|msg| inbox::handle(services, msg)).await;
        }
    })
    .detach();
    for to in (0..shard.shards).filter(|to| *to != shard.id) {
        spawn_local(async move { shard.mesh.run_outbox(to).await }).detach();
    }
    let background = Background::create();
    background.spawn(uringmq_broker_shard::upkeep::tick(shard.clone()));
    background.spawn(compaction::compact(shard.clone()));
    let sync_flush = config.flush_disk_type == FlushDiskType::SyncFlush;
    if sync_flush {
        spawn_local(watch_flushes(shard.clone())).detach();
    }
    if shard.writer.is_none() {
        return;
    }
    match log {
        Some(log) => {
            if config.uses_ring() {
                spawn_local(writer::memory::run(shard.clone(), log)).detach()
            } else {
                spawn_local(writer::run(shard.clone(), log, sync_flush)).detach()
            };
            spawn_local(held::expire(shard.clone())).detach();
        }
        None => {
            if config.uses_ring()
                && let Some(copier) = &shard.writer().copier
            {
                copier.use_ring(shard);
            }
            spawn_local(writer::refuse_appends(shard.clone())).detach();
        }
    }
    background.spawn(upkeep::keep_segments(shard.clone()));
    background.spawn(upkeep::retain(shard.clone()));
    if !sync_flush {
        background.spawn(upkeep::sync_periodically(shard.clone()));
    }
}

/// Serves requests until shutdown. Shard 0 also starts the services and runs the shutdown sequence.
async fn serve(services: &'static Services, parts: ShardContext, first: Option<ShardZeroContext>) {
    let shard = &services.shard;
    for (balancer, fast) in [(parts.balancer.clone(), false), (parts.fast_balancer.clone(), true)] {
        let service = Rc::new(BrokerService { services, fast });
        let limits = Limits { idle_ms: parts.config.idle_seconds.saturating_mul(1000), ..Limits::default() };
        spawn_local(listener::serve(
            balancer,
            shard.id,
            shard.conns.clone(),
            service,
            limits,
            services.forwarding.ports.clone(),
        ))
        .detach();
    }
    let Some(ShardZeroContext { bound, fast, connections, departure, beside, embedded, host, ready, started }) = first
    else {
        // Shards other than 0 keep running until shard 0 signals them, because its shutdown steps run jobs on them.
        shard.gate.closed().await;
        return;
    };
    clock_file::save(shard).await;
    let opened = match start_services(services, &parts, bound, fast, connections, beside).await {
        Ok(addr) => embedded::start_embedded_service(services, embedded, host).await.map(|()| addr),
        Err(error) => Err(error),
    };
    match opened {
        Ok(addr) => {
            let ms = started.elapsed().as_millis() as u64;
            info!(%addr, ms, read_bytes = store_reads::total_bytes(), "broker is accepting requests");
            ready(addr);
        }
        Err(error) => {
            let _ = parts.outcome.send(Err(error));
            return;
        }
    }
    parts.stop.wait().await;
    if timeout(STOP_MAX, shutdown::stop(services, &parts.store.root, &departure)).await.is_none() {
        warn!("graceful shutdown timed out; the next start will run recovery");
        std::process::exit(1);
    }
}
