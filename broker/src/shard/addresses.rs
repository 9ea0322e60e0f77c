//! Virtual addresses for the messages of compaction topics. Compaction moves these messages, so reads identify them by
//! queue and queue offset, packed into the field that normally holds a commit log offset.
use crate::Io;
use crate::shard::Shard;
use hashbrown::HashMap;
use std::cell::{Cell, RefCell};
use uringmq_proto::types::{PhyOffset, QueueKey};
use uringmq_store::derived::compaction::Kept;

/// Set in a `PhyOffset` that is not a commit log offset but the virtual address of a compaction topic's message. The
/// other bits hold a number that identifies the queue, and the queue offset.
const ADDRESS: u64 = 1 << 63;
const OFFSET_BITS: u32 = 43;
const NUMBERS: u32 = 1 << (63 - OFFSET_BITS);

/// The extra state of a compaction topic's queue: its compacted files, and the number that identifies it in virtual
/// message addresses.
pub(crate) struct Compacted {
    pub kept: Kept<Io>,
    /// Identifies the queue in the virtual addresses that stand in for its messages' log offsets. Assigned on the first
    /// read, such that the number modulo the shard count is the owner shard.
    number: Cell<Option<u32>>,
}

impl Compacted {
    pub(super) fn new(kept: Kept<Io>) -> Box<Self> {
        Box::new(Compacted { kept, number: Cell::new(None) })
    }
}

/// Maps the queue numbers in virtual message addresses to this shard's compaction queues. Numbers are assigned
/// cyclically, so an address is long out of use before its number is reused.
#[derive(Default)]
pub(super) struct Numbers {
    keys: RefCell<HashMap<u32, QueueKey>>,
    given: Cell<u32>,
}

impl Numbers {
    pub(super) fn key(&self, number: u32) -> Option<QueueKey> {
        self.keys.borrow().get(&number).copied()
    }

    pub(super) fn of(&self, shard: &Shard, key: QueueKey, compacted: &Compacted) -> u32 {
        let mut keys = self.keys.borrow_mut();
        if let Some(number) = compacted.number.get().filter(|number| keys.get(number) == Some(&key)) {
            return number;
        }
        let shards = u32::from(shard.shards);
        let number = self.given.replace((self.given.get() + 1) % (NUMBERS / shards)) * shards + u32::from(shard.id);
        keys.insert(number, key);
        compacted.number.set(Some(number));
        number
    }

    pub(super) fn forget(&self, compacted: &Compacted) {
        compacted.number.take().map(|number| self.keys.borrow_mut().remove(&number));
    }
}

pub(super) fn address(number: u32, offset: u64) -> PhyOffset {
    PhyOffset(ADDRESS | (u64::from(number) << OFFSET_BITS) | (offset % (1 << OFFSET_BITS)))
}

pub(super) fn is_address(phy: PhyOffset) -> bool {
    phy.0 & ADDRESS != 0
}

/// Splits an address into the queue's number and the queue offset.
pub(super) fn parts(address: PhyOffset) -> (u32, u64) {
    (((address.0 & !ADDRESS) >> OFFSET_BITS) as u32, address.0 % (1 << OFFSET_BITS))
}
