//! Encodes a send's records and adds them to the shard's append group, the next batch for the commit log writer.
//!
//! `destination.rs` has decided where the message goes. A *deferred* message first waits in a system topic, as a half
//! message, a timer or a delayed message. In a topic with a `dedup.window`, a record gets a *stamp*, by which the
//! writer recognizes a resend. That is not `config.stamp`, the properties that every send gets.
//!
//! A *run* is the records of one send, which the writer appends together to one queue. A client's batch becomes a
//! record for each message, or one record for all, an *inner batch*. A *recall* is a timer that cancels another.
pub(super) mod copies;

use super::destination::{BatchForm, Deferral, Destination};
use super::properties::{self, SendProps};
use super::{AdmittedSend, TargetQueue, answer, illegal, refuse};
use crate::delivery::timer::recalls;
use crate::delivery::transaction::senders;
use crate::handlers::send_common::make_uniq_key;
use smallvec::SmallVec;
use std::borrow::Cow;
use uringmq_broker_rules::copies::light_queues;
use uringmq_broker_rules::metadata::attributes;
use uringmq_broker_rules::timer::recalls::handle_ms;
use uringmq_broker_rules::timer::request::push_times;
use uringmq_broker_rules::timer::skew::steady_slot;
use uringmq_broker_shard::appends::{KeyProps, NewMessage, NotAppended, PendingSend, RunBuilder, reserved_bytes};
use uringmq_broker_shard::base::error::BrokerError;
use uringmq_broker_shard::writer::dedup::stamp::{DedupStamp, Identity, STAMPS_BYTES_MAX};
use uringmq_proto::body::topic::TopicFilterType;
use uringmq_proto::codes::response as code;
use uringmq_proto::message::{self, prop, sys_flag};
use uringmq_proto::record::{EncodeError, NewRecord, PROPERTIES_BYTES_MAX};
use uringmq_proto::types::QueueKey;
use uringmq_proto::{names, recall};
use uringmq_runtime::spawn_local;
use uringmq_security::signature::ACCESS_KEY;

/// About the most by which a record exceeds its request.
const RECORD_OVERHEAD_BYTES: usize = 512;

/// Properties of a half message that only the broker may set.
const SET_ON_HALF_MESSAGES: &[&str] = &[
    prop::REAL_TOPIC,
    prop::REAL_QID,
    prop::TRANSACTION_ID,
    prop::TRANSACTION_CHECK_TIMES,
    prop::TRAN_PREPARED_QUEUE_OFFSET,
];

/// The room that a stamp leaves in the properties, for checksums and for what a commit or a timer's copy adds.
const SPARE_BYTES: usize = 256;
/// The number of light queues of a message in a batch.
const NO_LIGHT_QUEUES: usize = 0;

