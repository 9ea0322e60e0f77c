//! Idle connections to the other controllers. openraft makes a new client for each vote and each check of its
//! leadership, and allows it less time than DNS, TCP and TLS may need.
use std::collections::VecDeque;
use tokio::sync::Mutex;
use uringmq_net::tokio::Client;

/// The most idle connections per peer. After a silent network failure, each stale connection loses one message.
const PEER_IDLE_MAX: usize = 4;
/// The most idle connections in total, including those to removed peers.
const IDLE_MAX: usize = 64;

/// The idle connections with their peer addresses, oldest first.
#[derive(Debug, Default)]
pub(crate) struct Pool(Mutex<VecDeque<(String, Client)>>);

impl Pool {
    pub(super) async fn take(&self, address: &str) -> Option<Client> {
        let mut idle = self.0.lock().await;
        let newest = idle.iter().rposition(|(peer, _)| peer == address)?;
        idle.remove(newest).map(|(_, client)| client)
    }

    pub(super) async fn put(&self, address: &str, client: Client) {
        let mut idle = self.0.lock().await;
        if idle.iter().filter(|(peer, _)| peer == address).count() < PEER_IDLE_MAX {
            idle.push_back((address.to_owned(), client));
        }
        if idle.len() > IDLE_MAX {
            idle.pop_front();
        }
    }
}
