//! Decides how many receives a concurrent push consumer, one whose group is not ordered, has in flight.
//!
//! An *assignment* is a queue in the response to `QueryAssignment`, and the consumer keeps one receive open for each. A
//! pop waits for the replicas, so with one assignment a consumer gets only one batch for each round trip to them. It
//! therefore gets *extra* assignments, with ids below `MAIN_ID`. All of them pop from the same queues.
//!
//! Only clients that divide their cache among their assignments get extra ones. They fill each share with at least one
//! whole response, which would overrun a cache that was made small for long jobs or large messages. So the extra
//! assignments deliver nothing until the consumer has *qualified*, by consuming small messages quickly. It stays
//! qualified, because a client may discard the messages of an assignment that it loses.
use super::Client;
use super::receives::Receive;
use crate::base::lock;
use crate::clients::quirks::Quirks;
use std::sync::Mutex;
use std::time::Duration;
use tokio::sync::Notify;

/// The id of the assignment that every concurrent consumer has.
pub(crate) const MAIN_ID: i32 = -1;
/// The batch size that clients are told to ask for, and the most that a pop gives: its checkpoint has a bitmap of 32
/// bits.
/// Clients ask for less if their cache has less room.
pub(crate) const FULL_BATCH: i32 = 32;
/// A consumer that acknowledges this many messages in a second is busy.
const BUSY_PER_SECOND: u32 = 100;
/// A larger response shows that bytes, not rounds, limit the consumer.
const SMALL_RESPONSE_BYTES_MAX: usize = 1 << 20;
/// How long Apache's clients sleep when an assignment's share of the cache is full.
const CLIENT_SLEEP: Duration = Duration::from_secs(1);

/// What a consumer's calls have shown about it.
#[derive(Default)]
struct Observed {
    /// Whether it has called `QueryAssignment` on this gateway.
    has_queried: bool,
    /// Whether it has begun a receive.
    has_received: bool,
    /// Whether a receive has asked for `FULL_BATCH`, which shows that its cache is not small.
    has_asked_full_batch: bool,
    was_last_response_large: bool,
    acknowledged_this_second: u32,
    acknowledged_last_second: u32,
    is_qualified: bool,
}

/// How to serve a receive.
#[derive(Debug, PartialEq, Eq)]
enum Step {
    /// Pop at most this many messages now.
    Pop(i32),
    /// Wait for room in the cache, and then pop one message.
    AwaitRoom,
    /// Wait until the consumer qualifies, and respond without messages: it may have lost the assignment meanwhile.
    AwaitQualification,
}

impl Observed {
    fn is_busy(&self) -> bool {
        self.acknowledged_this_second.max(self.acknowledged_last_second) >= BUSY_PER_SECOND
    }

    /// Returns whether the response lists the extra assignments. A new consumer gets them on trial, so that it can use
    /// them as soon as it qualifies. If it has not qualified by a later query, that one takes them away.
    fn query(&mut self) -> bool {
        self.has_queried = true;
        self.is_qualified || !self.has_received
    }

    /// `batch_size` is what the client asks for, and so at most the room in this assignment's share of its cache.
    fn receive(&mut self, queue_id: i32, batch_size: i32) -> Step {
        let is_extra = queue_id < MAIN_ID;
        self.has_received = true;
        self.has_asked_full_batch |= batch_size >= FULL_BATCH;
        if is_extra && !self.has_queried && batch_size > 1 {
            // It has its assignments from another gateway, or from before a restart, and may have qualified there.
            // Room for only one message suggests a tiny cache, though.
            self.is_qualified = true;
        }
        if !self.is_qualified {
            return if is_extra { Step::AwaitQualification } else { Step::Pop(batch_size) };
        }
        if !self.is_busy() {
            return Step::Pop(batch_size);
        }
        // A response that fills the share makes the client sleep for `CLIENT_SLEEP`, which would leave a busy consumer
        // without messages. So one place stays free.
        if batch_size == 1 { Step::AwaitRoom } else { Step::Pop(batch_size - 1) }
    }

    fn acknowledge(&mut self) {
        self.acknowledged_this_second += 1;
        self.is_qualified |= self.is_busy() && self.has_asked_full_batch && !self.was_last_response_large;
    }

    fn tick(&mut self) {
        self.acknowledged_last_second = std::mem::take(&mut self.acknowledged_this_second);
    }
}

#[derive(Default)]
pub(crate) struct Prefetch {
    observed: Mutex<Observed>,
    acknowledged: Notify,
}

impl Prefetch {
    /// Records a query for assignments, and returns whether the consumer gets the extra ones.
    pub(crate) fn record_query(&self) -> bool {
        lock(&self.observed).query()
    }

