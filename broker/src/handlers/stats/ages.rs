//! Finds the age of backlogs for `survey.rs`, on the owners of their queues. All times are steady store times.
//!
//! A report never waits for the tier. If a group's oldest message is only there, the report gets a lower bound of its
//! age, and the message is read in the background for the next one.
use crate::delivery::pop;
use crate::handlers::Services;
use std::rc::Rc;
use std::sync::Arc;
use std::time::{Duration, Instant};
use uringmq_broker_shard::Shard;
use uringmq_broker_shard::queue_info::steady_time_at;
use uringmq_broker_shard::queues::Queue;
use uringmq_monitor::survey::Offset;
use uringmq_proto::record;
use uringmq_runtime::{spawn_local, yield_to_io};

/// Each shard's time for reading messages. Further rows are reported without an age.
const BUDGET: Duration = Duration::from_millis(40);

/// A group's oldest message, which is only in the tier.
struct Tiered {
    queue: Rc<Queue>,
    group: Arc<str>,
    offset: u64,
}

/// Reads store times on one shard for one report. Call [`Ages::finish`] at the end.
pub(super) struct Ages<'a> {
    services: &'a Services,
    spent: Duration,
    /// The time of the commit log's first record, once it is read.
    log_start_ms: Option<i64>,
    tiered: Vec<Tiered>,
}

impl<'a> Ages<'a> {
    pub(super) fn new(services: &'a Services) -> Self {
        Ages { services, spent: Duration::ZERO, log_start_ms: None, tiered: Vec::new() }
    }

    /// The time of a group's oldest unconsumed message, at the offset `oldest`. `cached` is the offset whose time is in
    /// `row.oldest_ms`, or `None` if the offset table has no such row.
    pub(super) async fn oldest_ms(&mut self, row: &Offset, oldest: u64, cached: Option<u64>) -> Option<i64> {
        let owner = &self.services.shard;
        let queue = owner.queues.get(row.key)?;
        // A popped message outlives its segment, and stays in the lag until it is acknowledged.
        let expired = pop::unacked(self.services.pop, row.key, &row.group).oldest.filter(|at| *at < queue.min());
        let first = expired.unwrap_or(oldest.max(queue.min()));
        if first >= queue.cq.max().0 {
            return None;
        }
        if cached == Some(first) {
            return row.oldest_ms;
        }
        if first >= queue.local_min() {
            let stored_ms = self.read(&queue, first).await?;
            owner.offsets.cache_store_time(row.key, &row.group, first, stored_ms);
            return Some(stored_ms);
        }
        if expired.is_none() && cached.is_some() {
            self.tiered.push(Tiered { queue: queue.clone(), group: row.group.clone(), offset: first });
        }
        self.disk_start_ms(&queue).await
    }

    /// A time by which all messages were stored that the queue no longer has on this broker's disk.
    pub(super) async fn disk_start_ms(&mut self, queue: &Queue) -> Option<i64> {
        if self.log_start_ms.is_none() && self.spent < BUDGET {
            let since = Instant::now();
            self.log_start_ms = log_start_ms(&self.services.shard).await;
            self.spent += since.elapsed();
        }
        let first_kept_ms = match queue.kept_offsets() {
            Some(_) => self.read(queue, queue.local_min()).await,
            None => None,
        };
        first_kept_ms.or(self.log_start_ms)
    }

    async fn read(&mut self, queue: &Queue, offset: u64) -> Option<i64> {
        if self.spent >= BUDGET {
            return None;
        }
        let since = Instant::now();
        let stored_ms = steady_time_at(&self.services.shard, queue, offset).await.ok().flatten();
        self.spent += since.elapsed();
        stored_ms
    }

    /// Reads the messages in the tier, one at a time. If that is under way already, a later report does it.
    pub(super) fn finish(self) {
        let is_running = self.services.admin.is_reading_ages.clone();
        if self.tiered.is_empty() || is_running.replace(true) {
            return;
        }
        let (owner, tiered) = (self.services.shard.clone(), self.tiered);
        spawn_local(async move {
            for Tiered { queue, group, offset } in tiered {
                if owner.stopping.is_closed() {
                    break;
                }
                // A tier that is down or damaged has its own finding.
                if let Ok(Some(stored_ms)) = steady_time_at(&owner, &queue, offset).await {
                    owner.offsets.cache_store_time(queue.key, &group, offset, stored_ms);
                }
                yield_to_io().await;
            }
            is_running.set(false);
        })
        .detach();
    }
}

async fn log_start_ms(shard: &Shard) -> Option<i64> {
    let start = shard.marks.min();
    let bytes = shard.stored_record(start, 0).await.ok()??;
    Some(shard.steady_of(record::store_timestamp_ms(&bytes)?, start))
}
