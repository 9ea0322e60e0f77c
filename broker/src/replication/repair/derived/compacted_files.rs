//! Replaces a damaged or missing compacted file: from its own remains if no message is lost, and otherwise with another
//! replica's messages for the same offsets (`READ_COMPACTED`), or the tier's. If nobody has them, the intact messages
//! are kept.
//!
//! A compacted file holds the kept messages of a queue for a range of queue offsets, and outlives the log, so it
//! cannot be rebuilt from that. [`repair`] starts on shard 0, and each queue's owner replaces its own files. This
//! module also serves the peers' requests.
use super::from_tier;
use crate::control::confirm;
use crate::control::registration::Master;
use crate::replication::peers::calls::{self, CopyError};
use crate::replication::peers::replica::CHUNK_BYTES;
use crate::replication::repair::Repair;
use crate::replication::repair::compacted::{add_records, pull_all};
use crate::replication::repair::healing::copies;
use std::ops::Range;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;
use tracing::{debug, error, warn};
use uringmq_broker_rules::findings::Level;
use uringmq_broker_rules::metadata::generations::remains::Undeleted;
use uringmq_broker_shard::Shard;
use uringmq_broker_shard::base::error::{BrokerError, stopping, tier_failed};
use uringmq_broker_shard::base::pace::{OFFSET_ROWS, yield_periodically};
use uringmq_broker_shard::queues::Queue;
use uringmq_broker_shard::{Io, KeptFiles};
use uringmq_proto::codes::{request, response};
use uringmq_proto::command::{OwnedCommand, Response};
use uringmq_proto::headers::admin::ReadCompacted;
use uringmq_proto::types::QueueKey;
use uringmq_store::derived::compaction::Draft;

const LOSSES: &str = "compactedLosses";
/// The response field with the offset to continue at.
const NEXT: &str = "nextOffset";
const ENTRIES_MAX: usize = 512;
/// How long a master waits for a replica that does not respond. Meanwhile consumers cannot pass the damaged file.
const WAIT_MAX: Duration = Duration::from_secs(600);

/// Where a repair can look for messages.
#[derive(Clone)]
struct Sources {
    /// Those of the other replicas.
    addresses: Vec<String>,
    /// The master whose log this one matches. A peer with another one refuses.
    lineage: Option<String>,
    /// On a slave: its master, from which it pulls if that does not know `READ_COMPACTED`.
    master: Option<Master>,
    /// Messages count as lost once this many replicas have said that they lack them.
    refusals_needed: usize,
    /// The undeletes of which the tier has nothing more. The messages of any other do not count as lost.
    exhausted: Vec<Arc<Undeleted>>,
}

enum Fetched {
    /// All messages below this offset.
    Below(u64),
    Lacking,
    Unavailable,
}

/// Tries to replace every file that is known to be damaged. The damage has been known for `waited`.
pub(super) async fn repair(repair: &Repair, waited: Duration) {
    let shard = &repair.shard;
    let exhausted = from_tier::fetch_all(shard).await;
    let addresses = copies::peers(repair).await;
    let is_alone = addresses.is_empty() && !confirm::is_replicated(shard);
    // A slave waits for its peers however long that takes.
    let gives_up = !shard.is_slave() && (is_alone || waited > WAIT_MAX);
    let sources = Sources {
        refusals_needed: if gives_up { 0 } else { copies::expected_peers(repair).max(addresses.len()) },
        addresses,
        exhausted,
        lineage: copies::lineage(repair).await,
        master: if shard.is_slave() { calls::followed_master(repair.control.local()) } else { None },
    };
    let are_done = repair.shards.run_on_all(move |repair| repair_own(repair, sources.clone())).await;
    report_losses(shard).await;
    if are_done.into_iter().all(|is_done| is_done) {
        shard.findings.clear(Shard::COMPACTED_FILES);
    }
}

/// Returns whether the shard has no damaged file left.
async fn repair_own(repair: &Repair, sources: Sources) -> bool {
    let shard = &repair.shard;
    let queues = shard.queues.all_with_kept_files();
    for (row, queue) in queues.iter().enumerate() {
        yield_periodically(row, OFFSET_ROWS).await;
        let store = shard.queues.kept_files(queue);
        while let Some(offsets) = store.damaged() {
            if let Err(error) = replace(repair, queue, &offsets, &sources).await {
                debug!(topic = %queue.topic.name, queue = queue.key.queue, %error, "failed to repair a compacted file");
            }
            if store.damaged() == Some(offsets) {
                break; // this file must wait for the next `repair`
            }
            shard.queues.compaction_due.set();
        }
    }
    queues.iter().all(|queue| queue.kept().and_then(KeptFiles::damaged).is_none())
}

