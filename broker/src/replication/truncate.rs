//! Handles a slave's log that has diverged from its master's. Apache's default HA protocol has no mechanism for this,
//! so the logs are compared through the master's broker port. Two logs with a common origin have identical records up
//! to some offset and different ones after it; a binary search finds that offset. The rest of the slave's log is
//! truncated if `slaveTruncateBytesMax` allows that many bytes. The removed bytes are saved to a file, the truncation
//! is scheduled ([`uringmq_store::cut`]), and the broker restarts to carry it out.
//!
//! An incomplete record does not count as a record: it is truncated regardless of the limit, as it would be at startup.
//! A log that shares no record with the master's belongs to another broker and is left untouched.
use crate::LogReader;
use crate::control::registration::Master;
use crate::replication::Replication;
use crate::replication::agree::{Bounds, CURE, Disagreement, MasterLogClient};
use crate::shard::Shard;
use std::cell::{Cell, RefCell};
use std::mem::Discriminant;
use std::ops::Range;
use std::rc::Rc;
use std::time::{Duration, Instant};
use tracing::{info, warn};
use uringmq_proto::types::PhyOffset;
use uringmq_store::cut::{self, CutOrder};
use uringmq_store::{StoreError, dispatch};

/// The bytes read from the local log at once. A larger record is read whole.
const READ_BYTES: usize = 1 << 20;
const READ_CACHE_BYTES: usize = 4 << 20;
/// The first search within a segment samples one record per this many bytes.
const STEP_BYTES: u64 = 64 << 10;
/// How long the result of a search for the divergence point is reused.
const SEARCH_TTL: Duration = Duration::from_secs(60);

/// The cached result of the last search for the divergence point: the kind of mismatch, this log's end offset,
/// `slaveTruncateBytesMax`, the time of the search, and the error text to report.
type CachedSearch = (Discriminant<Disagreement>, u64, u64, Instant, String);

#[derive(Default)]
pub struct Truncation {
    last_search: RefCell<Option<CachedSearch>>,
    /// The log's end offset, the divergence point and the limit of the last refused truncation, so that a retry does
    /// not read the log again.
    refused: Cell<Option<(u64, u64, u64)>>,
}

/// The point where the slave's log diverges from the master's.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Divergence {
    /// The start offset of the last common record; `at` is its end offset.
    last: u64,
    at: u64,
    /// The number of complete records after `at`; `first` is the log offset of the first.
    records: u64,
    first: Option<u64>,
}

/// Handles a mismatch between the master's log and this one, which ends at offset `own`. If truncation resolves it and
/// is allowed, schedules the truncation and requests a restart. Always returns the error to report.
pub async fn settle(shard: &Rc<Shard>, master: &Master, own: u64, found: Disagreement) -> Disagreement {
    if !diverges(&found) {
        return found;
    }
    let limit = shard.config().slave_truncate_bytes_max;
    let truncation = &shard.get::<Replication>().truncation;
    let kind = std::mem::discriminant(&found);
    if let Some((of, end, with, at, text)) = &*truncation.last_search.borrow()
        && (*of, *end, *with) == (kind, own, limit)
        && at.elapsed() < SEARCH_TTL
    {
        return Disagreement::Settled(text.clone());
    }
    let text = match decide(shard, master, own, limit, &found).await {
        Ok(text) => text,
        Err(e) => return Disagreement::Settled(format!("{found}; failed to find where the logs diverge: {e}")),
    };
    truncation.last_search.replace(Some((kind, own, limit, Instant::now(), text.clone())));
    Disagreement::Settled(text)
}

fn diverges(found: &Disagreement) -> bool {
    matches!(found, Disagreement::Ahead { .. } | Disagreement::Diverged(_))
}

async fn decide(
    shard: &Rc<Shard>,
    master: &Master,
    own: u64,
    limit: u64,
    found: &Disagreement,
) -> Result<String, Disagreement> {
    let Some(divergence) = LocalLog::new(shard, own).compare(&MasterLogClient::connect(shard, master).await?).await?
    else {
        return Ok(format!("{found}; no record in this log matches the master's; {CURE}"));
    };
    let (at, bytes, records) = (divergence.at, own - divergence.at, divergence.records);
    if bytes == 0 {
        return Ok(format!("{found}; but all records up to {at} match the master's; the logs will be compared again"));
    }
    if records > 0 && bytes > limit {
        return Ok(format!(
            "{found}; the two agree up to {at}, and the {bytes} bytes ({records} records) after that are kept: \
             slaveTruncateBytesMax={limit} does not allow truncating them. They may have been acknowledged: to keep them, stop \
             the master and promote this slave, which gives up what only the master has. To give them up instead, \
             set it to {bytes} or more, or {CURE}"
        ));
    }
    let order = order(shard, own, divergence, found).await?;
    let kept = order.kept.as_deref().unwrap_or("no file");
    warn!(at, bytes, records, kept, why = order.why, "truncating this slave's commit log; restarting the broker");
    shard.get::<Replication>().stop.request_restart();
    Ok(format!("{found}; restarting to truncate the commit log at {at}"))
}

