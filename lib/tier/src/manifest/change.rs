//! The commits of the manifest, and how their changes are applied to its state.
//!
//! The writer, its slaves and a restore all compute the state by applying the same commits. So applying a change must
//! depend on nothing but the state, and must give the same result in every release. The types are stored with postcard:
//! add variants only at the end of an enum, and do not reorder fields.
use super::format_1::State1;
use super::owner::Owner;
use super::rewriting::Rewrite;
use super::state::{Claim, Fingerprint, SnapshotRef, Span, State, Topic};
use super::timeline::{Stamp, Timeline};
use super::undo::UndoChange;
use crate::error::Malformed;
use crate::format::object::ObjectRef;
use crate::format::pack::{Class, PackRef};
use crate::format::row::{PackSet, Row, SPAN_PACKS_MAX};
use serde::{Deserialize, Serialize};
use std::sync::Arc;

#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Commit {
    pub number: u64,
    /// The CRC-32 of the previous commit, so that a commit is never applied to the state of a diverged manifest.
    pub previous_crc: u32,
    /// The number of the newest commit whose resulting state is stored in the bucket, as `state/NUMBER`.
    pub base: u64,
    pub changes: Vec<Change>,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) enum Change {
    Claimed(Claim),
    Uploaded(Round),
    /// The tier continues at this commit log offset, without the records in between.
    Skipped(u64),
    /// Replaces the snapshot.
    Snapshot(Arc<SnapshotRef>),
    /// The topic was deleted at this commit log offset. Removes those of its queues whose first record is before it.
    Deleted(Arc<str>, u64),
    /// Closes the open span.
    Summarized(Span),
    Expired(Expiry),
    /// Sets the live packs and the size of the span that ends at `log_end`.
    Swept {
        log_end: u64,
        live: PackSet,
        bytes: u64,
    },
    /// A store was restored, and its log begins at this offset.
    Restored(u64),
    /// `Rewound` in format 1.
    Rewound1(Box<State1>),
    /// Replaces the contents of the tier with an earlier version.
    Rewound(Box<State>),
    /// Advances the manifest's own clock, and names the objects that this commit drops.
    Stamped(Stamp),
    /// Undoes a deletion, or makes a deletion or a shorter retention final.
    Undo(UndoChange),
    Owned(Owner),
    /// Replaces the list of lost objects.
    Lost(Arc<Vec<ObjectRef>>),
    /// The progress of an erasure, a repair or a late upload.
    Rewrite(Rewrite),
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Round {
    pub log_end: u64,
    pub last_record: Option<Fingerprint>,
    pub packs: Vec<(PackRef, Vec<TopicRuns>)>,
}

/// The records of one topic in one pack.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct TopicRuns {
    pub topic: Arc<str>,
    pub hours: u32,
    pub runs: Vec<Run>,
}

/// The records of one queue in one pack.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(crate) struct Run {
    pub queue: u32,
    pub first_phy: u64,
    pub first: u64,
    pub end: u64,
    pub last_ms: i64,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Expiry {
    pub topic: Arc<str>,
    pub hours: u32,
    /// The commit log offset at which the newest expired span ends.
    pub to: u64,
    /// The queue id and new minimum offset of each queue that had messages before `to`.
    pub mins: Vec<(u32, u64)>,
}

impl State {
    /// Applies the next commit, whose stored bytes have the checksum `crc`.
    pub(crate) fn advance(&mut self, commit: &Commit, crc: u32) -> Result<(), Malformed> {
        if self.number.checked_add(1) != Some(commit.number) || commit.previous_crc != self.crc {
            return Err(Malformed("it does not follow the commit before it"));
        }
        (self.number, self.crc) = (commit.number, crc);
        if commit.base != self.base {
            self.older_base = std::mem::replace(&mut self.base, commit.base);
        }
        commit.changes.iter().try_for_each(|change| self.apply(change))
    }

