//! Finds the first dead letter of each queue that no redrive has marked, and the marks that must stay with the letters.
//! It reads only this broker's disk, which has all letters that are owed, and so all their marks.
use crate::delivery::redriven::{self, Letters};
use hashbrown::HashMap;
use std::rc::Rc;
use uringmq_broker_rules::retention::first_outside;
use uringmq_broker_shard::Shard;
use uringmq_broker_shard::base::error::stopping;
use uringmq_broker_shard::base::pace::{STATISTICS_ROWS, yield_periodically};
use uringmq_broker_shard::queue_info::queue_key;
use uringmq_proto::names;
use uringmq_proto::types::QueueKey;
use uringmq_store::StoreError;

#[derive(Default)]
pub(super) struct DeadLetters {
    first_pending: HashMap<QueueKey, u64>,
    first_needed_mark: Option<u64>,
}

/// A queue with dead letters.
struct Waiting {
    key: QueueKey,
    first_offset: u64,
    letters: Letters,
    marked: Vec<(u64, u64)>,
}

impl DeadLetters {
    pub(super) async fn gather(shard: &Rc<Shard>) -> Result<Self, StoreError> {
        let Some(marks) = queue_key(shard, names::REDRIVEN_TOPIC, 0) else { return Ok(DeadLetters::default()) };
        let by_tag = shard.try_run_on_all(waiting_on).await?.into_iter().flatten().collect();
        shard.run_on(shard.owner(marks), move |owner| apply_marks(owner, marks, by_tag)).await.ok_or_else(stopping)?
    }

    pub(super) fn first_pending(&self, key: QueueKey) -> u64 {
        self.first_pending.get(&key).copied().unwrap_or(0)
    }

    pub(super) fn first_needed_mark(&self) -> Option<u64> {
        self.first_needed_mark
    }
}

/// This shard's queues that have dead letters, each with the tag of its marks.
async fn waiting_on(owner: Rc<Shard>) -> Result<Vec<(String, Waiting)>, StoreError> {
    let mut found = Vec::new();
    for (index, queue) in owner.queues.all().into_iter().enumerate() {
        yield_periodically(index, STATISTICS_ROWS).await;
        let Some(group) = queue.topic.name.strip_prefix(names::DLQ_PREFIX) else { continue };
        let first_offset = queue.local_min();
        if let Some(letters) = Letters::of(&owner, &queue, first_offset).await? {
            let waiting = Waiting { key: queue.key, first_offset, letters, marked: Vec::new() };
            found.push((redriven::tag(group, queue.key.queue), waiting));
        }
    }
    Ok(found)
}

async fn apply_marks(
    owner: Rc<Shard>,
    marks: QueueKey,
    mut by_tag: HashMap<String, Waiting>,
) -> Result<DeadLetters, StoreError> {
    let mut found = DeadLetters::default();
    let Some(marks) = owner.queues.get(marks) else { return Ok(found) };
    let mut next = (!by_tag.is_empty()).then(|| marks.local_min());
    while let Some(from) = next {
        let page;
        (page, next) = redriven::read_page(&owner, &marks, from, None).await?;
        for mark in page {
            if let Some(waiting) = by_tag.get_mut(&mark.tag).filter(|waiting| waiting.letters.are_meant_by(&mark)) {
                found.first_needed_mark.get_or_insert(mark.offset);
                waiting.marked.extend(mark.ranges);
            }
        }
    }
    for waiting in by_tag.into_values() {
        found.first_pending.insert(waiting.key, first_outside(waiting.marked, waiting.first_offset));
    }
    Ok(found)
}
