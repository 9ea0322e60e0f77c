//! Passes a change of users or policies from a slave to its master, whose table is the only one that counts. The
//! client's frame travels unchanged, so the master checks the client's own signature and address.
use crate::handlers::Services;
use crate::handlers::request::Request;
use crate::replication::peers::calls::{self, SyncError};
use std::rc::Rc;
use std::time::Duration;
use uringmq_broker_shard::Shard;
use uringmq_broker_shard::base::error::BrokerError;
use uringmq_proto::codes::{request, response};
use uringmq_proto::command::{OwnedCommand, Response};
use uringmq_proto::headers::admin::ForwardForClient;
use uringmq_remoting::connection::Conns;
use uringmq_runtime::timeout;

/// A field of `FORWARD_FOR_CLIENT` which announces such a change. The master returns it, because a slave
/// of release 0.1.2 relays nothing otherwise.
pub(crate) const CHANGES_USERS: &str = "changesUsers";
const RELAY_MAX: Duration = Duration::from_secs(10);
/// `mqadmin -c` sends a change to every broker, in any order, so the master gets it once from each. For this long after
/// a relayed change, it accepts one that is already in effect.
const REPEATS_FOR: Duration = Duration::from_secs(30);

/// On the master, on any shard: notes that a slave is about to relay a change.
pub(crate) fn expect(services: &Services) {
    services.shards.tell(0, |services| services.admin.record_users_relayed());
}

/// Whether a change that is already in effect succeeds: see [`REPEATS_FOR`].
pub(super) fn may_repeat(services: &Services) -> bool {
    services.shard.is_slave() || services.admin.users_relayed().is_some_and(|at| at.elapsed() < REPEATS_FOR)
}

/// Returns the master's response; `None` if it is Apache's broker, which takes no relayed change.
pub(super) async fn to_master(services: &Services, req: &Request<'_>) -> Result<Option<Response>, BrokerError> {
    let unavailable = |why: &str| {
        let remark = format!("this broker is a slave, and its master has not confirmed the change: {why}");
        BrokerError::refused(response::SLAVE_NOT_AVAILABLE, remark)
    };
    let master = match services.replicas.as_ref() {
        Some(replicas) => replicas.other_master(),
        None => services.control.local().registration.master().map(|master| master.broker),
    };
    let master = master.ok_or_else(|| unavailable("no master is known"))?;
    let conns = Rc::new(Conns::default());
    let relayed = timeout(RELAY_MAX, send(&services.shard, &conns, &master, req)).await;
    conns.close_all("asked");
    let relayed = relayed.ok_or_else(|| unavailable("no response"))?;
    let Some(answer) = relayed.map_err(|error| unavailable(&error.to_string()))? else { return Ok(None) };
    match answer.code {
        response::SUCCESS => Ok(Some(Response::ok())),
        response::GO_AWAY => Err(unavailable("the master is changing")),
        code => Ok(Some(Response::err(code, answer.remark.unwrap_or_default()))),
    }
}

async fn send(
    shard: &Shard,
    conns: &Rc<Conns>,
    master: &str,
    req: &Request<'_>,
) -> Result<Option<OwnedCommand>, SyncError> {
    let conn = calls::connect(shard, conns, master).await?;
    let address = req.origin.peer.to_string();
    let header = ForwardForClient { client_address: &address };
    let mut ext = header.ext();
    ext.push((CHANGES_USERS, true.into()));
    match calls::call(&conn, request::FORWARD_FOR_CLIENT, &ext).await {
        Ok(_) => Ok(Some(conn.call(request::FORWARDED_REQUEST, &[], req.frame, RELAY_MAX).await?)),
        Err(error) if error.is_unsupported() => Ok(None),
        Err(error) => Err(error),
    }
}
