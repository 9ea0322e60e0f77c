//! Counts unflushed consume queue entries and key index items against the memory pool for sends. A checkpoint blocks
//! flushes for as long as its syncs take, so on a saturated disk they would otherwise grow without a limit.
use crate::Shard;
use std::cell::Cell;
use std::sync::Arc;
use uringmq_base::memory::{Account, Pool};
use uringmq_proto::queue_entry::Entry;

/// A queue's buffer doubles as it grows, so up to half of it is empty.
const ENTRY_BYTES: usize = 2 * size_of::<Entry>();
/// A flush is due early once unflushed data takes `1 / EARLY_SHARE` of the memory pool for sends.
const EARLY_SHARE: usize = 16;

pub(crate) struct Unflushed {
    account: Account,
    /// The entries added since the last finished flush began.
    entries: Cell<usize>,
}

impl Unflushed {
    pub(super) fn new(sends: Arc<Pool>) -> Self {
        Unflushed { account: Account::new(sends), entries: Cell::new(0) }
    }

    pub(super) fn add_entry(&self) {
        self.entries.set(self.entries.get() + 1);
    }

    fn is_large(&self, bytes: usize) -> bool {
        bytes >= self.account.limit() / EARLY_SHARE
    }
}

impl Shard {
    fn unwritten_index_bytes(&self) -> usize {
        self.index.as_ref().map_or(0, |index| index.unwritten_bytes())
    }

    /// Updates the memory that is charged for unflushed queue entries and index items. Call after a dispatch or a
    /// flush.
    pub(crate) fn charge_unflushed(&self) {
        let Unflushed { account, entries } = &self.memory.unflushed;
        let before = account.own();
        let now = entries.get() * ENTRY_BYTES + self.unwritten_index_bytes();
        if now >= before { account.add(now - before) } else { account.sub(before - now) }
    }

    pub(super) fn queues_need_flush(&self) -> bool {
        let unflushed = &self.memory.unflushed;
        unflushed.is_large(unflushed.entries.get() * ENTRY_BYTES * usize::from(self.shards))
    }

    /// Whether so many key index items are unwritten that a checkpoint is due early. Items cannot be written to a new
    /// index file before that file's first checkpoint.
    pub(crate) fn index_needs_checkpoint(&self) -> bool {
        self.index.as_ref().is_some_and(|index| !index.has_header())
            && self.memory.unflushed.is_large(self.unwritten_index_bytes())
    }

    /// Runs `flush`, and then releases the charge for the entries that were added before it.
    pub(super) async fn release_after<T>(&self, flush: impl Future<Output = T>) -> T {
        let entries = &self.memory.unflushed.entries;
        let flushed = entries.get();
        let outcome = flush.await;
        entries.set(entries.get() - flushed);
        self.charge_unflushed();
        outcome
    }
}
