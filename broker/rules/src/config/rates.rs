//! The values of `sendRateByTopic`, `sendRateByClient` and `sendRateByUser`: `NAME:RATE`, separated by `;`.
use std::borrow::Borrow;
use std::collections::BTreeMap;
use std::fmt::{self, Display};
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
    #[error("has a rate without a user's name")]
    NoUser,
    #[error("has a comma in '{0}'; separate the rates with ';'")]
    Comma(String),
}

/// The name of a user, who need not exist yet.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct UserName(String);

impl Borrow<str> for UserName {
    fn borrow(&self) -> &str {
        &self.0
    }
}

impl Display for UserName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

/// Rate limits in messages per second, by topic name, client address or user name.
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

impl ConfigValue for Rates<UserName> {
    fn read(text: &str) -> Result<Self, String> {
        // Policies write a user as `User:NAME`.
        let user = |name: &str| match name.trim_start_matches("User:") {
            "" => Err(RateError::NoUser),
            name if name.contains([',', '\u{ff0c}']) => Err(RateError::Comma(name.to_owned())),
            name => Ok(UserName(name.to_owned())),
        };
        Rates::parse(text, user).map_err(|error| error.to_string())
    }
    fn show(&self) -> String {
        self.text()
    }
    fn values() -> String {
        "`USER:RATE`, separated by `;`".to_owned()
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
    fn a_users_name_may_have_colons_and_spaces_but_is_not_empty() {
        let users = Rates::<UserName>::read("ann@example.com:3; team a:orders : 4;订单:5").unwrap();
        let rates = ["ann@example.com", "team a:orders", "订单", "bob"].map(|name| users.of(name));
        assert_eq!(rates, [Some(3), Some(4), Some(5), None]);
        assert_eq!(Rates::read(&users.show()), Ok(users));
        assert_eq!(Rates::<UserName>::read(":3").unwrap_err(), "has a rate without a user's name");
    }

    #[test]
    fn a_users_rate_as_people_mistype_it_applies_or_is_refused() {
        assert_eq!(Rates::<UserName>::read("User:shop:5").unwrap().of("shop"), Some(5));
        assert!(Rates::<UserName>::read("shop:5,ops:7").unwrap_err().contains("separate the rates with ';'"));
    }

    #[test]
    fn the_error_quotes_the_invalid_item() {
        for (text, part) in [("T", "'T'"), ("T:0", "from 1"), ("a b:1", "'a b'"), ("T:1;T:2", "second rate in 'T:2'")] {
            assert!(Rates::<String>::read(text).unwrap_err().contains(part), "{text}");
        }
        assert_eq!(Rates::<IpAddr>::read("host:1").unwrap_err(), "has 'host', not an IP address");
    }
}
