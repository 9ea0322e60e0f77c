//! A pack is the object that holds the records of one upload round and one retention class, in blocks sorted by topic,
//! queue and offset. Its root section is a [`Directory`]. A pack of [`Class::RESTORE`] is in commit log order instead,
//! and has no lookup tables.
use super::object::ObjectRef;
use super::row::{QueueId, Target};
use super::section::{self, Decode, Section};
use super::table::Table;
use crate::error::Malformed;
use serde::{Deserialize, Serialize};
use std::ops::Range;

/// A retention class, which groups topics that expire at about the same age. The value is the base-2 logarithm of their
/// retention in hours, rounded up.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct Class(u8);

impl Class {
    /// The class of records that only a restore reads, such as timer messages.
    pub(crate) const RESTORE: Class = Class(u8::MAX);
    /// The highest class. Class `n` has the retentions up to 2^n hours, and this one (120 years) also all longer ones.
    const LONGEST: u32 = 20;
    /// The number of classes, excluding `RESTORE`.
    pub(crate) const COUNT: usize = Self::LONGEST as usize + 1;

    pub(crate) fn of_hours(hours: u32) -> Self {
        Class(hours.min(1 << Self::LONGEST).next_power_of_two().ilog2() as u8)
    }

    pub(crate) fn hours(self) -> u32 {
        1 << u32::from(self.0).min(Self::LONGEST)
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct PackRef {
    pub object: ObjectRef,
    /// The commit log offset at which the pack's round ends.
    pub log_end: u64,
    pub class: Class,
    /// The store times of the oldest and the newest record.
    pub first_ms: i64,
    pub last_ms: i64,
}

impl PackRef {
    pub(crate) fn log_range(&self) -> Range<u64> {
        self.object.id.log_offset..self.log_end
    }
}

#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct BlockRef {
    pub section: Section,
    /// The queues of the block's first and last record, as indexes into [`Directory::queues`].
    pub first: u32,
    pub last: u32,
    /// The queue offset after the last record, and its store time.
    pub end: u64,
    pub last_ms: i64,
}

#[derive(Debug, Default, Serialize, Deserialize)]
pub(crate) struct Directory {
    /// The queues with which a block begins or ends.
    pub queues: Vec<QueueId>,
    pub blocks: Vec<BlockRef>,
    /// Maps a record's commit log offset, relative to the start of the round, to the index of its block.
    pub offsets: Table,
    /// Maps the hash of a message key to the indexes of the blocks that contain the key.
    pub keys: Table,
}

impl Directory {
    /// The blocks that can hold records of `queue`.
    pub(crate) fn blocks_of(&self, queue: &QueueId) -> Range<usize> {
        let start = self.blocks.partition_point(|block| self.queues[block.last as usize] < *queue);
        start..start + self.blocks[start..].partition_point(|block| self.queues[block.first as usize] <= *queue)
    }

    /// The blocks of `queue`, without those that are known to end before `target`.
    pub(crate) fn blocks_from(&self, queue: &QueueId, target: Target) -> Range<usize> {
        let all = self.blocks_of(queue);
        let is_before = |block: &BlockRef| self.ends_with(block, queue) && !target.is_reached(block.end, block.last_ms);
        all.start + self.blocks[all.clone()].partition_point(is_before)..all.end
    }

    pub(crate) fn ends_with(&self, block: &BlockRef, queue: &QueueId) -> bool {
        self.queues[block.last as usize] == *queue
    }

    /// Returns the index of `queue` in `queues`, appending it unless it is the last entry. Used while writing blocks.
    pub(crate) fn number(&mut self, queue: &QueueId) -> u32 {
        if self.queues.last() != Some(queue) {
            self.queues.push(queue.clone());
        }
        self.queues.len() as u32 - 1
    }
}

impl Decode for Directory {
    fn decode(raw: Vec<u8>) -> Result<Self, Malformed> {
        let directory: Directory = section::parse(&raw)?;
        let is_valid =
            directory.blocks.iter().all(|block| (block.first.max(block.last) as usize) < directory.queues.len());
        is_valid.then_some(directory).ok_or(Malformed("a block names an unknown queue"))
    }
}
