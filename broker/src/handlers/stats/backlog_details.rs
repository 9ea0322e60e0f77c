//! What only a scrape shows of a group's backlog on a queue: how much of it the group's tag filter skips, and how long
//! its first undelivered message has waited.
//!
//! A *scrape* is a request for the metrics. `survey.rs` calls this on the queue's owner. A backlog has two parts:
//! messages *in flight* are delivered but not consumed, and *ready* ones are not yet delivered.
use super::ages::Ages;
use super::backlog::Position;
use crate::delivery::pop;
use crate::handlers::Services;
use std::ops::Range;
use std::sync::Arc;
use std::time::{Duration, Instant};
use uringmq_broker_rules::metadata::snapshot::Subscription;
use uringmq_broker_shard::Shard;
use uringmq_broker_shard::queue_info::steady_time_at;
use uringmq_broker_shard::queues::Queue;
use uringmq_monitor::metrics::BacklogDetails;
use uringmq_monitor::survey::Offset;

/// Each shard's time for each of the two details. Further rows go without.
const BUDGET: Duration = Duration::from_millis(40);
/// The size of the sample of one queue.
const WINDOWS: u64 = 8;
const WINDOW_ENTRIES: u64 = 250;

/// The details of one shard's queues.
#[derive(Default)]
pub(super) struct Details {
    /// With the group and the topic.
    pub rows: Vec<(Arc<str>, Arc<str>, BacklogDetails)>,
    sampling: Duration,
    reading: Duration,
}

impl Details {
    /// `oldest_ms` is the steady store time of the group's oldest message.
    pub(crate) async fn add(
        &mut self,
        services: &Services,
        row: &Offset,
        at: &Position,
        oldest_ms: Option<i64>,
        ages: &mut Ages<'_>,
    ) {
        let shard = &services.shard;
        let Some(queue) = shard.queues.get(row.key) else { return };
        let end = queue.cq.max().0;
        if at.consumed >= end {
            return;
        }
        let mut details = BacklogDetails::default();
        if self.sampling < BUDGET
            && let Some(filter) = tag_filter(shard, &row.group, &queue.topic.name)
        {
            let since = Instant::now();
            details.unwanted_ready = unwanted(shard, &queue, &filter, at.delivered..end).await;
            // A pop has only matching messages in flight.
            let popped = pop::unacked(services.pop, row.key, &row.group);
            if popped.below + popped.ordered == 0 {
                details.unwanted_in_flight = unwanted(shard, &queue, &filter, at.consumed..at.delivered).await;
            }
            self.sampling += since.elapsed();
        }
        let first_ready = at.delivered;
        let mut stored_ms = None;
        if first_ready == at.oldest.max(queue.min()) && at.consumed == first_ready {
            stored_ms = oldest_ms;
        } else if first_ready < queue.local_min() {
            // A scrape must not wait for the tier.
            stored_ms = ages.disk_start_ms(&queue).await;
        } else if first_ready < end && self.reading < BUDGET {
            let since = Instant::now();
            stored_ms = steady_time_at(shard, &queue, first_ready).await.ok().flatten();
            self.reading += since.elapsed();
        }
        details.ready_age_ms = stored_ms.map(|stored_ms| (shard.steady_ms() - stored_ms).max(0) as u64);
        self.rows.push((row.group.clone(), queue.topic.name.clone(), details));
    }
}

/// The group's filter on a topic, if its members agree on one that names tags.
fn tag_filter(owner: &Shard, group: &str, topic: &str) -> Option<Arc<Subscription>> {
    if !owner.config.borrow().estimates_lag || owner.rosters.get(group).is_some_and(|roster| !roster.is_uniform) {
        return None;
    }
    let groups = owner.groups.borrow();
    groups.get(group)?.online.as_ref()?.subscriptions.get(topic).filter(|filter| !filter.all).cloned()
}

/// Estimates how many messages of `range` the filter skips, by a sample of its local entries.
async fn unwanted(owner: &Shard, queue: &Queue, filter: &Subscription, range: Range<u64>) -> u64 {
    let (mut sampled, mut skipped) = (0, 0);
    for window in windows(range.start.max(queue.local_min())..range.end) {
        let mut entries = Vec::new();
        if owner.entries(queue, window.start, (window.end - window.start) as usize, &mut entries).await.is_err() {
            return 0;
        }
        for entry in entries.iter().filter(|entry| entry.base < window.end) {
            sampled += u64::from(entry.count);
            if entry.tags().is_some_and(|code| !filter.matches(code)) {
                skipped += u64::from(entry.count);
            }
        }
    }
    scaled(skipped, sampled, range.end.saturating_sub(range.start))
}

/// The parts of `range` to sample. They are spread from its start to its end, because the mix of tags may change.
fn windows(range: Range<u64>) -> Vec<Range<u64>> {
    if range.is_empty() {
        return Vec::new();
    }
    if range.end - range.start <= WINDOWS * WINDOW_ENTRIES {
        return vec![range];
    }
    let last_start = range.end - range.start - WINDOW_ENTRIES;
    let starts = (0..WINDOWS).map(|index| range.start + last_start * index / (WINDOWS - 1));
    starts.map(|start| start..start + WINDOW_ENTRIES).collect()
}

/// Applies a sample's share to the `total`. A part that was not looked at is never taken for wholly unwanted.
fn scaled(skipped: u64, sampled: u64, total: u64) -> u64 {
    if sampled >= total {
        return skipped.min(total);
    }
    let estimate = u128::from(total) * u128::from(skipped) / u128::from(sampled.max(1));
    (estimate as u64).min(total - 1)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_sample_reaches_from_the_start_of_the_backlog_to_its_end() {
        assert!(windows(7..7).is_empty());
        assert_eq!(windows(7..2007), std::slice::from_ref(&(7..2007)));
        let spread = windows(100..7350);
        assert_eq!((spread.len(), &spread[0], &spread[1], &spread[7]), (8, &(100..350), &(1100..1350), &(7100..7350)));
    }

    #[test]
    fn only_a_whole_sample_makes_a_backlog_vanish() {
        assert_eq!(scaled(190, 200, 200), 190);
        assert_eq!(scaled(200, 200, 200), 200);
        assert_eq!(scaled(1900, 2000, 20_000), 19_000);
        assert_eq!(scaled(2000, 2000, 20_000), 19_999);
        assert_eq!(scaled(0, 0, 5), 0);
    }
}
