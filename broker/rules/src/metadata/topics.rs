//! The topic table: the existing topics, their ids and the operations allowed on them. The control role owns this
//! state. This module does no file or network I/O and does not communicate with other cores.
//!
//! An id is never reused while the process runs. A topic that has queue files but no configuration at startup is
//! *unlisted*. It has an id, so that its queues are loaded and kept, but clients cannot see it and it is not written to
//! any table file. If the topic is recreated, it gets the same id and therefore its old queues.

use crate::metadata::attributes::{self, Attributes};
use crate::metadata::error::DecodeError;
use crate::metadata::snapshot::{Topic, TopicChange, TopicTable};
use crate::unlogged::Unlogged;
use hashbrown::{HashMap, HashSet};
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;
use std::sync::Arc;
use thiserror::Error;
use uringmq_proto::body::patch::Patch;
use uringmq_proto::body::topic::{
    DataVersion, QUEUE_TYPE, QUEUE_TYPE_BATCH, TopicConfig, TopicConfigSerializeWrapper, TopicFilterType,
};
use uringmq_proto::codes::response as code;
use uringmq_proto::fastjson;
use uringmq_proto::names::{self, BootTopic, perm};
use uringmq_proto::queue_entry::QueueType;
use uringmq_proto::types::TopicId;

/// The `topicSysFlag` bit for a topic whose subscribers use RocketMQ's `unitMode`.
pub const UNIT_SUB: i32 = 2;
/// The `topicSysFlag` bit for a topic created by a client in RocketMQ's `unitMode`.
pub(crate) const UNIT: i32 = 1;
const READ_WRITE: i32 = perm::READ | perm::WRITE;

