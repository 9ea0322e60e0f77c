//! In controller mode, holds batches that are written but not yet replicated to the whole SyncStateSet. Consumers must
//! not see them, because they may be lost if this broker fails. Batches are released in log order once the confirmed
//! offset passes them, which advances the readable offset.
//!
//! The confirmed offset may fall inside a record, so only whole batches become readable. When the backlog is large, the
//! contents of the waiting batches are dropped, and when it grows further, so are their boundaries. The shards then
//! read the same data from the commit log.
use super::marks;
use crate::Shard;
use crate::committed::Committed;
use crate::mesh::Msg;
use crate::writer::notify_all;
use std::cell::{Cell, RefCell};
use std::collections::VecDeque;
use std::sync::atomic::Ordering;
use std::time::Instant;
use uringmq_proto::types::PhyOffset;

/// The maximum total size of the held batches whose contents stay in memory.
const BYTES_MAX: u64 = 64 << 20;
/// The maximum number of batch boundaries that are remembered. Further batches are merged.
const BATCHES_MAX: usize = 4096;

struct Held {
    to: u64,
    /// The batch's contents, or `None` if they were dropped to limit memory use.
    committed: Option<Committed>,
}

#[derive(Default)]
pub struct Unconfirmed {
    held: RefCell<VecDeque<Held>>,
    bytes: Cell<u64>,
}

/// The commit log offset up to which replication allows consumers to read, or `u64::MAX` if no confirmation is
/// required.
pub fn bound(shard: &Shard) -> u64 {
    let config = shard.config.borrow();
    if !config.confirms() {
        return u64::MAX;
    }
    if shard.is_slave() {
        shard.marks.confirmed.load(Ordering::Acquire)
    } else {
        shard.marks.replicated.load(Ordering::Acquire)
    }
}

/// Whether a slave's queues extend beyond the offset that its master has confirmed. Startup builds the queues from the
/// whole log, whose tail may still be truncated.
pub fn awaits_confirmation(shard: &Shard) -> bool {
    // Read `readable` first: it advances after the bound does, so the opposite order could give a false positive.
    shard.is_slave() && shard.marks.readable().0 > bound(shard)
}

impl Unconfirmed {
    pub(crate) fn hold(&self, committed: Committed) {
        let (to, bytes) = (committed.to.0, committed.to.0 - committed.from.0);
        let mut held = self.held.borrow_mut();
        assert!(held.back().is_none_or(|last| last.to <= committed.from.0), "batches are held in log order");
        let fits = self.bytes.get() + bytes <= BYTES_MAX && held.len() < BATCHES_MAX;
        if held.len() >= BATCHES_MAX
            && let Some(last) = held.back_mut().filter(|last| last.committed.is_none())
        {
            last.to = to;
            return;
        }
        if fits {
            self.bytes.set(self.bytes.get() + bytes);
        }
        held.push_back(Held { to, committed: fits.then_some(committed) });
    }

    /// Makes the batches that end at or before the log offset `bound` visible to consumers.
    pub fn release(&self, shard: &Shard, bound: u64) {
        let mut is_announced = true;
        while let Some(next) = self.take(bound) {
            marks::advance_readable(&shard.marks, PhyOffset(next.to));
            is_announced = next.committed.is_some();
            if let Some(mut committed) = next.committed {
                committed.since = Instant::now();
                notify_all(shard, committed);
            }
        }
        if !is_announced {
            shard.mesh.push_all(|| Msg::Run(Box::new(|shard| shard.start_catch_up())));
            shard.mesh.announce(shard.marks.readable().0);
        }
    }

    fn take(&self, bound: u64) -> Option<Held> {
        let mut held = self.held.borrow_mut();
        let next = held.front().is_some_and(|next| next.to <= bound).then(|| held.pop_front()).flatten()?;
        if let Some(committed) = &next.committed {
            self.bytes.set(self.bytes.get() - (committed.to.0 - committed.from.0));
        }
        Some(next)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use smallvec::SmallVec;

    fn batch(from: u64, to: u64) -> Committed {
        let (from, to) = (PhyOffset(from), PhyOffset(to));
        Committed { since: Instant::now(), from, to, spans: SmallVec::new(), entries: Vec::new(), hashes: Vec::new() }
    }

    #[test]
    fn whole_batches_are_released_in_order() {
        let held = Unconfirmed::default();
        held.hold(batch(0, 100));
        held.hold(batch(100, 250));
        assert!(held.take(99).is_none());
        assert_eq!(held.take(249).map(|next| next.to), Some(100));
        assert!(held.take(249).is_none(), "the bound is inside the second batch");
        assert_eq!((held.take(u64::MAX).map(|next| next.to), held.bytes.get()), (Some(250), 0));
    }

    #[test]
    fn held_batches_use_bounded_memory() {
        let (held, one) = (Unconfirmed::default(), BYTES_MAX / 8);
        let mut at = 0;
        for _ in 0..2 * BATCHES_MAX {
            held.hold(batch(at, at + one));
            at += one;
        }
        assert!(held.held.borrow().len() <= BATCHES_MAX + 1 && held.bytes.get() <= BYTES_MAX);
        let mut last = (0, 0);
        while let Some(next) = held.take(u64::MAX) {
            assert!(next.to > last.0);
            last = (next.to, last.1 + usize::from(next.committed.is_some()));
        }
        assert_eq!((last, held.bytes.get()), ((at, 8), 0));
    }
}
