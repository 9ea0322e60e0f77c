//! Lets a new master determine exactly which timers, delayed messages and transactions the previous master had
//! *finished* (delivered, recalled, committed or rolled back), wherever its own commit log ends. Runs on shard 0.
//!
//! The state log is a queue of messages in a system topic, and so is replicated. `replication/state_log/progress.rs`
//! writes to it what this module collects. A starting master *inherits* the finished items from three sources:
//! 1. Each service's progress in the state log, which covers most of them.
//! 2. *Lists* in the state log ([`Finished`]), which name the items that finished ahead of that progress.
//! 3. A scan of the end of the commit log, for the deliveries that are in no list yet. Each delivered message holds the
//!    log offset of the waiting record that it was copied from.
//!
//! That offset is in the record's *prepared transaction offset*, a field of Apache's format that clients cannot set.
//! Its uses have separate ranges. A transactional timer needs no two at once, because its commit and its delivery are
//! two records.
//!
//! | Value | Record |
//! | --- | --- |
//! | 0 | An ordinary message |
//! | Between 0 and `SOURCE_BIT` | A committed message, as in Apache's broker: the log offset of its half message |
//! | `SOURCE_BIT` plus a log offset | The copy of a due timer or delayed message ([`link_to`]) |
//! | Negative | A carried timer (`timer/carried.rs`), or a record of the state log's topic |
use hashbrown::HashSet;
use serde::{Deserialize, Serialize};
use slab::Slab;
use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::sync::atomic::Ordering;
use uringmq_broker_shard::Shard;
use uringmq_proto::record::Record;
use uringmq_proto::types::PhyOffset;

/// Marks a prepared transaction offset as a link to the source of a delivery. No commit log offset reaches this bit.
const SOURCE_BIT: i64 = 1 << 62;
/// The maximum number of delivered messages, or of ended transactions, that are remembered in one list. Deliveries that
/// do not fit may be repeated after a failover.
const FINISHED_MAX: usize = 1 << 21;

#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Finished {
    /// The commit log offsets of timer and delayed messages that need no further delivery.
    pub records: Vec<u64>,
    /// The ended transactions. Each check with the producer stores a half message again at the end of the half topic's
    /// queue, so a transaction is named by the queue offset of its original half message.
    pub halves: Vec<u64>,
}

pub(crate) struct Delivered {
    pub(crate) shard: Rc<Shard>,
    /// What has finished since the state log last called [`Delivered::take_unlogged`].
    unlogged: RefCell<Finished>,
    /// For each delivery in progress, the end offset of the commit log when the delivery began.
    in_progress: RefCell<Slab<u64>>,
    /// The timer and delay services look up each due message here. It is never cleared, so it holds at most
    /// [`FINISHED_MAX`] offsets.
    inherited_records: RefCell<HashSet<u64>>,
    /// Needs no limit, because `transaction::load` takes them all during the start.
    inherited_halves: RefCell<Vec<u64>>,
    /// The end of the state log's queue, so whatever finishes from now on is listed at or after this queue offset. The
    /// state log sets it at the start and after each write. The timer and transaction services copy it into their
    /// progress, to say from where a new master must read the lists.
    pub next_list: Cell<u64>,
}

impl Delivered {
    pub(crate) fn new(shard: Rc<Shard>) -> Self {
        Delivered {
            shard,
            unlogged: Default::default(),
            in_progress: Default::default(),
            inherited_records: Default::default(),
            inherited_halves: Default::default(),
            next_list: Default::default(),
        }
    }
}

/// A guard that marks the delivery of a waiting message as in progress, so that the state log does not claim to cover
/// it yet. Hold it from before the message is appended to its real topic until the delivery is recorded as finished.
pub(crate) struct Delivery<'s> {
    delivered: &'s Delivered,
    key: usize,
}

impl<'s> Delivery<'s> {
    pub(crate) fn begin(delivered: &'s Delivered) -> Self {
        Delivery { delivered, key: delivered.begin() }
    }
}

