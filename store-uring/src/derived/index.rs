//! The key index: hash slots and chained items, buffered in memory until `flush`. Used by shard 0.
//!
//! Items, slots and the header are written in that order, with a sync after each. So a header never counts a missing
//! item, and a slot that points beyond the header's count still points to an item from which its chain can be followed
//! back.
mod sums;

pub use sums::FileSum;

use crate::derived::index_file::{
    HEADER_BYTES, Header, ITEM_BYTES, Item, Layout, PAGE_BYTES, PAGE_SLOTS, SLOT_BYTES, Table,
};
use crate::io::seeded::{Bug, bug};
use crate::io::turn::AsyncLock;
use crate::io::{Access, File, Io, Open, is_unreadable, write_all};
use crate::{StoreConfig, StoreError, UNSYNCED_BYTES_MAX};
use chrono::{Datelike, Local, TimeZone, Timelike};
use std::cell::{Cell, RefCell};
use std::collections::VecDeque;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::rc::Rc;
use uringmq_proto::store_files;
use uringmq_proto::types::PhyOffset;

/// Maximum size of one write, and of one read while loading the index.
const PIECE_BYTES: usize = 512 * 1024;
/// Read size for a hash chain whose items are close together. Other chains use `SMALL_BLOCK_BYTES`.
const BLOCK_BYTES: u64 = 64 * 1024;
const SMALL_BLOCK_BYTES: u64 = 4096;

/// The index from message key hashes to commit log offsets. All methods take `&self` and hold no borrow across an
/// await.
pub struct Index<I: Io> {
    io: I,
    dir: PathBuf,
    layout: Layout,
    enabled: bool,
    lock: AsyncLock,
    state: RefCell<State>,
    /// The name and open handle of the index file most recently loaded or written.
    file: RefCell<Option<(u64, Rc<I::File>)>>,
    names_unsynced: Cell<bool>,
    /// Bytes written since the last sync.
    unsynced_bytes: Cell<u64>,
    failed: Cell<bool>,
    synced_ms: Cell<i64>,
    /// Names of the first corrupt index file and all newer files. Recovery deletes them when it truncates the index
    /// (`cut`).
    bad: RefCell<Vec<u64>>,
    sums: RefCell<Vec<FileSum>>,
}

#[derive(Default)]
struct State {
    /// Names and headers of the files that are full and synced, oldest first.
    closed: Vec<(u64, Header)>,
    /// The in-memory state of the index files that are full but not yet completely synced, oldest first.
    full: VecDeque<Table>,
    newest: Option<Table>,
}

impl State {
    fn table(&mut self, name: u64) -> Option<&mut Table> {
        self.newest.iter_mut().chain(&mut self.full).find(|t| t.name == name)
    }
    /// Returns the header of the newest index file.
    fn header(&self) -> Option<Header> {
        let newest = self.newest.as_ref().or(self.full.back()).map(|t| t.header);
        newest.or_else(|| self.closed.last().map(|(_, h)| *h))
    }
    fn last_name(&self) -> u64 {
        let tables = self.newest.iter().chain(&self.full).map(|t| t.name);
        tables.chain(self.closed.iter().map(|(name, _)| *name)).max().unwrap_or(0)
    }
}

/// Damage found by [`Index::open`]: the records from `replay_from` onward must be indexed again.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct IndexDamage {
    pub replay_from: Option<PhyOffset>,
    pub notes: Vec<String>,
}

