//! The gRPC method table, and the steps that all calls share. A call runs to completion even if its client cancels it,
//! because broker requests cannot be cancelled.
use super::Gateway;
use super::framing::{Requests, Responses, Unsent, encoding_of};
use crate::api::{Code, SERVICE_PATH};
use crate::base::budget::Charge;
use crate::base::fault::{Fault, Outcome, refuse};
use crate::base::incoming::{REQUEST_BYTES_MAX, too_large};
use crate::base::peer::Peer;
use crate::calls::receive::{self, Delivery};
use crate::calls::telemetry::Telemetry;
use crate::calls::{Call, Reply, lite, route, send, session, settle};
use crate::clients::caller::Caller;
use crate::clients::client::commands;
use bytes::Bytes;
use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use h2::RecvStream;
use h2::server::SendResponse;
use http::Request;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::sync::mpsc;
use tokio::time::timeout;
use tonic::Status;
use tonic::codec::CompressionEncoding;
use tracing::warn;

const READ_MAX: Duration = Duration::from_secs(30);
/// The estimated memory of a call in progress, excluding its request.
const CALL_BYTES: usize = 4096;
const SEND: &str = "SendMessage";
const ROUTE: &str = "QueryRoute";

type Handler = for<'a> fn(&'a Call, Bytes) -> Outcome<BoxFuture<'a, Outcome<Reply>>>;

#[derive(Clone, Copy)]
enum Form {
    Unary(Handler),
    Receive,
    Telemetry,
}

macro_rules! unary {
    ($handler:path $(, $check:path)?) => {
        Form::Unary(|call, request| {
            $($check(&request)?;)?
            let mut request = decode(request)?;
            call.qualify(&mut request)?;
            Ok(Box::pin($handler(call, request)))
        })
    };
}

