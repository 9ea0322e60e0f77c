//! Changes the running configuration on all shards, and keeps the group's settings. Runs on shard 0.
//!
//! The [group's settings](uringmq_broker_rules::config::group) are the keys that all replicas share. They are kept in
//! two places: in this store's files by [`save`], and in the state log, which fetches them with [`take_unlogged`].
//!
//! `config.group` is shared by all copies of the configuration, and only this module changes it at run time:
//!
//! - `stored`: the contents of the files. Its `table` has a row for each key, and its `sequence` counts the changes.
//! - `saved`: the `sequence` that is on disk.
//! - `is_unlogged`: whether the table has changed since the state log last took it.
use crate::control::Control;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use tracing::info;
use uringmq_broker_rules::config::BrokerConfig;
use uringmq_broker_rules::config::group::file::{self, Stored};
use uringmq_broker_rules::config::group::table::Table;
use uringmq_broker_rules::findings::Level;
use uringmq_broker_shard::Shard;
use uringmq_runtime::blocking;

const UNSAVED: &str = "groupSettingsFile";

/// Publishes `config`, with the group's values, to every shard. Shard 0 sees it immediately.
pub(crate) fn publish(shard: &Shard, config: &BrokerConfig) {
    let config = Arc::new(config.with_group_values());
    shard.set_config(config.clone());
    shard.post_to_others(move |other| other.set_config(config));
}

pub(crate) fn stored(shard: &Shard) -> Arc<Stored> {
    shard.config.borrow().group.stored.load_full()
}

/// Changes the group's settings, and puts them in force. A master also logs them. Call [`save`] afterwards.
pub(crate) fn change<T>(control: &Control, edit: impl FnOnce(&mut Stored) -> T) -> T {
    let shard = &control.shard;
    shard.assert_shard_zero();
    let config = shard.config();
    let before = stored(shard);
    let mut after = Stored::clone(&before);
    let outcome = edit(&mut after);
    if after == *before {
        return outcome;
    }
    for (key, row) in &after.table.rows {
        if let Some(was) = before.table.value(key).filter(|was| **was != row.value) {
            info!(key, was, now = row.value, source = row.source.to_string(), "a setting of the group has changed");
        }
    }
    // A slave starts to follow the state log at a snapshot, and each snapshot includes this table. So the values that
    // first fill it need no record of their own.
    let is_first_fill = before.table.rows.is_empty();
    if after.table != before.table && !is_first_fill && !shard.is_slave() {
        config.group.is_unlogged.store(true, Ordering::Relaxed);
        control.log_queue.wake();
    }
    after.sequence += 1;
    config.group.stored.store(Arc::new(after));
    publish(shard, &config);
    outcome
}

/// Writes the group's settings to their files, unless they are there. Returns whether they are now.
pub(crate) async fn save(shard: &Shard) -> bool {
    let config = shard.config();
    let stored = stored(shard);
    let (root, sequence) = (config.store_root.clone(), stored.sequence);
    if config.group.saved.load(Ordering::Relaxed) == sequence {
        return true;
    }
    if let Err(error) = blocking::in_order(move || file::save(&root, &stored)).await {
        let text = format!("failed to save {}: {error}; check the store's disk before the next restart", file::NAME);
        shard.findings.set(UNSAVED, Level::Fault, text);
        return false;
    }
    config.group.saved.fetch_max(sequence, Ordering::Relaxed);
    shard.findings.clear(UNSAVED);
    true
}

/// Returns the table if the state log must write it now: it has changed since the last call, or the log is writing a
/// snapshot of all tables.
pub(crate) fn take_unlogged(shard: &Shard, is_snapshot: bool) -> Option<Table> {
    let has_changed = shard.config.borrow().group.is_unlogged.swap(false, Ordering::Relaxed);
    (has_changed || is_snapshot).then(|| stored(shard).table.clone())
}

/// Applies a table from the state log. `is_new` says that its record was appended after this broker's start.
///
/// A start replays old records, and the files may already have a later table, so an old record needs a higher version.
/// A new record is the present master's, and always applies. That also undoes changes which this broker made as master,
/// and did not replicate.
pub(crate) async fn apply_logged(control: &Control, table: Table, is_new: bool) {
    if is_new || table.version > stored(&control.shard).table.version {
        change(control, |stored| stored.table = table);
        save(&control.shard).await;
    }
}
