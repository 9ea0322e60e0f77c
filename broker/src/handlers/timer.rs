//! RECALL_MESSAGE (370), GET_TIMER_CHECK_POINT (60), GET_TIMER_METRICS (61). Checked against Apache's broker 5.5.0.
use crate::control::confirm::check_message_receipt;
use crate::delivery::timer::{self, put, recalls};
use crate::handlers::Services;
use crate::handlers::request::{Answer, Request};
use tracing::debug;
use uringmq_broker_rules::timer::recalls::read_handle;
use uringmq_broker_rules::timer::request::{self, TimerDecision, TimerProperties};
use uringmq_broker_rules::timer::skew::{Now, steady_slot};
use uringmq_broker_shard::appends::NewMessage;
use uringmq_broker_shard::base::error::BrokerError;
use uringmq_broker_shard::base::responses;
use uringmq_proto::codes::response as code;
use uringmq_proto::command::Response;
use uringmq_proto::headers::Header;
use uringmq_proto::headers::pop::RecallMessage;
use uringmq_proto::message::{self, prop};
use uringmq_proto::recall::{self, Recall};
use uringmq_proto::{fastjson, names};

const RECALL_TAG: &str = "_RECALL_TAG_";
const RECALL_BODY: &[u8] = b"0";

fn no_timer() -> BrokerError {
    BrokerError::refused(code::SYSTEM_ERROR, "The timer message store is null")
}

/// Handles `GET_TIMER_CHECK_POINT` on shard 0.
pub(crate) fn check_point(services: &Services, _: &Request<'_>) -> Result<Answer, BrokerError> {
    let check = services.timers.polled_check().ok_or_else(no_timer)?;
    Ok(Response::ok().body(check.encode().to_vec()).into())
}

/// Handles `GET_TIMER_METRICS` on shard 0.
pub(crate) fn metrics(services: &Services, _: &Request<'_>) -> Result<Answer, BrokerError> {
    services.timers.check().ok_or_else(no_timer)?;
    Ok(Response::ok().body(fastjson::to_vec(&timer::reported_counts(services.timers))).into())
}

/// Handles `RECALL_MESSAGE`, which cancels a timer message.
pub(crate) async fn recall_message(services: &Services, req: &Request<'_>) -> Result<Response, BrokerError> {
    let outcome = try_recall(services, req).await;
    let response = outcome.unwrap_or_else(|e| responses::of_error(&e));
    Ok(response.with(prop::MSG_REGION, services.shard.config.borrow().region_id.clone()))
}

async fn try_recall(services: &Services, req: &Request<'_>) -> Result<Response, BrokerError> {
    let shard = &services.shard;
    let h = RecallMessage::decode(req.cmd)?;
    let config = shard.config();
    let refused = |code, what: &str| Err(BrokerError::refused(code, format!("recall failed, {what}")));
    if !config.recall_message {
        return refused(code::NO_PERMISSION, "operation is forbidden (recallMessageEnable)");
    }
    let unavailable = "broker service not available";
    if shard.is_slave() {
        return refused(code::SLAVE_NOT_AVAILABLE, unavailable);
    }
    let now = put::now(shard);
    let writable = config.broker_permission & names::perm::WRITE as u32 != 0 || config.recall_when_not_writable;
    if now.wall_ms < config.accept_sends_from_ms || !writable {
        return refused(code::SERVICE_NOT_AVAILABLE, unavailable);
    }
    if shard.topic(h.topic).is_none() {
        return refused(code::TOPIC_NOT_EXIST, &format!("the topic[{}] not exist", h.topic));
    }
    let Some(recall) = recall::parse(h.recall_handle) else {
        return Err(BrokerError::refused(code::ILLEGAL_OPERATION, "recall handle is invalid"));
    };
    let stored = [&recall.uniq_key, h.producer_group.unwrap_or_default()];
    if stored.iter().any(|text| text.contains([message::NAME_END, message::VALUE_END])) {
        return refused(code::ILLEGAL_OPERATION, "recallHandle or producerGroup contains the character 0x01 or 0x02");
    }
    if recall.topic != h.topic {
        return refused(code::ILLEGAL_OPERATION, "topic not match");
    }
    if recall.broker_name != config.broker_name {
        return refused(code::ILLEGAL_OPERATION, unavailable);
    }
    let (time_ms, is_duration) = read_handle(recall.time.parse().unwrap_or(0), now, config.timer_precision_ms);
    if !(1..config.timer_max_delay_sec.saturating_mul(1000)).contains(&time_ms.saturating_sub(now.wall_ms)) {
        return refused(code::ILLEGAL_OPERATION, "timestamp invalid");
    }
    match store_deletion(services, req, &h, &recall, now, time_ms, is_duration).await {
        Ok(()) => Ok(Response::ok().with("msgId", recall.uniq_key)),
        Err(unconfirmed @ BrokerError::Refused { code: code::FLUSH_SLAVE_TIMEOUT, .. }) => Err(unconfirmed),
        Err(e) => {
            debug!(topic = h.topic, error = %e, "failed to store recall message");
            refused(code::SYSTEM_ERROR, "execute error")
        }
    }
}

