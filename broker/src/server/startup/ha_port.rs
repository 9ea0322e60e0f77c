//! Opens the port on which a master serves its slaves.
use crate::base::findings::{Findings, Level};
use crate::config::BrokerConfig;
use crate::server::error::RunError;
use std::net::{Ipv4Addr, SocketAddr};
use uringmq_remoting::listener::{self, Bound};
use uringmq_security::tls::Purpose;

/// Binds the replication port and records its number in `config`. With `listenPort=0`, as in tests, it defaults to a
/// free port too. So does an elected master whose port is taken, because it may be the only replica left.
pub(super) fn bind(config: &mut BrokerConfig, findings: &Findings) -> Result<Bound, RunError> {
    let mut addr = config.listen_addr();
    addr.set_port(config.ha_listen_port);
    let mut bound = listener::bind(addr);
    if let Some(error) = bound.as_ref().err().filter(|_| config.controller_mode) {
        let text = format!(
            "cannot listen on haListenPort ({error}), so slaves may be unable to follow; free that port, and restart this broker"
        );
        findings.set("replicationPort", Level::Fault, text);
        // A firewall rule for the configured port may be all that protects the log.
        let is_open = config.transport.is_open_to_nodes(Purpose::Replication);
        bound = listener::bind(SocketAddr::new(if is_open { Ipv4Addr::LOCALHOST.into() } else { addr.ip() }, 0));
    }
    let bound = bound.map_err(|source| RunError::ListenForSlaves { addr, source })?;
    config.ha_listen_port = bound.addr.port();
    Ok(bound)
}
