//! The table of subscription groups and of the topics that each is forbidden to read. The control role owns this state.

use crate::metadata::attributes;
use crate::metadata::error::DecodeError;
use crate::unlogged::Unlogged;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;
use std::sync::Arc;
use thiserror::Error;
use uringmq_proto::body::group::{SubscriptionGroupConfig, SubscriptionGroupWrapper};
use uringmq_proto::body::patch::Patch;
use uringmq_proto::body::topic::DataVersion;
use uringmq_proto::codes::response as code;
use uringmq_proto::{fastjson, names};

/// The bit in `forbiddenTable` that denies reading.
const FORBID_READ: i32 = 1 << 2;

/// An invalid request to create or update a group. The table is left unchanged.
#[derive(Clone, Debug, Error, PartialEq, Eq)]
pub enum GroupError {
    #[error("{0}")]
    Name(#[from] names::NameError),
    #[error("{0}")]
    Attributes(String),
}

impl From<attributes::AttributeError> for GroupError {
    fn from(error: attributes::AttributeError) -> Self {
        GroupError::Attributes(error.to_string())
    }
}

impl GroupError {
    pub fn code(&self) -> i32 {
        match self {
            GroupError::Name(_) => code::INVALID_PARAMETER,
            GroupError::Attributes(_) => code::SYSTEM_ERROR,
        }
    }
}

/// The settings for creating groups on first use.
#[derive(Clone, Copy, Debug)]
pub struct AutoCreate {
    /// Whether any group may be auto-created (`autoCreateSubscriptionGroup`).
    pub any: bool,
    /// Whether `CID_RMQ_SYS_*` groups may be auto-created (`enableCreateSysGroup`).
    pub system: bool,
}

#[derive(Debug)]
pub struct Groups {
    configs: BTreeMap<Arc<str>, SubscriptionGroupConfig>,
    /// The forbidden permission bits, keyed by group and then by topic.
    forbidden: BTreeMap<String, BTreeMap<String, i32>>,
    version: DataVersion,
    /// Whether light queues are enabled. `%LMQ%` groups are then created on first use, and are neither saved nor
    /// listed.
    light: bool,
    /// The groups changed since the last save.
    unsaved: BTreeSet<Arc<str>>,
    pub unlogged: Unlogged<Arc<str>>,
}

/// Decodes `subscriptionGroup.json`.
pub fn decode_file(text: &[u8]) -> Result<SubscriptionGroupWrapper, DecodeError> {
    let mut file: SubscriptionGroupWrapper = uringmq_proto::body::parse(text)?;
    for (name, config) in &mut file.subscription_group_table {
        if config.group_name.is_empty() {
            config.group_name.clone_from(name);
        }
        if config.group_name != *name {
            return Err(DecodeError::GroupNameMismatch { key: name.clone(), name: config.group_name.clone() });
        }
    }
    Ok(file)
}

impl Groups {
    /// Builds the table from the saved file, adding missing built-in groups. The returned flag is true if the file
    /// needs saving.
    pub fn load(file: Option<SubscriptionGroupWrapper>, now_ms: i64) -> (Self, bool) {
        let fresh = DataVersion { counter: 0, state_version: 0, timestamp: now_ms };
        let (mut version, forbidden, stored) = match file {
            Some(file) => (file.data_version, file.forbidden_table, file.subscription_group_table),
            None => (fresh, BTreeMap::new(), BTreeMap::new()),
        };
        let mut configs: BTreeMap<Arc<str>, SubscriptionGroupConfig> =
            stored.into_iter().map(|(name, config)| (name.into(), config)).collect();
        let mut made = false;
        for (name, broadcast) in names::BOOT_GROUPS {
            configs.entry((*name).into()).or_insert_with(|| {
                made = true;
                let default = SubscriptionGroupConfig::new(*name);
                let consume_broadcast_enable = *broadcast || default.consume_broadcast_enable;
                SubscriptionGroupConfig { consume_broadcast_enable, ..default }
            });
        }
        if made && version != fresh {
            version = version.next(version.state_version, now_ms);
        }
        (
            Groups {
                configs,
                forbidden,
                version,
                light: false,
                unsaved: BTreeSet::new(),
                unlogged: Unlogged::default(),
            },
            made,
        )
    }

    /// Enables light queue groups (`enableLmq`), which are created on first use, and are neither saved nor listed.
    pub fn enable_light_queues(&mut self) {
        self.light = true;
    }

    pub fn get(&self, name: &str) -> Option<&SubscriptionGroupConfig> {
        self.configs.get(name)
    }

    pub fn count(&self) -> usize {
        self.configs.len()
    }

    pub fn all(&self) -> &BTreeMap<Arc<str>, SubscriptionGroupConfig> {
        &self.configs
    }

