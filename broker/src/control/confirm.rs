//! Lets a request that changes metadata or offsets wait for the commit log and the replicas, as a send does. Such
//! changes become records in the commit log (the state log), which `replication/state_log` writes.
use crate::control::Control;
use std::fmt::Display;
use std::rc::Rc;
use uringmq_broker_rules::config::FlushDiskType;
use uringmq_broker_shard::Shard;
use uringmq_broker_shard::appends::Receipt;
use uringmq_broker_shard::base::error::{BrokerError, stopping};
use uringmq_broker_shard::sharded::Remote;
use uringmq_broker_shard::writer::replicated::{Unreplicated, await_replicated};
use uringmq_broker_shard::writer::sync_log;
use uringmq_proto::codes::response as code;

/// Whether this broker shares its state log with other replicas. That is false on a lone master, and on one whose
/// slaves all poll its tables, as Apache's do.
pub(crate) fn is_replicated(shard: &Shard) -> bool {
    shard.is_replicated.get()
}

fn not_replicated(why: impl Display) -> BrokerError {
    let remark = format!("applied on this broker, but not replicated, so a failover may undo it: {why}");
    BrokerError::refused(code::FLUSH_SLAVE_TIMEOUT, remark)
}

/// Returns the client's error for a deletion that took effect in memory but could not be saved. A master that
/// replicates its state reports "applied, but not replicated".
pub(crate) fn unsaved(shard: &Shard, error: BrokerError) -> BrokerError {
    if shard.logs_state() && is_replicated(shard) { not_replicated(error) } else { error }
}

/// Whether a state change must await [`confirm`]: this master logs its state, or its lease has expired and it may
/// have been replaced. Otherwise `confirm` succeeds immediately.
pub(crate) fn is_needed(shard: &Shard) -> bool {
    shard.logs_state() || !shard.holds_lease()
}

/// Waits until all state changes so far, on every shard, are as safe as a message that got `SEND_OK`. May run on any
/// shard.
pub(crate) async fn confirm(control: &Remote<Control>) -> Result<(), BrokerError> {
    if control.shard.logs_state() {
        control.run(flush_and_wait).await.ok_or_else(stopping)?.map_err(not_replicated)?;
    }
    if control.shard.holds_lease() { Ok(()) } else { Err(not_replicated(Unreplicated::NoLease)) }
}

async fn flush_and_wait(control: &Control) -> Result<(), Unreplicated> {
    let shard = &control.shard;
    let queue = &control.log_queue;
    queue.flush().await;
    if queue.is_running() && !is_replicated(shard) {
        // If the log has no space, the change still holds: the logger retries, and the tables have their files.
        let is_sync = shard.config.borrow().flush_disk_type == FlushDiskType::SyncFlush;
        if is_sync && shard.marks.durable().0 < queue.logged_to() {
            sync_log(shard).await.map_err(|_| Unreplicated::NotWritten)?;
        }
        return Ok(());
    }
    if !queue.is_writable() {
        return Err(Unreplicated::NotWritten);
    }
    await_replicated(shard, queue.logged_to()).await
}

/// As [`confirm`], for a change that was appended as its own commit log record with `wait_durable` set. That append
/// already waited for the replicas, so only its result is checked.
pub(crate) fn check_receipt(shard: &Shard, receipt: Receipt) -> Result<(), BrokerError> {
    if is_replicated(shard) { check_message_receipt(receipt) } else { Ok(()) }
}

/// As [`check_receipt`], for a send-back or a recall. No poll makes up for their loss, so they need the replicas that a
/// send needs, also without a state log.
pub(crate) fn check_message_receipt(receipt: Receipt) -> Result<(), BrokerError> {
    if receipt.replicated { Ok(()) } else { Err(not_replicated(Unreplicated::Timeout)) }
}

pub(crate) async fn set_replicated(shard: &Rc<Shard>, is_replicated: bool) {
    shard.run_on_all(move |each| async move { each.set_replicated(is_replicated) }).await;
}
