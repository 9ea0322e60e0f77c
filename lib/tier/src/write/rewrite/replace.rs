//! The last step of every job: writes the summaries for an [`Edit`], which lists removed and added packs, and commits
//! it.
//!
//! A *span* is a sequence of packs, and its *summary* has a *row* for each queue: the queue's packs in that span, and
//! its end offset so far. Objects never change, so a span whose packs change gets a new summary. If a queue's end
//! changes too, so do the later summaries. [`Rebuild`] therefore walks the spans in log order from the first affected
//! one, carries the rows along, and stops once they agree with the stored ones again.
//!
//! `Row::begins`, the commit log offset of a queue's first record, tells apart the queues that have had the same name.
//! A late upload lowers it; the edit's `firsts` have the new first records. A summary stores the row of a deleted queue
//! under an [`alias`], because a new queue can have its name.
//!
//! The summaries are built beside the writer, which goes on committing. So [`Job::commit`] checks on the writer that
//! the spans are still those that it has read.
use super::contents;
use super::job::{Edit, Job};
use crate::error::{Result, TierError};
use crate::format::pack::{Class, PackRef};
use crate::format::row::{PackSet, QueueId, Row, SPAN_PACKS_MAX};
use crate::manifest::change::Change;
use crate::manifest::rewriting::{Replacement, Rewrite};
use crate::manifest::state::{Span, State};
use crate::manifest::undo::{alias, real_name};
use crate::write::summarize::{self, Draft, SPAN_MS_MAX};
use crate::write::writer::Writer;
use futures_util::FutureExt;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// The summaries are written again if the writer has closed or swept a span meanwhile, up to this many times.
const ATTEMPTS: usize = 3;
/// The `begins` of a row for records that the manifest has no queue for. It shows the next erasure where they are.
const DROPPED: u64 = u64::MAX;

/// Rows by their queue's real name, and by its `begins` after the edit.
type Rows = BTreeMap<(QueueId, u64), Row>;

/// The rows and packs of the summary that is being replaced.
#[derive(Default)]
struct Former {
    rows: Rows,
    packs: Vec<PackRef>,
}

struct Rebuild<'j> {
    job: &'j Job,
    edit: &'j Edit,
    /// The state when this attempt began.
    before: Arc<State>,
    /// The state with the queues' new starts.
    after: State,
    /// The rows at the end of the last span that was visited.
    rows: Rows,
    replacement: Replacement,
    /// The names of the objects that the commit drops.
    garbage: Vec<String>,
}

/// Divides packs into spans of at most `ms_max` in store time, at the bounds of rounds.
fn divide(mut packs: Vec<PackRef>, ms_max: i64) -> Vec<Draft> {
    packs.sort_by_key(|pack| pack.log_end);
    let mut spans = Vec::<Vec<PackRef>>::new();
    for round in packs.chunk_by(|one, next| one.log_end == next.log_end) {
        let fits = |span: &[PackRef]| {
            span.len() + round.len() <= SPAN_PACKS_MAX && round[0].last_ms - span[0].first_ms < ms_max
        };
        match spans.last_mut().filter(|span| fits(span)) {
            Some(span) => span.extend(round),
            None => spans.push(round.to_vec()),
        }
    }
    spans.into_iter().map(Draft::of).collect()
}