impl<I: Io> Index<I> {
    /// Opens the files under `<root>/index`, as recovery left them.
    pub async fn open(io: I, config: &StoreConfig) -> Result<Self, StoreError> {
        Ok(Self::open_checked(io, config).await?.0)
    }
    /// Like `open`, but also reports damage. A corrupt file and all newer files are ignored, and `cut` later deletes
    /// them.
    pub(crate) async fn open_checked(io: I, config: &StoreConfig) -> Result<(Self, IndexDamage), StoreError> {
        let index = Index {
            io,
            dir: store_files::INDEX.path(&config.root),
            layout: Layout { slots: config.index_slots.max(1), items: config.index_items.max(2) },
            enabled: config.index_enabled,
            lock: AsyncLock::default(),
            state: RefCell::default(),
            file: RefCell::default(),
            // The previous process may have been killed before it synced the directory.
            names_unsynced: Cell::new(true),
            unsynced_bytes: Cell::new(0),
            failed: Cell::new(false),
            synced_ms: Cell::new(0),
            bad: RefCell::default(),
            sums: RefCell::default(),
        };
        let mut lost = IndexDamage::default();
        if index.enabled {
            index.load(&mut lost).await?;
        }
        Ok((index, lost))
    }
    /// Indexes one key of a record. Calls must be in commit log order, with all keys of a record together. Records
    /// before the last indexed one are skipped.
    pub fn put(&self, hash: u32, phy: PhyOffset, store_timestamp_ms: i64) {
        if !self.enabled {
            return;
        }
        let mut s = self.state.borrow_mut();
        if s.newest.as_ref().is_none_or(Table::is_full) {
            self.roll(&mut s);
        }
        let table = s.newest.as_mut().expect("created above if it was missing");
        if phy.0 >= table.header.end_phy {
            table.put(hash, phy.0, store_timestamp_ms);
        }
    }
    /// Loads the slots for `hashes` into the CPU cache ahead of `put`, so that their cache misses overlap.
    pub fn prefetch(&self, hashes: &[u32]) {
        if self.enabled
            && let Some(table) = &self.state.borrow().newest
        {
            let slots = hashes.iter().map(|hash| table.slots[table.layout.slot_of(*hash) as usize]);
            std::hint::black_box(slots.fold(0, |all, slot| all ^ slot));
        }
    }
    fn roll(&self, s: &mut State) {
        let header = s.header().map_or(Header::after(0, 0), |h| Header::after(h.end_ms, h.end_phy));
        let name = name_at(self.io.now_ms(), s.last_name());
        s.full.extend(s.newest.take());
        s.newest = Some(Table::new(name, self.layout, header, None));
    }
    /// Returns the commit log offsets of up to `max` records with key hash `hash` and an indexed time in
    /// `begin_ms..=end_ms`, newest first and without duplicates. Hashes can collide, so the caller must compare the
    /// keys.
    pub async fn query(&self, hash: u32, max: usize, begin_ms: i64, end_ms: i64) -> Result<Vec<PhyOffset>, StoreError> {
        let mut out = Vec::new();
        let files: Vec<(u64, Header)> = {
            let s = self.state.borrow();
            let tables = s.full.iter().chain(&s.newest).map(|t| (t.name, t.header));
            s.closed.iter().copied().chain(tables).collect()
        };
        for (name, header) in files.into_iter().rev() {
            if out.len() >= max || begin_ms > end_ms {
                break;
            }
            if header.overlaps(begin_ms, end_ms) {
                self.query_file(name, &header, hash, max, begin_ms..=end_ms, &mut out).await?;
            }
            if header.count > 1 && header.begin_ms < begin_ms {
                break;
            }
        }
        Ok(out)
    }
    async fn query_file(
        &self,
        name: u64,
        header: &Header,
        hash: u32,
        max: usize,
        times: std::ops::RangeInclusive<i64>,
        out: &mut Vec<PhyOffset>,
    ) -> Result<(), StoreError> {
        let slot = self.layout.slot_of(hash);
        let mut items = Items { index: self, name, file: None, block: None, last: u32::MAX };
        let known = self.state.borrow_mut().table(name).map(|t| t.slots[slot as usize]);
        let mut number = match known {
            Some(number) => number,
            None => match items.slot(slot).await? {
                Some(number) => number,
                None => return Ok(()), // The file was deleted concurrently.
            },
        };
        // Item numbers strictly decrease along a valid chain. Stop otherwise, so that a corrupt chain cannot loop.
        let mut above = header.count;
        while (1..above).contains(&number) && out.len() < max {
            let Some(item) = items.item(number).await? else { return Ok(()) };
            let time = header.time_ms(&item);
            if time < *times.start() {
                break;
            }
            if item.hash == hash && times.contains(&time) && out.last() != Some(&PhyOffset(item.phy)) {
                out.push(PhyOffset(item.phy));
            }
            above = number;
            number = item.previous;
        }
        Ok(())
    }
    /// Returns the store time (ms) and commit log offset of the last indexed record.
    pub fn last(&self) -> (i64, PhyOffset) {
        self.state.borrow().header().map_or((0, PhyOffset(0)), |h| (h.end_ms, PhyOffset(h.end_phy)))
    }
    /// Whether the newest file's header has been synced. Startup treats a file without a header as corrupt and rebuilds
    /// it.
    pub fn has_header(&self) -> bool {
        self.state.borrow().newest.as_ref().is_some_and(|table| table.synced.is_some())
    }
    /// Returns the size in bytes of the items that are buffered but not yet written.
    pub fn unwritten_bytes(&self) -> usize {
        let s = self.state.borrow();
        s.full.iter().chain(&s.newest).map(|t| (t.header.count - t.items_from()) as usize * ITEM_BYTES).sum()
    }
    /// Writes the buffered items and drops them from memory. Does not guarantee durability.
    pub async fn flush(&self) -> Result<(), StoreError> {
        let _guard = self.lock.take().await;
        for name in self.names_where(|t| t.items_from() < t.header.count) {
            self.write_items(name).await?;
        }
        Ok(())
    }
    /// Makes all keys added before the call durable, and closes full files. After a failed sync, later calls return
    /// `Poisoned`, and the next startup reindexes the missing keys from the log.
    pub async fn sync(&self) -> Result<(), StoreError> {
        self.prepare().await?;
        self.commit().await
    }
    /// First phase of `sync`: persists items and hash slots, but not the file headers. Returns the end timestamp (ms)
    /// that the headers will have. Save it as the checkpoint's `index_ms` before `commit`, because the Apache broker
    /// deletes index files that end later than the checkpoint.
    pub async fn prepare(&self) -> Result<i64, StoreError> {
        let _guard = self.lock.take().await;
        let mut end_ms = self.synced_ms.get();
        if bug(Bug::CheckpointBeforeIndexSync) {
            return Ok(end_ms);
        }
        for name in self.names_where(|t| t.synced != Some(t.header)) {
            end_ms = end_ms.max(self.sync_items_and_slots(name).await?.end_ms);
        }
        Ok(end_ms)
    }
    /// Whether `commit` has headers to write.
    pub(crate) fn has_prepared(&self) -> bool {
        !self.names_where(|t| t.prepared.is_some()).is_empty()
    }
    /// Second phase of `sync`: writes and syncs the headers for the items that `prepare` persisted.
    pub async fn commit(&self) -> Result<(), StoreError> {
        let _guard = self.lock.take().await;
        for name in self.names_where(|t| t.prepared.is_some()) {
            self.sync_header(name).await?;
        }
        if self.names_unsynced.get() {
            let synced = self.io.sync_dir(&self.dir).await;
            synced.map_err(|source| StoreError::File { op: "sync", path: self.dir.clone(), source })?;
            self.names_unsynced.set(false);
        }
        let mut s = self.state.borrow_mut();
        while s.full.front().is_some_and(|t| t.synced == Some(t.header)) {
            let table = s.full.pop_front().expect("it is the front");
            s.closed.push((table.name, table.header));
        }
        Ok(())
    }
    /// Removes files wholly below `log_min`.
    pub async fn trim(&self, log_min: PhyOffset) -> Result<(), StoreError> {
        let _guard = self.lock.take().await;
        loop {
            let oldest = self.state.borrow().closed.first().copied();
            match oldest {
                Some((name, header)) if header.end_phy < log_min.0 => {
                    self.remove_file(name).await?;
                    self.state.borrow_mut().closed.remove(0);
                }
                _ => return Ok(()),
            }
        }
    }
    /// Returns the store time up to which the index is synced, for the checkpoint's `indexMsgTimestamp`.
    pub fn synced_ms(&self) -> i64 {
        self.synced_ms.get()
    }
    /// Deletes corrupt files and durably removes the items of all records at or after `phy`. Only for recovery, before
    /// any `put`.
    pub(crate) async fn cut(&self, phy: PhyOffset) -> Result<(), StoreError> {
        let lock = self.lock.take().await;
        let bad = self.bad.take();
        for name in bad {
            self.remove_file(name).await?;
        }
        loop {
            let header = match &self.state.borrow().newest {
                Some(table) => table.header,
                None => return Ok(()),
            };
            if header.end_phy < phy.0 {
                break;
            }
            if header.count > 1 {
                self.remove_items_from(phy).await?;
            }
            let emptied = self.state.borrow().newest.as_ref().is_some_and(|t| t.header.count == 1);
            let before = self.state.borrow_mut().closed.pop();
            match before {
                Some((name, header)) if emptied => {
                    let gone = self.state.borrow_mut().newest.take().expect("it was there above");
                    self.remove_file(gone.name).await?;
                    self.load_table(name, header).await?;
                }
                Some(other) => {
                    self.state.borrow_mut().closed.push(other);
                    break;
                }
                None if emptied => {
                    if let Some(table) = &mut self.state.borrow_mut().newest {
                        table.header = Header::after(0, 0);
                    }
                    break;
                }
                None => break,
            }
        }
        drop(lock);
        self.sync().await
    }
    /// Records that the log is indexed up to the record at `phy`, even if no record had a key. The offset goes into the
    /// header of the newest index file, which is created if needed. A file that already has items is unchanged.
    pub(crate) fn mark_indexed(&self, phy: PhyOffset, store_timestamp_ms: i64) {
        let mut s = self.state.borrow_mut();
        if !self.enabled || !s.full.is_empty() {
            return;
        }
        if s.newest.is_none() {
            self.roll(&mut s);
        }
        let table = s.newest.as_mut().expect("created above if it was missing");
        if table.header.count == 1 {
            table.header = Header::after(store_timestamp_ms.max(0), phy.0);
        }
    }