pub(super) fn message(send: &AdmittedSend<'_>, props: &SendProps<'_>, to: &Destination<'_>) -> Result<(), BrokerError> {
    let mut stored = StoredProps { kept: props.text.into(), added: send.config.stamp.as_str().into() };
    if to.drops_priority {
        stored.remove(&[prop::PRIORITY]);
    }
    let generated;
    let uniq_key = match props.keys.uniq_key {
        Some(key) => key,
        None => {
            generated = make_uniq_key(send.shard, send.now_ms);
            stored.add(prop::UNIQ_KEY, &generated);
            &generated
        }
    };
    let mut keys = KeyProps { uniq_key: Some(uniq_key), ..props.keys };
    let real_topic = &*send.requested.topic.name;
    let mut recall = Box::default();
    match to.deferral {
        None => {}
        Some(Deferral::Commit) => {
            stored.remove(SET_ON_HALF_MESSAGES);
            stored.add_real_queue(real_topic, to.real_queue);
            stored.add(prop::TRANSACTION_ID, uniq_key);
            senders::note(send.services.transactions, send.req.origin.conn, send.requested.topic.id, uniq_key);
            let bytes_needed = stored.bytes_with_offsets(to.light_queues.len()) + STAMPS_BYTES_MAX + 2 * SPARE_BYTES;
            if let Some(sender) = senders::client_of(send.services.transactions, send.req.origin.conn)
                && bytes_needed <= PROPERTIES_BYTES_MAX
            {
                stored.add(prop::TRAN_SENDER, &sender.to_string());
            }
        }
        Some(Deferral::Timer { out_ms, now }) => {
            push_times(stored.added.to_mut(), out_ms, real_topic, to.real_queue);
            now.push_skew(stored.added.to_mut());
            let precision_ms = send.config.timer_precision_ms;
            if !real_topic.starts_with(names::RETRY_PREFIX) {
                let time_ms = handle_ms(out_ms, props.timer.is_relative(), now, precision_ms);
                recall = recall::handle(real_topic, &send.config.broker_name, time_ms, uniq_key).into();
            }
            if props.timer.is_recall() {
                let pending = pending_send(send, to.target, uniq_key);
                let slot_ms = steady_slot(out_ms, now.skew_ms, precision_ms);
                let due_ms = props.timer.time(now.wall_ms).unwrap_or(out_ms) - now.skew_ms;
                let record = record(send, to.target, &stored.kept, &stored.added);
                return store_recall(send, &record, PendingSend { recall, ..pending }, slot_ms, due_ms);
            }
        }
        Some(Deferral::DelayLevel(level)) => {
            keys.delay_level = level;
            stored.add_real_queue(real_topic, to.real_queue);
            // Store the effective delay level, which may have been clamped. Remove timer properties, because the delay
            // level takes precedence.
            if props.delay.and_then(|text| text.parse().ok()) != Some(level) || props.timer.has_time() {
                stored.remove(&[prop::DELAY, prop::TIMER_DELAY_SEC, prop::TIMER_DELAY_MS, prop::TIMER_DELIVER_MS]);
                stored.add(prop::DELAY, &level.to_string());
            }
        }
    }
    let mut lights = &to.light_queues[..];
    let is_checked = send.dedups && stored.add_dedup_stamp(send, props.text, send.header.flag, lights.len());
    if to.deferral.is_some() && !lights.is_empty() {
        // The message enters its light queues only when it is delivered.
        stored.check_room_for_offsets(lights.len())?;
        lights = &[];
    }
    append(send, to.target, uniq_key, |run, pending| {
        let record = record(send, to.target, &stored.kept, &stored.added);
        let max = send.config.message_bytes_max;
        run.record_late(&record, &keys, to.inner_messages, lights).map_err(|e| encode_refusal(e, max))?;
        run.check_if(is_checked);
        let stamp_bytes = if is_checked { STAMPS_BYTES_MAX } else { 0 };
        if !lights.is_empty() && run.bytes_without_checksums() > max + stamp_bytes {
            return Err(illegal(max)); // with light queues, the Apache broker applies the limit to the whole record
        }
        pending.recall = recall;
        Ok(())
    })
}

/// Stores a send that cancels a timer. It takes a task, because the timer service must first pause the timer's slot.
fn store_recall(
    send: &AdmittedSend<'_>,
    record: &NewRecord<'_>,
    mut pending: PendingSend,
    slot_ms: i64,
    due_ms: i64,
) -> Result<(), BrokerError> {
    let (shard, timers) = (&send.services.shard, send.services.timers);
    let topic = shard.topic(record.topic).ok_or_else(|| BrokerError::NoTopic(record.topic.into()))?;
    // Removing nothing still re-encodes the properties, so that more can be appended.
    let properties = message::without(record.properties, &[]) + record.more_properties;
    let body = record.body.to_vec();
    let NewRecord { flag, sys_flag, born_timestamp_ms, born_host, reconsume_times, .. } = *record;
    pending.held_bytes = properties.len() + body.len();
    pending.conn.hold(pending.held_bytes);
    spawn_local(async move {
        let _task = shard.memory.task(pending.held_bytes);
        let recall = NewMessage {
            topic: &topic,
            queue: 0,
            flag,
            sys_flag,
            born_timestamp_ms,
            born_host,
            reconsume_times,
            prepared_transaction_offset: 0,
            body: &body,
            properties: &properties,
            wait_durable: true,
        };
        if let Some(stored) = recalls::store(timers, recall, slot_ms, due_ms).await {
            return answer(shard, pending, stored.map_err(|e| NotAppended::of(&e)));
        }
        pending.conn.release(pending.held_bytes);
        if !pending.oneway {
            let late =
                BrokerError::refused(code::MESSAGE_ILLEGAL, "the message that TIMER_DEL_UNIQKEY names is already due");
            pending.conn.respond(pending.opaque, &refuse(shard, &late));
        }
    })
    .detach();
    Ok(())
}

pub(super) fn batch(send: &AdmittedSend<'_>, props: &SendProps<'_>, form: BatchForm) -> Result<(), BrokerError> {
    append(send, send.requested, props.keys.uniq_key.unwrap_or_default(), |run, pending| {
        match form {
            BatchForm::Records => {
                encode_items(send, run)?;
                // A batch that fits into a segment only without its seals is encoded again without them.
                if run.restart_unsealed() {
                    encode_items(send, run)?;
                }
                pending.batch_lens = run.lens().into();
            }
            BatchForm::Inner { messages } => {
                encode_inner_batch(send, props, messages, run)?;
                pending.batch_key = true;
            }
        }
        Ok(())
    })
}

