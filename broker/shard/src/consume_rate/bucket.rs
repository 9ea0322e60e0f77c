//! The token bucket of one group. The caller passes the steady time.
//!
//! *Credit* grows by `rate` messages a second, up to the bucket's capacity; what would exceed that is lost. One grant
//! takes at most a *portion*, so that the messages of a second are spread over it. At a rate of 100, a portion is 10
//! messages, and the capacity is 20.

/// Credit is counted in thousandths of a message, so that each millisecond adds exactly `rate`.
const MESSAGE: i64 = 1000;
/// One response gets at most the messages of this period, and at least one.
const PORTION_MS: i64 = 100;
/// The bucket holds this much more than a portion, so that a late timer or client loses no credit.
const SLACK_MS: i64 = 100;
/// A group that has lost no credit for this long is using its whole rate.
const SATURATED_MS: i64 = 1000;

pub(super) struct Bucket {
    /// Messages per second; never 0.
    rate: i64,
    /// Negative after a batch record that held more messages than were granted.
    credit: i64,
    refilled_ms: i64,
    last_full_ms: i64,
}

impl Bucket {
    pub(crate) fn full(rate: u32, now_ms: i64) -> Self {
        let empty = Bucket { rate: rate.into(), credit: 0, refilled_ms: now_ms, last_full_ms: now_ms };
        Bucket { credit: empty.capacity(), ..empty }
    }

    fn portion(&self) -> i64 {
        (self.rate * PORTION_MS / MESSAGE).max(1)
    }

    fn capacity(&self) -> i64 {
        self.portion() * MESSAGE + self.rate * SLACK_MS
    }

    fn refill(&mut self, now_ms: i64) {
        let earned = (now_ms - self.refilled_ms).max(0).saturating_mul(self.rate);
        self.refilled_ms = now_ms;
        self.credit = self.credit.saturating_add(earned).min(self.capacity());
        if self.credit == self.capacity() {
            self.last_full_ms = now_ms;
        }
    }

    pub(crate) fn set_rate(&mut self, rate: u32, now_ms: i64) {
        self.refill(now_ms);
        self.rate = rate.into();
    }

    /// Grants `wanted` messages, or a portion if that is less. The error is the time in ms until it can.
    pub(crate) fn take(&mut self, wanted: usize, now_ms: i64) -> Result<usize, u64> {
        self.refill(now_ms);
        let granted = wanted.min(self.portion() as usize);
        let left = self.credit - granted as i64 * MESSAGE;
        if left < 0 {
            return Err(left.unsigned_abs().div_ceil(self.rate as u64));
        }
        self.credit = left;
        Ok(granted)
    }

    /// Takes back messages that were granted and not delivered. A negative number charges for an excess.
    pub(crate) fn settle(&mut self, unused: i64, now_ms: i64) {
        self.refill(now_ms);
        self.credit += unused * MESSAGE;
    }

    pub(crate) fn is_saturated(&mut self, now_ms: i64) -> bool {
        self.refill(now_ms);
        now_ms - self.last_full_ms > SATURATED_MS
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn drain(bucket: &mut Bucket, now_ms: i64) -> usize {
        std::iter::from_fn(|| bucket.take(32, now_ms).ok()).sum()
    }

    #[test]
    fn a_minute_grants_sixty_times_the_rate_even_if_timers_are_late() {
        for rate in [1, 7, 19, 333, 50_000] {
            for step_ms in [1, 75] {
                let mut bucket = Bucket::full(rate, 0);
                drain(&mut bucket, 0);
                let granted: usize = (0..=60_000).step_by(step_ms).map(|now_ms| drain(&mut bucket, now_ms)).sum();
                assert!(granted.abs_diff(60 * rate as usize) < rate.min(32) as usize, "{granted} at {rate}");
                assert!(bucket.is_saturated(60_000));
                assert!(!bucket.is_saturated(62_000));
            }
        }
    }

    #[test]
    fn idleness_earns_a_fifth_of_a_second_or_one_message() {
        assert_eq!([1, 100, 48_000].map(|rate| drain(&mut Bucket::full(rate, 0), i64::MAX)), [1, 20, 9600]);
    }

    #[test]
    fn unused_messages_return_and_an_excess_is_paid_off() {
        let mut bucket = Bucket::full(1, 0);
        assert_eq!([bucket.take(32, 0), bucket.take(32, 0)], [Ok(1), Err(900)]);
        bucket.settle(1, 0);
        assert_eq!(bucket.take(32, 0), Ok(1));
        bucket.settle(-9, 0);
        assert_eq!([bucket.take(32, 9899), bucket.take(32, 9900)], [Err(1), Ok(1)]);
    }

    #[test]
    fn a_new_rate_applies_at_once() {
        let mut bucket = Bucket::full(50_000, 0);
        bucket.set_rate(1, 0);
        assert_eq!(drain(&mut bucket, 0), 1);
        bucket.set_rate(1000, 0);
        assert_eq!(bucket.take(32, 0), Err(32));
    }
}