    fn path(&self, name: u64) -> PathBuf {
        self.dir.join(format!("{name:017}"))
    }
    fn failed(&self, op: &'static str, name: u64, source: std::io::Error) -> StoreError {
        StoreError::File { op, path: self.path(name), source }
    }
    fn check_failed(&self) -> Result<(), StoreError> {
        if self.failed.get() {
            return Err(StoreError::Poisoned { op: "sync of the index", at: self.last().1 });
        }
        Ok(())
    }
    /// Writes items or slots, and syncs whenever `UNSYNCED_BYTES_MAX` bytes have accumulated.
    async fn write(&self, name: u64, file: &I::File, at: u64, buf: <I::File as File>::Buf) -> Result<(), StoreError> {
        self.unsynced_bytes.set(self.unsynced_bytes.get() + buf.as_ref().len() as u64);
        write_all(file, at, buf).await.0.map_err(|e| self.failed("write", name, e))?;
        if self.unsynced_bytes.get() >= UNSYNCED_BYTES_MAX {
            self.datasync(name, file).await?;
        }
        Ok(())
    }
    async fn datasync(&self, name: u64, file: &I::File) -> Result<(), StoreError> {
        self.unsynced_bytes.set(0);
        file.datasync().await.map_err(|e| {
            self.failed.set(true);
            self.failed("sync", name, e)
        })
    }
    /// Opens the index file `name` for writing, creating it sparse and at full size if needed.
    async fn file(&self, name: u64) -> Result<Rc<I::File>, StoreError> {
        if let Some((held, file)) = &*self.file.borrow()
            && *held == name
        {
            return Ok(file.clone());
        }
        let how = Open { access: Access::Create, direct: false };
        let file = self.io.open(&self.path(name), how).await.map_err(|e| self.failed("open", name, e))?;
        let bytes = file.len().await.map_err(|e| self.failed("stat", name, e))?;
        if bytes < self.layout.file_bytes() {
            self.names_unsynced.set(true);
            file.set_len(self.layout.file_bytes()).await.map_err(|e| self.failed("extend", name, e))?;
        }
        let file = Rc::new(file);
        *self.file.borrow_mut() = Some((name, file.clone()));
        Ok(file)
    }
    async fn remove_file(&self, name: u64) -> Result<(), StoreError> {
        match self.io.remove(&self.path(name)).await {
            Ok(()) => {}
            Err(e) if e.kind() == ErrorKind::NotFound => {}
            Err(e) => return Err(self.failed("remove", name, e)),
        }
        self.names_unsynced.set(true);
        self.file.borrow_mut().take_if(|(held, _)| *held == name);
        Ok(())
    }
    /// Returns the names of the index files held in memory that satisfy `wanted`, oldest first.
    fn names_where(&self, wanted: impl Fn(&Table) -> bool) -> Vec<u64> {
        let s = self.state.borrow();
        s.full.iter().chain(&s.newest).filter(|t| wanted(t)).map(|t| t.name).collect()
    }
    /// Runs `f` on the in-memory state of index file `name`. The caller must hold `Index::lock`, which keeps that
    /// state from being removed.
    fn with<T>(&self, name: u64, f: impl FnOnce(&mut Table) -> T) -> T {
        f(self.state.borrow_mut().table(name).expect("the lock keeps the table in memory"))
    }
    /// Writes the items that were buffered for index file `name` when the call began.
    async fn write_items(&self, name: u64) -> Result<(), StoreError> {
        let end = self.with(name, |t| t.header.count);
        loop {
            let from = self.with(name, |t| t.items_from());
            if from >= end {
                return Ok(());
            }
            let file = self.file(name).await?;
            let count = (end - from).min((PIECE_BYTES / ITEM_BYTES) as u32);
            let mut buf = file.buffer(count as usize * ITEM_BYTES);
            self.with(name, |t| t.copy_items(buf.as_mut()));
            self.write(name, &file, self.layout.item_at(from), buf).await?;
            self.with(name, |t| t.drop_items(from + count));
        }
    }
    /// Syncs the items of index file `name`, then its hash slots. Returns the header that describes the synced state.
    async fn sync_items_and_slots(&self, name: u64) -> Result<Header, StoreError> {
        self.check_failed()?;
        let header = self.with(name, |t| t.header);
        self.write_items(name).await?;
        let file = self.file(name).await?;
        if !bug(Bug::IndexHeaderBeforeItems) {
            self.datasync(name, &file).await?;
        }
        let pages = self.with(name, |t| t.take_dirty());
        if let Err(error) = self.write_pages(name, &file, &pages, header.count).await {
            self.with(name, |t| pages.iter().for_each(|page| t.mark_dirty(*page as usize * PAGE_SLOTS)));
            return Err(error);
        }
        if !bug(Bug::IndexHeaderBeforeItems) {
            self.datasync(name, &file).await?;
        }
        self.with(name, |t| t.prepared = Some(header));
        Ok(header)
    }
    async fn sync_header(&self, name: u64) -> Result<(), StoreError> {
        self.check_failed()?;
        let Some(header) = self.with(name, |t| t.prepared) else { return Ok(()) };
        let file = self.file(name).await?;
        let mut buf = file.buffer(HEADER_BYTES);
        buf.as_mut().copy_from_slice(&header.encode());
        write_all(&*file, 0, buf).await.0.map_err(|e| self.failed("write", name, e))?;
        self.datasync(name, &file).await?;
        self.with(name, |t| {
            t.prepared = None;
            t.synced = Some(header);
        });
        self.synced_ms.set(header.end_ms);
        Ok(())
    }
    async fn write_pages(&self, name: u64, file: &I::File, pages: &[u32], count: u32) -> Result<(), StoreError> {
        let table_end = self.layout.slot_at(self.layout.slots);
        for run in pages.chunk_by(|a, b| a + 1 == *b).flat_map(|run| run.chunks(PIECE_BYTES / PAGE_BYTES)) {
            let at = HEADER_BYTES as u64 + run[0] as u64 * PAGE_BYTES as u64;
            let bytes = (run.len() * PAGE_BYTES).min((table_end - at) as usize);
            let mut buf = file.buffer(bytes);
            self.with(name, |t| {
                for (page, place) in run.iter().zip(buf.as_mut().chunks_mut(PAGE_BYTES)) {
                    t.page(*page, count, place);
                }
            });
            self.write(name, file, at, buf).await?;
        }
        Ok(())
    }
}

