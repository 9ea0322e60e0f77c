//! Checks the key index against the commit log. Index items are in log order, so both are scanned side by side.
use crate::store::files::{names, read_at};
use crate::store::report::{Fault, Report};
use crate::store::{LockedStore, ToolError};
use std::fs::File;
use std::io::{BufReader, Read, Seek, SeekFrom};
use std::path::PathBuf;
use uringmq_proto::store_files;
use uringmq_store::derived::index_file::{HEADER_BYTES, Header, ITEM_BYTES, Item, Layout, SLOT_BYTES};

const DEFAULT_SLOTS: u32 = 5_000_000;
const DEFAULT_ITEMS: u32 = 20_000_000;
/// Apache's default ratio of index items to hash slots. It is used to guess the layout of a file with a custom size.
const ITEMS_PER_SLOT: u64 = 4;

pub(super) struct IndexCheck {
    dir: PathBuf,
    /// The names and layouts of the index files not opened yet, newest first.
    waiting: Vec<(String, Layout)>,
    open: Option<IndexFile>,
    log_min: u64,
    clean: bool,
    /// The commit log offset that the first index item points to.
    begins: Option<u64>,
    unindexed: u64,
}

struct IndexFile {
    name: String,
    layout: Layout,
    header: Header,
    reader: BufReader<File>,
    /// The current item. `number` is its position in the file, and `following` is the next item.
    item: Option<Item>,
    number: u32,
    following: Option<Item>,
    /// For each hash slot, the number of the newest item scanned so far.
    newest: Vec<u32>,
    last_phy: u64,
}

impl IndexFile {
    fn fault(&self, at: u64, what: String) -> Fault {
        Fault { file: format!("index/{}", self.name), at, what }
    }

    fn read_item(&mut self, number: u32) -> Result<Option<Item>, ToolError> {
        if number >= self.header.count {
            return Ok(None);
        }
        let mut bytes = [0; ITEM_BYTES];
        let read = self.reader.read_exact(&mut bytes);
        read.map_err(ToolError::io("read", self.name.as_ref()))?;
        Ok(Some(Item::decode(&bytes)))
    }

    /// Checks the current item's link in its hash chain, and advances to the next item.
    fn pass(&mut self, repairable: bool, report: &mut Report) -> Result<(), ToolError> {
        let Some(item) = self.item else { return Ok(()) };
        report.index_items += 1;
        let slot = self.layout.slot_of(item.hash) as usize;
        if item.previous != self.newest[slot] {
            let what = format!(
                "item {}: says that item {} precedes it in its hash chain; expected {}",
                self.number, item.previous, self.newest[slot]
            );
            let fault = self.fault(self.layout.item_at(self.number) + 16, what);
            report.found(repairable, fault);
        }
        self.newest[slot] = self.number;
        self.last_phy = item.phy;
        self.item = self.following;
        self.number += 1;
        self.following = self.read_item(self.number + 1)?;
        Ok(())
    }

    /// Checks that the hash slots and the header agree with the items. Call it after all items have been scanned.
    fn close(mut self, repairable: bool, report: &mut Report) -> Result<(), ToolError> {
        let mut slots = vec![0; self.layout.slots as usize * SLOT_BYTES];
        let file = self.reader.get_mut();
        read_at(file, HEADER_BYTES as u64, &mut slots).map_err(ToolError::io("read", self.name.as_ref()))?;
        for (slot, (bytes, newest)) in slots.as_chunks::<SLOT_BYTES>().0.iter().zip(&self.newest).enumerate() {
            let found = u32::from_be_bytes(*bytes);
            if found != *newest {
                let what = format!("slot {slot}: leads to item {found}; the newest item in its hash chain is {newest}");
                report.found(repairable, self.fault(self.layout.slot_at(slot as u32), what));
            }
        }
        if self.header.count > 1 && self.header.end_phy != self.last_phy {
            let what = format!("header: ends at offset {}, its last item at {}", self.header.end_phy, self.last_phy);
            report.found(repairable, self.fault(24, what));
        }
        Ok(())
    }
}

/// Finds the layout that matches an index file's size. Tries the configured layout, Apache's default, and then a layout
/// with the default ratio of items to slots.
fn layout_of(store: &LockedStore, bytes: u64) -> Option<Layout> {
    let configured = store.config.as_ref().map(|c| Layout { slots: c.index_slots, items: c.index_items });
    let default = Layout { slots: DEFAULT_SLOTS, items: DEFAULT_ITEMS };
    let each = SLOT_BYTES as u64 + ITEMS_PER_SLOT * ITEM_BYTES as u64;
    let slots = bytes.checked_sub(HEADER_BYTES as u64).filter(|rest| rest % each == 0).map(|rest| rest / each);
    let similar = slots.and_then(|slots| u32::try_from(slots).ok()).filter(|slots| *slots > 0);
    let similar = similar.map(|slots| Layout { slots, items: slots.saturating_mul(ITEMS_PER_SLOT as u32) });
    [configured, Some(default), similar].into_iter().flatten().find(|layout| layout.file_bytes() == bytes)
}

/// Returns the layout of the newest index file, or `None` if there is no file or its layout is unknown.
pub(crate) fn index_layout(store: &LockedStore) -> Result<Option<Layout>, ToolError> {
    let dir = store_files::INDEX.path(&store.root);
    let Some(name) = names(&dir)?.pop() else { return Ok(None) };
    let path = dir.join(&name);
    let bytes = std::fs::metadata(&path).map_err(ToolError::io("stat", &path))?.len();
    Ok(layout_of(store, bytes))
}

