//! Copies the master's users and policies to a slave, by the requests that mqadmin uses. Runs on shard 0.
use super::calls::{SyncError, call};
use crate::access::upkeep::with_keeper;
use crate::shard::Shard;
use std::rc::Rc;
use tracing::warn;
use uringmq_proto::codes::request;
use uringmq_remoting::connection::Conn;
use uringmq_security::acl::VERSION_FIELD;

#[derive(Default)]
pub(super) struct Copied {
    /// Apache's broker names none, and is asked only when all tables are.
    version: Option<String>,
    is_failing: bool,
}

impl Copied {
    /// A failure is logged once, and holds up no other table. `is_due` copies even an unchanged table, over this broker's own changes.
    pub(super) async fn renew(&mut self, shard: &Rc<Shard>, conn: &Conn, is_due: bool) {
        if !shard.config.borrow().security.authentication || !(is_due || self.version.is_some()) {
            return;
        }
        let known = self.version.take().filter(|_| !is_due).unwrap_or_default();
        let copied = copy(shard, conn, &known).await;
        if let (Err(error), false) = (&copied, self.is_failing) {
            warn!(%error, "failed to copy users and policies from the master; this broker keeps its own");
        }
        (self.is_failing, self.version) = (copied.is_err(), copied.ok().flatten());
    }
}

async fn copy(shard: &Rc<Shard>, conn: &Conn, known: &str) -> Result<Option<String>, SyncError> {
    let code = request::AUTH_LIST_USER;
    let users = call(conn, code, &[(VERSION_FIELD, known.into())]).await?;
    let version = users.get(VERSION_FIELD).map(str::to_owned);
    if version.as_deref() == Some(known) {
        return Ok(version);
    }
    let acls = call(conn, request::AUTH_LIST_ACL, &[]).await?;
    if acls.get(VERSION_FIELD) != version.as_deref() {
        return Ok(Some(String::new())); // it changed in between: next time
    }
    let copied = with_keeper(shard, move |keeper| keeper.copy_from_master(&users.body, &acls.body)).await;
    copied.map(|()| version).map_err(SyncError::body(code))
}
