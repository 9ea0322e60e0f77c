//! Collects the rows of `GET_CONSUME_STATS` and `GET_BROKER_CONSUME_STATS`. A visit to another shard costs more than
//! the rows of a group, so each visit serves many groups and topics.
use super::backlog::{self, is_unsubscribed};
use super::{find_group, lag, message_queue};
use crate::handlers::Services;
use std::collections::BTreeSet;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Instant;
use uringmq_broker_rules::metadata::snapshot::Topic;
use uringmq_broker_shard::Shard;
use uringmq_broker_shard::base::error::stopping;
use uringmq_broker_shard::base::pace::{OFFSET_ROWS, STATISTICS_ROWS, yield_periodically};
use uringmq_broker_shard::queue_info::{self, Facts, Wanted};
use uringmq_broker_shard::traffic::Series;
use uringmq_proto::body::stats::{ConsumeStats, OffsetWrapper};
use uringmq_store::StoreError;

/// How many groups share the visits to the shards.
pub(super) const GROUPS_PER_STEP: usize = 64;

/// A group, and a topic that it reads.
#[derive(Clone)]
pub(super) struct Reading {
    pub group: Arc<str>,
    pub topic: Arc<Topic>,
}

struct QueueRow {
    /// The index of the row's reading.
    reading: usize,
    queue: u32,
    offsets: OffsetWrapper,
}

/// Returns, for each of `groups`, the topics that it has offsets on or consumed before they were recreated. A topic is
/// left out if the group's members do not subscribe to it.
pub(super) async fn readings_of(shard: &Rc<Shard>, groups: Arc<[Arc<str>]>) -> Vec<Reading> {
    let asked = groups.clone();
    let of_owner = move |owner: Rc<Shard>| {
        let topics = Vec::from_iter(asked.iter().map(|group| owner.offsets.topics_of(group)));
        async { topics }
    };
    let by_owner = shard.run_on_all(of_owner).await;
    let (topics, generations) = (shard.topics.borrow(), shard.generations.borrow());
    let mut readings = Vec::new();
    for (index, name) in groups.iter().enumerate() {
        let mut ids = BTreeSet::from_iter(by_owner.iter().flat_map(|by_group| &by_group[index]).copied());
        ids.extend(generations.formerly_consumed_by(name).filter_map(|topic| Some(topics.get(topic)?.id)));
        let group = find_group(shard, name);
        let read = ids.into_iter().filter_map(|id| topics.by_id(id));
        let subscribed = read.filter(|topic| !is_unsubscribed(group.as_deref(), &topic.name));
        readings.extend(subscribed.map(|topic| Reading { group: name.clone(), topic: topic.clone() }));
    }
    readings
}

/// Returns the offsets and the rate of each reading. `until` is the request's [`queue_info::tier_deadline`].
pub(super) async fn collect(
    services: &Services,
    readings: Arc<[Reading]>,
    until: Instant,
) -> Result<Vec<ConsumeStats>, StoreError> {
    let asked = readings.clone();
    let by_owner = services.shards.try_run_on_all(move |services| own_rows(services, asked.clone(), until)).await?;
    let asked = readings.clone();
    let rates = services.shards.run_on(0, move |services| rates(services, asked)).await.ok_or_else(stopping)?;
    let with_rate = |consume_tps| ConsumeStats { consume_tps, ..ConsumeStats::default() };
    let mut all = Vec::from_iter(rates.into_iter().map(with_rate));
    let broker = services.shard.config().broker_name.clone();
    for (index, QueueRow { reading, queue, offsets }) in by_owner.into_iter().flatten().enumerate() {
        yield_periodically(index, OFFSET_ROWS).await;
        all[reading].offset_table.insert(message_queue(&broker, &readings[reading].topic, queue), offsets);
    }
    Ok(all)
}

/// Returns the rows of this shard's queues. A queue beyond `readQueueNums` is included while it has lag.
async fn own_rows(services: &Services, readings: Arc<[Reading]>, until: Instant) -> Result<Vec<QueueRow>, StoreError> {
    let shard = &services.shard;
    shard.caught_up().await;
    let mut rows = Vec::new();
    let mut steps = 0;
    for (reading, Reading { group, topic }) in readings.iter().enumerate() {
        for key in backlog::own_queues(shard, topic) {
            yield_periodically(steps, STATISTICS_ROWS).await;
            steps += 1;
            let at = backlog::position(services, key, group).await;
            let wanted = Wanted { before: true, ..Wanted::default() };
            let facts = queue_info::facts(shard, key, Some(group), wanted, until).await?;
            if i64::from(key.queue) < i64::from(topic.config.read_queue_nums) || at.consumed < facts.max {
                let (committed, pulled) = (Some(at.consumed as i64), Some(at.delivered as i64));
                // Pass `min: 0`, because `backlog::position` already accounts for expired messages.
                let offsets = lag(&Facts { committed, pulled, min: 0, ..facts });
                rows.push(QueueRow { reading, queue: key.queue, offsets });
            }
        }
    }
    Ok(rows)
}

/// The messages per second that each reading got in the last minute. Runs on shard 0.
async fn rates(services: &Services, readings: Arc<[Reading]>) -> Vec<f64> {
    let mut rates = Vec::new();
    for (index, Reading { group, topic }) in readings.iter().enumerate() {
        yield_periodically(index, OFFSET_ROWS).await;
        rates.push(services.admin.history.traffic(&Series::Get(topic.id, group.clone())).rate);
    }
    rates
}
