//! Consumer offsets as rows of the state log.
//!
//! `broker/src/replication/state/state_log/queue_rows.rs` calls this. On a master, the *unlogged* rows are those that
//! have changed since they were last written to the log. A replica that reads a snapshot uses the same set for the rows
//! that the snapshot has not named yet.
use super::{GroupNo, NONE, Offsets, Tables};
use hashbrown::HashSet;
use serde::{Deserialize, Serialize};
use std::sync::Arc;
use uringmq_proto::types::{QueueKey, TopicId};

/// A committed offset, and whether it is a reset that no consumer has taken yet.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LoggedOffset(i64, bool);

impl Offsets {
    /// Begins to record which rows change.
    pub fn track_changes(&self) {
        let mut tables = self.tables.borrow_mut();
        tables.unlogged.track([]);
        tables.unlogged_removals.track([]);
    }

    /// As [`Offsets::track_changes`], and counts every committed offset as unlogged, for a snapshot.
    pub fn track_all(&self) {
        let Tables { unlogged, unlogged_removals, progress, .. } = &mut *self.tables.borrow_mut();
        unlogged_removals.track([]);
        unlogged.track(progress.iter().filter(|(_, row)| row.committed >= 0).map(|(key, _)| *key));
    }

    pub fn take_unlogged(&self) -> impl Iterator<Item = (QueueKey, Arc<str>)> {
        let mut tables = self.tables.borrow_mut();
        self.named(tables.unlogged.take()).chain(tables.unlogged_removals.take())
    }

    /// Stops tracking, and returns the rows that are still unlogged.
    pub fn finish_tracking(&self) -> impl Iterator<Item = (QueueKey, Arc<str>)> {
        let mut tables = self.tables.borrow_mut();
        tables.unlogged_removals.finish();
        self.named(tables.unlogged.finish())
    }

    /// Skips a group that loses its last row during the iteration. Those removals are tracked by name.
    fn named(&self, rows: HashSet<(QueueKey, GroupNo)>) -> impl Iterator<Item = (QueueKey, Arc<str>)> {
        rows.into_iter().filter_map(|(key, no)| Some((key, self.tables.borrow().numbers.names().get(&no)?.clone())))
    }

    pub fn logged(&self, key: QueueKey, group: &str) -> Option<LoggedOffset> {
        Some(LoggedOffset(self.get(key, group)?, self.reset_waits(key, group)))
    }

    /// Applies a consumer offset from the state log; `None` removes it. Keeps a local offset that was committed at this
    /// slave and has not been forwarded to the master yet.
    pub fn apply(&self, key: QueueKey, group: &str, logged: Option<LoggedOffset>) {
        let is_current = self.logged(key, group) == logged;
        let mut tables = self.tables.borrow_mut();
        let number = tables.numbers.get(group);
        if let Some(no) = number {
            tables.unlogged.remove(&(key, no));
        }
        if is_current || tables.is_own(key, group) {
            return;
        }
        if let Some(LoggedOffset(offset, is_reset)) = logged {
            let row = tables.find_or_insert(key, group);
            row.committed = offset;
            row.reset = if is_reset { offset } else { NONE };
        } else if let Some(no) = number {
            tables.remove_untracked((key, no));
        }
        self.mark_changed();
    }

    /// Removes the offsets that were loaded without a matching topic. The state log has no rows for them.
    pub fn drop_all_unknown(&self) {
        if !std::mem::take(&mut self.tables.borrow_mut().unknown).is_empty() {
            self.mark_changed();
        }
    }

    pub fn remove_topics(&self, topics: &HashSet<TopicId>) {
        let mut tables = self.tables.borrow_mut();
        let rows = Vec::from_iter(topics.iter().flat_map(|topic| tables.index.of_topic(*topic)));
        if tables.remove(&rows) {
            self.mark_changed();
        }
    }
}
