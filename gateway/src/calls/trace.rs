//! Turns what calls have done into trace records (`cluster/traces.rs`). Nothing here waits or fails.
use super::Call;
use super::popped::Popped;
use crate::api::{EndTransactionRequest, TransactionSource, now_ms};
use crate::base::incoming::Incoming;
use crate::base::outgoing::record_in;
use crate::clients::client::Client;
use crate::clients::client::handle::Subject;
use crate::cluster::traces::record::{Ending, Event, Record, Sent};
use std::borrow::Cow;
use uringmq_proto::message::{self, prop};
use uringmq_proto::receipt::Receipt;
use uringmq_proto::record::Record as StoredRecord;

/// Where a message was stored.
pub(super) struct Stored<'a> {
    /// The id under which consumers see it. For a recognised resend, that is the first message's.
    pub id: &'a str,
    pub address: &'a str,
    pub offset_id: &'a str,
}

/// A send that is being traced.
pub(super) struct Send<'a> {
    call: &'a Call,
    topic: &'a str,
    message: &'a Incoming<'a>,
    begun_ms: i64,
}

impl<'a> Send<'a> {
    /// Returns `None` if tracing is off.
    pub(super) fn begin(call: &'a Call, topic: &'a str, message: &'a Incoming<'a>) -> Option<Self> {
        call.cluster.traces.is_on().then(|| Send { call, topic, message, begun_ms: now_ms() })
    }

    /// `stored` is `None` if the send has failed.
    pub(super) fn end(&self, stored: Option<Stored<'_>>) {
        let Send { call, topic, message, begun_ms } = *self;
        let property = |name| message::property(&message.properties, name).unwrap_or_default();
        let event = Event::Sent(Sent {
            kind: message.kind,
            tag: property(prop::TAGS),
            keys: property(prop::KEYS),
            body_bytes: message.body.len(),
            took_ms: now_ms() - begun_ms,
            stored: stored.as_ref().map(|stored| (stored.address, stored.offset_id)),
            client: call.caller.peer.address.ip(),
        });
        let id = stored.map_or(message.id, |stored| stored.id);
        call.cluster.traces.add(&Record { time_ms: begun_ms, topic, group: topic, id, event });
    }
}

fn of_producer(call: &Call, topic: &str, id: &str, event: Event<'_>) {
    if call.cluster.traces.is_on() {
        call.cluster.traces.add(&Record { time_ms: now_ms(), topic, group: topic, id, event });
    }
}

pub(super) fn transaction_ended(call: &Call, topic: &str, broker: &str, request: &EndTransactionRequest) {
    let is_from_check = request.source() == TransactionSource::ServerCheck;
    let event = Event::TransactionEnded { broker, resolution: request.resolution(), is_from_check };
    of_producer(call, topic, &request.message_id, event);
}

pub(super) fn recalled(call: &Call, topic: &str, id: &str, is_success: bool) {
    of_producer(call, topic, id, Event::Recalled { is_success });
}

/// The id that consumers see. A message of a remoting batch may have only its offset id.
fn id_of<'a>(record: &StoredRecord<'a>) -> Cow<'a, str> {
    if let Some(id) = message::property(record.properties, prop::UNIQ_KEY) {
        return id.into();
    }
    let mut id = String::new();
    message::write_offset_id(&mut id, record.store_host, record.phy_offset as u64);
    id.into()
}

fn pop_ms_of(receipt_handle: &str) -> i64 {
    Receipt::parse(receipt_handle).map_or(0, |receipt| receipt.pop_ms)
}

/// Traces the messages of one response.
pub(super) fn delivered(client: &Client, messages: &[Popped]) {
    if !client.cluster.traces.is_on() {
        return;
    }
    let time_ms = now_ms();
    for popped in messages {
        let Some(record) = record_in(&popped.stored) else { continue };
        let Subject { group, topic, .. } = &*popped.handle.subject;
        let event = Event::Delivered {
            pop_ms: pop_ms_of(&popped.handle.text),
            failures: popped.failures,
            keys: message::property(record.properties, prop::KEYS).unwrap_or_default(),
            client: client.address().ip(),
        };
        client.cluster.traces.add(&Record { time_ms, topic, group, id: &id_of(&record), event });
    }
}

/// Traces the end of a delivery. A receipt handle does not name its message, so `id` is what the consumer says.
pub(super) fn settled(client: &Client, subject: &Subject, receipt_handle: &str, id: &str, ending: Ending) {
    if client.cluster.traces.is_on() {
        let Subject { group, topic, .. } = subject;
        let event = Event::Settled { pop_ms: pop_ms_of(receipt_handle), ending };
        client.cluster.traces.add(&Record { time_ms: now_ms(), topic, group, id, event });
    }
}

/// Traces a message that the gateway has made a dead letter, in place of delivering it.
pub(super) fn dead_lettered(client: &Client, popped: &Popped) {
    if let Some(record) = record_in(&popped.stored) {
        settled(client, &popped.handle.subject, &popped.handle.text, &id_of(&record), Ending::DeadLetter);
    }
}
