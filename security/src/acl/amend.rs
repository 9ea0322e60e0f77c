//! Changes some actions of a resource, and keeps its others. A broker replaces all entries of each resource that a
//! request names, so `uringmq admin` adds to its request the entries that must stay.
use super::error::RuleError;
use super::policy::{Entry, Resource};
use super::table::policy_index;
use super::wire::{AclInfo, EntryInfo};

/// The entries to send so that the actions in `given` get its decision and sources, and the other actions of its
/// resources keep those that they have in the `Custom` policy of `current`.
pub fn amended(current: &AclInfo, given: &[EntryInfo]) -> Result<Vec<EntryInfo>, RuleError> {
    let is_custom = |name: &Option<String>| policy_index(name.as_deref()).is_ok_and(|index| index == 0);
    let custom = current.policies.iter().flatten().filter(|policy| is_custom(&policy.policy_type));
    let stored = Vec::from_iter(custom.flat_map(|policy| policy.entries.iter().flatten()));
    let mut entries = Vec::new();
    for info in given {
        let mut new = Entry::parse(info)?;
        let untouched = new.actions.complement();
        for old in &stored {
            if Resource::parse(old.resource.as_deref().unwrap_or_default()).ok().as_ref() != Some(&new.resource) {
                continue;
            }
            let mut old = Entry::parse(old)?;
            // Apache's broker holds one entry for a resource, so what can be one entry becomes one.
            if old.allows() == new.allows() && old.sources == new.sources {
                new.actions = new.actions | old.actions;
            } else if old.actions.meets(untouched) {
                old.actions = old.actions & untouched;
                entries.push(old.info());
            }
        }
        // The resource stays as it was typed, for the broker's warnings.
        entries.push(EntryInfo { actions: new.info().actions, ..info.clone() });
    }
    Ok(entries)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::acl::wire::PolicyInfo;

    /// Reads `RESOURCE ACTIONS DECISION SOURCE...`.
    fn entry(line: &str) -> EntryInfo {
        let words = Vec::from_iter(line.split(' ').map(str::to_owned));
        EntryInfo {
            resource: Some(words[0].clone()),
            actions: Some(vec![words[1].clone()]),
            decision: Some(words[2].clone()),
            source_ips: Some(words[3..].to_vec()),
        }
    }

    fn parsed(entries: impl IntoIterator<Item = EntryInfo>) -> Vec<Entry> {
        entries.into_iter().map(|info| Entry::parse(&info).unwrap()).collect()
    }

    fn sent(policy_type: &str, stored: &[&str], given: &str) -> Vec<Entry> {
        let entries = Some(stored.iter().copied().map(entry).collect());
        let policies = Some(vec![PolicyInfo { policy_type: Some(policy_type.to_owned()), entries }]);
        parsed(amended(&AclInfo { subject: None, policies }, &[entry(given)]).unwrap())
    }

    #[test]
    fn only_the_given_actions_change() {
        let cases: [(&[&str], &str, &[&str]); 7] = [
            (&["Topic:T Sub Allow"], "topic:T Get Allow", &["Topic:T Sub,Get Allow"]),
            (&["Topic:T Pub Deny"], "Topic:T Get Allow", &["Topic:T Pub Deny", "Topic:T Get Allow"]),
            (&["Topic:T Pub,Sub Allow"], "Topic:T Pub Deny", &["Topic:T Sub Allow", "Topic:T Pub Deny"]),
            (&["Topic:T Pub Deny"], "Topic:T Pub Allow", &["Topic:T Pub Allow"]),
            (&["Topic:T Pub Allow"], "Topic:T Pub Allow 10.0.0.0/8", &["Topic:T Pub Allow 10.0.0.0/8"]),
            (
                &["Topic:T Sub Allow 10.0.0.1"],
                "Topic:T Get Allow",
                &["Topic:T Sub Allow 10.0.0.1", "Topic:T Get Allow"],
            ),
            (&["Topic:T* Sub Allow", "Group:T Sub Allow"], "Topic:T Get Allow", &["Topic:T Get Allow"]),
        ];
        for (stored, given, expected) in cases {
            assert_eq!(sent("Custom", stored, given), parsed(expected.iter().copied().map(entry)), "{given}");
        }
    }

    #[test]
    fn the_default_policy_is_not_copied() {
        assert_eq!(sent("Default", &["Topic:T Sub Allow"], "Topic:T Get Allow"), parsed([entry("Topic:T Get Allow")]));
    }
}
