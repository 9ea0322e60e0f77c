//! Generations distinguish a topic or group from a deleted predecessor of the same name. Pending records in the commit
//! log, such as timer messages and POP checkpoints, refer to topics and groups only by name and cannot be removed. They
//! are checked against this table when they become due.
//!
//! `handlers/lifecycle.rs` edits the table through `control/generations.rs`, and every shard reads an immutable copy.
//! Each change is a series of edits, then [`Generations::advance_version`], then [`Generations::take_changed`].
//!
//! Beside deletions and offset resets, the table remembers for a deleted topic:
//!
//! - its *former consumers*, the groups that read a recreated topic from its beginning (`heirs.rs`);
//! - its *opt-out*, if it had `reserve.time=0`, which keeps a topic out of the tier;
//! - its *remains*, from which it can be undeleted (`remains.rs`).
//!
//! It also has the messages that a limit or a purge has dropped from a topic that exists (`drops.rs`).
pub mod drops;
pub mod expiry;
mod heirs;
mod patch;
pub mod remains;

use drops::Dropped;
use heirs::Heirs;
use remains::Past;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::sync::Arc;
use uringmq_base::shared_map::NameMap;
use uringmq_proto::body::patch::Rows;
use uringmq_proto::message::{self, prop};
use uringmq_proto::names;
use uringmq_proto::store_files;
use uringmq_proto::types::{PhyOffset, TopicId};

/// The start of a topic's or group's current generation: its last deletion, or zero if it was never deleted.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Generation {
    /// Records below this commit log offset were stored before the deletion.
    #[serde(rename = "offset")]
    pub phy: u64,
    /// Pops before this steady time happened before the deletion. Pops are compared by time, because a receipt handle
    /// has no commit log offset.
    #[serde(rename = "time")]
    pub ms: i64,
}

impl Generation {
    fn is_first(&self) -> bool {
        *self == Generation::default()
    }

    fn later(self, other: Generation) -> Generation {
        Generation { phy: self.phy.max(other.phy), ms: self.ms.max(other.ms) }
    }

    fn earlier(self, other: Generation) -> Generation {
        Generation { phy: self.phy.min(other.phy), ms: self.ms.min(other.ms) }
    }
}

/// The steady cutoff times that offset resets have set for a group on a topic. Pops before `moved_before` no longer
/// affect the group's offsets. Pops before `skipped_before` are also never redelivered.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
struct Reset {
    moved_before: i64,
    skipped_before: i64,
}

/// Selects the in-memory POP state to discard after a deletion, or after an offset reset that skips a group's backlog.
#[derive(Clone, Debug)]
pub enum Ended {
    /// Discard the state of deleted topics, whose ids are no longer in any shard's topic table.
    Topics,
    Group(Arc<str>),
    Skipped {
        group: Arc<str>,
        topics: Vec<TopicId>,
    },
}

/// The generations of all deleted topics and groups, and recent offset resets, as stored in `generations.json`. A
/// clone shares all rows, so a change costs little however large the table is.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Generations {
    /// The time of the last change in ms, adjusted so that consecutive changes have different versions.
    version: i64,
    topics: NameMap<Generation>,
    groups: NameMap<Generation>,
    /// The former consumers of each deleted topic.
    heirs: Heirs,
    /// The last offset resets, keyed by topic and then by group.
    resets: NameMap<NameMap<Reset>>,
    /// The last deletion of each topic that had opted out of the tier. Its records must still not be uploaded.
    #[serde(rename = "optOuts", skip_serializing_if = "NameMap::is_empty")]
    opt_outs: NameMap<Generation>,
    /// The deletions and undeletes of each topic name, on a broker with a tier.
    #[serde(skip_serializing_if = "NameMap::is_empty")]
    pasts: NameMap<Past>,
    /// What limits and purges have dropped from each topic.
    #[serde(skip_serializing_if = "NameMap::is_empty")]
    drops: NameMap<Arc<Dropped>>,
    /// See [`Generations::forgotten`].
    #[serde(skip_serializing_if = "Generation::is_first")]
    forgotten: Generation,
    /// The names whose rows were edited since [`Generations::take_changed`].
    #[serde(skip)]
    changed: BTreeSet<Arc<str>>,
    /// The topics that are being deleted, and have no remains yet.
    #[serde(skip)]
    deleting: BTreeSet<Arc<str>>,
}

impl Generations {
    pub fn version(&self) -> i64 {
        self.version
    }

    /// Roughly the number of entries.
    pub fn count(&self) -> usize {
        self.topics.len() + self.groups.len() + self.resets.len() + self.drops.len()
    }

