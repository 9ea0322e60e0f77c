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
//!   ended or replaced by a newer copy ([`halves`]).
//! - A half message is an *orphan* if its real topic was deleted, and *held* while that can be undone ([`append`]).
//! - Its *immunity time* is a delay of the first check that its producer can set.
//! - One that was checked often *rests* between checks, for ever longer.
//! - With `transactionCheckMax`, one that is too old or too often checked is *discarded*: it moves to a topic where an operator can resume it.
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
pub(crate) mod ending;
pub(crate) mod halves;
mod op_search;
mod passed;
mod policy;
mod producers;
pub(crate) mod senders;
mod stuck;

pub(crate) use policy::immunity_ms;

use crate::access::Access;
use crate::control;
use crate::control::Control;
use crate::delivery::append::Copies;
use crate::delivery::append::{self, Edits, NewCopy, NotStored, Source, To};
use crate::delivery::delivered::Delivered;
use crate::delivery::escape::Escape;
use crate::delivery::escape::{self, Item};
use crate::delivery::system_queue::{self, Step};
use futures_lite::future;
use halves::{Claim, Halves, State};
use passed::Passed;
use policy::{CheckAction, Policy, action_for};
use producers::{lacks_producer, send_check};
use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;
use tracing::{error, info, warn};
use uringmq_base::wake::Event;
use uringmq_broker_rules::metadata::snapshot::Topic;
use uringmq_broker_rules::placement::ShardId;
use uringmq_broker_shard::Shard;
use uringmq_broker_shard::appends::{NewMessage, Receipt};
use uringmq_broker_shard::base::error::stopping;
use uringmq_broker_shard::periodic::Task;
use uringmq_broker_shard::queue_info::bounds;
use uringmq_broker_shard::sharded::Remote;
use uringmq_broker_shard::sharded::Sharded;
use uringmq_proto::message::{self, prop, sys_flag};
use uringmq_proto::names;
use uringmq_proto::queue_entry::Entry;
use uringmq_proto::record::{self, Found, Record};
use uringmq_proto::types::ConnId;
use uringmq_proto::types::{PhyOffset, QueueKey, TopicId};
use uringmq_runtime::{spawn_local, yield_to_io};
use uringmq_store::StoreError;
use uringmq_store::io::turn::AsyncLock;

/// The tag of every op message.
const OP_TAG: &str = "d";
/// The pause before a failed write of op messages is retried.
const RETRY: Duration = Duration::from_secs(1);

/// The properties that the checks add to a half message.
pub(crate) const OF_CHECKS: &[&str] =
    &[prop::TRAN_PREPARED_QUEUE_OFFSET, prop::TRANSACTION_CHECK_TIMES, prop::TRAN_FIRST_STORE_MS];
/// The check scan waits at a half message without a connected producer instead of requeuing it on every pass. Ended
/// transactions behind it stay in memory meanwhile, and every start reads them. So the scan moves on once there are
/// more than this many for each half message that it would copy, or more than the maximum.
const SETTLED_BEHIND_EACH: usize = 128;
const SETTLED_BEHIND_MAX: usize = 65_536;

