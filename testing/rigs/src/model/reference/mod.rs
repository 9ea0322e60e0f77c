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

use super::counts::Counted;
use super::ops::{Attribute, Group, QUEUES_MAX, Storage, Topic};
use account::GroupState;
use log::Log;

/// When the model is asked what must have left.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Moment {
    Any,
    Expiry,
    /// Every group has received all that it can.
    Drained,
}

pub(crate) struct Model {
    pub(crate) log: Log,
    accounts: Vec<GroupState>,
    /// The entries of each group's dead-letter queue, which nobody consumes.
    dead_letters: [Vec<Entry>; Group::ALL.len()],
}

impl Model {
    pub(crate) fn new() -> Self {
        Model {
            log: Log::default(),
            accounts: Group::ALL.iter().copied().map(GroupState::new).collect(),
            dead_letters: Default::default(),
        }
    }

    pub(super) fn of(storage: Storage) -> Self {
        let mut model = Model::new();
        model.log.has_tier = storage.has_tier;
        model.log.keeps_owed = storage.keeps_owed;
        model.log.counts.add(if storage.keeps_owed { Counted::TimeUnset } else { Counted::TimeWritten }, 1);
        model
    }

    pub(super) fn account(&self, group: Group) -> &GroupState {
        &self.accounts[group as usize]
    }

    pub(super) fn update<T>(&mut self, group: Group, change: impl FnOnce(&mut GroupState, &Log) -> T) -> T {
        let result = change(&mut self.accounts[group as usize], &self.log);
        self.follow_retention();
        result
    }

    /// Brings queues and accounts into line, after a change of either. What no group needs may leave its queue, and
    /// what may have left is no longer required.
    fn follow_retention(&mut self) {
        for topic in self.log.topics() {
            for queue in 0..QUEUES_MAX {
                let owed_from = self.accounts.iter().filter_map(|account| account.first_owed(topic, queue)).min();
                self.log.allow_release(topic, queue, owed_from);
            }
        }
        let retries = self.accounts.iter_mut().map(|account| account.follow_retention(&self.log)).sum();
        self.log.counts.add(Counted::DroppedRetry, retries);
    }

    pub(super) fn set(&mut self, topic: Topic, attribute: Attribute) {
        self.log.set(topic, attribute);
        self.follow_retention();
    }

    /// Records an acknowledged purge. `known` are the entries that were readable before the request.
    pub(super) fn purged(&mut self, topic: Topic, known: &[Entry], before_ms: Option<i64>) {
        self.log.purged(topic, known, before_ms);
        self.log.counts.add(if before_ms.is_some() { Counted::PurgeByTime } else { Counted::PurgeOfAll }, 1);
        self.follow_retention();
    }

    /// Records that the broker may have applied the topic's limits to all entries found so far.
    pub(super) fn apply_limits(&mut self, topic: Topic, now_ms: i64) {
        self.log.apply_limits(topic, now_ms);
        self.follow_retention();
    }

    /// Checks and records the first offset that the broker has reported for a queue.
    pub(super) fn began_at(&mut self, topic: Topic, queue: u32, found: u64) -> Result<(), Fault> {
        self.log.began_at(topic, queue, found)?;
        self.follow_retention();
        Ok(())
    }

    /// Fails while messages that must leave were still there at the last [`Model::began_at`].
    pub(super) fn check_left(&self, now_ms: i64, moment: Moment) -> Result<(), Fault> {
        for topic in self.log.topics() {
            // Kept messages that no group has read wait for the next expiry, or until they are as old as an expired
            // segment. The rig backdates only the segments.
            let is_unread = moment != Moment::Expiry && !self.accounts.iter().any(|account| account.reads(topic));
            let is_drained = moment == Moment::Drained;
            let claims = |account: &GroupState, id| account.awaits(topic) || account.may_be_owed(id, is_drained);
            let may_be_owed = |id| is_unread || self.accounts.iter().any(|account| claims(account, id));
            self.log.check_left(topic, now_ms, may_be_owed)?;
        }
        Ok(())
    }

    /// Checks and records the next entry found in a group's dead-letter queue.
    pub(super) fn dead_lettered(&mut self, group: Group, entry: Entry) -> Result<(), Fault> {
        self.dead_letters[group as usize].push(entry);
        self.update(group, |account, _| account.dead_lettered(entry.id))
    }

    pub(super) fn dead_letter_count(&self, group: Group) -> u64 {
        self.dead_letters[group as usize].len() as u64
    }

    /// Checks the offsets and ids that pulls have found in a group's dead-letter queue, after an expiry has ended.
    pub(super) fn check_dead_letters(&self, group: Group, found: &[(u64, Id)]) -> Result<(), Fault> {
        let all_stay = self.log.keeps_owed || self.log.has_tier;
        for (offset, entry) in (0..).zip(&self.dead_letters[group as usize]) {
            let must_stay = all_stay || entry.log_offset >= self.log.start;
            if must_stay != found.contains(&(offset, entry.id)) {
                let (symptom, verb) =
                    if must_stay { (Symptom::Lost, "lacks") } else { (Symptom::NotExpired, "still has") };
                return Err(symptom.because(format!("the dead-letter queue of {group} {verb} offset {offset}")));
            }
        }
        Ok(())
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
        let expired = self.log.start..start;
        self.log.start = start;
        self.accounts.iter_mut().for_each(|account| account.expired(&self.log, closed_ms));
        self.follow_retention();

        self.log.counts.add(Counted::Expiry, 1);
        for topic in self.log.topics() {
            for queue in 0..QUEUES_MAX {
                let is_idle =
                    self.account(Group::Idle).first_owed(topic, queue) == Some(self.log.safe_from(topic, queue));
                self.log.count_kept(
                    topic,
                    queue,
                    if is_idle { Counted::KeptForIdleGroup } else { Counted::KeptForGroup },
                );
            }
        }
        if self.log.keeps_owed && !self.log.has_tier {
            let kept = self.dead_letters.iter().flatten().filter(|entry| expired.contains(&entry.log_offset));
            self.log.counts.add(Counted::KeptDeadLetter, kept.count());
        }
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
        self.follow_retention();
    }

    /// Records a start of the broker or a change of a topic, after which pops may begin at any queue.
    pub(super) fn rotation_restarted(&mut self) {
        self.accounts.iter_mut().for_each(|account| account.fairness.restart());
    }
}
