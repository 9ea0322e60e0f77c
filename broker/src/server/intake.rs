//! Passes each request from its connection to its handler: looks it up in the request table, applies admission control,
//! and routes it to the shard that handles it.
//!
//! A request passes [`take_request`] and [`route`] on its connection's shard, then [`handle`] and [`run_handler`] on
//! the handler's. One that comes from another shard has been admitted already, and enters at [`on_forward`] or
//! [`on_retry`].
use crate::access;
use crate::control;
use crate::delivery::transaction;
use crate::handlers::Services;
use crate::handlers::forwarding;
use crate::handlers::request::{Answer, Handler, Home, Lane, Request, Row};
use crate::handlers::{audit, create, static_topic};
use crate::replication::election::controller::Replicas;
use crate::server::requests;
use std::rc::Rc;
use std::time::{Duration, Instant};
use uringmq_broker_rules::config::BrokerRole;
use uringmq_broker_shard::Shard;
use uringmq_broker_shard::base::error::BrokerError;
use uringmq_broker_shard::base::responses;
use uringmq_broker_shard::clients::Origin;
use uringmq_broker_shard::memory::busy;
use uringmq_broker_shard::mesh::{Forward, Msg};
use uringmq_broker_shard::traffic::RequestOutcome;
use uringmq_broker_shard::writer::unconfirmed::awaits_confirmation;
use uringmq_proto::codes::request as code;
use uringmq_proto::codes::response::SUCCESS;
use uringmq_proto::command::Command;
use uringmq_proto::command::Response;
use uringmq_proto::frame::{self, Split};
use uringmq_proto::types::QueueKey;
use uringmq_remoting::Service;
use uringmq_remoting::connection::Conn;
use uringmq_runtime::{spawn_local, spawn_unboxed};

/// The broker's service on one shard, for the main port or the fast one (listenPort - 2).
pub(crate) struct BrokerService {
    pub services: &'static Services,
    pub fast: bool,
}

impl Service for BrokerService {
    fn on_request(&self, conn: &Rc<Conn>, cmd: &Command<'_>, frame: &[u8]) {
        let origin = Origin {
            conn: conn.id(),
            opaque: cmd.opaque,
            oneway: cmd.is_oneway(),
            peer: conn.peer(),
            version: cmd.version,
            language: cmd.language,
            fast: self.fast,
        };
        let (services, req) = (self.services, Request { cmd, frame, origin, retried: false });
        let in_controller_mode = services.shard.config.borrow().controller_mode;
        if cmd.code == code::FORWARDED_REQUEST {
            return unwrap_request(services, conn, &req);
        }
        let try_divert = |row: &Row| in_controller_mode && forwarding::try_divert(services, conn, row, &req);
        take_request(services, conn, &req, try_divert);
    }

    fn refuses_when_congested(&self) -> bool {
        true
    }

    fn frame_bytes_max(&self) -> usize {
        self.services.shard.config.borrow().frame_bytes_max()
    }

    fn on_turn(&self, _: &Rc<Conn>) {
        self.services.shard.push_appends_after_reads();
    }

    fn on_close(&self, conn: &Rc<Conn>) {
        let id = conn.id();
        self.services.forwarding.forget(id);
        transaction::senders::forget(self.services.transactions, id);
        self.services.access.forget(id);
        self.services.shards.tell(0, move |zero| {
            zero.access.forget(id);
            control::on_conn_closed(zero.control.local(), id);
        });
    }
}

