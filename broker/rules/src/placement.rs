//! Maps each queue to the shard that owns it.
use std::ops::Range;
use uringmq_proto::types::QueueKey;

pub type ShardId = u16;

/// With at least this many shards, shard 0 and the writer shard are dedicated: they own no queues and no connections.
const DEDICATED_SHARDS_MIN: u16 = 8;
/// With at least this many shards, the key index and replication also get a dedicated shard each.
const MORE_DEDICATED_SHARDS_MIN: u16 = 16;

/// The writer shard, or `None` if there are too few shards to dedicate one to writing.
pub fn dedicated_writer(shards: u16) -> Option<ShardId> {
    (shards >= DEDICATED_SHARDS_MIN).then_some(1)
}

/// The shard that maintains the key index.
pub fn indexer(shards: u16) -> ShardId {
    if shards >= MORE_DEDICATED_SHARDS_MIN { 2 } else { 0 }
}

/// The replication shard, or `None` if there are too few shards to dedicate one to it. With TLS it encrypts the log for
/// each slave, and is busier than the writer.
fn dedicated_replication(shards: u16) -> Option<ShardId> {
    (shards >= MORE_DEDICATED_SHARDS_MIN).then_some(3)
}

/// Chooses the replication shard. Avoids the writer's shard if there are at least two, and also shard 0 if there are at
/// least three.
pub fn replication(shards: u16, writer: ShardId) -> ShardId {
    if let Some(dedicated) = dedicated_replication(shards).filter(|shard| *shard != writer) {
        return dedicated;
    }
    let others = (0..shards).rev().filter(|shard| *shard != writer);
    others.clone().find(|shard| *shard != 0).or(others.clone().next()).unwrap_or(writer)
}

/// The shards that own queues.
pub fn serving(shards: u16) -> Range<ShardId> {
    let last_dedicated = dedicated_replication(shards).or(dedicated_writer(shards));
    last_dedicated.map_or(0, |shard| shard + 1)..shards
}

/// Returns the shard that owns a queue. Consecutive queues of a topic map to consecutive shards, so that even a topic
/// with few queues is spread across cores.
pub fn owner(key: QueueKey, shards: u16) -> ShardId {
    /// A prime, so that the first queues of different topics are spread over all shards regardless of the shard count.
    const TOPIC_STRIDE: u32 = 307;
    let serving = serving(shards);
    let place = key.topic.0.wrapping_mul(TOPIC_STRIDE).wrapping_add(key.queue);
    serving.start + (place % serving.len() as u32) as ShardId
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::BTreeSet;
    use uringmq_proto::types::TopicId;

    #[test]
    fn replication_avoids_the_writer_shard_if_possible() {
        let at = replication;
        assert_eq!([at(1, 0), at(2, 0), at(2, 1), at(3, 2), at(3, 0), at(8, 3)], [0, 1, 0, 1, 2, 7]);
        assert_eq!([at(15, 1), at(16, 1), at(16, 3)], [14, 3, 15]);
    }

    #[test]
    fn topics_of_one_queue_use_every_serving_shard() {
        assert_eq!([7, 8, 15, 16].map(serving), [0..7, 2..8, 2..15, 4..16]);
        for shards in 1..=64 {
            let owners = (0..64).map(|topic| owner(QueueKey { topic: TopicId(topic), queue: 0 }, shards));
            assert_eq!(BTreeSet::from_iter(owners), serving(shards).collect());
        }
    }
}
