//! Counts what a shard stores and delivers, by topic and group. Shard 0 takes the counts away every few seconds and keeps their history.
use hashbrown::HashMap;
use hdrhistogram::Histogram;
use std::cell::RefCell;
use std::ops::AddAssign;
use std::sync::Arc;
use std::time::Duration;
use uringmq_proto::types::TopicId;

/// Further series are not counted.
pub(crate) const SERIES_MAX: usize = 50_000;
const LONGEST_US: u64 = 3_600_000_000;

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) enum Series {
    /// All that clients sent and the broker stored.
    Sent,
    /// All that pulls and pops got.
    Delivered,
    /// Stored in a topic, by a client or by the broker.
    Put(TopicId),
    Get(TopicId, Arc<str>),
    SendBack(TopicId, Arc<str>),
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Count {
    pub requests: u64,
    pub messages: u64,
    pub bytes: u64,
}

impl Count {
    /// Of one request.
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

/// What a shard has counted since it was last asked.
#[derive(Default)]
pub(crate) struct Counted {
    pub sent: Count,
    pub delivered: Count,
    pub series: HashMap<Series, Count>,
    /// From the arrival of each send to its response, in microseconds.
    pub send_times: Option<Histogram<u64>>,
    pub longest_read: Duration,
}

impl Counted {
    fn add(&mut self, series: Series, count: Count) {
        if let Some(known) = self.series.get_mut(&series) {
            *known += count;
        } else if self.series.len() < SERIES_MAX {
            self.series.insert(series, count);
        }
    }
}

pub(crate) fn no_times() -> Histogram<u64> {
    Histogram::new_with_bounds(1, LONGEST_US, 2).expect("constant bounds that are right")
}

#[derive(Default)]
pub(crate) struct Meter(RefCell<Counted>);

impl Meter {
    /// `waited` is given for a client's send.
    pub fn stored(&self, topic: TopicId, count: Count, waited: Option<Duration>) {
        let counted = &mut *self.0.borrow_mut();
        counted.add(Series::Put(topic), count);
        if let Some(waited) = waited {
            counted.sent += count;
            counted.send_times.get_or_insert_with(no_times).saturating_record(waited.as_micros() as u64);
        }
    }

    pub fn delivered(&self, topic: TopicId, group: &Arc<str>, count: Count) {
        let counted = &mut *self.0.borrow_mut();
        counted.delivered += count;
        counted.add(Series::Get(topic, group.clone()), count);
    }

    pub fn sent_back(&self, topic: TopicId, group: &Arc<str>, bytes: usize) {
        self.0.borrow_mut().add(Series::SendBack(topic, group.clone()), Count::of(1, bytes));
    }

    /// A pull has waited this long for the disk.
    pub fn read(&self, took: Duration) {
        let longest = &mut self.0.borrow_mut().longest_read;
        *longest = took.max(*longest);
    }

    pub fn take(&self) -> Counted {
        self.0.take()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_totals_go_on_when_the_series_are_full() {
        let meter = Meter::default();
        for topic in (0..=SERIES_MAX as u32).chain([0]) {
            meter.stored(TopicId(topic), Count::of(2, 10), Some(Duration::ZERO));
        }
        let counted = meter.take();
        assert_eq!((counted.series.len(), counted.sent.requests), (SERIES_MAX, SERIES_MAX as u64 + 2));
        assert_eq!(counted.series[&Series::Put(TopicId(0))], Count { requests: 2, messages: 4, bytes: 20 });
        assert!(meter.take().series.is_empty());
    }
}
