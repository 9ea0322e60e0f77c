//! Finds the *readers* of each topic: the groups to which its messages are owed.
//!
//! A group reads a topic if it has an offset in any of its queues, because it may get the others at any time. It also
//! reads its own retry topic, a recreated topic that it consumed before, and all lite topics of the parent that it is bound
//! to, because its subscriptions are unknown while it is away.
use hashbrown::{HashMap, HashSet};
use std::rc::Rc;
use std::sync::Arc;
use uringmq_base::units::HOUR_MS;
use uringmq_broker_rules::metadata::attributes;
use uringmq_broker_rules::metadata::snapshot::Topic;
use uringmq_broker_rules::retention::has_left;
use uringmq_broker_shard::Shard;
use uringmq_broker_shard::base::pace::{STATISTICS_ROWS, yield_periodically};
use uringmq_proto::names;
use uringmq_proto::types::{QueueKey, TopicId};
use uringmq_store::StoreError;

type Groups = HashSet<Arc<str>>;

#[derive(Default)]
pub(super) struct Readers {
    by_topic: HashMap<TopicId, Groups>,
    /// The lite groups, by the parent's name.
    by_lite_parent: HashMap<Arc<str>, Groups>,
}

impl Readers {
    pub(super) async fn gather(shard: &Rc<Shard>) -> Result<Self, StoreError> {
        let mut readers = Readers::default();
        let found = shard.try_run_on_all(with_offsets).await?;
        for (index, (topic, group)) in found.into_iter().flatten().enumerate() {
            yield_periodically(index, STATISTICS_ROWS).await;
            readers.by_topic.entry(topic).or_default().insert(group);
        }
        let groups = shard.groups.borrow().clone();
        let generations = shard.generations.borrow().clone();
        for (index, group) in groups.by_name.values().enumerate() {
            yield_periodically(index, STATISTICS_ROWS).await;
            let retry_topic = names::retry_topic(&group.name);
            let retried = Some(&*retry_topic).filter(|name| !has_left(group, name));
            // These count whatever the group subscribes to just now, for as long as their deletion is remembered.
            let recreated = generations.formerly_consumed_by(&group.name).map(|topic| &**topic);
            for topic in recreated.chain(retried).filter_map(|name| shard.topic(name)) {
                readers.by_topic.entry(topic.id).or_default().insert(group.name.clone());
            }
            if let Some(parent) = attributes::lite_parent(&group.config.attributes) {
                readers.by_lite_parent.entry(parent.into()).or_default().insert(group.name.clone());
            }
        }
        Ok(readers)
    }

    pub(super) fn of(&self, topic: &Topic) -> impl Iterator<Item = &Arc<str>> {
        let bound = names::lite_parts(&topic.name).and_then(|(parent, _)| self.by_lite_parent.get(parent));
        self.by_topic.get(&topic.id).into_iter().chain(bound).flatten()
    }
}

/// The topics and groups of this shard's committed offsets that are in use.
async fn with_offsets(owner: Rc<Shard>) -> Result<HashSet<(TopicId, Arc<str>)>, StoreError> {
    let mut found = HashSet::new();
    // A removal moves the later rows down, so a scan from the end misses none.
    for index in (0..owner.offsets.count()).rev() {
        yield_periodically(index, STATISTICS_ROWS).await;
        if let Some((row, _)) = owner.offsets.metrics_row(index)
            && row.committed.is_some()
            && is_in_use(&owner, row.key, &row.group)
        {
            found.insert((row.key.topic, row.group));
        }
    }
    Ok(found)
}

/// A group that runs without a topic may only be starting, or be half deployed. So its offset is given up only when that
/// has lasted as long as the log keeps a message.
fn is_in_use(owner: &Shard, key: QueueKey, name: &str) -> bool {
    let (topics, groups) = (owner.topics.borrow(), owner.groups.borrow());
    let Some(topic) = topics.by_id(key.topic) else { return false };
    // Light queue groups (`%LMQ%...`) are never in the group table.
    let Some(group) = groups.get(name) else { return names::is_light_queue(name) };
    let has_left = has_left(group, &topic.name);
    let left_ms = owner.offsets.observe_leaving(key, name, has_left, owner.steady_ms());
    let is_given_up = has_left && left_ms >= i64::from(owner.config.borrow().file_reserved.hours()) * HOUR_MS;
    !is_given_up && !names::is_system_group(name)
}
