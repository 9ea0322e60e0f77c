//! Restores the light queues and lite topics. Their entries point to records of other queues in the commit log, so the
//! records that were on the disk are copied from the tier into the new log, from which recovery builds the entries.
//!
//! A consume queue has no gaps. So each parent queue is copied from its first such record to its end.
//!
//! A *parent* queue is one whose records are also listed in light queues. Such a record names those queues, and its
//! offset in each. [`copy`] reads each parent twice: once to learn where each light queue began, and once to merge the
//! parents' records in their old order.
use super::RestoreError;
use super::new_log::NewLog;
use super::reader::{Reader, Stored};
use super::tables::Tables;
use super::waiting::parse;
use crate::tiering::snapshot::{Ends, Positions};
use hashbrown::HashMap;
use std::cmp::Reverse;
use std::collections::BinaryHeap;
use uringmq_broker_rules::config::BrokerConfig;
use uringmq_proto::message::{self, prop};
use uringmq_proto::names;
use uringmq_proto::record::Record;
use uringmq_proto::types::PhyOffset;
use uringmq_store::derived::dispatch;
use uringmq_tier::{Tier, TierError};

/// Appends the records to `log`, in their original order.
pub(super) fn copy(tier: &Tier, tables: &Tables, config: &BrokerConfig, log: &mut NewLog) -> Result<(), RestoreError> {
    let positions = &tables.positions;
    if !config.light_queues() && !positions.ends.keys().any(|topic| names::is_light_queue(topic)) {
        return Ok(());
    }
    let ends_at = positions.ends_at.unwrap_or(tables.log_end);
    let mut queues = LightQueues { positions, ends_at, begins: HashMap::new() };
    let mut readers = Vec::new();
    for (id, row) in tier.rows() {
        // The snapshot says nothing about a queue that began after it.
        let of_snapshot = |table| if row.begins < ends_at { offset_in(table, &id.topic, id.queue) } else { 0 };
        let may_hold = names::may_dispatch(&id.topic) || names::is_light_queue(&id.topic);
        // The tier lacks the end of the queue if its topic has set its retention there to 0.
        let has_opted_out = row.end < of_snapshot(&positions.ends) && !names::is_light_queue(&id.topic);
        if may_hold && !has_opted_out {
            let first = queues.survey(Reader::new(tier, &id, of_snapshot(&positions.starts)))?;
            readers.extend(first.map(|first| Reader::new(tier, &id, first)));
        }
    }
    // Merge the readers by the old log offset, with one record of each in the heap.
    let mut next = BinaryHeap::new();
    for (index, reader) in readers.iter_mut().enumerate() {
        next.extend(reader.next()?.map(|found| Reverse((found, index))));
    }
    while let Some(Reverse((Stored { bytes, .. }, index))) = next.pop() {
        if let Some(record) = parse(&bytes) {
            queues.append(&record, log)?;
        }
        next.extend(readers[index].next()?.map(|found| Reverse((found, index))));
    }
    Ok(())
}

/// A queue's offset in a table of the snapshot, which leaves out those that are 0. A light queue has only the id 0.
fn offset_in(table: &Ends, topic: &str, queue: u32) -> u64 {
    table.get(topic).and_then(|queues| queues.get(&queue)).copied().unwrap_or(0)
}

/// The light queues that have the record, each with its offset there.
fn places<'r>(record: &Record<'r>) -> Vec<(&'r str, u64)> {
    let own = dispatch::of_record(record, PhyOffset(0), &[]);
    let mut places = Vec::from_iter(names::is_light_queue(own.topic).then_some((own.topic, own.queue_offset)));
    dispatch::for_each_light_queue(&own, |light| places.push((light.topic, light.queue_offset)));
    places
}

/// Tells the entries of today's light queues from those of deleted or expired ones, which the records still name.
struct LightQueues<'t> {
    positions: &'t Positions,
    /// The old commit log offset up to which the snapshot's queue ends cover all records.
    ends_at: u64,
    /// For each light queue, the old commit log offset of the last record that had its first offset or a lower one. A
    /// recreated queue uses offsets again, so any earlier record that names it belongs to a predecessor.
    begins: HashMap<String, u64>,
}

impl LightQueues<'_> {
    /// Reads a parent queue to update `begins`. Returns the offset of its first record that names a light queue.
    fn survey(&mut self, mut reader: Reader<'_>) -> Result<Option<u64>, TierError> {
        let mut first = None;
        while let Some(Stored { phy, bytes, .. }) = reader.next()? {
            let Some(record) = parse(&bytes) else { continue };
            for (queue, offset) in places(&record) {
                first.get_or_insert(record.queue_offset as u64);
                if offset <= offset_in(&self.positions.starts, queue, 0) {
                    let begins = self.begins.entry_ref(queue).or_default();
                    *begins = phy.max(*begins);
                }
            }
        }
        Ok(first)
    }

    /// Whether the light queue still has the record that was at the log offset `phy`, and at `offset` in that queue.
    fn has(&self, queue: &str, offset: u64, phy: u64) -> bool {
        let bounds = offset_in(&self.positions.starts, queue, 0)..offset_in(&self.positions.ends, queue, 0);
        let is_of_predecessor = self.begins.get(queue).is_some_and(|begins| phy < *begins);
        let is_after_snapshot = phy >= self.ends_at;
        !is_of_predecessor && (is_after_snapshot || bounds.contains(&offset))
    }

    /// Appends the record, without the names of the light queues that no longer have it.
    fn append(&self, record: &Record<'_>, log: &mut NewLog) -> Result<(), RestoreError> {
        let places = places(record);
        let kept = places.iter().filter(|(queue, offset)| self.has(queue, *offset, record.phy_offset as u64));
        let (mut queues, mut offsets) = (Vec::new(), Vec::new());
        for (queue, offset) in kept {
            log.add_entry(queue, 0, *offset);
            queues.push(*queue);
            offsets.push(offset.to_string());
        }
        if queues.len() == places.len() {
            return log.append(record);
        }
        // The record was sent to the light queue itself, so no parent queue needs it to avoid a gap.
        if names::is_light_queue(record.topic) {
            return Ok(());
        }
        let mut properties =
            message::without(record.properties, &[prop::INNER_MULTI_DISPATCH, prop::INNER_MULTI_QUEUE_OFFSET]);
        if !queues.is_empty() {
            message::push_property(&mut properties, prop::INNER_MULTI_DISPATCH, &queues.join(","));
            message::push_property(&mut properties, prop::INNER_MULTI_QUEUE_OFFSET, &offsets.join(","));
        }
        log.append(&Record { properties: &properties, ..*record })
    }
}
