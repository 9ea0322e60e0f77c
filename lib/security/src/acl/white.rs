//! The whitelist address patterns of ACL 1.0, such as `10.0.*.*`, `10.0.0.1-9` and `10.0.0.{1,2}`. CIDR ranges are also
//! accepted.
use super::error::RuleError;
use crate::networks::Networks;
use serde::{Deserialize, Serialize};
use std::net::{IpAddr, Ipv6Addr};
use std::ops::RangeInclusive;

const PATTERNS_MAX: usize = 1000;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
enum Pattern {
    Any,
    Networks(Networks),
    /// The allowed range of each IPv4 octet or IPv6 segment.
    Parts(Vec<RangeInclusive<u16>>),
}

/// A list of address patterns. An empty list matches no address.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct WhiteList(Vec<Pattern>);

impl WhiteList {
    pub(super) fn add(&mut self, text: &str) -> Result<(), RuleError> {
        let items: Vec<String> = match text.trim().strip_suffix('}').and_then(|text| text.split_once('{')) {
            Some((stem, lasts)) => lasts.split(',').map(|last| format!("{stem}{}", last.trim())).collect(),
            None => text.split(',').map(str::trim).filter(|item| !item.is_empty()).map(str::to_owned).collect(),
        };
        if self.0.len() + items.len() > PATTERNS_MAX {
            return Err(RuleError::TooManyWhiteAddresses { limit: PATTERNS_MAX });
        }
        for item in items {
            self.0.push(pattern(&item).ok_or(RuleError::InvalidWhiteAddress(item))?);
        }
        Ok(())
    }

    pub(super) fn contains(&self, address: IpAddr) -> bool {
        let within = |ranges: &[RangeInclusive<u16>], parts: &[u16]| {
            ranges.len() == parts.len() && ranges.iter().zip(parts).all(|(range, part)| range.contains(part))
        };
        self.0.iter().any(|pattern| match (pattern, address.to_canonical()) {
            (Pattern::Any, _) => true,
            (Pattern::Networks(networks), address) => networks.contains(address),
            (Pattern::Parts(ranges), IpAddr::V4(address)) => within(ranges, &address.octets().map(u16::from)),
            (Pattern::Parts(ranges), IpAddr::V6(address)) => within(ranges, &address.segments()),
        })
    }
}

fn pattern(text: &str) -> Option<Pattern> {
    if ["*", "*.*.*.*", "*:*:*:*:*:*:*:*"].contains(&text) {
        return Some(Pattern::Any);
    }
    if let Ok(networks) = Networks::parse([text]) {
        return if text.is_empty() { None } else { Some(Pattern::Networks(networks)) };
    }
    let (separator, count, radix, most) = if text.contains(':') { (':', 8, 16, u16::MAX) } else { ('.', 4, 10, 255) };
    let range = |part: &str| {
        let number = |text: &str| u16::from_str_radix(text, radix).ok().filter(|number| *number <= most);
        let (from, to) = part.split_once('-').unwrap_or((part, part));
        if part == "*" { Some(0..=most) } else { Some(number(from)?..=number(to)?).filter(|range| !range.is_empty()) }
    };
    let ranges = |text: &str| match text {
        "" => Some(Vec::new()),
        _ => text.split(separator).map(range).collect::<Option<Vec<_>>>(),
    };
    let all = match text.split_once("::") {
        Some((head, tail)) => {
            let (head, tail) = (ranges(head)?, ranges(tail)?);
            let zeros = Ipv6Addr::UNSPECIFIED.segments().len().checked_sub(head.len() + tail.len())?;
            [head, vec![0..=0; zeros], tail].concat()
        }
        None => {
            let mut all = ranges(text)?;
            if all.len() < count && text.ends_with('*') {
                all.resize(count, 0..=most);
            }
            all
        }
    };
    (all.len() == count).then_some(Pattern::Parts(all))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_form_of_pattern() {
        for (text, inside, outside) in [
            ("10.0.0.1, 10.0.0.2", "10.0.0.2", "10.0.0.3"),
            ("10.0.0.{1,20}", "10.0.0.20", "10.0.0.2"),
            ("192.168.0.1-10", "192.168.0.10", "192.168.0.11"),
            ("192.168.*.*", "192.168.9.9", "192.169.0.1"),
            ("192.168.1-10.*", "::ffff:192.168.9.9", "192.168.11.1"),
            ("10.10.*", "10.10.3.4", "10.100.3.4"),
            ("10.0.0.0/8", "10.9.9.9", "11.0.0.0"),
            ("fd00::1-ff", "fd00::80", "fd00::100"),
            ("fd00:1:*", "fd00:1::5", "10.0.0.1"),
        ] {
            let mut list = WhiteList::default();
            list.add(text).unwrap();
            assert!(list.contains(inside.parse().unwrap()) && !list.contains(outside.parse().unwrap()), "{text}");
        }
        for bad in ["10.0.0", "10.0.0.256", "10.0.0.9-1", "host", "{}", "1.2.3.4.*"] {
            assert!(WhiteList::default().add(bad).is_err(), "{bad}");
        }
    }
}
