//! Changes the settings of topics and groups. The protocol always replaces all of them, so a change of one setting
//! reads the others first.
use super::attributes::{self, changes as attribute_changes};
use super::deletion::TIER_TIMEOUT;
use super::edits::TopicChanges;
use super::{Broker, Cluster, Failure, Fields, Outcome, none_if_code, number};
use serde::Serialize;
use serde_json::{Value, json};
use std::collections::BTreeMap;
use uringmq_config::properties;
use uringmq_config::settings::reader::UNKNOWN;
use uringmq_config::typed::{InputError, Unit};
use uringmq_proto::body::group::SubscriptionGroupConfig;
use uringmq_proto::body::large::ONLY;
use uringmq_proto::body::topic::TopicConfig;
use uringmq_proto::codes::{request, response};
use uringmq_proto::headers::topic::CreateTopic;
use uringmq_proto::{fastjson, names};

const QUEUES_DEFAULT: i32 = 8;
/// The keys for retention and limits, whose values people type with a unit.
const UNITS: [(&str, Unit); 8] = [
    ("commitLogBytesMax", Unit::BYTES),
    ("diskFullWarningHours", Unit::HOURS),
    ("fileReservedTime", Unit::HOURS),
    ("maxMessageSize", Unit::BYTES),
    ("tieredStoreFileReservedTime", Unit::HOURS),
    ("tieredStoreGraceHours", Unit::HOURS),
    ("timerMaxDelaySec", Unit::SECONDS),
    ("unconsumedExpiryWarningHours", Unit::HOURS),
];

/// A server's running configuration.
pub(crate) type Config = BTreeMap<String, String>;

pub(super) fn is_on(config: &Config, key: &str) -> bool {
    config.get(key).is_some_and(|value| value == "true")
}

pub struct Edit<'a, T> {
    pub name: &'a str,
    /// Sets what the user has given.
    pub apply: &'a dyn Fn(&mut T),
    /// Changes of attributes, as `+a=b,-c`. The broker keeps the other attributes.
    pub attributes: Option<&'a str>,
    /// Whether the other settings keep their values. Otherwise they get their defaults.
    pub merges: bool,
}

/// A topic's settings before an edit.
#[derive(Default)]
pub struct CurrentTopic {
    /// The settings on each master that has the topic.
    pub configs: Vec<TopicConfig>,
    /// Why a master did not show its settings. The edit is not checked against such a master.
    pub first_failure: Option<Failure>,
}

/// The settings that mqadmin gives a new topic.
pub(crate) fn new_topic(name: &str) -> TopicConfig {
    TopicConfig { perm: names::perm::READ | names::perm::WRITE, ..TopicConfig::new(name, QUEUES_DEFAULT) }
}

/// The settings that mqadmin gives a new group.
pub(crate) fn new_group(name: &str) -> SubscriptionGroupConfig {
    SubscriptionGroupConfig {
        consume_from_min_enable: false,
        consume_broadcast_enable: false,
        ..SubscriptionGroupConfig::new(name)
    }
}

/// Refuses a change of one number of queues that would let producers write where no consumer reads.
pub(crate) fn check_all_are_read(changes: &TopicChanges, kept: &TopicConfig) -> Outcome<()> {
    let (read, write) = (changes.read_queues, changes.write_queues);
    let is_one_given = read.is_some() != write.is_some();
    if is_one_given && write.unwrap_or(kept.write_queue_nums) > read.unwrap_or(kept.read_queue_nums) {
        return Err("consumers would not read all queues that producers write to; change the read and the write queues together".into());
    }
    Ok(())
}

impl Cluster {
    pub fn broker_config(&self, address: &str) -> Outcome<Config> {
        self.server_config(address, request::GET_BROKER_CONFIG, &[])
    }

