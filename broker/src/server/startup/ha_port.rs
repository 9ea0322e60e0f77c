//! Opens the port on which a master serves its slaves.
use crate::server::error::RunError;
use std::net::SocketAddr;
use tracing::warn;
use uringmq_broker_rules::config::BrokerConfig;
use uringmq_broker_rules::findings::{Findings, Level};
use uringmq_remoting::listener::{self, Bound};
use uringmq_security::tls::Purpose;

/// Binds the replication port and records its number in `config`. With `listenPort=0`, as in tests, it defaults to a
/// free port too. So does an elected master whose port is taken, because it may be the only replica left.
pub(super) fn bind(config: &mut BrokerConfig, findings: &Findings) -> Result<Bound, RunError> {
    let mut addr = config.listen_addr();
    addr.set_port(config.ha_listen_port);
    let mut bound = listener::bind(addr);
    // Without logins, TLS or an address list, a firewall rule for the configured port may be all that protects the log.
    let needs_login = config.has_users() && !config.transport.is_being_secured();
    let may_move = config.controller_mode && (needs_login || !config.transport.is_open_to_nodes(Purpose::Replication));
    if may_move && let Err(error) = &bound {
        let text = format!(
            "cannot listen on haListenPort ({error}), so slaves may be unable to follow; free that port, and restart this broker"
        );
        findings.set("replicationPort", Level::Fault, text);
        bound = listener::bind(SocketAddr::new(addr.ip(), 0));
    }
    let bound = bound.map_err(|source| RunError::ListenForSlaves { addr, source })?;
    config.ha_listen_port = bound.addr.port();
    Ok(bound)
}

/// The slave of a node listens too, so that `doctor` finds a firewall before this port ahead of a failover.
pub(super) fn bind_on_slave(config: &BrokerConfig) -> Option<Bound> {
    if config.node_keys.is_empty() {
        return None;
    }
    let addr = SocketAddr::new(config.listen_addr().ip(), config.ha_listen_port);
    listener::bind(addr).inspect_err(|error| warn!(%addr, %error, "cannot listen on haListenPort")).ok()
}
