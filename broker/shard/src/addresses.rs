//! Virtual addresses for messages that have no fixed place in the commit log: those in kept files, and those in
//! the tier. Reads identify them by queue and queue offset, packed into the field that normally holds a log offset.
use hashbrown::HashMap;
use std::cell::{Cell, RefCell};
use uringmq_broker_rules::placement::ShardId;
use uringmq_proto::types::{PhyOffset, QueueKey};

/// Set in a `PhyOffset` that is not a commit log offset but a virtual address. The other bits hold a number that
/// identifies the queue, and the queue offset.
const ADDRESS: u64 = 1 << 63;
const OFFSET_BITS: u32 = 43;
const NUMBERS: u32 = 1 << (63 - OFFSET_BITS);

/// Identifies a queue in virtual addresses. Assigned on the first read, such that the number modulo the shard count is
/// the owner shard.
pub(super) type Number = Cell<Option<u32>>;

/// Maps the queue numbers in virtual message addresses to this shard's queues. Numbers are assigned
/// cyclically, so an address is long out of use before its number is reused.
#[derive(Default)]
pub(super) struct Numbers {
    keys: RefCell<HashMap<u32, QueueKey>>,
    /// A round-robin counter over the numbers that belong to this shard.
    next_turn: Cell<u32>,
}

impl Numbers {
    pub(super) fn key(&self, number: u32) -> Option<QueueKey> {
        self.keys.borrow().get(&number).copied()
    }

    /// Returns the number in `assigned`. First assigns one if it has none, or its number went to another queue.
    pub(super) fn get_or_assign(&self, (owner, shards): (ShardId, u16), key: QueueKey, assigned: &Number) -> u32 {
        let mut keys = self.keys.borrow_mut();
        if let Some(number) = assigned.get().filter(|number| keys.get(number) == Some(&key)) {
            return number;
        }
        let shards = u32::from(shards);
        let turn = self.next_turn.get();
        self.next_turn.set((turn + 1) % (NUMBERS / shards));
        let number = turn * shards + u32::from(owner);
        keys.insert(number, key);
        assigned.set(Some(number));
        number
    }

    pub(super) fn forget(&self, assigned: &Number) {
        if let Some(number) = assigned.take() {
            self.keys.borrow_mut().remove(&number);
        }
    }
}

pub(super) fn address(number: u32, offset: u64) -> PhyOffset {
    PhyOffset(ADDRESS | (u64::from(number) << OFFSET_BITS) | (offset % (1 << OFFSET_BITS)))
}

pub fn is_address(phy: PhyOffset) -> bool {
    phy.0 & ADDRESS != 0
}

/// Splits an address into the queue's number and the queue offset.
pub(super) fn parts(address: PhyOffset) -> (u32, u64) {
    (((address.0 & !ADDRESS) >> OFFSET_BITS) as u32, address.0 % (1 << OFFSET_BITS))
}
