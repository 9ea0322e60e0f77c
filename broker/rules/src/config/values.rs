//! Parses and formats the broker-specific configuration value types. This module does not refer to individual keys.
use std::fmt;
use std::str::FromStr;
use uringmq_config::settings::ConfigValue;
use uringmq_config::settings::key::{AUTO, AUTO_HOURS};

/// Defines a configuration enum whose variants are parsed and printed with Apache's spelling.
macro_rules! names {
    ($(#[$doc:meta])* $kind:ident { $($(#[$case_doc:meta])* $case:ident = $name:literal),* $(,)? }) => {
        $(#[$doc])*
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        pub enum $kind { $($(#[$case_doc])* $case),* }

        impl ConfigValue for $kind {
            fn read(text: &str) -> Result<Self, String> {
                match text {
                    $($name => Ok($kind::$case),)*
                    _ => Err(format!("is none of {}", [$($name),*].join(", "))),
                }
            }
            fn show(&self) -> String {
                match self { $($kind::$case => $name.to_owned()),* }
            }
            fn values() -> String {
                [$($name),*].join(", ")
            }
        }
    };
}

names! {
    /// The value of `defaultMessageRequestMode`.
    RequestMode { Pull = "PULL", Pop = "POP" }
}

names! {
    /// The value of `brokerRole`.
    BrokerRole { AsyncMaster = "ASYNC_MASTER", SyncMaster = "SYNC_MASTER", Slave = "SLAVE" }
}
names! {
    /// `flushDiskType`: what an acknowledgement waits for.
    FlushDiskType {
        /// A send is acknowledged once its `O_DIRECT` write has completed, without waiting for a sync.
        AsyncFlush = "ASYNC_FLUSH",
        /// A send is acknowledged once its record is synced to stable storage.
        SyncFlush = "SYNC_FLUSH",
    }
}

names! {
    /// `asyncFlushAck`: what an acknowledgement waits for under ASYNC_FLUSH.
    AsyncFlushAck {
        /// A send is acknowledged once its `O_DIRECT` write has completed.
        Write = "WRITE",
        /// A send is acknowledged once its record is copied to a ring buffer in shared memory, before the disk write.
        Memory = "MEMORY",
    }
}

/// `fileReservedTime`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FileReservedTime {
    /// Segments expire after [`AUTO_HOURS`], and what is owed to a group stays.
    Auto,
    /// Segments expire after so many hours, consumed or not.
    Hours(u32),
}

impl FileReservedTime {
    pub fn hours(self) -> u32 {
        match self {
            FileReservedTime::Auto => AUTO_HOURS,
            FileReservedTime::Hours(hours) => hours,
        }
    }

    pub fn keeps_owed(self) -> bool {
        self == FileReservedTime::Auto
    }
}

impl ConfigValue for FileReservedTime {
    fn read(text: &str) -> Result<Self, String> {
        if text.eq_ignore_ascii_case(AUTO) {
            return Ok(FileReservedTime::Auto);
        }
        u32::read(text).map(FileReservedTime::Hours).map_err(|why| format!("{why}, or {AUTO}"))
    }
    fn show(&self) -> String {
        match self {
            FileReservedTime::Auto => AUTO.to_owned(),
            FileReservedTime::Hours(hours) => hours.to_string(),
        }
    }
    fn values() -> String {
        format!("{AUTO}, or {}", u32::values())
    }
}

/// `cleanFileForciblyEnable`: what a disk that is short of space deletes before it has expired.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CleanForcibly {
    /// What all groups of its topic have consumed.
    Auto,
    /// The oldest messages, consumed or not.
    Always,
    Never,
}

impl ConfigValue for CleanForcibly {
    fn read(text: &str) -> Result<Self, String> {
        match bool::read(text) {
            Ok(true) => Ok(CleanForcibly::Always),
            Ok(false) => Ok(CleanForcibly::Never),
            Err(_) if text.eq_ignore_ascii_case(AUTO) => Ok(CleanForcibly::Auto),
            Err(_) => Err(format!("is none of {}", Self::values())),
        }
    }
    fn show(&self) -> String {
        match self {
            CleanForcibly::Auto => AUTO.to_owned(),
            CleanForcibly::Always => true.show(),
            CleanForcibly::Never => false.show(),
        }
    }
    fn values() -> String {
        format!("{AUTO}, {}", bool::values())
    }
}

/// A `host:port` pair. `host` is a name, an IPv4 literal, or an IPv6 literal without brackets.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct HostPort {
    pub host: String,
    pub port: u16,
}

impl fmt::Display for HostPort {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.host.contains(':') {
            write!(f, "[{}]:{}", self.host, self.port)
        } else {
            write!(f, "{}:{}", self.host, self.port)
        }
    }
}

/// An invalid [`HostPort`]. The error text is worded to follow the name of the configuration key.
#[derive(Debug, thiserror::Error)]
pub enum HostPortError {
    #[error("has ',' in '{0}': addresses are separated by ';'")]
    Comma(String),
    #[error("has a blank or comment in '{0}'")]
    BlankOrComment(String),
    #[error("has '{0}', which is a URL: give host:port")]
    Url(String),
    #[error("has '{0}', not [IPv6]:port")]
    MalformedBrackets(String),
    #[error("has '{0}', not an IPv6 address")]
    InvalidIpv6(String),
    #[error("has '{0}': an IPv6 address must be in brackets, [address]:port")]
    MissingBrackets(String),
    #[error("has '{0}' without a host")]
    NoHost(String),
    #[error("has '{0}' without a port")]
    NoPort(String),
    #[error("has '{0}' whose port is not 1 to 65535")]
    InvalidPort(String),
    #[error("has '{0}', which is not ASCII: write host:port;host:port")]
    FullWidthSeparator(char),
}

impl FromStr for HostPort {
    type Err = HostPortError;

    fn from_str(text: &str) -> Result<Self, HostPortError> {
        if text.contains(',') {
            return Err(HostPortError::Comma(text.to_owned()));
        }
        if text.contains(['#', '!']) || text.contains(char::is_whitespace) {
            return Err(HostPortError::BlankOrComment(text.to_owned()));
        }
        if text.contains("://") {
            return Err(HostPortError::Url(text.to_owned()));
        }
        if let Some(wide) = text.chars().find(|c| matches!(c, '：' | '；' | '，')) {
            return Err(HostPortError::FullWidthSeparator(wide));
        }
        let (host, port) = match text.strip_prefix('[') {
            Some(rest) => {
                let (host, port) =
                    rest.split_once("]:").ok_or_else(|| HostPortError::MalformedBrackets(text.to_owned()))?;
                host.parse::<std::net::Ipv6Addr>().map_err(|_| HostPortError::InvalidIpv6(host.to_owned()))?;
                (host, port)
            }
            None => {
                let (host, port) = text.rsplit_once(':').ok_or_else(|| HostPortError::NoPort(text.to_owned()))?;
                if host.contains(':') {
                    return Err(HostPortError::MissingBrackets(text.to_owned()));
                }
                (host, port)
            }
        };
        if host.is_empty() {
            return Err(HostPortError::NoHost(text.to_owned()));
        }
        let digits = port.bytes().all(|b| b.is_ascii_digit());
        let port = port.parse().ok().filter(|port| digits && *port > 0);
        let port = port.ok_or_else(|| HostPortError::InvalidPort(text.to_owned()))?;
        Ok(HostPort { host: host.to_owned(), port })
    }
}

/// The value of `namesrvAddr`: zero or more `host:port` entries separated by `;`. A trailing `;` is accepted.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct NamesrvAddrs(pub Vec<HostPort>);

impl ConfigValue for NamesrvAddrs {
    fn read(text: &str) -> Result<Self, String> {
        let text = text.trim();
        let text = text.strip_suffix(';').unwrap_or(text).trim_end();
        if text.is_empty() {
            return Ok(NamesrvAddrs::default());
        }
        let entry = |entry: &str| match entry.trim() {
            "" => Err("has an empty address between two ';'".to_owned()),
            entry => entry.parse::<HostPort>().map_err(|error| error.to_string()),
        };
        Ok(NamesrvAddrs(text.split(';').map(entry).collect::<Result<_, _>>()?))
    }
    fn show(&self) -> String {
        self.0.iter().map(HostPort::to_string).collect::<Vec<_>>().join(";")
    }
    fn values() -> String {
        "`host:port`, separated by `;`".to_owned()
    }
}

/// The value of `messageDelayLevel`: each level's delay in ms, starting at level 1, and the original text.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DelayLevels {
    pub ms: Vec<u64>,
    text: String,
}

