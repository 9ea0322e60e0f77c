//! Keeps a recent backlog in the memory that the host has to spare. A master's shard 0 has the records of its tail cache
//! copied into large *blocks* before they are evicted, and gives all shards the list of those.
//!
//! A thread of low priority does the copying, because the first touch of a page can cost more than storing the messages
//! in it. The writer's buffers are not kept instead: new ones would fault on the shards, and their many sizes would
//! fragment the heap.
//!
//! The blocks reach up to the tail cache, so a reader can treat all before the first one as cold. If the thread falls
//! behind, it reuses the oldest block, which is much faster than a new one. If it loses touch, it starts again.
use crate::Shard;
use crate::committed::Span;
use futures_lite::future;
use procfs::{Current, Meminfo};
use std::collections::VecDeque;
use std::ops::Range;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;
use uringmq_monitor::priority::lower_thread_priority_to;
use uringmq_proto::types::PhyOffset;
use uringmq_runtime::blocking::on_own_thread;
use uringmq_runtime::sleep;

const BLOCK_BYTES: usize = 4 << 20;
/// How long a block stays. That covers a consumer's restart, and keeps a lightly loaded broker small.
const RECENT_MS: i64 = 10 * 60_000;
/// How often the blocks' age and the host's memory are checked while the log grows slowly.
const PERIOD: Duration = Duration::from_secs(1);
/// This gives the thread about a tenth of a busy core.
const NICE: i32 = 10;

/// Whether the log has grown by another block with this span.
pub(crate) fn completes_block(span: &Span) -> bool {
    span.phy.0 / BLOCK_BYTES as u64 != span.end().0 / BLOCK_BYTES as u64
}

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

    /// How much blocks that have `used` some bytes may take in all: a quarter of the memory must stay available.
    fn lends(self, used: usize) -> usize {
        usize::try_from((self.available + used as u64).saturating_sub(self.total / 4)).unwrap_or(usize::MAX)
    }
}

/// The blocks in log order, each with the time at which it was copied.
#[derive(Default)]
struct Blocks(VecDeque<(Span, i64)>);

impl Blocks {
    fn bytes(&self) -> usize {
        self.0.iter().map(|(block, _)| block.buffer.capacity()).sum()
    }

    /// Removes and returns the blocks that are too old, and then the oldest until at most `bytes_max` are left.
    fn shrink(&mut self, bytes_max: usize, now_ms: i64) -> Vec<Span> {
        let mut bytes = self.bytes();
        let mut removed = Vec::new();
        while let Some((block, _)) = self.0.pop_front_if(|(_, ms)| bytes > bytes_max || now_ms - *ms >= RECENT_MS) {
            bytes -= block.buffer.capacity();
            removed.push(block);
        }
        removed
    }
}

/// The leading spans that make up one block: they are contiguous, and fit unless there is only one.
fn next_block<'a>(spans: impl Iterator<Item = &'a Span>) -> Vec<Span> {
    let mut taken: Vec<Span> = Vec::new();
    for span in spans {
        let is_apart = taken.last().is_some_and(|last| last.end() != span.phy);
        if is_apart || taken.first().is_some_and(|first| span.end().0 - first.phy.0 > BLOCK_BYTES as u64) {
            break;
        }
        taken.push(span.clone());
    }
    taken
}

fn bytes_of(spans: &[Span]) -> usize {
    spans.iter().map(|span| span.bytes as usize).sum()
}

/// Copies contiguous `spans` into one block, in the buffer of a `removed` one if possible, and frees the others.
fn copy(spans: &[Span], removed: Vec<Span>) -> Option<Span> {
    let phy = spans.first()?.phy;
    let reused = removed.into_iter().find_map(|block| Arc::into_inner(block.buffer));
    let mut buffer = reused.unwrap_or_else(|| Vec::with_capacity(BLOCK_BYTES));
    buffer.clear();
    buffer.reserve_exact(bytes_of(spans));
    for span in spans {
        buffer.extend_from_slice(span.as_slice());
    }
    Some(Span { phy, at: 0, bytes: buffer.len() as u32, buffer: Arc::new(buffer) })
}

/// How far the copying is behind the end of the tail cache.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Lag {
    /// Less than a quarter of the cache. Nothing is copied yet, so a broker with little traffic copies nothing at all.
    Small,
    Due,
    /// Half of the cache or more.
    Large,
    /// The cache has evicted records that were not copied.
    Lost,
}

impl Lag {
    fn of(copied_to: PhyOffset, cached: Range<PhyOffset>, cache_bytes: usize) -> Lag {
        let uncopied = cached.end.0.saturating_sub(copied_to.max(cached.start).0) as usize;
        if uncopied < cache_bytes / 4 {
            Lag::Small
        } else if copied_to < cached.start {
            Lag::Lost
        } else if uncopied < cache_bytes / 2 {
            Lag::Due
        } else {
            Lag::Large
        }
    }

    /// How many of the `kept` bytes may stay before a copy of `adding` more.
    fn bytes_to_keep(self, kept: usize, adding: usize, limit: usize) -> usize {
        match self {
            Lag::Small | Lag::Due => limit.saturating_sub(adding),
            Lag::Large => limit.min(kept).saturating_sub(adding),
            Lag::Lost => 0,
        }
    }
}

