//! Finds the rows of one broker group that another lacks, or has with other values.
//!
//! A row is one user, policy, consumer group, topic or setting of a group's [`Holdings`]. The comparison goes one way:
//! it finds what a copy from `self` to `other` would have to send, and ignores the rows that only `other` has.
//!
//! Two groups may differ in a few fields, such as their numbers of queues. From *exact* holdings, which a file of
//! definitions gives, no field may differ.
//!
//! A [`Key`] is a row's kind and name. The row itself is a JSON object, as in the request that creates it.
use super::table::{Holdings, Key, Kind, RETENTION};
use crate::cluster::attributes::{CLEANUP_POLICY, MESSAGE_TYPE};
use crate::cluster::key_moves::{is_keyed, writable_queues};
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use uringmq_config::settings::key::AUTO;
use uringmq_proto::body::group::SubscriptionGroupConfig;
use uringmq_proto::body::topic::QUEUE_TYPE;

pub(super) const RESERVE_TIME: &str = "reserve.time";
pub(super) const NO_RESERVE_TIME: &str = "-1";
/// The values that apply to a topic without the attribute.
pub(super) const TOPIC_DEFAULTS: [(&str, &str); 4] =
    [(CLEANUP_POLICY, "DELETE"), (MESSAGE_TYPE, "NORMAL"), (QUEUE_TYPE, "SimpleCQ"), (RESERVE_TIME, NO_RESERVE_TIME)];
const LISTED_MAX: usize = 10;

pub(crate) struct Difference<'a> {
    pub key: &'a Key,
    pub(super) row: &'a Value,
    /// The other group's row; `None` if it has none.
    pub(super) other: Option<&'a Value>,
    /// The fields and attributes in which the two rows differ.
    pub(super) fields: BTreeSet<&'a str>,
}

impl Holdings {
    /// The rows that `other` does not have as they are here, in the order of a copy.
    pub(crate) fn differences<'a>(&'a self, other: &'a Holdings) -> impl Iterator<Item = Difference<'a>> {
        self.rows.iter().filter(|(key, _)| self.compares(other, key)).filter_map(|(key, row)| {
            let Some(theirs) = other.rows.get(key) else {
                return Some(Difference { key, row, other: None, fields: BTreeSet::new() });
            };
            // A consumer group with only its default settings has nothing that should replace those of `other`.
            let is_default = || is_auto_created(key, row) || self.are_default_retentions(other, key);
            if row == theirs || (!self.is_exact && is_default()) {
                return None;
            }
            let fields = differing_fields(key.kind, row, theirs, self.is_exact);
            (!fields.is_empty()).then_some(Difference { key, row, other: Some(theirs), fields })
        })
    }

    /// The ordered topics that a copy would make writable on `other`, which moves their keys to other queues.
    pub(super) fn moved_by_copy(&self, other: &Holdings) -> impl Iterator<Item = &String> {
        let keyed = self.topics.iter().filter(|(_, config)| is_keyed(config)).map(|(name, _)| name);
        keyed.filter(move |name| self.is_writable(name) && !other.is_writable(name))
    }

    pub(super) fn is_writable(&self, topic: &str) -> bool {
        self.topics.get(topic).is_some_and(|config| writable_queues(config) > 0)
    }

    /// Whether the row is `fileReservedTime`, and each group has its default. If one does not know `auto`, they could
    /// only be made equal by letting the other delete its backlogs too.
    fn are_default_retentions(&self, other: &Holdings, key: &Key) -> bool {
        let has_default = |side: &Holdings| side.has_plain_default_retention || side.rows[key]["value"] == AUTO;
        key.kind == Kind::Setting && key.name == RETENTION && has_default(self) && has_default(other)
    }

    /// Whether the row can be compared at all. A broker may not have listed its users, or may not know a setting. The
    /// *inner* user, as whom a broker signs its own requests, comes from its file and is never compared.
    fn compares(&self, other: &Holdings, key: &Key) -> bool {
        let is_readable = |side: &Holdings| side.lists_users && side.inner_user.as_ref() != Some(&key.name);
        match key.kind {
            Kind::User | Kind::Policy => is_readable(self) && is_readable(other),
            Kind::Setting => other.rows.contains_key(key),
            _ => true,
        }
    }
}

/// Whether this is a consumer group with the settings that its first consumer would create.
fn is_auto_created(key: &Key, row: &Value) -> bool {
    key.kind == Kind::Group && *row == json!(SubscriptionGroupConfig::new(&key.name))
}

