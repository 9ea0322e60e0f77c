//! The calls from a shard's data path to the layers above it. `server` implements them.
use crate::Shard;
use crate::queues::Queue;
use futures_lite::future::BoxedLocal;
use std::rc::Rc;
use std::sync::Arc;
use uringmq_broker_rules::metadata::snapshot::Topic;
use uringmq_broker_rules::retention::Occasion;
use uringmq_proto::types::{PhyOffset, QueueKey, TopicId};

pub type Repairing = flume::Receiver<Result<Option<Vec<u8>>, uringmq_store::StoreError>>;

#[derive(Clone, Copy, Debug)]
pub struct ExpiringSegment {
    /// The commit log offset at which the expiring segment ends.
    pub end: PhyOffset,
    pub occasion: Occasion,
    /// Whether pending messages may be copied. False while copies make up so much of the log that copying would free
    /// too little space.
    pub may_copy: bool,
    /// The disk is full, so pending messages that cannot be copied are dropped.
    pub may_drop: bool,
}

/// A callback that runs on shard 0 after the segment is deleted.
pub type Report = Box<dyn FnOnce(Rc<Shard>) + Send>;

pub struct Vacated {
    /// The size of the waiting messages that were stored again in the log.
    pub copied_bytes: u64,
    /// The size of the messages that were moved to kept files.
    pub kept_bytes: u64,
    /// The callback to run after the deletion, or the reason why the segment must be kept.
    pub outcome: Result<Report, String>,
}

/// What must stay of the messages in closed segments and kept files, if segments are deleted early.
#[derive(Default)]
pub struct Staying {
    /// The part that is still in the log.
    pub logged_bytes: u64,
    /// For the topics to which producers send.
    pub bytes_by_topic: Vec<(TopicId, u64)>,
}

pub trait ShardEvents {
    /// On shard 0: whether the replica group lets the segment that ends at `end` go. A forced one has not expired.
    fn permits_removal(&'static self, end: PhyOffset, is_forced: bool) -> BoxedLocal<bool>;
    /// On shard 0: measures what must stay below the log offset `closed_end`.
    fn measure_staying(&'static self, closed_end: PhyOffset) -> BoxedLocal<Result<Staying, uringmq_store::StoreError>>;
    /// On shard 0: moves what must stay out of the segment, and has the delivery services copy their waiting messages.
    fn vacate(&'static self, segment: ExpiringSegment) -> BoxedLocal<Vacated>;
    /// The commit log has new bytes for slaves.
    fn log_grew(&self);
    /// The queue in `Cursor::watched`, which is the timer queue, has new entries.
    fn watched_queue_grew(&self);
    /// Called when a queue has new entries, to wake waiting pops and lite topic subscribers. The shard wakes held pulls
    /// itself.
    fn queue_changed(&self, queue: &Queue);
    /// A topic was created or changed, or was deleted if `topic` is `None`.
    fn topic_changed(&self, id: TopicId, topic: Option<&Topic>);
    /// This shard has dropped these queues, because their topics were deleted.
    fn queues_deleted(&self, keys: Vec<QueueKey>);
    /// Called on each tick of the shard's timer.
    fn ticked(&self);
    /// Called after idle queues have released their memory, so that higher layers can release idle state too.
    fn rested(&self, now_ms: i64);
    /// The offsets that a group has acknowledged out of order. Its pulls and pops leave them out.
    fn acked_ahead(&self, key: QueueKey, group: &Arc<str>) -> Vec<i64>;
    /// A read has found a damaged record. The channel delivers an intact copy from another replica, or `None`.
    fn record_damaged(&self, at: PhyOffset, bytes: u32) -> Repairing;
    /// A pull has committed its group's first offset on a queue. The future ends when that offset survives a kill.
    fn start_committed(&'static self) -> BoxedLocal<()>;
    /// A pull has consumed the pending offset reset of its group.
    fn reset_taken(&self, key: QueueKey, group: &Arc<str>);
}
