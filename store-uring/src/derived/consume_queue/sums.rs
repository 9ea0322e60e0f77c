//! Checksums of a consume queue's entries and their extension units, one for each block of a queue file. `checks.rs`
//! compares reads with them.
//!
//! - The queue's `form` is plain or batch, and decides the size of an entry.
//! - A *slot* is an entry's position in the queue. In a plain queue it equals the queue offset. In a batch queue one
//!   entry can stand for many messages, so slots count entries, and offsets count messages.
//! - A *unit* holds an entry's tag code, store time and filter bitmap, in the queue's extension files. Only a plain
//!   queue with `enableConsumeQueueExt` writes units. The entry then has the unit's address in place of its tag code.
//!
//! Apache's formats leave no space for them. Those of full blocks are in `queuesums/<topic>/<queue>-<file name>`, and
//! that of the last block is in the [inventory](crate::derived::inventory). They are never synced: a missing or wrong
//! checksum only causes its entries to be compared with their records.
//!
//! The queue has checksums only once `check_against` has set its field `checks`. A broker calls that for every queue
//! after recovery, and for each that it creates later. `checks.last_sum` is the checksum of the newest written entries,
//! which each flush extends. A checksum can begin in the middle of its block, if the earlier entries have none.
//!
//! | at | bytes | field of block n, at byte 12n |
//! | 0  | 2     | the first slot covered, counted from the start of the block |
//! | 2  | 2     | the number of slots covered |
//! | 4  | 4     | CRC-32 of their entries |
//! | 8  | 4     | CRC-32 of the tag codes, store times and bitmaps of their units |
use super::extension::Read;
use super::{CREATE, ConsumeQueue, READ, SUMS_DIR, file_name};
use crate::StoreError;
use crate::io::{File, Io, write_all};
use std::io::ErrorKind;
use std::ops::Range;
use std::path::PathBuf;
use uringmq_proto::queue_entry::Entry;

const BLOCK_SLOTS: u64 = 1024;
const SUM_BYTES: usize = 12;

/// The checksums of the slots `from..to`, which lie in one block.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Sum {
    pub from: u64,
    pub to: u64,
    /// The CRC-32 of the encoded entries.
    pub entries: u32,
    /// The CRC-32 of their units, which is 0 if they have none.
    pub units: u32,
}

/// Returns the CRC-32 of the bytes that gave `crc`, followed by `bytes`.
pub(crate) fn continued(crc: u32, bytes: &[u8]) -> u32 {
    let mut hasher = crc32fast::Hasher::new_with_initial(crc);
    hasher.update(bytes);
    hasher.finalize()
}

/// Extends `crc` by one unit. A flush calls this for the units in memory, which it has just written, and a check for
/// those in the files. Both pass the same fields in the order of the slots, so intact files give the same CRC.
fn with_unit(crc: u32, tags_code: i64, stored_ms: i64, map: &[u8]) -> u32 {
    let head = [tags_code.to_be_bytes(), stored_ms.to_be_bytes()];
    continued(continued(crc, head.as_flattened()), map)
}

impl<I: Io> ConsumeQueue<I> {
    /// The slots of the file that holds `slot`.
    pub(super) fn file_of(&self, slot: u64) -> Range<u64> {
        let slots = self.file_bytes / self.form.entry_bytes() as u64;
        let first = slot - slot % slots;
        first..first + slots
    }

    /// The slots of the block that holds `slot`.
    pub(super) fn block_of(&self, slot: u64) -> Range<u64> {
        let file = self.file_of(slot);
        let first = slot - (slot - file.start) % BLOCK_SLOTS;
        first..file.end.min(first + BLOCK_SLOTS)
    }

    /// Splits `slots` at the ends of blocks.
    pub(super) fn by_block(&self, slots: Range<u64>) -> impl Iterator<Item = Range<u64>> {
        let part_from = move |from: u64| (from < slots.end).then(|| from..self.block_of(from).end.min(slots.end));
        std::iter::successors(part_from(slots.start), move |part| part_from(part.end))
    }

    /// The path of the checksums for the queue file that begins at byte `start`, or `None` without checks.
    pub(super) fn sums_path(&self, start: u64) -> Option<PathBuf> {
        self.checks.get()?;
        let queue = self.dir.file_name()?;
        let topic = self.dir.parent()?.file_name()?;
        // `dir` is `<root>/consumequeue/<topic>/<queue>`, or the same in `batchconsumequeue`.
        let root = self.dir.ancestors().nth(3)?;
        let name = format!("{}-{}", queue.display(), file_name(start));
        Some(root.join(SUMS_DIR).join(topic).join(name))
    }

    /// The file and position of the checksum for the block that holds `slot`.
    fn place_of_sum(&self, slot: u64) -> Option<(PathBuf, u64)> {
        let first = self.file_of(slot).start;
        let path = self.sums_path(first * self.form.entry_bytes() as u64)?;
        Some((path, (slot - first) / BLOCK_SLOTS * SUM_BYTES as u64))
    }