/// A row's fields and attributes, as text.
pub(super) fn fields_of(kind: Kind, row: &Value) -> BTreeMap<&str, String> {
    let mut fields = BTreeMap::new();
    if kind == Kind::Topic {
        fields.extend(TOPIC_DEFAULTS.map(|(name, value)| (name, value.to_owned())));
    }
    let members = [row, &row["attributes"]].into_iter().filter_map(Value::as_object).flatten();
    for (name, value) in members.filter(|(name, _)| *name != "attributes") {
        fields.insert(name, value.as_str().map_or_else(|| value.to_string(), str::to_owned));
    }
    fields
}

fn differing_fields<'a>(kind: Kind, row: &'a Value, other: &'a Value, is_exact: bool) -> BTreeSet<&'a str> {
    let [ours, theirs] = [row, other].map(|row| fields_of(kind, row));
    let matters = |name: &&str| match *name {
        // Only a super user sees passwords.
        "password" => ours.contains_key(name) && theirs.contains_key(name),
        _ if is_exact => true,
        // Each group has its own number of queues, unless it has none or they are the levels of a priority topic.
        "readQueueNums" | "writeQueueNums" => {
            let must_match = other[name] == 0 || ours[MESSAGE_TYPE] == "PRIORITY";
            let other_has_fewer = other[name].as_i64() < row[name].as_i64();
            must_match && other_has_fewer
        }
        // The other group may permit more.
        "perm" => {
            let [our_bits, their_bits] = [row, other].map(|side| side[name].as_i64().unwrap_or(0));
            our_bits & !their_bits != 0
        }
        _ => true,
    };
    ours.keys()
        .chain(theirs.keys())
        .copied()
        .filter(|name| ours.get(name) != theirs.get(name))
        .filter(matters)
        .collect()
}

impl Difference<'_> {
    pub(crate) fn is_auto_created(&self) -> bool {
        is_auto_created(self.key, self.row)
    }

    /// Whether a copy would replace values that somebody has set.
    pub(super) fn overwrites(&self) -> bool {
        self.other.is_some_and(|other| !is_auto_created(self.key, other))
    }

    /// Whether an attribute differs that only the creation of a topic can set.
    pub(super) fn needs_recreation(&self) -> bool {
        self.fields.contains(CLEANUP_POLICY) || self.fields.contains(QUEUE_TYPE)
    }

    /// Whether one group refuses, reorders or deletes messages that the other does not.
    pub(crate) fn breaks_delivery(&self) -> bool {
        const ORDERLY: &str = "consumeMessageOrderly";
        let lacks_order = self.other.is_none() && self.row[ORDERLY] == true;
        lacks_order || [ORDERLY, MESSAGE_TYPE, CLEANUP_POLICY].iter().any(|name| self.fields.contains(name))
    }
}

impl fmt::Display for Difference<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Some(other) = self.other else { return write!(f, "{} is missing", self.key) };
        // The values of a user include its password.
        if self.key.is_of_user() {
            return write!(f, "{} differs in {}", self.key, Vec::from_iter(self.fields.iter().copied()).join(", "));
        }
        let sides = [self.row, other].map(|row| fields_of(self.key.kind, row));
        let describe = |name: &&str| {
            let [ours, theirs] = sides.each_ref().map(|side| side.get(name).map_or("unset", String::as_str));
            format!("{name} {theirs} instead of {ours}")
        };
        write!(f, "{} has {}", self.key, Vec::from_iter(self.fields.iter().map(describe)).join(", "))
    }
}

/// Joins the first few items, and counts the rest.
pub(crate) fn summary(items: &[impl ToString]) -> String {
    let mut listed = Vec::from_iter(items.iter().take(LISTED_MAX).map(ToString::to_string));
    if items.len() > LISTED_MAX {
        listed.push(format!("and {} more", items.len() - LISTED_MAX));
    }
    listed.join("; ")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn auto_agrees_only_with_the_default_of_a_broker_that_does_not_know_it() {
        let group = |value: &str, has_plain_default_retention| Holdings {
            rows: [(Key::new(Kind::Setting, RETENTION), json!({"value": value}))].into(),
            has_plain_default_retention,
            ..Holdings::default()
        };
        let auto = group(AUTO, false);
        for (other, differences) in [(group("72", true), 0), (group("72", false), 1), (group("168", false), 1)] {
            assert_eq!([auto.differences(&other).count(), other.differences(&auto).count()], [differences; 2]);
        }
    }
}
