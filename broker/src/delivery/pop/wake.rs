//! Lets the code that unblocks a queue wake its long polls, without depending on the code that serves them.
use uringmq_broker_shard::Shard;
use uringmq_proto::types::QueueKey;

/// Signals a change of the queue to the requests that are long polling on it. Call on the queue's owner.
pub(crate) fn notify_queue_changed(shard: &Shard, key: QueueKey) {
    if let Some(queue) = shard.queues.get(key) {
        shard.events().queue_changed(&queue);
    }
}
