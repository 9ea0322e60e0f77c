//! Records in a snapshot which parts of the commit log have records that a restore must copy. The restore then does not
//! download the tier's *rounds*, its uploads of one stretch of the log each, that have none.
//!
//! Those records are the messages of compaction topics, and the *unsettled* records of the *waiting topics*: the timers
//! and delayed messages that are not delivered, the half messages that are not ended, with their op messages, and the
//! POP records that revival has not passed. The ranges may cover too much, but never too little.
use super::retention::is_waiting_topic;
use crate::delivery::{pop, system_queue, timer};
use crate::tiering::Tiering;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::ops::Range;
use std::rc::Rc;
use std::sync::Arc;
use uringmq_broker_rules::metadata::attributes;
use uringmq_broker_rules::timer::unsettled::UnsettledTimers;
use uringmq_broker_shard::Shard;
use uringmq_broker_shard::base::error::stopping;
use uringmq_broker_shard::base::pace::{OFFSET_ROWS, yield_periodically};
use uringmq_broker_shard::queue_info::{bounds, queue_key};
use uringmq_proto::names;
use uringmq_proto::record::Record;
use uringmq_proto::types::{PhyOffset, QueueKey};
use uringmq_store::StoreError;

#[derive(Default, Serialize, Deserialize)]
pub(super) struct Unsettled {
    pub timers: Arc<UnsettledTimers>,
    /// The first unsettled offset of the other queues of waiting topics, by topic and queue id.
    firsts: BTreeMap<Arc<str>, BTreeMap<u32, u64>>,
    /// The commit log offsets of all records to copy, apart from those in the ranges of `timers`.
    log: Vec<Range<u64>>,
}

impl Unsettled {
    /// Whether this part of the commit log may have a record to copy.
    pub(crate) fn touches(&self, part: &Range<u64>) -> bool {
        self.log.iter().any(|range| range.start < part.end && part.start < range.end)
            || self.timers.next_from(PhyOffset(part.start)).is_some_and(|phy| phy.0 < part.end)
    }

    /// Whether the record was settled. It must then be left out even if its round is fetched, because the records that
    /// have settled it may not be.
    pub(crate) fn is_settled(&self, record: &Record<'_>) -> bool {
        let offset = record.queue_offset as u64;
        if record.topic == names::WHEEL_TIMER_TOPIC {
            return self.timers.is_settled(offset, PhyOffset(record.phy_offset as u64));
        }
        let first = self.firsts.get(record.topic).and_then(|queues| queues.get(&(record.queue_id as u32)));
        first.is_some_and(|first| offset < *first)
    }
}

/// The progress that the owners of the queues do not know, or would read too late.
struct Progress {
    timers_enqueued: u64,
    delays: Vec<(u32, u64)>,
    /// Read before the offset of the half queue, so that no half message is copied without the op message that ends it.
    first_op: u64,
}

/// Call on shard 0, before the snapshot takes any other progress.
pub(super) async fn collect(tiering: &Tiering) -> Result<Unsettled, StoreError> {
    let shard = &tiering.shard;
    let mut unsettled = Unsettled { timers: timer::unsettled::current(tiering.timers), ..Unsettled::default() };
    let first_op = match queue_key(shard, names::TRANS_OP_HALF_TOPIC, 0) {
        Some(key) => system_queue::stored_progress(shard, key, names::TRANS_CONSUMER).await?,
        None => 0,
    };
    let delays = tiering.delay.progress();
    let progress = Arc::new(Progress { timers_enqueued: unsettled.timers.enqueued, delays, first_op });
    for id in 0..shard.shards {
        let progress = progress.clone();
        let added = shard.run_on(id, move |owner| async move { add_queues(&owner, &progress, unsettled).await });
        unsettled = added.await.ok_or_else(stopping)??;
    }
    Ok(unsettled)
}

/// Adds the queues that this shard owns.
async fn add_queues(owner: &Rc<Shard>, progress: &Progress, mut unsettled: Unsettled) -> Result<Unsettled, StoreError> {
    owner.take_quiet_hints();
    // The queues know nothing of the records that are not dispatched yet.
    unsettled.log.push(owner.dispatch.at().0..u64::MAX);
    let mut compacted_to = 0;
    for (row, queue) in owner.queues.all().into_iter().enumerate() {
        yield_periodically(row, OFFSET_ROWS).await;
        let (key, topic) = (queue.key, &queue.topic.name);
        let end = bounds(owner, key).1;
        if end == 0 {
            continue;
        }
        if is_waiting_topic(topic) {
            let first = first_unsettled(owner, topic, key, progress).await?;
            // `timers` has that offset for the timer queue.
            if &**topic != names::WHEEL_TIMER_TOPIC {
                unsettled.firsts.entry(topic.clone()).or_default().insert(key.queue, first);
            }
            if first < end {
                // If the entry is gone, the range begins at the start of the log, which covers too much.
                let start = log_offset(owner, key, first).await?.unwrap_or(0);
                unsettled.log.push(start..log_end(owner, key, end).await?);
            }
        } else if owner.topic(topic).is_some_and(|topic| attributes::is_compaction(&topic.config)) {
            compacted_to = compacted_to.max(log_end(owner, key, end).await?);
        }
    }
    // A restore copies every record of a compaction topic that the log has.
    unsettled.log.push(0..compacted_to);
    Ok(unsettled)
}

/// The queue offset before which the service of this waiting topic needs no record any more.
async fn first_unsettled(
    owner: &Rc<Shard>,
    topic: &str,
    key: QueueKey,
    progress: &Progress,
) -> Result<u64, StoreError> {
    Ok(match topic {
        names::WHEEL_TIMER_TOPIC => progress.timers_enqueued,
        // Delay level `n` waits in queue `n - 1`. A level without progress has delivered nothing.
        names::SCHEDULE_TOPIC => {
            progress.delays.iter().find(|(level, _)| *level == key.queue + 1).map_or(0, |(_, next)| *next)
        }
        names::TRANS_OP_HALF_TOPIC => progress.first_op,
        names::TRANS_HALF_TOPIC => system_queue::stored_progress(owner, key, names::TRANS_CONSUMER).await?,
        // The remaining waiting topic has the POP records.
        _ => pop::progress::next(owner, key),
    })
}

/// A commit log offset above those of the queue's records before the queue offset `end`.
async fn log_end(owner: &Rc<Shard>, key: QueueKey, end: u64) -> Result<u64, StoreError> {
    Ok(log_offset(owner, key, end - 1).await?.map_or(u64::MAX, |last| last + 1))
}

/// `None` if the queue does not have that entry.
async fn log_offset(owner: &Rc<Shard>, key: QueueKey, offset: u64) -> Result<Option<u64>, StoreError> {
    let entries = system_queue::fetch(owner.clone(), key, offset).await?.entries;
    Ok(entries.first().filter(|entry| !entry.is_hole()).map(|entry| entry.phy.0))
}
