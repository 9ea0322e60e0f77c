//! What a broker with a tier remembers of deleted topics, so that it can bring them back.
//!
//! A deletion leaves [`Remains`]: the topic's configuration, its offsets, and the parts of the log that belonged to it.
//! Meanwhile its waiting messages, such as timers, are *held* instead of dropped. The remains are removed in one of two
//! ways:
//!
//! - `handlers/undelete.rs` brings the topic back, and leaves an [`Undeleted`]. While both exist, the undelete is
//!   unfinished.
//! - The deletion becomes *final*, after the tier's grace period or a purge (`handlers/remains.rs`). The tier then
//!   *erases* the messages, and [`Generations::erasures`] keeps them from being uploaded again.
//!
//! A deletion is identified by its topic's name and its commit log offset, called `at`.
//!
//! A name can stand for several topics in turn, and each owns the *parts* of the log in which it existed. For example,
//! topic A is deleted at offset 100, B is created under its name and deleted at 200, and then A is undeleted. A now
//! owns `0..100`, its *earlier part*, and everything from 200 on. B's remains have `100..200`.
//!
//! These members of [`Generations`] are used here:
//!
//! - `topic(name)`, `group(name)`: the offset (`phy`) and time (`ms`) of the name's last deletion, or zeros.
//! - `pasts`: each name's [`Past`]. Change it only with `edit_past`, which has the row saved and replicated.
//! - `deleting`: the topics whose deletion has begun, and has not added its remains yet. It is not saved.
use super::drops::{Dropped, end_in};
use super::{Generation, Generations};
use crate::metadata::attributes;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::ops::Range;
use std::sync::Arc;
use uringmq_proto::body::pop::SetMessageRequestMode;
use uringmq_proto::body::topic::TopicConfig;
use uringmq_proto::message::{self, prop};
use uringmq_proto::names;

/// Stands for the time of a deletion that is in progress. It is later than that of any recorded one.
const BEING_DELETED_MS: i64 = i64::MAX;

/// The past of one topic name.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(super) struct Past {
    /// Oldest first.
    pub remains: Vec<Arc<Remains>>,
    pub undeleted: Option<Arc<Undeleted>>,
    /// The end of the commit log when remains were last removed. Their held messages lie before it.
    pub held_to: u64,
    /// All records before this commit log offset belong to deletions that are final.
    pub erased_to: u64,
}

impl Past {
    /// Lowers the offsets of deletions to `end`, after the commit log has lost its tail.
    pub(crate) fn lower_to(&mut self, end: u64) {
        self.erased_to = self.erased_to.min(end);
        for remains in self.remains.iter_mut().filter(|remains| remains.at() > end) {
            Arc::make_mut(remains).log.iter_mut().for_each(|part| part.end = part.end.min(end));
        }
    }

    /// Whether the name's deletion must be remembered even if it lies before `log_min`, the start of the commit log:
    /// it can still be undone, or the log still has copies of the messages that were held for it.
    pub(crate) fn needs_deletion(&self, log_min: u64) -> bool {
        !self.remains.is_empty() || self.held_to > log_min
    }
}

/// A topic at its deletion.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Remains {
    /// The parts of the commit log in which it existed. The last one ends at the deletion.
    pub log: Vec<Range<u64>>,
    pub config: TopicConfig,
    /// A static topic's mapping as JSON text, because serde cannot read its numeric keys within a flattened table.
    pub mapping: Option<String>,
    pub modes: Vec<SetMessageRequestMode>,
    /// The first unacknowledged offset, by group and queue.
    pub offsets: Vec<(Arc<str>, u32, i64)>,
    /// What it had dropped. The tier may still have those messages.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub dropped: Option<Arc<Dropped>>,
    /// The offsets that each queue had in kept files, which an undelete does not read. Empty for a compaction topic.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub kept: Vec<(u32, Range<u64>)>,
}

impl Remains {
    /// The commit log offset of the deletion.
    pub fn at(&self) -> u64 {
        self.log.last().map_or(0, |part| part.end)
    }

    /// The offsets of each queue that an undelete leaves behind, because only kept files had them. `in_tier` has the
    /// offsets that it brings back.
    pub fn only_kept(&self, in_tier: &[(u32, Range<u64>)]) -> Vec<(u32, Range<u64>)> {
        let mut left = self.kept.clone();
        for (queue, offsets) in &mut left {
            if let Some((_, back)) = in_tier.iter().find(|(id, _)| id == queue) {
                offsets.end = offsets.end.min(back.start);
            }
        }
        left.retain(|(_, offsets)| !offsets.is_empty());
        left
    }

    /// Whether this was a compaction topic that the tier has. `reserve.time=0` keeps a topic out of the tier.
    pub fn is_compacted(&self) -> bool {
        attributes::is_compaction(&self.config) && attributes::reserve_hours(&self.config) != Some(0)
    }
}

