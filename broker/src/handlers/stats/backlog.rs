//! The rules for computing a group's backlog, shared by the metrics, the broker report, consume statistics and expiry
//! warnings.
//!
//! A group's *lag* in a queue is the number of messages that it has yet to consume. Those that a member has received
//! already are *in flight*.
use crate::delivery::pop;
use crate::handlers::Services;
use std::sync::Arc;
use uringmq_broker_rules::metadata::attributes;
use uringmq_broker_rules::metadata::generations::Generations;
use uringmq_broker_rules::metadata::snapshot::{Group, Topic};
use uringmq_broker_rules::retention;
pub(super) use uringmq_broker_rules::retention::is_unsubscribed;
use uringmq_broker_shard::Shard;
use uringmq_broker_shard::base::pace::{STATISTICS_ROWS, yield_periodically};
use uringmq_broker_shard::queue_info::bounds;
use uringmq_monitor::report::Scope;
use uringmq_monitor::survey::Offset;
use uringmq_proto::names;
use uringmq_proto::types::QueueKey;

/// Whether to collect rows for `topic`. A single-topic report includes its POP retry topics, matched here by suffix;
/// false matches are dropped when the report is assembled.
pub(super) fn is_surveyed(scope: &Scope, topic: &str) -> bool {
    let may_retry =
        matches!(scope, Scope::Topic(only) if topic.starts_with(names::RETRY_PREFIX) && topic.ends_with(only));
    (scope.has_topic(topic) || may_retry) && !names::is_light_queue(topic)
}

/// As [`is_surveyed`], and false for a topic that clients cannot see.
pub(super) fn is_reported(shard: &Shard, topic: &Topic, scope: &Scope) -> bool {
    is_surveyed(scope, &topic.name) && shard.topics.borrow().get(&topic.name).is_some_and(|now| now.id == topic.id)
}

/// A group's progress in a queue, in queue offsets. POP acknowledgements can arrive out of order, so `consumed` is
/// computed such that the queue's max offset minus `consumed` is the lag.
pub(super) struct Position {
    pub consumed: u64,
    /// `consumed` plus the messages in flight.
    pub delivered: u64,
    /// The offset of the oldest message that is not consumed.
    pub oldest: u64,
}

/// Computes a group's progress on the queue's owner shard.
///
/// For a group that pulls, this is its committed offset and its last pull. Three things complicate it:
///
/// - An unordered pop advances the committed offset at once. So its messages lie *below* that offset, and are added
///   back to the lag until they are acknowledged.
/// - Messages above the committed offset can be acknowledged out of order, and are then no lag.
/// - Groups can share the name of a retry topic. The other groups' messages in it are *foreign*, and no lag either.
pub(super) async fn position(services: &Services, key: QueueKey, group: &Arc<str>) -> Position {
    let shard = &services.shard;
    let (min, end) = bounds(shard, key);
    let within = |offset: Option<i64>| (offset.unwrap_or(0) as u64).min(end);
    let committed = match &**group {
        // The broker's own reader of POP checkpoints.
        pop::REVIVE_GROUP => pop::progress::next(shard, key),
        _ => within(shard.offsets.get(key, group)),
    };
    let pulled = within(pulled_by_member(shard, key, group));
    let popped = pop::unacked(services.pop, key, group);
    // If the messages cannot be read, they count for this group.
    let foreign = pop::retry::count_foreign(shard, key, group, committed.max(min)).await.unwrap_or(0);
    let committed_or_acked = (committed + popped.acked_ahead).min(end);
    // The messages below `min` have expired, so they are no lag.
    let not_awaited = (committed_or_acked.max(min) + foreign).min(end);
    // An ordered pop does not advance the committed offset, so its messages in flight lie above that.
    let delivered_by_pops = committed_or_acked + foreign + popped.ordered;
    Position {
        // Popped messages count even below `min`, because they are stored again before their segment is deleted.
        consumed: not_awaited.saturating_sub(popped.below),
        delivered: pulled.max(delivered_by_pops).max(not_awaited).min(end),
        oldest: popped.oldest.unwrap_or(committed).min(committed),
    }
}

/// How far the group has pulled. Without a member nobody holds those messages, and the next one pulls them again.
pub(super) fn pulled_by_member(owner: &Shard, key: QueueKey, group: &str) -> Option<i64> {
    // Light queue groups (`%LMQ%...`) are never in the group table.
    if owner.groups.borrow().get(group).is_some_and(|group| group.online.is_none()) {
        return None;
    }
    owner.offsets.pull_offset(key, group)
}

