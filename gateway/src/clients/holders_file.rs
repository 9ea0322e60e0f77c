//! Passes the *holders* from a clean stop to the next start: the push consumers that have messages which they have not
//! acknowledged yet. The gateway keeps such messages invisible by renewing their receipt handles (`client/renewal.rs`).
//! Lite consumers count too, for their subscriptions (`client/lite_topics.rs`).
//! `server/stopping.rs` calls [`save`], and the start calls [`restore`] before it accepts connections.
//!
//! A restored consumer keeps its messages if it calls again before it times out (`client/presence.rs`). A message that
//! is not restored is only delivered again when its invisible time ends.
use super::Clients;
use super::caller::Caller;
use super::client::{Client, lite_topics, renewal};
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
    /// The client's end of its connection.
    address: SocketAddr,
    /// The remoting protocol's code for the client's language.
    language: u8,
    messages: Vec<renewal::Saved>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    lite: Option<lite_topics::Listed>,
}

/// Writes the file, unless there is no holder. It is not synced, because its loss only causes redeliveries and delays.
pub(crate) fn save(clients: &Clients, path: &Path) -> io::Result<()> {
    let holder = |client: Arc<Client>| Holder {
        client_id: client.id.clone(),
        user: client.user_name(),
        address: client.address(),
        language: client.language,
        messages: renewal::save(&client),
        lite: client.lite_topics.save(),
    };
    let holds_any = |holder: &Holder| !holder.messages.is_empty() || holder.lite.is_some();
    let holders = Vec::from_iter(clients.all().into_iter().map(holder).filter(holds_any));
    if holders.is_empty() { Ok(()) } else { fs::write(path, serde_json::to_vec(&holders)?) }
}

/// Restores the holders in the file, if there is one. It is deleted first, because its handles are outdated after the
/// next renewal, and must not reach a start after a crash.
///
/// # Errors
/// Fails if the file cannot be read, deleted or parsed, or the memory for clients is used up. The holders that were
/// restored by then stay.
pub(crate) fn restore(clients: &Clients, cluster: &Arc<Cluster>, path: &Path) -> io::Result<()> {
    let bytes = match fs::read(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
        read => read?,
    };
    fs::remove_file(path)?;
    let users = cluster.settings.users.table();
    for holder in serde_json::from_slice::<Vec<Holder>>(&bytes)? {
        let user = holder.user.as_deref().and_then(|name| users.user(name)).cloned();
        if user.is_none() && holder.user.is_some() {
            continue; // Its user has been deleted.
        }
        let peer = Arc::new(Peer::from_before_restart(holder.address));
        let caller = Caller::restored(peer.clone(), holder.client_id, holder.language, user);
        // This fails only for lack of memory, which the remaining holders would lack too.
        let client = clients.of(cluster, &caller).map_err(|fault| io::Error::other(fault.message))?;
        if let Some(listed) = holder.lite {
            client.lite_topics.restore(listed);
        }
        for message in holder.messages {
            renewal::restore(&client, message, &peer);
        }
        // Only messages that had reached their consumer were saved. Without this mark they would count as in transit,
        // and the next stop would not save them again. It covers only what precedes it.
        peer.mark_responses_received();
    }
    Ok(())
}
