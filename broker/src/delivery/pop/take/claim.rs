//! The messages that a pop has taken, until it is stored and replicated that it did. A pop starts all its checkpoints
//! before it waits for any, so they share one round to the replicas.
//!
//! On a queue's owner, [`gather_check_point`] gives the messages their leases and moves the group's cursor at once.
//! When the writer responds, [`apply_outcome`] advances the group's offset or undoes both. [`Claim::confirm`] waits for
//! each [`Verdict`], on any shard.
use super::{Attempt, Part, Taken};
use crate::control::confirm::confirm;
use crate::delivery::pop::{Pop, log, notify_queue_changed};
use std::sync::Arc;
use uringmq_broker_rules::pop::chain::Place;
use uringmq_broker_rules::pop::cursor::Reservation;
use uringmq_broker_rules::pop::lease::{Grant, Lease};
use uringmq_broker_shard::appends::{Link, NotAppended, Receipt};
use uringmq_broker_shard::base::error::{BrokerError, stopping};
use uringmq_broker_shard::traffic::Count;
use uringmq_proto::types::QueueKey;
use uringmq_runtime::spawn_unboxed;

#[derive(Default)]
pub(crate) struct Claim {
    /// Must not be sent before it is confirmed.
    pub taken: Taken,
    /// For an unordered pop: the checkpoint of each part, in the order of `taken.parts`.
    pub(super) check_points: Vec<CheckPointInFlight>,
    /// For an ordered pop: the queues that it has locked.
    pub(super) locked: Vec<QueueKey>,
}

pub(crate) struct Confirmed {
    pub taken: Taken,
    /// Parts that must be released instead of sent.
    pub withheld: Vec<Part>,
}

impl Claim {
    /// Adds what the pop has taken from further queues.
    pub(crate) fn extend(&mut self, more: Claim) {
        self.taken.parts.extend(more.taken.parts);
        self.taken.rest += more.taken.rest;
        self.taken.failed = more.taken.failed;
        self.check_points.extend(more.check_points);
        self.locked.extend(more.locked);
    }

    pub(crate) async fn confirm(self, pop: &Pop, attempt: &Attempt) -> Confirmed {
        let Claim { mut taken, check_points, locked } = self;
        if let Err(error) = confirm_locks(pop, attempt, locked).await {
            taken.parts = Vec::new();
            taken.failed = Some(error);
        }
        let mut withheld = Vec::new();
        if !check_points.is_empty() {
            for (part, check_point) in std::mem::take(&mut taken.parts).into_iter().zip(check_points) {
                match check_point.verdict().await {
                    Verdict::Deliver => taken.parts.push(part),
                    Verdict::Release => withheld.push(part),
                    Verdict::Failed(error) => taken.failed = Some(error),
                }
            }
        }
        Confirmed { taken, withheld }
    }
}

/// Replicates the locks of an ordered pop, and unlocks the queues if that fails. Without the locks, a new master could
/// deliver the batches to a second consumer.
pub(crate) async fn confirm_locks(pop: &Pop, attempt: &Attempt, locked: Vec<QueueKey>) -> Result<(), BrokerError> {
    if locked.is_empty() {
        return Ok(());
    }
    let Err(error) = confirm(&pop.control).await else { return Ok(()) };
    for key in locked {
        let (group, pop_ms, popped_ms) = (attempt.group.name.clone(), attempt.pop_ms, attempt.popped_ms);
        let unlock = move |pop: &'static Pop| async move {
            pop.orders.suspend(key, &group, pop_ms, popped_ms);
            notify_queue_changed(&pop.shard, key);
        };
        pop.shards.run_on(pop.shard.owner(key), unlock).await;
    }
    Err(error)
}

/// The messages that a pop has found in one queue.
pub(super) struct Popped {
    pub key: QueueKey,
    pub grant: Arc<Grant>,
    pub offsets: Vec<i64>,
    /// The queue offset at which the read ended.
    pub next: i64,
    pub count: Count,
}

/// What a pop must do with the messages of one checkpoint.
enum Verdict {
    Deliver,
    /// The checkpoint is stored but not replicated. This broker may be cut off, or about to lose the master role. A new
    /// master without the checkpoint would deliver the messages again at once, and one with it revives them.
    Release,
    /// The checkpoint is not stored, and a later pop takes the messages.
    Failed(BrokerError),
}

/// A checkpoint in flight. Any shard may wait for it.
pub(super) struct CheckPointInFlight(flume::Receiver<Verdict>);

impl CheckPointInFlight {
    async fn verdict(self) -> Verdict {
        self.0.recv_async().await.unwrap_or_else(|_| Verdict::Failed(stopping().into()))
    }
}

/// Adds a checkpoint to the append group, and hides its messages from other pops. A task applies the result, whether or
/// not the pop waits for it. The caller must call `push_appends`.
pub(super) fn gather_check_point(pop: &'static Pop, popped: Popped) -> Result<CheckPointInFlight, BrokerError> {
    let shard = &pop.shard;
    let Popped { key, grant, offsets, next, .. } = &popped;
    let link = match pop.chain.next_place() {
        Place::First => Link::First,
        Place::Next => Link::Next,
        Place::Broken(refusal) => return Err(refusal.to_error().into()),
    };
    let check_point = grant.check_point(offsets.iter().copied());
    let record = log::check_point_record(shard, grant, &check_point, grant.terms(), String::new())?;
    let gathered = record.gather_linked(shard, link)?;
    pop.chain.add();
    for offset in offsets {
        pop.leases.put(*key, Lease::new(grant, *offset));
    }
    if shard.config.borrow().pop_limits_in_flight {
        pop.in_flight.note(*key, &grant.group, grant.visible_ms(), offsets.iter().copied());
    }
    let reservation = pop.cursors.reserve_to(pop, *key, &grant.group, *next);

    let (sender, receiver) = flume::bounded(1);
    spawn_unboxed(async move {
        if let Some(outcome) = gathered.outcome().await {
            let _ = sender.send(apply_outcome(pop, popped, reservation, outcome)); // the pop's shard may have stopped
        }
    })
    .detach();
    Ok(CheckPointInFlight(receiver))
}

fn apply_outcome(
    pop: &Pop,
    popped: Popped,
    reservation: Reservation,
    outcome: Result<Receipt, NotAppended>,
) -> Verdict {
    let shard = &pop.shard;
    let Popped { key, grant, offsets, count: found, .. } = popped;
    pop.chain.remove(outcome.err());
    let was_full = pop.cursors.is_full(pop, key, &grant.group);
    pop.cursors.settle(pop, reservation, outcome.is_ok());
    // `holds_lease` is about the master's right to acknowledge, not about the leases of messages.
    let needs_replicas = shard.config.borrow().all_in_sync() || !shard.holds_lease() || shard.stopping.is_closed();
    let verdict = match outcome {
        Ok(receipt) if receipt.replicated || !needs_replicas => {
            pop.count_popped(offsets.len());
            shard.count_found(key.topic, Some(&grant.group), found);
            if was_full {
                notify_queue_changed(shard, key);
            }
            return Verdict::Deliver;
        }
        Ok(_) => Verdict::Release,
        Err(refusal) => {
            for offset in &offsets {
                pop.leases.remove(key, &Lease::new(&grant, *offset));
            }
            Verdict::Failed(refusal.to_error().into())
        }
    };
    pop.in_flight.settle(key, &grant.group, &offsets);
    notify_queue_changed(shard, key);
    verdict
}
