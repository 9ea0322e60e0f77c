//! Reads a queue in order, and prefetches as far ahead as its reader's speed requires.
use super::seek::{History, Packs, Position};
use crate::error::{Malformed, Result};
use crate::format::block::Block;
use crate::format::pack::{Directory, PackRef};
use crate::format::row::Target;
use futures_util::future::try_join_all;
use std::ops::Range;
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};
use uringmq_store::consume_queue::Entry;

/// A read returns no records of further blocks once it has this many bytes.
const READ_BYTES: usize = 512 << 10;
/// The prefetch window gains this multiple of what the reader consumes, and decays with the time constant `DECAY_SECS`.
/// So it settles at what the reader consumes in half a second.
const GAIN: f64 = 4.0;
const DECAY_SECS: f64 = 0.125;
const WINDOW_BYTES_MAX: usize = 16 << 20;
const PACKS_AHEAD_MAX: usize = 8;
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
    bytes: usize,
    blocks: Vec<(Weak<Block>, Range<usize>)>,
    read_at: Instant,
    window_bytes: f64,
    /// The bytes that the reader has consumed since the last prefetch.
    unfetched_bytes: f64,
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
            out.extend_from_slice(block.record(&slots[slots.binary_search_by_key(&offset, |slot| slot.offset).ok()?]));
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

impl History {
    /// Reads up to `count` records, beginning with the first that ends after `offset`.
    pub async fn read(self, offset: u64, count: usize, last: Option<Cursor>) -> Result<Option<Batch>> {
        let offset = offset.max(self.row.min);
        let last = last.filter(|last| last.begins == self.row.begins && last.leads_to(offset));
        let from =
            last.as_ref().map_or(0, |last| if offset == last.offsets.end { last.next_phy } else { last.first_phy });
        if offset >= self.row.end {
            return Ok(None);
        }
        let lacking = || Malformed("it lists a queue offset that no pack has").of("that holds the manifest");
        let position = self.seek(Target::Offset(offset), from).await?.ok_or_else(lacking)?;
        let mut batch = self.gather(&position, count.max(1));
        let cursor = &mut batch.cursor;
        if let Some(last) = last {
            let share = (offset - last.offsets.start) as f64 / (last.offsets.end - last.offsets.start).max(1) as f64;
            let (consumed, decay) =
                (last.bytes as f64 * share, (-last.read_at.elapsed().as_secs_f64() / DECAY_SECS).exp());
            let most = WINDOW_BYTES_MAX.min(self.cache.bytes_max / 4) as f64;
            cursor.window_bytes = most.min(last.window_bytes * decay + GAIN * consumed);
            cursor.unfetched_bytes = last.unfetched_bytes + consumed;
        }
        // Prefetch only after an eighth of the window has been consumed, so that one request fetches many blocks.
        if cursor.unfetched_bytes > cursor.window_bytes / 8.0 {
            cursor.unfetched_bytes = 0.0;
            tokio::spawn(self.prefetch(position, cursor.window_bytes as usize));
        }
        Ok(Some(batch))
    }

    /// Collects up to `count` records from `position` on. Stops at the first block that is not cached yet.
    fn gather(&self, position: &Position, count: usize) -> Batch {
        let Position { rest, directory, block_index, block, slot } = position;
        let blocks_end = directory.blocks_of(&self.queue).end;
        let later = directory.blocks[block_index + 1..blocks_end].iter();
        let later = later.map_while(|block| self.cache.ready::<Block>(rest.packs[0].object.id, block.section));
        let (mut entries, mut held, mut blocks, mut bytes) = (Vec::new(), Vec::new(), Vec::new(), 0);
        let mut ends_pack = false;
        for (index, block) in (*block_index..).zip([block.clone()].into_iter().chain(later)) {
            let own = block.slots_of(&self.queue);
            let first = if held.is_empty() { *slot } else { own.start };
            let slots = first..own.end.min(first + count - entries.len());
            for entry in block.slots[slots.clone()].iter().map(|slot| slot.entry()) {
                bytes += entry.bytes as usize;
                entries.push(entry);
            }
            ends_pack = index + 1 == blocks_end && slots.end == own.end;
            blocks.push((Arc::downgrade(&block), slots));
            held.push(block);
            if entries.len() == count || bytes >= READ_BYTES {
                break;
            }
        }
        let cursor = Cursor {
            begins: self.row.begins,
            offsets: entries[0].base..entries[entries.len() - 1].end(),
            first_phy: entries[0].phy.0,
            next_phy: if ends_pack { rest.packs[0].log_end } else { entries[0].phy.0 },
            bytes,
            blocks,
            read_at: Instant::now(),
            window_bytes: 0.0,
            unfetched_bytes: 0.0,
        };
        Batch { entries, cursor, _blocks: held }
    }

    /// Prefetches the queue's next `bytes` after the block of `position`. An error can be ignored, because the reader
    /// gets it again when it requests the block itself.
    async fn prefetch(self, position: Position, mut bytes: usize) -> Result<()> {
        let Position { mut rest, directory, block_index, .. } = position;
        let (mut pack, own) = (rest.packs.remove(0), directory.blocks_of(&self.queue));
        self.request_blocks(&pack, &directory, block_index + 1..own.end, &mut bytes);
        let pack_bytes: usize = directory.blocks[own].iter().map(|block| block.section.raw_bytes as usize).sum();
        let mut packs_left = bytes.div_ceil(pack_bytes.max(1)).min(PACKS_AHEAD_MAX);
        while packs_left > 0 && bytes > 0 {
            if rest.packs.is_empty() {
                let next: Option<Packs> = self.packs(Target::Offset(rest.end), pack.log_end).await?;
                let Some(next) = next.filter(|next| !next.packs.is_empty()) else { break };
                rest = next;
            }
            let packs = Vec::from_iter(rest.packs.drain(..packs_left.min(rest.packs.len())));
            let directories = try_join_all(packs.iter().map(|pack| self.cache.root::<Directory>(pack.object))).await?;
            for (next, directory) in packs.into_iter().zip(directories) {
                self.request_blocks(&next, &directory, directory.blocks_of(&self.queue), &mut bytes);
                (pack, packs_left) = (next, packs_left - 1);
            }
        }
        Ok(())
    }

    fn request_blocks(&self, pack: &PackRef, of: &Directory, blocks: Range<usize>, bytes: &mut usize) {
        let sections = of.blocks[blocks].iter().map(|block| block.section);
        let wanted = sections
            .take_while(|section| std::mem::replace(bytes, bytes.saturating_sub(section.raw_bytes as usize)) > 0);
        self.cache.request::<Block>(pack.object.id, &Vec::from_iter(wanted), true);
    }
}
