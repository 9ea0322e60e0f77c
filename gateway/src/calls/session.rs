//! Handles `Heartbeat` and `NotifyClientTermination`, and keeps a client registered with the brokers of its topics.
//!
//! A client's [`Role`] is its type, group and topics. The client declares it in the *settings* that it sends on its
//! *telemetry stream*, a call that stays open. The gateway forwards the brokers' transaction checks on that stream.
use super::{Call, Reply, lite};
use crate::api::{ClientType, Code, HeartbeatRequest, NotifyClientTerminationRequest};
use crate::base::fault::{Outcome, refuse};
use crate::clients::client::renewal;
use crate::clients::client::{Client, Role};
use crate::cluster::link::Request;
use futures_util::future::join_all;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tracing::debug;
use uringmq_proto::body::heartbeat::{ConsumerData, HeartbeatData, ProducerData, SubscriptionData};
use uringmq_proto::body::lite::Action;
use uringmq_proto::codes::request;
use uringmq_proto::fastjson;
use uringmq_proto::headers::client::UnregisterClient;

/// The timeout for broker requests. It is below the clients' 3 s timeout, because one unresponsive broker must not fail
/// a heartbeat, or the client would avoid this gateway.
const BROKER_MAX: Duration = Duration::from_millis(1500);
/// The maximum number of topics per client.
pub(crate) const TOPICS_MAX: usize = 4096;
/// The estimated memory per published or subscribed topic, excluding its filter.
const TOPIC_BYTES: usize = 512;

/// The estimated memory of a subscription's filter, from the length of its text.
pub(super) fn filter_bytes(subscription: &SubscriptionData) -> usize {
    16 * subscription.sub_string.len()
}

pub(crate) fn role_bytes(role: &Role) -> usize {
    let filters: usize = role.subscriptions.iter().map(filter_bytes).sum();
    (role.published.len() + role.subscriptions.len()) * TOPIC_BYTES + filters
}

pub(crate) async fn heartbeat(call: &Call, _: HeartbeatRequest) -> Outcome<Reply> {
    let client = call.client()?;
    let Some(role) = client.role() else {
        return refuse(Code::UnrecognizedClientType, "cannot find client settings for this client");
    };
    role.group.iter().try_for_each(|group| call.caller.may_join(group))?;
    register(&client, &role).await.map(|()| Reply::ok())
}

/// Sends a heartbeat to the masters of the client's topics. Fails only if a broker denies the user access, since an
/// unreachable master will get the next heartbeat.
pub(crate) async fn register(client: &Client, role: &Role) -> Outcome<()> {
    let topics = Vec::from_iter(role.published.iter().chain(role.subscriptions.iter().map(|data| &data.topic)));
    let routes = join_all(topics.iter().map(|topic| Box::pin(client.cluster.route_or_planned(topic)))).await;
    let mut masters = BTreeMap::new();
    for (topic, route) in topics.into_iter().zip(&routes) {
        masters.extend(route.iter().flat_map(|route| route.masters()).map(|(_, address)| (address, topic)));
    }
    let consumer = |group: &String| ConsumerData {
        consume_type: role.consume_type(),
        group_name: group.clone(),
        subscription_data_set: role.subscriptions.clone(),
        ..ConsumerData::default()
    };
    // Join producer groups only while a telemetry stream is open. Otherwise transaction checks would count towards the
    // broker's limit without reaching the client.
    let checked = if client.commands.is_attached() { Vec::from_iter(&role.published) } else { Vec::new() };
    let body = fastjson::to_vec(&HeartbeatData {
        client_id: client.id.clone(),
        consumer_data_set: role.group.iter().map(consumer).collect(),
        producer_data_set: checked.into_iter().map(|topic| ProducerData { group_name: topic.clone() }).collect(),
        heartbeat_fingerprint: 0,
        without_sub: false,
    });
    let request = || Request {
        body: &body,
        language: Some(client.language),
        ..Request::new(request::HEART_BEAT, &[], BROKER_MAX)
    };
    let beats = Vec::from_iter(masters.into_iter().map(|(address, topic)| client.ask_ok(topic, address, request())));
    for fault in join_all(beats).await.into_iter().filter_map(Result::err) {
        if fault.code == Code::Unauthorized {
            return Err(fault);
        }
        debug!(client = ?client.id, fault.message, "failed to forward a heartbeat to a broker");
    }
    Ok(())
}