/// Returns this shard's queues of a topic, including queues left over after the queue count was reduced.
pub(super) fn own_queues<'a>(owner: &'a Shard, topic: &Topic) -> impl Iterator<Item = QueueKey> + use<'a> {
    let id = topic.id;
    let count = owner.queues.width(topic.id).max(topic.config.read_queue_nums.max(0) as u32);
    (0..count).map(move |queue| QueueKey { topic: id, queue }).filter(move |key| owner.owner(*key) == owner.id)
}

/// Returns a row at the start of each of this shard's queues of `topic` that waits for a group in `scope`, although
/// that group has no offset there. So all messages of such a queue count as lag. `steps` counts the queues that the
/// caller's whole scan has visited, and paces it.
pub(super) async fn implied_offsets(owner: &Shard, topic: &Topic, scope: &Scope, steps: &mut usize) -> Vec<Offset> {
    let groups = awaited_groups(&owner.generations.borrow(), &topic.name, owner_of_retries(owner, topic));
    let mut rows = Vec::new();
    for group in groups.iter().filter(|group| scope.has_group(group)) {
        for key in own_queues(owner, topic) {
            yield_periodically(*steps, STATISTICS_ROWS).await;
            *steps += 1;
            if !owner.offsets.knows(key, group)
                && let Some(queue) = owner.queues.get(key)
            {
                let committed = Some(queue.min());
                rows.push(Offset { key, group: group.clone(), committed, pulled: 0, last_pull: None, oldest_ms: None });
            }
        }
    }
    rows
}

/// The groups that will read `topic` from its beginning, each once: those that consumed a deleted topic of this name,
/// and the one whose retry topic it is.
fn awaited_groups(generations: &Generations, topic: &str, of_retries: Option<Arc<str>>) -> Vec<Arc<str>> {
    let mut groups = Vec::from_iter(generations.former_consumers_of(topic).cloned());
    if let Some(group) = of_retries
        && !groups.contains(&group)
    {
        groups.push(group);
    }
    groups
}

/// The group whose retry topic this is, if the topic holds messages. They wait for that group even if it has no offset
/// there, as after a redrive to a group that pops and is stopped, or after a kill just behind its first POP retry.
fn owner_of_retries(owner: &Shard, topic: &Topic) -> Option<Arc<str>> {
    let after_prefix = topic.name.strip_prefix(names::RETRY_PREFIX)?;
    let name = pop::retry::sole_popping_group(owner, &topic.name).unwrap_or(after_prefix);
    let group = owner.groups.borrow().get(name)?.name.clone();
    let mut queues = own_queues(owner, topic).filter_map(|key| owner.queues.get(key));
    queues.any(|queue| queue.min() < queue.cq.max().0).then_some(group)
}

/// Whether `topic` is the parent topic of a lite group. Such a group subscribes to the parent, but has its offsets on
/// the lite topics.
pub(super) fn is_lite_parent(group: &Group, topic: &str) -> bool {
    attributes::lite_parent(&group.config.attributes) == Some(topic)
}

/// Returns the queue's topic if the group's offset in it means a lag. `None` for deleted, broadcasting or unsubscribed
/// groups.
pub(super) fn topic_consumed(owner: &Shard, key: QueueKey, group: &str) -> Option<Arc<Topic>> {
    let (topics, groups) = (owner.topics.borrow(), owner.groups.borrow());
    let topic = topics.by_id(key.topic)?;
    let has_left = match groups.get(group) {
        Some(group) => retention::has_left(group, &topic.name),
        // Light queue groups (`%LMQ%...`) are never in the group table.
        None => !names::is_light_queue(group),
    };
    (!has_left).then(|| topic.clone())
}

/// Returns the topic's name if retention can make the group lose messages of this queue: as [`topic_consumed`], but
/// `None` for internal or compacted topics.
pub(super) fn topic_at_risk(owner: &Shard, key: QueueKey, group: &str) -> Option<Arc<str>> {
    let topic = topic_consumed(owner, key, group)?;
    // Pending messages in internal topics are re-appended before their segment is deleted.
    let is_internal = names::is_send_forbidden(&topic.name) || topic.name.starts_with(names::SYSTEM_TOPIC_PREFIX);
    (!is_internal && !attributes::is_compaction(&topic.config)).then(|| topic.name.clone())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_topic_awaits_each_former_consumer_and_the_owner_of_its_retries_once() {
        let mut generations = Generations::default();
        generations.add_former_consumers(&"T".into(), [Arc::from("former")]);
        let awaited = |topic, of_retries: Option<&str>| awaited_groups(&generations, topic, of_retries.map(Arc::from));

        assert!(awaited("other", None).is_empty());
        assert_eq!(awaited("T", Some("former")), [Arc::<str>::from("former")]);
        assert_eq!(awaited("T", Some("owner")), ["former", "owner"].map(Arc::<str>::from));
    }
}
