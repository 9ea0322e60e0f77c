//! A run: an immutable file of a compaction topic's messages, in format 1. It is named `<from>-<to>` after the queue
//! offsets that it covers, with the suffix `.new` until it has been compacted.
//!
//! | bytes | contents, big-endian |
//! | n     | records as in the commit log, in ascending order of queue offset, in blocks of about 32 KiB |
//! | 16 each | block index; for each block: its exclusive end queue offset (8), length (4) and CRC-32 (4) |
//! | 4     | the number of blocks |
//! | 4     | CRC-32 of the block index and the number of blocks |
//! | 4     | `UMC1` |
use crate::derived::dispatch;
use crate::io::{Access, File, Io, Open, is_unreadable, write_all};
use crate::{StoreError, UNSYNCED_BYTES_MAX, file_failed};
use std::cell::Cell;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::rc::Rc;
use uringmq_proto::queue_entry::{Entry, QueueType};
use uringmq_proto::record::{self, Found, Record};
use uringmq_proto::types::PhyOffset;

pub(super) const BLOCK_BYTES: usize = 32 << 10;
/// Target size of a run: one file of a compaction topic's messages, which compaction rewrites as a whole. Only its last
/// record may extend past this size.
pub(super) const RUN_BYTES: u64 = if cfg!(test) { 96 << 10 } else { 16 << 20 };
/// Name suffix of a message file that is still being written.
pub(super) const UNFINISHED: &str = ".tmp";
const NEW: &str = ".new";
const MAGIC: &[u8; 4] = b"UMC1";
const INDEX_ENTRY_BYTES: usize = 16;
const TRAILER_BYTES: usize = 12;

/// The queue offset range and compaction state of a message file, as encoded in its name.
#[derive(Clone, Copy, Debug)]
pub(super) struct Span {
    pub from: u64,
    pub to: u64,
    /// Whether the file is not yet compacted, so older messages with the same keys may still exist.
    pub is_new: bool,
}

impl Span {
    pub(crate) fn of_name(name: &str) -> Option<Span> {
        let (from, to) = name.strip_suffix(NEW).unwrap_or(name).split_once('-')?;
        let span = Span { from: from.parse().ok()?, to: to.parse().ok()?, is_new: name.ends_with(NEW) };
        (span.from < span.to && span.name() == name).then_some(span)
    }

    pub(crate) fn name(&self) -> String {
        format!("{:020}-{:020}{}", self.from, self.to, if self.is_new { NEW } else { "" })
    }
}

/// A block index entry: the position, length and checksum of one block in a run file.
#[derive(Clone, Copy)]
struct BlockIndexEntry {
    /// The queue offset just after the block's last message.
    end: u64,
    at: u64,
    bytes: u32,
    crc: u32,
}

pub(super) struct Run {
    pub span: Span,
    block_index: Rc<[BlockIndexEntry]>,
    /// Whether a read has found the file damaged or missing.
    pub is_damaged: Cell<bool>,
}

fn damaged(path: &Path) -> StoreError {
    StoreError::Refused { path: path.to_owned(), what: "damaged; it cannot be read until it is repaired".into() }
}

/// Whether a failed read of a run shows damage, rather than a passing failure.
pub(super) fn is_damage(error: &StoreError) -> bool {
    match error {
        StoreError::File { source, .. } => source.kind() == ErrorKind::NotFound || is_unreadable(source),
        other => matches!(other, StoreError::Refused { .. }),
    }
}

/// Reads `bytes` bytes at position `at`, or fewer if the file ends first.
pub(super) async fn read_at<F: File>(file: &F, path: &Path, at: u64, bytes: usize) -> Result<Vec<u8>, StoreError> {
    let mut all = Vec::with_capacity(bytes);
    while all.len() < bytes {
        let read = file.read_at(at + all.len() as u64, (bytes - all.len()).min(UNSYNCED_BYTES_MAX as usize)).await;
        match read.map_err(|e| file_failed("read", path, e))?.as_ref() {
            [] => break,
            piece => all.extend_from_slice(piece),
        }
    }
    Ok(all)
}

pub(super) async fn open<I: Io>(io: &I, path: &Path, access: Access) -> Result<I::File, StoreError> {
    io.open(path, Open { access, direct: false }).await.map_err(|e| file_failed("open", path, e))
}

fn number<const N: usize>(bytes: &[u8], at: usize) -> [u8; N] {
    *bytes[at..].first_chunk().expect("the caller has checked the length")
}

