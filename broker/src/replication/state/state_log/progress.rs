//! Logs the progress of timers, delay levels and transactions, and gives it to a starting master.
//!
//! A new master must not deliver a message again. The progress says how far each service has come. *Lists*, which are
//! [`Entry::Finished`] entries, name the messages that were delivered ahead of it. Deliveries since the last list are
//! *unlisted*, and are found by a scan of the commit log. *Unsettled* are the ranges of the log in which timers wait.
use super::StateLog;
use super::entry::{self, Entry, Progress, push_rows};
use crate::delivery::carry::batch_len;
use crate::delivery::timer::progress as timers;
use crate::delivery::timer::{check_of, unsettled};
use crate::delivery::{system_queue, transaction};
use std::sync::Arc;
use tracing::warn;
use uringmq_broker_rules::copies::deliveries::Finished;
use uringmq_broker_rules::copies::deliveries::source_of;
use uringmq_broker_rules::state_log::lines::{Assembler, Lines};
use uringmq_broker_rules::timer::progress::TimerProgress;
use uringmq_broker_rules::transaction::half::{first_offset, half_in};
use uringmq_broker_shard::Shard;
use uringmq_proto::message::sys_flag;
use uringmq_proto::record::{self, Found};
use uringmq_proto::types::PhyOffset;
use uringmq_store::StoreError;

/// Delivery progress is logged again, even if unchanged, whenever the commit log has grown by this many bytes. This
/// bounds a new master's scan for deliveries, which starts at the last progress entry.
const SCAN_BYTES: u64 = 4 << 20;

/// Appends to `lines` the timer, delayed and half messages that were completed since the last call, and then the
/// progress of their services. Returns that progress, or `None` if nothing needs to be logged since `last`.
pub(super) async fn collect(state_log: &StateLog, last: Option<&Progress>, lines: &mut Lines) -> Option<Progress> {
    let (Finished { records, halves }, listed_to) = state_log.delivered.take_unlogged();
    let delays = state_log.delay.progress();
    let timers = timers::current(state_log.timers);
    let unsettled = unsettled::current(state_log.timers);
    let is_unsettled_logged = last.is_some_and(|last| last.unsettled == unsettled);
    let lists_from =
        transaction::lists_from(state_log.transactions).min(timers.map_or(u64::MAX, |timers| timers.lists_from));
    let is_known = |last: &Progress| {
        let check = |timers: Option<TimerProgress>| timers.map(check_of);
        is_unsettled_logged
            && last.delays == delays
            && check(last.timers) == check(timers)
            && listed_to < last.listed_to + SCAN_BYTES
    };
    // An unused store stays empty, so that it can still become a slave's or be restored from the tier.
    let is_unused = listed_to == 0 && lines.is_empty();
    if records.is_empty() && halves.is_empty() && last.map_or(is_unused, is_known) {
        return None;
    }
    push_rows(lines, records.into_iter(), |records| Entry::Finished(Finished { records, halves: Vec::new() })).await;
    push_rows(lines, halves.into_iter(), |halves| Entry::Finished(Finished { halves, records: Vec::new() })).await;
    let progress = Progress { delays, timers, unsettled, keeps_unsettled: false, lists_from, listed_to };
    let mut logged = progress.clone();
    if is_unsettled_logged && !logged.unsettled.is_unknown() {
        logged.unsettled = Arc::default();
        logged.keeps_unsettled = true;
    }
    lines.push(&Entry::Progress(logged));
    Some(progress)
}

/// Restores the logged progress of timers and transactions, and the finished deliveries. Call it before a master's
/// delivery services start.
pub(super) async fn inherit(state_log: &StateLog, progress: &Progress, is_promoted: bool) -> Result<(), StoreError> {
    if let Some(of_timers) = progress.timers {
        timers::inherit(state_log.timers, of_timers, is_promoted).await?;
        unsettled::inherit(state_log.timers, progress.unsettled.clone());
    }
    transaction::set_lists_from(state_log.transactions, progress.lists_from);
    inherit_lists(state_log, progress.lists_from).await?;
    state_log.delivered.inherit_unlisted(find_unlisted(&state_log.shard, PhyOffset(progress.listed_to)).await?);
    Ok(())
}

async fn inherit_lists(state_log: &StateLog, mut from: u64) -> Result<(), StoreError> {
    let shard = &state_log.shard;
    let Some(key) = entry::queue(shard) else { return Ok(()) };
    let mut assembler = Assembler::default();
    loop {
        let (first, mut places) = system_queue::step_below(shard, key, from, shard.marks.readable()).await?;
        if places.is_empty() {
            return Ok(());
        }
        places.truncate(batch_len(places.iter().map(|place| place.bytes)));
        from = first + places.len() as u64;
        for bytes in system_queue::logged_records_of(shard, &places).await {
            let bytes = bytes?.unwrap_or_default();
            let Ok(Found::Record(record)) = record::parse(&bytes, false) else { continue };
            for entry in entry::decode(&mut assembler, &record).await {
                if let Entry::Finished(finished) = entry {
                    state_log.delivered.inherit(&finished);
                }
            }
        }
    }
}

/// Scans the commit log from `from` for deliveries and transaction commits. Returns the timer, delayed and half
/// messages that they came from.
async fn find_unlisted(shard: &Shard, from: PhyOffset) -> Result<Finished, StoreError> {
    let mut finished = Finished::default();
    let mut committed = Vec::new();
    let scan = shard.scan_log(from, |record| {
        let is_commit = record.sys_flag & sys_flag::TRANSACTION_MASK == sys_flag::TRANSACTION_COMMIT;
        match source_of(record) {
            Some(source) => finished.records.push(source),
            // A commit's prepared transaction offset points to its half message. Skip later copies of a committed
            // message, which keep the commit flag but have an offset of 0.
            None if is_commit && record.prepared_transaction_offset > 0 => {
                committed.push(PhyOffset(record.prepared_transaction_offset as u64));
            }
            None => {}
        }
    });
    if let Err(error) = scan.await {
        warn!(%error, "failed to read the end of the commit log; its deliveries may be repeated");
    }
    for phy in committed {
        let bytes = shard.stored_record(phy, 0).await?.unwrap_or_default();
        finished.halves.extend(half_in(&bytes).map(|half| first_offset(&half)));
    }
    Ok(finished)
}
