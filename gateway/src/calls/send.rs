//! Handles `SendMessage`, `EndTransaction` and `RecallMessage`.
use super::{Call, Reply, each, lite, new_topic, overall, session, trace};
use crate::api::{
    Code, EndTransactionRequest, MessageType, RecallMessageRequest, RecallMessageResponse, SendMessageRequest,
    SendMessageResponse, SendResultEntry, Status, TransactionResolution, TransactionSource,
};
use crate::base::check;
use crate::base::fault::{Fault, Outcome, refuse};
use crate::base::incoming::{Incoming, REQUEST_BYTES_MAX, too_large};
use crate::clients::client::Client;
use crate::clients::transaction_id::TransactionId;
use crate::cluster::link::{Frame, Request};
use crate::cluster::route::{Route, Target, type_name};
use prost::Message;
use prost::encoding::{DecodeContext, decode_key, skip_field};
use std::sync::Arc;
use std::time::Instant;
use uringmq_proto::codes::request;
use uringmq_proto::headers::pop::RecallMessage;
use uringmq_proto::headers::send::SendMessage;
use uringmq_proto::headers::transaction::EndTransaction;
use uringmq_proto::message::{self, sys_flag};
use uringmq_proto::{names, recall};
use uringmq_security::acl::Actions;

const MESSAGES_MAX: usize = 1024;

/// Limits the number of messages in a request before it is decoded, because an empty message takes 2 bytes on the wire
/// but hundreds in memory.
pub(crate) fn check_count(mut encoded: &[u8]) -> Outcome<()> {
    for _ in 0..=MESSAGES_MAX {
        // Leave it to the decoder to report a malformed request.
        let Ok((tag, wire_type)) = decode_key(&mut encoded) else { return Ok(()) };
        if skip_field(wire_type, tag, &mut encoded, DecodeContext::default()).is_err() {
            return Ok(());
        }
    }
    refuse(Code::PayloadTooLarge, format!("the request has more than {MESSAGES_MAX} messages"))
}

fn check_type(call: &Call, topic: &str, route: &Route, kind: MessageType) -> Outcome<()> {
    let is_exempt = names::is_retry_or_dlq(topic);
    match route.kind {
        Some(wanted) if wanted != kind && call.cluster.settings.checks_message_type && !is_exempt => {
            let (wanted, kind) = (type_name(wanted), type_name(kind));
            let why = format!("the topic {topic} has message.type={wanted}, and takes no {kind} message");
            refuse(Code::MessagePropertyConflictWithType, why)
        }
        _ => Ok(()),
    }
}

/// Sends the request's messages. Nothing is stored or created unless all are valid. Each message is then stored
/// separately and gets its own result entry.
pub(crate) async fn send_message(call: &Call, request: SendMessageRequest) -> Outcome<Reply> {
    let Some(first) = request.messages.first() else { return refuse(Code::MessageCorrupted, "no message to send") };
    let topic = check::topic(&first.topic)?;
    call.caller.may_use(topic, Actions::PUB)?;
    let mut all = Vec::with_capacity(request.messages.len());
    // The request's size limit and memory charge cover gzip bodies only as they arrived. So the bodies are counted
    // again here. Once one has grown, `inflated` has the charge for those that have, and the request's size.
    let (mut inflated, mut body_bytes) = (None, 0);
    let bytes_max = call.cluster.settings.broker.message_bytes_max();
    for message in &request.messages {
        if message.topic != first.topic {
            return refuse(Code::MessageCorrupted, "the messages of one request must have the same topic");
        }
        let sent_bytes = message.body.len();
        let message = Incoming::read(message, topic, call.caller.peer.address, &*call.cluster.settings.broker)?;
        body_bytes += message.body.len();
        if body_bytes > bytes_max + REQUEST_BYTES_MAX {
            return Err(too_large(bytes_max));
        }
        if message.body.len() > sent_bytes {
            let budget = &call.cluster.budgets.requests;
            let (charge, request_bytes) = inflated.get_or_insert_with(|| (budget.charge(0), request.encoded_len()));
            charge.add(message.body.len());
            budget.check(*request_bytes + body_bytes)?;
        }
        all.push(message);
    }
    let mut route = match call.cluster.route(topic).await {
        Ok(route) => route,
        Err(fault) => Box::pin(new_topic::create(call, topic, &all, fault)).await?,
    };
    for message in &all {
        let check = |route: &Route| check_type(call, topic, route, message.kind);
        if check(&route).is_err() {
            route = Box::pin(call.cluster.checked_route(topic, check)).await?;
        }
        if message.kind == MessageType::Lite {
            lite::check_enabled(call, &route)?;
        }
    }
    let client = call.client()?;
    if all.iter().any(|message| message.kind == MessageType::Transaction) {
        Box::pin(session::register_producer_topic(&client, topic)).await;
    }
    let entries = each(all.iter().map(|message| send_one(call, &client, topic, &route, message))).await;
    Ok(Reply::of(overall(entries.iter().map(|entry| &entry.status)), |status| SendMessageResponse { status, entries }))
}