/// The state of the transaction service. Lives on shard 0.
pub(crate) struct Transactions {
    pub(crate) shard: Rc<Shard>,
    pub(crate) shards: Sharded<Transactions>,
    access: &'static Access,
    control: Remote<Control>,
    escape: &'static Escape,
    copies: &'static Copies,
    delivered: &'static Delivered,
    halves: RefCell<Halves>,
    /// The outcomes of the half messages that the scan has passed, for late commits.
    passed: RefCell<Passed>,
    /// For half messages that an acting slave sent to another master: the queue offsets that they had before a check
    /// stored them again. A producer may still name a transaction by such an offset.
    escaped: RefCell<hashbrown::HashSet<u64>>,
    /// Set when enough transactions have ended to fill an op message.
    full: Event,
    /// Counts the check passes since the start, including the one that runs.
    passes: Cell<u64>,
    /// Serializes the tasks that advance through the half queue: the check scan and retention.
    scan_lock: AsyncLock,
    /// The commit log offset at which the last expiring segment ends. Earlier records may be deleted at any moment, so
    /// a half message stored there is read from its newest copy.
    carried_to: Cell<u64>,
    /// The offset in the state log's queue from which a new master must read to find the transactions that have ended
    /// but have no op message yet.
    lists_from: Cell<u64>,
    /// Set at shutdown. A later commit could be stored without its op message, so none may begin.
    is_closed: Cell<bool>,
    /// The producer groups that the current pass could not ask.
    unanswered: stuck::Groups,
    /// Those that have left many checks of a message without an outcome.
    undecided: stuck::Groups,
    /// The topics of the half messages that the last census found open, by queue offset.
    counted: RefCell<hashbrown::HashMap<u64, Arc<str>>>,
    /// On every shard: the connections and topics that it has reported to shard 0.
    reported: RefCell<hashbrown::HashSet<(ConnId, TopicId)>>,
    /// On every shard: the hash of each producer connection's client id.
    clients: RefCell<hashbrown::HashMap<ConnId, u32>>,
    checks: Cell<u64>,
    discarded: Cell<u64>,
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
            halves: Default::default(),
            passed: Default::default(),
            escaped: Default::default(),
            full: Default::default(),
            passes: Default::default(),
            scan_lock: Default::default(),
            carried_to: Default::default(),
            lists_from: Default::default(),
            is_closed: Default::default(),
            unanswered: Default::default(),
            undecided: Default::default(),
            counted: Default::default(),
            reported: Default::default(),
            clients: Default::default(),
            checks: Default::default(),
            discarded: Default::default(),
        }
    }

    /// Reserves the half message at this queue offset for a commit or rollback. After [`Claim::Open`], the caller must
    /// call `end` or `give_back`.
    pub(crate) fn claim(&self, offset: u64) -> Claim {
        self.halves.borrow_mut().claim(offset)
    }

    pub(crate) fn give_back(&self, offset: u64) {
        self.halves.borrow_mut().give_back(offset);
    }

    /// Marks a half message that `claim` reserved as committed or rolled back. Triggers an immediate op message once
    /// the pending offsets exceed `op_bytes` of text.
    pub(crate) fn end(&self, offset: u64, op_bytes: usize) {
        let mut halves = self.halves.borrow_mut();
        halves.end(offset);
        // Each offset takes at least two bytes: a digit and a comma.
        if halves.unwritten() * 2 > op_bytes {
            self.full.set();
        }
    }
}

/// Returns the half or op topic, with the owning shard and key of its queue 0.
fn queue_of(shard: &Shard, topic: &str) -> Result<(Arc<Topic>, ShardId, QueueKey), StoreError> {
    // System topics created at startup cannot be deleted, so a missing one means that the broker is shutting down.
    let topic = shard.topic(topic).ok_or_else(stopping)?;
    let key = QueueKey { topic: topic.id, queue: 0 };
    Ok((topic, shard.owner(key), key))
}

/// Parses the record at the start of `bytes`. Returns `None` unless it is a half message.
pub(crate) fn half_in(bytes: &[u8]) -> Option<Record<'_>> {
    match record::parse(bytes, false) {
        Ok(Found::Record(record)) if record.topic == names::TRANS_HALF_TOPIC => Some(record),
        _ => None,
    }
}

