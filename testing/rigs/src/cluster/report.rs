//! Prints the statistics of a run of the cluster rig, from its history and the checkers' results.
use super::check::Verdict;
use super::history::{Event, Outcome};
use super::judge::Findings;
use super::operation::Workload;
use std::collections::BTreeMap;

/// Maximum number of violations printed per workload.
const PRINTED_MAX: usize = 3;

/// A fault that should cause a failover. `took_ms` is the time until another broker acknowledged a send that began
/// after the fault, or `None` if none did before the next fault.
struct Change {
    kind: &'static str,
    at_ms: i64,
    took_ms: Option<i64>,
}

fn changes(events: &[Event]) -> Vec<Change> {
    let mut changes = Vec::new();
    let mut open: Option<(Change, usize)> = None;
    for event in events {
        match event {
            Event::Fault { at_ms, kind, broker, of_master, .. } => {
                changes.extend(open.take().map(|(change, _)| change));
                if *of_master && let Some(master) = *broker {
                    open = Some((Change { kind, at_ms: *at_ms, took_ms: None }, master));
                }
            }
            Event::Send { begun_ms, done_ms, broker, outcome: Outcome::Acknowledged { .. }, .. } => {
                if let Some((change, before)) = &mut open
                    && broker != before
                    && *begun_ms >= change.at_ms
                    && change.took_ms.is_none()
                {
                    change.took_ms = Some(done_ms - change.at_ms);
                }
            }
            _ => {}
        }
    }
    changes.extend(open.map(|(change, _)| change));
    changes
}

/// Returns the nearest-rank quantile `share` (0 to 1) of `sorted`, or 0 if it is empty.
pub(super) fn quantile(sorted: &[i64], share: f64) -> i64 {
    let at = (sorted.len() as f64 * share).ceil() as usize;
    sorted.get(at.max(1) - 1).copied().unwrap_or_default()
}

/// For each kind of fault, how often it was injected, and how often another broker became master before the next fault.
fn failovers(events: &[Event]) -> BTreeMap<&'static str, (u32, u32)> {
    let (mut counts, mut cause, mut master) = (BTreeMap::<_, (u32, u32)>::new(), "no fault", None);
    for event in events {
        match event {
            Event::Fault { kind, .. } => {
                cause = kind;
                counts.entry(cause).or_default().0 += 1;
            }
            Event::Master { broker, .. } => {
                let previous = master.replace(broker);
                if previous.is_some_and(|old| old != broker) {
                    counts.entry(cause).or_default().1 += 1;
                }
            }
            _ => {}
        }
    }
    counts
}

pub(super) fn print_failovers(events: &[Event], seed: u64) {
    let counts = failovers(events);
    println!("seed {seed}: {} failovers", counts.values().map(|(_, failovers)| failovers).sum::<u32>());
    for (kind, (faults, failovers)) in &counts {
        println!("  {kind}: {faults} faults, {failovers} failovers");
    }
}

pub(super) fn print_state(workload: Workload, findings: &Findings) {
    let Findings { acknowledged, indeterminate, excused, violations } = findings;
    let counts = Vec::from_iter(acknowledged.iter().map(|(action, count)| format!("{count} {action:?}"))).join(", ");
    println!(
        "{workload:?}: {counts}; {indeterminate} indeterminate, {} excused, {} violations",
        excused.values().sum::<usize>(),
        violations.len()
    );
    for (excuse, count) in excused {
        println!("  excused: {count} {}", excuse.text());
    }
    violations.iter().take(PRINTED_MAX).for_each(|text| println!("VIOLATION: {text}"));
}

pub(super) fn print_messages(events: &[Event], verdict: &Verdict) {
    let counts = &verdict.ledger.counts;
    println!(
        "sends: {} acknowledged, {} failed ({} stored after all), {} unknown ({} stored)",
        counts.acknowledged, verdict.failed, verdict.failed_stored, verdict.unknown, verdict.unknown_stored
    );
    println!(
        "lost {}, misplaced {}, twice in the log {}; consumers: {} redelivered, {} never consumed, {} consumed and gone, back by {} at most",
        counts.lost,
        counts.misplaced,
        counts.duplicated,
        verdict.redelivered,
        verdict.unconsumed,
        verdict.vanished,
        verdict.back_max
    );
    let changes = changes(events);
    let mut kinds: BTreeMap<&str, (Vec<i64>, u32)> = BTreeMap::new();
    for change in &changes {
        let of_kind = kinds.entry(change.kind).or_default();
        match change.took_ms {
            Some(took) => of_kind.0.push(took),
            None => of_kind.1 += 1,
        }
    }
    for (kind, (mut took, none)) in kinds {
        took.sort();
        println!(
            "{kind}: {} changes of the master, first acknowledged after p50 {} ms, p99 {} ms, max {} ms; {none} faults without a change",
            took.len(),
            quantile(&took, 0.5),
            quantile(&took, 0.99),
            took.last().copied().unwrap_or_default()
        );
    }
    losses(verdict, &changes);
    verdict.ledger.reports.iter().for_each(|text| println!("VIOLATION: {text}"));
}

/// Prints, for each fault, how many acknowledged messages were lost and when they were acknowledged.
fn losses(verdict: &Verdict, changes: &[Change]) {
    for (index, change) in changes.iter().enumerate() {
        // A fault is charged with the lost messages acknowledged before it, and with those that a partitioned master
        // acknowledged until the failover.
        let from = index
            .checked_sub(1)
            .map_or(i64::MIN, |before| changes[before].at_ms + changes[before].took_ms.unwrap_or(0));
        let next = changes.get(index + 1);
        let of: Vec<i64> = verdict
            .lost_at_ms
            .iter()
            .copied()
            .filter(|at| {
                *at > from
                    && next.is_none_or(|next| *at <= change.at_ms + change.took_ms.unwrap_or(next.at_ms - change.at_ms))
            })
            .collect();
        if let (Some(first), Some(last)) = (of.first(), of.last()) {
            println!(
                "{}: {} acknowledged messages lost, the first acknowledged {} ms before the fault, the last {} ms after it",
                change.kind,
                of.len(),
                change.at_ms - first,
                last - change.at_ms
            );
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cluster::history::Impact;

    #[test]
    fn the_time_to_a_new_master_ends_with_another_brokers_acknowledgement() {
        let fault = |at_ms| Event::Fault {
            at_ms,
            kind: "kill",
            what: String::new(),
            broker: Some(0),
            of_master: true,
            impact: Impact::Crash,
        };
        let send = |begun_ms, broker, outcome| Event::Send {
            id: 1,
            begun_ms,
            done_ms: begun_ms + 5,
            queue: 0,
            broker,
            epoch: 1,
            outcome,
        };
        let good = Outcome::Acknowledged { offset: 0, phy: 0 };
        let events = [
            fault(100),
            send(110, 0, good.clone()),
            send(120, 1, Outcome::Failed { code: 1 }),
            send(200, 1, good.clone()),
            send(300, 1, good),
            fault(1000),
        ];
        let took: Vec<_> = changes(&events).iter().map(|change| change.took_ms).collect();
        assert_eq!(took, [Some(105), None]);
    }

    #[test]
    fn quantiles_use_the_nearest_rank() {
        assert_eq!(quantile(&[], 0.5), 0);
        assert_eq!([0.5, 0.99].map(|share| quantile(&[1, 2, 3, 4], share)), [2, 4]);
        assert_eq!(quantile(&(1..=100).collect::<Vec<_>>(), 0.99), 99);
    }
}
