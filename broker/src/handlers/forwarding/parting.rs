//! The shutdown steps that close client connections, or pass them to the restarted process after a role change.
use super::client::Client;
use super::{Mode, STOPPING, link, task};
use crate::handlers::Services;
use crate::inherited::{Kind, Socket};
use crate::replication::peers::calls::SyncError;
use std::rc::Rc;
use std::time::Duration;
use uringmq_broker_shard::Shard;
use uringmq_broker_shard::base::poll;
use uringmq_proto::codes::response;
use uringmq_remoting::client::NoService;
use uringmq_remoting::connection::Conn;
use uringmq_runtime::{sleep, yield_to_io};

/// How long shutdown waits for a connection to finish partly transferred frames and outstanding responses.
const DRAIN_MAX: Duration = Duration::from_millis(200);
const PROBE: Duration = Duration::from_millis(20);
/// Clients newer than this version resend a request on a new connection after `GO_AWAY`.
const LAST_VERSION_WITHOUT_GO_AWAY: i32 = 475;

/// Waits up to `limit` until another broker serves as master, and so has replaced this broker in the routes.
pub(crate) async fn await_successor(services: &Services, limit: Duration) {
    let served = async {
        while let Some(master) = task::target(services) {
            match link::connect_for(
                &services.shard,
                &services.forwarding.links,
                &master,
                services.shard.store_host,
                Rc::new(NoService),
            )
            .await
            {
                Err(SyncError::Refused { answered: response::GO_AWAY, .. } | SyncError::Call(_)) => sleep(PROBE).await,
                _ => return,
            }
        }
    };
    uringmq_runtime::timeout(limit, served).await;
}

/// Waits briefly until queued client requests have been forwarded to the master. Connections that survive the restart
/// keep their requests, and are not waited for.
pub(crate) async fn flush(services: &Services, restarts: bool) {
    let is_done = |client: &Rc<Client>| client.waiting_since().is_none() || (restarts && client.conn.is_detachable());
    let clients = &services.forwarding.clients;
    poll::until(link::SETTLE_MAX, || task::target(services).is_none() || clients.borrow().values().all(is_done)).await;
}

/// Closes or detaches all connections of this shard. Returns the sockets to pass to the restarted process.
pub(crate) async fn finish(services: &Services, restarts: bool) -> Vec<Socket> {
    let shard = &services.shard;
    let state = &services.forwarding;
    state.switch(Mode::Hold);
    poll::until(link::SETTLE_MAX + DRAIN_MAX, || state.clients.borrow().values().all(|client| !client.has_link()))
        .await;
    state.ports.close();
    let (mut kept, mut clients) = (Vec::new(), Vec::new());
    shard.conns.for_each(|conn| clients.push(state.client(conn)));
    let mut has_ended = |client: &Client| {
        if !(restarts && client.conn.is_detachable()) {
            refuse_all(shard, client, restarts);
            return client.conn.is_quiescent(0);
        }
        let socket = client.conn.is_quiescent(client.unanswered()).then(|| detach(shard, client)).flatten();
        let Some(socket) = socket else { return false };
        kept.push(socket);
        true
    };
    poll::until(DRAIN_MAX, || {
        clients.retain(|client| client.conn.is_open() && !has_ended(client));
        clients.is_empty()
    })
    .await;
    shard.conns.for_each(|conn: &Rc<Conn>| {
        refuse_all(shard, &state.client(conn), restarts);
        conn.close("the broker is stopping");
    });
    yield_to_io().await;
    kept
}

fn refuse_all(shard: &Shard, client: &Client, restarts: bool) {
    for held in client.take_all() {
        let resends = restarts && held.origin.version > LAST_VERSION_WITHOUT_GO_AWAY;
        held.refuse(shard, if resends { response::GO_AWAY } else { response::SERVICE_NOT_AVAILABLE }, STOPPING);
    }
}

fn detach(shard: &Shard, client: &Client) -> Option<Socket> {
    let (conn, mut unread) = (&client.conn, Vec::new());
    let fd = conn.detach()?;
    client.write_registration(&mut unread);
    client.take_all().iter().for_each(|held| unread.extend_from_slice(&held.frame));
    let kind = match conn.party() {
        Some(party) => Kind::Local(party.address()),
        None => Kind::Client { peer: conn.peer(), fast: conn.local().port() != shard.store_host.port() },
    };
    Some(Socket { kind, fd, unread })
}
