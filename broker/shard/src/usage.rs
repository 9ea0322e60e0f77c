//! How much of this broker's disk a queue's messages take, and how old the first of them is.
//!
//! Sends record neither. Sizes come from the kept files and from the consume queue, which counts its entries when it is
//! first asked, and after that only the new ones. So only the first query of a large queue is slow.
use crate::Shard;
use crate::last_usage::Measured;
pub use crate::last_usage::Usage;
use crate::queue_info::store_time_at;
use crate::queues::Queue;
use std::time::{Duration, Instant};
use uringmq_proto::types::QueueOffset;
use uringmq_runtime::yield_to_io;
use uringmq_store::StoreError;

impl Queue {
    /// The last result of [`Shard::usage_of`], unless it is older than `age_max`.
    pub fn last_usage(&self, age_max: Duration) -> Option<Usage> {
        self.usage.get().filter(|last| last.at.elapsed() <= age_max).map(|last| last.usage)
    }
}

impl Shard {
    /// The size of the queue's records on this broker's disk, from the offset `from` to the end. A record that is both
    /// in the kept files and in the commit log counts once, and a batch that contains `from` counts whole.
    pub async fn bytes_from(&self, queue: &Queue, from: u64) -> Result<u64, StoreError> {
        let kept_end = || queue.kept_offsets().map_or(0, |kept| kept.end);
        loop {
            while queue.cq.count_more().await? {
                yield_to_io().await;
            }
            let (from, log_from) = (from.max(queue.local_min()), kept_end());
            let kept_bytes = match queue.kept() {
                Some(kept) if from < log_from => kept.bytes_from(from).await?,
                _ => 0,
            };
            let log_bytes = queue.cq.bytes_from(QueueOffset(from.max(log_from))).await?;
            // If messages have moved to the kept files during the reads, they were counted twice or not at all.
            if kept_end() == log_from {
                return Ok(kept_bytes + log_bytes);
            }
        }
    }

    /// Measures a queue of this shard. It reads the first message only when another one has become the first. A caller
    /// with a deadline first repeats `queue.cq.count_more()`.
    pub async fn usage_of(&self, queue: &Queue) -> Result<Usage, StoreError> {
        let first_offset = queue.local_min();
        let bytes = self.bytes_from(queue, first_offset).await?;
        // Compaction removes the first message without raising the first offset.
        let has_same_first =
            |last: &Measured| last.first_offset == first_offset && (!queue.compacts() || last.usage.bytes == bytes);
        let first_ms = match queue.usage.get().filter(has_same_first).and_then(|last| last.usage.first_ms) {
            _ if bytes == 0 => None,
            Some(known_ms) => Some(known_ms),
            None => store_time_at(self, queue, first_offset).await?,
        };
        let usage = Usage { bytes, first_ms };
        queue.usage.set(Measured { usage, first_offset, at: Instant::now() });
        Ok(usage)
    }
}
