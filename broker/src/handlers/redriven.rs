//! `MARK_REDRIVEN` and `GET_REDRIVEN` (UringMQ only): which of a group's dead letters were sent again.
//!
//! A mark lists the offset ranges of dead letters that were sent again. It is a message in a system topic, tagged with
//! the group and the queue. So it is as durable and as replicated as the dead letters, and expires no earlier than
//! those that it lists. A mark that is older than the queue's first dead letter is ignored, because it may belong to a
//! deleted topic with the same offsets. So is one from a time at which another topic had the name of one that was
//! brought back.
use crate::control;
use crate::control::confirm::check_receipt;
use crate::delivery::pop::source;
use crate::delivery::{append, system_queue};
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
use uringmq_proto::record::{self, Found};
use uringmq_proto::types::QueueKey;
use uringmq_proto::{body, names};
use uringmq_store::StoreError;

const MARK_RANGES_MAX: i64 = 256;
const MARKS_PER_PAGE: usize = 256;
const RESPONSE_BYTES: usize = 3 << 20;

fn tag(h: &DeadLetterQueue<'_>) -> String {
    format!("{}@{}", h.group, h.queue_id)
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
        && let Some(first_phy) =
            shard.run_on(shard.owner(letters), move |owner| first_phy(owner, letters)).await.ok_or_else(stopping)??
    {
        let undeleted = shard.generations.borrow().undeleted(&names::dlq_topic(h.group)).cloned();
        let applies = move |phy: u64| phy > first_phy && undeleted.as_ref().is_none_or(|topic| topic.existed_at(phy));
        let read = move |owner: Rc<Shard>| read_marks(owner, marks, from, tag, applies);
        page = shard.run_on(shard.owner(marks), read).await.ok_or_else(stopping)??;
    }
    Ok(Response::ok().body(serde_json::to_vec(&page).expect("serializable")))
}

/// The commit log offset of a queue's first message. `None` if the queue is empty.
async fn first_phy(owner: Rc<Shard>, key: QueueKey) -> Result<Option<u64>, StoreError> {
    let (min, end) = bounds(&owner, key);
    // If the record has just expired or is damaged, no mark is ruled out.
    let phy = source::read_from_queue(&owner, key, min as i64).await?.and_then(|bytes| source::log_offset(&bytes));
    Ok((min < end).then_some(phy.unwrap_or(0)))
}

/// `applies` judges a mark by its commit log offset.
async fn read_marks(
    owner: Rc<Shard>,
    key: QueueKey,
    from: u64,
    tag: String,
    applies: impl Fn(u64) -> bool,
) -> Result<Redriven, StoreError> {
    owner.caught_up().await;
    let mut page = Redriven::default();
    let (min, end) = bounds(&owner, key);
    let from = from.max(min);
    if from >= end {
        return Ok(page);
    }
    let Some(queue) = owner.queues.get(key) else { return Ok(page) };
    let mut entries = Vec::new();
    owner.entries(&queue, from, MARKS_PER_PAGE.min((end - from) as usize), &mut entries).await?;
    page.next = entries.last().map(|last| last.end()).filter(|next| *next < end);
    entries.retain(|entry| entry.tags().is_none_or(|code| code == message::tags_code(Some(&tag))));
    for bytes in system_queue::records_of(&owner, &entries).await {
        if let Ok(Found::Record(record)) = record::parse(&bytes?.unwrap_or_default(), false)
            && applies(record.phy_offset as u64)
            && message::property(record.properties, prop::TAGS) == Some(&tag)
        {
            page.ranges.extend(serde_json::from_slice::<Redriven>(record.body).unwrap_or_default().ranges);
        }
    }
    Ok(page)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn format_1_is_read() {
        let h = DeadLetterQueue { group: "billing", queue_id: 0, from: 0 };
        let mark: Redriven = serde_json::from_slice(br#"{"ranges":[[0,100],[102,103]]}"#).unwrap();
        assert_eq!((&*tag(&h), mark.ranges), ("billing@0", vec![(0, 100), (102, 103)]));
    }
}
