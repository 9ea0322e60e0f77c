//! Forwards broker requests to a client's telemetry stream, and relays the client's replies.
use super::Client;
use crate::api::{
    Code, Command, Message, NotifyUnsubscribeLiteCommand, PrintThreadStackTraceCommand, PubSub,
    RecoverOrphanedTransactionCommand, RetryPolicy, Settings, Status, Subscription, TelemetryCommand,
    VerifyMessageCommand, frame,
};
use crate::base::budget::{Budget, Charge};
use crate::base::fault::{Fault, Outcome};
use crate::base::peer::Peer;
use crate::base::{lock, namespace, outgoing};
use crate::clients::quirks::Quirks;
use crate::clients::transaction_id::TransactionId;
use crate::cluster::link::{Frame, Link};
use serde_json::json;
use std::collections::VecDeque;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};
use tokio::sync::{mpsc, oneshot};
use tokio::time::timeout;
use tracing::{debug, warn};
use uringmq_proto::codes::{request, response};
use uringmq_proto::command::{FLAG_ONEWAY, Response};

/// The capacity of a stream's command queue. It is large because a broker checks many open transactions at once.
pub(crate) const QUEUED_MAX: usize = 4096;
const PENDING_MAX: usize = 16;
const REPLY_MAX: Duration = Duration::from_secs(5);
/// A consumer queries the assignments of all its topics at once. Within this time, one check of its policy serves all.
const POLICY_CHECKED_FOR: Duration = Duration::from_secs(1);
/// More than the status and the tags that enclose a command.
const ENVELOPE_BYTES: usize = 32;

/// The sending end of a telemetry stream's queue of encoded, length-prefixed commands.
pub(crate) type Stream = mpsc::Sender<(Vec<u8>, Charge)>;

#[derive(Default)]
pub(crate) struct Commands {
    /// The newest of the client's streams, and its connection.
    stream: Mutex<Option<(Stream, Arc<Peer>)>>,
    nonce: AtomicU64,
    /// The commands that await the client's reply, each identified by its nonce.
    pending: Mutex<VecDeque<(String, oneshot::Sender<TelemetryCommand>)>>,
    announced: Mutex<Option<Announced>>,
}

/// The settings that a consumer got last.
pub(crate) struct Announced {
    group: String,
    settings: Settings,
    /// When their retry policy was last compared with the group's.
    checked: Option<Instant>,
}

impl Announced {
    /// Leaves out the parts that only echo the client's settings. No client reads them, and they can be large.
    pub(crate) fn new(group: &str, sent: &Settings) -> Self {
        let mut settings = Settings { access_point: None, user_agent: None, ..sent.clone() };
        if let Some(PubSub::Subscription(Subscription { subscriptions, .. })) = &mut settings.pub_sub {
            *subscriptions = Vec::new();
        }
        Announced { group: group.to_owned(), settings, checked: None }
    }
}

pub(crate) fn send(stream: &Stream, budget: &Arc<Budget>, status: Status, command: Option<Command>) -> Outcome<()> {
    let mut encoded = Vec::new();
    frame(&mut encoded, &TelemetryCommand { status: Some(status), command });
    let charge = budget.charge(encoded.len());
    stream.try_send((encoded, charge)).map_err(|_| Fault::internal("the client does not read its telemetry stream"))
}

impl Commands {
    pub(crate) fn attach(&self, stream: Stream, peer: Arc<Peer>) {
        *lock(&self.stream) = Some((stream, peer));
    }

    pub(crate) fn peer(&self) -> Option<Arc<Peer>> {
        lock(&self.stream).as_ref().map(|(_, peer)| peer.clone())
    }

    pub(crate) fn is_attached(&self) -> bool {
        lock(&self.stream).is_some()
    }

    /// Detaches `stream`. Returns false if a newer stream has already replaced it.
    pub(crate) fn detach(&self, stream: &Stream) -> bool {
        lock(&self.stream).take_if(|(attached, _)| attached.same_channel(stream)).is_some()
    }

    pub(crate) fn set_announced(&self, announced: Option<Announced>) {
        *lock(&self.announced) = announced;
    }

    /// Whether the client has the retry policy of `group`, and the caller is to check that it is still current.
    pub(crate) fn begin_policy_check(&self, group: &str) -> bool {
        let mut announced = lock(&self.announced);
        let Some(announced) = announced.as_mut().filter(|announced| announced.group == group) else { return false };
        let is_due = announced.checked.is_none_or(|checked| checked.elapsed() >= POLICY_CHECKED_FOR);
        if is_due {
            announced.checked = Some(Instant::now());
        }
        is_due
    }

    pub(crate) fn deliver_reply(&self, nonce: &str, reply: TelemetryCommand) {
        let mut pending = lock(&self.pending);
        if let Some((_, asker)) = pending.iter().position(|(known, _)| known == nonce).and_then(|at| pending.remove(at))
        {
            let _ = asker.send(reply); // The receiver may have timed out.
        }
    }
}

/// Sends a consumer its settings again with `policy`, unless it has that. After a failure the next check tries again.
pub(crate) fn announce_policy(client: &Client, policy: RetryPolicy) {
    let mut announced = lock(&client.commands.announced);
    let Some(Announced { settings, .. }) = announced.as_mut() else { return };
    if settings.backoff_policy.as_ref() == Some(&policy) {
        return;
    }
    let changed = Settings { backoff_policy: Some(policy), ..settings.clone() };
    match push(client, Command::Settings(Box::new(changed.clone()))) {
        Ok(()) => *settings = changed,
        Err(fault) => debug!(client = ?client.id, fault.message, "failed to send a changed retry policy"),
    }
}

