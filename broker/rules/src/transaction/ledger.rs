//! What a master knows of its transactions: which are open, and what became of the others.
//!
//! The ledger grants each transaction to one commit or rollback at a time, whichever copy of the half message the
//! request names. A transaction that the checks have discarded can still be committed late, once.
use super::halves::{Claim, Halves, State};
use super::passed::Passed;
use hashbrown::HashSet;

/// The exclusive right to end a transaction. The holder must pass it to [`Ledger::finish`] or [`Ledger::give_back`].
#[derive(Debug, PartialEq, Eq)]
pub struct Grant {
    /// The half queue offset of the original half message.
    first: u64,
    /// The offset that is reserved: either `first`, or that of a requeued copy.
    claimed: u64,
    was_discarded: bool,
}

impl Grant {
    pub fn first(&self) -> u64 {
        self.first
    }

    /// Whether the checks have given up on the half message and discarded it, or may have done so.
    pub fn was_discarded(&self) -> bool {
        self.was_discarded
    }
}

/// The offsets in the two queues from which a restart must read.
#[derive(Debug, PartialEq, Eq)]
pub struct Progress {
    pub half: u64,
    pub op: u64,
}

#[derive(Default)]
pub struct Ledger {
    halves: Halves,
    /// The outcomes of the half messages that the scan has passed, for late commits.
    passed: Passed,
    /// For half messages that an acting slave sent to another master: the queue offsets that they had before a check
    /// stored them again. A producer may still name a transaction by such an offset.
    escaped: HashSet<u64>,
    /// The commit log offset at which the last expiring segment ends. Earlier records may be deleted at any moment, so
    /// a half message stored there is read from its newest copy.
    carried_to: u64,
    /// Set at shutdown. A later commit could be stored without its op message, so none may begin.
    is_closed: bool,
}

impl Ledger {
    /// Starts from what the two queues hold. `ended` has the original offsets of the transactions that the state log
    /// knows to have ended. Those that lack an op message get one.
    pub fn recover(&mut self, halves: Halves, ended: &[u64]) {
        self.passed = Passed::new(halves.next(), halves.copies().map(|(older, _)| older));
        self.halves = halves;
        for first in ended {
            if self.halves.inherit_end(*first) != Claim::Open {
                self.passed.inherit(*first);
            }
        }
    }

    /// Records the older offsets of the half messages that an acting slave has forwarded to another master.
    pub fn mark_escaped(&mut self, was_forwarded: impl Fn(u64) -> bool) {
        let escaped = self.halves.copies().filter(|(_, newest)| was_forwarded(*newest));
        self.escaped = escaped.map(|(older, _)| older).collect();
    }

    pub fn halves(&self) -> &Halves {
        &self.halves
    }

    /// Whether the half message at this queue offset is the newest copy of a transaction that has not ended.
    pub fn is_open(&self, offset: u64) -> bool {
        offset >= self.halves.next() && self.halves.state(offset) != State::Settled
    }

    pub fn close(&mut self) {
        self.is_closed = true;
    }

    pub fn is_closed(&self) -> bool {
        self.is_closed
    }

    /// Reserves a transaction. The request names the record at the queue offset `named`, whose original is at `first`.
    /// A half message that was forwarded to another master counts as ended, because that master's check decides it.
    pub fn claim(&mut self, first: u64, named: u64, was_forwarded: impl Fn(u64) -> bool) -> Result<Grant, Claim> {
        // If the half message was requeued again after this record, identify it by its original offset. That offset
        // always maps to the newest copy, whereas the offsets of intermediate copies may have been forgotten.
        let claimed = if self.halves.newest(first) > named { first } else { named };
        if was_forwarded(claimed) || self.escaped.contains(&claimed) {
            return Err(Claim::Ended);
        }
        match self.halves.claim(claimed) {
            Claim::Open => Ok(Grant { first, claimed, was_discarded: false }),
            Claim::Ended => Err(Claim::Ended),
            Claim::Past => {
                let was_discarded = self.passed.reclaim(first);
                if was_discarded { Ok(Grant { first, claimed, was_discarded }) } else { Err(Claim::Past) }
            }
        }
    }

