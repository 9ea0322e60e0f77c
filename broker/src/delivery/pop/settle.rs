//! Applies acknowledgements and changes of the invisible time. Runs on the shard that owns the queue. Each operation
//! checks and updates the message's lease without an await in between, so an acknowledgement, a renewal and a revival
//! of one message never overlap.
//!
//! Most clients send one request for each message, so the acknowledgements of one checkpoint share an [`AckRecord`] if
//! they arrive together, or while its previous record is in flight. [`add_to_record`] removes the messages' leases at
//! once. A task of that record then stores it, and puts the leases back if the write fails.
//!
//! An ordered pop has no records, but a batch in memory. `confirm` waits until the replicas have its change.
use crate::control::confirm::{check_receipt, confirm};
use crate::control::generations;
use crate::delivery::pop::{Pop, ended, log, notify_queue_changed, take, was_moved};
use futures_lite::future;
use hashbrown::HashMap;
use std::cell::{OnceCell, RefCell};
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;
use uringmq_base::wake::WaitQueue;
use uringmq_broker_rules::pop::handle::{Acknowledged, Change, Changed, Charge, Handle, Issuer, changed_lease};
use uringmq_broker_rules::pop::lease::Grant;
use uringmq_broker_rules::pop::order::Acked;
use uringmq_broker_rules::pop::record::Terms;
use uringmq_broker_shard::Shard;
use uringmq_broker_shard::appends::{Gathered, Receipt};
use uringmq_broker_shard::base::error::BrokerError;
use uringmq_broker_shard::base::responses;
use uringmq_proto::body::pop::CheckPoint;
use uringmq_proto::codes::response as code;
use uringmq_proto::command::Response;
use uringmq_proto::types::QueueKey;
use uringmq_runtime::{spawn_unboxed, timeout};

/// The longest wait for the previous record. Without a limit, an acknowledgement would take two rounds over a slow
/// link.
const LINGER: Duration = Duration::from_millis(1);
/// A record with this many offsets takes no more. Only repeated acknowledgements can reach that.
const OFFSETS_ENOUGH: usize = 256;

/// Whether the handle's invisible time has passed, and no renewal has extended it.
pub(crate) fn is_expired(pop: &Pop, handle: &Handle, offset: i64) -> bool {
    handle.is_expired(&pop.leases, &pop.orders, offset, pop.shard.steady_ms())
}

/// Whether the group may have this message in flight. Its consumer cannot know that a message was dropped meanwhile.
pub(crate) fn is_delivered(pop: &Pop, key: QueueKey, group: &Arc<str>, offset: i64) -> bool {
    (0..super::floor(pop, key)).contains(&offset)
        || pop.leases.first_from(key, group, offset) == Some(offset)
        || pop.orders.unacked(key, group).contains(&offset)
}

/// Acknowledges the given message offsets of each handle, and waits until the acknowledgements are stored.
pub(crate) async fn acknowledge(pop: &'static Pop, acks: &[(Handle, Vec<i64>)]) -> Result<(), BrokerError> {
    let mut records = Vec::with_capacity(acks.len());
    let mut outcome = acks.iter().try_for_each(|(handle, offsets)| {
        if handle.is_ordered() {
            return offsets.iter().try_for_each(|offset| ack_ordered(pop, handle, *offset));
        }
        ack_unordered(pop, handle, offsets, &mut records);
        Ok(())
    });
    for record in records {
        outcome = outcome.and(record.stored().await);
    }
    if acks.iter().any(|(handle, _)| handle.is_ordered()) {
        outcome = outcome.and(confirm(&pop.control).await);
    }
    outcome
}

/// Groups the offsets by their current checkpoint, and adds the record that acknowledges each group to `records`.
fn ack_unordered(pop: &'static Pop, handle: &Handle, offsets: &[i64], records: &mut Vec<Rc<AckRecord>>) {
    for acked in handle.by_check_point(&pop.leases, offsets) {
        // A pop from before the deletion of its topic or group is never revived, and needs no acknowledgement.
        if !ended::is_void(&pop.shard, handle.key, &acked.grant) {
            records.push(add_to_record(pop, handle.key, acked));
        }
    }
}

/// One record of acknowledgements, from its first request until it has a result.
struct AckRecord {
    /// `None` once the record has gone to the writer.
    open: RefCell<Option<Acknowledged>>,
    /// An error is kept as a response, of which each request can have a copy.
    outcome: OnceCell<Result<(), Response>>,
    waiting: WaitQueue,
}

impl AckRecord {
    fn new(acked: Acknowledged) -> Self {
        AckRecord { open: RefCell::new(Some(acked)), outcome: OnceCell::new(), waiting: WaitQueue::default() }
    }

