//! Idle connections to the other controllers. openraft makes new clients for each campaign and each term, and allows a
//! call less time than DNS, TCP and TLS may need.
use std::collections::{HashMap, VecDeque};
use std::io;
use tokio::sync::Mutex;
use tracing::{info, warn};
use uringmq_net::tokio::Client;

/// The most idle connections per peer. After a silent network failure, each stale connection loses one message.
const PEER_IDLE_MAX: usize = 4;
/// The most idle connections in total, including those to removed peers.
const IDLE_MAX: usize = 64;

#[derive(Debug, Default)]
pub(crate) struct Pool {
    /// The idle connections with their peer addresses, oldest first.
    idle: Mutex<VecDeque<(String, Client)>>,
    /// The error of each peer whose last call failed.
    failures: Mutex<HashMap<u64, String>>,
}

impl Pool {
    /// Logs the outcome of a call, unless the previous call to that peer had the same.
    pub(super) async fn log_change(&self, peer: u64, address: &str, error: Option<&io::Error>) {
        let mut failures = self.failures.lock().await;
        if let Some(error) = error.map(ToString::to_string) {
            if failures.insert(peer, error.clone()).as_ref() != Some(&error) {
                warn!(address, error, "cannot reach controller n{peer}; retrying");
            }
        } else if failures.remove(&peer).is_some() {
            info!(address, "controller n{peer} responds again");
        }
    }

    pub(super) async fn take(&self, address: &str) -> Option<Client> {
        let mut idle = self.idle.lock().await;
        let newest = idle.iter().rposition(|(peer, _)| peer == address)?;
        idle.remove(newest).map(|(_, client)| client)
    }

    pub(super) async fn put(&self, address: &str, client: Client) {
        let mut idle = self.idle.lock().await;
        if idle.iter().filter(|(peer, _)| peer == address).count() < PEER_IDLE_MAX {
            idle.push_back((address.to_owned(), client));
        }
        if idle.len() > IDLE_MAX {
            idle.pop_front();
        }
    }
}
