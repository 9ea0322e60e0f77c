//! Reads the offset bounds, entries, store times and consumer groups of queues on the shards that own them.
use crate::Shard;
use crate::base::error::stopping;
use crate::queues::Queue;
use std::rc::Rc;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tracing::warn;
use uringmq_proto::body::stats::TopicOffset;
use uringmq_proto::queue_entry::Entry;
use uringmq_proto::record;
use uringmq_proto::types::{PhyOffset, QueueKey, QueueOffset, TopicId};
use uringmq_runtime::{timeout, yield_if_needed};
use uringmq_store::StoreError;

/// Statistics wait this long in total for store times from the tier, and then leave them out.
const TIER_TIME: Duration = Duration::from_secs(1);

/// Returns the time at which a statistics request that begins now stops waiting for the tier. All queues of the request
/// must share it, or a slow tier would delay the response once for each queue.
pub fn tier_deadline() -> Instant {
    Instant::now() + TIER_TIME
}

/// The key of the queue that a request names, or `None` for an unknown topic or a negative id.
pub fn queue_key(shard: &Shard, topic: &str, queue_id: i32) -> Option<QueueKey> {
    let queue = u32::try_from(queue_id).ok()?;
    Some(QueueKey { topic: shard.topics.borrow().get(topic)?.id, queue })
}

/// Topics on which a group committed anything, on all shards.
pub async fn topics_of_group(shard: &Rc<Shard>, group: &str) -> Vec<TopicId> {
    let group: Arc<str> = group.into();
    let gathered = shard.run_on_all(move |owner| {
        let group = group.clone();
        async move { owner.offsets.topics_of(&group) }
    });
    let mut topics: Vec<TopicId> = gathered.await.into_iter().flatten().collect();
    topics.sort_unstable();
    topics.dedup();
    topics
}

/// Groups that committed anything on a topic, on all shards; sorted.
pub async fn groups_of_topic(shard: &Rc<Shard>, topic: TopicId) -> Vec<Arc<str>> {
    let gathered = shard.run_on_all(move |owner| async move { owner.offsets.groups_of(topic) });
    let mut groups: Vec<Arc<str>> = gathered.await.into_iter().flatten().collect();
    groups.sort_unstable();
    groups.dedup();
    groups
}

/// First offset and next offset of a queue of this shard.
pub fn bounds(shard: &Shard, key: QueueKey) -> (u64, u64) {
    shard.queues.get(key).map_or((0, 0), |queue| (queue.min(), queue.cq.max().0))
}

/// The entry at one offset of a queue; `None` outside its bounds.
pub async fn entry_at(queue: &Queue, offset: u64) -> Result<Option<Entry>, StoreError> {
    let mut entries = Vec::with_capacity(1);
    if (queue.cq.min().0..queue.cq.max().0).contains(&offset) {
        queue.cq.read(QueueOffset(offset), 1, &mut entries).await?;
    }
    Ok(entries.first().copied())
}

/// Returns the first queue offset, at or above `low`, whose message starts at or after the commit log offset `phy`.
pub async fn first_from(queue: &Queue, mut low: u64, phy: u64) -> Result<u64, StoreError> {
    // The binary search probes `low` first, because most groups have already consumed beyond `phy`.
    let mut tried = low;
    let mut high = queue.cq.max().0;
    while low < high {
        match entry_at(queue, tried).await? {
            Some(entry) if entry.phy.0 >= phy => high = tried,
            _ => low = tried + 1,
        }
        tried = low + (high - low) / 2;
    }
    Ok(low)
}

/// Like [`entry_at`], but returns the next entry if compaction has removed the one at `offset`.
pub async fn entry_from(shard: &Shard, queue: &Queue, offset: u64) -> Result<Option<Entry>, StoreError> {
    let mut entries = Vec::with_capacity(1);
    if (queue.min()..queue.cq.max().0).contains(&offset) {
        shard.entries(queue, offset, 1, &mut entries).await?;
    }
    Ok(entries.first().copied())
}

/// Store time (ms) of the message at one offset of a queue, or of the next one where compaction has removed it; `None`
/// when it has expired, or is damaged.
pub async fn store_time_at(shard: &Shard, queue: &Queue, offset: u64) -> Result<Option<i64>, StoreError> {
    Ok(stored_at(shard, queue, offset).await?.map(|(store_ms, _)| store_ms))
}

/// Like [`store_time_at`], in steady time.
pub async fn steady_time_at(shard: &Shard, queue: &Queue, offset: u64) -> Result<Option<i64>, StoreError> {
    Ok(stored_at(shard, queue, offset).await?.map(|(store_ms, phy)| shard.steady_of(store_ms, phy)))
}

