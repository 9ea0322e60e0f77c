//! Finds the cut for a time or a size, and the floors for a cut. The public functions may be called on any shard, and
//! visit the owners of the queues. A queue's messages are in the order of the commit log, so each of them is a search.
//!
//! A message of a lite topic is also in a queue of the parent. But each lite topic has kept files of its own, which can
//! hold a message that the parent no longer has. So the searches for a parent include those.
use std::ops::Range;
use std::rc::Rc;
use std::sync::Arc;
use uringmq_broker_rules::metadata::attributes;
use uringmq_broker_rules::prefix::end_of_prefix;
use uringmq_broker_shard::Shard;
use uringmq_broker_shard::base::pace::{STATISTICS_ROWS, yield_periodically};
use uringmq_broker_shard::keeping::first_young;
use uringmq_broker_shard::queue_info::{entry_at, entry_from, first_from};
use uringmq_broker_shard::queues::Queue;
use uringmq_proto::names;
use uringmq_proto::record::{self, Found};
use uringmq_proto::types::{PhyOffset, QueueKey, TopicId};
use uringmq_runtime::yield_if_needed;
use uringmq_store::StoreError;

/// The entries of a compaction topic that are counted in one step.
const COUNTED_ENTRIES: usize = 1024;

/// A queue whose floor is to rise.
pub(crate) struct Rise {
    pub key: QueueKey,
    /// The first offset that was readable.
    pub from: u64,
    pub floor: u64,
    /// The number of readable messages below the new floor.
    messages: u64,
}

/// The number of messages that the rises of a topic and of its lite topics drop. Most are in both.
pub(crate) fn messages_of(rises: &[Rise], topic: TopicId) -> u64 {
    let sum =
        |is_own: bool| rises.iter().filter(|rise| (rise.key.topic == topic) == is_own).map(|rise| rise.messages).sum();
    u64::max(sum(true), sum(false))
}

struct Message {
    /// The queue offset that follows it.
    end: u64,
    phy: u64,
    steady_ms: i64,
}

/// Runs `job` on every shard, once that has the entries of all readable records. Fails if any shard does.
async fn on_owners<T: Send + 'static, Fut: Future<Output = Result<Vec<T>, StoreError>> + 'static>(
    shard: &Rc<Shard>,
    job: impl Fn(Rc<Shard>) -> Fut + Clone + Send + 'static,
) -> Result<Vec<T>, StoreError> {
    let once_caught_up = move |owner: Rc<Shard>| {
        let job = job.clone();
        async move {
            owner.caught_up().await;
            job(owner).await
        }
    };
    Ok(shard.try_run_on_all(once_caught_up).await?.into_iter().flatten().collect())
}

/// This shard's lite topics of `parent` that have kept messages.
async fn kept_lites(owner: &Shard, parent: TopicId) -> Vec<Rc<Queue>> {
    let parent = owner.topics.borrow().by_id(parent).cloned();
    let Some(parent) = parent.filter(|parent| attributes::is_lite(&parent.config)) else { return Vec::new() };
    let mut lites = Vec::new();
    for (row, queue) in owner.queues.all_with_kept_files().into_iter().enumerate() {
        let is_of_parent = names::lite_parts(&queue.topic.name).is_some_and(|(name, _)| name == &*parent.name);
        if is_of_parent && queue.kept_offsets().is_some() {
            lites.push(queue);
        }
        yield_periodically(row, STATISTICS_ROWS).await;
    }
    lites
}

/// The first message at or after `offset` that can be read. A damaged one thus shares the fate of the next.
async fn message_from(owner: &Shard, queue: &Queue, mut offset: u64) -> Result<Option<Message>, StoreError> {
    while let Some(entry) = entry_from(owner, queue, offset.max(queue.min())).await? {
        if !entry.is_hole()
            && let Some(bytes) = owner.stored_message(entry.phy, entry.bytes).await?
            && let Ok(Found::Record(record)) = record::parse(&bytes, false)
        {
            let phy = record.phy_offset as u64;
            let steady_ms = owner.steady_of(record.store_timestamp_ms, PhyOffset(phy));
            return Ok(Some(Message { end: entry.end(), phy, steady_ms }));
        }
        offset = entry.end().max(offset + 1);
        yield_if_needed().await;
    }
    Ok(None)
}

/// The first of `offsets` that is not below `cut`. Reads records only for what has left the consume queue.
async fn floor_within(owner: &Shard, queue: &Queue, offsets: Range<u64>, cut: u64) -> Result<u64, StoreError> {
    end_of_prefix(offsets, async |offset| {
        let found = match entry_at(queue, offset).await?.filter(|entry| !entry.is_hole()) {
            Some(entry) => Some((entry.end(), entry.phy.0)),
            None => message_from(owner, queue, offset).await?.map(|message| (message.end, message.phy)),
        };
        Ok(found.filter(|(_, phy)| *phy < cut).map(|(end, _)| end))
    })
    .await
}

