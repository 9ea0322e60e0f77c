//! Lists of IP addresses and CIDR ranges.
use ipnet::IpNet;
use serde::{Deserialize, Serialize};
use std::net::IpAddr;
use uringmq_config::settings::ConfigValue;
use uringmq_config::typed;

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(into = "Vec<String>", try_from = "Vec<String>")]
pub struct Networks(Vec<IpNet>);

impl Networks {
    /// Parses addresses and CIDR ranges. On failure, returns the first invalid item.
    pub fn parse<'a>(items: impl IntoIterator<Item = &'a str>) -> Result<Self, &'a str> {
        let network = |item: &'a str| {
            let address = || item.parse().map(|address: IpAddr| IpNet::from(address.to_canonical()));
            item.parse().or_else(|_| address()).map_err(|_| item)
        };
        items
            .into_iter()
            .map(str::trim)
            .filter(|item| !item.is_empty())
            .map(network)
            .collect::<Result<_, _>>()
            .map(Self)
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(crate) fn contains(&self, address: IpAddr) -> bool {
        self.0.iter().any(|network| network.contains(&address.to_canonical()))
    }

    /// Like `contains`, but an empty list allows every address.
    pub(crate) fn admits(&self, address: IpAddr) -> bool {
        self.is_empty() || self.contains(address)
    }

    pub(crate) fn has_other_hosts(&self) -> bool {
        self.0.iter().any(|net| !net.network().is_loopback())
    }

    /// Returns an item that contains no client's address. Clients' IPv4-mapped addresses are compared as IPv4.
    pub(crate) fn impossible(&self) -> Option<String> {
        let is_impossible = |net: &&IpNet| {
            let first = net.network();
            net.broadcast().is_unspecified() || first.to_canonical() != first
        };
        self.0.iter().find(is_impossible).map(IpNet::to_string)
    }

    pub(crate) fn texts(&self) -> Vec<String> {
        let text = |net: &IpNet| {
            if net.prefix_len() == net.max_prefix_len() { net.addr().to_string() } else { net.to_string() }
        };
        self.0.iter().map(text).collect()
    }
}

impl From<Networks> for Vec<String> {
    fn from(networks: Networks) -> Self {
        networks.0.iter().map(IpNet::to_string).collect()
    }
}

impl TryFrom<Vec<String>> for Networks {
    type Error = String;

    fn try_from(items: Vec<String>) -> Result<Self, String> {
        Self::parse(items.iter().map(String::as_str)).map_err(str::to_owned)
    }
}

impl ConfigValue for Networks {
    fn read(text: &str) -> Result<Self, String> {
        let wrong = |item: &str| format!("has '{item}', which is not an IP address or a range such as 10.0.0.0/8");
        let networks = Self::parse(typed::items(text)).map_err(wrong)?;
        // Reject a value with only separators, which would silently disable the allow-list.
        if networks.is_empty() && !text.is_empty() { Err(wrong(text)) } else { Ok(networks) }
    }

    fn show(&self) -> String {
        self.texts().join(",")
    }

    fn values() -> String {
        "addresses and CIDR ranges, separated by `,`".to_owned()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn addresses_and_ranges_of_both_families() {
        let list = Networks::read("10.1.0.0/16, 192.168.0.7;fd00::/8").unwrap();
        assert_eq!(list.show(), "10.1.0.0/16,192.168.0.7,fd00::/8");
        for (address, inside) in
            [("10.1.255.1", true), ("10.2.0.1", false), ("::ffff:192.168.0.7", true), ("fd12::1", true), ("::1", false)]
        {
            assert_eq!(list.admits(address.parse().unwrap()), inside, "{address}");
        }
        for bad in ["10.0.0.0/33", "host", "10.0.0.*", ",", "10.0.0.1 10.0.0.2"] {
            assert!(Networks::read(bad).is_err(), "{bad}");
        }
    }
}
