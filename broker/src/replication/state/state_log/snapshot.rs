//! Removes the local rows that a master's snapshot lacks, as far as [`Snapshot`] allows. It deletes no messages.
//!
//! The reader calls [`begin`], which marks every local row as unlogged, then applies the snapshot's rows, which clears
//! their marks, and then calls [`end`]. The rows that are still marked are the missing ones.
use super::{StateLog, control_rows, deletion, doubt, position, queue_rows};
use crate::control::{generations, making};
use crate::replication::repair::outdated;
use hashbrown::HashSet;
use std::rc::Rc;
use std::sync::Arc;
use tracing::info;
use uringmq_broker_rules::metadata::generations::{Generation, Generations};
use uringmq_broker_rules::state_log::snapshot::Snapshot;
use uringmq_broker_shard::Shard;
use uringmq_broker_shard::base::off_shard::run_off_shard;
use uringmq_store::StoreError;

/// Adopts the master's `table` of deletions. Those that only this broker has made are recorded, so that [`end`] can
/// undo them.
pub(super) async fn begin(state_log: &StateLog, table: Generations) -> Result<(), StoreError> {
    let shard = &state_log.shard;
    let own = shard.generations.borrow().clone();
    let log_min = shard.marks.min();
    let (undone, table) = run_off_shard(own.count(), move || (own.deleted_beyond(&table, log_min), table)).await;
    if shard.is_slave() && state_log.position().has_own_changes() {
        // `deletion::undo` rebuilds only the queues whose removal is recorded.
        making::record_deletions(state_log.control(), &undone, |name| shard.generations.borrow().topic(name).phy).await;
        position::amend(state_log, |position| position.add_unlogged_deletions(&undone)).await?;
    }
    generations::copy(state_log.control(), table).await;
    let table = shard.generations.borrow().clone();
    deletion::empty_queues(state_log, move |topic| table.queue_begins(topic)).await?;
    control_rows::track_all(state_log.control());
    queue_rows::track_all(state_log).await;
    Ok(())
}

/// Finishes applying a snapshot.
pub(super) async fn end(state_log: &StateLog, snapshot: Snapshot) -> Result<(), StoreError> {
    let effects = snapshot.effects(&state_log.position(), state_log.shard.config().controller_mode);
    remove_missing(state_log, effects.removes_all_missing).await;
    if effects.is_rebuild {
        state_log.shard.offsets.drop_all_unknown();
    }
    if effects.settles_doubt {
        doubt::settle(state_log);
    }
    if effects.undoes_deletions {
        deletion::undo(state_log).await?;
    }
    let mut position = state_log.position_mut();
    if snapshot.is_sufficient(&position) {
        position.install_snapshot();
        info!("installed the master's snapshot");
    }
    Ok(())
}

async fn remove_missing(state_log: &StateLog, removes_all: bool) {
    let shard = &state_log.shard;
    let control = state_log.control();
    let table = shard.generations.borrow().clone();
    let was_deleted = |generation| generation != Generation::default();

    let mut topics = control.topics.finish_tracking();
    topics.retain(|name| shard.topic(name).is_some() && !control.topics.borrow().is_system(name));
    let in_use = with_messages(shard, &topics).await;
    let gone = topics.extract_if(|name| !in_use.contains(name) && (removes_all || was_deleted(table.topic(name))));
    deletion::unlist(state_log, &gone.collect::<Vec<_>>()).await;

    let mut groups = control.groups.finish_tracking();
    let gone = groups.extract_if(|name| removes_all || was_deleted(table.group(name)));
    control_rows::apply_groups(state_log, gone.map(|name| (name, None, Vec::new())));
    outdated::warn_of_kept(topics.iter().chain(&groups));

    let kept = Arc::new(topics);
    let is_gone = move |topic: &str, group: &str| {
        !kept.contains(topic) && (removes_all || was_deleted(table.topic(topic)) || was_deleted(table.group(group)))
    };
    let modes = control.modes.finish_tracking().into_iter();
    control_rows::apply_modes(state_log, modes.filter(|(topic, group)| is_gone(topic, group)).map(|key| (key, None)));
    let locks = control.locks.finish_tracking();
    control_rows::apply_locks(state_log, locks.into_iter().map(|key| (key, None)));
    let remove = move |state_log: &'static StateLog| {
        let is_gone = is_gone.clone();
        async move { queue_rows::remove_unlogged(state_log, is_gone).await }
    };
    state_log.shards.run_on_all(remove).await;
}

async fn with_messages(shard: &Rc<Shard>, topics: &HashSet<Arc<str>>) -> HashSet<Arc<str>> {
    let ids = making::ids_of(shard, topics.iter().map(|name| &**name));
    let find = move |owner: Rc<Shard>| {
        let queues = if ids.is_empty() { Vec::new() } else { owner.queues.all() };
        let used = queues.iter().filter(|queue| ids.contains(&queue.key.topic) && queue.min() < queue.cq.max().0);
        std::future::ready(used.map(|queue| queue.topic.name.clone()).collect::<Vec<_>>())
    };
    shard.run_on_all(find).await.into_iter().flatten().collect()
}
