//! Releases the ids that deleted topics keep on a slave, and with them all state that is keyed by id. Runs on shard 0.
//!
//! The replication link builds queue entries ahead of the state log. So when a deletion is applied, entries of a
//! recreated topic may be on their way under the old id, and would be dropped without it. An id is therefore watched
//! first. It is released if everything received before has been dispatched, it has neither messages nor offsets, and
//! the link has not used it since.
use super::StateLog;
use hashbrown::HashSet;
use std::rc::Rc;
use std::sync::atomic::Ordering;
use std::time::Duration;
use uringmq_broker_shard::Shard;
use uringmq_broker_shard::base::pace::{STATISTICS_ROWS, yield_periodically};
use uringmq_proto::types::{QueueKey, TopicId};
use uringmq_runtime::until_tick;

const PAUSE: Duration = Duration::from_millis(500);
/// The most ids that one round releases.
const ROUND_IDS: usize = 1024;

pub(crate) async fn release_periodically(state_log: &StateLog) {
    while !state_log.shard.stopping.is_closed() {
        let ids: HashSet<_> = state_log.control().topics.borrow().left_over.iter().copied().take(ROUND_IDS).collect();
        if !ids.is_empty() && release(state_log, ids).await.is_none() {
            return;
        }
        state_log.shard.sleep(until_tick(PAUSE)).await;
    }
}

/// Returns `None` if the broker is stopping.
async fn release(state_log: &StateLog, ids: HashSet<TopicId>) -> Option<()> {
    let shard = &state_log.shard;
    let control = state_log.control();
    let end = watch(state_log, ids.clone()).await?.max(shard.marks.written.load(Ordering::Acquire));
    // The lock keeps the state log from adding offsets to these topics, and from rebuilding their queues.
    let _turn = loop {
        let turn = state_log.reader().lock.take().await;
        if !shard.run_on_all(move |each| async move { each.dispatch.at().0 < end }).await.contains(&true) {
            break turn;
        }
        drop(turn);
        shard.sleep(PAUSE).await;
        if shard.stopping.is_closed() {
            return None;
        }
    };
    for owner in 0..shard.shards {
        let ids = ids.clone();
        for recreated in shard.run_on(owner, move |owner| in_use(owner, ids)).await? {
            control.topics.keep_id(recreated);
        }
    }
    // A link that is refused an id waits for this guard, and then gets a new one.
    let _deleting = control.deletions.begin();
    let unused =
        state_log.shards.run_on(shard.ha_shard, |state_log| async move { state_log.id_watch().close() }).await?;
    control.topics.release_ids(unused);
    shard.await_queue_removal().await;
    watch(state_log, HashSet::new()).await.map(drop)
}

async fn watch(state_log: &StateLog, ids: HashSet<TopicId>) -> Option<u64> {
    state_log.shards.run_on(state_log.shard.ha_shard, |state_log| async move { state_log.id_watch().watch(ids) }).await
}

/// Returns those of `ids` that have messages or consumer offsets on this shard.
async fn in_use(owner: Rc<Shard>, ids: HashSet<TopicId>) -> Vec<TopicId> {
    let mut used = Vec::new();
    for (index, topic) in ids.into_iter().enumerate() {
        yield_periodically(index, STATISTICS_ROWS).await;
        let has_messages = |queue| owner.queues.get(QueueKey { topic, queue }).is_some_and(|it| it.cq.max().0 > 0);
        if !owner.offsets.groups_of(topic).is_empty() || (0..owner.queues.width(topic)).any(has_messages) {
            used.push(topic);
        }
    }
    used
}
