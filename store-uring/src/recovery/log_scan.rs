//! Scans the commit log forwards at startup: lists its segments, steps from record to record, and finds the next intact
//! record after damage. Used by recovery only.
use crate::commit_log::patch::UNREADABLE;
use crate::commit_log::places::SegmentDir;
use crate::commit_log::segment;
use crate::io::{ALIGN, Access, File, Io, Open, is_unreadable};
use crate::{StoreConfig, StoreError, file_failed};
use futures_util::future::join_all;
use std::collections::{BTreeMap, BTreeSet};
use std::io::ErrorKind;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::rc::Rc;
use uringmq_config::log_dirs::LogDirs;
use uringmq_proto::record::{self, Found, Record, RecordError};
use uringmq_proto::types::PhyOffset;

/// Maximum size of one read. Larger reads can hang on older kernels.
pub(super) const READ_BYTES: u64 = 512 * 1024;
/// Concurrent reads during a long sequential scan. A single read would leave the device idle half of the time.
const READS_MAX: u64 = 4;
/// Size of the first read after a seek. Each further sequential read doubles it.
const FIRST_BYTES: u64 = 64 * 1024;
/// A record size above this is treated as corruption, regardless of the configured maximum message size.
const RECORD_BYTES_MAX: usize = uringmq_proto::frame::LARGE_FRAME_BYTES_MAX;
/// Maximum number of consecutive missing segments that recovery replaces with empty ones. After a longer gap, the log
/// starts at the next existing segment.
const GAP_SEGMENTS_MAX: u64 = 65_536;
/// The unit that a disk writes atomically.
const SECTOR_BYTES: u64 = 512;
/// Attempts to read a block before it is treated as unreadable, since a read error may be transient.
const READ_TRIES: usize = 3;
/// Scanned bytes are dropped from the buffer once this many have accumulated.
const DROP_BYTES: usize = 1 << 20;

/// The segments that make up the log: contiguous, each of the configured length.
#[derive(Debug)]
pub(crate) struct Segments {
    /// The file of each segment.
    paths: BTreeMap<u64, PathBuf>,
    bytes: u64,
    starts: Vec<u64>,
}

/// A segment file's start offset, path and size in bytes.
pub(super) type SegmentFile = (u64, PathBuf, u64);

/// Lists the segment files of all log directories, sorted by start offset. Files with invalid names are reported in
/// `notes`.
pub(super) async fn segment_files<I: Io>(
    io: &I,
    dirs: &LogDirs,
    notes: &mut Vec<String>,
) -> Result<Vec<SegmentFile>, StoreError> {
    let mut files = Vec::new();
    for dir in dirs.all() {
        let names = io.list(dir).await.map_err(|e| file_failed("list", dir, e))?;
        for name in names.into_iter().filter(|name| name != Path::new(crate::state::lock::GUARD)) {
            let path = dir.join(&name);
            let meta = io.metadata(&path).await.map_err(|e| file_failed("stat", &path, e))?;
            match crate::derived::consume_queue::file_start(&name) {
                _ if meta.is_dir => {}
                Some(start) => files.push((start, path, meta.bytes)),
                None => notes.push(format!("{}: not a valid segment file name, ignored", path.display())),
            }
        }
    }
    files.sort();
    Ok(files)
}

fn dir_of(segment: &Path) -> &Path {
    segment.parent().expect("it was listed in a directory")
}

