//! Keeps the store of a *drill* off the network. A drill tries a backup by restoring it into a read-only store. That
//! serves production's history, often without production's users, and the addresses in its file are production's too.
use std::net::{IpAddr, Ipv4Addr};
use uringmq_broker_rules::config::BrokerConfig;

/// Moves all ports of a read-only store to loopback, or to `readOnlyBindAddress`.
pub(crate) fn confine(config: &mut BrokerConfig) -> Result<(), String> {
    if uringmq_broker::is_read_only_store(&config.store_root)
        && let Some(ip) = address_of(config)?
    {
        move_to(config, ip);
    }
    Ok(())
}

/// Returns `None` if the configured addresses are meant for the drill.
fn address_of(config: &BrokerConfig) -> Result<Option<IpAddr>, String> {
    let given = &config.tier.read_only_bind_address;
    if !given.is_empty() {
        return given.parse().map(Some).map_err(|_| format!("readOnlyBindAddress is '{given}', not an IP address"));
    }
    if !config.tier.read_only_namesrv.0.is_empty() {
        return Ok(None);
    }
    let bound = config.listen_addr().ip();
    Ok(Some(if bound.is_loopback() { bound } else { Ipv4Addr::LOCALHOST.into() }))
}

fn move_to(config: &mut BrokerConfig, ip: IpAddr) {
    config.bind_address.0 = Some(ip);
    config.monitor.http_host.clear();
    if ip.is_unspecified() {
        return;
    }
    config.broker_ip1 = ip.to_string();
    config.outside_address.clear();
    // The NameServer of `standalone` listens at the first address.
    if let Some(first) = config.namesrv_addr.0.first_mut() {
        first.host = ip.to_string();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_its_own_keys_put_a_drill_on_the_network() {
        let mut config = BrokerConfig::default();
        let address = |config: &BrokerConfig| address_of(config).unwrap().map(|ip| ip.to_string());
        for (bound, chosen) in [("0.0.0.0", "127.0.0.1"), ("192.0.2.1", "127.0.0.1"), ("127.0.0.9", "127.0.0.9")] {
            config.bind_address.0 = bound.parse().ok();
            assert_eq!(address(&config).as_deref(), Some(chosen));
        }
        config.tier.read_only_namesrv.0.push("192.0.2.2:9876".parse().unwrap());
        assert_eq!(address(&config), None);
        config.tier.read_only_bind_address = "192.0.2.3".to_owned();
        assert_eq!(address(&config).as_deref(), Some("192.0.2.3"));
        config.tier.read_only_bind_address = "mq1".to_owned();
        assert!(address_of(&config).unwrap_err().contains("readOnlyBindAddress"));
    }
}
