//! Queue locks for orderly consumers (`LOCK_BATCH_MQ`, `UNLOCK_BATCH_MQ`), stored as group -> queue -> holder and lock
//! time. The control role owns this state and passes in the steady time. A lock expires unless it is renewed; a client
//! crash does not release it.
use crate::unlogged::Unlogged;
use hashbrown::{HashMap, HashSet};
use std::hash::Hash;
use std::sync::Arc;

/// The default time after which a lock expires unless it is renewed, in ms.
pub(crate) const LOCK_LIVE_MS: i64 = 60_000;

/// The locks of all groups; `Q` names a queue.
#[derive(Debug)]
pub struct Locks<Q> {
    groups: HashMap<Arc<str>, HashMap<Q, Lock>>,
    count: usize,
    live_ms: i64,
    /// The `(group, queue)` locks whose changes are not yet in the state log. Renewals are not logged.
    pub unlogged: Unlogged<(Arc<str>, Q)>,
}

impl<Q> Default for Locks<Q> {
    fn default() -> Self {
        Locks::lasting(LOCK_LIVE_MS)
    }
}

impl<Q> Locks<Q> {
    /// Returns an empty table whose locks expire `live_ms` after their last renewal.
    pub fn lasting(live_ms: i64) -> Self {
        Locks { groups: HashMap::new(), count: 0, live_ms, unlogged: Unlogged::default() }
    }
}

#[derive(Debug)]
struct Lock {
    client_id: String,
    expires_ms: i64,
    state: LockState,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum LockState {
    /// This broker granted the lock, and the replicas may not have it yet.
    Granted,
    Confirmed,
    /// The lock was replicated from the master. A slave keeps it until the master releases it.
    Copied,
}

impl Lock {
    fn is_live(&self, now_ms: i64) -> bool {
        now_ms <= self.expires_ms
    }
}

impl<Q: Clone + Eq + Hash> Locks<Q> {
    /// Acquires or renews the locks on `queues` that are free, expired or already the client's. Returns the queues that
    /// the client then holds.
    pub fn lock(&mut self, group: &str, client_id: &str, queues: &[Q], now_ms: i64) -> Vec<Q> {
        if queues.is_empty() {
            return Vec::new();
        }
        let expires_ms = now_ms.saturating_add(self.live_ms);
        let held = self.groups.entry(group.into()).or_default();
        let mut mine = Vec::with_capacity(queues.len());
        let mut seen = HashSet::new();
        for queue in queues.iter().filter(|queue| seen.insert(*queue)) {
            let free = || {
                self.count += 1;
                self.unlogged.add(|| (group.into(), queue.clone()));
                Lock { client_id: client_id.to_owned(), expires_ms, state: LockState::Granted }
            };
            let lock = held.entry(queue.clone()).or_insert_with(free);
            if lock.client_id != client_id && lock.is_live(now_ms) {
                continue;
            }
            if lock.client_id != client_id {
                client_id.clone_into(&mut lock.client_id);
                lock.state = LockState::Granted;
                self.unlogged.add(|| (group.into(), queue.clone()));
            }
            lock.expires_ms = expires_ms;
            mine.push(queue.clone());
        }
        mine
    }

    /// Returns the total number of locks if `queues` were locked, and how many of them would be new.
    pub fn count_with(&self, group: &str, queues: &[Q]) -> (usize, usize) {
        let held = self.groups.get(group);
        let new = queues.iter().filter(|queue| held.is_none_or(|held| !held.contains_key(*queue))).count();
        (self.count + new, new)
    }

    /// Releases the client's locks on `queues`. Other clients' locks are left alone.
    pub fn unlock(&mut self, group: &str, client_id: &str, queues: &[Q]) {
        let Some(held) = self.groups.get_mut(group) else { return };
        for queue in queues {
            if held.get(queue).is_some_and(|lock| lock.client_id == client_id) {
                held.remove(queue);
                self.count -= 1;
                self.unlogged.add(|| (group.into(), queue.clone()));
            }
        }
        if held.is_empty() {
            self.groups.remove(group);
        }
    }

    /// Whether the group holds an unexpired lock, and so is consuming orderly. Its failed messages then go straight to
    /// the dead-letter queue.
    pub fn any_live(&self, group: &str, now_ms: i64) -> bool {
        self.groups.get(group).is_some_and(|held| held.values().any(|lock| lock.is_live(now_ms)))
    }

