//! Authentication and authorization of requests. The users and the policy evaluator are in `uringmq-security`. This
//! layer maps each request to the resources that it accesses, and closes the connections of a user who has lost a
//! right.
pub(crate) mod judge;
mod queued;
pub(crate) mod rules;
pub(crate) mod traffic;
pub(crate) mod upkeep;

use hashbrown::HashMap;
use judge::Judge;
use rules::Rule;
use std::cell::{Cell, RefCell};
use std::net::IpAddr;
use std::rc::Rc;
use std::sync::Arc;
use tracing::info;
use uringmq_broker_shard::Shard;
use uringmq_broker_shard::base::error::BrokerError;
use uringmq_broker_shard::sharded::Sharded;
use uringmq_proto::audit;
use uringmq_proto::codes::response;
use uringmq_proto::command::Command;
use uringmq_proto::types::ConnId;
use uringmq_remoting::connection::Conn;
use uringmq_security::acl::{AclStore, Actions, Caller, User};
use uringmq_security::signature::ACCESS_KEY;
use uringmq_store::StoreError;
use uringmq_store::io::turn::AsyncLock;

/// The maximum number of users tracked per connection. A proxy may serve many users over one connection.
const USERS_PER_CONN_MAX: usize = 256;
/// The prefix that the Apache broker adds to the remark of an ACL 1.0 refusal.
const PLAIN_PREFIX: &str = "org.apache.rocketmq.acl.common.AclException: ";

/// A shard's access control state. Every shard has an instance.
pub(crate) struct Access {
    pub(crate) shard: Rc<Shard>,
    pub(crate) shards: Sharded<Access>,
    pub keeper: Arc<AclStore>,
    pub traffic: traffic::UserTraffic,
    /// The connections that may get deferred deliveries, such as long-poll responses, with the users who requested
    /// them.
    delivery_conns: RefCell<HashMap<ConnId, ConnectionUsers>>,
    /// For each connection, the client id in its last heartbeat and the user who signed it. Used only on shard 0.
    clients: RefCell<HashMap<ConnId, Client>>,
    claims: Cell<u64>,
    /// An async lock that serializes blocking calls to `keeper`, the user store. Used only on shard 0.
    lock: AsyncLock,
    /// Bounds the records of rejected requests that this shard passes to the audit trail.
    pub audit_limits: RefCell<audit::Limits>,
}

struct Client {
    sender: Sender,
    id: Box<str>,
    /// A sequence number, assigned when the connection began to send heartbeats with this client id and user. If
    /// several users present the same id, the lowest number decides who owns it.
    since: u64,
}

#[derive(Default)]
struct ConnectionUsers {
    /// The connection's users, as of the last check of their rights.
    users: Vec<Arc<User>>,
    by_white_address: bool,
    has_more_users: bool,
}

/// The user and address of a request that has passed [`admit`]. Kept for later access checks, such as on a message that
/// the handler finds by offset.
#[derive(Clone, Debug)]
pub(crate) struct Sender {
    name: Option<Box<str>>,
    peer: IpAddr,
    code: i32,
}

impl Sender {
    pub(crate) fn of(cmd: &Command<'_>, peer: IpAddr) -> Self {
        Sender { name: cmd.ext.get(ACCESS_KEY).map(Box::from), peer, code: cmd.code }
    }

    /// Runs `check` with the sender's current rights. Passes if the request code is exempt from authorization.
    pub(crate) fn check(
        &self,
        access: &Access,
        check: impl FnOnce(&Judge<'_>) -> Result<(), BrokerError>,
    ) -> Result<(), BrokerError> {
        let keeper = &access.keeper;
        if !keeper.needs_policy(self.code) {
            return Ok(());
        }
        let table = keeper.table();
        Judge::run(access, table.caller(self.name.as_deref(), self.peer), self.peer, check)
    }

    /// Whether `record`, read at an offset that the sender chose, may be treated as a stored message. A normal user
    /// could have embedded a forged record in a message body.
    pub(crate) async fn may_trust(&self, access: &Access, record: &[u8]) -> Result<bool, StoreError> {
        let is_checked = access.keeper.needs_policy(self.code) && !self.is_super(access);
        if is_checked { queued::is_in_its_queue(&access.shard, record).await } else { Ok(true) }
    }

    pub(crate) fn user(&self, access: &Access) -> Option<&str> {
        access.verified_user(self.name.as_deref(), self.peer)
    }

    pub(crate) fn is_super(&self, access: &Access) -> bool {
        let keeper = &access.keeper;
        keeper.authenticates() && keeper.table().caller(self.name.as_deref(), self.peer).is_super()
    }
}

impl Access {
    pub(crate) fn new(shards: Sharded<Access>, keeper: Arc<AclStore>) -> Self {
        Access {
            shard: shards.shard().clone(),
            shards,
            keeper,
            traffic: traffic::UserTraffic::default(),
            delivery_conns: RefCell::default(),
            clients: RefCell::default(),
            claims: Cell::new(0),
            lock: AsyncLock::default(),
            audit_limits: RefCell::default(),
        }
    }

