//! Applies topic deletions from the state log. Also restores a topic's queues if the record of its deletion was lost,
//! for example in a failover.
//!
//! Two files record deletions. The generations table is replicated, and says what the group has deleted.
//! `deletedTopics.json` is local, and says which queues this broker has removed. Where only the local file has a
//! deletion, [`undo`] rebuilds the queues; where only the table has it, [`restore_file`] empties them.
use super::StateLog;
use super::position::{self, Position};
use crate::control::making::{self, ids_of};
use crate::control::{self, Control, deletions_file, generations};
use crate::delivery::lite::expiry;
use crate::delivery::pop::Pop;
use crate::metadata::attributes;
use crate::metadata::generations::Generations;
use crate::metadata::generations::remains::Remains;
use crate::replication::election::qualify;
use crate::replication::repair::outdated;
use crate::shard::Shard;
use crate::shard::queue_info::{Wanted, facts_of, groups_of_topic};
use crate::writer::checkpoint::write_checkpoint;
use hashbrown::HashSet;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::Arc;
use tracing::{info, warn};
use uringmq_proto::message::{self, prop};
use uringmq_proto::names;
use uringmq_proto::types::{PhyOffset, QueueKey};
use uringmq_store::StoreError;
use uringmq_store::derived::consume_queue::QueueType;

/// Runs `deletion` on a master, with the names of `topics` saved to disk for its duration. A broker that crashes
/// meanwhile needs them to finish or undo the deletion.
pub(crate) async fn with_intent<T>(
    shard: &Shard,
    topics: &[Arc<str>],
    remains: Vec<Remains>,
    deletion: impl Future<Output = T>,
) -> T {
    let listed = topics.iter().filter(|name| !shard.is_slave() && shard.topic(name).is_some());
    let listed: Vec<_> = listed.filter(|name| names::lite_parts(name).is_none()).cloned().collect();
    if listed.is_empty() {
        return deletion.await;
    }
    // A failure to save the names is only logged, because a full disk must not prevent the deletion.
    let begin = |position: &mut Position| {
        position.deleting.extend(listed.iter().cloned());
        position.remains.clone_from(&remains);
    };
    let end = |position: &mut Position| {
        position.deleting.retain(|name| !listed.contains(name));
        position.remains.clear();
    };
    let begun = position::amend(shard, begin).await;
    let outcome = deletion.await;
    let ended = position::amend(shard, end).await;
    if let Err(error) = begun.and(ended) {
        warn!(%error, "failed to save the intent to delete topics");
    }
    outcome
}

/// Finishes the deletion of `topics` that a kill has interrupted. Call on a starting master.
pub(super) async fn finish(shard: &Rc<Shard>, topics: Vec<Arc<str>>, remains: Vec<Remains>) -> Result<(), StoreError> {
    let mut all = topics.clone();
    let mut consumers = Vec::new();
    for name in topics.iter().filter(|name| !name.starts_with(names::RETRY_PREFIX)) {
        all.extend(shard.get::<Control>().topics.borrow().lites_of(name).map(|queue| queue.name.clone()));
        let Some(id) = shard.topics.borrow().stored(name).map(|topic| topic.id) else { continue };
        consumers.push((name.clone(), groups_of_topic(shard, id).await));
    }
    let next = generations::next(shard);
    apply(shard, all, next.phy).await?;
    let end = move |table: &mut Generations| {
        table.finish_deletion(topics, &remains, next);
        for (topic, groups) in consumers {
            table.add_former_consumers(&topic, groups);
        }
    };
    generations::change(shard, end).await;
    Ok(())
}

/// As [`finish`], on a master that had no state log. A topic that is still in the table is whole, and stays.
pub(super) async fn finish_unlogged(shard: &Rc<Shard>) -> Result<(), StoreError> {
    let Position { next, mut deleting, remains, .. } = position::saved(shard);
    deleting.retain(|name| shard.get::<Control>().topics.borrow().get(name).is_none());
    if next.is_none() && !deleting.is_empty() && !shard.is_slave() {
        finish(shard, Vec::from_iter(deleting), remains).await?;
        generations::save_or_warn(shard).await;
    }
    Ok(())
}

/// Applies a logged deletion of topics. Messages from log offset `begins` on belong to recreated topics, and are kept.
pub(super) async fn apply(shard: &Rc<Shard>, topics: Vec<Arc<str>>, begins: u64) -> Result<(), StoreError> {
    unlist(shard, &topics).await;
    // If the log is truncated, this table shows which deletions to undo.
    generations::save_or_warn(shard).await;
    // Dispatch may already have replaced the queues of a recreated topic, so record those too.
    making::record(shard, &topics, |_| begins).await;
    let deleted: Arc<HashSet<_>> = Arc::new(topics.iter().cloned().collect());
    empty_queues(shard, move |topic| if deleted.contains(topic) { begins } else { 0 }).await?;
    // On a slave, the first message of a recreated lite topic may be on its way.
    if shard.is_slave() { Ok(()) } else { forget_unused_lites(shard, &topics).await }
}

/// Removes the lite topics among `topics` that have no queue. The replay of their offsets has registered them again.
async fn forget_unused_lites(shard: &Rc<Shard>, topics: &[Arc<str>]) -> Result<(), StoreError> {
    let lites = ids_of(shard, topics.iter().map(|name| &**name).filter(|name| names::lite_parts(name).is_some()));
    let keys = lites.iter().map(|id| QueueKey { topic: *id, queue: 0 }).collect();
    let queues = facts_of(shard, keys, None, Wanted::default()).await?;
    let unused = queues.into_iter().filter(|(_, facts)| facts.max == 0);
    let unused: Vec<_> = unused.filter_map(|(key, _)| shard.topics.borrow().by_id(key.topic).cloned()).collect();
    let control = shard.get::<Control>();
    control.topics.borrow_mut().delete(unused.iter().map(|topic| &*topic.name), shard.now_ms());
    control.publish_topics(shard);
    Ok(())
}

