//! Decides how much of the host's memory the tail cache may borrow for a recent backlog. A master's shard 0 checks that
//! every second, and all shards read the result.
use crate::Shard;
use crate::tail_cache::LIST_BYTES_MAX;
use procfs::{Current, Meminfo};
use std::rc::Rc;
use std::sync::atomic::Ordering;
use std::time::Duration;
use tracing::warn;
use uringmq_runtime::blocking::Worker;
use uringmq_runtime::sleep;

const PERIOD: Duration = Duration::from_secs(1);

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

/// Runs until the broker stops.
pub async fn watch(shard: Rc<Shard>) {
    let plan = shard.memory.plan;
    let most = plan.backlog.saturating_sub(usize::from(shard.shards) * LIST_BYTES_MAX);
    if most == 0 {
        return;
    }
    let Ok(worker) = Worker::start("spare-memory", || {}) else {
        return warn!("failed to start a thread; backlogs are read from the disk");
    };
    let mut is_first = true;
    while !shard.gate.is_closed() {
        let cached = shard.tail.borrow().bytes();
        // A cache that is far from full borrows nothing, so an idle broker need not wake the thread.
        if is_first || cached > plan.tail_cache / 2 {
            let borrowed = cached.saturating_sub(plan.tail_cache);
            let spare = worker.run(Host::read).await.map_or(0, |host| host.lends(borrowed));
            shard.memory.spare.store(spare.min(most), Ordering::Relaxed);
        }
        is_first = false;
        sleep(PERIOD).await;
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
}
