//! Reads old records of a queue that is thinly spread over the commit log. Only the pages that hold them are read,
//! several at a time, instead of whole blocks.
use crate::Shard;
use futures_util::future::join_all;
use smallvec::SmallVec;
use uringmq_proto::frame::LARGE_FRAME_BYTES_MAX;
use uringmq_proto::types::PhyOffset;
use uringmq_store::StoreError;
use uringmq_store::commit_log::log_reader::Extent;

pub(crate) type Extents = SmallVec<Extent, 32>;

pub fn extents_of(positions: &[(PhyOffset, u32, u32)]) -> Extents {
    positions.iter().map(|(phy, bytes, _)| (*phy, *bytes)).collect()
}

impl Shard {
    /// Records before this offset are on the disk, and not in the tail cache.
    pub(super) fn cold_end(&self) -> PhyOffset {
        self.tail.borrow().first().unwrap_or(PhyOffset(u64::MAX)).min(self.settled_end())
    }

    /// Delays a pull or a pop of old records until their prefetch is done and the throttle that protects producers
    /// admits it. Returns whether it waited for a prefetch.
    pub async fn admit_consumer(&self, positions: &[(PhyOffset, u32, u32)]) -> bool {
        let Some(&(phy, bytes, _)) = positions.last() else { return false };
        let (first_phy, ..) = positions[0];
        if first_phy >= self.cold_end() {
            return false;
        }
        let has_waited = self.prefetch.await_record((phy, bytes)).await;
        self.await_cold_turn().await;
        has_waited
    }

    /// Reads a prefix of `records` through the page cache, appends it to `out`, and returns the number of records read.
    /// The caller reads the rest with [`Shard::read_record`]. Stops at a record that is near the end of the log, very
    /// large, expired or damaged. Reads nothing where consumers want most of the log, which is read in whole blocks.
    pub async fn read_sparse(&self, records: &[Extent], out: &mut Vec<u8>) -> usize {
        let cold_end = self.cold_end();
        let is_cold = |(phy, bytes): &&Extent| *phy < cold_end && *bytes as usize <= LARGE_FRAME_BYTES_MAX;
        let cold = &records[..records.iter().take_while(is_cold).count()];
        let Some(&(first, _)) = cold.first() else { return 0 };
        self.reader.record_demand(cold);
        if self.reader.is_dense(first) {
            return 0;
        }
        let records = self.reader.pageable(cold, self.settled_end());
        out.reserve(records.iter().map(|(_, bytes)| *bytes as usize).sum());
        let copied = self.reader.copy_paged(records, out);
        if copied == records.len() {
            return copied;
        }
        let _permit = self.memory.cold_reads.acquire_permit(1).await; // cannot fail: the semaphore is never closed
        copied + Box::pin(self.reader.read_paged(&records[copied..], out)).await
    }

    /// As [`Shard::stored_message`] for each of `records`, which may be in any order.
    pub async fn stored_records(
        &self,
        records: impl Iterator<Item = Extent>,
    ) -> Vec<Result<Option<Vec<u8>>, StoreError>> {
        self.take_quiet_hints();
        let records = Extents::from_iter(records);
        let from_tail = |&(phy, bytes): &Extent| self.tail.borrow().get(phy, bytes).map(<[u8]>::to_vec);
        let mut all = Vec::from_iter(records.iter().map(from_tail).map(Ok));
        let mut missing = Vec::from_iter((0..all.len()).filter(|index| matches!(all[*index], Ok(None))));
        missing.sort_unstable_by_key(|index| records[*index]);
        let mut read = Vec::new();
        let count = self.read_sparse(&Extents::from_iter(missing.iter().map(|index| records[*index])), &mut read).await;
        let (mut rest, (sparse, others)) = (read.as_slice(), missing.split_at(count));
        for &index in sparse {
            all[index] = Ok(rest.split_off(..records[index].1 as usize).map(<[u8]>::to_vec));
        }
        let reads = others.iter().map(|index| self.stored_message(records[*index].0, records[*index].1));
        others.iter().zip(join_all(reads).await).for_each(|(index, read)| all[*index] = read);
        all
    }
}
