//! Throttles reads of old records, so that lagging consumers do not delay producers. A send takes several event loop
//! iterations, so long iterations add to its latency. While the log grows, these reads therefore get only as much time
//! per iteration as all other work took.
use crate::Shard;
use std::cell::Cell;
use std::time::{Duration, Instant};
use uringmq_proto::types::PhyOffset;
use uringmq_runtime::{Semaphore, yield_to_io};

/// How long after its last growth the log counts as growing.
const GROWING: Duration = Duration::from_millis(100);

pub struct ColdPace {
    /// The last observed end offset of the commit log, and when that value was first seen.
    log_end: Cell<(PhyOffset, Instant)>,
    queue: Semaphore,
    open_until: Cell<Instant>,
}

impl Default for ColdPace {
    fn default() -> Self {
        let now = Instant::now();
        ColdPace { log_end: Cell::new((PhyOffset(0), now)), queue: Semaphore::new(1), open_until: Cell::new(now) }
    }
}

impl Shard {
    pub(super) fn is_log_growing(&self) -> bool {
        let log_end = &self.cold_pace.log_end;
        let now = (self.marks.readable(), Instant::now());
        log_end.update(|known| if known.0 == now.0 { known } else { now });
        now.1 - log_end.get().1 < GROWING
    }

    /// Throttles a read of old records while the log grows. At least one caller proceeds in each event loop iteration.
    pub(super) async fn await_cold_turn(&self) {
        if self.is_log_growing() {
            // Cannot fail, because the semaphore is never closed.
            let _first = self.cold_pace.queue.acquire_permit(1).await;
            let begun = Instant::now();
            if begun > self.cold_pace.open_until.get() {
                yield_to_io().await;
                self.cold_pace.open_until.set(Instant::now() + begun.elapsed());
            }
        }
    }
}
