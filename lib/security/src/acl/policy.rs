//! Policies: lists of entries that allow or deny actions on resources, and the precedence among those entries.
use super::error::RuleError;
use super::wire::EntryInfo;
use crate::networks::Networks;
use serde::{Deserialize, Serialize};
use std::cmp::Reverse;
use std::fmt;
use std::net::IpAddr;
use std::ops::{BitAnd, BitOr};
use uringmq_config::typed;
use uringmq_proto::names;

const RESOURCE_BYTES_MAX: usize = 300;
const SOURCES_MAX: usize = 100;
/// The maximum number of entries per policy. `PATTERNS_MAX` is much lower, because literal names are found by binary
/// search while patterns are scanned linearly.
const ENTRIES_MAX: usize = 10_000;
const PATTERNS_MAX: usize = 200;

/// A bit set of actions. A check for several actions matches an entry that lists any of them.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Actions(u8);

impl Actions {
    pub const PUB: Self = Actions(1);
    pub const SUB: Self = Actions(2);
    pub const CREATE: Self = Actions(4);
    pub const UPDATE: Self = Actions(8);
    pub const DELETE: Self = Actions(16);
    pub const GET: Self = Actions(32);
    pub const LIST: Self = Actions(64);
    pub(crate) const ALL: Self = Actions(127);
    const NAMES: [&str; 7] = ["Pub", "Sub", "Create", "Update", "Delete", "Get", "List"];

    pub(crate) fn meets(self, other: Self) -> bool {
        self.0 & other.0 != 0
    }

    pub(super) fn complement(self) -> Self {
        Actions(Self::ALL.0 & !self.0)
    }

    fn named(name: &str) -> Result<Self, RuleError> {
        match Self::NAMES.iter().position(|known| known.eq_ignore_ascii_case(name)) {
            Some(bit) => Ok(Actions(1 << bit)),
            None if name.eq_ignore_ascii_case("All") => Ok(Self::ALL),
            None if name.eq_ignore_ascii_case("Any") => Err(RuleError::AnyAction),
            None => Err(RuleError::UnknownAction { given: name.to_owned(), known: &Self::NAMES }),
        }
    }

    pub fn names(self) -> Vec<&'static str> {
        let set = Self::NAMES.iter().enumerate().filter(|(bit, _)| self.0 >> bit & 1 != 0);
        if self == Self::ALL { vec!["All"] } else { set.map(|(_, name)| *name).collect() }
    }
}

impl BitAnd for Actions {
    type Output = Self;
    fn bitand(self, other: Self) -> Self {
        Actions(self.0 & other.0)
    }
}

