//! Truncates a slave's log where it has diverged from its master's. Two logs with a common origin have identical
//! records up to some offset and different ones after it. `slave.rs` calls one of two entry points:
//!
//! - [`cut_at`] if the epochs of controller mode have shown that offset. Records that the whole SyncStateSet had
//!   confirmed are removed only if `slaveTruncateBytesMax` allows it. Others are removed without a limit.
//! - [`settle`] if `agree.rs` has found a mismatch. Apache's default HA protocol cannot compare logs, so a binary
//!   search asks the master's broker port for single records. Any record may have been acknowledged, so the limit
//!   applies to all of them.
//!
//! A running broker does not truncate. It copies the bytes to a file, saves an *order*
//! ([`uringmq_store::recovery::cut`]), and restarts, and recovery carries the order out.
//!
//! An incomplete record does not count as a record: it is truncated regardless of the limit, as it would be at startup.
//! A log that shares no record with the master's belongs to another broker and is left untouched.
use crate::control::registration::Master;
use crate::replication::log_copy::LogCopy;
use crate::replication::peers::agree::{Bounds, CURE, Disagreement, MasterLogClient};
use std::cell::{Cell, RefCell};
use std::mem::Discriminant;
use std::ops::Range;
use std::rc::Rc;
use std::time::{Duration, Instant};
use tracing::{info, warn};
use uringmq_broker_rules::replication::truncation::{Divergence, EpochCut};
use uringmq_broker_shard::LogReader;
use uringmq_broker_shard::Shard;
use uringmq_broker_shard::base::store_settings::StoreSettings;
use uringmq_proto::types::PhyOffset;
use uringmq_store::StoreError;
use uringmq_store::derived::dispatch;
use uringmq_store::recovery::cut::{self, CutOrder};

/// The bytes read from the local log at once. A larger record is read whole.
const READ_BYTES: usize = 1 << 20;
const READ_CACHE_BYTES: usize = 4 << 20;
/// The first search within a segment samples one record per this many bytes.
const STEP_BYTES: u64 = 64 << 10;
/// How long the result of a search for the divergence point is reused.
const SEARCH_TTL: Duration = Duration::from_secs(60);
/// The size to pass to `read_record` if only a record's offset is known.
const UNKNOWN_SIZE: u32 = 0;

/// The slave reconnects about once a second, and meets the same divergence each time. These results spare it the reads.
#[derive(Default)]
pub(crate) struct Truncation {
    last_search: RefCell<Option<CachedSearch>>,
    /// The last cut that [`cut_at`] refused.
    last_refused: Cell<Option<EpochCut>>,
}

/// The last result of [`settle`], with what it depended on.
struct CachedSearch {
    mismatch: Discriminant<Disagreement>,
    own_end: u64,
    bytes_max: u64,
    finished: Instant,
    verdict: String,
}

/// Handles a mismatch between the master's log and this one, which ends at `own_end`. If truncation resolves it and is
/// allowed, orders the truncation and requests a restart. Always returns the error to report, which is `Settled` if the
/// mismatch was one that a truncation could resolve.
pub(crate) async fn settle(log_copy: &LogCopy, master: &Master, own_end: u64, found: Disagreement) -> Disagreement {
    if !diverges(&found) {
        return found;
    }
    let bytes_max = log_copy.shard.config().slave_truncate_bytes_max;
    let truncation = &log_copy.replication.local().truncation;
    let mismatch = std::mem::discriminant(&found);
    if let Some(cached) = &*truncation.last_search.borrow()
        && (cached.mismatch, cached.own_end, cached.bytes_max) == (mismatch, own_end, bytes_max)
        && cached.finished.elapsed() < SEARCH_TTL
    {
        return Disagreement::Settled(cached.verdict.clone());
    }
    let verdict = match search_and_order(log_copy, master, own_end, bytes_max, &found).await {
        Ok(verdict) => verdict,
        Err(e) => return Disagreement::Settled(format!("{found}; failed to find where the logs diverge: {e}")),
    };
    let search = CachedSearch { mismatch, own_end, bytes_max, finished: Instant::now(), verdict: verdict.clone() };
    truncation.last_search.replace(Some(search));
    Disagreement::Settled(verdict)
}

