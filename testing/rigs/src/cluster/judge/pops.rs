//! Checks for the cluster rig that a popped message is redelivered until it is acknowledged, but never while invisible
//! or after the acknowledgement. The reference model cannot check this, because it needs the response to every pop.
use super::{Judge, ToleratedAnomaly};
use crate::cluster::operation::{Action, Operation, RETRY, Workload};
use crate::model::reference::CLOCK_SLACK_MS;
use std::collections::BTreeMap;

/// Whether `operation` ended within the invisible time of `pop`.
fn is_within(operation: &Operation, pop: &Operation) -> bool {
    operation.call.done_ms + CLOCK_SLACK_MS < pop.due_ms
}

/// Checks the history of one message.
pub(super) fn check(judge: &mut Judge<'_>, history: &[&Operation]) {
    let (timeline, sent) = (judge.timeline, history[0]);
    if sent.action != Action::Send {
        judge.violation("was never sent", history);
        return;
    }
    let of = |action| history.iter().copied().filter(move |operation| operation.action == action);
    if sent.is_acknowledged() && of(Action::Ack).next().is_none() {
        judge.violation("is lost: it is not acknowledged, and no pop returns it", history);
    }
    for (pop, again) in of(Action::Receive).zip(of(Action::Receive).skip(1)) {
        let ack = of(Action::Ack).find(|ack| ack.is_acknowledged() && ack.due_ms == pop.due_ms && is_within(ack, pop));
        let what = match ack {
            Some(ack) if ack.call.done_ms <= again.call.begun_ms => "was delivered again after its acknowledgement",
            _ if is_within(again, pop) => "was delivered again while it was invisible",
            _ => continue,
        };
        // An unordered pop or a revive proceeds even if replication times out. A successful ack proves that everything
        // before it was replicated.
        let is_confirmed = ack.is_some_and(|ack| ack.call.epoch == pop.call.epoch);
        let was_in_flight = if again.call.epoch == pop.call.epoch {
            again.value == RETRY && sent.call.epoch < pop.call.epoch
        } else {
            !is_confirmed
        };
        let is_excused = was_in_flight && pop.workload == Workload::Pops && timeline.is_in_crash(pop);
        let unpolled = timeline.may_lack(sent, pop, again).then_some(ToleratedAnomaly::Unpolled);
        let excuse = if is_excused { Some(ToleratedAnomaly::InFlight) } else { unpolled };
        // Stop checking: from here on the message has two copies, which the history cannot tell apart.
        judge.violation_unless(excuse, what, history);
        return;
    }
}

/// Checks the history of an ordered queue. A pop may return a message only together with all earlier unacknowledged
/// messages, and only if no other pop holds them.
pub(super) fn check_order(judge: &mut Judge<'_>, history: &[&Operation]) {
    // For each message whose ack has not been sent yet: its latest pop, or else its send.
    let mut open = BTreeMap::<usize, &Operation>::new();
    for &operation in history {
        match operation.action {
            Action::Ack => drop(open.remove(&operation.key)),
            Action::Send if operation.is_acknowledged() => drop(open.insert(operation.key, operation)),
            Action::Receive => {
                open.retain(|key, earlier| {
                    let is_freed = judge.timeline.may_lack(earlier, earlier, operation);
                    let what = match earlier.action {
                        _ if earlier.call == operation.call => return true,
                        Action::Receive if is_within(operation, earlier) && !is_freed => "the queue has two holders",
                        _ if *key < operation.key => "was delivered before an earlier message was acknowledged",
                        _ => return true,
                    };
                    judge.violation(what, &[earlier, operation]);
                    false
                });
                open.insert(operation.key, operation);
            }
            _ => {}
        }
    }
}