fn encode_items(send: &AdmittedSend<'_>, run: &mut RunBuilder<'_>) -> Result<(), BrokerError> {
    let max = send.config.message_bytes_max;
    // Stamps do not count against `maxMessageSize`, so that deduplication makes no batch too large.
    let mut stamp_bytes = 0;
    for item in message::batch_items(send.req.cmd.body) {
        let item = item.map_err(|e| BrokerError::refused(code::MESSAGE_ILLEGAL, e.to_string()))?;
        light_queues::check_item(send.config, item.properties)?;
        let mut rewritten = String::new();
        let props = properties::read(send, item.properties, &mut rewritten)?;
        props.check_for_batch(send)?;
        let mut stored = StoredProps { kept: props.text.into(), added: "".into() };
        let is_checked = send.dedups && stored.add_dedup_stamp(send, props.text, item.flag, NO_LIGHT_QUEUES);
        run.check_if(is_checked);
        stamp_bytes += stored.added.len();
        let record =
            NewRecord { flag: item.flag, body: item.body, ..record(send, send.requested, &stored.kept, &stored.added) };
        run.record(&record, &props.keys).map_err(|e| encode_refusal(e, max))?;
        if run.bytes_without_checksums() > max + stamp_bytes {
            let remark = format!("message batch of {} bytes stored, limit {max}", run.bytes_without_checksums());
            return Err(BrokerError::refused(code::MESSAGE_ILLEGAL, remark));
        }
    }
    Ok(())
}

fn encode_inner_batch(
    send: &AdmittedSend<'_>,
    props: &SendProps<'_>,
    messages: u16,
    run: &mut RunBuilder<'_>,
) -> Result<(), BrokerError> {
    for item in message::batch_items(send.req.cmd.body).map_while(Result::ok) {
        SendProps::of(item.properties, false).check_for_batch(send)?;
    }
    let kept = message::without(props.text, &[prop::INNER_NUM]);
    let mut stored = StoredProps { kept: kept.into(), added: send.config.stamp.as_str().into() };
    stored.add(prop::INNER_NUM, &messages.to_string());
    let is_checked = send.dedups && stored.add_dedup_stamp(send, props.text, send.header.flag, NO_LIGHT_QUEUES);
    run.check_if(is_checked);
    let mut record = record(send, send.requested, &stored.kept, &stored.added);
    record.sys_flag |= sys_flag::NEED_UNWRAP | sys_flag::INNER_BATCH;
    run.record_late(&record, &props.keys, messages, &[]).map_err(|e| encode_refusal(e, send.config.message_bytes_max))
}

/// Appends the records that `encode` adds, and saves the data for the response in a `PendingSend`.
fn append(
    send: &AdmittedSend<'_>,
    target: TargetQueue<'_>,
    uniq_key: &str,
    encode: impl FnOnce(&mut RunBuilder<'_>, &mut PendingSend) -> Result<(), BrokerError>,
) -> Result<(), BrokerError> {
    let mut pending = pending_send(send, target, uniq_key);
    // A quarter more leaves room for the heads of a batch's records, and is not so much that the tail cache copies it.
    let frame_bytes = send.req.frame.len();
    send.shard.expect_send(frame_bytes + if send.header.batch { frame_bytes / 4 } else { RECORD_OVERHEAD_BYTES });
    let mut run = RunBuilder::new(send.shard, QueueKey { topic: target.topic.id, queue: target.queue });
    encode(&mut run, &mut pending)?;
    // An Apache broker with `forceVerifyPropCRC` would truncate the log at such a record.
    if send.config.append_prop_crc && run.lacks_checksums() {
        return Err(illegal(send.config.message_bytes_max));
    }
    if let Some(group) = target.topic.name.strip_prefix(names::DLQ_PREFIX) {
        let origin = message::property(send.header.properties, prop::RETRY_TOPIC);
        send.shard.count_dead_letters(origin, group, run.lens().len());
    }
    pending.held_bytes = run.bytes();
    pending.conn.hold(pending.held_bytes);
    send.shard.append_send(run, pending);
    Ok(())
}

/// The data for the response. The connection may have ended while the send waited, for example for its topic.
fn pending_send(send: &AdmittedSend<'_>, target: TargetQueue<'_>, uniq_key: &str) -> PendingSend {
    let (origin, conns) = (&send.req.origin, &send.shard.conns);
    PendingSend {
        conn: conns.get(origin.conn).unwrap_or_else(|| conns.ended(origin.conn, origin.peer)),
        opaque: origin.opaque,
        oneway: origin.oneway,
        queue_id: target.reported_queue,
        offset_delta: target.offset_delta,
        uniq_key: SmallVec::from(uniq_key.as_bytes()),
        batch_lens: Box::default(),
        recall: Box::default(),
        batch_key: false,
        held_bytes: 0,
    }
}

fn record<'a>(send: &AdmittedSend<'a>, target: TargetQueue<'a>, kept: &'a str, added: &'a str) -> NewRecord<'a> {
    let mut flags = send.header.sys_flag & !sys_flag::OF_BROKER;
    if target.topic.config.topic_filter_type == TopicFilterType::MultiTag {
        flags |= sys_flag::MULTI_TAGS;
    }
    NewRecord {
        topic: &target.topic.name,
        queue_id: target.queue,
        flag: send.header.flag,
        sys_flag: flags,
        born_timestamp_ms: send.header.born_timestamp_ms,
        born_host: send.req.origin.peer,
        store_host: send.shard.store_host,
        reconsume_times: send.header.reconsume_times,
        prepared_transaction_offset: 0,
        body: send.req.cmd.body,
        properties: kept,
        more_properties: added,
    }
}

/// Keeps users apart, so that none can suppress another's message or get its recall handle. Also keeps the `KEYS` of a
/// compaction topic apart, since each has its own state.
fn with_context(stamp: DedupStamp, send: &AdmittedSend<'_>, sent: &str) -> DedupStamp {
    let needs_keys = stamp.name.is_key() && attributes::is_compaction(&send.requested.topic.config);
    let keys = if needs_keys { message::property(sent, prop::KEYS) } else { None };
    stamp.with_detail(ACCESS_KEY, send.req.cmd.ext.get(ACCESS_KEY)).with_detail(prop::KEYS, keys)
}

fn encode_refusal(e: EncodeError, max: usize) -> BrokerError {
    match e {
        EncodeError::Topic { .. } => BrokerError::refused(code::MESSAGE_ILLEGAL, e.to_string()),
        EncodeError::Properties { .. } => illegal(max),
    }
}

/// A record's encoded properties: `kept` from the client, followed by `added` by the broker. An ordinary send modifies
/// neither, and so needs no allocation.
struct StoredProps<'a> {
    kept: Cow<'a, str>,
    added: Cow<'a, str>,
}

