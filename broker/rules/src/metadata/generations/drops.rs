//! The messages that a limit or a purge has dropped from a topic. `delivery/limits.rs` decides what goes.
//!
//! A drop is one commit log offset, the topic's *cut*: every message of the topic that was stored below it is dropped.
//! A queue's *floor* is its first offset at or above the cut. The table has both, because a replica may lack the
//! records from which one follows from the other. A lite topic has a row of its own, with the cut of its parent.
//!
//! A retry is a copy in another topic, and goes with the message that it retries. [`prop::RETRY_OF`] names that one.
//!
//! A row only rises, except when the log has lost its tail, and ends with its topic.
use super::Generations;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::sync::Arc;
use uringmq_proto::message::{self, prop};
use uringmq_proto::names;
use uringmq_proto::record::Record;

/// What one topic has dropped.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Dropped {
    cut: u64,
    /// Each queue id with its floor, sorted.
    floors: Vec<(u32, u64)>,
}

impl Dropped {
    /// Lowers the cut to `log_end`, and each floor to the end of its queue, where `end_of` has one.
    pub(super) fn lowered(&self, log_end: u64, end_of: impl Fn(u32) -> Option<u64>) -> Dropped {
        let lower = |&(queue, floor): &(u32, u64)| (queue, end_of(queue).map_or(floor, |end| floor.min(end)));
        let floors = self.floors.iter().map(lower).filter(|(_, floor)| *floor > 0);
        Dropped { cut: self.cut.min(log_end), floors: floors.collect() }
    }
}

impl Generations {
    pub fn has_drops(&self) -> bool {
        !self.drops.is_empty()
    }

    pub fn drop_count(&self) -> usize {
        self.drops.len()
    }

    pub fn dropped_topics(&self) -> impl Iterator<Item = &Arc<str>> {
        self.drops.keys()
    }

    pub fn dropped(&self, topic: &str) -> Option<&Arc<Dropped>> {
        self.drops.get(topic)
    }

    /// The topic's cut, or 0.
    pub fn dropped_before(&self, topic: &str) -> u64 {
        self.dropped(topic).map_or(0, |row| row.cut)
    }

    /// Each queue id that has a floor, with that floor.
    pub fn floors(&self, topic: &str) -> impl Iterator<Item = (u32, u64)> + use<'_> {
        self.drops.get(topic).into_iter().flat_map(|row| row.floors.iter().copied())
    }

    /// The first offset of the queue that is not dropped.
    pub fn floor(&self, topic: &str, queue: u32) -> u64 {
        let Some(row) = self.dropped(topic) else { return 0 };
        row.floors.binary_search_by_key(&queue, |(id, _)| *id).map_or(0, |index| row.floors[index].1)
    }

    pub fn is_dropped(&self, topic: &str, queue: u32, offset: u64) -> bool {
        offset < self.floor(topic, queue)
    }

    /// Whether the record is a dropped message, or a retry of one.
    pub fn has_dropped(&self, record: &Record<'_>) -> bool {
        if !self.has_drops() {
            return false;
        }
        let is_below_cut = |(topic, phy): (&str, u64)| phy < self.dropped_before(topic);
        // The floor also covers a message that `store restore` has copied to a later log offset.
        self.is_dropped(record.topic, record.queue_id as u32, record.queue_offset as u64)
            || is_below_cut((record.topic, record.phy_offset as u64))
            || retried(record).is_some_and(is_below_cut)
    }

    pub(super) fn set_dropped(&mut self, topic: &Arc<str>, row: Dropped) {
        if self.dropped(topic).map_or(row != Dropped::default(), |own| **own != row) {
            self.drops.set(topic, Some(Arc::new(row)));
            self.changed.insert(topic.clone());
        }
    }

    /// Raises the topic's cut, and the floors of the given queues. Lower values change nothing.
    pub fn raise_floors(&mut self, topic: &Arc<str>, cut: u64, floors: &[(u32, u64)]) {
        let mut all = BTreeMap::from_iter(self.floors(topic));
        for &(queue, floor) in floors {
            all.insert(queue, floor.max(self.floor(topic, queue)));
        }
        let cut = cut.max(self.dropped_before(topic));
        self.set_dropped(topic, Dropped { cut, floors: all.into_iter().collect() });
    }

    /// Lowers the topic's row after the commit log has lost its tail, or new messages would count as dropped. `ends`
    /// has the queues that end below their floors.
    pub fn lower_floors(&mut self, topic: &Arc<str>, log_end: u64, ends: &[(u32, u64)]) {
        if let Some(row) = self.dropped(topic) {
            let lowered = row.lowered(log_end, |queue| end_in(ends, queue));
            self.set_dropped(topic, lowered);
        }
    }

    /// Removes the floor of one queue, which has begun anew.
    pub fn clear_floor(&mut self, topic: &str, queue: u32) {
        self.lower_floors(&topic.into(), u64::MAX, &[(queue, 0)]);
    }

    /// Removes the row of a topic whose queues begin anew.
    pub fn clear_floors(&mut self, topic: &str) {
        if self.drops.contains_key(topic) {
            let topic = Arc::from(topic);
            self.drops.set(&topic, None);
            self.changed.insert(topic);
        }
    }
}

pub(super) fn end_in(ends: &[(u32, u64)], queue: u32) -> Option<u64> {
    ends.iter().find(|(id, _)| *id == queue).map(|(_, end)| *end)
}

/// If the record is a retry, waiting or not, returns the topic and the commit log offset of the message that it
/// retries. A retry that a client, Apache's broker or an earlier release has stored has only the topic. Its own offset
/// then stands in, which is later, so that no retry is dropped too early.
fn retried<'r>(record: &Record<'r>) -> Option<(&'r str, u64)> {
    let property = |name: &str| message::property(record.properties, name);
    let destination = if names::is_system_topic(record.topic) { property(prop::REAL_TOPIC)? } else { record.topic };
    if !destination.starts_with(names::RETRY_PREFIX) {
        return None;
    }
    if let Some((phy, topic)) = property(prop::RETRY_OF).and_then(|stamp| stamp.split_once(' '))
        && let Ok(phy) = phy.parse()
    {
        return Some((topic, phy));
    }
    let popped = || names::retried_topic(property(prop::ORIGIN_GROUP)?, destination);
    Some((property(prop::RETRY_TOPIC).or_else(popped)?, record.phy_offset as u64))
}

/// The value of [`prop::RETRY_OF`] for a retry of `source`, which may be a retry itself.
pub fn retry_stamp(source: &Record<'_>) -> String {
    let (topic, phy) = retried(source).unwrap_or((source.topic, source.phy_offset as u64));
    format!("{phy} {topic}")
}

#[cfg(test)]
mod tests;
