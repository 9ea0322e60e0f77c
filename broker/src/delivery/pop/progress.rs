//! Stores the progress of each revive queue as consumer offsets, on the shard that owns the queue.
//!
//! The offset of [`REVIVE_GROUP`] is ambiguous. Apache's broker and this module store the last processed record there,
//! but UringMQ's store formats 1 and 2 hold the next record to process. This module therefore also stores the next
//! record under a second group. Unless the two offsets agree, reading resumes at the ambiguous offset, which may repeat
//! one record but skips none.
use super::REVIVE_GROUP;
use uringmq_broker_rules::pop::resume::revive_offset;
use uringmq_broker_shard::Shard;
use uringmq_broker_shard::queue_info::bounds;
use uringmq_proto::types::QueueKey;

/// A second consumer group, whose offset is the next revive record to process. See [`revive_offset`].
pub(crate) const REVIVE_NEXT_GROUP: &str = "CID_RMQ_SYS_REVIVE_NEXT";

/// The queue offset of the first record that may not have been processed.
pub(crate) fn next(owner: &Shard, key: QueueKey) -> u64 {
    let (min, max) = bounds(owner, key);
    let Some(stored) = owner.offsets.get(key, REVIVE_GROUP) else { return min };
    let next = revive_offset(stored, owner.offsets.get(key, REVIVE_NEXT_GROUP));
    (next as u64).clamp(min, max)
}

pub(super) fn commit(owner: &Shard, key: QueueKey, next: u64) {
    for (group, offset) in [(REVIVE_GROUP, next.saturating_sub(1) as i64), (REVIVE_NEXT_GROUP, next as i64)] {
        let known = owner.offsets.get(key, group);
        if known != Some(offset) && (known.is_some() || next > 0) {
            owner.offsets.commit(key, group, offset);
        }
    }
}
