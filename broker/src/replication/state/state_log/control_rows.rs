//! Writes and applies the state log entries for the tables that shard 0 owns: topics, groups, request modes and queue
//! locks.
use super::StateLog;
use super::entry::{Entry, GroupRow, LockRow, ModeRow, TopicRow, push_rows};
use crate::control::Control;
use std::sync::Arc;
use uringmq_broker_rules::state_log::lines::Lines;

pub(super) fn track_changes(control: &Control) {
    control.topics.borrow_mut().unlogged.track([]);
    control.groups.borrow_mut().unlogged.track([]);
    control.modes.borrow_mut().unlogged.track([]);
    control.locks.borrow_mut().unlogged.track([]);
}

pub(super) fn track_all(control: &Control) {
    control.topics.borrow_mut().track_all();
    control.groups.borrow_mut().track_all();
    control.modes.borrow_mut().track_all();
    control.locks.borrow_mut().track_all();
}

pub(super) fn topic(control: &Control, name: &str) -> Option<TopicRow> {
    Some((control.topics.borrow().get(name)?.config.clone(), control.mappings.borrow().get(name).cloned()))
}

/// Appends the changed topics, groups, request modes and locks to `lines`. Topic deletions are logged as separate
/// events.
pub(super) async fn collect(control: &Control, lines: &mut Lines) {
    let topics = control.topics.borrow_mut().unlogged.take().into_iter().filter_map(|name| topic(control, &name));
    push_rows(lines, topics, Entry::Topics).await;
    let groups = control.groups.borrow_mut().unlogged.take().into_iter().map(|name| {
        let groups = control.groups.borrow();
        (name.clone(), groups.get(&name).cloned(), groups.unreadable(&name))
    });
    push_rows(lines, groups, Entry::Groups).await;
    let modes = control.modes.borrow_mut().unlogged.take().into_iter();
    push_rows(lines, modes.map(|key| (key.clone(), control.modes.borrow().logged(&key))), Entry::Modes).await;
    let locks = control.locks.borrow_mut().unlogged.take().into_iter();
    push_rows(lines, locks.map(|key| (key.clone(), control.locks.borrow().logged(&key))), Entry::Locks).await;
}

pub(super) fn apply_topics(state_log: &StateLog, rows: Vec<TopicRow>) {
    let control = state_log.control();
    let now_ms = state_log.shard.now_ms();
    let mut changed = Vec::new();
    let mut has_remapped = false;
    for (config, mapping) in rows {
        let name = Arc::<str>::from(config.topic_name.as_str());
        let mut topics = control.topics.borrow_mut();
        let is_remapped = control.mappings.borrow_mut().apply(&name, mapping, now_ms);
        if is_remapped || topics.get(&name).is_none_or(|topic| topic.config != config) {
            changed.push(topics.store(config, now_ms).name.clone());
        }
        topics.unlogged.remove(&name);
        has_remapped |= is_remapped;
    }
    if has_remapped {
        control.mappings_copied();
    }
    if !changed.is_empty() {
        let _ = control.topics_changed(&changed);
    }
}

pub(super) fn apply_groups(state_log: &StateLog, rows: impl IntoIterator<Item = GroupRow>) {
    let control = state_log.control();
    let now_ms = state_log.shard.now_ms();
    let apply = |(name, config, unreadable): GroupRow| {
        control.groups.borrow_mut().apply(&name, config, &unreadable, now_ms).then_some(name)
    };
    let changed: Vec<_> = rows.into_iter().filter_map(apply).collect();
    if !changed.is_empty() {
        control.groups_changed(&changed);
    }
}

pub(super) fn apply_modes(state_log: &StateLog, rows: impl IntoIterator<Item = ModeRow>) {
    let control = state_log.control();
    for (key, mode) in rows {
        if control.modes.borrow_mut().apply(&key, mode) {
            control.modes_copied();
        }
    }
}

pub(super) fn apply_locks(state_log: &StateLog, rows: impl IntoIterator<Item = LockRow>) {
    let shard = &state_log.shard;
    let mut locks = state_log.control().locks.borrow_mut();
    let now_ms = shard.steady_ms();
    // With `lockInStrictMode`, a majority of slaves can grant a lock while their master is down. Keep such a lock.
    let votes = shard.config().lock_in_strict_mode && !shard.config().controller_mode;
    for (key, holder) in rows {
        if !votes || locks.own_holder(&key, now_ms).is_none_or(|own| Some(own) == holder.as_ref()) {
            locks.apply(key, holder, now_ms);
        }
    }
}
