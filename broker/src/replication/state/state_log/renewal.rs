//! Reads the state log backwards for its last snapshot, from which a member can rebuild its tables.
use super::entry;
use crate::delivery::system_queue;
use std::ops::Range;
use std::rc::Rc;
use uringmq_broker_rules::state_log::lines::{self, Landmark};
use uringmq_broker_rules::state_log::renewal::Search;
use uringmq_broker_shard::Shard;
use uringmq_proto::record::{self, Found};
use uringmq_store::StoreError;

/// The number of records that a search reads at once.
const SEARCH_STEP: u64 = 32;

/// Returns the queue offset of the last whole snapshot in `range` that a master wrote for its slaves.
pub(super) async fn find(shard: &Rc<Shard>, range: Range<u64>) -> Result<Option<u64>, StoreError> {
    let mut search = Search::default();
    let mut to = range.end;
    while to > range.start {
        let from = to.saturating_sub(SEARCH_STEP).max(range.start);
        for (at, landmark) in landmarks(shard, from..to).await?.into_iter().rev() {
            if search.meet(landmark) {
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
                found.extend(lines::landmarks(&record).into_iter().map(|landmark| (at, landmark)));
            }
        }
        range.start += places.len().max(1) as u64;
    }
    Ok(found)
}
