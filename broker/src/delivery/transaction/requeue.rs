//! Stores a half message again: at the end of the half queue, or among the discarded ones. Runs on shard 0.
use super::{Transactions, first_store_ms};
use crate::control;
use crate::delivery::append::{self, CopyOf, NewCopy, NotStored, To};
use tracing::{error, warn};
use uringmq_broker_rules::copies::edits::Edits;
use uringmq_broker_rules::transaction::half::{OF_CHECKS, Requeue, first_offset, requeue_edits, unflagged};
use uringmq_broker_shard::appends::Receipt;
use uringmq_broker_shard::base::error::stopping;
use uringmq_proto::names;
use uringmq_proto::record::Record;
use uringmq_store::StoreError;

/// The new copy of a half message.
pub(super) struct Requeued {
    pub receipt: Receipt,
    pub properties: String,
}

/// Appends a copy of a half message to the half queue. Returns `None` if the message is obsolete or had to be
/// discarded.
pub(super) async fn requeue(
    transactions: &Transactions,
    half: &Record<'_>,
    how: Requeue,
) -> Result<Option<Requeued>, StoreError> {
    let edits = requeue_edits(half, how, first_store_ms(&transactions.shard, half));
    let source = CopyOf::Waiting(unflagged(half), names::TRANS_HALF_TOPIC);
    let why = match NewCopy::new(transactions.copies, source, To::Wait(names::TRANS_HALF_TOPIC, 0), edits) {
        Ok(copy) => {
            let receipt = copy.store().await?;
            transactions.ledger_mut().requeued(half.queue_offset as u64, receipt.queue_offset.0);
            return Ok(Some(Requeued { receipt, properties: copy.properties().to_owned() }));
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

/// Copies a half message to the system topic `to`, even if it names no valid destination.
async fn transfer(
    transactions: &Transactions,
    half: &Record<'_>,
    to: &'static str,
    edits: Edits,
) -> Result<(), StoreError> {
    let copy = NewCopy::new(transactions.copies, CopyOf::Queued(unflagged(half)), To::Wait(to, 0), edits);
    if let Some(copy) = append::unless_obsolete(copy)? {
        copy.store().await?;
    }
    Ok(())
}

/// Moves a half message to `TRANS_CHECK_MAX_TIME_TOPIC`, where operators can inspect it and [`resume`] its checks.
pub(super) async fn discard(transactions: &Transactions, half: &Record<'_>, why: &str) -> Result<(), StoreError> {
    let (offset, phy) = (half.queue_offset, half.phy_offset);
    warn!(offset, phy, properties = half.properties, why, "discarding half message");
    transactions.ledger_mut().discard(first_offset(half));
    if let Err(e) = control::ensure_saved_topic(transactions.control.local(), names::TRANS_CHECK_MAX_TIME_TOPIC).await {
        error!(error = %e, "failed to create the topic for discarded half messages");
        return Err(stopping());
    }
    let mut edits = Edits::removing(&[]);
    edits.keep_if_they_fit(OF_CHECKS);
    transfer(transactions, half, names::TRANS_CHECK_MAX_TIME_TOPIC, edits).await?;
    transactions.totals.add_discarded();
    Ok(())
}

/// Puts a discarded half message back into the half queue, with its check count reset.
pub(crate) async fn resume(transactions: &Transactions, half: &Record<'_>) -> Result<(), StoreError> {
    transfer(transactions, half, names::TRANS_HALF_TOPIC, Edits::removing(OF_CHECKS)).await
}
