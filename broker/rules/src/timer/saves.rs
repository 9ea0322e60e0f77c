//! When the timers' progress is saved, and which read time may be.
//!
//! A start treats the slots before the saved read time as delivered. So that time may fall at once, but it rises only
//! once the deliveries before it are synced in the commit log. A crash then cannot lose a delivery that counts as done.
use std::cell::Cell;
use uringmq_proto::types::PhyOffset;

/// Progress is saved at least this often, even if nothing has changed.
const SAVE_MS_MAX: i64 = 10_000;

/// A read time, which may be saved once the commit log is durable up to `copied_to`.
#[derive(Clone, Copy)]
pub struct Candidate {
    pub read_ms: i64,
    copied_to: u64,
}

#[derive(Default)]
pub struct Saves {
    /// The records stored so far by delivering, rolling or carrying timers all start before this commit log offset.
    copied_to: Cell<u64>,
    candidate: Cell<Option<Candidate>>,
    saved_at_ms: Cell<i64>,
    /// The value of [`super::totals::Totals::work`] at the last save.
    saved_work: Cell<u64>,
    counts_saved_at_ms: Cell<i64>,
}

fn has_period_passed(since_ms: i64, now_ms: i64) -> bool {
    !(0..SAVE_MS_MAX).contains(&(now_ms - since_ms))
}

impl Saves {
    /// Call for each record that the timer service stores.
    pub fn cover(&self, copy: PhyOffset) {
        self.copied_to.set(self.copied_to.get().max(copy.0 + 1));
    }

    /// Whether all those records are durable.
    pub fn are_copies_durable(&self, durable: PhyOffset) -> bool {
        self.copied_to.get() <= durable.0
    }

    /// The candidate for the present read time.
    pub fn candidate_at(&self, read_ms: i64) -> Candidate {
        Candidate { read_ms, copied_to: self.copied_to.get() }
    }

    /// Replaces the candidate that waits, if any.
    pub fn propose(&self, candidate: Candidate) {
        self.candidate.set(Some(candidate));
    }

    /// Whether a periodic save has anything to do. `saved_ms` is the saved read time, and `read_ms` the present one.
    pub fn is_due(&self, saved_ms: i64, read_ms: i64, work: u64, now_ms: i64) -> bool {
        let is_idle = work == self.saved_work.get() && self.candidate.get().is_none() && saved_ms <= read_ms;
        !is_idle || has_period_passed(self.saved_at_ms.get(), now_ms)
    }

    /// Returns the read time to save. A candidate that is not durable yet waits for the next call, so that the saved
    /// time advances even if the log is never synced to its end.
    pub fn next_read_ms(&self, saved_ms: i64, read_ms: i64, durable: PhyOffset) -> i64 {
        let candidate = self.candidate.take().unwrap_or(self.candidate_at(read_ms));
        if candidate.copied_to <= durable.0 {
            return candidate.read_ms.min(read_ms);
        }
        self.propose(candidate);
        saved_ms.min(read_ms)
    }

    pub fn saved(&self, work: u64, now_ms: i64) {
        self.saved_work.set(work);
        self.saved_at_ms.set(now_ms);
    }

    /// Whether the counts of pending timers should be saved too.
    pub fn are_counts_due(&self, now_ms: i64) -> bool {
        has_period_passed(self.counts_saved_at_ms.get(), now_ms)
    }

    pub fn counts_saved(&self, now_ms: i64) {
        self.counts_saved_at_ms.set(now_ms);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_saved_time_rises_only_to_durable_deliveries() {
        let saves = Saves::default();
        for (copy, saved_ms, read_ms, durable, want, why) in [
            (100, 1000, 2000, 100, 1000, "the copy is not synced"),
            (200, 1000, 3000, 150, 2000, "the first copy is"),
            (200, 2000, 3000, 150, 2000, "the second is not"),
            (200, 2000, 1000, 150, 1000, "the time falls at once"),
            (200, 1000, 2000, 201, 2000, "it never passes the read time"),
            (200, 2000, 9000, 201, 9000, "nothing waits"),
        ] {
            saves.cover(PhyOffset(copy));
            assert_eq!(saves.next_read_ms(saved_ms, read_ms, PhyOffset(durable)), want, "{why}");
        }
    }

    #[test]
    fn an_idle_service_saves_every_ten_seconds() {
        let saves = Saves::default();
        saves.saved(4, 50_000);
        for (read_ms, work, now_ms, want, why) in [
            (2000, 4, 59_999, false, "idle"),
            (2000, 4, 60_000, true, "the period has passed"),
            (2000, 4, 49_999, true, "the clock went back"),
            (2000, 5, 50_001, true, "a timer was handled"),
            (0, 4, 50_001, true, "the read time fell"),
        ] {
            assert_eq!(saves.is_due(1000, read_ms, work, now_ms), want, "{why}");
        }
        saves.propose(saves.candidate_at(2000));
        assert!(saves.is_due(1000, 2000, 4, 50_001), "a candidate waits");
    }
}
