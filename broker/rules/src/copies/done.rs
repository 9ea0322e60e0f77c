//! Records each timer message, half message and POP checkpoint that an acting slave has forwarded to other masters. A
//! single queue offset would not be enough: items that the slave cannot send, or does not have, must be left for its
//! master without blocking the rest. In-memory state with no file I/O.
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// The approximate limit on the JSON size of a `Done` set, so that it fits into one remoting frame.
pub const BYTES_MAX: usize = 4 << 20;
/// The maximum JSON size of one 64-bit word of the [`Offsets`] bitmap: two numbers and their punctuation.
const WORD_BYTES: usize = 42;

/// Identifies a pending item that either the acting slave or its master should process, but not both.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Item {
    /// A timer message, identified by its offset in the timer queue.
    Timer(u64),
    /// A half message, identified by its offset in the half queue.
    Half(u64),
    /// A POP checkpoint, identified by its unique key because it can move from the timer queue to a revive queue.
    Pop(String),
}

/// A sparse bitmap of queue offsets. Maps `offset / 64` to a 64-bit word.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
struct Offsets(BTreeMap<u64, u64>);

impl Offsets {
    fn has(&self, offset: u64) -> bool {
        self.0.get(&(offset / 64)).is_some_and(|word| word >> (offset % 64) & 1 == 1)
    }

    fn add(&mut self, offset: u64) {
        *self.0.entry(offset / 64).or_default() |= 1 << (offset % 64);
    }

    fn merge(&mut self, other: Offsets) {
        other.0.into_iter().for_each(|(index, word)| *self.0.entry(index).or_default() |= word);
    }
}

/// The timer messages, half messages and POP checkpoints that an acting slave has processed for its master.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Done {
    timers: Offsets,
    halves: Offsets,
    pops: BTreeSet<String>,
    /// The JSON size of the keys inserted into `pops` by `add`. Deserialized keys are not counted.
    #[serde(skip)]
    pop_bytes: usize,
}

impl Done {
    pub fn has(&self, item: &Item) -> bool {
        match item {
            Item::Timer(offset) => self.timers.has(*offset),
            Item::Half(offset) => self.halves.has(*offset),
            Item::Pop(key) => self.pops.contains(key),
        }
    }

    pub fn add(&mut self, item: Item) {
        match item {
            Item::Timer(offset) => self.timers.add(offset),
            Item::Half(offset) => self.halves.add(offset),
            Item::Pop(key) => {
                self.pop_bytes += key.len() + 3;
                self.pops.insert(key);
            }
        }
    }

    pub fn merge(&mut self, other: Done) {
        self.timers.merge(other.timers);
        self.halves.merge(other.halves);
        other.pops.into_iter().for_each(|key| self.add(Item::Pop(key)));
    }

    /// Whether the estimated JSON size has reached [`BYTES_MAX`].
    pub fn is_full(&self) -> bool {
        (self.timers.0.len() + self.halves.0.len()) * WORD_BYTES + self.pop_bytes >= BYTES_MAX
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn merged_sets_contain_exactly_the_items_of_both() {
        let items = [Item::Timer(0), Item::Timer(63), Item::Timer(64), Item::Half(1), Item::Pop("k".into())];
        let (mut own, mut received) = (Done::default(), Done::default());
        own.add(items[0].clone());
        items[1..].iter().for_each(|item| received.add(item.clone()));
        own.merge(serde_json::from_slice(&serde_json::to_vec(&received).unwrap()).unwrap());
        assert!(items.iter().all(|item| own.has(item)));
        for item in [Item::Timer(1), Item::Timer(127), Item::Half(0), Item::Pop("l".into())] {
            assert!(!own.has(&item), "{item:?}");
        }
    }

    #[test]
    fn json_of_a_full_set_stays_within_the_size_limit() {
        let (mut done, mut offset) = (Done::default(), u64::MAX);
        while !done.is_full() {
            done.add(Item::Timer(offset));
            done.add(Item::Pop(offset.to_string()));
            offset -= 64;
        }
        assert!((BYTES_MAX / 2..=BYTES_MAX).contains(&serde_json::to_vec(&done).unwrap().len()));
    }
}
