//! Helpers shared by ordinary sends, reply messages and the sends that the control shard handles.
use std::cell::RefCell;
use std::sync::atomic::Ordering;
use uringmq_broker_shard::Shard;
use uringmq_broker_shard::appends::Receipt;
use uringmq_broker_shard::base::error::BrokerError;
use uringmq_proto::codes::response as code;
use uringmq_proto::command::Response;
use uringmq_proto::message::{UniqKeys, prop};
use uringmq_proto::names;
use uringmq_store::StoreError;

/// Adds the region and trace switch, which every send response carries, including errors.
pub(super) fn with_region(shard: &Shard, response: Response) -> Response {
    let config = shard.config.borrow();
    response.with(prop::MSG_REGION, config.region_id.clone()).with(prop::TRACE_ON, config.trace_on)
}

/// The response code and remark of a send that may be stored, but has not been confirmed in time. `status` is
/// `FLUSH_DISK_TIMEOUT` or `FLUSH_SLAVE_TIMEOUT`, which clients return like a success. An election can discard the
/// message, so in controller mode they get an error instead.
pub(super) fn unconfirmed(shard: &Shard, status: i32) -> Response {
    if shard.config.borrow().controller_mode {
        return Response::err(code::SYSTEM_ERROR, code::unconfirmed_remark(status));
    }
    Response { code: status, ..Response::ok() }
}

/// The response to a send that the log has taken, without its fields.
pub(super) fn stored(shard: &Shard, receipt: Receipt) -> Response {
    if receipt.replicated { Response::ok() } else { unconfirmed(shard, code::FLUSH_SLAVE_TIMEOUT) }
}

/// Checks that the broker accepts sends now, and that a topic with this name may be sent to.
pub(super) fn admit(shard: &Shard, topic: &str, now_ms: i64) -> Result<(), BrokerError> {
    let until = shard.config.borrow().accept_sends_from_ms;
    if now_ms < until {
        return Err(BrokerError::refused(code::SYSTEM_ERROR, format!("broker unable to service, until {until}")));
    }
    if shard.config.borrow().light_queues() && names::is_light_queue(topic) {
        let remark = format!("topic[{topic}] is a light queue: send to a topic with property INNER_MULTI_DISPATCH");
        return Err(BrokerError::refused(code::NO_PERMISSION, remark));
    }
    names::check_topic(topic).map_err(|e| BrokerError::refused(code::INVALID_PARAMETER, e.to_string()))?;
    if names::is_send_forbidden(topic) || topic.starts_with(names::SYSTEM_TOPIC_PREFIX) {
        let remark = format!("Sending message to topic[{topic}] is forbidden.");
        return Err(BrokerError::refused(code::NO_PERMISSION, remark));
    }
    Ok(())
}

/// Refuses a producer while the disk is nearly full. A consumer may still return a message that it failed to process.
pub(super) fn check_space(shard: &Shard, topic: &str) -> Result<(), StoreError> {
    if shard.marks.disk_full.load(Ordering::Relaxed) != 0 && !names::is_retry_or_dlq(topic) {
        return Err(StoreError::DiskFull);
    }
    Ok(())
}

thread_local! {
    /// This shard's generator of `UNIQ_KEY` message ids. The shard id keeps the ids of different shards distinct.
    static UNIQ_KEYS: RefCell<Option<UniqKeys>> = const { RefCell::new(None) };
}

pub(super) fn make_uniq_key(shard: &Shard, now: i64) -> String {
    UNIQ_KEYS.with(|keys| {
        keys.borrow_mut()
            .get_or_insert_with(|| UniqKeys::new(shard.store_host.ip(), std::process::id(), shard.id as u32))
            .next(now)
    })
}
