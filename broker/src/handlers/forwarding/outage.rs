//! Tracks failures to reach the master, so that during a long outage requests fail immediately instead of timing out.
use std::cell::RefCell;
use std::time::{Duration, Instant};

/// How long a request waits for a master. It is below the clients' default send timeout of 3 s, which includes retries.
pub(crate) const HOLD_MAX: Duration = Duration::from_millis(2500);
/// The interval between connection attempts during a long outage of the master.
const PROBE: Duration = Duration::from_millis(500);
/// Failures further apart than this belong to different outages.
const OUTAGE_GAP: Duration = Duration::from_secs(10);

struct Failures {
    master: Option<String>,
    /// The time from which requests fail immediately instead of waiting for the master.
    deadline: Instant,
    last: Instant,
}

#[derive(Default)]
pub(super) struct Outage(RefCell<Option<Failures>>);

impl Outage {
    /// Records a failure to reach `master`. `is_final` means a permanent refusal, so requests stop waiting immediately.
    pub(crate) fn record_failure(&self, master: Option<&str>, is_final: bool, now: Instant) {
        let earlier = self.0.take().filter(|known| known.master.as_deref() == master && now < known.last + OUTAGE_GAP);
        let deadline = if is_final { now } else { earlier.map_or(now + HOLD_MAX, |known| known.deadline) };
        self.0.replace(Some(Failures { master: master.map(str::to_owned), deadline, last: now }));
    }

    pub(crate) fn end(&self) {
        self.0.take();
    }

    pub(crate) fn should_fail_fast(&self, master: Option<&str>, now: Instant) -> bool {
        let applies = |known: &Failures| known.master.as_deref() == master && now < known.last + PROBE;
        self.0.borrow().as_ref().is_some_and(|known| applies(known) && now >= known.deadline)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn requests_fail_fast_only_in_a_long_outage_of_the_same_master() {
        let (outage, master, begun) = (Outage::default(), Some("a"), Instant::now());
        outage.record_failure(master, false, begun);
        assert!(!outage.should_fail_fast(master, begun));
        let late = begun + HOLD_MAX;
        outage.record_failure(master, false, late);
        assert!(outage.should_fail_fast(master, late));
        assert!(!outage.should_fail_fast(Some("b"), late) && !outage.should_fail_fast(master, late + PROBE));
        outage.record_failure(master, false, late + OUTAGE_GAP);
        assert!(!outage.should_fail_fast(master, late + OUTAGE_GAP));
    }
}