/// A topic that was brought back. Its earlier messages are in no local queue, and are read from the tier.
#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Undeleted {
    /// The topic's earlier parts: a copy of [`Remains::log`].
    pub log: Vec<Range<u64>>,
    /// The commit log offset of the name's last deletion.
    pub from: u64,
    /// The end of the commit log when the topic came back.
    pub at: u64,
    /// For each queue id, the offset at which the earlier messages end, and the local queue begins.
    pub ends: Vec<(u32, u64)>,
    /// The commit of the tier's manifest that has the messages again.
    pub commit: u64,
    /// Whether the earlier messages return to compacted files instead.
    #[serde(default, rename = "isCompacted", skip_serializing_if = "std::ops::Not::not")]
    pub is_compacted: bool,
}

impl Undeleted {
    /// Whether the topic's name meant this topic when the record at `phy` was written.
    pub fn existed_at(&self, phy: u64) -> bool {
        phy >= self.from || self.log.iter().any(|part| part.contains(&phy))
    }
}

impl Generations {
    pub(super) fn edit_past(&mut self, name: &Arc<str>, edit: impl FnOnce(&mut Past)) {
        let mut past = self.pasts.get(name).cloned().unwrap_or_default();
        edit(&mut past);
        if self.pasts.get(name) != Some(&past) {
            self.pasts.set(name, Some(past));
            self.changed.insert(name.clone());
        }
    }

    pub fn remains_of(&self, name: &str) -> &[Arc<Remains>] {
        self.pasts.get(name).map_or(&[], |past| &past.remains)
    }

    pub fn all_remains(&self) -> impl Iterator<Item = (&Arc<str>, &Arc<Remains>)> {
        self.pasts.iter().flat_map(|(name, past)| past.remains.iter().map(move |remains| (name, remains)))
    }

    /// As [`Generations::deleted_topics`], with the earlier deletions that can be undone, in the order of the log.
    pub fn all_deletions(&self) -> Vec<(Arc<str>, u64)> {
        let earlier = self.all_remains().map(|(name, remains)| (name.clone(), remains.at()));
        let mut all = Vec::from_iter(earlier.filter(|(name, at)| *at < self.topic(name).phy));
        all.extend(self.deleted_topics());
        all.sort_by_key(|(_, at)| *at);
        all
    }

    /// The undelete that brought back the present topic of this name, if any. A later deletion makes it obsolete.
    pub fn undeleted(&self, name: &str) -> Option<&Arc<Undeleted>> {
        self.pasts.get(name)?.undeleted.as_ref().filter(|undeleted| undeleted.from == self.topic(name).phy)
    }

    pub fn undeleted_compacted(&self) -> impl Iterator<Item = (&Arc<str>, &Arc<Undeleted>)> {
        self.pasts.keys().filter_map(|name| Some((name, self.undeleted(name).filter(|it| it.is_compacted)?)))
    }

    /// The topics whose undelete has begun, and is not finished: the present topic already owns the parts of the log
    /// that these remains still list.
    pub fn undeleting(&self) -> impl Iterator<Item = (&Arc<str>, &Arc<Remains>)> {
        self.all_remains().filter(|(name, remains)| self.earlier_parts(name) == remains.log)
    }

    /// Whether the record at the commit log offset `phy` belongs to a deleted topic of this name.
    pub fn is_deleted(&self, name: &str, phy: u64) -> bool {
        phy < self.topic(name).phy && !self.earlier_parts(name).iter().any(|part| part.contains(&phy))
    }

    /// The parts of the commit log before the name's last deletion that belong to the present topic.
    pub fn earlier_parts(&self, name: &str) -> &[Range<u64>] {
        self.undeleted(name).map_or(&[], |undeleted| &undeleted.log)
    }

    /// The commit log offset before which the present topic has no record.
    pub fn history_begins(&self, name: &str) -> u64 {
        self.earlier_parts(name).first().map_or(self.topic(name).phy, |part| part.start)
    }

    /// Call after the deletion, whose offset ends the last part of `remains.log`.
    pub fn add_remains(&mut self, mut remains: Remains) {
        let name: Arc<str> = remains.config.topic_name.as_str().into();
        if let Some(last) = remains.log.last_mut() {
            last.end = self.topic(&name).phy;
        }
        self.deleting.remove(&name);
        self.edit_past(&name, |past| {
            // If an undelete of this topic was not finished, its old remains are still there. The new ones begin with
            // the same parts of the log, and replace them.
            past.remains.retain(|earlier| !remains.log.starts_with(&earlier.log));
            past.remains.push(Arc::new(remains));
            past.undeleted = None;
        });
    }

