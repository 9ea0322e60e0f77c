//! Checks the operations that the workloads of the cluster rig recorded. The checker sends no requests and reads no
//! clock.
//!
//! A *workload* is a client that changes and reads one kind of state, such as topics or timers. Its operations are
//! grouped by key, which stands for a row of a table or for a message, and a child module checks each key's history. An
//! operation that was not acknowledged is *indeterminate*: it may or may not have taken effect. An anomaly that the
//! broker does not promise to prevent is counted as a [`ToleratedAnomaly`], and any other is a violation.
mod deliveries;
mod keys;
mod pops;
mod resends;
mod retained;
#[cfg(test)]
mod tests;
mod timeline;

use super::history::Event;
use super::operation::{Action, Operation, Workload};
use std::collections::BTreeMap;
use timeline::Timeline;
use uringmq_bench::support::ledger::Queue;

/// Maximum number of operations printed with a violation.
const EVIDENCE_MAX: usize = 12;

/// The reason why an anomaly is tolerated instead of counted as a violation.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum ToleratedAnomaly {
    InFlight,
    Unpolled,
}

impl ToleratedAnomaly {
    /// Returns the description that the report prints after the count of such anomalies.
    pub(super) fn text(self) -> &'static str {
        match self {
            ToleratedAnomaly::InFlight => "repeats of what was in flight in a crash",
            ToleratedAnomaly::Unpolled => "changes that a new master without a state log had not polled",
        }
    }
}

/// The outcome of one workload.
#[derive(Debug, Default)]
pub(super) struct Findings {
    pub(super) acknowledged: BTreeMap<Action, usize>,
    pub(super) indeterminate: usize,
    pub(super) excused: BTreeMap<ToleratedAnomaly, usize>,
    pub(super) violations: Vec<String>,
}

struct Judge<'a> {
    timeline: &'a Timeline<'a>,
    findings: Findings,
}

impl Judge<'_> {
    /// Records a violation with its timeline. `evidence` must end with the operation that reveals the violation.
    fn violation(&mut self, what: &str, evidence: &[&Operation]) {
        let Some(last) = evidence.last() else { return };
        let evidence = &evidence[evidence.len().saturating_sub(EVIDENCE_MAX)..];
        let mut lines = self.timeline.context(evidence[0].call.begun_ms, last.call.done_ms);
        lines.extend(evidence.iter().map(|operation| (operation.call.begun_ms, operation.to_string())));
        lines.sort_by_key(|(at_ms, _)| *at_ms);
        let lines = Vec::from_iter(lines.into_iter().map(|(_, line)| line)).join("\n    ");
        self.findings.violations.push(format!("{:?} {}: {what}\n    {lines}", last.workload, last.key));
    }

    fn violation_unless(&mut self, excuse: Option<ToleratedAnomaly>, what: &str, evidence: &[&Operation]) {
        match excuse {
            Some(excuse) => *self.findings.excused.entry(excuse).or_default() += 1,
            None => self.violation(what, evidence),
        }
    }
}

fn operations_of(events: &[Event], workload: Workload) -> Vec<&Operation> {
    Vec::from_iter(events.iter().filter_map(|event| match event {
        Event::State(operation) if operation.workload == workload => Some(operation),
        _ => None,
    }))
}

/// Says what is wrong with the `queue` that one broker has replayed of a workload's retained topic.
pub(super) fn judge_replay(events: &[Event], workload: Workload, queue: &Queue) -> Option<String> {
    retained::check_replay(&operations_of(events, workload), queue)
}

pub(super) fn judge(events: &[Event], workload: Workload) -> Findings {
    let mut judge = Judge { timeline: &Timeline::of(events), findings: Findings::default() };
    let all = operations_of(events, workload);
    let mut by_key = BTreeMap::<usize, Vec<&Operation>>::new();
    for operation in &all {
        by_key.entry(operation.key).or_default().push(operation);
        if operation.is_acknowledged() {
            *judge.findings.acknowledged.entry(operation.action).or_default() += 1;
        } else {
            judge.findings.indeterminate += 1;
        }
    }
    use Workload::*;
    let check = match workload {
        Topics | Groups | Users | Offsets | Modes | Locks => keys::check,
        Timers | NewTopicTimers | Delays | Transactions => deliveries::check,
        Pops | OrderedPops => pops::check,
        Resends => resends::check,
        Backlog | Purges => retained::check,
    };
    if workload.retained_topic().is_some() {
        check(&mut judge, &all);
    } else {
        for history in by_key.values() {
            check(&mut judge, history);
        }
    }
    if workload == OrderedPops {
        pops::check_order(&mut judge, &all);
    }
    let mut findings = judge.findings;
    let missing = workload.actions().iter().filter(|action| !findings.acknowledged.contains_key(action));
    findings.violations.extend(missing.map(|action| format!("{workload:?}: {action:?} was never exercised")));
    findings
}
