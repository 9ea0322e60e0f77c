//! Finds the commit log offset at which a queue begins. The tier needs it for a *late upload*, which adds the records
//! that a topic stored before it opted in. Earlier records with the queue's name belong to a deleted queue.
use std::rc::Rc;
use uringmq_broker_shard::Shard;
use uringmq_broker_shard::queue_info::entry_at;
use uringmq_proto::types::QueueKey;
use uringmq_tier::{QueueId, TierError};

/// The log offset of the queue's first entry, or `None` if it has none. Call on shard 0.
pub(super) async fn of(shard: Rc<Shard>, id: QueueId) -> Result<Option<u64>, TierError> {
    let topic = shard.topics.borrow().stored(&id.topic).map(|topic| topic.id);
    let Some(key) = topic.map(|topic| QueueKey { topic, queue: id.queue }) else { return Ok(None) };
    let first = move |owner: Rc<Shard>| async move {
        let Some(queue) = owner.queues.get(key) else { return Ok(None) };
        // The manifest still has a queue of this name that is not this one.
        if queue.tier_row().is_none() && owner.tier().is_some_and(|tier| tier.row(&id.topic, id.queue).is_some()) {
            return Err(TierError::Unavailable(
                format!("the deletion of topic {} is not committed yet", id.topic).into(),
            ));
        }
        let entry = entry_at(&queue, queue.cq.min().0).await;
        let entry = entry.map_err(|error| TierError::File(format!("read a queue of {}: {error}", id.topic).into()))?;
        Ok(entry.map(|entry| entry.phy.0))
    };
    shard.run_on(shard.owner(key), first).await.ok_or(TierError::Stopping)?
}
