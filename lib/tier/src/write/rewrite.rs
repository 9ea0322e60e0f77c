//! Picks and runs the jobs that replace packs, the objects with the tier's records. In order of urgency:
//!
//! - A *repair* replaces an object that is missing or damaged.
//! - A *late upload* adds the earlier messages of a topic that has *opted in*: its retention was raised from 0.
//! - An *erasure* removes deleted and expired records from packs that other queues still need.
//!
//! Each uploads new packs, and replaces the old ones and their summaries in one commit. Until then the manifest is
//! unchanged, so an interrupted job leaves only unreferenced objects.
//!
//! One job runs at a time, as a task beside the writer. It sends the steps that need the writer as commands
//! (`rewrite/job.rs`), which [`Writer::rewrite`] runs between uploads.
//!
//! The work to do is in the manifest's `rewrites`, so that the next master continues it: `late` is the range of the log
//! that a late upload has left, `omitted` has the topics whose records were skipped, and `unchecked` has the *places*
//! (a span, or all restore packs) that may have records to erase. `Writer::jobs` has only what this master is running,
//! and when it retries the tasks that have failed.
pub(crate) mod contents;
mod erase;
mod fill;
mod job;
mod repack;
mod repair;
mod replace;

use super::jobs::{OptInInputs, Running, Task};
use super::writer::{Command, Writer};
use crate::error::{Result, TierError};
use crate::format::object::ObjectId;
use crate::host::{ERASURE_FAULT, Progress, Retention};
use crate::lost::is_of_snapshot;
use crate::manifest::change::Change;
use crate::manifest::rewrites::Place;
use crate::manifest::rewriting::Rewrite;
use crate::manifest::state::State;
use job::Job;
use std::time::{Duration, Instant};
use tokio::task::JoinSet;
use tracing::{info, warn};
use uringmq_base::units::HOUR_MS;

/// In one step, the writer starts commands of a job for at most this long.
const SLICE: Duration = Duration::from_millis(100);
/// A task that has met a lost object waits for a repair, or for this multiple of `tieredStoreGroupCommitTimeout`.
const LOSS_PERIODS: u32 = 120;
/// The maximum number of spans that one job checks.
const CHECKS_MAX: usize = 64;
/// This many new deletions cause a search of the restore packs before its hour. The manifest holds them until then.
const UNSEARCHED_DELETIONS_MAX: usize = 512;
const LATE_FAULT: &str = "tierLateUpload";

/// Repairs go in log order, because each also replaces the later lost packs of its span.
fn repair_order(id: &ObjectId) -> (u64, u64, u64) {
    (id.log_offset, id.claim, id.serial)
}

impl Writer {
    /// Starts or serves a job. Returns whether there was one.
    pub(crate) async fn rewrite(&mut self, progress: &Progress) -> Result<bool> {
        // A new claim can come with a rewind, after which the job's packs would not fit the manifest. Dropping the job
        // cancels it.
        if self.jobs.named_from().is_some_and(|named| named.claim != self.namer.claim) {
            self.jobs.running = None;
        }
        self.follow_opt_ins(progress).await?;
        let state = self.state();
        // Only closed spans can be rewritten.
        self.close_span_if(!state.open.is_empty() && state.rewrites.unchecked.contains_key(&Place::OpenSpan)).await?;
        let Some(mut job) = self.jobs.running.take().or_else(|| self.start_job()) else { return Ok(false) };
        let deadline = Instant::now() + SLICE;
        // While uploads are waiting for their commit, run only the commands that are ready.
        while Instant::now() < deadline && (self.uploads.is_empty() || !job.commands.is_empty()) {
            match tokio::time::timeout_at(deadline.into(), job.commands.recv_async()).await {
                Ok(Ok(command)) => command(self).await,
                _ => break,
            }
            if let Some(error) = self.jobs.failed_commit.take() {
                return Err(error);
            }
        }
        // The job's task owns the only sender, so the channel closes when that task ends.
        if job.commands.is_disconnected() {
            let outcome = job.outcome.join_next().await.and_then(|joined| joined.ok());
            let panicked = || Err(TierError::File("the task has panicked".into()));
            self.end_job(job.task, outcome.unwrap_or_else(panicked), progress).await?;
        } else {
            self.jobs.running = Some(job);
        }
        Ok(true)
    }

