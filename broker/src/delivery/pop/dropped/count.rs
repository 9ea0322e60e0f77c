//! Counts the retries that a purge drops with a topic's messages. They can outlive their messages, so a purge of an empty
//! topic may still take something from a group.
use crate::delivery::delay::Delay;
use crate::delivery::pop::{Pop, source};
use crate::delivery::timer::Timers;
use std::sync::Arc;
use uringmq_broker_rules::metadata::generations::Generations;
use uringmq_broker_rules::metadata::snapshot::Topic;
use uringmq_broker_shard::Shard;
use uringmq_broker_shard::base::error::stopping;
use uringmq_broker_shard::queue_info::{entry_from, groups_of_topic};
use uringmq_broker_shard::queues::Queue;
use uringmq_proto::names;
use uringmq_proto::record::{self, Found};
use uringmq_proto::types::{QueueKey, TopicId};
use uringmq_runtime::yield_if_needed;
use uringmq_store::StoreError;

/// One count reads about this much. A record counts as at least [`READ_BYTES_MIN`].
const READ_BYTES_ENOUGH: usize = 128 << 20;
const READ_BYTES_MIN: usize = 4096;

/// The count so far. It is passed from one queue's owner to the next.
pub(crate) struct Retries {
    pub count: u64,
    /// Whether there may be more, because not all places were read.
    pub is_partial: bool,
    read_bytes: usize,
    /// The generations as they will be after the purge.
    after: Generations,
}

/// Counts what a purge below the commit log offset `cut` drops of: the retries that wait or are not acknowledged, and the
/// popped messages that have expired. Call on shard 0, before the purge.
pub(crate) async fn count(
    pop: &Pop,
    delay: &Delay,
    timers: &Timers,
    topic: &Topic,
    cut: u64,
) -> Result<Retries, StoreError> {
    let shard = &pop.shard;
    let mut after = Generations::clone(&shard.generations.borrow());
    after.raise_floors(&topic.name, cut, &[]);
    let mut retries = Retries { count: 0, is_partial: false, read_bytes: 0, after };
    if cut <= shard.generations.borrow().dropped_before(&topic.name) {
        return Ok(retries);
    }
    for owner in 0..shard.shards {
        let id = topic.id;
        retries = pop.shards.run_on(owner, move |pop| add_expired(pop, id, retries)).await.ok_or_else(stopping)??;
    }
    let timed = timers.metrics().timing_count;
    for group in groups_of_topic(shard, topic.id).await {
        // A retry that has outlived its segment waits as a timer, among which it cannot be found.
        retries.is_partial |= timed.get(names::retry_topic(&group).as_str()).is_some_and(|timers| timers.count > 0);
        for key in super::retry_queues(shard, &group, topic).into_iter().filter(|key| key.topic != topic.id) {
            let group = group.clone();
            let added = pop.shards.run_on(shard.owner(key), move |pop| add_unacked(pop, key, group, retries));
            retries = added.await.ok_or_else(stopping)??;
        }
        yield_if_needed().await;
    }
    let Some(schedule) = shard.topic(names::SCHEDULE_TOPIC) else { return Ok(retries) };
    for level in 1..=delay.level_count() {
        let (key, next) = (QueueKey { topic: schedule.id, queue: level - 1 }, delay.offset(level as usize));
        let added = shard.run_on(shard.owner(key), move |owner| async move {
            owner.caught_up().await;
            retries.add_from(&owner, key, next).await
        });
        retries = added.await.ok_or_else(stopping)??;
    }
    Ok(retries)
}

/// Adds this shard's popped messages and retries that have expired, and so exist only as copies.
async fn add_expired(pop: &'static Pop, topic: TopicId, mut retries: Retries) -> Result<Retries, StoreError> {
    let owner = &pop.shard;
    let mut pages = pop.leases.pages();
    while let Some(page) = pages.next_page() {
        for (key, lease) in page {
            let Some(queue) = owner.queues.get(key) else { continue };
            let is_related = key.topic == topic || queue.topic.name.starts_with(names::RETRY_PREFIX);
            if is_related && (lease.offset as u64) < queue.min() && retries.may_read() {
                retries.add(owner, source::read_carried(owner, lease.carried).await?);
            }
        }
        yield_if_needed().await;
    }
    Ok(retries)
}

/// Adds the retries in one queue that the group has popped, or has yet to get.
async fn add_unacked(
    pop: &'static Pop,
    key: QueueKey,
    group: Arc<str>,
    mut retries: Retries,
) -> Result<Retries, StoreError> {
    let owner = &pop.shard;
    owner.caught_up().await;
    let Some(queue) = owner.queues.get(key) else { return Ok(retries) };
    let committed = owner.offsets.get(key, &group).unwrap_or(0);
    let mut next = queue.min() as i64;
    while let Some(leased) = pop.leases.first_from(key, &group, next).filter(|leased| *leased < committed) {
        if !retries.may_read() {
            break;
        }
        retries.add_at(owner, &queue, leased as u64).await?;
        next = leased + 1;
    }
    retries.add_from(owner, key, committed as u64).await
}

impl Retries {
    /// Adds the retries of a queue from the offset `from` on.
    async fn add_from(mut self, owner: &Shard, key: QueueKey, from: u64) -> Result<Self, StoreError> {
        let Some(queue) = owner.queues.get(key) else { return Ok(self) };
        self.is_partial |= from.max(queue.min()) < queue.local_min();
        let (mut next, end) = (from.max(queue.local_min()), queue.cq.max().0);
        while next < end && self.may_read() {
            next = self.add_at(owner, &queue, next).await?;
        }
        Ok(self)
    }

    /// Adds the record at `offset` if the purge drops it, and returns the offset that follows.
    async fn add_at(&mut self, owner: &Shard, queue: &Queue, offset: u64) -> Result<u64, StoreError> {
        yield_if_needed().await;
        if offset < queue.local_min() {
            self.is_partial = true;
            return Ok(queue.local_min());
        }
        let Some(entry) = entry_from(owner, queue, offset).await? else { return Ok(u64::MAX) };
        let bytes = if entry.is_hole() { None } else { owner.stored_record(entry.phy, entry.bytes).await? };
        self.add(owner, bytes);
        Ok(entry.end().max(offset + 1))
    }

    /// Adds a record that was read, if the purge drops it.
    fn add(&mut self, owner: &Shard, bytes: Option<Vec<u8>>) {
        let bytes = bytes.unwrap_or_default();
        self.read_bytes += bytes.len().max(READ_BYTES_MIN);
        if let Ok(Found::Record(record)) = record::parse(&bytes, false) {
            self.count +=
                u64::from(self.after.has_dropped(&record) && !owner.generations.borrow().has_dropped(&record));
        }
    }

    /// Whether another record may be read. If not, the count is partial.
    fn may_read(&mut self) -> bool {
        let is_enough = self.read_bytes >= READ_BYTES_ENOUGH;
        self.is_partial |= is_enough;
        !is_enough
    }
}