/// Loading and truncation, which must happen before the first `put`.
impl<I: Io> Index<I> {
    async fn load(&self, lost: &mut IndexDamage) -> Result<(), StoreError> {
        let names = match self.io.list(&self.dir).await {
            Ok(names) => names,
            Err(e) if e.kind() == ErrorKind::NotFound => Vec::new(),
            Err(source) => return Err(StoreError::File { op: "list", path: self.dir.clone(), source }),
        };
        let mut good: Vec<(u64, Header)> = Vec::new();
        let mut bad = false;
        for name in names {
            let Some(number) = file_name(&name) else {
                lost.notes.push(format!("index/{}: not a valid index file name, ignored", name.display()));
                continue;
            };
            if !bad {
                match readable(self.check(number).await)? {
                    Ok(header) => {
                        good.push((number, header));
                        continue;
                    }
                    Err(what) => lost.notes.push(format!("index/{number:017}: {what}; rebuilding it")),
                }
                bad = true;
            }
            self.bad.borrow_mut().push(number);
        }
        let mut newest = good.pop();
        while let Some((name, header)) = newest {
            match readable(self.load_table(name, header).await.map(Ok))? {
                Ok(()) => {
                    self.synced_ms.set(header.end_ms);
                    break;
                }
                Err(what) => {
                    lost.notes.push(format!("index/{name:017}: {what}; rebuilding it"));
                    self.bad.borrow_mut().insert(0, name);
                    self.file.borrow_mut().take();
                    newest = good.pop();
                    bad = true;
                }
            }
        }
        if bad || newest.is_none() {
            lost.replay_from = Some(PhyOffset(newest.map_or(0, |(_, header)| header.end_phy)));
        }
        self.state.borrow_mut().closed = good;
        Ok(())
    }
    /// Validates an index file. The inner result is its header, or the reason that the file is invalid.
    async fn check(&self, name: u64) -> Result<Result<Header, &'static str>, StoreError> {
        let how = Open { access: Access::Read, direct: false };
        let file = match self.io.open(&self.path(name), how).await {
            Ok(file) => file,
            Err(e) => return Err(self.failed("open", name, e)),
        };
        let bytes = file.len().await.map_err(|e| self.failed("stat", name, e))?;
        if bytes < self.layout.file_bytes() {
            return Ok(Err("shorter than maxHashSlotNum and maxIndexNum require"));
        }
        let head = file.read_at(0, HEADER_BYTES).await.map_err(|e| self.failed("read", name, e))?;
        let Some(header) = Header::decode(head.as_ref(), &self.layout) else { return Ok(Err("invalid header")) };
        if header.count == 1 {
            return Ok(if header.end_phy == 0 && header.end_ms == 0 { Err("empty") } else { Ok(header) });
        }
        let at = self.layout.item_at(header.count - 1);
        let last = file.read_at(at, ITEM_BYTES).await.map_err(|e| self.failed("read", name, e))?;
        Ok(match last.as_ref().first_chunk() {
            Some(last) if Item::decode(last).phy == header.end_phy => Ok(header),
            _ => Err("last item does not match the header"),
        })
    }
    /// Loads a file's slots into memory and makes it the table that receives new keys.
    async fn load_table(&self, name: u64, header: Header) -> Result<(), StoreError> {
        let mut table = Table::new(name, self.layout, header, Some(header));
        let file = self.file(name).await?;
        let (mut slots_used, mut later) = (0, Vec::new());
        let mut slot = 0;
        while slot < self.layout.slots {
            let bytes = ((self.layout.slots - slot) as usize * SLOT_BYTES).min(PIECE_BYTES);
            let read = file.read_at(self.layout.slot_at(slot), bytes).await;
            let read = read.map_err(|e| self.failed("read", name, e))?;
            let whole = read.as_ref().len() / SLOT_BYTES;
            if whole == 0 {
                return Err(self.failed("read", name, ErrorKind::UnexpectedEof.into()));
            }
            for (i, number) in read.as_ref().as_chunks::<SLOT_BYTES>().0.iter().enumerate() {
                let number = u32::from_be_bytes(*number);
                if number == 0 {
                    continue; // Do not store zeros, so that untouched pages of the slot table take no physical memory.
                }
                table.slots[slot as usize + i] = number;
                slots_used += 1;
                if number >= header.count {
                    later.push(slot + i as u32);
                }
            }
            slot += whole as u32;
        }
        let mut items = Items { index: self, name, file: Some(file), block: None, last: u32::MAX };
        for slot in later {
            let mut number = table.slots[slot as usize];
            while number >= header.count {
                let item = if number < self.layout.items { items.item(number).await? } else { None };
                number = match item {
                    Some(item) if self.layout.slot_of(item.hash) == slot && item.previous < number => item.previous,
                    _ => 0,
                };
            }
            table.slots[slot as usize] = number;
            slots_used -= (number == 0) as u32;
            table.mark_dirty(slot as usize);
        }
        // Use the recount, because a crash between writing the slots and the header leaves `slots_used` stale.
        table.header.slots_used = slots_used;
        self.state.borrow_mut().newest = Some(table);
        Ok(())
    }
    /// Removes the items with a commit log offset of `phy` or higher from the newest table, newest first.
    async fn remove_items_from(&self, phy: PhyOffset) -> Result<(), StoreError> {
        let (name, count) = {
            let s = self.state.borrow();
            let table = s.newest.as_ref().expect("the caller checked for a table");
            (table.name, table.header.count)
        };
        let mut items = Items { index: self, name, file: None, block: None, last: count };
        let mut number = count - 1;
        let mut item = items.item(number).await?;
        while let Some(this) = item.filter(|item| item.phy >= phy.0) {
            item = if number > 1 { items.item(number - 1).await? } else { None };
            let mut s = self.state.borrow_mut();
            s.newest.as_mut().expect("the caller checked for a table").pop_item(&this, item.as_ref());
            number -= 1;
        }
        Ok(())
    }
}

