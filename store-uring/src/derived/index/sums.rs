//! Checksums of the key index's files, which the [inventory](crate::derived::inventory) stores. The scrub compares the
//! files with them. A file that differs is rebuilt by the next start.
//!
//! A file has a header, a table of hash *slots*, and *items* that are numbered from 1. A slot has the number of the
//! newest item with its hash, and each item that of the one before. Items are only appended, so their CRC can be
//! extended. Slots are overwritten, so they are checked by their sum, which can be computed from the items.
//!
//! A file is named after its creation time. In its header, `count` is the number of the next item, so an empty file has
//! 1. `begin_ms` is the store time of the first item, and `end_phy` the log offset of the last.
//!
//! In the index's `state`, `closed` has the files that are full and synced. `full` and `newest` have those that still
//! change, each with the header that was last `synced`. `sums` has the result of the last update. The index's `lock` is
//! held while its files are written.
use super::{Index, PIECE_BYTES, file_name};
use crate::derived::consume_queue::sums::continued;
use crate::derived::index_file::{HEADER_BYTES, Header, ITEM_BYTES, Item, Layout, SLOT_BYTES};
use crate::io::{Access, File, Io, Open, is_unreadable};
use crate::{StoreConfig, StoreError, file_failed};
use std::io::ErrorKind;
use std::ops::Range;
use std::path::{Path, PathBuf};
use uringmq_proto::store_files;
use uringmq_proto::types::PhyOffset;

const PIECE_ITEMS: u32 = (PIECE_BYTES / ITEM_BYTES) as u32;
/// The most pieces that one update reads, so that files from before the checksums do not hold up a checkpoint.
const UPDATE_PIECES: usize = 64;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FileSum {
    pub(crate) name: u64,
    /// The synced header.
    pub(crate) header: Header,
    /// `crc` and `heads` cover the items below this number.
    pub(crate) summed_to: u32,
    pub(crate) crc: u32,
    /// The sum of all hash slots. Each item raises its slot from its predecessor's number to its own.
    pub(crate) heads: u64,
    /// Set by the scrub. The inventory takes it to the next start.
    pub(crate) is_damaged: bool,
}

/// Reads a range of a file. The result is shorter if the file is missing, truncated or unreadable.
async fn read<I: Io>(io: &I, path: &Path, range: Range<u64>) -> Result<Vec<u8>, StoreError> {
    let read = async {
        let file = io.open(path, Open { access: Access::Read, direct: false }).await?;
        file.read_at(range.start, (range.end - range.start) as usize).await
    };
    match read.await {
        Ok(bytes) => Ok(bytes.as_ref().to_vec()),
        Err(e) if e.kind() == ErrorKind::NotFound || is_unreadable(&e) => Ok(Vec::new()),
        Err(e) => Err(file_failed("read", path, e)),
    }
}

async fn header_of<I: Io>(io: &I, path: &Path, layout: &Layout) -> Result<Option<Header>, StoreError> {
    Ok(Header::decode(&read(io, path, 0..HEADER_BYTES as u64).await?, layout))
}

impl FileSum {
    fn new(name: u64, header: Header) -> Self {
        FileSum { name, header, summed_to: 1, crc: 0, heads: 0, is_damaged: false }
    }

    /// Whether `header` is the listed one, or a later one of the same file. `slots_used` is ignored, because loading a
    /// file computes it again.
    fn precedes(&self, header: &Header) -> bool {
        let has_grown = header.count > self.header.count && header.begin_ms == self.header.begin_ms;
        has_grown || *header == Header { slots_used: header.slots_used, ..self.header }
    }

    /// Looks for the first file that is not as listed. If it is only behind, as after an interrupted recovery, returns
    /// the log offset to index again from. If it is damaged or missing, empties it, which makes recovery rebuild it.
    /// Recovery then drops all newer files too, so they need no comparison.
    pub(crate) async fn compare_files<I: Io>(
        listed: &[Self],
        io: &I,
        config: &StoreConfig,
    ) -> Result<Option<PhyOffset>, StoreError> {
        let dir = store_files::INDEX.path(&config.root);
        let layout = Layout { slots: config.index_slots, items: config.index_items };
        let names = io.list(&dir).await.map_err(|e| file_failed("list", &dir, e))?;
        if !names.iter().any(|name| listed.iter().any(|file| file_name(name) == Some(file.name))) {
            return Ok(None); // The whole index was replaced or removed.
        }
        for file in listed {
            let path = dir.join(format!("{:017}", file.name));
            if let Some(header) = header_of(io, &path, &layout).await?
                && !file.is_damaged
            {
                if file.precedes(&header) {
                    continue;
                }
                let is_older_version = header.begin_ms == file.header.begin_ms;
                if is_older_version {
                    return Ok(Some(PhyOffset(header.end_phy)));
                }
            }
            let how = Open { access: Access::Create, direct: false };
            let emptied = async { io.open(&path, how).await?.set_len(0).await };
            emptied.await.map_err(|e| file_failed("truncate", &path, e))?;
            return Ok(None);
        }
        Ok(None)
    }
}

