//! What a receipt handle may do to its message: acknowledge it, or change its invisible time.
//!
//! A *receipt handle* is what a consumer presents for a popped message. It holds a [`Grant`], the identity of the pop's
//! checkpoint. In it, `pop_ms` is the wall time that identifies the pop, and `popped_ms` the steady time.
//!
//! An unordered pop's message has a [`Lease`]. A change of the invisible time gives it a new checkpoint, with a later
//! `pop_ms`. Either the consumer asks for that, or the gRPC gateway *renews* the lease without telling it. So a lease
//! has three pop times: `first_ms` of its delivery, `holder_ms` of the consumer's newest handle, and `grant.pop_ms` of
//! its current checkpoint. A lease can be missing, because their table is only an index.
//!
//! An ordered pop has no checkpoint and no leases, but a batch in [`Orders`].
use crate::pop::lease::{Grant, Lease, Leases};
use crate::pop::order::Orders;
use std::sync::Arc;
use uringmq_proto::body::pop::BatchAck;
use uringmq_proto::names;
use uringmq_proto::receipt::ORDER_REVIVE_QUEUE;
use uringmq_proto::types::QueueKey;

/// The maximum size of one bit set in a batch acknowledgement. A pop returns at most 32 messages.
const BITS_MAX: usize = 1024;

/// A decoded receipt handle.
pub struct Handle {
    pub key: QueueKey,
    pub grant: Arc<Grant>,
}

/// Whether a delivery counts as an attempt if its message is delivered again.
#[derive(Clone, Copy, PartialEq)]
pub enum Charge {
    Counted,
    /// No application has tried the message.
    Waived,
    /// The consumer died, and may not have tried the message. Each message is spared only one such attempt, so that one
    /// that crashes its consumers still becomes a dead letter.
    SparedOnce,
}

/// Whether a change of the invisible time reports that the attempt has failed.
#[derive(Clone, Copy, PartialEq)]
pub enum Refuses {
    /// It does not, or that is unknown. Apache's proxy also changes the time of a dead consumer's messages.
    No,
    Yes,
    /// The application has chosen the time. One that asks for more may still be working on the message.
    IfSooner,
}

/// A new invisible time for one message.
#[derive(Clone, Copy)]
pub struct Change {
    pub offset: i64,
    pub invisible_ms: i64,
    pub charge: Charge,
    pub refuses: Refuses,
    /// Set when the gRPC gateway extends the invisible time automatically for a consumer. Holds the pop time in the
    /// consumer's receipt handle. Such a renewal never overrides a change made by the consumer.
    pub renews_ms: Option<i64>,
}

/// The fields from which the client builds the message's new receipt handle.
#[derive(Default)]
pub struct Changed {
    pub pop_ms: i64,
    pub invisible_ms: i64,
    pub revive_queue: i32,
}

/// Acknowledged messages of one checkpoint, with the leases that they had. Those are restored if the write fails.
pub struct Acknowledged {
    pub grant: Arc<Grant>,
    pub offsets: Vec<i64>,
    pub leases: Vec<Lease>,
}

impl Handle {
    pub fn is_ordered(&self) -> bool {
        self.grant.revive_queue == ORDER_REVIVE_QUEUE
    }

    fn lease(&self, leases: &Leases, offset: i64) -> Option<Lease> {
        leases.of_handle(self.key, &self.grant.group, offset, self.grant.pop_ms)
    }

    /// The time until which the message is invisible, including a gateway's renewals of this handle. Returns `None` if
    /// the message is not in flight, or the consumer has since changed its invisible time.
    pub fn renewed_to_ms(&self, leases: &Leases, orders: &Orders, offset: i64) -> Option<i64> {
        if self.is_ordered() {
            return orders.renewed_to_ms(self.key, &self.grant.group, offset, self.grant.pop_ms);
        }
        let lease = self.lease(leases, offset)?;
        (lease.holder_ms <= self.grant.pop_ms).then(|| lease.grant.visible_ms())
    }

    /// Whether the handle's own invisible time has passed, and no renewal has extended it.
    pub fn is_expired(&self, leases: &Leases, orders: &Orders, offset: i64, now_ms: i64) -> bool {
        self.grant.visible_ms() <= now_ms
            && self.renewed_to_ms(leases, orders, offset).is_none_or(|until_ms| until_ms <= now_ms)
    }

    /// Groups the offsets of an unordered pop by their current checkpoint.
    pub fn by_check_point(&self, leases: &Leases, offsets: &[i64]) -> Vec<Acknowledged> {
        let mut groups = Vec::<Acknowledged>::new();
        for offset in offsets {
            let lease = self.lease(leases, *offset);
            // Without a lease, the handle's checkpoint is the only one known.
            let grant = lease.as_ref().map_or(&self.grant, |lease| &lease.grant);
            let index = groups.iter().position(|acked| acked.grant == *grant).unwrap_or(groups.len());
            if index == groups.len() {
                groups.push(Acknowledged { grant: grant.clone(), offsets: Vec::new(), leases: Vec::new() });
            }
            groups[index].offsets.push(*offset);
            groups[index].leases.extend(lease);
        }
        groups
    }