/// Returns the position of the block index in a run file, given the file's last bytes (`end`) and its `length`.
fn list_start(end: &[u8], length: u64) -> Option<u64> {
    let trailer = end.last_chunk::<TRAILER_BYTES>().filter(|trailer| trailer.ends_with(MAGIC))?;
    let blocks = u64::from(u32::from_be_bytes(number(trailer, 0)));
    length.checked_sub(blocks * INDEX_ENTRY_BYTES as u64 + TRAILER_BYTES as u64)
}

/// Parses the block index from `end`, the file's contents from position `list_at` onward. Returns `None` if it is
/// corrupt.
fn parse_block_index(end: &[u8], list_at: u64) -> Option<Rc<[BlockIndexEntry]>> {
    let (list, last) = end.split_last_chunk::<8>()?;
    let mut at = 0;
    let block_index = list.as_chunks::<INDEX_ENTRY_BYTES>().0.iter().map(|entry| {
        let bytes = u32::from_be_bytes(number(entry, 8));
        let end = u64::from_be_bytes(number(entry, 0));
        let crc = u32::from_be_bytes(number(entry, 12));
        at += u64::from(bytes);
        BlockIndexEntry { end, at: at - u64::from(bytes), bytes, crc }
    });
    let block_index = block_index.collect();
    (crc32fast::hash(list) == u32::from_be_bytes(number(last, 0)) && at == list_at).then_some(block_index)
}

/// Whether `name` is that of a compaction topic's message file: `<from>-<to>`, optionally followed by `.new`.
pub fn is_run(name: &str) -> bool {
    Span::of_name(name).is_some()
}

/// The name and the contents of a run file that covers the queue offsets below `to`, and has no messages.
pub fn empty_run(to: u64) -> (String, Vec<u8>) {
    let blocks = 0u32.to_be_bytes();
    (Span { from: 0, to, is_new: false }.name(), [blocks, crc32fast::hash(&blocks).to_be_bytes(), *MAGIC].concat())
}

/// Returns the record section of a run file's contents, or `None` if any checksum fails.
pub fn records_of(file: &[u8]) -> Option<&[u8]> {
    let list_at = list_start(file, file.len() as u64)?;
    let (records, list) = file.split_at(list_at as usize);
    let matches =
        |entry: &BlockIndexEntry| crc32fast::hash(&records[entry.at as usize..][..entry.bytes as usize]) == entry.crc;
    parse_block_index(list, list_at)?.iter().all(matches).then_some(records)
}

/// Corrects the blocks of a run file in which one bit has changed. Returns whether all blocks then match their
/// checksums, or `None` if the block index is damaged.
pub(super) fn correct_blocks(file: &mut [u8]) -> Option<bool> {
    let list_at = list_start(file, file.len() as u64)?;
    let (records, list) = file.split_at_mut(list_at as usize);
    let mut are_intact = true;
    for entry in parse_block_index(list, list_at)?.iter() {
        are_intact &= correct_bit(&mut records[entry.at as usize..][..entry.bytes as usize], entry.crc);
    }
    Some(are_intact)
}

/// Flips the bit, if any, that keeps `bytes` from having the checksum `crc`, and returns whether they have it now. The
/// change that one bit makes to a CRC depends only on its distance from the end.
fn correct_bit(bytes: &mut [u8], crc: u32) -> bool {
    const POLYNOMIAL: u32 = 0xEDB8_8320;
    let difference = crc32fast::hash(bytes) ^ crc;
    if difference == 0 {
        return true;
    }
    let changes = std::iter::successors(Some(POLYNOMIAL), |change| Some((change >> 1) ^ ((change & 1) * POLYNOMIAL)));
    let found = (0..bytes.len() * 8).rev().zip(changes).find(|(_, change)| *change == difference);
    if let Some((bit, _)) = found {
        bytes[bit / 8] ^= 1 << (bit % 8);
    }
    found.is_some()
}

impl Run {
    fn new(span: Span, block_index: Rc<[BlockIndexEntry]>) -> Run {
        Run { span, block_index, is_damaged: Cell::new(false) }
    }

    /// Stands for a file that is missing or has no valid block index. Its only block fails its checksum.
    pub(crate) fn unreadable(span: Span) -> Run {
        let block = BlockIndexEntry { end: span.to, at: 0, bytes: 0, crc: !crc32fast::hash(&[]) };
        Run { span, block_index: Rc::new([block]), is_damaged: Cell::new(true) }
    }

