//! Counts a shard's traffic. Each event is reported once, to a `Shard::count_*` method. Shard 0 collects the counts
//! every few seconds, and computes all rates, statistics and metrics from them.
use crate::Shard;
use crate::measures::{Measure, Measures, SERIES_MAX};
use hashbrown::HashMap;
use hdrhistogram::Histogram;
use std::cell::Cell;
use std::ops::AddAssign;
use std::sync::Arc;
use std::time::Duration;
use uringmq_monitor::metrics::Buckets;
pub use uringmq_monitor::survey::Series;
use uringmq_proto::codes::{request_name, response, response_name};
use uringmq_proto::names::{TOOLS_CONSUMER, lite_parts};
use uringmq_proto::types::TopicId;

/// The highest latency that a histogram distinguishes: one hour.
const LONGEST_US: u64 = 3_600_000_000;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Count {
    pub requests: u64,
    pub messages: u64,
    pub bytes: u64,
}

impl Count {
    /// Returns the count for a single request.
    pub fn of(messages: u64, bytes: usize) -> Self {
        Count { requests: 1, messages, bytes: bytes as u64 }
    }
}

impl AddAssign for Count {
    fn add_assign(&mut self, more: Self) {
        self.requests += more.requests;
        self.messages += more.messages;
        self.bytes += more.bytes;
    }
}

/// One shard's running totals since startup.
#[derive(Clone, Debug, Default)]
pub struct Counters {
    /// Messages that clients sent, without those that the broker stores itself.
    pub put_messages: Cell<u64>,
    pub put_bytes: Cell<u64>,
    pub put_failed: Cell<u64>,
    /// Messages that were pulled, popped or peeked.
    pub get_messages: Cell<u64>,
    /// Bytes of records in responses.
    pub get_bytes: Cell<u64>,
    /// Pulls that found nothing.
    pub get_missed: Cell<u64>,
    /// Messages that pulls skipped because of their filter bitmaps.
    pub bits_excluded: Cell<u64>,
}

/// The sum of all shards' [`Counters`] at one moment.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Totals {
    pub put_messages: u64,
    pub put_bytes: u64,
    pub put_failed: u64,
    pub get_messages: u64,
    pub get_bytes: u64,
    pub get_missed: u64,
    pub bits_excluded: u64,
}

impl Totals {
    pub fn include(&mut self, shard: &Counters) {
        self.put_messages += shard.put_messages.get();
        self.put_bytes += shard.put_bytes.get();
        self.put_failed += shard.put_failed.get();
        self.get_messages += shard.get_messages.get();
        self.get_bytes += shard.get_bytes.get();
        self.get_missed += shard.get_missed.get();
        self.bits_excluded += shard.bits_excluded.get();
    }
}

/// The traffic that a shard has counted since the last collection.
#[derive(Default)]
pub struct Counted {
    /// Pulls and pops, without peeks and the reads of tools.
    pub delivered: Count,
    pub series: HashMap<Series, Count>,
    /// From the arrival of each send to its response, in microseconds.
    pub send_times: Option<Histogram<u64>>,
    pub longest_read: Duration,
    pub distributions: Distributions,
    pub measures: Measures,
    run: Option<Run>,
}

/// Consecutive messages to one topic, which are added to the tables together.
struct Run {
    topic: TopicId,
    count: Count,
    /// The sizes of those that clients have sent.
    sizes: Option<Buckets>,
}

/// How a request has ended. Unknown codes are all the same, so that no client can add series.
#[derive(Clone, Copy, PartialEq, Eq)]
pub struct RequestOutcome {
    pub request: i32,
    pub response: i32,
    pub is_oneway: bool,
}

impl RequestOutcome {
    pub fn new(request: i32, response: i32, is_oneway: bool) -> Self {
        const UNKNOWN_CODE: i32 = i32::MIN;
        let known = |code, name| if name == request_name(UNKNOWN_CODE) { UNKNOWN_CODE } else { code };
        let request = known(request, request_name(request));
        let response = known(response, response_name(response));
        RequestOutcome { request, response, is_oneway }
    }

    /// All forms of a send count as one request.
    pub fn of_send(response: i32, is_oneway: bool) -> Self {
        RequestOutcome { request: uringmq_proto::codes::request::SEND_MESSAGE, response, is_oneway }
    }
}

/// Where a pull found its messages.
#[derive(Clone, Copy)]
pub enum ReadFrom {
    TailCache,
    BlockCache,
    PageCache,
    Disk,
}

/// Latency distributions and read counts, which are exported only as metrics.
#[derive(Clone)]
pub struct Distributions {
    /// The latencies of the sends that got `SUCCESS`.
    pub sends: Buckets,
    /// The latencies of other sends, of async handlers, and of refusals.
    pub others: Vec<(RequestOutcome, Buckets)>,
    /// The number of pull reads, indexed by [`ReadFrom`].
    pub reads: [u64; 4],
}

impl Default for Distributions {
    fn default() -> Self {
        Distributions { sends: Buckets::REQUESTS, others: Vec::new(), reads: [0; 4] }
    }
}

impl Distributions {
    fn of(&mut self, outcome: RequestOutcome) -> &mut Buckets {
        if outcome == RequestOutcome::of_send(response::SUCCESS, false) {
            return &mut self.sends;
        }
        let at = self.others.iter().position(|other| other.0 == outcome).unwrap_or_else(|| {
            self.others.push((outcome, Buckets::REQUESTS));
            self.others.len() - 1
        });
        &mut self.others[at].1
    }