impl Segments {
    /// Lists the log's segments and makes simple repairs, which it reports in `notes`. An empty last file is deleted,
    /// and a missing segment is replaced by a blank one. After an unclean shutdown, a truncated file is padded with
    /// zeros if no later segment has data.
    ///
    /// # Errors
    /// `Refused` if a file has the wrong size.
    pub(crate) async fn list<I: Io>(
        io: &I,
        config: &StoreConfig,
        clean: bool,
        notes: &mut Vec<String>,
    ) -> Result<Self, StoreError> {
        let mut files = segment_files(io, &config.log_dirs, notes).await?;
        if let Some((_, path, 0)) = files.last() {
            io.remove(path).await.map_err(|e| file_failed("remove", path, e))?;
            io.sync_dir(dir_of(path)).await.map_err(|e| file_failed("sync", dir_of(path), e))?;
            notes.push(format!("{}: empty, removed", path.display()));
            files.pop();
        }
        if !clean {
            pad_truncated_segment(io, config.segment_bytes, &mut files, notes).await?;
        }
        let mut paths = BTreeMap::new();
        for (start, path, bytes) in files {
            if bytes != config.segment_bytes || start % config.segment_bytes != 0 {
                let what = format!(
                    "has {bytes} bytes and starts at {start}, but mappedFileSizeCommitLog is {}; set that key to the \
                     length of the existing files, or restore this file",
                    config.segment_bytes
                );
                return Err(StoreError::Refused { path, what });
            }
            paths.insert(start, path);
        }
        let starts = bridge_gaps(io, config.segment_bytes, &mut paths, notes).await?;
        Ok(Segments { paths, bytes: config.segment_bytes, starts })
    }
    /// Lists the segments that hold `log`, the range that recovery has found. It repairs nothing and ignores later
    /// files, because the writer may be creating one, or removing one for which the disk had no room.
    pub(crate) async fn recovered<I: Io>(io: &I, config: &StoreConfig, log: Range<u64>) -> Result<Self, StoreError> {
        let mut paths = BTreeMap::new();
        for dir in config.log_dirs.all() {
            for name in io.list(dir).await.map_err(|e| file_failed("list", dir, e))? {
                if let Some(start) = segment::parse_name(&name).filter(|start| log.contains(start)) {
                    paths.insert(start, dir.join(name));
                }
            }
        }
        Ok(Segments { starts: paths.keys().copied().collect(), paths, bytes: config.segment_bytes })
    }
    async fn open<I: Io>(&self, io: &I, start: u64, access: Access) -> Result<I::File, StoreError> {
        let failed = |source| StoreError::Io { op: "open", at: PhyOffset(start), source };
        let path = self.paths.get(&start).ok_or_else(|| failed(ErrorKind::NotFound.into()))?;
        io.open(path, Open { access, direct: true }).await.map_err(failed)
    }
    pub(crate) fn is_empty(&self) -> bool {
        self.starts.is_empty()
    }
    pub(crate) fn starts(&self) -> &[u64] {
        &self.starts
    }
    /// Returns the commit log offset at which the first segment starts, or 0 if there is none.
    pub(crate) fn min(&self) -> u64 {
        self.starts.first().copied().unwrap_or(0)
    }
    /// Returns the commit log offset at which the last segment file ends.
    pub(crate) fn limit(&self) -> u64 {
        self.starts.last().map_or(0, |start| start + self.bytes)
    }
    pub(crate) fn start_of(&self, at: u64) -> u64 {
        at - at % self.bytes
    }
    /// Makes the segments that hold `from..to` durable.
    pub(crate) async fn sync<I: Io>(&self, io: &I, from: u64, to: u64) -> Result<(), StoreError> {
        for start in self.starts.iter().filter(|s| **s < to && **s + self.bytes > from) {
            let at = PhyOffset(*start);
            let file = self.open(io, *start, Access::Write).await?;
            file.datasync().await.map_err(|source| StoreError::Io { op: "sync", at, source })?;
        }
        Ok(())
    }
}

