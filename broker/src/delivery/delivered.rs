//! Lets a new master determine exactly which timers, delayed messages and transactions the previous master had finished
//! (delivered, recalled, committed or rolled back). Runs on shard 0.
//!
//! The replicated state log holds each service's progress, and lists of the items finished beyond that point. The
//! newest deliveries are in no list yet, but each delivered message holds the offset of the waiting record that it was
//! copied from. So wherever the new master's commit log ends, nothing is repeated or skipped.
use crate::shard::Shard;
use hashbrown::HashSet;
use serde::{Deserialize, Serialize};
use slab::Slab;
use std::cell::{Cell, RefCell};
use std::sync::atomic::Ordering;
use uringmq_proto::record::Record;
use uringmq_proto::types::PhyOffset;

/// When this bit is set in a record's prepared transaction offset, the other bits are the commit log offset of the
/// record that it was copied from. Clients cannot set that field.
const SOURCE_BIT: i64 = 1 << 62;
/// The maximum number of delivered messages, or of ended transactions, that are remembered in one list. Deliveries that
/// do not fit may be repeated after a failover.
const FINISHED_MAX: usize = 1 << 21;

#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Finished {
    /// The commit log offsets of timer and delayed messages that need no further delivery.
    pub records: Vec<u64>,
    /// For each finished transaction, the half queue offset at which its message was first stored.
    pub halves: Vec<u64>,
}

#[derive(Default)]
pub(crate) struct Delivered {
    unlogged: RefCell<Finished>,
    /// For each delivery in progress, the end offset of the commit log when the delivery began.
    in_progress: RefCell<Slab<u64>>,
    inherited_records: RefCell<HashSet<u64>>,
    inherited_halves: RefCell<Vec<u64>>,
    /// An offset in the state log's queue. Deliveries that finish from now on will be recorded at or after it.
    pub next_list: Cell<u64>,
}

/// A guard that marks the delivery of a waiting message as in progress, so that the state log does not claim to cover
/// it yet. Hold it from before the message is appended to its real topic until the delivery is recorded as finished.
pub(crate) struct Delivery<'s> {
    shard: &'s Shard,
    key: usize,
}

impl<'s> Delivery<'s> {
    pub fn begin(shard: &'s Shard) -> Self {
        Delivery { shard, key: Delivered::of(shard).begin(shard) }
    }
}

impl Drop for Delivery<'_> {
    fn drop(&mut self) {
        Delivered::of(self.shard).end(self.key);
    }
}

impl Delivered {
    pub fn of(shard: &Shard) -> &Self {
        shard.assert_shard_zero();
        shard.private()
    }

    /// Marks a delivery as in progress, for a caller on another shard that cannot hold a [`Delivery`]. Returns the key
    /// to pass to `end`.
    pub(super) fn begin(&self, shard: &Shard) -> usize {
        self.in_progress.borrow_mut().insert(shard.marks.written.load(Ordering::Acquire))
    }

    pub(super) fn end(&self, key: usize) {
        self.in_progress.borrow_mut().remove(key);
    }

    /// Whether no commit, rollback, or delivery of a timer or delayed message is in progress.
    pub(super) fn is_idle(&self) -> bool {
        self.in_progress.borrow().is_empty()
    }

    /// Takes the finished deliveries that are not in the state log yet, and returns them with a commit log offset. Once
    /// they are logged, the state log covers every delivery stored before that offset, so a new master needs to scan
    /// the commit log only from there.
    pub fn take_unlogged(&self, shard: &Shard) -> (Finished, u64) {
        let written = shard.marks.written.load(Ordering::Acquire);
        (self.unlogged.take(), self.in_progress.borrow().iter().map(|(_, begun)| *begun).fold(written, u64::min))
    }

    /// Registers the messages that the previous master delivered and the transactions that it ended, so that they are
    /// not processed again. Call before the delivery services start.
    pub fn inherit(&self, finished: &Finished) {
        let mut records = self.inherited_records.borrow_mut();
        let capacity = FINISHED_MAX.saturating_sub(records.len());
        records.extend(finished.records.iter().take(capacity));
        self.inherited_halves.borrow_mut().extend(&finished.halves);
    }

    /// Like `inherit`, for the previous master's deliveries that were found in the commit log but are missing from the
    /// state log. Also queues them to be written to the state log.
    pub fn inherit_unlisted(&self, finished: Finished) {
        self.inherit(&finished);
        self.unlogged.replace(finished);
    }

    pub(super) fn was_finished(&self, record: PhyOffset) -> bool {
        self.inherited_records.borrow().contains(&record.0)
    }

    pub(super) fn take_inherited_halves(&self) -> Vec<u64> {
        self.inherited_halves.take()
    }
}

fn list(shard: &Shard, of: fn(&mut Finished) -> &mut Vec<u64>, offset: u64) {
    if shard.logs_state() {
        let mut unlogged = Delivered::of(shard).unlogged.borrow_mut();
        let list = of(&mut unlogged);
        if list.len() < FINISHED_MAX {
            list.push(offset);
        }
    }
}

/// Records that the timer or delayed message at this commit log offset was delivered or recalled.
pub(super) fn record_finished(shard: &Shard, record: PhyOffset) {
    list(shard, |finished| &mut finished.records, record.0);
}

/// Records that the transaction first stored at this half queue offset was committed or rolled back.
pub(crate) fn half_finished(shard: &Shard, first_offset: u64) {
    list(shard, |finished| &mut finished.halves, first_offset);
}

/// The value by which a delivered copy names the waiting record `source`, if the state log is in use. A new master can
/// then tell that `source` was already delivered.
pub(super) fn link_to(shard: &Shard, source: &Record<'_>) -> i64 {
    if shard.logs_state() { SOURCE_BIT | source.phy_offset } else { 0 }
}

pub(crate) fn source_of(copy: &Record<'_>) -> Option<u64> {
    let source = copy.prepared_transaction_offset ^ SOURCE_BIT;
    (0..copy.phy_offset).contains(&source).then_some(source as u64)
}
