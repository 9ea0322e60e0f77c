//! Finds what claims the messages of each queue, and so which of them must outlive their segment. The rules'
//! `retention` has the terms, and decides between the claims.
//!
//! A [`Survey`] first gathers what concerns several shards: the groups of each topic, and the dead letters that are not
//! dealt with. With that, each queue's owner asks [`stay_of`].
mod dead_letters;
mod readers;

use crate::delivery::pop::{self, Pop};
use dead_letters::DeadLetters;
use hashbrown::HashMap;
use readers::Readers;
use std::cmp::Reverse;
use std::sync::Arc;
use uringmq_base::units::HOUR_MS;
use uringmq_broker_rules::metadata::attributes;
use uringmq_broker_rules::metadata::snapshot::Topic;
pub(crate) use uringmq_broker_rules::retention::Reason;
use uringmq_broker_rules::retention::{Claim, Claims, Occasion, first_outside};
use uringmq_broker_shard::Shard;
use uringmq_broker_shard::base::pace::{STATISTICS_ROWS, yield_periodically};
use uringmq_broker_shard::keeping::{are_releases_paused, first_young};
use uringmq_broker_shard::queue_info::first_from;
use uringmq_broker_shard::queues::Queue;
use uringmq_proto::names;
use uringmq_proto::types::{PhyOffset, QueueKey};
use uringmq_store::StoreError;

const NOTHING: u64 = u64::MAX;

pub(crate) struct Survey {
    readers: Readers,
    dead_letters: DeadLetters,
}

/// Can be called on any shard.
pub(crate) async fn survey(pop: &Pop) -> Result<Arc<Survey>, StoreError> {
    let shard = &pop.shard;
    Ok(Arc::new(Survey { readers: Readers::gather(shard).await?, dead_letters: DeadLetters::gather(shard).await? }))
}

impl Survey {
    /// The groups to which the topic's messages are owed. One may appear twice.
    pub(crate) fn readers_of(&self, topic: &Topic) -> impl Iterator<Item = &Arc<str>> {
        self.readers.of(topic)
    }

    fn unread(&self, pop: &Pop, queue: &Queue, topic: &Topic) -> Option<Claim> {
        let name = &*topic.name;
        // The delivery services carry what waits in their topics.
        if names::is_send_forbidden(name) || name.starts_with(names::SYSTEM_TOPIC_PREFIX) {
            return None;
        }
        let mut groups = self.readers.of(topic).peekable();
        if groups.peek().is_some() {
            // POP carries its retries too.
            let groups = groups.filter(|group| names::retried_topic(group, name).is_none());
            let offsets = groups.map(|group| (first_unread(pop, queue, group), group));
            return offsets.min().map(|(from, group)| Claim { from, reason: Reason::Group(group.clone()) });
        }
        if name.starts_with(names::DLQ_PREFIX) {
            return Some(Claim { from: self.dead_letters.first_pending(queue.key), reason: Reason::DeadLetters });
        }
        // The messages of a lite parent are consumed from its lite topics, and traces are only searched.
        let needs_no_group = attributes::is_lite(&topic.config) || names::is_system_topic(name);
        (!needs_no_group).then_some(Claim { from: 0, reason: Reason::NoGroup })
    }

    /// The lowest offset that a pop of any group has leased.
    fn first_leased(&self, pop: &Pop, queue: &Queue, topic: &Topic) -> u64 {
        let leased = self.readers.of(topic).filter_map(|group| pop::unacked(pop, queue.key, group).oldest);
        leased.min().unwrap_or(NOTHING)
    }
}

/// An ordered group's offset waits at a dropped message until its next pop, even if later ones are acknowledged.
fn first_unread(pop: &Pop, queue: &Queue, group: &Arc<str>) -> u64 {
    let committed = pop.shard.offsets.get(queue.key, group).unwrap_or(0) as u64;
    if committed >= queue.floor() {
        return committed;
    }
    let acked = pop.orders.acked_ahead(queue.key, group).into_iter().map(|offset| (offset as u64, offset as u64 + 1));
    first_outside(acked.collect(), queue.floor())
}

