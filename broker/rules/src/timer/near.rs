//! The messages whose slots are nearly due, ordered by requested delivery time, and the work that remains for each
//! slot. In-memory state of shard 0, with no file I/O and no tasks.
//!
//! 1. Loading calls [`Near::begin`] for a slot, adds its messages, and calls [`Near::loaded`]. Enqueuing adds the
//!    timers that arrive for a slot that is tracked. A *recall*, which cancels a timer, goes to [`Near::delete`].
//! 2. Delivery removes messages with [`Near::take_due`], and calls `finish` for each once its outcome is known.
//! 3. [`Near::sweep`] drops the slots that are loaded and have no unfinished message.
//!
//! All times here are steady times in ms, and a slot is named by its start.
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, HashSet};
use uringmq_proto::types::PhyOffset;

/// A slot is loaded at least this long before it is due, and earlier the more messages it has.
pub const LEAD_MS: i64 = 1000;
pub const LEAD_MS_MAX: i64 = 60_000;
/// With more than this many messages in memory, loading an overdue slot pauses until some are delivered.
pub const NEAR_MAX: usize = 65_536;
/// The limit on record bytes cached between loading and delivery. Records that do not fit are read again when due.
const HELD_BYTES_MAX: usize = 32 << 20;

/// A timer's place in the order of delivery. It is stored as a pair.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(from = "(i64, u64)", into = "(i64, u64)")]
pub struct Rank {
    pub due_ms: i64,
    /// The log offset of the original record, which a carried copy keeps.
    pub order: u64,
}

impl From<(i64, u64)> for Rank {
    fn from((due_ms, order): (i64, u64)) -> Self {
        Rank { due_ms, order }
    }
}

impl From<Rank> for (i64, u64) {
    fn from(rank: Rank) -> Self {
        (rank.due_ms, rank.order)
    }
}

/// A loaded timer message that has not been delivered yet.
#[derive(Debug, PartialEq, Eq)]
pub struct Waiting {
    /// The time of the message's wheel slot.
    pub slot_ms: i64,
    pub bytes: u32,
    /// When the message was put on the wheel.
    pub write_ms: i64,
    /// The message is due beyond the wheel's reach. It is stored in the timer topic again instead of being delivered.
    pub rolls: bool,
    /// The cached commit log record, or `None` if the cache was full.
    pub record: Option<Box<[u8]>>,
}

/// The delivery state of a loaded slot.
#[derive(Debug, Default)]
struct Slot {
    /// Whether the slot is still being read from the timer log.
    loading: bool,
    /// The number of the slot's loaded messages that still await delivery.
    open: usize,
    /// The keys of recalled messages: `UNIQ_KEY` or `topic+UNIQ_KEY`.
    deletes: HashSet<String>,
    /// Per topic, the number of the slot's messages that were delivered, rolled, recalled or skipped.
    done: BTreeMap<String, i64>,
}

#[derive(Debug, Default)]
pub struct Near {
    /// Keyed by due time, send order and commit log offset. The *send order* is the log offset of the original record,
    /// which a carried copy keeps.
    waiting: BTreeMap<(i64, u64, PhyOffset), Waiting>,
    slots: BTreeMap<i64, Slot>,
    /// The size of the cached records in `waiting`.
    held_bytes: usize,
}

impl Near {
    pub fn has(&self, slot_ms: i64) -> bool {
        self.slots.contains_key(&slot_ms)
    }

    /// Starts tracking a slot. If `loading` is true, the slot cannot finish until [`Near::loaded`] is called.
    pub fn begin(&mut self, slot_ms: i64, loading: bool) {
        self.slots.insert(slot_ms, Slot { loading, ..Slot::default() });
    }

    pub fn loaded(&mut self, slot_ms: i64) {
        if let Some(slot) = self.slots.get_mut(&slot_ms) {
            slot.loading = false;
        }
    }

    pub fn count(&self) -> usize {
        self.waiting.len()
    }

    pub fn is_loading(&self, slot_ms: i64) -> bool {
        self.slots.get(&slot_ms).is_some_and(|slot| slot.loading)
    }

    pub fn contains(&self, due_ms: i64, order: u64, phy: PhyOffset) -> bool {
        self.waiting.contains_key(&(due_ms, order, phy))
    }