impl ConfigValue for DelayLevels {
    fn read(text: &str) -> Result<Self, String> {
        let level = |item: &str| {
            let bad = || format!("has '{item}', not a number with s, m, h or d");
            let unit_ms = match item.chars().last() {
                Some('s') => 1_000,
                Some('m') => 60_000,
                Some('h') => 3_600_000,
                Some('d') => 86_400_000,
                _ => return Err(bad()),
            };
            let count = &item[..item.len() - 1];
            if !count.bytes().all(|b| b.is_ascii_digit()) {
                return Err(bad());
            }
            count.parse::<u32>().map(|count| u64::from(count) * unit_ms).map_err(|_| bad())
        };
        let ms = text.split_ascii_whitespace().map(level).collect::<Result<Vec<_>, _>>()?;
        if ms.is_empty() { Err("has no level".to_owned()) } else { Ok(DelayLevels { ms, text: text.to_owned() }) }
    }
    fn show(&self) -> String {
        self.text.clone()
    }
    fn values() -> String {
        "numbers with `s`, `m`, `h` or `d`, separated by spaces".to_owned()
    }
}

impl Default for DelayLevels {
    fn default() -> Self {
        Self::read("1s 5s 10s 30s 1m 2m 3m 4m 5m 6m 7m 8m 9m 10m 20m 30m 1h 2h").expect("the default is valid")
    }
}