/// What must stay of one queue. An offset is `u64::MAX` if there is no such message.
pub(crate) struct Stay {
    pub claim: Option<Claim>,
    /// Messages from here on stay if they are in the kept files already.
    pub pinned_from: u64,
    /// The first message that is owed, whether or not it stays.
    pub owed_from: u64,
}

/// Decides what must stay of the kept messages, and of those below the log offset `below`. Call on the queue's owner.
pub(crate) async fn stay_of(
    pop: &Pop,
    survey: &Survey,
    queue: &Queue,
    occasion: Occasion,
    below: PhyOffset,
) -> Result<Stay, StoreError> {
    let shard = &pop.shard;
    let mut stay = Stay { claim: None, pinned_from: NOTHING, owed_from: NOTHING };
    let Some(topic) = shard.topics.borrow().by_id(queue.key.topic).cloned() else { return Ok(stay) };
    if queue.kept_offsets().is_some() {
        // Without its configuration, a topic's reserve is unknown.
        let is_unknown = shard.topic(&topic.name).is_none() && !names::is_light_queue(&topic.name);
        let is_in_doubt = is_unknown || are_releases_paused(shard);
        stay.pinned_from = if is_in_doubt { 0 } else { survey.first_leased(pop, queue, &topic) };
    } else if is_in_tier(shard, &topic) {
        return Ok(stay);
    }
    let retention = shard.config.borrow().file_reserved;
    let unread = survey.unread(pop, queue, &topic);
    let mut claims = Claims { is_compacted: queue.compacts(), unread, ..Claims::default() };
    if let Some(owed) = claims.unread.as_ref().filter(|unread| unread.is_owed()) {
        stay.owed_from = owed.from;
    }
    if &*topic.name == names::REDRIVEN_TOPIC {
        claims.reserved_from = survey.dead_letters.first_needed_mark();
    } else if let Some(hours) = reserve_hours(shard, &topic) {
        claims.reserved_from = first_young(shard, queue, i64::from(hours) * HOUR_MS, below).await?;
    }
    if occasion == Occasion::Review && claims.unread.is_some() {
        claims.unexpired_from = first_young(shard, queue, i64::from(retention.hours()) * HOUR_MS, below).await?;
    }
    stay.claim = claims.strongest(occasion, retention.keeps_owed());
    Ok(stay)
}

/// A topic's `reserve.time`, unless that is 0. A lite topic has its parent's.
fn reserve_hours(shard: &Shard, topic: &Topic) -> Option<u32> {
    let hours = match names::lite_parts(&topic.name) {
        Some((parent, _)) => attributes::reserve_hours(&shard.topic(parent)?.config),
        None => attributes::reserve_hours(&topic.config),
    };
    hours.filter(|hours| *hours > 0)
}

/// Whether the tier gets all the topic's messages, and holds them in place of kept files.
fn is_in_tier(shard: &Shard, topic: &Topic) -> bool {
    let config = shard.config.borrow();
    let has_tier = shard.tier().is_some() && !config.tier.is_read_only;
    let is_uploaded = attributes::reserve_hours(&topic.config).unwrap_or(config.tier_hours) > 0;
    // The tier leaves out the retries and dead letters of a topic that opts out, and serves no light queue.
    let is_partial = [names::RETRY_PREFIX, names::DLQ_PREFIX, names::LMQ_PREFIX, names::REDRIVEN_TOPIC]
        .iter()
        .any(|prefix| topic.name.starts_with(prefix));
    has_tier && is_uploaded && !is_partial && !attributes::is_compaction(&topic.config)
}

/// The first offset that is owed, or leased, in each queue that has one. Empty if `fileReservedTime` is written.
pub(crate) async fn first_owed(pop: &'static Pop) -> Result<HashMap<QueueKey, u64>, StoreError> {
    if !pop.shard.config().file_reserved.keeps_owed() {
        return Ok(HashMap::new());
    }
    let survey = survey(pop).await?;
    let found = pop.shards.try_run_on_all(move |pop| first_owed_own(pop, survey.clone())).await?;
    Ok(found.into_iter().flatten().collect())
}

