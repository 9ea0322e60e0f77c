//! The forwarding state of one client connection: its pending requests, and the heartbeat that registers the client.
use super::{NOT_MASTER, aliases, rules};
use crate::handlers::request::Request;
use serde::Deserialize;
use std::cell::{Cell, RefCell};
use std::collections::VecDeque;
use std::rc::Rc;
use std::time::Instant;
use uringmq_base::memory::Charge;
use uringmq_base::wake::Event;
use uringmq_broker_shard::Shard;
use uringmq_broker_shard::clients::Origin;
use uringmq_proto::codes::{request as code, response};
use uringmq_proto::command::{self, Response};
use uringmq_proto::fastjson;
use uringmq_remoting::connection::Conn;

/// The maximum size of a client's saved heartbeat and unregistrations. Beyond it, the client is unknown after a role
/// change until its next heartbeat.
const REGISTRATION_BYTES_MAX: usize = 1 << 20;

/// A request that awaits its response. It counts against the memory limit, and applies back-pressure to its connection.
pub(super) struct Held {
    pub frame: Vec<u8>,
    pub code: i32,
    pub origin: Origin,
    pub since: Instant,
    /// The request's sequence number on its connection.
    pub number: u64,
    pub is_alias_send: bool,
    pub is_alias_query: bool,
    conn: Rc<Conn>,
    _charge: Charge,
}

impl Held {
    pub(crate) fn refuse(self, shard: &Shard, code: i32, remark: &'static str) {
        shard.respond_or_refuse(self.origin, self.code, Response::err(code, remark));
    }
}

impl Drop for Held {
    fn drop(&mut self) {
        self.conn.release(self.frame.len());
    }
}

pub(super) struct Client {
    pub conn: Rc<Conn>,
    /// Requests for the master, in order.
    queue: RefCell<VecDeque<Held>>,
    /// Requests for this broker that arrived while it was stopping.
    deferred: RefCell<Vec<Held>>,
    /// The connection to the master, kept until all requests on it are completed or requeued.
    link: RefCell<Option<Rc<Conn>>>,
    /// Whether the client has been registered with the master over `link`.
    is_registered: Cell<bool>,
    has_task: Cell<bool>,
    /// Wakes this client's forwarding task.
    pub wakeup: Event,
    /// The last full heartbeat and any later unregistrations, as one-way frames that are replayed to register the
    /// client.
    registration: RefCell<(Vec<u8>, Option<Charge>)>,
    count: Cell<u64>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct HeartbeatForm {
    #[serde(default)]
    without_sub: bool,
}

impl Client {
    pub(crate) fn new(conn: Rc<Conn>) -> Self {
        let (queue, deferred, link, is_registered, has_task, wakeup, registration, count) = Default::default();
        Client { conn, queue, deferred, link, is_registered, has_task, wakeup, registration, count }
    }

    pub(super) fn has_task(&self) -> bool {
        self.has_task.get()
    }

    pub(super) fn set_has_task(&self, has_task: bool) {
        self.has_task.set(has_task);
    }

    pub(super) fn has_link(&self) -> bool {
        self.link.borrow().is_some()
    }

    pub(super) fn end_forwarded_pops(&self) {
        if let Some(link) = self.link.borrow().as_ref() {
            link.oneway(code::END_POPS, &[], &[]);
        }
    }

    /// Begins to use a connection to the master, on which the client is not registered yet.
    pub(super) fn attach_link(&self, link: Rc<Conn>) {
        self.is_registered.set(false);
        self.link.replace(Some(link));
    }

    /// Gives up the connection to the master. Its `unanswered` requests return to the front of the queue.
    pub(super) fn detach_link(&self, mut unanswered: Vec<Held>) {
        unanswered.sort_by_key(|held| held.number);
        let mut queue = self.queue.borrow_mut();
        unanswered.into_iter().rev().for_each(|held| queue.push_front(held));
        self.link.take();
    }

    /// Queues a request for the master.
    pub(super) fn enqueue(&self, shard: &Shard, req: &Request<'_>) {
        self.queue.borrow_mut().push_back(self.hold(shard, req));
    }

