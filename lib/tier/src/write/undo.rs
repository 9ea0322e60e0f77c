//! An operator's commands about the grace period: list what can be brought back, undelete a topic, and purge.
//!
//! A *removal* is a topic's deletion, or a lowered retention. It can be undone for the grace period, and is then
//! *final*. A *purge* makes removals final at once, and has their data deleted without a further wait. It only begins
//! here: `upkeep.rs` ends it when the bucket no longer has the data. The broker calls through `grace.rs`.
//!
//! The manifest holds the removals that are not final, in `State::undo`. A deleted topic's name can be used again, so
//! commit log offsets tell the topics of one name apart:
//!
//! - [`Deleted::at`] is the offset of a deletion. It is `None` while the manifest has only inferred the deletion from
//!   restarted queue offsets, which lasts until the next snapshot. All topics of one deletion have the same `at`.
//! - `Row::begins` is the offset of a queue's first uploaded record. A *row* is the manifest's entry for a queue.
//! - [`Undeleted`] has the ranges of the log in which a topic existed, and `from`, the offset of its name's last
//!   deletion.
use super::expiry::{self, Sweeps};
use super::snapshots::Snapshots;
use super::writer::{LastRun, Writer};
use crate::error::{Result, TierError};
use crate::format::row::{QueueId, Row};
use crate::host::OffsetOf;
use crate::manifest::change::Change;
use crate::manifest::state::State;
use crate::manifest::timeline::STAMP_EVERY_MS;
use crate::manifest::undo::{Deleted, Undeleted, UndoChange};
use std::sync::Arc;
use tracing::warn;
use uringmq_proto::body::tier::TierRemoval;

/// The removals of `state` that can be undone, each with the change that makes it final. `now_ms` is the wall time.
pub(crate) fn removals(
    state: &State,
    grace_hours: u32,
    now_ms: i64,
) -> impl Iterator<Item = (TierRemoval, UndoChange)> {
    let removal = move |name: &str, cause: String, since_ms: i64| {
        let left_ms = grace_left_ms(state, since_ms, grace_hours, now_ms);
        let since_time = Some(now_ms + left_ms - i64::from(grace_hours) * 3_600_000);
        TierRemoval {
            topic: name.to_owned(),
            cause,
            seconds_left: left_ms / 1000,
            since_time,
            ..TierRemoval::default()
        }
    };
    // The entry of a deletion that was undone stays until its grace period ends, but it is no removal any more.
    let deleted = state.undo.deletions().filter(|(name, deleted)| {
        let is_undone = deleted.at.is_some_and(|deletion| state.undo.is_undone(name, deletion));
        !is_undone
    });
    let deleted = deleted.map(move |(name, deleted)| {
        let mut removal = removal(name, "deleted".to_owned(), deleted.since_ms);
        removal.deletion = deleted.at;
        removal.messages = Some(deleted.messages());
        (removal, UndoChange::DeletionIsFinal(name.clone(), deleted.at))
    });
    let shortened = state.undo.shortened.iter().filter_map(move |(name, former)| {
        let cause = format!("retention lowered from {} h to {} h", former.hours, state.topics.get(name)?.hours);
        Some((removal(name, cause, former.since_ms), UndoChange::ShorteningIsFinal(name.clone())))
    });
    deleted.chain(shortened)
}

/// Estimates what is left of a grace period that began at `since_ms`. That time is on the manifest's own clock, which
/// counts only while a master runs, and which `state` has as of its last commit.
fn grace_left_ms(state: &State, since_ms: i64, grace_hours: u32, now_ms: i64) -> i64 {
    let left_at_commit_ms = since_ms - state.timeline.ago(grace_hours);
    // A running master commits at least every `STAMP_EVERY_MS`. More wall time than that means that no master ran, or
    // that the wall clock has jumped, and neither counts.
    let since_commit_ms = now_ms.saturating_sub(state.timeline.wall_ms).clamp(0, STAMP_EVERY_MS);
    (left_at_commit_ms - since_commit_ms).max(0)
}

/// Fails unless the manifest still has the deleted topic, and no new topic of its name has uploaded records.
fn check_undelete(state: &State, name: &str, undeleted: &Undeleted) -> Result<()> {
    let is_of_topic = |deleted: &Deleted| {
        // An entry can lack rows, as a compaction topic's does, or it can lack its offset. So either may identify it.
        // The broker always names the deletion to undo, so an `at` of `None` never passes the first test.
        deleted.at == undeleted.undone_deletion() || deleted.rows.iter().any(|(_, row)| undeleted.owns(row.begins))
    };
    if !state.undo.deletions_of(name).iter().any(is_of_topic) {
        return Err(TierError::Refused(format!("topic {name} was purged, or its grace period is over").into()));
    }
    let began_after_last_deletion = |row: &Row| row.begins >= undeleted.from;
    if state.topics.get(name).is_some_and(|topic| topic.rows.values().any(began_after_last_deletion)) {
        return Err(TierError::Refused(format!("topic {name} was created again").into()));
    }
    Ok(())
}

