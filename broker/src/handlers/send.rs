//! Handles `SEND_MESSAGE`, `SEND_MESSAGE_V2`, `SEND_BATCH_MESSAGE` and `SEND_COPIES`. This module validates a send,
//! `destination` selects its queue, and `store` encodes it. Checks run in the same order as in Apache's
//! `SendMessageProcessor`.
mod destination;
mod properties;
pub(crate) mod resent;
mod store;

use crate::handlers::Services;
use crate::handlers::request::{Answer, Request};
use crate::handlers::send_common::{admit, check_space, stored, unconfirmed, with_region};
use crate::handlers::{create, send_rate, static_topic};
use destination::Decision;
use std::rc::Rc;
use std::sync::atomic::Ordering;
use uringmq_broker_rules::config::BrokerConfig;
use uringmq_broker_rules::metadata::mappings::logical_offset;
use uringmq_broker_rules::metadata::snapshot::{Topic, TopicTable};
use uringmq_broker_shard::Shard;
use uringmq_broker_shard::appends::{NotAppended, PendingSend, Receipt};
use uringmq_broker_shard::base::error::BrokerError;
use uringmq_broker_shard::base::responses;
use uringmq_proto::codes::{request, response as code};
use uringmq_proto::command::{ExtWriter, Response, write_fields};
use uringmq_proto::headers::Header;
use uringmq_proto::headers::send::SendMessage;
use uringmq_proto::message::{self, prop};
use uringmq_proto::names;
use uringmq_proto::queue_entry::QueueType;

/// A send whose topic, queue and body size have been checked. The body is not empty, so neither is a batch.
struct AdmittedSend<'a> {
    services: &'static Services,
    shard: &'a Rc<Shard>,
    config: &'a BrokerConfig,
    topics: &'a TopicTable,
    req: &'a Request<'a>,
    header: &'a SendMessage<'a>,
    requested: TargetQueue<'a>,
    now_ms: i64,
    /// Whether the topic recognises resends.
    dedups: bool,
}

/// The physical queue that a message is stored in, and the data needed to report its queue id and offset to the
/// producer.
#[derive(Clone, Copy)]
struct TargetQueue<'a> {
    topic: &'a Topic,
    queue: u32,
    /// The queue id in the response. For static topics, the logical queue.
    reported_queue: u32,
    /// For static topics, the logical offset minus the physical offset.
    offset_delta: i64,
}

impl<'a> TargetQueue<'a> {
    fn physical(topic: &'a Topic, queue: u32) -> Self {
        TargetQueue { topic, queue, reported_queue: queue, offset_delta: 0 }
    }

    /// Returns the queue whose id equals the priority, capped at the last write queue, or this one without a priority.
    fn by_priority(self, priority: Option<u32>) -> Self {
        match (priority, u32::try_from(self.topic.config.write_queue_nums)) {
            (Some(priority), Ok(queues @ 1..)) => TargetQueue::physical(self.topic, priority.min(queues - 1)),
            _ => self,
        }
    }
}

pub(crate) fn send_message(services: &'static Services, req: &Request<'_>) -> Result<Answer, BrokerError> {
    try_send(services, req).or_else(|e| Ok(refuse(&services.shard, &e).into()))
}

/// Counts a failed send and returns its response.
fn refuse(shard: &Shard, error: &BrokerError) -> Response {
    shard.count_failed_send();
    with_region(shard, responses::of_error(error))
}