/// An invalid request to create, update or delete a topic. The table is left unchanged.
#[derive(Clone, Debug, Error, PartialEq, Eq)]
pub enum TopicError {
    #[error("{0}")]
    Name(#[from] names::NameError),
    #[error("The topic[{0}] is conflict with system topic.")]
    System(String),
    #[error("MIXED message type is not supported. Set enableMixedMessageType=true.")]
    Mixed,
    #[error("{what} is illegal: {value}")]
    Number { what: &'static str, value: i32 },
    #[error("unknown topic filter type: {0}")]
    FilterType(String),
    #[error("{0}")]
    Attributes(String),
}

impl From<attributes::AttributeError> for TopicError {
    fn from(error: attributes::AttributeError) -> Self {
        TopicError::Attributes(error.to_string())
    }
}

impl TopicError {
    /// The response code.
    pub fn code(&self) -> i32 {
        match self {
            TopicError::Name(_) | TopicError::System(_) | TopicError::Mixed | TopicError::Number { .. } => {
                code::INVALID_PARAMETER
            }
            TopicError::FilterType(_) | TopicError::Attributes(_) => code::SYSTEM_ERROR,
        }
    }
}

/// The configured restrictions on creating, updating and deleting topics.
#[derive(Clone, Copy, Debug)]
pub struct Policy {
    /// Whether changes to system topics are refused (`validateSystemTopicWhenUpdateTopic`).
    pub guard_system_topics: bool,
    /// Whether `message.type=MIXED` is allowed (`enableMixedMessageType`).
    pub mixed: bool,
}

/// The parameters for auto-creating the topic of a send.
#[derive(Clone, Copy, Debug)]
pub struct Template<'a> {
    pub default_topic: &'a str,
    /// `defaultTopicQueueNums` of the client.
    pub queues: i32,
    pub unit: bool,
    /// The broker's `autoCreateTopicEnable` setting.
    pub enabled: bool,
    /// The topic's `message.type`, if it gets one.
    pub message_type: Option<&'a str>,
}

#[derive(Debug)]
pub struct Topics {
    /// The configured topics, sorted by name to support paged listing.
    listed: BTreeMap<Arc<str>, Arc<Topic>>,
    unlisted: BTreeMap<Arc<str>, Arc<Topic>>,
    by_id: BTreeMap<TopicId, Arc<Topic>>,
    next_id: TopicId,
    /// The deleted topics that [`Topics::unlist`] has left with an id. Any change of such a topic removes it from here.
    pub left_over: BTreeSet<TopicId>,
    version: DataVersion,
    /// The names of the built-in topics that the broker creates at startup.
    boot: HashSet<String>,
    /// Whether light queues (LMQ) are enabled, and so visible to clients.
    light: bool,
    /// The total number of queues, including those of topics without a configuration. `lights` counts the light queues.
    queues: u64,
    lights: usize,
    /// The topics changed since the last publication to the shards.
    unpublished: BTreeSet<TopicId>,
    unsaved: BTreeSet<Arc<str>>,
    pub unlogged: Unlogged<Arc<str>>,
}

/// How many queues count against `maxQueues` for a topic.
pub fn queues_of(config: &TopicConfig) -> u64 {
    config.read_queue_nums.max(config.write_queue_nums).max(0) as u64
}

/// Decodes `topics.json`.
pub fn decode_file(text: &[u8]) -> Result<TopicConfigSerializeWrapper, DecodeError> {
    let mut file: TopicConfigSerializeWrapper = uringmq_proto::body::parse(text)?;
    for (name, config) in &mut file.topic_config_table {
        if config.topic_name.is_empty() {
            config.topic_name.clone_from(name);
        }
        if config.topic_name != *name {
            return Err(DecodeError::TopicNameMismatch { key: name.clone(), name: config.topic_name.clone() });
        }
    }
    Ok(file)
}

impl Topics {
    /// Builds the table from `topics.json`, adding missing built-in topics. Topics found only in `on_disk` (name, queue
    /// count, format) keep their queues but get no configuration. The returned flag is true if the file needs saving.
    pub fn load(
        boot: &[BootTopic],
        file: Option<TopicConfigSerializeWrapper>,
        on_disk: impl IntoIterator<Item = (String, u32, QueueType)>,
        now_ms: i64,
    ) -> (Self, bool) {
        let mut topics = Topics {
            listed: BTreeMap::new(),
            unlisted: BTreeMap::new(),
            by_id: BTreeMap::new(),
            next_id: TopicId(0),
            left_over: BTreeSet::new(),
            version: DataVersion { counter: 0, state_version: 0, timestamp: now_ms },
            boot: boot.iter().map(|topic| topic.name.clone()).collect(),
            light: false,
            queues: 0,
            lights: 0,
            unpublished: BTreeSet::new(),
            unsaved: BTreeSet::new(),
            unlogged: Unlogged::default(),
        };
        let file = file.map(|file| (file.data_version, file.topic_config_table));
        let (version, stored) = file.map_or((None, BTreeMap::new()), |(version, stored)| (Some(version), stored));
        let mut made = false;
        for topic in boot.iter().filter(|topic| !stored.contains_key(&topic.name)) {
            let config = TopicConfig { perm: topic.perm, ..TopicConfig::new(&topic.name, topic.queues as i32) };
            topics.insert(config);
            made = true;
        }
        for config in stored.into_values() {
            topics.insert(config);
        }
        match version {
            Some(version) if made => topics.version = version.next(version.state_version, now_ms),
            Some(version) => topics.version = version,
            None => {}
        }
        for (name, queues, form) in on_disk {
            topics.insert_unlisted(&name, queues, form);
        }
        topics.unsaved.clear();
        (topics, made)
    }

    /// Makes light queues visible to clients (`enableLmq`).
    pub fn enable_light_queues(&mut self) {
        self.light = true;
    }

    pub fn get(&self, name: &str) -> Option<&Arc<Topic>> {
        self.listed.get(name)
    }

    pub fn count(&self) -> usize {
        self.listed.len()
    }

    /// Iterates over the configured topics in name order.
    pub fn all(&self) -> impl Iterator<Item = &Arc<Topic>> {
        self.listed.values()
    }