/// Returns the queues of `topics` whose floors rise with `cut`.
pub(super) async fn floors(shard: &Rc<Shard>, topics: Arc<[TopicId]>, cut: u64) -> Result<Vec<Rise>, StoreError> {
    on_owners(shard, move |owner| own_floors(owner, topics.clone(), cut)).await
}

async fn own_floors(owner: Rc<Shard>, topics: Arc<[TopicId]>, cut: u64) -> Result<Vec<Rise>, StoreError> {
    let mut rises = Vec::new();
    for (row, topic) in topics.iter().enumerate() {
        for queue in owner.queues_of(*topic) {
            let (min, local_min, max) = (queue.min(), queue.local_min(), queue.cq.max().0);
            // Then the cut is also above all that is only in the tier, and all that has expired. The latter matters
            // because a lease can hold a copy of such a message.
            let is_in_log = cut >= owner.marks.min().0;
            let mut floor = floor_within(&owner, &queue, local_min..max, cut).await?;
            if floor == local_min && !is_in_log {
                floor = floor_within(&owner, &queue, min..local_min, cut).await?;
            }
            if floor > min || (is_in_log && floor > queue.floor()) {
                let messages = count(&owner, &queue, min..floor).await?;
                rises.push(Rise { key: queue.key, from: min, floor, messages });
            }
            yield_if_needed().await;
        }
        yield_periodically(row, STATISTICS_ROWS).await;
    }
    Ok(rises)
}

/// The number of messages at `offsets`. Compaction leaves offsets without one.
async fn count(owner: &Shard, queue: &Queue, mut offsets: Range<u64>) -> Result<u64, StoreError> {
    if !queue.compacts() {
        return Ok(offsets.end.saturating_sub(offsets.start));
    }
    let mut messages = 0;
    while !offsets.is_empty() {
        let mut entries = Vec::new();
        owner.entries(queue, offsets.start, COUNTED_ENTRIES, &mut entries).await?;
        let counted = entries.iter().filter(|entry| entry.base < offsets.end && !entry.is_hole());
        messages += counted.map(|entry| entry.end() - entry.base).sum::<u64>();
        offsets.start = entries.last().map_or(offsets.end, |last| last.end());
        yield_if_needed().await;
    }
    Ok(messages)
}

/// The lowest cut that drops the topic's messages from before the steady time `before_ms`, or 0 if there are none.
pub(crate) async fn cut_for_time(shard: &Rc<Shard>, topic: TopicId, before_ms: i64) -> Result<u64, StoreError> {
    let cuts = on_owners(shard, move |owner| own_cuts(owner, topic, before_ms)).await?;
    Ok(cuts.into_iter().max().unwrap_or(0))
}

async fn own_cuts(owner: Rc<Shard>, topic: TopicId, before_ms: i64) -> Result<Vec<u64>, StoreError> {
    let mut cuts = Vec::new();
    for queue in owner.queues_of(topic).chain(kept_lites(&owner, topic).await) {
        let (min, local_min, max) = (queue.min(), queue.local_min(), queue.cq.max().0);
        let mut cut = None;
        // The tier is read only if nothing on the disk is old enough.
        for offsets in [local_min..max, min..local_min] {
            let is_old = async |offset| {
                let old = message_from(&owner, &queue, offset).await?.filter(|message| message.steady_ms < before_ms);
                cut = cut.max(old.as_ref().map(|message| message.phy + 1));
                Ok::<_, StoreError>(old.map(|message| message.end))
            };
            end_of_prefix(offsets, is_old).await?;
            if cut.is_some() {
                break;
            }
        }
        cuts.extend(cut);
        yield_if_needed().await;
    }
    Ok(cuts)
}

/// Counts the topic's messages in the kept files that have only messages older than `age_ms`.
pub(super) async fn count_kept_older(shard: &Rc<Shard>, topic: TopicId, age_ms: i64) -> Result<u64, StoreError> {
    Ok(messages_of(&on_owners(shard, move |owner| own_kept_older(owner, topic, age_ms)).await?, topic))
}

async fn own_kept_older(owner: Rc<Shard>, topic: TopicId, age_ms: i64) -> Result<Vec<Rise>, StoreError> {
    let mut rises = Vec::new();
    for queue in owner.queues_of(topic).chain(kept_lites(&owner, topic).await) {
        if !queue.compacts()
            && let Some(kept) = queue.kept_offsets()
        {
            let from = queue.local_min();
            let floor = first_young(&owner, &queue, age_ms, PhyOffset(0)).await?.unwrap_or(kept.end);
            rises.push(Rise { key: queue.key, from, floor, messages: floor.saturating_sub(from) });
        }
        yield_if_needed().await;
    }
    Ok(rises)
}

/// What the search for a size knows of one queue.
#[derive(Clone)]
struct Span {
    key: QueueKey,
    /// The queue's floor will be one of these offsets, or their end.
    offsets: Range<u64>,
    /// The floor for the cut that was tried last, and the size of the messages from there on.
    floor: u64,
    bytes: u64,
    /// The messages from this offset on do not count.
    counted_to: Option<u64>,
}

