//! Lets one pop of a group at a time read a queue. Runs on the queue's owner.
use crate::delivery::pop::{Pop, notify_queue_changed};
use hashbrown::HashMap;
use hashbrown::hash_map::Entry;
use std::cell::RefCell;
use std::sync::Arc;
use uringmq_proto::types::QueueKey;

type QueueOfGroup = (QueueKey, Arc<str>);

/// The queues that a pop is reading. The value is true if a long poll must be woken when that read ends.
#[derive(Default)]
pub(super) struct BusyQueues(RefCell<HashMap<QueueOfGroup, bool>>);

impl BusyQueues {
    /// Whether a pop of the group is reading the queue.
    pub(super) fn is_busy(&self, key: QueueKey, group: &Arc<str>) -> bool {
        self.0.borrow().contains_key(&(key, group.clone()))
    }

    /// Has the queue's long polls woken when the group's current read ends.
    pub(super) fn wake_when_free(&self, key: QueueKey, group: &Arc<str>) {
        if let Some(is_awaited) = self.0.borrow_mut().get_mut(&(key, group.clone())) {
            *is_awaited = true;
        }
    }
}

/// Holds a queue for one reader of a group, until it is dropped.
pub(super) struct Busy {
    pop: &'static Pop,
    queue: QueueOfGroup,
}

impl Busy {
    /// Returns `None` if another reader holds the queue.
    pub(super) fn take(pop: &'static Pop, key: QueueKey, group: &Arc<str>) -> Option<Self> {
        let queue = (key, group.clone());
        match pop.busy.0.borrow_mut().entry(queue.clone()) {
            Entry::Occupied(_) => None,
            Entry::Vacant(free) => {
                free.insert(false);
                Some(Busy { pop, queue })
            }
        }
    }

    /// Like `take`, for a reader that goes by the group's offset. Also returns `None` while unordered pops are in
    /// flight.
    pub(super) fn take_alone(pop: &'static Pop, key: QueueKey, group: &Arc<str>) -> Option<Self> {
        if pop.cursors.has_pops_in_flight(pop, key, group) {
            return None;
        }
        Busy::take(pop, key, group)
    }
}

impl Drop for Busy {
    fn drop(&mut self) {
        let is_awaited = self.pop.busy.0.borrow_mut().remove(&self.queue);
        if is_awaited == Some(true) {
            let (key, _) = self.queue;
            notify_queue_changed(&self.pop.shard, key);
        }
    }
}
