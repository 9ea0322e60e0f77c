//! Names and creates POP retry topics, and determines which group a message in them belongs to.
//!
//! The V1 name `%RETRY%a_b_c` is ambiguous: it fits group `a` on topic `b_c`, group `a_b` on topic `c`, and the pull
//! group `a_b_c`. It is the only form that an Apache broker reads by default, so it is used as long as only one group
//! fits. Otherwise retries go to the V2 name `%RETRY%a+b_c`. A second matching group may appear later, so readers also
//! check each message.
//!
//! | Question | Function |
//! | --- | --- |
//! | Which groups pop from this retry topic? | [`popping_groups`]; [`sole_popping_group`] if it must be just one |
//! | May it hold another group's messages? | [`may_hold_foreign`]; [`is_shared_with_pops`] for a pull |
//! | Is this record the group's? | [`is_pop_retry_of`]; [`is_foreign_pop_retry`] asks the opposite for a pull |
use crate::control;
use crate::delivery::pop::Pop;
use std::sync::Arc;
use uringmq_broker_rules::metadata::attributes;
use uringmq_broker_rules::metadata::generations::Generation;
use uringmq_broker_rules::metadata::snapshot::Topic;
use uringmq_broker_shard::Shard;
use uringmq_broker_shard::base::error::{BrokerError, stopping};
use uringmq_broker_shard::property_filter::is_foreign_pop_retry;
use uringmq_proto::message::{self, prop};
use uringmq_proto::names;
use uringmq_proto::record::{self, Found, Record};
use uringmq_proto::types::QueueKey;
use uringmq_store::StoreError;

/// Several groups can share a retry topic, because V1 names are ambiguous. At most this many messages, and about this
/// many bytes, are read to exclude the other groups' messages, and dropped ones, from a group's lag.
const SCANNED_MESSAGES_MAX: u64 = 256;
const SCANNED_BYTES_ENOUGH: usize = 1 << 20;

/// All `(group, topic)` pairs that could have produced this retry topic name.
fn possible_pairs(retry: &str) -> impl Iterator<Item = (&str, &str)> {
    let rest = retry.strip_prefix(names::RETRY_PREFIX).unwrap_or_default();
    rest.match_indices(['_', '+']).map(move |(at, _)| (&rest[..at], &rest[at + 1..]))
}

/// The existing groups for which `retry` is the POP retry topic of an existing topic.
pub(super) fn popping_groups<'a>(shard: &'a Shard, retry: &'a str) -> impl Iterator<Item = &'a str> {
    let pairs = possible_pairs(retry);
    pairs.filter(move |(group, topic)| is_group(shard, group) && shard.topic(topic).is_some()).map(|(group, _)| group)
}

/// The group whose POP retry topic `retry` is, unless that may hold another group's messages too.
pub(crate) fn sole_popping_group<'a>(shard: &'a Shard, retry: &'a str) -> Option<&'a str> {
    popping_groups(shard, retry).find(|group| !may_hold_foreign(shard, retry, group))
}

fn is_group(shard: &Shard, name: &str) -> bool {
    shard.groups.borrow().get(name).is_some()
}

fn is_pull_retry_topic(shard: &Shard, retry: &str) -> bool {
    retry.strip_prefix(names::RETRY_PREFIX).is_some_and(|group| is_group(shard, group))
}

/// Whether `topic` is the retry topic of this pull group, and may hold the POP retries of another group.
pub(crate) fn is_shared_with_pops(shard: &Shard, group: &str, topic: &str) -> bool {
    names::is_retry_topic_of(group, topic) && may_hold_foreign(shard, topic, group)
}

/// Whether a retry topic may hold messages for a group other than `group`. Deleted groups and topics count too, because
/// their messages stay in the retry topic.
fn may_hold_foreign(shard: &Shard, retry: &str, group: &str) -> bool {
    let generations = shard.generations.borrow();
    let is_or_was_topic = |name: &str| shard.topic(name).is_some() || generations.topic(name) != Generation::default();
    let is_other_group = |name: &str| name != group && is_or_was_group(shard, name);
    let fits_other_pull_group = retry.strip_prefix(names::RETRY_PREFIX).is_some_and(is_other_group);
    fits_other_pull_group || possible_pairs(retry).any(|(other, topic)| is_other_group(other) && is_or_was_topic(topic))
}

/// Whether the group exists, or was deleted while the log may still have its retries.
fn is_or_was_group(shard: &Shard, name: &str) -> bool {
    is_group(shard, name) || shard.generations.borrow().group(name) != Generation::default()
}

