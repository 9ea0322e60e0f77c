//! Erases deleted, dropped, opted-out and expired records from packs that other queues still need.
//!
//! To *erase* records is to upload their pack again without them (`repack.rs`). This module only finds the packs that
//! need it. The manifest lists the places to check (`manifest/erasable.rs`): the restore packs, or the packs of one
//! *span*, whose *summary* object has a row for each queue. A job judges by `Job::start_state`, the manifest at its
//! start, and its commit marks the places as checked as of then.
//!
//! A row in a summary says which of the span's packs have the queue, and where the queue ended then. The row in the
//! manifest says, as `min`, up to where the queue has expired now. A *retention class* groups the topics that share
//! packs, because their retentions round up to the same power of two.
use super::job::{Edit, Job};
use super::{contents, repack};
use crate::error::{Result, TierError};
use crate::format::block::Block;
use crate::format::pack::{Class, PackRef};
use crate::format::row::{PackSet, QueueId, Row};
use crate::host::OffsetOf;
use crate::manifest::rewrites::{Depth, Place};
use crate::manifest::rewriting::Rewrite;
use crate::manifest::salvage::unless_lost;
use crate::manifest::state::{Span, State};
use crate::manifest::undo::real_name;
use crate::read::seek::row_in;
use crate::write::copies::holds_copies;
use tracing::info;

/// The maximum number of restore packs that one commit replaces.
const PACKS_MAX: usize = 256;

pub(super) fn span_ending(state: &State, log_end: u64) -> Option<&Span> {
    state.spans.binary_search_by_key(&log_end, |span| span.log_end).ok().map(|index| &state.spans[index])
}

/// The queue of a summary's row, which may be stored under an alias.
fn real_id(id: &QueueId) -> QueueId {
    QueueId { topic: real_name(&id.topic).into(), queue: id.queue }
}

/// Which of a span's `count` packs need a rewrite, judging by the `rows` of its summary.
///
/// A pack with deleted or opted-out records always does. A pack with expired records does only if a topic of a higher
/// retention class keeps it alive, or a message that is still owed. Topics of the same class expire at less than twice
/// the age, and then the whole pack is dropped. So ordinary expiry rewrites nothing.
fn overdue(state: &State, rows: &[(QueueId, Row)], count: usize, first_owed: &OffsetOf) -> PackSet {
    let mut overdue = PackSet::default();
    // For each pack, the hours of the highest class that is still needed, and of the lowest that has expired.
    let mut longest_kept = vec![0; count];
    let mut shortest_expired = vec![u32::MAX; count];
    for (id, then) in rows {
        // A topic that the manifest no longer lists counts like one with a retention of 0.
        let hours = state.topics.get(real_name(&id.topic)).map_or(0, |topic| topic.hours);
        let class = Class::of_hours(hours).hours();
        let packs = (0..count).filter(|pack| then.packs.contains(*pack));
        match state.kept_row(id, then.begins) {
            // The queue still has unexpired messages in this span.
            Some(now) if now.min < then.end => {
                let is_owed = first_owed(&real_id(id), then.begins) < then.end;
                let kept_hours = if is_owed { u32::MAX } else { class };
                packs.for_each(|pack| longest_kept[pack] = kept_hours.max(longest_kept[pack]))
            }
            // They have expired in the ordinary way.
            Some(_) if hours > 0 && !state.undo.is_purging => {
                packs.for_each(|pack| shortest_expired[pack] = class.min(shortest_expired[pack]));
            }
            // The queue is deleted or has opted out, or a purge is running.
            _ => overdue = overdue.union(then.packs),
        }
    }
    (0..count).filter(|pack| shortest_expired[*pack] < longest_kept[*pack]).for_each(|pack| overdue.insert(pack));
    overdue
}

#[derive(Default)]
struct Erasure {
    edit: Edit,
    /// The error of a damaged pack. The other packs are rewritten all the same.
    damage: Option<TierError>,
}

impl Erasure {
    /// Takes the outcome for one pack. Fails only for errors other than its loss.
    fn add(&mut self, outcome: Result<Edit>) -> Result<()> {
        match outcome {
            // A missing pack has nothing to erase.
            Err(TierError::Missing(_)) => {}
            Err(error) if error.is_loss() => self.damage = Some(error),
            outcome => self.edit.append(outcome?),
        }
        Ok(())
    }
}

impl Job {
    /// Checks spans until one needs a rewrite. A failure is recorded for the first of `places`, so a failure at a later
    /// one only ends the job early. That place fails again when it comes first.
    pub(super) async fn erase_spans(&self, places: Vec<Place>) -> Result<()> {
        let mut erasure = Erasure::default();
        let mut checked = Vec::new();
        for place in places {
            if let Place::Span(log_end) = place
                && let Some(span) = span_ending(&self.start_state, log_end)
            {
                match self.erase_span(span, self.start_state.rewrites.unchecked[&place].depth).await {
                    Err(_) | Ok(Erasure { damage: Some(_), .. }) if !checked.is_empty() => break,
                    outcome => erasure = outcome?,
                }
            }
            // A span that no longer exists has nothing to erase, so it counts as checked too.
            checked.push(place);
            if !erasure.edit.removed.is_empty() || erasure.damage.is_some() {
                break;
            }
        }
        self.commit_erasure(erasure, checked).await
    }

