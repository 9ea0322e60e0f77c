//! Whether another replica responds to this broker's periodic requests.
use std::time::{Duration, Instant};

/// How long a response may be overdue before requests to a former master are given up.
const OVERDUE_MAX: Duration = Duration::from_millis(1500);
/// One failure proves nothing: this process may have been paused during the request.
const FAILURES_MIN: u32 = 2;

#[derive(Clone, Copy)]
pub struct Contact {
    has_responded: bool,
    /// The time of the last response, or when the watch began.
    since: Instant,
    /// The requests that have failed since then.
    failures: u32,
}

impl Contact {
    pub fn new(now: Instant) -> Self {
        Contact { has_responded: false, since: now, failures: 0 }
    }

    pub fn responded(now: Instant) -> Self {
        Contact { has_responded: true, since: now, failures: 0 }
    }

    /// This contact after one more failed request.
    pub fn failed(&self) -> Self {
        Contact { failures: self.failures.saturating_add(1), ..*self }
    }

    /// Whether requests keep failing, and none has got a response for `timeout`.
    pub fn is_broken(&self, timeout: Duration, now: Instant) -> bool {
        self.failures >= FAILURES_MIN && now.saturating_duration_since(self.since) >= timeout
    }

    /// Whether the replica has never responded, or its response is overdue. It is asked once every `period`.
    pub fn is_silent(&self, period: Duration, now: Instant) -> bool {
        !self.has_responded || now.saturating_duration_since(self.since) > period + OVERDUE_MAX
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pause_or_a_quick_restart_breaks_no_contact() {
        let since = Instant::now();
        let is_broken = |failures, seconds| {
            let contact = (0..failures).fold(Contact::responded(since), |contact, _| contact.failed());
            contact.is_broken(Duration::from_secs(3), since + Duration::from_secs(seconds))
        };
        assert_eq!([is_broken(1, 60), is_broken(4, 2), is_broken(2, 3)], [false, false, true]);
    }

    #[test]
    fn a_replica_is_silent_before_its_first_response_and_when_one_is_overdue() {
        let (since, ms) = (Instant::now(), Duration::from_millis);
        assert!(Contact::new(since).is_silent(ms(500), since));
        assert!(!Contact::responded(since).is_silent(ms(500), since + ms(2000)));
        assert!(Contact::responded(since).is_silent(ms(500), since + ms(2001)));
    }
}
