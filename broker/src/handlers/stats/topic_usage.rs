//! Measures what topics have on this broker's disk, for reports, the metrics and `GET_TOPIC_STATS_INFO`.
//!
//! The first measurement of a queue reads all its entries, which can take minutes in a large store. So a request has a
//! time limit. A queue that it does not get to has its last figures, or none, and is then measured in the background.
use crate::handlers::Services;
use std::cell::Cell;
use std::rc::Rc;
use std::time::{Duration, Instant};
use tracing::debug;
use uringmq_broker_shard::Shard;
use uringmq_broker_shard::base::pace::{STATISTICS_ROWS, yield_periodically};
use uringmq_broker_shard::queue_info::{Wanted, facts};
use uringmq_broker_shard::queues::Queue;
use uringmq_broker_shard::usage::Usage;
use uringmq_monitor::report;
use uringmq_proto::body::stats::QueueUsage;
use uringmq_proto::types::{QueueKey, TopicId};
use uringmq_runtime::{spawn_local, yield_to_io};
use uringmq_store::StoreError;

/// How long one request measures, on all shards together.
const REQUEST_TIME: Duration = Duration::from_millis(500);
/// Older figures are not shown.
const AGE_MAX: Duration = Duration::from_secs(300);
/// In the background, the pause after each read of entries, which limits those to about 80 MB/s.
const BACKGROUND_PAUSE: Duration = Duration::from_millis(1);

/// Whether a shard is measuring in the background.
#[derive(Clone, Default)]
pub(super) struct Background(Rc<Cell<bool>>);

/// Measures the queues of one shard for one request. Call [`Meter::finish`] at the end.
pub(super) struct Meter<'a> {
    services: &'a Services,
    until: Instant,
    /// The queues that the time did not suffice for.
    late: Vec<Rc<Queue>>,
}

impl<'a> Meter<'a> {
    pub(super) fn new(services: &'a Services) -> Self {
        let until = Instant::now() + REQUEST_TIME / u32::from(services.shard.shards);
        Meter { services, until, late: Vec::new() }
    }

    /// Returns `None` if the queue is not yet measured, or cannot be read.
    pub(super) async fn usage(&mut self, queue: &Rc<Queue>) -> Option<report::Usage> {
        let on_disk = match self.measure_in_time(queue).await {
            Ok(Some(usage)) => usage,
            Ok(None) => {
                self.late.push(queue.clone());
                queue.last_usage(AGE_MAX)?
            }
            Err(error) => {
                log_failure(queue, &error);
                return None;
            }
        };
        let tier_messages = queue.local_min().saturating_sub(queue.min());
        Some(report::Usage { disk_bytes: on_disk.bytes, disk_oldest_time: on_disk.first_ms, tier_messages })
    }

    async fn measure_in_time(&self, queue: &Queue) -> Result<Option<Usage>, StoreError> {
        while Instant::now() < self.until {
            if !queue.cq.count_more().await? {
                return self.services.shard.usage_of(queue).await.map(Some);
            }
            yield_to_io().await;
        }
        Ok(None)
    }

    /// Measures the remaining queues in the background. If that is under way already, a later request does it.
    pub(super) fn finish(self) {
        let Background(is_running) = self.services.admin.measuring.clone();
        if self.late.is_empty() || is_running.replace(true) {
            return;
        }
        let (shard, late) = (self.services.shard.clone(), self.late);
        spawn_local(async move {
            for (index, queue) in late.into_iter().enumerate() {
                yield_periodically(index, STATISTICS_ROWS).await;
                if let Err(error) = measure_slowly(&shard, &queue).await {
                    log_failure(&queue, &error);
                }
            }
            is_running.set(false);
        })
        .detach();
    }
}

async fn measure_slowly(shard: &Shard, queue: &Queue) -> Result<(), StoreError> {
    while !shard.stopping.is_closed() {
        if !queue.cq.count_more().await? {
            return shard.usage_of(queue).await.map(drop);
        }
        shard.sleep(BACKGROUND_PAUSE).await;
    }
    Ok(())
}

/// The scrub and the queue's readers report damage, so this is no warning.
fn log_failure(queue: &Queue, error: &StoreError) {
    debug!(topic = %queue.topic.name, queue = queue.key.queue, %error, "failed to measure a queue");
}

/// Returns a row for each of this shard's queues among `0..queues` of a topic. `tier_until` is the time at which the
/// request stops waiting for the tier.
pub(super) async fn own_rows(services: &Services, topic: TopicId, queues: u32, tier_until: Instant) -> Vec<QueueUsage> {
    let shard = &services.shard;
    shard.caught_up().await;
    let mut meter = Meter::new(services);
    let mut rows = Vec::new();
    let keys = (0..queues).map(|queue| QueueKey { topic, queue }).filter(|key| shard.owner(*key) == shard.id);
    for (index, key) in keys.enumerate() {
        yield_periodically(index, STATISTICS_ROWS).await;
        let usage = match shard.queues.get(key) {
            Some(queue) => meter.usage(&queue).await,
            None => Some(report::Usage::default()),
        };
        rows.push(QueueUsage {
            queue_id: key.queue,
            disk_bytes: usage.map(|usage| usage.disk_bytes),
            disk_oldest_time: usage.and_then(|usage| usage.disk_oldest_time),
            tier_messages: usage.map_or(0, |usage| usage.tier_messages),
            tier_oldest_time: None,
        });
    }
    meter.finish();
    // The tier is asked last, so that a slow one takes none of the meter's time.
    for row in rows.iter_mut().filter(|row| row.tier_messages > 0) {
        let (key, wanted) = (QueueKey { topic, queue: row.queue_id }, Wanted { first: true, ..Wanted::default() });
        row.tier_oldest_time = facts(shard, key, None, wanted, tier_until).await.ok().and_then(|facts| facts.first_ms);
    }
    rows
}
