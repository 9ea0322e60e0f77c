//! Acknowledges popped messages or changes their invisible time: `ACK_MESSAGE`, `BATCH_ACK_MESSAGE` and
//! `CHANGE_MESSAGE_INVISIBLETIME`. Checked against the Apache broker 5.5.0.
//!
//! A pop gives each message a *receipt handle* (`extraInfo`), a text that says when and for how long it was leased.
//! This file parses that into a [`Receipt`], adds the topic and group to make a `Handle`, and passes it to the
//! queue's owner, where `delivery/pop/settle.rs` decides.
//!
//! UringMQ's gateway adds four header fields. With `strict=true`, a receipt handle that has expired by the broker's
//! clock is rejected. `renews` marks a change as a renewal; see [`Change`]. `spare=true` releases the message of a
//! consumer that died; see [`Charge`]. `refuses` marks a change that reports a failure; see [`Refuses`].
use crate::delivery::lite;
use crate::delivery::pop::settle;
use crate::handlers::Services;
use crate::handlers::request::Request;
use futures_util::future::join_all;
use std::collections::BTreeMap;
use std::sync::Arc;
use uringmq_broker_rules::metadata::snapshot::Topic;
use uringmq_broker_rules::pop::handle::{Change, Changed, Charge, Handle, Refuses, offsets_of};
use uringmq_broker_rules::pop::lease::Grant;
use uringmq_broker_shard::Shard;
use uringmq_broker_shard::base::error::{BrokerError, stopping};
use uringmq_broker_shard::base::responses;
use uringmq_broker_shard::clients::Origin;
use uringmq_broker_shard::queue_info::bounds;
use uringmq_proto::body::pop::{BatchAck, BatchAckRequest};
use uringmq_proto::codes::response as code;
use uringmq_proto::command::Response;
use uringmq_proto::headers::Header;
use uringmq_proto::headers::pop::{AckMessage, ChangeInvisibleTime};
use uringmq_proto::receipt::{ORDER_REVIVE_QUEUE, Receipt, ReceiptError, Source};
use uringmq_proto::types::QueueKey;
use uringmq_proto::{body, names};

/// With `strict=true`, this response field lists the messages whose receipt handles had expired. Its value is
/// `NONE_EXPIRED` if there are none.
const EXPIRED: &str = "expired";
const NONE_EXPIRED: &str = "-";
/// The maximum number of expired handles listed in a response, so that it fits in a frame.
const EXPIRED_MAX: usize = 65_536;
/// The number of batch entries that are sent to the queues' owner shards in one round.
const PARTS_MAX: usize = 256;

fn bad_handle(e: ReceiptError) -> BrokerError {
    BrokerError::refused(code::SYSTEM_ERROR, e.to_string())
}

/// The queue that holds a popped message. For a retried message, a client names either the retry topic, or the original
/// topic with a retry marker in the receipt handle.
struct PoppedQueue {
    topic: Arc<Topic>,
    queue_id: i32,
}

impl PoppedQueue {
    fn find(shard: &Shard, topic: &str, group: &str, source: Source, queue_id: i32) -> Result<Self, BrokerError> {
        let named = shard.topic(topic).ok_or_else(|| BrokerError::NoTopic(topic.into()))?;
        if source == Source::Topic || topic.starts_with(names::RETRY_PREFIX) {
            return Ok(PoppedQueue { topic: named, queue_id });
        }
        let retry = names::pop_retry_topic(group, topic, source == Source::RetryV2);
        Ok(PoppedQueue { topic: shard.topic(&retry).ok_or(BrokerError::NoTopic(retry))?, queue_id })
    }

