//! The table of a shard's connections, and the timer that closes idle ones.
use super::shared::Shared;
use super::table::{self, Table};
use super::{Conn, IN_PROCESS_ADDR, new_conn};
use crate::Limits;
use std::cell::{Cell, RefCell};
use std::net::SocketAddr;
use std::rc::Rc;
use std::sync::Arc;
use std::time::{Duration, Instant};
use uringmq_base::memory::Pool;
use uringmq_base::wake::WaitQueue;
use uringmq_proto::types::ConnId;
use uringmq_runtime::{Timer, spawn_local};
use uringmq_security::Transport;

/// The connections of one shard, by id.
#[derive(Default)]
pub struct Conns {
    table: Rc<Table>,
    shared: Rc<Shared>,
    pub(crate) shard: Cell<u16>,
    transport: RefCell<Option<Arc<Transport>>>,
    emptied: WaitQueue,
    /// Whether the idle timer task is running. `tick_ms` is its interval.
    ticking: Cell<bool>,
    tick_ms: Cell<Option<u64>>,
}

impl Conns {
    /// Creates a table whose connections charge partly received frames and unsent responses to these process-wide
    /// pools, instead of using [`Limits::receive_budget_bytes`].
    pub fn within(requests: Arc<Pool>, responses: Arc<Pool>) -> Self {
        Conns { shared: Rc::new(Shared::within(requests, responses)), ..Conns::default() }
    }

    /// Sets the TLS configuration and credentials for future connections, both accepted and outgoing. By default they
    /// are unencrypted and unsigned.
    pub fn secure(&self, transport: &Arc<Transport>) {
        self.transport.replace(Some(transport.clone()));
    }

    pub(crate) fn transport(&self) -> Option<Arc<Transport>> {
        self.transport.borrow().clone()
    }

    /// Returns the bytes in use in the request pool and in the response pool.
    pub fn buffered_bytes(&self) -> (usize, usize) {
        (self.shared.requests.account.used(), self.shared.responses.account.used())
    }

    pub fn get(&self, id: ConnId) -> Option<Rc<Conn>> {
        self.table.borrow().get(&id.serial).cloned()
    }

    /// Stands in for a connection that has ended, so that its last requests can be carried out. It discards all output.
    #[cold]
    pub fn ended(&self, id: ConnId, peer: SocketAddr) -> Rc<Conn> {
        new_conn(id, None, (peer, IN_PROCESS_ADDR), self, &Limits::default(), None)
    }

    pub fn count(&self) -> usize {
        self.table.borrow().len()
    }

    pub fn for_each(&self, each: impl FnMut(&Rc<Conn>)) {
        table::for_each(&self.table, each);
    }

    /// Closes every connection after flushing its output. Await [`Conns::emptied`] to know when they have ended.
    pub fn close_all(&self, why: &'static str) {
        self.for_each(|conn| conn.close(why));
    }

    /// Resolves when no connection is left (each has then had its `on_close`).
    pub async fn emptied(&self) {
        self.emptied.waiter().until(|| self.count() == 0).await
    }

    pub(crate) fn shared(&self) -> &Rc<Shared> {
        &self.shared
    }

    pub(crate) fn insert(self: &Rc<Self>, conn: Rc<Conn>) {
        self.shared.join(&self.table, conn.limits());
        let idle_ms = conn.limits().idle_ms;
        self.table.borrow_mut().insert(conn.id().serial, conn);
        self.start_idle_timer(idle_ms);
    }

    pub(crate) fn remove(&self, conn: &Conn) {
        self.table.borrow_mut().remove(&conn.id().serial);
        if self.count() == 0 {
            self.emptied.wake_all();
        }
    }

    /// Starts this shard's idle timer unless it is running. The timer stops when no connection is left. One coarse
    /// timer serves all connections, because a timer per read would cost more than the read.
    fn start_idle_timer(self: &Rc<Self>, idle_ms: u64) {
        if idle_ms == 0 {
            return;
        }
        let tick_ms = (idle_ms / 8).clamp(10, 5_000);
        self.tick_ms.set(Some(self.tick_ms.get().map_or(tick_ms, |other| other.min(tick_ms))));
        if self.ticking.replace(true) {
            return;
        }
        let conns = self.clone();
        spawn_local(async move {
            while conns.count() > 0 {
                Timer::new(Duration::from_millis(conns.tick_ms.get().unwrap_or(tick_ms))).await;
                let now = Instant::now();
                conns.for_each(|conn| conn.check_idle(now));
            }
            conns.ticking.set(false);
        })
        .detach();
    }
}
