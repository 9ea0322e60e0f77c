//! Counts and logs the messages that retention removes before a group has consumed them, and counts those that a topic's
//! limit drops. Runs only on a master, because a slave's offsets lag and each replica would count the same loss.
use super::backlog::topic_at_risk;
use crate::delivery::limits::search::Rise;
use crate::delivery::owed::Survey;
use crate::handlers::Services;
use hashbrown::HashMap;
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::rc::Rc;
use std::sync::Arc;
use tracing::warn;
use uringmq_broker_shard::Shard;
use uringmq_broker_shard::base::pace::{STATISTICS_ROWS, yield_periodically};
use uringmq_broker_shard::queue_info::first_from;
use uringmq_broker_shard::queues::Queue;
use uringmq_monitor::metrics::{Metrics, names as m};
use uringmq_proto::names;
use uringmq_proto::types::{PhyOffset, QueueKey};
use uringmq_store::StoreError;

/// The maximum number of topic and group pairs counted separately. The rest are summed under [`OTHERS`].
const PAIRS_MAX: usize = 1000;
const OTHERS: &str = "*";

/// The numbers of unconsumed messages lost to retention, keyed by topic and group.
#[derive(Default)]
pub(crate) struct Unconsumed(BTreeMap<(Arc<str>, Arc<str>), u64>);

impl Unconsumed {
    fn add(&mut self, pair: (Arc<str>, Arc<str>), messages: u64) {
        let fits = self.0.len() < PAIRS_MAX || self.0.contains_key(&pair);
        *self.0.entry(if fits { pair } else { (OTHERS.into(), OTHERS.into()) }).or_default() += messages;
    }

    pub(super) fn absorb(&mut self, more: Self) {
        more.0.into_iter().for_each(|(pair, messages)| self.add(pair, messages));
    }

    pub(super) fn drop_deleted(&mut self, shard: &Shard) {
        let is_sum = |name: &str| name == OTHERS || name == names::LMQ_PREFIX;
        self.0.retain(|(topic, group), _| {
            (is_sum(topic) || shard.topic(topic).is_some())
                && (is_sum(group) || shard.groups.borrow().get(group).is_some())
        });
    }

    pub(super) fn add_metrics(&mut self, shard: &Shard, out: &mut Metrics) {
        self.drop_deleted(shard);
        for ((topic, group), messages) in &self.0 {
            out.add(m::EXPIRED, &[topic, group], *messages as f64);
        }
    }
}

/// Counts the unconsumed messages that groups would lose if the commit log were deleted up to `end`.
pub(crate) async fn unconsumed_below(shard: &Rc<Shard>, end: PhyOffset) -> Result<Unconsumed, StoreError> {
    let mut all = Unconsumed::default();
    let start = shard.marks.min();
    if !shard.is_slave() {
        for part in shard.run_on_all(move |owner| unconsumed_on(owner, start.0..end.0)).await {
            all.absorb(part?);
        }
    }
    Ok(all)
}

/// Counts the unconsumed messages of this shard's queues that lie in the range `log` of the commit log.
async fn unconsumed_on(owner: Rc<Shard>, log: Range<u64>) -> Result<Unconsumed, StoreError> {
    let mut found = Unconsumed::default();
    for index in 0.. {
        yield_periodically(index, STATISTICS_ROWS).await;
        let Some((row, _)) = owner.offsets.metrics_row(index) else { break };
        let (Some(queue), Some(committed)) = (owner.queues.get(row.key), row.committed) else { continue };
        let Some(topic) = topic_at_risk(&owner, row.key, &row.group) else { continue };
        // Messages in the kept files stay, and dropped ones were not lost to retention.
        let committed = committed.max(queue.floor());
        let kept = queue.kept_offsets().unwrap_or(u64::MAX..u64::MAX);
        // Skip queue entries that point into segments deleted earlier, so that their loss is not counted twice.
        let mut first_lost = first_from(&queue, committed.max(queue.cq.min().0), log.start).await?;
        // The tier has the offsets `min..end` of the queue, and the group can go on reading those from there.
        if let Some(tiered) = queue.tier_row()
            && tiered.min <= first_lost
        {
            first_lost = first_lost.max(tiered.end.min(queue.cq.max().0));
        }
        let messages = first_from(&queue, first_lost, log.end).await?.min(kept.start).saturating_sub(first_lost);
        if messages > 0 {
            found.add((counted_as(topic), counted_as(row.group)), messages);
        }
    }
    Ok(found)
}

