//! Rotates the order in which pops read their queues, so that no backlog keeps another queue waiting.
//!
//! Each group has a counter for each topic. With a shared counter, two topics that are popped alternately would each
//! see only every second value, and never start at half of their queues.
use hashbrown::HashMap;
use std::cell::{Cell, RefCell};
use std::sync::Arc;
use uringmq_proto::types::TopicId;

const COUNTERS_MAX: usize = 4096;

/// The requests that share a counter.
#[derive(PartialEq, Eq, Hash)]
pub struct Reader {
    pub topic: TopicId,
    pub group: Arc<str>,
    pub queue_id: i32,
    pub is_peek: bool,
}

/// The value of a counter for one pop.
#[derive(Clone, Copy)]
pub struct Turn {
    /// Counts all pops, and decides each [`Choice`].
    pub pop: u32,
    /// The topic's queue to start at, modulo their number.
    pub queue: u32,
}

impl Turn {
    pub fn at(count: u32) -> Self {
        Turn { pop: count, queue: count }
    }
}

#[derive(Default)]
pub struct Rotations {
    counters: RefCell<HashMap<Reader, Turn>>,
    /// The first value of a new counter. It is drawn again whenever the full table is cleared, so that readers who
    /// keep losing their counters start at random queues.
    first: Cell<u32>,
}

impl Rotations {
    pub fn next_turn(&self, reader: Reader) -> Turn {
        let mut counters = self.counters.borrow_mut();
        if counters.len() >= COUNTERS_MAX {
            counters.clear();
            self.first.set(fastrand::u32(..));
        }
        let counter = counters.entry(reader).or_insert(Turn::at(self.first.get()));
        std::mem::replace(counter, Turn { pop: counter.pop.wrapping_add(1), queue: counter.queue.wrapping_add(1) })
    }

    /// Lets the next pop start at the same queue as one that retries have filled.
    pub fn give_back(&self, reader: &Reader) {
        if let Some(counter) = self.counters.borrow_mut().get_mut(reader) {
            counter.queue = counter.queue.wrapping_sub(1);
        }
    }
}

/// An order that a given percentage of pops use.
#[derive(Clone, Copy)]
pub enum Choice {
    RetriesFirst,
    ByPriority,
    RetryV1First,
}

impl Choice {
    /// Whether the pop with the counter value `turn` makes this choice.
    pub fn is_made(self, turn: u32, percent: u32) -> bool {
        // The fractional parts of the golden ratio and of the square roots of 2 and 3. Their multiples are spread
        // evenly, independently of each other and of `turn` modulo any number of queues.
        let step: u32 = match self {
            Choice::RetriesFirst => 0x9E37_79B9,
            Choice::ByPriority => 0x6A09_E667,
            Choice::RetryV1First => 0xBB67_AE85,
        };
        let fraction = turn.wrapping_mul(step); // in units of 2^-32
        let drawn_percent = (u64::from(fraction) * 100) >> 32;
        drawn_percent < u64::from(percent)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::BTreeSet;

    #[test]
    fn every_queue_comes_first_with_every_combination_of_choices() {
        for queues in [1, 2, 8, 20, 100] {
            let order =
                |turn| (turn % queues, Choice::RetriesFirst.is_made(turn, 20), Choice::ByPriority.is_made(turn, 50));
            assert_eq!(BTreeSet::from_iter((0..100 * queues).map(order)).len(), 4 * queues as usize);
        }
    }

    #[test]
    fn a_choice_is_made_as_often_as_configured() {
        let count = |percent| (0..1000).filter(|turn| Choice::RetriesFirst.is_made(*turn, percent)).count();
        assert_eq!([0, 100].map(count), [0, 1000]);
        assert!((195..=205).contains(&count(20)));
    }

    fn reader(topic: u32) -> Reader {
        Reader { topic: TopicId(topic), group: "g".into(), queue_id: -1, is_peek: false }
    }

    #[test]
    fn topics_that_are_popped_alternately_each_start_at_every_queue() {
        let rotations = Rotations::default();
        let queues = [0, 1, 0, 1, 0].map(|topic| rotations.next_turn(reader(topic)).queue);
        assert_eq!(queues, [0, 0, 1, 1, 2]);
    }

    #[test]
    fn a_turn_that_is_given_back_repeats_the_queue_but_not_the_choices() {
        let rotations = Rotations::default();
        rotations.next_turn(reader(0));
        rotations.give_back(&reader(0));
        let turn = rotations.next_turn(reader(0));
        assert_eq!((turn.queue, turn.pop), (0, 1));
    }
}
