//! Admits as many sequential readers as the cache can serve. A block is *held* in the cache from its fetch until its
//! readers have passed it. A reader whose next block does not fit waits for its turn, instead of evicting a block that
//! another is about to read.
//!
//! Quiet queues share blocks. In a crowd of readers, a block is therefore also held for the readers of its other
//! queues, if they are close behind. That keeps the crowd together, so that one fetch serves them all.
use crate::cache::{Cache, Key, Pending, memory_of};
use crate::error::{Result, TierError};
use crate::format::block::Block;
use crate::format::object::ObjectId;
use crate::format::row::QueueId;
use crate::format::section::Section;
use hashbrown::HashMap;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering::Relaxed};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};
use tokio::sync::{Semaphore, oneshot};

const TICK: Duration = Duration::from_millis(20);
/// A hold ends, and a reader is forgotten, after this long without use.
const IDLE: Duration = Duration::from_secs(5);
/// The longest wait for a turn. It leaves time for the fetch within a read's timeout.
const WAIT: Duration = Duration::from_secs(1);
/// Fewer readers than this never wait for each other to reach a shared block.
const CROWD: usize = 32;
/// A reader is close behind a block if the commit log between them is at most this multiple of the cache's size.
const CLOSE_CACHES: u64 = 2;
const PACKS_PREFETCHED_AT_ONCE: usize = 64;

/// How many eighths of the cache may be held after a block was added. The last eighth is for directories and searches.
#[derive(Clone, Copy)]
enum Limit {
    Prefetch = 4,
    Demand = 6,
    /// For a block that is cached already, or is not later than any held one. The held blocks may wait for its reader.
    Reserve = 7,
}

/// A consumer's position in one queue.
pub(crate) struct Reader {
    pub queue: QueueId,
    /// It needs no record before this commit log offset.
    pub next_phy: AtomicU64,
    pub reads: AtomicU64,
}

struct Hold {
    block: Pending<Block>,
    bytes: usize,
    reader: Arc<Reader>,
    /// The commit log offset of the reader's last record in the block, once the block has arrived.
    last_phy: Option<u64>,
    used: Instant,
}

struct Waiter {
    reader: Arc<Reader>,
    pack: ObjectId,
    section: Section,
    turn: oneshot::Sender<()>,
}

#[derive(Default)]
struct Holds {
    by_block: HashMap<Key, Hold>,
    bytes: usize,
    /// The commit log offset of the earliest pack that had a held block at the last tick.
    earliest: u64,
    /// Each queue's latest reader, and when it last asked for a block.
    readers: HashMap<QueueId, (Arc<Reader>, Instant)>,
    waiters: Vec<Waiter>,
    /// The fetches for demands since the last tick, which the cache may not have started yet.
    new_fetches: usize,
    is_ticking: bool,
}

pub(crate) struct Admission {
    cache: Arc<Cache>,
    holds: Mutex<Holds>,
    /// The length of `Holds::readers`, which every sequential read needs.
    readers: AtomicUsize,
    /// While few readers wait, one at a time reads without a hold. Otherwise a tool that visits many queues in turn
    /// would wait for its own holds.
    unheld: Semaphore,
    /// Keeps prefetches from taking all requests to the bucket.
    pub prefetches: Semaphore,
}

impl Admission {
    pub(crate) fn new(cache: Arc<Cache>) -> Arc<Self> {
        Arc::new(Admission {
            cache,
            holds: Mutex::default(),
            readers: AtomicUsize::new(0),
            unheld: Semaphore::new(1),
            prefetches: Semaphore::new(PACKS_PREFETCHED_AT_ONCE),
        })
    }

