//! Counts a group's in-flight messages per queue: those popped, not acknowledged and not yet visible again. Maintained
//! on the shard that owns the queue while `enablePopMessageThreshold` is on. A group with more than
//! `popInflightMessageThreshold` of them gets no more messages from the queue until the count drops. In-memory state
//! that does not access the queue. Checked against Apache's broker 5.5.0.
//!
//! Apache's broker keeps a counter. UringMQ tracks each message by its offset, so a duplicate acknowledgement counts
//! once and no message stays counted forever. Messages popped before a restart, or while the setting was off, are not
//! counted.
use crate::metadata::snapshot::TopicTable;
use hashbrown::HashMap;
use std::cell::RefCell;
use std::collections::BTreeSet;
use std::sync::Arc;
use uringmq_proto::types::QueueKey;

/// The in-flight messages of one queue and group. Their number exceeds the threshold by at most one pop's messages.
#[derive(Default)]
struct Held {
    /// Maps a message's queue offset to the time at which it becomes visible again.
    until_ms: HashMap<i64, i64>,
    by_time: BTreeSet<(i64, i64)>,
}

impl Held {
    fn set(&mut self, offset: i64, until_ms: i64) {
        if let Some(before) = self.until_ms.insert(offset, until_ms) {
            self.by_time.remove(&(before, offset));
        }
        self.by_time.insert((until_ms, offset));
    }

    fn remove(&mut self, offset: i64) {
        if let Some(until_ms) = self.until_ms.remove(&offset) {
            self.by_time.remove(&(until_ms, offset));
        }
    }

    fn drop_visible(&mut self, now_ms: i64) {
        assert_eq!(self.by_time.len(), self.until_ms.len(), "a message in flight has exactly one deadline");
        while let Some((_, offset)) = self.by_time.first().copied().filter(|(until_ms, _)| *until_ms <= now_ms) {
            self.remove(offset);
        }
    }
}

#[derive(Default)]
pub struct InFlight {
    held: RefCell<HashMap<(QueueKey, Arc<str>), Held>>,
}

impl InFlight {
    /// Records that the messages at `offsets` are in flight until `until_ms`.
    pub fn note(&self, key: QueueKey, group: &Arc<str>, until_ms: i64, offsets: impl Iterator<Item = i64>) {
        let mut all = self.held.borrow_mut();
        let held = all.entry((key, group.clone())).or_default();
        offsets.for_each(|offset| held.set(offset, until_ms));
    }

    /// Like [`note`](Self::note), but only updates a message that is already tracked.
    pub fn prolong(&self, key: QueueKey, group: &Arc<str>, until_ms: i64, offset: i64) {
        if let Some(held) = self.held.borrow_mut().get_mut(&(key, group.clone()))
            && held.until_ms.contains_key(&offset)
        {
            held.set(offset, until_ms);
        }
    }

    /// Removes acknowledged messages.
    pub fn settle(&self, key: QueueKey, group: &Arc<str>, offsets: &[i64]) {
        if let Some(held) = self.held.borrow_mut().get_mut(&(key, group.clone())) {
            for offset in offsets {
                held.remove(*offset);
            }
        }
    }

    /// If more than `limit` messages are in flight, returns the time at which the first becomes visible again.
    pub fn full_to_ms(&self, key: QueueKey, group: &Arc<str>, limit: usize, now_ms: i64) -> Option<i64> {
        let mut all = self.held.borrow_mut();
        let held = all.get_mut(&(key, group.clone()))?;
        held.drop_visible(now_ms);
        if held.until_ms.len() > limit { held.by_time.first().map(|(until_ms, _)| *until_ms) } else { None }
    }

    /// Removes the messages that are visible again by `now_ms`, and the queues of deleted topics.
    pub fn tidy(&self, topics: &TopicTable, now_ms: i64) {
        self.held.borrow_mut().retain(|(key, _), held| {
            held.drop_visible(now_ms);
            !held.until_ms.is_empty() && topics.by_id(key.topic).is_some()
        });
    }

    /// Removes all entries. Used when `enablePopMessageThreshold` is off.
    pub fn clear(&self) {
        self.held.borrow_mut().clear();
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use uringmq_proto::types::TopicId;

    const KEY: QueueKey = QueueKey { topic: TopicId(0), queue: 3 };

    fn full(in_flight: &InFlight, limit: usize, now_ms: i64) -> Option<i64> {
        in_flight.full_to_ms(KEY, &"g".into(), limit, now_ms)
    }

    #[test]
    fn a_queue_is_blocked_only_above_the_in_flight_limit() {
        let (in_flight, group) = (InFlight::default(), "g".into());
        assert_eq!(full(&in_flight, 0, 0), None);
        in_flight.note(KEY, &group, 100, [5, 6].into_iter());
        assert_eq!((full(&in_flight, 1, 0), full(&in_flight, 2, 0)), (Some(100), None));
        in_flight.settle(KEY, &group, &[5, 5, 9]);
        assert_eq!(
            (full(&in_flight, 0, 0), full(&in_flight, 1, 0)),
            (Some(100), None),
            "one message, one acknowledgement"
        );
        assert_eq!(in_flight.full_to_ms(KEY, &"h".into(), 0, 0), None);
    }

    #[test]
    fn messages_that_are_visible_again_are_not_in_flight() {
        let (in_flight, group) = (InFlight::default(), "g".into());
        in_flight.note(KEY, &group, 100, 0..3);
        in_flight.prolong(KEY, &group, 150, 1);
        in_flight.prolong(KEY, &group, 150, 7);
        assert_eq!((full(&in_flight, 2, 99), full(&in_flight, 2, 100)), (Some(100), None));
        assert_eq!((full(&in_flight, 0, 149), full(&in_flight, 0, 150)), (Some(150), None));
        in_flight.note(KEY, &group, 200, 0..3);
        in_flight.tidy(&TopicTable::default(), 0);
        assert_eq!(full(&in_flight, 0, 0), None, "the topic is gone");
    }
}