fn push(client: &Client, command: Command) -> Outcome<()> {
    let bytes = command.encoded_len() + ENVELOPE_BYTES;
    if let Some(bytes_max) = Quirks::of(client.language).response_bytes_max.filter(|bytes_max| bytes > *bytes_max) {
        // The client would end its stream, and lose the commands that follow.
        let why = "message is too large for this gRPC client, which gets no check or verification of it";
        warn!(client = ?client.id, bytes, bytes_max, "{why}");
        return Err(Fault::internal(why));
    }
    let budget = &client.cluster.budgets.responses;
    budget.check(0)?;
    let stream = lock(&client.commands.stream).as_ref().map(|(stream, _)| stream.clone());
    send(
        &stream.ok_or_else(|| Fault::internal("the client has no telemetry stream"))?,
        budget,
        Status::ok(),
        Some(command),
    )
}

async fn ask(client: &Client, command: impl FnOnce(String) -> Command) -> Outcome<TelemetryCommand> {
    let (nonce, (sender, receiver)) = (client.commands.nonce.fetch_add(1, Relaxed).to_string(), oneshot::channel());
    {
        let mut pending = lock(&client.commands.pending);
        pending.truncate(PENDING_MAX - 1);
        pending.push_front((nonce.clone(), sender));
    }
    push(client, command(nonce))?;
    let reply = timeout(REPLY_MAX, receiver).await.ok().and_then(Result::ok);
    reply.ok_or_else(|| Fault::internal(format!("the gRPC client has not replied in {} s", REPLY_MAX.as_secs())))
}

pub(crate) fn forward(client: &Arc<Client>, link: &Arc<Link>, frame: Frame) {
    let pushed = match frame.head.code {
        request::CHECK_TRANSACTION_STATE => check_transaction(client, &frame),
        request::NOTIFY_UNSUBSCRIBE_LITE => {
            let lite_topic = frame.head.get("liteTopic").unwrap_or_default().to_owned();
            client.lite_topics.record_eviction(&lite_topic);
            push(client, Command::NotifyUnsubscribeLite(NotifyUnsubscribeLiteCommand { lite_topic }))
        }
        // Ignore other one-way requests, such as `NOTIFY_CONSUMER_IDS_CHANGED`: gRPC consumers share all queues and do
        // not rebalance.
        _ if frame.head.flag & FLAG_ONEWAY != 0 => Ok(()),
        _ => return drop(tokio::spawn(answer(client.clone(), link.clone(), frame))),
    };
    if let Err(fault) = pushed {
        debug!(client = ?client.id, code = frame.head.code, fault.message, "dropped a broker's request");
    }
}

async fn answer(client: Arc<Client>, link: Arc<Link>, frame: Frame) {
    let answered = match frame.head.code {
        request::GET_CONSUMER_RUNNING_INFO => running_info(&client, &frame).await,
        request::CONSUME_MESSAGE_DIRECTLY => verify(&client, &frame).await,
        code => Ok(Response::err(response::REQUEST_CODE_NOT_SUPPORTED, format!("a gRPC client has no request {code}"))),
    };
    link.respond(
        frame.head.opaque,
        &answered.unwrap_or_else(|fault| Response::err(response::SYSTEM_ERROR, fault.message)),
    );
}

fn message_in(client: &Client, frame: &Frame) -> Outcome<Option<Message>> {
    let record = outgoing::record_in(&frame.body).ok_or_else(|| Fault::internal("the request has no message"))?;
    let mut message = outgoing::message_of(&frame.body, &record, record.topic, client.language);
    namespace::shorten_message(&mut message, client.namespace());
    Ok(Some(message))
}

fn check_transaction(client: &Client, frame: &Frame) -> Outcome<()> {
    let id = TransactionId {
        half_offset: frame.number("tranStateTableOffset")?,
        log_offset: frame.number("commitLogOffset")?,
        broker: frame.head.get("bname").unwrap_or_default(),
    };
    let command =
        RecoverOrphanedTransactionCommand { message: message_in(client, frame)?, transaction_id: id.to_string() };
    push(client, Command::RecoverOrphanedTransaction(Box::new(command)))
}

async fn running_info(client: &Client, frame: &Frame) -> Outcome<Response> {
    let subscriptions = client.role().map(|role| role.subscriptions.clone()).unwrap_or_default();
    let mut info = json!({ "properties": client.running_properties(), "subscriptionSet": subscriptions });
    if frame.head.get("jstackEnable") == Some("true") {
        let reply = ask(client, |nonce| Command::PrintThreadStackTrace(PrintThreadStackTraceCommand { nonce })).await?;
        if let Some(Command::ThreadStackTrace(trace)) = reply.command {
            info["jstack"] = trace.thread_stack_trace.into();
        }
    }
    Ok(Response::ok().body(info.to_string().into_bytes()))
}

async fn verify(client: &Client, frame: &Frame) -> Outcome<Response> {
    let message = message_in(client, frame)?;
    let begun = Instant::now();
    let reply = ask(client, |nonce| Command::VerifyMessage(Box::new(VerifyMessageCommand { nonce, message }))).await?;
    let status = reply.status.unwrap_or_default();
    let result = match status.code() {
        Code::Ok => "CR_SUCCESS",
        Code::FailedToConsumeMessage => "CR_LATER",
        Code::MessageCorrupted => "CR_RETURN_NULL",
        code => return Err(Fault::internal(format!("the gRPC client replied {code:?} {:.300}", status.message))),
    };
    let spent_ms = begun.elapsed().as_millis() as u64;
    let body = json!({ "consumeResult": result, "remark": "from gRPC client", "spentTimeMills": spent_ms });
    Ok(Response::ok().body(body.to_string().into_bytes()))
}