/// On a master, rebuilds the transaction state from the half and op queues, and starts the task that writes op
/// messages. Call on shard 0, after every shard has loaded its queues and offsets, and before serving clients.
pub(crate) async fn load(transactions: &'static Transactions) -> Result<(), StoreError> {
    transactions.shard.assert_shard_zero();
    if transactions.shard.config().broker_id == 0 {
        let halves = read_halves(transactions).await?;
        transactions.passed.replace(Passed::new(halves.next(), halves.copies().map(|(older, _)| older)));
        transactions.halves.replace(halves);
        // The state log knows of ended transactions that may have no op message yet. Those get one at once.
        for first in transactions.delivered.take_inherited_halves() {
            if transactions.halves.borrow_mut().inherit_end(first) != Claim::Open {
                transactions.passed.borrow_mut().inherit(first);
            }
        }
        if transactions.halves.borrow().unwritten() > 0 {
            transactions.full.set();
        }
        spawn_local(write_ops(transactions)).detach();
    }
    Ok(())
}

/// On a master, starts the periodic transaction checks. Call once it is known which half messages acting slaves sent to
/// other masters.
pub(crate) fn start_checks(transactions: &'static Transactions) {
    transactions.shard.assert_shard_zero();
    if transactions.shard.config().broker_id == 0 {
        let halves = transactions.halves.borrow();
        let escaped = halves.copies().filter(|(_, newest)| escape::was_done(transactions.escape, &Item::Half(*newest)));
        transactions.escaped.replace(escaped.map(|(older, _)| older).collect());
        drop(halves);
        spawn_local(check_periodically(transactions)).detach();
    }
}

/// Whether an acting slave sent this half message, or a newer copy of it, to another master. That master's check then
/// decides the outcome.
pub(crate) fn has_escaped(transactions: &Transactions, offset: u64) -> bool {
    escape::was_done(transactions.escape, &Item::Half(offset)) || transactions.escaped.borrow().contains(&offset)
}

