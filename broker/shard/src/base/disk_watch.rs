//! Lets other threads detect that the commit log's writes or syncs have stalled or failed.
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use std::time::{Duration, Instant};

/// The progress of commit log I/O. Only the writer shard updates it.
#[derive(Debug)]
pub struct DiskWatch {
    origin: Instant,
    pending: AtomicU64,
    /// When an operation last completed, or started on an idle disk, in ms since `origin`.
    progress_ms: AtomicU64,
    has_failed: AtomicBool,
}

impl Default for DiskWatch {
    fn default() -> Self {
        DiskWatch { origin: Instant::now(), pending: 0.into(), progress_ms: 0.into(), has_failed: false.into() }
    }
}

/// A guard that counts a disk operation as pending until it is dropped.
pub struct Operation<'a>(&'a DiskWatch);

impl Drop for Operation<'_> {
    fn drop(&mut self) {
        self.0.record_progress();
        self.0.pending.fetch_sub(1, Relaxed);
    }
}

impl DiskWatch {
    fn record_progress(&self) {
        self.progress_ms.store(self.origin.elapsed().as_millis() as u64, Relaxed);
    }

    pub fn begin(&self) -> Operation<'_> {
        if self.pending.load(Relaxed) == 0 {
            self.record_progress();
        }
        self.pending.fetch_add(1, Relaxed);
        Operation(self)
    }

    /// Records that the commit log has failed and accepts no more writes until a restart.
    pub fn record_failure(&self) {
        self.has_failed.store(true, Relaxed);
    }

    pub fn has_failed(&self) -> bool {
        self.has_failed.load(Relaxed)
    }

    /// Whether the log has failed, or pending I/O has made no progress for `limit_ms`. A limit of 0 disables the check.
    pub fn is_stalled(&self, limit_ms: u64) -> bool {
        let deadline = || Duration::from_millis(self.progress_ms.load(Relaxed).saturating_add(limit_ms));
        let is_late = self.pending.load(Relaxed) > 0 && self.origin.elapsed() > deadline();
        limit_ms > 0 && (is_late || self.has_failed())
    }
}
