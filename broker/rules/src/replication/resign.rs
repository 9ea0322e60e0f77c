//! When a master offers to resign because its members do not follow it. They may still reach each other.
use std::time::{Duration, Instant};

/// How long a master must have too few in-sync replicas before it resigns. Also the time between its attempts.
const CUT_OFF_SECONDS: u32 = 3;

/// Counts the seconds for which a master has had too few followers. It counts checks, not time, so that a pause of the
/// master itself does not make it resign.
#[derive(Default)]
pub struct CutOff {
    seconds: u32,
}

impl CutOff {
    pub const CHECK_INTERVAL: Duration = Duration::from_secs(1);

    /// Call it once every [`CutOff::CHECK_INTERVAL`].
    pub fn should_resign(&mut self, is_cut_off: bool) -> bool {
        self.seconds = if is_cut_off { self.seconds + 1 } else { 0 };
        if self.seconds <= CUT_OFF_SECONDS {
            return false;
        }
        self.seconds = 0;
        true
    }
}

/// Measures how long an elected master has had no slave, although other members run.
#[derive(Default)]
pub struct Unfollowed {
    since: Option<Instant>,
}

impl Unfollowed {
    pub fn should_resign(&mut self, is_unfollowed: bool, heartbeat_timeout: Duration, now: Instant) -> bool {
        if !is_unfollowed {
            self.since = None;
            return false;
        }
        let since = *self.since.get_or_insert(now);
        if now - since < heartbeat_timeout.max(Duration::from_secs(CUT_OFF_SECONDS.into())) {
            return false;
        }
        self.since = None;
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_master_resigns_at_every_fourth_failed_check_in_a_row() {
        let mut cut_off = CutOff::default();
        let checks = [true, true, true, false].into_iter().chain([true; 9]).enumerate();
        let resigned = checks.filter(|(_, is_cut_off)| cut_off.should_resign(*is_cut_off));
        assert_eq!(Vec::from_iter(resigned.map(|(second, _)| second)), [7, 11]);
    }

    #[test]
    fn an_unfollowed_winner_waits_for_the_heartbeat_timeout_and_at_least_three_seconds() {
        let (start, ms) = (Instant::now(), Duration::from_millis);
        for (timeout_ms, wait_ms) in [(1000, 3000), (10_000, 10_000)] {
            let mut unfollowed = Unfollowed::default();
            let mut ask =
                |is_unfollowed, at_ms| unfollowed.should_resign(is_unfollowed, ms(timeout_ms), start + ms(at_ms));
            assert!(!ask(true, 0));
            assert!(!ask(false, 50), "a slave connects, which restarts the wait");
            assert!(!ask(true, 100));
            assert!(!ask(true, 99 + wait_ms));
            assert!(ask(true, 100 + wait_ms));
            assert!(!ask(true, 101 + wait_ms), "an offer restarts the wait");
        }
    }
}