/// Reads the items of one index file, from memory or disk. Each disk read ends at the requested item, because hash
/// chains run backwards.
struct Items<'a, I: Io> {
    index: &'a Index<I>,
    name: u64,
    file: Option<Rc<I::File>>,
    block: Option<(u64, <I::File as File>::Buf)>,
    /// Number of the item that triggered the previous disk read; used to choose the next read size.
    last: u32,
}

impl<I: Io> Items<'_, I> {
    /// Opens the index file on first use. Returns `None` if it was deleted.
    async fn open(&mut self) -> Result<Option<Rc<I::File>>, StoreError> {
        if self.file.is_none() {
            let held = self.index.file.borrow().clone().filter(|(held, _)| *held == self.name);
            self.file = match held {
                Some((_, file)) => Some(file),
                None => {
                    let path = self.index.path(self.name);
                    match self.index.io.open(&path, Open { access: Access::Read, direct: false }).await {
                        Ok(file) => Some(Rc::new(file)),
                        Err(e) if e.kind() == ErrorKind::NotFound => None,
                        Err(e) => return Err(self.index.failed("open", self.name, e)),
                    }
                }
            };
        }
        Ok(self.file.clone())
    }
    /// Reads the item number stored in a hash slot. Returns `None` if the file was deleted or is too short.
    async fn slot(&mut self, slot: u32) -> Result<Option<u32>, StoreError> {
        let Some(file) = self.open().await? else { return Ok(None) };
        let read = file.read_at(self.index.layout.slot_at(slot), SLOT_BYTES).await;
        let read = read.map_err(|e| self.index.failed("read", self.name, e))?;
        Ok(read.as_ref().first_chunk().map(|number| u32::from_be_bytes(*number)))
    }
    /// Reads an item. Returns `None` if the file was deleted or is too short.
    async fn item(&mut self, number: u32) -> Result<Option<Item>, StoreError> {
        if let Some(item) = self.index.state.borrow_mut().table(self.name).and_then(|t| t.item(number)) {
            return Ok(Some(item));
        }
        let at = self.index.layout.item_at(number);
        if let Some(item) = self.in_block(at) {
            return Ok(Some(item));
        }
        let Some(file) = self.open().await? else { return Ok(None) };
        let close = self.last.saturating_sub(number) as u64 * (ITEM_BYTES as u64) < BLOCK_BYTES;
        let bytes = if close { BLOCK_BYTES } else { SMALL_BLOCK_BYTES };
        self.last = number;
        let end = at + ITEM_BYTES as u64;
        let from = end.saturating_sub(bytes).max(self.index.layout.item_at(0));
        let read = file.read_at(from, (end - from) as usize).await;
        self.block = Some((from, read.map_err(|e| self.index.failed("read", self.name, e))?));
        Ok(self.in_block(at))
    }
    fn in_block(&self, at: u64) -> Option<Item> {
        let (from, block) = self.block.as_ref()?;
        let at = usize::try_from(at.checked_sub(*from)?).ok()?;
        block.as_ref().get(at..)?.first_chunk().map(Item::decode)
    }
}