async fn stored_at(shard: &Shard, queue: &Queue, offset: u64) -> Result<Option<(i64, PhyOffset)>, StoreError> {
    let Some(entry) = entry_from(shard, queue, offset).await? else { return Ok(None) };
    if entry.phy < shard.readable_from() || entry.is_hole() {
        return Ok(None);
    }
    let mut bytes = Vec::new();
    match shard.read_message(entry.phy, entry.bytes, &mut bytes).await {
        // The entry of a message outside the log has an address, but its record says where it was.
        Ok(()) => Ok(record::store_timestamp_ms(&bytes).zip(record::stated_offset(&bytes).map(PhyOffset))),
        Err(StoreError::OutOfRange(_)) => Ok(None),
        Err(StoreError::Corrupt { at, what }) => {
            warn!(topic = %queue.topic.name, queue = queue.key.queue, offset, %at, what, "cannot read the store time of a damaged record");
            Ok(None)
        }
        Err(e) => Err(e),
    }
}

/// A queue's offsets and the requested store times (ms). A time is `None` if it was not requested or the message does
/// not exist.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Facts {
    pub queue: u32,
    pub min: u64,
    pub max: u64,
    pub committed: Option<i64>,
    pub pulled: Option<i64>,
    pub first_ms: Option<i64>,
    pub last_ms: Option<i64>,
    /// The store time of the message before the committed offset.
    pub before_ms: Option<i64>,
    /// The store time of the message at the committed offset.
    pub at_ms: Option<i64>,
}

impl Facts {
    /// Converts to the queue's row in a `GET_TOPIC_STATS_INFO` response.
    pub fn topic_offset(&self) -> TopicOffset {
        TopicOffset {
            last_update_timestamp: self.last_ms.unwrap_or(0),
            max_offset: self.max as i64,
            min_offset: self.min as i64,
        }
    }
}

/// Selects the store times to look up. Each costs a read of the log.
#[derive(Clone, Copy, Default)]
pub struct Wanted {
    pub first: bool,
    pub last: bool,
    pub before: bool,
    pub at: bool,
}

/// Collects the offsets and store times of these queues from their owner shards, sorted by topic id and queue id.
pub async fn facts_of(
    shard: &Rc<Shard>,
    keys: Arc<[QueueKey]>,
    group: Option<&str>,
    wanted: Wanted,
) -> Result<Vec<(QueueKey, Facts)>, StoreError> {
    let group: Option<Arc<str>> = group.map(Into::into);
    let until = tier_deadline();
    let answers = shard.run_on_all(move |owner| {
        let (keys, group) = (keys.clone(), group.clone());
        async move {
            owner.caught_up().await;
            let mut mine = Vec::new();
            for key in keys.iter().filter(|key| owner.owner(**key) == owner.id) {
                mine.push((*key, facts(&owner, *key, group.as_deref(), wanted, until).await?));
                yield_if_needed().await;
            }
            Ok::<_, StoreError>(mine)
        }
    });
    let answers = answers.await;
    if answers.len() < shard.shards as usize {
        return Err(stopping());
    }
    let mut all = Vec::new();
    for mine in answers {
        all.extend(mine?);
    }
    all.sort_unstable_by_key(|(key, _)| (key.topic, key.queue));
    Ok(all)
}

/// The store time of a message in the tier, or `None` if it cannot be read before `until`.
async fn tiered_time(owner: &Shard, queue: &Queue, offset: u64, until: Instant) -> Option<i64> {
    if let Some(row) = queue.tier_row().filter(|row| !row.is_empty() && row.end == offset + 1) {
        return Some(row.last_ms);
    }
    timeout(until.checked_duration_since(Instant::now())?, Box::pin(store_time_at(owner, queue, offset))).await?.ok()?
}

/// Reads one queue's offsets and the wanted store times. `until` is the request's [`tier_deadline`]. Must run on the
/// queue's owner shard.
pub async fn facts(
    owner: &Shard,
    key: QueueKey,
    group: Option<&str>,
    wanted: Wanted,
    until: Instant,
) -> Result<Facts, StoreError> {
    let (min, max) = bounds(owner, key);
    let mut facts = Facts { queue: key.queue, min, max, ..Facts::default() };
    if let Some(group) = group {
        facts.committed = owner.offsets.get(key, group);
        facts.pulled = owner.offsets.pull_offset(key, group);
    }
    let Some(queue) = owner.queues.get(key) else { return Ok(facts) };
    let time = async |wanted: bool, offset: Option<u64>| match offset {
        Some(offset) if wanted && offset < queue.local_min() => Ok(tiered_time(owner, &queue, offset, until).await),
        Some(offset) if wanted => store_time_at(owner, &queue, offset).await,
        _ => Ok(None),
    };
    let committed = facts.committed.map(|offset| offset as u64);
    facts.first_ms = time(wanted.first, Some(min)).await?;
    facts.last_ms = time(wanted.last, max.checked_sub(1)).await?;
    facts.before_ms = time(wanted.before, committed.and_then(|offset| offset.checked_sub(1))).await?;
    facts.at_ms = time(wanted.at, Some(committed.unwrap_or(0))).await?;
    Ok(facts)
}
