//! The storage behind [`super::Table`]: a chained hash table of fixed capacity. It is never rehashed or moved, and its
//! pages are touched only as it fills.
//!
//! Each entry is a node in two linked lists: its bucket's chain, for lookups, and its topic's [`AgeQueue`], for expiry.
//! An entry that is replaced is *hidden*: it leaves its chain, but keeps its node until it is the oldest of its queue.
//! So it can be shown again if the write of its successor fails.
use super::stamp::Name;
use uringmq_proto::types::TopicId;

/// The memory for one entry, with its bucket.
pub(super) const ENTRY_BYTES: usize = size_of::<Node>() + size_of::<Slot>();

/// A position in [`Index::nodes`].
pub(super) type Slot = u32;
/// The first node is not used, so that zeroed buckets are empty.
const NONE: Slot = 0;
/// The low bits of a bucket hold a slot, and the other six its filter bits.
const SLOT_BITS: u32 = 26;
pub(super) const SLOT_MAX: Slot = (1 << SLOT_BITS) - 1;

/// The latest record with a name.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Entry {
    pub topic: TopicId,
    pub name: Name,
    /// A hash of the body and the stamp's details, which spares reading most records that differ. For a recall, its
    /// timer slot.
    pub content: u32,
    pub phy: u64,
    /// Steady time.
    pub stored_ms: i64,
}

#[derive(Clone, Copy, Default)]
struct Node {
    entry: Entry,
    /// The next node of the same bucket, or the next free node.
    next: Slot,
    /// The next node of the same [`AgeQueue`].
    newer: Slot,
}

/// The nodes of one topic, by age. Hidden ones stay in it until they are the oldest.
#[derive(Default)]
pub(super) struct AgeQueue {
    oldest: Slot,
    newest: Slot,
    pub len: usize,
}

#[derive(Default)]
pub(super) struct Index {
    /// The first slot of each chain, and above it the [`filter_bit`]s of the chain's names. Most lookups of a new name
    /// thus read no node, which would be a cache miss.
    buckets: Vec<u32>,
    nodes: Vec<Node>,
    /// The first node of the list of free ones.
    free: Slot,
    /// Random and odd, so that a client cannot choose names that share a bucket.
    multiplier: u64,
}

impl Index {
    pub(crate) fn new(capacity: usize) -> Self {
        let mut nodes = Vec::with_capacity(capacity + 1);
        nodes.push(Node::default());
        Index { buckets: vec![NONE; capacity], nodes, free: NONE, multiplier: fastrand::u64(..) | 1 }
    }

    pub(crate) fn is_full(&self) -> bool {
        self.free == NONE && self.nodes.len() > self.buckets.len()
    }

    pub(crate) fn bytes(&self) -> usize {
        size_of_val(&self.buckets[..]) + size_of_val(&self.nodes[..])
    }

    pub(crate) fn get(&self, topic: TopicId, name: Name) -> Option<Entry> {
        let (_, slot) = self.find(topic, name);
        self.entry(slot)
    }

    /// Reads the names' buckets in one tight loop, so that their cache misses overlap.
    pub(crate) fn prefetch(&self, names: impl Iterator<Item = Name>) {
        let buckets = names.filter_map(|name| self.buckets.get(self.bucket(name)));
        std::hint::black_box(buckets.fold(0, |all, bucket| all | bucket));
    }

    pub(crate) fn oldest(&self, queue: &AgeQueue) -> Option<Entry> {
        self.entry(queue.oldest)
    }

    /// Makes [`Index::get`] miss the name. Returns what [`Index::show_again`] needs.
    pub(crate) fn hide(&mut self, topic: TopicId, name: Name) -> Slot {
        let (before, slot) = self.find(topic, name);
        if slot != NONE {
            self.unlink(before, slot);
        }
        slot
    }

    /// Undoes the hiding of the entry that `successor` replaced, unless that entry has been removed since.
    pub(crate) fn show_again(&mut self, slot: Slot, successor: &Entry) {
        let precedes =
            |old: Entry| old.topic == successor.topic && old.name == successor.name && old.phy < successor.phy;
        if self.entry(slot).is_some_and(precedes) {
            self.link(slot);
        }
    }

