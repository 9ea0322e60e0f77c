//! Saves the commit log offsets at which topics were deleted, so that recovery neither rebuilds their queues nor
//! assigns their records to recreated topics. Runs on shard 0.
//!
//! Record a deletion before removing a queue file. Otherwise recovery takes the queue for lost, and reads the whole log.
//!
//! The generations table has deletions too, but not those of lite topics, and recovery does not read it. The
//! *inventory* is the list of queues that each checkpoint saves; by it, recovery notices a lost queue.
use crate::control::Control;
use crate::control::rows_file::{RowsFile, Table};
use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;
use uringmq_base::shared_map::NameMap;
use uringmq_broker_shard::base::off_shard::run_off_shard;
use uringmq_broker_shard::base::pace::{STATISTICS_ROWS, yield_periodically};
use uringmq_broker_shard::periodic::Task;
use uringmq_broker_shard::writer::checkpoint::write_checkpoint;
use uringmq_proto::store_files;
use uringmq_store::StoreError;
use uringmq_store::derived::inventory;
use uringmq_store::state::deleted_topics;

/// The offset of a topic without a recorded deletion. No record lies before it.
const NEVER: u64 = 0;

#[derive(Default)]
pub(super) struct DeletionsFile {
    /// The commit log offset of each topic's last deletion.
    table: RefCell<NameMap<u64>>,
    file: RowsFile<NameMap<u64>>,
}

impl Table for NameMap<u64> {
    type Part = BTreeMap<String, u64>;
    fn row_count(&self) -> usize {
        self.len()
    }
    fn part(&self, names: &BTreeSet<Arc<str>>) -> Self::Part {
        names.iter().filter_map(|name| Some((name.to_string(), *self.get(name)?))).collect()
    }
}

pub(super) async fn load(control: &Control) -> Result<(), StoreError> {
    let shard = &control.shard;
    let deletions = &control.deletions_file;
    let saved = deleted_topics::read(&shard.io, &shard.config().store_root).await?;
    deletions.table.replace(saved.into_iter().map(|(name, at)| (name.into(), at)).collect());
    deletions.file.adopt(shard).await;
    Ok(())
}

/// The commit log offset of the topic's last recorded deletion, or [`NEVER`].
pub(crate) fn deleted_at(control: &Control, topic: &str) -> u64 {
    control.deletions_file.table.borrow().get(topic).copied().unwrap_or(NEVER)
}

/// Replaces the offset of a topic's last deletion, or removes it for [`NEVER`]. The next [`save`] makes it durable.
pub(crate) fn set(control: &Control, topic: Arc<str>, offset: u64) {
    let deletions = &control.deletions_file;
    deletions.table.borrow_mut().set(&topic, (offset != NEVER).then_some(offset));
    deletions.file.mark_changed([topic]);
}

/// Saves the commit log offset of each topic's deletion, unless a later one is recorded.
///
/// If the save fails, this discards the inventory and tries once more. The caller may remove the queues even after an
/// error: without an inventory, recovery does not look for them.
pub(crate) async fn record<'a>(
    control: &Control,
    topics: impl Iterator<Item = &'a str>,
    offset_of: impl Fn(&str) -> u64,
) -> Result<(), StoreError> {
    for (index, topic) in topics.enumerate() {
        yield_periodically(index, STATISTICS_ROWS).await;
        let offset = offset_of(topic);
        if offset > deleted_at(control, topic) {
            set(control, topic.into(), offset);
        }
    }
    if save(control).await.is_ok() {
        return Ok(());
    }
    // On a full disk, this may also free the blocks that the second attempt needs.
    inventory::discard(&control.shard.io, &control.shard.config().store_root).await?;
    save(control).await
}

/// Saves the recorded deletions that are not saved yet.
pub(crate) async fn save(control: &Control) -> Result<(), StoreError> {
    let _turn = control.deleted_turn.take().await;
    control.deletions_file.file.save(&control.remote, || control.deletions_file.table.borrow().clone()).await
}

pub(crate) fn count(control: &Control) -> usize {
    control.deletions_file.table.borrow().len()
}

/// Forgets the deletions that precede the start of the log, which then has no record of the deleted topic. A deletion
/// stays while the generations table has it too, because a replica may yet fetch older segments with such records.
pub(crate) async fn forget_expired(control: &Control) -> Result<(), StoreError> {
    let shard = &control.shard;
    let table = control.deletions_file.table.borrow().clone();
    let generations = shard.generations.borrow().clone();
    let log_min = shard.marks.min().0;
    let find = run_off_shard(table.len(), move || {
        let is_in_generations = |name: &str| generations.topic(name).phy > 0;
        let expired = table.iter().filter(|(name, offset)| **offset <= log_min && !is_in_generations(name));
        Vec::from_iter(expired.map(|(name, _)| name.clone()))
    });
    let expired = find.await;
    if expired.is_empty() {
        return Ok(());
    }
    // The last inventory may still list their queues, which would count as lost without the deletions. A new checkpoint
    // replaces it.
    write_checkpoint(shard).await?;
    for (index, name) in expired.into_iter().enumerate() {
        yield_periodically(index, STATISTICS_ROWS).await;
        // The topic may have been recreated and deleted again during the awaits.
        if deleted_at(control, &name) <= log_min {
            set(control, name, NEVER);
        }
    }
    save(control).await
}

/// Repeats a failed save until shutdown begins.
pub(super) async fn retry_periodically(control: &Control, period: Duration) {
    control.shard.every(Task::Save(store_files::DELETED_TOPICS.name()), || period, async || save(control).await).await;
}
