//! Consumer offsets of the queues that this shard owns. For each group it stores the committed offset, any reset
//! waiting for the next pull, and the offset reached by the latest pull. This module has no access to the queues; the
//! handlers check whether an offset is in range.
//!
//! Many pulls carry a commit, so committing for a known group costs two lookups and no allocation.
//!
//! | To change an offset for | Call |
//! | --- | --- |
//! | A client's commit, which a pending reset overrides | [`Offsets::commit`] |
//! | A reset that the next pull must learn of | [`Offsets::reset`] |
//! | The broker's own decision, which cancels a pending reset | [`Offsets::set`] |
//! | The stored table, at startup | [`Offsets::import`] |
//! | The master's table or state log, on a slave | [`Offsets::copy`], [`Offsets::apply`] |
//!
//! A slave's *own* commits are those that clients made there. The master's offsets do not overwrite them until
//! [`Offsets::settle_own_commit`].
mod group_numbers;
pub mod logged;
mod row_index;

use group_numbers::{GroupNo, GroupNumbers};
use hashbrown::{DefaultHashBuilder, HashMap};
use indexmap::IndexMap;
use row_index::{RowIndex, RowKey};
use serde::{Deserialize, Serialize};
use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use uringmq_base::wake::Event;
use uringmq_broker_rules::metadata::snapshot::TopicTable;
use uringmq_broker_rules::placement::{self, ShardId};
use uringmq_broker_rules::unlogged::Unlogged;
use uringmq_monitor::survey::Offset;
use uringmq_proto::names::split_topic_group;
use uringmq_proto::types::{QueueKey, TopicId};

/// The separator in the `topic@group` keys of the stored table.
const AT: char = '@';
/// Marks an unset offset or time.
const NONE: i64 = -1;

#[derive(Clone, Copy, Debug)]
struct Progress {
    committed: i64,
    /// The target of a pending offset reset, which the next pull consumes. Commits are ignored while it is set.
    reset: i64,
    /// The offset that the latest pull reached. Not persisted.
    pulled: i64,
    /// The steady time of the last pull or pop, and the serial of its connection. In memory only.
    last_pull: (i64, u64),
    /// The queue offset and steady store time of the group's oldest unconsumed message. Cached so that a metrics scrape
    /// need not read the log for a group that has not advanced.
    oldest: (u64, i64),
    /// The steady time since which the group has been seen online without using this offset. In memory only.
    left_ms: i64,
}

const NO_PROGRESS: Progress = Progress {
    committed: NONE,
    reset: NONE,
    pulled: NONE,
    last_pull: (NONE, 0),
    oldest: (u64::MAX, NONE),
    left_ms: NONE,
};

#[derive(Default)]
struct Tables {
    numbers: GroupNumbers,
    /// The offsets of each queue and group. An `IndexMap`, so that metrics collection can yield and resume at an index.
    progress: IndexMap<(QueueKey, GroupNo), Progress, DefaultHashBuilder>,
    index: RowIndex,
    /// Stored offsets of unknown topics, which are saved again unchanged. Shard 0 only.
    unknown: BTreeMap<String, BTreeMap<u32, i64>>,
    /// On a slave: the queues and groups whose offsets clients committed here, and that may not have reached the master
    /// yet. Each value is the master's last known offset.
    own: Option<IndexMap<(QueueKey, GroupNo), i64, DefaultHashBuilder>>,
    unlogged: Unlogged<(QueueKey, GroupNo)>,
    /// The removed rows that the state log still has. They go by name, because their group may have no number now.
    unlogged_removals: Unlogged<(QueueKey, Arc<str>)>,
}

impl Tables {
    fn mark_unlogged(&mut self, key: QueueKey, group: &str) {
        self.unlogged.add(|| (key, self.numbers.get(group).expect("it has a row")));
    }

    /// Records that a client has changed an offset from `before`, for the state log and, on a slave, for forwarding to
    /// the master.
    fn track_commit(&mut self, key: QueueKey, group: &str, before: i64) {
        self.mark_unlogged(key, group);
        if let Some(own) = &mut self.own {
            own.entry((key, self.numbers.get(group).expect("it has a row"))).or_insert(before);
        }
    }

    fn is_own(&self, key: QueueKey, group: &str) -> bool {
        let own = self.own.as_ref().filter(|own| !own.is_empty());
        own.is_some_and(|own| self.numbers.get(group).is_some_and(|no| own.contains_key(&(key, no))))
    }

