//! Finds the queues of a compaction topic that have each key, for the lines of an import that name no queue.
//!
//! Each queue is compacted on its own, and producers choose a key's queue as they like. So a value or a tombstone (a
//! message without a body, which deletes its key) takes effect only in the queues that have the key, and only a read of
//! the topic shows those. Sending it to every queue would be wrong: a consumer could read a stray copy after a newer
//! value from the key's own queue.
use super::filter::Filter;
use super::outbox::QueueName;
use super::scan::{Order, Scan};
use super::{Cluster, Outcome};
use std::collections::HashMap;
use uringmq_proto::message::prop;

/// For each key, the queues with a value or a tombstone of it. As in compaction, a key is the whole text of `KEYS`.
#[derive(Default)]
pub(super) struct KeyQueues(HashMap<String, Vec<QueueName>>);

impl KeyQueues {
    /// Reads the whole topic.
    pub(crate) fn read(cluster: &Cluster, topic: &str) -> Outcome<Self> {
        let mut keys = KeyQueues::default();
        let mut scan = Scan::open(cluster, topic, &Filter::default(), Order::OldestFirst, None)?;
        while let Some(message) = scan.next_message()? {
            if let Some(key) = message.property(prop::KEYS) {
                keys.add(key, &message.broker, message.queue);
            }
        }
        Ok(keys)
    }

    pub(crate) fn add(&mut self, key: &str, broker: &str, queue: i32) {
        let queues = self.0.entry(key.to_owned()).or_default();
        if !queues.iter().any(|(name, id)| name == broker && *id == queue) {
            queues.push((broker.to_owned(), queue));
        }
    }

    pub(crate) fn queues_of(&self, key: &str) -> &[QueueName] {
        self.0.get(key).map_or(&[], Vec::as_slice)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_key_belongs_once_to_each_queue_that_has_its_whole_text() {
        let mut keys = KeyQueues::default();
        for (key, broker, queue) in [("k", "a", 2), ("k", "a", 2), ("k", "b", 2), ("k other", "a", 3)] {
            keys.add(key, broker, queue);
        }
        assert_eq!(keys.queues_of("k"), [("a".to_owned(), 2), ("b".to_owned(), 2)]);
        assert!(keys.queues_of("other").is_empty());
    }
}
