//! A broker's HTTP port and gRPC port. They are served by threads of the broker's process, or of its
//! [front](crate::front).
use crate::gateway::{Gateway, IfUnbound};
use crate::watching;
use serde::{Deserialize, Serialize};
use std::net::SocketAddr;
use std::time::Duration;
use uringmq_broker::server::embedded::Host;
use uringmq_broker_rules::config::BrokerConfig;
use uringmq_console::{Password, Settings};
use uringmq_monitor::Watch;
use uringmq_proto::store_files;

/// Where the ports listen, if they do.
#[derive(Clone, Copy, Serialize, Deserialize)]
pub(crate) struct Addresses {
    pub http: Option<SocketAddr>,
    pub grpc: Option<SocketAddr>,
}

pub(crate) struct Ports {
    http: Option<SocketAddr>,
    gateway: Option<Gateway>,
}

impl Ports {
    pub(crate) fn are_wanted(config: &BrokerConfig) -> bool {
        config.monitor.serves_http() || Gateway::of(config, IfUnbound::FailStart).is_some()
    }

    /// Opens the HTTP port, which reports on the broker and on the servers `inside` its process. That port also responds
    /// while the broker starts. If it is in use, this waits up to `patience`.
    pub(crate) fn open(config: &BrokerConfig, inside: &[Watch], if_unbound: IfUnbound, patience: Duration) -> Self {
        let gateway = Gateway::of(config, if_unbound);
        let inside = inside.iter().chain(gateway.iter().map(|gateway| &gateway.watch));
        let password = Password {
            configured: config.console.password.clone(),
            file: store_files::CONSOLE_PASSWORD.path(&config.store_root),
        };
        let settings = Settings {
            console: config.console.is_enabled.then_some(password),
            allowed_hosts: config.console.allowed_hosts.clone(),
            ..watching::http(&config.monitor, &config.security, config.listen_addr().ip(), inside)
        };
        Ports { http: watching::open_http(settings, patience), gateway }
    }

    /// Opens the gRPC port, once the broker serves.
    pub(crate) fn serve(self, host: Host) -> Result<Addresses, String> {
        let grpc = self.gateway.map_or(Ok(None), |gateway| gateway.start(host))?;
        Ok(Addresses { http: self.http, grpc })
    }
}
