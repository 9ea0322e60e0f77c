//! Remembers the lag of the groups for an hour, so that a chart has a past when its page is opened. Kept on shard 0, in
//! memory only.
use super::backlog;
use crate::handlers::Services;
use hashbrown::HashMap;
use std::cell::{Cell, RefCell};
use std::collections::VecDeque;
use std::sync::Arc;
use uringmq_broker_shard::Shard;
use uringmq_broker_shard::base::pace::{STATISTICS_ROWS, yield_periodically};
use uringmq_monitor::report::Scope;
use uringmq_proto::types::{QueueKey, TopicId};

const KEPT_MS: i64 = 3_600_000;
/// With the hour's 360 samples, this bounds the memory to about 24 MB.
const LAGS_MAX: usize = 1000;
/// A sample visits every offset and topic, so one tick is skipped for each this many of them.
const ROWS_PER_TICK: usize = 2000;

#[derive(Default)]
pub(crate) struct LagHistory {
    /// Oldest first.
    samples: RefCell<VecDeque<Sample>>,
    ticks_to_skip: Cell<usize>,
}

/// A group, and one of its topics or all. A user may have no right to see all.
pub(crate) type Subject = (Arc<str>, Option<TopicId>);

/// The lags at one moment. Those of 0 are left out.
#[derive(Default)]
struct Sample {
    /// The steady time.
    at_ms: i64,
    lags: HashMap<Subject, u64>,
    /// Whether some lags did not fit, so that one which is missing may not be 0.
    is_partial: bool,
    /// The numbers of offsets and topics that were visited.
    offsets: usize,
    topics: usize,
}

impl Sample {
    fn add(&mut self, subject: Subject, lag: u64) {
        if self.lags.len() < LAGS_MAX || self.lags.contains_key(&subject) {
            *self.lags.entry(subject).or_default() += lag;
        } else {
            self.is_partial = true;
        }
    }

    /// Adds the messages of a queue from the offset `consumed` on.
    fn add_queue(&mut self, owner: &Shard, key: QueueKey, group: Arc<str>, consumed: u64) {
        let end = owner.queues.get(key).map_or(0, |queue| queue.cq.max().0);
        if end > consumed {
            self.add((group.clone(), None), end - consumed);
            self.add((group, Some(key.topic)), end - consumed);
        }
    }

    fn lag_of(&self, subject: &Subject) -> Option<u64> {
        match self.lags.get(subject) {
            Some(lag) => Some(*lag),
            None if self.is_partial => None,
            None => Some(0),
        }
    }
}

impl LagHistory {
    /// Called every 10 s.
    pub(crate) async fn tick(&self, services: &Services) {
        if let Some(left) = self.ticks_to_skip.get().checked_sub(1) {
            self.ticks_to_skip.set(left);
            return;
        }
        let mut sum = Sample { at_ms: services.shard.steady_ms(), ..Sample::default() };
        for part in services.shards.run_on_all(sample_of).await {
            sum.is_partial |= part.is_partial;
            sum.offsets += part.offsets;
            // Every shard visits the same topics.
            sum.topics = sum.topics.max(part.topics);
            part.lags.into_iter().for_each(|(subject, lag)| sum.add(subject, lag));
        }
        self.ticks_to_skip.set((sum.offsets + sum.topics) / ROWS_PER_TICK);
        let mut samples = self.samples.borrow_mut();
        let expired = samples.partition_point(|sample| sample.at_ms < sum.at_ms - KEPT_MS);
        samples.drain(..expired);
        samples.push_back(sum);
    }

    /// Returns `(time in ms, lag)` points. `skew_ms` is the wall clock minus the steady time.
    pub(crate) fn of(&self, subject: &Subject, skew_ms: i64) -> Vec<(i64, f64)> {
        let point = |sample: &Sample| Some((sample.at_ms + skew_ms, sample.lag_of(subject)? as f64));
        self.samples.borrow().iter().filter_map(point).collect()
    }
}

/// The lags in one shard's queues.
async fn sample_of(services: &Services) -> Sample {
    let mut sample = Sample::default();
    add_stored_offsets(services, &mut sample).await;
    add_implied_offsets(&services.shard, &mut sample).await;
    sample
}

async fn add_stored_offsets(services: &Services, sample: &mut Sample) {
    let shard = &services.shard;
    for index in 0.. {
        yield_periodically(index, STATISTICS_ROWS).await;
        let Some((row, _)) = shard.offsets.metrics_row(index) else { break };
        sample.offsets += 1;
        if row.committed.is_some() && backlog::topic_consumed(shard, row.key, &row.group).is_some() {
            let consumed = backlog::position(services, row.key, &row.group).await.consumed;
            sample.add_queue(shard, row.key, row.group, consumed);
        }
    }
}

/// Adds the queues that wait for a group without an offset, as the report of the present lag does.
async fn add_implied_offsets(owner: &Shard, sample: &mut Sample) {
    let mut steps = 0;
    for topic in owner.each_topic() {
        yield_periodically(sample.topics, STATISTICS_ROWS).await;
        sample.topics += 1;
        if !backlog::is_reported(owner, &topic, &Scope::All) {
            continue;
        }
        for row in backlog::implied_offsets(owner, &topic, &Scope::All, &mut steps).await {
            yield_periodically(sample.offsets, STATISTICS_ROWS).await;
            sample.offsets += 1;
            if let Some(start) = row.committed
                && backlog::topic_consumed(owner, row.key, &row.group).is_some()
            {
                sample.add_queue(owner, row.key, row.group, start);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_group_that_is_missing_from_a_full_sample_has_an_unknown_lag() {
        let mut sample = Sample::default();
        let of = |group: &str| (group.into(), None);
        (0..LAGS_MAX).for_each(|number| sample.add(of(&number.to_string()), 2));
        sample.add(of("0"), 3);
        assert_eq!((sample.lag_of(&of("0")), sample.lag_of(&of("other"))), (Some(5), Some(0)));
        sample.add(of("other"), 1);
        assert_eq!((sample.lag_of(&of("0")), sample.lag_of(&of("other"))), (Some(5), None));
    }
}