impl Rebuild<'_> {
    /// Gives a stored summary's rows their keys in [`Rows`].
    fn keyed(&self, rows: Vec<(QueueId, Row)>) -> Rows {
        let keyed = |(id, row): (QueueId, Row)| {
            let is_live = self.before.row(real_name(&id.topic), id.queue).is_some_and(|now| now.begins == row.begins);
            let id = QueueId { topic: real_name(&id.topic).into(), queue: id.queue };
            // The edit may make a live queue begin earlier.
            let begins = match self.after.row(&id.topic, id.queue) {
                Some(now) if is_live => now.begins,
                _ => row.begins,
            };
            ((id, begins), row)
        };
        rows.into_iter().map(keyed).collect()
    }

    /// The rows whose queue the manifest still keeps, and which end behind that queue's first unexpired offset.
    fn unexpired<'r>(&self, rows: &'r Rows) -> impl Iterator<Item = (&'r (QueueId, u64), &'r Row)> {
        rows.iter().filter(|((id, begins), row)| self.after.kept_row(id, *begins).is_some_and(|now| now.min < row.end))
    }

    /// Whether `other` has the same unexpired rows as the last span, as far as `field` shows.
    fn agrees<T: PartialEq>(&self, other: &Rows, field: impl Fn(&Row) -> T) -> bool {
        let own = self.unexpired(&self.rows).map(|(key, row)| (key, field(row)));
        own.eq(self.unexpired(other).map(|(key, row)| (key, field(row))))
    }

    /// The current row with this key, which is created if it is new.
    fn row(&mut self, key: (QueueId, u64)) -> &mut Row {
        let begins = key.1;
        self.rows.entry(key).or_insert(Row { begins, min: 0, end: 0, last_ms: 0, packs: PackSet::default() })
    }

    /// Adds the pack `draft.packs[index]` to the rows of its queues.
    async fn read_pack(&mut self, draft: &Draft, index: usize) -> Result<()> {
        for (id, slot) in contents::last_records(self.job.replica.bucket(), draft.packs[index].object).await? {
            let begins = self.after.row_at(&id, slot.phy).map_or(DROPPED, |row| row.begins);
            let row = self.row((id, begins));
            // A `DROPPED` row can mix several deleted queues, so its offsets need not ascend.
            if slot.end() > row.end || begins == DROPPED {
                row.packs.insert(index);
                row.end = slot.end();
                row.last_ms = slot.store_ms;
            }
        }
        Ok(())
    }

    /// Advances the rows to the end of `draft`. Reads the new packs, and an old one only if it has become a queue's
    /// last.
    async fn advance(&mut self, draft: &Draft, former: &Former) -> Result<()> {
        let carried = self.unexpired(&self.rows);
        self.rows = carried.map(|(key, row)| (key.clone(), Row { packs: PackSet::default(), ..*row })).collect();
        // For each former pack, its index in `draft`, or `None` if it is gone.
        let mut moved = vec![None; former.packs.len()];
        for (index, pack) in draft.packs.iter().enumerate() {
            match former.packs.iter().position(|old| old == pack) {
                Some(old) => moved[old] = draft.live.contains(index).then_some(index),
                None => self.read_pack(draft, index).await?,
            }
        }
        for index in self.merge_former_rows(former, &moved) {
            self.read_pack(draft, index).await?;
        }
        Ok(())
    }

    /// Adds the former packs that stay to the rows of their queues, without reading them. `moved` has each one's new
    /// index. Returns the indexes of those that must be read all the same, to learn where a queue ends.
    fn merge_former_rows(&mut self, former: &Former, moved: &[Option<usize>]) -> BTreeSet<usize> {
        let mut unknown_ends = BTreeSet::new();
        for (key, old) in &former.rows {
            let Some(last) = old.packs.select(moved).flatten().next_back() else { continue };
            let row = self.row(key.clone());
            old.packs.select(moved).flatten().for_each(|index| row.packs.insert(*index));
            // A new pack has already brought the row that far.
            if row.end >= old.end {
                continue;
            }
            // The former row has only the end of the queue's last pack. If that is gone, read the last one that is
            // left.
            let keeps_last_pack = old.packs.select(moved).next_back().is_some_and(Option::is_some);
            if keeps_last_pack {
                row.end = old.end;
                row.last_ms = old.last_ms;
            } else if self.after.kept_row(&key.0, key.1).is_some_and(|now| now.min < old.end) {
                unknown_ends.insert(*last);
            }
        }
        unknown_ends
    }

    /// Uploads the summary of `draft`, with the current rows.
    async fn upload(&mut self, draft: Draft) -> Result<()> {
        let named = |((id, begins), row): (&(QueueId, u64), &Row)| {
            let is_live = self.after.row(&id.topic, id.queue).is_some_and(|now| now.begins == *begins);
            (if is_live { id.clone() } else { alias(id, *begins) }, *row)
        };
        let mut rows = Vec::from_iter(self.rows.iter().map(named));
        rows.sort_by(|(one, _), (other, _)| one.cmp(other));
        let upload =
            self.job.on_writer(|writer| summarize::upload(&writer.replica, draft, rows, &mut writer.namer).boxed());
        // Queues can expire before the commit.
        self.replacement.spans.push(Span { needs_sweep: true, ..upload.await? });
        Ok(())
    }

    async fn add_spans(&mut self, drafts: Vec<Draft>, former: &Former) -> Result<()> {
        for draft in drafts {
            self.advance(&draft, former).await?;
            self.upload(draft).await?;
        }
        Ok(())
    }

    /// Replaces the span if its packs or rows change. `packs` are the added ones. Returns whether the queues end there
    /// as before.
    async fn visit(&mut self, span: &Span, mut packs: Vec<PackRef>) -> Result<bool> {
        let log = span.log_start()..span.log_end;
        let is_lost = self.edit.lost_summary == Some(log.start);
        let mut former = Former::default();
        // The stored key tables, if the span keeps them and all its packs. Only its rows can change then.
        let mut keys = None;
        if !is_lost {
            let (summary, rows) = contents::summary(self.job.replica.bucket(), span.summary).await?;
            let (removed, kept): (Vec<PackRef>, _) =
                span.live.select(&summary.packs).partition(|pack| self.edit.removed.contains(pack));
            if packs.is_empty() && removed.is_empty() && self.edit.lost_keys != Some(log.start) {
                keys = Some(summary.keys.clone());
            } else {
                self.garbage.extend(summary.live_keys(span.live).map(|part| part.object.id.name()));
            }
            packs.extend(kept);
            former = Former { rows: self.keyed(rows), packs: summary.packs };
        }
        if keys.is_some() {
            let draft = Draft { log, packs: former.packs.clone(), live: span.live, keys };
            self.advance(&draft, &former).await?;
            if self.agrees(&former.rows, |row| (row.begins, row.end, row.packs)) {
                return Ok(true);
            }
            self.upload(draft).await?;
        } else {
            // The span is split only if it now has too many packs, and its last part keeps its end.
            let mut drafts = divide(packs, i64::MAX);
            if let Some(last) = drafts.last_mut() {
                last.log.end = log.end;
            }
            self.add_spans(drafts, &former).await?;
        }
        self.replacement.removed.push(span.summary.id);
        self.garbage.push(span.summary.id.name());
        // A lost summary has no rows to compare with. Its repair restores what the span had, so it moves no end.
        Ok(is_lost || self.agrees(&former.rows, |row| row.end))
    }

    /// Uploads the new summaries, and completes `replacement` and `garbage`.
    async fn run(&mut self) -> Result<()> {
        let edit = self.edit;
        let state = self.before.clone();
        // Restore packs belong to no span.
        let mut added: Vec<PackRef>;
        (self.replacement.restore_packs, added) = edit.added.iter().partition(|pack| pack.class == Class::RESTORE);
        let (for_restore, removed): (Vec<PackRef>, _) = edit.removed.iter().partition(|of| of.class == Class::RESTORE);
        self.replacement.removed.extend(for_restore.iter().map(|pack| pack.object.id));
        // The commit log offsets at which the edit changes something.
        let mut touched = BTreeSet::from_iter(added.iter().chain(&removed).map(|pack| pack.log_range().start));
        touched.extend(edit.firsts.values().map(|first| first.phy).chain(edit.lost_keys).chain(edit.lost_summary));
        let (Some(&first_touched), Some(&last_touched)) = (touched.first(), touched.last()) else { return Ok(()) };
        let spans = state.spans_after(first_touched);
        // The rows start as they were at the end of the last span that does not change.
        if let Some(previous) = state.spans[..state.spans.len() - spans.len()].last() {
            let (_, rows) = contents::summary(self.job.replica.bucket(), previous.summary).await?;
            self.rows = self.keyed(rows);
        }
        let mut added_before = |end: u64| Vec::from_iter(added.extract_if(.., |pack| pack.log_end <= end));
        for span in spans {
            // Added packs that lie between two spans form new ones.
            self.add_spans(divide(added_before(span.log_start()), SPAN_MS_MAX), &Former::default()).await?;
            let has_same_ends = self.visit(span, added_before(span.log_end)).await?;
            // A queue that begins earlier has a new `begins`, which every later summary must get.
            if has_same_ends && edit.firsts.is_empty() && last_touched < span.log_end {
                return Ok(());
            }
        }
        self.add_spans(divide(added, SPAN_MS_MAX), &Former::default()).await?;
        self.record_moved_ends();
        Ok(())
    }

    /// Call once the change has reached the last span. A queue that has nothing in the open span ends where the last
    /// summary says, so its row in the manifest must follow.
    fn record_moved_ends(&mut self) {
        for (id, row) in self.after.rows().filter(|(_, row)| row.packs.is_empty()) {
            let last = self.rows.get(&(id.clone(), row.begins)).copied().unwrap_or(Row { end: row.min, ..row });
            if last.end.max(row.min) != row.end {
                self.replacement.ends.push((id, last));
            }
        }
    }
}

