//! Makes the local queues of a topic that was brought back begin where its messages in the tier end. Runs on shard 0.
//!
//! An undelete restores a deleted topic from the tier, which then serves its old messages. The generations table
//! records the end offset of each queue. New messages must continue there, on every replica and after every start.
use super::outdated;
use crate::control::deletions_file;
use crate::replication::repair::Repair;
use std::rc::Rc;
use tracing::warn;
use uringmq_broker_shard::Shard;
use uringmq_broker_shard::base::error::stopping;
use uringmq_broker_shard::queue_info::entry_at;
use uringmq_broker_shard::writer::kept_list;
use uringmq_proto::types::{PhyOffset, QueueKey, QueueOffset};
use uringmq_store::StoreError;

/// Call at the start, before the writer gets the queues' next offsets.
pub(crate) async fn start(repair: &Repair) -> Result<(), StoreError> {
    let shard = &repair.shard;
    let table = shard.generations.borrow().clone();
    let mut commit = 0;
    for (name, _) in table.deleted_topics().filter(|(name, _)| shard.topic(name).is_some()) {
        commit = table.undeleted(&name).map_or(commit, |undeleted| undeleted.commit.max(commit));
        continue_queues(repair, &name).await?;
    }
    // With an older manifest, a new master would move consumers past the messages that were brought back.
    if let Some(tier) = shard.tier()
        && let Err(error) = tier.read_up_to(commit).await
    {
        warn!(%error, "failed to read the tier's manifest; undeleted topics lack their history until that succeeds");
    }
    Ok(())
}

/// Does nothing for other topics. Can be repeated.
pub(crate) async fn continue_queues(repair: &Repair, name: &str) -> Result<(), StoreError> {
    let shard = &repair.shard;
    let Some(undeleted) = shard.generations.borrow().undeleted(name).cloned() else { return Ok(()) };
    if undeleted.at < shard.marks.min().0 {
        return Ok(()); // an empty queue may have had later messages
    }
    shard.barrier().await;
    let Some(topic) = shard.topics.borrow().stored(name).map(|topic| topic.id) else { return Ok(()) };
    // The list may still name the kept files of the deleted topic, which a start would then take for lost.
    if let Err(error) = kept_list::save(shard).await {
        warn!(%error, "failed to save the list of kept files");
    }
    let from = PhyOffset(undeleted.from);
    let mut is_rebuilding = false;
    for &(queue, end) in &undeleted.ends {
        let key = QueueKey { topic, queue };
        let is_compacted = undeleted.is_compacted;
        let begun = shard.run_on(shard.owner(key), move |owner| async move {
            let begun = begin(&owner, key, QueueOffset(end), from).await;
            if is_compacted && let Some(queue) = owner.queues.get(key) {
                owner.queues.kept_files(&queue).expect_all_below(end.min(queue.cq.min().0));
                owner.report_compacted(&queue);
            }
            begun
        });
        is_rebuilding |= begun.await.ok_or_else(stopping)??;
    }
    if is_rebuilding {
        deletions_file::record(repair.control.local(), [name].into_iter(), |_| from.0).await?;
        outdated::await_dispatch(shard).await?;
    }
    Ok(())
}

/// Whether this replica has yet to fetch compacted files of a topic that was brought back.
pub(crate) async fn lacks_files(shard: &Rc<Shard>, name: &str) -> bool {
    let Some(undeleted) = shard.generations.borrow().undeleted(name).cloned() else { return false };
    let Some(topic) = shard.topics.borrow().stored(name).map(|topic| topic.id) else { return false };
    let lacks_own = move |owner: Rc<Shard>| {
        let lacking = undeleted.ends.iter().find_map(|&(queue, end)| {
            let queue = owner.queues.get(QueueKey { topic, queue })?;
            let missing = queue.kept()?.damaged()?;
            (missing.start < end).then_some(queue)
        });
        if let Some(queue) = &lacking {
            owner.report_compacted(queue);
        }
        std::future::ready(lacking.is_some())
    };
    shard.run_on_all(lacks_own).await.contains(&true)
}

/// Makes a queue begin at `end`, without records from before `from`. Returns whether it has to be rebuilt for that: a
/// slave that catches up can dispatch new messages into the old queue before it applies the deletion.
async fn begin(owner: &Rc<Shard>, key: QueueKey, end: QueueOffset, from: PhyOffset) -> Result<bool, StoreError> {
    let Some(queue) = owner.queues.get_or_make(key, &owner.topics.borrow()) else { return Ok(false) };
    if queue.cq.begin_at(end) {
        return Ok(false);
    }
    let first = entry_at(&queue, queue.cq.min().0).await?;
    // A start continues an empty queue after its compacted files, which a kill may have left incomplete.
    let is_short = queue.cq.min() == queue.cq.max() && queue.cq.max() < end;
    if is_short || first.is_some_and(|first| !first.is_hole() && first.phy < from) {
        let queue = owner.queues.replace_with_empty(queue);
        queue.set_known_to(from);
        queue.cq.begin_at(end);
        owner.dispatch_again();
        return Ok(true);
    }
    // While the log begins at 0, recovery takes the padding before the first entry for entries.
    queue.cq.trim(from).await.map(|()| false)
}
