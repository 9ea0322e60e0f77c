//! A row is the manifest's entry for one queue: its offset range in the tier, and the packs that hold its records.
use serde::{Deserialize, Serialize};
use std::sync::Arc;

/// The maximum number of packs in one span.
pub(crate) const SPAN_PACKS_MAX: usize = 256;

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct QueueId {
    pub topic: Arc<str>,
    pub queue: u32,
}

/// A set of the packs of one span, by their positions in it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct PackSet([u64; SPAN_PACKS_MAX / 64]);

impl PackSet {
    pub(crate) fn first(count: usize) -> Self {
        let mut set = PackSet::default();
        (0..count).for_each(|pack| set.insert(pack));
        set
    }

    pub(crate) fn insert(&mut self, pack: usize) {
        self.0[pack / 64] |= 1 << (pack % 64);
    }

    pub(crate) fn contains(&self, pack: usize) -> bool {
        self.0.get(pack / 64).is_some_and(|word| word & (1 << (pack % 64)) != 0)
    }

    pub(crate) fn union(self, other: PackSet) -> Self {
        PackSet(std::array::from_fn(|word| self.0[word] | other.0[word]))
    }

    pub(crate) fn is_empty(&self) -> bool {
        *self == PackSet::default()
    }

    /// The members of `packs` that are in this set.
    pub(crate) fn select<T>(self, packs: &[T]) -> impl DoubleEndedIterator<Item = &T> {
        packs.iter().enumerate().filter(move |(index, _)| self.contains(*index)).map(|(_, pack)| pack)
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Row {
    /// The commit log offset of the queue's first uploaded record. It distinguishes the queue from a deleted queue of
    /// the same name.
    pub begins: u64,
    /// The first queue offset that has not expired.
    pub min: u64,
    /// The queue offset after the last uploaded message.
    pub end: u64,
    /// The store time of the last uploaded message.
    pub last_ms: i64,
    /// The packs that hold records of the queue. For a row in the manifest's state, these are packs of the open span;
    /// for a row in a summary, packs of that summary's span.
    pub(crate) packs: PackSet,
}

impl Row {
    pub fn is_empty(&self) -> bool {
        self.min >= self.end
    }
}

/// The queue offset or store time to seek to. A search finds the first record at or after it.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Target {
    Offset(u64),
    StoreMs(i64),
}

impl Target {
    /// Whether a record is at or after the target. `end` is the queue offset that follows the record.
    pub(crate) fn is_reached(self, end: u64, store_ms: i64) -> bool {
        match self {
            Target::Offset(offset) => end > offset,
            Target::StoreMs(ms) => store_ms >= ms,
        }
    }
}
