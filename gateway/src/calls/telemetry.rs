//! Handles `Telemetry`, the stream on which a client sends its settings and receives the server's settings and broker
//! commands.
use super::{Call, keepalive, receive, retries, session};
use crate::api::{
    ClientType, Code, Command, Duration, ExponentialBackoff, Metric, PubSub, Publishing, RetryPolicy, Settings, Status,
    Strategy, Subscription, TelemetryCommand,
};
use crate::base::check;
use crate::base::fault::{Outcome, refuse};
use crate::base::namespace;
use crate::clients::client::commands::{self, Announced, Stream};
use crate::clients::client::prefetch::FULL_BATCH;
use crate::clients::client::{Client, Role};
use crate::clients::quirks::Quirks;
use crate::cluster::group::Group;
use futures_util::future::join_all;
use prost::Message as _;
use std::sync::{Arc, Weak};
use uringmq_security::acl::Actions;

/// The pauses before the copies of the settings, for a client that may have missed them.
const REPEAT_PAUSES_MS: [u64; 5] = [100, 400, 1500, 6000, 24_000];

/// The server side of one open telemetry stream.
pub(crate) struct Telemetry {
    call: Call,
    stream: Stream,
    client: Weak<Client>,
}

impl Drop for Telemetry {
    fn drop(&mut self) {
        if let Some(client) = self.client.upgrade().filter(|client| client.commands.detach(&self.stream)) {
            session::leave_producer_groups(&client);
        }
    }
}

impl Telemetry {
    pub(crate) fn new(call: Call, stream: Stream) -> Self {
        Telemetry { call, stream, client: Weak::new() }
    }

    pub(crate) async fn handle(&mut self, received: TelemetryCommand) -> Outcome<()> {
        let nonce = match received.command {
            Some(Command::Settings(settings)) => return Box::pin(self.apply_settings(*settings)).await,
            Some(Command::ThreadStackTrace(ref trace)) => trace.nonce.clone(),
            Some(Command::VerifyMessageResult(ref result)) => result.nonce.clone(),
            _ => return Ok(()),
        };
        if let Some(client) = self.client.upgrade() {
            client.commands.deliver_reply(&nonce, received);
        }
        Ok(())
    }

    async fn apply_settings(&mut self, mut settings: Settings) -> Outcome<()> {
        let call = &self.call;
        call.qualify(&mut settings)?;
        call.caller.check_unchanged(&call.cluster.settings.users)?;
        let role = role_of(call, &settings)?;
        match &mut settings.pub_sub {
            Some(PubSub::Subscription(subscription)) => {
                let group = group_of(call, &role).await?;
                settings.backoff_policy = Some(retries::policy_for(Quirks::of(call.caller.language), &group));
                complete_consumer(subscription, &group, has_ordered_topic(call, &role).await);
            }
            Some(PubSub::Publishing(publishing)) => settings.backoff_policy = Some(complete_producer(call, publishing)),
            None => return refuse(Code::BadRequest, "the settings have neither publishing nor subscription"),
        }
        settings.metric = Some(Metric::default());
        let client = call.client()?;
        // Some clients fail on a command that arrives before the settings, so attach the stream only after the settings
        // are sent.
        session::register(&client, &role).await?;
        let role = session::replace_role(&client, role);
        let budget = &call.cluster.budgets.responses;
        budget.check(0)?;
        let is_first_on_stream = self.client.strong_count() == 0;
        if is_first_on_stream {
            keepalive::start(call, &settings, &self.stream);
        }
        namespace::restore(&mut settings);
        let has_several_topics = role.published.len() + role.subscriptions.len() > 1;
        if is_first_on_stream && has_several_topics && Quirks::of(client.language).misses_early_settings {
            self.repeat(settings.clone());
        }
        let announced = role.group.as_deref().map(|group| Announced::new(group, &settings));
        commands::send(&self.stream, budget, Status::ok(), Some(Command::Settings(Box::new(settings))))?;
        client.commands.set_announced(announced);
        client.commands.attach(self.stream.clone(), call.caller.peer.clone());
        self.client = Arc::downgrade(&client);
        // Register again, because a producer joins its groups only once its stream is attached.
        if !role.published.is_empty() {
            session::register(&client, &role).await?;
        }
        Ok(())
    }

    /// Sends the settings again a few times, so that one copy arrives after the client has got all its routes.
    fn repeat(&self, settings: Settings) {
        // The stream ends when its last strong sender is dropped.
        let stream = self.stream.downgrade();
        let budgets = self.call.cluster.budgets.clone();
        let charge = budgets.held.charge(settings.encoded_len());
        tokio::spawn(async move {
            let _charge = charge;
            for pause_ms in REPEAT_PAUSES_MS {
                tokio::time::sleep(std::time::Duration::from_millis(pause_ms)).await;
                let Some(stream) = stream.upgrade() else { return };
                let command = Command::Settings(Box::new(settings.clone()));
                // This fails only if the stream's queue is full, and the next copy then takes its place.
                let _ = commands::send(&stream, &budgets.responses, Status::ok(), Some(command));
            }
        });
    }
}

