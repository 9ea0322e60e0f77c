//! Changes some actions of a resource, and keeps its others. A broker replaces all entries of each resource that a
//! request names, so `uringmq admin` adds to its request the entries that must stay.
use super::error::RuleError;
use super::policy::{Entry, Resource};
use super::table::policy_index;
use super::wire::{AclInfo, EntryInfo};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use sha1::{Digest, Sha1};

/// The entries to send so that the actions in `given` get its decision for its sources. All else in the `Custom` policy
/// of `current` stays: the resource's other actions, and its entries for other sources.
///
/// # Errors
/// Fails if an entry is invalid, or if one that would stay contradicts a given Allow.
pub fn amended(current: &AclInfo, given: &[EntryInfo]) -> Result<Vec<EntryInfo>, RuleError> {
    let is_custom = |name: &Option<String>| policy_index(name.as_deref()).is_ok_and(|index| index == 0);
    let custom = current.policies.iter().flatten().filter(|policy| is_custom(&policy.policy_type));
    let stored = Vec::from_iter(custom.flat_map(|policy| policy.entries.iter().flatten()));
    let mut entries = Vec::new();
    for info in given {
        let new = Entry::parse(info)?;
        let untouched = new.actions.complement();
        let mut actions = new.actions;
        for old in &stored {
            if Resource::parse(old.resource.as_deref().unwrap_or_default()).ok().as_ref() != Some(&new.resource) {
                continue;
            }
            let mut old = Entry::parse(old)?;
            if old.sources != new.sources {
                if is_contradicted(&new, &old) {
                    return Err(RuleError::OtherSources { resource: new.resource.to_string() });
                }
                entries.push(old.info());
            } else if old.allows() == new.allows() {
                // Apache's broker holds one entry for a resource, so what can be one entry becomes one.
                actions = actions | old.actions;
            } else if old.actions.meets(untouched) {
                old.actions = old.actions & untouched;
                entries.push(old.info());
            }
        }
        // The resource stays as it was typed, for the broker's warnings.
        entries.push(EntryInfo {
            actions: Some(actions.names().into_iter().map(str::to_owned).collect()),
            ..info.clone()
        });
    }
    Ok(entries)
}

/// Whether `old`, an entry for other sources, leaves open what the Allow `new` is meant to do. Beside another Allow it
/// could widen, narrow or add to it. Beside a Deny for all sources it would have no effect.
fn is_contradicted(new: &Entry, old: &Entry) -> bool {
    new.allows() && new.actions.meets(old.actions) && (old.allows() || !old.has_sources())
}

/// Identifies a user's policies, for [`BASED_ON_FIELD`](super::wire::BASED_ON_FIELD).
pub fn fingerprint(acl: &AclInfo) -> String {
    STANDARD.encode(Sha1::digest(serde_json::to_vec(acl).expect("texts and lists")))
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

    fn amend(policy_type: &str, stored: &[&str], given: &str) -> Result<Vec<EntryInfo>, RuleError> {
        let entries = Some(stored.iter().copied().map(entry).collect());
        let policies = Some(vec![PolicyInfo { policy_type: Some(policy_type.to_owned()), entries }]);
        amended(&AclInfo { subject: None, policies }, &[entry(given)])
    }

    fn sent(policy_type: &str, stored: &[&str], given: &str) -> Vec<Entry> {
        parsed(amend(policy_type, stored, given).unwrap())
    }

    #[test]
    fn an_entry_for_other_sources_stays() {
        for [stored, given] in [
            ["Topic:T Pub Deny 10.0.0.1", "Topic:T Pub Deny 10.0.0.2"],
            ["Topic:T Pub Allow", "Topic:T Pub Deny 10.0.0.1"],
            ["Topic:T Pub Deny 10.0.0.1", "Topic:T Pub Allow"],
            ["Topic:T Sub Allow 10.0.0.1", "Topic:T Get Allow"],
        ] {
            assert_eq!(sent("Custom", &[stored], given), parsed([stored, given].map(entry)), "{given}");
        }
    }

    #[test]
    fn an_allow_that_an_entry_for_other_sources_contradicts_is_refused() {
        for [stored, given] in [
            ["Topic:T Pub Allow 10.0.0.0/8", "Topic:T Pub,Sub Allow"],
            ["Topic:T Pub Allow", "Topic:T Pub Allow 10.0.0.0/8"],
            ["Topic:T Pub Deny", "Topic:T Pub Allow 10.0.0.1"],
        ] {
            assert!(matches!(amend("Custom", &[stored], given), Err(RuleError::OtherSources { .. })), "{given}");
        }
    }

    #[test]
    fn only_the_given_actions_change() {
        let cases: [(&[&str], &str, &[&str]); 5] = [
            (&["Topic:T Sub Allow"], "topic:T Get Allow", &["Topic:T Sub,Get Allow"]),
            (&["Topic:T Pub Deny"], "Topic:T Get Allow", &["Topic:T Pub Deny", "Topic:T Get Allow"]),
            (&["Topic:T Pub,Sub Allow"], "Topic:T Pub Deny", &["Topic:T Sub Allow", "Topic:T Pub Deny"]),
            (&["Topic:T Pub Deny"], "Topic:T Pub Allow", &["Topic:T Pub Allow"]),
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
