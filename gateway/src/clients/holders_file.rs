//! Passes the push consumers that hold messages from a clean stop to the next start. A restored consumer counts as
//! silent: it keeps its messages if it calls again in time.
use super::Clients;
use super::caller::Caller;
use super::client::{Client, renewal};
use crate::base::peer::Peer;
use crate::cluster::Cluster;
use serde::{Deserialize, Serialize};
use std::net::SocketAddr;
use std::path::Path;
use std::sync::Arc;
use std::{fs, io};

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
struct Holder {
    client_id: String,
    user: Option<String>,
    address: SocketAddr,
    language: u8,
    messages: Vec<renewal::Saved>,
}

/// Writes the file, unless no message is held. It is not synced, because its loss only causes redeliveries.
pub fn save(clients: &Clients, path: &Path) -> io::Result<()> {
    let holder = |client: Arc<Client>| Holder {
        client_id: client.id.clone(),
        user: client.user_name(),
        address: client.address,
        language: client.language,
        messages: renewal::save(&client),
    };
    let holders = Vec::from_iter(clients.all().into_iter().map(holder).filter(|holder| !holder.messages.is_empty()));
    if holders.is_empty() { Ok(()) } else { fs::write(path, serde_json::to_vec(&holders)?) }
}

/// Reads the file if there is one, and deletes it.
pub fn restore(clients: &Clients, cluster: &Arc<Cluster>, path: &Path) -> io::Result<()> {
    let bytes = match fs::read(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
        read => read?,
    };
    fs::remove_file(path)?;
    let users = cluster.settings.users.table();
    for holder in serde_json::from_slice::<Vec<Holder>>(&bytes)? {
        let user = holder.user.as_deref().and_then(|name| users.user(name)).cloned();
        if user.is_none() && holder.user.is_some() {
            continue;
        }
        let peer = Arc::new(Peer::new(holder.address, holder.address));
        let caller = Caller::restored(peer.clone(), holder.client_id, holder.language, user);
        let client = clients.of(cluster, &caller).map_err(|fault| io::Error::other(fault.message))?;
        holder.messages.into_iter().for_each(|message| renewal::restore(&client, message, &peer));
        peer.confirm_receipt();
    }
    Ok(())
}
