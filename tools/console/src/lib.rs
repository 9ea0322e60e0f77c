//! The HTTP port of a server: `/metrics`, `/healthz`, `/readyz`, and a broker's web console. It runs on threads of its
//! own, and reaches the cluster as a client does.
mod api;
mod checks;
mod health;
mod hosts;
mod listener;
mod login;
mod replies;
mod rights;
mod scrapers;

pub use login::Password;

use hosts::AllowedHosts;
use hyper::body::Incoming;
use hyper::{Method, Request, StatusCode};
use listener::Peer;
use replies::Reply;
use std::io;
use std::net::{IpAddr, SocketAddr, TcpListener};
use std::sync::Arc;
use tokio::sync::Semaphore;
use uringmq_admin::cluster::PastCharts;
use uringmq_monitor::{MonitorConfig, Watch, priority};
use uringmq_net::listen;
use uringmq_security::config::Secret;

/// The maximum number of concurrent scrapes. Each holds its whole response in memory until it is sent.
const SCRAPES_MAX: usize = 2;
const CALLS_MAX: usize = 4;

#[derive(Clone)]
pub struct Settings {
    pub monitor: MonitorConfig,
    /// The address to listen on if `metricsPromExporterHost` is empty.
    pub bind_ip: IpAddr,
    /// The value of `consoleAllowedHosts`.
    pub allowed_hosts: String,
    pub metrics_token: Secret,
    /// The servers that this port reports on. The first one gives the TLS settings, and is the console's broker.
    pub servers: Vec<Watch>,
    /// The console's password settings, or `None` to disable the console.
    pub console: Option<Password>,
}

struct Port {
    settings: Settings,
    hosts: AllowedHosts,
    sessions: login::Sessions,
    scrapes: Arc<Semaphore>,
    calls: Arc<Semaphore>,
    checks: checks::ClusterChecks,
    charts: Arc<PastCharts>,
}

/// Serves until the process ends. Returns the address that it listens on.
pub fn start(settings: Settings) -> io::Result<SocketAddr> {
    let (http_host, http_port) = (&settings.monitor.http_host, settings.monitor.http_port);
    let bound = settings.bind_ip.to_string();
    let host = if http_host.is_empty() { &bound } else { http_host }.trim_matches(['[', ']']);
    let named =
        |error: io::Error| io::Error::new(error.kind(), format!("cannot listen on {host}:{http_port}: {error}"));
    let (socket, addr) = listen_on(host, http_port).map_err(named)?;
    socket.set_nonblocking(true)?;
    let runtime = tokio::runtime::Builder::new_current_thread()
        .thread_name("http-work")
        .max_blocking_threads(SCRAPES_MAX + CALLS_MAX + 1) // one more for the checks
        .on_thread_start(priority::lower_thread_priority)
        .enable_io()
        .enable_time()
        .build()?;
    let [scrapes, calls] = [SCRAPES_MAX, CALLS_MAX].map(|permits| Arc::new(Semaphore::new(permits)));
    let hosts = AllowedHosts::new(&settings.allowed_hosts, addr.ip());
    let port = Arc::new(Port {
        settings,
        hosts,
        sessions: login::Sessions::default(),
        scrapes,
        calls,
        checks: Default::default(),
        charts: Arc::default(),
    });
    std::thread::Builder::new().name("http".to_owned()).spawn(move || {
        priority::lower_thread_priority();
        runtime.spawn(login::prepare(port.clone()));
        runtime.block_on(listener::accept(socket, port));
    })?;
    Ok(addr)
}

/// Listens on `host`, which is an IP address or a name. Also returns the address to report.
fn listen_on(host: &str, port: u16) -> io::Result<(TcpListener, SocketAddr)> {
    let Ok(ip) = host.parse() else {
        let socket = TcpListener::bind((host, port))?;
        return socket.local_addr().map(|addr| (socket, addr));
    };
    listen::on(SocketAddr::new(ip, port))
}

async fn respond(port: Arc<Port>, peer: Peer, request: Request<Incoming>) -> Reply {
    let path = request.uri().path();
    let has_console = port.settings.console.is_some();
    match path {
        _ if !["/healthz", "/readyz"].contains(&path) && !port.hosts.admits(request.headers()) => {
            replies::text(StatusCode::FORBIDDEN, "this host name is not in the broker's consoleAllowedHosts")
        }
        _ if has_console && path.starts_with("/api/") => api::respond(port, peer, request).await,
        _ if ![Method::GET, Method::HEAD].contains(request.method()) => {
            replies::text(StatusCode::METHOD_NOT_ALLOWED, "only GET is served")
        }
        "/metrics" => match scrapers::refusal(&port, peer, request.headers()).await {
            Some(refusal) => refusal,
            None => health::metrics(port).await,
        },
        "/healthz" => health::alive(&port).await,
        "/readyz" => health::ready(&port).await,
        _ if has_console => replies::asset(path).unwrap_or_else(not_found),
        _ => not_found(),
    }
}

fn not_found() -> Reply {
    replies::text(StatusCode::NOT_FOUND, "not found; see /metrics, /healthz and /readyz")
}