/// Returns the start offsets of a contiguous log. Gaps are filled with blank segments, so that the records on both
/// sides stay readable. The log starts after a gap instead if the segment before it was never written, the gap is
/// implausibly long, or the disk is full.
async fn bridge_gaps<I: Io>(
    io: &I,
    bytes: u64,
    paths: &mut BTreeMap<u64, PathBuf>,
    notes: &mut Vec<String>,
) -> Result<Vec<u64>, StoreError> {
    let mut starts: Vec<u64> = Vec::new();
    for start in paths.keys().copied().collect::<Vec<_>>() {
        if let Some(last) = starts.last().copied().filter(|last| last + bytes != start) {
            let dir = dir_of(&paths[&last]).to_owned();
            let failed = |source| file_failed("fill a gap in", &dir, source);
            let gap = format!("{}: segments from {} to {start} are missing", dir.display(), last + bytes);
            if (start - last) / bytes > GAP_SEGMENTS_MAX || begins_with_zeros(io, &paths[&last]).await? {
                notes.push(format!("{gap}; the log starts at {start}"));
                starts.clear();
            } else {
                let filled = async {
                    let place = SegmentDir::make(io, &dir).await?;
                    for missing in (last + bytes..start).step_by(bytes as usize) {
                        segment::make_blank(io, &place, missing, bytes).await?;
                        paths.insert(missing, place.segment(missing));
                        starts.push(missing);
                    }
                    Ok(())
                };
                match filled.await.map_err(failed) {
                    Ok(()) => notes.push(format!("{gap}; blank segments fill the gap, and its messages are skipped")),
                    Err(e) if e.is_no_space() => {
                        notes.push(format!(
                            "{gap}, and the disk is too full to fill the gap; the log starts at {start}"
                        ));
                        starts.clear();
                    }
                    Err(e) => return Err(e),
                }
            }
        }
        starts.push(start);
    }
    Ok(starts)
}

/// Pads a truncated segment to full size if no later segment has data. Segments are synced at full size before use, so
/// a short file was either truncated or created with another configured size. It counts as truncated if another file
/// has the configured size, or if its own size is not block-aligned.
async fn pad_truncated_segment<I: Io>(
    io: &I,
    segment_bytes: u64,
    files: &mut [SegmentFile],
    notes: &mut Vec<String>,
) -> Result<(), StoreError> {
    let others = files.iter().any(|(_, _, bytes)| *bytes == segment_bytes);
    for at in 0..files.len() {
        let (start, path, bytes) = files[at].clone();
        let short = bytes < segment_bytes && start % segment_bytes == 0;
        if !short || !(others || bytes % ALIGN as u64 != 0) {
            continue;
        }
        for (_, later, _) in &files[at + 1..] {
            if !begins_with_zeros(io, later).await? {
                return Ok(());
            }
        }
        let failed = |op| {
            let path = path.clone();
            move |source| StoreError::File { op, path, source }
        };
        let file = io.open(&path, Open { access: Access::Write, direct: true }).await.map_err(failed("open"))?;
        file.allocate(segment_bytes).await.map_err(failed("allocate"))?;
        file.datasync().await.map_err(failed("sync"))?;
        notes.push(format!("{}: file is truncated at {bytes} bytes; padded with zeros", path.display()));
        files[at].2 = segment_bytes;
    }
    Ok(())
}

/// Whether the segment's first block is all zeros, meaning that it is unused. False if the block is unreadable, since
/// the segment may hold records.
pub(super) async fn begins_with_zeros<I: Io>(io: &I, path: &Path) -> Result<bool, StoreError> {
    let failed = |op| move |source| StoreError::File { op, path: path.to_owned(), source };
    let file = io.open(path, Open { access: Access::Read, direct: true }).await.map_err(failed("open"))?;
    match file.read_at(0, ALIGN).await {
        Err(e) if is_unreadable(&e) => Ok(false),
        head => Ok(head.map_err(failed("read"))?.as_ref().iter().all(|b| *b == 0)),
    }
}

/// The contents of the log at the cursor's position.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum At {
    /// An intact record of this many bytes.
    Record(usize),
    /// Zeros, or the last file's end: nothing was written here.
    End,
    Bad(&'static str),
}

/// A buffered read position in the commit log.
pub(crate) struct Cursor<'a, I: Io> {
    io: I,
    segments: &'a Segments,
    at: u64,
    file: Option<(u64, Rc<I::File>)>,
    buf: Vec<u8>,
    /// Commit log offset of the first byte of `buf`. The buffer never spans two segments.
    buf_at: u64,
    /// Size of the next read, in bytes.
    ahead: u64,
    /// Offsets of the blocks that the device cannot read. In `buf`, they are filled with [`UNREADABLE`].
    unreadable: BTreeSet<u64>,
}

