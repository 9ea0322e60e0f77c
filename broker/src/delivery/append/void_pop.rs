//! Recognises *void* POP checkpoints: those whose topic or group was deleted after the pop, or whose backlog was
//! skipped. Their messages are never revived.
//!
//! They must not be copied to the end of the log. A deletion can be forgotten once the log has passed it, and the copy
//! would then revive messages of a new topic with the same name.
use uringmq_broker_rules::pop::record::{CHECK_POINT_TAG, recorded_pop_ms};
use uringmq_broker_shard::Shard;
use uringmq_proto::body::pop::CheckPoint;
use uringmq_proto::fastjson;
use uringmq_proto::message::{self, prop};
use uringmq_proto::record::Record;
use uringmq_proto::types::PhyOffset;

/// The steady time of the pop, from its wall time. For a checkpoint without a [`recorded_pop_ms`].
pub(crate) fn estimated_pop_ms(shard: &Shard, record: &Record<'_>, c: &CheckPoint) -> i64 {
    shard.steady_of(c.pop_ms, PhyOffset(record.phy_offset as u64))
}

/// Whether the checkpoint of a pop at the steady time `popped_ms` is void.
pub(crate) fn is_void(shard: &Shard, c: &CheckPoint, popped_ms: i64) -> bool {
    let generations = shard.generations.borrow();
    // If revival is configured to go on without a group, only the deletion of the topic counts for a missing group.
    let ignores_group = !shard.config.borrow().pop_revive_needs_group && shard.groups.borrow().get(&c.group).is_none();
    let void_before_ms =
        if ignores_group { generations.topic(&c.topic).ms } else { generations.void_before_ms(&c.topic, &c.group) };
    popped_ms < void_before_ms
}

/// Whether this record, which waits for a revive queue, is a void checkpoint.
pub(super) fn is_void_record(shard: &Shard, record: &Record<'_>) -> bool {
    if message::property(record.properties, prop::TAGS) != Some(CHECK_POINT_TAG) {
        return false;
    }
    let Ok(check_point) = fastjson::from_slice::<CheckPoint>(record.body) else { return false };
    let popped_ms = recorded_pop_ms(record).unwrap_or_else(|| estimated_pop_ms(shard, record, &check_point));
    is_void(shard, &check_point, popped_ms)
}
