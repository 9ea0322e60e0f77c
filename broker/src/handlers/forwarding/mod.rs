//! Forwards client requests from a slave to its master in controller mode. Clients cache topic routes for 30 s, so they
//! keep sending to a former master. During a role change the requests wait. Each shard does this for its own
//! connections.
//!
//! Intake offers each request to [`try_divert`], which queues it with its [`Client`]. That client's task (`task.rs`)
//! sends it on a `link.rs` connection, *wrapped* in a `FORWARDED_REQUEST`. The master's side of such a link is
//! [`accept_link`] and [`try_divert_wrapped`].
mod aliases;
mod client;
mod link;
mod outage;
pub(crate) mod parting;
pub(crate) mod pops;
mod rules;
mod task;

pub(crate) use outage::HOLD_MAX;

use crate::delivery::pop::pause;
use crate::handlers::Services;
use crate::handlers::request::{Answer, Lane, Request, Row};
use crate::handlers::users::relay;
use client::{Client, Held};
use hashbrown::{HashMap, HashSet};
use outage::Outage;
use rules::OwnReads;
use std::cell::{Cell, RefCell};
use std::rc::Rc;
use uringmq_base::wake::Progress;
use uringmq_broker_shard::base::error::BrokerError;
use uringmq_broker_shard::clients::Origin;
use uringmq_proto::codes::{request, response};
use uringmq_proto::command::Response;
use uringmq_proto::headers::Header;
use uringmq_proto::headers::admin::ForwardForClient;
use uringmq_proto::types::ConnId;
use uringmq_remoting::connection::{Conn, Conns};
use uringmq_remoting::stop::Gate;

/// The `[REJECTREQUEST]` tag tells gateways that the request was not executed.
const STOPPING: &str = "[REJECTREQUEST]the broker is stopping";
const NOT_MASTER: &str = "[REJECTREQUEST]this broker is not serving as master";

/// How this broker treats requests that only the master can serve.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Mode {
    Serve,
    /// They wait, for at most [`HOLD_MAX`]: this master has just been elected, or is handing over.
    Hold,
    Forward,
}

/// Identifies one period of [`Mode::Hold`], by shard 0's number of switches when it began.
#[derive(Clone, Copy)]
pub(crate) struct HoldId(u64);

impl HoldId {
    /// The hold in which an elected master starts.
    pub(crate) const AT_START: HoldId = HoldId(0);
}

/// A callback that passes a request frame to this broker's own handlers.
type Intake = fn(&'static Services, &Conn, &[u8], Origin);

pub(crate) struct Forwarding {
    /// The shutdown signal for the client listeners. It is separate from the shard's other signals, because the
    /// listeners stay open while the store closes.
    pub ports: Rc<Gate>,
    /// The number of changes of `mode`, so that a delayed switch can detect that another has happened since.
    switches: Cell<u64>,
    mode: Cell<Mode>,
    is_stopping: Cell<bool>,
    clients: RefCell<HashMap<ConnId, Rc<Client>>>,
    /// Forwarding links from other brokers that have received `GO_AWAY`. Their later requests are rejected too, to
    /// preserve order.
    dismissed: RefCell<HashSet<ConnId>>,
    links: Rc<Conns>,
    outage: Outage,
    /// Incremented when the mode or the master changes.
    changes: Progress,
    tasks: task::Tasks,
    intake: Intake,
}

impl Forwarding {
    pub(crate) fn new(mode: Mode, links: Conns, intake: Intake) -> Self {
        Forwarding {
            ports: Default::default(),
            switches: Cell::new(0),
            mode: Cell::new(mode),
            is_stopping: Cell::new(false),
            clients: Default::default(),
            dismissed: Default::default(),
            links: Rc::new(links),
            outage: Default::default(),
            changes: Default::default(),
            tasks: Default::default(),
            intake,
        }
    }

    fn client(&self, conn: &Rc<Conn>) -> Rc<Client> {
        self.clients.borrow_mut().entry(conn.id()).or_insert_with(|| Rc::new(Client::new(conn.clone()))).clone()
    }

    /// Drops the state of a closed connection. Its queued one-way requests are still forwarded.
    pub(crate) fn forget(&self, id: ConnId) {
        self.dismissed.borrow_mut().remove(&id);
        if let Some(client) = self.clients.borrow_mut().remove(&id) {
            client.wakeup.set();
        }
    }

    /// Passes a held request to the local handlers, which refuse it unless this broker is the master.
    fn serve_here(&self, services: &'static Services, client: &Client, held: Held) {
        let shard = &services.shard;
        // A master that has paused to hand over must acknowledge nothing that its successor could lack.
        let hands_over = self.mode.get() == Mode::Hold && !self.is_in(HoldId::AT_START);
        if self.is_stopping.get() || hands_over {
            held.refuse(shard, response::SERVICE_NOT_AVAILABLE, STOPPING);
        } else if held.is_alias_send && shard.is_slave() {
            // Java clients of 4.x would not retry a slave's usual `SYSTEM_BUSY`.
            held.refuse(shard, response::SERVICE_NOT_AVAILABLE, NOT_MASTER);
        } else {
            (self.intake)(services, &client.conn, &held.frame, held.origin);
        }
    }

    fn is_in(&self, hold: HoldId) -> bool {
        self.mode.get() == Mode::Hold && self.switches.get() == hold.0
    }

    /// Starts shutdown on this shard. Afterwards, no new request reaches the store.
    pub(crate) fn begin_stop(&self) {
        self.is_stopping.set(true);
        if self.mode.get() != Mode::Forward {
            self.switch(Mode::Forward);
        }
    }

    fn switch(&self, mode: Mode) {
        self.mode.set(mode);
        self.switches.update(|count| count + 1);
        self.changes.increment();
    }
}

/// Has all shards hold the requests for the master. Call on shard 0.
pub(crate) async fn hold(services: &Services) -> HoldId {
    let switches_by_shard = set_mode(services, Mode::Hold).await;
    HoldId(switches_by_shard[0])
}

/// Resumes serving after `wait`, unless a later hold or a shutdown has replaced `hold` by then. Call on shard 0.
pub(crate) async fn end_hold_after(services: &Services, hold: HoldId, wait: impl Future) {
    wait.await;
    if services.forwarding.is_in(hold) {
        set_mode(services, Mode::Serve).await;
    }
}

/// Sets the forwarding mode on all shards, and returns each one's number of switches. Has no effect during shutdown.
async fn set_mode(services: &Services, mode: Mode) -> Vec<u64> {
    let switch = move |services: &'static Services| async move {
        let state = &services.forwarding;
        if !state.is_stopping.get() {
            pause::set(services.pop, mode != Mode::Serve);
            state.switch(mode);
        }
        state.switches.get()
    };
    services.shards.run_on_all(switch).await
}

