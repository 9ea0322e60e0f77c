//! The check scan. Each pass walks the half queue, asks the policy what is due for each open half message, and does it.
//! It takes the queue in batches, whose copies share their writes. Runs on a master's shard 0.
use super::producers::{lacks_producer, record_missed_check, send_check};
use super::requeue::{discard, requeue};
use super::{Queue, Transactions, advance_scan, age_ms, policy_of, queue_of};
use crate::delivery::append;
use crate::delivery::carry::batch_len;
use crate::delivery::system_queue::{self, Step};
use futures_util::future::join_all;
use std::time::Duration;
use tracing::warn;
use uringmq_broker_rules::transaction::half::{Requeue, half_in};
use uringmq_broker_rules::transaction::halves::State;
use uringmq_broker_rules::transaction::ledger::Progress;
use uringmq_broker_rules::transaction::lookahead::Lookahead;
use uringmq_broker_rules::transaction::policy::{CheckAction, Policy, action_for, is_long_undecided};
use uringmq_broker_shard::base::error::stopping;
use uringmq_broker_shard::periodic::Task;
use uringmq_broker_shard::queue_info::bounds;
use uringmq_proto::names;
use uringmq_proto::queue_entry::Entry;
use uringmq_proto::record::Record;
use uringmq_proto::types::QueueKey;
use uringmq_runtime::yield_to_io;
use uringmq_store::StoreError;

pub(super) async fn check_periodically(transactions: &Transactions) {
    let shard = &transactions.shard;
    let pause = || Duration::from_millis(shard.config.borrow().transaction_check_ms.max(1));
    shard.sleep(pause()).await; // lets producers reconnect before they are asked
    shard.every(Task::CheckTransactions, pause, async || check(transactions).await).await;
}

/// Asks producers about their open transactions. A failed pass keeps its progress, and the next one resumes it.
async fn check(transactions: &Transactions) -> Result<(), StoreError> {
    transactions.totals.add_pass();
    let passed = pass(transactions).await;
    transactions.stuck.report(&transactions.shard);
    let saved = save_progress(transactions).await;
    passed.and(saved)
}

/// Commits the transaction service's consumer offsets on the half and op queues.
async fn save_progress(transactions: &Transactions) -> Result<(), StoreError> {
    let Progress { half, op } = transactions.ledger_mut().progress();
    for (topic, offset) in [(names::TRANS_HALF_TOPIC, half), (names::TRANS_OP_HALF_TOPIC, op)] {
        let Queue { owner, key, .. } = queue_of(&transactions.shard, topic)?;
        let commit = transactions.shard.run_on(owner, move |owner| async move {
            // Do not create a consumer offset for an unused queue.
            if offset > 0 {
                owner.offsets.commit(key, names::TRANS_CONSUMER, offset as i64);
            }
        });
        commit.await.ok_or_else(stopping)?;
    }
    Ok(())
}

/// Runs one check pass over the half queue, from where the last pass stopped to the queue's end as of this call.
async fn pass(transactions: &Transactions) -> Result<(), StoreError> {
    let shard = &transactions.shard;
    let Queue { owner, key, .. } = queue_of(shard, names::TRANS_HALF_TOPIC)?;
    let end = shard.run_on(owner, move |owner| async move { bounds(&owner, key).1 }).await.ok_or_else(stopping)?;
    let _lock = transactions.scan_lock.take().await;
    if can_skip_pass(transactions, key).await? {
        return Ok(());
    }
    loop {
        let offset = transactions.ledger().halves().next();
        let mut entries = match system_queue::step(shard, key, offset).await? {
            Step::Entries(entries) if !entries.is_empty() => entries,
            // Retention has deleted the entries before `first`.
            Step::Outside(first) if first > offset => {
                if (offset..first).any(|gone| transactions.ledger().halves().state(gone) != State::Settled) {
                    warn!(from = offset, to = first, "half messages were removed with the oldest log files");
                }
                for gone in offset..first {
                    let has_advanced = transactions.ledger_mut().try_advance_scan(gone);
                    if !has_advanced {
                        return Ok(());
                    }
                }
                continue;
            }
            _ => return Ok(()),
        };
        entries.truncate(end.saturating_sub(offset) as usize);
        let mut start = offset;
        let mut rest = entries.as_slice();
        while !rest.is_empty() {
            let (batch, later) = rest.split_at(batch_len(rest.iter().map(|entry| entry.bytes)));
            if shard.stopping.is_closed() {
                return Ok(());
            }
            let has_passed_batch = pass_batch(transactions, start, batch).await?;
            if !has_passed_batch {
                return Ok(());
            }
            start += batch.len() as u64;
            rest = later;
        }
        if start >= end {
            return Ok(());
        }
    }
}