async fn first_owed_own(pop: &Pop, survey: Arc<Survey>) -> Result<Vec<(QueueKey, u64)>, StoreError> {
    let shard = &pop.shard;
    let mut found = Vec::new();
    for (index, queue) in shard.queues.all().into_iter().enumerate() {
        yield_periodically(index, STATISTICS_ROWS).await;
        let Some(topic) = shard.topics.borrow().by_id(queue.key.topic).cloned() else { continue };
        let owed = survey.unread(pop, &queue, &topic).filter(Claim::is_owed).map_or(NOTHING, |claim| claim.from);
        let first = owed.min(survey.first_leased(pop, &queue, &topic)).max(queue.floor());
        if first < queue.cq.max().0 {
            found.push((queue.key, first));
        }
    }
    Ok(found)
}

/// Messages of one topic that a short disk cannot free, for one reason. Lite topics count for their parent.
pub(crate) struct Holder {
    pub topic: Arc<str>,
    pub reason: Reason,
    pub bytes: u64,
    /// The part of `bytes` that is not in kept files.
    pub logged_bytes: u64,
}

/// What holds this broker's disk, the largest first.
pub(crate) async fn holders(pop: &'static Pop) -> Result<Vec<Holder>, StoreError> {
    held_below(pop, pop.shard.marks.readable()).await
}

/// As [`holders`], without the messages from the log offset `below` on.
pub(crate) async fn held_below(pop: &Pop, below: PhyOffset) -> Result<Vec<Holder>, StoreError> {
    let survey = survey(pop).await?;
    let found = pop.shards.try_run_on_all(move |pop| held_on(pop, survey.clone(), below)).await?;
    let mut sums = HashMap::new();
    for (index, held) in found.into_iter().flatten().enumerate() {
        yield_periodically(index, STATISTICS_ROWS).await;
        let key = (held.topic.clone(), held.reason.clone());
        let (bytes, logged_bytes) = (held.bytes, held.logged_bytes);
        let sum = sums.entry(key).or_insert(Holder { bytes: 0, logged_bytes: 0, ..held });
        sum.bytes += bytes;
        sum.logged_bytes += logged_bytes;
    }
    let mut all = Vec::from_iter(sums.into_values());
    all.sort_unstable_by_key(|holder| Reverse(holder.bytes));
    Ok(all)
}

async fn held_on(pop: &Pop, survey: Arc<Survey>, below: PhyOffset) -> Result<Vec<Holder>, StoreError> {
    let shard = &pop.shard;
    let mut found = Vec::new();
    for (index, queue) in shard.queues.all().into_iter().enumerate() {
        yield_periodically(index, STATISTICS_ROWS).await;
        let Some(claim) = stay_of(pop, &survey, &queue, Occasion::EarlyDeletion, below).await?.claim else { continue };
        if claim.from >= queue.cq.max().0 {
            continue;
        }
        let kept_end = queue.kept_offsets().map_or(0, |kept| kept.end);
        // The consume queue can still have entries of a segment that was just deleted.
        let logged_from =
            first_from(&queue, claim.from.max(kept_end).max(queue.cq.min().0), shard.marks.min().0).await?;
        let end = first_from(&queue, logged_from, below.0).await?;
        let mut logged_bytes = 0;
        if logged_from < end {
            logged_bytes =
                shard.bytes_from(&queue, logged_from).await?.saturating_sub(shard.bytes_from(&queue, end).await?);
        }
        let kept_bytes = match queue.kept() {
            Some(kept) => kept.bytes_from(claim.from.max(queue.floor())).await?,
            None => 0,
        };
        if kept_bytes + logged_bytes > 0 {
            let name = &queue.topic.name;
            let topic = names::lite_parts(name).map_or_else(|| name.clone(), |(parent, _)| parent.into());
            found.push(Holder { topic, reason: claim.reason, bytes: kept_bytes + logged_bytes, logged_bytes });
        }
    }
    Ok(found)
}