    /// Keeps a request for this broker's next start.
    pub(super) fn defer(&self, shard: &Shard, req: &Request<'_>) {
        self.deferred.borrow_mut().push(self.hold(shard, req));
    }

    /// When the first queued request began to wait; `None` if there is none.
    pub(super) fn waiting_since(&self) -> Option<Instant> {
        self.queue.borrow().front().map(|first| first.since)
    }

    /// Takes requests from the front of the queue, as long as `is_due`.
    pub(super) fn take_while(&self, is_due: impl Fn(&Held) -> bool) -> Vec<Held> {
        let mut queue = self.queue.borrow_mut();
        let due = queue.iter().take_while(|held| is_due(held)).count();
        queue.drain(..due).collect()
    }

    /// Takes the whole queue, to be sent on `link`. First registers the client there, unless it only queries: a
    /// registration makes its group rebalance, which must not follow from the queries of a rebalance.
    pub(super) fn take_to_send(&self, link: &Conn) -> VecDeque<Held> {
        let queue = self.queue.take();
        if queue.iter().any(|held| !held.is_alias_query) && !self.is_registered.replace(true) {
            link.write(|out| self.write_registration(out));
        }
        queue
    }

    /// Drops the queued requests of a disconnected client, except one-way requests. The client will resend them elsewhere,
    /// so these copies would arrive out of order. Refuses the queued pops of a client that has sent `END_POPS`.
    pub(super) fn drop_abandoned(&self, shard: &Shard) {
        if !self.conn.is_open() {
            self.queue.borrow_mut().retain(|held| held.origin.oneway);
        } else if self.conn.is_leaving() {
            let (pops, others) = self.queue.take().into_iter().partition(|held| rules::is_pop(held.code));
            self.queue.replace(others);
            for pop in pops {
                pop.refuse(shard, response::SERVICE_NOT_AVAILABLE, NOT_MASTER);
            }
        }
    }

    fn hold(&self, shard: &Shard, req: &Request<'_>) -> Held {
        self.conn.hold(req.frame.len());
        Held {
            frame: req.frame.to_vec(),
            code: req.cmd.code,
            origin: req.origin,
            since: Instant::now(),
            number: self.count.replace(self.count.get() + 1),
            is_alias_send: aliases::is_send(shard, req.cmd),
            is_alias_query: aliases::is_query(shard, req.cmd),
            conn: self.conn.clone(),
            _charge: shard.memory.task(req.frame.len()),
        }
    }

    /// Saves a heartbeat or `UNREGISTER_CLIENT` request for replay. Also forwards it, if this broker has registered the
    /// client with the master.
    pub(crate) fn register(&self, shard: &Shard, req: &Request<'_>) {
        let wrap = |out: &mut Vec<u8>| command::write_request(out, code::FORWARDED_REQUEST, 0, true, &[], req.frame);
        if self.is_registered.get()
            && let Some(link) = self.link.borrow().as_ref()
        {
            link.write(wrap);
        }
        let (frames, charge) = &mut *self.registration.borrow_mut();
        if req.cmd.code == code::HEART_BEAT {
            if !fastjson::from_slice::<HeartbeatForm>(req.cmd.body).is_ok_and(|form| !form.without_sub) {
                return;
            }
            frames.clear();
        }
        if frames.len() + req.frame.len() <= REGISTRATION_BYTES_MAX && shard.memory.held.is_below(2) {
            wrap(frames);
        } else {
            frames.clear();
        }
        frames.shrink_to_fit();
        *charge = Some(shard.memory.held.pool().charge(frames.len()));
    }

    pub(crate) fn write_registration(&self, out: &mut Vec<u8>) {
        out.extend_from_slice(&self.registration.borrow().0);
    }

    /// The number of pending requests that expect a response.
    pub(crate) fn unanswered(&self) -> usize {
        self.queue.borrow().iter().chain(&*self.deferred.borrow()).filter(|held| !held.origin.oneway).count()
    }

    /// Removes all waiting requests, in their order of arrival.
    pub(crate) fn take_all(&self) -> Vec<Held> {
        let mut all = self.deferred.take();
        all.extend(self.queue.take());
        all.sort_by_key(|held| held.number);
        all
    }
}
