//! Remembers whether a half message that the check scan has passed was ended or discarded. A late commit must store the
//! message only if it was discarded. Half messages are identified by the queue offset of their original record.
use hashbrown::HashSet;

const DISCARDED_MAX: usize = 65_536;

#[derive(Default)]
pub(super) struct Passed {
    /// `discarded` is complete for half messages at or after this offset.
    known_from: u64,
    /// Half messages before `known_from` for which `discarded` is also complete, because their state was known at
    /// startup.
    inherited: HashSet<u64>,
    discarded: HashSet<u64>,
}

impl Passed {
    pub fn new(known_from: u64, inherited: impl Iterator<Item = u64>) -> Self {
        Passed { known_from, inherited: inherited.collect(), discarded: HashSet::new() }
    }

    /// Records that this half message was ended, not discarded, before the broker started.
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

    /// Returns whether the half message may have been discarded, and removes it from the discarded set. Returns true if
    /// its outcome is unknown, because a duplicate is better than a lost commit.
    pub fn reclaim(&mut self, first: u64) -> bool {
        self.discarded.remove(&first) || (first < self.known_from && !self.inherited.contains(&first))
    }
}
