//! The messages that a pop has taken, until the replicas have confirmed that it did. Runs on any shard. A pop visits
//! all its queues first, and then waits once.
use super::{Attempt, Part, Taken};
use crate::control::confirm::confirm;
use crate::delivery::pop::pending::{Pending, Verdict};
use crate::delivery::pop::{Pop, wake};
use uringmq_broker_shard::base::error::BrokerError;
use uringmq_proto::types::QueueKey;

#[derive(Default)]
pub(crate) struct Claim {
    /// Must not be sent before it is confirmed.
    pub taken: Taken,
    /// For an unordered pop: the checkpoint of each part, in the order of `taken.parts`.
    pub(super) check_points: Vec<Pending>,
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
            wake::notify_queue_changed(&pop.shard, key);
        };
        pop.shards.run_on(pop.shard.owner(key), unlock).await;
    }
    Err(error)
}