impl<'a, I: Io> Cursor<'a, I> {
    pub(crate) fn new(io: I, segments: &'a Segments, at: u64) -> Self {
        let mut cursor = Cursor {
            io,
            segments,
            at,
            file: None,
            buf: Vec::new(),
            buf_at: 0,
            ahead: FIRST_BYTES,
            unreadable: BTreeSet::new(),
        };
        cursor.seek(at);
        cursor
    }
    pub(crate) fn at(&self) -> u64 {
        self.at
    }
    pub(crate) fn seek(&mut self, at: u64) {
        self.at = at;
        let inside = at >= self.buf_at && at <= self.buf_at + self.buf.len() as u64;
        if !inside || self.segments.start_of(at) != self.segments.start_of(self.buf_at) {
            // Reset the read size only after a real jump, not when continuing into the next segment.
            if at != self.buf_at + self.buf.len() as u64 {
                self.ahead = FIRST_BYTES;
            }
            self.buf.clear();
            self.buf_at = at - at % ALIGN as u64;
        }
    }
    /// Advances past the record of size `bytes` that `look` found.
    pub(crate) fn pass(&mut self, bytes: usize) {
        self.at += bytes as u64;
    }
    /// Classifies the bytes at the cursor, first skipping end-of-segment padding if another segment follows. A record
    /// is valid only if its body CRC matches, its stored offset equals its position, and it touches no unreadable
    /// block.
    pub(crate) async fn look(&mut self) -> Result<At, StoreError> {
        let found = self.look_at_bytes().await?;
        let bytes = match found {
            At::Record(bytes) => bytes as u64,
            At::Bad(_) => ALIGN as u64,
            At::End => return Ok(found),
        };
        let touched = self.unreadable.range(self.at - self.at % ALIGN as u64..self.at + bytes).next();
        Ok(if touched.is_some() { At::Bad("the device cannot read it") } else { found })
    }
    async fn look_at_bytes(&mut self) -> Result<At, StoreError> {
        let mut need = ALIGN;
        loop {
            if self.at >= self.segments.limit() {
                return Ok(At::End);
            }
            self.seek(self.at);
            let segment_end = self.segments.start_of(self.at) + self.segments.bytes;
            let rest = (segment_end - self.at) as usize;
            self.load(need.min(rest)).await?;
            let bytes = &self.buf[(self.at - self.buf_at) as usize..];
            match record::parse(bytes, true) {
                Ok(Found::Record(r)) if r.phy_offset as u64 != self.at => {
                    return Ok(At::Bad("record offset mismatch"));
                }
                Ok(Found::Record(r)) => return Ok(At::Record(r.bytes)),
                Ok(Found::Blank { .. }) if segment_end == self.segments.limit() => return Ok(At::End),
                Ok(Found::Blank { .. }) => self.seek(segment_end),
                Err(RecordError::Short { wants, .. }) if wants > rest => {
                    return Ok(At::Bad("record exceeds its segment"));
                }
                Err(RecordError::Short { wants, .. }) if wants > RECORD_BYTES_MAX => {
                    return Ok(At::Bad("impossible size"));
                }
                Err(RecordError::Short { wants, has }) if has < rest => need = wants,
                Err(RecordError::Short { .. }) => return Ok(At::Bad("record exceeds its segment")),
                Err(_) if bytes.iter().take(8).all(|b| *b == 0) => return Ok(At::End),
                Err(RecordError::Bad(what)) => return Ok(At::Bad(what)),
                Err(RecordError::Crc { .. }) => return Ok(At::Bad("body CRC")),
            }
        }
    }
    /// Whether the record that `look` found has an unwritten sector in its topic or properties, which the CRC does not
    /// cover. Such a write was interrupted, so it was never acknowledged as durable. Unwritten sectors read as zeros,
    /// because the log is zeroed past its end.
    pub(crate) fn is_torn(&self) -> bool {
        let record = self.record();
        let base = self.buf[(self.at - self.buf_at) as usize..].as_ptr() as usize;
        let topic = record.topic.as_ptr() as usize - base;
        let properties = topic + record.topic.len() + size_of::<i16>();
        let has_zero_sector = |from: usize, to: usize| {
            let (mut from, end) = (self.at + from as u64, self.at + to as u64);
            while from < end {
                let to = (from - from % SECTOR_BYTES + SECTOR_BYTES).min(end);
                let part = &self.buf[(from - self.buf_at) as usize..(to - self.buf_at) as usize];
                if part.iter().all(|b| *b == 0) {
                    return true;
                }
                from = to;
            }
            false
        };
        has_zero_sector(topic, topic + record.topic.len()) || has_zero_sector(properties, record.bytes)
    }
    /// Whether the `At::End` that `look` returned is the blank record that closes the last segment.
    pub(crate) fn is_at_blank(&self) -> bool {
        let bytes = self.buf.get((self.at - self.buf_at) as usize..).unwrap_or_default();
        matches!(record::parse(bytes, false), Ok(Found::Blank { .. }))
    }
    /// The record that `look` found.
    pub(crate) fn record(&self) -> Record<'_> {
        match record::parse(&self.buf[(self.at - self.buf_at) as usize..], false) {
            Ok(Found::Record(record)) => record,
            other => panic!("no record at {}, where one was found: {other:?}", self.at),
        }
    }
    /// Returns the encoded bytes of the record that `look` found.
    pub(crate) fn bytes(&self) -> &[u8] {
        &self.buf[(self.at - self.buf_at) as usize..][..self.record().bytes]
    }
    /// Moves to the next intact record after the current position, in this segment or a later one. Returns false, with
    /// the position unspecified, if there is none.
    pub(crate) async fn find_next(&mut self) -> Result<bool, StoreError> {
        self.at += 1;
        while self.at < self.segments.limit() {
            let segment_end = self.segments.start_of(self.at) + self.segments.bytes;
            if self.at.is_multiple_of(self.segments.bytes) && matches!(self.look().await?, At::Record(_)) {
                return Ok(true);
            }
            // `look` may have skipped a blank record and moved to the next segment. Continue from that segment's start.
            if self.at >= segment_end {
                continue;
            }
            self.load(READ_BYTES.min(segment_end - self.at) as usize).await?;
            let bytes = &self.buf[(self.at - self.buf_at) as usize..];
            match record::find_head(bytes) {
                Some(found) => {
                    let here = self.at + found as u64;
                    self.seek(here);
                    if matches!(self.look().await?, At::Record(_)) {
                        return Ok(true);
                    }
                    self.seek(here + 1);
                }
                // Within a segment, search the last 7 bytes again, since a record header may straddle two reads.
                None if self.at + bytes.len() as u64 >= segment_end => self.seek(segment_end),
                None => self.seek(self.at + (bytes.len() - 7) as u64),
            }
        }
        Ok(false)
    }
    /// Buffers at least `need` bytes from the cursor, or up to the end of the segment.
    async fn load(&mut self, need: usize) -> Result<(), StoreError> {
        let segment = self.segments.start_of(self.at);
        let segment_end = segment + self.segments.bytes;
        let wanted = (self.at + need as u64).min(segment_end);
        if self.buf_at + self.buf.len() as u64 >= wanted {
            return Ok(());
        }
        let passed = ((self.at - self.buf_at) as usize) / ALIGN * ALIGN;
        if passed >= DROP_BYTES || passed == self.buf.len() {
            self.buf.drain(..passed.min(self.buf.len()));
            self.buf_at += passed as u64;
        }
        let file = self.file(segment).await?;
        while self.buf_at + (self.buf.len() as u64) < wanted {
            let from = self.buf_at + self.buf.len() as u64;
            let ahead = self.ahead.max(wanted - from).min(READ_BYTES * READS_MAX).next_multiple_of(ALIGN as u64);
            let to = (from + ahead).min(segment_end);
            self.ahead = (self.ahead * 2).min(READ_BYTES * READS_MAX);
            let starts = (from..to).step_by(READ_BYTES as usize);
            let reads = starts.map(|at| {
                let file = file.clone();
                async move { file.read_at(at - segment, READ_BYTES.min(to - at) as usize).await }
            });
            for (at, read) in (from..).step_by(READ_BYTES as usize).zip(join_all(reads).await) {
                let failed = |source| StoreError::Io { op: "read", at: PhyOffset(at), source };
                let read = match read {
                    Err(e) if is_unreadable(&e) => {
                        self.read_by_blocks(&file, segment, at, READ_BYTES.min(to - at)).await?;
                        continue;
                    }
                    read => read.map_err(failed)?,
                };
                let whole = read.as_ref().len() / ALIGN * ALIGN;
                self.buf.extend_from_slice(&read.as_ref()[..whole]);
                if whole < READ_BYTES.min(to - at) as usize {
                    if whole == 0 {
                        return Err(failed(ErrorKind::UnexpectedEof.into()));
                    }
                    break; // After a short read, discard the later reads and resume from here.
                }
            }
        }
        Ok(())
    }
    /// Fallback after a media error: appends `bytes` bytes at `from` to the buffer one block at a time, substituting
    /// `UNREADABLE` for blocks that still fail.
    async fn read_by_blocks(&mut self, file: &I::File, segment: u64, from: u64, bytes: u64) -> Result<(), StoreError> {
        for at in (from..from + bytes).step_by(ALIGN) {
            let mut read = file.read_at(at - segment, ALIGN).await;
            for _ in 1..READ_TRIES {
                if read.is_ok() {
                    break;
                }
                read = file.read_at(at - segment, ALIGN).await;
            }
            match read {
                Ok(block) if block.as_ref().len() == ALIGN => self.buf.extend_from_slice(block.as_ref()),
                Err(e) if !is_unreadable(&e) => {
                    return Err(StoreError::Io { op: "read", at: PhyOffset(at), source: e });
                }
                _ => {
                    self.buf.resize(self.buf.len() + ALIGN, UNREADABLE);
                    if self.unreadable.insert(at) {
                        tracing::error!(at, segment, "failed to read a commit log block");
                    }
                }
            }
        }
        Ok(())
    }
    async fn file(&mut self, segment: u64) -> Result<Rc<I::File>, StoreError> {
        if let Some((start, file)) = &self.file
            && *start == segment
        {
            return Ok(file.clone());
        }
        let file = Rc::new(self.segments.open(&self.io, segment, Access::Read).await?);
        self.file = Some((segment, file.clone()));
        Ok(file)
    }
}

