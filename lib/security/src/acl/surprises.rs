//! Finds the effects of a policy change that follow the rules, but that its author is unlikely to expect.
use super::error::RuleError;
use super::ineffective::LISTED_MAX;
use super::policy::{Actions, Entry, Kind};
use super::table::User;
use super::wire::AclInfo;
use uringmq_proto::names;

/// Returns the warnings for the request `acl`, which has changed the user `old` into `new`.
pub(super) fn of_change(old: &User, new: &User, acl: &AclInfo) -> Result<Vec<String>, RuleError> {
    let mut warnings = Vec::new();
    for (before, after) in old.policies.iter().zip(&new.policies) {
        for lost in before.entries().iter().filter(|entry| !after.covers(entry)) {
            let decision = if lost.allows() { "Allow" } else { "Deny" };
            let actions = lost.actions.names().join(",");
            warnings.push(format!("This replaces the earlier {decision} of {actions} on {}.", lost.resource));
        }
    }
    for info in acl.policies.iter().flatten().flat_map(|policy| policy.entries.iter().flatten()) {
        let entry = Entry::parse(info)?;
        let resource = &entry.resource;
        let given = info.resource.as_deref().unwrap_or_default().trim();
        // Parsing strips a retry or dead-letter prefix from the name of a group.
        if resource.kind == Kind::Group && given.len() != resource.to_string().len() {
            if resource.name.is_empty() && given.contains(names::DLQ_PREFIX) {
                return Err(RuleError::AllGroups);
            }
            warnings.push(format!("{given} is stored as {resource}, and applies to the group itself."));
        }
        let is_only_update = entry.actions.meets(Actions::UPDATE) && !entry.actions.meets(Actions::CREATE);
        if is_only_update && !entry.allows() && resource.kind != Kind::Cluster {
            warnings.push(format!("To stop changes to the settings of {resource}, deny Create as well as Update."));
        }
    }
    warnings.truncate(LISTED_MAX);
    Ok(warnings)
}
