//! The gateway's state for one gRPC client.
mod acks;
pub(crate) mod commands;
mod expiry;
pub(crate) mod handle;
pub(crate) mod lite_topics;
pub(crate) mod prefetch;
mod presence;
pub(crate) mod receives;
pub(crate) mod renewal;

use super::caller::Caller;
use crate::api::{ClientType, now_ms};
use crate::base::budget::Charge;
use crate::base::fault::Outcome;
use crate::base::lock;
use crate::cluster::Cluster;
use crate::cluster::link::{Frame, Link, Listener, Request};
use crate::cluster::links::Links;
use crate::cluster::route::Route;
use acks::Acks;
use commands::Commands;
use futures_util::FutureExt;
use lite_topics::LiteTopics;
use prefetch::Prefetch;
use presence::Presence;
use receives::Receives;
use renewal::Renewals;
use serde_json::json;
use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex, OnceLock, Weak};
use std::time::Instant;
use uringmq_proto::body::heartbeat::{ConsumeType, SubscriptionData};
use uringmq_remoting::local::Party;
use uringmq_security::acl::User;

/// The estimated memory of one client, including a broker connection and a telemetry stream.
const BYTES: usize = 16 * 1024;

/// A client's type, group and topics, as declared in its settings or inferred from its calls.
pub(crate) struct Role {
    pub kind: ClientType,
    /// A producer's topics. Each topic name is also used as the producer group name on the brokers.
    pub published: BTreeSet<String>,
    /// The consumer group, or `None` for a producer.
    pub group: Option<String>,
    pub subscriptions: Vec<SubscriptionData>,
    pub charge: Charge,
}

impl Role {
    /// Creates a role without topics.
    pub(crate) fn empty(kind: ClientType, group: Option<String>, cluster: &Cluster) -> Self {
        Role {
            kind,
            published: BTreeSet::new(),
            group,
            subscriptions: Vec::new(),
            charge: cluster.budgets.held.charge(0),
        }
    }

    pub(crate) fn consume_type(&self) -> ConsumeType {
        if self.kind == ClientType::SimpleConsumer { ConsumeType::Actively } else { ConsumeType::Passively }
    }

    pub(crate) fn is_lite(&self) -> bool {
        matches!(self.kind, ClientType::LitePushConsumer | ClientType::LiteSimpleConsumer)
    }
}

pub(crate) struct Client {
    pub id: String,
    pub language: u8,
    pub cluster: Arc<Cluster>,
    pub links: Links,
    pub lite_topics: LiteTopics,
    pub prefetch: Prefetch,
    pub receives: Receives,
    pub renewals: Renewals,
    pub commands: Commands,
    acks: Acks,
    namespace: OnceLock<String>,
    /// When the gateway first saw the client, in ms since the epoch.
    created_ms: i64,
    role: Mutex<Option<Arc<Role>>>,
    /// The user who made the client's latest call. Broker requests are signed as this user.
    user: Mutex<Option<Arc<User>>>,
    presence: Mutex<Presence>,
    _charge: Charge,
}

impl Client {
    pub(crate) fn new(cluster: &Arc<Cluster>, caller: &Caller) -> Outcome<Arc<Self>> {
        let _charge = cluster.budgets.held.take(BYTES)?;
        Ok(Arc::new_cyclic(|this: &Weak<Client>| {
            let this = this.clone();
            let listener: Listener = Arc::new(move |link, frame| {
                if let Some(client) = this.upgrade() {
                    commands::forward(&client, link, frame);
                }
            });
            Client {
                id: caller.client_id.clone(),
                language: caller.language,
                links: Links::new(
                    &cluster.settings,
                    &cluster.budgets,
                    cluster.lost.subscribe(),
                    Party::Client(caller.peer.address),
                    Some(listener),
                ),
                cluster: cluster.clone(),
                lite_topics: LiteTopics::new(cluster.budgets.held.charge(0)),
                prefetch: Prefetch::default(),
                receives: Receives::default(),
                renewals: Renewals::default(),
                commands: Commands::default(),
                acks: Acks::default(),
                namespace: caller.namespace().map(|name| name.to_owned().into()).unwrap_or_default(),
                created_ms: now_ms(),
                role: Mutex::default(),
                user: Mutex::new(caller.user.clone()),
                presence: Mutex::new(Presence::new(&caller.peer)),
                _charge,
            }
        }))
    }

