//! Names the producer groups whose transactions stay open, as findings. Such a transaction waits without a limit.
use super::Transactions;
use std::cell::RefCell;
use std::collections::BTreeSet;
use uringmq_broker_rules::findings::Level;
use uringmq_proto::message::{self, prop};
use uringmq_proto::record::Record;

/// The number of producer groups that a finding names. One more is collected, to tell whether there are more.
const NAMED_MAX: usize = 5;

/// The first few producer groups, with their topics, that a pass has found in some state.
#[derive(Default)]
pub(super) struct Groups(RefCell<BTreeSet<String>>);

impl Groups {
    pub(super) fn add(&self, half: &Record<'_>) {
        let property = |name| message::property(half.properties, name).unwrap_or_default();
        let mut groups = self.0.borrow_mut();
        groups.insert(format!("{:?} (topic {:?})", property(prop::PGROUP), property(prop::REAL_TOPIC)));
        if groups.len() > NAMED_MAX + 1 {
            groups.pop_last();
        }
    }

    /// Empties the set, and returns its names unless it had none.
    fn take(&self) -> Option<String> {
        let mut groups = Vec::from_iter(self.0.take());
        if let Some(more) = groups.get_mut(NAMED_MAX) {
            "and more".clone_into(more);
        }
        (!groups.is_empty()).then(|| groups.join(", "))
    }
}

/// Sets or clears the findings, by what the last pass has found.
pub(super) fn report(transactions: &Transactions) {
    let unanswered = transactions.unanswered.take().map(|groups| {
        format!(
            "open transactions wait for a producer that can answer their checks, in the producer groups {groups}. Start a \
             producer of the group, and let it send to that topic: a Java producer does not connect before its first send"
        )
    });
    let undecided = transactions.undecided.take().map(|groups| {
        format!(
            "many checks have not decided some transactions of the producer groups {groups}; look at their checkers"
        )
    });
    for (finding, text) in [("transactions", unanswered), ("undecided", undecided)] {
        match text {
            Some(text) => transactions.shard.findings.set(finding, Level::Warning, text),
            None => transactions.shard.findings.clear(finding),
        }
    }
}
