//! Finds the rows of one topic or one group in a shard's table of offsets, without a visit to the others.
use super::group_numbers::GroupNo;
use std::collections::BTreeSet;
use uringmq_proto::types::{QueueKey, TopicId};

/// What identifies a row.
pub(super) type RowKey = (QueueKey, GroupNo);

/// The keys of all rows, in two orders. Each `u32` is a queue id.
#[derive(Default)]
pub(super) struct RowIndex {
    by_topic: BTreeSet<(TopicId, u32, GroupNo)>,
    by_group: BTreeSet<(GroupNo, TopicId, u32)>,
}

impl RowIndex {
    pub(super) fn add(&mut self, (key, group): RowKey) {
        self.by_topic.insert((key.topic, key.queue, group));
        self.by_group.insert((group, key.topic, key.queue));
    }

    pub(super) fn remove(&mut self, (key, group): RowKey) {
        self.by_topic.remove(&(key.topic, key.queue, group));
        self.by_group.remove(&(group, key.topic, key.queue));
    }

    pub(super) fn of_topic(&self, topic: TopicId) -> impl Iterator<Item = RowKey> {
        let rows = self.by_topic.range((topic, 0, 0)..=(topic, u32::MAX, GroupNo::MAX));
        rows.map(|&(topic, queue, group)| (QueueKey { topic, queue }, group))
    }

    /// The rows are sorted by topic.
    pub(super) fn of_group(&self, group: GroupNo) -> impl Iterator<Item = RowKey> {
        let rows = self.by_group.range((group, TopicId(0), 0)..=(group, TopicId(u32::MAX), u32::MAX));
        rows.map(|&(group, topic, queue)| (QueueKey { topic, queue }, group))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_topic_or_a_group_yields_only_its_own_rows() {
        let row = |topic, queue, group| (QueueKey { topic: TopicId(topic), queue }, group);
        let mut index = RowIndex::default();
        for number in 0..1000 {
            index.add(row(number / 2, 0, number.into()));
        }
        index.add(row(u32::MAX, u32::MAX, 7));
        assert_eq!(Vec::from_iter(index.of_topic(TopicId(3))), [row(3, 0, 6), row(3, 0, 7)]);
        assert_eq!(Vec::from_iter(index.of_group(7)), [row(3, 0, 7), row(u32::MAX, u32::MAX, 7)]);
        index.remove(row(3, 0, 7));
        assert_eq!((index.of_topic(TopicId(3)).count(), index.of_group(7).count()), (1, 1));
    }
}