/// Converts a media error into a validation failure, so that an unreadable file is rebuilt.
fn readable<T>(checked: Result<Result<T, &'static str>, StoreError>) -> Result<Result<T, &'static str>, StoreError> {
    match checked {
        Err(StoreError::File { source, .. }) if is_unreadable(&source) => Ok(Err("cannot be read")),
        checked => checked,
    }
}

/// Parses a 17-digit index file name.
fn file_name(name: &Path) -> Option<u64> {
    let name = name.to_str()?;
    (name.len() == 17 && name.bytes().all(|b| b.is_ascii_digit())).then(|| name.parse().ok()).flatten()
}

/// Returns a new file name: the local time as `yyyyMMddHHmmssSSS`, advanced by up to a second so that it exceeds
/// `last`. If the clock was set back further than that, returns `last + 1`.
fn name_at(now_ms: i64, last: u64) -> u64 {
    let names = (0..1000).map(|later| local_name(now_ms.saturating_add(later)));
    names.into_iter().find(|name| *name > last).unwrap_or(last + 1)
}

fn local_name(ms: i64) -> u64 {
    let Some(at) = Local.timestamp_millis_opt(ms).single() else { return 0 };
    let day = u64::from(at.year().unsigned_abs()) * 10_000 + u64::from(at.month() * 100 + at.day());
    let time = u64::from(at.hour() * 10_000 + at.minute() * 100 + at.second());
    (day * 1_000_000 + time) * 1000 + ms.rem_euclid(1000) as u64
}

#[cfg(all(test, feature = "sim"))]
mod tests;
