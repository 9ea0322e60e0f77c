//! Decides which waiting messages are *held*. With tiered storage, `admin tier undelete` can bring a deleted topic back
//! during a grace period. Until the deletion is final, the topic's timer, delayed and half messages are neither
//! delivered nor dropped: when one is due, its service stores a copy that waits again.
//!
//! A record belongs to a deleted topic if its log offset is below that of the deletion, and a copy's is not. So each
//! held copy keeps the offset from before the deletion in [`prop::HELD_FROM`], and never belongs to a recreated topic.
//! [`super::NewCopy`] sets that property, and removes it from the first copy that is no longer held.
use uringmq_broker_rules::copies::destination::next_due_while_held;
use uringmq_broker_shard::Shard;
use uringmq_proto::held;
use uringmq_proto::message::{self, prop};
use uringmq_proto::record::Record;
use uringmq_proto::types::PhyOffset;

/// Whether the commit log can have held copies. They can remain after a broker has stopped using its tier.
pub(super) fn may_have_held_copies(shard: &Shard) -> bool {
    shard.tier().is_some() || shard.generations.borrow().has_pasts()
}

/// The commit log offset that decides to which generation a record belongs.
pub(super) fn generation_offset(shard: &Shard, record: &Record<'_>) -> u64 {
    if may_have_held_copies(shard)
        && let Some(held_from) = held::original_offset(record)
    {
        return held_from;
    }
    record.phy_offset as u64
}

/// If a waiting record is held, returns the steady time until which it waits again when it is due.
pub(crate) fn held_until(shard: &Shard, record: &Record<'_>) -> Option<i64> {
    let tier = shard.tier()?;
    let generations = shard.generations.borrow();
    let phy = generation_offset(shard, record);
    let deleted_ms = generations.held_since(record.properties, phy, |topic, at| tier.is_final(topic, at))?;
    let topic = message::property(record.properties, prop::REAL_TOPIC)?;
    // A deletion and an undelete change the topic table and the generations one after the other. The message is held
    // while either says that its topic is gone.
    let is_gone = shard.topic(topic).is_none() || generations.is_orphan(topic, record.properties, PhyOffset(phy));
    if !is_gone {
        return None;
    }
    Some(next_due_while_held(deleted_ms, shard.steady_ms()))
}

pub(crate) fn is_held(shard: &Shard, record: &Record<'_>) -> bool {
    held_until(shard, record).is_some()
}
