//! The NameServer, which tracks brokers and serves topic routes. All its state is local to one executor. It runs in its
//! own process or, in standalone mode, on the broker's shard 0.
#![cfg_attr(not(test), warn(clippy::disallowed_methods, clippy::disallowed_types))]
mod audit;
pub mod config;
mod disk;
mod handlers;
mod known;
pub mod kv;
mod links;
pub mod requests;
mod route_table;
mod warm_up;
mod watch;

pub use config::NamesrvConfig;

use audit::OpenRecord;
use disk::{DiskError, Saver};
use known::KnownBrokers;
use kv::Kv;
use route_table::{MinIdNotice, RouteTable};
use std::cell::{Cell, RefCell};
use std::future::Future;
use std::io;
use std::net::SocketAddr;
use std::pin::Pin;
use std::rc::{Rc, Weak};
use std::sync::Arc;
use std::time::{Duration, Instant};
use thiserror::Error;
use tracing::{info, warn};
use uringmq_base::kept_files;
use uringmq_config::settings::listed::UpdateError;
use uringmq_config::settings::update::{Changes, Pending};
use uringmq_proto::body::BodyError;
use uringmq_proto::body::register::RegisterError;
use uringmq_proto::codes::{request, response};
use uringmq_proto::command::FAQ;
use uringmq_proto::command::{Command, Response, Value};
use uringmq_proto::headers::HeaderError;
use uringmq_proto::refusal_log::RefusalLog;
use uringmq_remoting::connection::{Conn, Conns};
use uringmq_remoting::listener::{self, ConnectionBalancer};
use uringmq_remoting::stop::Gate;
use uringmq_remoting::{Limits, Service};
use uringmq_runtime::Selection;
use uringmq_runtime::{Executor, Semaphore, blocking, spawn_local, timeout};
use uringmq_security::Transport;
use uringmq_security::tls::TlsError;

/// The size of one socket read. Apart from registrations, NameServer requests are small.
const READ_BYTES: usize = 64 << 10;
/// The time limit for each shutdown step: finishing pending saves, and then closing the connections.
const STOP_MAX: Duration = Duration::from_secs(5);
const RING_DEPTH: usize = 128;
/// The smallest I/O buffer pool that glommio accepts. The NameServer does no direct I/O, and the pool counts three
/// times against the locked-memory limit.
const IO_MEMORY_BYTES: usize = 64 << 10;

