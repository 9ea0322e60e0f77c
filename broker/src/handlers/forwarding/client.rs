//! The forwarding state of one client connection: its pending requests, and the heartbeat that registers the client.
use super::aliases;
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
use uringmq_proto::codes::request as code;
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
    pub queue: RefCell<VecDeque<Held>>,
    /// Requests for this broker that arrived while it was stopping.
    pub deferred: RefCell<Vec<Held>>,
    /// The connection to the master, kept until all requests on it are completed or requeued.
    pub link: RefCell<Option<Rc<Conn>>>,
    /// Whether the client has been registered with the master over `link`.
    pub is_registered: Cell<bool>,
    pub has_task: Cell<bool>,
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

    pub(crate) fn hold(&self, shard: &Shard, req: &Request<'_>) -> Held {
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
