//! Grants the tail cache memory for a recent backlog, as far as the host has it to spare. A master's shard 0 decides
//! that, and all shards read the result.
//!
//! The first touch of a page can cost more than storing the messages in it, above all in a virtual machine. So memory is
//! granted in steps, each after a thread of low priority has touched it. On a busy host the cache then grows more slowly
//! than the log, and sends keep their rate.
use crate::Shard;
use crate::tail_cache::LIST_BYTES_MAX;
use procfs::{Current, Meminfo};
use std::rc::Rc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};
use uringmq_monitor::priority::lower_thread_priority_to;
use uringmq_runtime::blocking::on_own_thread;
use uringmq_runtime::sleep;

const PERIOD: Duration = Duration::from_secs(1);
/// Replaces `PERIOD` while the cache grows by more than one step in it.
const GROWING_PERIOD: Duration = Duration::from_millis(20);
/// The allocator divides its memory among the sizes of buffers in chunks of this size.
const STEP_BYTES: usize = 32 << 20;
/// The next step is granted when less than this is left. With a whole step left, the thread would touch that one again.
const HEADROOM_BYTES: usize = STEP_BYTES / 4 * 3;
/// This gives the thread about a tenth of a busy core.
const NICE: i32 = 10;

/// The host's memory, in bytes.
#[derive(Clone, Copy)]
struct Host {
    total: u64,
    available: u64,
}

impl Host {
    /// Blocking.
    fn read() -> Option<Host> {
        let memory = Meminfo::current().ok()?;
        Some(Host { total: memory.mem_total, available: memory.mem_available? })
    }

    /// How much a cache that has `borrowed` some bytes may borrow in all: a quarter of the memory must stay available.
    fn lends(self, borrowed: usize) -> usize {
        usize::try_from((self.available + borrowed as u64).saturating_sub(self.total / 4)).unwrap_or(usize::MAX)
    }
}

/// The state of the tail cache, in bytes.
#[derive(Clone, Copy)]
struct Cache {
    used: usize,
    own: usize,
    granted: usize,
}

impl Cache {
    fn borrowed(self) -> usize {
        self.used.saturating_sub(self.own)
    }

    /// Grows by a step if the cache is nearly full, and follows a cache that shrinks.
    fn wanted_grant(self) -> usize {
        let is_nearly_full = self.used + HEADROOM_BYTES > self.own + self.granted;
        if is_nearly_full { self.granted + STEP_BYTES } else { self.granted.min(self.borrowed() + 2 * STEP_BYTES) }
    }

    /// Returns the next grant, of at most `most` bytes, after touching what it adds. Blocking.
    fn prepare_grant(self, most: usize) -> usize {
        let grant = self.wanted_grant().min(most).min(Host::read().map_or(0, |host| host.lends(self.borrowed())));
        touch(grant.saturating_sub(self.granted));
        grant
    }
}

/// Allocates, writes and frees `bytes`. The allocator keeps freed pages for a moment, and uses them for the shards' next
/// buffers. It would not do so for a single large piece.
fn touch(bytes: usize) {
    const PIECE_BYTES: usize = 1 << 20;
    std::hint::black_box(Vec::from_iter((0..bytes / PIECE_BYTES).map(|_| vec![1u8; PIECE_BYTES])));
}

/// Runs until the broker stops.
pub async fn watch(shard: Rc<Shard>) {
    let plan = shard.memory.plan;
    let most = plan.backlog.saturating_sub(usize::from(shard.shards) * LIST_BYTES_MAX);
    let mut growing_until = Instant::now();
    while most > 0 && !shard.gate.is_closed() {
        let used = shard.tail.borrow().bytes();
        let cache = Cache { used, own: plan.tail_cache, granted: shard.memory.spare_bytes() };
        if cache.wanted_grant() > 0 {
            let prepare = move || {
                lower_thread_priority_to(NICE);
                cache.prepare_grant(most)
            };
            let grant = on_own_thread(prepare).await.unwrap_or(0);
            shard.memory.spare.store(grant, Ordering::Relaxed);
            if grant >= cache.granted + STEP_BYTES {
                growing_until = Instant::now() + PERIOD;
                continue;
            }
        }
        sleep(if Instant::now() < growing_until { GROWING_PERIOD } else { PERIOD }).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_quarter_of_the_host_stays_available() {
        for (available, borrowed, lent) in [(90, 0, 65), (60, 30, 65), (25, 30, 30), (10, 30, 15), (10, 5, 0)] {
            assert_eq!(Host { total: 100, available }.lends(borrowed), lent, "{available} {borrowed}");
        }
    }

    #[test]
    fn the_grant_follows_the_cache_in_steps() {
        for (used, granted, wanted) in [(40, 0, 0), (41, 0, 32), (72, 32, 32), (73, 32, 64), (164, 960, 164)] {
            let cache = Cache { used: used << 20, own: 64 << 20, granted: granted << 20 };
            assert_eq!(cache.wanted_grant() >> 20, wanted, "{used} {granted}");
        }
    }
}