    pub fn topic(&self, name: &str) -> Generation {
        self.topics.get(name).copied().unwrap_or_default()
    }

    /// As [`Generations::topic`], but a lite topic has its parent's generation.
    fn of_queue(&self, name: &str) -> Generation {
        self.topic(names::lite_parts(name).map_or(name, |(parent, _)| parent))
    }

    /// Returns the commit log offset below which records of this topic are deleted.
    pub fn queue_begins(&self, name: &str) -> u64 {
        self.of_queue(name).phy
    }

    /// Each deleted topic, with the commit log offset of its last deletion.
    pub fn deleted_topics(&self) -> impl Iterator<Item = (Arc<str>, u64)> {
        self.topics.iter().map(|(name, generation)| (name.clone(), generation.phy))
    }

    pub fn deleted_groups(&self) -> impl Iterator<Item = &Arc<str>> {
        self.groups.iter().map(|(name, _)| name)
    }

    /// As [`Generations::deleted_topics`], for the topics that had opted out of the tier.
    pub fn deleted_opt_outs(&self) -> impl Iterator<Item = (Arc<str>, u64)> {
        self.opt_outs.iter().map(|(name, generation)| (name.clone(), generation.phy))
    }

    /// Records that a topic which has just been deleted had opted out of the tier.
    pub fn keep_opt_out(&mut self, name: Arc<str>) {
        let generation = self.topic(&name);
        self.opt_outs.set(&name, Some(generation));
        self.changed.insert(name);
    }

    pub fn group(&self, name: &str) -> Generation {
        self.groups.get(name).copied().unwrap_or_default()
    }

    fn reset(&self, topic: &str, group: &str) -> Reset {
        self.resets.get(topic).and_then(|groups| groups.get(group)).copied().unwrap_or_default()
    }

    /// Whether `real_topic` was deleted after the pending record at `phy` was stored. For a retry, deleting its group
    /// or its original topic also counts.
    pub fn is_orphan(&self, real_topic: &str, properties: &str, phy: PhyOffset) -> bool {
        let is_orphaned_retry = |group| {
            let origin = message::property(properties, prop::RETRY_TOPIC);
            phy.0 < self.group(group).phy || origin.is_some_and(|topic| self.is_deleted(topic, phy.0))
        };
        self.is_deleted(real_topic, phy.0)
            || real_topic.strip_prefix(names::RETRY_PREFIX).is_some_and(is_orphaned_retry)
    }

    /// Returns the time before which pops are never retried, because the topic or group was deleted or the backlog was
    /// skipped.
    pub fn void_before_ms(&self, topic: &str, group: &str) -> i64 {
        self.of_queue(topic).ms.max(self.group(group).ms).max(self.reset(topic, group).skipped_before)
    }

    /// Returns the time before which pops must not affect the group's offsets, because of a reset or deletion.
    pub fn moved_before_ms(&self, topic: &str, group: &str) -> i64 {
        self.void_before_ms(topic, group).max(self.reset(topic, group).moved_before)
    }

    pub fn has_former_consumers(&self) -> bool {
        !self.heirs.by_topic().is_empty()
    }

    /// Whether the group consumed a deleted topic of this name. If so, it consumes the recreated topic from the
    /// beginning.
    pub fn was_former_consumer(&self, topic: &str, group: &str) -> bool {
        self.heirs.by_topic().get(topic).is_some_and(|groups| groups.contains(group))
    }

    pub fn former_consumers_of(&self, topic: &str) -> impl Iterator<Item = &Arc<str>> {
        self.heirs.by_topic().get(topic).into_iter().flat_map(|groups| groups.iter())
    }

    pub fn formerly_consumed_by(&self, group: &str) -> impl Iterator<Item = &Arc<str>> {
        self.heirs.topics_of(group)
    }

    /// Records a deletion. A topic's generation never moves back, so a deletion may be applied twice.
    pub fn end_topic(&mut self, name: Arc<str>, next: Generation) {
        self.topics.set(&name, Some(self.topic(&name).later(next)));
        // A higher cut belongs to a recreated topic.
        if self.dropped_before(&name) <= next.phy {
            self.clear_floors(&name);
        }
        self.changed.insert(name);
    }

    pub fn add_former_consumers(&mut self, topic: &Arc<str>, groups: impl IntoIterator<Item = Arc<str>>) {
        let groups = self.former_consumers_of(topic).cloned().chain(groups).collect();
        self.heirs.set(topic, Some(Arc::new(groups)));
        self.changed.insert(topic.clone());
    }

    pub fn end_group(&mut self, name: Arc<str>, next: Generation) {
        self.groups.set(&name, Some(next));
        self.changed.insert(name);
    }