    fn is_light(&self, name: &str) -> bool {
        self.light && names::is_light_queue(name)
    }

    /// Validates a group name. Light queue groups follow the looser rule for light queue names.
    pub fn check_name(&self, name: &str) -> Result<(), names::NameError> {
        if self.is_light(name) { Ok(()) } else { names::check_group(name) }
    }

    /// Iterates in name order over the groups after `name`, skipping light queue groups.
    pub fn after(&self, name: Option<&str>) -> impl Iterator<Item = (&Arc<str>, &SubscriptionGroupConfig)> {
        let from = name.map_or(Bound::Unbounded, Bound::Excluded);
        self.configs.range::<str, _>((from, Bound::Unbounded)).filter(|(name, _)| !self.is_light(name))
    }

    /// The number of groups, excluding light queue groups.
    pub fn listed_count(&self) -> usize {
        let from = self.configs.range::<str, _>((Bound::Included(names::LMQ_PREFIX), Bound::Unbounded));
        let lights = from.take_while(|(name, _)| name.starts_with(names::LMQ_PREFIX));
        self.count() - lights.filter(|(name, _)| self.is_light(name)).count()
    }

    /// Takes the unsaved changes as a journal patch. Returns `None` if more than `most` groups changed.
    pub fn take_patch(&mut self, most: usize) -> Option<Patch<SubscriptionGroupWrapper>> {
        let names = Some(std::mem::take(&mut self.unsaved)).filter(|names| names.len() <= most)?;
        let names: Vec<String> = names.iter().map(|name| name.to_string()).collect();
        let config = |name: &String| {
            if self.is_light(name) {
                return None;
            }
            Some((name.clone(), self.get(name)?.clone()))
        };
        let forbidden = |name: &String| Some((name.clone(), self.forbidden.get(name)?.clone()));
        let table = SubscriptionGroupWrapper {
            data_version: self.version,
            forbidden_table: names.iter().filter_map(forbidden).collect(),
            subscription_group_table: names.iter().filter_map(config).collect(),
        };
        Some(Patch { names, table })
    }

    pub fn version(&self) -> DataVersion {
        self.version
    }

    /// The text of `subscriptionGroup.json`.
    pub fn file_text(&self) -> Vec<u8> {
        fastjson::to_vec_pretty(&self.wrapper(self.configs.iter()))
    }

    /// Wraps `groups` in Apache's table format, with the whole table's data version and forbidden topics.
    pub fn wrapper<'a>(
        &self,
        groups: impl Iterator<Item = (&'a Arc<str>, &'a SubscriptionGroupConfig)>,
    ) -> SubscriptionGroupWrapper {
        SubscriptionGroupWrapper {
            data_version: self.version,
            forbidden_table: self.forbidden.clone(),
            subscription_group_table: groups
                .filter(|(name, _)| !self.is_light(name))
                .map(|(name, config)| (name.to_string(), config.clone()))
                .collect(),
        }
    }

    /// Validates `wanted`, applies its `+key` and `-key` attribute changes, and returns the configuration to store.
    ///
    /// # Errors
    /// [`GroupError`] for an invalid name or attribute.
    pub fn check(&self, mut wanted: SubscriptionGroupConfig) -> Result<SubscriptionGroupConfig, GroupError> {
        self.check_name(&wanted.group_name)?;
        let current = self.configs.get(wanted.group_name.as_str()).map(|config| &config.attributes);
        wanted.attributes = attributes::apply_to_group(current, &wanted.attributes)?;
        if wanted.group_name == names::TOOLS_CONSUMER && attributes::consume_rate(&wanted.attributes).is_some() {
            return Err(GroupError::Attributes(format!(
                "{} is refused for {}: searches, exports and repairs read as this group",
                attributes::CONSUME_RATE,
                wanted.group_name
            )));
        }
        Ok(wanted)
    }

    /// Creates or updates a group. Returns false if nothing changed.
    pub fn put(&mut self, wanted: SubscriptionGroupConfig, now_ms: i64) -> Result<bool, GroupError> {
        let created_ms = self.get(&wanted.group_name).map_or(Some(now_ms), |config| config.created_ms);
        let config = SubscriptionGroupConfig { created_ms, ..self.check(wanted)? };
        if self.configs.get(config.group_name.as_str()) == Some(&config) {
            return Ok(false);
        }
        self.changed(&config.group_name, now_ms);
        self.configs.insert(config.group_name.as_str().into(), config);
        Ok(true)
    }

