//! Writes checkpoints and acknowledgements to the revive topic, directly or as timer messages. Their format is in the
//! rules' `pop::record`.
use crate::delivery::append::void_pop;
use crate::delivery::pop::Pop;
use crate::delivery::timer::put;
use crate::delivery::{append, system_queue};
use std::ops::Range;
use std::rc::Rc;
use std::sync::Arc;
use uringmq_broker_rules::metadata::snapshot::Topic;
use uringmq_broker_rules::pop::lease::{Grant, Lease};
use uringmq_broker_rules::pop::record::{ACK_TAG, CARRIED_TAG, CHECK_POINT_TAG, Key, Terms};
use uringmq_broker_rules::timer::request::{TimerDecision, TimerProperties, push_times};
use uringmq_broker_shard::Shard;
use uringmq_broker_shard::appends::{Gathered, Link, NewMessage};
use uringmq_broker_shard::base::error::{BrokerError, stopping};
use uringmq_proto::body::pop::CheckPoint;
use uringmq_proto::codes::response as code;
use uringmq_proto::message::{self, prop};
use uringmq_proto::queue_entry::Entry as QueueEntry;
use uringmq_proto::record::Record;
use uringmq_proto::types::QueueKey;
use uringmq_proto::{fastjson, names};
use uringmq_store::StoreError;
use uringmq_store::derived::consume_queue::CHUNK_ENTRIES;

const FIRST_STEP_ENTRIES: u64 = system_queue::FETCH_ENTRIES as u64;
/// The most whole fetches that one read of a queue's file serves.
const STEP_ENTRIES_MAX: u64 = CHUNK_ENTRIES - CHUNK_ENTRIES % FIRST_STEP_ENTRIES;

/// The terms of the checkpoint `c`, which is the body of `record`.
pub(super) fn terms_of(shard: &Shard, record: &Record<'_>, c: &CheckPoint) -> Terms {
    Terms::read(record, || void_pop::estimated_pop_ms(shard, record, c))
}

/// Splits `offsets` into the steps of a backward scan. The first is short, because most scans end there. Later ones
/// grow, because a queue reads about [`STEP_ENTRIES_MAX`] entries from its file for a step of any length.
pub(super) fn backward(mut offsets: Range<u64>) -> impl Iterator<Item = Range<u64>> {
    let lengths = std::iter::successors(Some(FIRST_STEP_ENTRIES), |length| Some(STEP_ENTRIES_MAX.min(2 * length)));
    lengths.map_while(move |length| {
        let step = offsets.end.saturating_sub(length).max(offsets.start)..offsets.end;
        offsets.end = step.start;
        (!step.is_empty()).then_some(step)
    })
}

/// Reads all queue entries in `range`, for backward scans. Loops because a single read stops at the end of a file.
pub(super) async fn entries(
    shard: &Rc<Shard>,
    key: QueueKey,
    mut range: Range<u64>,
) -> Result<Vec<QueueEntry>, StoreError> {
    let mut all = Vec::new();
    while !range.is_empty() {
        let read = system_queue::step(shard, key, range.start).await?.into_entries();
        if read.is_empty() {
            break;
        }
        all.extend(read.into_iter().zip(&mut range).map(|(entry, _)| entry));
    }
    Ok(all)
}

/// Appends a copy of a checkpoint with unacknowledged messages to its revive queue, so that the original's segment can
/// be deleted. The caller must call `push_appends`.
pub(super) fn gather_copy(pop: &Pop, queue: QueueKey, c: &CheckPoint, terms: Terms) -> Result<Gathered, StoreError> {
    let topic = pop.shard.topics.borrow().by_id(queue.topic).cloned().ok_or_else(stopping)?;
    let mut text = String::new();
    terms.write(&mut text);
    // This marks the record as a copy; see `queue_of_original`.
    message::push_property(&mut text, prop::TIMER_ROLL_TIMES, "1");
    message::push_property(&mut text, prop::TIMER_DELIVER_MS, &pop.shard.now_ms().to_string());
    message::push_property(&mut text, prop::TAGS, CHECK_POINT_TAG);
    gather_in(pop, &topic, queue.queue, &text, &fastjson::to_vec(c))
}

/// Wraps `stored`, the record of a leased message, in a revive topic record and adds that to the append group.
pub(super) fn gather_carried(pop: &Pop, lease: &Lease, stored: &[u8]) -> Result<Gathered, StoreError> {
    let topic = pop.shard.topic(&names::revive_topic(&pop.shard.config().cluster_name)).ok_or_else(stopping)?;
    let mut text = lease.property();
    message::push_property(&mut text, prop::TAGS, CARRIED_TAG);
    gather_in(pop, &topic, 0, &text, stored)
}

