//! Makes the [audit records](uringmq_proto::audit) of this broker's requests. Intake runs the handler of each recorded
//! request through [`run_recorded`], on shard 0, so no handler can forget its record. `control/trail.rs` stores them.
mod subjects;

use crate::access::Rejection;
use crate::control::trail;
use crate::control::trail_topic::{self, Wait};
use crate::handlers::request::{Answer, Handler, Request, TaskFuture};
use crate::handlers::{Services, replicas, with_command};
use std::rc::Rc;
use subjects::Subject;
use uringmq_broker_shard::base::error::BrokerError;
use uringmq_broker_shard::base::pace::{STATISTICS_ROWS, yield_periodically};
use uringmq_broker_shard::base::responses;
use uringmq_broker_shard::clients::Origin;
use uringmq_proto::audit::{self, ANNOUNCED, Outcome, Record};
use uringmq_proto::codes::{request, response};
use uringmq_proto::command::{Command, Response};
use uringmq_proto::headers::admin::PurgeTier;
use uringmq_proto::headers::topic::PurgeTopic;
use uringmq_proto::headers::{Header, HeaderError};

/// A stranger's larger body is not parsed for the names in it.
const STRANGER_BYTES_MAX: usize = 4096;
/// A list that is not admitted leaves one record, with its first names.
const REFUSED_NAMES_MAX: usize = 20;

/// Whether the request is a query or a dry run that shares its code with a change.
fn changes_nothing(cmd: &Command<'_>) -> bool {
    let lacks = |field| cmd.ext.get(field).is_none();
    match cmd.code {
        request::PURGE_TOPIC => !lacks("attributes") || PurgeTopic::decode(cmd).is_ok_and(|h| h.is_dry_run),
        request::PURGE_TIER => PurgeTier::decode(cmd).is_ok_and(|h| !h.is_confirmed),
        request::MANAGE_TIER => cmd.ext.get("action").is_some_and(|action| action.starts_with("preview")),
        request::DRAIN_BROKER => lacks("draining"),
        request::UPDATE_AND_GET_GROUP_FORBIDDEN => lacks("readable"),
        _ => false,
    }
}

fn reads_users(cmd: &Command<'_>) -> bool {
    matches!(cmd.code, request::AUTH_GET_USER | request::AUTH_LIST_USER)
}

