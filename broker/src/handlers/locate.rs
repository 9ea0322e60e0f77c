//! `LOCATE_MESSAGES` (UringMQ only): tells a tool where to read a topic. Unlike `QUERY_MESSAGE`, it also says which part
//! of each queue the key index has covered, so that the tool can scan the rest.
use crate::delivery::append;
use crate::handlers::Services;
use crate::handlers::query::{KeyKind, read_at};
use crate::handlers::request::Request;
use std::rc::Rc;
use std::sync::Arc;
use uringmq_broker_rules::findings::DERIVED_SCRUB;
use uringmq_broker_rules::metadata::ranges;
use uringmq_broker_rules::placement;
use uringmq_broker_shard::Shard;
use uringmq_broker_shard::base::error::{BrokerError, stopping};
use uringmq_broker_shard::base::pace::yield_periodically;
use uringmq_broker_shard::queue_info::entry_at;
use uringmq_broker_shard::queues::Queue;
use uringmq_monitor::findings::Level;
use uringmq_proto::body::bulk::{Locate, Located};
use uringmq_proto::command::Response;
use uringmq_proto::headers::Header;
use uringmq_proto::headers::topic::TopicOnly;
use uringmq_proto::queue_entry::QueueType;
use uringmq_proto::record::{self, Found};
use uringmq_proto::types::{PhyOffset, QueueKey, TopicId};
use uringmq_proto::{body, message, names};
use uringmq_runtime::yield_if_needed;
use uringmq_store::StoreError;

const KEYS_MAX: i64 = 256;
/// The most index entries that one request follows. Its keys share them equally.
const CANDIDATES_MAX: usize = 1024;
const QUEUES_PER_STEP: usize = 128;

struct Matches {
    /// For each key, the queue id and queue offset of its messages.
    places: Vec<Vec<(i32, i64)>>,
    /// The commit log offset from which no match is missing, if there is one.
    complete_from: Option<PhyOffset>,
}

/// Handles `LOCATE_MESSAGES` on shard 0.
pub(crate) async fn locate_messages(services: &Services, req: &Request<'_>) -> Result<Response, BrokerError> {
    let shard = &services.shard;
    let h = TopicOnly::decode(req.cmd)?;
    let asked: Locate = body::parse_request(req.cmd.body).map_err(|e| BrokerError::Body(e.to_string()))?;
    let Locate { keys, with_coverage, .. } = asked;
    ranges::check("the number of keys", keys.len() as i64, 0..=KEYS_MAX)?;
    let _reserved = shard.reserve_response(req.origin, shard.config().message_bytes_max).await?;
    let mut located = Located::default();
    // The records of static topics and light queues do not have the queue ids and offsets that readers use.
    let is_mapped = shard.mappings.borrow().get(h.topic).is_some() || names::is_light_queue(h.topic);
    if !is_mapped && let Some(topic) = shard.topic(h.topic) {
        let id = topic.id;
        let widths = shard.run_on_all(move |owner| async move {
            owner.caught_up().await;
            owner.queues.width(id)
        });
        located.queues = widths.await.into_iter().max().unwrap_or(0) as i32;
        let name = topic.name.clone();
        let search = move |indexer: Rc<Shard>| find_matches(indexer, name, keys);
        let matches = shard.run_on(placement::indexer(shard.shards), search).await.ok_or_else(stopping)??;
        located.places = matches.places;
        if with_coverage && let Some(from) = matches.complete_from {
            for part in shard.run_on_all(move |owner| coverage(owner, id, from)).await {
                located.complete_from.extend(part?);
            }
        }
    }
    Ok(Response::ok().body(serde_json::to_vec(&located).expect("serializable")))
}

async fn find_matches(indexer: Rc<Shard>, topic: Arc<str>, keys: Vec<String>) -> Result<Matches, StoreError> {
    indexer.caught_up().await;
    let begins = PhyOffset(indexer.generations.borrow().topic(&topic).phy);
    let mut complete_from = begins;
    let mut places = Vec::new();
    for key in &keys {
        let most = CANDIDATES_MAX / keys.len();
        let mut candidates = match &indexer.index {
            Some(index) => index.query(record::index_hash(&topic, key), most, 0, i64::MAX).await?,
            None => Vec::new(),
        };
        // The newest come first. If the limit was reached, older matches may be missing.
        if let Some(oldest) = candidates.get(most - 1) {
            complete_from = complete_from.max(*oldest);
        }
        // A key may also be an offset message id, which names its record directly.
        candidates.extend(message::parse_offset_id(key).map(|(_, phy)| PhyOffset(phy)));
        candidates.retain(|phy| (begins..indexer.marks.readable()).contains(phy));
        candidates.sort_unstable();
        let mut found = Vec::new();
        for phy in candidates {
            found.extend(place_of(&indexer, phy, &topic, key).await?);
            yield_if_needed().await;
        }
        places.push(found);
    }
    let is_intact = indexer.index.is_some() && indexer.findings.level(DERIVED_SCRUB) != Some(Level::Fault);
    // Read the start of the log last, because segments may have expired during the search.
    Ok(Matches { places, complete_from: is_intact.then(|| complete_from.max(indexer.marks.min())) })
}

/// Returns the queue id and queue offset of the record at `phy`, if it matches.
async fn place_of(shard: &Shard, phy: PhyOffset, topic: &str, key: &str) -> Result<Option<(i32, i64)>, StoreError> {
    let Some(bytes) = read_at(shard, phy.0 as i64).await? else { return Ok(None) };
    let Ok(Found::Record(record)) = record::parse(&bytes, false) else { return Ok(None) };
    if append::is_dropped(shard, &record) {
        return Ok(None);
    }
    let has_id = record.topic == topic && message::parse_offset_id(key) == Some((record.store_host, phy.0));
    Ok((has_id || KeyKind::Key.matches(&record, topic, key)).then_some((record.queue_id, record.queue_offset)))
}

/// Translates the commit log offset `from` into an offset of each of this shard's queues. Leaves out batch queues, since
/// the index lacks the keys within a batch, and compacted queues, which are not read from the commit log alone.
async fn coverage(owner: Rc<Shard>, topic: TopicId, from: PhyOffset) -> Result<Vec<(i32, i64)>, StoreError> {
    let mut all = Vec::new();
    for id in 0..owner.queues.width(topic) {
        let key = QueueKey { topic, queue: id };
        if owner.owner(key) == owner.id
            && let Some(queue) = owner.queues.get(key)
            && queue.cq.form() == QueueType::Plain
            && !queue.compacts()
        {
            all.push((id as i32, first_offset_from(&queue, from).await? as i64));
        }
        yield_periodically(id as usize, QUEUES_PER_STEP).await;
    }
    Ok(all)
}

/// A binary search that tries the queue's first entry first, which usually ends it.
async fn first_offset_from(queue: &Queue, from: PhyOffset) -> Result<u64, StoreError> {
    let mut range = queue.cq.min().0.max(queue.min())..queue.cq.max().0;
    let mut probe = range.start;
    while !range.is_empty() {
        if entry_at(queue, probe).await?.is_some_and(|entry| entry.phy >= from) {
            range.end = probe;
        } else {
            range.start = probe + 1;
        }
        probe = range.start.midpoint(range.end);
    }
    Ok(range.start)
}
