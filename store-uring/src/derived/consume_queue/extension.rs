//! The consume queue extension: a *unit* per entry holds the data that does not fit in the entry's 20 bytes. Checked
//! against Apache 5.5.0 (`ConsumeQueueExt`).
//!
//! The files, `consumequeue_ext/<topic>/<queue>/<20 digits>`, are sparse, equal in length and named after the position
//! of their first byte. Units are contiguous:
//!
//! | at | bytes | field |
//! | 0  | 2     | unit length, 20 + n; -1 after the last unit of a file; 0 where nothing was written |
//! | 2  | 8     | tagsCode of the entry |
//! | 10 | 8     | store time of the record, ms |
//! | 18 | 2     | n |
//! | 20 | n     | bitmap of the subscriptions that the message matches |
//!
//! A unit's *address* is its position in the file sequence minus 2^63. The entry stores it in place of the tagsCode; no
//! tag hash is that low. Units are written before the entries that point to them, and synced with them. Anything after
//! the newest referenced unit is unused, and the first unit after a restart is written there.
use super::{CREATE, READ, WRITE, file_name, file_start};
use crate::StoreError;
use crate::io::seeded::{Bug, bug};
use crate::io::{File, Io, is_unreadable, write_all};
use std::cell::RefCell;
use std::collections::VecDeque;
use std::io::ErrorKind;
use std::path::PathBuf;
use std::rc::Rc;
use uringmq_proto::queue_extension::{END_BYTES, HEAD_BYTES, MAP_BYTES_MAX, is_address};

/// Maximum size of one file read.
const CHUNK_BYTES: u64 = 64 * 1024;
/// Number of read chunks cached per queue.
const CHUNKS: usize = 2;

/// Converts a unit's address to its byte position in the sequence of extension files.
pub const fn place_of(address: i64) -> u64 {
    address.wrapping_sub(i64::MIN) as u64
}

fn address_of(position: u64) -> Option<i64> {
    i64::try_from(position).ok().map(|position| i64::MIN + position).filter(|address| is_address(*address))
}

/// The extension data of one consume queue entry.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Unit {
    pub tags_code: i64,
    pub stored_ms: i64,
    /// Bitmap of the subscription filters that the message matches, at most [`MAP_BYTES_MAX`] bytes. Empty if none was
    /// computed.
    pub map: Box<[u8]>,
}

impl Unit {
    fn bytes(&self) -> usize {
        HEAD_BYTES + self.map.len()
    }
    fn encode(&self, out: &mut Vec<u8>) {
        assert!(self.map.len() <= MAP_BYTES_MAX, "a bit map of {} bytes", self.map.len());
        out.extend((self.bytes() as i16).to_be_bytes());
        out.extend(self.tags_code.to_be_bytes());
        out.extend(self.stored_ms.to_be_bytes());
        out.extend((self.map.len() as i16).to_be_bytes());
        out.extend(&self.map);
    }
    /// Decodes the unit at the start of `bytes`.
    pub fn decode(bytes: &[u8]) -> Read<'_> {
        let short = |at: usize| i16::from_be_bytes(bytes[at..at + 2].try_into().expect("2 bytes"));
        let long = |at: usize| i64::from_be_bytes(bytes[at..at + 8].try_into().expect("8 bytes"));
        if bytes.len() < 2 {
            return Read::Cut;
        }
        let length = short(0);
        if (length as i64) < HEAD_BYTES as i64 {
            return Read::None;
        }
        if bytes.len() < length as usize {
            return Read::Cut;
        }
        let map = &bytes[HEAD_BYTES..length as usize];
        if short(18) as usize == map.len() {
            Read::Unit { tags_code: long(2), stored_ms: long(10), map }
        } else {
            Read::None
        }
    }
}

/// The result of decoding an extension unit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Read<'a> {
    Unit {
        tags_code: i64,
        stored_ms: i64,
        map: &'a [u8],
    },
    /// There is no valid unit at this position.
    None,
    /// The input ends in the middle of the unit.
    Cut,
}

/// The location and settings of a queue's extension files.
#[derive(Clone, Debug)]
pub(crate) struct ExtensionConfig {
    pub dir: PathBuf,
    /// `mappedFileSizeConsumeQueueExt`. Must be at least [`EXTENSION_FILE_BYTES_MIN`] if `writes` is set.
    pub file_bytes: u64,
    /// Whether new entries get extension units (`enableConsumeQueueExt`). Existing units are always read.
    pub writes: bool,
}

/// Units that are encoded but not yet written. `addresses` has each unit's address, or `None` if the address space is
/// exhausted. `pieces` has the position and bytes of the write to each file.
pub(super) struct Plan {
    pub addresses: Vec<Option<i64>>,
    pieces: Vec<(u64, Vec<u8>)>,
    end: u64,
}