impl BitOr for Actions {
    type Output = Self;
    fn bitor(self, other: Self) -> Self {
        Actions(self.0 | other.0)
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Kind {
    Cluster,
    Namespace,
    Topic,
    Group,
    Any,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(super) struct Resource {
    pub(super) kind: Kind,
    pub(super) name: String,
    pub(super) is_prefix: bool,
}

impl Resource {
    pub(super) fn literal(kind: Kind, name: &str) -> Self {
        let name = if kind == Kind::Group { names::strip_retry_or_dlq(name).unwrap_or(name) } else { name };
        Resource { kind, name: name.to_owned(), is_prefix: false }
    }

    pub(super) fn all(kind: Kind) -> Self {
        Resource { kind, name: String::new(), is_prefix: true }
    }

    pub(super) fn parse(text: &str) -> Result<Self, RuleError> {
        if text.trim() == "*" {
            return Ok(Self::all(Kind::Any));
        }
        let wrong = || RuleError::InvalidResource { given: text.to_owned(), limit: RESOURCE_BYTES_MAX };
        let (kind, name) = text.trim().split_once(':').ok_or_else(wrong)?;
        let kinds = [Kind::Cluster, Kind::Namespace, Kind::Topic, Kind::Group];
        let kind = kinds.into_iter().find(|known| format!("{known:?}").eq_ignore_ascii_case(kind)).ok_or_else(wrong)?;
        let stem = name.strip_suffix('*').unwrap_or(name);
        // Reject patterns that can never match, because a Deny would silently have no effect.
        if name.is_empty() || stem.len() > RESOURCE_BYTES_MAX || stem.contains(|c: char| c == '*' || c <= ' ') {
            return Err(wrong());
        }
        Ok(Resource { is_prefix: stem != name, ..Self::literal(kind, stem) })
    }
}

impl fmt::Display for Resource {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.kind {
            Kind::Any => f.write_str("*"),
            kind => write!(f, "{kind:?}:{}{}", self.name, if self.is_prefix { "*" } else { "" }),
        }
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Entry {
    pub(super) resource: Resource,
    pub(super) actions: Actions,
    /// The client addresses that the entry applies to. An empty list matches any address.
    pub(super) sources: Networks,
    allows: bool,
}

impl Entry {
    pub(super) fn new(resource: Resource, actions: Actions, allows: bool) -> Self {
        Entry { resource, actions, sources: Networks::default(), allows }
    }

    pub(super) fn has_sources(&self) -> bool {
        !self.sources.is_empty()
    }

    pub fn allows(&self) -> bool {
        self.allows
    }

    /// The resource's name, or the prefix of its pattern.
    pub fn name(&self) -> &str {
        &self.resource.name
    }

    pub(super) fn parse(info: &EntryInfo) -> Result<Self, RuleError> {
        let resource = Resource::parse(info.resource.as_deref().ok_or(RuleError::NoResource)?)?;
        let names = info.actions.iter().flatten().flat_map(|text| typed::items(text));
        let actions = names.map(Actions::named).reduce(|all, one| Ok(all? | one?)).ok_or(RuleError::NoActions)??;
        let listed = info.source_ips.as_deref().unwrap_or_default();
        if listed.len() > SOURCES_MAX {
            return Err(RuleError::TooManySources { count: listed.len(), limit: SOURCES_MAX });
        }
        let sources = Networks::parse(listed.iter().map(String::as_str))
            .map_err(|item| RuleError::InvalidSource(item.to_owned()))?;
        let allows = match info.decision.as_deref().map(str::to_ascii_lowercase).as_deref() {
            Some("allow") => true,
            Some("deny") => false,
            _ => return Err(RuleError::InvalidDecision),
        };
        Ok(Entry { resource, actions, sources, allows })
    }

    pub(super) fn info(&self) -> EntryInfo {
        EntryInfo {
            resource: Some(self.resource.to_string()),
            actions: Some(self.actions.names().into_iter().map(str::to_owned).collect()),
            source_ips: Some(self.sources.texts()).filter(|texts| !texts.is_empty()),
            decision: Some(if self.allows { "Allow" } else { "Deny" }.to_owned()),
        }
    }

    /// Returns the sort key for precedence: literal names first, then longer prefixes, then `*`. On a tie, Deny comes
    /// before Allow.
    fn rank(&self) -> (bool, Kind, Reverse<usize>, &str, bool) {
        let Resource { kind, name, is_prefix } = &self.resource;
        (*is_prefix, *kind, Reverse(name.len()), name, self.allows)
    }
}

/// A list of entries, sorted by precedence.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Policy {
    entries: Vec<Entry>,
    /// The number of entries with literal names. The pattern entries follow them.
    literals: usize,
}

impl Policy {
    pub(super) fn new(mut entries: Vec<Entry>) -> Result<Self, RuleError> {
        entries.sort_by(|a, b| a.rank().cmp(&b.rank()));
        entries.dedup();
        let literals = entries.partition_point(|entry| !entry.resource.is_prefix);
        let (all, patterns) = (entries.len(), entries.len() - literals);
        if all > ENTRIES_MAX || patterns > PATTERNS_MAX {
            return Err(RuleError::PolicyTooLarge {
                entries: all,
                patterns,
                entries_max: ENTRIES_MAX,
                patterns_max: PATTERNS_MAX,
            });
        }
        Ok(Policy { entries, literals })
    }

    pub(super) fn entries(&self) -> &[Entry] {
        &self.entries
    }

    /// Returns the matching entry with the highest precedence, if any.
    pub(super) fn decide(&self, kind: Kind, name: &str, actions: Actions, peer: IpAddr) -> Option<&Entry> {
        let (literals, patterns) = self.entries.split_at(self.literals);
        let first = literals.partition_point(|entry| entry.rank() < (false, kind, Reverse(name.len()), name, false));
        let named = literals[first..].iter().take_while(|entry| entry.resource.kind == kind && entry.name() == name);
        // Skip the comparison for an empty prefix: its dangling pointer is in an unmapped page, where glibc's AVX-512
        // `memcmp` takes 100 ns.
        let has_prefix = |prefix: &str| prefix.is_empty() || name.starts_with(prefix);
        let fits = |entry: &&Entry| [kind, Kind::Any].contains(&entry.resource.kind) && has_prefix(entry.name());
        named
            .chain(patterns.iter().filter(fits))
            .find(|entry| entry.actions.meets(actions) && entry.sources.admits(peer))
    }

    /// Whether an entry has the resource, the decision, the sources and at least the actions of `other`.
    pub(super) fn covers(&self, other: &Entry) -> bool {
        let first = self.entries.partition_point(|entry| entry.rank() < other.rank());
        let mut alike = self.entries[first..].iter().take_while(|entry| entry.rank() == other.rank());
        alike.any(|entry| entry.sources == other.sources && !other.actions.meets(entry.actions.complement()))
    }

    /// Whether this policy differs from `old` only by added Allow entries, and so revokes nothing.
    pub(super) fn extends(&self, old: &Policy) -> bool {
        let mut kept = old.entries.iter().peekable();
        self.entries.iter().all(|entry| kept.next_if_eq(&entry).is_some() || entry.allows) && kept.peek().is_none()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Builds a policy from lines of the form `RESOURCE ACTIONS DECISION SOURCE...`.
    fn policy(lines: &[&str]) -> Result<Policy, RuleError> {
        let entry = |line: &&str| {
            let words = Vec::from_iter(line.split(' ').map(str::to_owned));
            Entry::parse(&EntryInfo {
                resource: Some(words[0].clone()),
                actions: Some(vec![words[1].clone()]),
                decision: Some(words[2].clone()),
                source_ips: Some(words[3..].to_vec()),
            })
        };
        Policy::new(lines.iter().map(entry).collect::<Result<_, _>>()?)
    }

    #[test]
    fn the_most_specific_entry_decides_and_deny_wins_a_tie() {
        let policy = policy(&[
            "* Get Allow",
            "Topic:* Pub,Get Deny",
            "Topic:o* Pub Allow",
            "Topic:orders-s* Pub Deny",
            "Topic:orders-safe Pub Allow",
            "Topic:tie Sub Allow",
            "Topic:tie All Deny 10.0.0.0/8",
            "Group:%RETRY%g Sub Allow",
        ])
        .unwrap();
        for (kind, name, actions, peer, allows) in [
            (Kind::Topic, "orders", Actions::PUB, [1; 4], Some(true)),
            (Kind::Topic, "orders-secret", Actions::PUB, [1; 4], Some(false)),
            (Kind::Topic, "orders-safe", Actions::PUB, [1; 4], Some(true)),
            (Kind::Topic, "orders-safe", Actions::SUB, [1; 4], None),
            (Kind::Topic, "x", Actions::GET, [1; 4], Some(false)),
            (Kind::Group, "x", Actions::GET, [1; 4], Some(true)),
            (Kind::Group, "orders", Actions::PUB, [1; 4], None),
            (Kind::Topic, "tie", Actions::SUB, [1; 4], Some(true)),
            (Kind::Topic, "tie", Actions::SUB, [10; 4], Some(false)),
            (Kind::Group, "g", Actions::SUB | Actions::UPDATE, [1; 4], Some(true)),
            (Kind::Group, "gg", Actions::SUB, [1; 4], None),
        ] {
            assert_eq!(
                policy.decide(kind, name, actions, peer.into()).map(Entry::allows),
                allows,
                "{name} {actions:?}"
            );
        }
    }

    #[test]
    fn an_entry_that_could_never_apply_is_refused() {
        for (line, why) in [
            ("Topic:a*b Pub Deny", "resource"),
            ("Queue:a Pub Deny", "resource"),
            ("Topic: Pub Deny", "resource"),
            ("Topic:a Any Deny", "Any"),
            ("Topic:a Publish Deny", "Publish"),
            ("Topic:a Pub Maybe", "decision"),
            ("Topic:a Pub Deny 10.0.0.*", "source ip"),
        ] {
            assert!(policy(&[line]).unwrap_err().to_string().contains(why), "{line}");
        }
    }

    #[test]
    fn only_more_allows_extend_a_policy() {
        let old = policy(&["Topic:a Pub Allow", "Topic:b Pub Deny"]).unwrap();
        let extends = |lines: &[&str]| policy(lines).unwrap().extends(&old);
        assert!(extends(&["Topic:a Pub Allow", "Topic:b Pub Deny", "Group:* Sub Allow"]));
        assert!(!extends(&["Topic:a Pub Allow", "Topic:b Pub Deny", "Topic:c Sub Deny"]));
        assert!(!extends(&["Topic:b Pub Deny"]));
    }
}
