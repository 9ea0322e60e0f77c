//! The global allocator, and how soon it returns freed memory to the kernel.
use std::ffi::{c_int, c_long};
use uringmq_store::io::blocks::WithBlocks;

#[global_allocator]
static ALLOCATOR: WithBlocks<mimalloc::MiMalloc> = WithBlocks(mimalloc::MiMalloc);

/// `mi_option_purge_delay`, which the crate's bindings lack: how long freed pages stay resident, in ms.
const PURGE_DELAY: c_int = 15;
/// From this ceiling on, its uncounted quarter has space for freed pages.
const ROOMY_LIMIT_BYTES: usize = 1 << 30;

unsafe extern "C" {
    fn mi_option_set(option: c_int, value: c_long);
}

/// Makes the allocator return freed pages at once if `memoryLimitBytes` is set to a small value. By default it keeps
/// them for a second, which saves page faults but adds about 100 MiB under overload. Call this before other threads
/// start.
pub fn fit_to(memory_limit_bytes: usize) {
    if (1..ROOMY_LIMIT_BYTES).contains(&memory_limit_bytes) {
        // SAFETY: the call stores a number in mimalloc's table of options, which has this index.
        unsafe { mi_option_set(PURGE_DELAY, 0) };
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    unsafe extern "C" {
        fn mi_option_get(option: c_int) -> c_long;
    }

    /// An upgrade of mimalloc could move the option. Its default tells it from its neighbours.
    #[test]
    fn only_a_small_ceiling_turns_the_purge_delay_off() {
        // SAFETY: the call reads a number from mimalloc's table of options.
        let delay_ms = || unsafe { mi_option_get(PURGE_DELAY) };
        for (limit_mib, expected_ms) in [(0, 1000), (1024, 1000), (256, 0)] {
            fit_to(limit_mib << 20);
            assert_eq!(delay_ms(), expected_ms);
        }
    }
}
