//! Tells which topics certainly have no timer on the wheel, so that a search for their waiting messages need not read
//! the timers of all other topics. The [counts](super::counts) cannot do that, because they are only statistics.
//!
//! It has one bit for each bucket of topic hashes, and never clears a bit. So its size is fixed, and its only error is
//! to let a search run that finds nothing.
use std::cell::Cell;
use uringmq_proto::message;

const WORDS: usize = 1024;

pub struct SeenTopics {
    words: Box<[Cell<u64>]>,
    /// Whether the timers from before the start have been added.
    is_complete: Cell<bool>,
}

impl Default for SeenTopics {
    fn default() -> Self {
        SeenTopics { words: vec![Cell::new(0); WORDS].into(), is_complete: Cell::new(false) }
    }
}

impl SeenTopics {
    /// Records the topic hash of a unit of the timer log.
    pub fn add(&self, topic_hash: i32) {
        let (word, mask) = self.bit(topic_hash);
        word.update(|bits| bits | mask);
    }

    /// Call once the recount has added every timer from before the start.
    pub fn complete(&self) {
        self.is_complete.set(true);
    }

    pub fn may_have_timers(&self, topic: &str) -> bool {
        let (word, mask) = self.bit(message::java_hash(topic, 0));
        !self.is_complete.get() || word.get() & mask != 0
    }

    fn bit(&self, topic_hash: i32) -> (&Cell<u64>, u64) {
        let hash = topic_hash.cast_unsigned();
        (&self.words[(hash / u64::BITS) as usize % WORDS], 1 << (hash % u64::BITS))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_topic_is_ruled_out_only_after_the_recount_and_if_its_hash_was_not_seen() {
        let seen = SeenTopics::default();
        seen.add(message::java_hash("Aa", 0));
        assert!(seen.may_have_timers("other"));
        seen.complete();
        // "BB" has the hash of "Aa".
        assert_eq!(["Aa", "BB", "other"].map(|topic| seen.may_have_timers(topic)), [true, true, false]);
    }
}
