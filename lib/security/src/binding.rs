//! Decides where a server listens. Unless `bindAddress` says otherwise, one without users serves only its own host.
use crate::SecurityConfig;
use std::net::{IpAddr, Ipv4Addr};
use uringmq_config::settings::ConfigValue;
use uringmq_config::settings::listed::Fault;

const NEEDS_DECISION: &str = "shows that other hosts are meant to reach this server, but without users it listens only \
    on loopback. Add the line bindAddress=0.0.0.0 to let anyone who reaches it do anything, or secure it with \
    `uringmq admin secure`";

/// The value of `bindAddress`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct BindAddress(pub Option<IpAddr>);

impl BindAddress {
    /// The address to listen on. `own_host` is the server's name for itself, which may choose among loopback addresses.
    pub fn ip(self, has_users: bool, own_host: &str) -> IpAddr {
        match self.0 {
            Some(ip) => ip,
            None if has_users => Ipv4Addr::UNSPECIFIED.into(),
            None => loopback_ip(own_host).unwrap_or(Ipv4Addr::LOCALHOST.into()),
        }
    }

    /// Refuses a default that would serve nobody. `signs` has keys, and whether their values involve other hosts.
    pub fn check(self, has_users: bool, signs: impl IntoIterator<Item = (&'static str, bool)>) -> Result<(), Fault> {
        match signs.into_iter().find(|(_, involves_others)| *involves_others) {
            Some((key, _)) if self.0.is_none() && !has_users => Err((key, NEEDS_DECISION.to_owned())),
            _ => Ok(()),
        }
    }
}

impl ConfigValue for BindAddress {
    fn read(text: &str) -> Result<Self, String> {
        let ip = (!text.is_empty()).then(|| text.parse());
        ip.transpose().map(BindAddress).map_err(|_| "is not an IP address".to_owned())
    }

    fn show(&self) -> String {
        self.0.map(|ip| ip.to_string()).unwrap_or_default()
    }

    fn values() -> String {
        "an IP address".to_owned()
    }
}

fn loopback_ip(host: &str) -> Option<IpAddr> {
    host.trim_matches(['[', ']']).parse().ok().filter(IpAddr::is_loopback)
}

/// Whether `host` is more than a name for loopback. Names are not resolved: one that is loopback in this host's
/// `/etc/hosts`, as its own name often is, was still written for others.
pub fn is_for_others(host: &str) -> bool {
    !host.is_empty() && !host.eq_ignore_ascii_case("localhost") && loopback_ip(host).is_none()
}

impl SecurityConfig {
    /// The signs for [`BindAddress::check`] that all servers have.
    pub fn signs_of_other_hosts(&self) -> [(&'static str, bool); 2] {
        [
            ("nodeAddresses", self.node_addresses.has_other_hosts()),
            ("proxyProtocolAddresses", self.proxy_addresses.has_other_hosts()),
        ]
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_users_or_a_written_address_open_a_server() {
        for (written, has_users, own_host, ip) in [
            ("", false, "", "127.0.0.1"),
            ("", false, "localhost", "127.0.0.1"),
            ("", false, "127.0.0.2", "127.0.0.2"),
            ("", false, "[::1]", "::1"),
            ("", false, "10.0.0.1", "127.0.0.1"),
            ("", true, "127.0.0.2", "0.0.0.0"),
            ("0.0.0.0", false, "", "0.0.0.0"),
            ("127.0.0.1", true, "", "127.0.0.1"),
        ] {
            assert_eq!(BindAddress::read(written).unwrap().ip(has_users, own_host).to_string(), ip, "{own_host}");
        }
    }

    #[test]
    fn a_default_that_would_serve_nobody_is_refused() {
        let refused = |written, has_users, host| {
            let checked = BindAddress::read(written).unwrap().check(has_users, [("key", is_for_others(host))]);
            checked.is_err_and(|(key, why)| key == "key" && why.contains("the line bindAddress=0.0.0.0"))
        };
        assert_eq!(["10.0.0.1", "mq1", "0.0.0.0"].map(|host| refused("", false, host)), [true; 3]);
        assert_eq!(["", "LOCALHOST", "127.0.0.9", "::1"].map(|host| refused("", false, host)), [false; 4]);
        assert!(!refused("", true, "mq1") && !refused("127.0.0.1", false, "mq1"));
    }
}