    /// As `all`, but starts after `name`.
    pub fn after(&self, name: Option<&str>) -> impl Iterator<Item = &Arc<Topic>> {
        let from = name.map_or(Bound::Unbounded, Bound::Excluded);
        self.listed.range::<str, _>((from, Bound::Unbounded)).map(|(_, topic)| topic)
    }

    pub fn queue_count(&self) -> u64 {
        self.queues
    }

    /// Takes the changes not yet published to the shards, in id order.
    pub fn take_changes(&mut self) -> Vec<TopicChange> {
        let ids = std::mem::take(&mut self.unpublished);
        let change = |id: TopicId| {
            let topic = self.by_id.get(&id).cloned();
            let name = topic.as_ref().map(|topic| &*topic.name);
            let unlisted = name.is_some_and(|name| self.unlisted.contains_key(name));
            let visible = name.is_some_and(|name| !unlisted || (self.light && name.starts_with(names::LMQ_PREFIX)));
            TopicChange { id, topic, visible, unlisted }
        };
        ids.into_iter().map(change).collect()
    }

    /// Takes the unsaved changes as a journal patch. Returns `None` if more than `most` topics changed.
    pub fn take_patch(&mut self, most: usize) -> Option<Patch<TopicConfigSerializeWrapper>> {
        let names = Some(std::mem::take(&mut self.unsaved)).filter(|names| names.len() <= most)?;
        let table = self.wrapper(names.iter().filter_map(|name| self.listed.get(name)));
        Some(Patch { names: names.iter().map(|name| name.to_string()).collect(), table })
    }

    /// Sets or clears the topic with `id`, updates the queue counts and marks it for publishing. Every topic change
    /// must use this.
    fn set(&mut self, id: TopicId, topic: Option<Arc<Topic>>) {
        let counts = |topic: &Option<Arc<Topic>>| {
            topic
                .as_ref()
                .map_or((0, 0), |t| (queues_of(&t.config), usize::from(t.name.starts_with(names::LMQ_PREFIX))))
        };
        let (new, old) = (counts(&topic), counts(&self.by_id.remove(&id)));
        (self.queues, self.lights) = (self.queues + new.0 - old.0, self.lights + new.1 - old.1);
        self.by_id.extend(topic.map(|topic| (id, topic)));
        self.left_over.remove(&id);
        self.unpublished.insert(id);
    }

    pub fn version(&self) -> DataVersion {
        self.version
    }

    /// Whether `name` is a well-known system topic or one of this broker's built-in topics.
    pub fn is_system(&self, name: &str) -> bool {
        names::is_system_topic(name) || self.boot.contains(name)
    }

    fn is_guarded(&self, name: &str, policy: Policy) -> bool {
        (policy.guard_system_topics && self.is_system(name))
            || [names::STATE_LOG_TOPIC, names::DRAIN_TOPIC, names::REDRIVEN_TOPIC, names::AUDIT_TOPIC].contains(&name)
    }

    /// The one change that the audit topic allows is another `reserve.time`.
    fn sets_only_audit_retention(&self, wanted: &TopicConfig) -> bool {
        let Some(topic) = self.listed.get(names::AUDIT_TOPIC) else { return false };
        let sets_retention = |key: &String| key.strip_prefix('+') == Some(attributes::RESERVE_TIME);
        wanted.attributes.keys().all(sets_retention)
            && topic.config == TopicConfig { attributes: topic.config.attributes.clone(), ..wanted.clone() }
    }

    /// Returns the sorted names for `GET_SYSTEM_TOPIC_LIST_FROM_BROKER`.
    pub fn system_names(&self) -> Vec<String> {
        let mut names: Vec<String> = self.boot.iter().cloned().collect();
        // Include system topics that do not exist yet, as Apache 5.5.0 does.
        names.extend(names::SYSTEM_TOPICS.iter().map(ToString::to_string));
        names.extend(self.listed.keys().filter(|name| names::is_system_topic(name)).map(|name| name.to_string()));
        names.sort_unstable();
        names.dedup();
        names
    }

