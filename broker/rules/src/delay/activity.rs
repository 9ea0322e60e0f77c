//! What the delay levels are doing, and have done since startup. A level's task and retention both advance the level's
//! offset, so they take turns: each marks the level while it works, and waits while the other has.
use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;

#[derive(Default)]
pub struct Activity {
    /// The levels that are delivering a batch.
    delivering: RefCell<BTreeSet<usize>>,
    /// The level whose messages are being copied out of an expiring segment.
    carrying: Cell<Option<usize>>,
    delivered: Cell<u64>,
    skipped: Cell<u64>,
}

impl Activity {
    pub fn begin_delivery(&self, level: usize) {
        assert!(!self.is_carrying(level), "a level starts no delivery while its messages are carried");
        self.delivering.borrow_mut().insert(level);
    }

    pub fn end_delivery(&self, level: usize) {
        self.delivering.borrow_mut().remove(&level);
    }

    pub fn is_delivering(&self, level: usize) -> bool {
        self.delivering.borrow().contains(&level)
    }

    /// Keeps the level from starting a delivery. The caller must still wait for one that is in progress.
    pub fn begin_carrying(&self, level: usize) {
        self.carrying.set(Some(level));
    }

    pub fn end_carrying(&self) {
        self.carrying.set(None);
    }

    pub fn is_carrying(&self, level: usize) -> bool {
        self.carrying.get() == Some(level)
    }

    pub fn count_delivered(&self) {
        self.delivered.update(|count| count + 1);
    }

    pub fn delivered(&self) -> u64 {
        self.delivered.get()
    }

    /// Counts an undeliverable entry.
    pub fn count_skipped(&self) {
        self.skipped.update(|count| count + 1);
    }

    pub fn skipped(&self) -> u64 {
        self.skipped.get()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    #[should_panic(expected = "a level starts no delivery while its messages are carried")]
    fn a_carried_level_cannot_deliver() {
        let activity = Activity::default();
        activity.begin_carrying(2);
        activity.begin_delivery(2);
    }

    #[test]
    fn levels_take_turns_independently() {
        let activity = Activity::default();
        activity.begin_carrying(2);
        activity.begin_delivery(1);
        assert_eq!([1, 2].map(|level| activity.is_delivering(level)), [true, false]);
        activity.end_delivery(1);
        activity.end_carrying();
        activity.begin_delivery(2);
        assert_eq!([1, 2].map(|level| activity.is_delivering(level)), [false, true]);
    }
}
