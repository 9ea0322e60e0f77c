//! Applies topic deletions from the state log. Also restores a topic's queues if the record of its deletion was lost,
//! for example in a failover.
//!
//! Two files record deletions. The generations table is replicated, and says what the group has deleted.
//! `deletedTopics.json` is local, and says which queues this broker has removed. Where only the local file has a
//! deletion, [`undo`] rebuilds the queues; where only the table has it, [`restore_file`] empties them.
use super::{StateLog, position};
use crate::control::making::{self, ids_of};
use crate::control::{self, deletions_file, generations};
use crate::delivery::lite::expiry;
use crate::delivery::pop::Pop;
use crate::replication::election::qualify;
use crate::replication::repair::outdated;
use hashbrown::HashSet;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::Arc;
use tracing::{info, warn};
use uringmq_broker_rules::metadata::attributes;
use uringmq_broker_rules::metadata::generations::Generations;
use uringmq_broker_rules::metadata::generations::remains::Remains;
use uringmq_broker_shard::Shard;
use uringmq_broker_shard::queue_info::{Wanted, facts_of, groups_of_topic};
use uringmq_broker_shard::writer::checkpoint::write_checkpoint;
use uringmq_proto::message::{self, prop};
use uringmq_proto::names;
use uringmq_proto::queue_entry::QueueType;
use uringmq_proto::types::{PhyOffset, QueueKey};
use uringmq_store::StoreError;

/// Runs `deletion` on a master, with the names of `topics` saved to disk for its duration. A broker that crashes
/// meanwhile needs them to finish or undo the deletion.
pub(crate) async fn with_intent<T>(
    state_log: &StateLog,
    topics: &[Arc<str>],
    remains: Vec<Remains>,
    deletion: impl Future<Output = T>,
) -> T {
    let listed = topics.iter().filter(|name| !state_log.shard.is_slave() && state_log.shard.topic(name).is_some());
    let listed: Vec<_> = listed.filter(|name| names::lite_parts(name).is_none()).cloned().collect();
    if listed.is_empty() {
        return deletion.await;
    }
    // A failure to save the names is only logged, because a full disk must not prevent the deletion.
    let begun = position::amend(state_log, |position| position.begin_deletion(&listed, &remains)).await;
    let outcome = deletion.await;
    let ended = position::amend(state_log, |position| position.end_deletion(&listed)).await;
    if let Err(error) = begun.and(ended) {
        warn!(%error, "failed to save the intent to delete topics");
    }
    outcome
}

/// Finishes the deletion of `topics` that a kill has interrupted. Call on a starting master.
pub(super) async fn finish(
    state_log: &StateLog,
    topics: Vec<Arc<str>>,
    remains: Vec<Remains>,
) -> Result<(), StoreError> {
    let shard = &state_log.shard;
    let mut all = topics.clone();
    let mut consumers = Vec::new();
    for name in topics.iter().filter(|name| !name.starts_with(names::RETRY_PREFIX)) {
        all.extend(state_log.control().topics.borrow().lites_of(name).map(|queue| queue.name.clone()));
        let Some(id) = shard.topics.borrow().stored(name).map(|topic| topic.id) else { continue };
        consumers.push((name.clone(), groups_of_topic(shard, id).await));
    }
    let next = generations::next(shard);
    apply(state_log, all, next.phy).await?;
    let end = move |table: &mut Generations| {
        table.finish_deletion(topics, &remains, next);
        for (topic, groups) in consumers {
            table.add_former_consumers(&topic, groups);
        }
    };
    generations::change(state_log.control(), end).await;
    Ok(())
}

/// As [`finish`], on a master that had no state log. A topic that is still in the table is whole, and stays.
pub(super) async fn finish_unlogged(state_log: &StateLog) -> Result<(), StoreError> {
    let saved = state_log.saved_position().clone();
    let mut deleting = saved.deleting().clone();
    deleting.retain(|name| state_log.control().topics.borrow().get(name).is_none());
    if saved.next().is_none() && !deleting.is_empty() && !state_log.shard.is_slave() {
        finish(state_log, Vec::from_iter(deleting), saved.remains().to_vec()).await?;
        generations::save_or_warn(state_log.control()).await;
    }
    Ok(())
}

/// Applies a logged deletion of topics. Messages from log offset `begins` on belong to recreated topics, and are kept.
pub(super) async fn apply(state_log: &StateLog, topics: Vec<Arc<str>>, begins: u64) -> Result<(), StoreError> {
    unlist(state_log, &topics).await;
    // If the log is truncated, this table shows which deletions to undo.
    generations::save_or_warn(state_log.control()).await;
    // Dispatch may already have replaced the queues of a recreated topic, so record those too.
    making::record_deletions(state_log.control(), &topics, |_| begins).await;
    let deleted: Arc<HashSet<_>> = Arc::new(topics.iter().cloned().collect());
    empty_queues(state_log, move |topic| if deleted.contains(topic) { begins } else { 0 }).await?;
    // On a slave, the first message of a recreated lite topic may be on its way.
    if state_log.shard.is_slave() { Ok(()) } else { forget_unused_lites(state_log, &topics).await }
}

