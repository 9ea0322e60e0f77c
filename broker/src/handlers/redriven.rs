//! `MARK_REDRIVEN` and `GET_REDRIVEN` (UringMQ only): which of a group's dead letters were sent again.
//! `delivery/redriven.rs` describes the marks.
use crate::control;
use crate::control::confirm::check_receipt;
use crate::delivery::append;
use crate::delivery::redriven::{self, Letters};
use crate::handlers::Services;
use crate::handlers::replicated;
use crate::handlers::request::Request;
use std::rc::Rc;
use uringmq_broker_rules::metadata::ranges;
use uringmq_broker_shard::Shard;
use uringmq_broker_shard::appends::NewMessage;
use uringmq_broker_shard::base::error::{BrokerError, stopping};
use uringmq_broker_shard::queue_info::{bounds, queue_key};
use uringmq_proto::body::bulk::CLAIM;
use uringmq_proto::body::on_call::Redriven;
use uringmq_proto::command::Response;
use uringmq_proto::headers::Header;
use uringmq_proto::headers::admin::DeadLetterQueue;
use uringmq_proto::message::{self, prop};
use uringmq_proto::types::QueueKey;
use uringmq_proto::{body, names};
use uringmq_store::StoreError;

const MARK_RANGES_MAX: i64 = 256;
const RESPONSE_BYTES: usize = 3 << 20;

fn tag(h: &DeadLetterQueue<'_>) -> String {
    redriven::tag(h.group, h.queue_id as u32)
}

fn dead_letter_queue(shard: &Shard, h: &DeadLetterQueue<'_>) -> Result<Option<QueueKey>, BrokerError> {
    ranges::check("queueId", h.queue_id, 0..=i64::from(i32::MAX))?;
    Ok(queue_key(shard, &names::dlq_topic(h.group), h.queue_id))
}

/// Handles `MARK_REDRIVEN` on shard 0.
pub(crate) async fn mark(services: &Services, req: &Request<'_>) -> Result<Response, BrokerError> {
    let shard = &services.shard;
    let h = DeadLetterQueue::decode(req.cmd)?;
    let mut marked: Redriven = body::parse_request(req.cmd.body).map_err(|e| BrokerError::Body(e.to_string()))?;
    replicated::refuse_on_slave(shard)?;
    let key = dead_letter_queue(shard, &h)?;
    // Claim before the first await, so that the close of the connection is handled afterwards. The ranges are stored
    // even if another client has the claim, because their letters have been sent.
    let mut response = Response::ok();
    if req.cmd.ext.get(CLAIM).is_some()
        && let Some(key) = key
    {
        let outcome = services.control.local().redrives.claim(key.topic, req.origin, shard.steady_ms());
        response = response.with(CLAIM, outcome);
    }
    if marked.ranges.is_empty() {
        return Ok(response);
    }
    let key = key.ok_or_else(|| BrokerError::NoTopic(names::dlq_topic(h.group)))?;
    let end = shard.run_on(shard.owner(key), move |owner| async move { bounds(&owner, key).1 }).await;
    let end = end.ok_or_else(stopping)? as i64;
    let signed = |offset| i64::try_from(offset).unwrap_or(i64::MAX);
    ranges::check("the number of ranges", marked.ranges.len() as i64, 0..=MARK_RANGES_MAX)?;
    for (from, to) in &marked.ranges {
        ranges::check("the end of a range", signed(*to), signed(*from)..=end)?;
    }
    marked.next = None;
    let topic = control::ensure_saved_topic(services.control.local(), names::REDRIVEN_TOPIC).await?;
    let mut properties = String::new();
    message::push_property(&mut properties, prop::TAGS, &tag(&h));
    let body = serde_json::to_vec(&marked).expect("serializable");
    let mark = NewMessage {
        born_host: req.origin.peer,
        wait_durable: true,
        ..NewMessage::own(shard, &topic, &properties, &body)
    };
    check_receipt(shard, append::store(services.copies, mark).await?)?;
    Ok(response)
}

/// Handles `GET_REDRIVEN` on shard 0.
pub(crate) async fn list(services: &Services, req: &Request<'_>) -> Result<Response, BrokerError> {
    let shard = &services.shard;
    let h = DeadLetterQueue::decode(req.cmd)?;
    ranges::check("from", h.from, 0..=i64::MAX)?;
    let letters = dead_letter_queue(shard, &h)?;
    let tag = tag(&h);
    let from = h.from as u64;
    let _reserved = shard.reserve_response(req.origin, RESPONSE_BYTES).await?;
    let mut page = Redriven::default();
    if let Some(letters) = letters
        && let Some(marks) = queue_key(shard, names::REDRIVEN_TOPIC, 0)
        && let Some(letters) = shard
            .run_on(shard.owner(letters), move |owner| all_letters(owner, letters))
            .await
            .ok_or_else(stopping)??
    {
        let read = move |owner| read_marks(owner, marks, from, tag, letters);
        page = services.shards.run_on(shard.owner(marks), read).await.ok_or_else(stopping)??;
    }
    Ok(Response::ok().body(serde_json::to_vec(&page).expect("serializable")))
}

async fn all_letters(owner: Rc<Shard>, key: QueueKey) -> Result<Option<Letters>, StoreError> {
    let Some(queue) = owner.queues.get(key) else { return Ok(None) };
    Letters::of(&owner, &queue, queue.min()).await
}

async fn read_marks(
    services: &'static Services,
    key: QueueKey,
    from: u64,
    tag: String,
    letters: Letters,
) -> Result<Redriven, StoreError> {
    let owner = &services.shard;
    owner.caught_up().await;
    let Some(queue) = owner.queues.get(key) else { return Ok(Redriven::default()) };
    services.admin.redriven.page(owner, &queue, from, &tag, letters).await
}
