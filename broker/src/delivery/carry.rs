//! Shared types for carrying messages forward. Before retention deletes the oldest commit log segment, each delivery
//! service stores its pending messages from that segment again and reports the counts. `server/expiry.rs` lists the
//! services.
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
use uringmq_broker_shard::Shard;
use uringmq_broker_shard::base::poll;
use uringmq_monitor::metrics::{Metrics, names};
use uringmq_proto::types::PhyOffset;

/// How long retention waits for another task. The wait is bounded because that task may need the disk space that
/// retention is about to free.
const WAIT_TIMEOUT: Duration = Duration::from_secs(10);
/// A batch of copied messages ends with the record that brings it to this size. Such a batch is small enough to reach
/// the writer in one submission, so no copy is stored after one that the writer rejected.
const BATCH_BYTES: u32 = 128 << 10;
const BATCH_RECORDS: usize = 512;

/// The oldest commit log segment, which is about to be deleted. All its records have been dispatched to their queues.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Expiring {
    /// Every record before this commit log offset will be deleted.
    pub end: PhyOffset,
    pub mode: Mode,
}

/// What to do with the messages that wait in the segment.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Mode {
    /// Store the messages again at the end of the log. Used only on a master. The caller syncs the log.
    Copy,
    /// Store nothing, and only report whether any message is pending. Counting may stop at the first.
    Check,
    /// The disk is full, so the messages will be lost. Store nothing, and count them all.
    Drop,
}

/// The result of copying pending messages out of an expiring segment. The delivery services update it in place, so that
/// copies made before an error are counted.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Tally {
    pub carried: u64,
    /// The total size of the copied records.
    pub bytes: u64,
    /// Messages that still need the segment. If there are any, the segment is deleted only when the disk is full.
    pub left: u64,
}

impl Tally {
    pub(crate) fn add_copy(&mut self, bytes: usize) {
        self.carried += 1;
        self.bytes += bytes as u64;
    }
}

/// The delivery services that keep pending messages in the commit log.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Kind {
    Timer,
    Delay,
    Half,
    Pop,
}

/// The number of messages copied out of expiring segments since the process started, indexed by `Kind`.
static CARRIED: [AtomicU64; Kind::ALL.len()] = [const { AtomicU64::new(0) }; Kind::ALL.len()];
static DROPPED: [AtomicU64; Kind::ALL.len()] = [const { AtomicU64::new(0) }; Kind::ALL.len()];

impl Kind {
    /// The kinds in processing order. POP is last, because consumers keep popping from the expiring segment while the
    /// other kinds are copied.
    pub(crate) const ALL: [Kind; 4] = [Kind::Timer, Kind::Delay, Kind::Half, Kind::Pop];

    pub(crate) fn name(self) -> &'static str {
        match self {
            Kind::Timer => "timer",
            Kind::Delay => "delay",
            Kind::Half => "half",
            Kind::Pop => "pop",
        }
    }

    pub(crate) fn count_carried(self, messages: u64) {
        CARRIED[self as usize].fetch_add(messages, Ordering::Relaxed);
    }

    pub(crate) fn count_dropped(self, messages: u64) {
        DROPPED[self as usize].fetch_add(messages, Ordering::Relaxed);
    }
}

pub(crate) fn add_metrics(shard: &Shard, out: &mut Metrics) {
    shard.assert_shard_zero();
    for kind in Kind::ALL {
        out.add(names::WAITING_CARRIED, &[kind.name()], CARRIED[kind as usize].load(Ordering::Relaxed) as f64);
        out.add(names::WAITING_DROPPED, &[kind.name()], DROPPED[kind as usize].load(Ordering::Relaxed) as f64);
    }
}

/// Given record sizes in bytes, returns how many leading records fit into one batch of copies.
pub(crate) fn batch_len(sizes: impl Iterator<Item = u32>) -> usize {
    let mut sum = 0u32;
    let fits = |bytes: &u32| {
        let before = sum;
        sum = sum.saturating_add(*bytes);
        before < BATCH_BYTES
    };
    sizes.take(BATCH_RECORDS).take_while(fits).count()
}

/// Waits until `holds` is true. Returns false after [`WAIT_TIMEOUT`], or when shutdown begins.
pub(crate) async fn wait_until(shard: &Shard, holds: impl Fn() -> bool) -> bool {
    poll::until(WAIT_TIMEOUT, || shard.stopping.is_closed() || holds()).await && !shard.stopping.is_closed()
}