    /// Returns the lite topic's queue if the request names a lite topic, and `self` otherwise.
    fn or_lite(self, shard: &Shard, origin: Origin, lite: Option<&str>, handle: &str) -> Result<Self, BrokerError> {
        let Some(lite) = lite else { return Ok(self) };
        self.check_queue(origin)?;
        let gone = || BrokerError::refused(code::NO_MESSAGE, format!("liteTopic[{lite}] has no message"));
        let topic = shard.topic(&names::lite_queue(&self.topic.name, lite)).ok_or_else(gone)?;
        match (self.queue_id, Receipt::parse(handle).map_err(bad_handle)?.revive_queue) {
            (0, ORDER_REVIVE_QUEUE) => Ok(PoppedQueue { topic, queue_id: 0 }),
            other => {
                let remark =
                    format!("queueId and extraInfo's revive queue are {other:?}, not (0, {ORDER_REVIVE_QUEUE})");
                Err(BrokerError::refused(code::INVALID_PARAMETER, remark))
            }
        }
    }

    fn check_queue(&self, origin: Origin) -> Result<QueueKey, BrokerError> {
        let count = self.topic.config.read_queue_nums;
        match u32::try_from(self.queue_id) {
            Ok(queue) if self.queue_id < count => Ok(QueueKey { topic: self.topic.id, queue }),
            _ => {
                let remark = format!(
                    "queueId[{}] is illegal, topic:[{}] topicConfig.readQueueNums:[{count}] consumer:[{}]",
                    self.queue_id, self.topic.name, origin.peer
                );
                Err(BrokerError::refused(code::MESSAGE_ILLEGAL, remark))
            }
        }
    }

    /// Returns the queue's key without validation. A negative id maps to a queue that no topic has.
    fn key(&self) -> QueueKey {
        QueueKey { topic: self.topic.id, queue: self.queue_id as u32 }
    }

    fn handle(&self, shard: &Shard, group: &str, receipt: &Receipt<'_>) -> Handle {
        let grant = Grant {
            topic: self.topic.name.clone(),
            queue: self.key().queue,
            group: group.into(),
            broker: receipt.broker_name.into(),
            start_offset: receipt.start_offset,
            pop_ms: receipt.pop_ms,
            invisible_ms: receipt.invisible_ms,
            revive_queue: receipt.revive_queue,
            skew_ms: receipt.pop_ms.saturating_sub(shard.clock.steady_of_reading(receipt.pop_ms)),
            is_direct: false,
        };
        Handle { key: self.key(), grant: Arc::new(grant) }
    }
}

fn is_strict(req: &Request<'_>) -> bool {
    req.cmd.ext.get("strict") == Some("true")
}

/// The message that an acknowledgement or a change of invisible time refers to.
struct AckTarget {
    place: PoppedQueue,
    origin: Origin,
    offset: i64,
    /// The parsed receipt handle. Its error is deferred, so that an invalid queue or offset is reported first.
    handle: Result<Handle, ReceiptError>,
    is_strict: bool,
}

impl AckTarget {
    fn find(shard: &Shard, req: &Request<'_>, h: &AckMessage<'_>) -> Result<Self, BrokerError> {
        let receipt = Receipt::parse_at(h.extra_info, &shard.config().broker_name);
        let source = receipt.as_ref().map_or(Source::Topic, |receipt| receipt.source);
        let place = PoppedQueue::find(shard, h.topic, h.consumer_group, source, h.queue_id)?;
        let place = place.or_lite(shard, req.origin, h.lite_topic, h.extra_info)?;
        let handle = receipt.map(|receipt| place.handle(shard, h.consumer_group, &receipt));
        Ok(AckTarget { place, origin: req.origin, offset: h.offset, handle, is_strict: is_strict(req) })
    }