    fn find(&self, key: QueueKey, group: &str) -> Option<&Progress> {
        self.progress.get(&(key, self.numbers.get(group)?))
    }

    fn find_mut(&mut self, key: QueueKey, group: &str) -> Option<&mut Progress> {
        self.progress.get_mut(&(key, self.numbers.get(group)?))
    }

    fn find_or_insert(&mut self, key: QueueKey, group: &str) -> &mut Progress {
        if let Some(index) = self.numbers.get(group).and_then(|no| self.progress.get_index_of(&(key, no))) {
            return &mut self.progress[index];
        }
        let row = (key, self.numbers.add_row(group));
        self.index.add(row);
        self.progress.entry(row).or_insert(NO_PROGRESS)
    }

    /// Removes existing rows, and tracks that for the state log. Returns whether there were any.
    fn remove(&mut self, rows: &[RowKey]) -> bool {
        for row @ (key, no) in rows {
            self.unlogged_removals.add(|| (*key, self.numbers.name(*no)));
            self.remove_untracked(*row);
        }
        !rows.is_empty()
    }

    fn remove_untracked(&mut self, row @ (_, no): RowKey) {
        self.progress.swap_remove(&row).expect("the row exists");
        self.index.remove(row);
        self.numbers.remove_row(no);
        self.unlogged.remove(&row);
        if let Some(own) = &mut self.own {
            own.swap_remove(&row);
        }
    }

    fn rows_of_group(&self, group: &str) -> impl Iterator<Item = RowKey> {
        self.numbers.get(group).into_iter().flat_map(|no| self.index.of_group(no))
    }

    fn is_committed(&self, row: &RowKey) -> bool {
        self.progress[row].committed >= 0
    }
}

/// The persisted form of an offset reset that waits for the next pull or pop.
#[derive(Debug, Serialize, Deserialize)]
pub struct PendingReset {
    pub topic: Arc<str>,
    pub group: Arc<str>,
    pub queue: u32,
    pub offset: i64,
}

/// A copy of one shard's committed offsets.
pub struct Rows {
    pub resets: Vec<PendingReset>,
    rows: Vec<(QueueKey, GroupNo, i64)>,
    topics: Vec<(TopicId, Arc<str>)>,
    groups: HashMap<GroupNo, Arc<str>>,
    unknown: BTreeMap<String, BTreeMap<u32, i64>>,
}

impl Rows {
    pub fn count(&self) -> usize {
        self.rows.len() + self.unknown.len()
    }

    /// Yields each row as (`topic@group`, queue id, offset).
    pub fn into_named(self) -> impl Iterator<Item = (String, u32, i64)> {
        let (topics, groups): (HashMap<_, _>, _) = (self.topics.into_iter().collect(), self.groups);
        let known = self.rows.into_iter().filter_map(move |(key, no, offset)| {
            Some((format!("{}{AT}{}", topics.get(&key.topic)?, groups[&no]), key.queue, offset))
        });
        let unknown = self.unknown.into_iter();
        known.chain(
            unknown.flat_map(|(name, queues)| queues.into_iter().map(move |(queue, at)| (name.clone(), queue, at))),
        )
    }
}

/// One shard's consumer offsets.
#[derive(Default)]
pub struct Offsets {
    tables: RefCell<Tables>,
    dirty: Cell<bool>,
    commits: Cell<u64>,
    pub changed: Event,
}

impl Offsets {
    /// Returns the committed offset, or the target of a pending reset. `None` if the group never committed on this
    /// queue.
    pub fn get(&self, key: QueueKey, group: &str) -> Option<i64> {
        self.tables.borrow().find(key, group).map(|row| row.committed).filter(|offset| *offset >= 0)
    }

    /// Whether the group has an offset on this queue, or has read the queue since startup.
    pub fn knows(&self, key: QueueKey, group: &str) -> bool {
        self.tables.borrow().find(key, group).is_some()
    }

    pub fn count(&self) -> usize {
        self.tables.borrow().progress.len()
    }

    /// Commits `offset` if it is ahead of the group's. Returns whether it was committed.
    pub fn advance(&self, key: QueueKey, group: &str, offset: i64) -> bool {
        self.get(key, group).is_none_or(|committed| offset > committed) && self.commit(key, group, offset)
    }