    /// Removes `group` from the former consumers of deleted topics. A former consumer starts at the first message of a
    /// recreated topic, as if it had an offset there, so this is called when the group's offsets are deleted.
    pub fn remove_former_consumer(&mut self, group: &str) {
        let topics = Vec::from_iter(self.heirs.topics_of(group).cloned());
        for topic in topics {
            let others = self.former_consumers_of(&topic).filter(|other| other.as_ref() != group).cloned().collect();
            self.heirs.set(&topic, Some(Arc::new(others)));
            self.changed.insert(topic);
        }
    }

    fn set_reset(&mut self, topic: &Arc<str>, group: &Arc<str>, reset: Reset) {
        let mut groups = self.resets.get(topic).cloned().unwrap_or_default();
        groups.set(group, Some(reset));
        self.resets.set(topic, Some(groups));
        self.changed.insert(topic.clone());
    }

    pub fn record_move(&mut self, topic: Arc<str>, group: Arc<str>, before_ms: i64) {
        self.set_reset(&topic, &group, Reset { moved_before: before_ms, ..self.reset(&topic, &group) });
    }

    pub fn record_skip(&mut self, topic: Arc<str>, group: Arc<str>, before_ms: i64) {
        let reset = self.reset(&topic, &group);
        self.set_reset(&topic, &group, Reset { skipped_before: reset.skipped_before.max(before_ms), ..reset });
    }

    /// Lowers every offset and time to `limit`. Reads the whole table.
    fn clamp(&mut self, limit: Generation) {
        self.forgotten = self.forgotten.earlier(limit);
        for table in [&mut self.topics, &mut self.groups, &mut self.opt_outs] {
            for (name, deletion) in table.clone().iter() {
                let lowered = deletion.earlier(limit);
                if lowered != *deletion {
                    table.set(name, Some(lowered));
                    self.changed.insert(name.clone());
                }
            }
        }
        for name in self.pasts.clone().keys() {
            self.edit_past(name, |past| past.lower_to(limit.phy));
        }
        for (topic, groups) in self.resets.clone().iter() {
            for (group, reset) in groups.iter() {
                let lowered = Reset {
                    moved_before: reset.moved_before.min(limit.ms),
                    skipped_before: reset.skipped_before.min(limit.ms),
                };
                if lowered != *reset {
                    self.set_reset(topic, group, lowered);
                }
            }
        }
    }

    /// Lowers the recorded deletion offsets to `end` after the commit log lost its tail. Otherwise new records below
    /// those offsets would count as deleted. Returns whether any offset was lowered.
    pub fn lower_to(&mut self, end: PhyOffset) -> bool {
        self.changed.clear();
        self.clamp(Generation { phy: end.0, ms: i64::MAX });
        !self.take_changed().is_empty()
    }

    /// Whether the table may have times after `now_ms`, which would invalidate new pops. A cutoff may be one
    /// millisecond ahead, because it includes the pops of its own millisecond.
    pub fn is_ahead_of(&self, now_ms: i64) -> bool {
        self.version > now_ms + 1
    }

    /// Advances the version for a change at `now_ms`, and lowers later times.
    pub fn advance_version(&mut self, now_ms: i64) {
        if self.is_ahead_of(now_ms) {
            self.clamp(Generation { phy: u64::MAX, ms: now_ms + 1 });
        }
        self.version = if self.version == now_ms { now_ms + 1 } else { now_ms };
    }

    /// Completes a change, and returns the edited names. Removes their empty rows, and those of forgotten topics.
    pub fn take_changed(&mut self) -> BTreeSet<Arc<str>> {
        let changed = std::mem::take(&mut self.changed);
        for name in &changed {
            let is_forgotten = !self.topics.contains_key(name);
            if is_forgotten {
                self.opt_outs.set(name, None);
            }
            if is_forgotten || self.pasts.get(name) == Some(&Past::default()) {
                self.pasts.set(name, None);
            }
            if is_forgotten || self.former_consumers_of(name).count() == 0 {
                self.heirs.set(name, None);
            }
            if self.resets.get(name).is_some_and(NameMap::is_empty) {
                self.resets.set(name, None);
            }
            if self.drops.get(name).is_some_and(|row| **row == Dropped::default()) {
                self.drops.set(name, None);
            }
        }
        changed
    }
}

