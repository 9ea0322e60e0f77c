//! The group's id in the state log. Every snapshot has it.
use super::entry::Entry;
use crate::control::identity;
use uringmq_broker_rules::state_log::lines::Lines;
use uringmq_broker_shard::Shard;
use uringmq_proto::body::identity::RandomId;

pub(super) fn collect(shard: &Shard, lines: &mut Lines) {
    if let Some(id) = shard.config().group_ids.in_store.get() {
        lines.push(&Entry::GroupId(id));
    }
}

/// A store keeps the id that it has, because that may come from a later master than this entry.
pub(super) async fn apply(shard: &Shard, id: RandomId) {
    if shard.config().group_ids.in_store.get().is_none() {
        identity::adopt(shard, id).await;
    }
}
