//! Tracks which half messages are open, meaning neither committed nor rolled back. In-memory state with no clock and no
//! file I/O. Offsets refer to the half queue unless they are described as op offsets.
//!
//! A half message that is appended again (for a check, or because its check immunity time has not elapsed) is
//! represented by its newest copy. Ending the transaction by the offset of an older copy ends the newest one.
use hashbrown::HashMap;
use hashbrown::hash_map::Entry;
use std::collections::BTreeMap;

/// A half message gets a new queue offset each time it is requeued, and this many of its older offsets are remembered.
/// A producer may end the transaction by the original offset, from the send response, or by a recent one, from a check
/// request.
const OLD_OFFSETS_MAX: usize = 17;

/// The state of a half message whose commit or rollback has begun.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum EndState {
    /// A commit or rollback is in progress.
    Claimed,
    /// Committed or rolled back, but not yet recorded in an op message.
    Ended,
    /// Ended, and recorded in the op message at this op queue offset.
    Written(u64),
}

/// The result of trying to reserve a half message, so that only one request commits or rolls it back.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Claim {
    /// The half message is now reserved for the caller, which must call `end` or `give_back`.
    Open,
    /// The transaction is already ended, or another request is ending it.
    Ended,
    /// The check scan has moved past the message, so it was either ended earlier or discarded.
    Past,
}

/// The state of a half queue entry, as the check scan sees it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum State {
    Open,
    /// A commit or rollback is in progress and may still fail, so the scan must not move past this entry.
    Claimed,
    /// The transaction has ended, or a newer copy has replaced this entry.
    Settled,
}

#[derive(Debug, Default)]
pub struct Halves {
    /// The half queue offset at which the periodic check resumes. No earlier entry awaits a commit or rollback.
    next: u64,
    /// The half messages at or after `next` whose commit or rollback is in progress or complete, by queue offset.
    ended: HashMap<u64, EndState>,
    /// Maps each older offset of a requeued half message to its newest offset.
    newest: HashMap<u64, u64>,
    /// Maps the newest offset of a requeued half message to its older offsets, oldest first.
    older: HashMap<u64, Vec<u64>>,
    /// Maps an op queue offset to the number of half messages at or after `next` that the op message lists.
    ops: BTreeMap<u64, usize>,
    /// The op queue offset after the last op message that was read or written.
    op_next: u64,
    /// The offsets of ended half messages, for the next op message.
    unwritten: Vec<u64>,
}

impl Halves {
    /// Creates the state for a scan that resumes at the half queue offset `next` and the op queue offset `op_next`.
    pub fn starting_at(next: u64, op_next: u64) -> Self {
        Halves { next, op_next, ..Halves::default() }
    }

    pub fn next(&self) -> u64 {
        self.next
    }

    /// The op queue offset from which a restart must read. Earlier op messages list only half messages that the scan
    /// has passed.
    pub(super) fn op_progress(&mut self) -> u64 {
        while let Some(first) = self.ops.first_entry().filter(|first| *first.get() == 0) {
            first.remove();
        }
        self.ops.first_key_value().map_or(self.op_next, |(op, _)| *op)
    }

    /// Yields `(older offset, newest offset)` for the requeued half messages.
    pub(super) fn copies(&self) -> impl Iterator<Item = (u64, u64)> {
        self.newest.iter().map(|(older, newest)| (*older, *newest))
    }

    pub(super) fn newest(&self, offset: u64) -> u64 {
        self.newest.get(&offset).copied().unwrap_or(offset)
    }

    /// Whether the entry at this offset is open, being ended, or needs no further checks.
    pub fn state(&self, offset: u64) -> State {
        match self.ended.get(&offset) {
            _ if self.newest.contains_key(&offset) => State::Settled,
            Some(EndState::Ended | EndState::Written(_)) => State::Settled,
            Some(EndState::Claimed) => State::Claimed,
            None => State::Open,
        }
    }

    pub(super) fn claim(&mut self, offset: u64) -> Claim {
        let newest = self.newest(offset);
        if newest < self.next {
            return Claim::Past;
        }
        match self.ended.entry(newest) {
            Entry::Occupied(_) => Claim::Ended,
            Entry::Vacant(free) => {
                free.insert(EndState::Claimed);
                Claim::Open
            }
        }
    }

