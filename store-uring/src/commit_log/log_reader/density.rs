//! Detects dense regions of the log, where a shard's consumers together read nearly every page. Reading whole blocks
//! pays off only there. Each consumer's reads may be sparse on their own, as when a group reads all queues of the only
//! topic.
use crate::io::ALIGN;
use crate::io::blocks::BLOCK_BYTES;
use std::ops::Range;

const BLOCK_PAGES: u64 = (BLOCK_BYTES / ALIGN) as u64;
const _: () = assert!(BLOCK_PAGES == u128::BITS as u64);
/// A cache block counts as dense (almost entirely wanted by consumers) once they have requested this many of its 128
/// pages.
const DENSE_PAGES: u32 = 112;
/// Number of consecutive blocks that consumers must request almost entirely before that region of the log is read in
/// whole blocks. A single message of the default maximum size is too short to trigger this.
const DENSE_BLOCKS: usize = 10;
const REGIONS: usize = 8;
/// How long a region of the log is still read in whole blocks after consumers stop requesting nearly all of its pages.
const REGION_MS: i64 = 2000;

#[derive(Clone, Copy, Default)]
struct Block {
    number: u64,
    wanted_pages: u128,
}

#[derive(Clone, Copy)]
struct Region {
    /// The region's centre: the number of the latest block in which consumers requested nearly all pages.
    block: u64,
    seen_ms: i64,
}

pub(super) struct Density {
    /// The pages that consumers requested in each recent block, indexed by block number modulo the table's length. The
    /// table spans about as much of the log as the block cache, since readers further apart cannot share cached blocks.
    blocks: Box<[Block]>,
    regions: Vec<Region>,
    /// Number of blocks that each of `regions` covers on either side of its `block`.
    reach: u64,
}

impl Density {
    pub(crate) fn new(cache_bytes: usize) -> Self {
        let blocks = (cache_bytes / BLOCK_BYTES).clamp(4, 128);
        let table = vec![Block::default(); blocks.max(2 * DENSE_BLOCKS)];
        Density { blocks: table.into(), regions: Vec::new(), reach: blocks as u64 / 2 }
    }

    /// Records that a consumer requested this range of the log.
    pub(crate) fn count_request(&mut self, bytes: Range<u64>, now_ms: i64) {
        let mut page = bytes.start / ALIGN as u64;
        let end = bytes.end.div_ceil(ALIGN as u64);
        while page < end {
            let (number, first) = (page / BLOCK_PAGES, page % BLOCK_PAGES);
            let count = (end - page).min(BLOCK_PAGES - first);
            let was_dense = self.is_block_dense(number);
            let block = &mut self.blocks[number as usize % self.blocks.len()];
            if block.number != number {
                *block = Block { number, wanted_pages: 0 };
            }
            block.wanted_pages |= u128::MAX >> (BLOCK_PAGES - count) << first;
            if !was_dense && self.is_block_dense(number) && self.is_in_dense_row(number) {
                self.regions.retain(|region| region.block.abs_diff(number) > self.reach);
                self.regions.insert(0, Region { block: number, seen_ms: now_ms });
                self.regions.truncate(REGIONS);
            }
            page += count;
        }
    }

    pub(crate) fn is_dense(&self, at: u64, now_ms: i64) -> bool {
        let covers = |region: &Region| region.block.abs_diff(at / BLOCK_BYTES as u64) <= self.reach;
        self.regions.iter().any(|region| covers(region) && (0..REGION_MS).contains(&(now_ms - region.seen_ms)))
    }

    fn is_block_dense(&self, number: u64) -> bool {
        let block = self.blocks[number as usize % self.blocks.len()];
        block.number == number && block.wanted_pages.count_ones() >= DENSE_PAGES
    }

    fn is_in_dense_row(&self, last: u64) -> bool {
        (0..=last).rev().take(DENSE_BLOCKS).filter(|number| self.is_block_dense(*number)).count() == DENSE_BLOCKS
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const END: u64 = 32 << 20;

    /// Returns the state after consumers have read `read` of 64 interleaved queues, one queue after another.
    fn after_reading(read: u64) -> Density {
        let mut density = Density::new(64 << 20);
        for at in (0..read).flat_map(|queue| (queue * 1200..END).step_by(64 * 1200)) {
            density.count_request(at..at + 1200, 0);
        }
        density
    }

    #[test]
    fn sparse_readers_can_be_dense_together() {
        assert_eq!([1, 8, 32, 64].map(|read| after_reading(read).is_dense(END, 0)), [false, false, false, true]);
    }

    #[test]
    fn a_region_is_limited_in_space_and_time() {
        let density = after_reading(64);
        assert!(!density.is_dense(3 * END, 0) && !density.is_dense(END, REGION_MS));
    }

    #[test]
    fn one_large_message_or_many_groups_on_one_queue_are_not_dense() {
        let mut density = Density::new(64 << 20);
        density.count_request(0..4 << 20, 0);
        for at in (0..100).flat_map(|_| (0..END).step_by(64 * 1200)) {
            density.count_request(at..at + 1200, 0);
        }
        assert!(!density.is_dense(END / 2, 0));
    }
}
