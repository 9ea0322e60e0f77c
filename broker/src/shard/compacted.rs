//! Reads the queues of compaction topics. Their messages move from the commit log to the compacted files, and within
//! these, at any time. So their entries carry an address in place of a position in the log: it names the queue and the
//! offset, and the queue's owner finds the record when it is read.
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
    /// Appends up to `count` entries of one of this shard's queues to `out`, from the one that holds `from` on. The
    /// offsets of a compaction topic have gaps, so its first entry may be a later one.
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
            out.truncate(first); // the consume queue may have been trimmed meanwhile
        }
        let number = self.queues.numbers.of(self, queue.key, compacted);
        for entry in &mut out[first..] {
            entry.phy = address(number, entry.base);
        }
        Ok(())
    }

    /// Reads the records at these addresses of one queue, skipping damaged records and those removed by compaction. Can
    /// be called on any shard.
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

    /// Appends the record at an offset of a consume queue to `out`, from the log; false if it is gone or damaged.
    async fn read_queued(&self, queue: &Queue, offset: u64, out: &mut Vec<u8>) -> Result<bool, StoreError> {
        let mut entries = Vec::with_capacity(1);
        queue.cq.read(QueueOffset(offset), 1, &mut entries).await?;
        match entries.first() {
            Some(entry) => self.read_entry(entry, out).await,
            None => Ok(false),
        }
    }

    /// Appends the record that a consume queue entry points to, to `out`. Returns false if it has expired or is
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