    /// Builds the full table that is published to the shards.
    pub fn snapshot(&self) -> Arc<TopicTable> {
        let by_name = |table: &BTreeMap<Arc<str>, Arc<Topic>>| -> HashMap<Arc<str>, Arc<Topic>> {
            table.values().map(|t| (t.name.clone(), t.clone())).collect()
        };
        let mut named = by_name(&self.listed);
        if self.light {
            named.extend(self.lights().map(|(name, topic)| (name.clone(), topic.clone())));
        }
        let by_id = (0..self.next_id.0).map(|id| self.by_id.get(&TopicId(id)).cloned()).collect();
        Arc::new(TopicTable { by_name: named, unlisted: by_name(&self.unlisted), by_id })
    }

    /// The text of `topics.json`.
    pub fn file_text(&self) -> Vec<u8> {
        fastjson::to_vec_pretty(&self.wrapper(self.listed.values()))
    }

    /// Wraps `topics` in Apache's table format, with the whole table's data version.
    pub fn wrapper<'a>(&self, topics: impl Iterator<Item = &'a Arc<Topic>>) -> TopicConfigSerializeWrapper {
        TopicConfigSerializeWrapper {
            data_version: self.version,
            topic_config_table: topics.map(|topic| (topic.name.to_string(), topic.config.clone())).collect(),
            ..TopicConfigSerializeWrapper::default()
        }
    }

    /// Creates or updates a topic. `wanted.attributes` holds `+key` and `-key` changes. Returns `None` if nothing
    /// changed.
    ///
    /// # Errors
    /// [`TopicError`] if the configuration is invalid or `policy` forbids it.
    pub fn put(&mut self, wanted: TopicConfig, policy: Policy, now_ms: i64) -> Result<Option<Arc<Topic>>, TopicError> {
        let config = self.check(wanted, policy)?;
        if self.light && names::is_light_queue(&config.topic_name) {
            return Ok(None); // light queues have no stored configuration
        }
        if self.listed.get(config.topic_name.as_str()).is_some_and(|topic| topic.config == config) {
            return Ok(None);
        }
        Ok(Some(self.store(config, now_ms)))
    }

    /// Validates `wanted` and returns the configuration to store. Names are checked by the same rule as in sends.
    pub fn check(&self, mut wanted: TopicConfig, policy: Policy) -> Result<TopicConfig, TopicError> {
        let name = &wanted.topic_name;
        if !(self.light && names::is_light_queue(name)) {
            names::check_topic(name)?;
        }
        if self.is_guarded(name, policy) && !self.sets_only_audit_retention(&wanted) {
            return Err(TopicError::System(name.clone()));
        }
        for (what, value) in [("readQueueNums", wanted.read_queue_nums), ("writeQueueNums", wanted.write_queue_nums)] {
            if value < 0 {
                return Err(TopicError::Number { what, value });
            }
        }
        if !policy.mixed && attributes::asks_mixed(&wanted.attributes) {
            return Err(TopicError::Mixed);
        }
        let current = self.listed.get(name.as_str()).map(|topic| &topic.config);
        wanted.attributes = attributes::apply_to_topic(current.map(|config| &config.attributes), &wanted.attributes)?;
        wanted.has_dedup_keys = current.is_some_and(|config| config.has_dedup_keys);
        Ok(wanted)
    }