#[cfg(all(test, feature = "sim"))]
mod tests {
    use super::*;
    use crate::io::sim::{Faults, SimIo, block_on};
    use uringmq_proto::record::{MAGIC_BLANK, NewRecord};

    const SEGMENT_BYTES: usize = 5 << 18;

    fn config() -> StoreConfig {
        StoreConfig {
            root: "/s".into(),
            log_dirs: LogDirs::single("/s/commitlog".into()),
            segment_bytes: SEGMENT_BYTES as u64,
            queue_file_bytes: 200,
            batch_file_bytes: 460,
            extension_file_bytes: 40_000,
            extensions: crate::Extensions::None,
            topic_forms: Default::default(),
            light_queues: false,
            index_enabled: false,
            index_slots: 0,
            index_items: 0,
            delay_levels_ms: vec![],
            record_bytes_max: SEGMENT_BYTES,
            batch_bytes_max: 4096,
            warm_ahead_bytes: 0,
            read_cache_bytes: 0,
        }
    }
    fn record(phy: usize, body_bytes: usize) -> Vec<u8> {
        let mut out = Vec::new();
        let new = NewRecord {
            topic: "T",
            queue_id: 0,
            flag: 0,
            sys_flag: 0,
            born_timestamp_ms: 0,
            born_host: "127.0.0.1:1".parse().unwrap(),
            store_host: "127.0.0.1:2".parse().unwrap(),
            reconsume_times: 0,
            prepared_transaction_offset: 0,
            body: &vec![b'.'; body_bytes],
            properties: "a\u{1}b\u{2}",
            more_properties: "",
        };
        record::encode(&mut out, &new).unwrap();
        record::patch(&mut out, 0, phy as u64, 5);
        out
    }
    /// Builds a log of two segments, the first ending in a blank record. Returns the disk, the record offsets and the
    /// log's end.
    fn log() -> (SimIo, Vec<usize>, usize) {
        let mut bytes = vec![0; 2 * SEGMENT_BYTES];
        let (mut at, mut starts) = (0, Vec::new());
        let sizes = [1usize, 300_000, 0, 900_000, 300, 4000, 4096, 200_000, 500_000, 10, 77];
        for size in sizes.into_iter().cycle().take(14) {
            let rest = SEGMENT_BYTES - at % SEGMENT_BYTES;
            if size + 200 > rest {
                bytes[at..at + 4].copy_from_slice(&(rest as u32).to_be_bytes());
                bytes[at + 4..at + 8].copy_from_slice(&MAGIC_BLANK.to_be_bytes());
                at += rest;
            }
            let record = record(at, size);
            bytes[at..at + record.len()].copy_from_slice(&record);
            starts.push(at);
            at += record.len();
        }
        assert!((SEGMENT_BYTES..2 * SEGMENT_BYTES).contains(&at));
        let io = SimIo::new(1, Faults::none());
        for n in 0..2 {
            let path =
                Path::new("/s/commitlog").join(crate::derived::consume_queue::file_name((n * SEGMENT_BYTES) as u64));
            io.plant(&path, &bytes[n * SEGMENT_BYTES..(n + 1) * SEGMENT_BYTES]);
        }
        (io, starts, at)
    }
    fn segments(io: &SimIo) -> Segments {
        block_on(Segments::list(io, &config(), true, &mut Vec::new())).unwrap()
    }
    /// Scans the log from `at`, skipping corruption. Returns the record offsets, the corrupt offsets and the log's end.
    fn walk(io: &SimIo, at: usize) -> (Vec<usize>, Vec<usize>, usize) {
        let segments = segments(io);
        let mut cursor = Cursor::new(io.clone(), &segments, at as u64);
        let (mut records, mut bad) = (Vec::new(), Vec::new());
        loop {
            match block_on(cursor.look()).unwrap() {
                At::Record(bytes) => {
                    records.push(cursor.at() as usize);
                    assert_eq!(cursor.record().phy_offset as u64, cursor.at());
                    assert!(!cursor.is_torn());
                    cursor.pass(bytes);
                }
                At::End => return (records, bad, cursor.at() as usize),
                At::Bad(_) => {
                    let here = cursor.at() as usize;
                    bad.push(here);
                    if !block_on(cursor.find_next()).unwrap() {
                        return (records, bad, here);
                    }
                }
            }
        }
    }

