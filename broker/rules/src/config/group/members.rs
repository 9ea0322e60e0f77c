//! What each member's own configuration says, and when an edit of it changes the group's value.
//!
//! A *member* is a broker of the replica group. An *edit* is a change of a key in its own configuration: between two
//! starts, or by a request. Each member finds its edits in [`Own`], and describes itself as a [`Member`]. The master
//! passes those to [`settle`] (`broker/src/replication/state/group_settings.rs`). A value *keeps more* if it protects
//! more data, such as a longer retention: see [`Keeps`].
use super::table::{Keys, Source, Table, Values};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use uringmq_config::settings::key::Keeps;

/// The most members that a broker remembers.
const MEMBERS_MAX: usize = 64;

/// For each edited key, the version that its row had then. A later change of the row cancels the edit.
type Edits = BTreeMap<String, u64>;

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Member {
    pub address: String,
    /// The id from the controller, which outlasts a change of address.
    pub id: Option<i64>,
    /// `None` until the member has responded. It leaves out the keys that do not concern it.
    pub values: Option<Values>,
    /// `None` for a broker that does not share its settings, such as Apache's.
    pub edits: Option<Edits>,
}

impl Member {
    /// Whether both describe the same broker.
    pub fn is(&self, other: &Member) -> bool {
        self.address == other.address || (self.id.is_some() && self.id == other.id)
    }

    /// The edited value of `key`, if the group has not changed that key since.
    fn edit(&self, table: &Table, key: &str) -> Option<&String> {
        let row = table.rows.get(key)?;
        let value = self.values.as_ref()?.get(key)?;
        let is_current = *self.edits.as_ref()?.get(key)? == row.version;
        (is_current && *value != row.value).then_some(value)
    }

    /// Whether this member consents to `value`. If the row has overruled the members' files, only an edit shows that.
    fn agrees(&self, table: &Table, key: &str, value: &String) -> bool {
        let Some(values) = &self.values else { return false };
        let needs_edit = table.rows[key].overrules_files && self.edits.is_some();
        let Some(own) = values.get(key) else { return true }; // the key does not concern this member
        own == value && (!needs_edit || self.edit(table, key).is_some())
    }
}

/// Adds a member to a list, or replaces what was known of it.
pub fn record(members: &mut Vec<Member>, member: Member) {
    members.retain(|known| !known.is(&member));
    members.truncate(MEMBERS_MAX - 1);
    members.push(member);
    members.sort_by(|a, b| a.address.cmp(&b.address));
}

/// This broker's own values.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Own {
    /// The configuration at the last start.
    pub started: Values,
    /// What requests to this broker have set since. The file has these values only if it is writable.
    requested: Values,
    edits: Edits,
}

impl Own {
    pub fn values(&self) -> Values {
        self.started.clone().into_iter().chain(self.requested.clone()).collect()
    }

    pub fn is_requested(&self, key: &str) -> bool {
        self.requested.contains_key(key)
    }

    pub fn as_member(&self, address: String, id: Option<i64>) -> Member {
        Member { address, id, values: Some(self.values()), edits: Some(self.edits.clone()) }
    }

    /// Finds the edits since the last start. A first start has none.
    pub fn start_with(&mut self, values: Values, table: &Table) {
        for (key, value) in &values {
            let has_changed = self.started.get(key).is_some_and(|before| before != value);
            if !has_changed {
                continue;
            }
            // A request may have written the new value into the file.
            let requested = self.requested.remove(key);
            if requested.as_ref() != Some(value) {
                self.mark_edited(key, table);
            }
        }
        self.started = values;
    }

    pub fn request(&mut self, key: &str, value: &str, table: &Table) {
        self.requested.insert(key.to_owned(), value.to_owned());
        self.mark_edited(key, table);
    }

    fn mark_edited(&mut self, key: &str, table: &Table) {
        self.edits.extend(table.rows.get(key).map(|row| (key.to_owned(), row.version)));
    }
}

/// Applies the edits that count, and describes those that wait.
///
/// One member's edit counts if it keeps more. Too high a quorum stops all sends, so only a master that the operator has
/// appointed can raise one alone. Every other edit needs all members.
pub fn settle(table: &mut Table, keys: &Keys, master: &Member, others: &[Member]) -> Vec<String> {
    let all = || std::iter::once(master).chain(others);
    let mut waiting = BTreeMap::new();
    for (&key, &keeps) in keys {
        for member in all() {
            let Some(value) = member.edit(table, key) else { continue };
            let row = &table.rows[key];
            let lacking = Vec::from_iter(all().filter(|it| !it.agrees(table, key, value)).map(|it| &*it.address));
            // An elected master has an id from the controller.
            let is_appointed_master = member == master && master.id.is_none();
            let may_raise = keeps != Keeps::Quorum || is_appointed_master;
            if lacking.is_empty() || (may_raise && keeps.keeps_more(value, &row.value)) {
                let overrules_files = row.overrules_files && !lacking.is_empty();
                table.set(key, value, Source::Configuration(member.address.clone()), overrules_files);
                waiting.remove(key);
            } else {
                let at = &member.address;
                let lacking = lacking.join(", ");
                let now = &row.value;
                waiting.insert(
                    key,
                    format!("{key}={value} at {at} waits for the same edit at {lacking}, so it is still {now}"),
                );
            }
        }
    }
    waiting.into_values().collect()
}

#[cfg(test)]
mod tests;