    fn holds(self: &Arc<Self>) -> MutexGuard<'_, Holds> {
        let mut holds = self.holds.lock().unwrap_or_else(PoisonError::into_inner);
        if !holds.is_ticking {
            holds.is_ticking = true;
            tokio::spawn(self.clone().tick_until_idle());
        }
        holds
    }

    /// The memory that one reader may prefetch.
    pub(crate) fn share(&self) -> usize {
        self.bytes(Limit::Prefetch) / (self.readers.load(Relaxed) + 1)
    }

    fn bytes(&self, limit: Limit) -> usize {
        self.cache.bytes_max / 8 * limit as usize
    }

    /// Returns a block that the reader needs now, once it is the reader's turn.
    pub(crate) async fn demand(
        self: &Arc<Self>,
        reader: &Arc<Reader>,
        pack: ObjectId,
        section: Section,
    ) -> Result<Arc<Block>> {
        reader.next_phy.fetch_max(pack.log_offset, Relaxed);
        let (turn, admitted) = oneshot::channel();
        let waiters = {
            let mut holds = self.holds();
            holds.readers.insert(reader.queue.clone(), (reader.clone(), Instant::now()));
            self.readers.store(holds.readers.len(), Relaxed);
            self.admit_or_queue(&mut holds, Waiter { reader: reader.clone(), pack, section, turn });
            holds.waiters.len()
        };
        let _permit = tokio::select! {
            biased;
            _ = admitted => None,
            permit = self.unheld.acquire(), if waiters < CROWD => permit.ok(),
            () = tokio::time::sleep(WAIT) => return Err(TierError::Crowded),
        };
        self.cache.load(pack, section).await
    }

    fn admit_or_queue(&self, holds: &mut Holds, waiter: Waiter) {
        let is_cached = self.cache.has((waiter.pack, waiter.section.at));
        // With `None` the reader must wait: no request is free, or others are waiting before it.
        let limit = if !is_cached && holds.new_fetches >= self.cache.free_fetches() {
            None
        } else if is_cached || waiter.pack.log_offset <= holds.earliest {
            Some(Limit::Reserve)
        } else if holds.waiters.is_empty() {
            Some(Limit::Demand)
        } else {
            None
        };
        let held = limit.and_then(|limit| self.hold(holds, &waiter.reader, waiter.pack, &[waiter.section], limit));
        if is_cached || held.is_some() {
            holds.new_fetches += usize::from(!is_cached);
            let _ = waiter.turn.send(()); // fails if the wait has just ended
        } else {
            holds.waiters.push(waiter);
        }
    }

    /// Holds and returns a block, if it has arrived in the cache.
    pub(crate) fn ready(
        self: &Arc<Self>,
        reader: &Arc<Reader>,
        pack: ObjectId,
        section: Section,
    ) -> Option<Arc<Block>> {
        let block = self.cache.ready(pack, section)?;
        self.hold(&mut self.holds(), reader, pack, &[section], Limit::Reserve).map(|_| block)
    }

    /// Starts to fetch as many of the blocks as fit, and returns the last of those.
    pub(crate) fn prefetch(
        self: &Arc<Self>,
        reader: &Arc<Reader>,
        pack: ObjectId,
        of: &[Section],
    ) -> Option<Pending<Block>> {
        self.hold(&mut self.holds(), reader, pack, of, Limit::Prefetch)
    }

    /// Holds and requests the first of `sections` that fit within `limit`, and returns the last of those. If nothing is
    /// held yet, one block always fits.
    fn hold(
        &self,
        holds: &mut Holds,
        reader: &Arc<Reader>,
        pack: ObjectId,
        sections: &[Section],
        limit: Limit,
    ) -> Option<Pending<Block>> {
        let mut count = 0;
        for section in sections {
            if !holds.by_block.contains_key(&(pack, section.at)) {
                let bytes = memory_of::<Block>(section);
                if holds.bytes > 0 && holds.bytes + bytes > self.bytes(limit) {
                    break;
                }
                holds.bytes += bytes;
            }
            count += 1;
        }
        let mut blocks = self.cache.request::<Block>(pack, &sections[..count]);
        for (section, block) in sections.iter().zip(&blocks) {
            let bytes = memory_of::<Block>(section);
            let hold =
                Hold { block: block.clone(), bytes, reader: reader.clone(), last_phy: None, used: Instant::now() };
            holds.by_block.insert((pack, section.at), hold);
        }
        blocks.pop()
    }

    /// Readers advance on the shards, which take no lock, so their positions are polled.
    async fn tick_until_idle(self: Arc<Self>) {
        let mut pruned = Instant::now();
        loop {
            tokio::time::sleep(TICK).await;
            let mut holds = self.holds.lock().unwrap_or_else(PoisonError::into_inner);
            if pruned.elapsed() > WAIT {
                pruned = Instant::now();
                holds.readers.retain(|_, (_, asked)| pruned - *asked < IDLE);
                self.readers.store(holds.readers.len(), Relaxed);
            }
            self.release_passed(&mut holds);
            holds.new_fetches = 0;
            for waiter in std::mem::take(&mut holds.waiters).into_iter().filter(|waiter| !waiter.turn.is_closed()) {
                self.admit_or_queue(&mut holds, waiter);
            }
            if holds.readers.is_empty() && holds.by_block.is_empty() {
                *holds = Holds::default();
                return;
            }
        }
    }

    /// Ends the holds that no reader needs, or that are idle.
    fn release_passed(&self, Holds { by_block, bytes, earliest, readers, .. }: &mut Holds) {
        let now = Instant::now();
        let is_crowd = readers.len() >= CROWD;
        let close_behind = |queue: &QueueId, last_phy: u64| {
            if !is_crowd {
                return None;
            }
            let (reader, _) = readers.get(queue)?;
            let distance = last_phy.checked_sub(reader.next_phy.load(Relaxed))?;
            (distance <= CLOSE_CACHES * self.cache.bytes_max as u64).then(|| reader.clone())
        };
        by_block.retain(|key, hold| {
            let is_needed = hold.is_needed(close_behind);
            if is_crowd && !is_needed {
                self.cache.evict_first(*key);
            }
            is_needed && now - hold.used < IDLE
        });
        *bytes = by_block.values().map(|hold| hold.bytes).sum();
        *earliest = by_block.keys().map(|(pack, _)| pack.log_offset).min().unwrap_or(0);
    }
}

impl Hold {
    /// Whether a reader has yet to pass the block. Once its own reader has, the hold goes to one that is close behind.
    fn is_needed(&mut self, close_behind: impl Fn(&QueueId, u64) -> Option<Arc<Reader>>) -> bool {
        let next_phy = self.reader.next_phy.load(Relaxed);
        if self.last_phy.is_some_and(|last_phy| next_phy <= last_phy) {
            return true;
        }
        let Some(fetched) = self.block.now() else { return true };
        let Ok(block) = fetched else { return false };
        let own = block.last_phys().find(|(queue, last_phy)| **queue == self.reader.queue && next_phy <= *last_phy);
        let own = own.map(|(_, last_phy)| (self.reader.clone(), last_phy));
        let other = || block.last_phys().find_map(|(queue, last_phy)| Some((close_behind(queue, last_phy)?, last_phy)));
        let Some((reader, last_phy)) = own.or_else(other) else { return false };
        self.reader = reader;
        self.last_phy = Some(last_phy);
        true
    }
}
