//! Checks for the cluster rig that a resent message is stored once, where every response says it is. No fault excuses a
//! violation.
use super::Judge;
use crate::cluster::operation::{Action, Operation};

/// Checks the history of one message.
pub(super) fn check(judge: &mut Judge<'_>, history: &[&Operation]) {
    let copies = Vec::from_iter(history.iter().filter(|operation| operation.action == Action::Receive));
    let mut acknowledged = history.iter().filter(|operation| operation.is_acknowledged());
    let what = match copies[..] {
        _ if history[0].action != Action::Send => "was never sent",
        [] if acknowledged.next().is_some() => "is lost",
        [copy] if acknowledged.any(|response| response.value != copy.value) => "is not where a response says",
        [] | [_] => return,
        _ => "was stored twice",
    };
    judge.violation(what, history);
}
