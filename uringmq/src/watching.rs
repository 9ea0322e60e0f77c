//! Services common to all server processes: signal handling, log summaries, the HTTP port and systemd notifications.
use sd_notify::NotifyState;
use std::io;
use std::net::{IpAddr, SocketAddr};
use tracing::{info, warn};
use uringmq_broker_rules::config::BrokerConfig;
use uringmq_broker_shard::base::stop_signal::{self, StopHandle};
use uringmq_console::{Password, Settings};
use uringmq_monitor::{MonitorConfig, Watch, logs};
use uringmq_proto::store_files;
use uringmq_security::SecurityConfig;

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

pub(crate) fn http_of_broker<'a>(config: &'a BrokerConfig, inside: impl IntoIterator<Item = &'a Watch>) -> Settings {
    let password = Password {
        configured: config.console.password.clone(),
        file: store_files::CONSOLE_PASSWORD.path(&config.store_root),
    };
    Settings {
        console: config.console.is_enabled.then_some(password),
        allowed_hosts: config.console.allowed_hosts.clone(),
        ..http(&config.monitor, &config.security, config.listen_addr().ip(), inside)
    }
}

/// Starts signal handling, log summaries and the HTTP port. Must be called before any other thread exists. Returns the
/// shutdown handle that signals trigger, and the HTTP address if the port is open.
pub(crate) fn start(http: Settings) -> io::Result<(StopHandle, Option<SocketAddr>)> {
    Ok((handle_signals()?, open_http(http)))
}

/// The first half of [`start`].
pub(crate) fn handle_signals() -> io::Result<StopHandle> {
    let stop = StopHandle::new();
    stop_signal::on_signals(stop.clone())?;
    logs::summarise_periodically()?;
    Ok(stop)
}

/// The second half of [`start`].
pub(crate) fn open_http(settings: Settings) -> Option<SocketAddr> {
    if !settings.monitor.serves_http() {
        return None;
    }
    let opened = uringmq_console::start(settings);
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
