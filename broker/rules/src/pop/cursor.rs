//! Lets a queue have several pops of one group in flight. Runs on the queue's owner, and does no I/O.
//!
//! A group's offset passes a message only once its checkpoint is stored, which takes a round to the replicas. Until
//! then the queue has a cursor in memory, from which the next pop reads. For example, two pops in flight have taken
//! `0..32` and `32..64`: the offset is 0 and the cursor 64. When the first checkpoint is stored, the offset becomes 32.
use hashbrown::HashMap;
use std::cell::{Cell, RefCell};
use std::collections::VecDeque;
use std::sync::Arc;
use uringmq_proto::types::QueueKey;

/// The most pops that a group has in flight on one queue. It limits how many messages a stalled replica can hide.
const IN_FLIGHT_MAX: usize = 32;

type QueueOfGroup = (QueueKey, Arc<str>);

/// The consumer offsets of a shard, as far as pops use them.
pub trait GroupOffsets {
    fn get(&self, key: QueueKey, group: &str) -> Option<i64>;
    /// Whether an operator has reset the offset, and no pop or pull has read from there yet.
    fn reset_waits(&self, key: QueueKey, group: &str) -> bool;
    /// Has no effect while a reset waits.
    fn commit(&self, key: QueueKey, group: &str, offset: i64);
}

struct Cursor {
    id: u64,
    /// The group's offset, as the pops have left it. Any other value means that a client or an operator has moved it.
    committed: i64,
    /// Where the next pop reads.
    next: i64,
    /// Where each pop began whose checkpoint is in flight or has failed, oldest first.
    unstored: VecDeque<i64>,
    in_flight: usize,
}

/// The messages of one queue that a pop has taken, until their checkpoint has a result.
pub struct Reservation {
    queue: QueueOfGroup,
    cursor_id: u64,
    from: i64,
}

/// The cursors of one shard. Each exists only while one of its checkpoints is in flight.
#[derive(Default)]
pub struct Cursors {
    all: RefCell<HashMap<QueueOfGroup, Cursor>>,
    last_id: Cell<u64>,
}

impl Cursors {
    /// Runs `change` on the queue's cursor. A cursor whose offset was reset, moved or deleted is dropped instead, so
    /// that its pops do not undo that.
    fn with<T>(
        &self,
        offsets: &impl GroupOffsets,
        queue: &QueueOfGroup,
        change: impl FnOnce(&mut Cursor) -> T,
    ) -> Option<T> {
        let mut all = self.all.borrow_mut();
        let cursor = all.get_mut(queue)?;
        let (key, group) = queue;
        if offsets.get(*key, group) != Some(cursor.committed) || offsets.reset_waits(*key, group) {
            all.remove(queue);
            return None;
        }
        Some(change(cursor))
    }

    /// Where the group's next pop reads, or `None` if the group has no offset.
    pub fn position(&self, offsets: &impl GroupOffsets, key: QueueKey, group: &Arc<str>) -> Option<i64> {
        self.with(offsets, &(key, group.clone()), |cursor| cursor.next).or_else(|| offsets.get(key, group))
    }

    /// Whether checkpoints in flight are about to advance the group's offset.
    pub fn has_pops_in_flight(&self, offsets: &impl GroupOffsets, key: QueueKey, group: &Arc<str>) -> bool {
        self.with(offsets, &(key, group.clone()), |_| ()).is_some()
    }

    /// Whether the group's next pop of this queue must wait for one of those in flight.
    pub fn is_full(&self, offsets: &impl GroupOffsets, key: QueueKey, group: &Arc<str>) -> bool {
        self.with(offsets, &(key, group.clone()), |cursor| cursor.in_flight >= IN_FLIGHT_MAX) == Some(true)
    }

    /// Passes the messages before `next`, which the group must not receive.
    pub fn skip_to(&self, offsets: &impl GroupOffsets, key: QueueKey, group: &Arc<str>, next: i64) {
        if self.with(offsets, &(key, group.clone()), |cursor| cursor.next = next).is_none() {
            offsets.commit(key, group, next);
        }
    }

    /// Takes the messages from the group's position up to `next`. The result must be passed to [`Self::settle`].
    pub fn reserve_to(&self, offsets: &impl GroupOffsets, key: QueueKey, group: &Arc<str>, next: i64) -> Reservation {
        let from = self.position(offsets, key, group).expect("a pop sets the group's offset before it reads");
        let queue = (key, group.clone());
        let mut all = self.all.borrow_mut();
        let cursor = all.entry(queue.clone()).or_insert_with(|| {
            self.last_id.set(self.last_id.get() + 1);
            Cursor { id: self.last_id.get(), committed: from, next, unstored: VecDeque::new(), in_flight: 0 }
        });
        cursor.next = next;
        cursor.unstored.push_back(from);
        cursor.in_flight += 1;
        Reservation { queue, cursor_id: cursor.id, from }
    }

