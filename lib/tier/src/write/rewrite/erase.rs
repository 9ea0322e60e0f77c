//! Erases deleted, opted-out and expired records from packs that other queues still need.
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
use crate::manifest::rewrites::{Depth, Place};
use crate::manifest::rewriting::Rewrite;
use crate::manifest::state::{Span, State};
use crate::manifest::undo::real_name;
use crate::write::copies::holds_copies;
use tracing::info;

/// The maximum number of restore packs that one commit replaces.
const PACKS_MAX: usize = 256;

pub(super) fn span_ending(state: &State, log_end: u64) -> Option<&Span> {
    state.spans.binary_search_by_key(&log_end, |span| span.log_end).ok().map(|index| &state.spans[index])
}

/// Which of a span's `count` packs need a rewrite, judging by the `rows` of its summary.
///
/// A pack with deleted or opted-out records always does. A pack with expired records does only if a topic of a higher
/// retention class keeps it alive. Topics of the same class expire at less than twice the age, and then the whole pack
/// is dropped. So ordinary expiry rewrites nothing.
fn overdue(state: &State, rows: &[(QueueId, Row)], count: usize) -> PackSet {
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
                packs.for_each(|pack| longest_kept[pack] = class.max(longest_kept[pack]))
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
        let overdue = overdue(&self.start_state, &rows, summary.packs.len());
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
        let mut has_erasable = false;
        let check = |block: Block| {
            has_erasable |= block.all().any(|of| !repack::is_kept(&self.start_state, pack.class, &block, of))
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
