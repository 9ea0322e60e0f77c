//! Empties the queues of a replica that hold only messages of a deleted topic. Runs on shard 0.
//!
//! A replica builds its queues from the log, which keeps a topic's records after its deletion. A queue is *outdated* if
//! its last message lies before that deletion. A deletion offset of 0 stands for a topic that was never deleted.
use crate::control::deletions_file;
use crate::replication::repair::Repair;
use hashbrown::HashSet;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;
use tracing::{info, warn};
use uringmq_broker_rules::metadata::snapshot::Topic;
use uringmq_broker_shard::Shard;
use uringmq_broker_shard::base::error::stopping;
use uringmq_broker_shard::base::pace::{OFFSET_ROWS, yield_periodically};
use uringmq_broker_shard::queue_info::entry_at;
use uringmq_proto::types::PhyOffset;
use uringmq_runtime::sleep;
use uringmq_store::StoreError;

/// The most topic and group names listed in one warning.
const EXAMPLES_MAX: usize = 10;
const POLL: Duration = Duration::from_millis(2);

/// Empties the queues whose messages all predate the last deletion of their topic. `begins` returns the commit log
/// offset of that deletion. Returns the topic of each emptied queue.
pub(crate) async fn empty_queues(
    repair: &Repair,
    begins: impl Fn(&str) -> u64 + Clone + Send + 'static,
) -> Result<Vec<Arc<Topic>>, StoreError> {
    let found = visit_outdated(&repair.shard, begins.clone(), Visit::Find).await?;
    if found.is_empty() {
        return Ok(found);
    }
    let names: Arc<HashSet<_>> = Arc::new(found.iter().map(|topic| topic.name.clone()).collect());
    // The queues go even if this fails, because a full disk must not keep deleted messages readable.
    let recorded = deletions_file::record(repair.control.local(), names.iter().map(|name| &**name), &begins).await;
    let of_recorded = move |topic: &str| if names.contains(topic) { begins(topic) } else { 0 };
    let emptied = visit_outdated(&repair.shard, of_recorded, Visit::Empty).await?;
    info!(queues = emptied.len(), "emptied queues of topics that the master has deleted");
    recorded.map(|()| emptied)
}

#[derive(Clone, Copy, PartialEq)]
enum Visit {
    Find,
    Empty,
}

/// Returns the topic of each outdated queue.
async fn visit_outdated(
    shard: &Rc<Shard>,
    begins: impl Fn(&str) -> u64 + Clone + Send + 'static,
    visit: Visit,
) -> Result<Vec<Arc<Topic>>, StoreError> {
    let of_owners = shard.run_on_all_at_once(move |owner| visit_own(owner, begins.clone(), visit)).await;
    Ok(of_owners.into_iter().collect::<Result<Vec<_>, _>>()?.concat())
}

async fn visit_own(
    owner: Rc<Shard>,
    begins: impl Fn(&str) -> u64,
    visit: Visit,
) -> Result<Vec<Arc<Topic>>, StoreError> {
    let mut outdated = Vec::new();
    for (index, queue) in owner.queues.all().into_iter().enumerate() {
        yield_periodically(index, OFFSET_ROWS).await;
        let begins = PhyOffset(begins(&queue.topic.name));
        let end = queue.cq.max();
        // Skip the queue unless the topic's last deletion (`begins`) lies within the retained, dispatched log. If the
        // deletion is earlier, expired messages may belong to the recreated topic. If it is later, messages of the
        // deleted topic may still arrive.
        let is_in_log = || owner.marks.min() < begins && begins <= owner.dispatch.at();
        if end.0 == 0 || !is_in_log() {
            continue;
        }
        let is_undeleted = owner.generations.borrow().undeleted(&queue.topic.name).is_some();
        let is_outdated = (queue.cq.min() == end && !is_undeleted)
            || entry_at(&queue, end.0 - 1).await?.is_some_and(|last| !last.is_hole() && last.phy < begins);
        // The queue may have been replaced or appended to during that read.
        let is_current = owner.queues.get(queue.key).is_some_and(|now| Rc::ptr_eq(&now, &queue));
        if is_outdated && is_current && queue.cq.max() == end && is_in_log() {
            outdated.push(queue.topic.clone());
            if visit == Visit::Empty {
                owner.offsets.remove_queue(queue.key);
                owner.queues.discard(queue, begins).await?;
            }
        }
    }
    Ok(outdated)
}

/// Waits until every shard has dispatched the currently readable log, including shards that are rebuilding queues.
pub(crate) async fn await_dispatch(shard: &Rc<Shard>) -> Result<(), StoreError> {
    let end = shard.marks.readable();
    while shard.run_on_all_at_once(move |each| async move { each.dispatch.at() < end }).await.contains(&true) {
        if shard.stopping.is_closed() {
            return Err(stopping());
        }
        sleep(POLL).await;
    }
    Ok(())
}

pub(crate) fn warn_of_kept<'a>(names: impl Iterator<Item = &'a Arc<str>> + Clone) {
    let count = names.clone().count();
    let examples = Vec::from_iter(names.take(EXAMPLES_MAX));
    if count > 0 {
        warn!(count, ?examples, "keeping topics and groups that the master lacks but is not known to have deleted");
    }
}