impl Drop for Delivery<'_> {
    fn drop(&mut self) {
        self.delivered.end(self.key);
    }
}

impl Delivered {
    /// Marks a delivery as in progress, and returns the key to pass to `end`. A transaction is ended on its
    /// connection's shard, which cannot hold a [`Delivery`]. That shard has shard 0 make both calls, and keeps the key.
    pub(super) fn begin(&self) -> usize {
        self.in_progress.borrow_mut().insert(self.shard.marks.written.load(Ordering::Acquire))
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
    pub(crate) fn take_unlogged(&self) -> (Finished, u64) {
        let written = self.shard.marks.written.load(Ordering::Acquire);
        // A delivery in progress is in no list yet, and its copy can be anywhere after the point where it began.
        let listed_to = self.in_progress.borrow().iter().map(|(_, began_at)| *began_at).fold(written, u64::min);
        (self.unlogged.take(), listed_to)
    }

    /// Registers the messages that the previous master delivered and the transactions that it ended, so that they are
    /// not processed again. Call before the delivery services start.
    pub(crate) fn inherit(&self, finished: &Finished) {
        let mut records = self.inherited_records.borrow_mut();
        let capacity = FINISHED_MAX.saturating_sub(records.len());
        records.extend(finished.records.iter().take(capacity));
        self.inherited_halves.borrow_mut().extend(&finished.halves);
    }

    /// Like `inherit`, for the previous master's deliveries that were found in the commit log but are missing from the
    /// state log. Also queues them to be written to the state log.
    pub(crate) fn inherit_unlisted(&self, finished: Finished) {
        self.inherit(&finished);
        let mut unlogged = self.unlogged.borrow_mut();
        unlogged.records.extend(finished.records);
        unlogged.halves.extend(finished.halves);
    }

    /// Whether the timer or delayed message at this commit log offset is among those that were inherited.
    pub(super) fn was_finished(&self, record: PhyOffset) -> bool {
        self.inherited_records.borrow().contains(&record.0)
    }

    pub(super) fn take_inherited_halves(&self) -> Vec<u64> {
        self.inherited_halves.take()
    }
}

/// Adds `offset` to one part of the next list, if this broker writes a state log.
fn add_unlogged(delivered: &Delivered, part: fn(&mut Finished) -> &mut Vec<u64>, offset: u64) {
    if delivered.shard.logs_state() {
        let mut unlogged = delivered.unlogged.borrow_mut();
        let list = part(&mut unlogged);
        if list.len() < FINISHED_MAX {
            list.push(offset);
        }
    }
}

/// Records that the timer or delayed message at this commit log offset was delivered or recalled.
pub(super) fn record_finished(delivered: &Delivered, record: PhyOffset) {
    add_unlogged(delivered, |finished| &mut finished.records, record.0);
}

/// Records that a transaction was committed or rolled back. `first_offset` names it as in [`Finished::halves`].
pub(crate) fn half_finished(delivered: &Delivered, first_offset: u64) {
    add_unlogged(delivered, |finished| &mut finished.halves, first_offset);
}

/// The prepared transaction offset for the copy of the waiting record `source`, by which a new master can tell that
/// `source` was already delivered. Without a state log nothing reads the link, so the field stays 0.
pub(super) fn link_to(shard: &Shard, source: &Record<'_>) -> i64 {
    if shard.logs_state() { SOURCE_BIT | source.phy_offset } else { 0 }
}

/// The commit log offset that [`link_to`] has put into this record, if any.
pub(crate) fn source_of(copy: &Record<'_>) -> Option<u64> {
    let link = copy.prepared_transaction_offset;
    if link & SOURCE_BIT == 0 {
        return None;
    }
    // A negative value can have the bit too, and stays negative. A true source precedes its copy.
    let source = link & !SOURCE_BIT;
    (0..copy.phy_offset).contains(&source).then_some(source as u64)
}