    /// Returns the group, creating it with defaults if `auto` allows that. The flag is true if it was created.
    pub fn find_or_make(
        &mut self,
        name: &str,
        auto: AutoCreate,
        now_ms: i64,
    ) -> Option<(&SubscriptionGroupConfig, bool)> {
        let known = self.configs.contains_key(name);
        if !known {
            let light = self.is_light(name);
            let allowed = light || auto.any || (auto.system && name.starts_with(names::SYSTEM_GROUP_PREFIX));
            if !allowed || self.check_name(name).is_err() {
                return None;
            }
            let config = SubscriptionGroupConfig { created_ms: Some(now_ms), ..SubscriptionGroupConfig::new(name) };
            self.configs.insert(name.into(), config);
            if !light {
                self.changed(name, now_ms);
            }
        }
        self.configs.get(name).map(|config| (config, !known))
    }

    /// Removes a group and its forbidden topics. Returns false if neither existed.
    pub fn delete(&mut self, name: &str, now_ms: i64) -> bool {
        let gone = self.configs.remove(name).is_some() | self.forbidden.remove(name).is_some();
        if gone {
            self.changed(name, now_ms);
        }
        gone
    }

    pub fn may_read(&self, group: &str, topic: &str) -> bool {
        self.forbidden.get(group).and_then(|topics| topics.get(topic)).is_none_or(|bits| bits & FORBID_READ == 0)
    }

    pub fn forbidden_count(&self, group: &str) -> usize {
        self.forbidden.get(group).map_or(0, BTreeMap::len)
    }

    /// Topics that the group may not read.
    pub fn unreadable(&self, group: &str) -> Vec<String> {
        let topics = self.forbidden.get(group).into_iter().flatten();
        topics.filter(|(_, bits)| **bits & FORBID_READ != 0).map(|(topic, _)| topic.clone()).collect()
    }

    /// Allows or forbids a group to read a topic. Returns false if nothing changed.
    pub fn set_readable(&mut self, group: &str, topic: &str, readable: bool, now_ms: i64) -> bool {
        if self.may_read(group, topic) == readable {
            return false;
        }
        let topics = self.forbidden.entry(group.to_owned()).or_default();
        let bits = topics.entry(topic.to_owned()).or_default();
        *bits = if readable { *bits & !FORBID_READ } else { *bits | FORBID_READ };
        topics.retain(|_, bits| *bits != 0);
        if topics.is_empty() {
            self.forbidden.remove(group);
        }
        self.changed(group, now_ms);
        true
    }

    /// Replaces the table and its version with the master's. Returns the names of added, changed and removed groups.
    pub fn copy(&mut self, table: SubscriptionGroupWrapper) -> Vec<Arc<str>> {
        let configs: BTreeMap<Arc<str>, SubscriptionGroupConfig> =
            table.subscription_group_table.into_iter().map(|(name, config)| (name.into(), config)).collect();
        let forbidden: Vec<Arc<str>> =
            self.forbidden.keys().chain(table.forbidden_table.keys()).map(|name| name.as_str().into()).collect();
        let names = self.configs.keys().chain(configs.keys()).chain(&forbidden);
        let differs = |name: &&Arc<str>| {
            self.configs.get(*name) != configs.get(*name)
                || self.forbidden.get(&***name) != table.forbidden_table.get(&***name)
        };
        let mut changed: Vec<Arc<str>> = names.filter(differs).cloned().collect();
        changed.sort_unstable();
        changed.dedup();
        self.unsaved.extend(changed.iter().cloned());
        (self.configs, self.forbidden, self.version) = (configs, table.forbidden_table, table.data_version);
        changed
    }

    pub fn track_all(&mut self) {
        let listed = self.after(None).map(|(name, _)| name.clone());
        let names: Vec<_> = listed.chain(self.forbidden.keys().map(|name| name.as_str().into())).collect();
        self.unlogged.track(names);
    }

    /// Applies a replicated change from the state log: sets a group, or deletes it for `None`. Returns whether it
    /// changed.
    pub fn apply(
        &mut self,
        name: &Arc<str>,
        config: Option<SubscriptionGroupConfig>,
        unreadable: &[String],
        now_ms: i64,
    ) -> bool {
        let differs = self.get(name) != config.as_ref() || self.unreadable(name) != unreadable;
        if differs {
            self.delete(name, now_ms);
            self.configs.extend(config.map(|config| (name.clone(), config)));
            for topic in unreadable {
                _ = self.set_readable(name, topic, false, now_ms);
            }
            self.changed(name, now_ms);
        }
        self.unlogged.remove(name);
        differs
    }

    fn changed(&mut self, name: &str, now_ms: i64) {
        self.unsaved.insert(name.into());
        self.unlogged.add(|| name.into());
        self.version = self.version.next(self.version.state_version, now_ms);
    }
}

/// The cold-read limit of each group that has its own, in bytes per 5 s.
pub type Thresholds = BTreeMap<String, i64>;

#[cfg(test)]
mod tests;
