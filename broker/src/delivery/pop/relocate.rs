//! Moves a group's unread retries: stores a copy of each, then advances the group's offset. Runs on the owner of the
//! source queue. A crash between the two steps duplicates the messages.
//!
//! A pulling group reads its retries from `%RETRY%group`, where `RETRY_TOPIC` names each one's original topic. A
//! popping group has a *POP retry topic* for each original topic, where `ORIGIN_GROUP` names each retry's group.
//! `handover.rs` moves retries between the two kinds, and `carry.rs` moves them out of an expiring segment.
use crate::delivery::append::{self, CopyOf, NewCopy, To};
use crate::delivery::carry::Tally;
use crate::delivery::pop::busy::Busy;
use crate::delivery::pop::{Pop, retry};
use std::sync::Arc;
use tracing::warn;
use uringmq_broker_rules::copies::edits::Edits;
use uringmq_broker_rules::metadata::snapshot::Topic;
use uringmq_broker_shard::addresses::is_address;
use uringmq_broker_shard::base::error::BrokerError;
use uringmq_proto::message::{self, prop};
use uringmq_proto::names;
use uringmq_proto::record::{self, Found, Record};
use uringmq_proto::types::{PhyOffset, QueueKey};

/// The limits on the batch that one call of `step` moves.
const MESSAGES_MAX: usize = 128;
const BYTES_ENOUGH: usize = 1 << 20;

#[derive(Clone, Copy, PartialEq)]
pub(super) enum Move {
    /// From a POP retry topic to `%RETRY%group`.
    ToPull,
    /// From `%RETRY%group` to the POP retry topic of each message's original topic.
    ToPop,
    /// To the end of a POP retry topic. Moves only messages stored before this commit log offset.
    Forward(PhyOffset),
}

/// Moves the next batch of retries. Returns false if there are none, a pop is reading or holding the queue, or the
/// group's offset changed meanwhile.
pub(super) async fn step(
    pop: &'static Pop,
    (key, group): (QueueKey, &Arc<str>),
    how: Move,
    tally: &mut Tally,
) -> Result<bool, BrokerError> {
    let shard = &pop.shard;
    let (Some(queue), committed) = (shard.queues.get(key), shard.offsets.get(key, group)) else { return Ok(false) };
    let from = queue.min().max(committed.unwrap_or(0) as u64);
    let count = queue.cq.max().0.saturating_sub(from).min(MESSAGES_MAX as u64) as usize;
    if count == 0 {
        return Ok(false);
    }
    // This keeps the group's pops out of the queue until the function returns.
    let Some(_busy) = Busy::take_alone(pop, key, group) else { return Ok(false) };
    // An ordered pop advances the offset only on acknowledgement, which would not apply to a copy.
    if pop.orders.blocked_to_ms(key, group, None, shard.steady_ms()).is_some() {
        return Ok(false);
    }
    let mut entries = Vec::new();
    shard.entries(&queue, from, count, &mut entries).await?;
    if let Move::Forward(end) = how {
        // A message in the tier has a virtual address in place of a log offset. It moves too, because the group's
        // offset must pass it to reach the others.
        entries.retain(|entry| entry.phy < end || is_address(entry.phy));
    }
    // An ordered pop can have acknowledged messages that the group's offset has not passed. They need no copy.
    let acked = pop.orders.acked_ahead(key, group);
    // The group's offset can be reset, or the queue deleted, during any await. The move must then stop.
    let is_undisturbed = || shard.queues.get(key).is_some() && shard.offsets.get(key, group) == committed;
    let mut next = from;
    let mut read_bytes = 0;
    let mut records = Vec::new();
    let mut destinations = Vec::new();
    for entry in &entries {
        if read_bytes >= BYTES_ENOUGH {
            break;
        }
        next = entry.end();
        if entry.is_hole() || acked.contains(&(entry.base as i64)) {
            continue;
        }
        let Some(bytes) = shard.stored_message(entry.phy, entry.bytes).await? else { continue };
        let Ok(Found::Record(record)) = record::parse(&bytes, false) else { continue };
        read_bytes += bytes.len();
        if let Some((topic, edits)) = destination(pop, &record, group, how).await? {
            records.push(bytes);
            destinations.push((topic, edits));
        }
    }
    if next == from || !is_undisturbed() {
        return Ok(false);
    }
    // All reads are done, because nothing may await between `NewCopy::new` and `gather`. All copies are prepared before
    // the first is gathered, so that one that cannot be prepared leaves no duplicates.
    let mut copies = Vec::with_capacity(records.len());
    for (bytes, (topic, edits)) in records.iter().zip(destinations) {
        let copy =
            append::parse(bytes).and_then(|it| NewCopy::new(pop.copies, CopyOf::Queued(it), To::Topic(topic), edits));
        copies.extend(append::unless_obsolete(copy)?.map(|copy| (bytes.len(), copy.durable(true))));
    }
    let gathered = Vec::from_iter(copies.into_iter().map(|(bytes, copy)| (bytes, copy.gather())));
    shard.push_appends();
    for (bytes, copy) in gathered {
        copy?.stored().await?;
        tally.add_copy(bytes);
    }
    if is_undisturbed() {
        shard.offsets.set(key, group, next as i64);
    }
    Ok(true)
}

/// Returns the topic and edits for the copy of a retry, or `None` if the group should not receive the message.
async fn destination(
    pop: &Pop,
    record: &Record<'_>,
    group: &str,
    how: Move,
) -> Result<Option<(Arc<Topic>, Edits)>, BrokerError> {
    let shard = &pop.shard;
    // A topic from which the original one follows. Groups can share a retry topic, and another's retry has none.
    let named_topic = match how {
        Move::ToPop => message::property(record.properties, prop::RETRY_TOPIC),
        Move::ToPull | Move::Forward(_) => retry::is_pop_retry_of(shard, record, group).then_some(record.topic),
    };
    let Some(original) = named_topic.map(|topic| names::retried_topic(group, topic).unwrap_or(topic)) else {
        return Ok(None);
    };
    // `%RETRY%group` outlives the deletion of the original topic, and `NewCopy` checks only the topic of the source.
    if how == Move::ToPop && append::is_deleted(shard, original, record) {
        return Ok(None);
    }
    if original.starts_with(names::RETRY_PREFIX) || shard.topic(original).is_none() {
        if let Some(times) = pop.failures.note(shard.now_ms()) {
            warn!(group, topic = ?original, times, "skipped a retry of a topic that this broker does not have");
        }
        return Ok(None);
    }
    let mut edits = Edits::removing(&[prop::ORIGIN_GROUP]);
    if !matches!(how, Move::Forward(_)) {
        edits.remove(&[prop::RETRY_TOPIC]);
    }
    let topic = if how == Move::ToPull {
        edits.set_if_it_fits(prop::RETRY_TOPIC, original);
        let name = names::retry_topic(group);
        shard.topic(&name).ok_or(BrokerError::NoTopic(name))?
    } else {
        edits.set_if_it_fits(prop::ORIGIN_GROUP, group);
        retry::topic(pop, original, group).await?
    };
    edits.keep_if_they_fit(&[prop::FIRST_POP_TIME, prop::ORIGIN_MESSAGE_ID]);
    Ok(Some((topic, edits)))
}
