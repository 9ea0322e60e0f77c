//! Starts the broker's services on shard 0, once the store is open and every shard runs. The order matters: each phase
//! says what it needs from those before it. `duties.rs` lists what only a master or only a slave does.
use super::{EmbeddedServer, ShardContext, new_role};
use crate::access;
use crate::control;
use crate::delivery::delay;
use crate::delivery::lite;
use crate::delivery::pop;
use crate::handlers::Services;
use crate::handlers::{remains, stats};
use crate::inherited::{Kind, Socket};
use crate::replication::election::node_members;
use crate::replication::repair::derived;
use crate::replication::repair::healing;
use crate::replication::repair::undeleted;
use crate::replication::state::group_settings;
use crate::replication::state::state_log;
use crate::server::error::RunError;
use crate::server::expiry;
use crate::tiering::start as tiering;
use std::net::SocketAddr;
use std::path::Path;
use std::rc::Rc;
use tracing::{info, warn};
use uringmq_base::store_reads;
use uringmq_broker_shard::Shard;
use uringmq_broker_shard::queue_info::bounds;
use uringmq_broker_shard::writer::checkpoint::{checkpoint_periodically, inventory};
use uringmq_broker_shard::writer::compaction;
use uringmq_remoting::listener::{self, Bound};
use uringmq_remoting::local::Party;
use uringmq_runtime::spawn_local;
use uringmq_store::StoreError;
use uringmq_store::recovery::cut;

pub(super) async fn start_services(
    services: &'static Services,
    parts: &ShardContext,
    bound: Bound,
    fast: Option<Bound>,
    inherited: Vec<Socket>,
    embedded_server: Option<EmbeddedServer>,
) -> Result<SocketAddr, RunError> {
    let addr = bound.addr;
    let (name_servers, clients) = inherited.into_iter().partition(|socket| socket.kind == Kind::NameServer);
    let role = parts.role();
    let after_recovery = store_reads::total_bytes();
    role.begin(services, parts).await;
    load(services, parts).await?;
    let after_load = store_reads::total_bytes();
    let logged_ms = replay(services, parts).await?;
    role.recover(services, parts, logged_ms).await?;
    info!(after_recovery, after_load, after_replay = store_reads::total_bytes(), "bytes read by this start");
    // The embedded NameServer comes first, because the broker asks NameServers for its replicas.
    if let Some(embedded_server) = embedded_server {
        embedded_server(services.shard.gate.clone()).await.map_err(RunError::EmbeddedServer)?;
    }
    role.prepare(services).await?;
    listen(services, parts, bound, fast, name_servers).await;
    role.deliver(services, parts).await?;
    // The state log carries the progress of the delivery services.
    state_log::start(services.state_log);
    role.finish_interrupted(services);
    maintain(services, parts).await;
    role.maintain(services);
    resume(parts, clients).await;
    role.serve(services);
    parts.config.monitor.watch.start();
    spawn_local(checkpoint_periodically(services.shard.clone())).detach();
    Ok(addr)
}

/// Gives the shards their topics and queues, and then the saved state that refers to those.
async fn load(services: &Services, parts: &ShardContext) -> Result<(), RunError> {
    let shard = &services.shard;
    services.control.local().publish();
    let topics = shard.topics.borrow().clone();
    let opened = parts.opened.clone();
    shard
        .run_on_all(move |s| {
            let (topics, opened) = (topics.clone(), opened.clone());
            async move {
                s.set_topics(topics.clone());
                s.queues.adopt(&opened.queues, opened.end, &topics, s.id, s.shards);
            }
        })
        .await;
    inventory::load(shard, &parts.opened.report).await;
    compaction::load(shard).await?;
    control::load_offsets(services.control.local()).await?;
    pop::load_orders(services.pop).await?;
    Ok(())
}

