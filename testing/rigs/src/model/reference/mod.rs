//! The reference model of the model rig. It does no I/O and reads no clock: it is given what clients did and saw, and
//! fails on the first observation that a correct broker could not have caused.
//!
//! [`log`] has the sent messages and the queues, and [`account`] what each group must still receive. The cluster rig
//! uses the model too, to judge timers, delays and transactions.
mod account;
mod attempts;
mod events;
mod fairness;
mod log;
#[cfg(test)]
mod tests;

pub(crate) use events::*;
pub(crate) use log::Promise;

use super::ops::{Group, Topic};
use account::GroupState;
use log::Log;

pub(crate) struct Model {
    pub(crate) log: Log,
    accounts: Vec<GroupState>,
}

impl Model {
    pub(crate) fn new() -> Self {
        Model { log: Log::default(), accounts: Group::ALL.iter().copied().map(GroupState::new).collect() }
    }

    /// The model of a broker whose tier keeps messages for longer than the run.
    pub(super) fn with_tier() -> Self {
        let mut model = Model::new();
        model.log.has_tier = true;
        model
    }

    pub(super) fn account(&self, group: Group) -> &GroupState {
        &self.accounts[group as usize]
    }

    pub(super) fn update<T>(&mut self, group: Group, change: impl FnOnce(&mut GroupState, &Log) -> T) -> T {
        change(&mut self.accounts[group as usize], &self.log)
    }

    /// Checks and records the next entry found in a queue.
    pub(crate) fn stored(&mut self, topic: Topic, queue: u32, entry: Entry, now_ms: i64) -> Result<(), Fault> {
        let delivery = self.log.append(topic, queue, entry, now_ms)?;
        self.accounts.iter_mut().for_each(|account| account.stored(delivery));
        Ok(())
    }

    pub(super) fn topic_deleted(&mut self, topic: Topic, now_ms: i64) {
        self.log.delete_topic(topic);
        self.accounts.iter_mut().for_each(|account| account.topic_deleted(topic, now_ms));
    }

    /// Records that the log expired up to offset `start`. No expired record was written after `closed_ms`.
    pub(super) fn expired(&mut self, start: u64, closed_ms: i64) {
        self.log.start = start;
        self.accounts.iter_mut().for_each(|account| account.expired(&self.log, closed_ms));
    }

    pub(super) fn killed(&mut self, now_ms: i64) {
        self.accounts.iter_mut().for_each(|account| account.killed(now_ms));
    }

    /// Records a clean stop, which saves all progress.
    pub(super) fn state_saved(&mut self) {
        self.log.state_saved();
        self.accounts.iter_mut().for_each(GroupState::state_saved);
    }

    /// Records that a killed broker had no state log, so that it resumes from its last saves.
    pub(super) fn unsaved_state_lost(&mut self, now_ms: i64) {
        self.log.unsaved_state_lost(now_ms);
        self.accounts.iter_mut().for_each(|account| account.unsaved_state_lost(now_ms));
    }

    /// Records a start of the broker or a change of a topic, after which pops may begin at any queue.
    pub(super) fn rotation_restarted(&mut self) {
        self.accounts.iter_mut().for_each(|account| account.fairness.restart());
    }
}