impl StoredProps<'_> {
    fn remove(&mut self, names: &[&str]) {
        self.kept = message::without(&self.kept, names).into();
    }

    fn add(&mut self, name: &str, value: &str) {
        message::push_property(self.added.to_mut(), name, value);
    }

    /// Adds the `DEDUP_STAMP` for the properties that the client `sent`, if it fits. Returns whether the writer must
    /// look at the message.
    fn add_dedup_stamp(&mut self, send: &AdmittedSend<'_>, sent: &str, flag: i32, light_queues: usize) -> bool {
        let identity = Identity::of(sent);
        let has_room = self.bytes_with_offsets(light_queues) + STAMPS_BYTES_MAX + SPARE_BYTES <= PROPERTIES_BYTES_MAX;
        if identity.has_stamp() {
            self.remove(&[prop::DEDUP_STAMP, prop::DEDUP_OF]);
        }
        if identity.is_copy() {
            // With its old stamp, the writer would take the copy for an original, or for the broker's own.
            if has_room {
                identity.push_key_hash(self.added.to_mut());
            }
            self.add(prop::DEDUP_STAMP, message::DEDUP_COPY);
            return true;
        }
        let topic = send.requested.topic;
        let stamp = identity.stamp(&topic.name, send.req.origin.peer.ip(), flag);
        let Some(stamp) = stamp.filter(|stamp| stamp.name.is_key() || topic.config.dedups_by_id()) else {
            return false;
        };
        if has_room {
            let mut added = String::with_capacity(self.added.len() + STAMPS_BYTES_MAX) + &self.added;
            if stamp.name.is_key() {
                identity.push_key_hash(&mut added);
            }
            with_context(stamp, send, sent).push(&mut added);
            self.added = added.into();
        }
        true
    }

    fn bytes_with_offsets(&self, light_queues: usize) -> usize {
        self.kept.len() + self.added.len() + reserved_bytes(prop::INNER_MULTI_QUEUE_OFFSET, light_queues)
    }

    /// A deferred message gets its light queue offsets only at delivery, when it is too late to refuse it.
    fn check_room_for_offsets(&self, light_queues: usize) -> Result<(), BrokerError> {
        let bytes = self.bytes_with_offsets(light_queues);
        if bytes <= PROPERTIES_BYTES_MAX {
            return Ok(());
        }
        let remark =
            format!("properties of {bytes} bytes with their light queue offsets, limit {PROPERTIES_BYTES_MAX}");
        Err(BrokerError::refused(code::MESSAGE_ILLEGAL, remark))
    }

    fn add_real_queue(&mut self, topic: &str, queue: u32) {
        self.add(prop::REAL_TOPIC, topic);
        self.add(prop::REAL_QID, &queue.to_string());
    }
}