/// Controller mode: schedules a truncation after the last record that ends at or before `point`, where the logs
/// diverge, and requests a restart. Returns the new end offset. If no record would remain, does nothing and returns the
/// current end, `own`.
///
/// # Errors
/// Returns `Settled` if confirmed records would be removed and `slaveTruncateBytesMax` does not allow that.
pub async fn cut_at(shard: &Rc<Shard>, own: u64, point: u64, why: &str) -> Result<u64, Disagreement> {
    let replication = shard.get::<Replication>();
    let limit = shard.config().slave_truncate_bytes_max;
    let refusal = || {
        Disagreement::Settled(format!(
            "{why}; the master lacks confirmed messages, which this replica keeps. The master may have newer \
             messages, which are lost if you make this replica the master. Read those first, or give up this \
             replica's with slaveTruncateBytesMax={}",
            own - point
        ))
    };
    if replication.truncation.refused.get() == Some((own, point, limit)) {
        return Err(refusal());
    }
    let Some(divergence) = LocalLog::new(shard, own).divergence_at(shard, point).await? else { return Ok(own) };
    let confirmed = replication.switch.as_ref().map_or(0, |switch| switch.replica_state.get().confirmed);
    if divergence.first.is_some_and(|first| first < confirmed) && own.saturating_sub(point) > limit {
        replication.truncation.refused.set(Some((own, point, limit)));
        return Err(refusal());
    }
    let order = order(shard, own, divergence, &Disagreement::Settled(why.to_owned())).await?;
    let kept = order.kept.as_deref().unwrap_or("no file");
    let (at, bytes, records) = (order.at, own - order.at, order.records);
    warn!(at, bytes, records, kept, why, "truncating this slave's commit log; restarting the broker");
    shard.get::<Replication>().stop.request_restart();
    Ok(at)
}

/// Saves the bytes to be removed, and schedules the truncation. Both are durable when this returns.
async fn order(
    shard: &Rc<Shard>,
    own: u64,
    divergence: Divergence,
    found: &Disagreement,
) -> Result<CutOrder, Disagreement> {
    let root = shard.config().store_root.clone();
    let log = LocalLog::new(shard, own);
    let kept = cut::keep(&shard.io, &root, &log.reader, divergence.at, own).await?;
    let mut first = Vec::new();
    if let Some(at) = divergence.first {
        log.reader.read_record(PhyOffset(at), 0, PhyOffset(own), &mut first).await?;
    }
    let order = CutOrder {
        last: divergence.last,
        at: divergence.at,
        end: own,
        records: divergence.records,
        first_crc: divergence.first.map(|_| cut::crc_of(&first)),
        why: found.to_string(),
        kept: Some(kept.display().to_string()),
    };
    cut::order(&shard.io, &root, &order).await?;
    info!(at = order.at, end = own, "commit log truncation scheduled");
    Ok(order)
}

/// The slave's own log.
struct LocalLog {
    reader: Rc<LogReader>,
    levels: Vec<u64>,
    segment_bytes: u64,
    own: Bounds,
}

impl LocalLog {
    fn new(shard: &Shard, own: u64) -> Self {
        let mut store = shard.config().to_store_config();
        store.read_cache_bytes = READ_CACHE_BYTES;
        let reader = LogReader::new(shard.io.clone(), &store);
        let min = shard.marks.min();
        reader.trim(min);
        LocalLog {
            reader: Rc::new(reader),
            levels: store.delay_levels_ms,
            segment_bytes: store.segment_bytes,
            own: Bounds { min: min.0, max: own },
        }
    }

