//! The records of the revive topic: checkpoints, and acknowledgements of the messages they list. The format is
//! Apache's, checked against 5.5.0. See [`Route`] for how they get there.
use crate::delivery::append::void_pop::{self, CHECK_POINT_TAG, POPPED_PROPERTY};
use crate::delivery::pop::Pop;
use crate::delivery::timer::put::{self, TimerDecision, TimerProperties};
use crate::delivery::{append, system_queue};
use serde::Serialize;
use std::ops::Range;
use std::rc::Rc;
use std::sync::Arc;
use uringmq_broker_rules::metadata::snapshot::Topic;
use uringmq_broker_shard::Shard;
use uringmq_broker_shard::appends::{Gathered, Link, NewMessage};
use uringmq_broker_shard::base::error::{BrokerError, stopping};
use uringmq_proto::body::pop::{AckBody, CheckPoint};
use uringmq_proto::codes::response as code;
use uringmq_proto::message::{self, prop};
use uringmq_proto::queue_entry::Entry as QueueEntry;
use uringmq_proto::record::Record;
use uringmq_proto::types::QueueKey;
use uringmq_proto::{fastjson, names};
use uringmq_store::StoreError;

const ACK_TAG: &str = "ack";
const BATCH_ACK_TAG: &str = "bAck";
/// The tag of a UringMQ-specific record that preserves an in-flight message from an expiring segment. The body is the
/// message's whole record. The Apache broker ignores this tag.
pub(super) const CARRIED_TAG: &str = "carried";
/// A UringMQ-specific property that holds a popped message's lease as JSON, so that startup can restore the lease. Set
/// on copies of in-flight messages from expiring segments, and on checkpoints that change the invisible time.
pub(super) const LEASE_PROPERTY: &str = "POP_LEASE";
/// The UringMQ-specific property that holds [`Terms::spares`].
const SPARES_PROPERTY: &str = "POP_SPARES";
/// The timer service delivers a checkpoint to the revive topic this long before its messages become visible again.
const LEAD_MS: i64 = 1000;
/// The value of the `ao` (ack offset) field in a batch acknowledgement.
const BATCH_ACK_OFFSET: i64 = -1;

/// The longest invisible time for which a checkpoint is written straight to the revive topic instead of waiting as a
/// timer message. A checkpoint that stays there for long has two costs: a restart rereads the revive queue from the
/// first unacknowledged checkpoint, and an Apache broker on this store would revive nothing behind it until it is due.
pub(super) const DIRECT_MS_MAX: i64 = 120_000;

/// How a POP checkpoint or acknowledgement reaches the revive topic. An acknowledgement may bypass the timer service
/// only if its checkpoint did, because one that arrives long before its checkpoint is discarded.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Route {
    /// Written to the revive topic immediately. The record's delivery time is the current time, because the Apache
    /// broker's revive service uses delivery times as its clock.
    Direct,
    /// Sent as a timer message. A checkpoint is due one second before its messages become visible again, and an
    /// acknowledgement when they become visible.
    Timers,
}

impl Route {
    pub(crate) fn of(record: &Record<'_>) -> Self {
        if message::property(record.properties, prop::TIMER_OUT_MS).is_some() { Route::Timers } else { Route::Direct }
    }

    /// The delay of a record that must be in the revive topic by the steady time `due_ms`. It is negative if that time
    /// has passed.
    pub(crate) fn delay_ms(self, shard: &Shard, due_ms: i64) -> i64 {
        let left_ms = due_ms.saturating_sub(shard.steady_ms());
        match self {
            Route::Direct => left_ms.min(0),
            Route::Timers => left_ms,
        }
    }
}

/// The facts about a checkpoint for which Apache's format has no field. They are properties of its record.
#[derive(Clone, Copy)]
pub(crate) struct Terms {
    /// The steady time of the pop.
    pub popped_ms: i64,
    /// Whether the consumer died, and so may not have tried the messages. Their revival then does not count as an
    /// attempt, but only once for each message (`revive/retried.rs`).
    pub spares: bool,
}

impl Terms {
    pub(crate) fn of(shard: &Shard, record: &Record<'_>, c: &CheckPoint) -> Self {
        Terms::read(record, || void_pop::estimated_pop_ms(shard, record, c))
    }

