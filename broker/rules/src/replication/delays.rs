//! Tracks how long each replica keeps acknowledgements waiting. Time is counted in samples, so a pause of the master
//! itself is not held against its replicas.
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// The time between samples. A replica is late if it lacks what the master had at the previous one.
pub const SAMPLE: Duration = Duration::from_millis(200);
/// How long a slow replica must keep up before it returns to the SyncStateSet.
const PROBATION: Duration = Duration::from_secs(10);

#[derive(Default)]
struct Record {
    /// Grows while the replica is late, and shrinks half as fast, so that repeated short delays add up.
    delay: Duration,
    /// Whether `delay` is at the limit.
    is_slow: bool,
    acked: Option<u64>,
    /// For how long the replica has been late, and has confirmed nothing.
    stalled: Duration,
    /// How much longer the replica must keep up.
    probation: Duration,
}

#[derive(Default)]
pub struct Delays {
    records: BTreeMap<i64, Record>,
    /// The end of the master's log at the previous sample.
    written: u64,
}

impl Delays {
    /// Samples the `awaited` replicas and those on probation. `acked` returns `None` for one that is not connected.
    pub fn sample(
        &mut self,
        awaited: &BTreeSet<i64>,
        acked: impl Fn(i64) -> Option<u64>,
        written: u64,
        limit: Duration,
    ) {
        self.records.retain(|id, record| awaited.contains(id) || !record.probation.is_zero());
        for id in awaited {
            self.records.entry(*id).or_default();
        }
        let due = std::mem::replace(&mut self.written, written);
        for (id, record) in &mut self.records {
            let is_late = acked(*id).is_none_or(|acked| acked < due);
            record.delay =
                if is_late { limit.min(record.delay + SAMPLE) } else { record.delay.saturating_sub(SAMPLE / 2) };
            record.is_slow = is_late && record.delay >= limit;
            record.stalled =
                if is_late && record.acked == acked(*id) { record.stalled + SAMPLE } else { Duration::ZERO };
            record.acked = acked(*id);
            // A replica that is down is not on probation for that: it shows that it keeps up when it joins.
            let is_stalling = record.is_slow && acked(*id).is_some();
            record.probation = if is_stalling { PROBATION } else { record.probation.saturating_sub(SAMPLE) };
        }
    }

    pub fn is_slow(&self, id: i64) -> bool {
        self.records.get(&id).is_some_and(|record| record.is_slow)
    }

    /// Whether a replica is not merely slow, but has confirmed nothing for `limit`.
    pub fn is_stalled(&self, id: i64, limit: Duration) -> bool {
        self.records.get(&id).is_some_and(|record| record.stalled >= limit)
    }

    pub fn is_on_probation(&self, id: i64) -> bool {
        self.records.get(&id).is_some_and(|record| !record.probation.is_zero())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Takes `count` samples of a growing log, in which replica 2 is late or not.
    fn run(delays: &mut Delays, awaited: &[i64], count: usize, is_late: bool) {
        for _ in 0..count {
            let acked = delays.written - u64::from(is_late);
            let awaited = BTreeSet::from_iter(awaited.iter().copied());
            delays.sample(&awaited, |_| Some(acked), delays.written + 1, Duration::from_millis(1500));
        }
    }

    #[test]
    fn short_delays_add_up_unless_they_are_rare() {
        for (pause, is_slow) in [(1, true), (10, false)] {
            let mut delays = Delays::default();
            for _ in 0..3 {
                run(&mut delays, &[2], pause, false);
                run(&mut delays, &[2], 5, true);
            }
            assert_eq!(delays.is_slow(2), is_slow);
        }
    }

    #[test]
    fn only_a_replica_that_confirms_nothing_is_stalled() {
        let limit = Duration::from_millis(1500);
        let mut delays = Delays { written: 1, ..Delays::default() };
        run(&mut delays, &[2], 20, true);
        assert!(delays.is_slow(2) && !delays.is_stalled(2, limit));
        for _ in 0..9 {
            delays.sample(&[2].into(), |_| Some(5), 100, limit);
        }
        assert!(delays.is_stalled(2, limit));
    }

    #[test]
    fn probation_lasts_until_a_replica_has_kept_up_for_ten_seconds() {
        let mut delays = Delays { written: 1, ..Delays::default() };
        run(&mut delays, &[2], 7, true);
        assert!(!delays.is_slow(2) && !delays.is_on_probation(2));
        run(&mut delays, &[2], 1, true);
        run(&mut delays, &[], 30, false);
        run(&mut delays, &[], 8, true);
        run(&mut delays, &[], 49, false);
        assert!(delays.is_on_probation(2));
        run(&mut delays, &[], 1, false);
        assert!(!delays.is_on_probation(2));
    }
}
