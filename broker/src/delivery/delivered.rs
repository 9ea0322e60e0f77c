//! Lets a new master determine exactly which timers, delayed messages and transactions the previous master had
//! *finished* (delivered, recalled, committed or rolled back), wherever its own commit log ends. Runs on shard 0.
//!
//! The state log is a queue of messages in a system topic, and so is replicated. `replication/state/state_log/`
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
use std::cell::{RefCell, RefMut};
use std::rc::Rc;
use std::sync::atomic::Ordering;
use uringmq_broker_rules::copies::deliveries::{self, Deliveries, Finished, Ticket};
use uringmq_broker_shard::Shard;
use uringmq_proto::record::Record;
use uringmq_proto::types::PhyOffset;

/// Every shard has an instance, but only that of shard 0 may be used.
pub(crate) struct Delivered {
    shard: Rc<Shard>,
    /// Use it only through [`Delivered::state`].
    state: RefCell<Deliveries>,
}

impl Delivered {
    pub(crate) fn new(shard: Rc<Shard>) -> Self {
        Delivered { shard, state: RefCell::default() }
    }

    #[track_caller]
    fn state(&self) -> RefMut<'_, Deliveries> {
        self.shard.assert_shard_zero();
        self.state.borrow_mut()
    }

    fn log_end(&self) -> u64 {
        self.shard.marks.written.load(Ordering::Acquire)
    }

    /// Marks a delivery as in progress. A transaction is ended on its connection's shard, which cannot hold a
    /// [`Delivery`]. That shard has shard 0 call this and `end`, and keeps the ticket.
    pub(super) fn begin(&self) -> Ticket {
        self.state().begin(self.log_end())
    }

    pub(super) fn end(&self, ticket: Ticket) {
        self.state().end(ticket);
    }

    /// Whether no commit, rollback, or delivery of a timer or delayed message is in progress.
    pub(super) fn is_idle(&self) -> bool {
        self.state().is_idle()
    }

    /// Records that a transaction was committed or rolled back. `first_offset` names it as in [`Finished::halves`].
    pub(super) fn half_finished(&self, first_offset: u64) {
        if self.shard.logs_state() {
            self.state().add_half(first_offset);
        }
    }

    /// Takes the finished deliveries that are not in the state log yet, and returns them with a commit log offset. Once
    /// they are logged, the state log covers every delivery stored before that offset, so a new master needs to scan
    /// the commit log only from there.
    pub(crate) fn take_unlogged(&self) -> (Finished, u64) {
        let mut state = self.state();
        let listed_to = state.listed_to(self.log_end());
        (state.take_unlogged(), listed_to)
    }

    /// The end of the state log's queue. The timer and transaction services copy it into their progress, to say from
    /// where a new master must read the lists.
    pub(crate) fn next_list(&self) -> u64 {
        self.state().next_list()
    }

    /// The state log calls this at the start and after each write.
    pub(crate) fn set_next_list(&self, offset: u64) {
        self.state().set_next_list(offset);
    }

    /// Registers the messages that the previous master delivered and the transactions that it ended, so that they are
    /// not processed again. Call before the delivery services start.
    pub(crate) fn inherit(&self, finished: &Finished) {
        self.state().inherit(finished);
    }

    /// Like `inherit`, for the previous master's deliveries that were found in the commit log but are missing from the
    /// state log. Also queues them to be written to the state log.
    pub(crate) fn inherit_unlisted(&self, finished: Finished) {
        self.state().inherit_unlisted(finished);
    }

    /// Whether the timer or delayed message at this commit log offset is among those that were inherited.
    pub(super) fn was_finished(&self, record: PhyOffset) -> bool {
        self.state().has_inherited_record(record.0)
    }

    pub(super) fn take_inherited_halves(&self) -> Vec<u64> {
        self.state().take_inherited_halves()
    }
}

/// A guard that marks the delivery of a waiting message as in progress, so that the state log does not claim to cover
/// it yet. Hold it from before the message is appended to its real topic until the delivery is recorded as finished.
pub(crate) struct Delivery<'s> {
    delivered: &'s Delivered,
    ticket: Ticket,
}

impl<'s> Delivery<'s> {
    pub(crate) fn begin(delivered: &'s Delivered) -> Self {
        Delivery { delivered, ticket: delivered.begin() }
    }
}

impl Drop for Delivery<'_> {
    fn drop(&mut self) {
        self.delivered.end(self.ticket);
    }
}

/// Records that the timer or delayed message at this commit log offset was delivered or recalled.
pub(super) fn record_finished(delivered: &Delivered, record: PhyOffset) {
    if delivered.shard.logs_state() {
        delivered.state().add_record(record.0);
    }
}

/// The prepared transaction offset for the copy of the waiting record `source`, by which a new master can tell that
/// `source` was already delivered. Without a state log nothing reads the link, so the field stays 0.
pub(super) fn link_to(shard: &Shard, source: &Record<'_>) -> i64 {
    if shard.logs_state() { deliveries::link(source) } else { 0 }
}
