//! Applies acknowledgements and changes of the invisible time. Runs on the shard that owns the queue. Each operation
//! checks and updates the message's lease without an await in between, so an acknowledgement, a renewal and a revival
//! of one message never overlap.
//!
//! A *receipt handle* is what a consumer presents for a popped message. It holds a [`Grant`], the identity of the pop's
//! checkpoint. In it, `pop_ms` is the wall time that identifies the pop, and `popped_ms` the steady time.
//!
//! An unordered pop's message has a [`Lease`]. A change of the invisible time gives it a new checkpoint, with a later
//! `pop_ms`. Either the consumer asks for that, or the gRPC gateway *renews* the lease without telling it. So a lease
//! has three pop times: `first_ms` of its delivery, `holder_ms` of the consumer's newest handle, and `grant.pop_ms` of
//! its current checkpoint. A lease can be missing, because their table is only an index.
//!
//! An ordered pop has no checkpoint and no leases, but a batch in `order.rs`. `confirm` waits until the replicas have
//! the change of that batch.
use crate::control::confirm::{check_receipt, confirm};
use crate::control::generations;
use crate::delivery::pop::acks::{self, Record};
use crate::delivery::pop::lease::{Grant, Lease};
use crate::delivery::pop::log::Terms;
use crate::delivery::pop::order::Acked;
use crate::delivery::pop::{Pop, ended, log, wake, was_moved};
use std::rc::Rc;
use std::sync::Arc;
use uringmq_broker_shard::Shard;
use uringmq_broker_shard::base::error::BrokerError;
use uringmq_proto::body::pop::CheckPoint;
use uringmq_proto::codes::response as code;
use uringmq_proto::names;
use uringmq_proto::receipt::ORDER_REVIVE_QUEUE;
use uringmq_proto::types::QueueKey;

/// A decoded receipt handle.
pub(crate) struct Handle {
    pub key: QueueKey,
    pub grant: Arc<Grant>,
}

impl Handle {
    fn is_ordered(&self) -> bool {
        self.grant.revive_queue == ORDER_REVIVE_QUEUE
    }

    fn lease(&self, pop: &Pop, offset: i64) -> Option<Lease> {
        pop.leases.of_handle(self.key, &self.grant.group, offset, self.grant.pop_ms)
    }

    /// The time until which the message is invisible, including a gateway's renewals of this handle. Returns `None` if
    /// the message is not in flight, or the consumer has since changed its invisible time.
    fn renewed_to_ms(&self, pop: &Pop, offset: i64) -> Option<i64> {
        if self.is_ordered() {
            return pop.orders.renewed_to_ms(self.key, &self.grant.group, offset, self.grant.pop_ms);
        }
        let lease = self.lease(pop, offset)?;
        (lease.holder_ms <= self.grant.pop_ms).then(|| lease.grant.visible_ms())
    }

    /// Whether the handle's own invisible time has passed, and no renewal has extended it.
    pub(crate) fn is_expired(&self, pop: &Pop, offset: i64) -> bool {
        let now_ms = pop.shard.steady_ms();
        self.grant.visible_ms() <= now_ms && self.renewed_to_ms(pop, offset).is_none_or(|until| until <= now_ms)
    }
}

