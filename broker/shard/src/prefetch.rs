//! Brings the next records of a lagging queue into the page cache before its consumer asks for them.
//!
//! No state is kept per consumer. A queue is divided into offset ranges, called steps. When a read enters a new step,
//! the queue's owner looks up the entries of a later step. The connection's shard reads their records, unless it reads
//! that part of the log in whole blocks. Each pass reads the steps of all the shard's consumers in log order, so
//! records of different queues share a read.
use crate::Shard;
use crate::pull_messages::PullAsk;
use crate::queues::Queue;
use futures_util::future::join_all;
use std::cell::RefCell;
use std::collections::{BTreeSet, VecDeque};
use std::iter::Peekable;
use std::ops::Range;
use std::rc::Rc;
use std::time::Duration;
use uringmq_base::wake::Progress;
use uringmq_broker_rules::metadata::snapshot::Subscription;
use uringmq_proto::queue_entry::Entry;
use uringmq_proto::types::{PhyOffset, QueueOffset};
use uringmq_runtime::{Semaphore, sleep, spawn_local};
use uringmq_store::commit_log::log_reader::Extent;
use uringmq_store::io::ALIGN;

const STEP_ENTRIES_MAX: u64 = 256;
const STEP_BYTES: u64 = 512 * 1024;
/// The prefetch distance: the number of whole steps (offset ranges) between the consumer's step and the prefetched one.
const LEAD_STEPS: u64 = 2;
/// Caps the entries and bytes of one prefetch lookup, as a multiple of the normal prefetch unit (a step). The cap
/// matters if the records are larger or more numerous than expected.
const LOOKUP_STEPS_MAX: u64 = 4;
/// Per-shard limits on concurrent queue lookups, and on records waiting to be prefetched. Any excess is dropped.
const LOOKUPS_MAX: u64 = 32;
const WAITING_MAX: usize = 16_384;
/// The delay before each prefetch pass, in which other consumers can add their records.
const BATCH_DELAY: Duration = Duration::from_micros(500);
/// How long a consumer waits for a prefetch before it reads the records itself.
const AWAIT_MAX: Duration = Duration::from_millis(100);
/// The most reads that a shard submits together. The limit is lower while producers send, because their writes wait
/// behind the reads.
const READS_MAX: usize = 64;
const READS_BESIDE_WRITES: usize = 8;
/// The number of records sampled to decide whether a range is already in the page cache.
const SAMPLES: usize = 4;
/// The bookkeeping memory charged for each record that waits to be prefetched.
const LISTED_BYTES: usize = 3 * size_of::<Extent>();

pub struct Prefetch {
    lookups: Rc<Semaphore>,
    /// The records queued for the next prefetch pass. `reading` holds the rest of the current pass.
    waiting: RefCell<BTreeSet<Extent>>,
    reading: RefCell<VecDeque<Extent>>,
    /// Incremented whenever prefetch reads finish, to wake the consumers that wait for them.
    progress: Progress,
}

impl Default for Prefetch {
    fn default() -> Self {
        Prefetch {
            lookups: Semaphore::new(LOOKUPS_MAX).into(),
            waiting: RefCell::default(),
            reading: RefCell::default(),
            progress: Progress::default(),
        }
    }
}

impl Prefetch {
    fn is_idle(&self) -> bool {
        self.waiting.borrow().is_empty() && self.reading.borrow().is_empty()
    }

    /// Waits for the record's prefetch, if one is pending. Returns whether it waited.
    pub(super) async fn await_record(&self, record: Extent) -> bool {
        let is_pending =
            || self.waiting.borrow().contains(&record) || self.reading.borrow().binary_search(&record).is_ok();
        let waits = is_pending();
        if waits {
            let read = async {
                while is_pending() {
                    self.progress.changed().await;
                }
            };
            Box::pin(uringmq_runtime::timeout(AWAIT_MAX, read)).await;
        }
        waits
    }
}

/// The queue offsets to prefetch after a read of the offsets `read`, whose records have this mean size.
fn offsets_after(read: Range<u64>, record_bytes: u64) -> Range<u64> {
    let step = 1 << (STEP_BYTES / record_bytes.max(1)).clamp(1, STEP_ENTRIES_MAX).ilog2();
    let (first, last) = (read.start / step, read.end / step);
    let from = (first + 1 + LEAD_STEPS).max(last);
    from * step..(from + (last - first).min(LOOKUP_STEPS_MAX)) * step
}

/// Takes the next reads to submit together: at most `width`, with buffers of at most `budget` bytes in total. Each of
/// `groups` is a set of nearby records that one read covers. Also returns the total buffer size.
fn next_round<'a>(
    groups: &mut Peekable<impl Iterator<Item = &'a [Extent]>>,
    width: usize,
    budget: usize,
) -> (Vec<&'a [Extent]>, usize) {
    let buffer_bytes = |group: &[Extent]| {
        let (last, bytes) = group[group.len() - 1];
        ((last.0 - group[0].0.0) as usize + bytes as usize).next_multiple_of(ALIGN)
    };
    let (mut round, mut bytes) = (Vec::new(), 0);
    while let Some(group) = groups.next_if(|group| round.len() < width && bytes + buffer_bytes(group) <= budget) {
        bytes += buffer_bytes(group);
        round.push(group);
    }
    (round, bytes)
}

