//! Finds the rows of one topic or one group in a shard's table of offsets, without a visit to the others.
use super::group_numbers::GroupNo;
use hashbrown::HashMap;
use std::collections::BTreeSet;
use std::ops::Bound::{Excluded, Unbounded};
use uringmq_proto::types::{QueueKey, TopicId};

/// What identifies a row.
pub(super) type RowKey = (QueueKey, GroupNo);

/// The keys of all rows, in two orders. Each `u32` is a queue id.
#[derive(Default)]
pub(super) struct RowIndex {
    by_topic: BTreeSet<(TopicId, u32, GroupNo)>,
    by_group: BTreeSet<(GroupNo, TopicId, u32)>,
    /// The number of rows of each topic. Finding the topics in `by_topic` would take a search for each.
    row_counts: HashMap<TopicId, usize>,
}

impl RowIndex {
    pub(super) fn add(&mut self, (key, group): RowKey) {
        self.by_topic.insert((key.topic, key.queue, group));
        self.by_group.insert((group, key.topic, key.queue));
        *self.row_counts.entry(key.topic).or_default() += 1;
    }

    pub(super) fn remove(&mut self, (key, group): RowKey) {
        self.by_topic.remove(&(key.topic, key.queue, group));
        self.by_group.remove(&(group, key.topic, key.queue));
        self.row_counts.entry(key.topic).and_replace_entry_with(|_, count| (count > 1).then(|| count - 1));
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

    /// The row that follows this one in [`RowIndex::of_topic`]. The given row need not exist any more.
    pub(super) fn next_of_topic(&self, (key, group): RowKey) -> Option<RowKey> {
        let mut later = self.by_topic.range((Excluded((key.topic, key.queue, group)), Unbounded));
        let &(topic, queue, group) = later.next()?;
        (topic == key.topic).then_some((QueueKey { topic, queue }, group))
    }

    /// The same for [`RowIndex::of_group`].
    pub(super) fn next_of_group(&self, (key, group): RowKey) -> Option<RowKey> {
        let mut later = self.by_group.range((Excluded((group, key.topic, key.queue)), Unbounded));
        let &(next_group, topic, queue) = later.next()?;
        (next_group == group).then_some((QueueKey { topic, queue }, group))
    }

    /// The topics that have rows.
    pub(super) fn topics(&self) -> impl Iterator<Item = TopicId> {
        self.row_counts.keys().copied()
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
        assert_eq!(index.topics().count(), 501);
        index.remove(row(3, 0, 7));
        assert_eq!(index.next_of_group(row(3, 0, 7)), Some(row(u32::MAX, u32::MAX, 7)));
        assert_eq!(index.next_of_topic(row(3, 0, 6)), None);
        assert_eq!((index.of_topic(TopicId(3)).count(), index.of_group(7).count()), (1, 1));
    }
}
