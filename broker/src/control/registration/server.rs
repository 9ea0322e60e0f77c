//! The broker's state for one NameServer: the connection, the changes not yet registered, and whether it responds. Each
//! NameServer has its own task, so an unreachable NameServer does not delay the others.
use crate::control::registration::resolve::{SILENCE_MAX, close_if_moved, look_up};
use crate::control::{Control, trail_topic};
use std::cell::{Cell, Ref, RefCell};
use std::collections::BTreeSet;
use std::io;
use std::rc::{Rc, Weak};
use std::sync::Arc;
use std::time::{Duration, Instant};
use uringmq_base::wake::Event;
use uringmq_base::wake::Progress;
use uringmq_broker_rules::config::HostPort;
use uringmq_broker_shard::base::responses;
use uringmq_proto::codes::request;
use uringmq_proto::command::Command;
use uringmq_remoting::connection::{CallError, Conn, Conns};
use uringmq_remoting::{Limits, Service, client};
use uringmq_runtime::spawn_local;
use uringmq_runtime::{sleep, timeout};

/// The backoff after the first failure. It doubles up to `PAUSE_LAST`.
const PAUSE_FIRST: Duration = Duration::from_millis(500);
const PAUSE_LAST: Duration = Duration::from_secs(8);
/// The pause between attempts to connect. It does not grow, because a restarted NameServer awaits its brokers only
/// briefly before it serves routes.
const RECONNECT_PAUSE: Duration = Duration::from_millis(250);

/// The changes not yet registered with a NameServer.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) enum PendingChanges {
    #[default]
    Nothing,
    /// Topics created, updated or deleted since the last registration.
    Topics(BTreeSet<Arc<str>>),
    /// The whole topic table must be registered.
    Everything,
}

impl PendingChanges {
    pub(crate) fn add(&mut self, topics: &[Arc<str>]) {
        match self {
            PendingChanges::Everything => {}
            PendingChanges::Nothing => *self = PendingChanges::Topics(topics.iter().cloned().collect()),
            PendingChanges::Topics(known) => known.extend(topics.iter().cloned()),
        }
    }
}

/// Whether a NameServer is responding.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Health {
    /// Not tried yet.
    New,
    Up,
    /// The last attempt failed, or took too long.
    Down,
}

/// What the last registration that a NameServer accepted has shown.
#[derive(Default)]
pub(super) struct Accepted {
    /// The `outsideAddress` that it was sent.
    pub outside_address: String,
    /// Why it lists no aliases of this group.
    pub alias_obstacle: Option<&'static str>,
    /// The field `WANTS_WHOLE_TABLE` of its response; `None` if it ignores a registration's coverage.
    pub wants_whole_table: Option<bool>,
}

pub(crate) struct Server {
    pub at: HostPort,
    /// The latest change ticket whose registration has finished, successfully or not.
    pub done: Progress,
    health: Cell<Health>,
    /// The broker's address in the latest registration; empty before the first.
    address: RefCell<String>,
    accepted: RefCell<Accepted>,
    conn: RefCell<Option<Rc<Conn>>>,
    pending: RefCell<PendingChanges>,
    wakeup: Event,
    /// Whether this NameServer was removed from the list in use.
    removed: Cell<bool>,
    failures: Cell<u32>,
    not_before: Cell<Option<Instant>>,
}