async fn look_up(queue: &Queue, mut offsets: Range<u64>, filter: &Subscription) -> Vec<Extent> {
    let mut entries = Vec::new();
    while !offsets.is_empty()
        && queue.cq.read(QueueOffset(offsets.start), (offsets.end - offsets.start) as usize, &mut entries).await.is_ok()
        && let Some(end) = entries.last().map(Entry::end).filter(|end| *end > offsets.start)
    {
        offsets.start = end;
    }
    entries.retain(|entry| {
        entry.base < offsets.end && !entry.is_hole() && entry.tags().is_none_or(|tags| filter.matches(tags))
    });
    let within_limit = |left: &mut u64, entry: &Entry| {
        *left = left.checked_sub(entry.bytes.into())?;
        Some((entry.phy, entry.bytes))
    };
    entries.iter().scan(LOOKUP_STEPS_MAX * STEP_BYTES, within_limit).collect()
}

impl Shard {
    /// Starts prefetching after a pull or a pop has `found` old records before the queue offset `next`. Runs on the
    /// queue's owner shard.
    pub fn prefetch_after(self: &Rc<Self>, ask: &PullAsk, found: &[(PhyOffset, u32, u32)], next: i64) {
        let Some(&(at, ..)) = found.first().filter(|first| first.0 < self.cold_end()) else { return };
        let mean_bytes = found.iter().map(|(_, bytes, _)| u64::from(*bytes)).sum::<u64>() / found.len() as u64;
        let offsets = offsets_after(ask.offset as u64..next as u64, mean_bytes);
        // Do not prefetch for a property filter, whose bitmaps may rule out most records.
        if offsets.is_empty() || !ask.by_properties.is_none() || self.reader.is_dense(at) {
            return;
        }
        let (Some(queue), Ok(permit)) = (self.queues.get(ask.key), self.prefetch.lookups.try_acquire_static_permit(1))
        else {
            return;
        };
        let (owner, filter, reader) = (self.clone(), ask.filter.clone(), ask.origin.conn.shard);
        spawn_local(async move {
            let records = look_up(&queue, offsets, &filter).await;
            let _permit = permit;
            owner.post(reader, move |shard| shard.start_prefetch(at, records));
        })
        .detach();
    }

    /// Queues `records` for prefetching, for a consumer at log offset `at`. Runs on the connection's shard.
    fn start_prefetch(self: Rc<Self>, at: PhyOffset, mut records: Vec<Extent>) {
        records.truncate(self.reader.pageable(&records, self.cold_end()).len());
        let is_cached = |part: &[Extent]| self.reader.is_paged(part[0].0);
        if self.reader.is_dense(at) || records.chunks(records.len() / SAMPLES + 1).all(is_cached) {
            return;
        }
        let was_idle = self.prefetch.is_idle();
        let mut waiting = self.prefetch.waiting.borrow_mut();
        let budget = (WAITING_MAX - waiting.len()).min(self.prefetch_budget() / 2 / LISTED_BYTES);
        let added = records.into_iter().take(budget).filter(|record| waiting.insert(*record)).count();
        drop(waiting);
        self.memory.work.add(added * LISTED_BYTES);
        if was_idle {
            spawn_local(self.run_prefetch()).detach();
        }
    }

    /// Returns the bytes of memory available for prefetching. It may fill the pool for requests in progress only to a
    /// quarter, so that prefetching alone never causes a request to be refused.
    fn prefetch_budget(&self) -> usize {
        (self.memory.work.limit() / 4).saturating_sub(self.memory.work.used())
    }

    async fn run_prefetch(self: Rc<Self>) {
        let Prefetch { waiting, reading, progress, .. } = &self.prefetch;
        while !self.prefetch.is_idle() {
            sleep(BATCH_DELAY).await;
            let records = Vec::from_iter(waiting.take());
            reading.replace(records.clone().into());
            let mut groups = self.reader.merged(&records).peekable();
            loop {
                let width = if self.is_log_growing() { READS_BESIDE_WRITES } else { READS_MAX };
                let (round, bytes) = next_round(&mut groups, width, self.prefetch_budget());
                if round.is_empty() {
                    break;
                }
                let _buffers = self.memory.work.pool().charge(bytes);
                let sparse = round.iter().filter(|group| !self.reader.is_dense(group[0].0));
                join_all(sparse.map(|group| self.reader.read_pages(group))).await;
                reading.borrow_mut().drain(..round.iter().map(|group| group.len()).sum::<usize>());
                progress.increment();
            }
            reading.take(); // if memory is short, consumers read the rest themselves
            progress.increment();
            self.memory.work.sub(records.len() * LISTED_BYTES);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_round_is_limited_by_its_width_and_by_memory() {
        let records = Vec::from_iter((0..40).map(|n| (PhyOffset(n * 5000), 100)));
        let mut groups = records.chunks(2).peekable();
        let rounds = [(3, 1 << 20), (8, 20_000), (8, 8191), (64, 1 << 20)]
            .map(|(width, budget)| next_round(&mut groups, width, budget));
        assert_eq!(rounds.map(|(round, bytes)| (round.len(), bytes >> 10)), [(3, 24), (2, 16), (0, 0), (15, 120)]);
    }

    #[test]
    fn consecutive_reads_prefetch_each_offset_once_and_ahead_of_the_consumer() {
        for (count, record_bytes, first) in [(1, 100, 768), (32, 1200, 768), (100, 1200, 768), (2, 131_072, 12)] {
            let mut next = first;
            for from in (0..5000).step_by(count as usize) {
                let offsets = offsets_after(from..from + count, record_bytes);
                assert!(offsets.start == next && next >= from + count, "{count} from {from}: {offsets:?}");
                next = offsets.end;
            }
        }
    }
}
