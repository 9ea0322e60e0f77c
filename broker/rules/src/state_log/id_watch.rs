//! Tells whether a slave's replication link has used the ids of deleted topics, so that `left_over_ids` can
//! release them. Lives on the replication shard.
//!
//! Shard 0 calls [`IdWatch::watch`] with the ids that it wants to release, and later [`IdWatch::close`]. The link calls
//! [`IdWatch::admit`] for each record. So an id is either used by the link or released, but never both.
use hashbrown::HashSet;
use std::cell::{Cell, RefCell};
use uringmq_proto::types::TopicId;

#[derive(Default)]
pub struct IdWatch {
    /// The link has built no queue entry for a record beyond this log offset.
    received_to: Cell<u64>,
    unused: RefCell<HashSet<TopicId>>,
    is_closed: Cell<bool>,
}

impl IdWatch {
    pub fn record_received(&self, end: u64) {
        self.received_to.set(self.received_to.get().max(end));
    }

    /// Records that the link wants an id for a queue entry. If this returns false, it must register the topic again.
    pub fn admit(&self, id: TopicId) -> bool {
        let mut unused = self.unused.borrow_mut();
        if !unused.contains(&id) {
            return true;
        }
        if self.is_closed.get() {
            return false;
        }
        unused.remove(&id);
        true
    }

    /// Watches `ids` instead of the previous ones. Returns a log offset that is beyond all their earlier uses.
    pub fn watch(&self, ids: HashSet<TopicId>) -> u64 {
        self.unused.replace(ids);
        self.is_closed.set(false);
        self.received_to.get()
    }

    /// Returns the watched ids that were not used, and refuses them until the next `watch`.
    pub fn close(&self) -> HashSet<TopicId> {
        self.is_closed.set(true);
        self.unused.borrow().clone()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_id_is_either_admitted_or_released() {
        let ids = IdWatch::default();
        let [early, late, other] = [1, 2, 3].map(TopicId);
        ids.record_received(70);
        ids.record_received(50);
        assert_eq!(ids.watch([early, late].into()), 70);
        assert!(ids.admit(early));
        assert_eq!(Vec::from_iter(ids.close()), [late]);
        assert_eq!([early, late, other].map(|id| ids.admit(id)), [true, false, true]);
        ids.watch(HashSet::new());
        assert!(ids.admit(late));
    }
}
