//! Requests about clients and their groups: heartbeats, unregistration, member lists, subscription validation and
//! connection lists. Runs on the control shard.
//!
//! A heartbeat registers a client in all of its producer and consumer groups. One of version 2 has a *fingerprint* of
//! the subscriptions, and may leave them out (`without_sub`); the response says if the broker needs them again.
//! A *strict* group refuses a member whose subscriptions differ from the group's.
use crate::control::{self, members};
use crate::delivery::transaction::senders;
use crate::handlers::Services;
use crate::handlers::request::{Answer, Request};
use crate::handlers::untaken_resets;
use serde::de::DeserializeOwned;
use std::sync::Arc;
use tracing::warn;
use uringmq_broker_rules::metadata::clients::Beat;
use uringmq_broker_rules::metadata::{ranges, topics};
use uringmq_broker_shard::Shard;
use uringmq_broker_shard::base::error::BrokerError;
use uringmq_proto::body::heartbeat::{CheckClientRequest, ConsumeType, ConsumerData, EXPRESSION_SQL92, HeartbeatData};
use uringmq_proto::body::stats::{ConsumerConnection, ConsumerIdList, ProducerConnection, ProducerTable};
use uringmq_proto::codes::response as code;
use uringmq_proto::command::Response;
use uringmq_proto::headers::Header;
use uringmq_proto::headers::client::{ConsumerGroupOnly, ProducerGroupOnly, UnregisterClient};
use uringmq_proto::{fastjson, names};

/// Parses the request body, which must be a JSON object.
pub(crate) fn body<T: DeserializeOwned>(req: &Request<'_>) -> Result<T, BrokerError> {
    uringmq_proto::body::parse_request(req.cmd.body)
        .map_err(|e| BrokerError::refused(code::SYSTEM_ERROR, e.to_string()))
}

/// Fails if `text`, the value of the JSON body field `member`, is blank.
pub(crate) fn not_blank(member: &str, text: &str) -> Result<(), BrokerError> {
    if text.trim().is_empty() {
        Err(BrokerError::refused(code::SYSTEM_ERROR, format!("the request body's {member} is blank")))
    } else {
        Ok(())
    }
}

/// Returns a success response with `value` as its JSON body.
pub(crate) fn json_answer<T: serde::Serialize>(value: &T) -> Answer {
    Response::ok().body(fastjson::to_vec(value)).into()
}

/// The changes accumulated while processing one heartbeat.
#[derive(Default)]
struct Changes {
    /// The retry topics that were created or changed.
    topics: Vec<Arc<str>>,
    /// The groups that the other shards must get again.
    groups: Vec<Arc<str>>,
    /// The groups whose members must be told to share out their queues again.
    notify: Vec<Arc<str>>,
    /// Whether the client must send its subscriptions with its next heartbeat.
    send_all: bool,
    /// The error to return if a limit prevented part of the heartbeat from being registered.
    refused: Option<BrokerError>,
}

/// Handles `HEART_BEAT`. The response waits for neither the disk nor the NameServers, so an unresponsive NameServer
/// cannot delay it.
pub(crate) fn heart_beat(services: &'static Services, req: &Request<'_>) -> Result<Answer, BrokerError> {
    let shard = &services.shard;
    let data: HeartbeatData = body(req)?;
    not_blank("clientID", &data.client_id)?;
    ranges::check_length("clientID", &data.client_id)?;
    let beat = Beat {
        client_id: &data.client_id,
        conn: req.origin.conn,
        peer: req.origin.peer,
        language: req.origin.language,
        version: req.origin.version,
        fingerprint: data.heartbeat_fingerprint,
        without_sub: data.heartbeat_fingerprint != 0 && data.without_sub,
    };
    services.access.note_client(req.origin.conn, &data.client_id, || req.sender());
    let reject_pulling = shard.config.borrow().reject_pull_consumer;
    let mut changes = Changes::default();
    for consumer in &data.consumer_data_set {
        if !(reject_pulling && consumer.consume_type == ConsumeType::Actively) {
            // A heartbeat that a slave forwards, or that is replayed after a change of role, is one-way.
            let is_direct = !req.origin.oneway;
            if let Err(refusal) = register_consumer(services, &beat, consumer, is_direct, &mut changes) {
                changes.refused = Some(refusal);
            }
        }
    }
    let control = services.control.local();
    for producer in data.producer_data_set.iter().filter(|producer| !producer.group_name.trim().is_empty()) {
        if let Err(refusal) = control.clients.register_producer(&beat, &producer.group_name) {
            changes.refused = Some(refusal);
        }
    }
    if !data.producer_data_set.is_empty() {
        senders::note_client(services.transactions, beat.conn, beat.client_id);
    }
    if !changes.topics.is_empty() {
        // The save and the registration go on in the background.
        let _ = control.topics_changed(&changes.topics);
    }
    if !changes.groups.is_empty() {
        control.publish_groups(&changes.groups);
    }
    changes.notify.iter().for_each(|group| members::notify_members(control, group, members::Cause::Request));
    if let Some(refusal) = changes.refused {
        return Err(refusal);
    }
    check_admitted(shard, &beat, &data.consumer_data_set)?;
    let sub_change = beat.fingerprint == 0 || changes.send_all;
    Ok(Response::ok().with("IS_SUPPORT_HEART_BEAT_V2", true).with("IS_SUB_CHANGE", sub_change).into())
}