/// Whether `now` still has these spans, with the same packs.
fn has_spans(now: &State, spans: &[Span]) -> bool {
    spans.iter().all(|old| {
        let span = now.spans_after(old.log_start()).first();
        span.is_some_and(|span| span.summary == old.summary && span.live == old.live)
    })
}

/// Fails if a queue that gets earlier records was deleted, or may have lost records, since the job began.
async fn check_firsts(writer: &Writer, start_state: &State, replacement: &Replacement) -> Result<()> {
    let state = writer.state();
    for (id, first) in &replacement.firsts {
        let exists = writer.host.queue_start(id.clone()).await?.is_some_and(|start| start <= first.phy);
        if !exists || state.rewrites.opted_out != start_state.rewrites.opted_out {
            return Err(TierError::Conflict);
        }
    }
    // The job can make stored records readable again that count as expired until its commit. A sweep may have dropped
    // their packs meanwhile. Without `firsts`, `from` lies behind all spans, and the check passes.
    let from = replacement.firsts.values().map(|first| first.phy).fold(u64::MAX, u64::min);
    if has_spans(&state, start_state.spans_after(from)) { Ok(()) } else { Err(TierError::Conflict) }
}

impl Job {
    /// Commits `edit` together with `progress`. Fails with [`TierError::Conflict`] if the job has to begin again.
    pub(super) async fn commit(&self, edit: &Edit, progress: Vec<Rewrite>) -> Result<()> {
        for _ in 0..ATTEMPTS {
            let before = self.replica.state();
            let mut after = State::clone(&before);
            after.extend_back(&edit.firsts);
            let replacement = Replacement { firsts: edit.firsts.clone(), ..Replacement::default() };
            let garbage = edit.removed.iter().map(|pack| pack.object.id.name()).collect();
            let mut rebuild = Rebuild { job: self, edit, before, after, rows: Rows::new(), replacement, garbage };
            rebuild.run().await?;
            let Rebuild { before, replacement, garbage, .. } = rebuild;
            let start_state = self.start_state.clone();
            let mut changes = Vec::from_iter(progress.iter().cloned().map(Change::Rewrite));
            // The result is false if the spans have changed during this attempt.
            let is_committed = self.on_writer(move |writer| {
                Box::pin(async move {
                    check_firsts(writer, &start_state, &replacement).await?;
                    let now = writer.state();
                    if now.spans.len() != before.spans.len() || !has_spans(&now, &before.spans) {
                        return Ok(false);
                    }
                    changes.push(Change::Rewrite(Rewrite::Replaced(Box::new(replacement))));
                    let outcome = writer.commit(changes, garbage).await;
                    // A failed commit may have taken effect. This makes the writer read the manifest again.
                    writer.jobs.failed_commit = outcome.clone().err();
                    outcome.map(|()| true)
                })
            });
            if is_committed.await? {
                return Ok(());
            }
        }
        Err(TierError::Conflict)
    }
}
