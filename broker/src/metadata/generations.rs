//! Generations distinguish a topic or group from a deleted predecessor of the same name. Pending records in the commit
//! log, such as timer messages and POP checkpoints, refer to topics and groups only by name and cannot be removed. They
//! are checked against this table when they become due.
mod patch;
pub(crate) mod remains;

use remains::Past;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use uringmq_proto::message::{self, prop};
use uringmq_proto::names;
use uringmq_proto::types::{PhyOffset, TopicId};

type ByName<T> = BTreeMap<Arc<str>, T>;

/// The start of a topic's or group's current generation: its last deletion, or zero if it was never deleted.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Generation {
    /// Records below this commit log offset were stored before the deletion.
    #[serde(rename = "offset")]
    pub phy: u64,
    /// Pops before this steady time happened before the deletion. Pops are compared by time, because a receipt handle
    /// has no commit log offset.
    #[serde(rename = "time")]
    pub ms: i64,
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
pub(crate) enum Ended {
    /// Discard the state of deleted topics, whose ids are no longer in any shard's topic table.
    Topics,
    Group(Arc<str>),
    Skipped {
        group: Arc<str>,
        topics: Vec<TopicId>,
    },
}

/// The generations of all deleted topics and groups, and recent offset resets, as stored in `generations.json`.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Generations {
    /// The time of the last change in ms, adjusted so that consecutive changes have different versions.
    version: i64,
    topics: ByName<Generation>,
    groups: ByName<Generation>,
    /// For each deleted topic, the groups that consumed it. They consume a recreated topic from the beginning.
    heirs: ByName<BTreeSet<Arc<str>>>,
    /// The last offset resets, keyed by topic and then by group.
    resets: ByName<ByName<Reset>>,
    /// The last deletion of each topic that had opted out of the tier. Its records must still not be uploaded.
    #[serde(rename = "optOuts", skip_serializing_if = "BTreeMap::is_empty")]
    opt_outs: ByName<Generation>,
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pasts: ByName<Past>,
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
        self.topics.len() + self.groups.len() + self.resets.len()
    }

    pub fn topic(&self, name: &str) -> Generation {
        self.topics.get(name).copied().unwrap_or_default()
    }

    /// Returns the commit log offset below which records of this topic are deleted. A lite topic uses its parent's
    /// generation.
    pub fn queue_begins(&self, name: &str) -> u64 {
        self.topic(names::lite_parts(name).map_or(name, |(parent, _)| parent)).phy
    }

    /// Each deleted topic, with the commit log offset of its last deletion.
    pub fn deleted_topics(&self) -> impl Iterator<Item = (Arc<str>, u64)> {
        self.topics.iter().map(|(name, generation)| (name.clone(), generation.phy))
    }

    /// As [`Generations::deleted_topics`], for the topics that had opted out of the tier.
    pub fn deleted_opt_outs(&self) -> impl Iterator<Item = (Arc<str>, u64)> {
        self.opt_outs.iter().map(|(name, generation)| (name.clone(), generation.phy))
    }

    /// Records that a topic which has just been deleted had opted out of the tier.
    pub fn keep_opt_out(&mut self, name: Arc<str>) {
        let generation = self.topic(&name);
        self.opt_outs.insert(name, generation);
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
        self.topic(topic).ms.max(self.group(group).ms).max(self.reset(topic, group).skipped_before)
    }

    /// Returns the time before which pops must not affect the group's offsets, because of a reset or deletion.
    pub fn moved_before_ms(&self, topic: &str, group: &str) -> i64 {
        self.void_before_ms(topic, group).max(self.reset(topic, group).moved_before)
    }

    pub fn has_former_consumers(&self) -> bool {
        !self.heirs.is_empty()
    }

    /// Whether the group consumed a deleted topic of this name. If so, it consumes the recreated topic from the
    /// beginning.
    pub fn was_former_consumer(&self, topic: &str, group: &str) -> bool {
        self.heirs.get(topic).is_some_and(|groups| groups.contains(group))
    }

    pub fn former_consumers_of(&self, topic: &str) -> impl Iterator<Item = &Arc<str>> {
        self.heirs.get(topic).into_iter().flatten()
    }

    pub fn formerly_consumed_by(&self, group: &str) -> impl Iterator<Item = &Arc<str>> {
        self.heirs.iter().filter(move |(_, groups)| groups.contains(group)).map(|(topic, _)| topic)
    }

    pub fn end_topic(&mut self, name: Arc<str>, next: Generation) {
        let known = self.topics.entry(name).or_default();
        *known = Generation { phy: known.phy.max(next.phy), ms: known.ms.max(next.ms) };
    }

    pub fn add_former_consumer(&mut self, topic: Arc<str>, group: Arc<str>) {
        self.heirs.entry(topic).or_default().insert(group);
    }

    pub fn end_group(&mut self, name: Arc<str>, next: Generation) {
        self.groups.insert(name, next);
    }

    /// Removes `group` from the former consumers of deleted topics. A former consumer starts at the first message of a
    /// recreated topic, as if it had an offset there, so this is called when the group's offsets are deleted.
    pub fn remove_former_consumer(&mut self, group: &str) {
        self.heirs.values_mut().for_each(|groups| _ = groups.remove(group));
    }

    pub fn record_move(&mut self, topic: Arc<str>, group: Arc<str>, before_ms: i64) {
        self.resets.entry(topic).or_default().entry(group).or_default().moved_before = before_ms;
    }

    pub fn record_skip(&mut self, topic: Arc<str>, group: Arc<str>, before_ms: i64) {
        let reset = self.resets.entry(topic).or_default().entry(group).or_default();
        reset.skipped_before = reset.skipped_before.max(before_ms);
    }

    /// Lowers the recorded deletion offsets to `end` after the commit log lost its tail. Otherwise new records below
    /// those offsets would count as deleted. Returns whether any offset was lowered.
    pub fn lower_to(&mut self, end: PhyOffset) -> bool {
        let mut lowered = false;
        for generation in self.topics.values_mut().chain(self.groups.values_mut()).chain(self.opt_outs.values_mut()) {
            lowered |= generation.phy > end.0;
            generation.phy = generation.phy.min(end.0);
        }
        self.pasts.values_mut().for_each(|past| past.lower_to(end.0));
        lowered
    }

    /// Completes a change and advances the version. Drops entries older than `keep_ms`, but keeps a deletion while the
    /// commit log, which starts at `log_min`, has records from before it. Clamps future timestamps, which would
    /// invalidate new pops.
    pub fn seal(&mut self, log_min: PhyOffset, now_ms: i64, keep_ms: i64) {
        let is_recent = |ms: &mut i64| {
            *ms = (*ms).min(now_ms + 1);
            *ms > now_ms - keep_ms
        };
        let is_needed = |name: &str| self.pasts.get(name).is_some_and(|past| past.needs_deletion(log_min.0));
        for table in [&mut self.topics, &mut self.groups, &mut self.opt_outs] {
            table.retain(|name, of| is_recent(&mut of.ms) || of.phy > log_min.0 || is_needed(name));
        }
        self.pasts.retain(|name, past| *past != Past::default() && self.topics.contains_key(name));
        self.heirs.retain(|topic, groups| !groups.is_empty() && self.topics.contains_key(topic));
        self.resets.retain(|_, groups| {
            groups.retain(|_, reset| is_recent(&mut reset.moved_before) | is_recent(&mut reset.skipped_before));
            !groups.is_empty()
        });
        self.version = if self.version == now_ms { now_ms + 1 } else { now_ms };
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
        table.seal(PhyOffset(150), 14, 100);
        assert_eq!((table.group("g"), table.count()), (Generation { phy: 150, ms: 15 }, 3));
        table.seal(PhyOffset(100), 500, 100);
        assert_eq!((table.group("g").phy, table.count(), table.has_former_consumers()), (150, 1, false));
    }
}
