//! The layout of a consume queue entry, for plain and batch queues.
//!
//! | at | bytes | field of an [`Entry`] |
//! | 0  | 8     | `phy`       |
//! | 8  | 4     | `bytes`; 0 = no entry, 0x7FFFFFFF = a hole (an offset without a record) |
//! | 12 | 8     | `tags_code`, or `unit` when that is not 0 |
//!
//! An entry of a batch queue ([`QueueType::Batch`]) points to a record that may hold many messages, and has additional
//! fields:
//!
//! | at | bytes | field of an [`Entry`] |
//! | 20 | 8     | `stored_ms` |
//! | 28 | 8     | `base`      |
//! | 36 | 2     | `count`     |
//! | 38 | 8     | -1 for Apache's compacted offset (4 bytes), and 4 reserved zeros |
use crate::queue_extension::is_address;
use crate::store_files;
use crate::types::{PhyOffset, QueueOffset};

/// Size of an entry in a plain (`SimpleCQ`) queue.
pub const ENTRY_BYTES: usize = 20;
pub const BATCH_ENTRY_BYTES: usize = 46;
/// Maximum number of messages in one record. The Apache broker stores the count as a signed short.
pub const BATCH_COUNT_MAX: u16 = i16::MAX as u16;
/// The `bytes` value that marks a hole: a slot without a record.
const HOLE_BYTES: u32 = 0x7FFF_FFFF;
/// The consume queue type, set by the topic attribute `queue.type`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub enum QueueType {
    /// `SimpleCQ`: one entry per message, stored in `consumequeue`.
    #[default]
    Plain,
    /// `BatchCQ`: one entry per record, which may hold many messages; stored in `batchconsumequeue`.
    Batch,
}

impl QueueType {
    pub const ALL: [QueueType; 2] = [QueueType::Plain, QueueType::Batch];
    /// Length of an entry in the files.
    pub const fn entry_bytes(self) -> usize {
        match self {
            QueueType::Plain => ENTRY_BYTES,
            QueueType::Batch => BATCH_ENTRY_BYTES,
        }
    }
    /// The directory of all queues of this kind, below the store's root.
    pub const fn dir(self) -> &'static str {
        match self {
            QueueType::Plain => store_files::QUEUES.name(),
            QueueType::Batch => store_files::BATCH_QUEUES.name(),
        }
    }
    /// Decodes the entry in `slot`. Returns `None` if its size, offsets or message count are invalid, as in an
    /// unwritten slot.
    #[inline]
    pub fn decode(self, slot: u64, bytes: &[u8]) -> Option<Entry> {
        let entry = Entry::decode(bytes)?;
        if self == QueueType::Plain {
            return Some(Entry { base: slot, ..entry });
        }
        let stored_ms = i64::from_be_bytes(bytes[20..28].try_into().expect("8 bytes"));
        let base = u64::from_be_bytes(bytes[28..36].try_into().expect("8 bytes"));
        let count = u16::from_be_bytes(bytes[36..38].try_into().expect("2 bytes"));
        let valid = base <= i64::MAX as u64 && (1..=BATCH_COUNT_MAX).contains(&count);
        valid.then_some(Entry { base, count, stored_ms, ..entry })
    }
    pub fn encode(self, entry: &Entry, out: &mut [u8]) {
        entry.encode(out);
        if self == QueueType::Batch {
            out[20..28].copy_from_slice(&entry.stored_ms.to_be_bytes());
            out[28..36].copy_from_slice(&entry.base.to_be_bytes());
            out[36..38].copy_from_slice(&entry.count.to_be_bytes());
            out[38..42].copy_from_slice(&(-1i32).to_be_bytes());
            out[42..46].fill(0);
        }
    }
}

/// Where a consume queue begins and ends: `min..max` are its queue offsets, and `first..end` are its slots (entry
/// numbers in the files). The two differ only in a batch queue.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Bounds {
    pub min: QueueOffset,
    pub max: QueueOffset,
    pub first: u64,
    pub end: u64,
}

impl Bounds {
    /// Returns the bounds of a non-batch queue, in which entry numbers equal queue offsets.
    pub fn plain(min: QueueOffset, max: QueueOffset) -> Self {
        Bounds { min, max, first: min.0, end: max.0 }
    }
    /// Returns the bounds of an empty queue whose next offset is `at`.
    pub fn empty(form: QueueType, at: QueueOffset) -> Self {
        let slot = if form == QueueType::Plain { at.0 } else { 0 };
        Bounds { min: at, max: at, first: slot, end: slot }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Entry {
    pub phy: PhyOffset,
    pub bytes: u32,
    /// The tag code, or the address of the `ConsumeQueueExt` unit that holds it. [`Entry::tags`] distinguishes the two.
    pub tags_code: i64,
    /// Address of the entry's `ConsumeQueueExt` unit, or 0 if it has none yet. On disk, the address replaces
    /// `tags_code`.
    pub unit: i64,
    /// Queue offset of the record's first message. Set when the entry is appended or read.
    pub base: u64,
    /// Number of messages in the record, at most [`BATCH_COUNT_MAX`]. Always 1 in a plain queue.
    pub count: u16,
    /// The record's store timestamp in a batch queue; 0 in a plain queue.
    pub stored_ms: i64,
}

impl Entry {
    /// Creates a placeholder for a queue offset without a record. `phy` keeps the entries sorted by commit log offset.
    pub const fn hole(phy: PhyOffset) -> Self {
        Entry::new(phy, HOLE_BYTES, 0)
    }
    /// Creates the entry for a record with a single message.
    pub const fn new(phy: PhyOffset, bytes: u32, tags_code: i64) -> Self {
        Entry { phy, bytes, tags_code, unit: 0, base: 0, count: 1, stored_ms: 0 }
    }
    /// Returns the queue offset just after the entry's last message.
    pub fn end(&self) -> u64 {
        self.base + self.count as u64
    }
    /// Returns the tag code, or `None` if it is stored in an extension unit that is unavailable.
    pub fn tags(&self) -> Option<i64> {
        (!is_address(self.tags_code)).then_some(self.tags_code)
    }
    pub fn is_hole(&self) -> bool {
        self.bytes == HOLE_BYTES
    }
    pub fn encode(&self, out: &mut [u8]) {
        out[..8].copy_from_slice(&self.phy.0.to_be_bytes());
        out[8..12].copy_from_slice(&self.bytes.to_be_bytes());
        let tags_code = if self.unit == 0 { self.tags_code } else { self.unit };
        out[12..20].copy_from_slice(&tags_code.to_be_bytes());
    }
    /// Decodes a 20-byte entry. Returns `None` if the slot is unwritten or invalid: its size is not positive, or its
    /// offset is negative.
    #[inline]
    pub fn decode(bytes: &[u8]) -> Option<Self> {
        let phy = PhyOffset(u64::from_be_bytes(bytes[..8].try_into().expect("8 bytes")));
        let size = u32::from_be_bytes(bytes[8..12].try_into().expect("4 bytes"));
        let tags_code = i64::from_be_bytes(bytes[12..20].try_into().expect("8 bytes"));
        let unit = if is_address(tags_code) { tags_code } else { 0 };
        let entry = Entry { unit, ..Entry::new(phy, size, tags_code) };
        (entry.phy.0 <= i64::MAX as u64 && (1..=HOLE_BYTES).contains(&entry.bytes)).then_some(entry)
    }
}