/// Why the NameServer failed to start.
#[derive(Debug, Error)]
pub enum StartError {
    #[error("{}", bind_failure(.addr, .source))]
    Bind { addr: SocketAddr, source: io::Error },
    #[error(transparent)]
    Disk(#[from] DiskError),
}

/// Formats `StartError::Bind`. That variant also carries TLS configuration errors, which are shown unchanged because
/// they name their own keys.
fn bind_failure(addr: &SocketAddr, source: &io::Error) -> String {
    if source.get_ref().is_some_and(|cause| cause.is::<TlsError>()) {
        source.to_string()
    } else {
        format!("cannot listen on {addr} (listenPort, or namesrvOutsidePort): {source}")
    }
}

/// Why a request failed. [`NamesrvError::response`] converts it to the client's response.
#[derive(Debug, Error)]
pub(crate) enum NamesrvError {
    #[error(" request type {0} not supported")]
    UnknownCode(i32),
    #[error(transparent)]
    Header(#[from] HeaderError),
    #[error("header field {0} is empty")]
    Blank(&'static str),
    #[error(transparent)]
    Body(#[from] BodyError),
    #[error(transparent)]
    Register(#[from] RegisterError),
    #[error("crc32 not match")]
    Crc,
    #[error("namespace or key is null")]
    KvNull,
    #[error("the key-value entry would take {0} bytes, limit {max}", max = kv::ENTRY_BYTES_MAX)]
    KvTooLarge(usize),
    #[error("No config item, {0}")]
    NoKv(String),
    #[error("name server not ready")]
    NotReady,
    #[error("No topic route info in name server for the topic: {0}{FAQ}")]
    NoRoute(String),
    #[error("disable")]
    Disabled,
    #[error(transparent)]
    Update(#[from] UpdateError),
}

impl NamesrvError {
    /// Builds the error response, with the matching response code and the error text as its remark.
    pub(crate) fn response(&self) -> Response {
        let code = match self {
            NamesrvError::UnknownCode(_) => response::REQUEST_CODE_NOT_SUPPORTED,
            NamesrvError::NoKv(_) => response::QUERY_NOT_FOUND,
            NamesrvError::NoRoute(_) => response::TOPIC_NOT_EXIST,
            NamesrvError::Update(error) => error.code(),
            NamesrvError::Header(_)
            | NamesrvError::Blank(_)
            | NamesrvError::Body(_)
            | NamesrvError::Register(_)
            | NamesrvError::Crc
            | NamesrvError::KvNull
            | NamesrvError::KvTooLarge(_)
            | NamesrvError::NotReady
            | NamesrvError::Disabled => response::SYSTEM_ERROR,
        };
        Response::err(code, self.to_string())
    }
}

/// A request with the connection that it came on.
pub(crate) struct Request<'a> {
    pub conn: &'a Rc<Conn>,
    pub cmd: &'a Command<'a>,
    /// The audit record, if the request is a change.
    record: Cell<Option<OpenRecord>>,
}

impl Request<'_> {
    /// Returns the function that sends the response, now or later.
    fn responder(&self) -> impl FnOnce(&Response) + 'static {
        let (conn, opaque, oneway) = (self.conn.clone(), self.cmd.opaque, self.cmd.is_oneway());
        let record = self.record.take();
        move |response| {
            if let Some(record) = record {
                record.close(response);
            }
            if !oneway {
                conn.respond(opaque, response);
            }
        }
    }
}

/// A handler's result: an immediate or a deferred response.
pub(crate) enum Answer {
    Now(Response),
    /// A background task sends the response.
    Later,
}

/// The state of one name server. Borrows never cross an await: every handler is synchronous.
pub(crate) struct Namesrv {
    table: RefCell<RouteTable>,
    kv: RefCell<Kv>,
    config: RefCell<NamesrvConfig>,
    pending: RefCell<Pending>,
    /// Held while the configuration file is written, so that updates are saved in order.
    config_file: Rc<Semaphore>,
    refusals: RefCell<RefusalLog>,
    conns: Rc<Conns>,
    transport: Arc<Transport>,
    saver: Rc<Saver>,
    /// Whether the last save of the key-value table failed.
    is_kv_unsaved: Rc<Cell<bool>>,
    known: RefCell<KnownBrokers>,
    started: Instant,
    warm_up: warm_up::WarmUp,
    link_probes: Rc<links::LinkProbes>,
    requests: Cell<u64>,
    trail: audit::Trail,
    this: Weak<Namesrv>,
}

impl Namesrv {
    pub(crate) fn new(config: NamesrvConfig, kv: Kv, conns: Rc<Conns>) -> Rc<Self> {
        let transport = config.transport.clone();
        conns.secure(&transport);
        Rc::new_cyclic(|this| Namesrv {
            table: RefCell::new(RouteTable::new(config.rules())),
            kv: RefCell::new(kv),
            config: RefCell::new(config),
            pending: RefCell::default(),
            config_file: Rc::new(Semaphore::new(1)),
            refusals: RefCell::default(),
            conns,
            transport,
            saver: Rc::default(),
            is_kv_unsaved: Rc::default(),
            known: RefCell::default(),
            started: Instant::now(),
            warm_up: Default::default(),
            link_probes: Rc::default(),
            requests: Cell::new(0),
            trail: Default::default(),
            this: this.clone(),
        })
    }

    /// Milliseconds since startup, from a monotonic clock.
    fn now_ms(&self) -> i64 {
        self.started.elapsed().as_millis() as i64
    }

    /// Whether `needWaitForService` still withholds routes.
    fn waits_for_brokers(&self) -> bool {
        self.config.borrow().wait_for_service && self.has_just_started()
    }

    fn has_just_started(&self) -> bool {
        self.started.elapsed().as_secs() < self.config.borrow().wait_seconds
    }

    /// Saves the key-value table, and responds to the request once the write has succeeded or failed.
    fn save_kv(&self, req: &Request<'_>) {
        let bytes = self.kv.borrow().encode();
        let (is_unsaved, respond) = (self.is_kv_unsaved.clone(), respond_when_saved(req));
        self.saver.submit(&self.config.borrow().kv_path, bytes, move |outcome| {
            is_unsaved.set(outcome.is_err());
            respond(outcome);
        });
    }

    fn save_brokers(&self) {
        self.known.borrow_mut().save(&self.table.borrow(), &self.saver);
    }

    /// Saves `changes` to the configuration file, and responds to the request once the write has succeeded or failed.
    fn save_config(&self, changes: Changes, req: &Request<'_>) {
        let respond = req.responder();
        let path = self.config.borrow().store_path.clone();
        let file = self.config_file.clone();
        spawn_local(async move {
            let _writing = file.acquire_permit(1).await;
            let response = blocking::in_order(move || changes.save(Some(&path))).await;
            response.remark.iter().for_each(|remark| warn!("configuration update: {remark}"));
            respond(&response);
        })
        .detach();
    }

    /// Notifies brokers that the smallest broker id of their group changed, with one-way requests.
    fn send_notices(&self, notices: impl IntoIterator<Item = MinIdNotice>) {
        for notice in notices {
            let text = |text: &str| Value::from(text.to_owned());
            let mut ext = vec![
                ("minBrokerId", Value::from(notice.min_id)),
                ("brokerName", text(&notice.broker_name)),
                ("minBrokerAddr", text(&notice.min_addr)),
            ];
            ext.extend(notice.offline_addr.as_deref().map(|addr| ("offlineBrokerAddr", text(addr))));
            ext.extend(notice.ha_addr.as_deref().map(|addr| ("haBrokerAddr", text(addr))));
            for conn in notice.to.iter().filter_map(|id| self.conns.get(*id)) {
                conn.oneway(request::NOTIFY_MIN_BROKER_ID_CHANGE, &ext, b"");
            }
        }
    }

    /// A node that was removed from its group is not missing.
    fn forget_removed_nodes(&self) {
        let Some(node) = self.config.borrow().greeter.clone() else { return };
        let count = self.table.borrow_mut().forget_removed(|name, address| node.is_removed(name, address));
        if count > 0 {
            self.save_brokers();
        }
    }

    /// Removes the brokers whose heartbeat has timed out, and closes their connections.
    fn scan(&self) {
        let (late, notices) = self.table.borrow_mut().expire(self.now_ms());
        for conn in late.into_iter().filter_map(|id| self.conns.get(id)) {
            warn!(peer = %conn.peer(), "broker heartbeat timed out; removing its routes");
            conn.close("broker heartbeat timed out");
        }
        self.send_notices(notices);
    }
}

fn respond_when_saved(req: &Request<'_>) -> impl FnOnce(&Result<(), String>) + 'static {
    let respond = req.responder();
    move |outcome| {
        let response = match outcome {
            Ok(()) => Response::ok(),
            Err(why) => {
                warn!("failed to save a change; it will be lost on restart: {why}");
                Response::err(response::SYSTEM_ERROR, format!("changed in memory, but not saved: {why}"))
            }
        };
        respond(&response);
    }
}

impl Service for Namesrv {
    fn on_request(&self, conn: &Rc<Conn>, cmd: &Command<'_>, frame: &[u8]) {
        if cmd.code == request::GET_ROUTEINFO_BY_TOPIC && self.warm_up.hold(conn, frame) {
            return;
        }
        self.requests.set(self.requests.get() + 1);
        let admitted = match requests::who(cmd.code) {
            requests::Who::Anyone => Ok(()),
            requests::Who::Users => self.transport.check_user(conn.peer().ip(), cmd),
            requests::Who::Nodes => self.transport.check_node(conn.peer().ip(), cmd),
        };
        let record = OpenRecord::of(self, conn, cmd, self.transport.verified_user(cmd, &admitted));
        let req = Request { conn, cmd, record: Cell::new(record) };
        let outcome = admitted
            .map_err(|why| Response::err(response::NO_PERMISSION, why.to_string()))
            .and_then(|()| requests::dispatch(self, &req).map_err(|error| error.response()));
        let answer = outcome.unwrap_or_else(|response| {
            if let Some(line) = self.refusals.borrow_mut().line(conn.peer(), cmd.code, &response, Instant::now) {
                warn!("{line}");
            }
            Answer::Now(response)
        });
        if let Answer::Now(response) = answer {
            req.responder()(&response);
        }
    }

    /// Removes the brokers of this connection immediately, without waiting for their heartbeat timeout.
    fn on_close(&self, conn: &Rc<Conn>) {
        let notices = self.table.borrow_mut().connection_closed(conn.id());
        self.send_notices(notices);
    }
}

/// Starts the NameServer on this executor, and returns its listening address once it is serving. When `gate` closes,
/// the server stops accepting, responds to requests whose saves are pending, and closes its connections.
///
/// # Errors
/// Fails if the TLS settings are invalid, the address cannot be bound, or the key-value file is unreadable or damaged.
pub fn start(config: NamesrvConfig, gate: Rc<Gate>) -> Pin<Box<dyn Future<Output = Result<SocketAddr, StartError>>>> {
    // An `async fn` would be compiled in the crate that polls it.
    Box::pin(load_and_listen(config, gate))
}

async fn load_and_listen(mut config: NamesrvConfig, gate: Rc<Gate>) -> Result<SocketAddr, StartError> {
    let addr = config.listen_addr();
    let security = config.security.clone();
    let risk = "register brokers and change its configuration";
    // Inside `standalone`, the NameServer starts again whenever the broker restarts itself.
    let open = move || kept_files::load(|| Transport::load_for("NameServer", &security, addr.ip(), risk));
    let opened = blocking::in_order(open).await;
    config.transport = opened.map_err(|why| StartError::Bind { addr, source: io::Error::other(why) })?;
    let bound = listener::bind(addr).map_err(|source| StartError::Bind { addr, source })?;
    let outside = (config.outside_port != 0).then(|| SocketAddr::new(addr.ip(), config.outside_port));
    let outside =
        outside.map(|addr| listener::bind(addr).map_err(|source| StartError::Bind { addr, source })).transpose()?;
    let addr = bound.addr;
    let path = config.kv_path.clone();
    let (kv, warning) = blocking::in_order(move || disk::load(&path, Kv::decode)).await?;
    if let Some(warning) = warning {
        warn!("{warning}");
    }
    let limits =
        Limits { idle_ms: config.idle_seconds.saturating_mul(1000), read_bytes: READ_BYTES, ..Limits::default() };
    let conns = Rc::new(Conns::default());
    let known = KnownBrokers::load(&config).await;
    let server = Namesrv::new(config, kv.unwrap_or_default(), conns.clone());
    server.known.replace(known);
    let balancer = ConnectionBalancer::new(1);
    let spawn = |task: Pin<Box<dyn Future<Output = ()>>>| {
        if let Some(pass) = gate.enter() {
            spawn_local(async move {
                task.await;
                drop(pass);
            })
            .detach();
        }
    };
    spawn(Box::pin(hold_routes(server.clone(), gate.clone())));
    for bound in std::iter::once(bound).chain(outside) {
        spawn(Box::pin(listener::accept(bound, balancer.clone(), gate.clone())));
    }
    spawn(Box::pin(listener::serve(balancer, 0, conns.clone(), server.clone(), limits, gate.clone())));
    spawn(Box::pin(scan_until_closed(server.clone(), gate.clone())));
    spawn(Box::pin(watch::answer_until_closed(server.clone(), addr, gate.clone())));
    server.config.borrow().monitor.watch.start();
    spawn(Box::pin(close_connections(server, gate.clone())));
    info!("name server listening on {addr}");
    Ok(addr)
}

async fn hold_routes(server: Rc<Namesrv>, gate: Rc<Gate>) {
    server.warm_up.begin();
    timeout(warm_up::TIME, gate.closed()).await;
    server.warm_up.end(&*server);
}

async fn scan_until_closed(server: Rc<Namesrv>, gate: Rc<Gate>) {
    while !gate.is_closed() {
        let pause = Duration::from_millis(server.config.borrow().scan_ms);
        timeout(pause, gate.closed()).await;
        if !gate.is_closed() {
            server.scan();
        }
    }
}

async fn close_connections(server: Rc<Namesrv>, gate: Rc<Gate>) {
    gate.closed().await;
    let saved = async {
        server.saver.idle().await;
        drop(server.config_file.acquire_permit(1).await);
    };
    timeout(STOP_MAX, saved).await;
    server.conns.close_all("the name server is shutting down");
    timeout(STOP_MAX, server.conns.emptied()).await;
}

/// Runs a NameServer on its own executor until `stop` resolves, and returns the process exit code. `ready` is called
/// with the listening address once the server is serving.
pub fn run(
    config: NamesrvConfig,
    stop: Pin<Box<dyn Future<Output = ()> + Send>>,
    ready: Box<dyn FnOnce(SocketAddr) + Send>,
) -> i32 {
    let selection = match Selection::new(config.io_backend, 1) {
        Ok(selection) => selection,
        Err(why) => return failed(&why.refusal()),
    };
    selection.fallback_warning().iter().for_each(|warning| warn!("{warning}"));
    let served =
        Executor::new(selection.backend, "namesrv").rings(RING_DEPTH, IO_MEMORY_BYTES).run(move || async move {
            let gate = Gate::new();
            ready(start(config, gate.clone()).await?);
            stop.await;
            gate.close();
            gate.drained().await;
            Ok::<(), StartError>(())
        });
    match served {
        Ok(Ok(())) => 0,
        Ok(Err(error)) => failed(&error),
        Err(error) => failed(&error),
    }
}

fn failed(error: &dyn std::fmt::Display) -> i32 {
    eprintln!("uringmq namesrv: {error}");
    1
}