/// The supported methods. The pull methods are omitted: no released client calls them, and Apache's proxy does not
/// serve them.
const METHODS: &[(&str, Form)] = &[
    (SEND, unary!(send::send_message, send::check_count)),
    ("AckMessage", unary!(settle::ack_message)),
    ("ReceiveMessage", Form::Receive),
    ("Heartbeat", unary!(session::heartbeat)),
    ("QueryAssignment", unary!(route::query_assignment)),
    (ROUTE, unary!(route::query_route)),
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

/// The context of one gRPC call in progress.
struct Exchange {
    gateway: Arc<Gateway>,
    peer: Arc<Peer>,
    method: &'static str,
    encoding: Option<CompressionEncoding>,
    begun: Instant,
}

impl Drop for Exchange {
    fn drop(&mut self) {
        self.peer.end_call();
    }
}

/// Spawns the task that serves a call. Errors in sending the response are ignored, because the client is no longer
/// listening.
pub(super) fn start(
    gateway: &Arc<Gateway>,
    peer: &Arc<Peer>,
    request: Request<RecvStream>,
    respond: SendResponse<Unsent>,
) {
    peer.mark_used();
    let name = request.uri().path().strip_prefix(SERVICE_PATH);
    let found = METHODS.iter().find(|method| Some(method.0) == name).ok_or("this server does not have that method");
    let (method, form, encoding) = match (found, encoding_of(request.headers())) {
        (Ok(&(method, form)), Ok(encoding)) => (method, form, encoding),
        (Err(why), _) | (_, Err(why)) => {
            let unknown = Some(Status::unimplemented(why));
            let _ = Responses::begin(respond, &gateway.cluster.budgets.responses, peer).and_then(|to| to.end(unknown));
            return;
        }
    };
    let exchange = Exchange { gateway: gateway.clone(), peer: peer.clone(), method, encoding, begun: Instant::now() };
    peer.begin_call(exchange.begun, matches!(form, Form::Telemetry));
    let call = Caller::of(request.headers(), peer.clone(), &gateway.cluster.settings.users).map(|caller| Call {
        caller,
        cluster: gateway.cluster.clone(),
        clients: gateway.clients.clone(),
    });
    let body = request.into_body();
    match form {
        Form::Unary(handler) => drop(tokio::spawn(exchange.unary(handler, call, body, respond))),
        Form::Receive => drop(tokio::spawn(exchange.receive(call, body, respond))),
        Form::Telemetry => drop(tokio::spawn(exchange.telemetry(call, body, respond))),
    }
}

impl Exchange {
    fn begin(&self, respond: SendResponse<Unsent>, code: Code) -> Result<Responses<'_>, h2::Error> {
        self.gateway.metrics.record_call(self.method, code, self.begun.elapsed());
        Responses::begin(respond, &self.gateway.cluster.budgets.responses, &self.peer)
    }

    /// Reads a call's single request message, and returns it with its memory charge.
    async fn read(&self, body: RecvStream) -> Outcome<(Bytes, Arc<Charge>)> {
        let cluster = &self.gateway.cluster;
        let body_bytes_max = if self.method == SEND { cluster.settings.broker.message_bytes_max() } else { 0 };
        let mut requests =
            Requests::new(body, self.encoding, body_bytes_max + REQUEST_BYTES_MAX, &cluster.budgets.requests);
        // The request nearly always arrives with the headers and needs no timer. The slow path is boxed to keep this
        // future small.
        let (read, charge) = match requests.next().now_or_never() {
            Some(read) => (Ok(read), requests.into_charge()),
            None => {
                let _waiting = cluster.budgets.requests.take(CALL_BYTES)?;
                Box::pin(async move { (timeout(READ_MAX, requests.next()).await, requests.into_charge()) }).await
            }
        };
        match read {
            Ok(Ok(Some(request))) => charge.grow(CALL_BYTES).map(|()| (request, charge)),
            Ok(Ok(None)) => refuse(Code::BadRequest, "the call has no request"),
            Ok(Err(fault)) if fault.code == Code::PayloadTooLarge && body_bytes_max > 0 => {
                Err(too_large(body_bytes_max))
            }
            Ok(Err(fault)) => Err(fault),
            Err(_) => refuse(Code::RequestTimeout, format!("the request has not arrived in {} s", READ_MAX.as_secs())),
        }
    }

    async fn unary(
        self,
        handler: Handler,
        call: Outcome<Call>,
        body: RecvStream,
        respond: SendResponse<Unsent>,
    ) -> Result<(), h2::Error> {
        let served = async {
            let call = call.as_ref().map_err(Fault::clone)?;
            let (request, _charge) = self.read(body).await?;
            handler(call, request)?.await.map_err(|fault| call.caller.explain(fault))
        };
        let reply = served.await.unwrap_or_else(|fault| {
            // Log the reason, because some clients report only that they have no route.
            if self.method == ROUTE && fault.code == Code::Unauthorized {
                warn!(from = %self.peer.address, why = fault.message, "refused a gRPC client");
            }
            fault.into()
        });
        let mut responses = self.begin(respond, reply.code)?;
        responses.send(reply.framed)?;
        responses.end(None)
    }

    async fn receive(
        self,
        call: Outcome<Call>,
        body: RecvStream,
        respond: SendResponse<Unsent>,
    ) -> Result<(), h2::Error> {
        let received = async {
            // The request's memory charge is dropped here. During the long poll, the call counts against the `held`
            // budget instead.
            let call = call?;
            let request = decode(self.read(body).await?.0)?;
            receive::receive_message(&call, request).await
        };
        let mut delivery = received.await.unwrap_or_else(Delivery::from);
        let mut responses = self.begin(respond, delivery.code())?;
        while delivery.has_more() {
            responses.await_window().await?;
            responses.send(delivery.next_piece())?;
        }
        responses.end(None).map(|()| delivery.complete())
    }

    /// Serves a telemetry stream. The response headers are sent immediately, because some clients wait for them before
    /// sending anything.
    async fn telemetry(
        self,
        call: Outcome<Call>,
        body: RecvStream,
        respond: SendResponse<Unsent>,
    ) -> Result<(), h2::Error> {
        let budgets = &self.gateway.cluster.budgets;
        let mut responses = self.begin(respond, call.as_ref().map_or_else(|fault| fault.code, |_| Code::Ok))?;
        let (sender, mut commands) = mpsc::channel(commands::QUEUED_MAX);
        let reading = async {
            let mut telemetry = Telemetry::new(call?, sender);
            let _charge = budgets.held.take(CALL_BYTES)?;
            let mut requests = Requests::new(body, self.encoding, REQUEST_BYTES_MAX, &budgets.requests);
            while let Some(received) = requests.next().await? {
                telemetry.handle(decode(received)?).await?;
                requests.release();
            }
            Ok::<_, Fault>(())
        };
        let writing = async {
            while let Some((command, _charge)) = commands.recv().await {
                responses.send(command)?;
                responses.await_window().await?;
            }
            Ok::<_, h2::Error>(())
        };
        // `writing` ends after `reading`, which drops the senders of the command channel.
        let (outcome, ()) = tokio::try_join!(reading.map(Ok), writing)?;
        let Err(fault) = outcome else { return responses.end(None) };
        // Log the reason, because clients report a failed stream poorly or not at all.
        warn!(from = %self.peer.address, why = fault.message, "refused a gRPC client's settings");
        let status = match fault.code {
            Code::Unauthorized => Status::unauthenticated(&fault.message),
            _ if fault.is_client_error() => Status::invalid_argument(&fault.message),
            _ => Status::internal(&fault.message),
        };
        responses.send(Reply::from(fault).framed)?;
        responses.end(Some(status))
    }
}
