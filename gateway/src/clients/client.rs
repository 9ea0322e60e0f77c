//! What the gateway keeps of one client.
mod acks;
pub mod commands;
pub mod handle;
pub mod renewal;

use super::caller::Caller;
use crate::api::ClientType;
use crate::base::budget::Charge;
use crate::base::fault::Outcome;
use crate::base::lock;
use crate::base::peer::Peer;
use crate::cluster::Cluster;
use crate::cluster::link::{Frame, Listener, Request};
use crate::cluster::links::Links;
use acks::Acks;
use commands::Commands;
use futures_util::FutureExt;
use renewal::Renewals;
use std::collections::BTreeSet;
use std::sync::{Arc, Mutex, Weak};
use std::time::{Duration, Instant};
use uringmq_proto::body::heartbeat::SubscriptionData;
use uringmq_remoting::local::Party;
use uringmq_security::acl::User;

/// With a link and a telemetry stream.
const BYTES: usize = 16 * 1024;
/// Clients send a heartbeat every 10 or 30 s.
const SILENCE_MAX: Duration = Duration::from_secs(120);
/// Once its connection has closed, a client has so long to come back.
const RECONNECT_MAX: Duration = Duration::from_secs(10);

/// What a client's settings say that it does.
pub struct Role {
    pub kind: ClientType,
    /// The topics of a producer. For the brokers, each is also the name of a producer group.
    pub published: BTreeSet<String>,
    /// Of a consumer.
    pub group: Option<String>,
    pub subscriptions: Vec<SubscriptionData>,
    pub charge: Charge,
}

impl Role {
    /// Without topics.
    pub fn empty(kind: ClientType, group: Option<String>, cluster: &Cluster) -> Self {
        Role {
            kind,
            published: BTreeSet::new(),
            group,
            subscriptions: Vec::new(),
            charge: cluster.budgets.held.charge(0),
        }
    }

    pub fn is_lite(&self) -> bool {
        matches!(self.kind, ClientType::LitePushConsumer | ClientType::LiteSimpleConsumer)
    }
}

struct Contact {
    user: Option<Arc<User>>,
    peer: Arc<Peer>,
    heard: Instant,
    lost: Option<Instant>,
}

pub struct Client {
    pub id: String,
    pub language: u8,
    pub cluster: Arc<Cluster>,
    pub links: Links,
    pub renewals: Renewals,
    pub commands: Commands,
    acks: Acks,
    role: Mutex<Option<Arc<Role>>>,
    contact: Mutex<Contact>,
    _charge: Charge,
}

fn contact_of(caller: &Caller) -> Contact {
    Contact { user: caller.user.clone(), peer: caller.peer.clone(), heard: Instant::now(), lost: None }
}

impl Client {
    pub fn new(cluster: &Arc<Cluster>, caller: &Caller) -> Outcome<Arc<Self>> {
        let _charge = cluster.budgets.held.take(BYTES)?;
        Ok(Arc::new_cyclic(|this: &Weak<Client>| {
            let this = this.clone();
            let listener: Listener = Arc::new(move |link, frame| {
                if let Some(client) = this.upgrade() {
                    commands::pass_on(&client, link, frame);
                }
            });
            Client {
                id: caller.client_id.clone(),
                language: caller.language,
                links: Links::new(
                    &cluster.settings,
                    &cluster.budgets,
                    Party::Client(caller.peer.address),
                    Some(listener),
                ),
                cluster: cluster.clone(),
                renewals: Renewals::default(),
                commands: Commands::default(),
                acks: Acks::default(),
                role: Mutex::default(),
                contact: Mutex::new(contact_of(caller)),
                _charge,
            }
        }))
    }

    pub fn hear(&self, caller: &Caller) {
        *lock(&self.contact) = contact_of(caller);
    }

    /// Called periodically.
    pub fn is_gone(&self) -> bool {
        let mut contact = lock(&self.contact);
        contact.heard.elapsed() > SILENCE_MAX
            || (contact.peer.is_closed() && contact.lost.get_or_insert_with(Instant::now).elapsed() > RECONNECT_MAX)
    }

    pub fn role(&self) -> Option<Arc<Role>> {
        lock(&self.role).clone()
    }

    pub fn set_role(&self, role: Arc<Role>) {
        *lock(&self.role) = Some(role);
    }

    /// Sends a request at once, signed as this client's user. Gives any response.
    pub fn ask(&self, address: &str, request: Request<'_>) -> impl Future<Output = Outcome<Frame>> + use<> {
        let user = lock(&self.contact).user.clone();
        self.links.to(address).ask(request, user.as_deref().map(User::credentials))
    }

    /// As `ask`, for a success. A failure casts doubt on the route of `topic`.
    pub fn ask_ok<'a>(
        &'a self,
        topic: &'a str,
        address: &'a str,
        request: Request<'_>,
    ) -> impl Future<Output = Outcome<Frame>> + use<'a> {
        let check = move |asked: Outcome<Frame>| {
            asked.and_then(Frame::ok).inspect_err(|fault| self.cluster.note_fault(topic, address, fault))
        };
        self.ask(address, request).map(check)
    }

    /// As `ask_ok`, at the master of the named broker.
    pub async fn ask_master(&self, topic: &str, broker: &str, request: Request<'_>) -> Outcome<Frame> {
        let route = self.cluster.route(topic).await?;
        let address = route.master_of(broker).inspect_err(|_| self.cluster.doubt_route(topic))?;
        self.ask_ok(topic, address, request).await
    }
}
