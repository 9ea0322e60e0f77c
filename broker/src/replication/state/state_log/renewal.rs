//! Keeps a recent snapshot in a group's log, and finds it again. Any member can rebuild its tables from there.
use super::entry::{self, Landmark};
use crate::delivery::system_queue;
use std::ops::Range;
use std::rc::Rc;
use uringmq_broker_shard::Shard;
use uringmq_proto::record::{self, Found};
use uringmq_store::StoreError;

/// A master writes a new snapshot after this many records, which bounds the time of a rebuild.
const RECORDS_MAX: u64 = 100_000;
/// How far back a start reads. It leaves as many records for the snapshot itself.
pub(super) const REPLAYED_MAX: u64 = 2 * RECORDS_MAX;
/// A snapshot with later changes is renewed at the interval of the scrub, but not more often than this.
const PERIOD_MIN_S: u64 = 600;
/// The number of records that a search reads at once.
const SEARCH_STEP: u64 = 32;

/// The last snapshot that this master has written.
#[derive(Clone, Copy)]
pub(super) struct Written {
    pub phy: u64,
    pub bytes: u64,
    /// The queue offset after its last record.
    pub next: u64,
    pub steady_ms: i64,
}

impl Written {
    /// Whether a state log that ends at the queue offset `next` needs a new snapshot.
    pub(crate) fn is_outdated(&self, shard: &Shard, next: u64) -> bool {
        let config = shard.config();
        let records = next.saturating_sub(self.next);
        // A snapshot that is larger than the whole log would expire by being written, again and again.
        let is_affordable =
            self.bytes <= config.segment_bytes / 2 || shard.marks.readable().0 >= self.phy + 2 * self.bytes;
        let has_expired = self.phy < shard.marks.min().0 && is_affordable;
        let age_s = shard.steady_ms().abs_diff(self.steady_ms) / 1000;
        has_expired || records >= RECORDS_MAX || (records > 0 && age_s >= config.scrub_interval_s.max(PERIOD_MIN_S))
    }
}

/// Returns the queue offset of the last whole snapshot in `range` that a master wrote for its slaves.
pub(super) async fn find(shard: &Rc<Shard>, range: Range<u64>) -> Result<Option<u64>, StoreError> {
    // The search runs backwards, so it meets these from the last to the first.
    let mut wanted = vec![Landmark::ForSlaves, Landmark::SnapshotBegins, Landmark::SnapshotEnds];
    let mut to = range.end;
    while to > range.start {
        let from = to.saturating_sub(SEARCH_STEP).max(range.start);
        for (at, landmark) in landmarks(shard, from..to).await?.into_iter().rev() {
            wanted.pop_if(|next| *next == landmark);
            if wanted.is_empty() {
                return Ok(Some(at));
            }
        }
        to = from;
    }
    Ok(None)
}

async fn landmarks(shard: &Rc<Shard>, mut range: Range<u64>) -> Result<Vec<(u64, Landmark)>, StoreError> {
    let mut found = Vec::new();
    while !range.is_empty()
        && let Some(key) = entry::queue(shard)
    {
        let mut places = system_queue::step(shard, key, range.start).await?.into_entries();
        places.truncate((range.end - range.start) as usize);
        for (at, bytes) in (range.start..).zip(system_queue::records_of(shard, &places).await) {
            if let Ok(Found::Record(record)) = record::parse(&bytes?.unwrap_or_default(), false) {
                found.extend(entry::landmarks(&record).into_iter().map(|landmark| (at, landmark)));
            }
        }
        range.start += places.len().max(1) as u64;
    }
    Ok(found)
}