    /// Stores a client's offset commit, even if it moves backwards. Returns false and ignores the commit while a reset
    /// is pending. A negative or impossibly large offset changes nothing.
    pub fn commit(&self, key: QueueKey, group: &str, offset: i64) -> bool {
        let is_possible = (0..=uringmq_broker_rules::metadata::ranges::OFFSET_MAX).contains(&offset);
        let mut tables = self.tables.borrow_mut();
        if let Some(row) = tables.find_mut(key, group) {
            if row.reset != NONE {
                return false;
            }
            if is_possible && row.committed != offset {
                let before = std::mem::replace(&mut row.committed, offset);
                tables.track_commit(key, group, before);
                self.mark_changed();
            }
            return true;
        }
        if is_possible {
            tables.find_or_insert(key, group).committed = offset;
            tables.track_commit(key, group, NONE);
            self.mark_changed();
        }
        true
    }

    /// Stores an offset and cancels any pending reset. Used, for example, for cloned offsets and a new group's first
    /// offset.
    pub fn set(&self, key: QueueKey, group: &str, offset: i64) {
        let mut tables = self.tables.borrow_mut();
        let row = tables.find_or_insert(key, group);
        (row.committed, row.reset) = (offset.max(0), NONE);
        tables.mark_unlogged(key, group);
        self.mark_changed();
    }

    /// Resets the group to `offset`, and redirects its next pull of this queue there. Commits are ignored until that
    /// pull.
    pub fn reset(&self, key: QueueKey, group: &str, offset: i64) {
        let offset = offset.max(0);
        let mut tables = self.tables.borrow_mut();
        let row = tables.find_or_insert(key, group);
        let before = row.committed;
        (row.committed, row.reset, row.pulled) = (offset, offset, row.pulled.min(offset));
        tables.track_commit(key, group, before);
        self.mark_changed();
    }