/// Builds the record of the checkpoint `c`, which `grant` identifies. `properties` are added to its own.
///
/// # Errors
/// Fails if the revive queue or a name is invalid, or the timer service rejects the due time.
pub(super) fn check_point_record(
    shard: &Shard,
    grant: &Grant,
    c: &CheckPoint,
    terms: Terms,
    mut properties: String,
) -> Result<ReviveRecord, BrokerError> {
    let id = Key::of_check_point(c).check_point_id();
    let delay_ms = grant.route().check_point_delay_ms(grant.visible_ms(), shard.steady_ms());
    terms.write(&mut properties);
    new_record(shard, grant.revive_queue, CHECK_POINT_TAG, &id, delay_ms, fastjson::to_vec(c), properties)
}

/// Adds an acknowledgement of these offsets to the append group, to reach the revive topic after a delay. The caller
/// must call `push_appends`.
///
/// # Errors
/// Fails if the revive queue or a name is invalid, the timer service rejects the record, or the broker is shutting
/// down.
pub(super) fn gather_ack_after(
    pop: &Pop,
    revive_queue: i32,
    key: &Key,
    offsets: &[i64],
    delay_ms: i64,
) -> Result<Gathered, BrokerError> {
    let (body, tag) = key.ack(offsets);
    let id = key.id(body.offset, ACK_TAG);
    Ok(new_record(&pop.shard, revive_queue, tag, &id, delay_ms, fastjson::to_vec(&body), String::new())?.gather(pop)?)
}

/// A record for a revive queue, addressed to that queue or to the timer service.
pub(super) struct ReviveRecord {
    topic: Arc<Topic>,
    queue: u32,
    properties: String,
    body: Vec<u8>,
}

impl ReviveRecord {
    /// Adds the record to the append group. The caller must call `push_appends`.
    pub(super) fn gather(&self, pop: &Pop) -> Result<Gathered, StoreError> {
        gather_in(pop, &self.topic, self.queue, &self.properties, &self.body)
    }

    pub(crate) fn gather_linked(&self, shard: &Shard, link: Link) -> Result<Gathered, StoreError> {
        shard.gather_linked(&durable_message(shard, &self.topic, self.queue, &self.properties, &self.body), link)
    }
}

fn new_record(
    shard: &Shard,
    revive_queue: i32,
    tag: &str,
    id: &str,
    delay_ms: i64,
    body: Vec<u8>,
    mut text: String,
) -> Result<ReviveRecord, BrokerError> {
    let config = shard.config();
    let now = put::now(shard);
    let revive = names::revive_topic(&config.cluster_name);
    let queues = shard.topics.borrow().get(&revive).map_or(0, |topic| topic.config.read_queue_nums);
    if !(0..queues).contains(&revive_queue) {
        let remark = format!("revive queue[{revive_queue}] is illegal, there are {queues}");
        return Err(BrokerError::refused(code::MESSAGE_ILLEGAL, remark));
    }
    let queue = revive_queue as u32;
    if id.contains([message::NAME_END, message::VALUE_END]) {
        let remark = "consumerGroup and brokerName may not contain the characters 0x01 and 0x02";
        return Err(BrokerError::refused(code::INVALID_PARAMETER, remark));
    }
    // The timer service goes by the delay, which no clock step changes. Apache's revive service needs the date too.
    if delay_ms > 0 {
        message::push_property(&mut text, prop::TIMER_DELAY_MS, &delay_ms.to_string());
    }
    let deliver_ms = now.wall_ms.saturating_add(delay_ms);
    for (name, value) in
        [(prop::TIMER_DELIVER_MS, deliver_ms.to_string().as_str()), (prop::UNIQ_KEY, id), (prop::TAGS, tag)]
    {
        message::push_property(&mut text, name, value);
    }
    // An acknowledgement must not fail because the timer settings have changed since its pop.
    let decide = if tag == CHECK_POINT_TAG { TimerProperties::decide } else { TimerProperties::decide_without_limits };
    let (name, queue) = match decide(&TimerProperties::of(&text), &config, now.wall_ms)? {
        TimerDecision::Now => (revive, queue),
        TimerDecision::Waits { out_ms } => {
            push_times(&mut text, out_ms, &revive, queue);
            now.push_skew(&mut text);
            (names::WHEEL_TIMER_TOPIC.to_owned(), 0)
        }
    };
    let topic = shard.topic(&name).ok_or(BrokerError::NoTopic(name))?;
    Ok(ReviveRecord { topic, queue, properties: text, body })
}

fn gather_in(pop: &Pop, topic: &Arc<Topic>, queue: u32, properties: &str, body: &[u8]) -> Result<Gathered, StoreError> {
    append::gather(pop.copies, &durable_message(&pop.shard, topic, queue, properties, body))
}

fn durable_message<'a>(
    shard: &Shard,
    topic: &'a Arc<Topic>,
    queue: u32,
    properties: &'a str,
    body: &'a [u8],
) -> NewMessage<'a> {
    NewMessage { queue, wait_durable: true, ..NewMessage::own(shard, topic, properties, body) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_backward_scan_covers_each_offset_once_in_growing_steps() {
        assert_eq!(Vec::from_iter(backward(5..1000)), [744..1000, 232..744, 5..232]);
        assert_eq!(backward(0..100_000).map(|step| step.end - step.start).max(), Some(STEP_ENTRIES_MAX));
        assert_eq!(backward(7..7).count(), 0);
    }
}