    #[test]
    fn every_record_is_found_from_every_start() {
        let (io, starts, end) = log();
        for (i, start) in starts.iter().enumerate() {
            assert_eq!(walk(&io, *start), (starts[i..].to_vec(), vec![], end));
        }
        assert_eq!(walk(&io, end), (vec![], vec![], end));
    }

    #[test]
    fn corruption_loses_only_the_affected_record() {
        let (_, starts, end) = log();
        for (i, start) in starts.iter().enumerate().take(starts.len() - 1) {
            for inside in [3, 6, 30] {
                let (io, ..) = log();
                let path = |at: usize| {
                    let start = at - at % SEGMENT_BYTES;
                    Path::new("/s/commitlog").join(crate::derived::consume_queue::file_name(start as u64))
                };
                assert!(io.flip_bit(&path(start + inside), ((start + inside) % SEGMENT_BYTES) as u64, 6));
                let mut left = starts.clone();
                left.remove(i);
                let (records, bad, found_end) = walk(&io, 0);
                assert_eq!((records, bad, found_end), (left, vec![*start], end), "record {i}, byte {inside}");
            }
        }
    }

    #[test]
    fn a_recovered_log_is_listed_without_the_segment_that_the_writer_is_creating() {
        let (io, _, end) = log();
        let next = Path::new("/s/commitlog").join(crate::derived::consume_queue::file_name(2 * SEGMENT_BYTES as u64));
        io.plant(&next, &[]);
        let segments = block_on(Segments::recovered(&io, &config(), 0..end as u64)).unwrap();
        assert_eq!(segments.starts(), [0, SEGMENT_BYTES as u64]);
        assert_eq!(io.contents(&next), Some(Vec::new()));
    }

