//! One rule for background work that repeats and can fail, such as the save of a table.
//!
//! The first failure of a [`Task`] is a warning in the log. If the task still fails after [`LASTING`], it becomes a
//! finding, which `doctor` shows until the task succeeds. A loop that only works and sleeps is [`Shard::every`]; one
//! with its own schedule passes each outcome to [`Shard::report`].
use crate::Shard;
use std::cell::RefCell;
use std::collections::BTreeMap;
use std::fmt::Display;
use std::time::{Duration, Instant};
use tracing::{debug, warn};
use uringmq_broker_rules::findings::Level;

/// A task that has failed for this long becomes a finding.
const LASTING: Duration = Duration::from_secs(3);

/// The background work that can fail. Each task runs on one shard.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Task {
    /// Saves the store's file of this name.
    Save(&'static str),
    ApplyLimits,
    CheckDeadLetters,
    CheckDisk,
    CheckExpiringMessages,
    CheckTransactions,
    CompleteLog,
    CopyOlderData,
    ExpireLiteTopics,
    ForgetDeletions,
    RemoveTimerFiles,
    ReviewKeptFiles,
    WriteOpMessages,
}

impl Task {
    fn finding(self) -> &'static str {
        match self {
            Task::Save(file) => file,
            Task::ApplyLimits => "topicLimits",
            Task::CheckDeadLetters => "deadLetterCheck",
            Task::CheckDisk => "diskCheck",
            Task::CheckExpiringMessages => "expiryCheck",
            Task::CheckTransactions => "transactionCheck",
            Task::CompleteLog => "logCheck",
            Task::CopyOlderData => "olderData",
            Task::ExpireLiteTopics => "liteExpiry",
            Task::ForgetDeletions => "deletionExpiry",
            Task::RemoveTimerFiles => "timerFiles",
            Task::ReviewKeptFiles => "keptFiles",
            Task::WriteOpMessages => "opMessages",
        }
    }

    fn failure(self) -> String {
        let text = match self {
            Task::Save(file) => return format!("failed to save the file {file}"),
            Task::ApplyLimits => "failed to apply max.age or max.bytes",
            Task::CheckDeadLetters => "failed to look for old dead letters",
            Task::CheckDisk => "failed to estimate when the disk will be full",
            Task::CheckExpiringMessages => "failed to check for unconsumed messages that are about to expire",
            Task::CheckTransactions => "failed to check open transactions",
            Task::CompleteLog => "failed to check or complete the commit log",
            Task::CopyOlderData => "failed to copy what is older than this slave's log",
            Task::ExpireLiteTopics => "failed to expire lite topics",
            Task::ForgetDeletions => "failed to forget expired deletions",
            Task::RemoveTimerFiles => "failed to remove old timer log files",
            Task::ReviewKeptFiles => "failed to release or merge kept messages",
            Task::WriteOpMessages => "failed to record the ends of transactions",
        };
        text.to_owned()
    }
}

/// When each failing task of a shard began to fail.
#[derive(Default)]
pub struct Failures(RefCell<BTreeMap<Task, Instant>>);

#[derive(Debug, PartialEq, Eq)]
enum Failure {
    First,
    Repeated,
    Lasting,
}

impl Failures {
    fn add(&self, task: Task, now: Instant) -> Failure {
        let mut failing = self.0.borrow_mut();
        match failing.get(&task) {
            Some(since) if now - *since >= LASTING => Failure::Lasting,
            Some(_) => Failure::Repeated,
            None => {
                failing.insert(task, now);
                Failure::First
            }
        }
    }

    /// Returns whether the task had been failing.
    fn end(&self, task: Task) -> bool {
        self.0.borrow_mut().remove(&task).is_some()
    }

    pub fn has(&self, task: Task) -> bool {
        self.0.borrow().contains_key(&task)
    }
}

impl Shard {
    /// Runs `work` at once and then after each pause, until shutdown begins. `pause` is called each time, so that a
    /// changed setting takes effect.
    pub async fn every<E: Display>(
        &self,
        task: Task,
        pause: impl Fn() -> Duration,
        mut work: impl AsyncFnMut() -> Result<(), E>,
    ) {
        while !self.stopping.is_closed() {
            let outcome = work().await;
            self.report(task, &outcome);
            self.sleep(pause()).await;
        }
    }

    /// Records the outcome of one attempt at `task`. The caller must try a failed task again, or its finding stays.
    pub fn report<T>(&self, task: Task, outcome: &Result<T, impl Display>) {
        match outcome {
            Err(error) => self.report_failure(task, error),
            Ok(_) if self.failures.end(task) => self.findings.clear(task.finding()),
            Ok(_) => {}
        }
    }

    fn report_failure(&self, task: Task, error: &dyn Display) {
        let failure = task.failure();
        if self.stopping.is_closed() {
            // Shutdown interrupts work, and then makes and reports the last saves itself.
            debug!(%error, "{failure}");
            return;
        }
        match self.failures.add(task, Instant::now()) {
            Failure::First => warn!(%error, "{failure}; retrying"),
            Failure::Repeated => debug!(%error, "{failure}; retrying"),
            Failure::Lasting if matches!(task, Task::Save(_)) => {
                let text =
                    format!("{failure} ({error}); check the store's disk and directories before the next restart");
                self.findings.set(task.finding(), Level::Fault, text);
            }
            // Other work can fail merely because a peer is away, and then recovers by itself.
            Failure::Lasting => {
                let text = format!("{failure} ({error}); the broker keeps trying");
                self.findings.set(task.finding(), Level::Warning, text);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SAVE: Task = Task::Save("topics.json");

    #[test]
    fn a_failure_is_lasting_only_if_no_success_came_between() {
        let (failures, start) = (Failures::default(), Instant::now());
        assert_eq!(failures.add(SAVE, start), Failure::First);
        assert_eq!(failures.add(SAVE, start + LASTING / 2), Failure::Repeated);
        assert_eq!(failures.add(SAVE, start + LASTING), Failure::Lasting);
        assert!(failures.end(SAVE));
        assert_eq!(failures.add(SAVE, start + LASTING * 2), Failure::First);
    }

    #[test]
    fn the_success_of_one_save_does_not_end_the_failure_of_another() {
        let failures = Failures::default();
        failures.add(SAVE, Instant::now());
        assert!(!failures.end(Task::Save("checkpoint")));
        assert!(failures.has(SAVE));
    }
}
