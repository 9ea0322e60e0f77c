//! Asks the other controllers for their [`Outlook`], and keeps the last response of each. A silent peer delays no
//! other.
use super::rules::Outlook;
use crate::config::ControllerConfig;
use crate::peers::Peers;
use crate::raft::network::{PeerClient, STATUS};
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::{Duration, Instant};

/// The body of a `STATUS` request that asks for the outlook.
pub(crate) const OUTLOOK_REQUEST: &[u8] = b"\"outlook\"";
/// A peer that takes longer could not vote in time either.
const RESPONSE_MAX: Duration = Duration::from_secs(1);

struct Peer {
    address: String,
    client: PeerClient,
    connected: Instant,
    is_asked: bool,
    is_reconnecting: bool,
    /// `None` while it does not respond.
    outlook: Option<Outlook>,
}

#[derive(Clone, Default)]
pub(super) struct Reports(Arc<Mutex<BTreeMap<u64, Peer>>>);

impl Reports {
    fn peers(&self) -> MutexGuard<'_, BTreeMap<u64, Peer>> {
        self.0.lock().expect("a panic ends the process")
    }

    /// The last report of each peer that responds.
    pub(crate) fn latest(&self) -> BTreeMap<u64, Outlook> {
        self.peers().iter().filter_map(|(number, peer)| Some((*number, peer.outlook.clone()?))).collect()
    }

    /// Asks each of the other `members` again, unless its last request is still open. Does not wait.
    pub(crate) fn refresh(&self, config: &ControllerConfig, members: &Peers) {
        let mut peers = self.peers();
        peers.retain(|number, peer| members.address(*number) == Some(&peer.address));
        for (number, address) in members.iter().filter(|(number, _)| *number != config.number()) {
            let peer = peers.entry(number).or_insert_with(|| Peer {
                address: address.to_owned(),
                client: new_client(config, number, address),
                connected: Instant::now(),
                is_asked: false,
                is_reconnecting: false,
                outlook: None,
            });
            if !peer.is_asked {
                peer.is_asked = true;
                tokio::spawn(self.clone().ask(number, peer.client.clone()));
            }
        }
    }

    /// Replaces the connections that are older than `age_max`. One can outlive a firewall's rule or a certificate that
    /// refuses new ones, and a controller that can open none could neither win nor lead for long. The old connection
    /// serves until the attempt has ended, so no report waits for a handshake. Does not wait.
    pub(crate) fn reconnect(&self, config: &ControllerConfig, age_max: Duration) {
        for (number, peer) in self.peers().iter_mut() {
            // Each request to a peer without an outlook opens a connection anyway.
            if peer.outlook.is_some() && !peer.is_reconnecting && peer.connected.elapsed() >= age_max {
                peer.is_reconnecting = true;
                peer.connected = Instant::now();
                tokio::spawn(self.clone().replace(*number, new_client(config, *number, &peer.address)));
            }
        }
    }

    async fn ask(self, number: u64, client: PeerClient) {
        let outlook = fetch(client).await;
        if let Some(peer) = self.peers().get_mut(&number) {
            peer.is_asked = false;
            peer.outlook = outlook;
        }
    }

    /// If the `new` client fails, it is left without a connection, and later requests fail in the same way.
    async fn replace(self, number: u64, new: PeerClient) {
        let responds = fetch(new.clone()).await.is_some();
        let mut peers = self.peers();
        let Some(peer) = peers.get_mut(&number) else { return };
        if peer.address != new.address() {
            return;
        }
        peer.is_reconnecting = false;
        peer.client = new;
        if !responds {
            peer.outlook = None;
        }
    }
}

fn new_client(config: &ControllerConfig, number: u64, address: &str) -> PeerClient {
    PeerClient::new(number, address.to_owned(), config.group.clone(), config.transport.clone())
}

async fn fetch(client: PeerClient) -> Option<Outlook> {
    let response = tokio::time::timeout(RESPONSE_MAX, client.call_pooled(STATUS, OUTLOOK_REQUEST.to_vec())).await;
    serde_json::from_slice(&response.ok()?.ok()?).ok()
}
