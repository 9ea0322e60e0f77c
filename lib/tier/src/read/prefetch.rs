//! Fetches a reader's next blocks and packs, as far ahead as its speed requires.
use super::admission::{Admission, Reader};
use super::seek::{History, Position};
use crate::cache::memory_of;
use crate::error::Result;
use crate::format::block::Block;
use crate::format::pack::{BlockRef, Directory, PackRef};
use crate::format::row::Target;
use crate::format::section::Section;
use futures_util::future::join_all;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

/// The window gains this multiple of what the reader consumes, and decays with the time constant `DECAY_SECS`. So it
/// settles at what the reader consumes in half a second.
const GAIN: f64 = 4.0;
const DECAY_SECS: f64 = 0.125;
const WINDOW_BYTES_MAX: f64 = (16 << 20) as f64;
/// What a pack counts in the window besides its records, because it takes requests however few of those it has.
pub(super) const PACK_BYTES: usize = 128 << 10;

/// How far to fetch ahead of a reader.
#[derive(Clone, Copy, Default)]
pub(super) struct Window {
    bytes: f64,
    /// The bytes that the reader has consumed since the last prefetch.
    unfetched_bytes: f64,
}

impl Window {
    /// The first window of a reader that has asked for the records of this many further packs.
    pub(crate) fn of_packs(packs: usize) -> Self {
        let bytes = WINDOW_BYTES_MAX.min(packs.saturating_mul(PACK_BYTES) as f64);
        Window { bytes, unfetched_bytes: bytes }
    }

    pub(crate) fn after(self, time: Duration, consumed_bytes: f64) -> Self {
        let decay = (-time.as_secs_f64() / DECAY_SECS).exp();
        Window {
            bytes: WINDOW_BYTES_MAX.min(self.bytes * decay + GAIN * consumed_bytes),
            unfetched_bytes: self.unfetched_bytes + consumed_bytes,
        }
    }

    /// The bytes to prefetch. They are due only after an eighth of the window, or of the reader's `share` of the cache,
    /// has been consumed, so that one request fetches many blocks.
    pub(crate) fn take_due(&mut self, share: usize) -> Option<usize> {
        if self.unfetched_bytes <= self.bytes.min(share as f64) / 8.0 {
            return None;
        }
        self.unfetched_bytes = 0.0;
        Some(self.bytes as usize)
    }
}

/// The first sections of `blocks` that together take at most `memory`.
fn within(blocks: &[BlockRef], mut memory: usize) -> Vec<Section> {
    let take = |block: &BlockRef| {
        memory = memory.checked_sub(memory_of::<Block>(&block.section))?;
        Some(block.section)
    };
    blocks.iter().map_while(take).collect()
}

fn memory_of_all(blocks: &[BlockRef]) -> usize {
    blocks.iter().map(|block| memory_of::<Block>(&block.section)).sum()
}

impl History {
    /// Prefetches a window of `bytes` after the block of `position`. An error can be ignored, because the reader gets
    /// it again when it requests the block itself.
    pub(super) async fn prefetch(self, position: Position, bytes: usize) -> Result<()> {
        let Some((admission, reader)) = &self.admitted else { return Ok(()) };
        let Position { mut rest, directory, block_index, .. } = position;
        let mut pack = rest.packs.remove(0);
        let own = directory.blocks_of(&self.queue);
        let later = &directory.blocks[block_index + 1..own.end];
        let memory = bytes.min(admission.share());
        admission.prefetch(reader, pack.object.id, &within(later, memory));
        let memory = memory.saturating_sub(memory_of_all(later));
        if memory < memory_of_all(&directory.blocks[own.start..=own.start]) {
            return Ok(());
        }
        // The next packs are assumed to be like this one.
        let pack_memory = memory_of_all(&directory.blocks[own]) + memory_of::<Directory>(&pack.object.root);
        let count = (memory / pack_memory).min(bytes / PACK_BYTES).max(1);
        let mut packs_left = count;
        while packs_left > 0 {
            if rest.packs.is_empty() {
                let next = self.packs(Target::Offset(rest.end), pack.log_end).await?;
                let Some(next) = next.filter(|next| !next.packs.is_empty()) else { break };
                rest = next;
            }
            let packs = Vec::from_iter(rest.packs.drain(..packs_left.min(rest.packs.len())));
            packs_left -= packs.len();
            pack = packs[packs.len() - 1];
            join_all(packs.iter().map(|pack| self.prefetch_pack(admission, reader, pack, memory / count))).await;
        }
        Ok(())
    }

    async fn prefetch_pack(
        &self,
        admission: &Arc<Admission>,
        reader: &Arc<Reader>,
        pack: &PackRef,
        memory: usize,
    ) -> Option<()> {
        // A pack whose directory is cached or on its way has most likely been prefetched before.
        let is_new = !self.cache.has((pack.object.id, pack.object.root.at));
        let _permit = if is_new { Some(admission.prefetches.acquire().await) } else { None };
        // The reader may have passed the pack meanwhile.
        if reader.next_phy.load(Relaxed) >= pack.log_end {
            return None;
        }
        let directory = self.cache.root::<Directory>(pack.object).await.ok()?;
        let sections = within(&directory.blocks[directory.blocks_of(&self.queue)], memory);
        admission.prefetch(reader, pack.object.id, &sections)?.wait().await.ok().map(drop)
    }
}
