//! The groups of records that a shard sends to the writer, and the writer's acknowledgements.
use std::time::Instant;
use uringmq_proto::types::{PhyOffset, QueueKey, QueueOffset};
use uringmq_store::StoreError;

/// The data needed to build one record's consume queue and key index entries.
#[derive(Clone, Copy, Debug)]
pub struct RecordMeta {
    pub bytes: u32,
    /// Tag hash; for the schedule topic the delay in ms, to which the store time is added.
    pub tags_code: i64,
    pub delayed: bool,
    /// The record's index key hashes are `hashes[hash_from..hash_from + hash_count]` of its `AppendGroup`.
    pub hash_from: u32,
    pub hash_count: u16,
}

/// Describes the properties that the writer appends to a record, because they contain queue offsets.
#[derive(Clone, Copy, Debug, Default)]
pub struct WriterProperties {
    /// The bytes reserved in the record for these properties; 0 if there are none.
    pub reserved: u32,
    /// The number of messages in an inner batch; 0 for any other record.
    pub messages: u16,
    /// The record's light queues are `lights[first_light..first_light + light_count]` of its `AppendGroup`.
    pub first_light: u32,
    pub light_count: u16,
}

/// The bit of [`Run::token`] that has the writer check the run for resends.
pub(super) const CHECKED: u32 = 1 << 31;
/// The bits of [`Run::token`] that hold a [`Link`].
const FIRST_LINK: u32 = 1 << 30;
const NEXT_LINK: u32 = 1 << 29;
/// The bits of [`Run::token`] that identify the run on its shard.
pub(super) const TOKEN_INDEX: u32 = NEXT_LINK - 1;

/// The place of a run in its shard's chain of appends. Once one of them has failed, the writer refuses the rest, so the
/// log never has a later one without all before it. A shard begins a chain only when its previous one has all results.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Link {
    First,
    Next,
}

impl Link {
    pub(super) fn token_bit(self) -> u32 {
        match self {
            Link::First => FIRST_LINK,
            Link::Next => NEXT_LINK,
        }
    }
}

/// Records that are stored and acknowledged together: one message, or a client batch.
#[derive(Clone, Copy, Debug)]
pub struct Run {
    pub token: u32,
    pub key: QueueKey,
    pub numbered: bool,
    /// Whether the response waits for stable storage under SYNC_FLUSH, and for slaves under SYNC_MASTER.
    pub wait_durable: bool,
    pub first_record: u32,
    pub record_count: u32,
    pub at: u32,
    pub bytes: u32,
    /// The properties with queue offsets that the writer fills in, for an inner batch or light queues. Used only if
    /// `record_count` is 1.
    pub late: WriterProperties,
}

impl Run {
    pub fn is_checked(&self) -> bool {
        self.token & CHECKED != 0
    }

    pub fn link(&self) -> Option<Link> {
        [Link::First, Link::Next].into_iter().find(|link| self.token & link.token_bit() != 0)
    }
}

/// All records that one shard sends to the writer in one message.
#[derive(Debug)]
pub struct AppendGroup {
    pub from: uringmq_broker_rules::placement::ShardId,
    pub bytes: Vec<u8>,
    pub lens: Vec<u32>,
    pub records: Vec<RecordMeta>,
    pub hashes: Vec<u32>,
    /// The light queues (LMQ) that these records are also dispatched to, each with the queue offset that the writer
    /// assigns.
    pub lights: Vec<(QueueKey, QueueOffset)>,
    pub runs: Vec<Run>,
    pub times: StageTimes,
}

impl AppendGroup {
    /// Copies the `n`th run into a group of its own, with the records whose positions `keeps` selects.
    pub(crate) fn excerpt(&self, n: usize, keeps: impl Fn(usize) -> bool) -> AppendGroup {
        let run = self.runs[n];
        let mut bytes = Vec::with_capacity(run.bytes as usize);
        let mut records = Vec::new();
        let mut hashes = Vec::new();
        let mut at = run.at as usize;
        for (item, meta) in self.records[run.first_record as usize..][..run.record_count as usize].iter().enumerate() {
            if keeps(item) {
                bytes.extend_from_slice(&self.bytes[at..][..meta.bytes as usize]);
                records.push(RecordMeta { hash_from: hashes.len() as u32, ..*meta });
                hashes.extend_from_slice(&self.hashes[meta.hash_from as usize..][..meta.hash_count.into()]);
            }
            at += meta.bytes as usize;
        }
        let late = WriterProperties { first_light: 0, ..run.late };
        let record_count = records.len() as u32;
        AppendGroup {
            from: self.from,
            runs: vec![Run { at: 0, first_record: 0, record_count, bytes: bytes.len() as u32, late, ..run }],
            lens: records.iter().map(|meta| meta.bytes).collect(),
            lights: self.lights[run.late.first_light as usize..][..late.light_count.into()].to_vec(),
            bytes,
            records,
            hashes,
            times: self.times,
        }
    }