/// Replaces the file for `offsets`, unless that has to wait for a replica or the tier.
async fn replace(repair: &Repair, queue: &Queue, offsets: &Range<u64>, sources: &Sources) -> Result<(), CopyError> {
    let shard = &repair.shard;
    let store = shard.queues.kept_files(queue);
    let topic = &queue.topic.name;
    let id = queue.key.queue;
    let (salvaged, is_whole) = store.salvage(offsets).await?;
    // What is missing altogether can be any amount, so it comes as several files.
    let may_split = salvaged.end() == offsets.start;
    if is_whole {
        store.replace_damaged(offsets, salvaged).await?;
        warn!(%topic, queue = id, ?offsets, "corrected a damaged compacted file; check this disk");
        return Ok(());
    }
    let mut refusals = 0;
    for address in &sources.addresses {
        let mut draft = store.replacement(offsets).await?;
        match fetch(repair, queue, offsets, may_split, sources, address, &mut draft).await? {
            Fetched::Below(to) => {
                store.replace_damaged_to(offsets, draft, to).await?;
                let offsets = offsets.start..to;
                warn!(%topic, queue = id, ?offsets, address, "fetched a damaged or missing compacted file");
                return Ok(());
            }
            Fetched::Lacking => refusals += 1,
            Fetched::Unavailable => {}
        }
    }
    if let Some(draft) = if_whole(fetch_backup(shard, queue, offsets).await?) {
        store.replace_damaged(offsets, draft).await?;
        warn!(%topic, queue = id, ?offsets, "fetched a damaged or missing compacted file from the tier");
        return Ok(());
    }
    let may_be_in_tier = shard.generations.borrow().undeleted(topic).is_some_and(|undelete| {
        // The messages from before an undeleted topic's deletion come from the tier, which may not be done with them.
        let predates_deletion = undelete.ends.iter().any(|&(queue, end)| queue == id && offsets.start < end);
        undelete.is_compacted && predates_deletion && !sources.exhausted.contains(undelete)
    });
    if refusals >= sources.refusals_needed && !may_be_in_tier {
        store.record_loss(offsets).await?;
        let (mut draft, _) = store.salvage(offsets).await?;
        if draft.end() == offsets.start {
            // Nothing is left of the file, so a part from the tier is better.
            (draft, _) = fetch_backup(shard, queue, offsets).await?;
        }
        if draft.end() == offsets.start
            && let Some(master) = &sources.master
        {
            // The master refuses if it has lost any message of the queue, but a pull gets the others.
            pull_all(repair, master, (topic, id), offsets, &mut draft).await?;
        }
        store.replace_damaged(offsets, draft).await?;
        error!(%topic, queue = id, ?offsets, "no replica has a damaged compacted file; kept its intact messages");
    }
    Ok(())
}

/// The draft, if it has all the messages of the file that it replaces.
fn if_whole((draft, is_whole): (Draft<Io>, bool)) -> Option<Draft<Io>> {
    is_whole.then_some(draft)
}

/// Fills a replacement from the tier's snapshot, as far as that reaches. Also returns whether it covers all `offsets`.
async fn fetch_backup(shard: &Shard, queue: &Queue, offsets: &Range<u64>) -> Result<(Draft<Io>, bool), CopyError> {
    let last_deletion = shard.generations.borrow().topic(&queue.topic.name).phy;
    let mut draft = shard.queues.kept_files(queue).replacement(offsets).await?;
    let mut at = offsets.start;
    while at < offsets.end
        && let Some(tier) = shard.tier()
    {
        let piece = tier.read_compacted(queue.id(), at, last_deletion).await.map_err(tier_failed)?;
        let Some(piece) = piece else { break };
        add_records(&mut draft, offsets, request::READ_COMPACTED, &piece.records).await?;
        at = piece.offsets.end;
    }
    Ok((draft, at >= offsets.end))
}

/// Fills `draft` with the messages that the replica at `address` has at `offsets`, or with `may_split` until it is full.
async fn fetch(
    repair: &Repair,
    queue: &Queue,
    offsets: &Range<u64>,
    may_split: bool,
    sources: &Sources,
    address: &str,
    draft: &mut Draft<Io>,
) -> Result<Fetched, CopyError> {
    let (code, mut at) = (request::READ_COMPACTED, offsets.start);
    while at < offsets.end {
        if may_split && draft.is_full() {
            return Ok(Fetched::Below(at));
        }
        let asked = (queue.topic.name.clone(), queue.key.queue, at..offsets.end);
        let to = address.to_owned();
        let lineage = sources.lineage.clone();
        let answer = repair.shards.run_on(0, move |repair| async move { call(repair, &to, &lineage?, asked).await });
        let Some(answer) = answer.await.flatten() else { return Ok(Fetched::Unavailable) };
        match (answer.code, &sources.master) {
            (response::SUCCESS, _) => add_records(draft, offsets, code, &answer.body).await?,
            (response::REQUEST_CODE_NOT_SUPPORTED, Some(master)) if master.broker == address => {
                pull_all(repair, master, (&queue.topic.name, queue.key.queue), offsets, draft).await?;
                break;
            }
            (response::REQUEST_CODE_NOT_SUPPORTED | response::QUERY_NOT_FOUND, _) => return Ok(Fetched::Lacking),
            _ => return Ok(Fetched::Unavailable),
        }
        at = calls::offset_field(&answer, code, NEXT)?.max(at + 1);
    }
    Ok(Fetched::Below(offsets.end))
}