impl Rows for Generations {
    const FILE: &'static str = store_files::GENERATIONS.name();
    fn replace(&mut self, names: &[String], part: Self) {
        self.copy_rows(&part, names.iter().map(|name| name.as_str().into()));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const FORMAT_3: &str = concat!(
        r#"{"version":40,"topics":{"T":{"offset":100,"time":10}},"groups":{"g":{"offset":200,"time":20}},"#,
        r#""heirs":{"T":["h"]},"resets":{"U":{"h":{"movedBefore":40,"skippedBefore":30}}}}"#
    );

    fn table() -> Generations {
        serde_json::from_str(FORMAT_3).unwrap()
    }

    #[test]
    fn the_deletion_of_a_parent_voids_the_pops_of_its_lite_topics() {
        assert_eq!(["T", "V"].map(|parent| table().void_before_ms(&names::lite_queue(parent, "a"), "h")), [10, 0]);
    }

    #[test]
    fn format_3_is_read_and_written() {
        let table = table();
        assert_eq!(serde_json::to_string(&table).unwrap(), FORMAT_3);
        let pairs = [("T", "h"), ("T", "g"), ("U", "h"), ("V", "h")];
        assert_eq!(pairs.map(|(topic, group)| table.void_before_ms(topic, group)), [10, 20, 30, 0]);
        assert_eq!(pairs.map(|(topic, group)| table.moved_before_ms(topic, group)), [10, 20, 40, 0]);
        assert_eq!(pairs.map(|(topic, group)| table.was_former_consumer(topic, group)), [true, false, false, false]);
    }

    #[test]
    fn a_retry_is_orphaned_by_its_group_and_by_its_origin() {
        let orphans = |to| [99, 100, 200].map(|phy| table().is_orphan(to, "RETRY_TOPIC\u{1}T\u{2}", PhyOffset(phy)));
        assert_eq!([orphans("T"), orphans("%RETRY%h")], [[true, false, false]; 2]);
        assert_eq!([orphans("%RETRY%g"), orphans("%DLQ%g")], [[true, true, false], [false; 3]]);
    }

    #[test]
    fn entries_follow_the_log_and_the_clock_back_and_expire_with_both() {
        let mut table = table();
        assert!(table.lower_to(PhyOffset(150)) && !table.lower_to(PhyOffset(150)));
        table.advance_version(14);
        assert_eq!((table.group("g"), table.count()), (Generation { phy: 150, ms: 15 }, 3));
        let horizon = expiry::Horizon { log_min: 100, expired_ms: 400 };
        table.obsolete(horizon).iter().for_each(|entry| table.forget(entry, horizon));
        table.take_changed();
        assert_eq!((table.group("g").phy, table.count(), table.has_former_consumers()), (150, 1, false));
    }

    #[test]
    fn a_deletion_never_moves_back_and_covers_the_lite_topics() {
        let mut table = table();
        for (phy, begins) in [(100, 100), (50, 100), (300, 300)] {
            table.end_topic("T".into(), Generation { phy, ms: 10 });
            assert_eq!(table.queue_begins("T"), begins);
            assert_eq!(table.queue_begins(&names::lite_queue("T", "a")), begins);
            assert_eq!(table.queue_begins(&names::lite_queue("T2", "a")), 0);
        }
    }

    #[test]
    fn only_a_skip_keeps_earlier_pops_from_being_retried() {
        let mut table = Generations::default();
        let cutoffs = |table: &Generations| [table.void_before_ms("T", "g"), table.moved_before_ms("T", "g")];
        table.record_move("T".into(), "g".into(), 10);
        assert_eq!(cutoffs(&table), [0, 10]);
        table.record_skip("T".into(), "g".into(), 20);
        assert_eq!(cutoffs(&table), [20, 20]);
        table.record_move("T".into(), "g".into(), 30);
        assert_eq!(cutoffs(&table), [20, 30]);
        assert_eq!(table.moved_before_ms("T", "other"), 0);
    }

    #[test]
    fn a_former_consumer_goes_with_its_offsets() {
        let mut table = table();
        table.end_topic("V".into(), Generation { phy: 300, ms: 30 });
        table.add_former_consumers(&"V".into(), ["h".into(), "i".into()]);
        let topics_of = |table: &Generations, group| {
            BTreeSet::from_iter(table.formerly_consumed_by(group).map(|topic| topic.to_string()))
        };
        assert_eq!(Vec::from_iter(topics_of(&table, "h")), ["T", "V"]);
        table.remove_former_consumer("h");
        table.take_changed();
        assert!(topics_of(&table, "h").is_empty() && !table.was_former_consumer("V", "h"));
        assert_eq!(Vec::from_iter(topics_of(&table, "i")), ["V"]);
        table.remove_former_consumer("i");
        table.take_changed();
        assert!(!table.has_former_consumers());
    }
}