    /// Sets one key of a broker or a NameServer, and returns its remark. An unknown key is an error.
    pub fn set_config(&self, address: &str, code: i32, key: &str, value: &str) -> Outcome<Option<String>> {
        let body = properties::write(&mut vec![(key.to_owned(), plain_value(key, value)?)]);
        match self.ok(address, code, &[], body.as_bytes())?.remark {
            Some(remark) if remark.contains(UNKNOWN) => Err(format!("{address}: {remark}").into()),
            remark => Ok(remark),
        }
    }

    pub fn server_config(&self, address: &str, code: i32, fields: &Fields<'_>) -> Outcome<Config> {
        let body = self.ok(address, code, fields, b"")?.body;
        let pairs = properties::parse(&String::from_utf8_lossy(&body)).map_err(|why| format!("{address}: {why}"))?;
        Ok(pairs.into_iter().map(|pair| (pair.key, pair.value)).collect())
    }

    pub fn topic_config(&self, address: &str, name: &str) -> Outcome<Option<TopicConfig>> {
        none_if_code(response::TOPIC_NOT_EXIST, self.get(address, request::GET_TOPIC_CONFIG, &[("topic", name.into())]))
    }

    /// Returns a group's settings as the broker sent them. It asks for the group table, because the request for a
    /// single group would auto-create that group. A UringMQ broker leaves the other groups out.
    pub fn group_config(&self, address: &str, name: &str) -> Outcome<Option<Value>> {
        let mut table: Value = self.get(address, request::GET_ALL_SUBSCRIPTIONGROUP_CONFIG, &[(ONLY, name.into())])?;
        Ok(table.get_mut("subscriptionGroupTable").and_then(|table| table.get_mut(name)).map(Value::take))
    }

    /// Reads a topic's settings from all `masters`, and refuses an edit that would leave one of them with queues that
    /// no consumer reads. Call it before any master is changed.
    pub fn check_topic_edit(
        &self,
        masters: &[Broker],
        edit: &Edit<'_, TopicConfig>,
        changes: &TopicChanges,
    ) -> Outcome<CurrentTopic> {
        let mut current = CurrentTopic::default();
        for master in masters {
            match self.topic_config(&master.address, edit.name) {
                Ok(config) => {
                    if edit.merges {
                        check_all_are_read(changes, config.as_ref().unwrap_or(&new_topic(edit.name)))?;
                    }
                    current.configs.extend(config);
                }
                Err(failure) => {
                    current.first_failure.get_or_insert(failure);
                }
            }
        }
        Ok(current)
    }

    /// Counts the messages that `masters` would remove at once, at most, if a topic's attributes were changed like this.
    pub fn dropped_by_limits(&self, masters: &[Broker], topic: &str, attributes: &str) -> Outcome<i64> {
        // With these, nothing is dropped: the topic is new or has no limits there, or the change is refused too.
        const HARMLESS: [i32; 5] = [
            response::TOPIC_NOT_EXIST,
            response::REQUEST_CODE_NOT_SUPPORTED,
            response::INVALID_PARAMETER,
            response::SLAVE_NOT_AVAILABLE,
            response::NO_PERMISSION,
        ];
        let changes = Vec::from_iter(attribute_changes(attributes));
        if !changes.iter().any(|change| change.contains("max.") || change.contains("reserve.time")) {
            return Ok(0);
        }
        let ext = [("topic", topic.into()), ("dryRun", true.into()), ("attributes", changes.join(",").into())];
        let mut messages = 0;
        for Broker { address, .. } in masters {
            match self.with_timeout(address, TIER_TIMEOUT, || self.ok(address, request::PURGE_TOPIC, &ext, b"")) {
                Ok(answer) => messages += number(&answer, "messages")?,
                Err(failure) if failure.code.is_some_and(|code| HARMLESS.contains(&code)) => {}
                Err(failure) => return Err(failure),
            }
        }
        Ok(messages)
    }

