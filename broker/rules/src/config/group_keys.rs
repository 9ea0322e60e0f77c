//! Replaces a broker's own values with those of its group.
//!
//! The [group's settings](super::group) are applied at the start, and again whenever the configuration is published
//! (`control/settings.rs`). A value that needs a restart stays *pending* until then: it is listed in `pending`, and the
//! running value remains.
use super::group::file::{self, Stored};
use super::group::members::{Member, Own};
use super::group::table::{Keys, Source, Table, Values};
use super::group::{GroupSettings, members};
use super::{BrokerConfig, BrokerRole, Effect};
use arc_swap::ArcSwap;
use std::io;
use std::sync::{Arc, LazyLock};
use tracing::warn;
use uringmq_config::settings::key::AUTO;
use uringmq_config::settings::listed::{Listed, Settings};
use uringmq_proto::body::identity::RandomId;

pub static GROUP_KEYS: LazyLock<Keys> =
    LazyLock::new(|| BrokerConfig::keys().iter().filter_map(|key| Some((key.name, key.keeps?))).collect());

/// Whether the key table lists this key under "Retention".
fn is_retention(name: &str) -> bool {
    // Only the first key of a section carries its heading.
    let mut upwards = BrokerConfig::keys().iter().rev().skip_while(|key| key.name != name);
    upwards.find(|key| !key.section.is_empty()).is_some_and(|key| key.section == "Retention")
}

/// Before store format 12, a key that is now `auto` by default was stored with these values if it was not written.
const FORMER_DEFAULTS: [(&str, &str); 2] = [("fileReservedTime", "72"), ("cleanFileForciblyEnable", "true")];

/// The new default counts as an edit only if the group has the former one. It must not undo a value that someone chose.
fn pass_over_new_defaults(stored: &mut Stored, values: &Values) {
    for (key, former) in FORMER_DEFAULTS {
        let has_new_default = stored.own.started.get(key).is_some_and(|was| was == former) && values[key] == AUTO;
        let is_chosen =
            stored.table.rows.get(key).is_some_and(|row| row.value != former || row.source == Source::Request);
        if has_new_default && is_chosen {
            stored.own.started.insert(key.to_owned(), AUTO.to_owned());
        }
    }
}

impl BrokerConfig {
    /// The values that this configuration has for the group's keys.
    pub fn group_values(&self) -> Values {
        let rows = self.rows().into_iter().filter(|(key, _)| GROUP_KEYS.contains_key(key));
        rows.map(|(key, value)| (key.to_owned(), value)).collect()
    }

    /// Whether this replica expires its log by its own configuration.
    pub fn has_own_retention(&self) -> bool {
        self.role == BrokerRole::Slave && (self.learner || self.sync_from_last_file)
    }

    /// Whether the group's value of this key applies to this broker.
    pub fn follows_group(&self, key: &str) -> bool {
        GROUP_KEYS.contains_key(key) && !(self.has_own_retention() && is_retention(key))
    }

    /// Whether this broker's own value of a key counts for the group. The default of `inSyncReplicas` follows the role,
    /// so a change to a role that waits for no slave must not pass for an edit.
    pub fn has_say_in(&self, key: &str, own: &Own) -> bool {
        let is_unwritten = !self.is_given(key) && !own.is_requested(key);
        let is_idle_quorum = key == "inSyncReplicas" && is_unwritten && !self.controller_mode && !self.counts_copies();
        self.follows_group(key) && !is_idle_quorum
    }

    /// Describes this broker as a member of its group, with the values in which it has a say.
    pub fn as_member(&self, own: &Own, address: String, id: Option<i64>) -> Member {
        let mut member = own.as_member(address, id);
        member.values.iter_mut().for_each(|values| values.retain(|key, _| self.has_say_in(key, own)));
        member
    }