    #[test]
    fn a_truncated_segment_is_padded_only_after_an_unclean_stop() {
        let path = |n: usize| {
            Path::new("/s/commitlog").join(crate::derived::consume_queue::file_name((n * SEGMENT_BYTES) as u64))
        };
        let list = |io: &SimIo, clean| block_on(Segments::list(io, &config(), clean, &mut Vec::new()));
        for (lengths, heals) in [
            (&[SEGMENT_BYTES, 5000][..], true),
            (&[SEGMENT_BYTES, 8192], true),
            (&[5000], true),
            (&[8192], false), // Could have been created with another `mappedFileSizeCommitLog`.
            (&[8192, 8192], false),
            (&[SEGMENT_BYTES, 2 * SEGMENT_BYTES], false),
            (&[8192, SEGMENT_BYTES], false), // The next segment holds records.
        ] {
            let (io, starts, end) = log();
            for n in 0..2 {
                match lengths.get(n) {
                    Some(bytes) => {
                        let mut contents = io.contents(&path(n)).unwrap();
                        contents.resize(*bytes, 0);
                        io.plant(&path(n), &contents);
                    }
                    None => block_on(io.remove(&path(n))).unwrap(),
                }
            }
            assert!(list(&io, true).is_err(), "{lengths:?}");
            assert_eq!(list(&io, false).is_ok(), heals, "{lengths:?}");
            if heals {
                let cut = (lengths.len() - 1) * SEGMENT_BYTES + lengths[lengths.len() - 1];
                let whole = starts.iter().zip(starts.iter().skip(1).chain([&end])).filter(|(_, to)| **to <= cut);
                let whole: Vec<usize> = whole.map(|(start, _)| *start).collect();
                assert_eq!(walk(&io, 0).0, whole, "{lengths:?}");
            }
        }
        // A truncated segment is also repaired if only an empty, preallocated segment follows it.
        let (io, ..) = log();
        io.plant(&path(1), &[0; SEGMENT_BYTES]);
        io.plant(&path(0), &io.contents(&path(0)).unwrap()[..9000]);
        assert_eq!(list(&io, false).unwrap().starts().len(), 2);
    }

    #[test]
    fn a_missing_sector_after_the_body_is_detected() {
        let (io, ..) = log();
        let segments = segments(&io);
        for body in (0..600).step_by(7) {
            let mut bytes = record(0, body);
            let whole = bytes.clone();
            for sector in 1..bytes.len().div_ceil(512) {
                let end = (sector * 512 + 512).min(bytes.len());
                bytes[sector * 512..end].fill(0);
                let mut file = bytes.clone();
                file.resize(SEGMENT_BYTES, 0);
                io.plant(Path::new("/s/commitlog/00000000000000000000"), &file);
                let mut cursor = Cursor::new(io.clone(), &segments, 0);
                let found = block_on(cursor.look()).unwrap();
                let torn = matches!(found, At::Bad(_)) || cursor.is_torn();
                assert!(torn, "body of {body}, without sector {sector}: {found:?}");
                bytes.copy_from_slice(&whole);
            }
        }
    }
}
