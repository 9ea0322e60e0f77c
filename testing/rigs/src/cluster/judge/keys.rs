//! Checks for the cluster rig that each read of a key returns its last acknowledged value, or that of a later
//! indeterminate change. A read does not prove a value durable, because a master shows changes before its slaves have
//! them.
//!
//! A *key* is one row of a broker's tables, such as a topic or a lock. A change is *indeterminate* if it was not
//! acknowledged, and so may or may not have taken effect.
use super::timeline::Timeline;
use super::{Judge, ToleratedAnomaly};
use crate::cluster::operation::{ABSENT, Action, Operation, RESET_PENDING, Workload};

pub(super) fn check(judge: &mut Judge<'_>, history: &[&Operation]) {
    let mut possible = vec![ABSENT];
    // The operations to print with a violation: all changes, and the first read of each epoch.
    let mut evidence: Vec<&Operation> = Vec::new();
    for (index, &operation) in history.iter().enumerate() {
        let value = operation.value.as_str();
        if operation.action != Action::Read {
            possible.retain(|old| !operation.is_acknowledged() && *old != value);
            possible.push(value);
            evidence.push(operation);
        } else if !possible.contains(&value) {
            let what = match (operation.workload, value) {
                (Workload::Locks, ABSENT) => "the queue has two holders".to_owned(),
                _ => format!("read '{value}', but expected one of {possible:?}"),
            };
            let is_undone = is_unpolled(judge.timeline, &history[..index], operation);
            let excuse = is_undone.then_some(ToleratedAnomaly::Unpolled);
            evidence.push(operation);
            judge.violation_unless(excuse, &what, &evidence);
            possible.push(value);
        } else if evidence.last().is_some_and(|last| last.call.epoch != operation.call.epoch) {
            evidence.push(operation);
        }
    }
}

/// Whether polling explains an unexpected `read`, which must be the first at a new master. That master has no locks,
/// may not know that a reset is pending, and has any value that the key had since its last poll.
fn is_unpolled(timeline: &Timeline<'_>, earlier: &[&Operation], read: &Operation) -> bool {
    let Some(last) = earlier.last().filter(|last| timeline.may_lack(last, last, read)) else { return false };
    if read.workload == Workload::Locks {
        return read.value == ABSENT;
    }
    for operation in earlier.iter().rev() {
        if stored(&operation.value) == stored(&read.value)
            || operation.value.strip_suffix(RESET_PENDING) == Some(&read.value)
        {
            return true;
        }
        if operation.is_acknowledged() && !timeline.may_lack(last, operation, read) {
            return false;
        }
    }
    false
}

/// A user's value without the result of its trial send. During a failover, another broker than the one that was read
/// may judge that send, and polling lets their users differ.
fn stored(value: &str) -> &str {
    value.strip_suffix(", can send").or_else(|| value.strip_suffix(", cannot send")).unwrap_or(value)
}
