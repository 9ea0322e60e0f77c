//! Lets a slave keep at least the messages that its master keeps beyond the log (`LIST_KEPT`). Runs on shard 0.
//!
//! A slave moves them out of its own segments. Those that are older than its log count as missing files, which
//! `derived/compacted_files.rs` fetches. Compaction topics are left out, because every replica keeps all of them.
use crate::replication::peers::calls::{self, SyncError};
use crate::replication::repair::{Repair, whole_log};
use hashbrown::HashMap;
use serde::{Deserialize, Serialize};
use std::ops::Range;
use std::rc::Rc;
use std::sync::Arc;
use tracing::{debug, info};
use uringmq_broker_shard::Shard;
use uringmq_broker_shard::base::pace::{OFFSET_ROWS, yield_periodically};
use uringmq_proto::codes::{request, response};
use uringmq_proto::queue_entry::QueueType;
use uringmq_proto::types::QueueKey;
use uringmq_store::StoreError;

const PAGE_ROWS: usize = 5_000;
/// A row has a name of at most 255 bytes, each of which JSON may escape, and three numbers.
pub(crate) const PAGE_BYTES_MAX: usize = PAGE_ROWS * 640;

/// The body of a request.
#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Asked {
    /// The last queue of the previous page.
    after: Option<(Arc<str>, u32)>,
}

/// A queue with kept messages. A response is a list of these, in order.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Row {
    topic: Arc<str>,
    queue: u32,
    /// The first offset that the master has.
    start: u64,
    /// The first that must stay. Files are released whole, so it can be later.
    claimed_from: u64,
}

/// The queues whose messages this broker keeps because its master does. Empty if it follows none.
#[derive(Clone, Default)]
pub(crate) struct Following(Arc<HashMap<QueueKey, Row>>);

impl Following {
    /// The first offset that the master keeps, or `u64::MAX`.
    pub(crate) fn kept_from(&self, key: QueueKey) -> u64 {
        self.0.get(&key).map_or(u64::MAX, |row| row.start)
    }
}

/// Answers `LIST_KEPT`.
pub(crate) async fn list(shard: &Rc<Shard>, asked: &Asked) -> Result<Vec<Row>, StoreError> {
    let after = asked.after.clone();
    let pages = shard.try_run_on_all(move |owner| list_own(owner, after.clone())).await?;
    Ok(first_page(pages.concat()))
}

fn first_page(mut rows: Vec<Row>) -> Vec<Row> {
    rows.sort_unstable();
    rows.truncate(PAGE_ROWS);
    rows
}

async fn list_own(owner: Rc<Shard>, after: Option<(Arc<str>, u32)>) -> Result<Vec<Row>, StoreError> {
    let mut rows = Vec::new();
    for (index, queue) in owner.queues.all_with_kept_files().into_iter().enumerate() {
        yield_periodically(index, OFFSET_ROWS).await;
        let (topic, id) = (queue.topic.name.clone(), queue.key.queue);
        let Some(kept) = queue.kept_offsets() else { continue };
        if queue.compacts() || Some((topic.clone(), id)) <= after {
            continue;
        }
        // A claim can begin within a batch, which is fetched only whole.
        let claimed_from = if queue.cq.form() == QueueType::Batch { 0 } else { queue.claimed_from() };
        rows.push(Row { topic, queue: id, start: kept.start, claimed_from: claimed_from.max(kept.start) });
        if rows.len() >= 2 * PAGE_ROWS {
            rows = first_page(rows);
        }
    }
    Ok(rows)
}

/// Asks what this broker's master keeps. Returns `None` if it has one that cannot be asked now.
pub(crate) async fn ask_master(repair: &Repair) -> Option<Following> {
    let shard = &repair.shard;
    if !shard.is_slave() || shard.config().has_own_retention() {
        return Some(Following::default());
    }
    let Some(master) = repair.control.local().registration.master() else {
        return whole_log::retention::can_never_ask_master(shard).then(Following::default);
    };
    match fetch_rows(repair, &master.broker).await {
        Ok(rows) => Some(Following(Arc::new(rows))),
        // Such a master, Apache's for example, leaves the slave to its own rule.
        Err(error) if error.is_unsupported() || error.is_denial() => Some(Following::default()),
        Err(error) => {
            debug!(%error, "failed to ask the master which messages it keeps");
            None
        }
    }
}

