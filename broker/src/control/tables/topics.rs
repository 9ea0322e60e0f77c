//! The table of topics. A change reaches the shards when it is published. `Control::topics_changed` does that, and also
//! saves and registers it.
use crate::control::journaled::{self, JournaledFile};
use hashbrown::HashSet;
use std::cell::{Ref, RefCell};
use std::collections::{BTreeMap, HashMap};
use std::rc::Rc;
use std::sync::Arc;
use uringmq_base::wake::Event;
use uringmq_broker_rules::config::BrokerConfig;
use uringmq_broker_rules::metadata::snapshot::Topic;
use uringmq_broker_rules::metadata::topics::{Policy, Template, TopicError, Topics, decode_file};
use uringmq_broker_rules::metadata::{attributes, ranges};
use uringmq_broker_shard::base::error::BrokerError;
use uringmq_broker_shard::{Io, Shard};
use uringmq_proto::body::patch::Patch;
use uringmq_proto::body::topic::{TopicConfig, TopicConfigSerializeWrapper};
use uringmq_proto::codes::response as code;
use uringmq_proto::names::{self, BootNames};
use uringmq_proto::queue_entry::QueueType;
use uringmq_proto::types::TopicId;
use uringmq_store::StoreError;
use uringmq_store::recovery::open::QueueState;

pub(crate) struct TopicRegistry {
    shard: Rc<Shard>,
    table: RefCell<Topics>,
    pub(in crate::control) file: JournaledFile,
    /// The broker's own topics that are known to be saved, and visible on every shard.
    settled: RefCell<HashSet<TopicId>>,
    /// Set on a slave when the replicated commit log contains an unknown topic.
    pub(crate) adopted: Event,
}

impl TopicRegistry {
    /// Reads the table, and adds the system topics and those of `queues`, the consume queues on disk.
    pub(in crate::control) async fn load(shard: &Rc<Shard>, queues: &[QueueState]) -> Result<Self, StoreError> {
        let config = shard.config();
        let now_ms = shard.now_ms();
        let (stored, file) = JournaledFile::load(&shard.io, &config, decode_file).await?;
        let boot_topics = names::boot_topics(&boot_names(&config));
        let (mut table, mut has_changed) = Topics::load(&boot_topics, stored, on_disk(queues), now_ms);
        // The revive topic never shrinks, so that a restart with a lower `reviveQueueNum` still finds all used queues.
        let revive = table.get(&names::revive_topic(&config.cluster_name)).expect("a boot topic").config.clone();
        let used = on_disk(queues).find(|(name, ..)| *name == revive.topic_name).map_or(0, |(_, count, _)| count);
        let count = config.revive_queues.max(used) as i32;
        if count > revive.read_queue_nums {
            table.store(TopicConfig { read_queue_nums: count, write_queue_nums: count, ..revive }, now_ms);
            has_changed = true;
        }
        if config.light_queues() {
            table.enable_light_queues();
        }
        if has_changed {
            file.want_whole();
        }
        Ok(TopicRegistry {
            shard: shard.clone(),
            table: RefCell::new(table),
            file,
            settled: RefCell::default(),
            adopted: Event::default(),
        })
    }