/// Fails if strict groups refuse all consumers of a heartbeat. An error would disturb a client's other groups, so such a
/// client learns of a refusal only when it pulls or pops.
fn check_admitted(shard: &Shard, beat: &Beat<'_>, consumers: &[ConsumerData]) -> Result<(), BrokerError> {
    let groups = consumers.iter().map(|consumer| &consumer.group_name);
    // This is `None` as soon as one group does not refuse.
    let refusals: Option<Vec<_>> =
        groups.map(|group| shard.rosters.get(group)?.member_refusal(group, beat.conn)).collect();
    match refusals.and_then(|mut remarks| remarks.pop()) {
        Some(remark) => Err(BrokerError::refused(code::NO_PERMISSION, remark)),
        None => Ok(()),
    }
}

fn ensure_retry_topic(
    services: &Services,
    beat: &Beat<'_>,
    consumer: &ConsumerData,
    queues: i32,
    changes: &mut Changes,
) {
    let control = services.control.local();
    let ordered = |topic: &str| control.topics.borrow().get(topic).is_some_and(|topic| topic.config.order);
    // A heartbeat without subscriptions names no topics, so it leaves the retry topic's order flag unchanged.
    let order = (!beat.without_sub).then(|| consumer.subscription_data_set.iter().any(|sub| ordered(&sub.topic)));
    let flag = if consumer.unit_mode { topics::UNIT_SUB } else { 0 };
    let retry_topic = names::retry_topic(&consumer.group_name);
    if control::making::is_purging(control, &retry_topic) {
        return; // the next heartbeat or retry creates it
    }
    let new =
        control.topics.borrow().get(&retry_topic).is_none().then_some((retry_topic.as_str(), queues.max(1) as u64));
    let allowed = ranges::check_topic_count(&services.shard.config.borrow(), &control.topics.borrow(), new);
    match allowed.map(|()| control.topics.ensure(&retry_topic, queues, flag, order)) {
        Ok(Ok((topic, has_changed))) => {
            if has_changed {
                changes.topics.push(topic.name.clone());
            }
        }
        Ok(Err(e)) => warn!(group = consumer.group_name, error = %e, "failed to create retry topic"),
        Err(e) => changes.refused = Some(e.into()),
    }
}

/// Registers one consumer of a heartbeat. An unknown group that cannot be auto-created is skipped. `is_direct` means
/// that the client itself has just sent it. Only such heartbeats can show that two connections share a client id.
fn register_consumer(
    services: &'static Services,
    beat: &Beat<'_>,
    consumer: &ConsumerData,
    is_direct: bool,
    changes: &mut Changes,
) -> Result<(), BrokerError> {
    let control = services.control.local();
    let group = consumer.group_name.as_str();
    for subscription in &consumer.subscription_data_set {
        ranges::check_length("a subscription's topic", &subscription.topic)?;
    }
    let Some(config) = control::try_ensure_group(control, group)? else { return Ok(()) };
    ensure_retry_topic(services, beat, consumer, config.retry_queue_nums, changes);
    let outcome = control.clients.register_consumer(beat, consumer)?;
    let shares_id = is_direct && control.clients.record_direct_beat(group, beat.conn);
    if !beat.without_sub {
        control.filters.update(consumer);
    }
    changes.send_all |= outcome.send_all;
    if outcome.visible || shares_id {
        changes.groups.push(group.into());
    }
    if outcome.notify {
        untaken_resets::remind_lock_holders(services, group);
        changes.notify.push(group.into());
    }
    Ok(())
}

