//! Changes a shard's copies of what shard 0 publishes: the configuration and the tables. A change of a topic or a group
//! also reaches the shard's queues, consumer offsets and held pulls.
use crate::Shard;
use crate::base::pace::{OFFSET_ROWS, yield_periodically};
use crate::queues::Queue;
use std::ops::Bound;
use std::rc::Rc;
use std::sync::Arc;
use uringmq_broker_rules::config::BrokerConfig;
use uringmq_broker_rules::metadata::attributes;
use uringmq_broker_rules::metadata::generations::Generations;
use uringmq_broker_rules::metadata::mappings::MappingTable;
use uringmq_broker_rules::metadata::roster::Roster;
use uringmq_broker_rules::metadata::snapshot::{FilterTable, GroupTable};
use uringmq_broker_rules::metadata::snapshot::{Group, Topic, TopicChange, TopicTable};
use uringmq_proto::names::{DRAIN_TOPIC, perm};
use uringmq_proto::types::{QueueKey, TopicId};

/// The effects of topic changes that must still be applied to the shard's queues.
#[derive(Clone, Copy, Default)]
pub struct TopicChangeEffects {
    deleted: bool,
    /// A topic's consume queue type has changed between plain and batch.
    type_changed: bool,
}

/// The new state of one group, to be applied on each shard.
pub struct GroupChange {
    pub name: Arc<str>,
    /// `None` if the group was deleted.
    pub group: Option<Arc<Group>>,
    pub roster: Option<Arc<Roster>>,
}

fn is_draining(topics: &TopicTable) -> bool {
    topics.get(DRAIN_TOPIC).is_some_and(|topic| topic.config.perm & perm::WRITE == 0)
}

impl Shard {
    pub fn set_topics(&self, topics: Arc<TopicTable>) {
        self.is_draining.set(is_draining(&topics));
        self.topic_ids.replace(topics.by_id.iter().flatten().map(|topic| topic.id).collect());
        self.topics.replace(topics);
    }

    pub fn set_groups(&self, groups: Arc<GroupTable>) {
        self.groups.replace(groups);
    }

    pub fn set_mappings(&self, mappings: Arc<MappingTable>) {
        self.mappings.replace(mappings);
    }

    pub fn set_group_filters(&self, filters: Arc<FilterTable>) {
        self.group_filters.replace(filters);
    }

    pub fn set_generations(&self, generations: Arc<Generations>) {
        self.generations.replace(generations);
    }

    /// Gives this shard's queues of `topics` their floors, after the generations have replaced `former`.
    pub async fn follow_floors(&self, former: &Generations, topics: &[Arc<str>]) {
        for (row, name) in topics.iter().enumerate() {
            let topic = self.topics.borrow().stored(name).cloned();
            if let Some(topic) = topic {
                self.set_floors(&topic, former.floors(name).map(|(queue, _)| queue));
            }
            yield_periodically(row, OFFSET_ROWS).await;
        }
    }

    /// `former` has the ids of the queues that may have lost their floors.
    fn set_floors(&self, topic: &Topic, former: impl Iterator<Item = u32>) {
        let table = self.generations.borrow().clone();
        let ids = former.chain(table.floors(&topic.name).map(|(queue, _)| queue));
        for key in ids.map(|queue| QueueKey { topic: topic.id, queue }).filter(|key| self.owner(*key) == self.id) {
            let floor = table.floor(&topic.name, key.queue);
            let raised = self.queues.get(key).filter(|queue| queue.floor() < floor);
            self.queues.set_floor(key, floor);
            // An ordered pop may wait behind a message that is dropped now.
            if let Some(queue) = raised {
                self.events().queue_changed(&queue);
            }
        }
    }

    /// This shard's queues of a topic, including those that a resize has removed.
    pub fn queues_of(&self, topic: TopicId) -> impl Iterator<Item = Rc<Queue>> {
        (0..self.queues.width(topic)).filter_map(move |queue| self.queues.get(QueueKey { topic, queue }))
    }

    pub fn set_config(&self, config: Arc<BrokerConfig>) {
        self.config.replace(config);
    }

    pub fn set_has_state_log(&self, has_state_log: bool) {
        self.has_state_log.set(has_state_log);
    }

    pub fn set_replicated(&self, is_replicated: bool) {
        self.is_replicated.set(is_replicated);
    }

    /// Iterates over all topics in id order, including unlisted ones. Deleted topics take no time. The iterator may be
    /// held across an await, whereas holding the table would make its next update copy it.
    pub fn each_topic(&self) -> impl Iterator<Item = Arc<Topic>> {
        let mut from = Bound::Unbounded;
        std::iter::from_fn(move || {
            let id = *self.topic_ids.borrow().range((from, Bound::Unbounded)).next()?;
            from = Bound::Excluded(id);
            self.topics.borrow().by_id(id).cloned()
        })
    }