    /// Validates the queue, offset and receipt handle on the queue's owner shard. An in-flight message passes even if
    /// retention removed it or its topic has shrunk. `allows_end` also accepts the queue's max offset.
    fn check(self, services: &Services, allows_end: bool) -> Result<Handle, BrokerError> {
        let AckTarget { place, offset, .. } = self;
        let key = place.key();
        let (min, max) = bounds(&services.shard, key);
        // A queue that has had messages is valid whatever `readQueueNums` is now.
        if max == 0 {
            place.check_queue(self.origin)?;
        }
        let is_delivered = |handle: &Handle| settle::is_delivered(services.pop, key, &handle.grant.group, offset);
        let is_stored = (min as i64..max as i64).contains(&offset) || (allows_end && offset == max as i64);
        if !is_stored && !self.handle.as_ref().is_ok_and(is_delivered) {
            let (topic, queue) = (&place.topic.name, place.queue_id);
            let remark = format!("offset is illegal, key:{topic}@{queue}, commit:{offset}, store:{min}~{max}");
            return Err(BrokerError::refused(code::NO_MESSAGE, remark));
        }
        let handle = self.handle.map_err(bad_handle)?;
        if self.is_strict && settle::is_expired(services.pop, &handle, offset) {
            Err(BrokerError::refused(code::NO_MESSAGE, "receipt handle is expired"))
        } else {
            Ok(handle)
        }
    }
}

/// Handles `ACK_MESSAGE`. Responds once the acknowledgement is stored.
pub(crate) async fn ack_message(services: &Services, req: &Request<'_>) -> Result<Response, BrokerError> {
    let shard = &services.shard;
    let h = AckMessage::decode(req.cmd)?;
    if h.lite_topic.is_some() && shard.topic(h.topic).is_some() {
        lite::check_bound(shard, h.consumer_group, h.topic)?;
    }
    let named = AckTarget::find(shard, req, &h)?;
    let offset = h.offset;
    let allows_end = h.lite_topic.is_none();
    let done = services.shards.run_on(shard.owner(named.place.key()), move |services| async move {
        settle::acknowledge(services.pop, &[(named.check(services, allows_end)?, vec![offset])]).await
    });
    done.await.ok_or_else(stopping)??;
    Ok(acknowledged(req, &[]))
}

fn acknowledged(req: &Request<'_>, expired: &[String]) -> Response {
    match expired {
        _ if !is_strict(req) => Response::ok(),
        [] => Response::ok().with(EXPIRED, NONE_EXPIRED),
        some => Response::ok().with(EXPIRED, some.join(",")),
    }
}

/// One entry of a batch acknowledgement: its index, its receipt handle and the queue offsets of its messages.
type Part = (usize, Handle, Vec<i64>);

/// Handles `BATCH_ACK_MESSAGE`. Responds once all acknowledgements are stored.
pub(crate) async fn batch_ack(services: &Services, req: &Request<'_>) -> Result<Response, BrokerError> {
    let nothing = || BrokerError::refused(code::NO_MESSAGE, "no acknowledgements");
    if req.cmd.body.is_empty() {
        return Err(nothing());
    }
    let request: BatchAckRequest = body::parse_request(req.cmd.body).map_err(|e| BrokerError::Body(e.to_string()))?;
    if request.acks.is_empty() {
        return Err(nothing());
    }
    // Check all bit sets first, so that an invalid request acknowledges nothing.
    for ack in &request.acks {
        offsets_of(ack).map_err(BrokerError::Body)?;
    }
    let is_strict = is_strict(req);
    let mut expired = Vec::new();
    for (first, acks) in (0..).step_by(PARTS_MAX).zip(request.acks.chunks(PARTS_MAX)) {
        let mut by_owner = BTreeMap::<_, Vec<Part>>::new();
        for (index, ack) in (first..).zip(acks) {
            if let Some(handle) = handle_of(&services.shard, ack, &request.broker_name) {
                by_owner.entry(services.shard.owner(handle.key)).or_default().push((
                    index,
                    handle,
                    offsets_of(ack).map_err(BrokerError::Body)?,
                ));
            }
        }
        let ask = |(owner, parts)| services.shards.run_on(owner, move |services| ack_parts(services, parts, is_strict));
        for done in join_all(by_owner.into_iter().map(ask)).await {
            expired.extend(done.ok_or_else(stopping)??);
        }
        expired.truncate(EXPIRED_MAX);
    }
    Ok(acknowledged(req, &expired))
}