async fn call(
    repair: &Repair,
    address: &str,
    lineage: &str,
    (topic, queue, offsets): (Arc<str>, u32, Range<u64>),
) -> Option<OwnedCommand> {
    let (offset, end_offset) = (offsets.start as i64, offsets.end as i64);
    let header = ReadCompacted { topic: &topic, queue_id: queue as i32, offset, end_offset, lineage };
    let asked = (request::READ_COMPACTED, &header.ext()[..], &[][..]);
    repair.control.local().peers.call(&repair.shard.config().broker_name, address, asked, calls::TIMEOUT).await.ok()
}

/// Handles `READ_COMPACTED`. Unlike a pull, it never passes over messages that this replica lacks.
pub(crate) async fn read_for_peer(repair: &Repair, asked: &ReadCompacted<'_>) -> Result<Response, BrokerError> {
    let shard = &repair.shard;
    if asked.queue_id < 0 || !(0..asked.end_offset).contains(&asked.offset) {
        let remark = "queueId and offset must be 0 or more, and endOffset more than offset";
        return Err(BrokerError::refused(response::INVALID_PARAMETER, remark));
    }
    if copies::lineage(repair).await.is_none_or(|own| own != asked.lineage) {
        let remark = "lineage names another master than this replica's";
        return Err(BrokerError::refused(response::SLAVE_NOT_AVAILABLE, remark));
    }
    let topic = shard.topics.borrow().stored(asked.topic).map(|topic| topic.id).ok_or_else(lacking)?;
    let key = QueueKey { topic, queue: asked.queue_id as u32 };
    let offsets = asked.offset as u64..asked.end_offset as u64;
    shard.run_on(shard.owner(key), move |owner| read_own(owner, key, offsets)).await.ok_or_else(stopping)?
}

fn lacking() -> BrokerError {
    BrokerError::refused(response::QUERY_NOT_FOUND, "this replica lacks compacted messages of that topic and queueId")
}

async fn read_own(shard: Rc<Shard>, key: QueueKey, offsets: Range<u64>) -> Result<Response, BrokerError> {
    let queue = shard.queues.get(key).ok_or_else(lacking)?;
    let store = queue.kept().ok_or_else(lacking)?;
    let has_gap = offsets.end > queue.cq.max().0 || store.gap_below(offsets.end.min(queue.cq.min().0)).is_some();
    let is_damaged = store.damaged().is_some_and(|run| run.start < offsets.end && offsets.start < run.end);
    if has_gap || is_damaged || !store.losses().await?.is_empty() {
        return Err(lacking());
    }
    let mut entries = Vec::new();
    let mut records = Vec::new();
    let mut next = offsets.end;
    let rounds = shard.queues.keeping_rounds();
    shard.entries(&queue, offsets.start, ENTRIES_MAX, &mut entries).await?;
    for entry in entries.iter().take_while(|entry| entry.base < offsets.end) {
        if !records.is_empty() && records.len() + entry.bytes as usize > CHUNK_BYTES {
            break;
        }
        records.extend(shard.stored_record(entry.phy, 0).await?.unwrap_or_default());
        next = entry.end();
    }
    if shard.queues.keeping_rounds() != rounds {
        return Err(BrokerError::refused(response::SYSTEM_BUSY, "a segment was deleted during the read; ask again"));
    }
    Ok(Response::ok().with(NEXT, next as i64).body(records))
}

/// Reports the files that stand for lost messages, until an operator has removed them.
pub(super) async fn report_losses(shard: &Rc<Shard>) {
    let list = |owner: Rc<Shard>| async move {
        let mut paths = Vec::new();
        for (row, queue) in owner.queues.all_with_kept_files().into_iter().enumerate() {
            yield_periodically(row, OFFSET_ROWS).await;
            paths.extend(owner.queues.kept_files(&queue).losses().await.unwrap_or_default());
        }
        paths
    };
    let paths = shard.run_on_all(list).await.concat();
    let Some(first) = paths.iter().min() else {
        shard.findings.clear(LOSSES);
        return;
    };
    let text = format!(
        "messages were lost from {} compacted files, whose names give their offsets; send them again, and then \
         remove {}",
        paths.len(),
        first.display()
    );
    shard.findings.set(LOSSES, Level::Fault, text);
}
