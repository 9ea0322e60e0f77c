//! Applies updates of `brokerIP1` and `listenPort` to the routes, while the socket stays. Test harnesses send them once
//! they know a container's mapped port. A replica keeps its address until it restarts, since its group depends on it.
//!
//! `config.pending` has the updated values that would normally wait for the next start. `config.moved_to`, if set, is
//! the address that the broker registers in place of the one that it started with.
use super::resolve;
use crate::control::settings;
use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use uringmq_broker_rules::config::{HostPort, Machine, check_host};
use uringmq_broker_shard::Shard;
use uringmq_runtime::blocking::on_own_thread;

/// Whether no other replica depends on this broker's address: none is configured, connected or remembered.
fn is_alone(shard: &Shard) -> bool {
    let config = shard.config();
    let expects_others =
        config.controller_mode || shard.is_slave() || config.total_replicas > 1 || config.in_sync_replicas > 1;
    !expects_others && shard.marks.slaves.load(Ordering::Relaxed) == 0 && settings::stored(shard).others.is_empty()
}

fn host_port(host: &str, port: u16) -> HostPort {
    HostPort { host: host.trim_matches(['[', ']']).to_owned(), port }
}

/// Gives a lone broker the address that its next start would have. Any broker returns to its first address when the
/// updates are undone.
pub(crate) fn follow_updates(shard: &Shard) {
    let config = shard.config();
    let host = config.pending.get("brokerIP1").filter(|host| !host.is_empty());
    let port = config.pending.get("listenPort").and_then(|port| port.parse::<u16>().ok()).filter(|port| *port != 0);
    if host.is_none() && port.is_none() {
        config.moved_to.store(None);
    } else if is_alone(shard) {
        let address = host_port(host.unwrap_or(&config.broker_ip1), port.unwrap_or(shard.store_host.port()));
        config.moved_to.store(Some(Arc::new(address)));
    }
}

/// Checks a new value of `brokerIP1` or `brokerIP2`. A replica takes only a host at which it listens, because another
/// would cut it off from its group at its next start.
pub(crate) async fn check_new_host(shard: &Shard, host: &str) -> Result<(), String> {
    check_host(host)?;
    if is_alone(shard) {
        return Ok(());
    }
    let refusal =
        |why: String| format!("{why}, and this broker's group depends on it; set outsideAddress, or edit the file");
    let found = resolve::look_up_afresh(&host_port(host, 0))
        .await
        .map_err(|why| refusal(format!("does not resolve ({why})")))?;
    let own = listening_ips(shard).await;
    if !found.iter().any(|address| own.contains(&address.ip())) {
        return Err(refusal("is not an address at which other replicas reach this host".to_owned()));
    }
    Ok(())
}

/// The IP addresses at which the broker accepts connections. Includes a loopback address only if the broker already
/// uses it.
async fn listening_ips(shard: &Shard) -> Vec<IpAddr> {
    let bound = shard.config().listen_addr().ip();
    if !bound.is_unspecified() {
        return vec![bound, shard.store_host.ip()];
    }
    let all = on_own_thread(|| Machine::this().addresses).await.unwrap_or_default();
    all.iter().map(|address| address.ip).filter(|ip| !ip.is_loopback()).chain([shard.store_host.ip()]).collect()
}
