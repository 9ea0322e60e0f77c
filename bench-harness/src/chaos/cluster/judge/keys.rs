//! A read of a key must return its last acknowledged value, or that of a later indeterminate change. A read confirms
//! nothing, because a master shows changes before its slaves have them.
use super::Judge;
use super::timeline::Timeline;
use crate::chaos::cluster::operation::{ABSENT, Action, Operation, RESET_PENDING, Workload};

pub(super) fn check(judge: &mut Judge<'_>, history: &[&Operation]) {
    let mut possible = vec![ABSENT];
    // The changes, and the first read of each epoch.
    let mut evidence: Vec<&Operation> = Vec::new();
    for &operation in history {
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
            let is_excused = older_release_allows(judge.timeline, &evidence, operation);
            evidence.push(operation);
            judge.violation_unless(is_excused, &what, &evidence);
            possible.push(value);
        } else if evidence.last().is_some_and(|last| last.call.epoch != operation.call.epoch) {
            evidence.push(operation);
        }
    }
}

/// Slaves of an older release poll for tables, so the last changes may be missing. They copy neither locks nor the
/// fact that a reset is pending.
fn older_release_allows(timeline: &Timeline<'_>, earlier: &[&Operation], read: &Operation) -> bool {
    let is_binding = |operation: &Operation| operation.action != Action::Read && operation.is_acknowledged();
    let Some(last) = earlier.iter().rfind(|operation| is_binding(operation)) else { return false };
    if last.call.epoch == read.call.epoch || !timeline.precedes_upgrade(last) {
        return false;
    }
    match read.workload {
        Workload::Locks => true,
        // The parts of these values are copied separately, so they may be of different ages.
        Workload::Topics | Workload::Users if timeline.may_be_uncopied(last) => true,
        _ => {
            let copied = earlier.iter().rposition(|change| is_binding(change) && !timeline.may_be_uncopied(change));
            let values = earlier[copied.unwrap_or(0)..].iter().map(|operation| operation.value.as_str());
            let mut values = values.chain(copied.is_none().then_some(ABSENT));
            values.any(|value| value.trim_end_matches(RESET_PENDING) == read.value.trim_end_matches(RESET_PENDING))
        }
    }
}