    /// Uploads copies of the span's packs that need an erasure. `depth` says whether the summary is enough to find
    /// them, or packs must be read.
    async fn erase_span(&self, span: &Span, depth: Depth) -> Result<Erasure> {
        let (summary, rows) = contents::summary(self.replica.bucket(), span.summary).await?;
        let overdue = overdue(&self.start_state, &rows, summary.packs.len(), &self.first_owed().await?);
        let overdue = overdue.union(self.below_floors(span, &summary.packs, &rows).await?);
        let seeks_copies = depth >= Depth::Copies && !self.start_state.rewrites.opted_out.is_empty();
        // The packs with retries and dead letters, which may be copies of an opted-out topic's messages.
        let mut copies = PackSet::default();
        for (id, row) in &rows {
            if seeks_copies && holds_copies(real_name(&id.topic)) {
                copies = copies.union(row.packs);
            }
        }
        let mut erasure = Erasure::default();
        for (index, pack) in summary.packs.into_iter().enumerate() {
            let erase = async {
                let is_due = overdue.contains(index)
                    || (copies.contains(index) && self.has_erasable(pack).await?)
                    || (depth == Depth::Queues && self.has_dropped_queue(pack).await?);
                if is_due { self.copy(pack).await } else { Ok(Edit::default()) }
            };
            if span.live.contains(index) {
                erasure.add(erase.await)?;
            }
        }
        Ok(erasure)
    }

    /// Those of a span's `packs` that have records below their queue's floor, as far as its minimum has followed that.
    /// After an opt-out and during a purge, the first owed message is a floor too.
    async fn below_floors(&self, span: &Span, packs: &[PackRef], rows: &[(QueueId, Row)]) -> Result<PackSet> {
        let state = &self.start_state;
        let floors = self.host.floors().await?;
        let first_owed = self.first_owed().await?;
        let previous = state.spans.iter().rfind(|other| other.log_end < span.log_end);
        let mut found = PackSet::default();
        for (id, then) in rows {
            let id = real_id(id);
            let Some(now) = state.kept_row(&id, then.begins) else { continue };
            let erases_expired = state.undo.is_purging || state.topics.get(&id.topic).is_some_and(|of| of.hours == 0);
            let is_held = first_owed(&id, then.begins) < then.end;
            let floor = if erases_expired && is_held { now.min } else { floors(&id, then.begins).min(now.min) };
            if floor == 0 || then.packs.is_empty() {
                continue;
            }
            if then.end <= floor {
                found = found.union(then.packs);
                continue;
            }
            // Packs are read only for the span that has the floor.
            if let Some(previous) = previous
                && let Some(before) = unless_lost(row_in(&self.replica.cache, previous, &id, then.begins).await)?
                && before.is_some_and(|before| before.end >= floor)
            {
                continue;
            }
            for (index, pack) in packs.iter().enumerate() {
                if !then.packs.contains(index) || !span.live.contains(index) || found.contains(index) {
                    continue;
                }
                let first = unless_lost(contents::first_record(self.replica.bucket(), pack.object, &id).await)?;
                match first {
                    Some(Some(slot)) if slot.end() <= floor => found.insert(index),
                    Some(_) => break,
                    // The pack is lost. It counts, so that a failure to erase it is reported.
                    None => found.insert(index),
                }
            }
        }
        Ok(found)
    }

    pub(super) async fn erase_restore_packs(&self) -> Result<()> {
        let mut erasure = Erasure::default();
        for pack in self.start_state.restore_packs.iter() {
            let erase =
                async { if self.has_erasable(*pack).await? { self.copy(*pack).await } else { Ok(Edit::default()) } };
            erasure.add(erase.await)?;
            if erasure.edit.removed.len() == PACKS_MAX {
                self.commit_erasure(Erasure { edit: std::mem::take(&mut erasure.edit), damage: None }, Vec::new())
                    .await?;
            }
        }
        self.commit_erasure(erasure, vec![Place::RestorePacks]).await
    }

    async fn has_erasable(&self, pack: PackRef) -> Result<bool> {
        let first_kept_copy = self.first_kept_copy().await?;
        let mut has_erasable = false;
        let check = |block: Block| {
            has_erasable |=
                block.all().any(|of| !repack::is_kept(&self.start_state, &first_kept_copy, pack.class, &block, of))
        };
        contents::each_block(self.replica.bucket(), pack.object, check).await?;
        Ok(has_erasable)
    }

    /// Whether the pack has records of a queue that the manifest no longer has, not even as a deleted one.
    async fn has_dropped_queue(&self, pack: PackRef) -> Result<bool> {
        let last = contents::last_records(self.replica.bucket(), pack.object).await?;
        Ok(last.iter().any(|(id, slot)| self.start_state.row_at(id, slot.phy).is_none()))
    }

    /// Commits the new packs. `places` count as checked, unless one of their packs was damaged.
    async fn commit_erasure(&self, erasure: Erasure, places: Vec<Place>) -> Result<()> {
        let checked = erasure.damage.is_none().then_some(Rewrite::Checked(places, self.start_state.number));
        self.commit(&erasure.edit, Vec::from_iter(checked)).await?;
        if !erasure.edit.removed.is_empty() {
            info!(packs = erasure.edit.removed.len(), "rewrote packs of the tier without deleted and expired messages");
        }
        erasure.damage.map_or(Ok(()), Err)
    }
}