/// Chooses the queue. A sharding key fixes it, and deduplication fixes the broker group (`cluster/home_group.rs`). Any
/// other message goes to the next queue, on a broker that has not just failed if there is one.
fn target_of<'a>(call: &Call, route: &'a Route, message: &Incoming<'_>) -> Outcome<Target<'a>> {
    let is_avoided = |address: &str| call.cluster.is_avoided(address);
    match (message.sharding_key, route.home_name(&message.properties, message.id)) {
        (Some(key), _) => route.queue_of(key),
        (None, Some(name)) => route.home_queue(name, is_avoided),
        (None, None) => route.next_queue(|address| !is_avoided(address)).or_else(|_| route.next_queue(|_| true)),
    }
}

/// Sends one message. If any broker will do, it is retried on another when the first is unreachable. If no broker can
/// accept the message, waits for a failover, until `await_failover` gives up.
///
/// Only a fault with `is_unsent` is retried: the message is then known not to be stored, so no duplicate can result.
async fn send_one(call: &Call, client: &Client, topic: &str, route: &Route, message: &Incoming<'_>) -> SendResultEntry {
    let is_broker_fixed = message.sharding_key.is_some() || route.home_name(&message.properties, message.id).is_some();
    let mut tries_before_waiting = if is_broker_fixed { 1 } else { route.groups.len() };
    let mut waiting_since = None;
    let mut newer_route: Option<Arc<Route>> = None;
    let traced = trace::Send::begin(call, topic, message);
    let fault = loop {
        let route = newer_route.as_deref().unwrap_or(route);
        let stored = match target_of(call, route, message).inspect_err(|_| call.cluster.invalidate_route(topic)) {
            Ok(target) => store(call, client, topic, &target, message)
                .await
                .inspect(|_| route.end_outage(target.broker))
                .and_then(|stored| entry_of(&stored, &target, message, traced.as_ref())),
            Err(fault) => Err(Fault { is_unsent: fault.is_unsent || route.lacks_master(), ..fault }),
        };
        match stored {
            Ok(entry) => return entry,
            Err(fault) if fault.is_unsent && tries_before_waiting > 1 => tries_before_waiting -= 1,
            Err(fault) if fault.is_unsent => {
                let since = *waiting_since.get_or_insert_with(Instant::now);
                newer_route = Box::pin(call.cluster.await_failover(topic, since, call.timeout())).await;
                if newer_route.is_none() {
                    break fault;
                }
            }
            Err(fault) => break fault,
        }
    };
    if let Some(traced) = traced {
        traced.end(None);
    }
    SendResultEntry { status: Some(fault.into()), message_id: message.id.to_owned(), ..SendResultEntry::default() }
}

fn store<'a>(
    call: &Call,
    client: &'a Client,
    topic: &'a str,
    target: &Target<'a>,
    message: &Incoming<'_>,
) -> impl Future<Output = Outcome<Frame>> + use<'a> {
    let header = SendMessage {
        producer_group: topic,
        topic,
        // Name the topic as its own auto-creation template, so that a stale cached route cannot recreate a deleted
        // topic without its type.
        default_topic: topic,
        default_topic_queue_nums: 4,
        queue_id: target.queue,
        sys_flag: message.sys_flag(),
        born_timestamp_ms: message.born_ms,
        flag: 0,
        properties: &message.properties,
        reconsume_times: 0,
        unit_mode: false,
        max_reconsume_times: None,
        batch: false,
        broker_name: Some(target.broker),
    };
    let ext = header.ext(request::SEND_MESSAGE_V2);
    let request = Request { body: &message.body, ..Request::new(request::SEND_MESSAGE_V2, &ext, call.timeout()) };
    client.ask_ok(topic, target.address, request)
}

