//! Reads the commit log range of one upload round, and groups its records by queue. `selection.rs` then removes those
//! that must not be uploaded, and `packing.rs` builds objects from the rest.
use crate::error::{Result, blocking};
use crate::format::row::QueueId;
use crate::format::table;
use crate::host::Host;
use crate::log_files::{LogBuffer, LogFiles};
use crate::manifest::state::Fingerprint;
use hashbrown::{HashMap, HashSet};
use std::ops::Range;
use std::sync::Arc;
use tracing::error;
use uringmq_proto::record::{self, Found, Record, RecordError};
use uringmq_proto::types::PhyOffset;
use uringmq_store::derived::dispatch;

/// A record of the round.
#[derive(Clone, Copy)]
pub(crate) struct Item {
    /// The record's commit log offset, relative to the start of the round.
    pub at: u32,
    pub bytes: u32,
    pub offset: u64,
    pub store_ms: i64,
    /// The index in [`Scan::keys`] of the record's first key hash.
    pub keys_at: u32,
    pub key_count: u16,
    /// The number of messages in the record; more than 1 for a batch.
    pub count: u16,
}

impl Item {
    pub(crate) fn end(&self) -> u64 {
        self.offset + u64::from(self.count)
    }
}

#[derive(Default)]
pub(crate) struct Scan {
    pub buffer: LogBuffer,
    /// The range of the log that is scanned.
    pub log: Range<u64>,
    /// Each queue's records, in ascending order of offset.
    pub queues: Vec<(QueueId, Vec<Item>)>,
    pub keys: Vec<u32>,
    /// The number of records that were skipped because they are damaged or repeat a queue offset.
    pub skipped: u64,
    /// The topics whose opt-out can still be undone. They are packed by their former retention.
    pub opting_out: HashSet<Arc<str>>,
    /// Each queue's position in `queues`, by topic and queue id.
    indexes: HashMap<Arc<str>, HashMap<u32, usize>>,
    last: Option<Item>,
    indexes_keys: bool,
    segment_bytes: u64,
    /// No record reaches beyond this offset.
    limit: u64,
}

enum Stop {
    /// The buffer holds no further complete record. The value is the number of bytes that the next record needs, or 0
    /// if that is unknown.
    Exhausted(usize),
    /// The next record is damaged. The value is its size, which is known if only the body is damaged.
    Damaged(Option<usize>),
}

/// Scans about `bytes` of `range`, and at least one record. `range` must end at the end of a record.
pub(crate) async fn scan(
    log: &LogFiles,
    host: &dyn Host,
    range: Range<u64>,
    mut bytes: usize,
    indexes_keys: bool,
    buffer: LogBuffer,
) -> Result<Scan> {
    let mut scan = Scan {
        buffer,
        log: range.start..range.start,
        indexes_keys,
        segment_bytes: log.segment_bytes,
        limit: range.end,
        ..Scan::default()
    };
    loop {
        let log = log.clone();
        let wanted = range.start..range.end.min(range.start + bytes as u64);
        scan = blocking(move || log.read(wanted, &mut scan.buffer).map(|()| scan)).await??;
        loop {
            let stop;
            (stop, scan) = blocking(move || (scan.advance(), scan)).await?;
            match stop {
                Stop::Exhausted(_) if !scan.log.is_empty() => return Ok(scan),
                Stop::Exhausted(next_bytes) => {
                    // Not even the first record fits, so read again with more bytes.
                    bytes = next_bytes.max(bytes * 2);
                    break;
                }
                Stop::Damaged(size) => {
                    let copy = host.repair(scan.log.end).await?;
                    scan = blocking(move || scan.repair(size, copy)).await?;
                }
            }
        }
    }
}

impl Scan {
    /// The scan of a part of the log that has only `records`. They are back to back, in any order.
    pub(crate) fn of_records(log: Range<u64>, records: Vec<u8>, indexes_keys: bool) -> Self {
        let mut image = vec![0; (log.end - log.start) as usize];
        let mut starts = Vec::new();
        let mut rest = records.as_slice();
        while let Ok(Found::Record(record)) = record::parse(rest, false) {
            let at = (record.phy_offset as u64 - log.start) as usize;
            image[at..][..record.bytes].copy_from_slice(&rest[..record.bytes]);
            rest = &rest[record.bytes..];
            starts.push(at);
        }
        drop(records);
        starts.sort_unstable();
        let mut scan = Scan { log: log.clone(), indexes_keys, ..Scan::default() };
        for at in starts {
            scan.log.end = log.start + at as u64;
            if let Ok(Found::Record(record)) = record::parse(&image[at..], false) {
                scan.add(&record);
            }
        }
        Scan { log, buffer: LogBuffer::of(image), ..scan }
    }

    fn done(&self) -> usize {
        (self.log.end - self.log.start) as usize
    }

    /// The maximum size of the next record: the bytes left in both the segment and the range to scan.
    fn size_max(&self) -> usize {
        (self.segment_bytes - self.log.end % self.segment_bytes).min(self.limit.saturating_sub(self.log.end)) as usize
    }

