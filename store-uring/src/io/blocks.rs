//! Allocates the log's write buffers and the block cache's buffers from huge pages. The kernel then pins one page for
//! each transfer instead of 128, the disk gets it in one piece, and a reader takes no TLB misses. The rest of the process
//! uses small pages, because zeroing a huge page stalls the thread.
//!
//! glommio allocates its buffers itself, so [`WithBlocks`] wraps the global allocator and recognizes them by their
//! layout. A helper thread faults the pages in. While no block is free, buffers come from the inner allocator.
use super::ALIGN;
use memmap2::{Advice, MmapMut};
use std::alloc::{GlobalAlloc, Layout};
use std::io;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::thread::Thread;

pub(crate) const BLOCK_BYTES: usize = 512 * 1024;
const PAGE_BYTES: usize = 2 << 20;
const PAGE_BLOCKS: usize = PAGE_BYTES / BLOCK_BYTES;
/// Number of blocks tracked by one word of [`Arena::free`].
const WORD_BLOCKS: usize = u64::BITS as usize;
const ARENA_BYTES_MAX: usize = 1 << 30;

static ARENA: OnceLock<Arena> = OnceLock::new();

struct Arena {
    /// The address of the first block. The mapping lasts as long as the process.
    start: usize,
    pages: usize,
    /// Bitmap of the blocks that are faulted in and not in use.
    free: Box<[AtomicU64]>,
    maker: Thread,
}

/// Lets [`WithBlocks`] use up to `bytes` of huge pages, which are faulted in on demand and never released. Meant for a
/// process that has disabled transparent huge pages (`PR_SET_THP_DISABLE`). Calls after the first do nothing.
pub fn reserve(bytes: usize) -> io::Result<()> {
    // Run only once: a second `make_pages` thread would mark blocks as free while they are in use.
    static CALLED: AtomicBool = AtomicBool::new(false);
    if CALLED.swap(true, Ordering::Relaxed) {
        return Ok(());
    }
    let pages = bytes.min(ARENA_BYTES_MAX) / PAGE_BYTES;
    let mut map = MmapMut::map_anon((pages + 1) * PAGE_BYTES)?;
    map.advise(Advice::HugePage)?;
    let start = map.as_mut_ptr().expose_provenance().next_multiple_of(PAGE_BYTES);
    let maker = std::thread::Builder::new().name("huge-pages".into()).spawn(make_pages)?.thread().clone();
    let free = (0..(pages * PAGE_BLOCKS).div_ceil(WORD_BLOCKS)).map(|_| AtomicU64::new(0)).collect();
    std::mem::forget(map);
    let _ = ARENA.set(Arena { start, pages, free, maker });
    Ok(())
}

/// The helper thread's loop: faults in one more huge page whenever an allocation finds no free block.
fn make_pages() {
    let arena = ARENA.wait();
    for page in 0..arena.pages {
        std::thread::park();
        // SAFETY: the byte lies in the arena's mapping, in a page whose blocks have not been handed out yet. These
        // `prctl` calls take no pointers.
        unsafe {
            libc::prctl(libc::PR_SET_THP_DISABLE, 0, 0, 0, 0);
            arena.block(page * PAGE_BLOCKS).write_volatile(0);
            libc::prctl(libc::PR_SET_THP_DISABLE, 1, 0, 0, 0);
        }
        (page * PAGE_BLOCKS..(page + 1) * PAGE_BLOCKS).for_each(|block| arena.give(block));
    }
}

impl Arena {
    fn block(&self, block: usize) -> *mut u8 {
        std::ptr::with_exposed_provenance_mut(self.start + block * BLOCK_BYTES)
    }

    fn block_of(&self, at: *mut u8) -> Option<usize> {
        Some(at.addr().checked_sub(self.start)? / BLOCK_BYTES).filter(|block| *block < self.pages * PAGE_BLOCKS)
    }

    fn take(&self) -> Option<*mut u8> {
        let taken = self.free.iter().enumerate().find_map(|(nth, word)| {
            let without_lowest = |bits: u64| (bits != 0).then(|| bits & (bits - 1));
            let bits = word.try_update(Ordering::Acquire, Ordering::Relaxed, without_lowest).ok()?;
            Some(self.block(nth * WORD_BLOCKS + bits.trailing_zeros() as usize))
        });
        if taken.is_none() {
            self.maker.unpark();
        }
        taken
    }

