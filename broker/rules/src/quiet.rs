//! Limits the rate of a log line.
use std::cell::Cell;
use uringmq_base::log_limiter::LogLimiter;

/// A [`LogLimiter`] that allows one log line per time window, and that the tasks of a shard can share.
#[derive(Default)]
pub struct SharedLogLimiter {
    limiter: Cell<LogLimiter<1>>,
}

impl SharedLogLimiter {
    /// Returns how many occurrences to report, including this one, or `None` if the line is suppressed.
    pub fn note(&self, now_ms: i64) -> Option<u64> {
        let mut limiter = self.limiter.get();
        let suppressed = limiter.admit(now_ms);
        self.limiter.set(limiter);
        suppressed.map(|count| count + 1)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use uringmq_base::log_limiter::WINDOW_MS;

    #[test]
    fn repeated_warnings_are_counted() {
        let limiter = SharedLogLimiter::default();
        assert_eq!((limiter.note(0), limiter.note(1), limiter.note(WINDOW_MS - 1)), (Some(1), None, None));
        assert_eq!(limiter.note(WINDOW_MS), Some(3));
        assert_eq!(limiter.note(5), Some(1), "the clock was set back");
    }
}