    /// Advances the group's offset up to the first message without a stored checkpoint. The last result drops the
    /// cursor, so that the messages of a failed checkpoint are popped again.
    pub fn settle(&self, offsets: &impl GroupOffsets, reservation: Reservation, is_stored: bool) {
        let Reservation { queue, cursor_id, from } = reservation;
        let is_last = self.with(offsets, &queue, |cursor| {
            if cursor.id != cursor_id {
                return false;
            }
            if is_stored && let Some(index) = cursor.unstored.iter().position(|start| *start == from) {
                cursor.unstored.remove(index);
            }
            cursor.committed = cursor.unstored.front().copied().unwrap_or(cursor.next);
            offsets.commit(queue.0, &queue.1, cursor.committed);
            cursor.in_flight -= 1;
            cursor.in_flight == 0
        });
        if is_last == Some(true) {
            self.all.borrow_mut().remove(&queue);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use uringmq_proto::types::TopicId;

    const KEY: QueueKey = QueueKey { topic: TopicId(0), queue: 0 };

    /// The offset of the only queue and group.
    #[derive(Default)]
    struct Offsets {
        committed: Cell<Option<i64>>,
        reset_waits: Cell<bool>,
    }

    impl GroupOffsets for Offsets {
        fn get(&self, _: QueueKey, _: &str) -> Option<i64> {
            self.committed.get()
        }

        fn reset_waits(&self, _: QueueKey, _: &str) -> bool {
            self.reset_waits.get()
        }

        fn commit(&self, _: QueueKey, _: &str, offset: i64) {
            if !self.reset_waits.get() {
                self.committed.set(Some(offset));
            }
        }
    }

    /// One queue of a group whose offset starts at 0.
    struct Queue {
        cursors: Cursors,
        offsets: Offsets,
        group: Arc<str>,
    }

    impl Queue {
        fn new() -> Self {
            let queue = Queue { cursors: Cursors::default(), offsets: Offsets::default(), group: "g".into() };
            queue.offsets.committed.set(Some(0));
            queue
        }

        fn pop_to(&self, next: i64) -> Reservation {
            self.cursors.reserve_to(&self.offsets, KEY, &self.group, next)
        }

        fn store(&self, reservation: Reservation) {
            self.cursors.settle(&self.offsets, reservation, true);
        }

        fn fail(&self, reservation: Reservation) {
            self.cursors.settle(&self.offsets, reservation, false);
        }

        fn offset_and_position(&self) -> (Option<i64>, Option<i64>) {
            (self.offsets.get(KEY, "g"), self.cursors.position(&self.offsets, KEY, &self.group))
        }

        fn has_cursor(&self) -> bool {
            !self.cursors.all.borrow().is_empty()
        }
    }

    #[test]
    fn the_offset_passes_only_stored_checkpoints() {
        let queue = Queue::new();
        let [first, second, third] = [32, 64, 70].map(|next| queue.pop_to(next));
        assert_eq!(queue.offset_and_position(), (Some(0), Some(70)));
        queue.store(second);
        assert_eq!(queue.offset_and_position(), (Some(0), Some(70)));
        queue.store(first);
        assert_eq!(queue.offset_and_position(), (Some(64), Some(70)));
        queue.store(third);
        assert_eq!((queue.offset_and_position(), queue.has_cursor()), ((Some(70), Some(70)), false));
    }

    #[test]
    fn a_queue_has_a_limited_number_of_pops_in_flight() {
        let queue = Queue::new();
        let is_full = || queue.cursors.is_full(&queue.offsets, KEY, &queue.group);
        let mut pops = Vec::new();
        for next in 1..=IN_FLIGHT_MAX as i64 {
            assert!(!is_full());
            pops.push(queue.pop_to(next));
        }
        assert!(is_full());
        queue.store(pops.remove(0));
        assert!(!is_full());
    }

    #[test]
    fn skipped_messages_are_passed_with_the_checkpoint_before_them() {
        let queue = Queue::new();
        queue.cursors.skip_to(&queue.offsets, KEY, &queue.group, 5);
        let pop = queue.pop_to(10);
        queue.cursors.skip_to(&queue.offsets, KEY, &queue.group, 90);
        assert_eq!(queue.offset_and_position(), (Some(5), Some(90)));
        queue.store(pop);
        assert_eq!(queue.offset_and_position(), (Some(90), Some(90)));
    }

    #[test]
    fn the_messages_of_a_failed_checkpoint_are_popped_again() {
        let queue = Queue::new();
        let [first, second, third] = [32, 64, 70].map(|next| queue.pop_to(next));
        queue.fail(second);
        queue.fail(third);
        queue.store(first);
        assert_eq!((queue.offset_and_position(), queue.has_cursor()), ((Some(32), Some(32)), false));
    }

    #[test]
    fn a_pop_in_flight_does_not_undo_a_reset() {
        let queue = Queue::new();
        let before = queue.pop_to(32);
        queue.offsets.reset_waits.set(true);
        assert_eq!(queue.offset_and_position(), (Some(0), Some(0)));
        queue.offsets.reset_waits.set(false);
        let after = queue.pop_to(10);
        queue.store(before);
        assert_eq!(queue.offset_and_position(), (Some(0), Some(10)));
        queue.store(after);
        assert_eq!((queue.offset_and_position(), queue.has_cursor()), ((Some(10), Some(10)), false));
    }

    #[test]
    fn a_pop_in_flight_does_not_restore_the_offset_of_a_deleted_group() {
        let queue = Queue::new();
        let pop = queue.pop_to(32);
        queue.offsets.committed.set(None);
        queue.store(pop);
        assert_eq!((queue.offset_and_position(), queue.has_cursor()), ((None, None), false));
    }
}
