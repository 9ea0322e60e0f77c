//! The identity of this broker's group: the files that hold its id, and the check of a connection to another replica.
//!
//! Names and addresses can be reused, so a group also has a random id. Its first master creates it, and slaves adopt
//! it. A broker must not copy from a peer with another id: `dial.rs` checks that on each new connection.
//!
//! `config.group_ids` has the id in this store's files (`in_store`), and the one that the controllers report. Its
//! `known()` is the former, or else the latter. A start calls [`load`], and then [`establish`].
use std::fs::{self, File};
use std::io;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;
use tracing::{info, warn};
use uringmq_broker_rules::config::{BrokerConfig, BrokerRole, GroupIds};
use uringmq_broker_rules::findings::{Findings, Level};
use uringmq_broker_shard::Shard;
use uringmq_broker_shard::base::off_shard::run_off_shard;
use uringmq_broker_shard::base::sealed_file;
use uringmq_config::properties;
use uringmq_config::store_file::ReadBlocking;
use uringmq_proto::body::identity::{GroupIdentity, RandomId};
use uringmq_proto::codes::{request, response};
use uringmq_proto::store_files::GROUP_ID;
use uringmq_remoting::connection::{CallError, Conn};
use uringmq_store::StoreError;

pub(crate) const FINDING: &str = "groupIdentity";
pub(crate) const FILE: &str = GROUP_ID.name();

/// Reads the group's id, and repairs a lost copy. Refuses a `config/` of another group. Blocks.
///
/// There are two copies, because a lone broker has nobody to learn its id from. The second is in the root, so it stays
/// with the log when `config/` is replaced.
pub(crate) fn load(config: &BrokerConfig) -> Result<(), StoreError> {
    let prefers_root = |_: &RandomId, _: &RandomId| true;
    let Some(chosen) = GROUP_ID.read_newer(&config.store_root, prefers_root) else {
        config.group_ids.in_store.replace(None);
        return Ok(());
    };
    // `other` is the copy that was not chosen, if it is intact. With two intact copies, that is the one in `config/`.
    let own = chosen.value;
    if let Some(theirs) = chosen.other.filter(|other| *other != own) {
        let what = format!(
            "config/ is from the group with the id {theirs}, but this store belongs to {own}; put its own config/ back, or \
             remove this file to go on with those tables and users"
        );
        return Err(StoreError::Refused { path: GROUP_ID.path(&config.store_root), what });
    }
    config.group_ids.in_store.replace(Some(own));
    if chosen.other.is_none() {
        save(&config.store_root, own);
    }
    Ok(())
}

/// Gives a master without an id that of the controllers, or a new one. Blocks.
pub(crate) fn establish(config: &BrokerConfig, findings: &Findings) {
    if config.role == BrokerRole::Slave {
        return;
    }
    let id = config.group_ids.known().unwrap_or_else(RandomId::generate);
    let previous = config.group_ids.in_store.replace(Some(id));
    if previous.is_none() {
        save(&config.store_root, id);
    }
    findings.set(FINDING, Level::Fine, OwnGroup::of(config).identity().to_string());
}

/// Makes the id of a slave's master its own.
pub(crate) async fn adopt(shard: &Shard, id: RandomId) {
    let config = shard.config();
    let previous = config.group_ids.in_store.replace(Some(id));
    if previous != Some(id) {
        info!(%id, "adopted the group id of the master");
        // The save blocks, and this size makes it run on another thread.
        run_off_shard(usize::MAX, move || save(&config.store_root, id)).await;
    }
}

/// A failure does not stop the broker, because replicas also recognize each other by their logs.
fn save(root: &Path, id: RandomId) {
    if let Err(error) = write_copies(root, id) {
        warn!(%error, "failed to save the group id; the next start adopts or creates one");
    }
}

#[expect(clippy::disallowed_methods, reason = "callers run it outside the shards")]
fn write_copies(root: &Path, id: RandomId) -> io::Result<()> {
    let paths = GROUP_ID.copies(root);
    let in_root = &paths[1];
    // The copy in `config/` is written first. A crash before the second write must not leave another id in the root,
    // because `load` would then refuse the store.
    if sealed_file::read::<RandomId>(in_root).is_some_and(|stored| stored != id) {
        fs::remove_file(in_root)?;
        File::open(root)?.sync_all()?;
    }
    paths.iter().try_for_each(|path| sealed_file::write(path, &id))
}