/// Brings the loaded state up to the end of the commit log, because the files may be older than the log. Returns what
/// [`state_log::recover`] does.
async fn replay(services: &Services, parts: &ShardContext) -> Result<Option<i64>, RunError> {
    let shard = &services.shard;
    let logged_ms = state_log::recover(services.state_log, &parts.opened).await?;
    group_settings::start(services.table_sync).await;
    node_members::start(services.election);

    // These two move the ends of queues, so they come before the writer learns the ends.
    undeleted::start(services.repair).await?;
    tiering::continue_queues(shard).await;
    set_next_offsets(shard).await;

    pop::lease_file::load(services.pop).await?;
    if let Some(cut) = &parts.opened.report.ordered_cut {
        finish_truncation(services, &parts.store.root).await?;
        info!(at = cut.at, bytes = cut.end - cut.at, records = cut.records, kept = ?cut.kept, "commit log truncated");
    } else if shard.findings.level(healing::LOST_END).is_some() {
        finish_truncation(services, &parts.store.root).await?;
    }
    Ok(logged_ms)
}

/// Accepts connections, and only then registers with the NameServers, which send clients here.
async fn listen(
    services: &'static Services,
    parts: &ShardContext,
    main: Bound,
    fast: Option<Bound>,
    name_servers: Vec<Socket>,
) {
    let ports = &services.forwarding.ports;
    spawn_local(listener::accept(main, parts.balancer.clone(), ports.clone())).detach();
    if let Some(fast) = fast {
        spawn_local(listener::accept(fast, parts.fast_balancer.clone(), ports.clone())).detach();
    }
    spawn_local(access::upkeep::watch_files(services.access)).detach();
    new_role::start_control(services, name_servers).await;
}

/// Starts expiry, the tier, periodic saves, repairs and statistics. The delivery services must run, because expiry asks
/// them to store again what waits in a segment.
async fn maintain(services: &'static Services, parts: &ShardContext) {
    spawn_local(remains::forget_periodically(services)).detach();

    lite::expiry::start(services.lite);
    expiry::start(services).await;
    tiering::start(services.tiering, parts.wires.sender(0));

    spawn_local(delay::save_periodically(services.delay)).detach();
    spawn_local(pop::save_orders_periodically(services.pop)).detach();
    spawn_local(pop::lease_file::save_periodically(services.pop)).detach();

    healing::adopt(services.repair, &parts.opened);
    spawn_local(healing::run(services.repair)).detach();
    spawn_local(derived::run(services.repair)).detach();

    spawn_local(stats::sample(services)).detach();
    spawn_local(stats::disk_outlook::watch(services)).detach();
    spawn_local(stats::metrics::answer(services)).detach();
}

/// Resumes the connections that were kept through a change of role. Those clients send their next request at once, and
/// expect every service.
async fn resume(parts: &ShardContext, clients: Vec<Socket>) {
    for Socket { kind, fd, unread } in clients {
        match kind {
            Kind::Client { peer, fast: true } => listener::resume(&parts.fast_balancer, fd, peer, unread).await,
            Kind::Client { peer, fast: false } => listener::resume(&parts.balancer, fd, peer, unread).await,
            Kind::Local(address) => listener::resume_local(&parts.balancer, fd, Party::at(address), unread).await,
            Kind::Listener(_) | Kind::NameServer => {}
        }
    }
}

/// Completes a truncation of the log. A consumer offset beyond its queue's end would skip the next messages, so it is
/// lowered to the end, as a pull at that offset would be.
async fn finish_truncation(services: &Services, root: &Path) -> Result<(), StoreError> {
    let lowered = services.shard.run_on_all(|s| async move { s.offsets.lower_to(|key| bounds(&s, key).1) }).await;
    let lowered: usize = lowered.into_iter().sum();
    if lowered > 0 {
        warn!(lowered, "consumer offsets beyond the end of their queues were corrected");
    }
    control::persist::save_offsets(services.control.local()).await?;
    cut::done(&services.shard.io, root).await
}

/// Gives the writer the next offset of every queue.
async fn set_next_offsets(shard: &Rc<Shard>) {
    let next = shard
        .run_on_all(|s| async move { s.queues.all().iter().map(|q| (q.key, q.cq.max())).collect::<Vec<_>>() })
        .await;
    shard
        .run_on(shard.writer_shard, move |s| async move {
            let writer = s.writer();
            writer.set_next(next.into_iter().flatten().collect());
        })
        .await;
}
