//! Logs and applies the state that the queues' owners keep: consumer offsets and ordered pops.
//!
//! A table that is *tracked* collects the keys of its unlogged rows. On a master those are the changed rows. While a
//! snapshot is applied, all rows start as unlogged, and those that remain so were not in the snapshot.
use super::StateLog;
use super::entry::{Entry, PAGE_ROWS, QueueRow, push_rows};
use crate::control;
use crate::delivery::pop::Pop;
use futures_util::future::join_all;
use std::collections::BTreeMap;
use std::sync::Arc;
use uringmq_broker_rules::state_log::lines::Lines;
use uringmq_broker_shard::Shard;
use uringmq_broker_shard::base::pace::yield_periodically;
use uringmq_proto::queue_entry::QueueType;
use uringmq_proto::types::QueueKey;

pub(super) async fn track_changes(state_log: &StateLog) {
    let track = |pop: &'static Pop| async move {
        pop.shard.offsets.track_changes();
        pop.orders.track_changes();
    };
    state_log.pop.shards.run_on_all(track).await;
}

pub(super) async fn track_all(state_log: &StateLog) {
    let track = |pop: &'static Pop| async move {
        pop.shard.offsets.track_all();
        pop.orders.track_all();
    };
    state_log.pop.shards.run_on_all(track).await;
}

/// Returns each shard's changed consumer offsets and ordered pop state, encoded as state log entries.
pub(super) async fn collect(state_log: &StateLog) -> Vec<Lines> {
    state_log.shards.run_on_all_at_once(collect_own).await
}

async fn collect_own(state_log: &StateLog) -> Lines {
    let shard = &state_log.shard;
    fn row<V>(owner: &Shard, key: QueueKey, value: Option<V>, group: Arc<str>) -> Option<QueueRow<V>> {
        Some((owner.topics.borrow().by_id(key.topic)?.name.clone(), key.queue, group, value))
    }
    let mut lines = Lines::default();
    let offsets = &shard.offsets;
    let orders = &state_log.pop.orders;
    let rows = offsets.take_unlogged().filter_map(|(key, group)| row(shard, key, offsets.logged(key, &group), group));
    push_rows(&mut lines, rows, Entry::Offsets).await;
    let changed = orders.take_unlogged().into_iter();
    let rows = changed.filter_map(|(key, group)| row(shard, key, orders.logged(key, &group), group));
    push_rows(&mut lines, rows, Entry::OrderedPops).await;
    lines
}

/// Runs `set` for each row on the owner of its queue.
pub(super) async fn apply<V: Send + 'static>(
    state_log: &StateLog,
    rows: Vec<QueueRow<V>>,
    set: fn(&Pop, QueueKey, &Arc<str>, Option<V>),
) {
    let shard = &state_log.shard;
    // Register unknown topics, so that their rows are not dropped. A light queue (LMQ) is not in the replicated topic
    // table, and can have consumer offsets before its first message arrives.
    let unknown =
        rows.iter().filter(|(topic, .., value)| value.is_some() && shard.topics.borrow().stored(topic).is_none());
    let unknown: BTreeMap<_, _> = unknown.map(|(topic, ..)| (topic.to_string(), (1, QueueType::Plain))).collect();
    if !unknown.is_empty() {
        control::adopt_topics(state_log.control(), unknown).await;
    }
    let mut by_owner = BTreeMap::<_, Vec<_>>::new();
    for (topic, queue, group, value) in rows {
        if let Some(key) = shard.topics.borrow().stored(&topic).map(|topic| QueueKey { topic: topic.id, queue }) {
            by_owner.entry(shard.owner(key)).or_default().push((key, group, value));
        }
    }
    let jobs = by_owner.into_iter().map(|(owner, rows)| {
        state_log.pop.shards.run_on(owner, move |pop| async move {
            for (key, group, value) in rows {
                set(pop, key, &group, value);
            }
        })
    });
    join_all(jobs).await;
}

/// Removes the local state that the master's snapshot did not contain. Ordered pop state is always removed, and a
/// consumer offset only if `is_gone(topic, group)` is true.
pub(super) async fn remove_unlogged(state_log: &StateLog, is_gone: impl Fn(&str, &str) -> bool) {
    let shard = &state_log.shard;
    for (index, (key, group)) in shard.offsets.finish_tracking().enumerate() {
        yield_periodically(index, PAGE_ROWS).await;
        if shard.topics.borrow().by_id(key.topic).is_some_and(|topic| is_gone(&topic.name, &group)) {
            shard.offsets.apply(key, &group, None);
        }
    }
    state_log.pop.orders.forget_unlogged();
}