#[derive(Debug, thiserror::Error)]
pub(crate) enum IdentifyError {
    #[error(transparent)]
    Call(#[from] CallError),
    #[error("the broker there did not name its group: response code {0}")]
    Unavailable(i32),
    #[error("the broker there belongs to {theirs}, but this one to {own}")]
    Foreign { theirs: String, own: String },
}

#[derive(Default)]
pub(crate) struct OwnGroup {
    cluster: String,
    pub name: String,
    pub ids: Arc<GroupIds>,
}

impl OwnGroup {
    pub(crate) fn of(config: &BrokerConfig) -> Self {
        let (cluster, name) = (config.cluster_name.clone(), config.broker_name.clone());
        OwnGroup { cluster, name, ids: config.group_ids.clone() }
    }

    pub(crate) fn identity(&self) -> GroupIdentity {
        GroupIdentity { cluster: self.cluster.clone(), name: self.name.clone(), id: self.ids.in_store.get() }
    }

    /// Fails if the names differ, or if both groups have an id and those differ.
    pub(crate) fn check(&self, theirs: &GroupIdentity) -> Result<(), IdentifyError> {
        let own = GroupIdentity { id: self.ids.known(), ..self.identity() };
        if own.has_names_of(theirs) && !own.contradicts(theirs.id) {
            Ok(())
        } else {
            Err(IdentifyError::Foreign { theirs: theirs.to_string(), own: own.to_string() })
        }
    }

    /// Returns the group id of the broker at the other end, if it has one. Closes the connection if that broker belongs
    /// to another group, or if this future is dropped. A broker that will not name its group passes, without an id.
    pub(crate) async fn check_peer(&self, conn: &Conn, timeout: Duration) -> Result<Option<RandomId>, IdentifyError> {
        let mut unchecked = CloseOnDrop(Some(conn));
        let theirs = ask(conn, timeout).await?;
        if let Some(theirs) = &theirs {
            self.check(theirs)?;
        }
        unchecked.0.take();
        Ok(theirs.and_then(|theirs| theirs.id))
    }
}

struct CloseOnDrop<'a>(Option<&'a Conn>);

impl Drop for CloseOnDrop<'_> {
    fn drop(&mut self) {
        if let Some(conn) = self.0 {
            conn.close("the peer is not known to be a replica");
        }
    }
}

/// Asks a broker for its group. One without `GET_GROUP_IDENTITY`, such as Apache's, has only the names, in its
/// configuration. Returns `None` if this broker may not read those, or cannot parse the response.
pub(crate) async fn ask(conn: &Conn, timeout: Duration) -> Result<Option<GroupIdentity>, IdentifyError> {
    if let Some(body) = call_if_served(conn, request::GET_GROUP_IDENTITY, timeout).await? {
        return Ok(serde_json::from_slice(&body).ok());
    }
    Ok(call_if_served(conn, request::GET_BROKER_CONFIG, timeout).await?.and_then(|body| names_in(&body)))
}

/// Returns the response's body, or `None` if the broker does not know the request or does not permit it.
async fn call_if_served(conn: &Conn, code: i32, timeout: Duration) -> Result<Option<Vec<u8>>, IdentifyError> {
    let answer = conn.call(code, &[], &[], timeout).await?;
    match answer.code {
        response::SUCCESS => Ok(Some(answer.body)),
        // Apache's ACL 1.0 refuses with SYSTEM_ERROR.
        response::REQUEST_CODE_NOT_SUPPORTED | response::NO_PERMISSION | response::SYSTEM_ERROR => Ok(None),
        other => Err(IdentifyError::Unavailable(other)),
    }
}

fn names_in(config: &[u8]) -> Option<GroupIdentity> {
    let all = properties::parse(&String::from_utf8_lossy(config)).ok()?;
    let value = |key: &str| Some(all.iter().find(|property| property.key == key)?.value.trim().to_owned());
    Some(GroupIdentity { cluster: value("brokerClusterName")?, name: value("brokerName")?, id: None })
}