    /// Adds `more` to this record, or returns it if it cannot join.
    fn merge(&self, more: Acknowledged) -> Option<Acknowledged> {
        match &mut *self.open.borrow_mut() {
            Some(acked) if acked.grant == more.grant && acked.offsets.len() < OFFSETS_ENOUGH => {
                acked.offsets.extend(more.offsets);
                acked.leases.extend(more.leases);
                None
            }
            _ => Some(more),
        }
    }

    async fn ended(&self) {
        self.waiting.waiter().until(|| self.outcome.get().is_some()).await;
    }

    async fn stored(&self) -> Result<(), BrokerError> {
        self.ended().await;
        match self.outcome.get() {
            Some(Err(error)) => Err(BrokerError::refused(error.code, error.remark.clone().unwrap_or_default())),
            _ => Ok(()),
        }
    }
}

/// A checkpoint's queue, group, start offset and pop time.
type CheckPointId = (QueueKey, Arc<str>, i64, i64);

/// The newest record of each checkpoint, while it has no result.
#[derive(Default)]
pub(super) struct AckRecords(RefCell<HashMap<CheckPointId, Rc<AckRecord>>>);

impl AckRecords {
    pub(crate) fn is_empty(&self) -> bool {
        self.0.borrow().is_empty()
    }
}

/// Removes the leases of `acked`, and returns the record that will store it.
fn add_to_record(pop: &'static Pop, key: QueueKey, mut acked: Acknowledged) -> Rc<AckRecord> {
    for lease in &acked.leases {
        pop.leases.remove(key, lease);
    }
    let id = (key, acked.grant.group.clone(), acked.grant.start_offset, acked.grant.pop_ms);
    let previous = pop.acks.0.borrow().get(&id).cloned();
    if let Some(previous) = &previous {
        match previous.merge(acked) {
            Some(unmerged) => acked = unmerged,
            None => return previous.clone(),
        }
    }
    let record = Rc::new(AckRecord::new(acked));
    pop.acks.0.borrow_mut().insert(id.clone(), record.clone());
    spawn_unboxed(store_record(pop, id, record.clone(), previous)).detach();
    record
}

async fn store_record(pop: &Pop, id: CheckPointId, record: Rc<AckRecord>, previous: Option<Rc<AckRecord>>) {
    // Further acknowledgements join the record during this wait.
    match previous {
        Some(previous) => drop(timeout(LINGER, previous.ended()).await),
        None => future::yield_now().await,
    }
    let acked = record.open.take().expect("only this task closes the record");
    let (key, ..) = id;
    let outcome = store_acks(pop, key, acked).await.map_err(|error| responses::of_error(&error));
    let mut records = pop.acks.0.borrow_mut();
    if records.get(&id).is_some_and(|newest| Rc::ptr_eq(newest, &record)) {
        records.remove(&id);
    }
    drop(records);
    record.outcome.get_or_init(|| outcome);
    record.waiting.wake_all();
}

async fn store_acks(pop: &Pop, key: QueueKey, acked: Acknowledged) -> Result<(), BrokerError> {
    let Acknowledged { grant, offsets, leases } = acked;
    let receipt = append_ack(pop, &grant, &offsets).await.inspect_err(|_| {
        for lease in leases {
            pop.leases.put(key, lease);
        }
    })?;
    pop.count_acked(offsets.len());
    // Wake the long polls if this takes the group below its in-flight threshold.
    let was_full = take::pop_full_to_ms(pop, key, &grant.group).is_some();
    pop.in_flight.settle(key, &grant.group, &offsets);
    if was_full && take::pop_full_to_ms(pop, key, &grant.group).is_none() {
        notify_queue_changed(&pop.shard, key);
    }
    check_receipt(&pop.shard, receipt)
}

async fn append_ack(pop: &Pop, grant: &Grant, offsets: &[i64]) -> Result<Receipt, BrokerError> {
    let gathered = gather_ack(pop, grant, offsets)?;
    pop.shard.push_appends_together().await;
    Ok(gathered.stored().await?)
}

/// Adds a record for exactly these offsets to the append group. The caller must call `push_appends`.
fn gather_ack(pop: &Pop, grant: &Grant, offsets: &[i64]) -> Result<Gathered, BrokerError> {
    let delay_ms = grant.route().delay_ms(grant.visible_ms(), pop.shard.steady_ms());
    log::gather_ack_after(pop, grant.revive_queue, &grant.key(), offsets, delay_ms)
}

