//! Lets the scrub look for messages that are in the commit log but below the first offset of their queue. A start
//! believes the queue's files about what has expired, because only a scan of the whole log could contradict them.
//!
//! Such a message is *hidden*: no consumer can get it. It is enough to check each queue's *front*, its oldest record in
//! the log. A pass starts at a random segment and wraps around, so it may meet an older front later.
use hashbrown::HashMap;
use std::rc::Rc;
use uringmq_broker_rules::findings::Level;
use uringmq_broker_shard::Shard;
use uringmq_proto::types::{PhyOffset, QueueKey};
use uringmq_store::derived::dispatch::{self, Dispatch};

const FINDING: &str = "hiddenMessages";

/// What one pass of the scrub has found.
#[derive(Default)]
pub(super) struct QueueFronts {
    /// The log offset of each queue's oldest record so far.
    oldest: HashMap<QueueKey, PhyOffset>,
    has_found_hidden: bool,
}

impl QueueFronts {
    /// Checks `records`, the verified log from offset `at` on.
    pub(crate) async fn check(&mut self, shard: &Rc<Shard>, at: PhyOffset, records: &[u8]) {
        let mut fronts = Vec::new();
        // Collects a record if it is the oldest of its queue so far. `queued` is false for one that gets no entry.
        let mut add = |d: Dispatch<'_>| {
            let Some(topic) = shard.topics.borrow().stored(d.topic).map(|topic| topic.id) else { return };
            let key = QueueKey { topic, queue: d.queue };
            let is_oldest = self.oldest.get(&key).is_none_or(|oldest| d.phy < *oldest);
            if is_oldest && d.queued && needs_entry(shard, d.topic, d.phy) {
                self.oldest.insert(key, d.phy);
                fronts.push((key, d.phy, d.queue_offset));
            }
        };
        // The records are verified, so the walk cannot fail.
        let _ = dispatch::walk(records, at, shard.appends.delay_levels_ms(), false, |d| {
            add(d);
            dispatch::for_each_light_queue(&d, &mut add);
        });
        for (key, phy, offset) in fronts {
            let describe = move |owner: Rc<Shard>| async move { describe_hidden(&owner, key, phy, offset) };
            if let Some(text) = shard.run_on(shard.owner(key), describe).await.flatten() {
                self.has_found_hidden = true;
                shard.findings.set(FINDING, Level::Fault, text);
            }
        }
    }

    /// Call when the pass has covered the whole log.
    pub(crate) fn finish(self, shard: &Shard) {
        if !self.has_found_hidden {
            shard.findings.clear(FINDING);
        }
    }
}

/// A record from before its topic's last deletion has no entry, even after an undelete: the tier serves it then.
fn needs_entry(shard: &Shard, topic: &str, phy: PhyOffset) -> bool {
    phy >= shard.marks.min() && phy.0 >= shard.generations.borrow().topic(topic).phy
}

/// Returns the text of the finding if the queue begins after `offset`, whose record is at `phy`.
fn describe_hidden(owner: &Shard, key: QueueKey, phy: PhyOffset, offset: u64) -> Option<String> {
    let queue = owner.queues.get(key)?;
    let (topic, min) = (&queue.topic.name, queue.cq.min().0);
    if offset >= min || !needs_entry(owner, topic, phy) {
        return None;
    }
    Some(format!(
        "queue {topic}/{} begins at offset {min}, but the commit log still has its offset {offset}; stop this broker, run \
         `uringmq store rebuild`, and reset the groups that have skipped those messages",
        key.queue
    ))
}