/// The files and directory changes that the next sync must cover.
#[derive(Default)]
pub(super) struct Unsynced {
    files: Vec<u64>,
    names: bool,
}

/// The files of one queue's extension. Modifying them requires the queue's async lock.
pub(super) struct Extension<I: Io> {
    io: I,
    pub config: ExtensionConfig,
    state: RefCell<State<I::File>>,
}

struct State<F: File> {
    /// Byte position of the next unit; `None` until [`Extension::begin`].
    end: Option<u64>,
    unsynced: Unsynced,
    writer: Option<(u64, Rc<F>)>,
    reader: Option<(u64, Rc<F>)>,
    /// Cached reads, each with its start position. The buffer is `None` if nothing is readable there.
    chunks: VecDeque<(u64, Option<F::Buf>)>,
}

impl<I: Io> Extension<I> {
    pub(crate) fn new(io: I, config: ExtensionConfig) -> Self {
        let state =
            State { end: None, unsynced: Unsynced::default(), writer: None, reader: None, chunks: VecDeque::new() };
        Extension { io, config, state: RefCell::new(state) }
    }

    /// Whether `begin` has determined the append position.
    pub(crate) fn has_begun(&self) -> bool {
        self.state.borrow().end.is_some()
    }

    /// Determines the append position and clears everything after it. `last` is the address of the newest unit that an
    /// entry references. Appending resumes after that unit, or in a new file if there is no such unit.
    pub(crate) async fn begin(&self, last: Option<i64>) -> Result<(), StoreError> {
        let starts = self.file_starts().await?;
        let next_file = starts.last().map_or(0, |start| start + self.config.file_bytes);
        let end = match last {
            Some(address) => self.end_of(address).await?.unwrap_or(next_file),
            None => next_file,
        };
        for start in starts.into_iter().rev().take_while(|start| start + self.config.file_bytes > end) {
            if start >= end {
                self.remove_file(start).await?;
                continue;
            }
            let file = self.io.open(&self.path(start), WRITE).await.map_err(|e| self.failed("open", start, e))?;
            let cleared = file.punch_hole(end - start, self.config.file_bytes).await;
            cleared.map_err(|e| self.failed("zero", start, e))?;
            self.state.borrow_mut().mark_unsynced(start);
        }
        let mut s = self.state.borrow_mut();
        s.chunks.clear();
        s.end = Some(end);
        Ok(())
    }

    /// Returns the position just after the unit at `address`, or `None` if no valid unit is there.
    async fn end_of(&self, address: i64) -> Result<Option<u64>, StoreError> {
        self.load(address).await?;
        let length = self.look(address, |read| match read {
            Read::Unit { map, .. } => Some((HEAD_BYTES + map.len()) as u64),
            Read::None | Read::Cut => None,
        });
        Ok(length.flatten().map(|length| place_of(address) + length))
    }