/// Stops the transaction checks for a producer whose telemetry stream has ended.
pub(crate) fn leave_producer_groups(client: &Client) {
    let Some(role) = client.role() else { return };
    for address in client.links.addresses() {
        for topic in &role.published {
            let header = UnregisterClient { client_id: &client.id, producer_group: Some(topic), consumer_group: None };
            // `ask` queues the request immediately, so the future can be dropped. If the request fails, the membership
            // expires anyway.
            drop(client.ask(&address, Request::new(request::UNREGISTER_CLIENT, &header.ext(), BROKER_MAX)));
        }
    }
}

/// Replaces the client's role after new settings arrive. A producer keeps its earlier topics, because they may have
/// open transactions.
pub(crate) fn replace_role(client: &Client, mut role: Role) -> Arc<Role> {
    if role.group.is_none()
        && let Some(old) = client.role()
    {
        let kept = old.published.difference(&role.published).take(TOPICS_MAX - role.published.len());
        let kept = Vec::from_iter(kept.cloned());
        role.charge.add(kept.len() * TOPIC_BYTES);
        role.published.extend(kept);
    }
    let role = Arc::new(role);
    client.set_role(role.clone());
    role
}

/// Adds a topic that the client uses but did not list in its settings. Returns the new role, or `None` if the group
/// differs or the topic limit is reached. `role` has no topics, and its type counts only if the client has no role yet.
fn extend(client: &Client, mut role: Role, add: impl FnOnce(&mut Role)) -> Option<Arc<Role>> {
    if let Some(old) = client.role() {
        if old.group != role.group || old.published.len() + old.subscriptions.len() >= TOPICS_MAX {
            return None;
        }
        (role.kind, role.published, role.subscriptions) = (old.kind, old.published.clone(), old.subscriptions.clone());
    }
    add(&mut role);
    role.charge.add(role_bytes(&role));
    let role = Arc::new(role);
    client.set_role(role.clone());
    Some(role)
}

/// Registers the client as a producer of `topic`, so that it receives the topic's transaction checks.
pub(crate) async fn register_producer_topic(client: &Client, topic: &str) {
    client.expect_stream();
    if client.role().is_some_and(|role| role.published.contains(topic)) {
        return;
    }
    let empty = Role::empty(ClientType::Producer, None, &client.cluster);
    if let Some(role) = extend(client, empty, |role| _ = role.published.insert(topic.to_owned())) {
        let _ = register(client, &role).await; // The send that follows reports the same error.
    }
}

/// Registers the filter of a receive with the brokers, if it is new. Some clients list no topics in their settings,
/// and some do not resend their settings after a gateway restart or a change of their filter.
pub(crate) async fn subscribe(client: &Client, kind: ClientType, group: &str, filter: &SubscriptionData) {
    if client.role().is_some_and(|role| role.subscriptions.iter().any(|known| is_same_filter(known, filter))) {
        return;
    }
    let replace = |role: &mut Role| {
        role.subscriptions.retain(|known| known.topic != filter.topic);
        role.subscriptions.push(filter.clone());
    };
    if let Some(role) = extend(client, Role::empty(kind, Some(group.to_owned()), &client.cluster), replace) {
        let _ = Box::pin(register(client, &role)).await; // The pop that follows reports the same error.
    }
}

fn is_same_filter(one: &SubscriptionData, other: &SubscriptionData) -> bool {
    one.topic == other.topic && one.sub_string == other.sub_string && one.expression_type == other.expression_type
}

pub(crate) async fn notify_termination(call: &Call, _: NotifyClientTerminationRequest) -> Outcome<Reply> {
    if let Some(client) = call.clients.remove(&call.caller) {
        // Spawn a task, so that the cleanup completes even if the client does not wait.
        tokio::spawn(end(client)).await.expect("a panic ends the process");
    }
    Ok(Reply::ok())
}

/// Cleans up after a client that was removed from the client table. Closing its broker connections ends its group
/// memberships, and the pops that a broker has not ended on request.
pub(crate) async fn end(client: Arc<Client>) {
    client.receives.end().await;
    client.links.close();
    renewal::release_all(&client).await;
    if let Some(role) = client.role().filter(|role| role.is_lite()) {
        for (group, data) in role.group.iter().zip(&role.subscriptions) {
            let change = lite::change_of(Action::CompleteRemove, group, &data.topic);
            // On failure, the subscriptions expire anyway.
            let _ = lite::send_to_brokers(&client, change, BROKER_MAX).await;
        }
    }
    // The requests above have opened new connections.
    client.links.close();
}
