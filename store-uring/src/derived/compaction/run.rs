//! A run: an immutable file of a queue's kept messages, in format 1. It is named `<from>-<to>` after the queue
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
use uringmq_proto::names;
use uringmq_proto::queue_entry::{Entry, QueueType};
use uringmq_proto::record::{self, Found, Record};
use uringmq_proto::types::PhyOffset;

pub(super) const BLOCK_BYTES: usize = 32 << 10;
/// Target size of a run: one file, which is rewritten or released as a whole. Only its last record may extend past this
/// size.
pub const RUN_BYTES: u64 = if cfg!(test) { 96 << 10 } else { 16 << 20 };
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

/// How the records of a queue become its entries.
#[derive(Clone)]
pub(super) struct Shape {
    form: QueueType,
    /// The name of a light queue. Its records belong to another topic, and have its offsets in their properties.
    light_queue: Option<Rc<str>>,
}

impl Shape {
    pub(crate) fn of(topic: &str, form: QueueType) -> Self {
        Shape { form, light_queue: names::is_light_queue(topic).then(|| topic.into()) }
    }

    /// Returns `None` if the record has no entry in this queue.
    pub(crate) fn entry_of(&self, record: &Record<'_>) -> Option<Entry> {
        let own = dispatch::of_record(record, PhyOffset(record.phy_offset as u64), &[]);
        let mut found = None;
        match &self.light_queue {
            Some(name) if own.topic != &**name => dispatch::for_each_light_queue(&own, |light| {
                if light.topic == &**name {
                    found = Some(light);
                }
            }),
            _ => found = own.queued.then_some(own),
        }
        found.map(|found| Entry { base: found.queue_offset, ..found.entry(self.form) })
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
    /// Set once the last message has been read.
    pub last_stored: Cell<Option<Stored>>,
}

/// When and where in the commit log a message was stored.
#[derive(Clone, Copy, Debug)]
pub struct Stored {
    pub ms: i64,
    pub phy: PhyOffset,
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

/// Whether `name` is that of a run: `<from>-<to>`, optionally followed by `.new`.
pub fn is_run(name: &str) -> bool {
    Span::of_name(name).is_some()
}

/// Encodes the block index and the trailer that end a run file.
fn index_of(blocks: &[BlockIndexEntry]) -> Vec<u8> {
    let mut list = Vec::with_capacity(blocks.len() * INDEX_ENTRY_BYTES + TRAILER_BYTES);
    for entry in blocks {
        list.extend(entry.end.to_be_bytes());
        list.extend(entry.bytes.to_be_bytes());
        list.extend(entry.crc.to_be_bytes());
    }
    list.extend((blocks.len() as u32).to_be_bytes());
    list.extend(crc32fast::hash(&list).to_be_bytes());
    list.extend(MAGIC);
    list
}

/// The name and the contents of a run file that covers `offsets`. `records` are in ascending order, each with the
/// queue offset after it.
pub fn run_of(offsets: std::ops::Range<u64>, records: &[(u64, Vec<u8>)]) -> (String, Vec<u8>) {
    let (mut file, mut blocks, mut at) = (Vec::new(), Vec::new(), 0);
    for (index, (end, record)) in records.iter().enumerate() {
        file.extend_from_slice(record);
        let block = &file[at..];
        if block.len() >= BLOCK_BYTES || index + 1 == records.len() {
            let crc = crc32fast::hash(block);
            blocks.push(BlockIndexEntry { end: *end, at: at as u64, bytes: block.len() as u32, crc });
            at = file.len();
        }
    }
    file.extend(index_of(&blocks));
    (Span { from: offsets.start, to: offsets.end, is_new: false }.name(), file)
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
        Run { span, block_index, is_damaged: Cell::new(false), last_stored: Cell::new(None) }
    }

