//! Creates the topic of a first send, with the type of its messages. `cluster/template.rs` chooses the broker group.
//!
//! Clients query a topic's route before they send, and check a message's type against it. The query does not show who
//! asks, or why. So it creates nothing, and gets a *planned* route that takes every type.
use super::{Call, lite};
use crate::api::{Code, MessageType};
use crate::base::fault::{Fault, Outcome, refuse};
use crate::base::incoming::Incoming;
use crate::clients::quirks::Quirks;
use crate::cluster::link::Request;
use crate::cluster::route::{Route, type_name};
use crate::cluster::template::{NEW_TOPIC_QUEUES, Placement};
use std::sync::Arc;
use std::time::Instant;
use uringmq_proto::codes::request;
use uringmq_proto::headers::topic::CreateTopicForSend;
use uringmq_proto::names::AUTO_CREATE_TOPIC;

/// The types that a route lists besides those that all clients know.
pub(super) fn further_types(call: &Call, route: &Route) -> Vec<MessageType> {
    if route.is_planned && call.caller.release >= Quirks::of(call.caller.language).all_types_from {
        vec![MessageType::Lite, MessageType::Priority]
    } else {
        Vec::new()
    }
}

/// Creates the topic of `messages`, of which there is at least one, and returns its route. `failure` is the error of
/// the topic's lookup, and is returned unless the topic is missing and can be created.
///
/// The topic may get another type than these messages have, from a send that comes first.
pub(super) async fn create(call: &Call, topic: &str, messages: &[Incoming<'_>], failure: Fault) -> Outcome<Arc<Route>> {
    let since = Instant::now();
    loop {
        let fault = match try_create(call, topic, messages, failure.clone()).await {
            Err(fault) if fault.is_unsent => fault,
            outcome => return outcome,
        };
        call.cluster.await_failover(AUTO_CREATE_TOPIC, since, call.timeout()).await.ok_or(fault)?;
        // Another send may have created the topic meanwhile, on a broker group that this one would not choose.
        if let Ok(route) = call.cluster.route(topic).await {
            return Ok(route);
        }
    }
}

async fn try_create(call: &Call, topic: &str, messages: &[Incoming<'_>], failure: Fault) -> Outcome<Arc<Route>> {
    let kind = messages[0].kind;
    let is_keyed = messages.iter().any(|message| message.sharding_key.is_some());
    let placement = if is_keyed { Placement::FirstInRank } else { Placement::FirstWithMaster };
    let planned = call.cluster.planned_route(topic, placement, failure.clone()).await?;
    if call.cluster.settings.checks_message_type && messages.iter().any(|message| message.kind != kind) {
        let why = format!("the topic {topic} does not exist, and messages of several types cannot create it");
        return refuse(Code::MessagePropertyConflictWithType, why);
    }
    if kind == MessageType::Lite {
        lite::check_enabled(call, &planned)?;
    }
    let message_type = type_name(kind);
    let header = CreateTopicForSend { topic, queue_nums: NEW_TOPIC_QUEUES as i32, message_type: &message_type };
    let ext = header.ext();
    let request = Request::new(request::CREATE_TOPIC_FOR_SEND, &ext, call.timeout());
    let client = call.client()?;
    match client.ask_ok(topic, planned.next_queue(|_| true)?.address, request).await {
        Ok(_) => {}
        // Apache's broker, for example, cannot give the topic its type.
        Err(fault) if fault.code == Code::NotImplemented => return Err(failure),
        Err(fault) => return Err(fault),
    }
    // The broker responds once the NameServers within its reach have the topic. The gateway may reach others.
    call.cluster.route(topic).await.map_err(|fault| Fault { is_unsent: true, ..fault })
}
