//! Records ended transactions in op messages, many in each. Runs on shard 0.
use super::{Transactions, queue_of};
use crate::delivery::append;
use futures_lite::future;
use std::cell::Cell;
use std::time::Duration;
use uringmq_base::wake::Event;
use uringmq_broker_rules::transaction::op::{op_body, op_properties};
use uringmq_broker_shard::appends::NewMessage;
use uringmq_broker_shard::periodic::Task;
use uringmq_proto::names;
use uringmq_store::StoreError;

/// The pause before a failed write of op messages is retried.
const RETRY: Duration = Duration::from_secs(1);

#[derive(Default)]
pub(super) struct OpWriter {
    /// Set when an op message must not wait for the end of the interval.
    due: Event,
    /// The offset in the state log's queue from which a new master must read to find the transactions that have ended
    /// but have no op message yet.
    lists_from: Cell<u64>,
}

impl OpWriter {
    pub(super) fn write_soon(&self) {
        self.due.set();
    }
}

/// Writes an op message whenever one is full, and otherwise every `transactionOpBatchInterval`.
pub(super) async fn write_periodically(transactions: &Transactions) {
    let shard = &transactions.shard;
    while !shard.stopping.is_closed() {
        let period = Duration::from_millis(shard.config.borrow().transaction_op_batch_ms.max(1));
        future::or(shard.sleep(period), transactions.ops.due.wait()).await;
        let flushed = flush_ops(transactions).await;
        shard.report(Task::WriteOpMessages, &flushed);
        if flushed.is_err() {
            shard.sleep(RETRY).await;
        }
    }
}

/// Writes op messages for all transactions ended so far.
pub(crate) async fn flush_ops(transactions: &Transactions) -> Result<(), StoreError> {
    let bytes = transactions.shard.config.borrow().transaction_op_bytes;
    // The state log lists ended transactions too, for a new master that lacks their op messages. All that it has listed
    // by now have ended, so those lists are not needed once this flush is complete.
    let next_list = transactions.delivered.next_list();
    loop {
        let offsets = transactions.ledger_mut().next_op(bytes);
        if offsets.is_empty() {
            set_lists_from(transactions, next_list);
            return Ok(());
        }
        match store_op(transactions, &op_body(&offsets)).await {
            Ok(at) => transactions.ledger_mut().op_written(at, &offsets),
            Err(e) => {
                transactions.ledger_mut().op_failed(offsets);
                return Err(e);
            }
        }
    }
}

pub(crate) fn lists_from(transactions: &Transactions) -> u64 {
    transactions.ops.lists_from.get()
}

pub(crate) fn set_lists_from(transactions: &Transactions, offset: u64) {
    transactions.ops.lists_from.set(offset);
}

async fn store_op(transactions: &Transactions, body: &str) -> Result<u64, StoreError> {
    let topic = queue_of(&transactions.shard, names::TRANS_OP_HALF_TOPIC)?.topic;
    let properties = op_properties();
    let op = NewMessage::own(&transactions.shard, &topic, &properties, body.as_bytes());
    append::store(transactions.copies, op).await.map(|receipt| receipt.queue_offset.0)
}
