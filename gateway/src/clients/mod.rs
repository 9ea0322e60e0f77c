//! The gateway's table of gRPC clients.
//!
//! A client can claim any client id, and brokers judge its requests by the user and the address of its links. So a call
//! belongs to a known client only if it has that client's user and IP address too. The exception is a client that has
//! no connection left: it may have reconnected from elsewhere, and moves to the call's address.
pub(crate) mod caller;
pub(crate) mod client;
pub(crate) mod holders_file;
pub(crate) mod quirks;
pub(crate) mod transaction_id;
pub(crate) mod watches;

use crate::base::fault::Outcome;
use crate::base::{read, write};
use crate::cluster::Cluster;
use caller::Caller;
use client::Client;
use hashbrown::HashMap;
use std::sync::{Arc, RwLock};
use watches::Watches;

#[derive(Default)]
pub(crate) struct Clients {
    /// By user and client id, one client for each IP address.
    table: RwLock<HashMap<String, Vec<Arc<Client>>>>,
    pub watches: Watches,
}

fn key_of(caller: &Caller) -> String {
    [caller.user.as_ref().map_or("", |user| user.name()), &caller.client_id].join("\n")
}

fn is_at_address_of(client: &Client, caller: &Caller) -> bool {
    client.address().ip() == caller.peer.address.ip()
}

/// The caller's position among the clients with its key.
fn position_of(namesakes: &[Arc<Client>], caller: &Caller) -> Option<usize> {
    let at_address = namesakes.iter().position(|client| is_at_address_of(client, caller));
    at_address.or_else(|| namesakes.iter().position(|client| client.is_disconnected()))
}

impl Clients {
    /// Returns the caller's client state, creating it if needed. Any call can create it, because after a gateway
    /// restart other calls arrive before the client's settings.
    pub(crate) fn of(&self, cluster: &Arc<Cluster>, caller: &Caller) -> Outcome<Arc<Client>> {
        let key = key_of(caller);
        if let Some(namesakes) = read(&self.table).get(&key)
            && let Some(client) = namesakes.iter().find(|client| is_at_address_of(client, caller))
        {
            client.record_call(caller);
            return Ok(client.clone());
        }
        let mut table = write(&self.table);
        let namesakes = table.entry(key).or_default();
        let Some(position) = position_of(namesakes, caller) else {
            let client = Client::new(cluster, caller)?;
            namesakes.push(client.clone());
            return Ok(client);
        };
        let client = &namesakes[position];
        if !is_at_address_of(client, caller) {
            client.links.move_to(caller.peer.address);
        }
        client.record_call(caller);
        Ok(client.clone())
    }

    pub(crate) fn remove(&self, caller: &Caller) -> Option<Arc<Client>> {
        let mut table = write(&self.table);
        let namesakes = table.get_mut(&key_of(caller))?;
        position_of(namesakes, caller).map(|position| namesakes.swap_remove(position))
    }

    /// Returns the clients that have timed out, and drops what no client uses. It is called once per second.
    pub(crate) fn remove_gone(&self) -> Vec<Arc<Client>> {
        self.watches.sweep();
        let mut gone = Vec::new();
        write(&self.table).retain(|_, namesakes| {
            gone.extend(namesakes.extract_if(.., |client| client.is_gone()));
            !namesakes.is_empty()
        });
        gone
    }

    pub(crate) fn all(&self) -> Vec<Arc<Client>> {
        read(&self.table).values().flatten().cloned().collect()
    }
}
