//! The values of `sendRateByTopic` and `sendRateByClient`: `NAME:RATE`, separated by `;`.
use std::borrow::Borrow;
use std::collections::BTreeMap;
use std::fmt::Display;
use std::net::{AddrParseError, IpAddr};
use uringmq_config::settings::ConfigValue;
use uringmq_proto::names::{self, NameError};

/// An invalid list of rates. The error text is worded to follow the name of the configuration key.
#[derive(Debug, thiserror::Error)]
enum RateError {
    #[error("has '{0}', not NAME:RATE with a rate from 1 to {max}", max = u32::MAX)]
    Malformed(String),
    #[error("has a second rate in '{0}'")]
    Duplicate(String),
    #[error("has '{name}', not a valid topic name: {source}")]
    Topic { name: String, source: NameError },
    #[error("has '{name}', not an IP address")]
    Address { name: String, source: AddrParseError },
}

/// Rate limits in messages per second, by topic name or client address.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Rates<K> {
    named: BTreeMap<K, u32>,
    /// The rate given for `*`, which applies to each name that is not listed.
    others: Option<u32>,
}

impl<K> Default for Rates<K> {
    fn default() -> Self {
        Rates { named: BTreeMap::new(), others: None }
    }
}

impl<K: Ord + Display> Rates<K> {
    pub fn is_empty(&self) -> bool {
        self.named.is_empty() && self.others.is_none()
    }

    pub fn of<Q: Ord + ?Sized>(&self, name: &Q) -> Option<u32>
    where
        K: Borrow<Q>,
    {
        self.named.get(name).copied().or(self.others)
    }

    fn parse(text: &str, key: impl Fn(&str) -> Result<K, RateError>) -> Result<Self, RateError> {
        let mut rates = Rates::default();
        for item in text.split(';').map(str::trim).filter(|item| !item.is_empty()) {
            let parts = item.rsplit_once(':').and_then(|(name, rate)| Some((name.trim(), rate.trim().parse().ok()?)));
            let before = match parts {
                Some(("*", rate @ 1..)) => rates.others.replace(rate),
                Some((name, rate @ 1..)) => rates.named.insert(key(name)?, rate),
                _ => return Err(RateError::Malformed(item.to_owned())),
            };
            if before.is_some() {
                return Err(RateError::Duplicate(item.to_owned()));
            }
        }
        Ok(rates)
    }

    fn text(&self) -> String {
        let named = self.named.iter().map(|(name, rate)| format!("{name}:{rate}"));
        named.chain(self.others.map(|rate| format!("*:{rate}"))).collect::<Vec<_>>().join(";")
    }
}

impl ConfigValue for Rates<String> {
    fn read(text: &str) -> Result<Self, String> {
        let topic = |name: &str| match names::check_topic(name) {
            Ok(()) => Ok(name.to_owned()),
            Err(source) => Err(RateError::Topic { name: name.to_owned(), source }),
        };
        Rates::parse(text, topic).map_err(|error| error.to_string())
    }
    fn show(&self) -> String {
        self.text()
    }
    fn values() -> String {
        "`TOPIC:RATE`, separated by `;`".to_owned()
    }
}

impl ConfigValue for Rates<IpAddr> {
    fn read(text: &str) -> Result<Self, String> {
        let address = |name: &str| match name.trim_matches(['[', ']']).parse::<IpAddr>() {
            Ok(ip) => Ok(ip.to_canonical()),
            Err(source) => Err(RateError::Address { name: name.to_owned(), source }),
        };
        Rates::parse(text, address).map_err(|error| error.to_string())
    }
    fn show(&self) -> String {
        self.text()
    }
    fn values() -> String {
        "`ADDRESS:RATE`, separated by `;`".to_owned()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_named_rate_overrides_the_wildcard() {
        let topics = Rates::<String>::read(" *:9 ; Orders : 5;").unwrap();
        assert_eq!((topics.of("Orders"), topics.of("x"), topics.show().as_str()), (Some(5), Some(9), "Orders:5;*:9"));
        let clients = Rates::<IpAddr>::read("[::1]:3;10.0.0.7:4").unwrap();
        assert_eq!(Rates::read(&clients.show()).as_ref(), Ok(&clients));
        let of = |ip: &str| clients.of(&ip.parse::<IpAddr>().unwrap());
        assert_eq!([of("::1"), of("10.0.0.7"), of("10.0.0.8")], [Some(3), Some(4), None]);
    }

    #[test]
    fn the_error_quotes_the_invalid_item() {
        for (text, part) in [("T", "'T'"), ("T:0", "from 1"), ("a b:1", "'a b'"), ("T:1;T:2", "second rate in 'T:2'")] {
            assert!(Rates::<String>::read(text).unwrap_err().contains(part), "{text}");
        }
        assert_eq!(Rates::<IpAddr>::read("host:1").unwrap_err(), "has 'host', not an IP address");
    }
}