/// Sends a consumer its settings again if its group's retry policy has changed.
pub(super) fn update_policy(client: &Client, group: &Group) {
    commands::announce_policy(client, retries::policy_for(Quirks::of(client.language), group));
}

fn role_of(call: &Call, settings: &Settings) -> Outcome<Role> {
    call.cluster.budgets.held.check(0)?;
    let kind = settings.client_type();
    let mut role = Role::empty(kind, None, &call.cluster);
    match &settings.pub_sub {
        Some(PubSub::Publishing(publishing)) => {
            role.kind = ClientType::Producer;
            for topic in &publishing.topics {
                let topic = check::topic(&Some(topic.clone()))?.to_owned();
                call.caller.may_use(&topic, Actions::PUB)?;
                role.published.insert(topic);
            }
        }
        Some(PubSub::Subscription(subscription)) => {
            if matches!(kind, ClientType::Unspecified | ClientType::Producer | ClientType::PullConsumer) {
                return refuse(
                    Code::UnrecognizedClientType,
                    format!("client_type {kind:?} cannot have a subscription"),
                );
            }
            let group = check::group(&subscription.group)?;
            call.caller.may_join(group)?;
            for entry in &subscription.subscriptions {
                let topic = check::topic(&entry.topic)?;
                call.caller.may_use(topic, Actions::SUB)?;
                role.subscriptions.push(check::subscription(topic, &entry.expression)?);
            }
            role.group = Some(group.to_owned());
        }
        None => {}
    }
    if role.published.len() + role.subscriptions.len() > session::TOPICS_MAX {
        return refuse(Code::BadRequest, format!("the settings have more than {} topics", session::TOPICS_MAX));
    }
    role.charge.add(session::role_bytes(&role));
    Ok(role)
}

/// Fetches the consumer group's configuration from a master of the first subscribed topic, or else from the local
/// broker. Fails if the group's lite topic binding does not match the client.
async fn group_of(call: &Call, role: &Role) -> Outcome<Arc<Group>> {
    let name = role.group.as_deref().unwrap_or_default();
    let first = role.subscriptions.first();
    let route = match first {
        Some(first) => call.cluster.route_or_planned(&first.topic).await.ok(),
        None => None,
    };
    let masters = route.iter().flat_map(|route| route.masters()).map(|(_, address)| address);
    let own = &call.cluster.settings.address;
    let address = masters.min_by_key(|address| (address != own, call.cluster.is_avoided(address))).unwrap_or(own);
    let group = call.cluster.refreshed_group(address, name).await?;
    match (&group.lite_parent, role.is_lite()) {
        (None, true) => {
            refuse(Code::IllegalConsumerGroup, format!("a lite consumer's group needs lite.bind.topic: {name}"))
        }
        (Some(_), false) => refuse(
            Code::IllegalConsumerGroup,
            format!("the group {name} has lite.bind.topic, and needs a lite consumer"),
        ),
        (Some(parent), true) if first.is_some_and(|first| first.topic != *parent) => {
            refuse(Code::IllegalTopic, format!("the group {name} is bound to the topic {parent}"))
        }
        _ => Ok(group),
    }
}

async fn has_ordered_topic(call: &Call, role: &Role) -> bool {
    let routes = join_all(role.subscriptions.iter().map(|data| Box::pin(call.cluster.route(&data.topic)))).await;
    routes.iter().flatten().any(|route| route.is_ordered)
}

/// A client works in order on all its topics or on none.
fn complete_consumer(subscription: &mut Subscription, group: &Group, has_ordered_topic: bool) {
    subscription.fifo = Some(group.is_ordered(has_ordered_topic));
    subscription.receive_batch_size = Some(FULL_BATCH);
    subscription.long_polling_timeout = Some(Duration::of_ms(receive::POLL_MS_MAX));
    subscription.lite_subscription_quota = Some(group.lite_quota);
    subscription.max_lite_topic_size = Some(check::LITE_TOPIC_BYTES_MAX as i32);
}

/// Fills in the server's publishing settings, and returns the producer's retry policy for sends.
fn complete_producer(call: &Call, publishing: &mut Publishing) -> RetryPolicy {
    let settings = &call.cluster.settings;
    publishing.max_body_size = settings.broker.message_bytes_max() as i32;
    publishing.validate_message_type = settings.checks_message_type;
    let backoff =
        ExponentialBackoff { initial: Some(Duration::of_ms(10)), max: Some(Duration::of_ms(1000)), multiplier: 2.0 };
    RetryPolicy { max_attempts: 3, strategy: Some(Strategy::ExponentialBackoff(backoff)) }
}