fn diverges(found: &Disagreement) -> bool {
    matches!(found, Disagreement::Ahead { .. } | Disagreement::Diverged(_))
}

/// Returns the verdict for the operator: that the broker restarts to truncate its log, or why it does not.
async fn search_and_order(
    log_copy: &LogCopy,
    master: &Master,
    own_end: u64,
    bytes_max: u64,
    found: &Disagreement,
) -> Result<String, Disagreement> {
    let Some(divergence) = LocalLog::new(&log_copy.shard, own_end)
        .compare(&MasterLogClient::connect(&log_copy.shard, master).await?)
        .await?
    else {
        return Ok(format!("{found}; no record in this log matches the master's; {CURE}"));
    };
    let Divergence { new_end, removed_records: records, .. } = divergence;
    let bytes = own_end - new_end;
    if bytes == 0 {
        return Ok(format!(
            "{found}; but all records up to {new_end} match the master's; the logs will be compared again"
        ));
    }
    if !divergence.is_within_limit(own_end, bytes_max) {
        return Ok(format!(
            "{found}; the two agree up to {new_end}, and the {bytes} bytes ({records} records) after that are kept: \
             slaveTruncateBytesMax={bytes_max} does not allow truncating them. They may have been acknowledged: to \
             keep them, stop the master and promote this slave, which gives up what only the master has. To give them \
             up instead, set it to {bytes} or more, or {CURE}"
        ));
    }
    order_and_restart(log_copy, own_end, divergence, found.to_string()).await?;
    Ok(format!("{found}; restarting to truncate the commit log at {new_end}"))
}

/// Controller mode: orders a truncation after the last record that ends at or before `common_end`, up to which the two
/// logs have the same epochs, and requests a restart. Returns the new end offset. If no record would remain, does
/// nothing and returns the current end, `own_end`.
///
/// # Errors
/// Returns `Settled` if confirmed records would be removed and `slaveTruncateBytesMax` does not allow that.
pub(crate) async fn cut_at(log_copy: &LogCopy, own_end: u64, common_end: u64, why: &str) -> Result<u64, Disagreement> {
    let shard = &log_copy.shard;
    let replication = log_copy.replication.local();
    let bytes_max = shard.config().slave_truncate_bytes_max;
    let refusal = || {
        Disagreement::Settled(format!(
            "{why}; the master lacks confirmed messages, which this replica keeps. The master may have newer \
             messages, which are lost if you make this replica the master. Read those first, or give up this \
             replica's with slaveTruncateBytesMax={}",
            own_end - common_end
        ))
    };
    let this_cut = EpochCut { own_end, common_end, bytes_max };
    if replication.truncation.last_refused.get() == Some(this_cut) {
        return Err(refusal());
    }
    let Some(divergence) = LocalLog::new(shard, own_end).divergence_at(shard, common_end).await? else {
        return Ok(own_end);
    };
    // Every member of the SyncStateSet had the log up to here, so producers and consumers may rely on those records.
    let confirmed_end = replication.switch.as_ref().map_or(0, |switch| switch.replica_state.get().confirmed);
    if !this_cut.is_allowed(&divergence, confirmed_end) {
        replication.truncation.last_refused.set(Some(this_cut));
        return Err(refusal());
    }
    order_and_restart(log_copy, own_end, divergence, why.to_owned()).await?;
    Ok(divergence.new_end)
}

