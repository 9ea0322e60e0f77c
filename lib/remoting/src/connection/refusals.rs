//! Throttles connections whose requests are rejected because of overload. Reading and rejecting a request costs about a
//! third as much as storing it, so unthrottled rejections would take CPU time from accepted requests. Requests above
//! the rate wait in the socket buffers.
use std::cell::Cell;
use std::time::{Duration, Instant};

/// The rate to which a shard throttles the reading of rejected requests.
const BYTES_PER_SECOND: f64 = 100e6;
/// The minimum size charged for a rejected request.
pub(crate) const REQUEST_BYTES_MIN: usize = 1024;
/// A read with fewer rejected bytes than this does not pause its connection, so a low-volume producer gets its error
/// responses immediately.
const FREE_BYTES: usize = 16 * 1024;
const PAUSE_MAX: Duration = Duration::from_millis(200);

/// A shard's rate limiter for rejected requests.
#[derive(Default)]
pub(crate) struct RefusalThrottle {
    free_at: Cell<Option<Instant>>,
}

impl RefusalThrottle {
    /// Returns how long a connection must pause after a read in which `bytes` of requests were rejected.
    pub(crate) fn pause(&self, now: Instant, bytes: usize) -> Option<Duration> {
        let queued = self.free_at.get().map_or(Duration::ZERO, |at| at.saturating_duration_since(now));
        let pause = (queued + Duration::from_secs_f64(bytes as f64 / BYTES_PER_SECOND)).min(PAUSE_MAX);
        self.free_at.set(Some(now + pause));
        (bytes >= FREE_BYTES).then_some(pause)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn heavy_connections_queue_up_to_a_limit_and_light_ones_do_not_wait() {
        let (pace, now, ms) = (RefusalThrottle::default(), Instant::now(), Duration::from_millis);
        assert_eq!(pace.pause(now, 1_000_000), Some(ms(10)));
        assert_eq!(pace.pause(now + ms(4), 1_000_000), Some(ms(16)));
        assert_eq!(pace.pause(now + ms(4), 1024), None);
        assert_eq!(pace.pause(now + ms(4), 100_000_000), Some(PAUSE_MAX));
        assert_eq!(pace.pause(now + ms(1000), 1_000_000), Some(ms(10)));
    }
}