/// Determines which half messages await a commit or rollback, by scanning the op and half queues from their saved
/// offsets.
async fn read_halves(transactions: &Transactions) -> Result<Halves, StoreError> {
    let shard = &transactions.shard;
    let (half, op) = (queue_of(shard, names::TRANS_HALF_TOPIC)?.2, queue_of(shard, names::TRANS_OP_HALF_TOPIC)?.2);
    let half_from = system_queue::stored_progress(shard, half, names::TRANS_CONSUMER).await?;
    let op_from = system_queue::stored_progress(shard, op, names::TRANS_CONSUMER).await?;
    let mut found = Halves::starting_at(half_from, op_from);
    // Op messages come first, so that each copy can then inherit the end of the half message that it replaces.
    let op_end = system_queue::each_record(transactions.escape, op, op_from, |op_offset, _, record| {
        found.written(op_offset, &parse_op_body(record.body));
    });
    let ops = op_end.await? - op_from;
    let half_end = system_queue::each_record(transactions.escape, half, half_from, |offset, _, record| {
        if let Some(first) = number_of(record, prop::TRAN_PREPARED_QUEUE_OFFSET) {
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
    let policy = Policy::of(shard);
    let walked = system_queue::each_record(
        transactions.escape,
        queue_of(shard, names::TRANS_HALF_TOPIC)?.2,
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

/// Parses an op message's body, a comma-separated list of half queue offsets. Invalid items are ignored.
fn parse_op_body(body: &[u8]) -> Vec<u64> {
    let text = std::str::from_utf8(body).unwrap_or_default();
    text.split(',').filter_map(|number| number.trim().parse().ok()).collect()
}

pub(crate) fn op_body(offsets: &[u64]) -> String {
    offsets.iter().fold(String::new(), |text, offset| text + &offset.to_string() + ",")
}

pub(crate) fn op_properties() -> String {
    let mut properties = String::new();
    message::push_property(&mut properties, prop::TAGS, OP_TAG);
    properties
}

fn number_of(record: &Record<'_>, name: &str) -> Option<u64> {
    message::property(record.properties, name).and_then(|text| text.parse().ok())
}

/// Writes an op message whenever one is full, and otherwise every `transactionOpBatchInterval`.
async fn write_ops(transactions: &Transactions) {
    let shard = &transactions.shard;
    while !shard.stopping.is_closed() {
        let period = Duration::from_millis(shard.config.borrow().transaction_op_batch_ms.max(1));
        future::or(shard.sleep(period), transactions.full.wait()).await;
        let flushed = flush_ops(transactions).await;
        shard.report(Task::WriteOpMessages, &flushed);
        if flushed.is_err() {
            shard.sleep(RETRY).await;
        }
    }
}

/// Writes op messages for all transactions ended so far.
pub(crate) async fn flush_ops(transactions: &Transactions) -> Result<(), StoreError> {
    transactions.shard.assert_shard_zero();
    let bytes = transactions.shard.config.borrow().transaction_op_bytes;
    // The state log lists ended transactions too, for a new master that lacks their op messages. All that it has listed
    // by now have ended, so those lists are not needed once this flush is complete.
    let next_list = transactions.delivered.next_list.get();
    loop {
        let offsets = transactions.halves.borrow_mut().take_unwritten(bytes);
        if offsets.is_empty() {
            set_lists_from(transactions, next_list);
            return Ok(());
        }
        match store_op(transactions, &op_body(&offsets)).await {
            Ok(at) => transactions.halves.borrow_mut().written(at, &offsets),
            Err(e) => {
                transactions.halves.borrow_mut().put_back_unwritten(offsets);
                return Err(e);
            }
        }
    }
}

pub(crate) fn lists_from(transactions: &Transactions) -> u64 {
    transactions.lists_from.get()
}

pub(crate) fn set_lists_from(transactions: &Transactions, offset: u64) {
    transactions.lists_from.set(offset);
}

async fn store_op(transactions: &Transactions, body: &str) -> Result<u64, StoreError> {
    let (topic, ..) = queue_of(&transactions.shard, names::TRANS_OP_HALF_TOPIC)?;
    let properties = op_properties();
    let op = NewMessage::own(&transactions.shard, &topic, &properties, body.as_bytes());
    append::store(transactions.copies, op).await.map(|receipt| receipt.queue_offset.0)
}

async fn check_periodically(transactions: &Transactions) {
    let shard = &transactions.shard;
    let pause = || Duration::from_millis(shard.config.borrow().transaction_check_ms.max(1));
    shard.sleep(pause()).await; // lets producers reconnect before they are asked
    shard.every(Task::CheckTransactions, pause, async || check(transactions).await).await;
}

/// Asks producers about their open transactions. A failed pass keeps its progress, and the next one resumes it.
async fn check(transactions: &Transactions) -> Result<(), StoreError> {
    transactions.passes.update(|passes| passes + 1);
    let passed = pass(transactions).await;
    stuck::report(transactions);
    let saved = save_progress(transactions).await;
    passed.and(saved)
}

/// Commits the transaction service's consumer offsets on the half and op queues.
async fn save_progress(transactions: &Transactions) -> Result<(), StoreError> {
    let (half, op) = {
        let mut halves = transactions.halves.borrow_mut();
        (halves.next(), halves.op_progress())
    };
    for (topic, offset) in [(names::TRANS_HALF_TOPIC, half), (names::TRANS_OP_HALF_TOPIC, op)] {
        let (_, owner, key) = queue_of(&transactions.shard, topic)?;
        let commit = transactions.shard.run_on(owner, move |owner| async move {
            // Do not create a consumer offset for an unused queue.
            if offset > 0 {
                owner.offsets.commit(key, names::TRANS_CONSUMER, offset as i64);
            }
        });
        commit.await.ok_or_else(stopping)?;
    }
    Ok(())
}

/// The queue offset of the original half message, which identifies a transaction through all its copies.
pub(crate) fn first_offset(half: &Record<'_>) -> u64 {
    number_of(half, prop::TRAN_PREPARED_QUEUE_OFFSET).unwrap_or(half.queue_offset as u64)
}

/// The steady time at which the transaction's first half message was stored.
fn first_store_ms(shard: &Shard, half: &Record<'_>) -> i64 {
    let of_copy = number_of(half, prop::TRAN_PREPARED_QUEUE_OFFSET).and(number_of(half, prop::TRAN_FIRST_STORE_MS));
    of_copy.map_or_else(|| shard.steady_of(half.store_timestamp_ms, PhyOffset(half.phy_offset as u64)), |ms| ms as i64)
}

pub(crate) fn age_ms(shard: &Shard, half: &Record<'_>) -> i64 {
    shard.steady_ms().saturating_sub(first_store_ms(shard, half))
}

/// Runs one check pass over the half queue, from where the last pass stopped to the queue's end as of this call.
async fn pass(transactions: &Transactions) -> Result<(), StoreError> {
    let shard = &transactions.shard;
    let (_, owner, key) = queue_of(shard, names::TRANS_HALF_TOPIC)?;
    let end = shard.run_on(owner, move |owner| async move { bounds(&owner, key).1 }).await.ok_or_else(stopping)?;
    let _turn = transactions.scan_lock.take().await;
    if only_lacks_producers(transactions, key).await? {
        return Ok(());
    }
    loop {
        let mut offset = transactions.halves.borrow().next();
        let entries = match system_queue::step(shard, key, offset).await? {
            Step::Entries(entries) if !entries.is_empty() => entries,
            // Retention has deleted the entries before `first`.
            Step::Outside(first) if first > offset => {
                if (offset..first).any(|gone| transactions.halves.borrow().state(gone) != State::Settled) {
                    warn!(from = offset, to = first, "half messages were removed with the oldest log files");
                }
                if !(offset..first).all(|gone| transactions.halves.borrow_mut().try_pass(gone)) {
                    return Ok(());
                }
                continue;
            }
            _ => return Ok(()),
        };
        for entry in &entries {
            if offset >= end || shard.stopping.is_closed() || !visit(transactions, offset, entry).await? {
                return Ok(());
            }
            // A commit or rollback may have started during the visit.
            if !transactions.halves.borrow_mut().try_pass(offset) {
                return Ok(());
            }
            offset += 1;
        }
    }
}

/// Whether a pass would do nothing but copy half messages that rest, are held or have no connected producer. These can wait
/// for days, so they are left in place until a later half message needs processing.
async fn only_lacks_producers(transactions: &Transactions, key: QueueKey) -> Result<bool, StoreError> {
    let shard = &transactions.shard;
    let halves = &transactions.halves;
    let policy = Policy::of(shard);
    let mut offset = halves.borrow().next();
    let mut open = 0;
    let mut settled = 0;
    let first = offset;
    while !shard.stopping.is_closed() {
        let entries = system_queue::step(shard, key, offset).await?.into_entries();
        if entries.is_empty() {
            break;
        }
        for entry in &entries {
            if entry.is_hole() || halves.borrow().state(offset) != State::Open {
                settled += 1;
                // With no open half message before it, even one settled entry is worth a pass.
                if settled > SETTLED_BEHIND_MAX.min(open * SETTLED_BEHIND_EACH) {
                    return Ok(false);
                }
            } else {
                open += 1;
                let bytes = shard.stored_record(entry.phy, entry.bytes).await?;
                let Some(half) = bytes.as_deref().and_then(half_in) else { return Ok(false) };
                match review(transactions, &half, &policy) {
                    // A pass would stop here, having done nothing else.
                    CheckAction::Wait => return Ok(true),
                    _ if append::is_held(shard, &half) => {}
                    CheckAction::Rest if !append::is_orphan(shard, &half) => {}
                    CheckAction::Check if lacks_producer(transactions, &half) && !append::is_orphan(shard, &half) => {}
                    _ => return Ok(false),
                }
            }
            offset += 1;
        }
        yield_to_io().await;
    }
    // If nothing could be read, the offset may be outside the queue, which a pass corrects.
    Ok(offset > first)
}

/// What is due for an open half message. One that many checks have not decided is remembered for [`stuck::report`].
fn review(transactions: &Transactions, half: &Record<'_>, policy: &Policy) -> CheckAction {
    let action = action_for(half, age_ms(&transactions.shard, half), policy);
    if policy::is_long_undecided(half) && !matches!(action, CheckAction::Discard(_)) {
        transactions.undecided.add(half);
    }
    action
}

/// Skips, checks, requeues or discards one half message. Returns whether the pass may move past it.
async fn visit(transactions: &Transactions, offset: u64, entry: &Entry) -> Result<bool, StoreError> {
    let shard = &transactions.shard;
    let state = || transactions.halves.borrow().state(offset);
    if entry.is_hole() {
        return Ok(true);
    }
    match state() {
        State::Settled => return Ok(true),
        State::Claimed => return Ok(false),
        // An acting slave sent the message to another master, which checks it.
        State::Open if escape::was_done(transactions.escape, &Item::Half(offset)) => return Ok(true),
        State::Open => {}
    }
    let bytes = shard.stored_record(entry.phy, entry.bytes).await?;
    let Some(half) = bytes.as_deref().and_then(half_in) else {
        warn!(offset, phy = %entry.phy, "half message is missing or corrupt; skipping it");
        return Ok(true);
    };
    // A commit or rollback may have started or completed while the record was read.
    match state() {
        State::Settled => return Ok(true),
        State::Claimed => return Ok(false),
        State::Open => {}
    }
    // A held message can be an orphan too, so this test comes first. It is neither checked nor discarded.
    if append::is_held(shard, &half) {
        requeue(transactions, &half, Requeue::WithoutCheck).await?;
        return Ok(true);
    }
    if append::is_orphan(shard, &half) {
        return Ok(true);
    }
    match review(transactions, &half, &Policy::of(shard)) {
        CheckAction::Wait => return Ok(false),
        CheckAction::Check if !lacks_producer(transactions, &half) => {
            // The request names the copy, so that is stored first. The transaction can end meanwhile.
            if let Some((receipt, properties)) = requeue(transactions, &half, Requeue::ForCheck).await?
                && transactions.halves.borrow().state(receipt.queue_offset.0) == State::Open
            {
                send_check(transactions, &half, &properties, &receipt);
            }
        }
        CheckAction::Immune | CheckAction::Rest | CheckAction::Check => {
            drop(requeue(transactions, &half, Requeue::WithoutCheck).await?)
        }
        CheckAction::Discard(why) => discard(transactions, &half, why).await?,
    }
    Ok(true)
}

/// Whether the copy of a half message counts one more check toward `transactionCheckMax`.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Requeue {
    ForCheck,
    WithoutCheck,
}

/// Appends a copy of a half message to the half queue. Returns the copy's receipt and properties, or `None` if the
/// message is obsolete or had to be discarded.
async fn requeue(
    transactions: &Transactions,
    half: &Record<'_>,
    how: Requeue,
) -> Result<Option<(Receipt, String)>, StoreError> {
    let checks = number_of(half, prop::TRANSACTION_CHECK_TIMES).unwrap_or(0) + u64::from(how == Requeue::ForCheck);
    let mut edits = Edits::removing(OF_CHECKS);
    if checks > 0 {
        edits.set(prop::TRANSACTION_CHECK_TIMES, &checks.to_string());
    }
    edits.set(prop::TRAN_PREPARED_QUEUE_OFFSET, &first_offset(half).to_string());
    edits.set_if_it_fits(prop::TRAN_FIRST_STORE_MS, &first_store_ms(&transactions.shard, half).to_string());
    let source = Source::Waiting(unflagged(half), names::TRANS_HALF_TOPIC);
    let why = match NewCopy::new(transactions.copies, source, To::Wait(names::TRANS_HALF_TOPIC, 0), edits) {
        Ok(copy) => {
            let receipt = copy.store().await?;
            transactions.halves.borrow_mut().moved(half.queue_offset as u64, receipt.queue_offset.0);
            return Ok(Some((receipt, copy.properties().to_owned())));
        }
        // A discarded copy would belong to a recreated topic.
        Err(NotStored::Obsolete(_)) if append::is_orphan(&transactions.shard, half) => return Ok(None),
        Err(NotStored::Obsolete(why)) => why,
        // Waiting would stop all checks. A discarded message is kept, and its producer can still commit it.
        Err(NotStored::Later(StoreError::TooLarge { .. })) => "its properties are too long to copy",
        Err(NotStored::Later(e)) => return Err(e),
    };
    discard(transactions, half, why).await.map(|()| None)
}

/// Clears the transaction flags. Only its topic marks a copy as a half message.
fn unflagged<'a>(half: &Record<'a>) -> Record<'a> {
    Record { sys_flag: half.sys_flag & !sys_flag::TRANSACTION_MASK, ..*half }
}

/// Copies a half message to the system topic `to`, even if it names no valid destination.
async fn transfer(
    transactions: &Transactions,
    half: &Record<'_>,
    to: &'static str,
    edits: Edits,
) -> Result<(), StoreError> {
    let copy = NewCopy::new(transactions.copies, Source::Queued(unflagged(half)), To::Wait(to, 0), edits);
    if let Some(copy) = append::unless_obsolete(copy)? {
        copy.store().await?;
    }
    Ok(())
}

/// Moves a half message to `TRANS_CHECK_MAX_TIME_TOPIC`, where operators can inspect it and [`resume`] its checks.
async fn discard(transactions: &Transactions, half: &Record<'_>, why: &str) -> Result<(), StoreError> {
    let (offset, phy) = (half.queue_offset, half.phy_offset);
    warn!(offset, phy, properties = half.properties, why, "discarding half message");
    transactions.passed.borrow_mut().discard(first_offset(half));
    if let Err(e) = control::ensure_saved_topic(transactions.control.local(), names::TRANS_CHECK_MAX_TIME_TOPIC).await {
        error!(error = %e, "failed to create the topic for discarded half messages");
        return Err(stopping());
    }
    let mut edits = Edits::removing(&[]);
    edits.keep_if_they_fit(OF_CHECKS);
    transfer(transactions, half, names::TRANS_CHECK_MAX_TIME_TOPIC, edits).await?;
    transactions.discarded.set(transactions.discarded.get() + 1);
    Ok(())
}

/// Puts a discarded half message back into the half queue, with its check count reset.
pub(crate) async fn resume(transactions: &Transactions, half: &Record<'_>) -> Result<(), StoreError> {
    transfer(transactions, half, names::TRANS_HALF_TOPIC, Edits::removing(OF_CHECKS)).await
}

/// The half queue offset before which no transaction is open.
pub(crate) fn first_unchecked(transactions: &Transactions) -> u64 {
    transactions.halves.borrow().next()
}

/// Whether the half message at this queue offset is the newest copy of a transaction that has not ended.
pub(crate) fn is_open(transactions: &Transactions, offset: u64) -> bool {
    offset >= first_unchecked(transactions) && transactions.halves.borrow().state(offset) != State::Settled
}

/// The number of half messages discarded since startup.
pub(crate) fn discarded(transactions: &Transactions) -> u64 {
    transactions.discarded.get()
}

/// Logs the totals of checks and discards. Called once at shutdown.
pub(crate) fn log_totals(transactions: &Transactions) {
    if transactions.checks.get() + transactions.discarded.get() > 0 {
        info!(
            checks = transactions.checks.get(),
            discarded = transactions.discarded.get(),
            "transaction check totals since startup"
        );
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn op_messages_are_read_as_they_are_written() {
        assert_eq!(op_body(&[0, 7, 12]), "0,7,12,");
        assert_eq!(parse_op_body(b"0,7,12,"), [0, 7, 12]);
        assert_eq!(parse_op_body(b"7, 8,,x,-1,9"), [7, 8, 9]);
        assert!(parse_op_body(b"\xff").is_empty());
    }
}