    pub(crate) fn record_response(&self, bytes: usize) {
        lock(&self.observed).was_last_response_large = bytes > SMALL_RESPONSE_BYTES_MAX;
    }

    pub(crate) fn record_acknowledgement(&self) {
        lock(&self.observed).acknowledge();
        self.acknowledged.notify_waiters();
    }

    /// Must be called once per second.
    pub(crate) fn tick(&self) {
        lock(&self.observed).tick();
    }

    /// Waits for a condition that is checked after each acknowledgement.
    async fn until(&self, holds: impl Fn() -> bool) {
        loop {
            // This comes before the check, so that an acknowledgement between the check and the wait is not missed.
            let acknowledged = self.acknowledged.notified();
            if holds() {
                return;
            }
            acknowledged.await;
        }
    }
}

/// Waits until a receive may pop, for at most `poll`. Returns how many messages it may take, or `None` if it gets none.
pub(crate) async fn admit(
    client: &Client,
    receive: &Receive,
    queue_id: i32,
    batch_size: i32,
    poll: Duration,
) -> Option<i32> {
    if !Quirks::of(client.language).divides_cache {
        return Some(batch_size);
    }
    let prefetch = &client.prefetch;
    let step = lock(&prefetch.observed).receive(queue_id, batch_size);
    match step {
        Step::Pop(count) => Some(count),
        Step::AwaitRoom => {
            // The gateway cannot see the client's cache. It has room once half of the unsettled messages are settled.
            // A longer wait than the client's own sleep would gain nothing.
            let half = client.renewals.count() / 2;
            let has_room = prefetch.until(|| client.renewals.count() <= half);
            Box::pin(receive.wait(poll.min(CLIENT_SLEEP), has_room)).await;
            Some(1)
        }
        Step::AwaitQualification => {
            Box::pin(receive.wait(poll, prefetch.until(|| lock(&prefetch.observed).is_qualified))).await;
            None
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const EXTRA_ID: i32 = -2;

    /// A consumer that has its first assignments, and has made one receive.
    fn on_trial(batch_size: i32) -> Observed {
        let mut observed = Observed::default();
        assert!(observed.query());
        assert_eq!(observed.receive(MAIN_ID, batch_size), Step::Pop(batch_size));
        observed
    }

    fn acknowledge(observed: &mut Observed, count: u32) {
        for _ in 0..count {
            observed.acknowledge();
        }
    }

    fn has_extras(observed: &mut Observed) -> bool {
        let is_served = observed.receive(EXTRA_ID, 4) != Step::AwaitQualification;
        assert_eq!(observed.query(), is_served);
        is_served
    }

    #[test]
    fn a_consumer_qualifies_in_its_first_busy_second_and_stays_qualified() {
        let mut observed = on_trial(FULL_BATCH);
        for _ in 0..3 {
            observed.tick();
            acknowledge(&mut observed, BUSY_PER_SECOND - 1);
            assert!(!has_extras(&mut observed));
        }
        observed.acknowledge();
        assert!(has_extras(&mut observed));
        observed.tick();
        observed.tick();
        assert!(has_extras(&mut observed));
    }

    #[test]
    fn a_small_cache_or_large_messages_do_not_qualify() {
        let large = Observed { was_last_response_large: true, ..on_trial(FULL_BATCH) };
        for mut observed in [on_trial(FULL_BATCH - 1), large] {
            acknowledge(&mut observed, BUSY_PER_SECOND);
            assert!(!has_extras(&mut observed));
            assert_eq!(observed.receive(MAIN_ID, 1), Step::Pop(1));
        }
    }

    #[test]
    fn a_place_stays_free_only_while_the_consumer_is_busy() {
        let mut observed = on_trial(FULL_BATCH);
        acknowledge(&mut observed, BUSY_PER_SECOND);
        observed.tick();
        assert_eq!(
            [32, 2, 1].map(|size| observed.receive(MAIN_ID, size)),
            [Step::Pop(31), Step::Pop(1), Step::AwaitRoom]
        );
        observed.tick();
        assert_eq!([32, 2, 1].map(|size| observed.receive(MAIN_ID, size)), [32, 2, 1].map(Step::Pop));
    }

    #[test]
    fn a_consumer_from_another_gateway_keeps_its_assignments_unless_its_cache_is_tiny() {
        assert_eq!(Observed::default().receive(EXTRA_ID, 2), Step::Pop(2));
        assert_eq!(Observed::default().receive(EXTRA_ID, 1), Step::AwaitQualification);
    }
}
