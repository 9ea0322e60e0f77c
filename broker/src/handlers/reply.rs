//! Replies in request-reply messaging. A reply is pushed to the requesting client with `PUSH_REPLY_MESSAGE_TO_CLIENT`.
//! With `storeReplyMessageEnable` it is also stored, whether or not the push succeeded. Runs on the control shard,
//! which tracks the clients.
//!
//! A requester connects only to the brokers of its request topic, and a replier picks any broker of the reply topic. A
//! broker that does not know the requester therefore passes the reply on to the others.
use crate::delivery::append;
use crate::handlers::Services;
use crate::handlers::arrival::Arrival;
use crate::handlers::request::Request;
use crate::handlers::send_common::{admit, check_space, with_region};
use std::net::SocketAddr;
use std::time::Duration;
use tracing::warn;
use uringmq_broker_shard::appends::NewMessage;
use uringmq_broker_shard::base::error::BrokerError;
use uringmq_broker_shard::base::responses;
use uringmq_proto::codes::{request, response as code};
use uringmq_proto::command::{Response, Value};
use uringmq_proto::headers::Header;
use uringmq_proto::headers::send::SendMessage;
use uringmq_proto::message::{self, prop, sys_flag};
use uringmq_remoting::connection::CallError;

/// The timeout for pushing a reply to the requesting client.
const PUSH_TIMEOUT: Duration = Duration::from_secs(10);

/// The request field that marks a reply which another broker has passed on, and has stored.
const PASSED_ON: &str = "passedOn";
const ROUTE_AGE_MAX: Duration = Duration::from_secs(2);

/// Handles `SEND_REPLY_MESSAGE` and `SEND_REPLY_MESSAGE_V2`.
pub(crate) async fn send_reply(services: &Services, req: &Request<'_>) -> Result<Response, BrokerError> {
    let answer = try_send(services, req).await.unwrap_or_else(|e| responses::of_error(&e));
    Ok(with_region(&services.shard, answer))
}

async fn try_send(services: &Services, req: &Request<'_>) -> Result<Response, BrokerError> {
    let shard = &services.shard;
    let h = SendMessage::decode(req.cmd)?;
    let config = shard.config();
    let now_ms = shard.now_ms();
    admit(shard, h.topic, now_ms)?;
    let topic = shard.topic(h.topic).ok_or_else(|| BrokerError::NoTopic(h.topic.to_owned()))?;
    if h.queue_id >= topic.config.read_queue_nums.max(topic.config.write_queue_nums) {
        let remark = format!("request queueId[{}] is illegal, topic {:?}", h.queue_id, topic.name);
        return Err(BrokerError::refused(code::INVALID_PARAMETER, remark));
    }
    if req.cmd.body.is_empty() || req.cmd.body.len() > config.message_bytes_max {
        let bytes = req.cmd.body.len();
        let max = config.message_bytes_max;
        let remark = format!("the message is illegal: a body of {bytes} bytes, limit {max}");
        return Err(BrokerError::refused(code::MESSAGE_ILLEGAL, remark));
    }
    let is_passed_on = req.cmd.ext.get(PASSED_ON).is_some();
    let mut pushed = push(services, req, &h, now_ms).await;
    if matches!(pushed, Err(PushError::NotConnected(_))) && !is_passed_on && pass_on(services, req, &h).await {
        pushed = Ok(());
    }
    let queue = u32::try_from(h.queue_id).unwrap_or(0);
    let mut stored = None;
    if config.store_reply_message && !is_passed_on {
        let mut properties = Arrival::of(shard, &h).cleaned(h.properties);
        message::push_property(&mut properties, prop::MSG_REGION, &config.region_id);
        message::push_property(&mut properties, prop::TRACE_ON, if config.trace_on { "true" } else { "false" });
        let reply = NewMessage {
            topic: &topic,
            queue,
            flag: h.flag,
            sys_flag: h.sys_flag & !sys_flag::OF_BROKER,
            born_timestamp_ms: h.born_timestamp_ms,
            born_host: req.origin.peer,
            reconsume_times: h.reconsume_times,
            prepared_transaction_offset: 0,
            body: req.cmd.body,
            properties: &properties,
            wait_durable: true,
        };
        let store = async {
            check_space(shard, h.topic)?;
            append::store(services.copies, reply).await
        };
        match store.await {
            Ok(receipt) => stored = Some(receipt),
            Err(e) => {
                warn!(topic = %topic.name, error = %e, "failed to store reply message; the response reports only the push result")
            }
        }
    }
    let answer = pushed.map_or_else(|e| Response::err(code::SYSTEM_ERROR, e.to_string()), |()| Response::ok());
    let (id, offset) = match stored {
        Some(receipt) => {
            let mut id = String::new();
            message::write_offset_id(&mut id, shard.store_host, receipt.phy.0);
            (id, receipt.queue_offset.0)
        }
        None => ("0".to_owned(), 0),
    };
    Ok(answer.with("msgId", id).with("queueId", queue).with("queueOffset", offset))
}