async fn fetch_rows(repair: &Repair, master: &str) -> Result<HashMap<QueueKey, Row>, SyncError> {
    let shard = &repair.shard;
    let code = request::LIST_KEPT;
    let mut rows = HashMap::new();
    let mut asked = Asked::default();
    loop {
        let body = serde_json::to_vec(&asked).expect("a name and a number");
        let name = &shard.config().broker_name;
        let answer = repair.control.local().peers.call(name, master, (code, &[], &body), calls::TIMEOUT).await;
        let answer = answer.map_err(|error| SyncError::Address(error.to_string()))?;
        if answer.code != response::SUCCESS {
            return Err(SyncError::Refused { code, answered: answer.code, remark: answer.remark.unwrap_or_default() });
        }
        let page: Vec<Row> = serde_json::from_slice(&answer.body).map_err(SyncError::body(code))?;
        let is_last = page.len() < PAGE_ROWS;
        asked.after = page.last().map(|last| (last.topic.clone(), last.queue));
        for row in page {
            if let Some(topic) = shard.topics.borrow().stored(&row.topic) {
                rows.insert(QueueKey { topic: topic.id, queue: row.queue }, row);
            }
        }
        if is_last {
            return Ok(rows);
        }
    }
}

/// As [`request_missing`], unless older segments may still be fetched, which would bring the messages too.
pub(crate) async fn request_missing_if_settled(repair: &Repair, following: &Following) -> Result<(), StoreError> {
    if whole_log::is_settled(&repair.shard) {
        request_missing(repair, following).await?;
    }
    Ok(())
}

/// Marks the messages as missing that the master must keep and this slave lacks. Returns whether it has them all.
pub(crate) async fn request_missing(repair: &Repair, following: &Following) -> Result<bool, StoreError> {
    let following = following.clone();
    let have_all = repair.shard.try_run_on_all(move |owner| request_own(owner, following.clone())).await?;
    Ok(!have_all.contains(&false))
}

/// The first offsets from `from` on that are neither `kept` nor in the log, whose messages begin at `logged_from`. On a
/// new slave that can rise after the first fetch was asked for, while the queue's end is being copied.
fn lacking(from: u64, kept: Option<Range<u64>>, logged_from: u64) -> Option<Range<u64>> {
    let offsets = match kept {
        None => from..logged_from,
        Some(kept) if from < kept.start => from..kept.start.min(logged_from),
        Some(kept) => from.max(kept.end)..logged_from,
    };
    (!offsets.is_empty()).then_some(offsets)
}

async fn request_own(owner: Rc<Shard>, following: Following) -> Result<bool, StoreError> {
    let mut has_all = true;
    for (index, (key, row)) in following.0.iter().enumerate() {
        yield_periodically(index, OFFSET_ROWS).await;
        let Some(queue) = owner.queues.get(*key) else { continue };
        let from = row.claimed_from.max(queue.floor());
        if let Some(offsets) = lacking(from, queue.kept_offsets(), queue.cq.min().0) {
            info!(topic = %row.topic, queue = row.queue, ?offsets, "fetching messages that the master keeps");
            let kept = owner.queues.kept_files(&queue);
            let covered_to = kept.end().max(queue.cq.min().0);
            kept.begin_at(from).await?;
            kept.expect_all_below(covered_to);
        }
        if queue.kept().is_some_and(|kept| kept.damaged().is_some()) {
            owner.report_compacted(&queue);
            has_all = false;
        }
    }
    Ok(has_all)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_slave_lacks_what_is_before_its_kept_files_or_between_them_and_the_log() {
        for (from, kept, logged_from, expected) in [
            (0, None, 100, Some(0..100)),
            (0, Some(40..100), 100, Some(0..40)),
            (0, Some(0..99), 100, Some(99..100)),
            (0, Some(0..100), 100, None),
            (50, Some(0..120), 100, None),
            (100, None, 100, None),
        ] {
            assert_eq!(lacking(from, kept.clone(), logged_from), expected, "{from} {kept:?} {logged_from}");
        }
    }
}
