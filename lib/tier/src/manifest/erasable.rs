//! Says which records may be erased, and marks the packs in which a change can leave such records.
//!
//! To *erase* a record is to upload its pack again without it. That is needed when other queues keep the pack alive,
//! though the record has expired, or its topic's deletion or opt-out (a retention of 0) is final. Applying a commit
//! cannot read packs, so it only adds a [`Check`] to the state. `write/rewrite/erase.rs` carries the checks out.
//!
//! This file maintains these fields of `State::rewrites`:
//!
//! - `unchecked`: the checks, by the [`Place`] of their packs.
//! - `final_deletions`, `opted_out`: the topics to erase from restore packs, whose records have no rows to go by.
//! - `omitted`, `late`: the topics whose records the tier may lack, and the range of the log to search for such
//!   records. A *late upload* adds them when the topic's retention is raised from 0.
use super::change::Change;
use super::rewrites::{Check, Depth, Place};
use super::state::State;
use super::undo::UndoChange;
use crate::format::pack::Class;
use crate::format::row::{QueueId, Row};
use std::sync::Arc;

/// The offset from which the tier may lack a topic's records once it has removed some that it had.
const WHOLE_LOG: u64 = 0;

impl State {
    /// The row, live or deleted, of the generation of `queue` that has the record at the commit log offset `phy`.
    pub(crate) fn row_at(&self, queue: &QueueId, phy: u64) -> Option<Row> {
        // With the highest end offset, an expired record counts too.
        let live = if self.is_live(queue, phy, u64::MAX) { self.row(&queue.topic, queue.queue) } else { None };
        // Of the queues that began at or before the record and were not deleted before it, the newest has it.
        let deletions = self.undo.deletions_of(&queue.topic).iter().filter(|of| of.at.is_none_or(|at| phy < at));
        let deleted = deletions.flat_map(|of| &of.rows).filter(|(id, row)| *id == queue.queue && row.begins <= phy);
        deleted.map(|(_, row)| *row).chain(live).max_by_key(|row| row.begins)
    }

    /// Whether restore packs must not have a message of `topic` that was stored at the commit log offset `phy`.
    pub(crate) fn has_erased(&self, topic: &str, phy: u64) -> bool {
        let is_deleted = self.rewrites.final_deletions.get(topic).is_some_and(|at| phy < *at);
        (is_deleted && !self.undo.has_brought_back(topic, phy)) || self.rewrites.opted_out.contains(topic)
    }

    /// Adds the checks and late uploads that `change` makes necessary. Call before `change` is applied.
    pub(super) fn schedule_rewrites(&mut self, change: &Change) {
        match change {
            // The first commit after an upgrade from format 1, which recorded neither what it omitted nor what it left
            // in shared packs.
            Change::Stamped(_) if !self.timeline.has_begun() => {
                Arc::make_mut(&mut self.rewrites).late = 0..self.log_end;
                self.check_spans(Depth::Queues);
                self.add_check(Place::OpenSpan, Depth::Queues);
            }
            Change::Swept { log_end, live, .. } if !live.is_empty() => {
                self.add_check(Place::Span(*log_end), Depth::Summary);
            }
            // The check of the open span moves to the span that it becomes.
            Change::Summarized(span) => {
                if let Some(check) = Arc::make_mut(&mut self.rewrites).unchecked.remove(&Place::OpenSpan) {
                    self.add_check(Place::Span(span.log_end), check.depth);
                }
            }
            Change::Uploaded(round) => {
                let topics = round.packs.iter().flat_map(|(_, topics)| topics);
                topics.for_each(|of| self.check_new_class(&of.topic, of.hours));
            }
            Change::Expired(expiry) => {
                self.check_new_class(&expiry.topic, expiry.hours);
                let opts_out = self.topics.get(&expiry.topic).is_some_and(|topic| topic.hours == 0);
                if opts_out && !expiry.mins.is_empty() {
                    Arc::make_mut(&mut self.rewrites).omit(&expiry.topic, WHOLE_LOG);
                }
            }
            Change::Undo(UndoChange::DeletionIsFinal(name, at)) => {
                if let Some(at) = *at
                    && !self.undo.is_undone(name, at)
                {
                    self.add_final_deletion(name, at);
                }
                // Closed spans get their check from the sweep that follows. The open span is not swept.
                let mut rows = self.undo.deletions_of(name).iter().flat_map(|of| &of.rows);
                let is_in_open_span = rows.any(|(_, row)| !row.packs.is_empty());
                if is_in_open_span {
                    self.add_check(Place::OpenSpan, Depth::Queues);
                }
            }
            // An opt-out becomes final.
            Change::Undo(UndoChange::ShorteningIsFinal(name))
                if self.topics.get(name).is_some_and(|of| of.hours == 0) =>
            {
                let rewrites = Arc::make_mut(&mut self.rewrites);
                rewrites.omit(name, WHOLE_LOG);
                rewrites.opted_out.insert(name.clone());
                self.check_spans(Depth::Copies);
                self.add_check(Place::OpenSpan, Depth::Copies);
                self.add_check(Place::RestorePacks, Depth::Copies);
            }
            Change::Undo(UndoChange::Purging(true)) => self.check_spans(Depth::Summary),
            _ => {}
        }
    }

    /// Records the deletion at the commit log offset `at`, and forgets those that no restore pack can be affected by.
    fn add_final_deletion(&mut self, name: &Arc<str>, at: u64) {
        // The lowest commit log offset that a restore can read.
        let oldest = self.restore_packs.first().map_or(u64::MAX, |pack| pack.log_range().start);
        let oldest = oldest.min(self.snapshot.as_ref().map_or(0, |snapshot| snapshot.log_min));
        // Packs from after a deletion can have the topic's waiting messages, which the broker stored again to hold them
        // for an undelete. So a deletion stays until the packs have been checked.
        let are_packs_checked = !self.rewrites.unchecked.contains_key(&Place::RestorePacks);
        let deletions = &mut Arc::make_mut(&mut self.rewrites).final_deletions;
        if are_packs_checked {
            deletions.retain(|_, at| *at > oldest);
        }
        deletions.entry(name.clone()).and_modify(|known| *known = at.max(*known)).or_insert(at);
        self.add_check(Place::RestorePacks, Depth::Copies);
    }

    /// An expired record is left in a pack whose other topics have its retention class, because they expire soon too.
    /// So a topic's move to another class can make an erasure due.
    fn check_new_class(&mut self, name: &str, hours: u32) {
        if self.topics.get(name).is_some_and(|topic| Class::of_hours(topic.hours) != Class::of_hours(hours)) {
            self.check_spans(Depth::Summary);
        }
    }

    fn check_spans(&mut self, depth: Depth) {
        self.spans.clone().iter().for_each(|span| self.add_check(Place::Span(span.log_end), depth));
    }

    fn add_check(&mut self, place: Place, depth: Depth) {
        let is_empty = match place {
            Place::RestorePacks => self.restore_packs.is_empty(),
            Place::OpenSpan => self.open.is_empty(),
            Place::Span(_) => false,
        };
        if !is_empty {
            Arc::make_mut(&mut self.rewrites).add_check(place, Check { depth, commit: self.number });
        }
    }
}
