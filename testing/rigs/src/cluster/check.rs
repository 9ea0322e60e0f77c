//! Checks the sends and pulls in the history of the cluster rig against the final state of the replicas. The checker
//! sends no requests and reads no files. Its invariants:
//!
//! - The final master satisfies the rules of a [`Ledger`], and no consumer received an altered message.
//! - No two brokers acknowledge messages in the same epoch. The evidence is the epoch that each broker reports, the
//!   epoch that contains the message's log offset, and the master that the controllers named.
//! - All replicas have the same messages at the same queue offsets, and the same epochs wherever their logs are
//!   compared byte by byte. Only a master forgets the epochs of expired segments.
//! - Every acknowledged message was consumed. Every consumed message is in the final log.
//! - A consumer never resumes before an offset that it committed more than one window before its last commit. A period
//!   in which it could not commit, because no broker was serving, counts as at most one second: slaves copy offsets
//!   only from a master.
use super::history::{Event, NO_EPOCH, Outcome};
use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};
use uringmq_bench::support::ledger::{Ledger, Queue};

/// A gap between two offset commits counts as at most this long, so that an outage does not use up `window_ms`.
const GAP_MAX_MS: i64 = 1000;

pub(super) struct Rules {
    /// Whether every acknowledged message must survive a failover. If false, lost messages, including consumed ones,
    /// are counted but are not violations.
    pub(super) nothing_lost: bool,
    /// A resuming consumer may lose the offset commits of this many milliseconds before its last commit. Checked only
    /// with `nothing_lost`, because otherwise a partitioned master keeps accepting commits.
    pub(super) window_ms: i64,
    /// The log offset from which every replica must still have its commit log.
    pub(super) log_start: i64,
}

/// The final state of a replica, after all faults are healed.
#[derive(Clone, Debug, Default, PartialEq)]
pub(super) struct Replica {
    /// Each epoch with its half-open range of commit log offsets: `(epoch, start, end)`.
    pub(super) epochs: Vec<(i32, i64, i64)>,
    pub(super) queues: Vec<Queue>,
}

#[derive(Debug, Default)]
pub(super) struct Verdict {
    pub(super) ledger: Ledger,
    pub(super) failed: u64,
    pub(super) unknown: u64,
    /// When each lost message was acknowledged, in Unix milliseconds, ascending.
    pub(super) lost_at_ms: Vec<i64>,
    /// Sends with an unknown outcome whose message was stored. `failed_stored` counts the same for rejected sends.
    pub(super) unknown_stored: u64,
    pub(super) failed_stored: u64,
    /// Deliveries of messages that had already been consumed.
    pub(super) redelivered: u64,
    /// Messages that were acknowledged and are in the log, but were never consumed.
    pub(super) unconsumed: u64,
    /// Consumed messages that the final log does not have at the offset where they were consumed.
    pub(super) vanished: u64,
    /// The furthest that a consumer resumed behind its last commit, in messages.
    pub(super) back_max: i64,
}

/// Checks the history of a run. `replicas` is indexed by broker number, and `master` is the number of the final master.
pub(super) fn check(events: &[Event], replicas: &[Replica], master: usize, rules: &Rules) -> Verdict {
    let mut verdict = Verdict::default();
    verdict.ledger.tolerates_loss = !rules.nothing_lost;
    let last = &replicas[master];
    same_replicas(replicas, master, rules.log_start, &mut verdict.ledger);
    sends(events, last, &mut verdict);
    alterations(events, &mut verdict.ledger);
    epochs(events, last, &mut verdict.ledger);
    consumed(events, last, rules, &mut verdict);
    check_offset_regressions(events, rules, &mut verdict);
    verdict
}

fn same_replicas(replicas: &[Replica], master: usize, log_start: i64, ledger: &mut Ledger) {
    let of_master = &replicas[master];
    let unexpired =
        |replica: &Replica| Vec::from_iter(replica.epochs.iter().filter(|(.., end)| *end > log_start).copied());
    for (index, replica) in replicas.iter().enumerate() {
        if unexpired(replica) != unexpired(of_master) {
            let (here, there) = (&replica.epochs, &of_master.epochs);
            ledger.violation(format!("broker {index} has the epochs {here:?}, the master {there:?}"));
        }
        for (queue, (mine, its)) in replica.queues.iter().zip(&of_master.queues).enumerate() {
            if mine == its {
                continue;
            }
            let differs = mine.ids.iter().zip(&its.ids).position(|(a, b)| a != b);
            ledger.violation(format!(
                "queue {queue} of broker {index} has {} messages from offset {}, the master's {} from {}; the first that differs: {:?}",
                mine.ids.len(),
                mine.start,
                its.ids.len(),
                its.start,
                differs.map(|at| mine.start + at as i64)
            ));
        }
    }
}

fn sends(events: &[Event], last: &Replica, verdict: &mut Verdict) {
    let ledger = &mut verdict.ledger;
    for queue in &last.queues {
        ledger.stored(queue);
    }
    for event in events {
        let Event::Send { id, done_ms, queue, broker, epoch, outcome, .. } = event else { continue };
        match outcome {
            Outcome::Failed { .. } => {
                verdict.failed += 1;
                verdict.failed_stored += u64::from(ledger.is_stored(*id));
            }
            Outcome::Unknown { .. } => {
                verdict.unknown += 1;
                verdict.unknown_stored += u64::from(ledger.is_stored(*id));
            }
            Outcome::Acknowledged { offset, .. } => {
                let queue = &last.queues[*queue as usize];
                ledger.acknowledged(queue, *offset, *id, format_args!("broker {broker} in epoch {epoch}"));
                if !ledger.is_stored(*id) {
                    verdict.lost_at_ms.push(*done_ms);
                }
            }
        }
    }
    verdict.lost_at_ms.sort();
}

