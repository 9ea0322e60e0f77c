//! Moves groups past the retries of messages that a limit or a purge has dropped. No read returns such a retry, but
//! until its group has passed it, it is kept as owed, and can count in the lag.
pub(crate) mod count;

use crate::delivery::pop::Pop;
use crate::delivery::pop::busy::Busy;
use std::sync::Arc;
use uringmq_broker_rules::metadata::snapshot::Topic;
use uringmq_broker_shard::Shard;
use uringmq_broker_shard::base::error::stopping;
use uringmq_broker_shard::queue_info::groups_of_topic;
use uringmq_broker_shard::queues::Queue;
use uringmq_proto::names;
use uringmq_proto::record::{self, Found};
use uringmq_proto::types::QueueKey;
use uringmq_runtime::{yield_if_needed, yield_to_io};
use uringmq_store::StoreError;

/// The retries that one step reads.
const STEP_ENTRIES: usize = 128;

/// Advances the offsets of the topic's groups in their retry topics, up to the first retry that is not dropped. May be
/// called on any shard of a master.
pub(crate) async fn pass_retries(pop: &Pop, topic: &Topic) -> Result<(), StoreError> {
    let shard = &pop.shard;
    for group in groups_of_topic(shard, topic.id).await {
        for key in retry_queues(shard, &group, topic) {
            let group = group.clone();
            let passed = pop.shards.run_on(shard.owner(key), move |pop| pass_queue(pop, key, group));
            passed.await.ok_or_else(stopping)??;
        }
        yield_if_needed().await;
    }
    Ok(())
}

/// The queues that can hold the group's retries of the topic.
fn retry_queues(shard: &Shard, group: &str, topic: &Topic) -> Vec<QueueKey> {
    let [v1, v2] = [false, true].map(|v2| names::pop_retry_topic(group, &topic.name, v2));
    let mut keys = Vec::new();
    for retries in [names::retry_topic(group), v1, v2].iter().filter_map(|name| shard.topic(name)) {
        let queues = 0..retries.config.read_queue_nums.max(0) as u32;
        keys.extend(queues.map(|queue| QueueKey { topic: retries.id, queue }));
    }
    keys
}

/// Stops if the group reads the queue meanwhile, because it then skips the dropped retries itself.
async fn pass_queue(pop: &'static Pop, key: QueueKey, group: Arc<str>) -> Result<(), StoreError> {
    let shard = &pop.shard;
    shard.caught_up().await;
    while !shard.stopping.is_closed()
        && let Some(queue) = shard.queues.get(key)
        && let Some(busy) = Busy::take_alone(pop, key, &group)
    {
        let committed = shard.offsets.get(key, &group);
        let from = queue.min().max(committed.unwrap_or(0) as u64);
        let next = end_of_step(shard, &queue, from).await?;
        let is_undisturbed = shard.queues.get(key).is_some() && shard.offsets.get(key, &group) == committed;
        if next == from || !is_undisturbed || !shard.offsets.commit(key, &group, next as i64) {
            break;
        }
        pass_ordered(pop, key, &group, next as i64);
        drop(busy);
        yield_to_io().await;
    }
    Ok(())
}

/// Ends the deliveries below `floor` of the group's ordered batch. Returns the group's offset if that has advanced: it
/// also passes the following messages that are acknowledged already.
pub(super) fn pass_ordered(pop: &Pop, key: QueueKey, group: &Arc<str>, floor: i64) -> Option<i64> {
    let next = pop.orders.drop_before(key, group, floor)?;
    pop.shard.offsets.advance(key, group, next).then_some(next)
}

/// The offset of the first retry from `from` on that is not dropped, or that is beyond one step.
async fn end_of_step(shard: &Shard, queue: &Queue, from: u64) -> Result<u64, StoreError> {
    let mut entries = Vec::new();
    if from < queue.cq.max().0 {
        shard.entries(queue, from, STEP_ENTRIES, &mut entries).await?;
    }
    let mut next = from;
    for entry in entries.iter().filter(|entry| !entry.is_hole()) {
        let bytes = shard.stored_message(entry.phy, entry.bytes).await?.unwrap_or_default();
        let Ok(Found::Record(record)) = record::parse(&bytes, false) else { break };
        if !shard.generations.borrow().has_dropped(&record) {
            break;
        }
        next = entry.end();
    }
    Ok(next)
}
