//! Names the members of a group that disagree, for the log, the metrics and reports.
use std::cell::RefCell;
use std::collections::BTreeMap;
use std::sync::Arc;
use tracing::{info, warn};
use uringmq_broker_rules::metadata::clients::{ConsumerGroup, Member};
use uringmq_broker_rules::metadata::subscriptions::Terms;
use uringmq_monitor::conflicts::{self, Conflict, Kind};

/// The present conflicts, by group.
#[derive(Default)]
pub(crate) struct Conflicts(RefCell<BTreeMap<Arc<str>, Vec<Conflict>>>);

impl Conflicts {
    /// Replaces a group's conflicts, and logs the change.
    pub(super) fn set(&self, group: &Arc<str>, found: Vec<Conflict>) {
        let mut all = self.0.borrow_mut();
        let before = all.remove(group).unwrap_or_default();
        for new in found.iter().filter(|conflict| !before.contains(conflict)) {
            warn!(%group, finding = ?new.text, "members of a consumer group disagree");
        }
        if !found.is_empty() {
            all.insert(group.clone(), found);
        } else if !before.is_empty() {
            info!(%group, "members of a consumer group no longer disagree");
        }
    }

    pub(crate) fn of(&self, group: &str) -> Vec<Conflict> {
        self.0.borrow().get(group).cloned().unwrap_or_default()
    }

    /// Returns the conflicts of the first `groups` groups that are wanted.
    pub(crate) fn first(&self, groups: usize, is_wanted: impl Fn(&str) -> bool) -> Vec<Conflict> {
        let all = self.0.borrow();
        all.iter().filter(|(group, _)| is_wanted(group)).take(groups).flat_map(|(_, found)| found).cloned().collect()
    }
}

fn described(member: &Member) -> (&str, &str) {
    (&member.client.client_id, &member.subscriptions.terms.text)
}

/// Returns a group's conflicts, at most one of each kind. `required` holds the terms of a strict group.
pub(super) fn find(name: &Arc<str>, group: &ConsumerGroup, disagrees: bool, required: Option<&Terms>) -> Vec<Conflict> {
    let texts = [
        (Kind::Subscriptions, disagrees.then(|| conflicts::differing(group.subscribers().map(described)))),
        (Kind::Refused, required.and_then(|required| refused(group, required))),
        (Kind::ClientId, shared_ids(group)),
    ];
    texts.into_iter().filter_map(|(kind, text)| Some(Conflict::new(name, kind, text?))).collect()
}

fn refused(group: &ConsumerGroup, required: &Terms) -> Option<String> {
    let is_refused = |member: &Member| required.refuses(&member.subscriptions);
    if !group.one_of_each_kind().any(is_refused) {
        return None;
    }
    let who = conflicts::subscribers(group.subscribers().filter(|member| is_refused(member)).map(described));
    Some(format!("The group subscribes to {}, and refuses other members: {who}.", required.text))
}

fn shared_ids(group: &ConsumerGroup) -> Option<String> {
    let pairs = Vec::from_iter(group.namesakes().map(|[a, b]| format!("{} at {} and {}", a.client_id, a.peer, b.peer)));
    (!pairs.is_empty())
        .then(|| format!("Members share a client id, and so read the same queues: {}.", conflicts::list(&pairs)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn groups_that_are_not_wanted_do_not_count_towards_the_limit() {
        let conflicts = Conflicts::default();
        for group in ["a", "b", "c", "d"].map(Arc::<str>::from) {
            conflicts.set(&group, vec![Conflict::new(&group, Kind::ClientId, String::new())]);
        }
        assert_eq!(conflicts.first(1, |group| group >= "c"), conflicts.of("c"));
    }
}
