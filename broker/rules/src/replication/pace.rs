//! Limits how fast a master sends to a slave: applies the configured rate limit, and gives producers priority over a
//! lagging slave. Does no socket or disk I/O.
use std::time::{Duration, Instant};

/// Rate limiter for one slave. It spreads the bytes evenly, whereas Apache's broker sends a second's quota at once and
/// then sleeps.
pub struct Pace {
    /// The earliest time at which the rate limit allows the next write.
    pub due: Instant,
}

impl Pace {
    /// Caps the credit from idle time. `DEBT_MAX` caps the pause, so that a raised limit takes effect soon.
    const CREDIT_MAX: Duration = Duration::from_millis(5);
    const DEBT_MAX: Duration = Duration::from_secs(1);

    /// Accounts for `bytes` just sent, and returns how long to pause, if at all.
    pub fn after(&mut self, bytes: usize, bytes_per_s: u64, now: Instant) -> Option<Duration> {
        let takes = Duration::from_micros(bytes as u64 * 1_000_000 / bytes_per_s);
        self.due = (self.due.max(now - Self::CREDIT_MAX) + takes).min(now + Self::DEBT_MAX);
        self.due.checked_duration_since(now)
    }
}

/// Decides whether disk reads for a lagging slave yield to commit log writes. They do while the log grows, provided
/// that the slave still catches up.
pub struct ProducerPriority {
    written: u64,
    /// The log counts as growing until this time.
    grows_until: Instant,
    /// The bytes that the slave may still be sent without a pause.
    quota: u64,
}

impl ProducerPriority {
    const GROWS_FOR: Duration = Duration::from_millis(100);
    /// For each byte that the log grows, this many bytes are read for a lagging slave without a pause, so that the
    /// slave still catches up.
    const GAIN: u64 = 2;
    /// Caps the bytes sent without a pause after a burst of log growth.
    const QUOTA_BYTES_MAX: u64 = 16 << 20;
    /// The pause as a multiple of the read's duration, which gives reads the disk for a fifth of the time.
    const PAUSE_FACTOR: u32 = 4;
    const PAUSE_MAX: Duration = Duration::from_millis(20);

    /// `written` is the current end offset of the log.
    pub fn new(written: u64, now: Instant) -> Self {
        ProducerPriority { written, grows_until: now, quota: 0 }
    }

    /// Records the log's end offset `written`, and returns whether to pause before reading the next `bytes`.
    pub fn must_pause(&mut self, bytes: usize, written: u64, now: Instant) -> bool {
        if written > self.written {
            self.quota = (self.quota + (written - self.written) * Self::GAIN).min(Self::QUOTA_BYTES_MAX);
            (self.written, self.grows_until) = (written, now + Self::GROWS_FOR);
        }
        self.quota = self.quota.saturating_sub(bytes as u64);
        self.quota == 0 && now < self.grows_until
    }

    /// Returns how long to pause after a throttled read that lasted `took`.
    pub fn pause(took: Duration) -> Duration {
        (took * Self::PAUSE_FACTOR).min(Self::PAUSE_MAX)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn flow_control_spreads_bytes_evenly_and_caps_idle_credit() {
        let (begun, ms) = (Instant::now(), Duration::from_millis);
        let mut pace = Pace { due: begun };
        let mut after = |bytes, at_ms| pace.after(bytes, 1_000_000, begun + ms(at_ms));
        assert_eq!(after(20_000, 0), Some(ms(20)));
        assert_eq!(after(20_000, 23), Some(ms(17)), "the time of reading and sending counts");
        assert_eq!(after(1000, 60_000), None, "a slave in sync does not wait");
        assert_eq!(after(20_000, 60_000), Some(ms(16)));
        assert_eq!(after(50_000_000, 61_000), Some(ms(1000)));
    }

    #[test]
    fn a_lagging_slave_is_throttled_while_the_log_grows_but_still_catches_up() {
        let (begun, ms) = (Instant::now(), Duration::from_millis);
        let mut priority = ProducerPriority::new(5000, begun);
        let mut ask = |written, at_ms| priority.must_pause(1000, written, begun + ms(at_ms));
        assert!(!ask(5000, 0), "nobody sends");
        assert_eq!([ask(5100, 1), ask(5100, 100), ask(5100, 101)], [true, true, false]);
        assert_eq!([200, 201, 202, 203].map(|at_ms| ask(7100, at_ms)), [false, false, false, true], "twice 2000 bytes");
        let after_a_burst = (0..100_000).position(|_| ask(1 << 40, 300));
        assert_eq!(after_a_burst, Some((16 << 20) / 1000));
    }
}
