//! Checks for the cluster rig that a queue loses its messages by purges alone, and that none of them returns. No fault
//! excuses a violation.
//!
//! The key of a purge is the offset at which the queue begins afterwards, and that of a read is where it began. A send
//! has the message's id as its key, and its offset as its value.
use super::Judge;
use crate::cluster::operation::{Action, Operation};
use uringmq_bench::support::ledger::Queue;

/// Where the queue may begin, after the purges so far.
#[derive(Default)]
struct Floors {
    acknowledged: usize,
    tried: usize,
}

impl Floors {
    fn follow(&mut self, operation: &Operation) {
        if operation.action != Action::Purge {
            return;
        }
        self.tried = self.tried.max(operation.key);
        if operation.is_acknowledged() {
            self.acknowledged = self.acknowledged.max(operation.key);
        }
    }

    fn objection(&self, start: usize) -> Option<String> {
        if start < self.acknowledged {
            return Some(format!("begins at {start}, so messages purged below {} have returned", self.acknowledged));
        }
        (start > self.tried).then(|| format!("begins at {start}, so it has lost its messages from {}", self.tried))
    }
}

/// Checks each read of the workload's whole history. Only the first of several equal findings is reported.
pub(super) fn check(judge: &mut Judge<'_>, history: &[&Operation]) {
    let mut floors = Floors::default();
    let mut was_wrong = false;
    for (index, operation) in history.iter().enumerate() {
        floors.follow(operation);
        if operation.action != Action::Read || !operation.is_acknowledged() {
            continue;
        }
        let objection = floors.objection(operation.key);
        if let Some(what) = &objection
            && !was_wrong
        {
            judge.violation(what, &history[..=index]);
        }
        was_wrong = objection.is_some();
    }
}

pub(super) fn check_replay(history: &[&Operation], queue: &Queue) -> Option<String> {
    let mut floors = Floors::default();
    for operation in history {
        floors.follow(operation);
    }
    if let Some(objection) = floors.objection(queue.start as usize) {
        return Some(objection);
    }
    let mut sends = history.iter().filter(|operation| operation.action == Action::Send && operation.is_acknowledged());
    let is_in_place = |id: usize, offset: i64| offset < queue.start || queue.has(offset, id as u64);
    let missing = sends.find(|send| !send.value.parse().is_ok_and(|offset| is_in_place(send.key, offset)))?;
    Some(format!("lacks the message of {missing}"))
}
