//! Services common to all server processes: signal handling, log summaries, the HTTP port and systemd notifications.
use sd_notify::NotifyState;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::time::{Duration, Instant};
use tracing::{info, warn};
use uringmq_broker_shard::base::stop_signal::{self, StopHandle};
use uringmq_console::Settings;
use uringmq_monitor::{MonitorConfig, Watch, logs};
use uringmq_security::SecurityConfig;

const RETRY_PAUSE: Duration = Duration::from_millis(10);

/// Sets up logging, and logs the configuration warnings.
pub(crate) fn start_log(config: &MonitorConfig, warnings: &[String]) {
    logs::start(config);
    warnings.iter().chain(&config.extra_labels().1).for_each(|warning| warn!("{warning}"));
}

/// Builds the HTTP settings for a process's main server and the servers embedded in it (`inside`).
pub(crate) fn http<'a>(
    monitor: &'a MonitorConfig,
    security: &SecurityConfig,
    bind_ip: IpAddr,
    inside: impl IntoIterator<Item = &'a Watch>,
) -> Settings {
    Settings {
        monitor: monitor.clone(),
        bind_ip,
        allowed_hosts: String::new(),
        metrics_token: security.metrics_token.clone(),
        servers: [&monitor.watch].into_iter().chain(inside).cloned().collect(),
        console: None,
    }
}

/// Starts signal handling, log summaries and the HTTP port. Must be called before any other thread exists. Returns the
/// shutdown handle that signals trigger.
pub(crate) fn start(http: Settings) -> io::Result<StopHandle> {
    let stop = handle_signals()?;
    open_http(http, Duration::ZERO);
    Ok(stop)
}

/// The first half of [`start`].
pub(crate) fn handle_signals() -> io::Result<StopHandle> {
    let stop = StopHandle::new();
    stop_signal::on_signals(stop.clone())?;
    logs::summarise_periodically()?;
    Ok(stop)
}

/// The second half of [`start`]. It waits up to `patience` for a port that is in use, and returns the address.
pub(crate) fn open_http(settings: Settings, patience: Duration) -> Option<SocketAddr> {
    if !settings.monitor.serves_http() {
        return None;
    }
    let begun = Instant::now();
    let mut opened = uringmq_console::start(settings.clone());
    while opened.as_ref().is_err_and(|error| error.kind() == io::ErrorKind::AddrInUse) && begun.elapsed() < patience {
        std::thread::sleep(RETRY_PAUSE);
        opened = uringmq_console::start(settings.clone());
    }
    match &opened {
        Ok(addr) => info!(%addr, "HTTP port is open"),
        Err(error) => warn!("running without metrics and console: {error} (metricsPromExporterPort)"),
    }
    opened.ok()
}

/// Does nothing unless systemd has started the process.
pub(crate) fn notify_ready() {
    if let Err(error) = sd_notify::notify(&[NotifyState::Ready]) {
        warn!(%error, "failed to notify systemd");
    }
}