/// Offers a reply to the other masters of its topic, and returns whether one has pushed it. They are asked one by one,
/// so that a requester with several connections gets it once. Those that have failed to respond come last.
async fn pass_on(services: &Services, req: &Request<'_>, h: &SendMessage<'_>) -> bool {
    let (control, config) = (services.control.local(), services.shard.config());
    let Some(route) = control.registration.route_within(h.topic, ROUTE_AGE_MAX).await else { return false };
    let others = route.broker_datas.iter().filter(|broker| broker.broker_name != config.broker_name);
    let mut masters = Vec::from_iter(others.filter_map(|it| Some((&it.broker_name, it.broker_addrs.0.get(&0)?))));
    masters.sort_by_key(|(_, address)| control.peers.has_failed(address));
    let timeout = Duration::from_millis(config.forward_timeout_ms);
    for (broker, address) in masters {
        let header = SendMessage { queue_id: 0, broker_name: Some(broker), ..*h };
        let mut ext = header.ext(request::SEND_MESSAGE_V2);
        ext.push((PASSED_ON, true.into()));
        let reply = (request::SEND_REPLY_MESSAGE_V2, &ext[..], req.cmd.body);
        if control.peers.call(broker, address, reply, timeout).await.is_ok_and(|answer| answer.code == code::SUCCESS) {
            return true;
        }
    }
    false
}

/// Why a reply did not reach the requesting client. The text is the remark for the replying client.
#[derive(Debug, thiserror::Error)]
enum PushError {
    #[error("reply message properties[REPLY_TO_CLIENT] is null")]
    NoClientNamed,
    #[error("push reply message fail, channel of <{0}> not found.")]
    NotConnected(String),
    #[error("push reply message to {client} fail, code {code}: {remark}")]
    Refused { client: String, code: i32, remark: String },
    #[error("push reply message to {client} fail: {source}")]
    Call { client: String, source: CallError },
}

/// Pushes the reply to the requesting client.
async fn push(services: &Services, req: &Request<'_>, h: &SendMessage<'_>, now_ms: i64) -> Result<(), PushError> {
    let asker = message::property(h.properties, prop::REPLY_TO_CLIENT).ok_or(PushError::NoClientNamed)?;
    let conns = services.control.local().clients.borrow().producer_conns(asker);
    let conn = services.access.last_of_owner(asker, &conns);
    let conn = conn.ok_or_else(|| PushError::NotConnected(asker.into()))?;
    let mut properties = message::without(h.properties, &[prop::PUSH_REPLY_TIME]);
    message::push_property(&mut properties, prop::PUSH_REPLY_TIME, &now_ms.to_string());
    let text = |text: &str| Value::Str(text.to_owned().into());
    let host = |addr: SocketAddr| Value::Str(addr.to_string().into());
    let ext: Vec<(&'static str, Value<'static>)> = vec![
        ("producerGroup", text(h.producer_group)),
        ("topic", text(h.topic)),
        ("defaultTopic", text(h.default_topic)),
        ("defaultTopicQueueNums", Value::I64(h.default_topic_queue_nums.into())),
        ("queueId", Value::I64(h.queue_id.into())),
        ("sysFlag", Value::I64(h.sys_flag.into())),
        ("bornTimestamp", Value::I64(h.born_timestamp_ms)),
        ("flag", Value::I64(h.flag.into())),
        ("properties", Value::Str(properties.into())),
        ("reconsumeTimes", Value::I64(h.reconsume_times.into())),
        ("unitMode", Value::Bool(h.unit_mode)),
        ("bornHost", host(req.origin.peer)),
        ("storeHost", host(services.shard.store_host)),
        ("storeTimestamp", Value::I64(now_ms)),
    ];
    let body = req.cmd.body.to_vec();
    let answer = services.shard.call_client(conn, request::PUSH_REPLY_MESSAGE_TO_CLIENT, ext, body, PUSH_TIMEOUT).await;
    match answer {
        Ok(answer) if answer.code == code::SUCCESS => Ok(()),
        Ok(answer) => Err(PushError::Refused {
            client: asker.into(),
            code: answer.code,
            remark: answer.remark.unwrap_or_default(),
        }),
        Err(source) => Err(PushError::Call { client: asker.into(), source }),
    }
}