    /// Creates the topic of a send from the default topic that the send names. Returns `None` if auto-creation is not
    /// allowed.
    ///
    /// # Errors
    /// Fails if the name or the message type is invalid, or the requested queue count is not positive.
    pub fn auto_create(
        &mut self,
        name: &str,
        template: Template<'_>,
        now_ms: i64,
    ) -> Result<Option<Arc<Topic>>, TopicError> {
        names::check_topic(name)?;
        if let Some(topic) = self.listed.get(name) {
            return Ok(Some(topic.clone()));
        }
        let Some(default) = self.listed.get(template.default_topic) else { return Ok(None) };
        // `autoCreateTopicEnable` applies only to built-in templates, not to templates that an operator created.
        let is_built_in = &*default.name == names::AUTO_CREATE_TOPIC || self.boot.contains(&*default.name);
        if (is_built_in && !template.enabled) || default.config.perm & perm::INHERIT == 0 {
            return Ok(None);
        }
        if template.queues <= 0 {
            return Err(TopicError::Number { what: "defaultTopicQueueNums", value: template.queues });
        }
        let queues = template.queues.min(default.config.write_queue_nums);
        let key = format!("+{}", attributes::MESSAGE_TYPE);
        let signed = Attributes::from_iter(template.message_type.map(|kind| (key, kind.to_owned())));
        if attributes::asks_mixed(&signed) {
            return Err(TopicError::Mixed);
        }
        let config = TopicConfig {
            attributes: attributes::apply_to_topic(None, &signed)?,
            perm: default.config.perm & !perm::INHERIT,
            topic_filter_type: default.config.topic_filter_type,
            topic_sys_flag: if template.unit { UNIT } else { 0 },
            ..TopicConfig::new(name, queues)
        };
        Ok(Some(self.store(config, now_ms)))
    }

    /// Returns a topic that the broker itself needs, such as a retry or dead-letter topic, and whether anything
    /// changed. A missing topic is created readable and writable. For an existing topic, only the order flag is
    /// updated, if `order` is given.
    pub fn ensure(
        &mut self,
        name: &str,
        queues: i32,
        sys_flag: i32,
        order: Option<bool>,
        now_ms: i64,
    ) -> Result<(Arc<Topic>, bool), TopicError> {
        let config = match self.listed.get(name) {
            Some(topic) if order.is_none_or(|order| topic.config.order == order) => return Ok((topic.clone(), false)),
            Some(topic) => TopicConfig { order: order.unwrap_or_default(), ..topic.config.clone() },
            None => {
                names::check_topic(name)?;
                let order = order.unwrap_or_default();
                let perm = READ_WRITE;
                TopicConfig { order, perm, topic_sys_flag: sys_flag, ..TopicConfig::new(name, queues.max(1)) }
            }
        };
        Ok((self.store(config, now_ms), true))
    }

    /// Gives an existing topic at least this many queues.
    pub fn widen(&mut self, topic: &Topic, queues: i32, now_ms: i64) -> Arc<Topic> {
        let mut config = topic.config.clone();
        config.read_queue_nums = config.read_queue_nums.max(queues);
        config.write_queue_nums = config.write_queue_nums.max(queues);
        self.store(config, now_ms)
    }

    /// Sets [`TopicConfig::has_dedup_keys`]. Returns `None` if the topic does not need that.
    pub fn admit_dedup_keys(&mut self, name: &str, now_ms: i64) -> Option<Arc<Topic>> {
        let topic = self.listed.get(name).filter(|topic| topic.config.awaits_dedup_keys())?;
        Some(self.store(TopicConfig { has_dedup_keys: true, ..topic.config.clone() }, now_ms))
    }

