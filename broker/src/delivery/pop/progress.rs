//! Stores the progress of each revive queue as consumer offsets, on the queue's owner.
//!
//! Apache's broker stores the offset of the last processed record under [`REVIVE_GROUP`], and resumes after it.
//! UringMQ's store formats 1 and 2 hold the offset of the next record there. A second offset distinguishes the two
//! conventions; without it, the record at the stored offset is read again.
use super::REVIVE_GROUP;
use crate::shard::Shard;
use crate::shard::queue_info::bounds;
use uringmq_proto::types::QueueKey;

/// The group whose offset is the next record to process. That offset is valid only if it is one more than the offset of
/// [`REVIVE_GROUP`].
pub(crate) const REVIVE_NEXT_GROUP: &str = "CID_RMQ_SYS_REVIVE_NEXT";

/// The queue offset of the first record that may not have been processed.
pub(crate) fn next(owner: &Shard, key: QueueKey) -> u64 {
    let (min, max) = bounds(owner, key);
    let Some(stored) = owner.offsets.get(key, REVIVE_GROUP) else { return min };
    let next = owner.offsets.get(key, REVIVE_NEXT_GROUP).filter(|next| next - 1 == stored);
    (next.unwrap_or(stored) as u64).clamp(min, max)
}

pub(super) fn commit(owner: &Shard, key: QueueKey, next: u64) {
    for (group, offset) in [(REVIVE_GROUP, next.saturating_sub(1) as i64), (REVIVE_NEXT_GROUP, next as i64)] {
        let known = owner.offsets.get(key, group);
        if known != Some(offset) && (known.is_some() || next > 0) {
            owner.offsets.commit(key, group, offset);
        }
    }
}
