//! Remembers that the master cannot be reached, so that requests fail at once instead of each waiting in vain.
use std::cell::RefCell;
use std::time::{Duration, Instant};

/// How long a request waits for a master. Clients give a send 3 s, retries included.
pub(in crate::server) const HOLD_MAX: Duration = Duration::from_millis(2500);
/// The interval between connection attempts during a long outage of the master.
const PROBE: Duration = Duration::from_millis(500);
/// Failures further apart than this belong to different outages.
const MEMORY: Duration = Duration::from_secs(10);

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
    pub fn note_failure(&self, master: Option<&str>, is_final: bool, now: Instant) {
        let earlier = self.0.take().filter(|known| known.master.as_deref() == master && now < known.last + MEMORY);
        let deadline = if is_final { now } else { earlier.map_or(now + HOLD_MAX, |known| known.deadline) };
        self.0.replace(Some(Failures { master: master.map(str::to_owned), deadline, last: now }));
    }

    pub fn end(&self) {
        self.0.take();
    }

    pub fn should_fail_fast(&self, master: Option<&str>, now: Instant) -> bool {
        let applies = |known: &Failures| known.master.as_deref() == master && now < known.last + PROBE;
        self.0.borrow().as_ref().is_some_and(|known| applies(known) && now >= known.deadline)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_long_outage_of_the_same_master_is_hopeless() {
        let (outage, master, begun) = (Outage::default(), Some("a"), Instant::now());
        outage.note_failure(master, false, begun);
        assert!(!outage.should_fail_fast(master, begun));
        let late = begun + HOLD_MAX;
        outage.note_failure(master, false, late);
        assert!(outage.should_fail_fast(master, late));
        assert!(!outage.should_fail_fast(Some("b"), late) && !outage.should_fail_fast(master, late + PROBE));
        outage.note_failure(master, false, late + MEMORY);
        assert!(!outage.should_fail_fast(master, late + MEMORY));
    }
}
