//! Copies the master's users and policies to a slave, by the requests that mqadmin uses. A broker that has lost its
//! own copies them from any replica. Runs on shard 0.
use super::healing::copies;
use crate::access::upkeep::with_keeper;
use crate::replication::peers::calls::{self, SyncError, call};
use crate::replication::repair::Repair;
use futures_util::future::join_all;
use std::rc::Rc;
use std::time::{Duration, Instant};
use tracing::warn;
use uringmq_broker_rules::findings::Level;
use uringmq_proto::codes::{request, response};
use uringmq_proto::command::OwnedCommand;
use uringmq_remoting::connection::{Conn, Conns};
use uringmq_security::acl::{AclError, AclStore, CHANGES_FIELD, REVISION_FIELD, StoredUsers, VERSION_FIELD};

/// The most attempts to copy the users and policies, if they keep changing on the master during the copy.
const TRIES: usize = 20;
/// Stands for a version that is not known. No master reports it.
const NO_VERSION: &str = "";
const FINDING: &str = "users";
const PEER_PAUSE: Duration = Duration::from_millis(500);
const PEER_TIMEOUT: Duration = Duration::from_secs(3);
/// After this time without a replica that has the users, their loss is reported as a fault.
const PEER_WAIT: Duration = Duration::from_secs(60);

/// Reports what the start found in the files of users. If they are lost, first waits for the users of another replica.
pub(crate) async fn restore(repair: &Repair) {
    let shard = &repair.shard;
    let keeper = &repair.access.keeper;
    let begun = Instant::now();
    if shard.is_slave() {
        keeper.follow_master();
    }
    while keeper.stored() == StoredUsers::Lost && !shard.stopping.is_closed() {
        let text = "both copies of accessControl.json are lost or damaged, so clients are refused; start another \
                    replica, or restore config/accessControl.json; to begin with initAuthenticationUser, delete \
                    accessControl.* in the store and in its config/";
        shard.findings.set(FINDING, if begun.elapsed() < PEER_WAIT { Level::Incomplete } else { Level::Fault }, text);
        // A slave gets its master's users when it joins.
        if !shard.is_slave() {
            copy_from_peers(repair).await;
        }
        shard.sleep(PEER_PAUSE).await;
    }
    let text = match keeper.stored() {
        StoredUsers::Restored => "config/accessControl.json was lost, damaged or replaced; restored it from a copy",
        StoredUsers::Edited => "config/accessControl.json was changed outside the broker; using it, so check listUser",
        _ => return,
    };
    shard.findings.set(FINDING, Level::Warning, text);
}

/// Copies the users of the replica whose table changed last.
async fn copy_from_peers(repair: &Repair) {
    let conns = Rc::new(Conns::default());
    let ask = async |address: &String| {
        let conn = calls::connect(&repair.shard, &conns, address).await.ok()?;
        let users = calls::call_within(&conn, request::AUTH_LIST_USER, &[], PEER_TIMEOUT).await.ok()?;
        Some((revision_of(&users), conn))
    };
    let peers = copies::peers(repair).await;
    let offers = join_all(peers.iter().map(ask)).await.into_iter().flatten();
    if let Some((_, conn)) = offers.max_by_key(|(revision, _)| *revision)
        && copy(repair, &conn, NO_VERSION).await.is_ok()
    {
        repair.control.local().log_queue.request_users_notice();
    }
    conns.close_all("asked");
}

fn revision_of(users: &OwnedCommand) -> Option<u64> {
    users.get(REVISION_FIELD)?.parse().ok()
}

/// Before the shards start: a master that takes the end of its log from a slave takes that slave's users too, unless
/// its own are newer. Otherwise an old store would bring revoked users back.
pub(super) async fn take_if_newer(keeper: &AclStore, slave: &Conn) -> Result<(), SyncError> {
    let users = call(slave, request::AUTH_LIST_USER, &[]).await?;
    if revision_of(&users) > Some(keeper.revision()) {
        let acls = call(slave, request::AUTH_LIST_ACL, &[]).await?;
        keeper.copy_responses(&users, &acls).map_err(SyncError::body(request::AUTH_LIST_USER))?;
    }
    Ok(())
}

/// Copies and saves the users and policies. A slave must do so before it stores a state log record that announces their
/// change. If the master refuses, the slave continues with its own.
pub(crate) async fn fetch(repair: &Repair) -> Result<(), SyncError> {
    let Some(master) = calls::followed_master(repair.control.local()) else { return Ok(()) };
    let conns = Rc::new(Conns::default());
    let copied = async {
        let conn = calls::connect(&repair.shard, &conns, &master.broker).await?;
        for _ in 0..TRIES {
            if copy(repair, &conn, NO_VERSION).await?.as_deref() != Some(NO_VERSION) {
                return Ok(());
            }
        }
        Err(SyncError::Unsteady(request::AUTH_LIST_USER))
    };
    let outcome = calls::while_followed(repair.control.local(), &master, &conns, copied).await;
    conns.close_all("asked");
    match outcome {
        Err(error @ SyncError::Refused { answered, .. }) if answered != response::SYSTEM_BUSY => {
            warn_of_failure(&error);
            Ok(())
        }
        outcome => outcome,
    }
}

pub(crate) fn warn_of_failure(error: &SyncError) {
    warn!(%error, "failed to copy users and policies from the master; this broker keeps its own");
}

/// Copies the users and policies unless the master's version is `known`. Returns the master's version, `None` if it
/// reports none, or [`NO_VERSION`] if a table changed during the copy.
pub(crate) async fn copy(repair: &Repair, conn: &Conn, known: &str) -> Result<Option<String>, SyncError> {
    let code = request::AUTH_LIST_USER;
    let since = with_keeper(repair.access, AclStore::copied_version).await.unwrap_or_default();
    let users = call(conn, code, &[(VERSION_FIELD, known.into()), (CHANGES_FIELD, since.into())]).await?;
    let version = users.get(VERSION_FIELD).map(str::to_owned);
    if version.as_deref() == Some(known) {
        return Ok(version);
    }
    if users.get(CHANGES_FIELD).is_some() {
        let copied = with_keeper(repair.access, move |keeper| keeper.copy_changes(&users)).await;
        return Ok(if copied.map_err(SyncError::body(code))? { version } else { Some(NO_VERSION.to_owned()) });
    }
    let acls = call(conn, request::AUTH_LIST_ACL, &[]).await?;
    if acls.get(VERSION_FIELD) != version.as_deref() {
        return Ok(Some(NO_VERSION.to_owned())); // the version changed between the requests; the caller retries
    }
    let copied = with_keeper(repair.access, move |keeper| keeper.copy_responses(&users, &acls)).await;
    copied.map(|()| version).map_err(|error| match error {
        AclError::MasterHidesPasswords => {
            SyncError::Refused { code, answered: response::NO_PERMISSION, remark: error.to_string() }
        }
        error => SyncError::body(code)(error),
    })
}
