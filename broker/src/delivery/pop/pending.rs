//! Stores the checkpoints of unordered pops, and applies their results. Runs on the queues' owner. A pop starts all its
//! checkpoints before it waits for any, so they share one round to the replicas.
//!
//! After a crash, a group resumes behind its highest checkpoint. A checkpoint must therefore not be stored if the one
//! before it has failed. So a shard's checkpoints in flight form a chain, which the writer stores up to the first
//! failure.
//!
//! [`gather`] gives the messages their leases and moves the group's cursor at once. When the writer responds,
//! [`settle`] advances the group's offset or undoes both, and the pop learns its [`Verdict`].
use crate::delivery::pop::cursor::Reservation;
use crate::delivery::pop::lease::{Grant, Lease};
use crate::delivery::pop::{Pop, count, log, wake};
use std::cell::Cell;
use std::sync::Arc;
use uringmq_broker_shard::appends::{Link, Receipt, Refusal};
use uringmq_broker_shard::base::error::{BrokerError, stopping};
use uringmq_broker_shard::traffic::Count;
use uringmq_proto::types::QueueKey;
use uringmq_runtime::spawn_unboxed;

/// The checkpoints that a shard has in flight.
#[derive(Default)]
pub(super) struct Chain {
    in_flight: Cell<usize>,
    /// The first failure of the chain. It is cleared once no checkpoint is in flight.
    failure: Cell<Option<Refusal>>,
}

impl Chain {
    /// The place of one more checkpoint. A broken chain takes none, so that it ends.
    fn next_link(&self) -> Result<Link, Refusal> {
        match (self.failure.get(), self.in_flight.get()) {
            (Some(refusal), _) => Err(refusal),
            (None, 0) => Ok(Link::First),
            (None, _) => Ok(Link::Next),
        }
    }

    fn add(&self) {
        self.in_flight.set(self.in_flight.get() + 1);
    }

    fn remove(&self, failure: Option<Refusal>) {
        self.in_flight.set(self.in_flight.get() - 1);
        if self.in_flight.get() == 0 {
            self.failure.set(None);
        } else if self.failure.get().is_none() {
            self.failure.set(failure);
        }
    }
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
pub(super) enum Verdict {
    Deliver,
    /// The checkpoint is stored but not replicated. This broker may be cut off, or about to lose the master role. A new
    /// master without the checkpoint would deliver the messages again at once, and one with it revives them.
    Release,
    /// The checkpoint is not stored, and a later pop takes the messages.
    Failed(BrokerError),
}

/// A checkpoint in flight. Any shard may wait for it.
pub(super) struct Pending(flume::Receiver<Verdict>);

impl Pending {
    pub(crate) async fn verdict(self) -> Verdict {
        self.0.recv_async().await.unwrap_or_else(|_| Verdict::Failed(stopping().into()))
    }
}

/// Adds a checkpoint to the append group, and hides its messages from other pops. A task applies the result, whether or
/// not the pop waits for it. The caller must call `push_appends`.
pub(super) fn gather(pop: &'static Pop, popped: Popped) -> Result<Pending, BrokerError> {
    let shard = &pop.shard;
    let Popped { key, grant, offsets, next, .. } = &popped;
    let link = pop.chain.next_link().map_err(Refusal::to_error)?;
    let check_point = grant.check_point(offsets.iter().copied());
    let place = (grant.revive_queue, grant.route());
    let record = log::check_point_record(shard, place, &check_point, grant.terms(), String::new())?;
    let gathered = record.gather_linked(shard, link)?;
    pop.chain.add();
    for offset in offsets {
        pop.leases.put(*key, Lease::new(grant, *offset));
    }
    if shard.config.borrow().pop_limits_in_flight {
        pop.in_flight.note(*key, &grant.group, grant.visible_ms(), offsets.iter().copied());
    }
    let reservation = pop.cursors.reserve_to(&shard.offsets, *key, &grant.group, *next);

    let (sender, receiver) = flume::bounded(1);
    spawn_unboxed(async move {
        if let Some(outcome) = gathered.outcome().await {
            let _ = sender.send(settle(pop, popped, reservation, outcome)); // the pop's shard may have stopped
        }
    })
    .detach();
    Ok(Pending(receiver))
}

fn settle(pop: &Pop, popped: Popped, reservation: Reservation, outcome: Result<Receipt, Refusal>) -> Verdict {
    let shard = &pop.shard;
    let Popped { key, grant, offsets, count: found, .. } = popped;
    pop.chain.remove(outcome.err());
    let was_full = pop.cursors.is_full(&shard.offsets, key, &grant.group);
    pop.cursors.settle(&shard.offsets, reservation, outcome.is_ok());
    // `holds_lease` is about the master's right to acknowledge, not about the leases of messages.
    let needs_replicas = shard.config.borrow().all_in_sync() || !shard.holds_lease() || shard.stopping.is_closed();
    let verdict = match outcome {
        Ok(receipt) if receipt.replicated || !needs_replicas => {
            count(&pop.popped, offsets.len());
            shard.count_found(key.topic, Some(&grant.group), found);
            if was_full {
                wake::notify_queue_changed(shard, key);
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
    wake::notify_queue_changed(shard, key);
    verdict
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_broken_chain_takes_no_checkpoint_until_all_have_their_results() {
        let chain = Chain::default();
        for link in [Link::First, Link::Next, Link::Next] {
            assert_eq!(chain.next_link(), Ok(link));
            chain.add();
        }
        chain.remove(Some(Refusal::DiskFull));
        chain.remove(None);
        assert_eq!(chain.next_link(), Err(Refusal::DiskFull));
        chain.remove(Some(Refusal::DiskFull));
        assert_eq!(chain.next_link(), Ok(Link::First));
    }
}
