//! Ensures that only one request at a time commits or rolls back a transaction. Shard 0 grants the claim and records
//! the outcome; the connection's shard stores the committed message.
use super::halves::Claim;
use super::{HalfMessages, first_offset, has_escaped};
use crate::base::error::stopping;
use crate::delivery::delivered::{self, Delivered};
use crate::shard::Shard;
use std::rc::Rc;
use uringmq_proto::record::Record;
use uringmq_store::StoreError;

/// An exclusive claim to end a transaction. The holder must call `finish` or `give_back`.
pub(crate) struct Ending {
    /// The half queue offset of the original record. `claimed` is the offset under which the claim was made.
    first: u64,
    claimed: u64,
    /// The check scan has, or may have, discarded the half message.
    pub was_discarded: bool,
    delivery: usize,
}

impl Ending {
    /// Claims the transaction of `half`. The inner error means that it is already ended, or is being ended by another
    /// request.
    pub async fn claim(shard: &Rc<Shard>, half: &Record<'_>) -> Result<Result<Self, Claim>, StoreError> {
        let (first, own) = (first_offset(half), half.queue_offset as u64);
        let asked = shard.run_on(0, move |shard| async move {
            let service = shard.get::<HalfMessages>();
            // If a newer copy exists, claim by the original offset, which is the only older offset that is always
            // remembered.
            let claimed = if service.halves.borrow().newest(first) > own { first } else { own };
            let claim = if has_escaped(&shard, claimed) { Claim::Ended } else { service.claim(claimed) };
            let was_discarded = claim == Claim::Past && service.passed.borrow_mut().reclaim(first);
            if claim != Claim::Open && !was_discarded {
                return Err(claim);
            }
            Ok(Ending { first, claimed, was_discarded, delivery: Delivered::of(&shard).begin(&shard) })
        });
        asked.await.ok_or_else(stopping)
    }

    /// Marks the transaction as ended, without waiting. Shard 0 applies this before any later message from this shard.
    pub fn finish(self, shard: &Rc<Shard>) {
        shard.spawn_on(0, move |shard| async move {
            let service = shard.get::<HalfMessages>();
            delivered::half_finished(&shard, self.first);
            if !self.was_discarded {
                // The check scan may have discarded the message since the claim.
                service.passed.borrow_mut().reclaim(self.first);
                service.end(self.claimed, shard.config.borrow().transaction_op_bytes);
            }
            Delivered::of(&shard).end(self.delivery);
        });
    }

    pub async fn give_back(self, shard: &Rc<Shard>) {
        let give_back = move |shard: Rc<Shard>| async move {
            let service = shard.get::<HalfMessages>();
            if self.was_discarded {
                service.passed.borrow_mut().discard(self.first);
            }
            service.give_back(self.claimed);
            Delivered::of(&shard).end(self.delivery);
        };
        shard.run_on(0, give_back).await;
    }
}
