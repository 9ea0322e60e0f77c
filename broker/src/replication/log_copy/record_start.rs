//! Finds the start of a record near an arbitrary log offset, without reading its segment from the beginning. A message's
//! body can look like a record, so a candidate counts only if its consume queue points to it.
use std::ops::Range;
use std::rc::Rc;
use uringmq_broker_shard::LogReader;
use uringmq_broker_shard::Shard;
use uringmq_broker_shard::queue_info::entry_at;
use uringmq_proto::record::{self, Found};
use uringmq_proto::types::{PhyOffset, QueueKey};

const STEP_BYTES: u64 = 256 * 1024;

/// Returns the offset of a record that lies within `range`, close to its end. The range must begin with a record and lie
/// in one segment. If the search fails, the result is its beginning.
pub(super) async fn near_end_of(shard: &Rc<Shard>, reader: &LogReader, range: Range<u64>) -> u64 {
    let limit = PhyOffset(range.end);
    let mut from = range.end;
    while from > range.start + STEP_BYTES {
        from -= STEP_BYTES;
        let Ok(bytes) = reader.read_range(PhyOffset(from), STEP_BYTES as usize, limit).await else { continue };
        let Some(head) = record::find_head(&bytes) else { continue };
        let at = PhyOffset(from + head as u64);
        let mut candidate = Vec::new();
        if reader.read_record(at, 0, limit, &mut candidate).await.is_ok() && is_queued(shard, at, &candidate).await {
            return at.0;
        }
    }
    range.start
}

async fn is_queued(shard: &Rc<Shard>, at: PhyOffset, candidate: &[u8]) -> bool {
    let Ok(Found::Record(record)) = record::parse(candidate, false) else { return false };
    let Some(topic) = shard.topics.borrow().stored(record.topic).map(|topic| topic.id) else { return false };
    let key = QueueKey { topic, queue: record.queue_id as u32 };
    let offset = record.queue_offset as u64;
    let look_up = move |owner: Rc<Shard>| async move {
        let queue = owner.queues.get(key)?;
        entry_at(&queue, offset).await.ok()?
    };
    shard.run_on(shard.owner(key), look_up).await.flatten().is_some_and(|entry| entry.phy == at)
}
