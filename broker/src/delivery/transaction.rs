//! Transactions. Half messages wait in the half topic until their producer commits or rolls back. Ended transactions
//! are recorded in the op topic, and producers that report no outcome receive a check request. Runs on shard 0, which
//! tracks the clients. Half messages are ordinary records in an ordinary queue.
//!
//! Every `transactionCheckInterval`, one pass scans the half queue from where the previous pass stopped. It skips ended
//! half messages and stops at the first one that is too recent to check. It appends any other to the end of the queue
//! with its check count incremented, and sends its producer a check request. One half message therefore never blocks
//! the queue, and progress is a single offset.
//!
//! - The *half queue* and the *op queue* are the only queues of those topics. An op message lists half queue offsets.
//! - An entry of the half queue is *open*, *claimed* by a commit or rollback in progress, or *settled*, which means
//!   ended or replaced by a newer copy.
//! - A half message is an *orphan* if its real topic was deleted, and *held* while that can be undone ([`append`]).
//! - Its *immunity time* is a delay of the first check that its producer can set.
//! - One that was checked often *rests* between checks, for ever longer.
//! - With `transactionCheckMax`, one that is too old or too often checked is *discarded*: it moves to a topic where an operator can resume it.
//!
//! The tables and decisions are in [`uringmq_broker_rules::transaction`]. Here, [`checks`] runs the passes, [`ending`]
//! grants commits and rollbacks, and [`ops`] records them.
//!
//! Differences from Apache's broker:
//!
//! - A copy records the original's offset in `TRAN_PREPARED_QUEUE_OFFSET`. Ending the transaction by an older offset
//!   therefore works, and duplicate copies left by a crash count as one half message. Apache ends only the named copy
//!   and may commit the other.
//! - A half message that is committed twice is not stored twice.
//! - Waiting out a half message's immunity time does not use up a check.
//! - A half message's age counts from its store time, not from the producer's born time.
//! - A check is also not counted while no producer is connected.
pub(crate) mod carry;
pub(crate) mod census;
mod checks;
pub(crate) mod ending;
mod op_search;
mod ops;
mod producers;
mod requeue;
pub(crate) mod senders;
mod stuck;
mod totals;

pub(crate) use ops::{flush_ops, lists_from, set_lists_from};
pub(crate) use requeue::resume;
pub(crate) use totals::{discarded, log_totals};

use crate::access::Access;
use crate::control::Control;
use crate::delivery::append::{self, Copies};
use crate::delivery::carry::wait_until;
use crate::delivery::delivered::Delivered;
use crate::delivery::escape::{self, Escape};
use crate::delivery::system_queue;
use std::cell::{Ref, RefCell, RefMut};
use std::ops::Range;
use std::rc::Rc;
use std::sync::Arc;
use tracing::info;
use uringmq_broker_rules::copies::done::Item;
use uringmq_broker_rules::metadata::snapshot::Topic;
use uringmq_broker_rules::placement::ShardId;
use uringmq_broker_rules::transaction::connections::Connections;
use uringmq_broker_rules::transaction::half::{copied_from, recorded_first_store_ms};
use uringmq_broker_rules::transaction::halves::{Halves, State};
use uringmq_broker_rules::transaction::ledger::Ledger;
use uringmq_broker_rules::transaction::op::parse_op_body;
use uringmq_broker_rules::transaction::policy::{CheckAction, Policy, action_for};
use uringmq_broker_shard::Shard;
use uringmq_broker_shard::base::error::stopping;
use uringmq_broker_shard::sharded::{Remote, Sharded};
use uringmq_proto::names;
use uringmq_proto::queue_entry::Entry;
use uringmq_proto::record::Record;
use uringmq_proto::types::{PhyOffset, QueueKey};
use uringmq_runtime::spawn_local;
use uringmq_store::StoreError;
use uringmq_store::io::turn::AsyncLock;

/// The transaction service. Every shard has an instance for its `connections`; the other state is used on shard 0.
pub(crate) struct Transactions {
    shard: Rc<Shard>,
    pub(crate) shards: Sharded<Transactions>,
    access: &'static Access,
    control: Remote<Control>,
    escape: &'static Escape,
    copies: &'static Copies,
    delivered: &'static Delivered,
    ledger: RefCell<Ledger>,
    /// Serializes the tasks that advance through the half queue: the check scan and retention.
    scan_lock: AsyncLock,
    ops: ops::OpWriter,
    stuck: stuck::Stuck,
    census: census::Census,
    totals: totals::Totals,
    connections: RefCell<Connections>,
}

impl Transactions {
    pub(crate) fn new(
        shards: Sharded<Transactions>,
        access: &'static Access,
        control: Remote<Control>,
        escape: &'static Escape,
        copies: &'static Copies,
        delivered: &'static Delivered,
    ) -> Self {
        Transactions {
            shard: shards.shard().clone(),
            shards,
            access,
            control,
            escape,
            copies,
            delivered,
            ledger: Default::default(),
            scan_lock: Default::default(),
            ops: Default::default(),
            stuck: Default::default(),
            census: Default::default(),
            totals: Default::default(),
            connections: Default::default(),
        }
    }

    #[track_caller]
    fn ledger(&self) -> Ref<'_, Ledger> {
        self.shard.assert_shard_zero();
        self.ledger.borrow()
    }

    #[track_caller]
    fn ledger_mut(&self) -> RefMut<'_, Ledger> {
        self.shard.assert_shard_zero();
        self.ledger.borrow_mut()
    }

    /// Whether an acting slave sent the half message at this queue offset to another master, which then checks it.
    fn was_forwarded(&self, offset: u64) -> bool {
        escape::was_done(self.escape, &Item::Half(offset))
    }
}