    /// Returns the checksums that result from appending `bytes`, the encoded entries of `slots`.
    pub(super) fn sums_after_flush(&self, slots: Range<u64>, bytes: &[u8]) -> Vec<Sum> {
        let Some(checks) = self.checks.get() else { return Vec::new() };
        let s = self.state.borrow();
        let last = checks.last_sum.get();
        let sum_of = |part: Range<u64>| {
            // A CRC can be extended only by the bytes that directly follow it, and a checksum stays within its block.
            let continues = last.to == part.start && self.block_of(part.start).contains(&last.from);
            let mut sum = if continues { last } else { Sum { from: part.start, ..Sum::default() } };
            sum.to = part.end;
            sum.entries = continued(sum.entries, &bytes[self.bytes_of(&part, slots.start)]);
            if self.makes_units() {
                let units = part.filter_map(|slot| s.unit(slot));
                sum.units =
                    units.fold(sum.units, |crc, unit| with_unit(crc, unit.tags_code, unit.stored_ms, &unit.map));
            }
            sum
        };
        self.by_block(slots.clone()).map(sum_of).collect()
    }

    /// The place of `slots` in a buffer of entries that begins with the slot `first`.
    pub(super) fn bytes_of(&self, slots: &Range<u64>, first: u64) -> Range<usize> {
        let at = |slot: u64| (slot - first) as usize * self.form.entry_bytes();
        at(slots.start)..at(slots.end)
    }

    /// Computes the checksum of the stored units that the encoded `entries` point to. A unit that is missing or
    /// undecodable is left out, so that the result differs from the saved checksum.
    pub(super) async fn crc_of_units(&self, entries: &[u8]) -> Result<u32, StoreError> {
        let Some(extension) = &self.extension else { return Ok(0) };
        let mut crc = 0;
        let entries = entries.chunks_exact(self.form.entry_bytes()).filter_map(Entry::decode);
        for entry in entries.filter(|entry| entry.unit != 0) {
            let add = |read: Read<'_>| match read {
                Read::Unit { tags_code, stored_ms, map } => with_unit(crc, tags_code, stored_ms, map),
                // `None` means that no valid unit is at the address, and `Cut` that the data ends within the unit.
                Read::None | Read::Cut => crc,
            };
            let is_cached = extension.look(entry.unit, |_| ()).is_some();
            if !is_cached {
                extension.load(entry.unit).await?;
            }
            // `load` fills the cache after its last await, and only this thread uses the cache. So no other task can
            // evict the unit before this lookup.
            crc = extension.look(entry.unit, add).unwrap_or(crc);
        }
        Ok(crc)
    }

    /// Writes those of `sums` that reach the end of their block. The blocks must be consecutive, and in one file. Both
    /// callers ensure that: a flush ends each write at the end of a queue file, and the scrub passes a single block.
    pub(super) async fn save_sums(&self, sums: &[Sum]) {
        let mut bytes = Vec::new();
        for sum in sums.iter().take_while(|sum| sum.to == self.block_of(sum.from).end) {
            bytes.extend(((sum.from - self.block_of(sum.from).start) as u16).to_be_bytes());
            bytes.extend(((sum.to - sum.from) as u16).to_be_bytes());
            bytes.extend(sum.entries.to_be_bytes());
            bytes.extend(sum.units.to_be_bytes());
        }
        if bytes.is_empty() {
            return;
        }
        let Some((path, at)) = self.place_of_sum(sums[0].from) else { return };
        let write = async {
            let file = match (self.io.open(&path, CREATE).await, path.parent()) {
                (Err(e), Some(dir)) if e.kind() == ErrorKind::NotFound => {
                    self.io.create_dir(dir).await?;
                    self.io.open(&path, CREATE).await?
                }
                (opened, _) => opened?,
            };
            let mut buf = file.buffer(bytes.len());
            buf.as_mut().copy_from_slice(&bytes);
            write_all(&file, at, buf).await.0
        };
        if let Err(error) = write.await {
            tracing::debug!(path = %path.display(), %error, "failed to save consume queue checksums");
        }
    }

    /// Returns the known checksums within `slots`, which begin a block and lie in one file. One that cannot be read is
    /// left out, and its entries are then compared with their records.
    ///
    /// `last` is `checks.last_sum` from the moment at which the caller chose `slots`. A flush during the read can
    /// extend that field beyond `slots`, and it could then not be compared.
    pub(super) async fn load_sums(&self, slots: Range<u64>, last: Sum) -> Vec<Sum> {
        let full = Vec::from_iter(self.by_block(slots.clone()).filter(|part| *part == self.block_of(part.start)));
        let read = async {
            let (path, at) = self.place_of_sum(full.first()?.start)?;
            let file = self.io.open(&path, READ).await.ok()?;
            file.read_at(at, full.len() * SUM_BYTES).await.ok()
        };
        let stored = read.await;
        let stored = stored.as_ref().map_or(&[][..], AsRef::as_ref);
        let decode = |(bytes, block): (&[u8; SUM_BYTES], &Range<u64>)| {
            let word = |at: usize| u32::from_be_bytes(bytes[at..at + 4].try_into().expect("4 bytes"));
            let from = block.start + u64::from(word(0) >> 16);
            let slot_count = u64::from(word(0) & 0xFFFF);
            Sum { from, to: from + slot_count, entries: word(4), units: word(8) }
        };
        // `last`, the checksum of the newest entries, may or may not have been saved.
        let all =
            stored.as_chunks::<SUM_BYTES>().0.iter().zip(&full).map(decode).filter(|sum| *sum != last).chain([last]);
        // A checksum that was never written reads as zeros, and so covers no slot.
        all.filter(|sum| slots.start <= sum.from && sum.from < sum.to && sum.to <= slots.end).collect()
    }
}