    /// Encodes `units` and assigns them addresses from the append position onward, without changing any state.
    pub(crate) fn plan<'u>(&self, units: impl Iterator<Item = &'u Unit>) -> Plan {
        let file_bytes = self.config.file_bytes;
        let mut at = self.state.borrow().end.expect("`begin` has set the append position");
        let mut plan = Plan { addresses: Vec::new(), pieces: vec![(at, Vec::new())], end: at };
        for unit in units {
            let length = unit.bytes() as u64;
            if at % file_bytes + length + END_BYTES > file_bytes {
                let (_, piece) = plan.pieces.last_mut().expect("never empty");
                piece.extend((-1i16).to_be_bytes());
                at = at - at % file_bytes + file_bytes;
                plan.pieces.push((at, Vec::new()));
            }
            let address = address_of(at);
            if address.is_some() {
                let (_, piece) = plan.pieces.last_mut().expect("never empty");
                unit.encode(piece);
                at += length;
            }
            plan.addresses.push(address);
        }
        plan.end = at;
        plan
    }

    /// Writes the encoded units in `plan`, which must come from the latest call of `Extension::plan`. After an error,
    /// the same units can be encoded and written again.
    pub(crate) async fn write(&self, plan: &Plan) -> Result<(), StoreError> {
        for (at, bytes) in plan.pieces.iter().filter(|(_, bytes)| !bytes.is_empty()) {
            let start = at - at % self.config.file_bytes;
            let file = self.writer(start).await?;
            let mut buf = file.buffer(bytes.len());
            buf.as_mut().copy_from_slice(bytes);
            self.state.borrow_mut().mark_unsynced(start);
            write_all(&*file, at - start, buf).await.0.map_err(|e| self.failed("write", start, e))?;
        }
        self.state.borrow_mut().end = Some(plan.end);
        Ok(())
    }

    /// Decodes the unit at `address` from the cache and passes the result to `f`. Returns `None` on a cache miss.
    pub(crate) fn look<T>(&self, address: i64, f: impl FnOnce(Read<'_>) -> T) -> Option<T> {
        let s = self.state.borrow();
        let position = place_of(address);
        for (from, chunk) in s.chunks.iter().rev() {
            let Some(chunk) = chunk else {
                if position == *from {
                    return Some(f(Read::None));
                }
                continue;
            };
            let Some(bytes) = position.checked_sub(*from).and_then(|skip| chunk.as_ref().get(skip as usize..)) else {
                continue;
            };
            let read = Unit::decode(bytes);
            // A unit that the chunk's end cuts off is a cache miss, unless the chunk starts at that unit: then another
            // read would return no more of it.
            if read != Read::Cut || position == *from {
                return Some(f(read));
            }
        }
        None
    }

    /// Loads the chunk starting at `address` into the cache, for [`Extension::look`].
    pub(crate) async fn load(&self, address: i64) -> Result<(), StoreError> {
        let position = place_of(address);
        let file_bytes = self.config.file_bytes;
        let start = position - position % file_bytes;
        let to = (start + file_bytes).min(position + CHUNK_BYTES);
        // Do not cache bytes past the append position, since later writes would make them stale.
        let to = self.state.borrow().end.map_or(to, |end| to.min(end.max(position)));
        let bytes =
            if to > position { self.read_file(start, position - start, (to - position) as usize).await? } else { None };
        let mut s = self.state.borrow_mut();
        if s.chunks.len() == CHUNKS {
            s.chunks.pop_front();
        }
        s.chunks.push_back((position, bytes));
        Ok(())
    }

    /// Reads from the file that begins at `start`. Returns `None` if the file is missing or has a media error, in which
    /// case callers proceed without the unit.
    async fn read_file(&self, start: u64, at: u64, bytes: usize) -> Result<Option<<I::File as File>::Buf>, StoreError> {
        let file = match self.reader(start).await {
            Err(StoreError::File { source, .. }) if source.kind() == ErrorKind::NotFound => return Ok(None),
            file => file?,
        };
        match file.read_at(at, bytes).await {
            Err(e) if is_unreadable(&e) => {
                tracing::error!(path = %self.path(start).display(), at, error = %e, "failed to read consume queue extension units");
                Ok(None)
            }
            read => Ok(Some(read.map_err(|e| self.failed("read", start, e))?)),
        }
    }

    /// Deletes the files that lie entirely before `first`, the address of the oldest unit that an entry still
    /// references.
    pub(crate) async fn trim(&self, first: i64) -> Result<(), StoreError> {
        for start in self.file_starts().await? {
            if start + self.config.file_bytes > place_of(first) {
                break;
            }
            self.remove_file(start).await?;
        }
        Ok(())
    }

    /// Removes all files.
    pub(crate) async fn clear(&self) -> Result<(), StoreError> {
        for start in self.file_starts().await? {
            self.remove_file(start).await?;
        }
        self.state.borrow_mut().end = None;
        Ok(())
    }

    /// Removes all files and their directories.
    pub(crate) async fn destroy(&self) -> Result<(), StoreError> {
        self.clear().await?;
        for dir in self.config.dir.ancestors().take(2) {
            match self.io.remove_dir(dir).await {
                Ok(()) => {}
                Err(e) if matches!(e.kind(), ErrorKind::NotFound | ErrorKind::DirectoryNotEmpty) => {}
                Err(source) => return Err(StoreError::File { op: "remove", path: dir.to_owned(), source }),
            }
        }
        self.state.borrow_mut().unsynced = Unsynced::default();
        Ok(())
    }

    /// Invalidates the append position and the read cache, after the queue was truncated.
    pub(crate) fn forget(&self) {
        let mut s = self.state.borrow_mut();
        s.end = None;
        s.chunks.clear();
    }

    pub(crate) fn unsynced(&self) -> bool {
        let s = self.state.borrow();
        !s.unsynced.files.is_empty() || s.unsynced.names
    }

    pub(crate) async fn sync(&self) -> Result<(), StoreError> {
        let Unsynced { files, names } = self.take_unsynced();
        if bug(Bug::UnitsNotSynced) {
            return Ok(());
        }
        let outcome = self.sync_files(&files, names).await;
        if outcome.is_err() {
            self.restore_unsynced(Unsynced { files, names });
        }
        outcome
    }

    async fn sync_files(&self, files: &[u64], names: bool) -> Result<(), StoreError> {
        for start in files {
            let file = match self.io.open(&self.path(*start), WRITE).await {
                Err(e) if e.kind() == ErrorKind::NotFound => continue, // Readers do without lost units.
                opened => opened.map_err(|e| self.failed("open", *start, e))?,
            };
            file.datasync().await.map_err(|e| self.failed("sync", *start, e))?;
        }
        // If files were created or deleted, sync every directory up to the store root, because even `consumequeue_ext`
        // itself may be new.
        for dir in self.config.dir.ancestors().take(if names { 4 } else { 0 }) {
            match self.io.sync_dir(dir).await {
                Err(source) if source.kind() != ErrorKind::NotFound => {
                    return Err(StoreError::File { op: "sync", path: dir.to_owned(), source });
                }
                _ => {}
            }
        }
        Ok(())
    }

    /// Returns and clears the set of unsynced changes, which the caller is about to sync.
    pub(crate) fn take_unsynced(&self) -> Unsynced {
        std::mem::take(&mut self.state.borrow_mut().unsynced)
    }

    /// Marks the changes from `take_unsynced` as unsynced again, after the sync failed.
    pub(crate) fn restore_unsynced(&self, unsynced: Unsynced) {
        let mut s = self.state.borrow_mut();
        unsynced.files.into_iter().for_each(|start| s.mark_unsynced(start));
        s.unsynced.names |= unsynced.names;
    }

    pub(crate) fn holds_files(&self) -> bool {
        let s = self.state.borrow();
        s.writer.is_some() || s.reader.is_some()
    }

    pub(crate) fn close(&self) {
        let mut s = self.state.borrow_mut();
        (s.writer, s.reader) = (None, None);
    }

    pub(crate) fn shrink(&self) {
        self.state.borrow_mut().chunks = VecDeque::new();
    }

    fn path(&self, start: u64) -> PathBuf {
        self.config.dir.join(file_name(start))
    }

    fn failed(&self, op: &'static str, start: u64, source: std::io::Error) -> StoreError {
        StoreError::File { op, path: self.path(start), source }
    }

    /// Returns the sorted start positions of the extension's files, or an empty list if the directory does not exist.
    async fn file_starts(&self) -> Result<Vec<u64>, StoreError> {
        match self.io.list(&self.config.dir).await {
            Ok(names) => Ok(names.iter().filter_map(|name| file_start(name)).collect()),
            Err(e) if e.kind() == ErrorKind::NotFound => Ok(Vec::new()),
            Err(source) => Err(StoreError::File { op: "list", path: self.config.dir.clone(), source }),
        }
    }

    async fn remove_file(&self, start: u64) -> Result<(), StoreError> {
        self.io.remove(&self.path(start)).await.map_err(|e| self.failed("remove", start, e))?;
        let mut s = self.state.borrow_mut();
        s.unsynced.files.retain(|unsynced| *unsynced != start);
        s.unsynced.names = true;
        s.writer.take_if(|(held, _)| *held == start);
        s.reader.take_if(|(held, _)| *held == start);
        s.chunks.clear();
        Ok(())
    }

    async fn reader(&self, start: u64) -> Result<Rc<I::File>, StoreError> {
        let held = self.state.borrow().reader.clone().filter(|(held, _)| *held == start);
        if let Some((_, file)) = held {
            return Ok(file);
        }
        let file = self.io.open(&self.path(start), READ).await.map_err(|e| self.failed("open", start, e))?;
        let file = Rc::new(file);
        self.state.borrow_mut().reader = self.io.may_keep_open().then(|| (start, file.clone()));
        Ok(file)
    }

    /// Opens the file that begins at `start` for writing, creating it at full size if needed.
    async fn writer(&self, start: u64) -> Result<Rc<I::File>, StoreError> {
        let held = self.state.borrow().writer.clone().filter(|(held, _)| *held == start);
        if let Some((_, file)) = held {
            return Ok(file);
        }
        let path = self.path(start);
        let opened = match self.io.open(&path, CREATE).await {
            Err(e) if e.kind() == ErrorKind::NotFound => {
                let made = self.io.create_dir(&self.config.dir).await;
                made.map_err(|source| StoreError::File { op: "create", path: self.config.dir.clone(), source })?;
                self.io.open(&path, CREATE).await
            }
            other => other,
        };
        let file = Rc::new(opened.map_err(|e| self.failed("open", start, e))?);
        if file.len().await.map_err(|e| self.failed("stat", start, e))? < self.config.file_bytes {
            self.state.borrow_mut().unsynced.names = true;
            file.set_len(self.config.file_bytes).await.map_err(|e| self.failed("extend", start, e))?;
        }
        self.state.borrow_mut().writer = self.io.may_keep_open().then(|| (start, file.clone()));
        Ok(file)
    }
}

impl<F: File> State<F> {
    fn mark_unsynced(&mut self, start: u64) {
        if !self.unsynced.files.contains(&start) {
            self.unsynced.files.push(start);
        }
    }
}
