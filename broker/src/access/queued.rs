//! Distinguishes a stored record from a forged record embedded in a message. The commit log has no index of record
//! boundaries, so the check uses the consume queue.
use std::rc::Rc;
use uringmq_broker_shard::Shard;
use uringmq_proto::record::{self, Found};
use uringmq_proto::types::{QueueKey, QueueOffset};
use uringmq_store::StoreError;

/// Whether the consume queue entry at the record's topic, queue id and queue offset points back at the record.
pub(super) async fn is_in_its_queue(shard: &Rc<Shard>, bytes: &[u8]) -> Result<bool, StoreError> {
    let Ok(Found::Record(record)) = record::parse(bytes, false) else { return Ok(false) };
    let Some(topic) = shard.topic(record.topic) else { return Ok(false) };
    let key = QueueKey { topic: topic.id, queue: record.queue_id as u32 };
    let (phy, offset) = (record.phy_offset as u64, record.queue_offset as u64);
    let found = shard.run_on(shard.owner(key), move |owner| async move {
        owner.caught_up().await;
        let mut entries = Vec::new();
        if let Some(queue) =
            owner.queues.get(key).filter(|queue| (queue.cq.min().0..queue.cq.max().0).contains(&offset))
        {
            queue.cq.read(QueueOffset(offset), 1, &mut entries).await?;
        }
        Ok(entries.first().is_some_and(|entry| entry.phy.0 == phy))
    });
    found.await.unwrap_or(Ok(false))
}
