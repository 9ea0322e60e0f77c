//! The writer's commits, and its work between upload rounds. Data leaves the bucket in these steps, which
//! [`Writer::maintain`] runs as they become due:
//!
//! 1. *Expiry* raises the queues' minimum offsets, by age and up to their floors, and makes the deletions and shorter
//!    retentions final whose grace period has passed.
//! 2. A *sweep* drops the packs that no queue needs. It works on a *span*, a sequence of packs, once that is closed.
//!    Packs that are still partly needed are left to `rewrite.rs`.
//! 3. Dropped objects are deleted one grace period later (`garbage.rs`). During an operator's *purge*, that is at once.
//!
//! An *orphan* is an object that the manifest does not refer to, as after a crash. A listing finds and drops those.
//!
//! Grace periods run on the manifest's own clock, the *timeline*, which counts only while a master runs.
//! [`Writer::commit`] begins each commit with a [`Stamp`], which has that time, the names of the objects that the
//! commit drops, and two commit numbers:
//!
//! - `horizon`: the oldest commit to whose state a restore may return.
//! - `deleted_to`: the objects that the commits up to this one dropped are deleted.
//!
//! `Writer::garbage` has the next values of both, and the next commit saves them.
use super::expiry::{self, Rule, Sweeps};
use super::garbage::{BATCH_OBJECTS, Garbage};
use super::summarize;
use super::writer::{LastRun, Writer};
use crate::error::{Result, TierError};
use crate::format::object::{Namer, ObjectId};
use crate::host::{DELETIONS_FAULT, Progress, Retention};
use crate::inventory;
use crate::manifest::change::{Change, Expiry};
use crate::manifest::rewriting::Rewrite;
use crate::manifest::state::{State, Topic};
use crate::manifest::timeline::{Stamp, Timeline};
use crate::manifest::undo::{Deleted, UndoChange};
use crate::manifest::{commits, history};
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};
use tokio::sync::OnceCell;
use tokio::task::JoinSet;
use tracing::{info, warn};
use uringmq_base::units::HOUR_MS;

const DAY: Duration = Duration::from_secs(24 * 3600);
/// The number of commits after which the manifest's full state is stored in the bucket again.
const STATE_EVERY: u64 = 256;
/// The maximum number of spans to sweep, and of topics to expire, in one step, so that uploads are not delayed for
/// long.
const SWEEPS_MAX: usize = 8;
const EXPIRIES_MAX: usize = 1024;
/// The minimums follow the floors at most this often, because each rise rewrites packs and their span's key tables. The
/// broker hides the dropped messages meanwhile, and a snapshot has the floors.
const FLOORS_EVERY_MS: i64 = HOUR_MS;

impl Writer {
    /// Commits `changes`. The objects in `dropped` are deleted after the grace period.
    pub(crate) async fn commit(&mut self, mut changes: Vec<Change>, dropped: Vec<String>) -> Result<()> {
        let before = self.state();
        if changes.iter().any(|change| matches!(change, Change::Claimed(_))) {
            // Other masters may have changed the tier, so time and deletion continue from what the manifest says.
            self.garbage = Garbage::default();
            self.last_listing = LastRun::default();
        } else if before.claim.writer != self.claim.writer {
            return Err(TierError::Conflict);
        }
        let timeline = self.timeline();
        changes.insert(0, Change::Stamped(Stamp { timeline, dropped }));
        let state = commits::append(self.replica.bucket(), before.clone(), self.base, changes).await?;
        if timeline.jumped_ms != before.timeline.jumped_ms {
            warn!("the clock has jumped ahead, or no master ran; expiry in the tier ignores that for the grace period");
        }
        for (topic, former) in &state.undo.shortened {
            if before.undo.shortened.get(topic) != Some(former) {
                warn!(%topic, from_hours = former.hours, "a shorter retention in the tier applies after the grace period");
            }
        }
        let log_end = state.log_end;
        self.replica.install(state).await?;
        self.replica.deletable_to.store(log_end, Ordering::Release);
        Ok(())
    }

