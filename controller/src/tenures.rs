//! What the leader remembers of each group's recent masters, so that it replaces one that does not serve without
//! passing the role around for ever. No safety rule depends on it, so it is kept in memory. Times are milliseconds of a
//! monotonic clock.
//!
//! The winner of an election has *taken over* once its heartbeats say that it serves in its epoch. A master is
//! *relieved* if it is replaced because it lacks data or would serve badly. `hand_over.rs` makes those decisions.
use std::collections::{BTreeSet, HashMap};

/// How long the winner of an election has to take over.
const TAKE_OVER_MS: i64 = 15_000;
/// That time doubles with each winner in a row that has failed, because all members may be slow to start.
const DOUBLINGS_MAX: u32 = 6;
/// How long a master that was relieved does not relieve another. Its restart may hide the cause for a while.
const REST_MS: i64 = 300_000;
/// How long another member must be better reached than the master. The replicas notice a change at different times.
const UNREACHED_MS: i64 = 2_000;

/// The winner of an election, until it has taken over.
#[derive(Debug, Default)]
struct Winner {
    epoch: i32,
    since_ms: i64,
    /// The number of winners in a row before it that did not take over.
    failures: u32,
    /// Their ids, and its own.
    tried: BTreeSet<i64>,
}

impl Winner {
    fn has_extra_time(&self, now_ms: i64) -> bool {
        let allowed_ms = TAKE_OVER_MS << self.failures.min(DOUBLINGS_MAX);
        self.failures > 0 && now_ms - self.since_ms < allowed_ms
    }
}

#[derive(Debug, Default)]
pub(crate) struct Tenures {
    winners: HashMap<String, Winner>,
    /// When each master was relieved, by group and id.
    relieved_ms: HashMap<(String, i64), i64>,
    /// For each group whose master is not the best reached: its epoch, and since when.
    unreached: HashMap<String, (i32, i64)>,
}

impl Tenures {
    /// Records that master `id` has not yet taken over in `epoch`. The first call for an epoch starts its time.
    pub(crate) fn await_winner(&mut self, group: &str, id: i64, epoch: i32, now_ms: i64) {
        let winner = self.winners.entry(group.to_owned()).or_default();
        if winner.epoch != epoch {
            // A winner that has taken over leaves no entry.
            if !winner.tried.is_empty() {
                winner.failures += 1;
            }
            (winner.epoch, winner.since_ms) = (epoch, now_ms);
            winner.tried.insert(id);
        }
    }

    pub(crate) fn record_take_over(&mut self, group: &str, epoch: i32) {
        if self.winners.get(group).is_some_and(|winner| winner.epoch <= epoch) {
            self.winners.remove(group);
        }
    }

    /// Whether the winner of `epoch` keeps its role although its heartbeats have timed out.
    pub(crate) fn may_be_silent(&self, group: &str, epoch: i32, now_ms: i64) -> bool {
        self.winners.get(group).is_some_and(|winner| winner.epoch == epoch && winner.has_extra_time(now_ms))
    }

    /// Returns those of `members` that may now replace the winner. Members that have not been tried go first.
    pub(crate) fn next_in_turn(&self, group: &str, members: BTreeSet<i64>, now_ms: i64) -> BTreeSet<i64> {
        match self.winners.get(group).filter(|winner| now_ms - winner.since_ms >= TAKE_OVER_MS) {
            None => BTreeSet::new(),
            Some(winner) if winner.has_extra_time(now_ms) => &members - &winner.tried,
            Some(_) => members,
        }
    }

    /// Records whether a member is better reached than the master of `epoch`, and returns whether that has lasted.
    pub(crate) fn stays_unreached(&mut self, group: &str, epoch: i32, is_unreached: bool, now_ms: i64) -> bool {
        let earlier = self.unreached.remove(group).filter(|(of, _)| *of == epoch);
        if !is_unreached {
            return false;
        }
        let since_ms = earlier.map_or(now_ms, |(_, since_ms)| since_ms);
        self.unreached.insert(group.to_owned(), (epoch, since_ms));
        now_ms - since_ms >= UNREACHED_MS
    }

    pub(crate) fn record_relief(&mut self, group: &str, id: i64, now_ms: i64) {
        self.relieved_ms.retain(|_, at_ms| now_ms - *at_ms < REST_MS);
        self.relieved_ms.insert((group.to_owned(), id), now_ms);
    }

    pub(crate) fn is_resting(&self, group: &str, id: i64, now_ms: i64) -> bool {
        self.relieved_ms.get(&(group.to_owned(), id)).is_some_and(|at_ms| now_ms - at_ms < REST_MS)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_member_is_tried_soon_and_then_winners_get_more_time() {
        let mut tenures = Tenures::default();
        let next = |of: &Tenures, ids: [i64; 2], now_ms| Vec::from_iter(of.next_in_turn("g", ids.into(), now_ms));
        tenures.await_winner("g", 1, 2, 0);
        tenures.await_winner("g", 1, 2, 9_000);
        assert!(!tenures.may_be_silent("g", 2, 1), "the first winner times out like any master");
        assert_eq!([next(&tenures, [2, 3], 14_999), next(&tenures, [2, 3], 15_000)], [vec![], vec![2, 3]]);
        tenures.await_winner("g", 2, 3, 15_000);
        assert_eq!([next(&tenures, [1, 3], 30_000), next(&tenures, [1, 3], 45_000)], [vec![3], vec![1, 3]]);
        tenures.await_winner("g", 3, 4, 30_000);
        tenures.record_take_over("g", 3);
        assert_eq!([89_999, 90_000].map(|now_ms| tenures.may_be_silent("g", 4, now_ms)), [true, false]);
        tenures.record_take_over("g", 4);
        assert!(next(&tenures, [1, 2], 900_000).is_empty());
    }

    #[test]
    fn a_master_counts_as_unreached_only_without_a_break() {
        let mut tenures = Tenures::default();
        let seen = [(1, true, 0), (1, false, 1_000), (1, true, 2_000), (1, true, 4_000), (2, true, 4_500)];
        let lasts = seen.map(|(epoch, is_unreached, now_ms)| tenures.stays_unreached("g", epoch, is_unreached, now_ms));
        assert_eq!(lasts, [false, false, false, true, false]);
    }

    #[test]
    fn a_relieved_master_rests_for_a_limited_time() {
        let mut tenures = Tenures::default();
        tenures.record_relief("g", 1, 0);
        let rests = [(1, REST_MS - 1), (1, REST_MS), (2, 0)].map(|(id, now_ms)| tenures.is_resting("g", id, now_ms));
        assert_eq!(rests, [true, false, false]);
    }
}