fn try_send(services: &'static Services, req: &Request<'_>) -> Result<Answer, BrokerError> {
    let shard = &services.shard;
    let mut h = SendMessage::decode(req.cmd)?;
    h.batch |= req.cmd.code == request::SEND_COPIES;
    let config = shard.config.borrow();
    let now = shard.cached_now_ms();
    // For a static topic, the queue id that the client sees, and the physical queue. If the client names no queue, the
    // time spreads its sends.
    let logical = match static_topic::for_send(shard, req.cmd, h.topic, h.queue_id, now as usize) {
        Ok(logical) => logical,
        // The static topic check precedes all others, so its error response has no region fields.
        Err(e) => return Ok(Answer::Now(responses::of_error(&e))),
    };
    if let Some((_, place)) = logical {
        h.queue_id = i32::try_from(place.queue).unwrap_or(i32::MAX);
    }
    admit(shard, h.topic, now)?;
    // A draining broker still accepts retries, because they belong to messages that it already stores.
    if shard.is_draining.get() && !h.topic.starts_with(names::RETRY_PREFIX) {
        return Err(BrokerError::refused(code::SERVICE_NOT_AVAILABLE, "[REJECTREQUEST]this broker group is draining"));
    }
    // A send that comes back from the control shard was counted on its first pass.
    if !req.retried {
        send_rate::admit(services.access, &config, req, &h)?;
    }
    // Borrow instead of cloning the `Arc`: its reference count is shared by all cores, and would cost more than the
    // remaining checks.
    let topics = shard.topics.borrow();
    let to_control = h.topic.starts_with(names::RETRY_PREFIX);
    let topic = match topics.get(h.topic) {
        Some(topic) if !to_control || req.retried => topic,
        _ if req.retried => return Err(BrokerError::NoTopic(h.topic.to_owned())),
        // The control shard creates missing topics, and has the queue locks and retry limits that retry topics need.
        _ => {
            drop(topics);
            return create::ask_control(services, req);
        }
    };
    if shard.marks.disk_early.load(Ordering::Relaxed) != 0 && config.disk_early_topics.0.iter().any(|t| t == h.topic) {
        let remark = format!(
            "service not available now. the disk is filling up, and topic[{}] is one of diskRefuseEarlyTopics",
            h.topic
        );
        return Err(BrokerError::refused(code::SERVICE_NOT_AVAILABLE, remark));
    }
    if shard.disk_fillers.borrow().contains(&topic.id) {
        let remark = format!(
            "service not available now. the disk is filling up, mostly with messages of topic[{}] that must stay",
            h.topic
        );
        return Err(BrokerError::refused(code::SERVICE_NOT_AVAILABLE, remark));
    }
    check_space(shard, h.topic)?;
    let queues = topic.config.read_queue_nums.max(topic.config.write_queue_nums);
    if h.queue_id >= queues {
        let remark =
            format!("request queueId[{}] is illegal, {:?} Producer: {}", h.queue_id, topic.name, req.origin.peer);
        return Err(BrokerError::refused(code::INVALID_PARAMETER, remark));
    }
    let queue =
        if h.queue_id >= 0 { h.queue_id as u32 } else { fastrand::u32(..topic.config.write_queue_nums.max(1) as u32) };
    if req.cmd.body.is_empty() {
        return Err(BrokerError::refused(code::SYSTEM_ERROR, "the message body is empty"));
    }
    if req.cmd.body.len() > config.message_bytes_max {
        return Err(illegal(config.message_bytes_max));
    }
    let requested = match logical {
        Some((id, place)) => TargetQueue { topic, queue, reported_queue: id.max(0) as u32, offset_delta: place.delta },
        None => TargetQueue::physical(topic, queue),
    };
    let dedups = topic.config.dedup_window_s() > 0;
    let send = AdmittedSend {
        services,
        shard,
        config: &config,
        topics: &topics,
        req,
        header: &h,
        requested,
        now_ms: now,
        dedups,
    };
    match if h.batch { send_batch(&send) } else { send_one(&send) } {
        Err(BrokerError::FirstDedupKey) => {
            shard.forward(0, req.frame, req.origin);
            Ok(Answer::Later)
        }
        outcome => outcome,
    }
}

fn send_one(send: &AdmittedSend<'_>) -> Result<Answer, BrokerError> {
    let mut rewritten = String::new();
    let props = properties::read(send, send.header.properties, &mut rewritten)?;
    match &destination::of_message(send, &props)? {
        Decision::Store(destination) => store::message(send, &props, destination)?,
        // Always go through shard 0's inbox. If this is shard 0, `ask_control` would create the queues immediately,
        // while `send` still borrows the topic table.
        Decision::NeedsLightQueues => send.shard.forward(0, send.req.frame, send.req.origin),
        Decision::NeedsTimerCheck => return create::ask_control(send.services, send.req),
    }
    Ok(Answer::Later)
}