fn changes_registration(row: &Row) -> bool {
    matches!(row.code, request::HEART_BEAT | request::UNREGISTER_CLIENT)
}

/// Queues a client's authorized request if it must be forwarded or wait. Returns false if the caller should serve it.
pub(crate) fn try_divert(services: &'static Services, conn: &Rc<Conn>, row: &Row, req: &Request<'_>) -> bool {
    let shard = &services.shard;
    let state = &services.forwarding;
    let (serves, is_stopping) = (state.mode.get() == Mode::Serve, state.is_stopping.get());
    if changes_registration(row) {
        state.client(conn).register(shard, req);
    }
    if row.lane == Lane::Write {
        conn.reset_on_crash();
    }
    // A request must not overtake pending requests from the same connection.
    let has_task = state.tasks.any() && state.clients.borrow().get(&conn.id()).is_some_and(|client| client.has_task());
    if serves && !has_task {
        return false;
    }
    let is_running_slave = shard.is_slave() && !is_stopping;
    let own = OwnReads {
        pulls: is_running_slave && shard.config.borrow().slave_read,
        offsets: is_running_slave && !has_task,
    };
    let is_for_master =
        rules::is_for_master(row, req.cmd, own) || (is_running_slave && aliases::is_query(shard, req.cmd));
    if is_for_master && !conn.is_servers_own() {
        let client = state.client(conn);
        client.enqueue(shard, req);
        task::wake(services, client);
        return true;
    }
    let is_deferred = is_stopping && !rules::is_served_while_stopping(row.code);
    if is_deferred {
        state.client(conn).defer(shard, req);
    }
    is_deferred
}

/// As [`try_divert`], for a request that another broker has forwarded. Such a request is never queued here: if this
/// broker is not serving, `GO_AWAY` returns it to the sender's queue.
pub(crate) fn try_divert_wrapped(services: &Services, conn: &Rc<Conn>, row: &Row, req: &Request<'_>) -> bool {
    let shard = &services.shard;
    let state = &services.forwarding;
    if changes_registration(row) {
        state.client(conn).register(shard, req);
        return state.is_stopping.get();
    }
    if state.mode.get() != Mode::Serve || state.dismissed.borrow().contains(&conn.id()) {
        state.dismissed.borrow_mut().insert(conn.id());
        shard.respond(req.origin, Response::err(response::GO_AWAY, NOT_MASTER));
        return true;
    }
    if let Some(empty) = aliases::empty_share(shard, req.cmd) {
        shard.respond(req.origin, empty);
        return true;
    }
    false
}

/// Handles `FORWARD_FOR_CLIENT`: sets this connection's peer address to that of the client for which a slave forwards.
pub(crate) fn accept_link(services: &Services, req: &Request<'_>) -> Result<Answer, BrokerError> {
    let shard = &services.shard;
    let address = ForwardForClient::decode(req.cmd)?.client_address.parse();
    let address =
        address.map_err(|_| BrokerError::refused(response::INVALID_PARAMETER, "clientAddress is not IP:PORT"))?;
    crate::handlers::replicas::check_node(shard, req)?;
    let changes_users = req.cmd.ext.get(relay::CHANGES_USERS).is_some();
    if changes_users {
        relay::expect(services);
    } else {
        crate::handlers::replicas::check_controller_mode(services)?;
    }
    let is_paused = shard.config().controller_mode && services.forwarding.mode.get() != Mode::Serve;
    if is_paused || shard.is_slave() {
        // Respond directly so that the refusal is not logged, because a slave retries until the master is serving.
        shard.respond(req.origin, Response::err(response::GO_AWAY, NOT_MASTER));
        return Ok(Answer::Later);
    }
    if let Some(conn) = shard.conns.get(req.origin.conn) {
        conn.set_peer(address);
    }
    Ok(Response::ok().with(relay::CHANGES_USERS, changes_users).into())
}
