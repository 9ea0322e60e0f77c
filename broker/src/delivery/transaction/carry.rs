//! Copies the half messages that await a commit or rollback out of an expiring segment. They are requeued as for a
//! check, but their check count stays the same. Op messages need no copies, because each is newer than the half
//! messages that it lists, and so is not deleted before them.
//!
//! Runs on shard 0, and advances the same scan of the half queue as the checks do, under their `scan_lock`. An entry is
//! *claimed* while its commit or rollback is in progress, and *settled* once it has ended or has a newer copy.
use super::requeue::requeue;
use super::{Transactions, advance_scan, flush_ops, queue_of};
use crate::delivery::carry::{Expiring, Mode, Tally, batch_len};
use crate::delivery::system_queue;
use futures_util::future::join_all;
use std::time::Duration;
use uringmq_broker_rules::transaction::half::{Requeue, half_in};
use uringmq_broker_rules::transaction::halves::State;
use uringmq_proto::names;
use uringmq_proto::queue_entry::Entry;
use uringmq_proto::types::{PhyOffset, QueueKey};
use uringmq_store::StoreError;

/// How many times to look for the queue entry of a copy that was just stored and may not be dispatched yet.
const ENTRY_TRIES: u32 = 300;
const ENTRY_PAUSE: Duration = Duration::from_millis(10);

/// Copies or counts, as `segment.mode` says, the half messages that wait in the segment.
pub(crate) async fn carry(transactions: &Transactions, segment: Expiring, tally: &mut Tally) -> Result<(), StoreError> {
    let shard = &transactions.shard;
    let key = queue_of(shard, names::TRANS_HALF_TOPIC)?.key;
    let count_waiting = |from| {
        system_queue::count_expiring(shard, key, from, segment, |offset| {
            transactions.ledger().halves().state(offset) != State::Settled
        })
    };
    if shard.is_slave() {
        // A slave knows only how far its master's transaction checks have got, so it counts all later half messages as
        // pending.
        let checked_to = system_queue::stored_progress(shard, key, names::TRANS_CONSUMER).await?;
        tally.left += count_waiting(checked_to).await?;
        return Ok(());
    }
    let scan_offset = || transactions.ledger().halves().next();
    if segment.mode == Mode::Copy && count_waiting(scan_offset()).await? > 0 {
        let _lock = transactions.scan_lock.take().await;
        let copied = copy_segment(transactions, key, segment.end, tally).await;
        // If a transaction ended while its half message was being copied, an op message must list the copy too.
        // Otherwise a restart would take the copy for a pending transaction. A failure may have left copies too.
        let flushed = flush_ops(transactions).await;
        copied.and(flushed)?;
    }
    tally.left += count_waiting(scan_offset()).await?;
    // The segment can be deleted at any moment from here on, so `copy_of_expired` treats its records as expired.
    transactions.ledger_mut().carried(segment.end.0);
    Ok(())
}

/// Copies the half messages that wait before the log offset `end`, and advances the scan past them. Stops early if an
/// entry stays claimed, or shutdown begins.
async fn copy_segment(
    transactions: &Transactions,
    key: QueueKey,
    end: PhyOffset,
    tally: &mut Tally,
) -> Result<(), StoreError> {
    loop {
        let scan_offset = transactions.ledger().halves().next();
        // The batch starts after `scan_offset` if retention has already deleted the entries in between.
        let (batch_start, mut entries) = system_queue::step_below(&transactions.shard, key, scan_offset, end).await?;
        entries.truncate(batch_len(entries.iter().map(|entry| entry.bytes)));
        copy_batch(transactions, batch_start, &entries, tally).await?;
        let batch_end = batch_start + entries.len() as u64;
        let has_passed_batch = advance_scan(transactions, scan_offset..batch_end).await;
        if !has_passed_batch || entries.is_empty() {
            return Ok(());
        }
    }
}

/// Copies the half messages that wait among `entries`, which begin at the queue offset `batch_start`.
async fn copy_batch(
    transactions: &Transactions,
    batch_start: u64,
    entries: &[Entry],
    tally: &mut Tally,
) -> Result<(), StoreError> {
    let state = |offset| transactions.ledger().halves().state(offset);
    // A half message whose commit or rollback is in progress is copied too, because that operation may fail.
    // One that an acting slave has sent to another master is not.
    let waits = |offset| state(offset) != State::Settled && !transactions.was_forwarded(offset);
    let to_read = (batch_start..).zip(entries).filter(|(offset, entry)| !entry.is_hole() && waits(*offset));
    let places = to_read.map(|(_, entry)| (entry.phy, entry.bytes));
    let records = system_queue::read_in_order(&transactions.shard, places).await?;
    // A transaction can have ended during the reads, so ask again.
    let halves = records.iter().filter_map(|bytes| half_in(bytes));
    let to_copy: Vec<_> = halves.filter(|half| waits(half.queue_offset as u64)).collect();
    let copies = join_all(to_copy.iter().map(|half| requeue(transactions, half, Requeue::WithoutCheck))).await;
    for (half, copy) in to_copy.iter().zip(copies) {
        if copy?.is_some() {
            tally.add_copy(half.bytes);
        }
    }
    Ok(())
}

/// The newest copy of the half message with this queue offset, if its record at the log offset `phy` has expired. Both
/// numbers come from a producer's request to end the transaction.
pub(crate) async fn copy_of_expired(
    transactions: &Transactions,
    offset: i64,
    phy: i64,
) -> Result<Option<Vec<u8>>, StoreError> {
    let shard = &transactions.shard;
    let (Ok(offset), Ok(phy)) = (u64::try_from(offset), u64::try_from(phy)) else { return Ok(None) };
    for _ in 0..ENTRY_TRIES {
        let Some(newest) = transactions.ledger().copy_of_expired(offset, phy, shard.marks.min().0) else { break };
        let key = queue_of(shard, names::TRANS_HALF_TOPIC)?.key;
        if let Some(entry) = system_queue::step(shard, key, newest).await?.into_entries().first() {
            return shard.stored_record(entry.phy, entry.bytes).await;
        }
        shard.sleep(ENTRY_PAUSE).await;
    }
    Ok(None)
}
