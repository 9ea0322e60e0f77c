//! Reads a queue's entries wherever its messages are: from the oldest on, in the tier, in kept files or in the commit
//! log. A message outside the log is found fastest by its queue. So its entry holds a virtual address, made of the queue
//! and the queue offset, instead of a log offset. The queue's owner shard resolves the address when the record is read.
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
    /// message is gone but earlier ones are not, starts at the next remaining message. All come from one place.
    pub async fn entries(
        &self,
        queue: &Queue,
        mut from: u64,
        count: usize,
        out: &mut Vec<Entry>,
    ) -> Result<(), StoreError> {
        let first = out.len();
        loop {
            from = from.max(queue.floor());
            let before = (queue.kept_offsets(), queue.cq.min());
            let (place, next) = place_of(queue, from);
            match place {
                Place::Tier => Box::pin(self.tiered_entries(queue, from, count, out)).await?,
                Place::KeptFiles(kept) => {
                    Box::pin(kept.entries(from, count, out)).await.inspect_err(|_| self.report_compacted(queue))?
                }
                Place::Log => queue.cq.read(QueueOffset(from), count, out).await?,
            }
            // Retention may have moved the messages during the read, and deleted their segment.
            let has_moved = queue.kept_offsets() != before.0 || (out.len() == first && queue.cq.min() != before.1);
            let in_place = out[first..].partition_point(|entry| next.is_none_or(|next| entry.base < next));
            out.truncate(first + if has_moved { 0 } else { in_place });
            if out.len() > first {
                if !matches!(place, Place::Log) {
                    let number = self.queues.numbers.get_or_assign((self.id, self.shards), queue.key, &queue.number);
                    out[first..].iter_mut().for_each(|entry| entry.phy = address(number, entry.base));
                }
                return Ok(());
            }
            match next {
                _ if has_moved => {}
                Some(next) => from = next,
                None => return Ok(()),
            }
        }
    }

    /// Reads records of one queue by their virtual addresses (queue number and queue offset). Skips records that are
    /// damaged, expired, dropped or removed by compaction. `bytes` is their size, or 0 if unknown. Can be called on any
    /// shard.
    pub(super) async fn read_addressed(&self, addresses: Vec<PhyOffset>, bytes: usize) -> Result<Vec<u8>, StoreError> {
        let Some(first) = addresses.first() else { return Ok(Vec::new()) };
        let owner = (parts(*first).0 % u32::from(self.shards)) as ShardId;
        if owner == self.id {
            return self.read_own(&addresses, bytes).await;
        }
        let read = self.run_boxed(owner, move |owner| async move {
            let records = owner.read_own(&addresses, bytes).await;
            owner.read_ahead();
            records
        });
        read.await.ok_or_else(stopping)?
    }

    async fn read_own(&self, addresses: &[PhyOffset], bytes: usize) -> Result<Vec<u8>, StoreError> {
        let mut records = Vec::with_capacity(bytes);
        for (done, (number, offset)) in addresses.iter().copied().map(parts).enumerate() {
            let key = self.queues.numbers.key(number);
            let Some(queue) = key.and_then(|key| self.queues.get(key)) else { break };
            match place_of(&queue, offset) {
                _ if offset < queue.floor() => {}
                (Place::KeptFiles(kept), _) => {
                    kept.record(offset, &mut records).await.inspect_err(|_| self.report_compacted(&queue))?;
                }
                (Place::Tier, _) => {
                    Box::pin(self.tiered_record(&queue, offset, addresses.len() - done, &mut records)).await?
                }
                // The message was released, or has expired, since it got its address.
                (Place::Log, _) => {}
            }
        }
        Ok(records)
    }
}

#[derive(Clone, Copy)]
enum Place<'q> {
    Tier,
    KeptFiles(&'q KeptFiles),
    Log,
}

/// Returns where the message at `offset` is, and the offset at which the next place begins, unless this is the last.
fn place_of(queue: &Queue, offset: u64) -> (Place<'_>, Option<u64>) {
    if offset < queue.local_min() && queue.tier_min().is_some() {
        return (Place::Tier, Some(queue.local_min()));
    }
    match queue.kept().zip(queue.kept_offsets()) {
        Some((kept, offsets)) if offsets.contains(&offset) => (Place::KeptFiles(kept), Some(offsets.end)),
        // The consume queue is trimmed some time after a deletion, so it can have entries before and among the kept ones.
        Some((_, offsets)) if offset < offsets.start => (Place::Log, Some(offsets.start)),
        Some(_) if offset < queue.cq.min().0 => (Place::Log, Some(queue.cq.min().0)),
        _ => (Place::Log, None),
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
