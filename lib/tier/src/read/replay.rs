//! Reads a queue in order, for a consumer's pulls. A read searches for its first record (`seek.rs`), adds the following
//! ones as far as their blocks are cached, and starts a prefetch (`prefetch.rs`). The caller passes the returned
//! [`Cursor`] to its next read, which shortens that search and shows how fast the consumer is.
use super::admission::{Admission, Reader};
use super::prefetch::{PACK_BYTES, Window};
use super::seek::{History, Position};
use crate::error::{Malformed, Result};
use crate::format::block::Block;
use crate::format::pack::{Directory, PackRef};
use crate::format::row::Target;
use std::ops::Range;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};
use uringmq_proto::queue_entry::Entry;

/// A read returns no records of further blocks once it has this many bytes.
const READ_BYTES: usize = 512 << 10;
const RECENT: Duration = Duration::from_secs(10);

/// The result of a read. It lets the reader fetch the records while they are cached, and continue without a search.
#[derive(Clone)]
pub struct Cursor {
    /// The queue's `Row::begins`, which distinguishes it from a deleted or recreated queue of the same name.
    begins: u64,
    offsets: Range<u64>,
    first_phy: u64,
    /// No record after this read has a lower commit log offset.
    next_phy: u64,
    /// What this read counts in the prefetch window.
    bytes: usize,
    blocks: Vec<(Weak<Block>, Range<usize>)>,
    read_at: Instant,
    window: Window,
    reader: Arc<Reader>,
    /// The value of `Reader::reads` after this read.
    reads: u64,
}

impl Cursor {
    /// Whether a read at `offset` continues or repeats this one.
    pub fn leads_to(&self, offset: u64) -> bool {
        (self.offsets.start..=self.offsets.end).contains(&offset)
    }

    /// Whether this read was recent enough that its reader is likely to continue from it.
    pub fn is_recent(&self) -> bool {
        self.read_at.elapsed() < RECENT
    }

    /// Appends the record that begins at the queue offset `offset`, if this read covered it and it is still cached.
    pub fn copy_record(&self, offset: u64, out: &mut Vec<u8>) -> bool {
        let copy = |(block, slots): &(Weak<Block>, Range<usize>)| {
            let block = block.upgrade()?;
            let slots = &block.slots[slots.clone()];
            let slot = &slots[slots.binary_search_by_key(&offset, |slot| slot.offset).ok()?];
            out.extend_from_slice(block.record(slot));
            self.reader.next_phy.fetch_max(slot.phy + 1, Relaxed);
            Some(())
        };
        self.offsets.contains(&offset) && self.blocks.iter().find_map(copy).is_some()
    }
}

/// Consecutive records of a queue. They stay in memory for as long as this value exists.
pub struct Batch {
    /// Each entry's `phy` is the record's commit log offset.
    pub entries: Vec<Entry>,
    pub cursor: Cursor,
    _blocks: Vec<Arc<Block>>,
}

/// A cached block with records of the reader's queue.
struct Part<'p> {
    pack: &'p PackRef,
    block: Arc<Block>,
    /// Whether no later block of the pack has records of the queue.
    is_last: bool,
}