    /// The lease of an unordered pop's message, or `None` if this handle may no longer change it.
    pub fn lease_to_change(&self, leases: &Leases, change: Change, now_ms: i64) -> Option<Lease> {
        let lease = self.lease(leases, change.offset).or_else(|| self.presumed_lease(leases, change, now_ms))?;
        // Reject the gRPC gateway's automatic renewal if the consumer has since changed the invisible time itself,
        // which raises `holder_ms`. `holder_ms` must also exceed `first_ms`: in a lease rebuilt from another broker's
        // checkpoint, both can be later than the original pop without any such change.
        let is_overruled = change.renews_ms.is_some_and(|ms| lease.holder_ms > ms.max(lease.first_ms));
        if is_overruled { None } else { Some(lease) }
    }

    /// Builds a lease from the handle, if the table may lack that of a message that is still in flight. Otherwise a
    /// missing lease means that the message was acknowledged or revived.
    fn presumed_lease(&self, leases: &Leases, change: Change, now_ms: i64) -> Option<Lease> {
        let may_be_missing = self.grant.popped_ms() <= leases.complete_after_ms();
        // An expired handle's message may have been revived, and a new checkpoint would revive it once more.
        let is_expired = self.grant.visible_ms() <= now_ms;
        if !may_be_missing || is_expired {
            return None;
        }
        let first_ms = change.renews_ms.unwrap_or(self.grant.pop_ms);
        Some(Lease { first_ms, holder_ms: first_ms, ..Lease::new(&self.grant, change.offset) })
    }

    /// Changes the invisible time of an ordered pop's message. The new handle keeps the original pop time.
    pub fn change_ordered(&self, orders: &Orders, change: Change, now_ms: i64) -> Changed {
        let Grant { topic, group, pop_ms, .. } = &*self.grant;
        let visible_ms = now_ms.saturating_add(change.invisible_ms);
        // In a lite topic, a waiver applies to the whole batch.
        if change.charge == Charge::Waived && names::lite_parts(topic).is_some() {
            orders.suspend(self.key, group, *pop_ms, visible_ms);
        } else if orders.change(self.key, group, change.offset, *pop_ms, visible_ms) {
            let is_uncounted = match change.charge {
                Charge::Counted => false,
                Charge::Waived => true,
                Charge::SparedOnce => orders.spare(self.key, group, change.offset),
            };
            let is_plain_renewal = change.charge == Charge::Counted && change.renews_ms.is_some();
            if !is_plain_renewal {
                orders.end_renewals(self.key, group, change.offset, is_uncounted);
            }
        }
        let invisible_ms = visible_ms.saturating_sub(self.grant.popped_ms());
        Changed { pop_ms: *pop_ms, invisible_ms, revive_queue: ORDER_REVIVE_QUEUE }
    }
}

/// The broker that stores a new checkpoint, at that moment.
pub struct Issuer {
    pub broker: Arc<str>,
    pub wall_ms: i64,
    pub steady_ms: i64,
    /// A pop from before this steady time is void, because of a deletion or a skip of the backlog.
    pub void_before_ms: i64,
    /// See [`Leases::allows_direct`].
    pub is_direct: bool,
}

/// The lease that replaces `old` when its invisible time changes.
pub fn changed_lease(old: &Lease, change: Change, issuer: Issuer) -> Lease {
    let Change { offset, invisible_ms, renews_ms, .. } = change;
    let Issuer { broker, wall_ms, steady_ms, void_before_ms, is_direct } = issuer;
    // Acknowledgements are matched to checkpoints by pop time. The new checkpoint needs a different one, or the old
    // checkpoint's acknowledgement would apply to it too.
    let pop_ms = wall_ms.max(old.grant.pop_ms.saturating_add(1));
    let grant = Grant { broker, start_offset: offset, pop_ms, invisible_ms, is_direct, ..(*old.grant).clone() };
    // The cutoff can be just ahead of the clock. The old pop was then dated at the cutoff, and the new one must not
    // precede it.
    let grant = Arc::new(grant.popped_at(steady_ms.max(void_before_ms)));
    let holder_ms = if renews_ms.is_some() { old.holder_ms } else { pop_ms };
    let is_refused = match change.refuses {
        Refuses::No => false,
        Refuses::Yes => true,
        Refuses::IfSooner => grant.visible_ms() < old.grant.visible_ms(),
    };
    Lease { first_ms: old.first_ms, holder_ms, is_refused, ..Lease::new(&grant, offset) }
}

/// Decodes the bit set of a batch acknowledgement's entry into queue offsets.
///
/// # Errors
/// Returns the remark for a bit set that is invalid or too large.
pub fn offsets_of(ack: &BatchAck) -> Result<Vec<i64>, String> {
    let bad = |what: &str| format!("the bit set of {}@{} {what}", ack.topic, ack.queue_id);
    let bytes = ack.bits().ok_or_else(|| bad("is missing or not valid base64"))?;
    let set = bytes.iter().enumerate().flat_map(|(index, byte)| {
        let bits = (0..8).filter(move |bit| byte >> bit & 1 != 0);
        bits.map(move |bit| index * 8 + bit)
    });
    let set: Vec<usize> = set.collect();
    match set.last() {
        Some(last) if *last >= BITS_MAX => Err(bad(&format!("has bit {last}, limit {BITS_MAX}"))),
        _ => Ok(set.into_iter().map(|bit| ack.start_offset.saturating_add(bit as i64)).collect()),
    }
}

#[cfg(test)]
mod tests;