fn entry_of(
    stored: &Frame,
    target: &Target<'_>,
    message: &Incoming<'_>,
    traced: Option<&trace::Send<'_>>,
) -> Outcome<SendResultEntry> {
    let offset = stored.number("queueOffset")?;
    // A resend that was recognised by its key gets the id under which consumers see the message.
    let id = stored.head.get("duplicate").and_then(|_| stored.head.get("transactionId")).unwrap_or(message.id);
    let transaction_id = match message.kind {
        MessageType::Transaction => {
            let place = stored.head.get("msgId").and_then(message::parse_offset_id);
            let (_, log_offset) = place.ok_or_else(|| Fault::internal("the broker's response has no msgId"))?;
            TransactionId { half_offset: offset, log_offset: log_offset as i64, broker: target.broker }.to_string()
        }
        _ => id.to_owned(),
    };
    if let Some(traced) = traced {
        let offset_id = stored.head.get("msgId").unwrap_or_default();
        traced.end(Some(trace::Stored { id, address: target.address, offset_id }));
    }
    let recall_handle = stored.head.get("recallHandle").unwrap_or_default().to_owned();
    Ok(SendResultEntry { status: Some(Status::ok()), message_id: id.to_owned(), transaction_id, offset, recall_handle })
}

/// Commits or rolls back a transaction. Responds only after the broker has stored the outcome.
pub(crate) async fn end_transaction(call: &Call, request: EndTransactionRequest) -> Outcome<Reply> {
    let topic = check::topic(&request.topic)?;
    call.caller.may_use(topic, Actions::PUB)?;
    let Some(id) = TransactionId::parse(&request.transaction_id) else {
        return refuse(Code::InvalidTransactionId, "transaction_id is not one that a send or a check has given");
    };
    let commit_or_rollback = match request.resolution() {
        TransactionResolution::Commit => sys_flag::TRANSACTION_COMMIT,
        TransactionResolution::Rollback => sys_flag::TRANSACTION_ROLLBACK,
        // The outcome is still unknown; the broker will check the transaction again.
        TransactionResolution::Unspecified => return Ok(Reply::ok()),
    };
    let header = EndTransaction {
        producer_group: topic,
        tran_state_table_offset: id.half_offset,
        commit_log_offset: id.log_offset,
        commit_or_rollback,
        from_transaction_check: request.source() == TransactionSource::ServerCheck,
        msg_id: &request.message_id,
        transaction_id: Some(&request.message_id),
        topic: Some(topic),
    };
    let ext = header.ext();
    call.client()?.ask_master(topic, id.broker, Request::new(request::END_TRANSACTION, &ext, call.timeout())).await?;
    trace::transaction_ended(call, topic, id.broker, &request);
    Ok(Reply::ok())
}

pub(crate) async fn recall_message(call: &Call, request: RecallMessageRequest) -> Outcome<Reply> {
    let topic = check::topic(&request.topic)?;
    call.caller.may_use(topic, Actions::PUB)?;
    call.cluster.checked_route(topic, |route| check_type(call, topic, route, MessageType::Delay)).await?;
    let named = recall::parse(&request.recall_handle).ok_or_else(|| Fault::internal("recall_handle is invalid"))?;
    let header = RecallMessage { producer_group: Some(topic), topic, recall_handle: &request.recall_handle };
    let ext = header.ext();
    let request = Request::new(request::RECALL_MESSAGE, &ext, call.timeout());
    let recalled = call.client()?.ask_master(topic, &named.broker_name, request).await;
    trace::recalled(call, topic, &named.uniq_key, recalled.is_ok());
    recalled?;
    Ok(Reply::of(Status::ok(), |status| RecallMessageResponse { status, message_id: named.uniq_key }))
}
