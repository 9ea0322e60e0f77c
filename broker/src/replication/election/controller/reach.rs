//! Watches whether the group's other replicas respond on their broker ports, with one thread for each. Heartbeats cannot
//! show that, because they travel the other way.
#![expect(clippy::disallowed_methods, reason = "runs on the agent's threads")]
use super::call::ControllerConnection;
use arc_swap::{ArcSwap, ArcSwapOption};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};
use tracing::warn;
use uringmq_broker_rules::config::{BrokerConfig, HostPort};
use uringmq_broker_rules::replication::contact::Contact;
use uringmq_broker_rules::replication::view::Master;
use uringmq_proto::codes::request;
use uringmq_security::Transport;

const PERIOD_MIN: Duration = Duration::from_millis(500);
/// The most replicas that are watched.
const PEERS_MAX: usize = 16;

struct Peer {
    id: i64,
    address: String,
    contact: ArcSwap<Contact>,
}

pub(crate) struct Reach {
    transport: Arc<Transport>,
    period: Duration,
    timeout: Duration,
    master: Arc<ArcSwapOption<Master>>,
    /// A peer's thread ends once the peer has left this list.
    peers: ArcSwap<Vec<Arc<Peer>>>,
}

impl Reach {
    pub(super) fn new(config: &BrokerConfig, master: Arc<ArcSwapOption<Master>>) -> Self {
        Reach {
            transport: config.transport.clone(),
            period: Duration::from_millis(config.broker_heartbeat_ms).max(PERIOD_MIN),
            timeout: Duration::from_millis(config.controller_heartbeat_timeout_ms),
            master,
            peers: ArcSwap::default(),
        }
    }

    /// From now on, watches these `replicas`, apart from this broker.
    pub(super) fn watch(&self, replicas: &BTreeMap<i64, String>, own_address: &str) {
        let known = self.peers.load();
        let others = replicas.iter().rev().filter(|(_, address)| *address != own_address).take(PEERS_MAX);
        let peers = others.filter_map(|(id, address)| {
            let kept = known.iter().find(|peer| peer.id == *id && peer.address == *address);
            kept.cloned().or_else(|| self.spawn(*id, address))
        });
        self.peers.store(Arc::new(peers.collect()));
    }

    fn spawn(&self, id: i64, address: &str) -> Option<Arc<Peer>> {
        let at: HostPort = address.parse().ok()?;
        let contact = ArcSwap::from_pointee(Contact::new(Instant::now()));
        let peer = Arc::new(Peer { id, address: address.to_owned(), contact });
        let (watched, transport, period) = (Arc::downgrade(&peer), self.transport.clone(), self.period);
        let thread = std::thread::Builder::new().name("reach".to_owned());
        match thread.spawn(move || keep_asking(&watched, &transport, &at, period)) {
            Ok(_) => Some(peer),
            Err(error) => {
                warn!(address, %error, "failed to start a thread that watches a replica; retrying");
                None
            }
        }
    }

    /// The replicas that have not responded for `controllerHeartBeatTimeoutMills`.
    pub(crate) fn unreached(&self) -> BTreeSet<i64> {
        let (peers, now) = (self.peers.load(), Instant::now());
        peers.iter().filter(|peer| peer.contact.load().is_broken(self.timeout, now)).map(|peer| peer.id).collect()
    }

    /// The replicas that have just responded, so they have opened their stores.
    pub(crate) fn responding(&self) -> BTreeSet<i64> {
        self.peers.load().iter().filter(|peer| !self.is_silent(peer)).map(|peer| peer.id).collect()
    }

    fn is_silent(&self, peer: &Peer) -> bool {
        peer.contact.load().is_silent(self.period, Instant::now())
    }

    pub(crate) fn master_address(&self) -> Option<String> {
        self.master.load().as_ref().map(|master| master.address.clone())
    }

    /// The addresses of the replicas that have not just responded.
    pub(crate) fn silent(&self) -> Vec<String> {
        self.peers.load().iter().filter(|peer| self.is_silent(peer)).map(|peer| peer.address.clone()).collect()
    }
}

/// A response with any code counts.
fn keep_asking(peer: &Weak<Peer>, transport: &Arc<Transport>, at: &HostPort, period: Duration) {
    let mut open: Option<ControllerConnection> = None;
    loop {
        open = open.or_else(|| ControllerConnection::connect(transport, at).ok());
        if let Some(conn) = &mut open {
            let response = conn.call(request::GET_BROKER_EPOCH_CACHE, &[], &[]);
            if response.is_err() {
                open = None;
            }
        }
        let Some(peer) = peer.upgrade() else { return };
        let contact = if open.is_some() { Contact::responded(Instant::now()) } else { peer.contact.load().failed() };
        peer.contact.store(Arc::new(contact));
        std::thread::sleep(period);
    }
}
