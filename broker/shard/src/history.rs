//! Reads a queue's entries wherever its messages are: in the commit log, in compacted files or in the tier. Compaction
//! can move a message at any time, and the tier finds one fastest by its queue. So such an entry holds a virtual
//! address, made of the queue and the queue offset, instead of a log offset. The queue's owner shard resolves the
//! address when the record is read.
use crate::KeptFiles;
use crate::Shard;
use crate::addresses::{address, parts};
use crate::base::error::stopping;
use crate::queues::Queue;
use tracing::error;
use uringmq_broker_rules::findings::Level;
use uringmq_broker_rules::placement::ShardId;
use uringmq_proto::queue_entry::Entry;
use uringmq_proto::types::{PhyOffset, QueueOffset};
use uringmq_store::StoreError;

impl Shard {
    /// The finding about damaged compacted files. Their repair runs while it is `Incomplete`.
    pub const COMPACTED_FILES: &str = "compactedFiles";

    /// Reports a damaged compacted file of the queue, if one is known.
    pub fn report_compacted(&self, queue: &Queue) {
        let is_new = self.findings.level(Self::COMPACTED_FILES) != Some(Level::Incomplete);
        if let Some(offsets) = queue.kept().and_then(KeptFiles::damaged)
            && is_new
        {
            let text = format!(
                "the compacted file for offsets {offsets:?} of {}/{} is damaged or missing, and is being repaired; \
                 keep the other replicas running",
                queue.topic.name, queue.key.queue
            );
            self.findings.set(Self::COMPACTED_FILES, Level::Incomplete, text);
        }
    }

    /// Appends up to `count` entries of a queue on this shard to `out`, starting at queue offset `from`. If that
    /// message is gone but earlier ones are not, starts at the next remaining message.
    pub async fn entries(
        &self,
        queue: &Queue,
        from: u64,
        count: usize,
        out: &mut Vec<Entry>,
    ) -> Result<(), StoreError> {
        let first = out.len();
        let has_addresses = match queue.kept() {
            Some(compacted) => self.compacted_entries(queue, compacted, from, count, out).await.map(|()| true)?,
            None => self.logged_or_tiered_entries(queue, from, count, out).await?,
        };
        if has_addresses {
            let number = self.queues.numbers.get_or_assign((self.id, self.shards), queue.key, &queue.number);
            out[first..].iter_mut().for_each(|entry| entry.phy = address(number, entry.base));
        }
        Ok(())
    }

    /// Appends entries from the consume queue or, below its first offset, from the tier. Returns true if they came from
    /// the tier.
    async fn logged_or_tiered_entries(
        &self,
        queue: &Queue,
        mut from: u64,
        count: usize,
        out: &mut Vec<Entry>,
    ) -> Result<bool, StoreError> {
        let first = out.len();
        let is_tiered = |from| from < queue.cq.min().0 && queue.tier_min().is_some();
        loop {
            if is_tiered(from) {
                let local_min = queue.cq.min().0;
                Box::pin(self.tiered_entries(queue, from, count, out)).await?;
                if out.len() > first {
                    return Ok(true);
                }
                from = local_min;
            }
            queue.cq.read(QueueOffset(from), count, out).await?;
            // Retention may have trimmed the queue during either read.
            if out.len() > first || !is_tiered(from) {
                return Ok(false);
            }
        }
    }

    async fn compacted_entries(
        &self,
        queue: &Queue,
        compacted: &KeptFiles,
        from: u64,
        count: usize,
        out: &mut Vec<Entry>,
    ) -> Result<(), StoreError> {
        let first = out.len();
        loop {
            let end = compacted.end();
            Box::pin(compacted.entries(from, count, out)).await.inspect_err(|_| self.report_compacted(queue))?;
            if out.len() > first {
                break;
            }
            let read = queue.cq.read(QueueOffset(from.max(end).max(queue.cq.min().0)), count, out).await;
            if compacted.end() == end {
                read?;
                break;
            }
            // Discard the entries and retry: compaction advanced during the read, and may have trimmed the consume
            // queue.
            out.truncate(first);
        }
        Ok(())
    }

    /// Reads records of one queue by their virtual addresses (queue number and queue offset). Skips records that are
    /// damaged, expired or removed by compaction. Can be called on any shard.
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
        for (done, (number, offset)) in addresses.iter().copied().map(parts).enumerate() {
            let key = self.queues.numbers.key(number);
            let Some(queue) = key.and_then(|key| self.queues.get(key)) else { break };
            let Some(compacted) = queue.kept() else {
                Box::pin(self.tiered_record(&queue, offset, addresses.len() - done, &mut records)).await?;
                continue;
            };
            if offset >= compacted.end() {
                match self.read_queued(&queue, offset, &mut records).await {
                    Ok(true) => continue,
                    // The record was compacted during the read, and its segment may be gone. Read the compacted file
                    // instead.
                    _ if offset < compacted.end() => {}
                    other => {
                        other?;
                        continue;
                    }
                }
            }
            compacted.record(offset, &mut records).await.inspect_err(|_| self.report_compacted(&queue))?;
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
        was_read(self.read_logged(entry.phy, entry.bytes, out).await)
    }
}

/// Returns false if a read failed because its record has expired or is damaged, so that the reader skips it.
pub fn was_read(outcome: Result<(), StoreError>) -> Result<bool, StoreError> {
    match outcome {
        Ok(()) => Ok(true),
        Err(StoreError::OutOfRange(_)) => Ok(false),
        Err(e @ StoreError::Corrupt { .. }) => {
            error!(error = %e, "skipped a damaged record");
            Ok(false)
        }
        Err(e) => Err(e),
    }
}
