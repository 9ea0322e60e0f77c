//! The writer's record of the rewrite that is running, and of those that have to wait. A *rewrite* replaces objects of
//! the tier; a [`Task`] says what for, and a *job* is one attempt at it. `rewrite.rs` starts and ends the jobs.
use crate::error::{Result, TierError};
use crate::format::object::{Namer, ObjectId};
use crate::manifest::rewrites::Place;
use hashbrown::HashMap;
use std::time::Instant;
use tokio::task::JoinSet;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) enum Task {
    /// Replaces a missing or damaged object.
    Repair(ObjectId),
    /// Adds the earlier messages of topics whose retention was raised from 0.
    UploadLate,
    /// Removes deleted and expired records from these packs.
    Erase(Place),
}

/// Dropping it cancels the job.
pub(super) struct Running<C> {
    pub task: Task,
    /// The last object id that was allocated before the job began.
    pub named_from: Namer,
    /// The job's steps that must run in the writer's task.
    pub commands: flume::Receiver<C>,
    pub outcome: JoinSet<Result<()>>,
}

/// A topic can have opted in if one of these has changed.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) struct OptInInputs {
    pub topics_version: i64,
    pub default_hours: u32,
    pub commit: u64,
}

/// `C` is a command for the writer. It is a parameter because `writer.rs` imports this module.
pub(crate) struct Jobs<C> {
    pub(super) running: Option<Running<C>>,
    /// When each failed task is tried again, and its error.
    pub(super) failed: HashMap<Task, (Instant, TierError)>,
    /// The failure of a job's commit, which must fail the writer's step too.
    pub(super) failed_commit: Option<TierError>,
    /// The steady time at which the restore packs were last searched for records to erase.
    pub(super) searched_ms: Option<i64>,
    /// The fewest final deletions that the manifest has held since that search.
    pub(super) searched_deletions: usize,
    /// The inputs and the time of the last search for topics that have opted in.
    pub(super) last_opt_in_search: Option<(OptInInputs, Instant)>,
}

impl<C> Default for Jobs<C> {
    fn default() -> Self {
        Jobs {
            running: None,
            failed: HashMap::new(),
            failed_commit: None,
            searched_ms: None,
            searched_deletions: 0,
            last_opt_in_search: None,
        }
    }
}

impl<C> Jobs<C> {
    /// Objects with later ids may still be committed, so they are not orphans.
    pub(crate) fn named_from(&self) -> Option<Namer> {
        self.running.as_ref().map(|job| job.named_from)
    }

    pub(super) fn is_searching_restore_packs(&self) -> bool {
        self.running.as_ref().is_some_and(|job| job.task == Task::Erase(Place::RestorePacks))
    }

    pub(super) fn is_due(&self, task: Task) -> bool {
        self.failed.get(&task).is_none_or(|(retry, _)| *retry <= Instant::now())
    }
}