    /// Waits until every shard, including this one, has removed the queue files of the topics whose deletion this shard
    /// has published.
    pub async fn await_queue_removal(&self) {
        for to in 0..self.shards {
            self.run_boxed(to, |owner| async move { owner.queues.deleted().await }).await;
        }
    }

    /// Applies topic changes to this shard's table, where requests see them at once. Pass the result to
    /// [`Shard::follow_topics`] to update the queues.
    pub fn change_topics(&self, changes: &[TopicChange]) -> TopicChangeEffects {
        let mut topics = self.topics.borrow_mut();
        let mut effects = TopicChangeEffects::default();
        let topics = Arc::make_mut(&mut topics);
        for change in changes {
            if let Some(topic) = &change.topic {
                let compacts = attributes::is_compaction(&topic.config);
                self.queues_of(topic.id).for_each(|queue| self.queues.set_compacts(&queue, compacts));
            }
            match (topics.change(change), &change.topic) {
                (_, None) => {
                    effects.deleted = true;
                    self.topic_ids.borrow_mut().remove(&change.id);
                    self.deleted_names.set(self.deleted_names.get() + 1);
                }
                (Some(old), Some(new)) => effects.type_changed |= old.form() != new.form(),
                (None, Some(_)) => _ = self.topic_ids.borrow_mut().insert(change.id),
            }
        }
        self.is_draining.set(is_draining(topics));
        effects
    }

    pub fn follow_topics(self: &Rc<Self>, changes: &[TopicChange], effects: TopicChangeEffects) {
        let topics = self.topics.borrow().clone();
        let gone = if effects.deleted { self.queues.drop_deleted(&topics) } else { Vec::new() };
        if effects.deleted {
            self.offsets.drop_deleted(&topics);
            self.rosters.drop_deleted(&topics);
        }
        if !gone.is_empty() {
            self.events().queues_deleted(gone.iter().map(|queue| queue.key).collect());
        }
        if effects.type_changed && self.is_slave() {
            let holding = self.queues.all_with_held_pulls();
            if self.queues.drop_changed(&topics) {
                self.dispatch_again();
            }
            let is_dropped = |queue: &&Rc<_>| self.queues.is_stale(queue);
            holding.iter().filter(is_dropped).for_each(|queue| self.release_held(queue));
        }
        // A recreated topic starts at offset 0. Respond to pulls held on the deleted topic, so that consumers drop
        // their stale offsets.
        for queue in &gone {
            self.release_held(queue);
        }
        for change in changes {
            if change.visible
                && let Some(topic) = &change.topic
            {
                self.offsets.drop_unknown(&topic.name);
            }
            // A slave can learn of a topic's floors before it has the topic.
            if let Some(topic) = &change.topic {
                self.set_floors(topic, std::iter::empty());
            }
            self.events().topic_changed(change.id, change.topic.as_deref());
        }
    }

    /// Returns the queue's first offset if its topic was recreated and the group consumed the deleted topic. Runs on
    /// the queue's owner shard.
    pub fn inherited_start(&self, key: QueueKey, group: &str) -> Option<u64> {
        let was_former_consumer =
            self.generations.borrow().was_former_consumer(&self.topics.borrow().by_id(key.topic)?.name, group);
        was_former_consumer.then(|| self.queues.get(key).map_or(0, |queue| queue.min()))
    }

    /// Resets a group to the start of a recreated topic's queue if the first `offset` that it pulls or commits there is
    /// past the start. A consumer that kept running during the recreation still has the deleted topic's offsets, and
    /// would skip messages. Runs on the queue's owner shard.
    pub fn reset_if_stale(&self, key: QueueKey, group: &str, offset: i64) {
        if self.generations.borrow().has_former_consumers()
            && !self.offsets.knows(key, group)
            && !self.is_slave()
            && let Some(start) = self.inherited_start(key, group).filter(|start| offset > *start as i64)
        {
            self.offsets.reset(key, group, start as i64);
        }
    }

    /// Applies group changes to this shard's tables.
    pub fn change_groups(&self, changes: &[GroupChange]) {
        let mut groups = self.groups.borrow_mut();
        let by_name = &mut Arc::make_mut(&mut groups).by_name;
        let mut deleted = Vec::new();
        for GroupChange { name, group, roster } in changes {
            self.rosters.set(name, roster.clone());
            self.follow_consume_rate(name, group.as_deref());
            match group {
                Some(group) => _ = by_name.insert(name.clone(), group.clone()),
                None => {
                    self.rosters.forget_skipped(name);
                    deleted.extend(by_name.remove(name));
                }
            }
        }
        self.deleted_names.set(self.deleted_names.get() + deleted.len() as u64);
        self.offsets.remove_uncommitted(deleted.iter().map(|group| &*group.name));
    }
}
