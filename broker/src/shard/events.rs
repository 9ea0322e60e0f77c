//! The calls from a shard's data path to the layers above it. `server` implements them.
use crate::metadata::snapshot::Topic;
use crate::shard::Shard;
use crate::shard::queues::Queue;
use futures_lite::future::BoxedLocal;
use std::rc::Rc;
use std::sync::Arc;
use uringmq_proto::types::{PhyOffset, QueueKey, TopicId};

pub(crate) type Repairing = flume::Receiver<Result<Option<Vec<u8>>, uringmq_store::StoreError>>;

pub(crate) trait ShardEvents {
    /// The commit log has new bytes for slaves.
    fn log_grew(&self, shard: &Shard);
    /// The queue in `Cursor::watched`, which is the timer queue, has new entries.
    fn watched_queue_grew(&self, shard: &Shard);
    /// Called when a queue has new entries, to wake waiting pops and lite topic subscribers. The shard wakes held pulls
    /// itself.
    fn queue_changed(&self, shard: &Shard, queue: &Queue);
    /// A topic was created or changed, or was deleted if `topic` is `None`.
    fn topic_changed(&self, shard: &Shard, id: TopicId, topic: Option<&Topic>);
    /// This shard has dropped these queues, because their topics were deleted.
    fn queues_deleted(&self, _shard: &Shard, _keys: Vec<QueueKey>) {}
    /// Called on each tick of the shard's timer.
    fn ticked(&self, shard: &Shard);
    /// Called after idle queues have released their memory, so that higher layers can release idle state too.
    fn rested(&self, shard: &Shard, now_ms: i64);
    /// The offsets that a group has acknowledged out of order. Its pulls and pops leave them out.
    fn acked_ahead(&self, _shard: &Shard, _key: QueueKey, _group: &Arc<str>) -> Vec<i64> {
        Vec::new()
    }
    /// A read has found a damaged record. The channel delivers an intact copy from another replica, or `None`.
    fn record_damaged(&self, _shard: &Shard, _at: PhyOffset, _bytes: u32) -> Repairing {
        flume::bounded(0).1
    }

    /// A pull has committed its group's first offset on a queue. The future ends when that offset survives a kill.
    fn start_committed(&self, _shard: Rc<Shard>) -> BoxedLocal<()> {
        Box::pin(async {})
    }

    /// A pull has consumed the pending offset reset of its group.
    fn reset_taken(&self, _shard: &Shard, _key: QueueKey, _group: &Arc<str>) {}
}
