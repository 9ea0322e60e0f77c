//! The host names that the certificates of a cluster's servers are issued for.
use rustls::pki_types::{DnsName, ServerName};
use uringmq_config::settings::ConfigValue;
use uringmq_config::typed;

/// Host names, IP addresses and patterns such as `*.mq.example.com`.
#[derive(Clone, Debug, Default)]
pub struct Hosts(Vec<String>);

impl Hosts {
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// The entries that are not patterns.
    pub(crate) fn names(&self) -> impl Iterator<Item = ServerName<'_>> {
        self.0.iter().filter_map(|host| ServerName::try_from(host.as_str()).ok())
    }

    /// Whether a pattern covers this name. `*` stands for one label.
    pub(crate) fn has_pattern_for(&self, name: &str) -> bool {
        let mut domains = self.0.iter().filter_map(|host| host.strip_prefix("*."));
        name.split_once('.').is_some_and(|(_, parent)| domains.any(|domain| domain.eq_ignore_ascii_case(parent)))
    }
}

impl ConfigValue for Hosts {
    fn read(text: &str) -> Result<Self, String> {
        let host = |item: &str| match item.strip_prefix("*.") {
            Some(domain) if DnsName::try_from(domain).is_ok() => Ok(item.to_owned()),
            None if ServerName::try_from(item).is_ok() => Ok(item.to_owned()),
            _ => Err(format!("has '{item}', which is not a host name or an IP address without a port")),
        };
        typed::items(text).map(host).collect::<Result<_, _>>().map(Hosts)
    }

    fn show(&self) -> String {
        self.0.join(",")
    }

    fn values() -> String {
        "host names, separated by `,`".to_owned()
    }
}
