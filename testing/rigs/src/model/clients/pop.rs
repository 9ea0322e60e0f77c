//! The remoting POP consumer of the model rig, ordered or unordered.
use super::consumer::*;
use super::link::{Link, field, records, refusal};
use super::{id_in, invalid};
use crate::model::ops::{Topic, Verdict};
use crate::model::reference::{Delivery, Settlement};
use crate::model::subject::{Addresses, BROKER_NAME};
use uringmq_bench::support::error::BenchError;
use uringmq_proto::codes::{request, response};
use uringmq_proto::command::OwnedCommand;
use uringmq_proto::headers::pop::{AckMessage, PopMessage};
use uringmq_proto::message::{prop, property};
use uringmq_proto::names;
use uringmq_proto::receipt::{Receipt, Source};
use uringmq_proto::record::Record;

pub(super) struct PopConsumer {
    link: Link,
    profile: Profile,
}

/// Builds a receipt handle from the response to `POP_MESSAGE` or `CHANGE_MESSAGE_INVISIBLETIME`.
fn receipt_in(
    response: &OwnedCommand,
    source: Source,
    queue_id: i32,
    offset: i64,
) -> Result<Receipt<'static>, BenchError> {
    Ok(Receipt {
        start_offset: offset,
        pop_ms: field(response, "popTime")?,
        invisible_ms: field(response, "invisibleTime")?,
        revive_queue: field(response, "reviveQid")? as i32,
        source,
        broker_name: BROKER_NAME,
        queue_id,
        queue_offset: offset,
    })
}

/// The receipt of one message of a pop.
pub(crate) fn receipt_of<'a>(
    popped: &OwnedCommand,
    record: &Record<'a>,
    broker_name: &'a str,
) -> Result<Receipt<'a>, BenchError> {
    Ok(match property(record.properties, prop::POP_CK) {
        Some(given) => parse_receipt(given)?,
        None => {
            let prefix = format!("0 {} ", record.queue_id);
            let mut starts = popped.get("startOffsetInfo").unwrap_or_default().split(';');
            let start = starts.find_map(|entry| entry.strip_prefix(&prefix)?.parse().ok());
            let start_offset = start.ok_or_else(|| invalid("a pop", "startOffsetInfo lacks a queue"))?;
            Receipt {
                start_offset,
                broker_name,
                ..receipt_in(popped, Source::Topic, record.queue_id, record.queue_offset)?
            }
        }
    })
}

fn handle_of(popped: &OwnedCommand, record: &Record<'_>, topic: Topic) -> Result<Handle, BenchError> {
    let receipt = receipt_of(popped, record, BROKER_NAME)?;
    let delivery = Delivery { id: id_in(record.body)?, topic, source: source_of(&receipt) };
    Ok(Handle { delivery, receipt: receipt.text(), record: Vec::new() })
}

impl PopConsumer {
    pub(super) fn new(addresses: Addresses, profile: Profile) -> Result<Self, BenchError> {
        Ok(PopConsumer { link: Link::connect(addresses.broker)?, profile })
    }

    fn request(&mut self, handle: &mut Handle, verdict: Verdict) -> Result<Option<String>, BenchError> {
        let consumer_group = self.profile.group.name();
        let extra_info = &handle.receipt.clone();
        let Receipt { source, queue_id, queue_offset: offset, .. } = parse_receipt(extra_info)?;
        let topic = &match source {
            Source::Topic => handle.delivery.topic.to_string(),
            _ => names::pop_retry_topic(consumer_group, handle.delivery.topic.name(), source == Source::RetryV2),
        };
        let header = AckMessage { consumer_group, topic, queue_id, extra_info, offset, lite_topic: None };
        let mut ext = header.ext();
        if verdict == Verdict::Ack {
            return Ok(refusal(&self.link.call(request::ACK_MESSAGE, &ext, b"")?));
        }
        ext.push(("invisibleTime", new_invisible_ms(verdict).into()));
        let changed = self.link.call(request::CHANGE_MESSAGE_INVISIBLETIME, &ext, b"")?;
        if changed.code == response::SUCCESS {
            handle.receipt = receipt_in(&changed, source, queue_id, offset)?.text();
        }
        Ok(refusal(&changed))
    }
}

impl Consumer for PopConsumer {
    fn reconnect(&mut self, addresses: Addresses) -> Result<(), BenchError> {
        Link::connect(addresses.broker).map(|link| self.link = link)
    }

    fn subscribe(&mut self, topics: &[Topic]) -> Result<(), BenchError> {
        self.profile.join(&mut self.link, topics)
    }

    fn receive(&mut self, receive: &Receive) -> Result<Vec<Handle>, BenchError> {
        let is_ordered = self.profile.mode.is_ordered();
        let header = PopMessage {
            consumer_group: self.profile.group.name(),
            topic: receive.topic.name(),
            queue_id: -1,
            max_msg_nums: receive.most as i32,
            invisible_ms: receive.invisible_ms,
            poll_ms: POLL_MS,
            // With 0, the poll timeout counts from the request's arrival, so a stalled broker does not drop the request
            // as expired.
            born_ms: 0,
            init_mode: 1,
            exp_type: Some("TAG"),
            exp: Some(self.profile.filter.name()),
            order: is_ordered,
            attempt_id: is_ordered.then_some(&receive.attempt_id),
        };
        let popped = self.link.call(request::POP_MESSAGE, &header.ext(), b"")?;
        if !matches!(popped.code, response::SUCCESS | response::POLLING_TIMEOUT) {
            return Err(BenchError::refused("a pop", &popped));
        }
        records(&popped.body)?.iter().map(|record| handle_of(&popped, record, receive.topic)).collect()
    }

    fn settle(&mut self, handle: &mut Handle, verdict: Verdict) -> Result<Settlement, BenchError> {
        let verdict = if verdict == Verdict::DeadLetter { Verdict::Fail } else { verdict };
        timed(verdict, new_invisible_ms(verdict), || match verdict {
            Verdict::Ignore => Ok(None),
            _ => self.request(handle, verdict),
        })
    }

    fn leave(&mut self) -> Result<(), BenchError> {
        self.profile.leave(&mut self.link)
    }
}
