//! Remembers whether a half message that the check scan has passed was ended or discarded. A late commit must store the
//! message only if it was discarded. Half messages are identified by the queue offset of their original record.
use hashbrown::HashSet;

/// The limit on each set. Beyond it, outcomes become unknown.
const DISCARDED_MAX: usize = 65_536;

#[derive(Default)]
pub(super) struct Passed {
    /// From this half queue offset on, every discarded half message is in `discarded`. Earlier outcomes may be unknown.
    known_from: u64,
    /// The half messages before `known_from` whose outcome is known nevertheless, because they were tracked at startup
    /// or have ended since. Such a message was discarded only if it is in `discarded`.
    inherited: HashSet<u64>,
    discarded: HashSet<u64>,
}

impl Passed {
    pub(super) fn new(known_from: u64, inherited: impl Iterator<Item = u64>) -> Self {
        Passed { known_from, inherited: inherited.collect(), discarded: HashSet::new() }
    }

    /// Records that this half message was ended, not discarded, before the broker started.
    pub(super) fn inherit(&mut self, first: u64) {
        self.inherited.insert(first);
    }

    /// Records that the scan has given up on this half message. A full set is forgotten, and `known_from` moves past
    /// it.
    pub(super) fn discard(&mut self, first: u64) {
        if self.discarded.len() >= DISCARDED_MAX {
            self.known_from = self.discarded.drain().map(|old| old.saturating_add(1)).fold(self.known_from, u64::max);
            self.inherited.clear();
        }
        self.discarded.insert(first);
    }

    /// Returns whether the half message may have been discarded, and counts it as ended from now on. Returns true if
    /// its outcome is unknown, because a duplicate is better than a lost commit.
    pub(super) fn reclaim(&mut self, first: u64) -> bool {
        let is_unknown = first < self.known_from && !self.inherited.contains(&first);
        if is_unknown && self.inherited.len() < DISCARDED_MAX {
            self.inherited.insert(first);
        }
        self.discarded.remove(&first) || is_unknown
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_late_commit_with_an_unknown_outcome_is_granted_once() {
        let mut passed = Passed::new(10, std::iter::empty());
        assert_eq!([passed.reclaim(3), passed.reclaim(3)], [true, false]);
        passed.discard(3); // Storing the commit has failed.
        assert_eq!([passed.reclaim(3), passed.reclaim(3)], [true, false]);
    }
}