    /// Sets the order flag on the existing topics in `names`, and never clears it. Returns the changed topics.
    pub fn set_order<'a>(&mut self, names: impl Iterator<Item = &'a str>, now_ms: i64) -> Vec<Arc<Topic>> {
        let unordered = names.filter_map(|name| self.listed.get(name).filter(|topic| !topic.config.order).cloned());
        let unordered: Vec<Arc<Topic>> = unordered.collect();
        let changed = unordered.iter().map(|t| TopicConfig { order: true, ..t.config.clone() });
        changed.map(|config| self.store(config, now_ms)).collect()
    }

    /// Refuses the deletion of a blank name or a protected system topic.
    pub fn check_delete(&self, name: &str, policy: Policy) -> Result<(), TopicError> {
        if name.trim().is_empty() {
            return Err(names::NameError::Blank("topic").into());
        }
        if self.is_guarded(name, policy) {
            return Err(TopicError::System(name.to_owned()));
        }
        Ok(())
    }

    /// Removes the named topics and returns them. Unknown names are skipped, and the ids are never reused.
    pub fn delete<'a>(&mut self, names: impl IntoIterator<Item = &'a str>, now_ms: i64) -> Vec<Arc<Topic>> {
        let light = self.light;
        let take = |name: &str| {
            if light && names::is_light_queue(name) {
                self.unlisted.remove(name)
            } else {
                self.listed.remove(name).or_else(|| self.unlisted.remove(name))
            }
        };
        let gone: Vec<Arc<Topic>> = names.into_iter().filter_map(take).collect();
        for topic in &gone {
            self.set(topic.id, None);
        }
        let listed = gone.iter().filter(|topic| !(light && names::is_light_queue(&topic.name)));
        self.unsaved.extend(listed.map(|topic| topic.name.clone()));
        // Light queues are not saved or registered, so deleting them leaves the data version unchanged.
        if gone.iter().any(|topic| !(light && names::is_light_queue(&topic.name))) {
            self.step_version(now_ms);
        }
        gone
    }

    /// Removes a topic's configuration, which hides it from clients, but keeps its id and queues. Returns whether the
    /// topic had a configuration.
    pub fn unlist(&mut self, name: &str, now_ms: i64) -> bool {
        let Some((name, listed)) = self.listed.remove_entry(name) else {
            self.left_over.extend(self.unlisted.get(name).map(|topic| topic.id));
            return false;
        };
        let config = unlisted_config(&name, 0, listed.form());
        let topic = Arc::new(Topic { id: listed.id, name: name.clone(), config });
        self.set(topic.id, Some(topic.clone()));
        self.unsaved.insert(name.clone());
        self.left_over.insert(topic.id);
        self.unlisted.insert(name, topic);
        self.step_version(now_ms);
        true
    }

    /// Removes a topic that [`Topics::unlist`] has left with an id, unless it was recreated since.
    pub fn release(&mut self, id: TopicId) {
        if self.left_over.contains(&id) {
            self.unlisted.remove(&self.by_id[&id].name);
            self.set(id, None);
        }
    }

    /// Frees the id of a topic that has no configuration. Publishing the change deletes its queue files.
    pub fn remove_unlisted(&mut self, name: &str) {
        if let Some(topic) = self.unlisted.remove(name) {
            self.set(topic.id, None);
        }
    }

    /// The topics that have queues but no configuration, except light queues and the state log.
    pub fn unused(&self) -> Vec<Arc<str>> {
        let is_kept = |name: &str| names::is_light_queue(name) || name == names::STATE_LOG_TOPIC;
        self.unlisted.keys().filter(|name| !is_kept(name)).cloned().collect()
    }

    /// The topics that `table` lacks, with their lite topics.
    pub fn missing_from(&self, table: &TopicConfigSerializeWrapper) -> Vec<Arc<str>> {
        let gone = self.listed.keys().filter(|name| !table.topic_config_table.contains_key(&***name));
        let lites = gone.clone().flat_map(|name| self.lites_of(name)).map(|queue| &queue.name);
        gone.chain(lites).cloned().collect()
    }

    pub fn track_all(&mut self) {
        self.unlogged.track(self.listed.keys().cloned());
    }

    /// Returns the topics that may hold a group's retries: its ordinary retry topic, and its V1 and V2 POP retry
    /// topics.
    pub fn retry_topics_of(&self, group: &str) -> Vec<Arc<Topic>> {
        let pulled = names::retry_topic(group);
        let is_popped = |name: &str| {
            let is_unambiguous = name[pulled.len()..].starts_with('+');
            is_unambiguous || names::retried_topic(group, name).is_some_and(|topic| self.listed.contains_key(topic))
        };
        let longer = self.after(Some(&pulled)).take_while(|topic| topic.name.starts_with(&pulled));
        longer.filter(|topic| is_popped(&topic.name)).chain(self.get(&pulled)).cloned().collect()
    }

    /// Advances the table's data version, so that NameServers treat the topics as changed.
    pub fn step_version(&mut self, now_ms: i64) {
        self.version = self.version.next(self.version.state_version, now_ms);
    }

    /// Sets the state version to a new master epoch, so that NameServers prefer this table to any from an earlier
    /// epoch.
    pub fn begin_epoch(&mut self, epoch: i32, now_ms: i64) {
        if self.version.state_version != i64::from(epoch) {
            self.version = self.version.next(epoch.into(), now_ms);
        }
    }

    /// Stores a configuration as it is, unchecked.
    pub fn store(&mut self, config: TopicConfig, now_ms: i64) -> Arc<Topic> {
        let name: Arc<str> = config.topic_name.as_str().into();
        self.insert(config);
        self.step_version(now_ms);
        self.listed[&name].clone()
    }

    /// Adds or replaces a topic's configuration. A known topic keeps its id, and so its queues, even if it had no
    /// configuration before.
    fn insert(&mut self, config: TopicConfig) {
        let known = self.listed.get_key_value(config.topic_name.as_str());
        let known = known.map(|(name, topic)| (name.clone(), topic.id));
        let known =
            known.or_else(|| self.unlisted.remove_entry(config.topic_name.as_str()).map(|(name, t)| (name, t.id)));
        let (name, id) = known.unwrap_or_else(|| (config.topic_name.as_str().into(), self.take_id()));
        let topic = Arc::new(Topic { id, name: name.clone(), config });
        self.set(id, Some(topic.clone()));
        self.unsaved.insert(name.clone());
        self.unlogged.add(|| name.clone());
        self.listed.insert(name, topic);
    }

    /// Replaces the table and its version with the master's. Returns the names of added or changed topics, and of
    /// removed topics.
    pub fn copy(&mut self, table: TopicConfigSerializeWrapper) -> (Vec<Arc<str>>, Vec<Arc<str>>) {
        let gone = self.missing_from(&table);
        for name in &gone {
            let topic = self.listed.remove(name).or_else(|| self.unlisted.remove(name)).expect("one of their keys");
            self.set(topic.id, None);
            self.unsaved.insert(name.clone());
        }
        let mut changed: Vec<Arc<str>> = Vec::new();
        for (name, config) in table.topic_config_table {
            if self.listed.get(name.as_str()).is_none_or(|topic| topic.config != config) {
                self.insert(config);
                changed.push(name.into());
            }
        }
        self.version = table.data_version;
        (changed, gone)
    }

    /// Gives each unknown topic an id, so that a slave can build its queues before the master's configuration for it
    /// arrives. Returns whether any topic was added.
    pub fn adopt(&mut self, names: impl IntoIterator<Item = (String, u32, QueueType)>) -> bool {
        let before = self.by_id.len();
        names.into_iter().for_each(|(name, queues, form)| self.insert_unlisted(&name, queues, form));
        self.by_id.len() > before
    }

    /// Creates a light queue by assigning it an id; it has no stored configuration. Returns false if it exists, the
    /// name is invalid, or there are already `max` light queues.
    pub fn create_light_queue(&mut self, name: &str, max: usize) -> bool {
        if self.unlisted.contains_key(name) || !names::is_light_queue(name) || self.lights >= max {
            return false;
        }
        self.insert_unlisted(name, 1, QueueType::Plain);
        true
    }

    pub fn has_light(&self, name: &str) -> bool {
        self.unlisted.contains_key(name)
    }

    fn lights(&self) -> impl Iterator<Item = (&Arc<str>, &Arc<Topic>)> {
        let from = (Bound::Included(names::LMQ_PREFIX), Bound::Unbounded);
        self.unlisted.range::<str, _>(from).take_while(|(name, _)| name.starts_with(names::LMQ_PREFIX))
    }

    /// The queues of a topic's lite topics.
    pub fn lites_of(&self, parent: &str) -> impl Iterator<Item = &Arc<Topic>> {
        let prefix = names::lite_queue(parent, "");
        let from = self.unlisted.range::<str, _>((Bound::Included(prefix.as_str()), Bound::Unbounded));
        from.map(|(_, queue)| queue).take_while(move |queue| queue.name.starts_with(&prefix))
    }

    /// The id that the next new topic or light queue will get.
    pub fn next_id(&self) -> TopicId {
        self.next_id
    }

    fn take_id(&mut self) -> TopicId {
        let id = self.next_id;
        self.next_id = TopicId(id.0 + 1);
        id
    }

    /// Returns the lite topic queues whose parent topic has an id but no configuration. Only queues created before the
    /// id `before` was assigned are included.
    pub fn orphans(&self, before: TopicId) -> Vec<Arc<str>> {
        let parents = self.unlisted.keys().filter(|name| !names::is_light_queue(name));
        let queues = parents.flat_map(|parent| self.lites_of(parent)).filter(|queue| self.light && queue.id < before);
        queues.map(|queue| queue.name.clone()).collect()
    }

    fn insert_unlisted(&mut self, name: &str, queues: u32, form: QueueType) {
        if self.listed.contains_key(name) || self.unlisted.contains_key(name) {
            return;
        }
        let id = self.take_id();
        let topic = Arc::new(Topic { id, name: name.into(), config: unlisted_config(name, queues, form) });
        self.set(id, Some(topic.clone()));
        self.unlisted.insert(topic.name.clone(), topic);
    }
}

