//! Lets a shard serve requests during a walk through a table.
use super::aside::INLINE_ENTRIES_MAX;
use uringmq_remoting::turn::yield_to_io;

/// Rows of statistics per event loop iteration. Most rows miss the CPU's caches, and a send takes several iterations.
pub(crate) const STATISTICS_ROWS: usize = 32;
/// Consumer offsets per event loop iteration.
pub(crate) const OFFSET_ROWS: usize = INLINE_ENTRIES_MAX;

/// Called for each row; yields after every `step` rows.
pub(crate) async fn pace(row: usize, step: usize) {
    if row % step == step - 1 {
        yield_to_io().await;
    }
}