    pub(crate) fn borrow(&self) -> Ref<'_, Topics> {
        self.table.borrow()
    }

    /// Gives every shard the whole table, at the start.
    pub(in crate::control) fn publish_all(&self) {
        self.table.borrow_mut().take_changes();
        let topics = self.table.borrow().snapshot();
        self.shard.set_topics(topics.clone());
        self.shard.post_to_others(move |other| other.set_topics(topics));
    }

    /// Gives every shard the changes so far. This shard sees them immediately.
    pub(in crate::control) fn publish(&self) {
        let changes: Arc<[_]> = self.table.borrow_mut().take_changes().into();
        if changes.is_empty() {
            return;
        }
        for deleted in changes.iter().filter(|change| change.topic.is_none()) {
            self.settled.borrow_mut().remove(&deleted.id);
        }
        let effects = self.shard.change_topics(&changes);
        let own = changes.clone();
        self.shard.post(self.shard.id, move |shard| shard.follow_topics(&own, effects));
        self.shard.post_to_others(move |other| other.follow_topics(&changes, other.change_topics(&changes)));
    }

    /// Creates or updates a topic for a client. Returns it if it has changed.
    pub(crate) fn put(&self, wanted: TopicConfig) -> Result<Option<Arc<Topic>>, TopicError> {
        self.table.borrow_mut().put(wanted, policy(&self.shard.config()), self.shard.now_ms())
    }

    /// Creates or replaces a topic, without the checks of [`Self::put`].
    pub(crate) fn store(&self, config: TopicConfig) -> Arc<Topic> {
        self.table.borrow_mut().store(config, self.shard.now_ms())
    }

    /// See [`Topics::auto_create`].
    pub(crate) fn auto_create(&self, name: &str, template: Template<'_>) -> Result<Option<Arc<Topic>>, TopicError> {
        self.table.borrow_mut().auto_create(name, template, self.shard.now_ms())
    }

    /// See [`Topics::ensure`].
    pub(crate) fn ensure(
        &self,
        name: &str,
        queues: i32,
        sys_flag: i32,
        order: Option<bool>,
    ) -> Result<(Arc<Topic>, bool), TopicError> {
        self.table.borrow_mut().ensure(name, queues, sys_flag, order, self.shard.now_ms())
    }

    /// Adds queues to a topic of the broker's own, which then is no longer settled.
    pub(in crate::control) fn widen(&self, topic: &Topic, queues: i32) -> Arc<Topic> {
        self.settled.borrow_mut().remove(&topic.id);
        self.table.borrow_mut().widen(topic, queues, self.shard.now_ms())
    }

    pub(in crate::control) fn is_settled(&self, id: TopicId) -> bool {
        self.settled.borrow().contains(&id)
    }

    pub(in crate::control) fn record_settled(&self, id: TopicId) {
        self.settled.borrow_mut().insert(id);
    }

    /// See [`Topics::admit_dedup_keys`].
    pub(crate) fn admit_dedup_keys(&self, name: &str) -> Option<Arc<Topic>> {
        self.table.borrow_mut().admit_dedup_keys(name, self.shard.now_ms())
    }

    /// Marks these topics as ordered. Returns the names of those that were not.
    pub(in crate::control) fn set_order<'a>(&self, names: impl Iterator<Item = &'a str>) -> Vec<Arc<str>> {
        let changed = self.table.borrow_mut().set_order(names, self.shard.now_ms());
        changed.iter().map(|topic| topic.name.clone()).collect()
    }

    /// Hides a topic from clients. It keeps its id, and so its queues. Returns whether it was listed.
    pub(crate) fn unlist(&self, name: &str) -> bool {
        self.table.borrow_mut().unlist(name, self.shard.now_ms())
    }

    /// Frees the ids of those `names` that are unlisted, and publishes that.
    pub(in crate::control) fn remove_unlisted(&self, names: &[Arc<str>]) {
        for name in names {
            self.table.borrow_mut().remove_unlisted(name);
        }
        self.publish();
    }

    /// Deletes topics together with their ids, and publishes that.
    pub(crate) fn delete<'a>(&self, names: impl IntoIterator<Item = &'a str>) {
        self.table.borrow_mut().delete(names, self.shard.now_ms());
        self.publish();
    }

    /// Records that a left-over id is in use again.
    pub(crate) fn keep_id(&self, id: TopicId) {
        self.table.borrow_mut().left_over.remove(&id);
    }

    /// Frees left-over ids, and publishes that.
    pub(crate) fn release_ids(&self, ids: impl IntoIterator<Item = TopicId>) {
        for id in ids {
            self.table.borrow_mut().release(id);
        }
        self.publish();
    }

    /// Advances the table's data version. A NameServer ignores changes under a version that it already has.
    pub(crate) fn step_version(&self) {
        self.table.borrow_mut().step_version(self.shard.now_ms());
    }

    /// See [`Topics::begin_epoch`].
    pub(crate) fn begin_epoch(&self, epoch: i32) {
        self.table.borrow_mut().begin_epoch(epoch, self.shard.now_ms());
    }

    /// Takes over the master's table. Returns the names of the changed topics, and of the deleted ones.
    pub(crate) fn copy(&self, table: TopicConfigSerializeWrapper) -> (Vec<Arc<str>>, Vec<Arc<str>>) {
        self.table.borrow_mut().copy(table)
    }

    /// Adds and publishes placeholders for unknown topics, given with their queue counts and formats. Returns whether
    /// any was unknown.
    pub(crate) fn adopt(&self, names: impl IntoIterator<Item = (String, u32, QueueType)>) -> bool {
        let has_changed = self.table.borrow_mut().adopt(names);
        if has_changed {
            self.publish();
        }
        has_changed
    }

    /// Creates and publishes the light queues in `names` that do not exist yet.
    ///
    /// # Errors
    /// Fails if that would exceed `maxQueues`, or `maxLmqConsumeQueueNum` when `enableLmqQuota` is on.
    pub(crate) fn create_light_queues<'a>(&self, names: impl Iterator<Item = &'a str>) -> Result<(), BrokerError> {
        let config = self.shard.config();
        let max = if config.lmq_quota { config.lmq_queues_max } else { usize::MAX };
        let mut has_created = false;
        let mut over_quota = None;
        let mut within_limit = Ok(());
        for name in names.filter(|name| names::is_light_queue(name)) {
            let mut table = self.table.borrow_mut();
            if !table.has_light(name) {
                within_limit = within_limit.and_then(|()| ranges::check_queue_count(&config, &table, 1));
            }
            has_created |= within_limit.is_ok() && table.create_light_queue(name, max);
            if !table.has_light(name) {
                over_quota = Some(name);
            }
        }
        if has_created {
            self.publish();
        }
        within_limit?;
        let Some(name) = over_quota else { return Ok(()) };
        let remark = format!(
            "[LMQ_CONSUME_QUEUE_NUM_EXCEEDED] cannot create light queue {name}: limit of {max} reached (maxLmqConsumeQueueNum)"
        );
        Err(BrokerError::refused(code::SYSTEM_ERROR, remark))
    }

    /// Creates and publishes the light queues of messages or offsets that the broker has already accepted. The limits
    /// on queues do not apply, because those would be lost.
    pub(crate) fn restore_light_queues<'a>(&self, names: impl IntoIterator<Item = &'a str>) {
        let mut has_created = false;
        for name in names {
            has_created |= self.table.borrow_mut().create_light_queue(name, usize::MAX);
        }
        if has_created {
            self.publish();
        }
    }

    pub(in crate::control) fn take_patch(&self, most: usize) -> Option<Patch<TopicConfigSerializeWrapper>> {
        self.table.borrow_mut().take_patch(most)
    }

    pub(crate) fn track_changes(&self) {
        self.table.borrow_mut().unlogged.track([]);
    }

    pub(crate) fn track_all(&self) {
        self.table.borrow_mut().track_all();
    }

    /// Has the state log write a topic again, although this table's row has not changed.
    pub(crate) fn log_again(&self, name: &str) {
        self.table.borrow_mut().unlogged.add(|| name.into());
    }

    /// Applies a row of the state log. `is_remapped` says that the topic's queue mapping has changed. Returns whether
    /// the topic must be registered again.
    pub(crate) fn apply_logged(&self, name: &Arc<str>, config: TopicConfig, is_remapped: bool) -> bool {
        let mut table = self.table.borrow_mut();
        let has_changed = is_remapped || table.get(name).is_none_or(|topic| topic.config != config);
        if has_changed {
            table.store(config, self.shard.now_ms());
        }
        table.unlogged.remove(name);
        has_changed
    }

    pub(crate) fn take_unlogged(&self) -> HashSet<Arc<str>> {
        self.table.borrow_mut().unlogged.take()
    }

    pub(crate) fn finish_tracking(&self) -> HashSet<Arc<str>> {
        self.table.borrow_mut().unlogged.finish()
    }
}