/// Gives all shards the list of blocks. Afterwards no shard refers to a block that was removed.
async fn publish(shard: &Rc<Shard>, blocks: &Blocks) {
    let list = Arc::<[Span]>::from_iter(blocks.0.iter().map(|(block, _)| block.clone()));
    let take_list = move |shard: Rc<Shard>| {
        shard.tail.borrow_mut().set_older(list.clone());
        future::ready(())
    };
    shard.run_on_all(take_list).await;
}

/// Runs until the broker stops.
pub async fn keep(shard: Rc<Shard>) {
    let plan = shard.memory.plan;
    if plan.backlog == 0 {
        return;
    }
    let mut blocks = Blocks::default();
    let mut limit = plan.backlog;
    let mut copied_to = PhyOffset(0);
    let lag_of = |copied_to| {
        let tail = shard.tail.borrow();
        Lag::of(copied_to, tail.own_first()..tail.end(), plan.tail_cache)
    };
    while !shard.gate.is_closed() {
        if lag_of(copied_to) == Lag::Small {
            let filled = shard.memory.block_filled.wait();
            if blocks.0.is_empty() { filled.await } else { future::or(filled, sleep(PERIOD)).await }
        }
        let lag = lag_of(copied_to);
        let mut spans = match lag {
            Lag::Small if blocks.0.is_empty() => continue,
            Lag::Small => Vec::new(),
            Lag::Due | Lag::Large | Lag::Lost => next_block(shard.tail.borrow().spans_from(copied_to)),
        };
        copied_to = spans.last().map_or(copied_to, Span::end);
        let adding = bytes_of(&spans).next_multiple_of(BLOCK_BYTES);
        if adding > limit {
            spans.clear();
        }
        let removed = blocks.shrink(lag.bytes_to_keep(blocks.bytes(), adding, limit), shard.steady_ms());
        publish(&shard, &blocks).await;
        let work = move || {
            lower_thread_priority_to(NICE);
            let frees_blocks = removed.len() > usize::from(!spans.is_empty());
            let block = copy(&spans, removed);
            if frees_blocks {
                // Otherwise the allocator of an idle broker keeps their pages for most of a minute.
                mimalloc::collect(true);
            }
            (block, Host::read())
        };
        let (block, host) = on_own_thread(work).await.unwrap_or_default();
        blocks.0.extend(block.map(|block| (block, shard.steady_ms())));
        limit = host.map_or(0, |host| host.lends(blocks.bytes())).min(plan.backlog);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn span(phy: usize, bytes: usize) -> Span {
        Span { phy: PhyOffset(phy as u64), at: 1, bytes: bytes as u32, buffer: Arc::new(vec![phy as u8; bytes + 2]) }
    }

    #[test]
    fn a_quarter_of_the_host_stays_available() {
        for (available, used, lent) in [(90, 0, 65), (60, 30, 65), (25, 30, 30), (10, 30, 15), (10, 5, 0)] {
            assert_eq!(Host { total: 100, available }.lends(used), lent, "{available} {used}");
        }
    }

    #[test]
    fn the_backlog_grows_only_while_the_copying_keeps_up() {
        let lags = [190, 184, 168, 139].map(|to| Lag::of(PhyOffset(to), PhyOffset(140)..PhyOffset(200), 64));
        assert_eq!(lags, [Lag::Small, Lag::Due, Lag::Large, Lag::Lost]);
        assert_eq!(lags.map(|lag| lag.bytes_to_keep(40, 4, 100)), [96, 96, 36, 0]);
        assert_eq!(lags.map(|lag| lag.bytes_to_keep(40, 4, 20)), [16, 16, 16, 0]);
    }

    #[test]
    fn blocks_leave_by_age_and_for_room() {
        let mut blocks = Blocks((0..5).map(|n| (span(n * 8, 8), n as i64)).collect());
        let left = [(50, RECENT_MS - 1), (50, RECENT_MS), (29, RECENT_MS), (0, 0)].map(|(bytes_max, now_ms)| {
            blocks.shrink(bytes_max, now_ms);
            blocks.0.front().map(|(block, _)| block.phy.0)
        });
        assert_eq!(left, [Some(0), Some(8), Some(24), None]);
    }

    #[test]
    fn a_block_ends_at_a_gap_or_when_it_is_full() {
        let taken = |spans: &[Span]| next_block(spans.iter()).len();
        assert_eq!(taken(&[span(0, 5), span(5, 5), span(11, 5)]), 2);
        assert_eq!(taken(&[span(0, 5), span(5, BLOCK_BYTES - 5), span(BLOCK_BYTES, 1)]), 2);
        assert_eq!(taken(&[span(0, BLOCK_BYTES + 1), span(BLOCK_BYTES + 1, 1)]), 1);
    }

    #[test]
    fn a_copy_reuses_a_buffer_that_nobody_reads() {
        let (read, unread) = (span(90, 20), span(70, 30));
        let block = copy(&[span(1, 2), span(3, 1)], vec![read.clone(), unread]).unwrap();
        assert_eq!((block.phy, block.as_slice(), block.buffer.capacity()), (PhyOffset(1), &[1, 1, 3][..], 32));
        assert_eq!(read.as_slice(), [90; 20]);
    }
}
