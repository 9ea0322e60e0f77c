//! The requests that wait for one group's credit, longest wait first. Runs on shard 0.
//!
//! *Credit* is the number of messages that the group's `consume.rate` allows now. Each request draws a *place*, a
//! number that only grows, and the lowest place is served first. That request sleeps until the bucket has enough
//! credit, and the others until they are woken. So whatever changes the bucket or removes a request must call
//! `wake_first`.
use super::bucket::Bucket;
use crate::Shard;
use futures_lite::future;
use hashbrown::HashMap;
use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;
use uringmq_base::wake::Event;
use uringmq_proto::types::ConnId;
use uringmq_proto::types::QueueKey;
use uringmq_runtime::timeout;

/// Readers that never return leave their places behind, so the table is cleared at this size.
const KEPT_PLACES_MAX: usize = 16_384;

/// A connection and the queue that it requests. A pop of any queue has the id `u32::MAX`.
pub(crate) type Reader = (ConnId, QueueKey);

pub(super) struct Line {
    /// `None` once the limit is removed.
    bucket: RefCell<Option<Bucket>>,
    /// The event that wakes each request, by place.
    waiting: RefCell<BTreeMap<u64, Rc<Event>>>,
    next_place: Cell<u64>,
    /// The places of requests that timed out. The reader's next request continues there, so a line that is longer than
    /// the polling time starves nobody.
    kept_places: RefCell<HashMap<Reader, u64>>,
}

impl Line {
    pub(crate) fn new(rate: u32, now_ms: i64) -> Self {
        Line {
            bucket: RefCell::new(Some(Bucket::full(rate, now_ms))),
            waiting: RefCell::default(),
            next_place: Cell::new(0),
            kept_places: RefCell::default(),
        }
    }

    fn with_bucket<T>(&self, action: impl FnOnce(&mut Bucket) -> T) -> Option<T> {
        self.bucket.borrow_mut().as_mut().map(action)
    }

    /// Returns the granted messages, or as the error, the ms until there is enough credit. Without a limit, grants all.
    fn take(&self, wanted: usize, now_ms: i64) -> Result<usize, u64> {
        self.with_bucket(|bucket| bucket.take(wanted, now_ms)).unwrap_or(Ok(wanted))
    }

    fn wake_first(&self) {
        if let Some(woken) = self.waiting.borrow().values().next() {
            woken.set();
        }
    }

    pub(crate) fn set_rate(&self, rate: u32, now_ms: i64) {
        self.with_bucket(|bucket| bucket.set_rate(rate, now_ms));
        self.wake_first();
    }

    pub(crate) fn remove_limit(&self) {
        self.bucket.take();
        self.wake_first();
    }

    /// Returns granted messages that were not delivered. A negative number charges for an excess.
    pub(crate) fn settle(&self, unused: i64, now_ms: i64) {
        self.with_bucket(|bucket| bucket.settle(unused, now_ms));
        self.wake_first();
    }

    pub(crate) fn is_holding_back(&self, now_ms: i64) -> bool {
        !self.waiting.borrow().is_empty() || self.with_bucket(|bucket| bucket.is_saturated(now_ms)) == Some(true)
    }

    /// Grants up to `wanted` messages if that needs no wait and passes nobody, and otherwise 0.
    pub(crate) fn take_now(&self, wanted: usize, now_ms: i64) -> usize {
        if self.waiting.borrow().is_empty() { self.take(wanted, now_ms).unwrap_or(0) } else { 0 }
    }

    /// Waits for a grant of up to `wanted` messages. Returns 0 if `cancelled` ends first.
    ///
    /// Do not drop this future: its place would stay in the line, and block all later requests.
    pub(crate) async fn wait(&self, shard: &Shard, reader: Reader, wanted: usize, cancelled: impl Future) -> usize {
        let kept = self.kept_places.borrow_mut().remove(&reader);
        let place = kept.unwrap_or_else(|| self.next_place.replace(self.next_place.get() + 1));
        let woken = Rc::new(Event::default());
        self.waiting.borrow_mut().insert(place, woken.clone());
        let served = async {
            loop {
                let is_first = self.waiting.borrow().keys().next() == Some(&place);
                if !is_first {
                    woken.wait().await;
                    continue;
                }
                match self.take(wanted, shard.steady_ms()) {
                    Ok(granted) => return granted,
                    Err(wait_ms) => _ = timeout(Duration::from_millis(wait_ms), woken.wait()).await,
                }
            }
        };
        let unserved = async {
            cancelled.await;
            self.keep_place(reader, place);
            0
        };
        let granted = future::or(served, unserved).await;
        self.waiting.borrow_mut().remove(&place);
        self.wake_first();
        granted
    }

    fn keep_place(&self, reader: Reader, place: u64) {
        let mut places = self.kept_places.borrow_mut();
        if places.len() >= KEPT_PLACES_MAX {
            places.clear();
        }
        // A reader may have had several requests waiting. It keeps the best of their places.
        let kept = places.entry(reader).or_insert(place);
        *kept = place.min(*kept);
    }
}
