//! The clients that the gateway knows.
pub mod caller;
pub mod client;
pub mod transaction_id;

use crate::base::fault::Outcome;
use crate::base::lock;
use crate::cluster::Cluster;
use caller::Caller;
use client::Client;
use hashbrown::HashMap;
use std::sync::{Arc, Mutex};

#[derive(Default)]
pub struct Clients {
    table: Mutex<HashMap<String, Arc<Client>>>,
}

/// Any client can claim any id, so each user has ids of its own.
fn key_of(caller: &Caller) -> String {
    [caller.user.as_ref().map_or("", |user| user.name()), &caller.client_id].join("\n")
}

impl Clients {
    /// Any call makes its client known: after a restart of the gateway, calls arrive before the settings do.
    pub fn of(&self, cluster: &Arc<Cluster>, caller: &Caller) -> Outcome<Arc<Client>> {
        let (key, mut table) = (key_of(caller), lock(&self.table));
        if let Some(client) = table.get(&key) {
            client.hear(caller);
            return Ok(client.clone());
        }
        let client = Client::new(cluster, caller)?;
        table.insert(key, client.clone());
        Ok(client)
    }

    pub fn remove(&self, caller: &Caller) -> Option<Arc<Client>> {
        lock(&self.table).remove(&key_of(caller))
    }

    pub fn remove_gone(&self) -> Vec<Arc<Client>> {
        lock(&self.table).extract_if(|_, client| client.is_gone()).map(|(_, client)| client).collect()
    }

    pub fn all(&self) -> Vec<Arc<Client>> {
        lock(&self.table).values().cloned().collect()
    }
}
