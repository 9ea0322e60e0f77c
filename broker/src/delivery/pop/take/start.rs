//! Decides where a group's pops begin in a queue. Runs on the queue's owner.
use super::{Attempt, Target};
use crate::delivery::pop::{Pop, position};
use uringmq_broker_rules::pop::read::Mode;
use uringmq_broker_shard::Shard;
use uringmq_broker_shard::base::error::BrokerError;
use uringmq_broker_shard::time_search::offset_at_creation;
use uringmq_proto::receipt::Source;
use uringmq_proto::types::QueueOffset;
use uringmq_store::StoreError;

/// Returns where the pop reads. The group's first pop stores an initial offset for every queue that it covers, even if
/// it takes nothing there. Otherwise the initial offset would follow the end of the queue, and skip messages sent
/// meanwhile.
pub(super) async fn pop_offset(pop: &Pop, attempt: &Attempt, target: &Target) -> Result<i64, BrokerError> {
    let key = target.key();
    let group = &attempt.group.name;
    if let Some(offset) = position(pop, key, group) {
        return Ok(offset);
    }
    let start = start_offset(&pop.shard, attempt, target).await?;
    // Another pop or a reset may have stored an offset during the read.
    let stored = position(pop, key, group);
    if stored.is_none() && attempt.mode != Mode::Peek {
        pop.shard.offsets.set(key, group, start);
    }
    Ok(stored.unwrap_or(start))
}

/// The queue offset at which a group that has no consumer offset would start now.
async fn start_offset(shard: &Shard, attempt: &Attempt, target: &Target) -> Result<i64, BrokerError> {
    let key = target.key();
    let Some(queue) = shard.queues.get(key) else { return Ok(0) };
    let min = queue.cq.min().0;
    let max = queue.cq.max().0;
    // A group that consumed a deleted topic of this name reads the new one from its start, as does any reader of a
    // retry topic. Unlike `min`, `queue.min()` includes the messages in compacted files and in the tier.
    let was_former_consumer = shard.generations.borrow().was_former_consumer(&target.topic.name, &attempt.group.name);
    if attempt.from_min || was_former_consumer || target.source != Source::Topic {
        return Ok(queue.min() as i64);
    }
    // Start at offset 0 if that message still counts as in memory by the Apache broker's rule.
    let mut first = Vec::new();
    if min == 0 && max > 0 && shard.config.borrow().pop_from_first_in_memory {
        queue.cq.read(QueueOffset(0), 1, &mut first).await.map_err(|e: StoreError| BrokerError::from(e))?;
    }
    if first.first().is_some_and(|entry| shard.is_hot(&shard.config.borrow(), entry.phy)) {
        return Ok(0);
    }
    // Apache's broker starts at the last message, whatever has been sent since the group's creation.
    let last = max.saturating_sub(1);
    let at_creation = Box::pin(offset_at_creation(shard, &queue, &attempt.group)).await?;
    Ok(at_creation.map_or(last, |offset| offset.min(last)) as i64)
}
