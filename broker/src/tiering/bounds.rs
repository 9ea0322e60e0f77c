//! Tells the tier which offsets of a queue it must keep, and which it must not. `host.rs` calls these on shard 0.
//!
//! The manifest learns of a deletion or an undelete a little earlier or later than the broker. So its row for a queue
//! can belong to another topic of that name than the broker's offsets do.
use crate::delivery::owed;
use crate::tiering::Tiering;
use hashbrown::{HashMap, HashSet};
use std::rc::Rc;
use std::sync::Arc;
use uringmq_broker_rules::metadata::generations::Generations;
use uringmq_broker_shard::Shard;
use uringmq_broker_shard::base::pace::{OFFSET_ROWS, yield_periodically};
use uringmq_broker_shard::keeping::are_releases_paused;
use uringmq_proto::names;
use uringmq_proto::types::QueueKey;
use uringmq_store::StoreError;
use uringmq_tier::{OffsetOf, QueueId};

/// The first owed offset of each queue. All of a deleted topic counts as owed, because an undelete brings its groups'
/// offsets back.
pub(super) async fn first_owed(tiering: &'static Tiering) -> Result<OffsetOf, StoreError> {
    let shard = &tiering.shard;
    if are_releases_paused(shard) {
        return Ok(Arc::new(|_, _| 0));
    }
    if !shard.config().file_reserved.keeps_owed() {
        return Ok(Arc::new(|_, _| u64::MAX));
    }
    // An undelete that is under way now may restore its offsets too late for the survey.
    let undeleting =
        HashSet::<Arc<str>>::from_iter(shard.generations.borrow().undeleting().map(|(name, _)| name.clone()));
    let mut firsts = HashMap::new();
    for (index, (key, first)) in owed::first_owed(tiering.pop).await?.into_iter().enumerate() {
        yield_periodically(index, OFFSET_ROWS).await;
        if let Some(topic) = shard.topics.borrow().by_id(key.topic) {
            firsts.insert(QueueId { topic: topic.name.clone(), queue: key.queue }, first);
        }
    }
    // A deletion during the survey may have removed its offsets before they were read.
    tiering.control.local().deletions.await_none().await;
    let table = shard.generations.borrow().clone();
    Ok(Arc::new(move |id, phy| {
        if table.is_deleted(&id.topic, phy) || undeleting.contains(&id.topic) {
            return 0;
        }
        firsts.get(id).copied().unwrap_or(u64::MAX)
    }))
}

/// The floors in `table`. They do not apply to a deleted topic of the same name.
pub(super) fn floors(table: Arc<Generations>) -> OffsetOf {
    Arc::new(move |id, phy| if table.is_deleted(&id.topic, phy) { 0 } else { table.floor(&id.topic, id.queue) })
}

/// The first offset on this broker's disk of each of `queues` that exists. Returns `None` if a shard has stopped.
pub(super) async fn local_starts(shard: &Rc<Shard>, queues: Vec<QueueId>) -> Option<Vec<(QueueId, u64)>> {
    let queues: Arc<[QueueId]> = queues.into();
    let starts = shard.run_on_all(move |owner| own_starts(owner, queues.clone())).await;
    (starts.len() == usize::from(shard.shards)).then(|| starts.into_iter().flatten().collect())
}

async fn own_starts(owner: Rc<Shard>, queues: Arc<[QueueId]>) -> Vec<(QueueId, u64)> {
    let mut starts = Vec::new();
    for (index, id) in queues.iter().enumerate() {
        yield_periodically(index, OFFSET_ROWS).await;
        let key = owner.topics.borrow().stored(&id.topic).map(|topic| QueueKey { topic: topic.id, queue: id.queue });
        let Some(queue) = key.and_then(|key| owner.queues.get(key)) else { continue };
        // A light queue can expire and begin again without a deletion, and must not inherit the backup.
        if queue.kept().is_some() || !names::is_light_queue(&id.topic) {
            starts.push((id.clone(), queue.local_min()));
        }
    }
    starts
}
