//! Reads messages from tiered storage. The tier's threads do the work, and a shard only awaits the results.
use crate::Shard;
use crate::addresses::is_address;
use crate::base::error::tier_failed;
use crate::queues::Queue;
use uringmq_proto::queue_entry::Entry;
use uringmq_proto::types::PhyOffset;
use uringmq_store::StoreError;
use uringmq_tier::{Batch, Tier, TierError};

/// A queue remembers the positions of this many reads from the tier, so that several groups can each continue without a
/// search.
const CURSORS_MAX: usize = 8;

impl Shard {
    pub fn tier(&self) -> Option<&Tier> {
        self.queues.tiering.as_ref().map(|tiering| &*tiering.tier)
    }

    /// The commit log offset below which a queue's entry certainly has no record. With a tier there is no such offset,
    /// because an entry can outlive its segment for a moment.
    pub(super) fn readable_from(&self) -> PhyOffset {
        if self.tier().is_some() { PhyOffset(0) } else { self.marks.min() }
    }

    async fn read_tiered(&self, queue: &Queue, from: u64, count: usize) -> Result<Option<Batch>, StoreError> {
        let Some(tier) = self.tier() else { return Ok(None) };
        let last = queue.cursors.borrow().iter().rev().find(|cursor| cursor.leads_to(from)).cloned();
        let batch = tier.read(queue.id(), from, count, last).await.map_err(tier_failed)?;
        if let Some(batch) = &batch {
            let mut cursors = queue.cursors.borrow_mut();
            if cursors.len() == CURSORS_MAX {
                cursors.remove(0);
            }
            cursors.push(batch.cursor.clone());
        }
        Ok(batch)
    }

    /// Appends up to `count` entries that only the tier has, starting at the queue offset `from` or at the next
    /// message. Appends none if the tier has nothing between there and the local queue.
    pub(super) async fn tiered_entries(
        &self,
        queue: &Queue,
        from: u64,
        count: usize,
        out: &mut Vec<Entry>,
    ) -> Result<(), StoreError> {
        // Read the tier's end first. An upload that is committed during the read may hold the offset `from`, and a
        // later value would then hide that the read missed it.
        let tier_end = self.tier().map_or(u64::MAX, Tier::committed_end);
        match self.read_tiered(queue, from, count).await? {
            Some(batch) => out.extend(batch.entries.iter().take_while(|entry| entry.base < queue.local_min())),
            // A new replica's log can begin after the end of the tier. The messages in between are not gone.
            None if tier_end < self.marks.min().0 && !self.config.borrow().tier_allows_gaps => {
                let why = format!("it has the commit log only up to offset {tier_end}, and this broker's begins later");
                return Err(tier_failed(TierError::Unavailable(why.into())));
            }
            None => {}
        }
        Ok(())
    }

    /// Appends the record at the queue offset `offset`, unless it has expired. `count` is how many the caller wants.
    pub(super) async fn tiered_record(
        &self,
        queue: &Queue,
        offset: u64,
        count: usize,
        out: &mut Vec<u8>,
    ) -> Result<(), StoreError> {
        let is_copied = queue.cursors.borrow().iter().rev().any(|cursor| cursor.copy_record(offset, out));
        if !is_copied && let Some(batch) = self.read_tiered(queue, offset, count).await? {
            batch.cursor.copy_record(offset, out);
        }
        Ok(())
    }

    /// The message that was stored at the commit log offset `phy`, if the tier has it.
    pub async fn tiered_at(&self, phy: PhyOffset) -> Result<Option<Vec<u8>>, StoreError> {
        match self.tier() {
            Some(tier) if !is_address(phy) => Box::pin(tier.record_at(phy.0)).await.map_err(tier_failed),
            _ => Ok(None),
        }
    }

    /// As [`Shard::read_record`], for a consumer: if retention has just deleted the record, it comes from the tier.
    pub async fn read_message(&self, phy: PhyOffset, bytes: u32, out: &mut Vec<u8>) -> Result<(), StoreError> {
        match self.read_record(phy, bytes, out).await {
            Err(gone @ StoreError::OutOfRange(_)) => {
                out.extend(self.tiered_at(phy).await?.ok_or(gone)?);
                Ok(())
            }
            read => read,
        }
    }

    /// As [`Shard::stored_record`], with the fallback of [`Shard::read_message`].
    pub async fn stored_message(&self, phy: PhyOffset, bytes: u32) -> Result<Option<Vec<u8>>, StoreError> {
        match self.stored_record(phy, bytes).await? {
            None => self.tiered_at(phy).await,
            found => Ok(found),
        }
    }
}