    /// Adds a message. Does nothing if its slot is not tracked, or if it was already added. `order` breaks ties between
    /// equal due times, lowest first.
    pub fn add(&mut self, due_ms: i64, order: u64, phy: PhyOffset, mut waiting: Waiting) {
        let Some(slot) = self.slots.get_mut(&waiting.slot_ms) else { return };
        let bytes = waiting.record.as_ref().map_or(0, |record| record.len());
        if self.held_bytes + bytes > HELD_BYTES_MAX {
            waiting.record = None;
        }
        let held = waiting.record.as_ref().map_or(0, |record| record.len());
        if let std::collections::btree_map::Entry::Vacant(place) = self.waiting.entry((due_ms, order, phy)) {
            place.insert(waiting);
            slot.open += 1;
            self.held_bytes += held;
        }
    }

    /// Records a recall of the slot's message with this key. Does nothing if the slot is not tracked.
    pub fn delete(&mut self, slot_ms: i64, key: &str) {
        if let Some(slot) = self.slots.get_mut(&slot_ms) {
            slot.deletes.insert(key.to_owned());
        }
    }

    /// Whether the slot has a recall for this message.
    pub fn is_deleted(&self, slot_ms: i64, topic: &str, uniq_key: &str) -> bool {
        self.slots.get(&slot_ms).is_some_and(|slot| {
            !slot.deletes.is_empty()
                && (slot.deletes.contains(uniq_key) || slot.deletes.contains(&format!("{topic}+{uniq_key}")))
        })
    }

    /// The rank of the next message.
    pub fn next_in_order(&self) -> Option<Rank> {
        self.waiting.first_key_value().map(|((due_ms, order, _), _)| Rank { due_ms: *due_ms, order: *order })
    }

    /// The due time of the next message.
    pub fn next_due(&self) -> Option<i64> {
        self.waiting.first_key_value().map(|((due_ms, ..), _)| *due_ms)
    }

    /// Removes and returns the messages due by `now_ms`, in order, up to `count` messages and `bytes` bytes. The first
    /// message may exceed `bytes`.
    pub fn take_due(&mut self, now_ms: i64, count: usize, bytes: usize) -> Vec<(PhyOffset, Waiting)> {
        let mut taken = Vec::new();
        let mut taken_bytes = 0;
        while let Some(first) = self.waiting.first_entry()
            && first.key().0 <= now_ms
            && taken.len() < count
            && (taken.is_empty() || taken_bytes + first.get().bytes as usize <= bytes)
        {
            let ((.., phy), waiting) = first.remove_entry();
            taken_bytes += waiting.bytes as usize;
            self.held_bytes -= waiting.record.as_ref().map_or(0, |record| record.len());
            taken.push((phy, waiting));
        }
        assert!(self.held_bytes == 0 || !self.waiting.is_empty(), "only waiting timers count as cached bytes");
        taken
    }

    /// Like [`Near::done`], but panics if the slot has no unfinished message. Counting a message twice would end the
    /// slot before its last delivery.
    pub fn finish(&mut self, slot_ms: i64, topic: Option<&str>) {
        let is_open = self.slots.get(&slot_ms).is_some_and(|slot| slot.open > 0);
        assert!(is_open, "each timer of slot {slot_ms} finishes only once");
        self.done(slot_ms, topic);
    }

    /// Marks a message returned by `take_due` as finished. `topic` is the topic whose pending count includes it, if
    /// any.
    fn done(&mut self, slot_ms: i64, topic: Option<&str>) {
        let Some(slot) = self.slots.get_mut(&slot_ms) else { return };
        slot.open = slot.open.saturating_sub(1);
        if let Some(topic) = topic {
            match slot.done.get_mut(topic) {
                Some(count) => *count += 1,
                None => drop(slot.done.insert(topic.to_owned(), 1)),
            }
        }
    }

    /// Yields `(topic, number of messages no longer pending)` for each slot that is still tracked.
    pub fn done_counts(&self) -> impl Iterator<Item = (&str, i64)> {
        self.slots.values().flat_map(|slot| slot.done.iter().map(|(topic, count)| (topic.as_str(), *count)))
    }

