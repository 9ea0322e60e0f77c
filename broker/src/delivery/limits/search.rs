//! Finds the cut for a time or a size, and the floors for a cut. The public functions may be called on any shard, and
//! visit the owners of the queues. A queue's messages are in the order of the commit log, so each of them is a search.
use std::ops::Range;
use std::rc::Rc;
use std::sync::Arc;
use uringmq_broker_rules::metadata::generations::drops::end_of_dropped;
use uringmq_broker_shard::Shard;
use uringmq_broker_shard::base::error::stopping;
use uringmq_broker_shard::base::pace::{STATISTICS_ROWS, yield_periodically};
use uringmq_broker_shard::queue_info::{entry_at, entry_from};
use uringmq_broker_shard::queues::Queue;
use uringmq_proto::record::{self, Found};
use uringmq_proto::types::{PhyOffset, QueueKey, TopicId};
use uringmq_runtime::yield_if_needed;
use uringmq_store::StoreError;

/// The entries of a compaction topic that are counted in one step.
const COUNTED_ENTRIES: usize = 1024;

/// A queue whose floor is to rise.
pub(super) struct Rise {
    pub key: QueueKey,
    pub floor: u64,
    /// The number of readable messages below the new floor.
    pub messages: u64,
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
    let mut all = Vec::new();
    for id in 0..shard.shards {
        let job = job.clone();
        let part = shard.run_on(id, move |owner| async move {
            owner.caught_up().await;
            job(owner).await
        });
        all.extend(part.await.ok_or_else(stopping)??);
    }
    Ok(all)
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
    end_of_dropped(offsets, async |offset| {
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
                rises.push(Rise { key: queue.key, floor, messages: count(&owner, &queue, min..floor).await? });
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
    for queue in owner.queues_of(topic) {
        let (min, local_min, max) = (queue.min(), queue.local_min(), queue.cq.max().0);
        let mut cut = None;
        // The tier is read only if nothing on the disk is old enough.
        for offsets in [local_min..max, min..local_min] {
            let is_old = async |offset| {
                let old = message_from(&owner, &queue, offset).await?.filter(|message| message.steady_ms < before_ms);
                cut = cut.max(old.as_ref().map(|message| message.phy + 1));
                Ok::<_, StoreError>(old.map(|message| message.end))
            };
            end_of_dropped(offsets, is_old).await?;
            if cut.is_some() {
                break;
            }
        }
        cuts.extend(cut);
        yield_if_needed().await;
    }
    Ok(cuts)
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
}

/// The lowest cut that leaves at most `bytes_max` of the topic on this broker's disk, or 0 if it has no more than that.
pub(super) async fn cut_for_bytes(shard: &Rc<Shard>, topic: TopicId, bytes_max: u64) -> Result<u64, StoreError> {
    let exceed = |spans: &[Span]| spans.iter().map(|span| span.bytes).sum::<u64>() > bytes_max;
    let mut spans = on_owners(shard, move |owner| own_spans(owner, topic)).await?;
    if !exceed(&spans) {
        return Ok(0);
    }
    let last_cut =
        shard.topics.borrow().by_id(topic).map(|topic| shard.generations.borrow().dropped_before(&topic.name));
    end_of_dropped(last_cut.unwrap_or(0)..shard.marks.readable().0, async |cut| {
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
        spans.push(Span { key: queue.key, offsets: floor..queue.cq.max().0, floor, bytes });
        yield_if_needed().await;
    }
    Ok(spans)
}

/// Returns this shard's `spans`, each with its floor and size for `cut`.
async fn try_cut(owner: Rc<Shard>, spans: Arc<[Span]>, cut: u64) -> Result<Vec<Span>, StoreError> {
    let mut own = Vec::new();
    for span in spans.iter() {
        let Some(queue) = owner.queues.get(span.key) else { continue };
        let floor = floor_within(&owner, &queue, span.offsets.clone(), cut).await?;
        let bytes = if floor == span.floor { span.bytes } else { owner.bytes_from(&queue, floor).await? };
        own.push(Span { floor, bytes, ..span.clone() });
        yield_if_needed().await;
    }
    Ok(own)
}
