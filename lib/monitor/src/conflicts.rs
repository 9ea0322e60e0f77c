//! What a broker has found wrong with the members of its consumer groups.
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::sync::Arc;

/// The field of a `GET_BROKER_REPORT` response that lists the conflicts in JSON. A broker that omits it has not looked.
pub const FIELD: &str = "memberConflicts";
const NAMES_SHOWN: usize = 8;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Kind {
    /// Members that share queues have different topics, filters or message models.
    Subscriptions,
    /// Two live connections have one client id.
    ClientId,
    /// A strict group refuses members.
    Refused,
    /// Members have skipped messages that other members subscribe to.
    Skipped,
    /// Members have not taken an offset reset.
    UntakenReset,
    /// Members wait for the group's consume rate limit.
    RateLimit,
    /// A kind that a later release has added.
    #[serde(other)]
    Unknown,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Conflict {
    pub group: Arc<str>,
    pub kind: Kind,
    /// A sentence for operators. It contains text from clients.
    pub text: String,
    /// The name of the broker, if the finding holds only there.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub broker: Option<String>,
}

impl Conflict {
    pub fn new(group: &Arc<str>, kind: Kind, text: String) -> Self {
        Conflict { group: group.clone(), kind, text, broker: None }
    }
}

/// Joins the first few `items`, and counts the rest.
pub fn list(items: &[impl AsRef<str>]) -> String {
    let shown = Vec::from_iter(items.iter().take(NAMES_SHOWN).map(AsRef::as_ref)).join(", ");
    match items.len().saturating_sub(NAMES_SHOWN) {
        0 => shown,
        more => format!("{shown} and {more} more"),
    }
}

/// Says who subscribes to what. `members` yields each client id with the description of its subscriptions.
pub fn subscribers<'a>(members: impl Iterator<Item = (&'a str, &'a str)>) -> String {
    let mut ids_by_text: BTreeMap<&str, Vec<&str>> = BTreeMap::new();
    for (id, text) in members.filter(|(_, text)| !text.is_empty()) {
        ids_by_text.entry(text).or_default().push(id);
    }
    let parts = ids_by_text.into_iter().take(NAMES_SHOWN).map(|(text, mut ids)| {
        ids.sort_unstable();
        ids.dedup();
        format!("{} subscribes to {text}", list(&ids))
    });
    Vec::from_iter(parts).join("; ")
}

/// The sentence for [`Kind::Subscriptions`]. `members` is as in [`subscribers`].
pub fn differing<'a>(members: impl Iterator<Item = (&'a str, &'a str)>) -> String {
    format!("The members' subscriptions differ: {}.", subscribers(members))
}
