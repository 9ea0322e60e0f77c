//! Copies the master's users and policies to a slave, by the requests that mqadmin uses. Runs on shard 0.
use super::calls::{self, SyncError, call};
use crate::access::upkeep::with_keeper;
use crate::shard::Shard;
use std::rc::Rc;
use tracing::warn;
use uringmq_proto::codes::{request, response};
use uringmq_remoting::connection::{Conn, Conns};
use uringmq_security::acl::{AclError, VERSION_FIELD};

/// The most attempts to copy the users and policies, if they keep changing on the master during the copy.
const TRIES: usize = 20;

/// Copies and saves the users and policies. A slave must do so before it stores a state log record that announces their
/// change. If the master refuses, the slave continues with its own.
pub(super) async fn fetch(shard: Rc<Shard>) -> Result<(), SyncError> {
    let Some(master) = calls::followed_master(&shard) else { return Ok(()) };
    let conns = Rc::new(Conns::default());
    let copied = async {
        let conn = calls::connect(&shard, &conns, &master.broker).await?;
        for _ in 0..TRIES {
            if copy(&shard, &conn, "").await?.as_deref() != Some("") {
                return Ok(());
            }
        }
        Err(SyncError::Unsteady(request::AUTH_LIST_USER))
    };
    let outcome = calls::while_followed(&shard, &master, &conns, copied).await;
    conns.close_all("asked");
    match outcome {
        Err(error @ SyncError::Refused { answered, .. }) if answered != response::SYSTEM_BUSY => {
            warn_of_failure(&error);
            Ok(())
        }
        outcome => outcome,
    }
}

pub(super) fn warn_of_failure(error: &SyncError) {
    warn!(%error, "failed to copy users and policies from the master; this broker keeps its own");
}

/// Copies the users and policies unless the master's version is `known`. Returns the master's version, or an empty
/// string if it changed during the copy.
pub(super) async fn copy(shard: &Rc<Shard>, conn: &Conn, known: &str) -> Result<Option<String>, SyncError> {
    let code = request::AUTH_LIST_USER;
    let users = call(conn, code, &[(VERSION_FIELD, known.into())]).await?;
    let version = users.get(VERSION_FIELD).map(str::to_owned);
    if version.as_deref() == Some(known) {
        return Ok(version);
    }
    let acls = call(conn, request::AUTH_LIST_ACL, &[]).await?;
    if acls.get(VERSION_FIELD) != version.as_deref() {
        return Ok(Some(String::new())); // the version changed between the requests; the caller retries
    }
    let copied = with_keeper(shard, move |keeper| keeper.copy_from_master(&users.body, &acls.body)).await;
    copied.map(|()| version).map_err(|error| match error {
        AclError::MasterHidesPasswords => {
            SyncError::Refused { code, answered: response::NO_PERMISSION, remark: error.to_string() }
        }
        error => SyncError::body(code)(error),
    })
}