    /// The holder of a live lock, and the ms until it expires.
    pub fn holder(&self, group: &str, queue: &Q, now_ms: i64) -> Option<(String, i64)> {
        let lock = self.groups.get(group)?.get(queue).filter(|lock| lock.is_live(now_ms))?;
        Some((lock.client_id.clone(), lock.expires_ms - now_ms))
    }

    /// Removes expired locks, except those replicated from the master. Called periodically to free memory.
    pub fn drop_dead(&mut self, now_ms: i64) {
        self.retain(|_, _, lock| lock.is_live(now_ms) || lock.state == LockState::Copied);
    }

    /// Releases the locks that `is_gone` selects by queue and group.
    pub fn remove(&mut self, is_gone: impl Fn(&Q, &str) -> bool) {
        self.retain(|queue, group, _| !is_gone(queue, group));
    }

    fn retain(&mut self, keep: impl Fn(&Q, &str, &Lock) -> bool) {
        self.groups.retain(|group, held| {
            for (queue, _) in held.extract_if(|queue, lock| !keep(queue, group, lock)) {
                self.unlogged.add(|| (group.clone(), queue));
            }
            !held.is_empty()
        });
        self.count = self.groups.values().map(HashMap::len).sum();
    }
}

/// Methods for replicating locks through the state log.
impl<Q: Clone + Eq + Hash> Locks<Q> {
    pub fn keys(&self) -> Vec<(Arc<str>, Q)> {
        self.groups.iter().flat_map(|(group, held)| held.keys().map(|queue| (group.clone(), queue.clone()))).collect()
    }

    pub fn track_all(&mut self) {
        self.unlogged.track(self.keys());
    }

    pub fn logged(&self, (group, queue): &(Arc<str>, Q)) -> Option<String> {
        Some(self.groups.get(group)?.get(queue)?.client_id.clone())
    }

    pub fn apply(&mut self, key: (Arc<str>, Q), holder: Option<String>, now_ms: i64) {
        self.unlogged.remove(&key);
        let held = self.groups.entry(key.0).or_default();
        self.count = self.count + usize::from(holder.is_some()) - usize::from(held.remove(&key.1).is_some());
        let expires_ms = now_ms.saturating_add(self.live_ms);
        held.extend(holder.map(|client_id| (key.1, Lock { client_id, expires_ms, state: LockState::Copied })));
    }

    /// The holder of a live lock that this broker has granted itself.
    pub fn own_holder(&self, (group, queue): &(Arc<str>, Q), now_ms: i64) -> Option<&String> {
        let lock = self.groups.get(group)?.get(queue)?;
        (lock.state != LockState::Copied && lock.is_live(now_ms)).then_some(&lock.client_id)
    }

    fn copies(&mut self) -> impl Iterator<Item = &mut Lock> {
        self.groups.values_mut().flat_map(HashMap::values_mut).filter(|lock| lock.state == LockState::Copied)
    }

    /// Renews the locks replicated from the master. A slave calls this while its master is alive, because renewals are
    /// not replicated.
    pub fn renew_copies(&mut self, now_ms: i64) {
        let expires_ms = now_ms.saturating_add(self.live_ms);
        self.copies().for_each(|lock| lock.expires_ms = expires_ms);
    }

    /// Converts the locks replicated from the master into freshly renewed local locks, which expire normally.
    pub fn own_copies(&mut self, now_ms: i64) {
        self.renew_copies(now_ms);
        self.copies().for_each(|lock| lock.state = LockState::Granted);
    }

    /// Whether the client holds the lock and the lock is known to be replicated. If `is_replicated` is true, first
    /// marks the client's lock as replicated.
    pub fn confirm(&mut self, group: &str, client_id: &str, queue: &Q, is_replicated: bool) -> bool {
        let lock = self.groups.get_mut(group).and_then(|held| held.get_mut(queue));
        lock.filter(|lock| lock.client_id == client_id).is_some_and(|lock| {
            if is_replicated {
                lock.state = LockState::Confirmed;
            }
            lock.state == LockState::Confirmed
        })
    }
}

#[cfg(test)]
mod tests;