    pub(crate) fn record_call(&self, caller: &Caller) {
        lock(&self.user).clone_from(&caller.user);
        lock(&self.presence).record_call(&caller.peer);
        if let Some(namespace) = caller.namespace() {
            self.namespace.get_or_init(|| namespace.to_owned());
        }
    }

    /// The address of the latest call. Brokers know the client by the same IP address.
    pub(crate) fn address(&self) -> SocketAddr {
        lock(&self.presence).peer().address
    }

    /// Whether neither its latest call nor a telemetry stream has an open connection.
    pub(crate) fn is_disconnected(&self) -> bool {
        !self.commands.is_attached() && !lock(&self.presence).peer().is_in_use()
    }

    /// The namespace of the client's topics, or an empty text.
    pub(crate) fn namespace(&self) -> &str {
        self.namespace.get().map_or("", String::as_str)
    }

    /// The properties of a consumer's running info. `mqadmin consumerStatus` fails without its type and start time.
    pub(crate) fn running_properties(&self) -> serde_json::Value {
        json!({
            "protocol": "grpc",
            "PROP_CONSUME_TYPE": self.role().map_or(ConsumeType::Passively, |role| role.consume_type()),
            "PROP_CONSUMER_START_TIMESTAMP": self.created_ms.to_string(),
        })
    }

    /// Marks the client as a transactional producer. A warning is logged if it stays without a telemetry stream.
    pub(crate) fn expect_stream(&self) {
        lock(&self.presence).expect_stream();
    }

    /// Advances the client's timers. Must be called once per second.
    pub(crate) fn tick(&self) {
        self.prefetch.tick();
        let stream = self.commands.peer();
        lock(&self.presence).tick(&self.id, stream.as_deref());
    }

    pub(crate) fn is_gone(&self) -> bool {
        lock(&self.presence).is_gone()
    }

    pub(crate) fn user_name(&self) -> Option<String> {
        lock(&self.user).as_ref().map(|user| user.name().to_owned())
    }

    pub(crate) fn role(&self) -> Option<Arc<Role>> {
        lock(&self.role).clone()
    }

    pub(crate) fn set_role(&self, role: Arc<Role>) {
        *lock(&self.role) = Some(role);
    }

    /// Queues a request immediately, signed as this client's user. The future yields the response, whatever its code.
    pub(crate) fn ask(&self, address: &str, request: Request<'_>) -> impl Future<Output = Outcome<Frame>> + use<> {
        self.ask_on(self.links.to(address), request)
    }

    fn ask_on(&self, link: Arc<Link>, request: Request<'_>) -> impl Future<Output = Outcome<Frame>> + use<> {
        let user = lock(&self.user).clone();
        link.ask(request, user.as_deref().map(User::credentials))
    }

    /// Like `ask`, but fails on an error response. A failure may invalidate the cached route of `topic`.
    pub(crate) fn ask_ok<'a>(
        &'a self,
        topic: &'a str,
        address: &'a str,
        request: Request<'_>,
    ) -> impl Future<Output = Outcome<Frame>> + use<'a> {
        let check = move |asked: Outcome<Frame>| {
            asked.and_then(Frame::ok).inspect_err(|fault| self.cluster.record_fault(topic, address, fault))
        };
        self.ask(address, request).map(check)
    }

    /// Like `ask_ok`, but sends to the master of the broker group `broker`. If the master is unavailable, waits for a
    /// failover and retries. So it does if the connection closes before the response: these requests settle a message,
    /// and a repetition costs at most the second delivery that a failure would cost too.
    pub(crate) async fn ask_master(&self, topic: &str, broker: &str, request: Request<'_>) -> Outcome<Frame> {
        let since = Instant::now();
        let left = || request.timeout.saturating_sub(since.elapsed());
        let has_broker = |route: &Route| match route.master_of(broker) {
            Err(fault) if !fault.is_unsent => Err(fault),
            _ => Ok(()),
        };
        let mut route = self.cluster.checked_route(topic, has_broker).await?;
        loop {
            let asked =
                async { self.ask_ok(topic, route.master_of(broker)?, Request { timeout: left(), ..request }).await };
            match asked.await {
                Err(fault) if fault.is_unsent || fault.is_cut_off => {
                    route = Box::pin(self.cluster.await_failover(topic, since, left())).await.ok_or(fault)?
                }
                outcome => return outcome,
            }
        }
    }
}
