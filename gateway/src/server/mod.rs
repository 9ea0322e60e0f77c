//! Starts the gateway's threads and its periodic work.
mod authority;
mod dispatch;
mod framing;
mod listener;
mod masters;
mod metrics;
mod server_name;
mod stopping;

use crate::base::settings::Settings;
use crate::calls::session;
use crate::clients::client::renewal;
use crate::clients::{Clients, holders_file};
use crate::cluster::Cluster;
use futures_util::future::BoxFuture;
use nix::sched::{CpuSet, sched_setaffinity};
use nix::unistd::Pid;
use std::io;
use std::net::TcpListener;
use std::sync::Arc;
use std::time::Duration;
use tokio::runtime::Handle;
use tracing::warn;
use uringmq_monitor::Watch;

const TICK: Duration = Duration::from_secs(1);
/// The size of each runtime's blocking pool, which resolves host names.
const BLOCKING_THREADS_MAX: usize = 4;

struct Gateway {
    cluster: Arc<Cluster>,
    clients: Arc<Clients>,
    metrics: metrics::GatewayMetrics,
    /// Tells the connections to close. Each one stays subscribed until its client has received its messages.
    is_closing: tokio::sync::watch::Sender<bool>,
}

/// Starts the gateway's threads, which run until the process ends. Once `stop` completes, the gateway accepts no new
/// connections and shuts the open ones down gracefully. Without a socket, it only reports to `watch` that it is down.
pub fn start(
    settings: Settings,
    socket: Option<TcpListener>,
    watch: Watch,
    stop: BoxFuture<'static, ()>,
) -> io::Result<()> {
    let mut cpus = CpuSet::new();
    settings.cpus.iter().try_for_each(|cpu| cpus.set(*cpu))?;
    let count = if socket.is_some() { settings.threads.max(1) } else { 1 };
    let threads = (0..count).map(|_| start_thread(cpus)).collect::<io::Result<Vec<_>>>()?;
    let runtime = threads[0].clone();
    let gateway = Arc::new(Gateway {
        cluster: Cluster::new(settings),
        clients: Arc::default(),
        metrics: Default::default(),
        is_closing: Default::default(),
    });
    watch.start();
    runtime.spawn(metrics::answer(gateway.clone(), watch, socket.is_some()));
    let broker = &gateway.cluster.settings.broker;
    let Some(socket) = socket else {
        broker.on_gateway_stopped();
        return Ok(());
    };
    if let Some(path) = broker.holders_path()
        && let Err(error) = holders_file::restore(&gateway.clients, &gateway.cluster, &path)
    {
        warn!(%error, ?path, "failed to restore the messages that push consumers hold; some may be redelivered");
    }
    let _inside = runtime.enter();
    socket.set_nonblocking(true)?;
    let socket = tokio::net::TcpListener::from_std(socket)?;
    runtime.spawn(run_periodic_tasks(gateway.clone()));
    runtime.spawn(gateway.cluster.clone().watch_replicas());
    runtime.spawn(gateway.cluster.clone().write_traces());
    runtime.spawn(masters::follow(gateway.clone()));
    runtime.spawn(async move {
        listener::accept(socket, threads, gateway.clone(), stop).await;
        stopping::stop(&gateway).await;
    });
    Ok(())
}

/// Starts a thread with its own single-threaded runtime. A connection's tasks then run in order on one thread, so all
/// calls from one socket read share one write.
fn start_thread(cpus: CpuSet) -> io::Result<Handle> {
    let runtime = tokio::runtime::Builder::new_current_thread()
        .thread_name("grpc-lookup")
        .max_blocking_threads(BLOCKING_THREADS_MAX)
        .enable_io()
        .enable_time()
        .build()?;
    let handle = runtime.handle().clone();
    let (pinned, is_pinned) = std::sync::mpsc::channel();
    std::thread::Builder::new().name("grpc".to_owned()).spawn(move || {
        let _ = pinned.send(sched_setaffinity(Pid::from_raw(0), &cpus)); // Cannot fail: the receiver waits below.
        runtime.block_on(std::future::pending::<()>());
    })?;
    if let Ok(Err(error)) = is_pinned.recv() {
        warn!(%error, "failed to set the CPU affinity of a gRPC thread");
    }
    Ok(handle)
}

async fn run_periodic_tasks(gateway: Arc<Gateway>) {
    loop {
        gateway.cluster.sweep();
        gateway.clients.remove_gone().into_iter().for_each(|client| drop(tokio::spawn(session::end(client))));
        for client in gateway.clients.all() {
            client.tick();
            renewal::tick(&client);
            tokio::task::coop::consume_budget().await;
        }
        tokio::time::sleep(TICK).await;
    }
}
