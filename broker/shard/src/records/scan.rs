//! Reads the log from record to record, and passes on only those that are intact.
//!
//! A *blank record* has only a size and a magic number. It pads the end of a segment, and one that fills a whole
//! segment stands for a lost one.
//!
//! Dispatch reads with [`Shard::read_intact_records`] when it catches up; other code that needs every record of a range
//! uses [`Shard::scan_log_range`]. Both rely on `Shard::read_records`, which returns about as many bytes as requested,
//! unchecked, and at least the whole first record. `marks.min()` is the start of the log, and `marks.readable()` the
//! end of what consumers may see.
use super::UNKNOWN_SIZE;
use crate::Shard;
use std::ops::{ControlFlow, Range};
use tracing::error;
use uringmq_proto::record::{self, BLANK_BYTES_MIN, Found, MAGIC_BLANK, RECORD_BYTES_MIN, Record};
use uringmq_proto::types::PhyOffset;
use uringmq_runtime::yield_to_io;
use uringmq_store::StoreError;

/// The bytes that a log scan reads at once.
const SCAN_BYTES: usize = 1 << 20;

enum Verified {
    /// Whole records, perhaps followed by the head of a blank one. Empty if the limit cuts off the first record.
    Intact(Vec<u8>),
    /// No replica has an intact record at the offset. The next one may begin this many bytes later.
    Damaged { bytes: usize },
}

pub enum Scanned<'a> {
    Record(&'a Record<'a>),
    /// Log offsets that are damaged on every replica, or whose segment was lost.
    Gap(Range<u64>),
}

impl Shard {
    /// Like `read_records`, but returns only whole, verified records, or the head of a blank record after them. A
    /// damaged record comes from another replica. If none has it, the result is a blank record that covers the damage.
    pub(crate) async fn read_intact_records(
        &self,
        at: PhyOffset,
        bytes: usize,
        limit: PhyOffset,
    ) -> Result<Vec<u8>, StoreError> {
        Ok(match self.read_verified(at, bytes, limit).await? {
            Verified::Intact(records) => records,
            // The head of a blank record: its size and its magic number.
            Verified::Damaged { bytes } => [bytes as u32, MAGIC_BLANK].map(u32::to_be_bytes).concat(),
        })
    }

    /// Returns the intact records from `at` on, and repairs the first if necessary. If that fails, returns the distance
    /// to the next offset at which a record may begin.
    async fn read_verified(&self, at: PhyOffset, bytes: usize, limit: PhyOffset) -> Result<Verified, StoreError> {
        let mut read = self.read_records(at, bytes, limit).await?;
        let intact = intact_bytes(&read, at.0, self.config.borrow().segment_bytes);
        if intact > 0 {
            read.truncate(intact);
            return Ok(Verified::Intact(read));
        }
        let is_cut_by_limit = at + read.len() as u64 >= limit && record::is_incomplete(&read);
        if is_cut_by_limit {
            return Ok(Verified::Intact(Vec::new()));
        }
        if let Some(record) = self.repaired_record(at, UNKNOWN_SIZE).await? {
            return Ok(Verified::Intact(record));
        }
        let skipped = damaged_bytes(&read, at.0, bytes);
        error!(%at, bytes = skipped, "skipped a damaged part of the commit log");
        Ok(Verified::Damaged { bytes: skipped })
    }

    /// Calls `each` for every readable record, starting at log offset `at`.
    pub async fn scan_log(&self, at: PhyOffset, mut each: impl FnMut(&Record<'_>)) -> Result<(), StoreError> {
        let skip_gaps = |scanned: Scanned<'_>| {
            if let Scanned::Record(record) = scanned {
                each(record);
            }
        };
        self.scan_log_range(at..self.marks.readable(), skip_gaps).await
    }

    /// Calls `each` for every record and gap in a readable range of the log.
    pub async fn scan_log_range(
        &self,
        range: Range<PhyOffset>,
        mut each: impl FnMut(Scanned<'_>),
    ) -> Result<(), StoreError> {
        let mut at = range.start;
        let end = self.marks.readable();
        let segment_bytes = self.config.borrow().segment_bytes;
        loop {
            at = at.max(self.marks.min());
            if at >= range.end {
                return Ok(());
            }
            let passed_bytes = match self.read_verified(at, SCAN_BYTES, end).await? {
                Verified::Intact(records) => match visit(&records, at..range.end, segment_bytes, &mut each) {
                    ControlFlow::Continue(bytes) => bytes,
                    ControlFlow::Break(()) => return Ok(()),
                },
                Verified::Damaged { bytes } => {
                    each(Scanned::Gap(at.0..at.0 + bytes as u64));
                    bytes
                }
            };
            if passed_bytes == 0 {
                return Err(StoreError::Corrupt { at, what: "no record starts here" });
            }
            at = at + passed_bytes as u64;
            yield_to_io().await;
        }
    }
}

/// Calls `each` for verified `records`, which are the log from the start of `range` on. Breaks at a record that starts
/// after the range. Otherwise returns how many bytes of the log they cover, including the padding of a blank record.
fn visit(
    records: &[u8],
    range: Range<PhyOffset>,
    segment_bytes: u64,
    each: &mut impl FnMut(Scanned<'_>),
) -> ControlFlow<(), usize> {
    let mut done = 0;
    while let Some(Ok(found)) = records.get(done..).map(|rest| record::parse(rest, false)) {
        done += match found {
            Found::Record(record) if record.phy_offset as u64 >= range.end.0 => return ControlFlow::Break(()),
            Found::Record(record) => {
                each(Scanned::Record(&record));
                record.bytes
            }
            // A blank record that fills a segment stands for a lost one.
            Found::Blank { bytes } if bytes as u64 == segment_bytes => {
                each(Scanned::Gap(range.start.0..range.start.0 + segment_bytes));
                bytes
            }
            Found::Blank { bytes } => bytes,
        };
    }
    ControlFlow::Continue(done)
}

/// Returns the distance from a damaged record at log offset `from` to the next head of a record in `read`. If there is
/// none, returns how far it has searched. `read` is the result of a request for `requested` bytes.
fn damaged_bytes(read: &[u8], from: u64, requested: usize) -> usize {
    // After a full read the log goes on, and a head may straddle the read's end. The next read covers those bytes
    // again.
    let searched = if read.len() < requested { read.len() } else { requested.saturating_sub(RECORD_BYTES_MIN) };
    let next = (BLANK_BYTES_MIN..searched).find(|next| record::begins_at(&read[*next..], from + *next as u64));
    next.unwrap_or(searched)
}

/// Returns the size of the leading intact records in `bytes`, which begin at log offset `from`. If a blank record
/// pads their segment, its head is included.
fn intact_bytes(bytes: &[u8], from: u64, segment_bytes: u64) -> usize {
    let mut done = 0;
    loop {
        let at = from + done as u64;
        match record::parse(&bytes[done..], true) {
            Ok(Found::Record(found)) if found.phy_offset as u64 == at => done += found.bytes,
            Ok(Found::Blank { bytes }) if bytes as u64 == segment_bytes - at % segment_bytes => {
                return done + BLANK_BYTES_MIN;
            }
            _ => return done,
        }
    }
}
