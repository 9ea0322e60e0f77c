//! Changes to the log's table of each queue's next offset. The writer loop owns the log, so they wait here for it.
//!
//! From that table, the writer gives each new record its queue offset; a queue without a row starts at 0. Rows are
//! added at startup and by an undelete, and removed some time after their queue's deletion, so that the table stays
//! bounded.
use super::Writer;
use crate::Log;
use crate::Shard;
use std::cell::{Cell, RefCell};
use std::collections::VecDeque;
use std::rc::Rc;
use uringmq_proto::types::{QueueKey, QueueOffset};

/// How long a deleted queue keeps its next offset. A send that began before the deletion may still arrive. It must not
/// get offset 0, which tells slaves and recovery that the topic was recreated.
const KEPT_MS: i64 = 60_000;
/// The most queues that are forgotten in one pass of the writer loop.
const STEP_QUEUES: usize = 1024;

#[derive(Default)]
pub(super) struct NextOffsets {
    /// The offsets that recovery or an undelete has found.
    given: RefCell<Vec<(QueueKey, QueueOffset)>>,
    /// The deleted queues, each with the steady time at which it is forgotten, in that order.
    deleted: RefCell<VecDeque<(i64, QueueKey)>>,
    /// The size of the table at the last update.
    count: Cell<usize>,
}

impl NextOffsets {
    pub(super) fn give(&self, next: Vec<(QueueKey, QueueOffset)>) {
        self.given.borrow_mut().extend(next);
    }
}

/// Applies the changes that are due. Call before placing records.
pub(super) fn update(shard: &Shard, writer: &Writer, log: &mut Log) {
    for (key, next) in writer.next.given.take() {
        log.set_next(key, next);
    }
    let mut deleted = writer.next.deleted.borrow_mut();
    if !deleted.is_empty() {
        // While the disk stalls, a send from before a deletion can wait in the inbox for longer than `KEPT_MS`. So the
        // deadlines are compared with the time at which the oldest waiting group was sent, not with the present.
        let waited_ms = writer.inbox.longest_wait().as_millis();
        let oldest_sent_ms = shard.steady_ms() - waited_ms as i64;
        let due = deleted.iter().take(STEP_QUEUES).take_while(|(due_ms, _)| *due_ms <= oldest_sent_ms).count();
        for (_, key) in deleted.drain(..due) {
            log.forget_next(key);
        }
    }
    writer.next.count.set(log.queue_count());
}

/// Tells the writer that these queues were deleted. Callable on any shard.
pub fn retire(shard: &Shard, keys: Vec<QueueKey>) {
    if shard.is_slave() {
        return; // the master assigns the offsets
    }
    let record = move |there: Rc<Shard>| {
        let writer = there.writer();
        let due_ms = there.steady_ms() + KEPT_MS;
        writer.next.deleted.borrow_mut().extend(keys.into_iter().map(|key| (due_ms, key)));
        writer.ready.set();
    };
    shard.post(shard.writer_shard, record);
}

/// The number of queues whose next offset this shard keeps.
pub fn count(shard: &Shard) -> usize {
    shard.writer.as_ref().map_or(0, |writer| writer.next.count.get())
}
