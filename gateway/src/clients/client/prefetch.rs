//! Paces a push consumer's receives, so that its cache never becomes full. Apache's clients divide their cache among
//! their assignments, ask for no more messages than an assignment has room for, and sleep for a second when it has none.
//! A consumer that is only a little slower than the broker would therefore get one cache of messages a second.
use super::Client;
use std::sync::atomic::{AtomicI32, Ordering};
use std::time::Duration;
use tokio::time::timeout;

/// The longest wait for room. The client would sleep for as long.
const WAIT_MAX: Duration = Duration::from_secs(1);

/// What a client's receives have shown about its cache.
#[derive(Default)]
pub struct Prefetch {
    /// The largest batch size that it has asked for, or 0 before its first receive.
    largest_batch: AtomicI32,
}

impl Prefetch {
    /// Whether the client has shown that an assignment has no room for `batch_size` messages.
    pub fn is_smaller_than(&self, batch_size: i32) -> bool {
        (1..batch_size).contains(&self.largest_batch.load(Ordering::Relaxed))
    }

    /// Notes a receive, and returns whether it asks for the last free place. A client that always asks for one message
    /// shows nothing about its cache.
    fn is_last_place(&self, batch_size: i32) -> bool {
        self.largest_batch.fetch_max(batch_size, Ordering::Relaxed) > 1 && batch_size == 1
    }
}

/// Returns how many messages to pop for a receive of `batch_size`: one fewer, which leaves a place free. For the last
/// place, waits at most `limit` until the client has settled half of its messages.
pub async fn pace(client: &Client, batch_size: i32, limit: Duration) -> i32 {
    if client.prefetch.is_last_place(batch_size) {
        let half_settled = client.renewals.until_at_most(client.renewals.count() / 2);
        let _ = Box::pin(timeout(limit.min(WAIT_MAX), half_settled)).await; // A slow consumer can afford to sleep.
    }
    (batch_size - 1).max(1)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_batch_of_one_is_the_last_place_only_after_a_larger_one() {
        let prefetch = Prefetch::default();
        assert_eq!([1, 1, 32, 2, 1].map(|size| prefetch.is_last_place(size)), [false, false, false, false, true]);
    }

    #[test]
    fn a_cache_is_small_from_its_first_receive_until_a_full_batch() {
        let prefetch = Prefetch::default();
        assert!(!prefetch.is_smaller_than(32));
        let is_small_after = |size| {
            prefetch.is_last_place(size);
            prefetch.is_smaller_than(32)
        };
        assert_eq!([12, 31, 32, 12].map(is_small_after), [true, true, false, false]);
    }
}
