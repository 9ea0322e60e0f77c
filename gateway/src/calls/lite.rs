//! Handles `SyncLiteSubscription`, which changes a client's lite topic subscriptions, and restores them on a broker
//! that has lost them.
use super::{Call, Reply};
use crate::api::{Code, LiteSubscriptionAction, OffsetType, SyncLiteSubscriptionRequest};
use crate::base::check;
use crate::base::fault::{Outcome, refuse};
use crate::clients::client::Client;
use crate::cluster::link::Request;
use crate::cluster::route::{ANY_BROKER, Route};
use futures_util::future::join_all;
use std::time::Duration;
use uringmq_proto::body::lite::{Action, OffsetOption, SubscriptionChange, SubscriptionChanges};
use uringmq_proto::codes::request;
use uringmq_proto::command::Value;
use uringmq_proto::fastjson;
use uringmq_proto::headers::lite::CAN_RESTORE;

/// How many lite topics a request may list beyond the quota. Clients enforce the quota themselves, but may exceed it
/// just after it is lowered.
const QUOTA_SLACK: usize = 300;
const RESTORE_MAX: Duration = Duration::from_secs(3);

/// Fails if the local broker hosts the topic but has light queues disabled, because it would store lite messages and
/// never deliver them. Other brokers' settings are not known here.
pub(crate) fn check_enabled(call: &Call, route: &Route) -> Outcome<()> {
    let settings = &call.cluster.settings;
    if !settings.broker.has_light_queues() && route.groups.iter().any(|group| group.name == settings.broker_name) {
        refuse(Code::Unsupported, "lite topics need enableLmq=true and enableMultiDispatch=true")
    } else {
        Ok(())
    }
}

pub(crate) async fn sync_subscription(call: &Call, request: SyncLiteSubscriptionRequest) -> Outcome<Reply> {
    let topic = check::topic(&request.topic)?;
    let name = check::group(&request.group)?;
    call.caller.may_consume(name, topic)?;
    request.lite_topic_set.iter().try_for_each(|lite| check::lite_topic(lite).map(drop))?;
    let route = call.cluster.route(topic).await?;
    check_enabled(call, &route)?;
    let address = route.readable(ANY_BROKER)?.address;
    let mut group = call.cluster.group(address, name).await?;
    if group.lite_parent.as_deref() != Some(topic) {
        group = call.cluster.refreshed_group(address, name).await?;
    }
    if group.lite_parent.as_deref() != Some(topic) {
        return refuse(Code::IllegalTopic, format!("the group {name} does not have lite.bind.topic={topic}"));
    }
    let count = request.lite_topic_set.len();
    let quota = group.lite_quota;
    if count > quota as usize + QUOTA_SLACK {
        let why = format!("lite_topic_set has {count} names, limit {quota} (lite.sub.client.quota)");
        return refuse(Code::LiteSubscriptionQuotaExceeded, why);
    }
    let action = match request.action() {
        LiteSubscriptionAction::PartialAdd => Action::PartialAdd,
        LiteSubscriptionAction::PartialRemove => Action::PartialRemove,
        LiteSubscriptionAction::CompleteAdd => Action::CompleteAdd,
        LiteSubscriptionAction::CompleteRemove => Action::CompleteRemove,
    };
    let offset_option = request.offset_option.and_then(|option| option.offset_type).map(|given| match given {
        OffsetType::Policy(policy) => OffsetOption::Policy(policy.into()),
        OffsetType::Offset(offset) => OffsetOption::Offset(offset),
        OffsetType::TailN(count) => OffsetOption::TailN(count),
        OffsetType::Timestamp(ms) => OffsetOption::Timestamp(ms),
    });
    let mut change =
        SubscriptionChange { lite_topic_set: request.lite_topic_set, offset_option, ..change_of(action, name, topic) };
    if action == Action::PartialAdd {
        call.cluster.budgets.held.check(0)?;
    }
    let client = call.client()?;
    client.lite_topics.begin_change(&mut change);
    send_to_brokers(&client, change.clone(), call.timeout()).await?;
    client.lite_topics.end_change(change);
    Ok(Reply::ok())
}

/// The field with which a pop asks the broker to report that it lacks the client's subscriptions.
pub(super) fn pop_field(client: &Client) -> Option<(&'static str, Value<'static>)> {
    client.lite_topics.are_known().then(|| (CAN_RESTORE, true.into()))
}

/// Sends the client's subscriptions to a broker that has responded to a pop with `SUBSCRIPTION_NOT_EXIST`.
pub(super) async fn restore(client: &Client, address: &str) -> Outcome<()> {
    let Some(change) = client.lite_topics.restoration() else { return Ok(()) };
    let topic = change.topic.clone();
    let body = body_of(client, change);
    let request = Request { body: &body, ..Request::new(request::LITE_SUBSCRIPTION_CTL, &[], RESTORE_MAX) };
    client.ask_ok(&topic, address, request).await.map(drop)
}

fn body_of(client: &Client, change: SubscriptionChange) -> Vec<u8> {
    let change = SubscriptionChange { client_id: client.id.clone(), ..change };
    fastjson::to_vec(&SubscriptionChanges { subscription_set: vec![change] })
}

pub(crate) fn change_of(action: Action, group: &str, topic: &str) -> SubscriptionChange {
    SubscriptionChange { action: Some(action), group: group.to_owned(), topic: topic.to_owned(), ..Default::default() }
}

pub(crate) async fn send_to_brokers(client: &Client, change: SubscriptionChange, timeout: Duration) -> Outcome<()> {
    let topic = change.topic.clone();
    let route = client.cluster.route(&topic).await?;
    let body = body_of(client, change);
    let request = || Request { body: &body, ..Request::new(request::LITE_SUBSCRIPTION_CTL, &[], timeout) };
    let sent = Vec::from_iter(route.masters().map(|(_, address)| client.ask_ok(&topic, address, request())));
    join_all(sent).await.into_iter().try_for_each(|outcome| outcome.map(drop))
}
