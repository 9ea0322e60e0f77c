//! Moves rows between the live topics and the deleted ones, and says which records the tier must keep.
//!
//! A *row* is the manifest's entry for one generation of a queue. It is *live* while it is in `State::topics`, where
//! clients read it. A deletion moves it to `Undo::deleted`, and an undelete moves it back. In both places it is *kept*:
//! its packs stay. It is gone once the deletion is final. `undo.rs` has the types.
//!
//! A deleted name can be used again, and commit log offsets tell its generations apart: `at` is always the offset of a
//! deletion, and `Row::begins` that of a queue's first uploaded record. So a deletion ends the rows with `begins < at`.
//! The other fields of `State::undo` that this file maintains are:
//!
//! - `last_deletion`: the offset of the newest committed deletion of any topic.
//! - `undeleted`: for each topic that was brought back, which records of its name belong to it.
//! - `shortened`: for each topic with a lowered retention, the former one, which applies until the change is final.
//! - `closed`: when each span was closed, on the manifest's clock.
use super::state::{State, Topic};
use super::undo::{Deleted, Shortened, Undeleted, UndoChange, alias, former_name, real_name};
use crate::format::row::{PackSet, QueueId, Row};
use std::sync::Arc;

impl State {
    /// Whether clients may read the record at the commit log offset `phy`, which ends at the queue offset `end`.
    pub(crate) fn is_live(&self, queue: &QueueId, phy: u64, end: u64) -> bool {
        self.row(&queue.topic, queue.queue).is_some_and(|row| phy >= row.begins && end > row.min)
            && self.undo.undeleted.get(&queue.topic).is_none_or(|undeleted| undeleted.owns(phy))
    }

    /// Each generation of the queue that is live or can be brought back. `id` may be an alias.
    pub(crate) fn kept_rows(&self, id: &QueueId) -> impl Iterator<Item = Row> {
        let name = real_name(&id.topic);
        let deleted = self.undo.deletions_of(name).iter().flat_map(|deleted| &deleted.rows);
        let deleted = deleted.filter(|(queue, _)| *queue == id.queue).map(|(_, row)| *row);
        self.row(name, id.queue).into_iter().chain(deleted)
    }

    pub(crate) fn kept_row(&self, id: &QueueId, begins: u64) -> Option<Row> {
        self.kept_rows(id).find(|row| row.begins == begins)
    }

    /// The rows that have messages, live or deleted, in the order of a summary.
    pub(crate) fn summary_rows(&self) -> impl Iterator<Item = (QueueId, Row)> {
        let deleted = self.undo.rows().map(|(id, row)| (alias(&id, row.begins), row));
        let mut rows = Vec::from_iter(self.rows().chain(deleted).filter(|(_, row)| !row.is_empty()));
        rows.sort_by(|(one, _), (other, _)| one.cmp(other));
        rows.into_iter()
    }

    /// Whether the deletion of a topic at the commit log offset `at` still has to be committed.
    pub(crate) fn lacks_deletion(&self, name: &str, at: u64) -> bool {
        let has_older_rows = |topic: &Arc<Topic>| topic.rows.values().any(|row| row.begins < at);
        if self.precedes_undelete(name, at) {
            return false;
        }
        at > self.undo.last_deletion || self.topics.get(name).is_some_and(has_older_rows)
    }

    /// Whether the topic was brought back after the deletion at `at`, which then must not be applied again.
    fn precedes_undelete(&self, name: &str, at: u64) -> bool {
        self.undo.undeleted.get(name).is_some_and(|undeleted| at <= undeleted.from)
    }

    pub(super) fn apply_undo(&mut self, change: &UndoChange) {
        match change {
            UndoChange::DeletionIsFinal(name, at) => {
                for deleted in self.take_deletions(name, |deleted| deleted.at == *at) {
                    // Any span in which the topic had not expired yet can have packs that only it needed.
                    self.mark_for_sweep(deleted.expired_to, u64::MAX);
                }
                if let Some(at) = at {
                    Arc::make_mut(&mut self.undo).undeleted.remove(&former_name(name, *at));
                }
            }
            UndoChange::ShorteningIsFinal(name) => _ = Arc::make_mut(&mut self.undo).shortened.remove(name),
            UndoChange::Undeleted(name, undeleted) => self.undelete(name, undeleted),
            UndoChange::Purging(is_purging) => Arc::make_mut(&mut self.undo).is_purging = *is_purging,
        }
    }

    /// Removes the topic's entries that `is_taken` selects from the deletions that can be undone, and returns them.
    fn take_deletions(&mut self, name: &str, is_taken: impl FnMut(&mut Deleted) -> bool) -> Vec<Deleted> {
        let undo = Arc::make_mut(&mut self.undo);
        let Some(all) = undo.deleted.get_mut(name) else { return Vec::new() };
        let taken = all.extract_if(.., is_taken).collect();
        if all.is_empty() {
            undo.deleted.remove(name);
        }
        taken
    }