    /// Records the deletion of `topics` at `next`, after a kill has interrupted it. `all_remains` describes those of
    /// them that can be undeleted. The table may have been saved with their deletion, which must not be recorded twice.
    pub fn finish_deletion(&mut self, topics: Vec<Arc<str>>, all_remains: &[Remains], next: Generation) {
        for name in topics {
            let Some(remains) = all_remains.iter().find(|remains| remains.config.topic_name == *name) else {
                self.end_topic(name, next);
                continue;
            };
            // The last part starts at the name's previous deletion. If the table has no later one, it lacks this one.
            let is_unrecorded = remains.log.last().is_some_and(|part| self.topic(&name).phy <= part.start);
            if is_unrecorded {
                self.end_topic(name.clone(), next);
                self.add_remains(remains.clone());
            }
            if attributes::reserve_hours(&remains.config) == Some(0) {
                self.keep_opt_out(name);
            }
        }
    }

    /// Call when the deletion at the commit log offset `at` is final or undone. `log_end` is the present end of the
    /// log.
    pub fn remove_remains(&mut self, name: &Arc<str>, at: u64, log_end: u64) {
        let present_begins = self.history_begins(name);
        let is_deleting = self.deleting.contains(name);
        self.edit_past(name, |past| {
            past.remains.retain(|remains| remains.at() != at);
            past.held_to = log_end;
            // Erased is whatever precedes both the present topic and all remains that are left. A deletion in progress
            // has no remains yet, so its records would wrongly be included.
            if !is_deleting {
                let restorable = past.remains.iter().flat_map(|remains| &remains.log);
                past.erased_to = restorable.map(|part| part.start).fold(present_begins, u64::min);
            }
        });
    }

    /// Each topic with a final deletion, and the commit log offset before which its records must not be uploaded again.
    pub fn erasures(&self) -> impl Iterator<Item = (Arc<str>, u64)> {
        self.pasts.iter().map(|(name, past)| (name.clone(), past.erased_to)).filter(|(_, end)| *end > 0)
    }

    pub fn has_pasts(&self) -> bool {
        !self.pasts.is_empty()
    }

    /// Marks the topics whose deletion begins. [`Generations::add_remains`] removes each mark.
    pub fn set_deleting(&mut self, topics: BTreeSet<Arc<str>>) {
        self.deleting = topics;
    }

    /// Decides whether the waiting record at `phy` is held, because an undelete can bring back its topic. If so,
    /// returns the steady time of the name's last deletion, or [`BEING_DELETED_MS`].
    ///
    /// `is_final` takes a topic and the commit log offset of its deletion, and says whether that can no longer be
    /// undone.
    pub fn held_since(&self, properties: &str, phy: u64, is_final: impl Fn(&str, u64) -> bool) -> Option<i64> {
        if self.pasts.is_empty() && self.deleting.is_empty() {
            return None;
        }
        let real_topic = message::property(properties, prop::REAL_TOPIC)?;
        let retrying_group = real_topic.strip_prefix(names::RETRY_PREFIX);
        if retrying_group.is_some_and(|group| phy < self.group(group).phy) {
            return None; // the group was deleted since, which cannot be undone
        }
        // A retry needs both its retry topic and its original topic. It is not held if either is gone for good.
        let origin = if retrying_group.is_some() { message::property(properties, prop::RETRY_TOPIC) } else { None };
        let mut since_ms: Option<i64> = None;
        for name in origin.into_iter().chain([real_topic]) {
            let can_bring_back = |remains: &Arc<Remains>| {
                remains.log.iter().any(|part| part.contains(&phy)) && !is_final(name, remains.at())
            };
            if self.deleting.contains(name) {
                since_ms = Some(BEING_DELETED_MS);
            } else if self.remains_of(name).iter().any(can_bring_back) {
                let deleted_ms = self.topic(name).ms;
                since_ms = Some(since_ms.map_or(deleted_ms, |other_ms| other_ms.max(deleted_ms)));
            } else if self.is_deleted(name, phy) {
                return None;
            }
        }
        since_ms
    }

    /// Begins an undelete. [`Generations::remove_remains`] finishes it.
    pub fn undelete(&mut self, name: Arc<str>, undeleted: Undeleted) {
        let remains = self.remains_of(&name).iter().find(|remains| remains.log == undeleted.log);
        if let Some(dropped) = remains.and_then(|remains| remains.dropped.clone()) {
            // A queue continues at the end of what the tier has, and a higher floor would hide new messages.
            let end_of = |queue| Some(end_in(&undeleted.ends, queue).unwrap_or(0));
            self.set_dropped(&name, dropped.lowered(undeleted.from, end_of));
        }
        self.edit_past(&name, |past| past.undeleted = Some(Arc::new(undeleted)));
    }
}

#[cfg(test)]
mod tests;
