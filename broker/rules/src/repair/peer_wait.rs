//! Limits the wait for an unreachable replica that may have an intact copy of a damaged record. Reads of the record
//! fail during the wait, and skip the record afterwards.
use std::cell::Cell;
use std::time::{Duration, Instant};
use uringmq_proto::types::PhyOffset;

const WAIT: Duration = Duration::from_secs(60);

#[derive(Clone, Copy)]
struct Outage {
    /// When the first read failed.
    since: Instant,
    /// The time and the record of the latest read that could not be repaired.
    last_read: Instant,
    last_record: PhyOffset,
}

/// Tracks how long repairs have waited for an unreachable replica. All damaged records read during one outage share one
/// timeout, so that consumers do not stall for a minute on each record.
#[derive(Default)]
pub struct PeerWait(Cell<Option<Outage>>);

impl PeerWait {
    /// Ends the outage. Call it when all replicas have responded.
    pub fn reset(&self) {
        self.0.take();
    }

    /// Records a read that could not be repaired because a replica is unreachable. Returns true once the wait has
    /// expired and the record should be skipped.
    pub fn is_over(&self, record: PhyOffset, now: Instant) -> bool {
        // Nothing watches the replica between reads, so it may have been back during a long pause. Another record then
        // gets a new wait. The same record does not, or a consumer that seldom retries would never get past it.
        let ongoing = self.0.get().filter(|outage| outage.last_record == record || now - outage.last_read < WAIT);
        let since = ongoing.map_or(now, |outage| outage.since);
        self.0.set(Some(Outage { since, last_read: now, last_record: record }));
        now - since >= WAIT
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn damage_that_is_found_later_gets_a_wait_of_its_own() {
        let (wait, start) = (PeerWait::default(), Instant::now());
        for (record, seconds, is_over) in
            [(1, 0, false), (1, 59, false), (1, 60, true), (2, 61, true), (3, 200, false), (3, 300, true)]
        {
            assert_eq!(wait.is_over(PhyOffset(record), start + Duration::from_secs(seconds)), is_over, "{seconds}");
        }
    }
}
