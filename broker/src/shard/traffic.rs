//! Counts what a shard stores and delivers, by topic and group. Shard 0 takes the counts away every few seconds and keeps their history.
use hashbrown::HashMap;
use hdrhistogram::Histogram;
use std::cell::RefCell;
use std::ops::AddAssign;
use std::sync::Arc;
use std::time::Duration;
use uringmq_monitor::metrics::Buckets;
pub(crate) use uringmq_monitor::survey::Series;
use uringmq_proto::types::TopicId;

/// Further series are not counted.
pub(crate) const SERIES_MAX: usize = 50_000;
const LONGEST_US: u64 = 3_600_000_000;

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
    pub spreads: Spreads,
    /// The run of sends to one topic that is not in `series` yet.
    run: Option<(TopicId, Count)>,
}

/// Where a pull found its messages.
#[derive(Clone, Copy)]
pub(crate) enum Source {
    TailCache,
    BlockCache,
    Disk,
}

/// The counts that only metrics show.
#[derive(Clone)]
pub(crate) struct Spreads {
    pub sizes: Buckets,
    pub sends: Buckets,
    /// By request code.
    pub tasks: Vec<(i32, Buckets)>,
    /// By [`Source`].
    pub reads: [u64; 3],
}

impl Default for Spreads {
    fn default() -> Self {
        Spreads { sizes: Buckets::SIZES, sends: Buckets::REQUESTS, tasks: Vec::new(), reads: [0; 3] }
    }
}

impl Spreads {
    fn task(&mut self, code: i32) -> &mut Buckets {
        let at = self.tasks.iter().position(|task| task.0 == code).unwrap_or_else(|| {
            self.tasks.push((code, Buckets::REQUESTS));
            self.tasks.len() - 1
        });
        &mut self.tasks[at].1
    }

    pub fn add(&mut self, more: &Spreads) {
        self.sizes.add(&more.sizes);
        self.sends.add(&more.sends);
        more.tasks.iter().for_each(|(code, times)| self.task(*code).add(times));
        self.reads.iter_mut().zip(more.reads).for_each(|(count, more)| *count += more);
    }
}

impl Counted {
    fn end_run(&mut self, next: Option<(TopicId, Count)>) {
        if let Some((topic, count)) = std::mem::replace(&mut self.run, next) {
            self.add(Series::Put(topic), count);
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

pub(crate) fn no_times() -> Histogram<u64> {
    Histogram::new_with_bounds(1, LONGEST_US, 2).expect("constant bounds that are right")
}

#[derive(Default)]
pub(crate) struct Meter(RefCell<Counted>);

impl Meter {
    /// `waited` is given for a client's send.
    pub fn stored(&self, topic: TopicId, count: Count, waited: Option<Duration>) {
        let counted = &mut *self.0.borrow_mut();
        match &mut counted.run {
            Some((same, run)) if *same == topic => *run += count,
            _ => counted.end_run(Some((topic, count))),
        }
        if let Some(waited) = waited {
            counted.sent += count;
            let micros = waited.as_micros() as u64;
            counted.send_times.get_or_insert_with(no_times).saturating_record(micros);
            counted.spreads.sends.record(micros, 1);
            let each = if count.messages > 1 { count.bytes / count.messages } else { count.bytes };
            counted.spreads.sizes.record(each, count.messages);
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

    pub fn ended(&self, topic: TopicId, is_commit: bool) {
        self.0
            .borrow_mut()
            .add(if is_commit { Series::Commit(topic) } else { Series::Rollback(topic) }, Count::of(1, 0));
    }

    pub fn task(&self, code: i32, took: Duration) {
        self.0.borrow_mut().spreads.task(code).record(took.as_micros() as u64, 1);
    }

    pub fn found_in(&self, source: Source) {
        self.0.borrow_mut().spreads.reads[source as usize] += 1;
    }

    /// A pull has waited this long for the disk.
    pub fn read(&self, took: Duration) {
        let longest = &mut self.0.borrow_mut().longest_read;
        *longest = took.max(*longest);
    }

    pub fn take(&self) -> Counted {
        let mut counted = self.0.take();
        counted.end_run(None);
        counted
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