    pub(crate) fn mark_if_damage(&self, error: &StoreError) {
        self.is_damaged.set(self.is_damaged.get() || is_damage(error));
    }

    pub(crate) async fn open<I: Io>(io: &I, dir: &Path, span: Span) -> Result<Run, StoreError> {
        let path = dir.join(span.name());
        let file = open(io, &path, Access::Read).await?;
        let length = file.len().await.map_err(|e| file_failed("stat", &path, e))?;
        let trailer = read_at(&file, &path, length.saturating_sub(TRAILER_BYTES as u64), TRAILER_BYTES).await?;
        let list_at = list_start(&trailer, length).ok_or_else(|| damaged(&path))?;
        let list = read_at(&file, &path, list_at, (length - list_at) as usize).await?;
        Ok(Run::new(span, parse_block_index(&list, list_at).ok_or_else(|| damaged(&path))?))
    }

    /// Returns a copy of this file's metadata marked as compacted, for use once all older messages with the same keys
    /// are removed.
    pub(crate) fn compacted(&self) -> Run {
        Run::new(Span { is_new: false, ..self.span }, self.block_index.clone())
    }

    /// Returns the total size of the run's records.
    pub(crate) fn bytes(&self) -> u64 {
        self.block_index.last().map_or(0, |last| last.at + u64::from(last.bytes))
    }

    pub(crate) fn blocks(&self) -> usize {
        self.block_index.len()
    }

    /// Returns the index of the file's first block that has a message at or after queue offset `offset`.
    pub(crate) fn block_from(&self, offset: u64) -> Option<usize> {
        Some(self.block_index.partition_point(|entry| entry.end <= offset)).filter(|index| *index < self.blocks())
    }

    pub(crate) async fn reader<I: Io>(&self, io: &I, dir: &Path) -> Result<Reader<'_, I::File>, StoreError> {
        let path = dir.join(self.span.name());
        let file = open(io, &path, Access::Read).await.inspect_err(|e| self.mark_if_damage(e))?;
        Ok(Reader { file, path, run: self })
    }
}

pub(super) struct Reader<'a, F> {
    file: F,
    path: PathBuf,
    run: &'a Run,
}

impl<F: File> Reader<'_, F> {
    pub(crate) async fn block(&self, index: usize) -> Result<Block, StoreError> {
        self.read(self.run.block_index[index]).await.inspect_err(|e| self.run.mark_if_damage(e))
    }

    async fn read(&self, entry: BlockIndexEntry) -> Result<Block, StoreError> {
        let records = read_at(&self.file, &self.path, entry.at, entry.bytes as usize).await?;
        if crc32fast::hash(&records) != entry.crc {
            return Err(damaged(&self.path));
        }
        let (mut starts, mut at) = (Vec::new(), 0);
        while at < records.len() {
            let Ok(Found::Record(record)) = record::parse(&records[at..], false) else {
                return Err(damaged(&self.path));
            };
            starts.push((record.queue_offset as u64, at..at + record.bytes));
            at += record.bytes;
        }
        Ok(Block { end: entry.end, records, starts })
    }
}

pub(super) struct Block {
    /// The queue offset just after the block's last message.
    pub end: u64,
    records: Vec<u8>,
    /// Each record's queue offset and its byte range in `records`.
    starts: Vec<(u64, std::ops::Range<usize>)>,
}

pub(super) struct Message<'a> {
    pub entry: Entry,
    pub record: Record<'a>,
    pub stored: &'a [u8],
}

impl<'a> Message<'a> {
    /// Parses the record at the start of `bytes`. Returns `None` if it is invalid or has no consume queue entry.
    fn parse(bytes: &'a [u8], form: QueueType) -> Option<Self> {
        let Ok(Found::Record(record)) = record::parse(bytes, false) else { return None };
        let found = dispatch::of_record(&record, PhyOffset(record.phy_offset as u64), &[]);
        let entry = Entry { base: found.queue_offset, ..found.entry(form) };
        found.queued.then_some(Message { entry, record, stored: &bytes[..record.bytes] })
    }
}

impl Block {
    pub(crate) fn bytes(&self) -> usize {
        self.records.len()
    }

    pub(crate) fn messages(&self, form: QueueType) -> impl Iterator<Item = Message<'_>> {
        self.starts.iter().filter_map(move |(_, bytes)| Message::parse(&self.records[bytes.clone()], form))
    }

    pub(crate) fn record(&self, offset: u64) -> Option<&[u8]> {
        let index = self.starts.binary_search_by_key(&offset, |(offset, _)| *offset).ok()?;
        Some(&self.records[self.starts[index].1.clone()])
    }
}