    /// The user of a request that has passed [`admit`] with this access key. Nobody has verified the key on a broker
    /// without authentication, or from an address on the white list of ACL 1.0.
    #[inline]
    pub(crate) fn verified_user<'a>(&self, key: Option<&'a str>, peer: IpAddr) -> Option<&'a str> {
        let is_verified =
            self.keeper.authenticates() && matches!(self.keeper.table().caller(key, peer), Caller::User(_));
        if is_verified { key } else { None }
    }

    fn refusal(&self, why: String) -> BrokerError {
        if self.keeper.is_plain() {
            BrokerError::refused(response::SYSTEM_ERROR, format!("{PLAIN_PREFIX}{why}"))
        } else {
            BrokerError::refused(response::NO_PERMISSION, why)
        }
    }

    fn track_user(&self, conn: ConnId, caller: Caller<'_>) {
        let mut all = self.delivery_conns.borrow_mut();
        let tracked = all.entry(conn).or_default();
        match caller {
            Caller::Anonymous => {}
            Caller::WhiteAddress => tracked.by_white_address = true,
            Caller::User(user) if tracked.users.iter().any(|known| Arc::ptr_eq(known, user)) => {}
            Caller::User(_) if tracked.users.len() == USERS_PER_CONN_MAX => tracked.has_more_users = true,
            Caller::User(user) => tracked.users.push(user.clone()),
        }
    }

    /// Records the client id and the signer of a heartbeat. Must run on shard 0.
    pub(crate) fn note_client(&self, conn: ConnId, id: &str, sender: impl FnOnce() -> Sender) {
        if !self.keeper.authenticates() {
            return;
        }
        let mut clients = self.clients.borrow_mut();
        let sender = sender();
        if clients.get(&conn).is_none_or(|known| &*known.id != id || known.sender.name != sender.name) {
            let since = self.claims.replace(self.claims.get() + 1);
            clients.insert(conn, Client { sender, id: id.into(), since });
        }
    }

    /// Drops the state of a closed connection. Must run both on the connection's shard and on shard 0.
    pub(crate) fn forget(&self, conn: ConnId) {
        self.delivery_conns.borrow_mut().remove(&conn);
        self.clients.borrow_mut().remove(&conn);
    }

    /// Returns the last of `conns` whose user owns the client id `id`. A heartbeat can name any client id, so the owner
    /// is the connected user who presented it first. Must run on shard 0.
    pub(crate) fn last_of_owner(&self, id: &str, conns: &[ConnId]) -> Option<ConnId> {
        if !self.keeper.authenticates() {
            return conns.last().copied();
        }
        let clients = self.clients.borrow();
        let claims =
            || conns.iter().filter_map(|conn| Some((*conn, clients.get(conn).filter(|client| &*client.id == id)?)));
        let owner = &claims().min_by_key(|claim| claim.1.since)?.1.sender.name;
        claims().rfind(|claim| claim.1.sender.name == *owner).map(|claim| claim.0)
    }

    /// Closes the connections that await deliveries for a user who may have lost a right.
    fn close_unauthorized(&self) {
        let table = self.keeper.table();
        for (id, users) in self.delivery_conns.borrow_mut().iter_mut() {
            if let Some(conn) = self.shard.conns.get(*id)
                && conn.is_open()
                && !users.renew(&table, conn.peer().ip())
            {
                info!(peer = %conn.peer(), "closing a connection whose user's credentials or rights have changed");
                conn.close("its user has changed");
            }
        }
    }
}

/// Why a request was not admitted.
pub(crate) enum Rejection {
    /// The sender is a known user, and has not passed the request's rule.
    ByPolicy(BrokerError),
    /// Policies are not enforced, and the request needs a super user.
    NotSuper(BrokerError),
    /// Any other cause, such as a wrong signature.
    Other(BrokerError),
}

/// Authenticates a request and checks that its sender has the rights that `rule` requires. The error says whether a
/// policy has refused it.
#[inline]
pub(crate) fn admit(access: &Access, conn: &Conn, cmd: &Command<'_>, rule: &Rule) -> Result<(), Rejection> {
    if access.keeper.authenticates() { admit_checked(access, conn, cmd, rule) } else { Ok(()) }
}

fn admit_checked(access: &Access, conn: &Conn, cmd: &Command<'_>, rule: &Rule) -> Result<(), Rejection> {
    if conn.is_servers_own() {
        return Ok(());
    }
    let keeper = &access.keeper;
    let table = access.keeper.table();
    let peer = conn.peer().ip();
    let refuse = |why: String| Rejection::Other(access.refusal(why));
    let caller = table.identify(cmd, peer).map_err(|error| match keeper.why_incomplete() {
        Some(why) => Rejection::Other(BrokerError::refused(response::SERVICE_NOT_AVAILABLE, why.to_owned())),
        None => refuse(error.to_string()),
    })?;
    if matches!(caller, Caller::Anonymous) && keeper.needs_signature(cmd.code) {
        let why = "username cannot be null. The request is not signed: give the client credentials.";
        return Err(refuse(why.to_owned()));
    }
    if keeper.needs_policy(cmd.code) {
        Judge::run(access, caller, peer, |judge| (rule.check)(judge, cmd)).map_err(|error| match caller {
            Caller::User(_) => Rejection::ByPolicy(error),
            Caller::Anonymous | Caller::WhiteAddress => Rejection::Other(error),
        })?;
    } else if rule.concerns_users && !caller.is_super() {
        let refusal = access.refusal("Only a super user can manage users and policies.".to_owned());
        return Err(Rejection::NotSuper(refusal));
    }
    if rule.has_deferred_deliveries {
        access.track_user(conn.id(), caller);
    }
    Ok(())
}

/// Whether the client on `conn` may send to `topic`. Membership of a producer group proves nothing, because anyone can
/// join. Must run on shard 0.
pub(crate) fn client_may_send(access: &Access, conn: ConnId, topic: &str) -> bool {
    let may_send = |sender: &Sender| {
        let sender = Sender { code: uringmq_proto::codes::request::END_TRANSACTION, ..sender.clone() };
        sender.check(access, |judge| judge.topic(topic, Actions::PUB)).is_ok()
    };
    !access.keeper.authorizes() || access.clients.borrow().get(&conn).is_some_and(|client| may_send(&client.sender))
}