/// Hides deleted topics from clients, and removes their consumer offsets and ordered pop state. The topics keep their
/// internal ids: if a topic was recreated, its new messages may already await dispatch under the same id.
pub(super) async fn unlist(shard: &Rc<Shard>, topics: &[Arc<str>]) {
    let control = shard.get::<Control>();
    let now_ms = shard.now_ms();
    if control.mappings.borrow_mut().remove(topics.iter().map(|name| &**name), now_ms) {
        control.mappings_copied(shard);
    }
    let unlisted: Vec<_> = topics.iter().filter(|name| control.topics.borrow_mut().unlist(name, now_ms)).collect();
    if !unlisted.is_empty() {
        info!(topics = ?unlisted, "applied the deletion of topics");
        let _ = control.topics_removed(shard, topics);
    }
    // Also drop the offsets that were loaded without a matching topic. They exist if, before a restart, the topic file
    // was saved after the deletion but the offset file was not.
    for name in topics {
        shard.offsets.drop_unknown(name);
    }
    let ids = ids_of(shard, topics.iter().map(|name| &**name));
    let remove_rows = move |owner: Rc<Shard>| {
        owner.offsets.remove_topics(&ids);
        owner.get::<Pop>().orders.retain(|key, _, _| !ids.contains(&key.topic));
        let holding = owner.queues.all_holding();
        holding.iter().filter(|queue| ids.contains(&queue.key.topic)).for_each(|queue| owner.release_held(queue));
        async {}
    };
    shard.run_on_all_at_once(remove_rows).await;
}

/// Like [`outdated::empty_queues`], but also deletes the emptied lite topics. A lite topic gets a new id with its next
/// message.
pub(super) async fn empty_queues(
    shard: &Rc<Shard>,
    begins: impl Fn(&str) -> u64 + Clone + Send + 'static,
) -> Result<(), StoreError> {
    outdated::await_dispatch(shard).await?;
    let mut emptied = outdated::empty_queues(shard, begins.clone()).await?;
    emptied.retain(|topic| names::lite_parts(&topic.name).is_some() && shard.topics.borrow().by_id(topic.id).is_some());
    if !emptied.is_empty() {
        let lites: Vec<_> = emptied.iter().map(|topic| topic.name.clone()).collect();
        expiry::end_at_slave(shard, &lites, |name| Some(PhyOffset(begins(name)))).await;
    }
    Ok(())
}

/// Restores the deletions that `deletedTopics.json` lacks, and empties the queues that recovery has built without them.
pub(super) async fn restore_file(shard: &Rc<Shard>) -> Result<(), StoreError> {
    let table = shard.generations.borrow().clone();
    let log_min = shard.marks.min().0;
    let lacking =
        table.deleted_topics().filter(|(name, at)| *at > log_min.max(deletions_file::deleted_at(shard, name)));
    let lacking: Arc<BTreeMap<_, _>> = Arc::new(lacking.collect());
    if lacking.is_empty() {
        return Ok(());
    }
    let shared = lacking.clone();
    empty_queues(shard, move |topic| shared.get(topic).copied().unwrap_or(0)).await?;
    deletions_file::record(shard, lacking.keys().map(|name| &**name), |name| lacking[name]).await
}

/// Undoes topic deletions that this broker carried out but that are missing from the master's state log. Those topics
/// still exist, so the queues that were removed are rebuilt from the commit log.
pub(super) async fn undo(shard: &Rc<Shard>) -> Result<(), StoreError> {
    let mut topics = StateLog::of(shard).position.borrow().deleting.clone();
    topics.retain(|name| shard.topic(name).is_some() || names::is_light_queue(name));
    topics.retain(|name| deletions_file::deleted_at(shard, name) > shard.generations.borrow().queue_begins(name));
    if topics.is_empty() {
        return Ok(());
    }
    warn!(?topics, "the deletion of these topics was not replicated; rebuilding their queues");
    let mut restored: BTreeMap<_, _> = topics.iter().map(|name| (name.to_string(), (1, QueueType::Plain))).collect();
    if topics.iter().filter_map(|name| shard.topic(name)).any(|topic| attributes::is_lite(&topic.config)) {
        let find_lites = shard.scan_log(PhyOffset(0), |record| {
            let queue = message::property(record.properties, prop::INNER_MULTI_DISPATCH);
            let lite = queue.filter(|queue| topics.contains(record.topic) && names::lite_parts(queue).is_some());
            restored.extend(lite.map(|lite| (lite.to_owned(), (1, QueueType::Plain))));
        });
        find_lites.await?;
    }
    control::adopt_topics(shard, restored.clone()).await;
    let ids = ids_of(shard, restored.keys().map(String::as_str));
    let rebuild = move |owner: Rc<Shard>| {
        for queue in owner.queues.all().into_iter().filter(|queue| ids.contains(&queue.key.topic)) {
            owner.queues.begin_anew(queue);
        }
        owner.dispatch_again();
        async {}
    };
    shard.run_on_all(rebuild).await;
    outdated::await_dispatch(shard).await?;
    qualify::older_data_lost(shard).await;
    write_checkpoint(shard).await?;
    // Until this is saved, the next start repeats the rebuild.
    for name in restored.keys() {
        deletions_file::set(shard, name.as_str().into(), shard.generations.borrow().queue_begins(name));
    }
    deletions_file::save(shard).await
}