impl<I: Io> Index<I> {
    /// The names and synced headers of the files that have items.
    fn synced_files(&self) -> Vec<(u64, Header)> {
        let s = self.state.borrow();
        let open = s.full.iter().chain(&s.newest).filter_map(|table| Some((table.name, table.synced?)));
        s.closed.iter().copied().chain(open).filter(|(_, header)| header.count > 1).collect()
    }

    /// Adopts the checksums from before the restart, except those of files that have been truncated since.
    pub async fn resume_sums(&self, saved: &[FileSum]) -> Result<(), StoreError> {
        for (name, header) in self.synced_files() {
            let Some(sum) = saved.iter().find(|sum| sum.name == name && sum.precedes(&header)) else { continue };
            // A file that was truncated and has grown again looks like a later version. Its items tell the difference.
            let last_at = self.layout.item_at(sum.header.count - 1);
            let last = read(&self.io, &self.path(name), last_at..last_at + ITEM_BYTES as u64).await?;
            if last.first_chunk().is_some_and(|last| Item::decode(last).phy == sum.header.end_phy) {
                self.sums.borrow_mut().push(*sum);
            }
        }
        Ok(())
    }

    /// Extends the checksums over the items that were synced since the last call, and returns them.
    pub async fn update_sums(&self) -> Result<Vec<FileSum>, StoreError> {
        let _guard = self.lock.take().await;
        let mut sums = Vec::new();
        let mut pieces_left = UPDATE_PIECES;
        // The newest file gets its pieces first. Older ones catch up with what is left, over several calls.
        for (name, header) in self.synced_files().into_iter().rev() {
            let mut sum = self.sum_of(name).map_or(FileSum::new(name, header), |sum| FileSum { header, ..sum });
            while sum.summed_to < header.count && pieces_left > 0 {
                pieces_left -= 1;
                self.add_piece(&mut sum, header.count).await?;
            }
            sums.insert(0, sum);
        }
        self.sums.replace(sums.clone());
        Ok(sums)
    }

    fn sum_of(&self, name: u64) -> Option<FileSum> {
        self.sums.borrow().iter().find(|sum| sum.name == name).copied()
    }

    /// Adds the next items below the number `end` to `sum`, and returns their size.
    async fn add_piece(&self, sum: &mut FileSum, end: u32) -> Result<u64, StoreError> {
        let to = end.min(sum.summed_to.saturating_add(PIECE_ITEMS));
        let range = self.layout.item_at(sum.summed_to)..self.layout.item_at(to);
        let bytes = read(&self.io, &self.path(sum.name), range).await?;
        let items = bytes.as_chunks().0.iter().map(Item::decode).zip(sum.summed_to..);
        sum.heads += items.map(|(item, number)| u64::from(number.saturating_sub(item.previous))).sum::<u64>();
        sum.crc = continued(sum.crc, &bytes);
        sum.summed_to = to;
        Ok(bytes.len() as u64)
    }

    /// Compares every file with its checksums, and returns the path of the first damaged one. Calls `pace` with the
    /// size of each read, and stops if that fails.
    pub async fn scrub(
        &self,
        pace: impl AsyncFn(u64) -> Result<(), StoreError>,
    ) -> Result<Option<PathBuf>, StoreError> {
        let sums = self.sums.borrow().clone();
        for saved in sums {
            let mut found = FileSum::new(saved.name, saved.header);
            while found.summed_to < saved.summed_to {
                pace(self.add_piece(&mut found, saved.summed_to).await?).await?;
            }
            // The size of the header and the slots, which are read next.
            pace(self.layout.item_at(0)).await?;
            let _guard = self.lock.take().await;
            if !self.synced_files().iter().any(|(name, _)| *name == saved.name) {
                continue; // expired meanwhile
            }
            if saved.is_damaged || found.crc != saved.crc || !self.are_header_and_slots_intact(saved.name).await? {
                self.sums.borrow_mut().iter_mut().for_each(|sum| sum.is_damaged |= sum.name == saved.name);
                return Ok(Some(self.path(saved.name)));
            }
        }
        Ok(None)
    }

    /// Checks a file's header and, unless a checkpoint has just changed them, its hash slots. Requires the lock.
    async fn are_header_and_slots_intact(&self, name: u64) -> Result<bool, StoreError> {
        let Some(sum) = self.sum_of(name) else { return Ok(true) };
        let path = self.path(name);
        if header_of(&self.io, &path, &self.layout).await?.is_none_or(|header| !sum.precedes(&header)) {
            return Ok(false);
        }
        // `sum.heads` describes the slots after exactly `summed_to` items. A sync writes the slots first and the header
        // afterwards, and `has_prepared` is true in between. The slots in the file are then ahead of its header.
        let is_summed = self.synced_files().iter().any(|(file, header)| *file == name && header.count == sum.summed_to);
        if self.has_prepared() || !is_summed {
            return Ok(true);
        }
        let end = self.layout.item_at(0);
        let mut heads = 0;
        for at in (self.layout.slot_at(0)..end).step_by(PIECE_BYTES) {
            let bytes = read(&self.io, &path, at..end.min(at + PIECE_BYTES as u64)).await?;
            let slots = bytes.as_chunks::<SLOT_BYTES>().0.iter();
            heads += slots.map(|slot| u64::from(u32::from_be_bytes(*slot))).sum::<u64>();
        }
        Ok(heads == sum.heads)
    }
}