    /// Undoes `claim` after a failed commit or rollback, so that the transaction can be checked or ended again.
    pub(super) fn give_back(&mut self, offset: u64) {
        let newest = self.newest(offset);
        if self.ended.get(&newest) == Some(&EndState::Claimed) {
            self.ended.remove(&newest);
        }
    }

    /// Marks a half message that `claim` reserved as committed or rolled back, and queues its offset for the next op
    /// message.
    pub(super) fn end(&mut self, offset: u64) {
        let newest = self.newest(offset);
        if self.ended.get(&newest) == Some(&EndState::Claimed) {
            self.ended.insert(newest, EndState::Ended);
            self.unwritten.push(newest);
        }
    }

    /// Queues the original offset of an ended transaction for the next op message, where `end` has not named it.
    pub(super) fn list_original(&mut self, first: u64) {
        self.unwritten.push(first);
    }

    /// During recovery, records that the transaction of the original at `first` has ended. Returns what a claim has
    /// found before that.
    ///
    /// The state log soon forgets the transaction, and a repeated commit then looks for `first` in the op messages. So
    /// `first` is queued for the next one, unless an op message is known to list it.
    pub(super) fn inherit_end(&mut self, first: u64) -> Claim {
        let claim = self.claim(first);
        self.end(first);
        if claim == Claim::Past || self.newest(first) != first {
            self.list_original(first);
        }
        claim
    }

    /// The number of ended half messages that no op message lists yet.
    pub fn unwritten(&self) -> usize {
        self.unwritten.len()
    }

    /// Takes the offsets for the next op message. Their text exceeds `bytes` by at most one offset.
    pub(super) fn take_unwritten(&mut self, bytes: usize) -> Vec<u64> {
        let mut text = 0;
        let fits = self.unwritten.iter().take_while(|offset| {
            let before = text;
            text += offset.checked_ilog10().unwrap_or(0) as usize + 2; // its digits and a comma
            before <= bytes
        });
        let count = fits.count();
        self.unwritten.drain(..count).collect()
    }

    /// Requeues the offsets from `take_unwritten` after their op message could not be stored.
    pub(super) fn put_back_unwritten(&mut self, offsets: Vec<u64>) {
        self.unwritten.splice(0..0, offsets);
    }

    /// Records that the op message at the op queue offset `op` lists these half messages. Called after storing it, or
    /// on reading it at startup.
    pub fn written(&mut self, op: u64, offsets: &[u64]) {
        let mut listed = 0;
        for offset in offsets.iter().filter(|offset| **offset >= self.next) {
            // A half message that several op messages list counts only for the first.
            if !matches!(self.ended.get(offset), Some(EndState::Written(_))) {
                self.ended.insert(*offset, EndState::Written(op));
                listed += 1;
            }
        }
        self.ops.insert(op, listed);
        self.op_next = self.op_next.max(op + 1);
    }

    /// Records that the half message at `old` was copied to `new`. If a commit or rollback started or completed
    /// meanwhile, the copy inherits that state.
    pub(super) fn moved(&mut self, old: u64, new: u64) {
        match self.ended.get(&old) {
            // During recovery, an op message may list the copy already; keep that state.
            _ if matches!(self.ended.get(&new), Some(EndState::Written(_))) => {}
            None => {}
            Some(EndState::Claimed) => drop(self.ended.insert(new, EndState::Claimed)),
            Some(EndState::Ended | EndState::Written(_)) => {
                self.ended.insert(new, EndState::Ended);
                self.unwritten.push(new);
            }
        }
        let mut older = self.older.remove(&old).unwrap_or_default();
        if older.len() == OLD_OFFSETS_MAX {
            // Forget the oldest copy. The original, at index 0, is always kept.
            self.newest.remove(&older.remove(1));
        }
        older.push(old);
        for offset in &older {
            self.newest.insert(*offset, new);
        }
        self.older.insert(new, older);
    }

    /// During recovery, records that the half message at `offset` is a copy of the original at `first`.
    pub fn found_copy(&mut self, first: u64, offset: u64) {
        let before = self.newest(first);
        if before < offset {
            self.moved(before, offset);
        }
    }

