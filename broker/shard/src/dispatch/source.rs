//! Derives one queue's entries from the commit log again, so that the queue can check and repair its files.
//!
//! The store's consume queue calls it through the trait [`Source`]: `entries_at` to compare stored entries with their
//! records, and `search` to rebuild those that are wrong. An entry is *stored* if it comes from the queue's files, and
//! *derived* if it was built here from a record. The log may be damaged too, so an unreadable part of it is no error:
//! it yields no entries.
use crate::Shard;
use crate::base::error::stopping;
use crate::queues::Queue;
use crate::records::UNKNOWN_SIZE;
use futures_util::future::LocalBoxFuture;
use std::ops::Range;
use std::rc::{Rc, Weak};
use std::sync::Arc;
use tracing::warn;
use uringmq_broker_rules::findings::Level;
use uringmq_proto::names::{self, SCHEDULE_TOPIC};
use uringmq_proto::queue_entry::{Entry, QueueType};
use uringmq_proto::record::{self, Found, Record};
use uringmq_proto::types::PhyOffset;
use uringmq_runtime::yield_to_io;
use uringmq_store::StoreError;
use uringmq_store::derived::consume_queue::Source;
use uringmq_store::derived::dispatch::{self, Dispatch};
use uringmq_store::io::{ALIGN, is_unreadable};

/// The most bytes of the log that are requested at once.
const SCAN_BYTES: usize = 256 * 1024;
/// The head of a record: its size and its magic number.
const HEAD_BYTES: usize = record::BLANK_BYTES_MIN;
/// The most records that a check reads at once.
const READS_MAX: usize = 32;

struct QueueSource {
    shard: Weak<Shard>,
    topic: Arc<str>,
    queue: u32,
    form: QueueType,
}

/// What a scan knows about the offset that it has reached.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Position {
    /// A record must start here. If none does, the log is damaged, and another replica may have the record.
    RecordStart,
    /// The offset lies in or just after damage, and a record may or may not start here.
    Candidate,
}

impl Shard {
    /// Makes this shard's queues check the entries that they read from their files.
    pub fn check_queues(self: &Rc<Self>) {
        let shard = Rc::downgrade(self);
        self.queues.check_against(Box::new(move |queue: &Queue| {
            let (shard, topic) = (shard.clone(), queue.topic.name.clone());
            Box::new(QueueSource { shard, topic, queue: queue.key.queue, form: queue.cq.form() })
        }));
    }
}

/// No entry points to this offset or beyond.
fn log_end(shard: &Shard) -> PhyOffset {
    shard.marks.readable().max(shard.dispatch.at())
}

/// Reads unchecked bytes of the log, at least one record if one starts at `phy`. Returns none if they are unreadable.
async fn read(shard: &Shard, phy: u64, bytes: usize) -> Result<Vec<u8>, StoreError> {
    match shard.read_records(PhyOffset(phy), bytes, log_end(shard)).await {
        Err(StoreError::Corrupt { .. } | StoreError::OutOfRange(_)) => Ok(Vec::new()),
        Err(StoreError::Io { source, .. }) if is_unreadable(&source) => Ok(Vec::new()),
        read => read,
    }
}

/// Reads the next bytes for a scan: many at the start of a record, and otherwise only one record.
async fn read_for_scan(shard: &Shard, phy: u64, position: Position) -> Result<Vec<u8>, StoreError> {
    if position == Position::RecordStart {
        let bytes = read(shard, phy, SCAN_BYTES).await?;
        if !bytes.is_empty() {
            return Ok(bytes);
        }
        // One unreadable block fails the whole read, although the first record may lie before it.
    }
    read(shard, phy, HEAD_BYTES).await
}

/// Returns the next offset after `damaged` at which a record may start: the first in the same disk block that looks
/// like the head of one, or else the start of the next block.
async fn skip_damage(shard: &Shard, damaged: u64) -> Result<u64, StoreError> {
    let block_end = (damaged + 1).next_multiple_of(ALIGN as u64);
    let bytes = read(shard, damaged, (block_end - damaged) as usize + HEAD_BYTES).await?;
    let starts_record = |next: &u64| bytes.get((next - damaged) as usize..).and_then(record::stated_bytes).is_some();
    Ok((damaged + 1..block_end).find(starts_record).unwrap_or(block_end))
}

