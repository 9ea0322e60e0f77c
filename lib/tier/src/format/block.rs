//! A block is a section of a pack that holds whole records, back to back, in their commit log encoding.
use super::row::QueueId;
use super::section::Decode;
use crate::error::Malformed;
use std::ops::Range;
use uringmq_proto::queue_entry::Entry;
use uringmq_proto::record::{self, Found};
use uringmq_proto::types::PhyOffset;
use uringmq_store::derived::dispatch;

pub(crate) struct Block {
    bytes: Vec<u8>,
    /// Each queue in the block, with the range of its records in `slots`.
    queues: Vec<(QueueId, Range<usize>)>,
    pub slots: Vec<Slot>,
}

/// One record's position in its block, and the fields of its consume queue entry.
#[derive(Clone, Copy)]
pub(crate) struct Slot {
    at: u32,
    bytes: u32,
    count: u16,
    pub phy: u64,
    pub offset: u64,
    pub store_ms: i64,
    tags_code: i64,
}

impl Slot {
    pub(crate) fn end(&self) -> u64 {
        self.offset.saturating_add(self.count.into())
    }

    pub(crate) fn entry(&self) -> Entry {
        let entry = Entry::new(PhyOffset(self.phy), self.bytes, self.tags_code);
        Entry { base: self.offset, count: self.count, stored_ms: self.store_ms, ..entry }
    }
}

impl Block {
    pub(crate) fn slots_of(&self, queue: &QueueId) -> Range<usize> {
        self.queues.iter().find(|(id, _)| id == queue).map_or(0..0, |(_, slots)| slots.clone())
    }

    /// Each queue, with the commit log offset of its last record.
    pub(crate) fn last_phys(&self) -> impl Iterator<Item = (&QueueId, u64)> {
        self.queues.iter().map(|(id, slots)| (id, self.slots[slots.end - 1].phy))
    }

    /// Every record, with its queue.
    pub(crate) fn all(&self) -> impl DoubleEndedIterator<Item = (&QueueId, &Slot)> {
        self.queues.iter().flat_map(|(id, slots)| self.slots[slots.clone()].iter().map(move |slot| (id, slot)))
    }

    pub(crate) fn record(&self, slot: &Slot) -> &[u8] {
        &self.bytes[slot.at as usize..][..slot.bytes as usize]
    }
}

impl Decode for Block {
    const MEMORY_PERCENT: usize = 125;

    fn decode(bytes: Vec<u8>) -> Result<Self, Malformed> {
        let mut queues = Vec::<(QueueId, Range<usize>)>::new();
        let mut slots = Vec::new();
        let mut at = 0;
        while at < bytes.len() {
            let Ok(Found::Record(record)) = record::parse(&bytes[at..], false) else {
                return Err(Malformed("a block holds something that is not a record"));
            };
            let d = dispatch::of_record(&record, PhyOffset(record.phy_offset as u64), &[]);
            match queues.last_mut().filter(|(id, _)| id.queue == d.queue && &*id.topic == d.topic) {
                Some((_, range)) => range.end += 1,
                None => queues.push((QueueId { topic: d.topic.into(), queue: d.queue }, slots.len()..slots.len() + 1)),
            }
            slots.push(Slot {
                at: at as u32,
                bytes: d.bytes,
                count: d.messages(),
                phy: d.phy.0,
                offset: d.queue_offset,
                store_ms: d.store_timestamp_ms,
                tags_code: d.tags_code,
            });
            at += record.bytes;
        }
        Ok(Block { bytes, queues, slots })
    }
}