    /// Completes the late upload, including that of a topic which has only just opted in.
    pub(crate) async fn finish_late_upload(&mut self) -> Result<()> {
        let progress = self.host.progress().await?;
        self.jobs.last_opt_in_search = None;
        self.jobs.failed.remove(&Task::UploadLate);
        self.follow_opt_ins(&progress).await?;
        while !self.state().rewrites.late.is_empty() {
            if !self.rewrite(&progress).await? || self.jobs.failed.contains_key(&Task::UploadLate) {
                return Err(TierError::Unavailable("it lacks earlier messages of a topic that has opted in".into()));
            }
        }
        Ok(())
    }

    /// Whether packs may still have records to erase, apart from those that a lost object keeps from being read.
    pub(crate) fn is_erasing(&self) -> bool {
        let is_blocked = |place| self.jobs.failed.get(&Task::Erase(place)).is_some_and(|(_, error)| error.is_loss());
        self.jobs.running.is_some() || self.state().rewrites.unchecked.keys().any(|place| !is_blocked(*place))
    }

    /// Starts the late upload of omitted topics that have opted in, and forgets those that no longer exist.
    async fn follow_opt_ins(&mut self, progress: &Progress) -> Result<()> {
        let state = self.state();
        let inputs = OptInInputs {
            topics_version: progress.topics_version,
            default_hours: progress.default_hours,
            commit: state.number,
        };
        if self.jobs.last_opt_in_search.is_some_and(|(known, at)| known == inputs && at.elapsed() < progress.period) {
            return Ok(());
        }
        self.jobs.last_opt_in_search = Some((inputs, Instant::now()));
        let topics = Vec::from_iter(state.rewrites.omitted.keys().cloned());
        let mut opted_in = Vec::new();
        let mut vanished = Vec::new();
        for (topic, retention) in topics.clone().into_iter().zip(self.host.retentions(topics).await?) {
            match retention {
                Retention::Hours(0) => {}
                // The broker no longer has the topic, but its records or their copies may still have to be erased.
                Retention::Unknown if state.topics.contains_key(&topic) || !state.rewrites.unchecked.is_empty() => {}
                Retention::Unknown => vanished.push(topic),
                _ => opted_in.push(topic),
            }
        }
        if !opted_in.is_empty() {
            info!(topics = opted_in.join(", "), "uploading the earlier messages of topics that no longer opt out");
            // A running late upload would commit its progress past records that it has skipped for these topics.
            self.jobs.running = None;
            self.commit(vec![Change::Rewrite(Rewrite::OptedIn(opted_in))], Vec::new()).await?;
        }
        if !vanished.is_empty() {
            self.commit(vec![Change::Rewrite(Rewrite::Vanished(vanished))], Vec::new()).await?;
        }
        Ok(())
    }

    /// The tasks that can start, the most urgent first.
    fn due_tasks(&mut self) -> Vec<Task> {
        let state = self.state();
        // The next snapshot replaces a lost one, so that needs no job.
        let lost = self.replica.lost.objects();
        let mut lost = Vec::from_iter(lost.iter().filter(|object| !is_of_snapshot(object)).map(|object| object.id));
        lost.sort_by_key(repair_order);
        self.forget_obsolete_failures(&state, &lost);
        let are_restore_packs_due = self.are_restore_packs_due(&state);
        let is_ready = |place: &&Place| match **place {
            Place::RestorePacks => are_restore_packs_due,
            // The sweep comes first, because it may drop whole packs, which then need no rewrite.
            Place::Span(log_end) => erase::span_ending(&state, log_end).is_none_or(|span| !span.needs_sweep),
            // `Writer::rewrite` closes it, which moves its check to the new span.
            Place::OpenSpan => false,
        };
        // An operator waits for a purge, so its erasures come before a late upload.
        let is_purging = state.undo.is_purging && self.is_erasing();
        let late = if state.rewrites.late.is_empty() || is_purging { None } else { Some(Task::UploadLate) };
        let erasures = state.rewrites.unchecked.keys().filter(is_ready).copied().map(Task::Erase);
        let tasks = lost.into_iter().map(Task::Repair).chain(late).chain(erasures);
        tasks.filter(|task| self.jobs.is_due(*task)).take(CHECKS_MAX).collect()
    }