    /// Marks the transaction as committed or rolled back, and queues its offsets for the next op message.
    pub fn finish(&mut self, grant: Grant) {
        if grant.was_discarded || self.halves.newest(grant.claimed) != grant.first {
            self.halves.list_original(grant.first);
        }
        if !grant.was_discarded {
            // A check may have discarded the message meanwhile. Clear that mark, or a repeated commit would store the
            // message a second time.
            self.passed.reclaim(grant.first);
            self.halves.end(grant.claimed);
        }
    }

    /// Leaves the transaction as it was before the claim.
    pub fn give_back(&mut self, grant: Grant) {
        if grant.was_discarded {
            self.passed.discard(grant.first);
        }
        self.halves.give_back(grant.claimed);
    }

    /// Records that the checks have given up on the transaction whose original is at `first`.
    pub fn discard(&mut self, first: u64) {
        self.passed.discard(first);
    }

    /// Records that the half message at the queue offset `old` was copied to `new`.
    pub fn requeued(&mut self, old: u64, new: u64) {
        self.halves.moved(old, new);
    }

    /// Advances the scan past `offset`. Returns false while a commit or rollback of that half message is in progress.
    #[must_use]
    pub fn try_advance_scan(&mut self, offset: u64) -> bool {
        self.halves.try_advance_scan(offset)
    }

    pub fn progress(&mut self) -> Progress {
        Progress { half: self.halves.next(), op: self.halves.op_progress() }
    }

    /// Whether the offsets that await an op message are sure to exceed `op_bytes` of text.
    pub fn fills_op(&self, op_bytes: usize) -> bool {
        // Each offset takes at least two bytes: a digit and a comma.
        self.halves.unwritten() * 2 > op_bytes
    }

    /// Takes the offsets for the next op message. Pass them to [`Self::op_written`] or [`Self::op_failed`].
    pub fn next_op(&mut self, op_bytes: usize) -> Vec<u64> {
        self.halves.take_unwritten(op_bytes)
    }

    pub fn op_written(&mut self, op_offset: u64, offsets: &[u64]) {
        self.halves.written(op_offset, offsets);
    }

    pub fn op_failed(&mut self, offsets: Vec<u64>) {
        self.halves.put_back_unwritten(offsets);
    }

    /// Records that the segment that ends at this commit log offset can be deleted at any moment.
    pub fn carried(&mut self, segment_end: u64) {
        self.carried_to = segment_end;
    }