    /// Makes a commit without changes. It saves the elapsed time and the progress of deletion, and fails if this writer
    /// has lost its claim.
    pub(super) async fn commit_timeline(&mut self) -> Result<()> {
        self.commit(Vec::new(), Vec::new()).await
    }

    /// The timeline that a commit would have now.
    fn timeline(&mut self) -> Timeline {
        self.garbage.timeline(&self.replica.state(), self.host.clocks())
    }

    pub(crate) async fn close_span_if(&mut self, is_due: bool) -> Result<()> {
        if is_due {
            let span = summarize::summarize(&self.replica, self.state(), &mut self.namer).await?;
            self.commit(vec![Change::Summarized(span)], Vec::new()).await?;
        }
        Ok(())
    }

    /// Closes the open span, expires messages, deletes unneeded objects and stores the manifest's state, as each
    /// becomes due. Returns whether more is due.
    pub(crate) async fn maintain(&mut self, progress: &Progress) -> Result<bool> {
        let grace_hours = self.host.grace_hours().await?;
        let state = self.state();
        // While a backlog is uploaded, every span is old by the present time. `Writer::upload` then closes them.
        let is_caught_up = progress.safe_end.saturating_sub(state.log_end) < self.replica.round_bytes as u64;
        // A span with store times in the future would not become due by its age.
        let is_ahead = state.open.iter().any(|pack| pack.first_ms > progress.now_ms + HOUR_MS);
        self.close_span_if(is_caught_up && (is_ahead || summarize::is_due(&state, Some(progress.now_ms)))).await?;
        if self.last_expiry.has_passed(progress.period) {
            let may_have_more = self.expire(progress, grace_hours).await? || self.follow_floors().await?;
            if !may_have_more {
                self.last_expiry.restart();
            }
        }
        let has_swept = self.sweep().await?;
        let has_job = self.rewrite(progress).await?;
        let state = self.state();
        let now = self.timeline();
        // The manifest learns of a stored state only with the next commit, so `self.base` can be ahead.
        let last_stored_state = state.base.max(self.base);
        if state.number >= last_stored_state + STATE_EVERY {
            commits::store_state(self.replica.bucket(), state.clone()).await?;
            self.base = state.number;
        }
        if self.garbage.is_stamp_due(&state.timeline, &now) {
            self.commit_timeline().await?;
        }
        let has_more_garbage = self.collect_garbage(progress, grace_hours).await?;
        Ok(has_swept || has_job || has_more_garbage)
    }

    /// Deletes what is due, and ends a purge. Returns whether more may be due.
    async fn collect_garbage(&mut self, progress: &Progress, grace_hours: u32) -> Result<bool> {
        if self.garbage.failed.is_some_and(|failed| failed.elapsed() < progress.period) {
            return Ok(false);
        }
        self.drop_orphans().await?;
        let state = self.state();
        let now = self.timeline();
        let grace_hours = if state.undo.is_purging { 0 } else { grace_hours };
        let batch = self.garbage.due(self.replica.bucket(), &now, state.number, grace_hours).await?;
        self.garbage.horizon = batch.to;
        // Before objects are deleted, the manifest must say that the states which need them cannot be restored.
        if state.timeline.horizon < batch.last_drop {
            // This fails if a restore has claimed the tier, and may need the objects.
            self.commit_timeline().await?;
        }
        // Uploads continue while the bucket refuses deletions.
        if let Err(error) = self.delete(&batch.names).await {
            self.garbage.failed = Some(Instant::now());
            let text = format!("expired and deleted data stays in the tier, because deletions fail; retrying: {error}");
            self.host.report(DELETIONS_FAULT, Some(text));
            return Ok(false);
        }
        if self.garbage.failed.take().is_some() {
            self.host.report(DELETIONS_FAULT, None);
        }
        self.garbage.deleted_to = batch.to;
        self.garbage.next_ms = batch.next_ms;
        // A purge is over when its final listing has dropped the orphans, and all that any commit dropped is deleted.
        let has_listed = self.garbage.has_begun_final_listing && self.garbage.listing.is_empty();
        if state.undo.is_purging && has_listed && batch.to == state.number {
            self.commit(vec![Change::Undo(UndoChange::Purging(false))], Vec::new()).await?;
            info!("finished the purge of the tier");
        }
        Ok(batch.to > now.deleted_to)
    }

