//! Checks for the cluster rig that each timer, delayed or transactional message reaches its topic exactly once or
//! never, as the reference model requires.
use super::timeline::Timeline;
use super::{Judge, ToleratedAnomaly};
use crate::cluster::operation::{Action, Operation, Workload};
use crate::model::ops::Topic;
use crate::model::reference::{Entry, Fault, Model, Promise, Symptom};

/// The topic used in the reference model. The model stops at its first violation, so each message gets its own model.
const TOPIC: Topic = Topic::Orders;

/// Checks the history of one message.
pub(super) fn check(judge: &mut Judge<'_>, history: &[&Operation]) {
    let (timeline, sent) = (judge.timeline, history[0]);
    if !matches!(sent.action, Action::Send | Action::SendBack) {
        judge.violation("was never sent", history);
        return;
    }
    if let Err(fault) = replay(history) {
        let what = match fault.symptom {
            Symptom::NotStored => "is lost",
            Symptom::Early => "was delivered early",
            _ if sent.workload == Workload::Transactions => "was delivered without a commit",
            _ => "was delivered after its recall",
        };
        judge.violation(what, history);
    }
    let is_end = |operation: &&Operation| matches!(operation.action, Action::Commit | Action::Rollback);
    let ended = history.iter().copied().filter(is_end).find(|end| end.is_acknowledged());
    let copies = Vec::from_iter(history.iter().filter(|operation| operation.action == Action::Receive));
    for pair in copies.windows(2) {
        let (copy, repeat) = (pair[0], pair[1]);
        let excuse = if may_repeat(timeline, sent, ended, copy) {
            Some(ToleratedAnomaly::InFlight)
        } else if timeline.may_lack(sent, copy, repeat) || timeline.may_lack_timer(sent, repeat) {
            Some(ToleratedAnomaly::Unpolled)
        } else {
            None
        };
        judge.violation_unless(excuse, "was delivered twice", history);
    }
    if let Some(end) = ended
        && let Some(check) =
            history.iter().find(|check| check.action == Action::Check && check.call.epoch > end.call.epoch)
    {
        let excuse = timeline.may_lack(end, end, check).then_some(ToleratedAnomaly::Unpolled);
        judge.violation_unless(excuse, "was open again after its end", history);
    }
    if sent.workload == Workload::Transactions && sent.is_acknowledged() && !history.iter().any(is_end) {
        judge.violation("was never checked", history);
    }
}

fn may_repeat(timeline: &Timeline<'_>, sent: &Operation, ended: Option<&Operation>, copy: &Operation) -> bool {
    // A commit acknowledged in the same epoch as its half message is no longer in flight.
    let is_settled = ended.is_some_and(|end| end.call.epoch == sent.call.epoch);
    timeline.is_in_crash(copy) && !is_settled
}

/// Replays a message's history in the reference model, up to the first delivery.
fn replay(history: &[&Operation]) -> Result<(), Fault> {
    let mut model = Model::new();
    let sent = history[0];
    let promise = match sent.workload {
        Workload::Transactions => Promise::Withheld("it is not committed"),
        _ => Promise::Due(sent.due_ms),
    };
    let id = model.log.send(TOPIC, None, promise);
    let mut is_owed = sent.is_acknowledged();
    for operation in history {
        let done_ms = operation.call.done_ms;
        match operation.action {
            Action::Recall if operation.is_acknowledged() => model.log.recalled(id, done_ms),
            Action::Recall => is_owed = false,
            // The decision counts even if the request was lost, because a transaction check gets the same decision.
            Action::Commit | Action::Rollback => {
                model.log.decide(id, operation.action == Action::Commit);
                is_owed |= operation.is_acknowledged();
            }
            Action::Receive => return model.stored(TOPIC, 0, Entry { id, ..Entry::default() }, done_ms),
            _ => {}
        }
    }
    model.log.check_stored(|_, _| is_owed)
}