    /// Creates or updates a topic on one broker. Returns the broker's remark and the new settings.
    pub fn edit_topic(&self, address: &str, edit: &Edit<'_, TopicConfig>) -> Outcome<(Option<String>, TopicConfig)> {
        let (config, resets) = combine(edit, self.topic_config(address, edit.name), new_topic(edit.name))?;
        let attributes = edit.attributes.map(|text| Vec::from_iter(attribute_changes(text)).join(","));
        let header = CreateTopic { topic: edit.name, attributes: attributes.as_deref(), ..CreateTopic::of(&config) };
        let remark = self.ok(address, request::UPDATE_AND_CREATE_TOPIC, &header.ext(), b"")?.remark;
        self.warn_of_resets(address, &resets);
        Ok((remark, config))
    }

    /// Creates or updates a group on one broker. Returns the broker's remark.
    pub fn edit_group(&self, address: &str, edit: &Edit<'_, SubscriptionGroupConfig>) -> Outcome<Option<String>> {
        let current = match self.group_config(address, edit.name) {
            // The user may lack the permission to list all groups, so request only this group. That can auto-create
            // the group, but the update would create it anyway.
            Err(failure) if edit.merges && failure.code.is_some() => {
                self.get(address, request::GET_SUBSCRIPTIONGROUP_CONFIG, &[("group", edit.name.into())]).map(Some)
            }
            found => found,
        };
        let parse = |config| serde_json::from_value(config).map_err(|error| format!("{address}: {error}").into());
        let (mut config, resets) =
            combine(edit, current.and_then(|found| found.map(parse).transpose()), new_group(edit.name))?;
        config.attributes = attributes::signed(edit.attributes);
        let remark =
            self.ok(address, request::UPDATE_AND_CREATE_SUBSCRIPTIONGROUP, &[], &fastjson::to_vec(&config))?.remark;
        self.warn_of_resets(address, &resets);
        Ok(remark)
    }

    fn warn_of_resets(&self, address: &str, resets: &[String]) {
        if !resets.is_empty() {
            self.warn(format!("{address}: this has reset {}", resets.join(", ")));
        }
    }
}

/// Adds the remedy if a server has refused to show the settings that a change must keep.
pub(super) fn unread(failure: Failure) -> Failure {
    match failure.code {
        // A user that does not exist is refused with the same code as a missing right.
        Some(response::NO_PERMISSION | response::REQUEST_CODE_NOT_SUPPORTED)
            if !failure.text.contains("is not exist") =>
        {
            let text = format!("{}; the change must read what it keeps, unless it has --replace", failure.text);
            Failure { text, ..failure }
        }
        _ => failure,
    }
}

/// Converts a duration or a size such as `7d` to the plain number that servers take. Other text is theirs to judge.
fn plain_value(key: &str, value: &str) -> Outcome<String> {
    let Some((_, unit)) = UNITS.iter().find(|(known, _)| *known == key) else { return Ok(value.to_owned()) };
    match unit.whole(value, &(i64::MIN..=i64::MAX)) {
        Ok(number) => Ok(number.to_string()),
        Err(InputError::Malformed { .. }) => Ok(value.to_owned()),
        Err(why) => Err(format!("{key} is '{value}'; {why}").into()),
    }
}

/// Applies `edit` to the current settings if it merges, and otherwise to the defaults in `fresh`. Also returns a
/// description of each setting that reverts to its default because the user did not give it.
fn combine<T: Serialize>(edit: &Edit<'_, T>, current: Outcome<Option<T>>, mut fresh: T) -> Outcome<(T, Vec<String>)> {
    // Without a merge the current settings serve only for the warning, so the change needs no right to read them.
    let mut current = if edit.merges { current.map_err(unread)? } else { current.unwrap_or_default() };
    current.iter_mut().chain([&mut fresh]).for_each(edit.apply);
    Ok(match current {
        Some(merged) if edit.merges => (merged, Vec::new()),
        Some(merged) => {
            let (kept, reset) = (json!(merged), json!(fresh));
            let lost = kept
                .as_object()
                .into_iter()
                .flatten()
                .filter(|(name, value)| *name != "attributes" && reset[name] != **value);
            (fresh, lost.map(|(name, value)| format!("{name} from {value} to {}", reset[name])).collect())
        }
        None => (fresh, Vec::new()),
    })
}
