//! A connection from this broker to the master on behalf of one client. The master treats it as the client's own
//! connection: it checks the client's signatures and address, and sends transaction checks through it.
//!
//! Each request is sent unchanged in the body of a `FORWARDED_REQUEST`. A broker that is not serving as master rejects
//! that request and all later ones with `GO_AWAY`, so they can be resent in order.
use super::client::{Client, Held};
use super::rules;
use crate::replication::peers::calls::{self, SyncError};
use futures_lite::future;
use hashbrown::HashMap;
use std::borrow::Cow;
use std::cell::RefCell;
use std::net::SocketAddr;
use std::rc::Rc;
use std::time::Duration;
use uringmq_broker_shard::Shard;
use uringmq_broker_shard::base::poll;
use uringmq_proto::codes::{request, response};
use uringmq_proto::command::{self, Command, FLAG_RESPONSE, Head, OwnedCommand, Value};
use uringmq_proto::frame::LARGE_FRAME_BYTES_MAX;
use uringmq_proto::headers::admin::ForwardForClient;
use uringmq_remoting::Service;
use uringmq_remoting::connection::{Conn, Conns};
use uringmq_remoting::listener::ConnectionPermit;
use uringmq_runtime::spawn_local;

/// How long to wait for outstanding responses before closing a forwarding connection to the master.
pub(super) const SETTLE_MAX: Duration = Duration::from_secs(1);

/// A connection that closes when it is dropped.
pub(super) struct MasterConnection(Rc<Conn>);

impl Drop for MasterConnection {
    fn drop(&mut self) {
        self.0.close("nothing more is forwarded");
    }
}

/// Connects to `master` on behalf of the client at `peer`. Fails unless that broker is serving as master.
pub(super) async fn connect_for(
    shard: &Shard,
    conns: &Rc<Conns>,
    master: &str,
    peer: SocketAddr,
    service: Rc<impl Service>,
) -> Result<MasterConnection, SyncError> {
    let link = MasterConnection(calls::connect_with(shard, conns, master, service).await?);
    let address = peer.to_string();
    calls::call(&link.0, request::FORWARD_FOR_CLIENT, &ForwardForClient { client_address: &address }.ext()).await?;
    Ok(link)
}

/// Relays the master's responses and requests to the client.
struct Exchange {
    client: Rc<Client>,
    /// The requests in flight, keyed by the `opaque` of their `FORWARDED_REQUEST`.
    sent: RefCell<HashMap<i32, Held>>,
    returned: RefCell<Vec<Held>>,
}

impl Service for Exchange {
    fn on_request(&self, link: &Rc<Conn>, cmd: &Command<'_>, frame: &[u8]) {
        if cmd.is_oneway() {
            self.client.conn.write(|out| out.extend_from_slice(frame));
        } else {
            drop(spawn_local(ask_client(self.client.conn.clone(), link.clone(), cmd.into())).detach());
        }
    }

    fn on_answer(&self, _: &Rc<Conn>, answer: &Command<'_>) {
        let Some(held) = self.sent.borrow_mut().remove(&answer.opaque) else { return };
        if answer.code == response::GO_AWAY {
            self.returned.borrow_mut().push(held);
            self.client.wakeup.set();
        } else if !held.origin.oneway {
            let ext = Vec::from_iter(answer.ext.0.iter().map(|(key, value)| field(key, value)));
            let code = answer.code;
            let opaque = held.origin.opaque;
            let remark = answer.remark.as_deref();
            self.client
                .conn
                .write_frame(&Head { code, opaque, flag: FLAG_RESPONSE, remark, ext: &ext }, &[answer.body]);
        }
    }

    fn frame_bytes_max(&self) -> usize {
        LARGE_FRAME_BYTES_MAX
    }

    fn on_close(&self, _: &Rc<Conn>) {
        self.client.wakeup.set();
    }
}

fn field<'a>(key: &'a str, value: &'a str) -> (Cow<'a, str>, Value<'a>) {
    (key.into(), value.into())
}

