//! Tells whether a half message that the checks have passed was ended or discarded. A late commit must store only a
//! discarded one. Half messages are named by the queue offset of their first record.
use hashbrown::HashSet;

const DISCARDED_MAX: usize = 65_536;

#[derive(Default)]
pub(super) struct Passed {
    /// Every discard of a half message from this offset on is recorded.
    known_from: u64,
    /// So is that of these older ones, which were open at the start.
    inherited: HashSet<u64>,
    discarded: HashSet<u64>,
}

impl Passed {
    pub fn new(known_from: u64, inherited: impl Iterator<Item = u64>) -> Self {
        Passed { known_from, inherited: inherited.collect(), discarded: HashSet::new() }
    }

    /// This one was ended before the start.
    pub fn inherit(&mut self, first: u64) {
        self.inherited.insert(first);
    }

    pub fn discard(&mut self, first: u64) {
        if self.discarded.len() >= DISCARDED_MAX {
            self.known_from = self.discarded.drain().map(|old| old.saturating_add(1)).fold(self.known_from, u64::max);
            self.inherited.clear();
        }
        self.discarded.insert(first);
    }

    /// Returns whether it may have been discarded, and counts it as ended from now on.
    /// In doubt it may, since a duplicate is better than a lost commit.
    pub fn reclaim(&mut self, first: u64) -> bool {
        self.discarded.remove(&first) || (first < self.known_from && !self.inherited.contains(&first))
    }
}
