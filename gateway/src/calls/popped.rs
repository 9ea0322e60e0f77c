//! Parses a broker's POP response into messages and receipt handles.
//!
//! The body is a series of stored records. A *receipt* names one delivery of a message, and the broker needs it for the
//! acknowledgement. It is assembled from the record and the response's fields: `startOffsetInfo` has the first popped
//! offset of each queue, and `orderCountInfo` how often the messages of an ordered pop were delivered before.
use crate::api::{self, Content, Encoding, ReceiveMessageResponse, Resource, SystemProperties};
use crate::base::budget::Charge;
use crate::base::fault::{Fault, Outcome};
use crate::base::namespace;
use crate::base::outgoing::{self, record_in};
use crate::clients::client::handle::{self, Handle, Pushed, Subject};
use crate::cluster::link::Frame;
use bytes::Bytes;
use prost::Message as _;
use std::sync::Arc;
use uringmq_proto::message::{self, prop, sys_flag};
use uringmq_proto::names;
use uringmq_proto::receipt::{Receipt, Source};
use uringmq_proto::record::Record;

/// More than [`Popped::write_to`] adds to a converted message and the text of its handle.
const ENVELOPE_BYTES: usize = 64;

pub(crate) struct Popped {
    /// The message's commit log record.
    pub stored: Bytes,
    pub handle: Handle,
    pub queue_offset: i64,
    /// The number of earlier deliveries of the message.
    pub failures: i32,
    /// Whether this is the first delivery to this group. If so, any `failures` were another group's, as in a dead
    /// letter.
    is_new: bool,
    /// Whether it comes from the group's retry topic.
    pub is_retry: bool,
    pub is_compressed: bool,
    /// The result of an earlier conversion, which saves a second decompression.
    converted: Option<(Converted, Charge)>,
}

/// A message as its consumer gets it, but without its receipt handle.
#[derive(Clone)]
pub(super) struct Converted(Box<api::Message>);

impl Converted {
    fn system(&self) -> &SystemProperties {
        self.0.system_properties.as_ref().expect("the conversion sets them")
    }

    pub(super) fn id(&self) -> &str {
        &self.system().message_id
    }

    /// False if the body is damaged, or too large to be decompressed.
    pub(super) fn is_decompressed(&self) -> bool {
        self.system().body_encoding() == Encoding::Identity
    }
}

impl Popped {
    pub(crate) fn has_exhausted(&self, attempts: i32) -> bool {
        !self.is_new && self.failures >= attempts
    }

    fn attempt(&self) -> i32 {
        self.failures.saturating_add(1)
    }

    pub(super) fn convert(&self, language: u8) -> Converted {
        let record = record_in(&self.stored).expect("it was parsed before");
        let mut message = outgoing::message_of(&self.stored, &record, &self.handle.subject.topic, language);
        let system = message.system_properties.get_or_insert_default();
        system.queue_offset = Some(self.queue_offset);
        system.delivery_attempt = Some(self.attempt());
        Converted(Box::new(message))
    }

    /// A close upper bound of the size of the message's response.
    pub(super) fn response_bytes(&self, converted: &Converted) -> usize {
        converted.0.encoded_len() + self.handle.text.len() + ENVELOPE_BYTES
    }

    pub(super) fn keep(&mut self, converted: Converted, charge: Charge) {
        self.converted = Some((converted, charge));
    }

    /// Appends the message's response to `out`, with its length prefix. `topic` is as the client named it.
    pub(super) fn write_to(&self, out: &mut Vec<u8>, language: u8, topic: &Resource) {
        let Converted(mut message) =
            self.converted.as_ref().map_or_else(|| self.convert(language), |(converted, _)| converted.clone());
        message.system_properties.get_or_insert_default().receipt_handle = Some(self.handle.text.clone());
        namespace::show_as(&mut message, topic);
        api::frame(out, &ReceiveMessageResponse { content: Some(Content::Message(message)) });
    }
}

/// Marks the handles of one response to a push consumer.
pub(super) fn mark_pushed(messages: &mut [Popped], is_ordered: bool) {
    let count = messages.len();
    for (index, popped) in messages.iter_mut().enumerate() {
        let pushed = Pushed { attempt: popped.attempt(), is_followed: is_ordered && index + 1 < count };
        popped.handle.mark_pushed(pushed);
    }
}

/// Returns one queue's value from `startOffsetInfo` or `orderCountInfo`, whose entries have the form
/// `RETRY_FLAG QUEUE VALUE`.
fn info<T: std::str::FromStr>(frame: &Frame, field: &str, source: Source, queue: &str) -> Option<T> {
    let of_queue = |entry: &str| {
        entry.strip_prefix(source.retry_flag())?.strip_prefix(' ')?.strip_prefix(queue)?.strip_prefix(' ')?.parse().ok()
    };
    frame.head.get(field)?.split(';').find_map(of_queue)
}