fn send_batch(send: &AdmittedSend<'_>) -> Result<Answer, BrokerError> {
    if send.req.cmd.code == request::SEND_COPIES {
        return store::copies::store(send).map(|()| Answer::Later);
    }
    let mut rewritten = String::new();
    let props = properties::read(send, send.header.properties, &mut rewritten)?;
    let stored = destination::of_batch(send, &props).and_then(|form| store::batch(send, &props, form));
    let Err(e) = stored else { return Ok(Answer::Later) };
    match message::property(props.text, prop::UNIQ_KEY) {
        // For a batch stored as one record (an inner batch), error responses carry `batchUniqId` too.
        Some(key) if send.requested.topic.form() == QueueType::Batch && !matches!(e, BrokerError::FirstDedupKey) => {
            Ok(refuse(send.shard, &e).with("batchUniqId", key.to_owned()).into())
        }
        _ => Err(e),
    }
}

fn illegal(max: usize) -> BrokerError {
    let remark = format!(
        "the message is illegal, maybe msg body or properties length not matched. msg body length limit {max}B, msg properties length limit 32KB."
    );
    BrokerError::refused(code::MESSAGE_ILLEGAL, remark)
}

/// Responds to a send whose flush is overdue. The offsets are placeholders, because they are
/// not known yet.
pub(crate) fn answer_overdue(shard: &Shard, send: &PendingSend) {
    let mut id = String::new();
    message::write_offset_id(&mut id, shard.store_host, u64::MAX);
    let ids = vec![id; send.batch_lens.len().max(1)].join(",");
    let mut response = unconfirmed(shard, code::FLUSH_DISK_TIMEOUT);
    response.remark.get_or_insert("not durable within syncFlushTimeout; the message may still be stored".into());
    let response = response.with("msgId", ids).with("queueId", send.queue_id).with("queueOffset", -1i64);
    send.conn.respond(send.opaque, &with_region(shard, response));
}

/// Writes the response to a send, given the log writer's result.
pub(crate) fn answer(shard: &Rc<Shard>, send: PendingSend, outcome: Result<Receipt, NotAppended>) {
    send.conn.release(send.held_bytes);
    if send.oneway {
        return;
    }
    match outcome {
        Ok(receipt) => {
            let Response { code, remark, .. } = stored(shard, receipt);
            if let Some(remark) = remark {
                return send.conn.respond(send.opaque, &with_region(shard, Response::err(code, remark)));
            }
            // The offset id of each record. Those of a batch follow each other in the log, with the sizes `batch_lens`.
            let ids = |out: &mut Vec<u8>| {
                let mut phy = receipt.phy.0;
                message::push_offset_id(out, shard.store_host, phy);
                for bytes in send.batch_lens.iter().take(send.batch_lens.len().saturating_sub(1)) {
                    phy += *bytes as u64;
                    out.push(b',');
                    message::push_offset_id(out, shard.store_host, phy);
                }
            };
            let config = shard.config.borrow();
            let uniq = std::str::from_utf8(&send.uniq_key).unwrap_or("");
            let fields = |ext: &mut ExtWriter<'_>| {
                ext.plain_field("msgId", ids);
                ext.field("queueId", &send.queue_id.into());
                ext.field("queueOffset", &logical_offset(receipt.queue_offset.0, send.offset_delta).into());
                ext.field(prop::MSG_REGION, &config.region_id.as_str().into());
                ext.field(prop::TRACE_ON, &config.trace_on.into());
                if uniq.is_empty() {
                    return;
                }
                ext.field("transactionId", &uniq.into());
                if send.batch_key {
                    ext.field("batchUniqId", &uniq.into());
                } else if !send.recall.is_empty() {
                    ext.field("recallHandle", &(*send.recall).into());
                }
            };
            send.conn.respond_with(|out| write_fields(out, code, send.opaque, fields));
        }
        Err(refusal) => send.conn.respond(send.opaque, &refuse(shard, &refusal.to_error().into())),
    }
}