    /// Moves the sends from index `run` on into a new group, with their records, key hashes and light queues.
    pub(crate) fn split_off(&mut self, run: usize) -> AppendGroup {
        let mut runs = self.runs.split_off(run);
        let Run { at, first_record, late, .. } = runs[0];
        for run in &mut runs {
            run.at -= at;
            run.first_record -= first_record;
            run.late.first_light -= late.first_light;
        }
        let mut records = self.records.split_off(first_record as usize);
        let hash_from = records[0].hash_from;
        for record in &mut records {
            record.hash_from -= hash_from;
        }
        AppendGroup {
            from: self.from,
            bytes: if at == 0 { std::mem::take(&mut self.bytes) } else { self.bytes.split_off(at as usize) },
            lens: self.lens.split_off(first_record as usize),
            records,
            hashes: self.hashes.split_off(hash_from as usize),
            lights: self.lights.split_off(late.first_light as usize),
            runs,
            times: self.times,
        }
    }
}

/// When an `AppendGroup` got its first record, was sent to the writer, and was received there.
#[derive(Clone, Copy, Debug)]
pub struct StageTimes {
    pub begun: Instant,
    pub pushed: Instant,
    pub taken: Instant,
}

/// Where and when a message or a client batch was stored.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Receipt {
    pub phy: PhyOffset,
    pub queue_offset: QueueOffset,
    pub store_timestamp_ms: i64,
    /// False if the required slaves did not confirm in time. The records are stored on this broker regardless.
    pub replicated: bool,
}

/// Why the writer refused an append. It crosses cores, so the store's error is reduced to what the sender needs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum NotAppended {
    TooLarge {
        bytes: usize,
        max: usize,
    },
    NoSpace(PhyOffset),
    Poisoned {
        op: &'static str,
        at: PhyOffset,
    },
    DiskFull,
    Slave,
    /// Too few replicas are in sync.
    TooFewReplicas,
}

impl NotAppended {
    pub fn of(e: &StoreError) -> Self {
        match e {
            StoreError::TooLarge { bytes, max } => NotAppended::TooLarge { bytes: *bytes, max: *max },
            StoreError::NoSpace(at) => NotAppended::NoSpace(*at),
            StoreError::DiskFull => NotAppended::DiskFull,
            StoreError::Slave => NotAppended::Slave,
            StoreError::TooFewReplicas => NotAppended::TooFewReplicas,
            StoreError::Poisoned { op, at } | StoreError::Io { op, at, .. } => NotAppended::Poisoned { op, at: *at },
            StoreError::Corrupt { at, .. } | StoreError::OutOfRange(at) => {
                NotAppended::Poisoned { op: "append", at: *at }
            }
            StoreError::File { op, .. } => NotAppended::Poisoned { op, at: PhyOffset(0) },
            StoreError::Refused { .. } => NotAppended::Poisoned { op: "append", at: PhyOffset(0) },
        }
    }
    pub fn to_error(self) -> StoreError {
        match self {
            NotAppended::TooLarge { bytes, max } => StoreError::TooLarge { bytes, max },
            NotAppended::NoSpace(at) => StoreError::NoSpace(at),
            NotAppended::Poisoned { op, at } => StoreError::Poisoned { op, at },
            NotAppended::DiskFull => StoreError::DiskFull,
            NotAppended::Slave => StoreError::Slave,
            NotAppended::TooFewReplicas => StoreError::TooFewReplicas,
        }
    }
}

pub struct Appended {
    /// When the writer sent these acknowledgements.
    pub sent: Instant,
    pub acks: Vec<(u32, Result<Receipt, NotAppended>)>,
}
