//! Stores messages that the broker itself produces, and resolves the real topic and queue of a message whose delivery
//! was deferred.
use crate::delivery::light_queues;
use crate::metadata::snapshot::Topic;
use crate::shard::Shard;
use crate::shard::appends::{Gathered, NewMessage, Receipt};
use std::sync::Arc;
use uringmq_proto::message::{self, prop};
use uringmq_proto::names;
use uringmq_proto::record::{PROPERTIES_BYTES_MAX, Record};
use uringmq_proto::types::PhyOffset;
use uringmq_store::StoreError;

/// Properties that the broker adds for information only. The copy of a waiting message gives them up if it has no other
/// room for the properties that its delivery needs.
pub(super) const INFORMATIONAL: &[&str] = &[
    prop::MSG_REGION,
    prop::TRACE_ON,
    prop::CLUSTER,
    prop::TRANSACTION_ID,
    prop::TIMER_ENQUEUE_MS,
    prop::TIMER_DEQUEUE_MS,
];

/// Returns the real topic and queue of a message that waits in the system topic `waits_in`, or the reason why it can
/// never be delivered. The properties can stay unchanged: a leftover `DELAY` does not delay the message again, because
/// only send requests are checked for it.
pub fn destination(
    record: &Record<'_>,
    waits_in: &str,
    topic: impl FnOnce(&str) -> Option<Arc<Topic>>,
) -> Result<(Arc<Topic>, u32), &'static str> {
    let name = real_topic(record, waits_in)?;
    let property = |name| message::property(record.properties, name);
    let queue = property(prop::REAL_QID).and_then(|queue| queue.parse::<u32>().ok());
    let queue = queue.filter(|queue| *queue <= i32::MAX as u32).ok_or("REAL_QID is not a valid queue id")?;
    let topic = topic(name).ok_or("REAL_TOPIC does not exist")?;
    let queue = readable_queue(&topic, queue);
    Ok((topic, queue))
}

/// Returns `queue` if the topic still has it, and otherwise maps it to a readable queue. The topic may have shrunk
/// while the message waited.
pub(crate) fn readable_queue(topic: &Topic, queue: u32) -> u32 {
    let queues = topic.config.read_queue_nums.max(topic.config.write_queue_nums).max(1) as u32;
    if queue < queues { queue } else { queue % topic.config.read_queue_nums.max(1) as u32 }
}

/// Like [`destination`], but also rejects an [orphan](is_orphan): a record whose destination was deleted while it
/// waited. Call this whenever a waiting record is copied, and do not await before appending the copy. The topic could
/// be deleted and recreated during the await, and the new topic would then receive the old message.
pub(crate) fn live_destination(
    shard: &Shard,
    record: &Record<'_>,
    waits_in: &str,
) -> Result<(Arc<Topic>, u32), &'static str> {
    let found = destination(record, waits_in, |name| shard.topic(name))?;
    if is_orphan(shard, record) { Err("its topic or group was deleted") } else { Ok(found) }
}

/// Whether the destination topic or group of a waiting record was deleted after the record was stored.
pub(crate) fn is_orphan(shard: &Shard, record: &Record<'_>) -> bool {
    let (properties, phy) = (record.properties, PhyOffset(record.phy_offset as u64));
    message::property(properties, prop::REAL_TOPIC)
        .is_some_and(|topic| shard.generations.borrow().is_orphan(topic, properties, phy))
}

/// Returns the `REAL_TOPIC` of a message that waits in the system topic `waits_in`, or the reason why it can never be
/// delivered.
pub fn real_topic<'r>(record: &Record<'r>, waits_in: &str) -> Result<&'r str, &'static str> {
    if record.topic != waits_in {
        return Err("record belongs to a different topic");
    }
    let name = message::property(record.properties, prop::REAL_TOPIC).ok_or("REAL_TOPIC is missing")?;
    match names::is_send_forbidden(name) {
        true => Err("REAL_TOPIC does not accept messages"),
        false => Ok(name),
    }
}

/// Adds an optional property to the copy of a message, unless the properties would then exceed their limit. The message
/// matters more than the property: it could not be stored with it, and would be lost.
pub(crate) fn push_if_it_fits(properties: &mut String, name: &str, value: &str) {
    let bytes = properties.len();
    message::push_property(properties, name, value);
    if properties.len() > PROPERTIES_BYTES_MAX {
        properties.truncate(bytes);
    }
}

/// Submits one message to the writer immediately, and waits until it is stored.
pub async fn store(shard: &Shard, m: NewMessage<'_>) -> Result<Receipt, StoreError> {
    let gathered = gather(shard, &m)?;
    shard.push_appends();
    gathered.stored().await
}

/// Adds one message to the shard's append group, the records that it will submit to the writer together. The caller
/// must call `push_appends` before awaiting the result.
pub fn gather(shard: &Shard, m: &NewMessage<'_>) -> Result<Gathered, StoreError> {
    shard.gather_in(m, &light_queues::keys_of(shard, m)?)
}

/// Like [`gather`], for the copy of a waiting message. If its properties exceed their limit, counting the light queue
/// offsets that the writer will add, it is stored without the [`INFORMATIONAL`] ones.
pub(crate) fn gather_fitted(shard: &Shard, m: &NewMessage<'_>) -> Result<Gathered, StoreError> {
    match gather(shard, m) {
        Err(StoreError::TooLarge { .. }) => {
            gather(shard, &NewMessage { properties: &message::without(m.properties, INFORMATIONAL), ..*m })
        }
        gathered => gathered,
    }
}
