//! Fits the corrections of a [`Window`] to the disk, which is read and written in whole blocks. `stored` is the
//! window's content on this replica's disk.
use super::reconcile::{Reconciled, Window};
use uringmq_proto::record;

/// Counts a record as unrepaired if a part of its correction lies in a partial last block, which [`changed_blocks`]
/// leaves out. Only a window that stops at the settled end has such a block.
pub fn take_back_unwritten_repairs(window: &Window, stored: &[u8], result: &mut Reconciled, block_bytes: usize) {
    let partial_from = stored.len() - stored.len() % block_bytes;
    let is_unwritten = |offset: &mut u64| {
        let start = (*offset - window.from) as usize;
        // A blank record states no size, and reaches to the end of the window.
        let end = record::stated_bytes(&window.own[start..]).map_or(stored.len(), |bytes| start + bytes);
        let unwritten = start.max(partial_from)..end;
        !unwritten.is_empty() && window.own[unwritten.clone()] != stored[unwritten]
    };
    result.unrepaired.extend(result.repaired.extract_if(.., is_unwritten));
}

/// The offsets and contents of the blocks that differ from `stored`, or were unreadable and are `replaced`. A partial
/// last block is left out: the writer owns it, and rewrites it from memory.
pub fn changed_blocks<'w>(
    window: &'w Window,
    stored: &[u8],
    replaced: &[u64],
    block_bytes: usize,
) -> Vec<(u64, &'w [u8])> {
    let mut changed = Vec::new();
    for (index, (new, old)) in window.own.chunks_exact(block_bytes).zip(stored.chunks(block_bytes)).enumerate() {
        let block = window.from + (index * block_bytes) as u64;
        if new != old || replaced.contains(&block) {
            changed.push((block, new));
        }
    }
    changed
}

/// Replaces an unreadable block with a peer's copy; false if no peer has it. Copies the whole block, because the
/// records at its edges may extend outside the window.
pub fn replace_block(window: &mut Window, block: u64, block_bytes: usize) -> bool {
    let start = (block - window.from) as usize;
    let range = start..window.own.len().min(start + block_bytes);
    let Some(copy) = window.others.iter().find_map(|other| other.get(range.clone())) else { return false };
    window.own[range].copy_from_slice(copy);
    true
}

#[cfg(test)]
mod tests {
    use super::*;
    use uringmq_proto::record::MAGIC_V1;

    const BLOCK_BYTES: usize = 4096;

    /// A window at the log offset 100, for blocks of 2 bytes.
    fn small(own: &[u8], others: &[&[u8]]) -> Window {
        let others = others.iter().map(|other| other.to_vec()).collect();
        Window { from: 100, segment_end: 200, limit: 200, verifies_prop_crc: false, own: own.to_vec(), others }
    }

    #[test]
    fn only_whole_blocks_that_changed_or_were_replaced_are_written() {
        let window = small(b"aaBbccD", &[]);
        assert_eq!(changed_blocks(&window, b"aabbccd", &[104], 2), [(102, &b"Bb"[..]), (104, &b"cc"[..])]);
    }

    #[test]
    fn an_unreadable_block_comes_from_the_first_peer_that_has_all_of_it() {
        let mut window = small(b"aa____", &[b"xxx", b"yyyy", b"zzzz"]);
        assert!(replace_block(&mut window, 102, 2));
        assert!(!replace_block(&mut window, 104, 2));
        assert_eq!(window.own, b"aayy__");
    }

    #[test]
    fn every_record_whose_correction_is_in_the_partial_block_stays_unrepaired() {
        const RECORD: usize = 1000;
        // Record 4 begins in the whole block, and ends in the partial one.
        let starts = Vec::from_iter((0..7).map(|index| index * RECORD));
        let mut own = vec![0; starts.len() * RECORD];
        for &start in &starts {
            own[start..start + 4].copy_from_slice(&(RECORD as u32).to_be_bytes());
            own[start + 4..start + 8].copy_from_slice(&MAGIC_V1.to_be_bytes());
        }
        let limit = own.len() as u64;
        let window = Window { from: 0, segment_end: 1 << 20, limit, verifies_prop_crc: false, own, others: Vec::new() };
        let after_damage_at = |positions: &[usize]| {
            let mut stored = window.own.clone();
            for position in positions {
                stored[*position] ^= 1;
            }
            let repaired = positions.iter().map(|position| (position - position % RECORD) as u64).collect();
            let mut result = Reconciled { repaired, ..Reconciled::default() };
            take_back_unwritten_repairs(&window, &stored, &mut result, BLOCK_BYTES);
            (result.repaired, result.unrepaired)
        };
        assert_eq!(after_damage_at(&[100, 5100, 6100]), (vec![0], vec![5000, 6000]));
        assert_eq!(after_damage_at(&[BLOCK_BYTES - 1, 6100]), (vec![4000], vec![6000]));
        assert_eq!(after_damage_at(&[100, BLOCK_BYTES]), (vec![0], vec![4000]));
    }
}