/// A compaction topic's message file that is still being written, under a temporary name. An abandoned file is replaced
/// by the next draft from the same queue offset, or deleted at the next startup.
pub struct Draft<I: Io> {
    file: I::File,
    path: PathBuf,
    form: QueueType,
    from: u64,
    end: u64,
    block: Vec<u8>,
    block_index: Vec<BlockIndexEntry>,
    written: u64,
    synced: u64,
}

impl<I: Io> Draft<I> {
    pub(super) async fn create(io: &I, path: PathBuf, form: QueueType, from: u64) -> Result<Self, StoreError> {
        let file = open(io, &path, Access::Create).await?;
        file.set_len(0).await.map_err(|e| file_failed("truncate", &path, e))?;
        let (block, block_index) = (Vec::new(), Vec::new());
        Ok(Draft { file, path, form, from, end: from, block, block_index, written: 0, synced: 0 })
    }

    /// Returns the queue offset just after the last message added.
    pub fn end(&self) -> u64 {
        self.end
    }

    /// The size of the block index and the trailer that would end the file now.
    pub(super) fn index_bytes(&self) -> usize {
        (self.block_index.len() + usize::from(!self.block.is_empty())) * INDEX_ENTRY_BYTES + TRAILER_BYTES
    }

    pub fn is_full(&self) -> bool {
        self.written + self.block.len() as u64 >= RUN_BYTES
    }

    /// Adds the record at the start of `stored`. Returns false and adds nothing if the record is invalid, its queue
    /// offset is not `offset`, or `offset` is below [`Draft::end`].
    pub async fn push(&mut self, offset: u64, stored: &[u8]) -> Result<bool, StoreError> {
        let fits = |next: &Message<'_>| next.entry.base == offset && offset >= self.end;
        let Some(message) = Message::parse(stored, self.form).filter(fits) else { return Ok(false) };
        self.end = message.entry.end();
        self.block.extend_from_slice(message.stored);
        if self.block.len() >= BLOCK_BYTES {
            self.end_block().await?;
        }
        Ok(true)
    }

    async fn end_block(&mut self) -> Result<(), StoreError> {
        let block = std::mem::take(&mut self.block);
        if !block.is_empty() {
            let bytes = block.len() as u32;
            let crc = crc32fast::hash(&block);
            self.block_index.push(BlockIndexEntry { end: self.end, at: self.written, bytes, crc });
        }
        self.write(&block).await
    }

    async fn write(&mut self, bytes: &[u8]) -> Result<(), StoreError> {
        for piece in bytes.chunks(UNSYNCED_BYTES_MAX as usize) {
            let mut buf = self.file.buffer_unzeroed(piece.len());
            buf.as_mut().copy_from_slice(piece);
            if let Err(e) = write_all(&self.file, self.written, buf).await.0 {
                // Free the space in case the disk is full. Only the write error is reported.
                let _ = self.file.set_len(0).await;
                return Err(file_failed("write", &self.path, e));
            }
            self.written += piece.len() as u64;
            if self.written - self.synced >= UNSYNCED_BYTES_MAX {
                self.sync().await?;
            }
        }
        Ok(())
    }

    async fn sync(&mut self) -> Result<(), StoreError> {
        self.synced = self.written;
        self.file.datasync().await.map_err(|e| file_failed("sync", &self.path, e))
    }

    /// Writes the block index and syncs the file. Returns the temporary file name and the run's metadata; the caller
    /// renames the file.
    pub(super) async fn finish(mut self, to: u64, is_new: bool) -> Result<(String, Run), StoreError> {
        self.end_block().await?;
        let mut list = Vec::with_capacity(self.block_index.len() * INDEX_ENTRY_BYTES + TRAILER_BYTES);
        for entry in &self.block_index {
            list.extend(entry.end.to_be_bytes());
            list.extend(entry.bytes.to_be_bytes());
            list.extend(entry.crc.to_be_bytes());
        }
        list.extend((self.block_index.len() as u32).to_be_bytes());
        list.extend(crc32fast::hash(&list).to_be_bytes());
        list.extend(MAGIC);
        self.write(&list).await?;
        self.sync().await?;
        let name = self.path.file_name().unwrap_or_default().to_string_lossy().into_owned();
        let span = Span { from: self.from, to: to.max(self.end), is_new };
        Ok((name, Run::new(span, self.block_index.into())))
    }
}
