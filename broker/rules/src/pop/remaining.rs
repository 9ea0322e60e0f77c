//! Caches the number of messages remaining in other shards' queues, so that a pop that already has enough messages can
//! report `restNum` without querying those shards. Skipping the query is safe, because the pop that filled the cache
//! entry has already set the group's initial offsets in those queues.
use hashbrown::HashMap;
use std::cell::{Cell, RefCell};
use std::sync::Arc;
use uringmq_proto::types::QueueKey;

/// How often the cache is cleared.
const PERIOD_MS: i64 = 1000;
const ENTRIES_MAX: usize = 4096;

/// The cache key: the queues of one topic that a group's pop reads on one shard.
#[derive(PartialEq, Eq, Hash)]
pub struct RemainingKey {
    pub lowest: QueueKey,
    pub count: usize,
    pub group: Arc<str>,
    /// The time of the group's last offset reset or deletion, so that either invalidates the cache entry.
    pub moved_ms: i64,
}

#[derive(Default)]
pub struct RemainingCache {
    known: RefCell<HashMap<RemainingKey, i64>>,
    since_ms: Cell<i64>,
}

impl RemainingCache {
    pub fn expire(&self, now_ms: i64) {
        if now_ms - self.since_ms.get() >= PERIOD_MS {
            self.since_ms.set(now_ms);
            self.known.borrow_mut().clear();
        }
    }

    pub fn get(&self, visit: &RemainingKey) -> Option<i64> {
        self.known.borrow().get(visit).copied()
    }

    pub fn set(&self, visit: RemainingKey, rest: i64) {
        let mut known = self.known.borrow_mut();
        if known.len() < ENTRIES_MAX {
            known.insert(visit, rest);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn key(moved_ms: i64) -> RemainingKey {
        RemainingKey { lowest: QueueKey::default(), count: 4, group: "g".into(), moved_ms }
    }

    #[test]
    fn a_count_lasts_for_a_second_or_until_a_reset() {
        let cache = RemainingCache::default();
        cache.expire(5000);
        cache.set(key(0), 7);
        cache.expire(5999);
        assert_eq!((cache.get(&key(0)), cache.get(&key(5500))), (Some(7), None));
        cache.expire(6000);
        assert_eq!(cache.get(&key(0)), None);
    }

    #[test]
    fn a_full_cache_takes_no_more() {
        let cache = RemainingCache::default();
        for moved_ms in 0..=4096 {
            cache.set(key(moved_ms), 1);
        }
        assert_eq!((cache.get(&key(4095)), cache.get(&key(4096))), (Some(1), None));
    }
}
