//! The gateway's table of gRPC clients.
pub(crate) mod caller;
pub(crate) mod client;
pub(crate) mod holders_file;
pub(crate) mod transaction_id;

use crate::base::fault::Outcome;
use crate::base::{read, write};
use crate::cluster::Cluster;
use caller::Caller;
use client::Client;
use hashbrown::HashMap;
use std::sync::{Arc, RwLock};

#[derive(Default)]
pub(crate) struct Clients {
    table: RwLock<HashMap<String, Arc<Client>>>,
}

/// Returns the caller's key in the client table. The key includes the user name, because a client can claim any client
/// id.
fn key_of(caller: &Caller) -> String {
    [caller.user.as_ref().map_or("", |user| user.name()), &caller.client_id].join("\n")
}

impl Clients {
    /// Returns the caller's client state, creating it if needed. Any call can create it, because after a gateway
    /// restart other calls arrive before the client's settings.
    pub(crate) fn of(&self, cluster: &Arc<Cluster>, caller: &Caller) -> Outcome<Arc<Client>> {
        let key = key_of(caller);
        let known =
            |table: &HashMap<_, Arc<Client>>| table.get(&key).inspect(|client| client.record_call(caller)).cloned();
        if let Some(client) = known(&read(&self.table)) {
            return Ok(client);
        }
        let mut table = write(&self.table);
        if let Some(client) = known(&table) {
            return Ok(client);
        }
        let client = Client::new(cluster, caller)?;
        table.insert(key, client.clone());
        Ok(client)
    }

    pub(crate) fn remove(&self, caller: &Caller) -> Option<Arc<Client>> {
        write(&self.table).remove(&key_of(caller))
    }

    pub(crate) fn remove_gone(&self) -> Vec<Arc<Client>> {
        write(&self.table).extract_if(|_, client| client.is_gone()).map(|(_, client)| client).collect()
    }

    pub(crate) fn all(&self) -> Vec<Arc<Client>> {
        read(&self.table).values().cloned().collect()
    }
}
