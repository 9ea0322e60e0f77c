//! Shows other threads whether the commit log's writes and syncs complete.
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use std::time::{Duration, Instant};

/// Only the writer shard changes it.
#[derive(Debug)]
pub(crate) struct DiskWatch {
    origin: Instant,
    pending: AtomicU64,
    /// When an operation last ended, or began on an idle disk. In ms from `origin`.
    progress_ms: AtomicU64,
    has_failed: AtomicBool,
}

impl Default for DiskWatch {
    fn default() -> Self {
        DiskWatch { origin: Instant::now(), pending: 0.into(), progress_ms: 0.into(), has_failed: false.into() }
    }
}

/// An operation in progress.
pub(crate) struct Pending<'a>(&'a DiskWatch);

impl Drop for Pending<'_> {
    fn drop(&mut self) {
        self.0.note_progress();
        self.0.pending.fetch_sub(1, Relaxed);
    }
}

impl DiskWatch {
    fn note_progress(&self) {
        self.progress_ms.store(self.origin.elapsed().as_millis() as u64, Relaxed);
    }

    pub fn begin(&self) -> Pending<'_> {
        if self.pending.load(Relaxed) == 0 {
            self.note_progress();
        }
        self.pending.fetch_add(1, Relaxed);
        Pending(self)
    }

    /// The log takes no more writes until a restart.
    pub fn note_failure(&self) {
        self.has_failed.store(true, Relaxed);
    }

    /// A limit of 0 turns the check off.
    pub fn is_stalled(&self, limit_ms: u64) -> bool {
        let deadline = || Duration::from_millis(self.progress_ms.load(Relaxed).saturating_add(limit_ms));
        let is_late = self.pending.load(Relaxed) > 0 && self.origin.elapsed() > deadline();
        limit_ms > 0 && (is_late || self.has_failed.load(Relaxed))
    }
}