impl QueueSource {
    /// Returns this queue's entry for `record`, if it has one.
    fn entry_of(&self, shard: &Shard, record: &Record<'_>) -> Option<Entry> {
        // A light queue lists records of other topics, which name it in their properties.
        let is_light = names::is_light_queue(&self.topic);
        if record.topic != &*self.topic && !is_light {
            return None;
        }
        let mut entry = None;
        let mut take = |d: Dispatch<'_>| {
            if d.queued && d.topic == &*self.topic && d.queue == self.queue {
                entry.get_or_insert(Entry { base: d.queue_offset, ..d.entry(self.form) });
            }
        };
        let d = dispatch::of_record(record, PhyOffset(record.phy_offset as u64), shard.appends.delay_levels_ms());
        take(d);
        if is_light {
            dispatch::for_each_light_queue(&d, take);
        }
        entry
    }

    /// Ignores checksums: if an entry agrees with a damaged record, it is right, and the reader repairs the record.
    fn entry_in(&self, shard: &Shard, bytes: &[u8]) -> Option<Entry> {
        let Ok(Found::Record(record)) = record::parse(bytes, false) else { return None };
        self.entry_of(shard, &record)
    }

    /// Adds to `out` the entry of the record that each of `stored` points to, or `None` if no record of this queue is
    /// there. Reads as many leading records as possible together, through the page cache, and the rest one by one.
    async fn derive(&self, shard: &Shard, stored: &[Entry], out: &mut Vec<Option<Entry>>) -> Result<(), StoreError> {
        let extents = Vec::from_iter(stored.iter().map(|entry| (entry.phy, entry.bytes)));
        // Only what is both readable and in the log's files can be read that way.
        let pageable = shard.reader.pageable(&extents, shard.settled_end());
        let mut paged = Vec::new();
        let mut count = shard.reader.copy_paged(pageable, &mut paged);
        count += shard.reader.read_paged(&pageable[count..], &mut paged).await;
        let mut rest = paged.as_slice();
        for (_, bytes) in &extents[..count] {
            out.push(rest.split_off(..*bytes as usize).and_then(|record| self.entry_in(shard, record)));
        }
        for (phy, bytes) in &extents[count..] {
            // A damaged entry can state any size. `read` completes the first record if it is longer than this.
            let record = read(shard, phy.0, SCAN_BYTES.min(*bytes as usize)).await?;
            out.push(self.entry_in(shard, &record));
        }
        Ok(())
    }

    /// Calls `each` for this queue's entries among the intact records that `bytes` begin with. They are the log from
    /// the start of `range` on. Returns the offset reached.
    fn walk(&self, shard: &Shard, bytes: &[u8], range: Range<u64>, each: &mut dyn FnMut(Entry)) -> u64 {
        let mut phy = range.start;
        let segment_bytes = shard.config.borrow().segment_bytes;
        while phy < range.end
            && let Some(rest) = bytes.get((phy - range.start) as usize..)
        {
            match record::parse(rest, true) {
                Ok(Found::Record(record)) if record.phy_offset as u64 == phy => {
                    if let Some(entry) = self.entry_of(shard, &record) {
                        each(entry);
                    }
                    phy += record.bytes as u64;
                }
                // A blank record is valid only as the padding up to the end of its segment.
                Ok(Found::Blank { bytes }) if phy % segment_bytes + bytes as u64 == segment_bytes => {
                    phy += bytes as u64;
                }
                _ => break,
            }
        }
        phy
    }

    /// Calls `each` with the entry of every record of this queue that starts in `range` of the log. Returns whether it
    /// had to skip damage that no replica could repair.
    async fn scan(&self, range: Range<u64>, each: &mut dyn FnMut(Entry)) -> Result<bool, StoreError> {
        let shard = self.shard.upgrade().ok_or_else(stopping)?;
        let mut next = range.start;
        let end = range.end.min(log_end(&shard).0);
        let mut has_damage = false;
        let mut position = Position::RecordStart;
        loop {
            let from = next.max(shard.marks.min().0);
            if from >= end {
                return Ok(has_damage);
            }
            if shard.gate.is_closed() {
                return Err(stopping());
            }
            // A segment may expire during any await. Finding no record in it is no damage: the next pass moves on to
            // the new start of the log.
            let is_stuck = |reached: u64| reached == from && from >= shard.marks.min().0;
            let bytes = read_for_scan(&shard, from, position).await?;
            next = self.walk(&shard, &bytes, from..end, each);
            if position == Position::RecordStart && is_stuck(next) {
                let repaired = shard.repaired_record(PhyOffset(from), UNKNOWN_SIZE).await?;
                next = self.walk(&shard, &repaired.unwrap_or_default(), from..end, each);
            }
            if is_stuck(next) {
                has_damage = true;
                position = Position::Candidate;
                next = skip_damage(&shard, from).await?;
            } else {
                position = Position::RecordStart;
            }
            yield_to_io().await;
        }
    }
}

impl Source for QueueSource {
    fn log_min(&self) -> PhyOffset {
        self.shard.upgrade().map_or(PhyOffset(0), |shard| shard.marks.min())
    }

    fn entries_at<'a>(&'a self, stored: &'a [Entry]) -> LocalBoxFuture<'a, Result<Vec<Option<Entry>>, StoreError>> {
        Box::pin(async move {
            let shard = self.shard.upgrade().ok_or_else(stopping)?;
            let mut derived = Vec::new();
            for part in stored.chunks(READS_MAX) {
                let _permit = shard.memory.cold_reads.acquire_permit(1).await; // The semaphore is never closed.
                self.derive(&shard, part, &mut derived).await?;
                yield_to_io().await;
            }
            Ok(derived)
        })
    }

    fn search<'a>(
        &'a self,
        range: Range<u64>,
        each: &'a mut dyn FnMut(Entry),
    ) -> LocalBoxFuture<'a, Result<bool, StoreError>> {
        Box::pin(self.scan(range, each))
    }

    fn agree(&self, stored: &Entry, derived: &Entry) -> bool {
        // For a delayed message, `tags_code` is its due time in ms: the store time plus the delay of its level. That
        // delay may have been configured differently since, but only by whole seconds. A flipped bit changes the value
        // by a power of two, which is never a multiple of 1000.
        let is_due_time = &*self.topic == SCHEDULE_TOPIC && stored.tags_code > 0;
        let has_former_delay = is_due_time && stored.tags_code.abs_diff(derived.tags_code).is_multiple_of(1000);
        let tags_code = if has_former_delay { derived.tags_code } else { stored.tags_code };
        // `unit` is an address in the queue's extension file, which the log does not have.
        Entry { tags_code, unit: 0, ..*stored } == *derived
    }

    fn rebuilt(&self, first: u64, count: u64) {
        let (topic, queue) = (&self.topic, self.queue);
        warn!(%topic, queue, first, count, "rebuilt damaged consume queue entries from the commit log; check this disk");
        if let Some(shard) = self.shard.upgrade() {
            let text = format!("rebuilt {count} damaged entries of {topic}/{queue} from the commit log");
            shard.findings.set("queueRepairs", Level::Fine, text);
        }
    }
}
