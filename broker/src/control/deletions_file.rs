//! Saves the commit log offsets at which topics were deleted, so that recovery neither rebuilds their queues nor
//! assigns their records to recreated topics. An offset stays in memory until a save has succeeded. Runs on shard 0.
use crate::control::Control;
use crate::control::persist::RETRY;
use crate::shard::Shard;
use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;
use tracing::debug;
use uringmq_proto::types::PhyOffset;
use uringmq_store::{StoreError, deleted_topics};

#[derive(Default)]
pub(super) struct DeletionsFile {
    unsaved: RefCell<BTreeMap<String, PhyOffset>>,
}

/// Saves the commit log offset (`deleted_at`) of each topic's last deletion.
pub(crate) async fn record<'a>(
    shard: &Shard,
    topics: impl Iterator<Item = &'a str>,
    deleted_at: impl Fn(&str) -> u64,
) -> Result<(), StoreError> {
    let deletions = topics.map(|topic| (topic.to_owned(), PhyOffset(deleted_at(topic))));
    shard.get::<Control>().deletions_file.unsaved.borrow_mut().extend(deletions);
    save(shard).await
}

/// Saves the recorded deletions that are not saved yet.
pub(crate) async fn save(shard: &Shard) -> Result<(), StoreError> {
    let control = shard.get::<Control>();
    let _turn = control.deleted_turn.take().await;
    let due = control.deletions_file.unsaved.borrow().clone();
    if !due.is_empty() {
        let deletions = due.iter().map(|(topic, at)| (topic.as_str(), *at));
        deleted_topics::note(&shard.io, &shard.config().store_root, deletions, shard.marks.min()).await?;
        control.deletions_file.unsaved.borrow_mut().retain(|topic, at| due.get(topic) != Some(&*at));
    }
    Ok(())
}

/// Repeats a failed save until shutdown begins.
pub(super) async fn retry_periodically(shard: Rc<Shard>) {
    while !shard.stopping.is_closed() {
        if let Err(error) = save(&shard).await {
            debug!(%error, "failed to record topic deletions; retrying");
        }
        shard.sleep(RETRY).await;
    }
}