/// Counts the messages of a retry queue that `group` will skip, because they belong to another group or retry a dropped
/// message. Examines a limited number, starting at `from`. Call on the queue's owner.
pub(crate) async fn count_foreign(owner: &Shard, key: QueueKey, group: &str, from: u64) -> Result<u64, StoreError> {
    let Some(queue) = owner.queues.get(key) else { return Ok(0) };
    // Count only local messages, because a metrics scrape must not read tiered storage.
    let from = from.max(queue.local_min());
    let topic = &*queue.topic.name;
    let count = queue.cq.max().0.saturating_sub(from).min(SCANNED_MESSAGES_MAX);
    let is_pulled = names::is_retry_topic_of(group, topic);
    let is_own = is_pulled || names::retried_topic(group, topic).is_some();
    if count == 0 || !is_own {
        return Ok(0);
    }
    let is_shared = may_hold_foreign(owner, topic, group);
    if !is_shared && !owner.generations.borrow().has_drops() {
        return Ok(0);
    }
    let (mut entries, mut read, mut foreign) = (Vec::new(), 0, 0);
    owner.entries(&queue, from, count as usize, &mut entries).await?;
    for entry in entries.iter().filter(|entry| !entry.is_hole()) {
        let Some(bytes) = owner.stored_record(entry.phy, entry.bytes).await? else { continue };
        let Ok(Found::Record(record)) = record::parse(&bytes, false) else { continue };
        let is_foreign =
            if is_pulled { is_foreign_pop_retry(&record, group) } else { !is_pop_retry_of(owner, &record, group) };
        foreign += u64::from((is_shared && is_foreign) || owner.generations.borrow().has_dropped(&record));
        read += bytes.len();
        if read >= SCANNED_BYTES_ENOUGH {
            break;
        }
    }
    Ok(foreign)
}

/// Whether a record in one of the group's POP retry topics belongs to that group. Older Apache brokers do not set
/// `ORIGIN_GROUP`, so their records are judged by other properties.
pub(super) fn is_pop_retry_of(shard: &Shard, record: &Record<'_>, group: &str) -> bool {
    if record.topic.contains('+') {
        return true; // a V2 name fits only one group
    }
    let property = |name| message::property(record.properties, name);
    if let Some(origin) = property(prop::ORIGIN_GROUP) {
        return origin == group;
    }
    let pull_group = record.topic.strip_prefix(names::RETRY_PREFIX);
    let is_pull_retry =
        property(prop::RETRY_TOPIC).is_some() && pull_group.is_some_and(|name| is_or_was_group(shard, name));
    !is_pull_retry
}

/// The name of the retry topic for the group's messages from `topic`. A retry topic is its own retry topic. If another
/// group shares the usual name, the unambiguous V2 name is used.
pub(super) fn name(shard: &Shard, topic: &str, group: &str) -> String {
    let usual = if topic.starts_with(names::RETRY_PREFIX) {
        topic.to_owned()
    } else {
        names::pop_retry_topic(group, topic, shard.config.borrow().pop_retry_v2)
    };
    let is_shared = is_pull_retry_topic(shard, &usual) || popping_groups(shard, &usual).any(|other| other != group);
    match names::retried_topic(group, &usual) {
        Some(original) if is_shared && shard.topic(original).is_some() => {
            let v2 = true;
            names::pop_retry_topic(group, original, v2)
        }
        _ => usual,
    }
}

/// Returns the retry topic (see [`name`]) for `popped_topic`, creating it if needed. Also gives the group an offset
/// on it, so that its lag is counted.
pub(super) async fn topic(pop: &Pop, popped_topic: &str, group: &str) -> Result<Arc<Topic>, BrokerError> {
    queue(pop, (popped_topic, 0), group).await.map(|(topic, _)| topic)
}

/// As [`topic`], with the queue for the retries from one queue of `popped_topic`. With `useSeparateRetryQueue`, the
/// retry topic of a priority topic has the same queues as that topic. Any other has one.
pub(super) async fn queue(
    pop: &Pop,
    (popped_topic, popped_queue): (&str, u32),
    group: &str,
) -> Result<(Arc<Topic>, u32), BrokerError> {
    let shard = &pop.shard;
    let original = shard.topic(names::retried_topic(group, popped_topic).unwrap_or(popped_topic));
    let queues = match original {
        Some(original) if shard.config.borrow().separate_retry_queues && attributes::is_priority(&original.config) => {
            original.config.read_queue_nums.max(1)
        }
        _ => 1,
    };
    let topic = saved_topic(pop, name(shard, popped_topic, group), Some(popped_topic.to_owned()), queues).await?;
    let key = QueueKey { topic: topic.id, queue: popped_queue.min(queues as u32 - 1) };
    let group = group.to_owned();
    let begun = shard.run_on(shard.owner(key), move |owner| async move {
        if owner.offsets.get(key, &group).is_none() {
            owner.offsets.set(key, &group, 0);
        }
    });
    begun.await.ok_or_else(stopping)?;
    Ok((topic, key.queue))
}

/// Returns the group's dead-letter topic, creating it if needed. May be called on any shard.
pub(crate) async fn dead_letter_topic(pop: &Pop, group: &str) -> Result<Arc<Topic>, BrokerError> {
    saved_topic(pop, names::dlq_topic(group), None, 1).await
}

/// Like [`control::ensure_saved_queues`], but callable on any shard. Creates nothing if `popped_topic` has been
/// deleted.
async fn saved_topic(
    pop: &Pop,
    name: String,
    popped_topic: Option<String>,
    queues: i32,
) -> Result<Arc<Topic>, BrokerError> {
    pop.shards.run_on(0, move |pop| create(pop, name, popped_topic, queues)).await.ok_or_else(stopping)?
}

async fn create(pop: &Pop, name: String, popped_topic: Option<String>, queues: i32) -> Result<Arc<Topic>, BrokerError> {
    pop.control.local().deletions.await_related(&name).await;
    if let Some(deleted) = popped_topic.filter(|topic| pop.shard.topic(topic).is_none()) {
        return Err(BrokerError::NoTopic(deleted));
    }
    control::ensure_saved_queues(pop.control.local(), &name, queues).await
}