    fn advance(&mut self) -> Stop {
        let buffer = std::mem::take(&mut self.buffer);
        let stop = loop {
            let rest = buffer.bytes().get(self.done()..).unwrap_or_default();
            let is_in_place = |record: &Record<'_>| record.phy_offset as u64 == self.log.end;
            let bytes = match record::parse(rest, true) {
                _ if rest.is_empty() => break Stop::Exhausted(0),
                Ok(Found::Record(record)) if self.restarts_queue(&record) => break Stop::Exhausted(0),
                Ok(Found::Record(record)) if is_in_place(&record) => self.add(&record),
                Ok(Found::Blank { bytes }) if (self.log.end + bytes as u64).is_multiple_of(self.segment_bytes) => bytes,
                Err(RecordError::Short { wants, .. }) if wants <= self.size_max() => break Stop::Exhausted(wants),
                Err(RecordError::Crc { .. }) => break Stop::Damaged(record::stated_bytes(rest)),
                _ => break Stop::Damaged(None),
            };
            self.log.end += bytes as u64;
        };
        self.buffer = buffer;
        stop
    }

    /// Whether the record is the first of a recreated queue whose predecessor has records in this round. It must begin
    /// the next round.
    fn restarts_queue(&self, record: &Record<'_>) -> bool {
        record.queue_offset == 0
            && dispatch::of_record(record, PhyOffset(self.log.end), &[]).queued
            && self.indexes.get(record.topic).is_some_and(|queues| queues.contains_key(&(record.queue_id as u32)))
    }

    /// Adds the next record to its queue's list, and returns the record's size.
    fn add(&mut self, record: &Record<'_>) -> usize {
        let d = dispatch::of_record(record, PhyOffset(self.log.end), &[]);
        let keys_at = self.keys.len();
        if self.indexes_keys {
            record::index_key_hashes(d.topic, d.properties, d.sys_flag, |hash| self.keys.push(table::spread(hash)));
        }
        let item = Item {
            at: self.done() as u32,
            bytes: d.bytes,
            offset: d.queue_offset,
            store_ms: d.store_timestamp_ms,
            keys_at: keys_at as u32,
            key_count: (self.keys.len() - keys_at) as u16,
            count: d.messages(),
        };
        self.last = Some(item);
        if d.queued {
            let index = self.index_of(d.topic, d.queue);
            let items = &mut self.queues[index].1;
            if items.last().is_some_and(|last| item.offset < last.end()) { self.skipped += 1 } else { items.push(item) }
        }
        record.bytes
    }

    fn index_of(&mut self, topic: &str, queue: u32) -> usize {
        if let Some(index) = self.indexes.get(topic).and_then(|queues| queues.get(&queue)) {
            return *index;
        }
        let topic = self.indexes.get_key_value(topic).map_or_else(|| Arc::from(topic), |(name, _)| name.clone());
        self.indexes.entry(topic.clone()).or_default().insert(queue, self.queues.len());
        self.queues.push((QueueId { topic, queue }, Vec::new()));
        self.queues.len() - 1
    }

    /// Replaces the damaged record with `copy`, a replica's version of it. Without a valid copy, skips to the next
    /// record.
    fn repair(mut self, size: Option<usize>, copy: Option<Vec<u8>>) -> Self {
        let at = self.done();
        let phy = self.log.end;
        let size_max = self.size_max();
        let is_record = |bytes: &[u8], phy: u64, checks_body| match record::parse(bytes, checks_body) {
            Ok(Found::Record(record)) => record.phy_offset as u64 == phy,
            _ => false,
        };
        let rest = &mut self.buffer.bytes_mut()[at..];
        if let Some(copy) = copy.filter(|copy| copy.len() <= size_max && is_record(copy, phy, true)) {
            let bytes = copy.len().min(rest.len());
            rest[..bytes].copy_from_slice(&copy[..bytes]);
            return self;
        }
        // Search for the start of the next record. One that extends beyond the buffer also counts; the next round
        // validates it.
        let begins_record = |next: &usize| match record::parse(&rest[*next..], false) {
            Err(RecordError::Short { wants, .. }) => wants <= size_max - next,
            _ => is_record(&rest[*next..], phy + *next as u64, false),
        };
        let end = rest.len().min(size_max);
        let bytes = size.unwrap_or_else(|| (1..end).find(begins_record).unwrap_or(end));
        error!(at = phy, bytes, "a damaged part of the commit log is not uploaded to the tier");
        self.log.end += bytes as u64;
        self.skipped += 1;
        self
    }

    /// The record's commit log offset.
    pub(crate) fn phy_of(&self, item: &Item) -> u64 {
        self.log.start + u64::from(item.at)
    }

    pub(crate) fn record(&self, item: &Item) -> &[u8] {
        &self.buffer.bytes()[item.at as usize..][..item.bytes as usize]
    }

    pub(crate) fn last_record(&self) -> Option<Fingerprint> {
        self.last.map(|item| Fingerprint {
            phy: self.phy_of(&item),
            bytes: item.bytes,
            crc: crc32fast::hash(self.record(&item)),
            store_ms: item.store_ms,
        })
    }
}
