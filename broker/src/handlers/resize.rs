//! Applies a change of `readQueueNums` to the groups that consume the topic. Runs on shard 0.
//!
//! A consumer without an offset in a queue may start at its end. It would then skip what was sent to an added queue
//! before it noticed that queue. So the topic's groups get an offset there first.
use crate::control::persist;
use crate::handlers::Services;
use std::ops::Range;
use std::rc::Rc;
use std::sync::Arc;
use tracing::warn;
use uringmq_broker_rules::metadata::snapshot::Topic;
use uringmq_broker_shard::Shard;
use uringmq_broker_shard::base::error::BrokerError;
use uringmq_broker_shard::base::pace::{OFFSET_ROWS, yield_periodically};
use uringmq_broker_shard::queue_info::{bounds, groups_of_topic};
use uringmq_proto::body::topic::TopicConfig;
use uringmq_proto::types::{QueueKey, TopicId};
use uringmq_runtime::yield_to_io;

/// Call before the topic table changes. On return, the groups' start offsets in the added queues are saved and logged,
/// so no kill or failover leaves those queues without them.
pub(super) async fn prepare(services: &Services, wanted: &[TopicConfig]) -> Result<(), BrokerError> {
    let control = services.control.local();
    let mut has_new_offsets = false;
    for new in wanted {
        let Some(old) = control.topics.borrow().get(&new.topic_name).cloned() else { continue };
        has_new_offsets |= follow(&services.shard, &old, new).await;
    }
    if has_new_offsets {
        control.log_queue.flush().await;
        persist::save_changed_offsets(control).await?;
    }
    Ok(())
}

/// Applies a topic's new read queue count to its consumer groups. Sets their offsets to the start of added queues, or
/// logs a warning if removed queues have unconsumed messages. Returns whether there are new offsets to save.
async fn follow(shard: &Rc<Shard>, old: &Topic, new: &TopicConfig) -> bool {
    let [before, after] = [&old.config, new].map(|config| config.read_queue_nums.max(0) as u32);
    // Skip static topics: an added physical queue continues a logical queue, for which the groups' offsets are stored
    // with an earlier physical queue.
    if before == after || shard.mappings.borrow().contains_key(&*old.name) {
        return false;
    }
    let groups = groups_of_topic(shard, old.id).await;
    for group in &groups {
        let is_known = shard.groups.borrow().get(group).is_some();
        if after > before {
            sum_over(shard, old.id, before..after, group, start).await;
        } else if is_known {
            let messages = sum_over(shard, old.id, after..before, group, unconsumed).await;
            if messages > 0 {
                warn!(
                    topic = %old.name, %group, messages, before, after,
                    "removed queues have unconsumed messages; raise readQueueNums again to deliver them"
                );
            }
        }
        yield_to_io().await;
    }
    after > before && !groups.is_empty()
}

/// Sets the group's offset to the queue's minimum if it has none. Returns 1 if it did, and 0 otherwise.
fn start(owner: &Shard, key: QueueKey, group: &str) -> u64 {
    let is_new = owner.offsets.get(key, group).is_none();
    if is_new {
        owner.offsets.set(key, group, bounds(owner, key).0 as i64);
    }
    is_new.into()
}

fn unconsumed(owner: &Shard, key: QueueKey, group: &str) -> u64 {
    let (min, max) = bounds(owner, key);
    max.saturating_sub(owner.offsets.get(key, group).map_or(min, |offset| min.max(offset as u64)))
}

/// Calls `visit` for each queue on its owner, and adds up the results.
async fn sum_over(
    shard: &Rc<Shard>,
    topic: TopicId,
    queues: Range<u32>,
    group: &Arc<str>,
    visit: fn(&Shard, QueueKey, &str) -> u64,
) -> u64 {
    let group = group.clone();
    let sums = shard.run_on_all(move |owner| {
        let keys = queues.clone().map(move |queue| QueueKey { topic, queue });
        let group = group.clone();
        async move {
            owner.caught_up().await;
            let mut sum = 0;
            for (row, key) in keys.filter(|key| owner.owner(*key) == owner.id).enumerate() {
                sum += visit(&owner, key, &group);
                yield_periodically(row, OFFSET_ROWS).await;
            }
            sum
        }
    });
    sums.await.into_iter().sum()
}
