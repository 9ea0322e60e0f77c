//! Caches the number of messages remaining in other shards' queues, so that a pop that already has enough messages can
//! report `restNum` without querying those shards. Skipping the query is safe, because the pop that filled the cache
//! entry has already set the group's initial offsets in those queues.
use crate::delivery::pop::take::{Attempt, Mode, Target};
use hashbrown::HashMap;
use std::cell::{Cell, RefCell};
use std::sync::Arc;
use uringmq_broker_shard::Shard;
use uringmq_proto::types::QueueKey;

/// How often the cache is cleared.
const PERIOD_MS: i64 = 1000;
const ENTRIES_MAX: usize = 4096;

/// The cache key: the queues of one topic that a group's pop reads on one shard.
#[derive(PartialEq, Eq, Hash)]
pub(super) struct RemainingKey {
    lowest: QueueKey,
    count: usize,
    group: Arc<str>,
    /// The time of the group's last offset reset or deletion, so that either invalidates the cache entry.
    moved_ms: i64,
}

impl RemainingKey {
    /// Returns `None` if the result is never cached: for a peek, and for this shard's own queues.
    pub(crate) fn of(shard: &Shard, attempt: &Attempt, targets: &[Target]) -> Option<Self> {
        let lowest = targets
            .iter()
            .map(Target::key)
            .min()
            .filter(|key| attempt.mode != Mode::Peek && shard.owner(*key) != shard.id)?;
        let moved_ms = shard.generations.borrow().moved_before_ms(&targets[0].topic.name, &attempt.group.name);
        Some(RemainingKey { lowest, count: targets.len(), group: attempt.group.name.clone(), moved_ms })
    }
}

#[derive(Default)]
pub(super) struct RemainingCache {
    known: RefCell<HashMap<RemainingKey, i64>>,
    since_ms: Cell<i64>,
}

impl RemainingCache {
    pub(crate) fn expire(&self, now_ms: i64) {
        if now_ms - self.since_ms.get() >= PERIOD_MS {
            self.since_ms.set(now_ms);
            self.known.borrow_mut().clear();
        }
    }

    pub(crate) fn get(&self, visit: &RemainingKey) -> Option<i64> {
        self.known.borrow().get(visit).copied()
    }

    pub(crate) fn set(&self, visit: RemainingKey, rest: i64) {
        let mut known = self.known.borrow_mut();
        if known.len() < ENTRIES_MAX {
            known.insert(visit, rest);
        }
    }
}