/// The configured restrictions on creating and updating topics.
pub(crate) fn policy(config: &BrokerConfig) -> Policy {
    Policy { guard_system_topics: config.validate_system_topic, mixed: config.mixed_message_type }
}

/// Returns the consume queue format of each topic in `topics.json`, for recovery.
///
/// # Errors
/// Fails if the table and its backup are both unreadable.
pub(crate) async fn topic_forms(io: &Io, config: &BrokerConfig) -> Result<HashMap<String, QueueType>, StoreError> {
    let (file, _) = journaled::read(io, config, decode_file).await?;
    let topics = file.into_iter().flat_map(|file| file.topic_config_table);
    Ok(topics.map(|(name, topic)| (name, attributes::form_of(&topic))).collect())
}

fn boot_names(config: &BrokerConfig) -> BootNames<'_> {
    BootNames {
        cluster: &config.cluster_name,
        broker: &config.broker_name,
        auto_create: config.auto_create_topic,
        cluster_topic: config.cluster_topic,
        broker_topic: config.broker_topic,
        trace_topic: config.trace_topic.then_some(config.trace_topic_name.as_str()),
        timer_wheel: config.timer_wheel,
        default_queues: config.default_topic_queues,
        revive_queues: config.revive_queues,
    }
}

/// Returns each topic that has consume queue files, with its queue count (highest queue id + 1) and format.
fn on_disk(queues: &[QueueState]) -> impl Iterator<Item = (String, u32, QueueType)> {
    let mut topics: BTreeMap<&str, (u32, QueueType)> = BTreeMap::new();
    for queue in queues {
        let (count, form) = topics.entry(&queue.topic).or_default();
        *count = (*count).max(queue.queue.saturating_add(1));
        *form = queue.form;
    }
    topics.into_iter().map(|(name, (count, form))| (name.to_owned(), count, form))
}

#[cfg(test)]
mod tests {
    use super::*;
    use uringmq_proto::queue_entry::Bounds;
    use uringmq_proto::types::QueueOffset;

    #[test]
    fn topics_on_disk_have_as_many_queues_as_their_highest_id_says() {
        let state = |topic: &str, queue| QueueState {
            topic: topic.into(),
            queue,
            form: QueueType::Plain,
            bounds: Bounds::plain(QueueOffset(0), QueueOffset(1)),
            pending: Vec::new(),
        };
        let found: Vec<_> = on_disk(&[state("b", 2), state("a", 0), state("b", 0)]).collect();
        assert_eq!(found, [("a".to_owned(), 1, QueueType::Plain), ("b".to_owned(), 3, QueueType::Plain)]);
    }
}
