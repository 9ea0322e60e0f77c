//! `config/keptFiles.json`: the queues that have kept messages. One lost file shows as a gap among a queue's others. With
//! this list a start also notices that all are gone, as when their disk is not mounted. Runs on shard 0.
//!
//! A compaction topic needs no entry, because its configuration says that it has files.
use crate::Shard;
use std::rc::Rc;
use std::sync::Arc;
use uringmq_proto::store_files::KEPT_LIST;
use uringmq_store::StoreError;
use uringmq_store::state::small_file::SmallFile;

/// Each queue's topic and id, in order.
type Listed = Vec<(Arc<str>, u32)>;

/// Returns no queues if the file is missing or damaged.
pub(super) async fn load(shard: &Shard) -> Result<Listed, StoreError> {
    Ok(KEPT_LIST.load(&shard.io, &shard.config().store_root).await?.unwrap_or_default())
}

/// Saves the list if it has changed. Call before a segment is deleted, after a release, and before an undelete.
pub async fn save(shard: &Rc<Shard>) -> Result<(), StoreError> {
    let _turn = shard.checkpoint_turn.take().await;
    let list_own = |owner: Rc<Shard>| async move {
        let queues = owner.queues.all_with_kept_files().into_iter();
        let with_messages = queues.filter(|queue| !queue.compacts() && queue.kept_offsets().is_some());
        Ok(Listed::from_iter(with_messages.map(|queue| (queue.topic.name.clone(), queue.key.queue))))
    };
    let mut listed = shard.try_run_on_all(list_own).await?.concat();
    listed.sort_unstable();
    if listed == load(shard).await? {
        return Ok(());
    }
    KEPT_LIST.save(&shard.io, &shard.config().store_root, &listed).await
}