    /// Starts recording which offsets clients change at this slave. `known` lists those from before the restart,
    /// each with the master's offset.
    pub fn record_own_commits<'a>(&self, known: impl Iterator<Item = (QueueKey, &'a str, i64)>) {
        let mut tables = self.tables.borrow_mut();
        tables.own = Some(IndexMap::default());
        for (key, group, copied) in known {
            if tables.find(key, group).is_some() {
                tables.track_commit(key, group, copied);
            }
        }
    }

    /// Returns the commit at `index` among those made at this slave: queue, group, offset, and the master's offset.
    pub fn own_commit(&self, index: usize) -> Option<(QueueKey, Arc<str>, i64, i64)> {
        let tables = self.tables.borrow();
        let (row @ (key, no), copied) = tables.own.as_ref()?.get_index(index)?;
        Some((*key, tables.numbers.name(*no), tables.progress[row].committed, *copied))
    }

    /// Stops tracking a commit of `offset` made at this slave, once the master has accepted it or kept its own offset.
    /// If a client has committed another offset since, that still needs forwarding, so only the master's known offset
    /// is updated to `at_master`.
    pub fn settle_own_commit(&self, key: QueueKey, group: &str, offset: i64, at_master: i64) {
        let Tables { own: Some(own), numbers, progress, .. } = &mut *self.tables.borrow_mut() else { return };
        let Some(row) = numbers.get(group).map(|no| (key, no)).filter(|row| own.contains_key(row)) else { return };
        if progress[&row].committed == offset {
            own.swap_remove(&row);
        } else {
            own.insert(row, at_master);
        }
        self.mark_dirty();
    }

    /// Clears a pending reset and returns its target offset, which a pull reports with `PULL_OFFSET_MOVED`.
    pub fn take_reset(&self, key: QueueKey, group: &str) -> Option<i64> {
        let mut tables = self.tables.borrow_mut();
        let row = tables.find_mut(key, group)?;
        let target = std::mem::replace(&mut row.reset, NONE);
        if target == NONE {
            return None;
        }
        tables.mark_unlogged(key, group);
        self.changed.set();
        self.mark_dirty();
        Some(target)
    }

    /// Whether the group has an offset reset on this queue that no pull has picked up yet.
    pub fn reset_waits(&self, key: QueueKey, group: &str) -> bool {
        self.tables.borrow().find(key, group).is_some_and(|row| row.reset != NONE)
    }

    /// Records the offset that a pull reached. Not persisted.
    pub fn pulled(&self, key: QueueKey, group: &str, next: i64) {
        self.tables.borrow_mut().find_or_insert(key, group).pulled = next;
    }

    /// Records a pull or a pop. `next` is the offset that a pull reached, and `last_pull` holds the steady time and the
    /// connection's serial number.
    pub fn record_pull(&self, key: QueueKey, group: &str, next: Option<i64>, last_pull: (i64, u64)) {
        let mut tables = self.tables.borrow_mut();
        let row = tables.find_or_insert(key, group);
        (row.pulled, row.last_pull) = (next.unwrap_or(row.pulled), last_pull);
    }

    /// Returns the consumer offset row at `index` for metrics, and the queue offset of the message whose store time is
    /// cached in its `oldest_ms`. A removal moves the last row to the removed one's index.
    pub fn metrics_row(&self, index: usize) -> Option<(Offset, u64)> {
        let tables = self.tables.borrow();
        let ((key, no), row) = tables.progress.get_index(index)?;
        let offset = Offset {
            key: *key,
            group: tables.numbers.name(*no),
            committed: u64::try_from(row.committed).ok(),
            pulled: row.pulled.max(0) as u64,
            last_pull: Some(row.last_pull).filter(|pull| pull.0 != NONE),
            oldest_ms: Some(row.oldest.1),
        };
        Some((offset, row.oldest.0))
    }

    /// Yields each [`Offsets::metrics_row`] of a topic. It holds no borrow, so the caller may wait between two rows.
    pub fn metrics_rows_of_topic(&self, topic: TopicId) -> impl Iterator<Item = (Offset, u64)> {
        let first = self.tables.borrow().index.of_topic(topic).next();
        self.metrics_rows_from(first, RowIndex::next_of_topic)
    }

    /// The same for a group.
    pub fn metrics_rows_of_group(&self, group: &str) -> impl Iterator<Item = (Offset, u64)> {
        let first = self.tables.borrow().rows_of_group(group).next();
        self.metrics_rows_from(first, RowIndex::next_of_group)
    }

    fn metrics_rows_from(
        &self,
        first: Option<RowKey>,
        next: fn(&RowIndex, RowKey) -> Option<RowKey>,
    ) -> impl Iterator<Item = (Offset, u64)> {
        let rows = std::iter::successors(first, move |row| next(&self.tables.borrow().index, *row));
        rows.filter_map(|row| self.metrics_row(self.tables.borrow().progress.get_index_of(&row)?))
    }

    pub fn cache_store_time(&self, key: QueueKey, group: &str, offset: u64, stored_ms: i64) {
        if let Some(row) = self.tables.borrow_mut().find_mut(key, group) {
            row.oldest = (offset, stored_ms);
        }
    }

    /// Records whether the group is online without using its offset on this queue, and returns for how many ms it has
    /// been so each time.
    pub fn observe_leaving(&self, key: QueueKey, group: &str, has_left: bool, now_ms: i64) -> i64 {
        let mut tables = self.tables.borrow_mut();
        let Some(row) = tables.find_mut(key, group) else { return 0 };
        if !has_left {
            row.left_ms = NONE;
            return 0;
        }
        if row.left_ms == NONE || row.left_ms < row.last_pull.0 {
            row.left_ms = now_ms;
        }
        now_ms - row.left_ms
    }

    /// The serial of the connection that last pulled or popped this queue for the group.
    pub fn last_puller(&self, key: QueueKey, group: &str) -> Option<u64> {
        self.tables.borrow().find(key, group).filter(|row| row.last_pull.0 != NONE).map(|row| row.last_pull.1)
    }

    /// How far the group's newest pull of this queue read.
    pub fn pull_offset(&self, key: QueueKey, group: &str) -> Option<i64> {
        self.tables.borrow().find(key, group).map(|row| row.pulled).filter(|offset| *offset >= 0)
    }

    fn mark_changed(&self) {
        self.changed.set();
        self.dirty.set(true);
        self.commits.set(self.commits.get() + 1);
    }

    /// Whether the offsets have changed since the last [`Offsets::mark_clean`].
    pub fn dirty(&self) -> bool {
        self.dirty.get()
    }

    /// Makes the offsets due for saving again, for example after a failed write.
    pub fn mark_dirty(&self) {
        self.dirty.set(true);
    }

    /// The number of offset changes since startup, which advances the stored table's data version.
    pub fn commits(&self) -> u64 {
        self.commits.get()
    }

    /// Copies the committed offsets. Keeps the dirty flag, and leaves the slow formatting to [`Rows::into_named`].
    pub fn rows(&self, topics: &TopicTable) -> Rows {
        let tables = self.tables.borrow();
        let mut rows = Vec::with_capacity(tables.progress.len());
        let mut resets = Vec::new();
        for ((key, no), row) in tables.progress.iter().filter(|(_, row)| row.committed >= 0) {
            rows.push((*key, *no, row.committed));
            if row.reset != NONE
                && let Some(topic) = topics.by_id(key.topic)
            {
                let (topic, group) = (topic.name.clone(), tables.numbers.name(*no));
                resets.push(PendingReset { topic, group, queue: key.queue, offset: row.reset });
            }
        }
        Rows {
            resets,
            rows,
            topics: tables.index.topics().filter_map(|id| Some((id, topics.by_id(id)?.name.clone()))).collect(),
            groups: tables.numbers.names().clone(),
            unknown: tables.unknown.clone(),
        }
    }

    pub fn mark_clean(&self) {
        self.dirty.set(false);
    }

    /// Loads the stored offsets of the queues that shard `me` owns. Shard 0 also keeps the offsets of unknown topics.
    pub fn import<'a>(
        &self,
        me: ShardId,
        shards: u16,
        topics: &TopicTable,
        stored: impl IntoIterator<Item = (&'a str, u32, i64)>,
    ) {
        let mut tables = self.tables.borrow_mut();
        for (name, queue, offset) in stored.into_iter().filter(|row| row.2 >= 0) {
            let topic = split_topic_group(name).and_then(|(topic, group)| Some((topics.get(topic)?.id, group)));
            match topic {
                Some((topic, group)) => {
                    let key = QueueKey { topic, queue };
                    if placement::owner(key, shards) == me && !tables.is_own(key, group) {
                        tables.find_or_insert(key, group).committed = offset;
                    }
                }
                None if me == 0 => drop(tables.unknown.entry(name.to_owned()).or_default().insert(queue, offset)),
                None => {}
            }
        }
    }

    /// Imports the master's offsets on a slave, and marks the table dirty if any differ. Commits that still have to
    /// reach the master are kept.
    pub fn copy<'a>(
        &self,
        me: ShardId,
        shards: u16,
        topics: &TopicTable,
        rows: impl Iterator<Item = (&'a str, u32, i64)> + Clone,
    ) {
        let differs = |(name, queue, offset): (&str, u32, i64)| {
            let Some((topic, group)) = split_topic_group(name) else { return false };
            let Some(topic) = topics.get(topic) else { return false };
            let key = QueueKey { topic: topic.id, queue };
            offset >= 0 && placement::owner(key, shards) == me && self.get(key, group) != Some(offset)
        };
        if rows.clone().any(differs) {
            self.import(me, shards, topics, rows);
            self.mark_changed();
        }
    }

    /// Lowers committed offsets that are past the end of their queue (`end_of`) to that end. Returns how many were
    /// lowered.
    pub fn lower_to(&self, end_of: impl Fn(QueueKey) -> u64) -> usize {
        let mut lowered = 0;
        for ((key, _), row) in self.tables.borrow_mut().progress.iter_mut() {
            let end = i64::try_from(end_of(*key)).unwrap_or(i64::MAX);
            if row.committed > end {
                (row.committed, row.reset) = (end, row.reset.min(end));
                lowered += 1;
            }
        }
        if lowered > 0 {
            self.mark_changed();
        }
        lowered
    }

    /// Removes the offsets of deleted topics. Also removes the stored offsets of a formerly unknown topic that exists
    /// again, so that a recreated topic does not inherit stale offsets.
    pub fn drop_deleted(&self, topics: &TopicTable) {
        let mut tables = self.tables.borrow_mut();
        let unknown = tables.unknown.len();
        tables.unknown.retain(|name, _| split_topic_group(name).is_none_or(|(topic, _)| topics.get(topic).is_none()));
        let mut changed = tables.unknown.len() < unknown;
        let deleted = tables.index.topics().filter(|topic| topics.by_id(*topic).is_none());
        let rows = Vec::from_iter(deleted.flat_map(|topic| tables.index.of_topic(topic)));
        changed |= tables.remove(&rows);
        if changed {
            self.mark_changed();
        }
    }

    /// The unknown topics for which offsets were loaded.
    pub fn unknown_topics(&self) -> BTreeSet<Arc<str>> {
        self.tables.borrow().unknown.keys().filter_map(|name| Some(split_topic_group(name)?.0.into())).collect()
    }

    /// Whether offsets of `group` were loaded for an unknown topic.
    pub fn has_unknown_of(&self, group: &str) -> bool {
        self.tables.borrow().unknown.keys().any(|name| split_topic_group(name).is_some_and(|(_, of)| of == group))
    }

    /// Removes the offsets that were loaded for `topic` while it was unknown.
    pub fn drop_unknown(&self, topic: &str) {
        let unknown = &mut self.tables.borrow_mut().unknown;
        let prefix = format!("{topic}{AT}");
        let names = unknown.range(prefix.clone()..).map(|(name, _)| name).take_while(|name| name.starts_with(&prefix));
        let names = names.filter(|name| split_topic_group(name).is_some_and(|(of, _)| of == topic));
        for name in names.cloned().collect::<Vec<_>>() {
            unknown.remove(&name);
            self.mark_changed();
        }
    }

    /// Removes all groups' offsets for a queue whose offsets restart at 0.
    pub fn remove_queue(&self, queue: QueueKey) {
        let mut tables = self.tables.borrow_mut();
        let rows = Vec::from_iter(tables.index.of_topic(queue.topic).filter(|(key, _)| *key == queue));
        if tables.remove(&rows) {
            self.mark_changed();
        }
    }

    /// Removes all offsets of a group, as for `DELETE_SUBSCRIPTIONGROUP` with `cleanOffset`.
    pub fn remove_group(&self, group: &str) {
        let mut tables = self.tables.borrow_mut();
        let unknown = tables.unknown.len();
        tables.unknown.retain(|name, _| split_topic_group(name).is_none_or(|(_, of)| of != group));
        let mut changed = tables.unknown.len() < unknown;
        let rows = Vec::from_iter(tables.rows_of_group(group));
        changed |= tables.remove(&rows);
        if changed {
            self.mark_changed();
        }
    }

    /// Removes the rows of deleted groups that only record pulls. Committed offsets stay unless the deletion asks for
    /// them.
    pub(super) fn remove_uncommitted<'a>(&self, groups: impl Iterator<Item = &'a str>) {
        let mut tables = self.tables.borrow_mut();
        for group in groups {
            let rows = Vec::from_iter(tables.rows_of_group(group).filter(|row| !tables.is_committed(row)));
            tables.remove(&rows);
        }
    }

    pub fn has_group(&self, group: &str) -> bool {
        self.tables.borrow().numbers.get(group).is_some()
    }

    /// The number of groups that have rows.
    pub fn group_count(&self) -> usize {
        self.tables.borrow().numbers.names().len()
    }

    /// Groups with a committed offset on any queue of the topic that this shard owns.
    pub fn groups_of(&self, topic: TopicId) -> Vec<Arc<str>> {
        let tables = self.tables.borrow();
        let rows = tables.index.of_topic(topic).filter(|row| tables.is_committed(row));
        let mut groups: Vec<GroupNo> = rows.map(|(_, no)| no).collect();
        groups.sort_unstable();
        groups.dedup();
        groups.into_iter().map(|no| tables.numbers.name(no)).collect()
    }

    /// Topics on which the group has a committed offset here.
    pub fn topics_of(&self, group: &str) -> Vec<TopicId> {
        let tables = self.tables.borrow();
        let rows = tables.rows_of_group(group).filter(|row| tables.is_committed(row));
        let mut topics: Vec<TopicId> = rows.map(|(key, _)| key.topic).collect();
        topics.dedup();
        topics
    }

    /// All committed offsets on queues of `topic` here: (group, queue, offset).
    pub fn of_topic(&self, topic: TopicId) -> Vec<(Arc<str>, u32, i64)> {
        let tables = self.tables.borrow();
        let rows = tables.index.of_topic(topic).filter(|row| tables.is_committed(row));
        rows.map(|row @ (key, no)| (tables.numbers.name(no), key.queue, tables.progress[&row].committed)).collect()
    }
}

#[cfg(test)]
mod tests;
