//! A shard's periodic work: expires held pulls, dispatches from the log if it missed a batch announcement from the
//! writer, and flushes its consume queues.

use crate::ConsumeQueue;
use crate::Shard;
use std::rc::Rc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};
use tracing::error;
use uringmq_proto::types::PhyOffset;
use uringmq_runtime::{sleep, until_tick};
use uringmq_store::derived::{self};

pub const TICK_MS: u64 = 50;
/// The tick interval of an idle shard.
const IDLE_TICK_MS: i64 = 2000;
const FLUSH_PERIOD: Duration = Duration::from_secs(1);
/// About one page of a consume queue file. A queue with fewer unflushed entries waits for the checkpoint, which flushes
/// all queues, or for [`FLUSH_ALL_PERIOD`]. Flushing thousands of queues with a few entries each would cost more than
/// storing their messages.
const FLUSH_ENTRIES: u64 = 200;
/// All queues are flushed after this long without a checkpoint.
const FLUSH_ALL_PERIOD: Duration = Duration::from_secs(60);
/// A queue that is idle for this long releases its file descriptors and memory.
const IDLE_RELEASE: Duration = Duration::from_secs(10);

/// Decides when a flush takes all queues, and not only those with [`FLUSH_ENTRIES`].
struct FullFlushes {
    /// The checkpoint's log offset at the last flush.
    checkpointed: u64,
    /// When all queues were last flushed, here or by a checkpoint.
    last: Instant,
}

impl FullFlushes {
    /// Records a flush that begins `now`. Returns how many unflushed entries a queue needs to take part in it.
    fn begin_flush(&mut self, now: Instant, checkpointed: u64) -> u64 {
        if self.checkpointed != checkpointed {
            self.checkpointed = checkpointed;
            self.last = now;
        }
        if now - self.last < FLUSH_ALL_PERIOD {
            return FLUSH_ENTRIES;
        }
        self.last = now;
        1
    }
}

/// Runs the shard's periodic work until the broker stops.
pub async fn tick(shard: Rc<Shard>) {
    let mut last_behind_at = PhyOffset(0);
    let mut reads = 0;
    let started = Instant::now();
    let mut last_flush = started;
    let mut last_release = started;
    let mut full_flushes = FullFlushes { checkpointed: 0, last: started };
    while !shard.gate.is_closed() {
        await_tick(&shard).await;
        shard.take_quiet_hints();
        let now = Instant::now();
        shard.check_held(shard.steady_ms());
        shard.events().ticked();
        let dispatched = shard.dispatch.at();
        if dispatched < shard.marks.readable() {
            let is_stuck = dispatched == last_behind_at;
            if is_stuck {
                shard.start_catch_up();
            }
            last_behind_at = dispatched;
        }
        if now - last_flush >= FLUSH_PERIOD || shard.queues_need_flush() {
            last_flush = now;
            let entries_min = full_flushes.begin_flush(now, shard.marks.checkpointed.load(Ordering::Relaxed));
            shard.release_after(flush(&shard, entries_min)).await;
        }
        if now - last_release >= IDLE_RELEASE {
            last_release = now;
            shard.queues.all().iter().for_each(|queue| queue.release_if_idle());
            reads = shard.reader.release_if_idle(reads);
            shard.events().rested(shard.steady_ms());
        }
    }
}

/// A busy shard ticks every [`TICK_MS`]; an idle one sleeps until a held pull is due.
async fn await_tick(shard: &Shard) {
    let has_slaves = shard.id == shard.ha_shard && shard.marks.slaves.load(Ordering::Relaxed) > 0;
    if !has_slaves && shard.dispatch.at() >= shard.marks.readable() {
        let woken = async {
            shard.timer_wake.wait().await;
            true
        };
        let due = async {
            let left_ms =
                shard.queues.next_due_ms().map_or(IDLE_TICK_MS, |due_ms| due_ms.saturating_sub(shard.steady_ms()));
            sleep(Duration::from_millis(left_ms.clamp(TICK_MS as i64, IDLE_TICK_MS) as u64)).await;
            false
        };
        let was_woken = futures_lite::future::or(woken, due).await;
        if !was_woken {
            return;
        }
    }
    let period = Duration::from_millis(TICK_MS);
    // A shard that is behind gets a whole period to catch up.
    sleep(if shard.dispatch.at() >= shard.marks.readable() && has_slaves { until_tick(period) } else { period }).await;
}

/// Returns how many of this shard's queues may have open files at once: its share of the process's descriptor budget.
pub fn files_max(shard: &Shard) -> usize {
    crate::base::descriptors::kept_files() / usize::from(shard.shards)
}

/// Flushes the consume queues that have at least `entries` unflushed entries.
async fn flush(shard: &Rc<Shard>, entries: u64) {
    let queues = shard.queues.all();
    let all: Vec<&ConsumeQueue> = queues.iter().map(|queue| &queue.cq).collect();
    if let Err(e) = derived::flush_queues(&all, entries, files_max(shard)).await {
        error!(error = %e, "failed to flush some consume queues");
    }
}
