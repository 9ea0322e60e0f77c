//! Paces the connections whose requests are refused as overload. Reading and refusing a request costs about a third as much as storing it,
//! so unpaced refusals would take the processor from the requests that are accepted. What exceeds the pace waits in the sockets.
use std::cell::Cell;
use std::time::{Duration, Instant};

/// What a shard refuses in a second.
const BYTES_PER_SECOND: f64 = 100e6;
/// A smaller request counts as so many bytes.
pub(crate) const REQUEST_BYTES_MIN: usize = 1024;
/// A read with fewer refused bytes does not pause its connection, so a light producer gets its refusals at once.
const FREE_BYTES: usize = 16 * 1024;
const PAUSE_MAX: Duration = Duration::from_millis(200);

/// The schedule of one shard.
#[derive(Default)]
pub(crate) struct Pace {
    free_at: Cell<Option<Instant>>,
}

impl Pace {
    /// How long a connection waits after a read of which `bytes` were refused.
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
        let (pace, now, ms) = (Pace::default(), Instant::now(), Duration::from_millis);
        assert_eq!(pace.pause(now, 1_000_000), Some(ms(10)));
        assert_eq!(pace.pause(now + ms(4), 1_000_000), Some(ms(16)));
        assert_eq!(pace.pause(now + ms(4), 1024), None);
        assert_eq!(pace.pause(now + ms(4), 100_000_000), Some(PAUSE_MAX));
        assert_eq!(pace.pause(now + ms(1000), 1_000_000), Some(ms(10)));
    }
}