    /// Removes the finished slots before `before_ms`. Returns each slot's time and its message counts per topic.
    pub fn sweep(&mut self, before_ms: i64) -> Vec<(i64, BTreeMap<String, i64>)> {
        let finished: Vec<i64> = self
            .slots
            .range(..before_ms)
            .filter(|(_, slot)| !slot.loading && slot.open == 0)
            .map(|(slot_ms, _)| *slot_ms)
            .collect();
        let take = |slot_ms| self.slots.remove(&slot_ms).map(|slot| (slot_ms, slot.done));
        finished.into_iter().filter_map(take).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn waiting(slot_ms: i64, bytes: u32) -> Waiting {
        Waiting { slot_ms, bytes, write_ms: 0, rolls: false, record: Some(vec![7; bytes as usize].into()) }
    }
    fn places(taken: &[(PhyOffset, Waiting)]) -> Vec<u64> {
        taken.iter().map(|(phy, _)| phy.0).collect()
    }

    #[test]
    fn due_messages_are_returned_in_due_time_order() {
        let mut near = Near::default();
        near.add(1500, 9, PhyOffset(9), waiting(1000, 10));
        assert_eq!(near.count(), 0, "its slot is not tracked");
        near.begin(1000, false);
        near.begin(2000, false);
        for (due, phy, slot) in [(1500, 3, 1000), (1200, 4, 1000), (2100, 1, 2000), (1500, 2, 1000), (1500, 2, 1000)] {
            near.add(due, phy, PhyOffset(phy), waiting(slot, 10));
        }
        assert_eq!((near.count(), near.next_due(), near.held_bytes), (4, Some(1200), 40));
        assert!(near.take_due(1199, 10, 1000).is_empty());
        assert_eq!(places(&near.take_due(1500, 2, 1000)), [4, 2]);
        assert_eq!(places(&near.take_due(9999, 10, 15)), [3]);
        assert_eq!(places(&near.take_due(9999, 10, 5)), [1], "the first is returned whatever its size");
        assert_eq!((near.next_due(), near.held_bytes), (None, 0));
    }

    #[test]
    fn a_slot_is_finished_once_it_is_loaded_and_all_its_messages_are_done() {
        let mut near = Near::default();
        near.begin(1000, true);
        near.add(1500, 1, PhyOffset(1), waiting(1000, 10));
        near.add(1600, 2, PhyOffset(2), waiting(1000, 10));
        near.delete(1000, "T+K");
        near.delete(1000, "L");
        assert!(near.is_deleted(1000, "T", "K") && near.is_deleted(1000, "U", "L"));
        assert!(!near.is_deleted(1000, "U", "K") && !near.is_deleted(2000, "T", "K"));
        near.take_due(1500, 10, 1000);
        near.done(1000, Some("T"));
        assert!(near.sweep(2000).is_empty(), "the slot is still loading");
        near.loaded(1000);
        assert!(near.sweep(2000).is_empty(), "one message is still pending");
        assert_eq!(near.done_counts().collect::<Vec<_>>(), [("T", 1)]);
        near.take_due(1600, 10, 1000);
        near.done(1000, Some("T"));
        near.done(1000, None);
        assert!(near.sweep(1000).is_empty());
        assert_eq!(near.sweep(2000), [(1000, BTreeMap::from([("T".to_owned(), 2)]))]);
        assert!(!near.has(1000));
    }

    #[test]
    #[should_panic(expected = "each timer of slot 2000 finishes only once")]
    fn a_timer_cannot_finish_twice() {
        let mut near = Near::default();
        for slot_ms in [1000, 2000] {
            near.begin(slot_ms, false);
            near.add(slot_ms + 1, 1, PhyOffset(1), waiting(slot_ms, 10));
            near.take_due(slot_ms + 1, 10, 1000);
            near.finish(slot_ms, None);
        }
        near.finish(2000, None);
    }

    #[test]
    fn records_beyond_the_budget_are_read_again() {
        let mut near = Near::default();
        near.begin(0, false);
        for n in 0..40 {
            near.add(1, n, PhyOffset(n), waiting(0, 1 << 20));
        }
        assert_eq!(near.held_bytes, HELD_BYTES_MAX);
        let taken = near.take_due(1, 100, usize::MAX);
        assert_eq!(taken.iter().filter(|(_, waiting)| waiting.record.is_some()).count(), 32);
        assert_eq!((taken.len(), near.held_bytes), (40, 0));
    }
}
