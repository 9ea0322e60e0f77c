//! `SEND_COPIES` (UringMQ only): stores messages in one queue, in order, each as a single send would store it. Either
//! all are accepted or none, so no message can overtake one that is refused. Unlike a client batch, it keeps each
//! message's born time and compression, and may go to a retry topic.
use super::{StoredProps, append, encode_refusal, record};
use crate::handlers::send::AdmittedSend;
use crate::handlers::send::destination::{self, Decision};
use crate::handlers::send::properties::{self, SendProps};
use crate::handlers::send_common::make_uniq_key;
use uringmq_broker_rules::metadata::ranges;
use uringmq_broker_shard::appends::{KeyProps, RunBuilder};
use uringmq_broker_shard::base::error::BrokerError;
use uringmq_proto::body::bulk::split_copy;
use uringmq_proto::codes::response as code;
use uringmq_proto::headers::send::SendMessage;
use uringmq_proto::message::{self, BatchItem, prop};
use uringmq_proto::record::NewRecord;

const COPIES_MAX: i64 = 1024;

fn illegal(remark: &str) -> BrokerError {
    BrokerError::refused(code::MESSAGE_ILLEGAL, remark.to_owned())
}

pub(in crate::handlers::send) fn store(send: &AdmittedSend<'_>) -> Result<(), BrokerError> {
    let uniq_key = ""; // each message has its own
    append(send, send.requested, uniq_key, |run, pending| {
        for (count, item) in (1i64..).zip(message::batch_items(send.req.cmd.body)) {
            ranges::check("the number of messages", count, 1..=COPIES_MAX)?;
            encode(send, &item.map_err(|e| illegal(&e.to_string()))?, run)?;
        }
        pending.batch_lens = run.lens().into();
        Ok(())
    })
}

fn encode(all: &AdmittedSend<'_>, item: &BatchItem<'_>, run: &mut RunBuilder<'_>) -> Result<(), BrokerError> {
    let (born_timestamp_ms, sys_flag, body) =
        split_copy(item.body).ok_or_else(|| illegal("a message body is empty"))?;
    let header = SendMessage { born_timestamp_ms, sys_flag, flag: item.flag, ..*all.header };
    let send = &AdmittedSend { header: &header, ..*all };
    let mut rewritten = String::new();
    let props = properties::read(send, item.properties, &mut rewritten)?;
    if !is_plain(send, &props)? {
        return Err(illegal("a message that waits, is a batch, or has a priority or light queues must be sent alone"));
    }
    let mut stored = StoredProps { kept: props.text.into(), added: send.config.stamp.as_str().into() };
    let generated = props.keys.uniq_key.is_none().then(|| make_uniq_key(send.shard, send.now_ms));
    if let Some(id) = &generated {
        stored.add(prop::UNIQ_KEY, id);
    }
    let light_queues = 0;
    let is_stamped = send.dedups && stored.add_dedup_stamp(send, props.text, item.flag, light_queues);
    run.check_if(is_stamped);
    let keys = KeyProps { uniq_key: props.keys.uniq_key.or(generated.as_deref()), ..props.keys };
    let record = NewRecord { body, ..record(send, send.requested, &stored.kept, &stored.added) };
    run.record(&record, &keys).map_err(|e| encode_refusal(e, send.config.message_bytes_max))
}

/// Whether the message goes to the requested queue alone, and at once. The access rule sees only the request's header,
/// so an item must not name light queues or recall a timer.
fn is_plain(send: &AdmittedSend<'_>, props: &SendProps<'_>) -> Result<bool, BrokerError> {
    if props.lite_topic.is_some() || props.lights.is_some() || props.priority.is_some() || props.timer.is_recall() {
        return Ok(false);
    }
    let decision = destination::of_message(send, props)?;
    Ok(matches!(decision, Decision::Store(to) if to.deferral.is_none() && to.inner_messages == 0))
}