/// Whether a pass would do nothing but copy half messages that rest, are held or have no connected producer. These can
/// wait for days, so they are left in place until a later half message needs processing. Like a pass, this records the
/// stuck transactions that it sees, for the findings.
async fn can_skip_pass(transactions: &Transactions, key: QueueKey) -> Result<bool, StoreError> {
    let shard = &transactions.shard;
    let policy = policy_of(shard);
    let mut offset = transactions.ledger().halves().next();
    let mut ahead = Lookahead::default();
    let scan_offset = offset;
    while !shard.stopping.is_closed() {
        let entries = system_queue::step(shard, key, offset).await?.into_entries();
        if entries.is_empty() {
            break;
        }
        for entry in &entries {
            if entry.is_hole() || transactions.ledger().halves().state(offset) != State::Open {
                ahead.add_settled();
                if ahead.is_worth_a_pass() {
                    return Ok(false);
                }
            } else {
                ahead.add_open();
                let bytes = shard.stored_record(entry.phy, entry.bytes).await?;
                let Some(half) = bytes.as_deref().and_then(half_in) else { return Ok(false) };
                match decide_and_record(transactions, &half, &policy) {
                    // A pass would stop here, having done nothing else.
                    CheckAction::Wait => return Ok(true),
                    _ if append::is_held(shard, &half) => {}
                    CheckAction::Rest if !append::is_orphan(shard, &half) => {}
                    CheckAction::Check if lacks_producer(transactions, &half) => {
                        record_missed_check(transactions, &half);
                        if append::is_orphan(shard, &half) {
                            return Ok(false);
                        }
                    }
                    _ => return Ok(false),
                }
            }
            offset += 1;
        }
        yield_to_io().await;
    }
    // If nothing could be read, the offset may be outside the queue, which a pass corrects.
    Ok(offset > scan_offset)
}

/// What is due for an open half message. One that many checks have not decided is remembered for a finding.
fn decide_and_record(transactions: &Transactions, half: &Record<'_>, policy: &Policy) -> CheckAction {
    let action = action_for(half, age_ms(&transactions.shard, half), policy);
    if is_long_undecided(half) && !matches!(action, CheckAction::Discard(_)) {
        transactions.stuck.add_undecided(half);
    }
    action
}

/// What a pass does with an entry of the half queue that it may move past.
enum Work<'a> {
    Skip,
    Requeue(Record<'a>),
    Check(Record<'a>),
    Discard(Record<'a>, &'static str),
}

/// Does what is due for `entries`, which begin at the queue offset `start`, and advances the scan. Returns whether the
/// scan has passed them all.
async fn pass_batch(transactions: &Transactions, start: u64, entries: &[Entry]) -> Result<bool, StoreError> {
    let shard = &transactions.shard;
    let mut records = Vec::with_capacity(entries.len());
    for (offset, entry) in (start..).zip(entries) {
        // A claimed entry is read too, because it is open again if its commit or rollback fails.
        let is_needed = !entry.is_hole() && transactions.ledger().halves().state(offset) != State::Settled;
        records.push(if is_needed { shard.stored_record(entry.phy, entry.bytes).await? } else { None });
    }
    let policy = policy_of(shard);
    let planned = (start..).zip(entries).zip(&records).map_while(|((offset, entry), bytes)| {
        plan(transactions, offset, entry, bytes.as_deref().and_then(half_in), &policy)
    });
    let works = Vec::from_iter(planned);
    let outcomes = join_all(works.iter().map(|work| perform(transactions, work))).await;
    // The scan stops at the first failure. A later half message whose copy was stored is settled, and is not repeated.
    let done = outcomes.iter().take_while(|outcome| outcome.is_ok()).count();
    let has_advanced = advance_scan(transactions, start..start + done as u64).await;
    outcomes.into_iter().collect::<Result<(), _>>()?;
    Ok(has_advanced && done == entries.len())
}

/// Decides on one entry, whose record is `half`. Returns `None` if the pass must stop before it.
fn plan<'a>(
    transactions: &Transactions,
    offset: u64,
    entry: &Entry,
    half: Option<Record<'a>>,
    policy: &Policy,
) -> Option<Work<'a>> {
    let shard = &transactions.shard;
    if entry.is_hole() {
        return Some(Work::Skip);
    }
    let state = transactions.ledger().halves().state(offset);
    match state {
        State::Settled => return Some(Work::Skip),
        State::Claimed => return None,
        State::Open if transactions.was_forwarded(offset) => return Some(Work::Skip),
        State::Open => {}
    }
    let Some(half) = half else {
        warn!(offset, phy = %entry.phy, "half message is missing or corrupt; skipping it");
        return Some(Work::Skip);
    };
    // A held message can be an orphan too, so this test comes first. It is neither checked nor discarded.
    if append::is_held(shard, &half) {
        return Some(Work::Requeue(half));
    }
    if append::is_orphan(shard, &half) {
        return Some(Work::Skip);
    }
    match decide_and_record(transactions, &half, policy) {
        CheckAction::Wait => None,
        CheckAction::Check if lacks_producer(transactions, &half) => {
            record_missed_check(transactions, &half);
            Some(Work::Requeue(half))
        }
        CheckAction::Check => Some(Work::Check(half)),
        CheckAction::Immune | CheckAction::Rest => Some(Work::Requeue(half)),
        CheckAction::Discard(why) => Some(Work::Discard(half, why)),
    }
}

async fn perform(transactions: &Transactions, work: &Work<'_>) -> Result<(), StoreError> {
    match work {
        Work::Skip => Ok(()),
        Work::Requeue(half) => requeue(transactions, half, Requeue::WithoutCheck).await.map(drop),
        Work::Check(half) => {
            // The request names the copy, so that is stored first. The transaction can end meanwhile.
            if let Some(copy) = requeue(transactions, half, Requeue::ForCheck).await?
                && transactions.ledger().halves().state(copy.receipt.queue_offset.0) == State::Open
            {
                send_check(transactions, half, &copy.properties, &copy.receipt);
            }
            Ok(())
        }
        Work::Discard(half, why) => discard(transactions, half, why).await,
    }
}