/// Why a request to a NameServer failed.
#[derive(Debug, thiserror::Error)]
pub(crate) enum LinkError {
    #[error("{0} cannot be resolved: {1}")]
    Resolve(HostPort, io::Error),
    #[error("{0}")]
    Call(#[from] CallError),
    #[error("NameServer returned code {code}: {remark}")]
    Refused { code: i32, remark: String },
    #[error(transparent)]
    Body(#[from] serde_json::Error),
}

impl LinkError {
    pub(crate) fn is_unreachable(&self) -> bool {
        matches!(self, LinkError::Call(CallError::Connect { .. }))
    }
}

impl Server {
    pub(crate) fn new(at: HostPort) -> Rc<Self> {
        Rc::new(Server {
            at,
            done: Progress::default(),
            health: Cell::new(Health::New),
            address: RefCell::default(),
            accepted: RefCell::default(),
            conn: RefCell::default(),
            pending: RefCell::new(PendingChanges::Everything),
            wakeup: Event::default(),
            removed: Cell::new(false),
            failures: Cell::new(0),
            not_before: Cell::new(None),
        })
    }

    pub(super) fn health(&self) -> Health {
        self.health.get()
    }

    /// Takes this NameServer for down until its next successful registration.
    pub(super) fn mark_down(&self) {
        self.health.set(Health::Down);
    }

    pub(super) fn address(&self) -> String {
        self.address.borrow().clone()
    }

    pub(super) fn set_address(&self, address: String) {
        self.address.replace(address);
    }

    pub(super) fn accepted(&self) -> Ref<'_, Accepted> {
        self.accepted.borrow()
    }

    pub(super) fn record_accepted(&self, accepted: Accepted) {
        self.accepted.replace(accepted);
    }

    /// Queues `topics` for registration and wakes this NameServer's task.
    pub(crate) fn queue(&self, topics: &[Arc<str>]) {
        self.pending.borrow_mut().add(topics);
        self.wakeup.set();
    }

    pub(crate) fn queue_all(&self) {
        *self.pending.borrow_mut() = PendingChanges::Everything;
        self.wakeup.set();
    }

    pub(crate) fn take_pending(&self) -> PendingChanges {
        std::mem::take(&mut *self.pending.borrow_mut())
    }

    pub(crate) fn remove(&self) {
        self.removed.set(true);
        self.wakeup.set();
    }

    pub(crate) fn is_removed(&self) -> bool {
        self.removed.get()
    }

    /// Waits until `due`, or until there are changes to register. After a failure, first waits out the backoff.
    pub(crate) async fn wait(&self, due: Instant) {
        if let Some(at) = self.not_before.take() {
            sleep(at.saturating_duration_since(Instant::now())).await;
        }
        if *self.pending.borrow() != PendingChanges::Nothing {
            return;
        }
        timeout(due.saturating_duration_since(Instant::now()), self.wakeup.wait()).await;
    }

    /// Records a successful registration. Returns true if the NameServer was down or untried before.
    pub(crate) fn record_success(&self) -> bool {
        self.failures.set(0);
        let previous = self.health.replace(Health::Up);
        previous != Health::Up
    }

    /// Records a failed registration and schedules a full registration after a pause. Returns true for the first of
    /// consecutive failures.
    pub(crate) fn record_failure(&self, is_unreachable: bool) -> bool {
        if let Some(conn) = self.conn.take() {
            conn.close("registration failed");
        }
        *self.pending.borrow_mut() = PendingChanges::Everything;
        let failures = self.failures.get();
        self.failures.set(failures.saturating_add(1));
        let pause = if is_unreachable { RECONNECT_PAUSE } else { pause_after(failures) };
        self.not_before.set(Some(Instant::now() + pause));
        let previous = self.health.replace(Health::Down);
        previous != Health::Down || failures == 0
    }

    pub(crate) fn open_conn(&self) -> Option<Rc<Conn>> {
        self.conn.borrow().as_ref().filter(|conn| conn.is_open()).cloned()
    }

    /// Returns the open connection, or connects. Each attempt resolves the host name again and tries its addresses in
    /// turn.
    pub(crate) async fn connect(
        self: &Rc<Self>,
        control: Option<&'static Control>,
        conns: &Rc<Conns>,
        limits: &Limits,
        timeout: Duration,
    ) -> Result<Rc<Conn>, LinkError> {
        if let Some(conn) = self.open_conn() {
            return Ok(conn);
        }
        let addrs = look_up(&self.at).await.map_err(|why| LinkError::Resolve(self.at.clone(), why))?;
        let watch = Rc::new(Watch { server: Rc::downgrade(self), control });
        let conn = addrs.try_each(|addr| client::connect(addr, conns, watch.clone(), limits.clone(), timeout)).await?;
        conn.end_after_silence(SILENCE_MAX);
        *self.conn.borrow_mut() = Some(conn.clone());
        Ok(conn)
    }

    /// Closes the connection if the host name no longer resolves to the connected address.
    pub(crate) async fn check_address(&self) {
        let Some(conn) = self.open_conn() else { return };
        close_if_moved(&conn, &self.at).await;
    }
}

fn pause_after(failures: u32) -> Duration {
    PAUSE_FIRST.saturating_mul(1 << failures.min(10)).min(PAUSE_LAST)
}

/// Schedules a full registration when the connection closes, because the NameServer then drops the broker's routes.
/// With `control`, it also takes the NameServer's audit records.
struct Watch {
    server: Weak<Server>,
    control: Option<&'static Control>,
}

impl Service for Watch {
    fn on_request(&self, conn: &Rc<Conn>, cmd: &Command<'_>, frame: &[u8]) {
        let (Some(control), request::RELAY_AUDIT_RECORDS) = (self.control, cmd.code) else {
            return client::NoService.on_request(conn, cmd, frame);
        };
        let (conn, opaque, body) = (conn.clone(), cmd.opaque, cmd.body.to_vec());
        let charge = control.shard.memory.task(body.len());
        spawn_local(async move {
            let taken = trail_topic::take_relayed(control, &body, &format!("the NameServer at {}", conn.peer())).await;
            conn.respond(opaque, &taken.unwrap_or_else(|error| responses::of_error(&error)));
            drop(charge);
        })
        .detach();
    }

    fn on_close(&self, conn: &Rc<Conn>) {
        let Some(server) = self.server.upgrade() else { return };
        let current = server.conn.borrow().as_ref().is_some_and(|open| open.id() == conn.id());
        if current {
            server.conn.take();
            server.queue_all();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn names(list: &[&str]) -> Vec<Arc<str>> {
        list.iter().map(|name| Arc::from(*name)).collect()
    }

    #[test]
    fn pending_topics_accumulate_unless_a_full_registration_is_due() {
        let mut pending = PendingChanges::Nothing;
        pending.add(&names(&["a"]));
        pending.add(&names(&["b", "a"]));
        assert_eq!(pending, PendingChanges::Topics(names(&["a", "b"]).into_iter().collect()));
        let mut pending = PendingChanges::Everything;
        pending.add(&names(&["a"]));
        assert_eq!(pending, PendingChanges::Everything);
    }

    #[test]
    fn a_failure_schedules_a_full_registration_with_backoff() {
        let server = Server::new(HostPort { host: "10.0.0.1".to_owned(), port: 9876 });
        assert_eq!(server.take_pending(), PendingChanges::Everything, "a new one knows nothing");
        assert!(server.record_success() && !server.record_success());
        server.queue(&names(&["a"]));
        assert!(server.record_failure(false), "the first of a row");
        assert!(!server.record_failure(false));
        assert_eq!(server.take_pending(), PendingChanges::Everything);
        assert_eq!(server.health(), Health::Down);
        assert!(server.record_success(), "it is back");
        assert_eq!((pause_after(0), pause_after(1), pause_after(30)), (PAUSE_FIRST, PAUSE_FIRST * 2, PAUSE_LAST));
    }
}
