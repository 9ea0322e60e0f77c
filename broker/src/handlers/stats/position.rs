//! `GET_GROUP_POSITION` (UringMQ only): reports a group's oldest unconsumed message in a queue, or the consumption
//! state of the message at a given offset.
use super::backlog;
use crate::delivery::pop::{self, source};
use crate::handlers::Services;
use crate::handlers::request::Request;
use std::sync::Arc;
use uringmq_broker_rules::metadata::ranges;
use uringmq_broker_shard::base::error::BrokerError;
use uringmq_broker_shard::queue_info::queue_key;
use uringmq_proto::command::Response;
use uringmq_proto::headers::Header;
use uringmq_proto::headers::admin::GetGroupPosition;
use uringmq_proto::message::{self, prop};
use uringmq_proto::record::{self, Found};
use uringmq_proto::types::QueueKey;

/// Handles `GET_GROUP_POSITION` on the queue's owner. With `offset`, the response has that message's `state`. Otherwise
/// it has `oldestOffset`, and `oldestId` if the group has a lag.
pub(crate) async fn group_position(services: &Services, req: &Request<'_>) -> Result<Response, BrokerError> {
    let shard = &services.shard;
    let h = GetGroupPosition::decode(req.cmd)?;
    ranges::check("queueId", h.queue_id, 0..=i64::from(i32::MAX))?;
    let key = queue_key(shard, h.topic, h.queue_id).filter(|key| shard.owner(*key) == shard.id);
    let key = key.ok_or_else(|| BrokerError::NoTopic(h.topic.to_owned()))?;
    let group = Arc::from(h.consumer_group);
    if let Some(offset) = h.offset {
        return Ok(Response::ok().with("state", state_of(services, key, &group, offset)));
    }
    let oldest = backlog::position(services, key, &group).await.oldest;
    let bytes = source::read_from_queue(shard, key, oldest as i64).await?.unwrap_or_default();
    let mut response = Response::ok().with("oldestOffset", oldest);
    if let Ok(Found::Record(record)) = record::parse(&bytes, false) {
        let mut id = message::property(record.properties, prop::UNIQ_KEY).unwrap_or_default().to_owned();
        if id.is_empty() {
            message::write_offset_id(&mut id, record.store_host, record.phy_offset as u64);
        }
        response = response.with("oldestId", id);
    }
    Ok(response)
}

/// Returns the state of the message at `offset` for the group: `waiting`, `inFlight` or `passed`. `passed` means that
/// the group will not get the message from this queue again; it may have become a retry.
fn state_of(services: &Services, key: QueueKey, group: &Arc<str>, offset: i64) -> &'static str {
    let is_before = |end: Option<i64>| end.is_some_and(|end| offset < end);
    match pop::is_acked(services.pop, key, group, offset) {
        Some(false) => "inFlight",
        Some(true) => "passed",
        None if is_before(services.shard.offsets.get(key, group)) => "passed",
        None if is_before(backlog::pulled_by_member(&services.shard, key, group)) => "inFlight",
        None => "waiting",
    }
}