    /// If a failed task is no longer needed, forgets all failures. A lost object was then put back or has expired,
    /// which can unblock the other tasks. `lost` must be sorted by [`repair_order`].
    fn forget_obsolete_failures(&mut self, state: &State, lost: &[ObjectId]) {
        let is_needed = |task: &Task| match task {
            Task::Repair(id) => lost.binary_search_by_key(&repair_order(id), repair_order).is_ok(),
            Task::UploadLate => !state.rewrites.late.is_empty(),
            Task::Erase(place) => state.rewrites.unchecked.contains_key(place),
        };
        if !self.jobs.failed.keys().all(is_needed) {
            self.jobs.failed.clear();
            self.report_jobs();
        }
    }

    /// Whether the restore packs may be searched for records to erase. A search downloads them all, so it normally
    /// serves the deletions of an hour together.
    fn are_restore_packs_due(&mut self, state: &State) -> bool {
        let now_ms = self.host.clocks().steady_ms;
        // The manifest forgets deletions that were searched for, so count the new ones from the lowest number since.
        let deletions = state.rewrites.final_deletions.len();
        self.jobs.searched_deletions = self.jobs.searched_deletions.min(deletions);
        let has_many_new = deletions >= self.jobs.searched_deletions + UNSEARCHED_DELETIONS_MAX;
        let has_hour_passed = self.jobs.searched_ms.is_none_or(|searched_ms| now_ms - searched_ms >= HOUR_MS);
        state.undo.is_purging || has_many_new || has_hour_passed
    }

    /// Starts the most urgent task. An erasure of spans also gets the other due places, since most need no rewrite.
    fn start_job(&mut self) -> Option<Running<Command>> {
        let tasks = self.due_tasks();
        let task = *tasks.first()?;
        let place_of = |task| if let Task::Erase(place) = task { Some(place) } else { None };
        let places = Vec::from_iter(tasks.into_iter().filter_map(place_of));
        let (job, commands) = Job::of(self);
        let run = async move {
            let outcome = match task {
                Task::Repair(id) => job.repair(id).await,
                Task::UploadLate => job.upload_late().await,
                Task::Erase(Place::RestorePacks) => job.erase_restore_packs().await,
                Task::Erase(_) => job.erase_spans(places).await,
            };
            if let Err(error) = &outcome {
                job.replica.report_loss(error).await;
            }
            outcome
        };
        Some(Running { task, named_from: self.namer, commands, outcome: JoinSet::from_iter([run]) })
    }

    async fn end_job(&mut self, task: Task, outcome: Result<()>, progress: &Progress) -> Result<()> {
        // Retention keeps the segments that a late upload needs. If that upload cannot succeed, the disk would fill up,
        // so it is marked as *stalled*, and retention no longer waits.
        let stalls = task == Task::UploadLate && outcome.as_ref().is_err_and(|error| !error.is_transient());
        self.jobs.failed.remove(&task);
        match (task, outcome) {
            // Other tasks may have failed because of the object that is now repaired.
            (Task::Repair(_), Ok(())) => self.jobs.failed.clear(),
            (Task::Erase(Place::RestorePacks), Ok(())) => {
                self.jobs.searched_ms = Some(self.host.clocks().steady_ms);
                self.jobs.searched_deletions = self.state().rewrites.final_deletions.len();
            }
            // After a conflict with the writer's commits, the task simply starts again.
            (_, Ok(()) | Err(TierError::Conflict | TierError::Stopping)) => {}
            (_, Err(error)) => {
                warn!(?task, %error, "failed to replace objects of the tier; retrying later");
                let periods = if error.is_loss() { LOSS_PERIODS } else { 1 };
                self.jobs.failed.insert(task, (Instant::now() + progress.period * periods, error));
            }
        }
        self.report_jobs();
        if stalls && !self.state().rewrites.is_late_stalled {
            self.commit(vec![Change::Rewrite(Rewrite::Stalled)], Vec::new()).await?;
        }
        Ok(())
    }

    /// Failed repairs are left out, because the list of lost objects shows them.
    fn report_jobs(&self) {
        let late = self.jobs.failed.get(&Task::UploadLate);
        let late =
            late.map(|(_, error)| format!("the tier lacks earlier messages that the disk has; retrying: {error}"));
        self.host.report(LATE_FAULT, late);
        let erasures = self.jobs.failed.iter().filter(|(task, _)| matches!(task, Task::Erase(_)));
        let erasures =
            erasures.map(|(_, (_, error))| format!("expired or deleted data may stay in the tier; retrying: {error}"));
        self.host.report(ERASURE_FAULT, erasures.min());
    }
}