/// Saves the bytes to be removed, then the order, and then requests the restart. So no truncation lacks its copy.
async fn order_and_restart(
    log_copy: &LogCopy,
    own_end: u64,
    divergence: Divergence,
    why: String,
) -> Result<(), StoreError> {
    let shard = &log_copy.shard;
    let Divergence { last_kept, new_end, removed_records: records, first_removed } = divergence;
    let root = shard.config().store_root.clone();
    let log = LocalLog::new(shard, own_end);
    let kept = cut::keep(&shard.io, &root, &log.reader, new_end, own_end).await?.display().to_string();
    // Recovery tells a stale order by the checksum of the first removed record.
    let mut first_crc = None;
    if let Some(offset) = first_removed {
        let mut record = Vec::new();
        log.reader.read_record(PhyOffset(offset), UNKNOWN_SIZE, PhyOffset(own_end), &mut record).await?;
        first_crc = Some(cut::crc_of(&record));
    }
    let order =
        CutOrder { last: last_kept, at: new_end, end: own_end, records, first_crc, why, kept: Some(kept.clone()) };
    cut::order(&shard.io, &root, &order).await?;
    info!(at = new_end, end = own_end, "commit log truncation scheduled");
    let bytes = own_end - new_end;
    warn!(
        at = new_end,
        bytes,
        records,
        kept,
        why = order.why,
        "truncating this slave's commit log; restarting the broker"
    );
    log_copy.replication.local().stop.request_restart();
    Ok(())
}

/// The slave's own log.
struct LocalLog {
    reader: Rc<LogReader>,
    /// Only `dispatch::walk` needs these.
    delay_levels_ms: Vec<u64>,
    segment_bytes: u64,
    own: Bounds,
}

impl LocalLog {
    fn new(shard: &Shard, own_end: u64) -> Self {
        let mut store = shard.config().to_store_config();
        store.read_cache_bytes = READ_CACHE_BYTES;
        let reader = LogReader::new(shard.io.clone(), &store);
        let min = shard.marks.min();
        reader.trim(min);
        LocalLog {
            reader: Rc::new(reader),
            delay_levels_ms: store.delay_levels_ms,
            segment_bytes: store.segment_bytes,
            own: Bounds { min: min.0, max: own_end },
        }
    }

    /// Finds where this log diverges from the master's. Returns `None` if they share no record.
    ///
    /// A binary search needs the offsets of records, and only a walk of the log yields them. So three searches narrow
    /// the range, each within the last match of the one before.
    async fn compare(&self, master: &MasterLogClient<'_>) -> Result<Option<Divergence>, Disagreement> {
        let master_bounds = master.bounds().await?;
        let overlap = self.own.min.max(master_bounds.min)..self.own.max.min(master_bounds.max);

        // A log begins with a segment, and a segment with a record.
        let segment_starts: Vec<u64> = overlap.clone().step_by(self.segment_bytes as usize).collect();
        let Some(segment) = self.last_common(master, &segment_starts).await? else { return Ok(None) };

        let segment_end = overlap.end.min(segment + self.segment_bytes);
        let mut samples: Vec<u64> = Vec::new();
        self.walk(segment..segment_end, |record| {
            if samples.last().is_none_or(|last| record.start - last >= STEP_BYTES) {
                samples.push(record.start);
            }
        })
        .await?;
        let Some(sample) = self.last_common(master, &samples).await? else { return Ok(None) };

        let next_sample = samples.iter().copied().find(|offset| *offset > sample).unwrap_or(segment_end);
        let mut records: Vec<u64> = Vec::new();
        self.walk(sample..next_sample, |record| records.push(record.start)).await?;
        let Some(last_kept) = self.last_common(master, &records).await? else { return Ok(None) };

        let mut divergence = Divergence { last_kept, ..Divergence::default() };
        self.tally(&mut divergence, last_kept, |record| record.start == last_kept).await?;
        Ok(Some(divergence))
    }

