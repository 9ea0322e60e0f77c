//! Responds to a send with items that repeat stored messages, as the first sends of those were answered.
//!
//! An *item* is one message of the send. `originals` has an element for each: the message that it repeats, or `None` if
//! it was stored now.
use crate::handlers::send_common::{stored, with_region};
use uringmq_broker_rules::metadata::mappings::logical_offset;
use uringmq_broker_rules::timer::recalls;
use uringmq_broker_rules::timer::request::TimerProperties;
use uringmq_broker_rules::timer::skew::Now;
use uringmq_broker_shard::Shard;
use uringmq_broker_shard::appends::resends::{First, Original};
use uringmq_broker_shard::appends::{PendingSend, Receipt};
use uringmq_proto::message::{self, prop};
use uringmq_proto::{names, recall};

/// `receipt` is that of the new items, if there are any. The queue and the offset are those of the first item.
#[cold]
pub(crate) fn answer(shard: &Shard, send: &PendingSend, receipt: Receipt, originals: &[Option<Original>]) {
    send.conn.release(send.held_bytes);
    if send.oneway {
        return;
    }
    let first = originals[0].as_ref().and_then(Original::first);
    let requested = (send.queue_id, logical_offset(receipt.queue_offset.0, send.offset_delta));
    let (queue, offset) = first.map_or(requested, |first| position(shard, first));
    let ids = offset_ids(shard, send, receipt, originals);
    let mut response = stored(shard, receipt).with("msgId", ids).with("queueId", queue).with("queueOffset", offset);
    let single = if send.batch_lens.is_empty() { first } else { None };
    let first_id = single.and_then(|first| message::property(&first.properties, prop::UNIQ_KEY));
    let id = first_id.or(std::str::from_utf8(&send.uniq_key).ok()).filter(|id| !id.is_empty());
    if let Some(id) = id {
        response = response.with("transactionId", id.to_owned());
        if send.batch_key {
            response = response.with("batchUniqId", id.to_owned());
        }
    }
    if let Some(handle) = single.and_then(|first| recall_handle(shard, first)) {
        response = response.with("recallHandle", handle);
    }
    if originals.iter().all(Option::is_some) {
        response = response.with("duplicate", true.to_string());
    }
    send.conn.respond(send.opaque, &with_region(shard, response));
}

fn offset_ids(shard: &Shard, send: &PendingSend, receipt: Receipt, originals: &[Option<Original>]) -> String {
    let mut ids: Vec<String> = Vec::with_capacity(originals.len());
    let mut next_phy = receipt.phy.0;
    for (at, original) in originals.iter().enumerate() {
        let mut id = String::new();
        match original {
            Some(Original::Stored(first)) => message::write_offset_id(&mut id, first.store_host, first.receipt.phy.0),
            Some(Original::Item(earlier)) => id.clone_from(&ids[*earlier]),
            None => {
                message::write_offset_id(&mut id, shard.store_host, next_phy);
                next_phy += u64::from(send.batch_lens[at]);
            }
        }
        ids.push(id);
    }
    ids.join(",")
}

/// The queue id and offset that a producer sees. They are logical ones in a static topic. A waiting message has its
/// real queue, but its offset in the system topic.
fn position(shard: &Shard, first: &First) -> (u32, i64) {
    let waits = matches!(&*first.topic.name, names::WHEEL_TIMER_TOPIC | names::SCHEDULE_TOPIC);
    let real = |name| if waits { message::property(&first.properties, name) } else { None };
    let queue = real(prop::REAL_QID).and_then(|text| text.parse().ok()).unwrap_or(first.queue);
    let offset = first.receipt.queue_offset.0;
    let mappings = shard.mappings.borrow();
    let mapping = mappings.get(real(prop::REAL_TOPIC).unwrap_or(&first.topic.name));
    let logical = mapping.and_then(|mapping| mapping.logical_of(queue));
    let Some((id, place)) = logical else { return (queue, offset as i64) };
    (id.max(0) as u32, logical_offset(offset, if waits { 0 } else { place.delta }))
}

fn recall_handle(shard: &Shard, first: &First) -> Option<String> {
    if &*first.topic.name != names::WHEEL_TIMER_TOPIC {
        return None;
    }
    let property = |name| message::property(&first.properties, name);
    let topic = property(prop::REAL_TOPIC)?;
    let out_ms = property(prop::TIMER_OUT_MS)?.parse().ok()?;
    let skew_ms = property(prop::TIMER_SKEW_MS).and_then(|text| text.parse().ok()).unwrap_or(0);
    let then = Now { wall_ms: first.receipt.store_timestamp_ms, skew_ms };
    let config = shard.config.borrow();
    let is_duration = TimerProperties::of(&first.properties).is_relative();
    let time_ms = recalls::handle_ms(out_ms, is_duration, then, config.timer_precision_ms);
    Some(recall::handle(topic, &config.broker_name, time_ms, property(prop::UNIQ_KEY)?))
}
