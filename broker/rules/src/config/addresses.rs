//! The hosts that a broker advertises. A name is passed on as written, and whoever connects resolves it.
use super::{BrokerConfig, HostPort, Machine};
use std::net::{IpAddr, Ipv4Addr};
use uringmq_config::settings::listed::Fault;
use uringmq_security::binding::is_for_others;

const NAME_BYTES_MAX: usize = 253;

/// Checks that `host` is an IP address or has the form of a host name.
pub fn check_host(host: &str) -> Result<(), String> {
    if host.trim_matches(['[', ']']).parse::<IpAddr>().is_ok() {
        return Ok(());
    }
    if host.matches(':').count() == 1 {
        return Err("includes a port, which belongs in listenPort".to_owned());
    }
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || byte == b'-' || byte == b'_';
    let mut labels = host.strip_suffix('.').unwrap_or(host).split('.');
    let has_valid_labels = labels.all(|label| !label.is_empty() && label.bytes().all(is_allowed));
    let is_mistyped_ip = host.contains('.') && host.bytes().all(|byte| byte.is_ascii_digit() || byte == b'.');
    if !has_valid_labels || is_mistyped_ip || host.len() > NAME_BYTES_MAX {
        return Err(format!("is neither an IP address nor a host name of at most {NAME_BYTES_MAX} bytes"));
    }
    Ok(())
}

/// The warning for a `host` that is an IPv4 address although the ports are `bound` to an IPv6 one, or the reverse.
fn other_family_warning(key: &str, host: &str, bound: IpAddr) -> Option<String> {
    let advertised = host.trim_matches(['[', ']']).parse::<IpAddr>().ok()?.to_canonical();
    if advertised.is_ipv4() == bound.to_canonical().is_ipv4() {
        return None;
    }
    let family = if advertised.is_ipv4() { "IPv4" } else { "IPv6" };
    Some(format!("{key} is {host}, but with bindAddress={bound} nothing listens on {family}; change one of the two"))
}

impl BrokerConfig {
    /// The address that `UPDATE_BROKER_CONFIG` has put into the routes in place of [`BrokerConfig::broker_addr`].
    pub fn moved_address(&self) -> Option<String> {
        self.moved_to.load().as_deref().map(HostPort::to_string)
    }

    /// Refuses to listen on loopback by default if the settings involve other hosts.
    pub(super) fn check_reach(&self) -> Result<(), Fault> {
        let has_remote = |addresses: &[HostPort]| addresses.iter().any(|address| is_for_others(&address.host));
        let signs = [
            ("brokerIP1", is_for_others(&self.broker_ip1)),
            ("brokerIP2", is_for_others(&self.broker_ip2)),
            ("outsideAddress", !self.outside_address.is_empty()),
            ("namesrvOutsidePort", self.namesrv_outside_port != 0),
            ("namesrvAddr", has_remote(&self.namesrv_addr.0)),
            ("fetchNamesrvAddrByAddressServer", self.namesrv_by_address_server),
            ("controllerAddr", has_remote(&self.controller_addr.0)),
            ("haMasterAddress", has_remote(self.ha_master_address.parse().ok().as_slice())),
        ];
        self.bind_address.check(self.has_users(), signs.into_iter().chain(self.security.signs_of_other_hosts()))
    }

    pub(super) fn check_outside_address(&self) -> Result<(), String> {
        if self.outside_address.is_empty() {
            return Ok(());
        }
        let host = self.outside_address.parse::<HostPort>().map_err(|why| why.to_string())?.host;
        if host.trim_matches(['[', ']']).parse::<IpAddr>().is_ok_and(|ip| ip.to_canonical().is_unspecified()) {
            return Err("names no host: give the address to which outside clients connect".to_owned());
        }
        check_host(&host)
    }

    /// Gives `brokerIP1`, the host for clients, and `brokerIP2`, the host for replication, their defaults. Also sets
    /// `store_ip`, the address in records.
    pub(super) fn complete_addresses(&mut self, machine: &Machine, warnings: &mut Vec<String>) -> Result<(), Fault> {
        let bound = Some(self.bind_ip()).filter(|ip| !ip.is_unspecified());
        let own = bound.or_else(|| machine.own_address());
        let own_or_loopback = own.unwrap_or(Ipv4Addr::LOCALHOST.into());
        let mut resolve = |key: &'static str, host: &str| -> Result<Option<IpAddr>, Fault> {
            let found = (machine.resolve)(host);
            if let Err(error) = &found {
                check_host(host).map_err(|why| (key, why))?;
                warnings.push(format!("{key} = '{host}' does not resolve here ({error}); it is advertised as written"));
            }
            Ok(found.ok())
        };
        if self.broker_ip1.is_empty() {
            self.broker_ip1 = own_or_loopback.to_string();
        }
        let resolved = resolve("brokerIP1", &self.broker_ip1)?;
        if self.broker_ip2.is_empty() {
            // Behind a NAT, brokerIP1 is no address of this host, and slaves may be unable to use it.
            let advertised = resolved.filter(|ip| machine.is_reached_at(*ip));
            self.broker_ip2 = bound.or(advertised).or(own).map_or_else(|| self.broker_ip1.clone(), |ip| ip.to_string());
        } else if self.broker_ip2 != self.broker_ip1 {
            resolve("brokerIP2", &self.broker_ip2)?;
        }
        self.store_ip = resolved.unwrap_or(own_or_loopback);
        if let Some(bound) = bound {
            warnings.extend(other_family_warning("brokerIP1", &self.broker_ip1, bound));
            warnings.extend(other_family_warning("brokerIP2", &self.broker_ip2, bound));
        }
        let is_closed = bound.is_some_and(|ip| ip.is_loopback());
        if !is_closed && resolved.is_some_and(|ip| ip.is_loopback() || ip.is_unspecified()) {
            warnings.push(self.unreachable_warning());
        }
        Ok(())
    }

    /// The warning for a `brokerIP1` that only this machine can reach.
    pub(super) fn unreachable_warning(&self) -> String {
        format!(
            "brokerIP1 is {}: clients on other machines cannot reach this broker; set brokerIP1 to an address that they can reach",
            self.broker_ip1
        )
    }
}

#[cfg(test)]
mod tests;