    pub(crate) fn apply(&mut self, change: &Change) -> Result<(), Malformed> {
        self.schedule_rewrites(change);
        match change {
            Change::Claimed(claim) => (self.claim_number, self.claim) = (self.number, claim.clone()),
            Change::Uploaded(round) => self.add_round(round)?,
            Change::Skipped(to) => (self.log_end, self.last_record) = (*to, None),
            Change::Snapshot(snapshot) => {
                let from = snapshot.packs_from();
                if self.restore_packs.first().is_some_and(|pack| pack.log_end <= from) {
                    Arc::make_mut(&mut self.restore_packs).retain(|pack| pack.log_end > from);
                }
                self.snapshot = Some(snapshot.clone());
            }
            Change::Deleted(topic, before) => self.delete(topic, *before),
            Change::Summarized(span) => self.close_span(*span),
            Change::Expired(expiry) => self.expire(expiry),
            Change::Swept { log_end, live, bytes } => {
                let spans = Arc::make_mut(&mut self.spans);
                match spans.binary_search_by_key(log_end, |span| span.log_end) {
                    Ok(index) if live.is_empty() => drop(spans.remove(index)),
                    Ok(index) => spans[index] = Span { live: *live, bytes: *bytes, needs_sweep: false, ..spans[index] },
                    Err(_) => {}
                }
            }
            Change::Restored(log_start) => {
                let lost_min = self.snapshot.as_ref().map_or(0, |snapshot| snapshot.log_min);
                self.restored = self.disk_start(lost_min)..*log_start;
                if let Some(snapshot) = self.snapshot.as_mut().map(Arc::make_mut) {
                    snapshot.valid_to = snapshot.valid_to.min(self.log_end);
                }
                (self.log_end, self.last_record) = (*log_start, None);
            }
            Change::Rewound1(earlier) => self.apply(&Change::Rewound(Box::new(State1::clone(earlier).into())))?,
            Change::Rewound(earlier) => {
                earlier.check()?;
                // The numbering of commits, the clock and the known losses continue.
                let State { number, crc, base, older_base, .. } = *self;
                let timeline = Timeline { rewound: number, ..self.timeline };
                let lost = self.lost.clone();
                *self = State { number, crc, base, older_base, timeline, lost, ..State::clone(earlier) };
                // What the rewind drops must get its grace period.
                self.apply_undo(&UndoChange::Purging(false));
            }
            Change::Stamped(stamp) => self.timeline = stamp.timeline,
            Change::Undo(change) => self.apply_undo(change),
            Change::Rewrite(change) => self.apply_rewrite(change),
            Change::Owned(owner) => self.owner = *owner,
            Change::Lost(objects) => self.lost = objects.clone(),
        }
        Ok(())
    }

    fn add_round(&mut self, round: &Round) -> Result<(), Malformed> {
        for (pack, topics) in &round.packs {
            if pack.class == Class::RESTORE {
                Arc::make_mut(&mut self.restore_packs).push(*pack);
                continue;
            }
            if self.open.len() == SPAN_PACKS_MAX {
                return Err(Malformed("a span has too many packs"));
            }
            for runs in topics {
                self.add_runs(runs, pack.log_range().start);
            }
            self.open.push(*pack);
        }
        (self.log_end, self.last_record) = (round.log_end, round.last_record.or(self.last_record));
        Ok(())
    }

    /// Updates a topic's rows for the pack that is about to be added to `open`. That pack's round begins at the commit
    /// log offset `round_start`.
    fn add_runs(&mut self, of: &TopicRuns, round_start: u64) {
        // Offsets restart at 0 when a topic is deleted and created again.
        let restarted = of.runs.iter().filter(|run| run.first == 0 && self.row(&of.topic, run.queue).is_some());
        let restarted = Vec::from_iter(restarted.map(|run| run.queue));
        if !restarted.is_empty() {
            self.move_to_deleted(&of.topic, None, |queue, _| restarted.contains(&queue));
        }
        self.follow_retention(&of.topic, of.hours);
        let topic = Arc::make_mut(self.topics.entry(of.topic.clone()).or_default());
        if !topic.has_history() {
            topic.expired_to = round_start;
        }
        topic.hours = of.hours;
        for run in &of.runs {
            let fresh = Row { begins: run.first_phy, min: run.first, end: 0, last_ms: 0, packs: PackSet::default() };
            let row = topic.rows.entry(run.queue).or_insert(fresh);
            if run.end > row.end {
                if row.is_empty() {
                    row.min = run.first.max(row.end);
                }
                (row.end, row.last_ms) = (run.end, run.last_ms);
                row.packs.insert(self.open.len());
            }
        }
    }

    fn close_span(&mut self, span: Span) {
        let has_open_packs = |topic: &Topic| topic.rows.values().any(|row| !row.packs.is_empty());
        for topic in self.topics.values_mut().filter(|topic| has_open_packs(topic)) {
            Arc::make_mut(topic).rows.values_mut().for_each(|row| row.packs = PackSet::default());
        }
        self.open.clear();
        Arc::make_mut(&mut self.spans).push(span);
        self.follow_closed_span(span.log_end);
    }

    fn expire(&mut self, expiry: &Expiry) {
        self.follow_retention(&expiry.topic, expiry.hours);
        let Some(topic) = self.topics.get_mut(&expiry.topic).map(Arc::make_mut) else { return };
        for (queue, min) in &expiry.mins {
            let Some(row) = topic.rows.get_mut(queue) else { continue };
            row.min = row.min.max(*min).min(row.end);
            if row.is_empty() {
                row.packs = PackSet::default();
            }
        }
        let from = topic.expired_to;
        topic.hours = expiry.hours;
        topic.expired_to = from.max(expiry.to.min(self.log_end));
        self.mark_for_sweep(from, expiry.to);
    }
}