/// Removes the lite topics among `topics` that have no queue. The replay of their offsets has registered them again.
async fn forget_unused_lites(state_log: &StateLog, topics: &[Arc<str>]) -> Result<(), StoreError> {
    let shard = &state_log.shard;
    let lites = ids_of(shard, topics.iter().map(|name| &**name).filter(|name| names::lite_parts(name).is_some()));
    let keys = lites.iter().map(|id| QueueKey { topic: *id, queue: 0 }).collect();
    let queues = facts_of(shard, keys, None, Wanted::default()).await?;
    let unused = queues.into_iter().filter(|(_, facts)| facts.max == 0);
    let unused: Vec<_> = unused.filter_map(|(key, _)| shard.topics.borrow().by_id(key.topic).cloned()).collect();
    state_log.control().topics.delete(unused.iter().map(|topic| &*topic.name));
    Ok(())
}

/// Hides deleted topics from clients, and removes their consumer offsets and ordered pop state. The topics keep their
/// internal ids: if a topic was recreated, its new messages may already await dispatch under the same id.
pub(super) async fn unlist(state_log: &StateLog, topics: &[Arc<str>]) {
    let shard = &state_log.shard;
    let control = state_log.control();
    if control.mappings.remove(topics) {
        control.mappings.publish();
    }
    let unlisted: Vec<_> = topics.iter().filter(|name| control.topics.unlist(name)).collect();
    if !unlisted.is_empty() {
        info!(topics = ?unlisted, "applied the deletion of topics");
        let _ = control.topics_removed(topics);
    }
    // Also drop the offsets that were loaded without a matching topic. They exist if, before a restart, the topic file
    // was saved after the deletion but the offset file was not.
    for name in topics {
        shard.offsets.drop_unknown(name);
    }
    let ids = ids_of(shard, topics.iter().map(|name| &**name));
    let remove_rows = move |pop: &'static Pop| {
        pop.shard.offsets.remove_topics(&ids);
        pop.orders.retain(|key, _, _| !ids.contains(&key.topic));
        let holding = pop.shard.queues.all_with_held_pulls();
        holding.iter().filter(|queue| ids.contains(&queue.key.topic)).for_each(|queue| pop.shard.release_held(queue));
        async {}
    };
    state_log.pop.shards.run_on_all_at_once(remove_rows).await;
}

/// Like [`outdated::empty_queues`], but also deletes the emptied lite topics. A lite topic gets a new id with its next
/// message.
pub(super) async fn empty_queues(
    state_log: &StateLog,
    begins: impl Fn(&str) -> u64 + Clone + Send + 'static,
) -> Result<(), StoreError> {
    outdated::await_dispatch(&state_log.shard).await?;
    let mut emptied = outdated::empty_queues(state_log.repair, begins.clone()).await?;
    emptied.retain(|topic| {
        names::lite_parts(&topic.name).is_some() && state_log.shard.topics.borrow().by_id(topic.id).is_some()
    });
    if !emptied.is_empty() {
        let lites: Vec<_> = emptied.iter().map(|topic| topic.name.clone()).collect();
        expiry::delete_on_slave(state_log.lite, &lites, |name| Some(PhyOffset(begins(name)))).await;
    }
    Ok(())
}

/// Restores the deletions that `deletedTopics.json` lacks, and empties the queues that recovery has built without them.
pub(super) async fn restore_file(state_log: &StateLog) -> Result<(), StoreError> {
    let table = state_log.shard.generations.borrow().clone();
    let log_min = state_log.shard.marks.min().0;
    let lacking = table
        .deleted_topics()
        .filter(|(name, at)| *at > log_min.max(deletions_file::deleted_at(state_log.control(), name)));
    let lacking: Arc<BTreeMap<_, _>> = Arc::new(lacking.collect());
    if lacking.is_empty() {
        return Ok(());
    }
    let shared = lacking.clone();
    empty_queues(state_log, move |topic| shared.get(topic).copied().unwrap_or(0)).await?;
    deletions_file::record(state_log.control(), lacking.keys().map(|name| &**name), |name| lacking[name]).await
}

/// Undoes topic deletions that this broker carried out but that are missing from the master's state log. Those topics
/// still exist, so the queues that were removed are rebuilt from the commit log.
pub(super) async fn undo(state_log: &StateLog) -> Result<(), StoreError> {
    let shard = &state_log.shard;
    let mut topics = state_log.position().deleting().clone();
    topics.retain(|name| shard.topic(name).is_some() || names::is_light_queue(name));
    topics.retain(|name| {
        deletions_file::deleted_at(state_log.control(), name) > shard.generations.borrow().queue_begins(name)
    });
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
    control::adopt_topics(state_log.control(), restored.clone()).await;
    let ids = ids_of(shard, restored.keys().map(String::as_str));
    let rebuild = move |owner: Rc<Shard>| {
        for queue in owner.queues.all().into_iter().filter(|queue| ids.contains(&queue.key.topic)) {
            owner.queues.replace_with_empty(queue);
        }
        owner.dispatch_again();
        async {}
    };
    shard.run_on_all(rebuild).await;
    outdated::await_dispatch(shard).await?;
    qualify::older_data_lost(state_log.election).await;
    write_checkpoint(shard).await?;
    // Until this is saved, the next start repeats the rebuild.
    for name in restored.keys() {
        deletions_file::set(state_log.control(), name.as_str().into(), shard.generations.borrow().queue_begins(name));
    }
    deletions_file::save(state_log.control()).await
}
