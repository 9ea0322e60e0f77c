//! Describes the contents of a written batch. The writer sends this description to every shard.
use smallvec::SmallVec;
use std::sync::Arc;
use std::time::Instant;
use uringmq_broker_rules::placement::{self, ShardId};
use uringmq_proto::types::{PhyOffset, QueueKey, QueueOffset};

/// A contiguous range of the log, held in a shared buffer.
#[derive(Clone, Debug)]
pub struct Span {
    pub phy: PhyOffset,
    pub at: u32,
    pub bytes: u32,
    pub buffer: Arc<Vec<u8>>,
}

impl Span {
    pub(crate) fn end(&self) -> PhyOffset {
        self.phy + u64::from(self.bytes)
    }

    pub(crate) fn as_slice(&self) -> &[u8] {
        &self.buffer[self.at as usize..][..self.bytes as usize]
    }
}

/// One record of the batch.
#[derive(Clone, Copy, Debug)]
pub struct Entry {
    pub key: QueueKey,
    pub queue_offset: QueueOffset,
    pub phy: PhyOffset,
    pub bytes: u32,
    pub tags_code: i64,
    pub store_timestamp_ms: i64,
    /// The number of messages in the record: more than one for an inner batch.
    pub count: u16,
    /// Whether the record gets a consume queue entry. False for prepared and rollback records.
    pub numbered: bool,
    pub hash_from: u32,
    pub hash_count: u16,
}

/// A written (SYNC_FLUSH: durable) range of the log with its records. Immutable.
#[derive(Debug)]
pub struct Committed {
    /// When the batch became readable.
    pub since: Instant,
    pub from: PhyOffset,
    pub to: PhyOffset,
    pub spans: SmallVec<Span, 4>,
    /// Grouped by owner shard before the shards receive them, and in log order within a group. The final entry is the
    /// batch's last record.
    pub entries: Vec<Entry>,
    pub hashes: Vec<u32>,
}

impl Committed {
    /// Returns the sort key of shard `owner` for grouping `entries` by shard. The shard order is rotated so that the
    /// batch's last record stays last.
    fn rank(&self, owner: ShardId, shards: u16) -> usize {
        let last = self.entries.last().map_or(0, |entry| placement::owner(entry.key, shards));
        usize::from((owner + shards - last - 1) % shards)
    }

    /// Groups the entries, which must be in log order, by owner shard with a stable counting sort.
    pub(crate) fn group_by_owner(&mut self, shards: u16) {
        if shards == 1 || self.entries.len() < 2 {
            return;
        }
        let owners = Vec::from_iter(self.entries.iter().map(|entry| usize::from(placement::owner(entry.key, shards))));
        // For each owner: first the number of its entries, and then the position of its next one.
        let mut next = vec![0; shards.into()];
        for owner in &owners {
            next[*owner] += 1;
        }
        // The owner of the last record comes last, as in `rank`.
        let last_owner = owners[owners.len() - 1];
        let (up_to_last, after_last) = next.split_at_mut(last_owner + 1);
        let mut position = 0;
        for slot in after_last.iter_mut().chain(up_to_last) {
            let count = *slot;
            *slot = position;
            position += count;
        }
        for (entry, owner) in self.entries.clone().into_iter().zip(owners) {
            self.entries[next[owner]] = entry;
            next[owner] += 1;
        }
    }

    /// Returns the entries of the queues on shard `owner`. Requires a prior [`Committed::group_by_owner`].
    pub(crate) fn entries_of(&self, owner: ShardId, shards: u16) -> &[Entry] {
        let rank = self.rank(owner, shards);
        let owner_of = |entry: &Entry| placement::owner(entry.key, shards);
        let rest = &self.entries[self.entries.partition_point(|entry| self.rank(owner_of(entry), shards) < rank)..];
        &rest[..rest.partition_point(|entry| owner_of(entry) == owner)]
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use uringmq_proto::types::TopicId;

    #[test]
    fn each_owner_gets_its_entries_in_log_order() {
        let entry = |at: u64| Entry {
            key: QueueKey { topic: TopicId(3), queue: (at * at % 23) as u32 },
            queue_offset: QueueOffset(0),
            phy: PhyOffset(at),
            bytes: 1,
            tags_code: 0,
            store_timestamp_ms: 0,
            count: 1,
            numbered: true,
            hash_from: 0,
            hash_count: 0,
        };
        for (shards, count) in (1..18).flat_map(|shards| (0..40).map(move |count| (shards, count))) {
            let (from, to, entries) = (PhyOffset(0), PhyOffset(count), (0..count).map(entry).collect());
            let mut batch =
                Committed { since: Instant::now(), from, to, spans: SmallVec::new(), entries, hashes: Vec::new() };
            batch.group_by_owner(shards);
            assert_eq!(batch.entries.last().map(|last| last.phy.0), count.checked_sub(1));
            for owner in 0..shards {
                let owned = (0..count).filter(|at| placement::owner(entry(*at).key, shards) == owner);
                assert!(batch.entries_of(owner, shards).iter().map(|entry| entry.phy.0).eq(owned));
            }
        }
    }
}