/// The lowest cut that leaves at most `bytes_max` of the topic on this broker's disk, or 0 if it has no more than that.
///
/// A lite parent and its lite topics may both have kept a message, so each side is held to the limit by itself.
pub(super) async fn cut_for_bytes(shard: &Rc<Shard>, topic: TopicId, bytes_max: u64) -> Result<u64, StoreError> {
    let spans = on_owners(shard, move |owner| own_spans(owner, topic)).await?;
    let cut = cut_for_spans(shard, topic, spans, bytes_max).await?;
    let lites = on_owners(shard, move |owner| kept_lite_spans(owner, topic)).await?;
    if lites.is_empty() {
        return Ok(cut);
    }
    // This is measured last, so that a message that leaves the log meanwhile does not count twice.
    let logged_bytes: u64 = on_owners(shard, move |owner| logged_bytes(owner, topic)).await?.into_iter().sum();
    Ok(cut.max(cut_for_spans(shard, topic, lites, bytes_max.saturating_sub(logged_bytes)).await?))
}

async fn cut_for_spans(
    shard: &Rc<Shard>,
    topic: TopicId,
    mut spans: Vec<Span>,
    bytes_max: u64,
) -> Result<u64, StoreError> {
    let exceed = |spans: &[Span]| spans.iter().map(|span| span.bytes).sum::<u64>() > bytes_max;
    if !exceed(&spans) {
        return Ok(0);
    }
    let last_cut =
        shard.topics.borrow().by_id(topic).map(|topic| shard.generations.borrow().dropped_before(&topic.name));
    end_of_prefix(last_cut.unwrap_or(0)..shard.marks.readable().0, async |cut| {
        let before: Arc<[Span]> = std::mem::take(&mut spans).into();
        spans = on_owners(shard, move |owner| try_cut(owner, before.clone(), cut)).await?;
        let is_too_low = exceed(&spans);
        for span in &mut spans {
            span.offsets = if is_too_low { span.floor..span.offsets.end } else { span.offsets.start..span.floor };
        }
        Ok(is_too_low.then_some(cut + 1))
    })
    .await
}

async fn own_spans(owner: Rc<Shard>, topic: TopicId) -> Result<Vec<Span>, StoreError> {
    let mut spans = Vec::new();
    for queue in owner.queues_of(topic) {
        let floor = queue.local_min();
        let bytes = owner.bytes_from(&queue, floor).await?;
        spans.push(Span { key: queue.key, offsets: floor..queue.cq.max().0, floor, bytes, counted_to: None });
        yield_if_needed().await;
    }
    Ok(spans)
}

/// The messages of this shard's lite topics of `parent` that have left the commit log.
async fn kept_lite_spans(owner: Rc<Shard>, parent: TopicId) -> Result<Vec<Span>, StoreError> {
    let mut spans = Vec::new();
    for queue in kept_lites(&owner, parent).await {
        let (floor, end) = (queue.local_min(), first_in_log(&owner, &queue).await?);
        if floor < end {
            let bytes = bytes_between(&owner, &queue, floor, Some(end)).await?;
            spans.push(Span { key: queue.key, offsets: floor..end, floor, bytes, counted_to: Some(end) });
        }
        yield_if_needed().await;
    }
    Ok(spans)
}

/// The size of the messages that each of this shard's queues of `topic` has in the commit log.
async fn logged_bytes(owner: Rc<Shard>, topic: TopicId) -> Result<Vec<u64>, StoreError> {
    let mut sizes = Vec::new();
    for queue in owner.queues_of(topic) {
        sizes.push(owner.bytes_from(&queue, first_in_log(&owner, &queue).await?).await?);
        yield_if_needed().await;
    }
    Ok(sizes)
}

async fn first_in_log(owner: &Shard, queue: &Queue) -> Result<u64, StoreError> {
    first_from(queue, queue.cq.min().0, owner.marks.min().0).await
}

async fn bytes_between(owner: &Shard, queue: &Queue, from: u64, to: Option<u64>) -> Result<u64, StoreError> {
    let bytes = owner.bytes_from(queue, from).await?;
    let Some(to) = to else { return Ok(bytes) };
    Ok(bytes.saturating_sub(owner.bytes_from(queue, to).await?))
}

/// Returns this shard's `spans`, each with its floor and size for `cut`.
async fn try_cut(owner: Rc<Shard>, spans: Arc<[Span]>, cut: u64) -> Result<Vec<Span>, StoreError> {
    let mut own = Vec::new();
    for span in spans.iter() {
        let Some(queue) = owner.queues.get(span.key) else { continue };
        // No cut passes a message that has left during the search. If it still counted, newer ones would go in its place.
        let floor = floor_within(&owner, &queue, span.offsets.clone(), cut).await?.max(queue.local_min());
        let bytes = if floor == span.floor {
            span.bytes
        } else {
            bytes_between(&owner, &queue, floor, span.counted_to).await?
        };
        own.push(Span { floor, bytes, ..span.clone() });
        yield_if_needed().await;
    }
    Ok(own)
}
