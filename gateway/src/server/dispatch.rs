//! The table of methods, and the steps that all calls share.
use super::Gateway;
use super::framing::{self, Messages, Requests, Response};
use crate::api::{Code, SERVICE_PATH};
use crate::base::fault::{Fault, Outcome, refuse};
use crate::base::incoming::too_large;
use crate::base::peer::Peer;
use crate::calls::receive::{self, Delivery};
use crate::calls::telemetry::Telemetry;
use crate::calls::{Call, Reply, lite, route, send, session, settle};
use crate::clients::caller::Caller;
use crate::clients::commands;
use bytes::Bytes;
use futures_util::future::BoxFuture;
use futures_util::{StreamExt, stream};
use hyper::Request;
use hyper::body::Incoming;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::sync::mpsc;
use tokio::time::timeout;
use tonic::Status;
use tracing::warn;

/// Of a request other than a send, and of what a send has beside its body.
const REQUEST_BYTES_MAX: usize = 512 * 1024;
const READ_MAX: Duration = Duration::from_secs(30);
/// A call in progress, without its request.
const CALL_BYTES: usize = 4096;

#[derive(Clone, Copy)]
enum Form {
    Unary(for<'a> fn(&'a Call, Bytes) -> BoxFuture<'a, Outcome<Reply>>),
    Send,
    Receive,
    Telemetry,
}

macro_rules! unary {
    ($handler:path) => {
        Form::Unary(|call, request| Box::pin(async move { $handler(call, decode(request)?).await }))
    };
}

/// No released client calls the methods for pulls, and Apache's proxy does not serve them.
const METHODS: &[(&str, Form)] = &[
    ("SendMessage", Form::Send),
    ("AckMessage", unary!(settle::ack_message)),
    ("ReceiveMessage", Form::Receive),
    ("Heartbeat", unary!(session::heartbeat)),
    ("QueryAssignment", unary!(route::query_assignment)),
    ("QueryRoute", unary!(route::query_route)),
    ("ChangeInvisibleDuration", unary!(settle::change_invisible_duration)),
    ("ForwardMessageToDeadLetterQueue", unary!(settle::forward_to_dead_letters)),
    ("EndTransaction", unary!(send::end_transaction)),
    ("RecallMessage", unary!(send::recall_message)),
    ("SyncLiteSubscription", unary!(lite::sync_subscription)),
    ("NotifyClientTermination", unary!(session::notify_termination)),
    ("Telemetry", Form::Telemetry),
];

fn decode<M: prost::Message + Default>(request: Bytes) -> Outcome<M> {
    M::decode(request).map_err(|error| Fault::new(Code::BadRequest, error.to_string()))
}

fn only(reply: Reply) -> (Code, Messages) {
    (reply.status.code(), stream::iter([Ok(reply.encode())]).boxed())
}

pub(super) async fn respond(gateway: Arc<Gateway>, peer: Arc<Peer>, request: Request<Incoming>) -> Response {
    let (begun, name) = (Instant::now(), request.uri().path().strip_prefix(SERVICE_PATH));
    peer.note_used();
    let messages = match METHODS.iter().find(|method| Some(method.0) == name) {
        Some(&(method, form)) => {
            let (code, messages) = serve(&gateway, &peer, form, request).await.unwrap_or_else(|fault| match form {
                Form::Telemetry => (fault.code, stream::iter(last_words(&peer, fault)).boxed()),
                Form::Receive => (fault.code, stream::iter(Delivery::from(fault).map(Ok)).boxed()),
                Form::Unary(_) | Form::Send => {
                    // Some clients report only that they have no route.
                    if method == "QueryRoute" && fault.code == Code::Unauthorized {
                        warn!(from = %peer.address, why = fault.message, "refused a gRPC client");
                    }
                    only(fault.into())
                }
            });
            gateway.figures.note_call(method, code, begun.elapsed());
            messages
        }
        None => stream::iter([Err(Status::unimplemented("this server does not have that method"))]).boxed(),
    };
    framing::respond(messages, &gateway.cluster.budgets.responses, peer)
}

async fn serve(
    gateway: &Gateway,
    peer: &Arc<Peer>,
    form: Form,
    request: Request<Incoming>,
) -> Outcome<(Code, Messages)> {
    let (cluster, budget) = (gateway.cluster.clone(), &gateway.cluster.budgets.requests);
    let caller = Caller::of(request.headers(), peer.clone(), &cluster.settings.users)?;
    let body_bytes_max = if matches!(form, Form::Send) { cluster.settings.broker.message_bytes_max() } else { 0 };
    let call = Call { caller, cluster, clients: gateway.clients.clone() };
    let mut requests = Requests::new(request.into_body(), body_bytes_max + REQUEST_BYTES_MAX, budget);
    if matches!(form, Form::Telemetry) {
        return telemetry(call, requests).map(|messages| (Code::Ok, messages));
    }
    let in_progress = budget.take(CALL_BYTES)?;
    let request = match timeout(READ_MAX, requests.next()).await {
        Ok(Ok(Some(request))) => request,
        Ok(Ok(None)) => return refuse(Code::BadRequest, "the call has no request"),
        Ok(Err(fault)) if fault.code == Code::PayloadTooLarge && body_bytes_max > 0 => {
            return Err(too_large(body_bytes_max));
        }
        Ok(Err(fault)) => return Err(fault),
        Err(_) => {
            return refuse(Code::RequestTimeout, format!("the request has not arrived in {} s", READ_MAX.as_secs()));
        }
    };
    match form {
        Form::Unary(handler) => handler(&call, request).await.map(only),
        Form::Send => {
            send::check_count(&request)?;
            Box::pin(send::send_message(&call, decode(request)?)).await.map(only)
        }
        Form::Receive | Form::Telemetry => {
            // While it waits, it counts against another budget.
            let request = decode(request)?;
            drop(in_progress);
            Ok((Code::Ok, stream::iter(receive::receive_message(call, request).await?.map(Ok)).boxed()))
        }
    }
}

/// The response begins at once, since some clients wait for its headers before they send anything.
fn telemetry(call: Call, mut requests: Requests) -> Outcome<Messages> {
    let (peer, charge) = (call.caller.peer.clone(), call.cluster.budgets.held.take(CALL_BYTES)?);
    let (sender, mut commands) = mpsc::channel(commands::QUEUED_MAX);
    let listening = tokio::spawn(async move {
        let (mut telemetry, _charge) = (Telemetry::new(call, sender), charge);
        while let Some(said) = requests.next().await? {
            telemetry.hear(decode(said)?).await?;
        }
        Ok(())
    });
    let commands = stream::poll_fn(move |cx| commands.poll_recv(cx)).map(|(command, _charge)| Ok(command));
    let end = stream::once(async move {
        let fault: Option<Fault> = listening.await.expect("a panic ends the process").err();
        stream::iter(fault.into_iter().flat_map(move |fault| last_words(&peer, fault)))
    });
    Ok(commands.chain(end.flatten()).boxed())
}

/// Clients report a failed telemetry stream poorly or not at all, so the log has the reason too.
fn last_words(peer: &Peer, fault: Fault) -> [Result<Vec<u8>, Status>; 2] {
    warn!(from = %peer.address, why = fault.message, "refused a gRPC client's settings");
    let status = match fault.code {
        Code::Unauthorized => Status::unauthenticated(&fault.message),
        _ if fault.is_clients() => Status::invalid_argument(&fault.message),
        _ => Status::internal(&fault.message),
    };
    [Ok(Reply::from(fault).encode()), Err(status)]
}
