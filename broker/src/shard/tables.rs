//! Applies topic and group changes to a shard's copy of the metadata, and to its queues, consumer offsets and held
//! pulls.
use crate::metadata::roster::Roster;
use crate::metadata::snapshot::{Group, TopicChange, TopicTable};
use crate::shard::Shard;
use std::rc::Rc;
use std::sync::Arc;
use uringmq_proto::names::{DRAIN_TOPIC, perm};
use uringmq_proto::types::QueueKey;

/// The effects of topic changes that must still be applied to the shard's queues.
#[derive(Clone, Copy, Default)]
pub(crate) struct TopicChangeEffects {
    deleted: bool,
    /// A topic's consume queue type has changed between plain and batch.
    type_changed: bool,
}

/// The new state of one group, to be applied on each shard.
pub(crate) struct GroupChange {
    pub name: Arc<str>,
    /// `None` if the group was deleted.
    pub group: Option<Arc<Group>>,
    pub roster: Option<Arc<Roster>>,
}

fn is_draining(topics: &TopicTable) -> bool {
    topics.get(DRAIN_TOPIC).is_some_and(|topic| topic.config.perm & perm::WRITE == 0)
}

impl Shard {
    pub(crate) fn set_topics(&self, topics: Arc<TopicTable>) {
        self.is_draining.set(is_draining(&topics));
        self.topics.replace(topics);
    }

    /// Applies topic changes to this shard's table, where requests see them at once. Pass the result to
    /// [`Shard::follow_topics`] to update the queues.
    pub(crate) fn change_topics(&self, changes: &[TopicChange]) -> TopicChangeEffects {
        let mut topics = self.topics.borrow_mut();
        let mut effects = TopicChangeEffects::default();
        let topics = Arc::make_mut(&mut topics);
        for change in changes {
            match (topics.change(change), &change.topic) {
                (_, None) => effects.deleted = true,
                (Some(old), Some(new)) => effects.type_changed |= old.form() != new.form(),
                (None, Some(_)) => {}
            }
        }
        self.is_draining.set(is_draining(topics));
        effects
    }

    pub(crate) fn follow_topics(self: &Rc<Self>, changes: &[TopicChange], effects: TopicChangeEffects) {
        let topics = self.topics.borrow().clone();
        let gone = if effects.deleted { self.queues.drop_deleted(&topics) } else { Vec::new() };
        if effects.deleted {
            self.offsets.drop_deleted(&topics);
        }
        if effects.type_changed && self.is_slave() {
            let holding = self.queues.all_holding();
            if self.queues.drop_changed(&topics) {
                self.dispatch_again();
            }
            let is_dropped = |queue: &&Rc<_>| self.queues.has_replaced(queue);
            holding.iter().filter(is_dropped).for_each(|queue| self.release_held(queue));
        }
        // A recreated topic starts at offset 0. Respond to pulls held on the deleted topic, so that consumers drop
        // their stale offsets.
        for queue in &gone {
            self.release_held(queue);
        }
        for change in changes {
            if let Some(topic) = change.topic.as_ref().filter(|_| change.visible) {
                self.offsets.drop_unknown(&topic.name);
            }
            self.events.topic_changed(self, change.id, change.topic.as_deref());
        }
    }

    /// Returns the queue's first offset if its topic was recreated and the group consumed the deleted topic. Runs on
    /// the queue's owner shard.
    pub(crate) fn inherited_start(&self, key: QueueKey, group: &str) -> Option<u64> {
        let was_former_consumer =
            self.generations.borrow().was_former_consumer(&self.topics.borrow().by_id(key.topic)?.name, group);
        was_former_consumer.then(|| self.queues.get(key).map_or(0, |queue| queue.min()))
    }

    /// Resets a group to the start of a recreated topic's queue if the first `offset` that it pulls or commits there is
    /// past the start. A consumer that kept running during the recreation still has the deleted topic's offsets, and
    /// would skip messages. Runs on the queue's owner shard.
    pub(crate) fn reset_if_stale(&self, key: QueueKey, group: &str, offset: i64) {
        if self.generations.borrow().has_former_consumers()
            && !self.offsets.knows(key, group)
            && !self.is_slave()
            && let Some(start) = self.inherited_start(key, group).filter(|start| offset > *start as i64)
        {
            self.offsets.reset(key, group, start as i64);
        }
    }

    /// Applies group changes to this shard's tables.
    pub(crate) fn change_groups(&self, changes: &[GroupChange]) {
        let mut groups = self.groups.borrow_mut();
        let by_name = &mut Arc::make_mut(&mut groups).by_name;
        for GroupChange { name, group, roster } in changes {
            self.rosters.set(name, roster.clone());
            self.follow_consume_rate(name, group.as_deref());
            match group {
                Some(group) => by_name.insert(name.clone(), group.clone()),
                None => {
                    self.rosters.forget_skipped(name);
                    by_name.remove(name)
                }
            };
        }
    }
}