/// Whether a purge of `topic` includes `removal`. Besides the topic's own removals, it includes the topics that were
/// deleted together with it: its POP retry topics, which have copies of its messages.
fn is_purged_with(state: &State, topic: &str, removal: &TierRemoval) -> bool {
    if removal.topic == topic {
        return true;
    }
    // Without an offset, nothing shows that two topics were deleted together.
    let Some(deletion) = removal.deletion else { return false };
    state.undo.deletions_of(topic).iter().any(|deleted| deleted.at == Some(deletion))
}

/// The removal that stands for a topic's dropped messages, if the broker has dropped some that were uploaded. They have
/// no grace period, but a purge erases them sooner.
fn dropped(state: &State, topic: &Arc<str>, floors: &OffsetOf) -> Option<TierRemoval> {
    let has_floor =
        |(queue, row): (&u32, &Row)| floors(&QueueId { topic: topic.clone(), queue: *queue }, row.begins) > 0;
    let removal = TierRemoval { topic: topic.to_string(), cause: "dropped".to_owned(), ..TierRemoval::default() };
    state.topics.get(topic)?.rows.iter().any(has_floor).then_some(removal)
}

impl Writer {
    /// Fails unless this writer has claimed the tier, and its last step succeeded.
    pub(crate) fn check_uploads_work(&self) -> Result<()> {
        let why = "this broker does not upload to the tier now; see `uringmq admin tier status`";
        if self.is_leading { Ok(()) } else { Err(TierError::Refused(why.into())) }
    }

    /// Brings the topics back in one commit, and returns its number.
    pub(crate) async fn undelete(&mut self, topics: Vec<(Arc<str>, Undeleted)>) -> Result<u64> {
        self.check_uploads_work()?;
        let state = self.state();
        for (name, undeleted) in &topics {
            check_undelete(&state, name, undeleted)?;
        }
        let changes = topics.into_iter().map(|(name, undeleted)| Change::Undo(UndoChange::Undeleted(name, undeleted)));
        self.commit(changes.collect(), Vec::new()).await?;
        Ok(self.state().number)
    }

    /// Returns the removals of `topic`, or of all topics. If `is_confirmed`, begins their purge.
    ///
    /// Even without confirmation this can commit, but only what ordinary upkeep would commit later.
    pub(crate) async fn purge(&mut self, topic: Option<Arc<str>>, is_confirmed: bool) -> Result<Vec<TierRemoval>> {
        self.check_uploads_work()?;
        let progress = self.host.progress().await?;
        let grace_hours = self.host.grace_hours().await?;
        // A retention that was just lowered becomes a removal only when expiry records it. `expire` returns false once
        // it has nothing left to commit.
        while self.expire(&progress, grace_hours).await? {}
        // Only closed spans expire, so the newest messages could otherwise be neither counted nor purged.
        self.close_span_if(!self.state().open.is_empty()).await?;
        self.followed_floors_ms = None;
        while self.follow_floors().await? {}

        let state = self.state();
        let mut selected = Vec::from_iter(removals(&state, grace_hours, progress.now_ms));
        if let Some(topic) = &topic {
            selected.retain(|(removal, _)| is_purged_with(&state, topic, removal));
        }
        // After a jump of the wall clock, ordinary expiry ignores that clock for a grace period. A purge skips that
        // wait too.
        let trusts_wall_clock = true;
        let rule = self.expiry_rule(&progress, state.timeline, trusts_wall_clock);
        let mut sweeps = Sweeps::default();
        let mut changes = vec![Change::Undo(UndoChange::Purging(true))];
        let mut shown = Vec::new();
        for (mut removal, change) in selected {
            if let UndoChange::ShorteningIsFinal(name) = &change {
                let lowered_hours = state.topics[name].hours;
                let expiry =
                    expiry::expiry_of(&self.replica.cache, &state, name, lowered_hours, &rule, &mut sweeps).await?;
                removal.messages = Some(expiry::count(&state, &expiry));
                changes.push(Change::Expired(expiry));
            }
            changes.push(Change::Undo(change));
            shown.push(removal);
        }
        changes.extend(sweeps.into_change(&state));
        if let Some(topic) = &topic {
            shown.extend(dropped(&state, topic, &self.host.floors().await?));
        }
        if is_confirmed {
            self.begin_purge(changes).await?;
            warn!(?topic, "purging the tier on an operator's request; its earlier states cannot be restored any more");
        }
        Ok(shown)
    }

    /// Commits the `changes` of a purge. From then on the dropped objects of every topic are deleted without a grace
    /// period. So even the purge of one topic ends `store restore --at` for all earlier times.
    ///
    /// The resets come first, because a commit can take effect although it returns an error. If it does not take
    /// effect, they only cause an additional snapshot or listing.
    async fn begin_purge(&mut self, changes: Vec<Change>) -> Result<()> {
        // A purge ends with a search for unreferenced objects. That of an earlier purge must not count for this one.
        self.garbage.has_begun_final_listing = false;
        // The snapshots so far, also one that waits for its commit, list the compacted files of the purged topics.
        // Only a new snapshot drops those, so make one due now.
        self.snapshots = Snapshots::default();
        self.last_snapshot = LastRun::default();
        self.commit_removals(changes).await
    }
}