    fn give(&self, block: usize) {
        self.free[block / WORD_BLOCKS].fetch_or(1 << (block % WORD_BLOCKS), Ordering::Release);
    }
}

#[inline]
fn is_block(layout: Layout) -> bool {
    layout.align() == ALIGN && layout.size() == BLOCK_BYTES
}

/// A global allocator that serves buffers of one block from the huge page arena, and everything else from `A`.
pub struct WithBlocks<A>(pub A);

// SAFETY: an arena block is aligned to its size and is as large as its layout. Its bit in `free` gives it a single
// owner from `take` to `give`. All other requests go to the inner allocator, which never sees an arena address.
unsafe impl<A: GlobalAlloc> GlobalAlloc for WithBlocks<A> {
    #[inline]
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        let block = if is_block(layout) { ARENA.get().and_then(Arena::take) } else { None };
        // SAFETY: the caller's promise about `layout` is passed on.
        block.unwrap_or_else(|| unsafe { self.0.alloc(layout) })
    }

    #[inline]
    unsafe fn alloc_zeroed(&self, layout: Layout) -> *mut u8 {
        // SAFETY: the caller's guarantees about `layout` are passed on to the inner allocator.
        unsafe { self.0.alloc_zeroed(layout) }
    }

    #[inline]
    unsafe fn dealloc(&self, at: *mut u8, layout: Layout) {
        if is_block(layout)
            && let Some(arena) = ARENA.get()
            && let Some(block) = arena.block_of(at)
        {
            return arena.give(block);
        }
        // SAFETY: `at` is not an arena block, so it came from the inner allocator with this layout.
        unsafe { self.0.dealloc(at, layout) }
    }

    #[inline]
    unsafe fn realloc(&self, at: *mut u8, layout: Layout, bytes: usize) -> *mut u8 {
        // SAFETY: the caller guarantees that `at` was allocated with `layout`, and that `bytes` forms a valid layout
        // with the same alignment. An allocation that may be an arena block is copied into fresh, non-overlapping
        // memory, and is freed only if that allocation succeeded.
        unsafe {
            if !is_block(layout) {
                return self.0.realloc(at, layout, bytes);
            }
            let moved = self.0.alloc(Layout::from_size_align_unchecked(bytes, layout.align()));
            if !moved.is_null() {
                moved.copy_from_nonoverlapping(at, bytes.min(BLOCK_BYTES));
                self.dealloc(at, layout);
            }
            moved
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::alloc::System;
    use std::time::Duration;

    #[test]
    fn each_block_has_one_owner_and_the_inner_allocator_serves_the_rest() {
        if !std::path::Path::new("/sys/kernel/mm/transparent_hugepage").exists() {
            return assert!(reserve(PAGE_BYTES).is_err(), "this kernel has no huge pages");
        }
        reserve(2 * PAGE_BYTES).unwrap();
        let (blocks, layout) = (WithBlocks(System), Layout::from_size_align(BLOCK_BYTES, ALIGN).unwrap());
        let block_of = |at| ARENA.get().unwrap().block_of(at);
        // SAFETY: each allocation is used within its layout, and is freed at most once, with that layout.
        unsafe {
            let own = (0..10_000).filter_map(|_| {
                let at = blocks.alloc(layout);
                block_of(at).map(|_| at).or_else(|| {
                    blocks.dealloc(at, layout);
                    std::thread::sleep(Duration::from_millis(2));
                    None
                })
            });
            let own: Vec<*mut u8> = own.take(8).collect();
            assert!(own.iter().map(|at| block_of(*at)).eq((0..8).map(Some)));
            assert_eq!(block_of(blocks.alloc(layout)), None, "all are in use");
            own[5].write_bytes(7, BLOCK_BYTES);
            let moved = blocks.realloc(own[5], layout, 2 * BLOCK_BYTES);
            assert_eq!((block_of(moved), *moved.add(BLOCK_BYTES - 1)), (None, 7));
            assert_eq!(block_of(blocks.alloc(Layout::from_size_align(BLOCK_BYTES, 8).unwrap())), None);
            assert_eq!(blocks.alloc(layout), own[5]);
        }
    }
}