    /// Like [`Self::pass`], but returns false while a commit or rollback of that half message is in progress. That can
    /// still fail, and the scan must then find the message again.
    #[must_use]
    pub(super) fn try_advance_scan(&mut self, offset: u64) -> bool {
        if self.state(offset) == State::Claimed {
            return false;
        }
        self.pass(offset);
        true
    }

    /// Advances the check scan past `offset` and drops its state. That half message and all earlier ones must have been
    /// committed, rolled back, requeued or discarded.
    fn pass(&mut self, offset: u64) {
        debug_assert_ne!(self.state(offset), State::Claimed, "the scan must not pass a claimed half message");
        self.next = self.next.max(offset + 1);
        if let Some(EndState::Written(op)) = self.ended.remove(&offset)
            && let Some(listed) = self.ops.get_mut(&op)
        {
            *listed -= 1;
        }
        for old in self.older.remove(&offset).unwrap_or_default() {
            self.newest.remove(&old);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ended(halves: &mut Halves, offset: u64) -> Claim {
        let claim = halves.claim(offset);
        if claim == Claim::Open {
            halves.end(offset);
        }
        claim
    }

    #[test]
    fn a_half_message_is_ended_once() {
        let mut halves = Halves::starting_at(10, 0);
        assert_eq!(
            (ended(&mut halves, 12), ended(&mut halves, 12), ended(&mut halves, 9)),
            (Claim::Open, Claim::Ended, Claim::Past)
        );
        assert_eq!(halves.claim(13), Claim::Open);
        assert_eq!((halves.claim(13), halves.state(13)), (Claim::Ended, State::Claimed), "while another ends it");
        halves.give_back(13);
        assert_eq!((halves.state(13), halves.claim(13)), (State::Open, Claim::Open));
        assert_eq!((halves.state(12), halves.state(11)), (State::Settled, State::Open));
        halves.give_back(12);
        assert_eq!(halves.claim(12), Claim::Ended, "what is ended cannot be given back");
        assert_eq!(halves.take_unwritten(4096), [12]);
    }

    #[test]
    fn an_inherited_end_is_listed_by_its_original_offset_unless_an_op_message_has_it() {
        let (passed, open, copied, listed) = (9, 10, 11, 12);
        let mut halves = Halves::starting_at(10, 0);
        halves.written(0, &[listed]);
        halves.found_copy(copied, 20);
        let claims = [passed, open, copied, listed].map(|first| halves.inherit_end(first));
        assert_eq!(claims, [Claim::Past, Claim::Open, Claim::Open, Claim::Ended]);
        assert_eq!(halves.take_unwritten(4096), [passed, open, 20, copied]);
    }

    #[test]
    fn op_progress_waits_until_all_listed_half_messages_are_passed() {
        let mut halves = Halves::starting_at(0, 5);
        for offset in [2, 0, 1] {
            ended(&mut halves, offset);
        }
        let first = halves.take_unwritten(0);
        assert_eq!(first, [2], "one at least");
        halves.written(5, &first);
        let second = halves.take_unwritten(4096);
        assert_eq!(second, [0, 1]);
        halves.written(6, &second);
        assert_eq!(halves.op_progress(), 5);
        halves.pass(0);
        halves.pass(1);
        assert_eq!((halves.next(), halves.op_progress()), (2, 5), "op 5 names half 2, which was not passed");
        halves.pass(2);
        assert_eq!((halves.next(), halves.op_progress()), (3, 7));
        assert!(halves.ended.is_empty() && halves.ops.is_empty());
    }

    #[test]
    fn the_scan_stops_at_a_half_message_whose_commit_is_in_progress() {
        let mut halves = Halves::default();
        halves.claim(0);
        assert_eq!((halves.try_advance_scan(0), halves.next()), (false, 0));
        halves.end(0);
        assert_eq!((halves.try_advance_scan(0), halves.next()), (true, 1));
        assert_eq!(halves.take_unwritten(100), [0]);
    }

    #[test]
    fn op_progress_advances_past_repeated_ends() {
        let mut halves = Halves::default();
        halves.written(0, &[0]);
        halves.written(1, &[0]);
        halves.pass(0);
        assert_eq!(halves.op_progress(), 2, "two op messages list one half message");

        halves.written(2, &[1, 2]);
        halves.found_copy(1, 2);
        halves.pass(1);
        halves.pass(2);
        assert_eq!((halves.op_progress(), halves.unwritten()), (3, 0), "one lists a half message and its copy");
    }

    #[test]
    fn op_message_bodies_are_split_at_the_size_limit() {
        let mut halves = Halves::default();
        (0..1000).for_each(|offset| assert_eq!(ended(&mut halves, offset), Claim::Open));
        let mut all = Vec::new();
        while halves.unwritten() > 0 {
            let some = halves.take_unwritten(100);
            let text: usize = some.iter().map(|offset| offset.to_string().len() + 1).sum();
            assert!((100..=105).contains(&text) || halves.unwritten() == 0, "{text}");
            all.extend(some);
        }
        assert_eq!(all, (0..1000).collect::<Vec<_>>());
        halves.put_back_unwritten(vec![7, 8]);
        assert_eq!(halves.take_unwritten(100), [7, 8]);
    }

    #[test]
    fn ending_by_an_older_offset_ends_the_newest_copy() {
        let mut halves = Halves::default();
        halves.moved(0, 10);
        halves.pass(0);
        halves.moved(10, 20);
        halves.pass(10);
        assert_eq!(halves.next(), 11);
        assert_eq!(
            (ended(&mut halves, 0), ended(&mut halves, 10), ended(&mut halves, 20)),
            (Claim::Open, Claim::Ended, Claim::Ended)
        );
        assert_eq!(halves.take_unwritten(100), [20]);
        halves.pass(20);
        assert!(halves.newest.is_empty() && halves.older.is_empty(), "a passed half message leaves no state");
        assert_eq!(halves.claim(0), Claim::Past);
    }

    #[test]
    fn ending_during_a_requeue_ends_the_copy() {
        let mut halves = Halves::default();
        halves.claim(0);
        halves.moved(0, 10); // the commit began while the half message was being requeued
        assert_eq!((halves.state(0), halves.state(10)), (State::Settled, State::Claimed));
        halves.pass(0);
        halves.end(0);
        assert_eq!(halves.take_unwritten(100), [10]);

        let mut halves = Halves::default();
        ended(&mut halves, 0);
        halves.moved(0, 10);
        assert_eq!(halves.state(10), State::Settled);
        assert_eq!(halves.take_unwritten(100), [0, 10], "op messages list the original and its copy");

        let mut halves = Halves::default();
        halves.claim(0);
        halves.moved(0, 10);
        halves.give_back(0);
        halves.pass(0);
        assert_eq!((halves.state(10), halves.claim(0)), (State::Open, Claim::Open), "the commit or rollback failed");
    }

    #[test]
    fn copies_left_by_a_crash_count_as_one_half_message() {
        let mut halves = Halves::starting_at(3, 0);
        for (first, offset) in [(3, 7), (3, 9), (4, 8)] {
            halves.found_copy(first, offset);
        }
        let open = [3, 7, 9, 4, 8].map(|offset| halves.state(offset) == State::Open);
        assert_eq!(open, [false, false, true, false, true]);
        assert_eq!(
            (ended(&mut halves, 3), ended(&mut halves, 7), ended(&mut halves, 8)),
            (Claim::Open, Claim::Ended, Claim::Open)
        );
        assert_eq!(halves.take_unwritten(100), [9, 8]);
        halves.found_copy(100, 50); // invalid, and ignored: a copy cannot precede its original
        assert_eq!((halves.state(50), halves.state(100)), (State::Open, State::Open));
    }

    #[test]
    fn endless_requeuing_uses_bounded_memory() {
        let mut halves = Halves::default();
        for at in 0..1000 {
            halves.moved(at, at + 1);
            halves.pass(at);
        }
        assert_eq!((halves.newest.len(), halves.older[&1000].len()), (OLD_OFFSETS_MAX, OLD_OFFSETS_MAX));
        assert_eq!(ended(&mut halves, 0), Claim::Open, "the first is never forgotten");
        assert_eq!(halves.claim(999), Claim::Ended);
    }
}
