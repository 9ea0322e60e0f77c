//! The queue locks of orderly consumers. They have no file: only the state log carries them. A slave holds *copies* of
//! its master's locks.
use hashbrown::HashSet;
use std::cell::{Ref, RefCell};
use std::rc::Rc;
use std::sync::Arc;
use uringmq_broker_rules::metadata::locks::Locks;
use uringmq_broker_rules::metadata::ranges;
use uringmq_broker_shard::Shard;
use uringmq_broker_shard::base::error::BrokerError;
use uringmq_proto::body::MessageQueue;
use uringmq_proto::body::lock::LockBatchRequest;

/// A group and a queue.
type Key = (Arc<str>, MessageQueue);

pub(crate) struct LockRegistry {
    shard: Rc<Shard>,
    table: RefCell<Locks<MessageQueue>>,
}

impl LockRegistry {
    pub(in crate::control) fn new(shard: &Rc<Shard>) -> Self {
        LockRegistry { shard: shard.clone(), table: RefCell::new(Locks::lasting(shard.config().lock_live_ms)) }
    }

    pub(crate) fn borrow(&self) -> Ref<'_, Locks<MessageQueue>> {
        self.table.borrow()
    }

    /// Whether the group holds an unexpired lock, which indicates orderly consumption.
    pub(crate) fn has_any(&self, group: &str) -> bool {
        self.table.borrow().any_live(group, self.shard.steady_ms())
    }

    /// Grants or renews the requested locks that no other client holds, and returns their queues.
    ///
    /// # Errors
    /// Fails if the table would become too large.
    pub(crate) fn lock(&self, ask: &LockBatchRequest) -> Result<Vec<MessageQueue>, BrokerError> {
        let mut table = self.table.borrow_mut();
        ranges::check_lock_count(table.count_with(&ask.consumer_group, &ask.mq_set))?;
        Ok(table.lock(&ask.consumer_group, &ask.client_id, &ask.mq_set, self.shard.steady_ms()))
    }

    pub(crate) fn unlock(&self, ask: &LockBatchRequest) {
        self.table.borrow_mut().unlock(&ask.consumer_group, &ask.client_id, &ask.mq_set);
    }

    /// Whether the client's lock of `queue` is known to be replicated. With `is_replicated`, this records that first.
    pub(crate) fn confirm(&self, ask: &LockBatchRequest, queue: &MessageQueue, is_replicated: bool) -> bool {
        self.table.borrow_mut().confirm(&ask.consumer_group, &ask.client_id, queue, is_replicated)
    }

    /// Removes the locks for which `is_gone(topic, group)` is true.
    pub(in crate::control) fn remove(&self, is_gone: impl Fn(&str, &str) -> bool) {
        self.table.borrow_mut().remove(|queue, group| is_gone(&queue.topic, group));
    }

    /// Removes the expired locks. Copies do not expire while this slave follows its master.
    pub(in crate::control) fn expire(&self) {
        let now_ms = self.shard.steady_ms();
        let mut table = self.table.borrow_mut();
        if self.shard.master_is_there() {
            table.renew_copies(now_ms);
        }
        table.drop_dead(now_ms);
    }

    /// Makes the copies this broker's own locks. Renewals are not logged, so each gets a full expiry time.
    pub(crate) fn own_copies(&self) {
        self.table.borrow_mut().own_copies(self.shard.steady_ms());
    }

    pub(crate) fn track_changes(&self) {
        self.table.borrow_mut().unlogged.track([]);
    }

    pub(crate) fn track_all(&self) {
        self.table.borrow_mut().track_all();
    }

    /// Applies a row of the state log; a free queue has no `holder`.
    pub(crate) fn apply_logged(&self, key: Key, holder: Option<String>) {
        let (config, now_ms) = (self.shard.config(), self.shard.steady_ms());
        let mut table = self.table.borrow_mut();
        // With `lockInStrictMode`, a majority of slaves can grant a lock while their master is down. Keep such a lock.
        let slaves_vote = config.lock_in_strict_mode && !config.controller_mode;
        if !slaves_vote || table.own_holder(&key, now_ms).is_none_or(|own| Some(own) == holder.as_ref()) {
            table.apply(key, holder, now_ms);
        }
    }

    pub(crate) fn take_unlogged(&self) -> HashSet<Key> {
        self.table.borrow_mut().unlogged.take()
    }

    pub(crate) fn finish_tracking(&self) -> HashSet<Key> {
        self.table.borrow_mut().unlogged.finish()
    }
}