    /// Reads the stored settings at the start, and puts them in force. Blocking.
    pub fn open_group_settings(&mut self) {
        let (mut stored, are_equal) = file::load(&self.store_root);
        let saved = stored.sequence;
        let before = stored.own.clone();
        stored.store.get_or_insert_with(RandomId::generate);
        pass_over_new_defaults(&mut stored, &self.group_values());
        stored.own.start_with(self.group_values(), &stored.table);
        if !are_equal || stored.own != before {
            stored.sequence += 1; // makes the next save write both copies
        }
        // Some keys cannot change once the shards run, so anticipate the edits that will count. The decision itself
        // waits for the replay of the state log.
        let mut expected = stored.clone();
        if self.role != BrokerRole::Slave {
            // `settle` only needs to know whether the master was elected, not its address or its real id.
            let id = if self.controller_mode { Some(0) } else { None };
            let own = self.as_member(&stored.own, String::new(), id);
            members::settle(&mut expected.table, &GROUP_KEYS, &own, &stored.others);
        }
        self.put_group_values(&expected);
        let stored = ArcSwap::from_pointee(stored);
        self.group = Arc::new(GroupSettings { stored, saved: saved.into(), is_unlogged: false.into() });
    }

    /// Stores the table that a tier's snapshot has among its `files`, if any, and puts it in force. Blocking.
    pub fn restore_group_settings(&mut self, files: &[(String, Vec<u8>)]) -> io::Result<()> {
        let Some((_, text)) = files.iter().find(|(name, _)| name == file::NAME) else { return Ok(()) };
        let table: Table = serde_json::from_slice(text)?;
        let stored = Stored { table, ..Stored::default() };
        self.put_group_values(&stored);
        file::save(&self.store_root, &stored)
    }

    fn put_group_values(&mut self, stored: &Stored) {
        let own = stored.own.values();
        for key in GROUP_KEYS.keys().copied() {
            let of_group = if self.follows_group(key) { stored.table.value(key) } else { None };
            if let Some(value) = of_group.or(own.get(key))
                && let Err(why) = self.put(key, value)
            {
                warn!(key, why, "the group's value is not used");
            }
        }
    }

    /// Returns the running configuration with the group's current values. Those that need a restart become pending.
    pub fn with_group_values(&self) -> BrokerConfig {
        let mut config = self.clone();
        config.put_group_values(&self.group.stored.load());
        let wanted = config.group_values();
        let all_ack = config.all_ack_in_sync_state_set;
        for (key, running) in self.group_values() {
            if Self::key(&key).is_some_and(|row| row.effect == Effect::Restart) {
                config.put(&key, &running).expect("a running value is valid");
            }
        }
        if self.role == BrokerRole::Slave {
            // Only a master's writer needs this key to stay as it was at the start.
            config.all_ack_in_sync_state_set = all_ack;
        }
        let running = config.group_values();
        config.pending.retain(|key, _| !wanted.contains_key(key));
        config.pending.extend(wanted.into_iter().filter(|(key, value)| running[key] != *value));
        config
    }

    /// The log offset from which every delayed message was sent under this broker's delay levels; `u64::MAX` if
    /// none is known.
    pub fn delay_levels_since(&self) -> u64 {
        match &self.group.stored.load().table.delays_since {
            Some((delays_ms, since)) if *delays_ms == self.delay_levels.ms => *since,
            _ => u64::MAX,
        }
    }

    /// Says where the value of a key comes from.
    pub fn source_of(&self, key: &str) -> String {
        let stored = self.group.stored.load();
        let source = match stored.table.rows.get(key) {
            Some(row) if self.follows_group(key) => format!("the group, from {}", row.source),
            _ if self.updates.load().contains_key(key) || stored.own.is_requested(key) => "updateBrokerConfig".into(),
            _ if self.is_given(key) => "this broker's configuration".into(),
            _ => "the default".into(),
        };
        if self.pending.contains_key(key) { format!("the last start; after a restart, {source}") } else { source }
    }
}

#[cfg(test)]
mod tests;