/// Relays a request from the master to the client, and its response back. If the client does not respond, the master's
/// own timeout applies.
async fn ask_client(client: Rc<Conn>, link: Rc<Conn>, asked: OwnedCommand) {
    let ext = Vec::from_iter(asked.ext.iter().map(|(key, value)| (key.as_str(), Value::from(value.as_str()))));
    let Ok(answer) = client.call(asked.code, &ext, &asked.body, calls::TIMEOUT).await else { return };
    let ext = Vec::from_iter(answer.ext.iter().map(|(key, value)| field(key, value)));
    let code = answer.code;
    let opaque = asked.opaque;
    let remark = answer.remark.as_deref();
    link.write_frame(&Head { code, opaque, flag: FLAG_RESPONSE, remark, ext: &ext }, &[&answer.body]);
}

pub(super) struct Link {
    conn: MasterConnection,
    exchange: Rc<Exchange>,
    _permit: ConnectionPermit,
}

impl Link {
    pub(crate) async fn open(
        shard: &Shard,
        conns: &Rc<Conns>,
        master: &str,
        client: &Rc<Client>,
    ) -> Result<Self, SyncError> {
        let _permit = ConnectionPermit::take().map_err(SyncError::Address)?;
        let exchange =
            Rc::new(Exchange { client: client.clone(), sent: RefCell::default(), returned: RefCell::default() });
        let conn = connect_for(shard, conns, master, client.conn.peer(), exchange.clone()).await?;
        client.attach_link(conn.0.clone());
        Ok(Link { conn, exchange, _permit })
    }

    pub(crate) fn is_usable(&self) -> bool {
        self.conn.0.is_open() && self.exchange.returned.borrow().is_empty()
    }

    pub(crate) fn is_idle(&self) -> bool {
        self.exchange.sent.borrow().is_empty()
    }

    /// Sends the client's queued requests and returns their number. One-way requests are wrapped as two-way, so that
    /// the master can reject them with `GO_AWAY`.
    pub(crate) fn send_queue(&self) -> usize {
        let queue = self.exchange.client.take_to_send(&self.conn.0);
        let count = queue.len();
        for held in queue {
            // Negative, unlike those of this broker's own calls, whose responses arrive on the same connection.
            let opaque = held.number as i32 | i32::MIN;
            let wrap =
                |out: &mut _| command::write_request(out, request::FORWARDED_REQUEST, opaque, false, &[], &held.frame);
            self.conn.0.write(wrap);
            self.exchange.sent.borrow_mut().insert(opaque, held);
        }
        count
    }

    /// Has the master respond to the forwarded pops now, and waits for that. A master without `END_POPS` refuses.
    async fn end_pops(&self) {
        let has_pops = || self.exchange.sent.borrow().values().any(|held| rules::is_pop(held.code));
        if has_pops()
            && self.exchange.client.conn.is_open()
            && calls::call(&self.conn.0, request::END_POPS, &[]).await.is_ok()
        {
            poll::until(SETTLE_MAX, || !self.conn.0.is_open() || !has_pops()).await;
        }
    }

    /// Closes the connection to the master. Requests that are safe to resend return to the front of the client's queue;
    /// those with an unknown outcome fail.
    ///
    /// If the connection has broken, they fail only once the master is replaced, or after [`SETTLE_MAX`]. Clients retry
    /// at once, and a dying process closes its sockets one by one. An earlier failure would let a client spend its last
    /// attempts on the same master, through slaves whose connections are still open.
    pub(crate) async fn close(self, shard: &Shard, is_master_replaced: impl Fn() -> bool) {
        let Exchange { client, sent, returned } = &*self.exchange;
        let has_only_polls = || sent.borrow().values().all(|held| rules::is_poll(held.code));
        let is_master_gone = || !self.conn.0.is_open() && is_master_replaced();
        let settled = poll::until(SETTLE_MAX, || is_master_gone() || has_only_polls());
        future::zip(settled, uringmq_runtime::timeout(SETTLE_MAX, self.end_pops())).await;
        let (mut again, lost): (Vec<_>, Vec<_>) = sent.take().into_values().partition(|held| rules::is_poll(held.code));
        for held in lost {
            let remark = "the master did not respond to this forwarded request, which may have taken effect";
            held.refuse(shard, response::SYSTEM_ERROR, remark);
        }
        for poll in &mut again {
            poll.since = std::time::Instant::now();
        }
        again.append(&mut returned.borrow_mut());
        client.detach_link(again);
    }
}