/// `deleteWhen`: hours of the local day, separated by `;`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Hours(pub Vec<u8>);

impl ConfigValue for Hours {
    fn read(text: &str) -> Result<Self, String> {
        let hour = |item: &str| {
            let digits = (1..=2).contains(&item.len()) && item.bytes().all(|b| b.is_ascii_digit());
            let hour = item.parse().ok().filter(|hour| digits && *hour < 24);
            hour.ok_or_else(|| format!("has '{item}', not an hour from 00 to 23"))
        };
        let items = text.split(';').map(str::trim).filter(|item| !item.is_empty());
        Ok(Hours(items.map(hour).collect::<Result<_, _>>()?))
    }
    fn show(&self) -> String {
        self.0.iter().map(|hour| format!("{hour:02}")).collect::<Vec<_>>().join(";")
    }
    fn values() -> String {
        "00 to 23, separated by `;`".to_owned()
    }
}

/// `diskRefuseEarlyTopics`: names of topics, separated by `;`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TopicNames(pub Vec<String>);

impl ConfigValue for TopicNames {
    fn read(text: &str) -> Result<Self, String> {
        let items = text.split(';').map(str::trim).filter(|item| !item.is_empty());
        let checked = |item: &str| match uringmq_proto::names::check_topic(item) {
            Ok(()) => Ok(item.to_owned()),
            Err(e) => Err(format!("has '{item}', not a valid topic name: {e}")),
        };
        Ok(TopicNames(items.map(checked).collect::<Result<_, _>>()?))
    }
    fn show(&self) -> String {
        self.0.join(";")
    }
    fn values() -> String {
        "names, separated by `;`".to_owned()
    }
}

/// `cpuSet`: cores as `0-3,5`; empty means all that the process may use.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct CpuSet(pub Vec<usize>);

/// The upper bound on core numbers, so that a typo in a range cannot allocate a huge list.
const CPUS_MAX: usize = 4096;