/// Handles `UNREGISTER_CLIENT`. Succeeds even if the client is not registered.
pub(crate) fn unregister_client(services: &Services, req: &Request<'_>) -> Result<Answer, BrokerError> {
    let h = UnregisterClient::decode(req.cmd)?;
    let control = services.control.local();
    if let Some(group) = h.producer_group {
        control.clients.leave_producer(req.origin.conn, group);
    }
    if let Some(group) = h.consumer_group {
        let left = control.clients.leave_consumer(req.origin.conn, group);
        members::members_left(control, left.as_slice(), members::Cause::Request);
        members::stop_awaiting(control, group, h.client_id);
    }
    Ok(Response::ok().into())
}

/// Handles `GET_CONSUMER_LIST_BY_GROUP`.
pub(crate) fn consumer_list(services: &Services, req: &Request<'_>) -> Result<Answer, BrokerError> {
    let h = ConsumerGroupOnly::decode(req.cmd)?;
    let Some(consumer_id_list) = members::sharing_ids(services.control.local(), h.consumer_group) else {
        let remark = format!("no consumer for this group, {}", h.consumer_group);
        return Err(BrokerError::refused(code::SYSTEM_ERROR, remark));
    };
    Ok(json_answer(&ConsumerIdList { consumer_id_list }))
}

/// Handles `CHECK_CLIENT_CONFIG`. Tag filters always pass. An SQL92 filter needs `enablePropertyFilter` and must
/// compile.
pub(crate) fn check_client_config(services: &Services, req: &Request<'_>) -> Result<Answer, BrokerError> {
    let request: CheckClientRequest = body(req)?;
    let Some(sub) = request.subscription_data.filter(|sub| !sub.is_tag()) else { return Ok(Response::ok().into()) };
    let kind = &sub.expression_type;
    if !services.shard.config.borrow().property_filter {
        let remark = format!("The broker does not support consumer to filter message by {kind}");
        return Err(BrokerError::refused(code::SYSTEM_ERROR, remark));
    }
    let compiled = if kind == EXPRESSION_SQL92 {
        services.shard.filters.get(&sub.sub_string).map_err(|e| e.to_string())
    } else {
        Err(format!("the expression type {kind} is unknown"))
    };
    compiled.map_err(|remark| BrokerError::refused(code::SUBSCRIPTION_PARSE_FAILED, remark))?;
    Ok(Response::ok().into())
}

/// Handles `GET_CONSUMER_CONNECTION_LIST`.
pub(crate) fn consumer_connections(services: &Services, req: &Request<'_>) -> Result<Answer, BrokerError> {
    let h = ConsumerGroupOnly::decode(req.cmd)?;
    let clients = services.control.local().clients.borrow();
    let Some(group) = clients.group(h.consumer_group) else {
        let remark = format!("the consumer group[{}] not online", h.consumer_group);
        return Err(BrokerError::refused(code::CONSUMER_NOT_ONLINE, remark));
    };
    Ok(json_answer(&ConsumerConnection {
        connection_set: group.members().map(|client| client.connection()).collect(),
        consume_from_where: group.from_where,
        consume_type: group.consume_type,
        message_model: group.model,
        subscription_table: group.subscriptions.clone(),
    }))
}

/// Handles `GET_PRODUCER_CONNECTION_LIST`.
pub(crate) fn producer_connections(services: &Services, req: &Request<'_>) -> Result<Answer, BrokerError> {
    let h = ProducerGroupOnly::decode(req.cmd)?;
    let clients = services.control.local().clients.borrow();
    let Some(members) = clients.producers(h.producer_group) else {
        let remark = format!("the producer group[{}] not exist", h.producer_group);
        return Err(BrokerError::refused(code::SYSTEM_ERROR, remark));
    };
    Ok(json_answer(&ProducerConnection { connection_set: members.map(|client| client.connection()).collect() }))
}

/// Handles `GET_ALL_PRODUCER_INFO`.
pub(crate) fn all_producers(services: &Services, _: &Request<'_>) -> Result<Answer, BrokerError> {
    let mut data = services.control.local().clients.borrow().producer_infos();
    let skew_ms = services.shard.skew_ms();
    data.values_mut().flatten().for_each(|producer| producer.last_update_timestamp += skew_ms);
    Ok(json_answer(&ProducerTable { data }))
}
