//! Counts the bytes that this process reads from the files of a store, whether from the disk or the page cache. The
//! kernel's counters miss cached reads on io_uring. The count restarts when a broker executes itself again.
use std::io;
use std::path::Path;
use std::sync::atomic::{AtomicU64, Ordering};

static TOTAL_BYTES: AtomicU64 = AtomicU64::new(0);

pub fn count(bytes: usize) {
    TOTAL_BYTES.fetch_add(bytes as u64, Ordering::Relaxed);
}

pub fn total_bytes() -> u64 {
    TOTAL_BYTES.load(Ordering::Relaxed)
}

/// Reads a whole file of the store, and counts it. Blocks.
#[allow(clippy::disallowed_methods, reason = "its callers are checked instead")]
pub fn read(path: impl AsRef<Path>) -> io::Result<Vec<u8>> {
    std::fs::read(path).inspect(|bytes| count(bytes.len()))
}