    /// `estimate` gives the steady time of a pop whose record does not state it, as with Apache's broker.
    pub(crate) fn read(record: &Record<'_>, estimate: impl FnOnce() -> i64) -> Self {
        let property = |name| message::property(record.properties, name);
        let popped_ms = void_pop::recorded_pop_ms(record).unwrap_or_else(estimate);
        Terms { popped_ms, spares: property(SPARES_PROPERTY).is_some() }
    }

    fn write(self, properties: &mut String) {
        message::push_property(properties, POPPED_PROPERTY, &self.popped_ms.to_string());
        if self.spares {
            message::push_property(properties, SPARES_PROPERTY, "true");
        }
    }
}

/// A decoded record of the revive topic.
#[derive(Clone, Debug, PartialEq)]
pub(crate) enum Entry {
    CheckPoint(CheckPoint),
    Ack(AckBody),
}

impl Entry {
    /// Decodes a record. Returns `None` unless it is a valid checkpoint or acknowledgement.
    pub(crate) fn read(properties: &str, body: &[u8]) -> Option<Self> {
        match message::property(properties, prop::TAGS)? {
            CHECK_POINT_TAG => fastjson::from_slice(body).ok().map(Entry::CheckPoint),
            ACK_TAG | BATCH_ACK_TAG => fastjson::from_slice(body).ok().map(Entry::Ack),
            _ => None,
        }
    }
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

pub(super) fn offsets_of(ack: &AckBody) -> &[i64] {
    if ack.offsets.is_empty() { std::slice::from_ref(&ack.offset) } else { &ack.offsets }
}

/// Whether `tags_code` is the hash of one of the tags used in the revive topic.
pub(super) fn is_own_tag(tags_code: i64) -> bool {
    [CHECK_POINT_TAG, ACK_TAG, BATCH_ACK_TAG, CARRIED_TAG].iter().any(|tag| message::tags_code(Some(tag)) == tags_code)
}

/// Whether the entry's record has [`CARRIED_TAG`].
pub(super) fn is_carried(entry: &QueueEntry) -> bool {
    entry.tags_code == message::tags_code(Some(CARRIED_TAG))
}

/// The id of the revive queue that a record is destined for. Returns `None` for a user's timer message. Also returns
/// `None` for a copy made by the timer service or by retention, so that a scan sees each POP record only once.
pub(super) fn queue_of_original(record: &Record<'_>) -> Option<i32> {
    let property = |name| message::property(record.properties, name);
    // Retention's copy of a timer names its source by a negative number.
    let is_copy = property(prop::TIMER_ROLL_TIMES).is_some() || record.prepared_transaction_offset < 0;
    if is_copy {
        return None;
    }
    if record.topic.starts_with(names::REVIVE_LOG_PREFIX) {
        return match Route::of(record) {
            Route::Direct => Some(record.queue_id),
            Route::Timers => None, // its original is in the timer topic
        };
    }
    if !property(prop::REAL_TOPIC)?.starts_with(names::REVIVE_LOG_PREFIX) {
        return None;
    }
    property(prop::REAL_QID)?.parse().ok()
}

/// The fields by which acknowledgements are matched to their checkpoint.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct Key {
    pub topic: String,
    pub queue_id: i32,
    pub start_offset: i64,
    pub group: String,
    pub pop_ms: i64,
    pub broker_name: String,
}

impl Key {
    pub(crate) fn of_check_point(c: &CheckPoint) -> Self {
        Key {
            topic: c.topic.clone(),
            queue_id: c.queue_id,
            start_offset: c.start_offset,
            group: c.group.clone(),
            pop_ms: c.pop_ms,
            broker_name: c.broker_name.clone(),
        }
    }
    pub(crate) fn of_ack(a: &AckBody) -> Self {
        Key {
            topic: a.topic.clone(),
            queue_id: a.queue_id,
            start_offset: a.start_offset,
            group: a.group.clone(),
            pop_ms: a.pop_ms,
            broker_name: a.broker_name.clone(),
        }
    }
    /// The `UNIQ_KEY` property of the checkpoint.
    pub(crate) fn check_point_id(&self) -> String {
        self.id(self.start_offset, CHECK_POINT_TAG)
    }
    fn id(&self, offset: i64, tag: &str) -> String {
        let Key { topic, queue_id, group, pop_ms, broker_name, .. } = self;
        format!("{topic}@{queue_id}@{offset}@{group}@{pop_ms}@{broker_name}@{tag}")
    }