    /// Applies the deletion of a topic at the commit log offset `at`.
    pub(super) fn delete(&mut self, name: &Arc<str>, at: u64) {
        if self.precedes_undelete(name, at) {
            return;
        }
        let undo = Arc::make_mut(&mut self.undo);
        undo.last_deletion = undo.last_deletion.max(at);
        // If the topic had been brought back, this deletion replaces those that were undone then. Its `Undeleted` moves
        // to a key of this deletion, so that it does not apply to a new topic of the name.
        if let Some(undeleted) = undo.undeleted.remove(name) {
            for part in &undeleted.log {
                undo.undeleted.remove(&former_name(name, part.end));
            }
            undo.undeleted.insert(former_name(name, at), undeleted.clone());
            self.take_deletions(name, |deleted| undeleted.log.iter().any(|part| deleted.at == Some(part.end)));
        }
        self.move_to_deleted(name, Some(at), |_, row| row.begins < at);
    }

    /// Moves the selected rows of a live topic to the deleted ones. `at` is the commit log offset of the deletion, or
    /// `None` if only the restart of a queue's offsets has shown it.
    pub(super) fn move_to_deleted(&mut self, name: &Arc<str>, at: Option<u64>, is_deleted: impl Fn(u32, &Row) -> bool) {
        let since_ms = self.timeline.elapsed_ms;
        // A topic without rows gets an entry too. Its `hours` and `expired_to` are neutral for the merge below.
        let mut deleted = Deleted { at, since_ms, hours: 0, expired_to: u64::MAX, rows: Vec::new() };
        if let Some(topic) = self.topics.get_mut(name).map(Arc::make_mut) {
            deleted.hours = topic.hours;
            deleted.expired_to = topic.expired_to;
            deleted.rows.extend(topic.rows.iter().map(|(queue, row)| (*queue, *row)));
            deleted.rows.retain(|(queue, row)| is_deleted(*queue, row));
            topic.rows.retain(|queue, row| !is_deleted(*queue, row));
            if topic.rows.is_empty() {
                self.topics.remove(name);
            }
        }
        if !self.timeline.has_begun() {
            // This commit is in tier format 1, which has no grace period. Its writer went on to delete the packs.
            self.mark_for_sweep(deleted.expired_to, u64::MAX);
            return;
        }
        // Merge the entries of this deletion, including those that were made before its offset was known.
        let is_same = |other: &mut Deleted| match (at, other.at) {
            (Some(at), Some(other_at)) => at == other_at,
            (Some(at), None) => other.rows.iter().all(|(_, row)| row.begins < at),
            (None, _) => false,
        };
        for part in self.take_deletions(name, is_same) {
            deleted.hours = deleted.hours.max(part.hours);
            deleted.expired_to = deleted.expired_to.min(part.expired_to);
            deleted.rows.extend(part.rows);
        }
        Arc::make_mut(&mut self.undo).deleted.entry(name.clone()).or_default().push(deleted);
    }

    /// Makes the rows that belong to `undeleted` live again. The emptied deletion stays, so that the broker can repeat
    /// the change after an interruption.
    fn undelete(&mut self, name: &Arc<str>, undeleted: &Undeleted) {
        // First take back an earlier undelete of this name, which the broker has not finished.
        if let Some(interrupted) = self.undo.undeleted.get(name) {
            let at = interrupted.undone_deletion();
            self.move_to_deleted(name, at, |_, _| true);
        }
        let undo = Arc::make_mut(&mut self.undo);
        // The rows can come from several entries. The topic gets their longest retention and earliest expiry.
        let mut topic = Topic { expired_to: u64::MAX, ..Topic::default() };
        for deleted in undo.deleted.get_mut(name).into_iter().flatten() {
            for (queue, row) in deleted.rows.extract_if(.., |(_, row)| undeleted.owns(row.begins)) {
                topic.hours = topic.hours.max(deleted.hours);
                topic.expired_to = topic.expired_to.min(deleted.expired_to);
                topic.rows.insert(queue, row);
            }
        }
        undo.undeleted.insert(name.clone(), undeleted.clone());
        if !topic.rows.is_empty() {
            self.topics.insert(name.clone(), Arc::new(topic));
        }
    }

    /// Call before a topic's retention becomes `hours`. A lower value starts a grace period, and a return to the former
    /// value ends it.
    pub(super) fn follow_retention(&mut self, name: &Arc<str>, hours: u32) {
        let Some(topic) = self.topics.get(name).filter(|topic| topic.hours != hours) else { return };
        let shortened = &mut Arc::make_mut(&mut self.undo).shortened;
        let longest = shortened.get(name).map_or(0, |former| former.hours).max(topic.hours);
        if hours >= longest {
            shortened.remove(name);
        } else if hours < topic.hours && self.timeline.has_begun() {
            shortened.insert(name.clone(), Shortened { hours: longest, since_ms: self.timeline.elapsed_ms });
        }
    }

    /// Call after the span that ends at `log_end` was closed.
    pub(super) fn follow_closed_span(&mut self, log_end: u64) {
        let undo = Arc::make_mut(&mut self.undo);
        // `Row::packs` refers to the open span, which is now empty.
        for (_, row) in undo.deleted.values_mut().flatten().flat_map(|deleted| &mut deleted.rows) {
            row.packs = PackSet::default();
        }
        undo.closed.push((log_end, self.timeline.elapsed_ms));
        undo.closed.retain(|(end, _)| self.spans.binary_search_by_key(end, |span| span.log_end).is_ok());
    }
}
