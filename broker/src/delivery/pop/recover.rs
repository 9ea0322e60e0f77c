//! Restores pop offsets after a crash. The offset table is then only as recent as its last save, but checkpoints record
//! what was popped since. Advancing the offsets past those messages keeps them from being popped again.
use crate::control::persist;
use crate::delivery::pop::{Pop, log, revive};
use crate::delivery::timer;
use std::rc::Rc;
use tracing::info;
use uringmq_broker_rules::pop::record::is_own_tag;
use uringmq_broker_rules::pop::resume::{Popped, add_popped, check_point_in};
use uringmq_broker_rules::prefix::end_of_prefix;
use uringmq_broker_shard::Shard;
use uringmq_broker_shard::base::error::stopping;
use uringmq_broker_shard::queue_info::bounds;
use uringmq_proto::names;
use uringmq_proto::queue_entry::Entry as QueueEntry;
use uringmq_proto::record::{self, Found};
use uringmq_proto::types::QueueKey;
use uringmq_store::StoreError;

/// The scan for checkpoints reaches back this much further than the last save of the consumer offsets, because the
/// offsets are collected some time before their file is written.
const MARGIN_MS: i64 = 5000;

/// Advances consumer offsets past the messages popped since the last save. Call on shard 0, after every shard has
/// loaded its queues and offsets.
pub(crate) async fn restore(pop: &Pop) -> Result<(), StoreError> {
    restore_since(&pop.shard, persist::offsets_saved_ms(pop.control.local()).unwrap_or(0)).await
}

/// Like [`restore`], for offsets that were saved, or written to the state log, at the steady time `saved_ms`.
pub(crate) async fn restore_since(shard: &Rc<Shard>, saved_ms: i64) -> Result<(), StoreError> {
    if !timer::is_in_use(shard) {
        return Ok(());
    }
    let since_ms = saved_ms - MARGIN_MS;
    let mut popped = Popped::new();
    scan(shard, names::WHEEL_TIMER_TOPIC, 0, since_ms, &mut popped).await?;
    for (revive, queue) in revive::queues(shard) {
        scan(shard, &revive.name, queue, since_ms, &mut popped).await?;
    }
    let found = popped.len();
    let mut moved = 0;
    for ((topic, group, queue), next) in popped {
        let Some(topic) = shard.topic(&topic) else { continue };
        let key = QueueKey { topic: topic.id, queue };
        let raised = shard.run_on(shard.owner(key), move |owner| async move {
            let (_, max) = bounds(&owner, key);
            let behind = owner.offsets.get(key, &group).is_none_or(|offset| offset < next);
            // `next` can exceed the end of the queue if the topic was deleted and recreated.
            let raise = behind && next <= max as i64;
            if raise {
                owner.offsets.set(key, &group, next);
            }
            raise
        });
        moved += usize::from(raised.await.ok_or_else(stopping)?);
    }
    if found > 0 {
        info!(since_ms, queues = found, moved, "recovered pop offsets from checkpoints written since the last save");
    }
    Ok(())
}

/// Scans a queue backward until it reaches records stored before `since_ms`, and adds their checkpoints to `popped`.
async fn scan(
    shard: &Rc<Shard>,
    topic: &str,
    queue: u32,
    since_ms: i64,
    popped: &mut Popped,
) -> Result<(), StoreError> {
    let Some(topic) = shard.topic(topic) else { return Ok(()) };
    let key = QueueKey { topic: topic.id, queue };
    let owner = shard.owner(key);
    let at = shard.run_on(owner, move |owner| async move { bounds(&owner, key) }).await;
    let (min, max) = at.ok_or_else(stopping)?;
    for step in log::backward(min..max) {
        let mut entries = log::entries(shard, key, step).await?;
        // The timer topic also has the users' timers. One of them in each step is enough to tell the time.
        let last = entries.pop();
        entries.retain(|entry| is_own_tag(entry.tags_code));
        entries.extend(last);
        let old = count_old(shard, &entries, since_ms).await?;
        // In reverse order, the log reader would fetch a large piece anew for each record.
        for entry in &entries[old..] {
            let Some(bytes) = shard.stored_record(entry.phy, entry.bytes).await? else { continue };
            let Ok(Found::Record(record)) = record::parse(&bytes, false) else { continue };
            let Some(check_point) = check_point_in(&record) else { continue };
            let moved_ms = shard.generations.borrow().moved_before_ms(&check_point.topic, &check_point.group);
            if log::terms_of(shard, &record, &check_point).popped_ms >= since_ms.max(moved_ms) {
                add_popped(popped, &check_point);
            }
        }
        if old > 0 {
            break;
        }
    }
    Ok(())
}

/// How many of the first `entries` were stored before `since_ms`. The search begins at the end, so it reads little of
/// the settled log. A record that cannot be read counts as recent.
async fn count_old(shard: &Shard, entries: &[QueueEntry], since_ms: i64) -> Result<usize, StoreError> {
    let recent = end_of_prefix(0..entries.len() as u64, async |newer| {
        let entry = &entries[entries.len() - 1 - newer as usize];
        let bytes = shard.stored_record(entry.phy, entry.bytes).await?.unwrap_or_default();
        let is_old = matches!(record::parse(&bytes, false),
            Ok(Found::Record(record)) if shard.steady_of(record.store_timestamp_ms, entry.phy) < since_ms);
        Ok::<_, StoreError>((!is_old).then_some(newer + 1))
    });
    Ok(entries.len() - recent.await? as usize)
}
