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
/// A connection is replaced after this long. It can outlive a firewall's rule or a certificate that refuses new ones,
/// and a controller that can open none could neither win nor lead for long.
const CONNECTION_AGE_MAX: Duration = Duration::from_secs(1);

struct Peer {
    address: String,
    client: PeerClient,
    connected: Instant,
    is_asked: bool,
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
            let new_client =
                || PeerClient::new(number, address.to_owned(), config.group.clone(), config.transport.clone());
            let peer = peers.entry(number).or_insert_with(|| Peer {
                address: address.to_owned(),
                client: new_client(),
                connected: Instant::now(),
                is_asked: false,
                outlook: None,
            });
            if !peer.is_asked {
                if peer.connected.elapsed() >= CONNECTION_AGE_MAX {
                    (peer.client, peer.connected) = (new_client(), Instant::now());
                }
                peer.is_asked = true;
                tokio::spawn(self.clone().ask(number, peer.client.clone()));
            }
        }
    }

    async fn ask(self, number: u64, client: PeerClient) {
        let response = tokio::time::timeout(RESPONSE_MAX, client.call_pooled(STATUS, OUTLOOK_REQUEST.to_vec())).await;
        let body = response.ok().and_then(Result::ok);
        if let Some(peer) = self.peers().get_mut(&number) {
            peer.is_asked = false;
            peer.outlook = body.and_then(|body| serde_json::from_slice(&body).ok());
        }
    }
}