    /// The index must not be full, nor show the name.
    pub(crate) fn push_newest(&mut self, queue: &mut AgeQueue, entry: Entry) {
        let slot = self.add(entry, NONE);
        match queue.len {
            0 => queue.oldest = slot,
            _ => self.nodes[queue.newest as usize].newer = slot,
        }
        queue.newest = slot;
        queue.len += 1;
    }

    /// As [`Index::push_newest`], at the other end.
    pub(crate) fn push_oldest(&mut self, queue: &mut AgeQueue, entry: Entry) {
        queue.oldest = self.add(entry, queue.oldest);
        if queue.len == 0 {
            queue.newest = queue.oldest;
        }
        queue.len += 1;
    }

    pub(crate) fn pop_oldest(&mut self, queue: &mut AgeQueue) -> Option<Entry> {
        let slot = queue.oldest;
        let entry = self.entry(slot)?;
        let (before, shown) = self.find(entry.topic, entry.name);
        if shown == slot {
            self.unlink(before, slot);
        }
        let node = &mut self.nodes[slot as usize];
        node.entry.phy = u64::MAX; // `show_again` must not match it
        node.next = std::mem::replace(&mut self.free, slot);
        queue.oldest = node.newer;
        queue.len -= 1;
        Some(entry)
    }

    fn entry(&self, slot: Slot) -> Option<Entry> {
        (slot != NONE).then(|| self.nodes[slot as usize].entry)
    }

    /// Scales the hash to the number of buckets, which is faster than a division.
    fn bucket(&self, name: Name) -> usize {
        ((u128::from(name.0.wrapping_mul(self.multiplier)) * self.buckets.len() as u128) >> 64) as usize
    }

    /// Returns the slot before the name's in its chain, and the name's. The first is [`NONE`] at the start of a chain,
    /// and the second if the name is absent or hidden.
    fn find(&self, topic: TopicId, name: Name) -> (Slot, Slot) {
        let mut before = NONE;
        let bucket = self.buckets.get(self.bucket(name)).copied().unwrap_or(NONE);
        let mut slot = if bucket & filter_bit(name) == 0 { NONE } else { bucket & SLOT_MAX };
        while self.entry(slot).is_some_and(|entry| entry.name != name || entry.topic != topic) {
            before = slot;
            slot = self.nodes[slot as usize].next;
        }
        (before, slot)
    }

    fn add(&mut self, entry: Entry, newer: Slot) -> Slot {
        assert!(!self.is_full(), "the caller evicts first");
        if self.free == NONE {
            self.free = self.nodes.len() as Slot;
            self.nodes.push(Node::default());
        }
        let slot = self.free;
        self.free = std::mem::replace(&mut self.nodes[slot as usize], Node { entry, next: NONE, newer }).next;
        self.link(slot);
        slot
    }

    fn link(&mut self, slot: Slot) {
        let name = self.nodes[slot as usize].entry.name;
        let at = self.bucket(name);
        let bucket = &mut self.buckets[at];
        self.nodes[slot as usize].next = *bucket & SLOT_MAX;
        *bucket = (*bucket & !SLOT_MAX) | filter_bit(name) | slot;
    }

    fn unlink(&mut self, before: Slot, slot: Slot) {
        let Node { entry, next, .. } = self.nodes[slot as usize];
        let bucket = self.bucket(entry.name);
        match before {
            NONE => self.buckets[bucket] = next,
            _ => self.nodes[before as usize].next = next,
        }
        // Names can share a filter bit, so compute the bits again from the rest of the chain.
        self.buckets[bucket] &= SLOT_MAX;
        let mut remaining = self.buckets[bucket];
        while let Some(entry) = self.entry(remaining) {
            self.buckets[bucket] |= filter_bit(entry.name);
            remaining = self.nodes[remaining as usize].next;
        }
    }
}

/// One of a bucket's bits above its slot, chosen by the name. The name's lowest bit is left out, because it only tells
/// keys from ids.
fn filter_bit(name: Name) -> u32 {
    1 << (SLOT_BITS + (name.0 >> 1) as u32 % (u32::BITS - SLOT_BITS))
}