    /// Deletes objects and, after each stored state, the commits that neither deletion nor a rewind reads any more.
    async fn delete(&mut self, names: &[String]) -> Result<()> {
        self.replica.bucket().delete(names).await?;
        let state = self.state();
        // `older_base` is the commit of the second newest stored state, from which a rewind replays.
        if state.older_base != self.garbage.cleaned_at {
            history::delete_before(self.replica.bucket(), state.older_base.min(state.timeline.deleted_to)).await?;
            self.garbage.cleaned_at = state.older_base;
        }
        Ok(())
    }

    /// Searches for unreferenced objects daily and at the end of a purge, and drops them. An earlier state may need
    /// them, so they get the grace period too.
    async fn drop_orphans(&mut self) -> Result<()> {
        self.drop_listed_orphans().await?;
        let state = self.state();
        // The final listing must wait until the purge has replaced or dropped every object with purged data.
        let is_final_listing_due = state.undo.is_purging
            && !self.garbage.has_begun_final_listing
            && !state.spans.iter().any(|span| span.needs_sweep)
            && self.snapshots.is_committed()
            && !self.is_erasing();
        if is_final_listing_due || (self.garbage.listing.is_empty() && self.last_listing.has_passed(DAY)) {
            self.last_listing.restart();
            self.garbage.has_begun_final_listing = is_final_listing_due;
            // Object ids ascend. Unfinished uploads, snapshots and jobs each know the last id from before their
            // objects, which may still be committed. So only the ids up to the lowest of those can be orphans.
            let oldest_upload = self.uploads.front().map(|oldest| oldest.named_from);
            let unfinished = [oldest_upload, self.snapshots.named_from(), self.jobs.named_from()];
            let settled = unfinished.into_iter().flatten().fold(self.namer, Namer::min);
            let listing = inventory::orphans(self.replica.cache.clone(), state, settled);
            // This cancels a daily listing that is still running.
            self.garbage.listing = JoinSet::from_iter([listing]);
        }
        Ok(())
    }

    /// If a listing has ended, drops the orphans that it has found.
    async fn drop_listed_orphans(&mut self) -> Result<()> {
        let Some(listed) = self.garbage.listing.try_join_next() else { return Ok(()) };
        // The flag stays cleared after any failure below, so that a purge repeats its final listing.
        let was_final_listing = std::mem::take(&mut self.garbage.has_begun_final_listing);
        match listed.map_err(|_| TierError::Stopping)? {
            Ok(orphans) => {
                for ids in Vec::from_iter(orphans.chunks(BATCH_OBJECTS)) {
                    self.commit(Vec::new(), ids.iter().map(ObjectId::name).collect()).await?;
                }
                self.garbage.has_begun_final_listing = was_final_listing;
            }
            Err(error) => warn!(%error, "failed to look for unused objects in the tier; trying again within a day"),
        }
        Ok(())
    }