    /// Adds the records from offset `from` to the end of the log to `divergence`, as kept or as removed.
    async fn tally(
        &self,
        divergence: &mut Divergence,
        mut from: u64,
        is_kept: impl Fn(&Range<u64>) -> bool,
    ) -> Result<(), StoreError> {
        while from < self.own.max {
            let segment_end = self.own.max.min(from - from % self.segment_bytes + self.segment_bytes);
            self.walk(from..segment_end, |record| {
                if is_kept(&record) {
                    divergence.keep(record);
                } else {
                    divergence.remove(record);
                }
            })
            .await?;
            from = segment_end;
        }
        Ok(())
    }

    /// Finds the record boundary to truncate at, so that nothing after `common_end` remains. Returns `None` if no
    /// record would remain.
    async fn divergence_at(&self, shard: &Rc<Shard>, common_end: u64) -> Result<Option<Divergence>, StoreError> {
        let last_common_byte = common_end.min(self.own.max).saturating_sub(1);
        let mut segment = self.own.min.max(last_common_byte - last_common_byte % self.segment_bytes);
        loop {
            let common_part = segment..common_end.min(self.own.max).min(segment + self.segment_bytes);
            // Starting at a record near the end of that part spares a walk of the whole segment.
            let from = super::record_start::near_end_of(shard, &self.reader, common_part).await;
            let mut divergence = Divergence::default();
            self.tally(&mut divergence, from, |record| record.end <= common_end).await?;
            if divergence.new_end > 0 {
                return Ok(Some(divergence));
            }
            if segment <= self.own.min {
                return Ok(None);
            }
            // No record of this segment ends by `common_end`, so search the previous segment.
            segment = self.own.min.max(segment - self.segment_bytes);
        }
    }

    /// Calls `each` with the log range of every complete record in `range`, which must lie in one segment and start at
    /// a record.
    async fn walk(&self, range: Range<u64>, mut each: impl FnMut(Range<u64>)) -> Result<(), StoreError> {
        let mut next = PhyOffset(range.start);
        while next.0 < range.end {
            let bytes = self.reader.read_records(next, READ_BYTES, PhyOffset(range.end)).await?;
            let walked_to = dispatch::walk(&bytes, next, &self.delay_levels_ms, false, |record| {
                each(record.phy.0..record.phy.0 + u64::from(record.bytes));
            })?;
            if walked_to == next {
                break; // the remainder is an incomplete record
            }
            next = walked_to;
        }
        Ok(())
    }

    /// Binary-searches the ascending log offsets `records` for the last record that the master also has. Assumes that
    /// no record matches after the first mismatch.
    async fn last_common(&self, master: &MasterLogClient<'_>, records: &[u64]) -> Result<Option<u64>, Disagreement> {
        // The records before the index `low` match, and those from `high` on do not.
        let mut low = 0;
        let mut high = records.len();
        while low < high {
            let middle = low + (high - low) / 2;
            if self.is_common(master, records[middle]).await? { low = middle + 1 } else { high = middle }
        }
        Ok(records[..low].last().copied())
    }

    /// Whether both logs have the same record at `offset`. A record that this log cannot supply intact is not common.
    async fn is_common(&self, master: &MasterLogClient<'_>, offset: u64) -> Result<bool, Disagreement> {
        let mut own_record = Vec::new();
        match self.reader.read_record(PhyOffset(offset), UNKNOWN_SIZE, PhyOffset(self.own.max), &mut own_record).await {
            Ok(()) => Ok(master.has(offset, &own_record).await?),
            Err(StoreError::OutOfRange(_) | StoreError::Corrupt { .. }) => Ok(false),
            Err(e) => Err(e.into()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_log_that_is_ahead_or_diverged_is_considered_for_truncation() {
        let apart = [Disagreement::Ahead { own: 2, master: 1 }, Disagreement::Diverged(PhyOffset(7))];
        assert!(apart.iter().all(diverges));
        assert!(!diverges(&Disagreement::Behind { own: 1, master: 2 }));
        assert!(!diverges(&Disagreement::Settled(String::new())));
    }
}