    /// Stands for a file that is missing or has no valid block index. Its only block fails its checksum.
    pub(crate) fn unreadable(span: Span) -> Run {
        let block = BlockIndexEntry { end: span.to, at: 0, bytes: 0, crc: !crc32fast::hash(&[]) };
        Run { span, block_index: Rc::new([block]), is_damaged: Cell::new(true), last_stored: Cell::new(None) }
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

    /// A run for the offsets below `to`, without messages.
    pub(crate) fn empty(to: u64) -> Run {
        Run::new(Span { from: 0, to, is_new: false }, Rc::new([]))
    }

    /// Returns the total size of the run's records.
    pub(crate) fn bytes(&self) -> u64 {
        self.block_index.last().map_or(0, |last| last.at + u64::from(last.bytes))
    }

    /// Returns the size of the records in the block `index` and those after it.
    pub(crate) fn bytes_from_block(&self, index: usize) -> u64 {
        self.block_index.get(index).map_or(0, |entry| self.bytes() - entry.at)
    }

    /// Returns the lowest queue offset that the block `index` can hold.
    pub(crate) fn block_start(&self, index: usize) -> u64 {
        index.checked_sub(1).map_or(self.span.from, |before| self.block_index[before].end)
    }

    pub(crate) fn blocks(&self) -> usize {
        self.block_index.len()
    }

    /// Returns the index of the file's first block that has a message at or after queue offset `offset`.
    pub(crate) fn block_from(&self, offset: u64) -> Option<usize> {
        Some(self.block_index.partition_point(|entry| entry.end <= offset)).filter(|index| *index < self.blocks())
    }

    pub(crate) async fn reader<I: Io>(
        &self,
        io: &I,
        dir: &Path,
        shape: &Shape,
    ) -> Result<Reader<'_, I::File>, StoreError> {
        let path = dir.join(self.span.name());
        let file = open(io, &path, Access::Read).await.inspect_err(|e| self.mark_if_damage(e))?;
        Ok(Reader { file, path, run: self, shape: shape.clone() })
    }
}

pub(super) struct Reader<'a, F> {
    file: F,
    path: PathBuf,
    run: &'a Run,
    shape: Shape,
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
        let (mut entries, mut at) = (Vec::new(), 0);
        while at < records.len() {
            let Ok(Found::Record(record)) = record::parse(&records[at..], false) else {
                return Err(damaged(&self.path));
            };
            entries.extend(self.shape.entry_of(&record).map(|entry| (entry, at)));
            at += record.bytes;
        }
        Ok(Block { end: entry.end, records, entries })
    }
}

pub(super) struct Block {
    /// The queue offset just after the block's last message.
    pub end: u64,
    records: Vec<u8>,
    /// Each record's entry, and its position in `records`.
    entries: Vec<(Entry, usize)>,
}

pub(super) struct Message<'a> {
    pub entry: Entry,
    pub record: Record<'a>,
    pub stored: &'a [u8],
}

impl Block {
    pub(crate) fn bytes(&self) -> usize {
        self.records.len()
    }

    pub(crate) fn entries(&self) -> impl Iterator<Item = Entry> {
        self.entries.iter().map(|(entry, _)| *entry)
    }

    pub(crate) fn messages(&self) -> impl DoubleEndedIterator<Item = Message<'_>> {
        self.entries.iter().filter_map(|(entry, at)| {
            let stored = &self.records[*at..][..entry.bytes as usize];
            let Ok(Found::Record(record)) = record::parse(stored, false) else { return None };
            Some(Message { entry: *entry, record, stored })
        })
    }

    pub(crate) fn record(&self, offset: u64) -> Option<&[u8]> {
        let (entry, at) = &self.entries[self.entries.binary_search_by_key(&offset, |(entry, _)| entry.base).ok()?];
        Some(&self.records[*at..][..entry.bytes as usize])
    }
}

/// A run that is still being written, under a temporary name. An abandoned file is replaced by the next draft of that
/// name, or deleted at the next startup.
pub struct Draft<I: Io> {
    file: I::File,
    path: PathBuf,
    shape: Shape,
    from: u64,
    end: u64,
    block: Vec<u8>,
    block_index: Vec<BlockIndexEntry>,
    written: u64,
    synced: u64,
}

impl<I: Io> Draft<I> {
    pub(super) async fn create(io: &I, path: PathBuf, shape: Shape, from: u64) -> Result<Self, StoreError> {
        let file = open(io, &path, Access::Create).await?;
        file.set_len(0).await.map_err(|e| file_failed("truncate", &path, e))?;
        let (block, block_index) = (Vec::new(), Vec::new());
        Ok(Draft { file, path, shape, from, end: from, block, block_index, written: 0, synced: 0 })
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

    /// The offset that `record` has in this draft's queue.
    pub fn offset_of(&self, record: &Record<'_>) -> Option<u64> {
        self.shape.entry_of(record).map(|entry| entry.base)
    }

    /// Adds the record at the start of `stored`. Returns false and adds nothing if the record is invalid, its queue
    /// offset is not `offset`, or `offset` is below [`Draft::end`].
    pub async fn push(&mut self, offset: u64, stored: &[u8]) -> Result<bool, StoreError> {
        let Ok(Found::Record(record)) = record::parse(stored, false) else { return Ok(false) };
        let fits = |entry: &Entry| entry.base == offset && offset >= self.end;
        let Some(entry) = self.shape.entry_of(&record).filter(fits) else { return Ok(false) };
        self.end = entry.end();
        self.block.extend_from_slice(&stored[..record.bytes]);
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
        self.write(&index_of(&self.block_index)).await?;
        self.sync().await?;
        let name = self.path.file_name().unwrap_or_default().to_string_lossy().into_owned();
        let span = Span { from: self.from, to: to.max(self.end), is_new };
        Ok((name, Run::new(span, self.block_index.into())))
    }
}