    /// The changes that make the removals final which began at or before the elapsed time `cutoff_ms`.
    fn ended_grace_periods(&self, state: &State, cutoff_ms: i64) -> Vec<Change> {
        let mut changes = Vec::new();
        // The manifest remembers each final deletion until the restore packs have been searched for its records. One
        // that became final during a search would call for another search, so with frequent deletions the list would
        // only grow.
        let postpones_deletions = self.jobs.is_searching_restore_packs() && !state.undo.is_purging;
        if !postpones_deletions {
            for (name, deleted) in state.undo.deletions().filter(|(_, of)| of.since_ms <= cutoff_ms) {
                changes.push(Change::Undo(UndoChange::DeletionIsFinal(name.clone(), deleted.at)));
            }
        }
        for (name, _) in state.undo.shortened.iter().filter(|(_, of)| of.since_ms <= cutoff_ms) {
            changes.push(Change::Undo(UndoChange::ShorteningIsFinal(name.clone())));
        }
        changes
    }

    /// Commits the expiries that are due, for up to `EXPIRIES_MAX` topics, and ends the grace periods that have passed.
    /// Returns whether more may be due.
    pub(super) async fn expire(&mut self, progress: &Progress, grace_hours: u32) -> Result<bool> {
        let state = self.state();
        let timeline = self.timeline();
        let mut changes = self.ended_grace_periods(&state, timeline.ago(grace_hours));
        let topics = Vec::from_iter(state.topics.keys().cloned());
        let trusts_wall_clock = timeline.trusts_wall_clock(grace_hours);
        let mut vanished = Vec::new();
        let mut sweeps = Sweeps::default();
        self.span_times.update(&self.replica.cache, &state).await?;
        let rule = self.expiry_rule(progress, timeline, trusts_wall_clock);
        for (name, retention) in topics.clone().into_iter().zip(self.host.retentions(topics).await?) {
            let topic = &state.topics[&name];
            // A topic has *vanished* if the broker no longer has it, and the manifest has no queue of it. If it had
            // opted out, `rewrite.rs` decides when to forget it.
            if retention == Retention::Unknown && topic.rows.is_empty() && !state.rewrites.omitted.contains_key(&name) {
                vanished.push(name);
                continue;
            }
            let hours = match retention {
                Retention::Hours(hours) => hours,
                Retention::Unknown => topic.hours,
                Retention::ForRestore => topic.hours.max(Topic::COMPACTION_HOURS),
            };
            if hours == topic.hours && !topic.has_history() {
                continue;
            }
            // A shorter retention is recorded at once, but the former one applies until the change is final.
            let former_hours = state.undo.shortened.get(&name).map_or(0, |former| former.hours).max(topic.hours);
            let kept_hours = hours.max(former_hours);
            match expiry::expiry_of(&self.replica.cache, &state, &name, kept_hours, &rule, &mut sweeps).await {
                // Nothing more has expired, and the retention is unchanged.
                Ok(expiry) if expiry.to == topic.expired_to && expiry.mins.is_empty() && hours == topic.hours => {}
                // Skipping the topic only delays its expiry, because a later span's summary covers these offsets too.
                Err(error) if error.is_loss() => {
                    warn!(%error, "failed to read a summary in the tier; messages will expire late")
                }
                expiry => changes.push(Change::Expired(Expiry { hours, ..expiry? })),
            }
            if changes.len() >= EXPIRIES_MAX {
                break;
            }
        }
        if !vanished.is_empty() {
            changes.push(Change::Rewrite(Rewrite::Vanished(vanished)));
        }
        if changes.is_empty() {
            return Ok(false);
        }
        changes.extend(sweeps.into_change(&state));
        self.commit_removals(changes).await.map(|()| true)
    }