/// Whether a request that has run needs a record from this broker.
fn is_worth_a_record(services: &Services, req: &Request<'_>, answer: &Response) -> bool {
    if reads_users(req.cmd) {
        // Replicas keep copying the users, and sign as the inner one.
        let inner = services.shard.config().security.inner().ok().flatten();
        let is_copy = req.cmd.code == request::AUTH_LIST_USER
            && inner.is_some_and(|inner| Some(inner.name()) == req.sender().user(services.access));
        return !is_copy && memchr::memmem::find(&answer.body, br#""password":"#).is_some();
    }
    // The master records a change of users that this slave has passed on.
    let is_passed_on = services.shard.is_slave() && subjects::changes_users(req.cmd.code);
    !is_passed_on || answer.code == response::SLAVE_NOT_AVAILABLE
}

fn server(services: &Services) -> String {
    format!("broker {} at {}", services.shard.config().broker_name, services.shard.address())
}

fn begin(services: &Services, req: &Request<'_>, user: Option<&str>) -> Record {
    let mut record = Record::of(req.cmd, user, req.origin.peer.ip(), server(services));
    if let Some(wanted) = subjects::wanted(req.cmd) {
        record.set_request(wanted);
    }
    record
}

/// Records a request that was not admitted. Runs on its connection's shard.
pub(crate) fn record_rejection(services: &Services, req: &Request<'_>, rejection: &Rejection) {
    if changes_nothing(req.cmd) || reads_users(req.cmd) {
        return;
    }
    let sender = req.sender();
    let (user, refusal) = match rejection {
        Rejection::ByPolicy(refusal) | Rejection::NotSuper(refusal) => (sender.user(services.access), refusal),
        Rejection::Other(refusal) => (None, refusal),
    };
    if user.is_none() && req.cmd.body.len() > STRANGER_BYTES_MAX {
        return record_refusal(services, Record::of(req.cmd, None, req.origin.peer.ip(), server(services)), refusal);
    }
    let names = Vec::from_iter(Subject::all_of(req.cmd).iter().take(REFUSED_NAMES_MAX).map(Subject::to_string));
    record_refusal(services, begin(services, req, user).about(&names.join(", ")), refusal);
}

fn record_refusal(services: &Services, mut record: Record, refusal: &BrokerError) {
    record.set_response(&responses::of_error(refusal));
    record.outcome = Outcome::Refused; // ACL 1.0 refuses with another code.
    if let Some(record) = services.access.audit_limits.borrow_mut().admit(record, services.shard.steady_ms()) {
        services.control.post(move |control| trail::add(control, vec![record]));
    }
}

/// Runs a handler, and responds once its records are as safe as its change.
pub(crate) fn run_recorded(
    services: &'static Services,
    handler: Handler,
    frame: Rc<Vec<u8>>,
    origin: Origin,
) -> TaskFuture {
    Box::pin(async move {
        with_command(&frame, async |cmd| {
            let req = &Request { cmd, frame: &frame, origin, retried: false };
            let run = async || match handler {
                Handler::Task(handler) => handler(services, frame.clone(), origin).await,
                Handler::Sync(handler) => match handler(services, req)? {
                    Answer::Now(response) => Ok(response),
                    Answer::Later | Answer::Retry => unreachable!("the handler of a change responds at once"),
                },
            };
            if changes_nothing(cmd) { run().await } else { Ok(record_around(services, req, run()).await) }
        })
        .await
    })
}

async fn record_around(
    services: &'static Services,
    req: &Request<'_>,
    change: impl Future<Output = Result<Response, BrokerError>>,
) -> Response {
    let mut common = begin(services, req, req.sender().user(services.access));
    let mut states = Vec::new();
    for (index, subject) in Subject::all_of(req.cmd).into_iter().enumerate() {
        yield_periodically(index, STATISTICS_ROWS).await;
        states.push((subject.read(services).await, subject));
    }
    let answer = change.await.unwrap_or_else(|error| responses::of_error(&error));
    if !is_worth_a_record(services, req, &answer) {
        return answer;
    }
    common.set_response(&answer);
    if req.cmd.code == request::ANNOUNCE_ACTION && common.outcome == Outcome::Done {
        follow_announcement(&mut common, req.cmd);
    }
    let mut records = Vec::new();
    for (index, (before, subject)) in states.into_iter().enumerate() {
        yield_periodically(index, STATISTICS_ROWS).await;
        let mut record = common.about(&subject.to_string());
        record.set_change(before, subject.read(services).await);
        records.push(record);
    }
    // A change that has succeeded without the replicas may be the remedy for their absence.
    let has_replicas = answer.code == response::SUCCESS && answer.ext.iter().all(|(name, _)| name != "replicated");
    let wait = if has_replicas { Wait::ForReplicas } else { Wait::ForDisk };
    trail::add_and_wait(services.control.local(), records, wait).await;
    answer
}

/// A tool may announce an action that it has refused itself, or that has failed.
fn follow_announcement(record: &mut Record, cmd: &Command<'_>) {
    for (field, outcome) in [("failure", Outcome::Failed), ("refusal", Outcome::Refused)] {
        if let Some(why) = cmd.ext.get(field) {
            (record.outcome, record.remark) = (outcome, Some(audit::clipped(why)));
        }
    }
}

/// Handles `ANNOUNCE_ACTION`, whose only effect is its record.
pub(crate) fn announce(_: &Services, req: &Request<'_>) -> Result<Answer, BrokerError> {
    let action = req.cmd.ext.get("action").ok_or(HeaderError::Missing("action"))?;
    if !ANNOUNCED.contains(&action) {
        let want = "export, import, send, resend, recall or change";
        return Err(HeaderError::Bad { field: "action", want, value: audit::clipped(action) }.into());
    }
    Ok(Response::ok().into())
}

/// Handles `RELAY_AUDIT_RECORDS` from a slave or a controller.
pub(crate) async fn take_relayed(services: &Services, req: &Request<'_>) -> Result<Response, BrokerError> {
    replicas::check_node(&services.shard, req)?;
    let sender = req.sender();
    let from = format!("{} at {}", sender.user(services.access).unwrap_or("a server"), req.origin.peer.ip());
    trail_topic::take_relayed(services.control.local(), req.cmd.body, &from).await
}