/// The half queue or the op queue.
struct Queue {
    topic: Arc<Topic>,
    owner: ShardId,
    key: QueueKey,
}

fn queue_of(shard: &Shard, topic: &str) -> Result<Queue, StoreError> {
    // System topics created at startup cannot be deleted, so a missing one means that the broker is shutting down.
    let topic = shard.topic(topic).ok_or_else(stopping)?;
    let key = QueueKey { topic: topic.id, queue: 0 };
    Ok(Queue { topic, owner: shard.owner(key), key })
}

fn policy_of(shard: &Shard) -> Policy {
    Policy::new(&shard.config.borrow(), |ms| shard.clock.with_downtime(ms))
}

/// Moves the scan past these queue offsets. It must not pass a claimed entry, whose commit or rollback can still fail,
/// so it waits for each. Returns false if such a wait times out, or is ended by shutdown.
async fn advance_scan(transactions: &Transactions, offsets: Range<u64>) -> bool {
    for offset in offsets {
        let is_unclaimed = || transactions.ledger().halves().state(offset) != State::Claimed;
        if !is_unclaimed() && !wait_until(&transactions.shard, is_unclaimed).await {
            return false;
        }
        let has_advanced = transactions.ledger_mut().try_advance_scan(offset);
        if !has_advanced {
            return false;
        }
    }
    true
}

/// On a master, rebuilds the transaction state from the half and op queues, and starts the task that writes op
/// messages. Call on shard 0, after every shard has loaded its queues and offsets, and before serving clients.
pub(crate) async fn load(transactions: &'static Transactions) -> Result<(), StoreError> {
    transactions.shard.assert_shard_zero();
    let halves = read_halves(transactions).await?;
    let ended = transactions.delivered.take_inherited_halves();
    transactions.ledger_mut().recover(halves, &ended);
    if transactions.ledger().halves().unwritten() > 0 {
        transactions.ops.write_soon();
    }
    spawn_local(ops::write_periodically(transactions)).detach();
    Ok(())
}

/// On a master, starts the periodic transaction checks. Call once it is known which half messages acting slaves sent to
/// other masters.
pub(crate) fn start_checks(transactions: &'static Transactions) {
    transactions.shard.assert_shard_zero();
    transactions.ledger_mut().mark_escaped(|offset| transactions.was_forwarded(offset));
    spawn_local(checks::check_periodically(transactions)).detach();
}

/// Determines which half messages await a commit or rollback, by scanning the op and half queues from their saved
/// offsets.
async fn read_halves(transactions: &Transactions) -> Result<Halves, StoreError> {
    let shard = &transactions.shard;
    let half = queue_of(shard, names::TRANS_HALF_TOPIC)?.key;
    let op = queue_of(shard, names::TRANS_OP_HALF_TOPIC)?.key;
    let half_from = system_queue::stored_progress(shard, half, names::TRANS_CONSUMER).await?;
    let op_from = system_queue::stored_progress(shard, op, names::TRANS_CONSUMER).await?;
    let mut found = Halves::starting_at(half_from, op_from);
    // Op messages come first, so that each copy can then inherit the end of the half message that it replaces.
    let op_end = system_queue::each_record(transactions.escape, op, op_from, |op_offset, _, record| {
        found.written(op_offset, &parse_op_body(record.body));
    });
    let ops = op_end.await? - op_from;
    let half_end = system_queue::each_record(transactions.escape, half, half_from, |offset, _, record| {
        if let Some(first) = copied_from(record) {
            found.found_copy(first, offset);
        }
    });
    let halves = half_end.await? - half_from;
    if ops + halves > 0 {
        info!(from = half_from, halves, ops, "scanned half messages");
    }
    Ok(found)
}

/// Calls `each` with the queue offset and entry of every open half message, except those that the master would discard.
pub(crate) async fn each_open(
    transactions: &Transactions,
    mut each: impl FnMut(u64, &Entry),
) -> Result<(), StoreError> {
    let shard = &transactions.shard;
    let halves = read_halves(transactions).await?;
    let policy = policy_of(shard);
    let walked = system_queue::each_record(
        transactions.escape,
        queue_of(shard, names::TRANS_HALF_TOPIC)?.key,
        halves.next(),
        |at, entry, half| {
            if halves.state(at) == State::Open
                && !append::is_orphan(shard, half)
                && !matches!(action_for(half, age_ms(shard, half), &policy), CheckAction::Discard(_))
            {
                each(at, entry);
            }
        },
    );
    walked.await.map(drop)
}

/// The steady time at which the transaction's first half message was stored.
fn first_store_ms(shard: &Shard, half: &Record<'_>) -> i64 {
    let of_this_record = || shard.steady_of(half.store_timestamp_ms, PhyOffset(half.phy_offset as u64));
    recorded_first_store_ms(half).unwrap_or_else(of_this_record)
}

pub(crate) fn age_ms(shard: &Shard, half: &Record<'_>) -> i64 {
    shard.steady_ms().saturating_sub(first_store_ms(shard, half))
}

/// The half queue offset before which no transaction is open.
pub(crate) fn first_unchecked(transactions: &Transactions) -> u64 {
    transactions.ledger().halves().next()
}

/// Whether the half message at this queue offset is the newest copy of a transaction that has not ended.
pub(crate) fn is_open(transactions: &Transactions, offset: u64) -> bool {
    transactions.ledger().is_open(offset)
}