/// Decodes a saved or forwarded request frame and calls `f` on it. `None` if the frame is malformed.
fn with_frame<T>(bytes: &[u8], f: impl FnOnce(&Command<'_>) -> T) -> Option<T> {
    match frame::split_within(bytes, false, usize::MAX) {
        Ok(Split::Whole { frame, .. }) => Command::decode(frame).ok().map(|cmd| f(&cmd)),
        _ => None,
    }
}

/// Serves the request inside a `FORWARDED_REQUEST`. The wrapper only determines how to respond; access rules apply to
/// the inner request.
fn unwrap_request(services: &'static Services, conn: &Rc<Conn>, wrapper: &Request<'_>) {
    let frame = wrapper.cmd.body;
    let taken = with_frame(frame, |cmd| {
        let origin = Origin { version: cmd.version, language: cmd.language, ..wrapper.origin };
        let req = Request { cmd, frame, origin, retried: false };
        let in_controller_mode = services.shard.config.borrow().controller_mode;
        let try_divert = |row: &Row| in_controller_mode && forwarding::try_divert_wrapped(services, conn, row, &req);
        take_request(services, conn, &req, try_divert);
    });
    if taken.is_none() {
        finish(&services.shard, wrapper, Err(BrokerError::Body("it is not a whole frame".to_owned())));
    }
}

/// Handles a request locally after it was queued to wait for a master. It is not queued or forwarded to the master
/// again.
pub(super) fn take_held(services: &'static Services, conn: &Conn, frame: &[u8], origin: Origin) {
    with_frame(frame, |cmd| take_request(services, conn, &Request { cmd, frame, origin, retried: false }, |_| false));
}

/// Applies overload, access and role checks on the connection's shard, then routes the request to the shard that
/// handles it.
fn take_request(services: &'static Services, conn: &Conn, req: &Request<'_>, try_divert: impl FnOnce(&Row) -> bool) {
    let shard = &services.shard;
    let (row, rule) = match requests::row_and_rule(req.cmd.code) {
        Some(found) if found.0.fast || !req.origin.fast => found,
        _ => return finish(shard, req, Err(BrokerError::UnknownCode(req.cmd.code))),
    };
    if let Some(refusal) = overloaded(shard, conn, req) {
        conn.note_refused(req.frame.len());
        return finish(shard, req, Err(refusal));
    }
    if let Err(rejection) = access::admit(services.access, conn, req.cmd, rule) {
        return reject(services, row, req, rejection);
    }
    if try_divert(row) {
        return;
    }
    if let Some(refusal) = refused_here(services, row) {
        return finish(shard, req, Err(refusal));
    }
    if let Some(outcome) = static_topic::try_serve_offsets(services, row, req) {
        return finish(shard, req, outcome);
    }
    if reads_unknown_topic(shard, row, req.cmd) {
        return route_after_control(services, row, req);
    }
    route(services, row, req);
}

#[cold]
fn reject(services: &Services, row: &Row, req: &Request<'_>, rejection: access::Rejection) {
    if row.is_recorded {
        audit::record_rejection(services, req, &rejection);
    }
    match rejection {
        access::Rejection::ByPolicy(refusal) => deny(&services.shard, req, &refusal),
        access::Rejection::NotSuper(refusal) | access::Rejection::Other(refusal) => {
            finish(&services.shard, req, Err(refusal));
        }
    }
}

/// Whether the request's handler reads consume queues or the key index on the shard where it runs. Pulls and pops do
/// not: they pass the read to the shards that own the queues.
fn reads_locally(row: &Row) -> bool {
    (row.lane == Lane::Read || row.home == Home::Owner)
        && !matches!(row.code, code::PULL_MESSAGE | code::LITE_PULL_MESSAGE | code::UPDATE_CONSUMER_OFFSET)
}

/// Whether the request reads a topic that this shard does not know. A send on another shard may just have created it,
/// with the update still in this shard's inbox. Pulls are excluded, because their handler consults the control shard
/// itself.
fn reads_unknown_topic(shard: &Shard, row: &Row, cmd: &Command<'_>) -> bool {
    shard.id != 0
        && (reads_locally(row) || row.code == code::POP_MESSAGE)
        && cmd.ext.get("topic").is_some_and(|topic| shard.topics.borrow().get(topic).is_none())
}

fn route_after_control(services: &'static Services, row: &'static Row, req: &Request<'_>) {
    let charge = services.shard.memory.task(req.frame.len());
    let again = postponed(services, row, req, route);
    spawn_local(async move {
        services.shard.barrier_with(0).await;
        drop(charge);
        again();
    })
    .detach();
}

/// Copies a request, so that `step` can run on it later.
fn postponed(
    services: &'static Services,
    row: &'static Row,
    req: &Request<'_>,
    step: fn(&'static Services, &'static Row, &Request<'_>),
) -> impl FnOnce() + use<> {
    let frame = req.frame.to_vec();
    let origin = req.origin;
    let retried = req.retried;
    move || {
        with_frame(&frame, |cmd| step(services, row, &Request { cmd, frame: &frame, origin, retried }));
        services.shard.push_appends();
    }
}

fn route(services: &'static Services, row: &'static Row, req: &Request<'_>) {
    let shard = &services.shard;
    let home = match row.home {
        Home::Local => shard.id,
        Home::Control => 0,
        Home::Owner => home_of_queue(shard, req.cmd),
    };
    if home == shard.id {
        handle(services, row, req);
    } else {
        shard.forward(home, req.frame, req.origin);
    }
}

/// Returns an error if the request must be refused because of overload. Sends and large requests are refused first, so
/// that heartbeats, offsets, pulls, acknowledgements and admin requests still pass.
fn overloaded(shard: &Shard, conn: &Conn, req: &Request<'_>) -> Option<BrokerError> {
    const SENDS: [i32; 6] = [
        code::SEND_MESSAGE_V2,
        code::SEND_MESSAGE,
        code::SEND_BATCH_MESSAGE,
        code::SEND_COPIES,
        code::SEND_REPLY_MESSAGE,
        code::SEND_REPLY_MESSAGE_V2,
    ];
    const LARGE_BYTES: usize = 64 * 1024;
    // Shares of a memory pool's limit, in quarters.
    const WHOLE_LIMIT: usize = 4;
    const THREE_QUARTERS: usize = 3;
    let is_send = SENDS.contains(&req.cmd.code);
    let sends = &shard.appends.memory;
    let work = &shard.memory.work;
    if is_send && !sends.is_below(WHOLE_LIMIT) {
        return Some(busy("messages that wait for the disk or for slaves", sends));
    }
    // A one-way send is not refused, because its producer would never see the error. Reading from its connection is
    // paused instead.
    if is_send && conn.is_congested() && !req.origin.oneway {
        let remark = "[OVERLOAD]system busy, too many messages of this connection wait for the disk or for slaves";
        return Some(BrokerError::Busy(remark.into()));
    }
    let quarters = if is_send || req.frame.len() > LARGE_BYTES { THREE_QUARTERS } else { WHOLE_LIMIT };
    (!work.is_below(quarters)).then(|| busy("requests in progress", work))
}

/// Returns the error for a request that a slave does not serve. Writes, and pulls without `slaveReadEnable`, get the
/// same remark as from the Apache broker. After a restart in controller mode, a slave also refuses message reads until
/// the master has confirmed the slave's commit log.
fn refused_here(services: &Services, row: &Row) -> Option<BrokerError> {
    let config = services.shard.config.borrow();
    let pull = matches!(row.code, code::PULL_MESSAGE | code::LITE_PULL_MESSAGE);
    let lookup = matches!(
        row.code,
        code::PEEK_MESSAGE | code::QUERY_MESSAGE | code::VIEW_MESSAGE_BY_ID | code::CONSUME_MESSAGE_DIRECTLY
    );
    if (pull || lookup) && awaits_confirmation(&services.shard) {
        return Some(BrokerError::Busy(
            "this slave has restarted, and its master has not confirmed its log yet".into(),
        ));
    }
    let pop = matches!(row.code, code::POP_MESSAGE | code::POP_LITE_MESSAGE);
    if (pull || lookup || pop) && services.replicas.as_ref().is_some_and(Replicas::is_taking_over) {
        return Some(BrokerError::Busy("this master has just been elected, and too few members have its log".into()));
    }
    let refused = row.lane == Lane::Write || (pull && !config.slave_read);
    (refused && config.role == BrokerRole::Slave)
        .then_some(BrokerError::Busy("[REJECTREQUEST]system busy, start flow control for a while".into()))
}

/// Returns the shard that owns the queue named in the header, or this shard if the header names no known queue.
fn home_of_queue(shard: &Shard, cmd: &Command<'_>) -> uringmq_broker_rules::placement::ShardId {
    let topic = cmd.ext.get("topic").and_then(|t| shard.topics.borrow().get(t).map(|t| t.id));
    let queue = cmd.ext.get("queueId").and_then(|q| q.trim().parse::<u32>().ok());
    match (topic, queue) {
        (Some(topic), Some(queue)) => shard.owner(QueueKey { topic, queue }),
        _ => shard.id,
    }
}

fn handle(services: &'static Services, row: &'static Row, req: &Request<'_>) {
    if reads_locally(row) && !services.shard.is_caught_up() {
        return services.shard.defer_read(req.frame.len(), postponed(services, row, req, run_handler));
    }
    run_handler(services, row, req);
}

fn run_handler(services: &'static Services, row: &Row, req: &Request<'_>) {
    let shard = &services.shard;
    if row.lane != Lane::Write {
        shard.take_quiet_hints();
    }
    let origin = req.origin;
    let task = match row.handler {
        handler if row.is_recorded => audit::run_recorded(services, handler, Rc::new(req.frame.to_vec()), origin),
        Handler::Sync(handler) => return finish(shard, req, handler(services, req)),
        Handler::Task(handler) => handler(services, Rc::new(req.frame.to_vec()), origin),
    };
    let code = row.code;
    let charge = shard.memory.task(req.frame.len());
    spawn_unboxed(async move {
        let since = Instant::now();
        let response = task.await.unwrap_or_else(|e| responses::of_error(&e));
        drop(charge);
        // A lite pop long-polls inside its handler, so its duration is not a processing latency.
        if code != code::POP_LITE_MESSAGE {
            record_latency(shard, origin, code, response.code, since.elapsed());
        }
        shard.respond_or_refuse(origin, code, response);
    })
    .detach();
}

fn record_latency(shard: &Shard, origin: Origin, code: i32, response: i32, took: Duration) {
    shard.count_request(RequestOutcome::new(code, response, origin.oneway), took);
    if took >= shard.slow_limit() {
        tracing::warn!(peer = %origin.peer, request = code::name(code), total_ms = took.as_millis() as u64, "slow request");
    }
}

fn finish(shard: &Shard, req: &Request<'_>, outcome: Result<Answer, BrokerError>) {
    match outcome {
        Ok(Answer::Now(response)) => respond_now(shard, req, response),
        Ok(Answer::Later) => {}
        Ok(Answer::Retry) => {
            let again = Forward { frame: req.frame.to_vec(), origin: req.origin };
            shard.mesh.push(req.origin.conn.shard, Msg::Retry(Box::new(again)));
        }
        Err(e) => respond_now(shard, req, responses::of_error(&e)),
    }
}

fn respond_now(shard: &Shard, req: &Request<'_>, response: Response) {
    if response.code != SUCCESS {
        count_refusal(shard, req, response.code);
    }
    shard.respond_or_refuse(req.origin, req.cmd.code, response);
}

/// Responds to a request that its user's policy does not allow.
#[cold]
fn deny(shard: &Shard, req: &Request<'_>, refusal: &BrokerError) {
    let response = responses::of_error(refusal);
    count_refusal(shard, req, response.code);
    shard.refuse_by_policy(req.origin, req.cmd.code, response);
}

fn count_refusal(shard: &Shard, req: &Request<'_>, response_code: i32) {
    let is_oneway = req.origin.oneway;
    let outcome = match req.cmd.code {
        code::SEND_MESSAGE_V2 | code::SEND_BATCH_MESSAGE | code::SEND_COPIES => {
            RequestOutcome::of_send(response_code, is_oneway)
        }
        request => RequestOutcome::new(request, response_code, is_oneway),
    };
    shard.count_request(outcome, Duration::ZERO);
}

/// Handles a request forwarded by another shard. A `Home::Local` request normally runs on its connection's shard, and
/// comes here only when it needs the control shard, for example to create a missing topic or group.
pub(super) fn on_forward(services: &'static Services, f: Forward) {
    let shard = &services.shard;
    with_frame(&f.frame, |cmd| {
        let req = Request { cmd, frame: &f.frame, origin: f.origin, retried: false };
        match requests::row(cmd.code) {
            Some(row) if row.home == Home::Local => {
                let outcome = create::make_missing(services, &req);
                finish(shard, &req, outcome);
            }
            Some(row) => handle(services, row, &req),
            None => finish(shard, &req, Err(BrokerError::UnknownCode(cmd.code))),
        }
    });
    shard.push_appends();
}

pub(super) fn on_retry(services: &'static Services, f: Forward) {
    with_frame(&f.frame, |cmd| {
        let req = Request { cmd, frame: &f.frame, origin: f.origin, retried: true };
        if let Some(row) = requests::row(cmd.code) {
            handle(services, row, &req);
        }
    });
    services.shard.push_appends();
}