impl IndexCheck {
    pub(super) fn open(
        store: &LockedStore,
        log_min: u64,
        settled: u64,
        report: &mut Report,
    ) -> Result<Self, ToolError> {
        let dir = store_files::INDEX.path(&store.root);
        let mut waiting = Vec::new();
        for name in names(&dir)? {
            if name.len() != 17 || !name.bytes().all(|b| b.is_ascii_digit()) {
                report.remark(format!("index/{name}: not a valid index file name"));
                continue;
            }
            let path = dir.join(&name);
            let bytes = std::fs::metadata(&path).map_err(ToolError::io("stat", &path))?.len();
            match layout_of(store, bytes) {
                Some(layout) => waiting.push((name, layout)),
                None => report.remark(format!(
                    "index/{name}: {bytes} bytes match no known maxHashSlotNum and maxIndexNum; not checked (pass the configuration file with -c)"
                )),
            }
        }
        report.index_files = waiting.len() as u64;
        waiting.reverse();
        Ok(IndexCheck { dir, waiting, open: None, log_min, clean: settled == u64::MAX, begins: None, unindexed: 0 })
    }

    /// Ensures that there is a current item, opening the next index file if needed. Returns false when no items are
    /// left.
    fn enter(&mut self, report: &mut Report) -> Result<bool, ToolError> {
        loop {
            if self.open.as_ref().is_some_and(|file| file.item.is_some()) {
                return Ok(true);
            }
            if let Some(done) = self.open.take() {
                done.close(!self.clean, report)?;
            }
            let Some((name, layout)) = self.waiting.pop() else { return Ok(false) };
            self.open = self.open_file(name, layout, report)?;
        }
    }

    fn open_file(&self, name: String, layout: Layout, report: &mut Report) -> Result<Option<IndexFile>, ToolError> {
        let path = self.dir.join(&name);
        let mut file = File::open(&path).map_err(ToolError::io("open", &path))?;
        let mut head = [0; HEADER_BYTES];
        read_at(&mut file, 0, &mut head).map_err(ToolError::io("read", &path))?;
        let fault = |at, what| Fault { file: format!("index/{name}"), at, what };
        let Some(header) = Header::decode(&head, &layout) else {
            report.found(
                !self.clean,
                fault(0, "header: invalid for a file of this length; its keys cannot be looked up".to_owned()),
            );
            return Ok(None);
        };
        file.seek(SeekFrom::Start(layout.item_at(1))).map_err(ToolError::io("seek", &path))?;
        let reader = BufReader::with_capacity(1 << 20, file);
        let newest = vec![0; layout.slots as usize];
        let mut open =
            IndexFile { name, layout, header, reader, item: None, number: 1, following: None, newest, last_phy: 0 };
        open.item = open.read_item(1)?;
        open.following = open.read_item(2)?;
        if let Some(first) = open.item
            && header.begin_phy != first.phy
        {
            let what = format!("header: begins at offset {}, its first item at {}", header.begin_phy, first.phy);
            report.found(!self.clean, open.fault(16, what));
        }
        Ok(Some(open))
    }

    /// Checks the index items up to the next log record, which is at offset `phy` and whose keys hash to `hashes`.
    pub(super) fn take(
        &mut self,
        phy: u64,
        store_ms: i64,
        hashes: &[u32],
        report: &mut Report,
    ) -> Result<(), ToolError> {
        let repairable = !self.clean;
        let mut matched = 0;
        while self.enter(report)? {
            let file = self.open.as_mut().expect("there is an item");
            let item = file.item.expect("there is an item");
            let number = file.number;
            self.begins.get_or_insert(item.phy);
            let item_at = file.layout.item_at(number);
            // An item that points beyond both its neighbours is corrupt. Waiting for the log scan to reach it would
            // block the items after it.
            let is_outlier = file.following.is_some_and(|next| next.phy < item.phy && next.phy >= file.last_phy);
            if item.phy > phy && !is_outlier {
                break;
            }
            if item.phy == phy {
                matched += 1;
                if !hashes.contains(&item.hash) {
                    let what = format!("item {number}: its hash {} matches no key of the record at {phy}", item.hash);
                    report.found(repairable, file.fault(item_at, what));
                }
                let begin_ms = file.header.begin_ms;
                let after_s = if begin_ms <= 0 { 0 } else { store_ms.saturating_sub(begin_ms) / 1000 };
                if i64::from(item.after_s) != after_s.clamp(0, i32::MAX as i64) {
                    let what = format!(
                        "item {number}: time is {} s after the file's begin time; its record's is {after_s} s",
                        item.after_s
                    );
                    report.found(repairable, file.fault(item_at + 12, what));
                }
            } else if item.phy >= self.log_min {
                let what = format!("item {number}: leads to offset {}, where no record starts", item.phy);
                report.found(repairable, file.fault(item_at + 4, what));
            }
            file.pass(repairable, report)?;
        }
        if self.begins.is_some_and(|begins| phy > begins) && self.open.is_some() && matched < hashes.len() {
            self.unindexed += 1;
        }
        Ok(())
    }

    /// Reports the items that are still unmatched at the end of the log, and the number of unindexed records.
    pub(super) fn finish(&mut self, report: &mut Report) -> Result<(), ToolError> {
        while self.enter(report)? {
            let file = self.open.as_mut().expect("there is an item");
            let item = file.item.expect("there is an item");
            let number = file.number;
            if item.phy >= self.log_min {
                let what = format!("item {number}: leads to offset {}, where no record starts", item.phy);
                report.found(!self.clean, file.fault(file.layout.item_at(number) + 4, what));
            }
            file.pass(!self.clean, report)?;
        }
        if self.unindexed > 0 {
            report.remark(format!(
                "index: {} records in the indexed range are missing from it; queries by key will not find them",
                self.unindexed
            ));
        }
        Ok(())
    }
}
