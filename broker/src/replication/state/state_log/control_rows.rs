//! Writes and applies the state log entries for the tables that shard 0 owns: topics, groups, request modes and queue
//! locks.
use super::StateLog;
use super::entry::{Entry, GroupRow, LockRow, ModeRow, TopicRow, push_rows};
use crate::control::Control;
use std::sync::Arc;
use uringmq_broker_rules::state_log::lines::Lines;

pub(super) fn track_changes(control: &Control) {
    control.topics.track_changes();
    control.groups.track_changes();
    control.modes.track_changes();
    control.locks.track_changes();
}

pub(super) fn track_all(control: &Control) {
    control.topics.track_all();
    control.groups.track_all();
    control.modes.track_all();
    control.locks.track_all();
}

pub(super) fn topic(control: &Control, name: &str) -> Option<TopicRow> {
    Some((control.topics.borrow().get(name)?.config.clone(), control.mappings.borrow().get(name).cloned()))
}

/// Appends the changed topics, groups, request modes and locks to `lines`. Topic deletions are logged as separate
/// events.
pub(super) async fn collect(control: &Control, lines: &mut Lines) {
    let topics = control.topics.take_unlogged().into_iter().filter_map(|name| topic(control, &name));
    push_rows(lines, topics, Entry::Topics).await;
    let groups = control.groups.take_unlogged().into_iter().map(|name| {
        let groups = control.groups.borrow();
        (name.clone(), groups.get(&name).cloned(), groups.unreadable(&name))
    });
    push_rows(lines, groups, Entry::Groups).await;
    let modes = control.modes.take_unlogged().into_iter();
    push_rows(lines, modes.map(|key| (key.clone(), control.modes.borrow().logged(&key))), Entry::Modes).await;
    let locks = control.locks.take_unlogged().into_iter();
    push_rows(lines, locks.map(|key| (key.clone(), control.locks.borrow().logged(&key))), Entry::Locks).await;
}

pub(super) fn apply_topics(state_log: &StateLog, rows: Vec<TopicRow>) {
    let control = state_log.control();
    let mut changed = Vec::new();
    let mut has_remapped = false;
    for (config, mapping) in rows {
        let name = Arc::<str>::from(config.topic_name.as_str());
        let is_remapped = control.mappings.apply(&name, mapping);
        if control.topics.apply_logged(&name, config, is_remapped) {
            changed.push(name);
        }
        has_remapped |= is_remapped;
    }
    if has_remapped {
        control.mappings.publish();
    }
    if !changed.is_empty() {
        let _ = control.topics_changed(&changed);
    }
}

pub(super) fn apply_groups(state_log: &StateLog, rows: impl IntoIterator<Item = GroupRow>) {
    let control = state_log.control();
    let mut changed = Vec::new();
    for (name, config, unreadable) in rows {
        if control.groups.apply_logged(&name, config, &unreadable) {
            changed.push(name);
        }
    }
    if !changed.is_empty() {
        control.groups_changed(&changed);
    }
}

pub(super) fn apply_modes(state_log: &StateLog, rows: impl IntoIterator<Item = ModeRow>) {
    for (key, mode) in rows {
        state_log.control().modes.apply_logged(&key, mode);
    }
}

pub(super) fn apply_locks(state_log: &StateLog, rows: impl IntoIterator<Item = LockRow>) {
    for (key, holder) in rows {
        state_log.control().locks.apply_logged(key, holder);
    }
}
