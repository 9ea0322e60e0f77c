//! Reconciles the [floors](uringmq_broker_rules::metadata::generations::drops) with the queues at a start. Runs on
//! shard 0.
//!
//! A queue that ends below its floor would hide its next messages. If the commit log has lost the dropped messages
//! with its tail, their offsets are free again, and the floor comes down. If only the queue's files are lost, a segment
//! or a replica may still have those messages. The floor then stays, and the queue continues there.
use super::{Control, generations};
use std::rc::Rc;
use std::sync::Arc;
use tracing::warn;
use uringmq_broker_rules::metadata::generations::Generations;
use uringmq_broker_shard::Shard;
use uringmq_broker_shard::queue_info::bounds;
use uringmq_proto::types::{PhyOffset, QueueKey, QueueOffset};
use uringmq_store::StoreError;

/// What one shard has found.
#[derive(Default)]
struct Found {
    /// The topics whose rows must be lowered.
    lowered: Vec<QueueEnds>,
    /// The queues that now continue at their floors.
    continued: Vec<(QueueKey, QueueOffset)>,
}

/// A topic, with the ids and the ends of its queues that end below their floors.
type QueueEnds = (Arc<str>, Vec<(u32, u64)>);

/// Must run once the writer has the queues' ends, and before anything is appended.
pub(crate) async fn reconcile(control: &Control) -> Result<(), StoreError> {
    let shard = &control.shard;
    let log_end = generations::next(shard).phy;
    let mut all = Found::default();
    for found in shard.run_on_all(move |owner| async move { reconcile_own(&owner, log_end) }).await {
        all.lowered.extend(found.lowered);
        all.continued.extend(found.continued);
    }
    let Found { lowered, continued } = all;
    if !continued.is_empty() {
        warn!(queues = continued.len(), "queue files are missing; the queues continue after their dropped messages");
        let set_next = move |writer: Rc<Shard>| async move { writer.writer().set_next(continued) };
        shard.run_on(shard.writer_shard, set_next).await;
    }
    if lowered.is_empty() {
        return Ok(());
    }
    warn!(log_end, "some dropped messages are no longer stored; new messages will take their offsets");
    let lower = move |table: &mut Generations| {
        for (topic, ends) in &lowered {
            table.lower_floors(topic, log_end, ends);
        }
    };
    generations::change(control, lower).await;
    generations::save(control).await
}

fn reconcile_own(owner: &Shard, log_end: u64) -> Found {
    let table = owner.generations.borrow().clone();
    let mut found = Found::default();
    for name in table.dropped_topics() {
        let has_lost_tail = table.dropped_before(name) > log_end;
        // A slave may lack a queue because its log begins later, and then gets the queue's end from its master.
        if owner.is_slave() && !has_lost_tail {
            continue;
        }
        let Some(topic) = owner.topics.borrow().stored(name).map(|topic| topic.id) else {
            // The store has nothing of the topic. It begins anew, unless an undelete has yet to bring it back.
            if !table.undeleting().any(|(coming, _)| coming == name) {
                found.lowered.push((name.clone(), table.floors(name).map(|(queue, _)| (queue, 0)).collect()));
            }
            continue;
        };
        let floors = table.floors(name).map(|(queue, floor)| (QueueKey { topic, queue }, floor));
        let short = floors.filter(|(key, floor)| owner.owner(*key) == owner.id && bounds(owner, *key).1 < *floor);
        if has_lost_tail {
            found.lowered.push((name.clone(), short.map(|(key, _)| (key.queue, bounds(owner, key).1)).collect()));
            continue;
        }
        for (key, floor) in short {
            continue_at(owner, key, QueueOffset(floor), PhyOffset(log_end));
            found.continued.push((key, QueueOffset(floor)));
        }
    }
    found
}

/// All entries that the queue still has are below `floor`, so they can go.
fn continue_at(owner: &Shard, key: QueueKey, floor: QueueOffset, log_end: PhyOffset) {
    let Some(mut queue) = owner.queues.get_or_make(key, &owner.topics.borrow()) else { return };
    if queue.cq.max().0 > 0 {
        queue = owner.queues.replace_with_empty(queue);
    }
    queue.set_known_to(log_end);
    queue.cq.begin_at(floor);
}