/// Stores a timer deletion marker, scheduled for the same timer wheel slot as the recalled message.
async fn store_deletion(
    services: &Services,
    req: &Request<'_>,
    h: &RecallMessage<'_>,
    recall: &Recall,
    now: Now,
    time_ms: i64,
    is_duration: bool,
) -> Result<(), BrokerError> {
    let shard = &services.shard;
    let config = shard.config();
    let now_ms = now.wall_ms;
    // With authorization on, always include the topic: a bare key could recall a message of any topic.
    let delete_key = if config.timer_delete_key_with_topic || services.access.keeper.authorizes() {
        format!("{}+{}", recall.topic, recall.uniq_key)
    } else {
        recall.uniq_key.clone()
    };
    let mut text = String::new();
    for (name, value) in [
        (prop::TIMER_DEL_UNIQKEY, delete_key.as_str()),
        (prop::UNIQ_KEY, &recall.uniq_key),
        (prop::TIMER_DELIVER_MS, &time_ms.to_string()),
        (prop::TAGS, RECALL_TAG),
        ("BORN_TIMESTAMP", &now_ms.to_string()),
        (prop::PGROUP, h.producer_group.unwrap_or_default()),
    ] {
        message::push_property(&mut text, name, value);
    }
    if is_duration {
        message::push_property(&mut text, prop::TIMER_DELAY_MS, &(time_ms - now_ms).to_string());
    }
    let TimerDecision::Waits { out_ms } = TimerProperties::of(&text).decide(&config, now_ms)? else {
        return Err(BrokerError::refused(code::SYSTEM_ERROR, "the message is already due"));
    };
    if request::has_limit(&config) {
        let asked = text.clone();
        let full = services
            .timers
            .shards
            .run_on(0, move |timers| async move { put::check_congestion(timers, &asked).is_err() });
        if full.await != Some(false) {
            return Err(BrokerError::refused(code::SYSTEM_ERROR, "the timer slot is full"));
        }
    }
    request::push_times(&mut text, out_ms, &recall.topic, 0);
    now.push_skew(&mut text);
    let topic = shard.topic(names::WHEEL_TIMER_TOPIC);
    let topic = topic.ok_or_else(|| BrokerError::NoTopic(names::WHEEL_TIMER_TOPIC.to_owned()))?;
    let deletion = NewMessage {
        born_host: req.origin.peer,
        wait_durable: true,
        ..NewMessage::own(shard, &topic, &text, RECALL_BODY)
    };
    let slot_ms = steady_slot(out_ms, now.skew_ms, config.timer_precision_ms);
    let Some(stored) = recalls::store(services.timers, deletion, slot_ms, slot_ms + 1).await else {
        return Err(BrokerError::refused(code::SYSTEM_ERROR, "the message is already due"));
    };
    check_message_receipt(stored?)
}
