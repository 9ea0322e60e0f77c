//! Yields periodically during a long table scan, so that the shard keeps serving requests.
use super::off_shard::INLINE_ENTRIES_MAX;
use uringmq_runtime::yield_to_io;

/// Statistics rows to process per event loop iteration. The number is small because most rows miss the CPU caches, and
/// a concurrent send needs several iterations to complete.
pub const STATISTICS_ROWS: usize = 32;
/// Consumer offsets to process per event loop iteration.
pub const OFFSET_ROWS: usize = INLINE_ENTRIES_MAX;

/// Called for each row; yields after every `step` rows.
pub async fn yield_periodically(row: usize, step: usize) {
    if row % step == step - 1 {
        yield_to_io().await;
    }
}