    pub fn add(&mut self, more: &Distributions) {
        self.sends.add(&more.sends);
        more.others.iter().for_each(|(outcome, times)| self.of(*outcome).add(times));
        self.reads.iter_mut().zip(more.reads).for_each(|(count, more)| *count += more);
    }
}

impl Counted {
    fn add_stored(&mut self, topic: TopicId, count: Count) -> &mut Run {
        if self.run.as_ref().is_some_and(|run| run.topic != topic) {
            self.end_run();
        }
        let run = self.run.get_or_insert_with(|| Run { topic, count: Count::default(), sizes: None });
        run.count += count;
        run
    }

    fn take(&mut self) -> Counted {
        self.end_run();
        std::mem::take(self)
    }

    fn end_run(&mut self) {
        let Some(Run { topic, count, sizes }) = self.run.take() else { return };
        self.add(Series::Put(topic), count);
        if let Some(sizes) = &sizes {
            self.measures.distribution(Measure::MessageBytes, topic).add(sizes);
        }
    }

    fn add(&mut self, series: Series, count: Count) {
        if let Some(known) = self.series.get_mut(&series) {
            *known += count;
        } else if self.series.len() < SERIES_MAX {
            self.series.insert(series, count);
        }
    }
}

pub fn empty_histogram() -> Histogram<u64> {
    Histogram::new_with_bounds(1, LONGEST_US, 2).expect("the bounds are valid")
}

fn increase(total: &Cell<u64>, by: u64) {
    total.set(total.get() + by);
}

impl Shard {
    /// Counts stored messages. `waited` is the latency of a client's send, and `None` for the broker's own messages.
    pub(crate) fn count_stored(&self, topic: TopicId, count: Count, waited: Option<Duration>) {
        let counted = &mut *self.traffic.borrow_mut();
        let run = counted.add_stored(topic, count);
        let Some(waited) = waited else { return };
        let each = if count.messages > 1 { count.bytes / count.messages } else { count.bytes };
        run.sizes.get_or_insert(Buckets::SIZES).record(each, count.messages);
        increase(&self.counters.put_messages, count.messages);
        increase(&self.counters.put_bytes, count.bytes);
        counted.send_times.get_or_insert_with(empty_histogram).saturating_record(waited.as_micros() as u64);
    }

    pub fn count_failed_send(&self) {
        increase(&self.counters.put_failed, 1);
    }

    /// Counts the messages that a read found. `consumer` is `None` for a peek, which delivers to no group.
    /// Neither do searches, exports and repairs, which read as `TOOLS_CONSUMER`.
    pub fn count_found(&self, topic: TopicId, consumer: Option<&Arc<str>>, count: Count) {
        increase(&self.counters.get_messages, count.messages);
        if let Some(group) = consumer.filter(|group| group.as_ref() != TOOLS_CONSUMER) {
            let counted = &mut *self.traffic.borrow_mut();
            counted.delivered += count;
            counted.add(Series::Get(self.lite_parent(topic).unwrap_or(topic), group.clone()), count);
        }
    }

    /// Lite topics have no series of their own, because there may be millions. They count as their parent.
    fn lite_parent(&self, topic: TopicId) -> Option<TopicId> {
        let topics = self.topics.borrow();
        let (parent, _) = lite_parts(&topics.by_id(topic)?.name)?;
        Some(topics.get(parent)?.id)
    }

    pub(crate) fn count_empty_pull(&self) {
        increase(&self.counters.get_missed, 1);
    }

    pub fn count_response_bytes(&self, bytes: usize) {
        increase(&self.counters.get_bytes, bytes as u64);
    }

    pub(crate) fn count_skipped_by_bitmap(&self, messages: usize) {
        increase(&self.counters.bits_excluded, messages as u64);
    }

    pub fn count_sent_back(&self, topic: TopicId, group: &Arc<str>, bytes: usize) {
        self.traffic.borrow_mut().add(Series::SendBack(topic, group.clone()), Count::of(1, bytes));
    }

    pub fn count_transaction_end(&self, topic: TopicId, is_commit: bool) {
        let series = if is_commit { Series::Commit(topic) } else { Series::Rollback(topic) };
        self.traffic.borrow_mut().add(series, Count::of(1, 0));
    }

    /// Counts a send, a request with an async handler, or a refusal.
    #[inline]
    pub fn count_request(&self, outcome: RequestOutcome, took: Duration) {
        self.traffic.borrow_mut().distributions.of(outcome).record(took.as_micros() as u64, 1);
    }

    pub(crate) fn count_read(&self, source: ReadFrom) {
        self.traffic.borrow_mut().distributions.reads[source as usize] += 1;
    }

    pub(crate) fn count_disk_read(&self, took: Duration) {
        self.count_read(ReadFrom::Disk);
        let longest = &mut self.traffic.borrow_mut().longest_read;
        *longest = took.max(*longest);
    }

    /// Returns the running totals, and takes what was counted since the last call.
    pub fn take_traffic(&self) -> (Counters, Counted) {
        (self.counters.clone(), self.traffic.borrow_mut().take())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn known_series_are_still_counted_when_the_table_is_full() {
        let mut counted = Counted::default();
        for topic in (0..=SERIES_MAX as u32).chain([0]) {
            counted.add_stored(TopicId(topic), Count::of(2, 10));
        }
        let series = counted.take().series;
        assert_eq!(series.len(), SERIES_MAX);
        assert_eq!(series[&Series::Put(TopicId(0))], Count { requests: 2, messages: 4, bytes: 20 });
        assert!(counted.take().series.is_empty());
    }
}
