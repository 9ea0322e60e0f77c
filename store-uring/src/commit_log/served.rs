//! Decides when the block cache drops a block that was served whole. A lone reader of a backlog never comes back to it. Dropping it early
//! lets the next read use the same buffer, which is registered with the kernel; any other buffer has its pages pinned for each read.
//!
//! When a dropped block is wanted again, several groups read the same part of the log, and the cache keeps its blocks for a while.
use std::collections::VecDeque;

/// Served blocks that stay, for repeated pulls and to recognise a sequential reader.
const KEPT: usize = 1;
/// Dropped blocks that are remembered: as many as the default cache would have held.
const REMEMBERED: usize = 128;
/// Blocks that are served without a drop, after a dropped one was wanted again.
const PAUSE_BLOCKS: usize = 4096;

#[derive(Default)]
pub(super) struct Served {
    /// Oldest first; all but the last [`KEPT`] are dropped.
    blocks: VecDeque<u64>,
    pause: usize,
}

impl Served {
    /// Every byte of this block was served. Returns the block to drop.
    pub(super) fn whole(&mut self, block: u64) -> Option<u64> {
        if self.pause > 0 {
            self.pause -= 1;
            return None;
        }
        if self.blocks.len() == REMEMBERED {
            self.blocks.pop_front();
        }
        self.blocks.push_back(block);
        self.blocks.iter().rev().nth(KEPT).copied()
    }

    /// This block is about to be read from the disk.
    pub(super) fn loading(&mut self, block: u64) {
        if self.blocks.contains(&block) {
            (self.blocks, self.pause) = (VecDeque::new(), PAUSE_BLOCKS);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn blocks_go_behind_one_reader_and_stay_for_two() {
        let mut served = Served::default();
        assert_eq!([0, 1, 2].map(|block| served.whole(block)), [None, Some(0), Some(1)]);
        served.loading(3);
        assert_eq!(served.whole(3), Some(2));
        served.loading(0);
        assert!((4..4 + PAUSE_BLOCKS as u64).all(|block| served.whole(block).is_none()));
        assert_eq!([9000, 9001].map(|block| served.whole(block)), [None, Some(9000)]);
    }
}
