//! Ensures that only one request at a time commits or rolls back a transaction. Shard 0 grants the claim and records
//! the outcome; the connection's shard stores the committed message.
//!
//! Each transaction check stores an open half message again at the end of the half queue, so one transaction can have
//! several records. It is identified by `first`, the queue offset of the original one. A transaction that the checks
//! have discarded can still be committed late, once.
use super::{Transactions, flush_ops, op_search};
use std::time::Duration;
use uringmq_broker_rules::copies::deliveries::Ticket;
use uringmq_broker_rules::transaction::half::first_offset;
use uringmq_broker_rules::transaction::halves::Claim;
use uringmq_broker_rules::transaction::ledger::Grant;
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
    transactions.ledger_mut().close();
    poll::until(CLOSE_WAIT, || transactions.delivered.is_idle()).await;
    let _lock = timeout(CLOSE_WAIT, Box::pin(transactions.scan_lock.take())).await;
    flush_ops(transactions).await
}

/// An exclusive claim to end a transaction. The holder must call `finish` or `give_back`.
pub(crate) struct Ending {
    grant: Grant,
    /// The ticket of this commit among the deliveries in progress, for which a shutdown and the state log wait.
    delivery: Ticket,
}

impl Ending {
    /// Reserves the transaction of `half` for one commit or rollback. The inner error means that it is already ended,
    /// or is being ended by another request.
    pub(crate) async fn claim(
        transactions: &Transactions,
        half: &Record<'_>,
    ) -> Result<Result<Self, Claim>, StoreError> {
        let first = first_offset(half);
        let named = half.queue_offset as u64;
        let phy = PhyOffset(half.phy_offset as u64);
        let asked = transactions.shards.run_on(0, move |transactions| async move {
            if transactions.ledger().is_closed() {
                return None;
            }
            let granted = transactions.ledger_mut().claim(first, named, |offset| transactions.was_forwarded(offset));
            let grant = match granted {
                Ok(grant) => grant,
                Err(claim) => return Some(Err(claim)),
            };
            let delivery = transactions.delivered.begin();
            // If the search fails, a duplicate is better than a lost commit.
            if grant.was_discarded()
                && Box::pin(op_search::has_ended(&transactions.shard, first, phy)).await.unwrap_or(false)
            {
                transactions.delivered.end(delivery);
                return Some(Err(Claim::Past));
            }
            Some(Ok(Ending { grant, delivery }))
        });
        asked.await.flatten().ok_or_else(stopping)
    }

    /// See [`Grant::was_discarded`].
    pub(crate) fn was_discarded(&self) -> bool {
        self.grant.was_discarded()
    }

    /// Marks the transaction as ended, without waiting. Shard 0 applies this before any later message from this shard.
    pub(crate) fn finish(self, transactions: &Transactions) {
        transactions.shards.spawn_on(0, move |transactions| async move {
            let is_late = self.was_discarded();
            transactions.delivered.half_finished(self.grant.first());
            transactions.ledger_mut().finish(self.grant);
            let op_bytes = transactions.shard.config.borrow().transaction_op_bytes;
            if !is_late && transactions.ledger().fills_op(op_bytes) {
                transactions.ops.write_soon();
            }
            transactions.delivered.end(self.delivery);
        });
    }

    /// Leaves the transaction as it was before the claim, because its commit could not be stored.
    pub(crate) async fn give_back(self, transactions: &Transactions) {
        let give_back = move |transactions: &'static Transactions| async move {
            transactions.ledger_mut().give_back(self.grant);
            transactions.delivered.end(self.delivery);
        };
        transactions.shards.run_on(0, give_back).await;
    }
}