    /// Builds the body and tag of the record that acknowledges these offsets of the checkpoint.
    fn ack(&self, offsets: &[i64]) -> (AckBody, &'static str) {
        let one = |offset, offsets| AckBody {
            offset,
            offsets,
            broker_name: self.broker_name.clone(),
            group: self.group.clone(),
            pop_ms: self.pop_ms,
            queue_id: self.queue_id,
            start_offset: self.start_offset,
            topic: self.topic.clone(),
        };
        match offsets {
            [offset] => (one(*offset, Vec::new()), ACK_TAG),
            several => (one(BATCH_ACK_OFFSET, several.to_vec()), BATCH_ACK_TAG),
        }
    }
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
pub(super) fn gather_carried(pop: &Pop, lease: &impl Serialize, stored: &[u8]) -> Result<Gathered, StoreError> {
    let topic = pop.shard.topic(&names::revive_topic(&pop.shard.config().cluster_name)).ok_or_else(stopping)?;
    let mut text = lease_property(lease);
    message::push_property(&mut text, prop::TAGS, CARRIED_TAG);
    gather_in(pop, &topic, 0, &text, stored)
}

pub(super) fn lease_property(lease: &impl Serialize) -> String {
    let mut text = String::new();
    message::push_property(&mut text, LEASE_PROPERTY, &serde_json::to_string(lease).expect("a lease serializes"));
    text
}

/// Adds a checkpoint to the append group. The caller must call `push_appends`.
///
/// # Errors
/// Fails if the revive queue or a name is invalid, the timer service rejects the due time, or the broker is shutting
/// down.
pub(super) fn gather_check_point(
    pop: &Pop,
    place: (i32, Route),
    c: &CheckPoint,
    terms: Terms,
    properties: String,
) -> Result<Gathered, BrokerError> {
    Ok(check_point_record(&pop.shard, place, c, terms, properties)?.gather(pop)?)
}

pub(super) fn check_point_record(
    shard: &Shard,
    (revive_queue, route): (i32, Route),
    c: &CheckPoint,
    terms: Terms,
    mut properties: String,
) -> Result<ReviveRecord, BrokerError> {
    let id = Key::of_check_point(c).check_point_id();
    let visible_ms = terms.popped_ms.saturating_add(c.invisible_ms);
    let delay_ms = route.delay_ms(shard, visible_ms.saturating_sub(LEAD_MS));
    terms.write(&mut properties);
    new_record(shard, revive_queue, CHECK_POINT_TAG, &id, delay_ms, fastjson::to_vec(c), properties)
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
    fn gather(&self, pop: &Pop) -> Result<Gathered, StoreError> {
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
    let now = put::Now::of(shard);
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
            put::push_times(&mut text, out_ms, &revive, queue);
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

    fn key() -> Key {
        Key { topic: "T".into(), queue_id: 1, start_offset: 5, group: "g".into(), pop_ms: 7, broker_name: "b".into() }
    }

    #[test]
    fn acknowledgements_have_apaches_tags_and_unique_keys() {
        let (one, tag) = key().ack(&[6]);
        assert_eq!((one.offset, tag, key().id(one.offset, ACK_TAG)), (6, "ack", "T@1@6@g@7@b@ack".to_owned()));
        let (several, tag) = key().ack(&[6, 8]);
        assert_eq!((several.offset, several.offsets.as_slice(), tag), (-1, [6, 8].as_slice(), "bAck"));
        assert_eq!(key().id(several.offset, ACK_TAG), "T@1@-1@g@7@b@ack");
        assert_eq!((Key::of_ack(&one), Key::of_ack(&several)), (key(), key()));
    }

    #[test]
    fn records_are_decoded_according_to_their_tag() {
        let properties = |tag: &str| format!("TAGS\u{1}{tag}\u{2}");
        let ack = fastjson::to_vec(&key().ack(&[6, 8]).0);
        assert_eq!(Entry::read(&properties("bAck"), &ack), Some(Entry::Ack(key().ack(&[6, 8]).0)));
        assert!(matches!(Entry::read(&properties("ck"), b"{\"t\":\"T\"}"), Some(Entry::CheckPoint(_))));
        for (tag, body) in [("ck", "x"), ("ack", ""), ("other", "{}")] {
            assert_eq!(Entry::read(&properties(tag), body.as_bytes()), None, "{tag}");
        }
        assert_eq!(Entry::read("", b"{}"), None);
    }
}