/// The offset of a record in the queue of its lite topic.
fn lite_offset(record: &Record<'_>, queue: &str) -> Option<i64> {
    let list = |name| message::property(record.properties, name).unwrap_or_default().split(',');
    let mut places = list(prop::INNER_MULTI_DISPATCH).zip(list(prop::INNER_MULTI_QUEUE_OFFSET));
    places.find(|(name, _)| *name == queue)?.1.parse().ok()
}

pub(crate) fn read(frame: &Frame, subject: &Arc<Subject>, broker: &str, is_lite: bool) -> Outcome<Vec<Popped>> {
    let damaged = || Fault::internal("the broker's response has a damaged message");
    // What the receipts of all messages share. The position is filled in for each.
    let of_pop = Receipt {
        start_offset: 0,
        pop_ms: frame.number("popTime")?,
        invisible_ms: frame.number("invisibleTime")?,
        revive_queue: frame.number("reviveQid")?,
        source: Source::Topic,
        broker_name: broker,
        queue_id: 0,
        queue_offset: 0,
    };
    let (mut all, mut at) = (Vec::new(), 0);
    while at < frame.body.len() {
        let record = record_in(&frame.body[at..]).ok_or_else(damaged)?;
        let lite_topic = is_lite.then(|| message::property(record.properties, prop::LITE_TOPIC)).flatten();
        let (receipt, ordered_failures) = match lite_topic {
            Some(lite) => {
                let offset = lite_offset(&record, &names::lite_queue(&subject.topic, lite)).ok_or_else(damaged)?;
                // For lite topics, `orderCountInfo` has one entry per message, in message order.
                let entry = frame.head.get("orderCountInfo").and_then(|counts| counts.split(';').nth(all.len()));
                let count = entry.and_then(|entry| entry.rsplit(' ').next()?.parse().ok());
                (Receipt { start_offset: offset, queue_offset: offset, ..of_pop }, count)
            }
            None => of_queue(frame, &record, &subject.topic, &of_pop),
        };
        let ordered_failures = ordered_failures.filter(|count| *count > 0);
        let text = handle::text_of(&receipt, record.phy_offset);
        all.push(Popped {
            stored: frame.body.slice(at..at + record.bytes),
            handle: Handle::new(subject.clone(), lite_topic, text),
            queue_offset: receipt.queue_offset,
            failures: ordered_failures.unwrap_or(record.reconsume_times),
            is_new: ordered_failures.is_none() && receipt.source == Source::Topic,
            is_retry: receipt.source != Source::Topic,
            is_compressed: record.sys_flag & sys_flag::COMPRESSED != 0,
            converted: None,
        });
        at += record.bytes;
    }
    Ok(all)
}

/// Builds the receipt of a message from an ordinary (non-lite) queue. For an ordered pop, also returns its redelivery
/// count.
fn of_queue<'a>(frame: &Frame, record: &Record<'a>, topic: &str, of_pop: &Receipt<'a>) -> (Receipt<'a>, Option<i32>) {
    // A broker that rewrites a retried message's topic to the original supplies the receipt in `POP_CK`.
    let given = record.properties.contains(prop::POP_CK).then(|| message::property(record.properties, prop::POP_CK));
    let given = given.flatten().and_then(|text| Receipt::parse(text).ok());
    if let Some(receipt) = given.filter(|receipt| receipt.pop_ms == of_pop.pop_ms) {
        return (receipt, None);
    }
    // A record of another topic is from the group's retry topic, whose name has a `+` only in its second form.
    let source = match record.topic {
        stored_in if stored_in == topic => Source::Topic,
        stored_in if stored_in.contains('+') => Source::RetryV2,
        _ => Source::RetryV1,
    };
    let queue_id = record.queue_id;
    let queue_offset = record.queue_offset;
    let queue = record.queue_id.to_string();
    let start_offset = info(frame, "startOffsetInfo", source, &queue).unwrap_or(queue_offset);
    // An ordered pop has a count for the queue. An entry `qoQUEUE%OFFSET` overrides it for one message.
    let count = info(frame, "orderCountInfo", source, &queue).map(|of_queue| {
        info(frame, "orderCountInfo", source, &format!("qo{queue}%{queue_offset}")).unwrap_or(of_queue)
    });
    (Receipt { start_offset, source, queue_id, queue_offset, ..*of_pop }, count)
}