    /// The queue offset of the copy to read in place of the half message at `offset`, if its record at the log offset
    /// `phy` has expired. The commit log begins at `log_start`.
    pub fn copy_of_expired(&self, offset: u64, phy: u64, log_start: u64) -> Option<u64> {
        let newest = self.halves.newest(offset);
        let has_expired = phy < self.carried_to.max(log_start);
        (has_expired && newest != offset).then_some(newest)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const OP_BYTES: usize = 4096;

    fn claim(ledger: &mut Ledger, first: u64, named: u64) -> Result<Grant, Claim> {
        ledger.claim(first, named, |_| false)
    }

    /// A ledger in which two checks have copied the half message 0 to 10 and then to 20.
    fn checked_twice() -> Ledger {
        let mut ledger = Ledger::default();
        for (old, new) in [(0, 10), (10, 20)] {
            ledger.requeued(old, new);
            assert!(ledger.try_advance_scan(old));
        }
        ledger
    }

    #[test]
    fn any_copy_ends_its_transaction_once() {
        for named in [0, 10, 20] {
            let mut ledger = checked_twice();
            let grant = claim(&mut ledger, 0, named).unwrap();
            assert_eq!(claim(&mut ledger, 0, 20), Err(Claim::Ended), "while {named} is claimed");
            assert!(ledger.is_open(20) && !ledger.try_advance_scan(20));
            ledger.finish(grant);
            for again in [0, 10, 20] {
                assert_eq!(claim(&mut ledger, 0, again), Err(Claim::Ended), "{named}, then {again}");
            }
            assert!(!ledger.is_open(20));
            assert_eq!(ledger.next_op(OP_BYTES), [0, 20], "the original and the newest copy");
        }
    }

    #[test]
    fn a_transaction_that_is_given_back_stays_open() {
        let mut ledger = checked_twice();
        let grant = claim(&mut ledger, 0, 10).unwrap();
        ledger.give_back(grant);
        assert!(ledger.next_op(OP_BYTES).is_empty());
        assert!(claim(&mut ledger, 0, 0).is_ok());
    }

    #[test]
    fn a_late_commit_is_granted_once_and_only_for_a_discarded_half_message() {
        let (discarded, ended) = (0, 1);
        let mut ledger = Ledger::default();
        ledger.discard(discarded);
        assert!(ledger.try_advance_scan(discarded) && ledger.try_advance_scan(ended));
        assert_eq!(claim(&mut ledger, ended, ended), Err(Claim::Past));

        let failed = claim(&mut ledger, discarded, discarded).unwrap();
        ledger.give_back(failed);
        let grant = claim(&mut ledger, discarded, discarded).unwrap();
        assert!(grant.was_discarded());
        ledger.finish(grant);
        assert_eq!(claim(&mut ledger, discarded, discarded), Err(Claim::Past));
        assert_eq!(ledger.next_op(OP_BYTES), [discarded]);
    }

    #[test]
    fn a_discard_during_a_commit_allows_no_second_commit() {
        let mut ledger = Ledger::default();
        let grant = claim(&mut ledger, 0, 0).unwrap();
        ledger.discard(0);
        ledger.finish(grant);
        assert!(ledger.try_advance_scan(0));
        assert_eq!(claim(&mut ledger, 0, 0), Err(Claim::Past));
    }

    #[test]
    fn a_forwarded_half_message_cannot_be_ended_by_any_offset() {
        let was_forwarded = |offset| offset == 20;
        let mut ledger = checked_twice();
        ledger.mark_escaped(was_forwarded);
        for named in [0, 10, 20] {
            assert_eq!(ledger.claim(0, named, was_forwarded), Err(Claim::Ended), "{named}");
        }
        assert!(ledger.claim(21, 21, was_forwarded).is_ok());
    }

    #[test]
    fn ends_from_the_state_log_are_final_and_get_an_op_message() {
        let mut ledger = Ledger::default();
        ledger.recover(Halves::starting_at(10, 0), &[3, 12]);
        assert_eq!(claim(&mut ledger, 3, 3), Err(Claim::Past));
        assert_eq!(claim(&mut ledger, 12, 12), Err(Claim::Ended));
        assert!(claim(&mut ledger, 4, 4).unwrap().was_discarded(), "its outcome is unknown");
        assert_eq!(ledger.next_op(OP_BYTES), [3, 12]);
    }

    #[test]
    fn a_failed_op_message_is_written_again() {
        let mut ledger = Ledger::default();
        let grant = claim(&mut ledger, 0, 0).unwrap();
        ledger.finish(grant);
        assert!(ledger.fills_op(1) && !ledger.fills_op(2));
        let failed = ledger.next_op(OP_BYTES);
        ledger.op_failed(failed);
        let offsets = ledger.next_op(OP_BYTES);
        assert_eq!(offsets, [0]);
        ledger.op_written(0, &offsets);
        assert_eq!(ledger.progress(), Progress { half: 0, op: 0 });
        assert!(ledger.try_advance_scan(0));
        assert_eq!(ledger.progress(), Progress { half: 1, op: 1 });
    }

    #[test]
    fn a_copy_is_read_only_in_place_of_an_expired_record() {
        let mut ledger = checked_twice();
        ledger.carried(1000);
        for (offset, phy, log_start, want) in [
            (0, 999, 0, Some(20)),
            (0, 1000, 0, None),
            (10, 1999, 2000, Some(20)),
            (10, 2000, 2000, None),
            (20, 999, 0, None),
        ] {
            assert_eq!(ledger.copy_of_expired(offset, phy, log_start), want, "{offset} at {phy}");
        }
    }
}
