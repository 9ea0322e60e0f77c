//! Counts the open transactions of each topic, for a scrape. Only the record of a half message names its topic, so the
//! topics of the open ones are kept from one census to the next.
use super::{Queue, Transactions, first_unchecked, is_open, queue_of};
use crate::delivery::system_queue;
use hashbrown::HashMap;
use std::cell::RefCell;
use std::sync::Arc;
use std::time::{Duration, Instant};
use uringmq_broker_rules::transaction::half::half_in;
use uringmq_broker_shard::base::pace::{STATISTICS_ROWS, yield_periodically};
use uringmq_broker_shard::queue_info::bounds;
use uringmq_proto::message::{self, prop};
use uringmq_proto::names;
use uringmq_proto::types::QueueKey;

/// The time after which one census starts no more reads of records. The next census continues them.
const READ_BUDGET: Duration = Duration::from_millis(40);

#[derive(Default)]
pub(super) struct Census {
    /// The topics of the half messages that the last census found open, by queue offset.
    topics: RefCell<HashMap<u64, Arc<str>>>,
}

/// Counts the open transactions by topic. A scrape must not fail, so those whose topic is unknown, after an error or
/// for lack of time, are counted under an empty name. Call on a master's shard 0.
pub(crate) async fn open_by_topic(transactions: &Transactions) -> HashMap<Arc<str>, u64> {
    let mut counts = HashMap::new();
    let Ok(Queue { owner, key, .. }) = queue_of(&transactions.shard, names::TRANS_HALF_TOPIC) else {
        return counts;
    };
    let end = transactions.shard.run_on(owner, move |owner| async move { bounds(&owner, key).1 }).await.unwrap_or(0);
    // Both map queue offsets to topics. Only the open ones reach `found`, which replaces `before` at the end.
    let before = transactions.census.topics.take();
    let mut found = HashMap::new();
    let mut spent = Duration::ZERO;
    for (step, offset) in (first_unchecked(transactions)..end).enumerate() {
        yield_periodically(step, STATISTICS_ROWS).await;
        if !is_open(transactions, offset) {
            continue;
        }
        let mut topic = before.get(&offset).or_else(|| found.get(&offset)).cloned();
        if topic.is_none() && spent < READ_BUDGET {
            let since = Instant::now();
            read_topics(transactions, key, offset, &mut found).await;
            spent += since.elapsed();
            topic = found.get(&offset).cloned();
        }
        found.extend(topic.clone().map(|topic| (offset, topic)));
        *counts.entry(topic.unwrap_or_default()).or_default() += 1;
    }
    transactions.census.topics.replace(found);
    counts
}

/// Reads the topics of the open half messages in one step of the queue.
async fn read_topics(transactions: &Transactions, key: QueueKey, from: u64, found: &mut HashMap<u64, Arc<str>>) {
    let shard = &transactions.shard;
    let Ok(step) = system_queue::step(shard, key, from).await else { return };
    for (offset, entry) in (from..).zip(step.into_entries()).filter(|(offset, _)| is_open(transactions, *offset)) {
        let Ok(Some(bytes)) = shard.stored_record(entry.phy, entry.bytes).await else { continue };
        let name = half_in(&bytes).and_then(|half| message::property(half.properties, prop::REAL_TOPIC));
        found.extend(name.and_then(|name| shard.topic(name)).map(|topic| (offset, topic.name.clone())));
    }
}