fn unlisted_config(name: &str, queues: u32, form: QueueType) -> TopicConfig {
    let mut config = TopicConfig::new(name, i32::try_from(queues).unwrap_or(i32::MAX));
    if form == QueueType::Batch {
        config.attributes.insert(QUEUE_TYPE.to_owned(), QUEUE_TYPE_BATCH.to_owned());
    }
    config
}

/// Converts the paging fields of a topic or group listing to `(skip, take)`. Without `seq`, selects all entries.
/// Otherwise selects up to `max` entries from index `seq`; `max` defaults to, and is capped at, 2000.
pub fn page_range(seq: Option<i32>, max: Option<i32>) -> (usize, usize) {
    const PAGE_MAX: usize = 2000;
    match seq {
        None => (0, usize::MAX),
        Some(seq) => {
            let max = max.and_then(|max| usize::try_from(max).ok()).filter(|max| (1..=PAGE_MAX).contains(max));
            (usize::try_from(seq).unwrap_or(0), max.unwrap_or(PAGE_MAX))
        }
    }
}

/// Builds a topic configuration from an `UPDATE_AND_CREATE_TOPIC` header.
///
/// # Errors
/// Fails if the filter type is unknown or the attributes are malformed.
pub fn config_of_header(h: &uringmq_proto::headers::topic::CreateTopic<'_>) -> Result<TopicConfig, TopicError> {
    let filter = TopicFilterType::from_name(h.topic_filter_type);
    let attributes: Attributes = attributes::parse_changes(h.attributes.unwrap_or_default())?;
    Ok(TopicConfig {
        attributes,
        has_dedup_keys: false,
        order: h.order,
        perm: h.perm,
        read_queue_nums: h.read_queue_nums,
        topic_filter_type: filter.ok_or_else(|| TopicError::FilterType(h.topic_filter_type.to_owned()))?,
        topic_name: h.topic.to_owned(),
        topic_sys_flag: h.topic_sys_flag,
        write_queue_nums: h.write_queue_nums,
    })
}

#[cfg(test)]
mod tests;