/// Whether the group may have this message in flight.
pub(crate) fn is_delivered(pop: &Pop, key: QueueKey, group: &Arc<str>, offset: i64) -> bool {
    pop.leases.first_from(key, group, offset) == Some(offset) || pop.orders.unacked(key, group).contains(&offset)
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
fn ack_unordered(pop: &'static Pop, handle: &Handle, offsets: &[i64], records: &mut Vec<Rc<Record>>) {
    let mut by_check_point = Vec::<acks::Acknowledged>::new();
    for offset in offsets {
        let lease = handle.lease(pop, *offset);
        // Without a lease, the handle's checkpoint is the only one known.
        let grant = lease.as_ref().map_or(&handle.grant, |lease| &lease.grant);
        let index = by_check_point.iter().position(|acked| acked.grant == *grant).unwrap_or(by_check_point.len());
        if index == by_check_point.len() {
            by_check_point.push(acks::Acknowledged { grant: grant.clone(), offsets: Vec::new(), leases: Vec::new() });
        }
        by_check_point[index].offsets.push(*offset);
        by_check_point[index].leases.extend(lease);
    }
    // A pop from before the deletion of its topic or group is never revived, and needs no acknowledgement.
    by_check_point.retain(|acked| !ended::is_void(&pop.shard, handle.key, &acked.grant));
    records.extend(by_check_point.into_iter().map(|acked| acks::add(pop, handle.key, acked)));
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
            if committed.is_none_or(|committed| next > committed) {
                shard.offsets.commit(key, group, next);
            }
            // The queue may be unblocked now, or sooner than its waiting pops expect.
            wake::notify_queue_changed(shard, key);
            pop.note_acked(1);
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

/// Whether a delivery counts as an attempt if its message is delivered again.
#[derive(Clone, Copy, PartialEq)]
pub(crate) enum Charge {
    Counted,
    /// No application has tried the message.
    Waived,
    /// The consumer died, and may not have tried the message. Each message is spared only one such attempt, so that one
    /// that crashes its consumers still becomes a dead letter.
    SparedOnce,
}

/// A new invisible time for one message.
#[derive(Clone, Copy)]
pub(crate) struct Change {
    pub offset: i64,
    pub invisible_ms: i64,
    pub charge: Charge,
    /// Set when the gRPC gateway extends the invisible time automatically for a consumer. Holds the pop time in the
    /// consumer's receipt handle. Such a renewal never overrides a change made by the consumer.
    pub renews_ms: Option<i64>,
}

/// The fields from which the client builds the message's new receipt handle.
#[derive(Default)]
pub(crate) struct Changed {
    pub pop_ms: i64,
    pub invisible_ms: i64,
    pub revive_queue: i32,
}

fn not_in_flight(offset: i64) -> BrokerError {
    let remark = format!("the message at offset {offset} is no longer in flight under this receipt handle");
    BrokerError::refused(code::NO_MESSAGE, remark)
}

/// The message's lease, or `None` if this handle may no longer change it.
fn lease_to_change(pop: &Pop, handle: &Handle, change: Change) -> Option<Lease> {
    let Change { offset, renews_ms, .. } = change;
    let lease = handle.lease(pop, offset).or_else(|| presumed_lease(pop, handle, change))?;
    // Reject the gRPC gateway's automatic renewal if the consumer has since changed the invisible time itself, which
    // raises `holder_ms`. `holder_ms` must also exceed `first_ms`: in a lease rebuilt from another broker's checkpoint,
    // both can be later than the original pop without any such change.
    let is_overruled = renews_ms.is_some_and(|ms| lease.holder_ms > ms.max(lease.first_ms));
    if is_overruled || ended::is_void(&pop.shard, handle.key, &lease.grant) {
        return None;
    }
    Some(lease)
}

/// Builds a lease from the handle, if the table may lack that of a message that is still in flight. Otherwise a missing
/// lease means that the message was acknowledged or revived.
fn presumed_lease(pop: &Pop, handle: &Handle, change: Change) -> Option<Lease> {
    let may_be_missing = handle.grant.popped_ms() <= pop.leases.complete_after_ms();
    // An expired handle's message may have been revived, and a new checkpoint would revive it once more.
    if !may_be_missing || handle.is_expired(pop, change.offset) {
        return None;
    }
    let first_ms = change.renews_ms.unwrap_or(handle.grant.pop_ms);
    Some(Lease { first_ms, holder_ms: first_ms, ..Lease::new(&handle.grant, change.offset) })
}

/// Changes a message's invisible time. For an unordered pop, stores a new checkpoint and then acknowledges the old one.
pub(crate) async fn change(pop: &Pop, handle: &Handle, change: Change) -> Result<Changed, BrokerError> {
    let shard = &pop.shard;
    if handle.is_ordered() {
        let changed = change_ordered(pop, handle, change)?;
        return confirm(&pop.control).await.map(|()| changed);
    }
    let (key, Change { offset, invisible_ms, renews_ms, .. }) = (handle.key, change);
    let old = lease_to_change(pop, handle, change).ok_or_else(|| not_in_flight(offset))?;
    // Acknowledgements are matched to checkpoints by pop time. The new checkpoint needs a different one, or the old
    // checkpoint's acknowledgement would apply to it too.
    let pop_ms = shard.now_ms().max(old.grant.pop_ms.saturating_add(1));
    let broker = shard.config().broker_name.as_str().into();
    // A direct checkpoint goes straight to the revive topic instead of waiting as a timer.
    let is_direct = pop.leases.allows_direct(invisible_ms);
    let grant = Grant { broker, start_offset: offset, pop_ms, invisible_ms, is_direct, ..(*old.grant).clone() };
    // A pop from before the last deletion of its topic or group, or the last skip of the backlog, is void. That cutoff
    // can be just ahead of the clock. The old pop was then dated at the cutoff, and the new one must not precede it.
    let cutoff_ms = shard.generations.borrow().void_before_ms(&grant.topic, &grant.group);
    let grant = Arc::new(grant.popped_at(shard.steady_ms().max(cutoff_ms)));
    let holder_ms = if renews_ms.is_some() { old.holder_ms } else { pop_ms };
    let new = Lease { first_ms: old.first_ms, holder_ms, ..Lease::new(&grant, offset) };
    let check_point =
        CheckPoint { suspended: change.charge == Charge::Waived, ..grant.check_point([offset].into_iter()) };
    let system_error = |e: BrokerError| BrokerError::refused(code::SYSTEM_ERROR, e.to_string());
    // The new checkpoint is stored before the old one's acknowledgement, in the same submission to the writer. Wherever
    // a crash ends the log, one of the two checkpoints can still revive the message.
    let renewed = log::gather_check_point(
        pop,
        (grant.revive_queue, grant.route()),
        &check_point,
        Terms { spares: change.charge == Charge::SparedOnce, ..grant.terms() },
        log::lease_property(&new),
    )
    .map_err(system_error)?;
    let ack = acks::gather(pop, &old.grant, &[offset]);
    pop.leases.put(key, new);
    shard.push_appends();
    if let Err(e) = renewed.stored().await {
        pop.leases.put(key, old);
        return Err(e.into());
    }
    let receipt = ack.map_err(system_error)?.stored().await?;
    pop.in_flight.prolong(key, &grant.group, grant.visible_ms(), offset);
    check_receipt(shard, receipt)?;
    Ok(Changed { pop_ms, invisible_ms, revive_queue: grant.revive_queue })
}

/// Changes the invisible time of a message of an ordered pop. The new handle keeps the original pop time.
fn change_ordered(pop: &Pop, handle: &Handle, change: Change) -> Result<Changed, BrokerError> {
    let shard = &pop.shard;
    let (key, Grant { topic, group, pop_ms, .. }, offset) = (handle.key, &*handle.grant, change.offset);
    let orders = &pop.orders;
    let visible_ms = shard.steady_ms().saturating_add(change.invisible_ms);
    if change.renews_ms.is_some() && handle.renewed_to_ms(pop, offset).is_none() {
        return Err(not_in_flight(offset));
    }
    if shard.offsets.get(key, group).is_some_and(|committed| offset < committed) {
        return Ok(Changed::default()); // already acknowledged
    }
    // In a lite topic, a waiver applies to the whole batch.
    if change.charge == Charge::Waived && names::lite_parts(topic).is_some() {
        orders.suspend(key, group, *pop_ms, visible_ms);
    } else if orders.change(key, group, offset, *pop_ms, visible_ms) {
        let is_uncounted = match change.charge {
            Charge::Counted => false,
            Charge::Waived => true,
            Charge::SparedOnce => orders.spare(key, group, offset),
        };
        let is_plain_renewal = change.charge == Charge::Counted && change.renews_ms.is_some();
        if !is_plain_renewal {
            orders.end_renewals(key, group, offset, is_uncounted);
        }
    }
    wake::notify_queue_changed(shard, key);
    let invisible_ms = visible_ms.saturating_sub(handle.grant.popped_ms());
    Ok(Changed { pop_ms: *pop_ms, invisible_ms, revive_queue: ORDER_REVIVE_QUEUE })
}