/// Acknowledges one message of an ordered pop, and advances the group's offset past the batch's acknowledged prefix.
fn ack_ordered(pop: &Pop, handle: &Handle, offset: i64) -> Result<(), BrokerError> {
    let shard = &pop.shard;
    let (key, Grant { topic, group, pop_ms, .. }) = (handle.key, &*handle.grant);
    let committed = shard.offsets.get(key, group);
    if committed.is_some_and(|committed| offset < committed) {
        return Ok(()); // already acknowledged
    }
    // If the batch is no longer tracked, accept only the message at the committed offset. A later offset could skip
    // unacknowledged messages.
    if !pop.orders.knows(key, group) && (committed != Some(offset) || may_have_moved(shard, handle)) {
        return Ok(());
    }
    match pop.orders.ack(key, group, offset, *pop_ms) {
        Acked::Next { offset: next, .. } => {
            shard.offsets.advance(key, group, next);
            // The queue may be unblocked now, or sooner than its waiting pops expect.
            notify_queue_changed(shard, key);
            pop.count_acked(1);
            Ok(())
        }
        Acked::Stale => Ok(()),
        Acked::Unknown => {
            let remark = format!("offset is illegal, key:{topic}@{}, commit:{offset}", key.queue);
            Err(BrokerError::refused(code::MESSAGE_ILLEGAL, remark))
        }
    }
}

/// Whether the group's offset may have been reset, or the topic or group deleted, since this pop. The handle's offset
/// could then name a message that has yet to be delivered. The table of generations records such events, but not for
/// lite topics, and not those that it has had to forget.
fn may_have_moved(owner: &Shard, handle: &Handle) -> bool {
    let Grant { topic, group, .. } = &*handle.grant;
    let popped_ms = handle.grant.popped_ms();
    let is_unrecorded = !generations::is_tracked(topic) || popped_ms < owner.generations.borrow().forgotten().ms;
    is_unrecorded || was_moved(owner, handle.key, group, popped_ms)
}

fn not_in_flight(offset: i64) -> BrokerError {
    let remark = format!("the message at offset {offset} is no longer in flight under this receipt handle");
    BrokerError::refused(code::NO_MESSAGE, remark)
}

/// Changes a message's invisible time. For an unordered pop, stores a new checkpoint and then acknowledges the old one.
pub(crate) async fn change(pop: &Pop, handle: &Handle, change: Change) -> Result<Changed, BrokerError> {
    let shard = &pop.shard;
    if handle.is_ordered() {
        let changed = change_ordered(pop, handle, change)?;
        return confirm(&pop.control).await.map(|()| changed);
    }
    let (key, Change { offset, invisible_ms, .. }) = (handle.key, change);
    let old = handle.lease_to_change(&pop.leases, change, shard.steady_ms()).ok_or_else(|| not_in_flight(offset))?;
    if ended::is_void(shard, key, &old.grant) {
        return Err(not_in_flight(offset));
    }
    let issuer = Issuer {
        broker: shard.config().broker_name.as_str().into(),
        wall_ms: shard.now_ms(),
        steady_ms: shard.steady_ms(),
        void_before_ms: shard.generations.borrow().void_before_ms(&old.grant.topic, &old.grant.group),
        is_direct: pop.leases.allows_direct(invisible_ms),
    };
    let new = changed_lease(&old, change, issuer);
    let grant = new.grant.clone();
    let check_point =
        CheckPoint { suspended: change.charge == Charge::Waived, ..grant.check_point([offset].into_iter()) };
    let terms = Terms { spares: change.charge == Charge::SparedOnce, ..grant.terms() };
    let system_error = |e: BrokerError| BrokerError::refused(code::SYSTEM_ERROR, e.to_string());
    // The new checkpoint is stored before the old one's acknowledgement, in the same submission to the writer. Wherever
    // a crash ends the log, one of the two checkpoints can still revive the message.
    let record = log::check_point_record(shard, &grant, &check_point, terms, new.property()).map_err(system_error)?;
    let renewed = record.gather(pop).map_err(|e| system_error(e.into()))?;
    drop(record);
    let ack = gather_ack(pop, &old.grant, &[offset]);
    pop.leases.put(key, new);
    shard.push_appends();
    if let Err(e) = renewed.stored().await {
        pop.leases.put(key, old);
        return Err(e.into());
    }
    let receipt = ack.map_err(system_error)?.stored().await?;
    pop.in_flight.prolong(key, &grant.group, grant.visible_ms(), offset);
    check_receipt(shard, receipt)?;
    Ok(Changed { pop_ms: grant.pop_ms, invisible_ms, revive_queue: grant.revive_queue })
}

fn change_ordered(pop: &Pop, handle: &Handle, change: Change) -> Result<Changed, BrokerError> {
    let shard = &pop.shard;
    let offset = change.offset;
    if change.renews_ms.is_some() && handle.renewed_to_ms(&pop.leases, &pop.orders, offset).is_none() {
        return Err(not_in_flight(offset));
    }
    if shard.offsets.get(handle.key, &handle.grant.group).is_some_and(|committed| offset < committed) {
        return Ok(Changed::default()); // already acknowledged
    }
    let changed = handle.change_ordered(&pop.orders, change, shard.steady_ms());
    notify_queue_changed(shard, handle.key);
    Ok(changed)
}