impl ConfigValue for CpuSet {
    fn read(text: &str) -> Result<Self, String> {
        if text.is_empty() {
            return Ok(CpuSet::default());
        }
        let mut cpus = Vec::new();
        for item in text.split(',').map(str::trim) {
            let (first, last) = item.split_once('-').unwrap_or((item, item));
            let number = |text: &str| text.parse::<usize>().ok().filter(|cpu| *cpu < CPUS_MAX);
            match (number(first), number(last)) {
                (Some(first), Some(last)) if first <= last => cpus.extend(first..=last),
                _ => return Err(format!("has '{item}', not a core or a range of cores like 0-3,5")),
            }
        }
        cpus.sort();
        cpus.dedup();
        Ok(CpuSet(cpus))
    }
    fn show(&self) -> String {
        self.0.iter().map(usize::to_string).collect::<Vec<_>>().join(",")
    }
    fn values() -> String {
        "a list like `0-3,5`".to_owned()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn round_trip<T: ConfigValue + PartialEq + fmt::Debug>(text: &str, want: T) {
        assert_eq!(T::read(text), Ok(want), "{text}");
        let value = T::read(text).unwrap();
        assert_eq!(T::read(&value.show()), Ok(value), "{text} shown");
    }

    #[test]
    fn name_server_lists_are_parsed_or_refused() {
        let one = |host: &str, port| HostPort { host: host.to_owned(), port };
        round_trip("a:1", NamesrvAddrs(vec![one("a", 1)]));
        round_trip("a:1; ", NamesrvAddrs(vec![one("a", 1)]));
        round_trip(" a:1 ; b.c:65535 ;", NamesrvAddrs(vec![one("a", 1), one("b.c", 65535)]));
        round_trip("[::1]:9876;10.0.0.1:9876", NamesrvAddrs(vec![one("::1", 9876), one("10.0.0.1", 9876)]));
        round_trip("", NamesrvAddrs::default());
        let bad = [
            "a:1,b:2",
            ";a:1",
            "a:1;;b:2",
            "a",
            "a:",
            ":1",
            "a:99999",
            "a:0",
            "a:+1",
            "a:x",
            "a:1 # note",
            "::1:9876",
            "[::1]",
            "[x]:1",
            "[::1]9876",
            "a:1;;",
        ];
        for bad in bad {
            assert!(NamesrvAddrs::read(bad).is_err(), "{bad}");
        }
        assert!(NamesrvAddrs::read("a:1,b:2").unwrap_err().contains("separated by ';'"));
    }

    #[test]
    fn delay_levels_hours_and_cores() {
        let levels = DelayLevels::default();
        assert_eq!((levels.ms.len(), levels.ms[0], levels.ms[17]), (18, 1_000, 7_200_000));
        assert_eq!(DelayLevels::read("2d").unwrap().ms, [172_800_000]);
        for bad in ["", "1", "s", "1x", "1 s", "-1s", "1.5s", "１s", "1é"] {
            assert!(DelayLevels::read(bad).is_err(), "{bad}");
        }
        round_trip("04", Hours(vec![4]));
        round_trip("04;16;", Hours(vec![4, 16]));
        for bad in ["24", "-1", "4h", "004", "4,5"] {
            assert!(Hours::read(bad).is_err(), "{bad}");
        }
        round_trip("0-3,5", CpuSet(vec![0, 1, 2, 3, 5]));
        round_trip("2,1,1", CpuSet(vec![1, 2]));
        round_trip("", CpuSet::default());
        for bad in ["3-1", "a", "0-", ",", "0-99999999999"] {
            assert!(CpuSet::read(bad).is_err(), "{bad}");
        }
    }

    #[test]
    fn a_malformed_address_is_refused_with_its_cause() {
        for (text, cause) in [
            ("a:1,b:2", "separated by ';'"),
            ("a :1", "a blank or comment"),
            ("a:1#note", "a blank or comment"),
            ("http://a:1", "is a URL"),
            ("a：1", "not ASCII"),
            ("a:1；b:2", "not ASCII"),
            ("[::1]", "not [IPv6]:port"),
            ("[10.0.0.1]:1", "not an IPv6 address"),
            ("::1:9876", "must be in brackets"),
            (":1", "without a host"),
            ("a", "without a port"),
            ("a:65536", "not 1 to 65535"),
        ] {
            let why = text.parse::<HostPort>().expect_err(text).to_string();
            assert!(why.contains(cause), "{text}: {why}");
        }
    }

    #[test]
    fn topic_names_are_separated_by_semicolons() {
        round_trip("", TopicNames::default());
        round_trip(" Logs ; %DLQ%g;", TopicNames(vec!["Logs".to_owned(), "%DLQ%g".to_owned()]));
        for bad in ["Logs,Audit", "Logs Audit", "Logs*"] {
            assert!(TopicNames::read(bad).expect_err(bad).contains("not a valid topic name"), "{bad}");
        }
    }
}