    /// Finds where this log diverges from the master's. Returns `None` if they share no record.
    async fn compare(&self, master: &MasterLogClient<'_>) -> Result<Option<Divergence>, Disagreement> {
        let there = master.bounds().await?;
        let low = self.own.min.max(there.min);
        let top = self.own.max.min(there.max);
        let starts: Vec<u64> = (low..top).step_by(self.segment_bytes as usize).collect();
        let Some(segment) = self.last_common(master, &starts).await? else { return Ok(None) };
        // Search sampled records first, and then every record after the last matching sample.
        let end = top.min(segment + self.segment_bytes);
        let mut coarse: Vec<u64> = Vec::new();
        self.walk(segment, end, |at, _| {
            if coarse.last().is_none_or(|last| at - last >= STEP_BYTES) {
                coarse.push(at);
            }
        })
        .await?;
        let Some(from) = self.last_common(master, &coarse).await? else { return Ok(None) };
        let mut fine: Vec<u64> = Vec::new();
        let to = coarse.iter().copied().find(|at| *at > from).unwrap_or(end);
        self.walk(from, to, |at, _| fine.push(at)).await?;
        let Some(last) = self.last_common(master, &fine).await? else { return Ok(None) };
        let mut divergence = Divergence { last, at: 0, records: 0, first: None };
        self.tally(&mut divergence, last, |record| record.start == last).await?;
        Ok(Some(divergence))
    }

    /// Adds the records from offset `from` to the end of the log to `divergence`, as kept or as truncated.
    async fn tally(
        &self,
        divergence: &mut Divergence,
        mut from: u64,
        is_kept: impl Fn(Range<u64>) -> bool,
    ) -> Result<(), StoreError> {
        while from < self.own.max {
            let end = self.own.max.min(from - from % self.segment_bytes + self.segment_bytes);
            self.walk(from, end, |at, bytes| {
                if is_kept(at..at + u64::from(bytes)) {
                    divergence.last = at;
                    divergence.at = at + u64::from(bytes);
                } else {
                    divergence.records += 1;
                    divergence.first.get_or_insert(at);
                }
            })
            .await?;
            from = end;
        }
        Ok(())
    }

    /// Finds the record boundary to truncate at, so that nothing after `point` remains. Returns `None` if no record
    /// would remain.
    async fn divergence_at(&self, shard: &Rc<Shard>, point: u64) -> Result<Option<Divergence>, StoreError> {
        let mut divergence = Divergence { last: 0, at: 0, records: 0, first: None };
        let before = point.min(self.own.max).saturating_sub(1);
        let mut begin = self.own.min.max(before - before % self.segment_bytes);
        loop {
            let kept = begin..point.min(self.own.max).min(begin + self.segment_bytes);
            let from = super::record_start::near_end_of(shard, &self.reader, kept).await;
            self.tally(&mut divergence, from, |record| record.end <= point).await?;
            if divergence.at > 0 {
                return Ok(Some(divergence));
            }
            if begin <= self.own.min {
                return Ok(None);
            }
            // No record of this segment ends by `point`, so search the previous segment.
            begin = self.own.min.max(begin - self.segment_bytes);
            (divergence.records, divergence.first) = (0, None);
        }
    }

    /// Calls `each` with the offset and size of every complete record in `from..to`. The range must lie in one segment
    /// and start at a record.
    async fn walk(&self, from: u64, to: u64, mut each: impl FnMut(u64, u32)) -> Result<(), StoreError> {
        let mut at = from;
        while at < to {
            let bytes = self.reader.read_records(PhyOffset(at), READ_BYTES, PhyOffset(to)).await?;
            let walked = dispatch::walk(&bytes, PhyOffset(at), &self.levels, false, |d| each(d.phy.0, d.bytes))?.0;
            if walked == at {
                break; // the remainder is an incomplete record
            }
            at = walked;
        }
        Ok(())
    }

    /// Binary-searches the ascending log offsets `records` for the last record that the master also has. Assumes that
    /// no record matches after the first mismatch.
    async fn last_common(&self, master: &MasterLogClient<'_>, records: &[u64]) -> Result<Option<u64>, Disagreement> {
        let mut known = 0;
        let mut lacking = records.len();
        while known < lacking {
            let middle = known + (lacking - known) / 2;
            if self.common(master, records[middle]).await? { known = middle + 1 } else { lacking = middle }
        }
        Ok(known.checked_sub(1).map(|index| records[index]))
    }

    async fn common(&self, master: &MasterLogClient<'_>, at: u64) -> Result<bool, Disagreement> {
        let mut ours = Vec::new();
        match self.reader.read_record(PhyOffset(at), 0, PhyOffset(self.own.max), &mut ours).await {
            Ok(()) => Ok(master.has(at, &ours).await?),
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
