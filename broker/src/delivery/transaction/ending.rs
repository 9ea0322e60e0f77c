//! Ensures that only one request at a time commits or rolls back a transaction. Shard 0 grants the claim and records
//! the outcome; the connection's shard stores the committed message.
//!
//! Each transaction check stores an open half message again at the end of the half queue, so one transaction can have
//! several records. It is identified by `first`, the queue offset of the original one. A transaction that the checks
//! have discarded can still be committed late, once.
use super::halves::Claim;
use super::{Transactions, first_offset, flush_ops, has_escaped, op_search};
use crate::delivery::delivered;
use std::time::Duration;
use uringmq_broker_shard::base::error::stopping;
use uringmq_broker_shard::base::poll;
use uringmq_proto::record::Record;
use uringmq_proto::types::PhyOffset;
use uringmq_runtime::timeout;
use uringmq_store::StoreError;

/// How long a shutdown waits for the commits and deliveries in progress, and then for the check scan.
const CLOSE_WAIT: Duration = Duration::from_secs(5);

/// Lets the commits, rollbacks and check scan in progress finish, and writes their op messages, so that a clean restart
/// commits no transaction twice. Later requests fail, and are settled by a check. Call before the writer stops.
pub(crate) async fn close(transactions: &Transactions) -> Result<(), StoreError> {
    transactions.is_closed.set(true);
    poll::until(CLOSE_WAIT, || transactions.delivered.is_idle()).await;
    let _turn = timeout(CLOSE_WAIT, Box::pin(transactions.scan_lock.take())).await;
    flush_ops(transactions).await
}

/// An exclusive claim to end a transaction. The holder must call `finish` or `give_back`.
pub(crate) struct Ending {
    /// The half queue offset at which the message was first stored. `claimed` is the offset that was reserved for this
    /// commit or rollback: either `first`, or that of a requeued copy.
    first: u64,
    claimed: u64,
    /// The periodic transaction check has given up on the half message and discarded it, or may have done so.
    pub was_discarded: bool,
    /// The ticket of this commit among the deliveries in progress, for which a shutdown and the state log wait.
    delivery: usize,
}

impl Ending {
    /// Reserves the transaction of `half` for one commit or rollback. The inner error means that it is already ended,
    /// or is being ended by another request.
    pub(crate) async fn claim(
        transactions: &Transactions,
        half: &Record<'_>,
    ) -> Result<Result<Self, Claim>, StoreError> {
        let first = first_offset(half);
        let own = half.queue_offset as u64;
        let phy = PhyOffset(half.phy_offset as u64);
        let asked = transactions.shards.run_on(0, move |transactions| async move {
            if transactions.is_closed.get() {
                return None;
            }
            // If the half message was requeued again after this record, identify it by its original offset. That offset
            // always maps to the newest copy, whereas the offsets of intermediate copies may have been forgotten.
            let claimed = if transactions.halves.borrow().newest(first) > own { first } else { own };
            let claim = if has_escaped(transactions, claimed) { Claim::Ended } else { transactions.claim(claimed) };
            let was_discarded = claim == Claim::Past && transactions.passed.borrow_mut().reclaim(first);
            if claim != Claim::Open && !was_discarded {
                return Some(Err(claim));
            }
            let delivery = transactions.delivered.begin();
            // If the search fails, a duplicate is better than a lost commit.
            if was_discarded && Box::pin(op_search::has_ended(&transactions.shard, first, phy)).await.unwrap_or(false) {
                transactions.delivered.end(delivery);
                return Some(Err(claim));
            }
            Some(Ok(Ending { first, claimed, was_discarded, delivery }))
        });
        asked.await.flatten().ok_or_else(stopping)
    }

    /// Marks the transaction as ended, without waiting. Shard 0 applies this before any later message from this shard.
    pub(crate) fn finish(self, transactions: &Transactions) {
        transactions.shards.spawn_on(0, move |transactions| async move {
            delivered::half_finished(transactions.delivered, self.first);
            if self.was_discarded || transactions.halves.borrow().newest(self.claimed) != self.first {
                transactions.halves.borrow_mut().list_original(self.first);
            }
            if !self.was_discarded {
                // The periodic check may have discarded the message meanwhile. Clear that mark, or a repeated commit
                // would store the message a second time.
                transactions.passed.borrow_mut().reclaim(self.first);
                transactions.end(self.claimed, transactions.shard.config.borrow().transaction_op_bytes);
            }
            transactions.delivered.end(self.delivery);
        });
    }

    /// Leaves the transaction as it was before the claim, because its commit could not be stored.
    pub(crate) async fn give_back(self, transactions: &Transactions) {
        let give_back = move |transactions: &'static Transactions| async move {
            if self.was_discarded {
                transactions.passed.borrow_mut().discard(self.first);
            }
            transactions.give_back(self.claimed);
            transactions.delivered.end(self.delivery);
        };
        transactions.shards.run_on(0, give_back).await;
    }
}
