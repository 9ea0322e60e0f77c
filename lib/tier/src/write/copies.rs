//! Finds the topic that a *copy* belongs to. A copy is a record that has a topic's message, but is stored in another
//! topic: a waiting message (half, timer or delayed) in a system topic, a retry, or a dead letter.
//!
//! If a topic's messages must stay out of the tier, so must their copies. `selection.rs` uses this before an upload,
//! and `rewrite/` to erase copies that were already uploaded.
use uringmq_proto::held;
use uringmq_proto::message::{self, prop};
use uringmq_proto::names;
use uringmq_proto::record::{self, Found, Record};

/// Whether the topic's records can be copies. Only for those can [`other_topics`] return anything.
pub(super) fn holds_copies(topic: &str) -> bool {
    names::is_system_topic(topic) || names::is_retry_or_dlq(topic)
}

/// The topic that a waiting message is for.
fn destination_of<'r>(record: &Record<'r>) -> Option<&'r str> {
    if !names::is_system_topic(record.topic) {
        return None;
    }
    message::property(record.properties, prop::REAL_TOPIC)
}

/// The topic that a producer sent the message to, if the record is a copy.
fn origin_of<'r>(record: &Record<'r>) -> Option<&'r str> {
    let destination = destination_of(record);
    let topic = destination.unwrap_or(record.topic);
    if !names::is_retry_or_dlq(topic) {
        return destination;
    }
    let property = |name| message::property(record.properties, name);
    if let Some(origin) = property(prop::RETRY_TOPIC) {
        return Some(origin);
    }
    // A POP retry topic is named `%RETRY%GROUP_TOPIC` or `%RETRY%GROUP+TOPIC`. Only the second form can be split
    // without knowing the group, because a group's name may contain `_`, but not `+`.
    if let Some(group) = property(prop::ORIGIN_GROUP)
        && let Some(origin) = names::retried_topic(group, topic)
    {
        return Some(origin);
    }
    topic.split_once('+').map(|(_group, origin)| origin)
}

/// The topics that a stored record belongs to, besides the one that it is stored in. They can be two: a delayed retry
/// is for a retry topic, and was first sent to another.
pub(super) fn other_topics(stored: &[u8]) -> impl Iterator<Item = &str> {
    let topics = match record::parse(stored, false) {
        Ok(Found::Record(record)) => [destination_of(&record), origin_of(&record)],
        _ => [None; 2],
    };
    topics.into_iter().flatten()
}

/// While a topic's deletion can be undone, the broker *holds* its waiting messages by storing them again. For such a
/// record, returns its commit log offset from before the deletion. Compare that with deletions, because the record's
/// own offset would assign it to a recreated topic.
pub(super) fn held_from(stored: &[u8]) -> Option<u64> {
    let Ok(Found::Record(record)) = record::parse(stored, false) else { return None };
    held::original_offset(&record)
}