fn alterations(events: &[Event], ledger: &mut Ledger) {
    let mut fault = "no fault";
    for event in events {
        match event {
            Event::Fault { what, .. } | Event::Detail { what, .. } => fault = what,
            Event::Altered { broker, how, .. } => ledger.violation(format!("after {fault}: at broker {broker}, {how}")),
            _ => {}
        }
    }
}

fn epochs(events: &[Event], last: &Replica, ledger: &mut Ledger) {
    let mut masters: BTreeMap<i32, BTreeSet<usize>> = BTreeMap::new();
    for event in events {
        match event {
            Event::Master { epoch, broker, .. } => drop(masters.entry(*epoch).or_default().insert(*broker)),
            Event::Send { broker, epoch, queue, id, outcome: Outcome::Acknowledged { offset, phy }, .. } => {
                masters.entry(*epoch).or_default().insert(*broker);
                // Skip lost messages: a later epoch may have reused their log offset.
                if last.queues[*queue as usize].has(*offset, *id) {
                    let phy = *phy as i64;
                    let containing = last.epochs.iter().find(|(_, start, end)| (*start..*end).contains(&phy));
                    if let Some((epoch, ..)) = containing {
                        masters.entry(*epoch).or_default().insert(*broker);
                    }
                }
            }
            _ => {}
        }
    }
    for (epoch, brokers) in masters.into_iter().filter(|(epoch, brokers)| *epoch != NO_EPOCH && brokers.len() > 1) {
        ledger.violation(format!("brokers {brokers:?} were masters of epoch {epoch}"));
    }
}

fn consumed(events: &[Event], last: &Replica, rules: &Rules, verdict: &mut Verdict) {
    let mut seen: HashSet<u64> = HashSet::new();
    for event in events {
        let Event::Pull { queue, broker, epoch, found, .. } = event else { continue };
        for (offset, id) in found {
            verdict.redelivered += u64::from(!seen.insert(*id));
            if last.queues[*queue as usize].has(*offset, *id) {
                continue;
            }
            verdict.vanished += 1;
            if rules.nothing_lost {
                verdict.ledger.violation(format!(
                    "message {id}, consumed at offset {offset} of queue {queue} from broker {broker} in epoch {epoch}, is not in the log"
                ));
            }
        }
    }
    for event in events {
        let Event::Send { id, queue, outcome: Outcome::Acknowledged { offset, .. }, .. } = event else { continue };
        if last.queues[*queue as usize].has(*offset, *id) && !seen.contains(id) {
            verdict.unconsumed += 1;
            verdict.ledger.violation(format!("message {id}, at offset {offset} of queue {queue}, was never consumed"));
        }
    }
}

fn check_offset_regressions(events: &[Event], rules: &Rules, verdict: &mut Verdict) {
    // All three maps are keyed by queue. `commits` holds (virtual time, offset) pairs, where virtual time skips periods
    // without commits. `clocks` holds the virtual and real time of the last commit. `next` holds the offset after the
    // last record read since the consumer resumed.
    let mut commits: HashMap<u32, Vec<(i64, i64)>> = HashMap::new();
    let mut clocks: HashMap<u32, (i64, i64)> = HashMap::new();
    let mut next: HashMap<u32, i64> = HashMap::new();
    let window_ms = rules.window_ms;
    for event in events {
        match event {
            Event::Commit { at_ms, queue, offset, .. } => {
                let (clock, before) = clocks.get(queue).copied().unwrap_or((0, *at_ms));
                let clock = clock + (at_ms - before).min(GAP_MAX_MS);
                clocks.insert(*queue, (clock, *at_ms));
                commits.entry(*queue).or_default().push((clock, *offset));
            }
            Event::Resume { queue, offset, broker, .. } => {
                let of_queue = commits.entry(*queue).or_default();
                let newest = of_queue.last().copied().unwrap_or_default();
                let old = of_queue.iter().filter(|(at, _)| *at <= newest.0 - window_ms);
                let safe = old.map(|(_, offset)| *offset).max();
                verdict.back_max = verdict.back_max.max(newest.1 - (*offset).max(0));
                if let Some(safe) = safe.filter(|safe| rules.nothing_lost && offset < safe) {
                    verdict.ledger.violation(format!(
                        "the consumer of queue {queue} resumed at {offset} of broker {broker}, though {safe} was committed more than {window_ms} ms \
                         before its last commit"
                    ));
                }
                // Drop the commits that the broker lost, so that they are not reported again at the next resume.
                of_queue.retain(|(_, committed)| committed <= offset);
                next.remove(queue);
            }
            Event::Pull { queue, broker, found, .. } => {
                for (offset, _) in found {
                    if let Some(before) = next.insert(*queue, offset + 1).filter(|before| offset < before) {
                        verdict.ledger.violation(format!(
                            "broker {broker} gave the consumer of queue {queue} offset {offset} after {}",
                            before - 1
                        ));
                    }
                }
            }
            _ => {}
        }
    }
}

#[cfg(test)]
mod tests;