/// Builds the receipt handle of a batch entry. `None` for an unknown topic, which has no checkpoint to acknowledge.
fn handle_of(shard: &Shard, ack: &BatchAck, broker_name: &str) -> Option<Handle> {
    let receipt = Receipt {
        start_offset: ack.start_offset,
        pop_ms: ack.pop_ms,
        invisible_ms: ack.invisible_ms,
        revive_queue: ack.revive_queue_id,
        source: Source::from_retry_flag(&ack.retry).unwrap_or(Source::Topic),
        broker_name,
        queue_id: ack.queue_id,
        queue_offset: ack.start_offset,
    };
    let place = PoppedQueue::find(shard, &ack.topic, &ack.consumer_group, receipt.source, ack.queue_id).ok()?;
    Some(place.handle(shard, &ack.consumer_group, &receipt))
}

/// Acknowledges batch entries on their queues' owner shard. Returns `INDEX:OFFSET` for each message that was skipped
/// because its receipt handle has expired.
async fn ack_parts(services: &Services, parts: Vec<Part>, is_strict: bool) -> Result<Vec<String>, BrokerError> {
    let mut acks = Vec::with_capacity(parts.len());
    let mut expired = Vec::new();
    for (index, handle, mut offsets) in parts {
        let late = offsets.extract_if(.., |offset| is_strict && settle::is_expired(services.pop, &handle, *offset));
        expired.extend(late.map(|offset| format!("{index}:{offset}")));
        // Nothing was popped from a queue that has never had a message.
        let (_, end) = bounds(&services.shard, handle.key);
        if end > 0 {
            acks.push((handle, offsets));
        }
    }
    settle::acknowledge(services.pop, &acks).await.map(|()| expired)
}

/// Handles `CHANGE_MESSAGE_INVISIBLETIME`. Stores a new checkpoint for the message, then acknowledges the old
/// checkpoint, and responds once both are stored.
pub(crate) async fn change_invisible_time(services: &Services, req: &Request<'_>) -> Result<Response, BrokerError> {
    let h = ChangeInvisibleTime::decode(req.cmd)?;
    let changed = change(services, req, &h).await;
    let (response, c) = match changed {
        Ok(changed) => (Response::ok(), changed),
        Err(e) => (responses::of_error(&e), Changed::default()),
    };
    Ok(response.with("popTime", c.pop_ms).with("invisibleTime", c.invisible_ms).with("reviveQid", c.revive_queue))
}

async fn change(services: &Services, req: &Request<'_>, h: &ChangeInvisibleTime<'_>) -> Result<Changed, BrokerError> {
    let ChangeInvisibleTime { consumer_group, topic, queue_id, extra_info, offset, lite_topic, .. } = *h;
    let named = AckTarget::find(
        &services.shard,
        req,
        &AckMessage { consumer_group, topic, queue_id, extra_info, offset, lite_topic },
    )?;
    if h.invisible_ms < 0 {
        let remark = format!("invisibleTime is {} ms, not 0 or more", h.invisible_ms);
        return Err(BrokerError::refused(code::INVALID_PARAMETER, remark));
    }
    let renews_ms = req.cmd.ext.get("renews").map(str::parse::<i64>).transpose();
    let renews_ms =
        renews_ms.map_err(|_| BrokerError::refused(code::INVALID_PARAMETER, "renews is not a time in ms"))?;
    let charge = match (h.suspend, req.cmd.ext.get("spare")) {
        (true, _) => Charge::Waived,
        (false, Some("true")) => Charge::SparedOnce,
        (false, _) => Charge::Counted,
    };
    let refuses = match req.cmd.ext.get("refuses") {
        Some("true") => Refuses::Yes,
        Some("ifSooner") => Refuses::IfSooner,
        _ => Refuses::No,
    };
    let change = Change { offset, invisible_ms: h.invisible_ms, charge, refuses, renews_ms };
    let changed = services.shards.run_on(services.shard.owner(named.place.key()), move |services| async move {
        let allows_end = false;
        settle::change(services.pop, &named.check(services, allows_end)?, change).await
    });
    changed.await.ok_or_else(stopping)?
}