/// Logs and counts the unconsumed messages at `offsets`, which have just left the queue's kept files. They were owed from
/// `owed_from` on. Call on the queue's owner.
pub(crate) async fn report_released(
    services: &Services,
    survey: &Survey,
    queue: &Queue,
    offsets: Range<u64>,
    owed_from: u64,
) {
    let owner = &services.shard;
    let start = offsets.start.max(queue.floor()).max(owed_from);
    if start >= offsets.end || owner.is_slave() {
        return;
    }
    // The offsets are taken before any await, because a group that runs soon skips the lost messages.
    let groups = BTreeSet::from_iter(survey.readers_of(&queue.topic));
    let at_risk = |group: &Arc<str>| {
        let committed = owner.offsets.get(queue.key, group)? as u64;
        Some(((counted_as(topic_at_risk(owner, queue.key, group)?), counted_as(group.clone())), committed))
    };
    let readers = Vec::from_iter(groups.into_iter().filter_map(at_risk));
    // What the commit log or the tier still has is not lost.
    let logged_from = first_from(queue, queue.cq.min().0, owner.marks.min().0).await.unwrap_or(u64::MAX);
    let tiered_from = queue.tier_row().filter(|row| !row.is_empty()).map_or(u64::MAX, |row| row.min);
    let end = offsets.end.min(logged_from).min(tiered_from);
    let mut lost = Unconsumed::default();
    for (pair, committed) in readers {
        let messages = end.saturating_sub(start.max(committed));
        if messages > 0 {
            lost.add(pair, messages);
        }
    }
    if !lost.0.is_empty() {
        services.shards.run_on(0, move |zero| async move { report_expired(zero, lost) }).await;
    } else if start < end {
        // Dead letters, or a queue in which its groups have no offset.
        warn!(topic = %queue.topic.name, messages = end - start, "retention removed unconsumed messages");
    }
}

/// Counts the unconsumed messages among those that limits have just dropped. Call on shard 0.
pub(crate) async fn count_dropped(services: &Services, rises: Vec<Rise>) {
    let mut dropped = HashMap::new();
    for (index, rise) in rises.into_iter().enumerate() {
        yield_periodically(index, STATISTICS_ROWS).await;
        // A queue rises twice if its topic has both limits.
        dropped.entry(rise.key).or_insert(rise.from..0).end = rise.floor;
    }
    let dropped = Arc::new(dropped);
    for lost in services.shard.run_on_all(move |owner| unconsumed_among(owner, dropped.clone())).await {
        services.admin.count_expired(&services.shard, lost);
    }
}

async fn unconsumed_among(owner: Rc<Shard>, dropped: Arc<HashMap<QueueKey, Range<u64>>>) -> Unconsumed {
    let mut found = Unconsumed::default();
    for index in 0.. {
        yield_periodically(index, STATISTICS_ROWS).await;
        let Some((row, _)) = owner.offsets.metrics_row(index) else { break };
        let (Some(offsets), Some(committed)) = (dropped.get(&row.key), row.committed) else { continue };
        let messages = offsets.end.saturating_sub(offsets.start.max(committed));
        if messages > 0
            && let Some(topic) = topic_at_risk(&owner, row.key, &row.group)
        {
            found.add((counted_as(topic), counted_as(row.group)), messages);
        }
    }
    found
}

/// Returns the name under which a loss is counted. Lite topics use their parent. Other light queues and their groups
/// share one name, because there may be millions.
fn counted_as(name: Arc<str>) -> Arc<str> {
    match names::lite_parts(&name) {
        Some((parent, _)) => parent.into(),
        None if names::is_light_queue(&name) => names::LMQ_PREFIX.into(),
        None => name,
    }
}

/// Logs and counts lost messages. Call on shard 0 after they are deleted. The largest losses come first, because
/// repeated log lines are rate-limited.
pub(crate) fn report_expired(services: &Services, lost: Unconsumed) {
    services.shard.assert_shard_zero();
    let mut losses = Vec::from_iter(&lost.0);
    losses.sort_by_key(|(_, messages)| Reverse(**messages));
    for ((topic, group), &messages) in losses {
        warn!(%group, %topic, messages, "retention removed unconsumed messages");
    }
    services.admin.count_expired(&services.shard, lost);
}
