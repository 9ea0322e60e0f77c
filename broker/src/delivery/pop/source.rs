//! Locates a popped message, even after its commit log segment has expired. The message is then in the revive topic
//! record that wraps its copy, or in the kept files of its queue.
use crate::delivery::pop::Pop;
use uringmq_broker_rules::metadata::snapshot::Topic;
use uringmq_broker_rules::pop::lease::Carried;
use uringmq_broker_shard::Shard;
use uringmq_broker_shard::base::error::stopping;
use uringmq_broker_shard::queue_info::entry_from;
use uringmq_broker_shard::queues::Queue;
use uringmq_proto::queue_entry::Entry;
use uringmq_proto::record::{self, Found};
use uringmq_proto::types::{PhyOffset, QueueKey};
use uringmq_store::StoreError;

/// The consume queue entry of a message, if the queue still has it. Call on the queue's owner.
pub(super) async fn entry(owner: &Shard, key: QueueKey, offset: i64) -> Result<Option<Entry>, StoreError> {
    let (Some(queue), Ok(offset)) = (owner.queues.get(key), u64::try_from(offset)) else { return Ok(None) };
    Ok(entry_from(owner, &queue, offset).await?.filter(|entry| entry.base <= offset && !entry.is_hole()))
}

/// Whether the message is no longer stored locally, and can be read only from tiered storage. Call on the queue's
/// owner.
pub(super) fn is_tiered(owner: &Shard, key: QueueKey, offset: i64) -> bool {
    owner.queues.get(key).is_some_and(|queue| (queue.min()..queue.local_min()).contains(&(offset as u64)))
}

/// Reads the original record of a popped message. If the message was copied out of an expiring segment, `carried`
/// locates the copy to read. Call on the queue's owner.
pub(super) async fn read(
    owner: &Shard,
    key: QueueKey,
    offset: i64,
    carried: Option<Carried>,
) -> Result<Option<Vec<u8>>, StoreError> {
    if let Some(bytes) = read_carried(owner, carried).await? {
        return Ok(Some(bytes));
    }
    read_from_queue(owner, key, offset).await
}

/// Reads the record at a queue offset, from the commit log, the kept files or tiered storage. Call on the queue's
/// owner.
pub(crate) async fn read_from_queue(owner: &Shard, key: QueueKey, offset: i64) -> Result<Option<Vec<u8>>, StoreError> {
    loop {
        let rounds = owner.queues.keeping_rounds();
        let Some(entry) = entry(owner, key, offset).await? else { return Ok(None) };
        let record = owner.stored_records([(entry.phy, entry.bytes)].into_iter()).await.remove(0)?;
        if record.is_some() || owner.queues.keeping_rounds() == rounds {
            return Ok(record);
        }
    }
}

pub(super) async fn read_carried(shard: &Shard, carried: Option<Carried>) -> Result<Option<Vec<u8>>, StoreError> {
    let Some(Carried { from, to }) = carried else { return Ok(None) };
    let Some(bytes) = shard.stored_record(PhyOffset(to), 0).await? else { return Ok(None) };
    let Ok(Found::Record(carrier)) = record::parse(&bytes, false) else { return Ok(None) };
    Ok((log_offset(carrier.body) == Some(from)).then(|| carrier.body.to_vec()))
}

/// Returns the commit log offset field of an encoded record.
pub(crate) fn log_offset(bytes: &[u8]) -> Option<u64> {
    let Ok(Found::Record(record)) = record::parse(bytes, false) else { return None };
    Some(record.phy_offset as u64)
}

/// Finds the message that was stored at `phy`, an offset in a deleted segment. Searches the kept files of `topic`
/// and the copies of leased messages. May be called on any shard.
pub(crate) async fn find_expired(pop: &Pop, topic: Option<&Topic>, phy: u64) -> Result<Option<Vec<u8>>, StoreError> {
    let topic = topic.map(|topic| topic.id);
    for owner in 0..pop.shard.shards {
        let found = pop.shards.run_on(owner, move |pop| async move {
            let own = topic.into_iter().flat_map(|topic| pop.shard.queues_of(topic));
            for queue in own.filter(|queue| queue.kept_offsets().is_some()) {
                if let Some(bytes) = search(&pop.shard, &queue, phy).await? {
                    return Ok(Some(bytes));
                }
            }
            read_carried(&pop.shard, pop.leases.carried(phy)).await
        });
        if let Some(bytes) = found.await.ok_or_else(stopping)?? {
            return Ok(Some(bytes));
        }
    }
    Ok(None)
}

/// Finds the queue's record with the commit log offset `phy`. Binary search works because log offsets ascend within a
/// queue.
async fn search(owner: &Shard, queue: &Queue, phy: u64) -> Result<Option<Vec<u8>>, StoreError> {
    let mut low = queue.min();
    let mut high = queue.cq.max().0;
    while low < high {
        let middle = low.midpoint(high);
        let bytes = match entry_from(owner, queue, middle).await? {
            Some(entry) => owner.stored_record(entry.phy, entry.bytes).await?,
            None => None,
        };
        match bytes.as_deref().and_then(log_offset) {
            Some(at) if at == phy => return Ok(bytes),
            Some(at) if at < phy => low = middle + 1,
            _ => high = middle,
        }
    }
    Ok(None)
}