    pub(super) fn expiry_rule<'a>(
        &'a self,
        progress: &'a Progress,
        timeline: Timeline,
        trusts_wall_clock: bool,
    ) -> Rule<'a> {
        let first_owed = OnceCell::new();
        Rule { host: &*self.host, progress, timeline, times: &self.span_times, trusts_wall_clock, first_owed }
    }

    /// If it is due, removes the messages that the broker has dropped, for up to `EXPIRIES_MAX` topics. Returns whether
    /// more may be due.
    pub(super) async fn follow_floors(&mut self) -> Result<bool> {
        let now_ms = self.host.clocks().steady_ms;
        if self.followed_floors_ms.is_some_and(|last_ms| now_ms - last_ms < FLOORS_EVERY_MS) {
            return Ok(false);
        }
        let state = self.state();
        let floors = self.host.floors().await?;
        let mut sweeps = Sweeps::default();
        let mut expiries = Vec::new();
        for name in state.topics.keys() {
            match expiry::up_to_floors(&self.replica.cache, &state, name, &floors, &mut sweeps).await {
                Ok(expiry) if expiry.mins.is_empty() => {}
                Err(error) if error.is_loss() => {
                    warn!(%error, "failed to read a summary in the tier; messages will expire late")
                }
                expiry => expiries.push(expiry?),
            }
            if expiries.len() == EXPIRIES_MAX {
                break;
            }
        }
        if expiries.is_empty() {
            return Ok(false);
        }
        let may_have_more = expiries.len() == EXPIRIES_MAX;
        let counts = expiries.iter().map(|of| format!("{}: {}", of.topic, expiry::count(&state, of)));
        let messages = Vec::from_iter(counts).join(", ");
        let changes = expiries.into_iter().map(Change::Expired).chain(sweeps.into_change(&state)).collect();
        self.commit(changes, Vec::new()).await?;
        info!(messages, "removed dropped messages from the tier");
        if !may_have_more {
            self.followed_floors_ms = Some(now_ms);
        }
        Ok(may_have_more)
    }

    /// As [`Writer::commit`], for expiries and for removals that become final. Also logs how many messages they remove,
    /// and closes the open span if that lets a pack be dropped. One line names all topics, because the log limits the
    /// rate of similar lines.
    pub(super) async fn commit_removals(&mut self, changes: Vec<Change>) -> Result<()> {
        let state = self.state();
        let describe = |change: &Change| match change {
            Change::Expired(of) if !of.mins.is_empty() => {
                Some(format!("{}: {} (retention {} h)", of.topic, expiry::count(&state, of), of.hours))
            }
            Change::Undo(UndoChange::DeletionIsFinal(name, at)) => {
                let deletions = state.undo.deletions_of(name).iter().filter(|of| of.at == *at);
                let messages: u64 = deletions.map(Deleted::messages).sum();
                (messages > 0).then(|| format!("{name}: {messages} (deleted)"))
            }
            _ => None,
        };
        let messages = Vec::from_iter(changes.iter().filter_map(describe)).join(", ");
        if changes.iter().any(|change| matches!(change, Change::Undo(UndoChange::ShorteningIsFinal(_)))) {
            // These rounds may have messages of a topic whose opt-out becomes final, so they are packed again.
            self.uploads.clear();
        }
        self.commit(changes, Vec::new()).await?;
        if !messages.is_empty() {
            info!(messages, "messages expired from the tier");
        }
        self.close_span_if(summarize::has_unneeded_pack(&self.state())).await
    }

    /// Drops the unneeded packs of up to `SWEEPS_MAX` spans. Returns whether any span needed a sweep.
    async fn sweep(&mut self) -> Result<bool> {
        let state = self.state();
        let mut changes = Vec::new();
        let mut garbage = Vec::new();
        for span in Vec::from_iter(state.spans.iter().filter(|span| span.needs_sweep).take(SWEEPS_MAX)) {
            let (change, names) = match expiry::sweep(&self.replica.cache, &state, span).await {
                Err(error) if error.is_loss() => {
                    warn!(%error, "failed to read a summary in the tier; its expired packs are not deleted");
                    (Change::Swept { log_end: span.log_end, live: span.live, bytes: span.bytes }, Vec::new())
                }
                swept => swept?,
            };
            changes.push(change);
            garbage.extend(names);
        }
        if changes.is_empty() {
            return Ok(false);
        }
        self.commit(changes, garbage).await.map(|()| true)
    }
}