impl History {
    /// Reads up to `count` records, beginning with the first that ends after `offset`.
    pub(crate) async fn read(
        mut self,
        admission: Arc<Admission>,
        offset: u64,
        count: usize,
        last: Option<Cursor>,
    ) -> Result<Option<Batch>> {
        let offset = offset.max(self.row.min);
        let last = last.filter(|last| last.begins == self.row.begins && last.leads_to(offset));
        // A commit log offset at or before the wanted record.
        let from =
            last.as_ref().map_or(0, |last| if offset == last.offsets.end { last.next_phy } else { last.first_phy });
        if offset >= self.row.end {
            return Ok(None);
        }
        // If another consumer has continued from the cursor already, this one needs a position of its own.
        let reader = match last.as_ref().filter(|last| last.reads == last.reader.reads.load(Relaxed)) {
            Some(last) => last.reader.clone(),
            None => Arc::new(Reader { queue: self.queue.clone(), next_phy: from.into(), reads: 0.into() }),
        };
        reader.next_phy.store(from, Relaxed);
        // A lookup of one message, as for a statistic or a retry, neither waits for a turn nor holds its block.
        let is_sequential = count > 1 || last.as_ref().is_some_and(|last| offset == last.offsets.end);
        self.admitted = is_sequential.then(|| (admission.clone(), reader.clone()));
        let lacking = || Malformed("it lists a queue offset that no pack has").of("that holds the manifest");
        let position = self.seek(Target::Offset(offset), from).await?.ok_or_else(lacking)?;
        let mut batch = self.gather(&position, count.max(1), reader);
        let cursor = &mut batch.cursor;
        if let Some(last) = last {
            // How much of the last read the consumer has used.
            let part = (offset - last.offsets.start) as f64 / (last.offsets.end - last.offsets.start).max(1) as f64;
            cursor.window = last.window.after(last.read_at.elapsed(), last.bytes as f64 * part);
        } else if cursor.next_phy == position.rest.packs[0].log_end {
            // A first read has used up its pack. Assume that the next packs have as many records.
            cursor.window = Window::of_packs((count / batch.entries.len()).saturating_sub(1));
        }
        if is_sequential && let Some(bytes) = cursor.window.take_due(admission.share()) {
            tokio::spawn(self.prefetch(position, bytes));
        }
        Ok(Some(batch))
    }

    /// The queue's blocks from `position` on, up to the first that is not cached yet.
    fn cached_parts<'p>(&self, position: &'p Position) -> impl Iterator<Item = Part<'p>> {
        let mut packs = position.rest.packs.iter();
        let mut pack = packs.next().expect("a position has its pack");
        let mut directory = position.directory.clone();
        let mut blocks = position.block_index + 1..directory.blocks_of(&self.queue).end;
        let first = Part { pack, block: position.block.clone(), is_last: blocks.is_empty() };
        let later = std::iter::from_fn(move || {
            let (admission, reader) = self.admitted.as_ref()?;
            if blocks.is_empty() {
                pack = packs.next()?;
                directory = self.cache.ready::<Directory>(pack.object.id, pack.object.root)?;
                blocks = directory.blocks_of(&self.queue);
            }
            let block = admission.ready(reader, pack.object.id, directory.blocks[blocks.next()?].section)?;
            Some(Part { pack, block, is_last: blocks.is_empty() })
        });
        std::iter::once(first).chain(later)
    }

    /// Collects up to `count` cached records from `position` on.
    fn gather(&self, position: &Position, count: usize, reader: Arc<Reader>) -> Batch {
        let first = position.block.slots[position.slot];
        reader.next_phy.store(first.phy, Relaxed);
        let mut cursor = Cursor {
            begins: self.row.begins,
            offsets: first.offset..first.offset,
            first_phy: first.phy,
            next_phy: first.phy,
            bytes: 0,
            blocks: Vec::new(),
            read_at: Instant::now(),
            window: Window::default(),
            reads: reader.reads.fetch_add(1, Relaxed) + 1,
            reader,
        };
        let (mut entries, mut held) = (Vec::new(), Vec::new());
        let mut record_bytes = 0;
        for Part { pack, block, is_last } in self.cached_parts(position) {
            let own = block.slots_of(&self.queue);
            let start = if held.is_empty() { position.slot } else { own.start };
            let slots = start..own.end.min(start + count - entries.len());
            // Only a search can tell a gap in the offsets from a lost pack.
            if slots.is_empty() || block.slots[start].offset != cursor.offsets.end {
                break;
            }
            for slot in &block.slots[slots.clone()] {
                entries.push(slot.entry());
                record_bytes += slot.entry().bytes as usize;
                (cursor.offsets.end, cursor.next_phy) = (slot.end(), slot.phy + 1);
            }
            if is_last && slots.end == own.end {
                cursor.next_phy = pack.log_end;
                cursor.bytes += PACK_BYTES;
            }
            cursor.blocks.push((Arc::downgrade(&block), slots));
            held.push(block);
            if entries.len() == count || record_bytes >= READ_BYTES {
                break;
            }
        }
        cursor.bytes += record_bytes;
        Batch { entries, cursor, _blocks: held }
    }
}
