//! Reads the queues of compaction topics. At any time, compaction can move a message from the commit log to a compacted
//! file, or between such files. So the entries returned here hold a virtual address, made of the queue and the queue
//! offset, instead of a log offset. The queue's owner shard resolves the address when the record is read.
use crate::base::error::stopping;
use crate::base::placement::ShardId;
use crate::shard::Shard;
use crate::shard::addresses::{Compacted, address, parts};
use crate::shard::queues::Queue;
use tracing::error;
use uringmq_proto::types::{PhyOffset, QueueOffset};
use uringmq_store::StoreError;
use uringmq_store::consume_queue::Entry;

impl Shard {
    /// Appends up to `count` entries of a queue on this shard to `out`, starting at queue offset `from`. If compaction
    /// has removed that message, starts at the next remaining message.
    pub(crate) async fn entries(
        &self,
        queue: &Queue,
        from: u64,
        count: usize,
        out: &mut Vec<Entry>,
    ) -> Result<(), StoreError> {
        let Some(compacted) = queue.compacted() else { return queue.cq.read(QueueOffset(from), count, out).await };
        let (kept, first) = (&compacted.kept, out.len());
        loop {
            let end = kept.end();
            Box::pin(kept.entries(from, count, out)).await?;
            if out.len() > first {
                break;
            }
            let read = queue.cq.read(QueueOffset(from.max(end).max(queue.cq.min().0)), count, out).await;
            if kept.end() == end {
                read?;
                break;
            }
            // Discard the entries and retry: compaction advanced during the read, and may have trimmed the consume
            // queue.
            out.truncate(first);
        }
        let number = self.queues.numbers.of(self, queue.key, compacted);
        for entry in &mut out[first..] {
            entry.phy = address(number, entry.base);
        }
        Ok(())
    }

    /// Reads records of one compaction queue by their virtual addresses (queue number and queue offset). Skips damaged
    /// records and those removed by compaction. Can be called on any shard.
    pub(super) async fn read_addressed(&self, addresses: Vec<PhyOffset>) -> Result<Vec<u8>, StoreError> {
        let Some(first) = addresses.first() else { return Ok(Vec::new()) };
        let owner = (parts(*first).0 % u32::from(self.shards)) as ShardId;
        if owner == self.id {
            return self.read_own(&addresses).await;
        }
        let read = self.run_boxed(owner, move |owner| async move {
            let records = owner.read_own(&addresses).await;
            owner.read_ahead();
            records
        });
        read.await.ok_or_else(stopping)?
    }

    async fn read_own(&self, addresses: &[PhyOffset]) -> Result<Vec<u8>, StoreError> {
        let mut records = Vec::new();
        for (number, offset) in addresses.iter().copied().map(parts) {
            let key = self.queues.numbers.key(number);
            let Some(queue) = key.and_then(|key| self.queues.get(key)) else { break };
            let Some(Compacted { kept, .. }) = queue.compacted() else { break };
            if offset >= kept.end() {
                match self.read_queued(&queue, offset, &mut records).await {
                    Ok(true) => continue,
                    // The record was compacted during the read, and its segment may be gone. Read the compacted file
                    // instead.
                    _ if offset < kept.end() => {}
                    other => {
                        other?;
                        continue;
                    }
                }
            }
            kept.record(offset, &mut records).await?;
        }
        Ok(records)
    }

    /// Reads the record at queue offset `offset` from the commit log, and appends it to `out`. Returns false if it has
    /// expired or is damaged.
    async fn read_queued(&self, queue: &Queue, offset: u64, out: &mut Vec<u8>) -> Result<bool, StoreError> {
        let mut entries = Vec::with_capacity(1);
        queue.cq.read(QueueOffset(offset), 1, &mut entries).await?;
        match entries.first() {
            Some(entry) => self.read_entry(entry, out).await,
            None => Ok(false),
        }
    }

    /// Reads the record of a consume queue entry, and appends it to `out`. Returns false if it has expired or is
    /// damaged.
    pub(crate) async fn read_entry(&self, entry: &Entry, out: &mut Vec<u8>) -> Result<bool, StoreError> {
        if entry.is_hole() {
            return Ok(false);
        }
        match self.read_logged(entry.phy, entry.bytes, out).await {
            Ok(()) => Ok(true),
            Err(StoreError::OutOfRange(_)) => Ok(false),
            Err(e @ StoreError::Corrupt { .. }) => {
                error!(error = %e, "skipped a damaged record");
                Ok(false)
            }
            Err(e) => Err(e),
        }
    }
}
