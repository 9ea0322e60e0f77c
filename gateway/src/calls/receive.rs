//! `ReceiveMessage`: one pop, with long polling. `receive/any_broker.rs` waits for several broker groups at once.
//!
//! A popped message is *invisible* to its group for a time, and comes again unless it is acknowledged by then. A
//! *simple consumer* chooses that time. A *push consumer* sets `auto_renew`, and the gateway then extends the time for
//! as long as the consumer has the message (`clients/client/renewal.rs`). A request's *attempt id* is the client's name
//! for the receive, which it repeats if it got no response.
//!
//! The order of the steps matters in these places:
//!
//! - The caller's rights are checked before the group is looked up, because that lookup can create the group.
//! - The messages of an earlier receive with the same attempt id are released before the pop, so it can get them again.
//! - A [`Receive`] exists from before the pop until its messages are sent or released. A stop waits for it.
//! - Renewal begins before the response is sent, so that an acknowledgement always finds its message there.
mod any_broker;

use super::popped::{self, Popped};
use super::screening::Screen;
use super::{Call, Reply, lite, retries, session, trace};
use crate::api::{
    ClientType, Code, Content, MessageQueue, ReceiveMessageRequest, ReceiveMessageResponse, Resource, Timestamp, frame,
    now_ms,
};
use crate::base::check;
use crate::base::fault::{Fault, Outcome, refuse};
use crate::clients::client::Client;
use crate::clients::client::handle::Subject;
use crate::clients::client::prefetch::{self, FULL_BATCH};
use crate::clients::client::receives::Receive;
use crate::clients::client::renewal;
use crate::clients::quirks::Quirks;
use crate::cluster::group::Group;
use crate::cluster::link::{Frame, Request};
use crate::cluster::route::{ANY_BROKER, Route, Target};
use std::future::pending;
use std::sync::Arc;
use std::time::{Duration, Instant};
use uringmq_proto::body::heartbeat::SubscriptionData;
use uringmq_proto::codes::{request, response};
use uringmq_proto::headers::lite::PopLiteMessage;
use uringmq_proto::headers::pop::PopMessage;

pub(crate) const POLL_MS_MAX: i64 = 20_000;
/// A long poll ends this long before the call's deadline, or halfway to the deadline if that is later.
const POLL_MARGIN_MS: i64 = 1000;
/// The time allowed for the broker's response beyond the poll time.
const LATE_MAX: Duration = Duration::from_secs(10);
/// The remark suffix with which a broker rejects a pop if it takes a `bornTime` of 0 literally.
const TOO_LATE: &str = "is timeout too much";
/// How long a stopping gateway delays its empty response, because clients repeat the call at once.
const STOPPING_PAUSE: Duration = Duration::from_millis(50);
/// How long a push consumer's receive waits if the broker holds no more pops.
const POLLING_FULL_PAUSE: Duration = Duration::from_secs(1);
const ATTEMPT_ID_BYTES_MAX: usize = 255;
/// The size from which a chunk of the response takes no further message.
const PIECE_BYTES: usize = 64 * 1024;
/// The `initMode` with which a group that has no offset starts at the queue's end instead of its first message.
const INIT_MODE_MAX: i32 = 1;
/// The estimated memory of a waiting call, excluding its filter.
const WAITING_BYTES: usize = 4096;
/// The maximum number of unacknowledged, auto-renewed messages per client.
const RENEWED_MAX: usize = 32_768;

/// The response stream of one `ReceiveMessage` call: a status, the messages and a delivery timestamp. Messages are
/// converted only when the connection can accept them.
pub(crate) struct Delivery {
    code: Code,
    /// The encoded status. It is empty once `next_piece` has returned it.
    first: Vec<u8>,
    batch: Option<Batch>,
    /// How many of the batch's messages `next_piece` has returned.
    given: usize,
}

/// Popped messages that are invisible to other consumers. If the batch is dropped before all are sent, they are made
/// visible again.
struct Batch {
    client: Arc<Client>,
    messages: Vec<Popped>,
    /// The topic in the request, with its namespace.
    topic: Resource,
    /// The broker's response, whose memory stays charged while the messages refer to it.
    frame: Frame,
    receive: Receive,
}

impl Drop for Batch {
    fn drop(&mut self) {
        if !self.messages.is_empty() {
            let (client, receive) = (self.client.clone(), self.receive.clone());
            let handles = self.messages.drain(..).map(|popped| popped.handle).collect();
            tokio::spawn(async move {
                renewal::release_unsent(&client, handles).await;
                drop(receive);
            });
        }
    }
}

impl From<Fault> for Delivery {
    fn from(fault: Fault) -> Self {
        Delivery::new(fault.into(), None)
    }
}

impl Delivery {
    fn new(first: Reply, batch: Option<Batch>) -> Self {
        Delivery { code: first.code, first: first.framed, batch, given: 0 }
    }

    pub(crate) fn code(&self) -> Code {
        self.code
    }

    fn count(&self) -> usize {
        self.batch.as_ref().map_or(0, |batch| batch.messages.len())
    }

    /// Whether the broker has reported further messages for the group.
    fn leaves_messages(&self) -> bool {
        self.batch.as_ref().is_some_and(|batch| batch.frame.head.get("restNum") != Some("0"))
    }

    pub(crate) fn has_more(&self) -> bool {
        !self.first.is_empty() || self.given < self.count()
    }

    /// Encodes the next chunk of length-prefixed responses.
    pub(crate) fn next_piece(&mut self) -> Vec<u8> {
        let mut piece = std::mem::take(&mut self.first);
        if let Some(batch) = &self.batch {
            piece.reserve((batch.frame.body.len() + batch.messages.len() * 256).min(PIECE_BYTES));
            while piece.len() < PIECE_BYTES
                && let Some(popped) = batch.messages.get(self.given)
            {
                popped.write_to(&mut piece, batch.client.language, &batch.topic);
                self.given += 1;
            }
        }
        if self.given == self.count() {
            let content = Some(Content::DeliveryTimestamp(Timestamp::of_ms(now_ms())));
            frame(&mut piece, &ReceiveMessageResponse { content });
        }
        piece
    }

    /// Marks the delivery as fully sent, so that dropping it does not make its messages visible again.
    pub(crate) fn complete(mut self) {
        self.batch.iter_mut().for_each(|batch| batch.messages.clear());
    }
}

/// How long the broker may hold the pop: what the client asks for, within `POLL_MS_MAX` and the call's deadline.
fn poll_ms(call: &Call, request: &ReceiveMessageRequest) -> Outcome<i64> {
    let left_ms = call.caller.remaining().map_or(i64::MAX, |left| left.as_millis() as i64);
    match request.long_polling_timeout.as_ref().map_or(POLL_MS_MAX, |asked| asked.ms()) {
        ms @ ..0 => refuse(Code::IllegalPollingTime, format!("long_polling_timeout is {ms} ms, not 0 or more")),
        ms => Ok(ms.min(POLL_MS_MAX).min(left_ms - POLL_MARGIN_MS.min(left_ms / 2))),
    }
}

/// Pops messages. If the master is unavailable, waits for a failover and retries, until `await_failover` gives up.
pub(crate) async fn receive_message(call: &Call, mut request: ReceiveMessageRequest) -> Outcome<Delivery> {
    call.qualify(&mut request)?;
    let mut first_failure = None;
    loop {
        match (receive(call, &request).await, &request.message_queue) {
            (Err(fault), Some(queue)) if fault.is_unsent => {
                let topic = check::topic(&queue.topic)?;
                let since = *first_failure.get_or_insert_with(Instant::now);
                Box::pin(call.cluster.await_failover(topic, since, call.timeout())).await.ok_or(fault)?;
            }
            (outcome, _) => return outcome.map_err(|fault| call.caller.explain(fault)),
        }
    }
}

fn check_limits(request: &ReceiveMessageRequest) -> Outcome<()> {
    if request.batch_size <= 0 {
        return refuse(Code::BadRequest, format!("batch_size is {}, not 1 or more", request.batch_size));
    }
    if request.attempt_id.as_ref().is_some_and(|id| id.len() > ATTEMPT_ID_BYTES_MAX) {
        return refuse(Code::BadRequest, format!("attempt_id has more than {ATTEMPT_ID_BYTES_MAX} bytes"));
    }
    Ok(())
}

fn consumer_type(request: &ReceiveMessageRequest, is_lite: bool) -> ClientType {
    match (is_lite, request.auto_renew) {
        (true, true) => ClientType::LitePushConsumer,
        (true, false) => ClientType::LiteSimpleConsumer,
        (false, true) => ClientType::PushConsumer,
        (false, false) => ClientType::SimpleConsumer,
    }
}

/// Whether the broker has taken a `bornTime` of 0 literally, and so found the pop decades old.
fn is_rejected_as_late(response: &Frame) -> bool {
    response.head.remark.as_ref().is_some_and(|text| text.ends_with(TOO_LATE))
}

async fn receive(call: &Call, request: &ReceiveMessageRequest) -> Outcome<Delivery> {
    let no_queue = MessageQueue::default();
    let (queue, settings) = (request.message_queue.as_ref().unwrap_or(&no_queue), &call.cluster.settings);
    let (topic, group) = (check::topic(&queue.topic)?, check::group(&request.group)?);
    call.caller.may_consume(group, topic)?;
    let invisible_ms = if request.auto_renew {
        settings.renewed_invisible_ms
    } else {
        check::invisible_ms(&request.invisible_duration, settings.invisible_min_ms)?
    };
    let filter = check::subscription(topic, &request.filter_expression)?;
    check_limits(request)?;
    let client = call.client()?;
    if let Some(id) = &request.attempt_id {
        renewal::release_attempt(&client, id).await;
    }
    if request.auto_renew && client.renewals.count() >= RENEWED_MAX {
        return refuse(Code::TooManyRequests, format!("the client has {RENEWED_MAX} messages that it has not settled"));
    }
    let _waiting = call.cluster.budgets.held.take(WAITING_BYTES + session::filter_bytes(&filter))?;
    let consumer = Consumer { call, request, client, queue, topic, group, filter, invisible_ms };
    let broker = queue.broker.as_ref().map_or(ANY_BROKER, |broker| &broker.name);
    let route = call.cluster.route(topic).await?;
    if any_broker::applies(request, &route) {
        return Box::pin(any_broker::receive(&consumer, route, broker)).await;
    }
    let target = route.readable(broker).inspect_err(|_| call.cluster.invalidate_route(topic))?;
    consumer.pop(&route, &target, Duration::MAX).await
}

/// A receive that has passed its checks.
struct Consumer<'a> {
    call: &'a Call,
    request: &'a ReceiveMessageRequest,
    client: Arc<Client>,
    queue: &'a MessageQueue,
    topic: &'a str,
    group: &'a str,
    filter: SubscriptionData,
    invisible_ms: i64,
}

impl Consumer<'_> {
    /// Registers the client's subscription, and returns its group as the broker at `address` has it.
    async fn join(&self, address: &str) -> Outcome<Arc<Group>> {
        let group = self.call.cluster.group(address, self.group).await?;
        let kind = consumer_type(self.request, group.lite_parent.is_some());
        session::subscribe(&self.client, kind, self.group, &self.filter).await;
        Ok(group)
    }

    /// Returns `None` if the client has ended, or the gateway is stopping.
    async fn begin(&self) -> Option<Receive> {
        let receive = Receive::begin(&self.client);
        if receive.is_none() {
            Box::pin(tokio::time::sleep(STOPPING_PAUSE)).await;
        }
        receive
    }

    /// Pops at one broker, which may hold the pop for at most `poll_max`.
    async fn pop(&self, route: &Route, target: &Target<'_>, poll_max: Duration) -> Outcome<Delivery> {
        let Consumer { call, request, ref client, topic, .. } = *self;
        // Pop nothing while there is no memory for a response.
        call.cluster.budgets.responses.check(0)?;
        let group = self.join(target.address).await?;
        let is_lite = group.lite_parent.is_some();
        let poll = || poll_ms(call, request).map(|ms| Duration::from_millis(ms as u64).min(poll_max));
        let whole_poll = poll()?;
        let Some(mut receive) = self.begin().await else { return no_new_message() };
        let kind = consumer_type(request, is_lite);
        let is_ordered = group.is_ordered(route.is_ordered);
        let is_concurrent_push = kind == ClientType::PushConsumer && !is_ordered;
        let admitted = if is_concurrent_push {
            prefetch::admit(client, &receive, self.queue.id, request.batch_size, whole_poll).await
        } else if retries::needs_single_messages(Quirks::of(client.language), kind, &group) {
            Some(1)
        } else {
            Some(request.batch_size)
        };
        let Some(batch_size) = admitted else { return no_new_message() };
        // The wait may have used up some of the call's time.
        let terms = Terms { batch_size: batch_size.min(FULL_BATCH), poll: poll()?, is_ordered, is_lite };
        let asked = self.ask(&mut receive, target, terms).await;
        match asked.as_ref().map(|frame| frame.head.code) {
            Ok(response::POLLING_TIMEOUT | response::PULL_NOT_FOUND) => return no_new_message(),
            // The broker holds at most `popPollingSize` pops, and a large group can have more receives open. That is no
            // error, since the pops that are held get the messages. The pause keeps the client from repeating this at
            // once.
            Ok(response::POLLING_FULL) if is_concurrent_push => {
                Box::pin(receive.wait(whole_poll.min(POLLING_FULL_PAUSE), pending())).await;
                return no_new_message();
            }
            _ => {}
        }
        let frame =
            asked.and_then(Frame::ok).inspect_err(|fault| call.cluster.record_fault(topic, target.address, fault))?;
        let subject = Arc::new(Subject { group: self.group.to_owned(), topic: topic.to_owned() });
        let all = popped::read(&frame, &subject, target.broker, is_lite)?;
        let screen = Screen { client, filter: &self.filter, group: &group, address: target.address };
        let mut messages = screen.retain_deliverable(all).await;
        if messages.is_empty() {
            return refuse(Code::MessageNotFound, "no match message");
        }
        if request.auto_renew {
            popped::mark_pushed(&mut messages, is_ordered || is_lite);
            let handles = messages.iter().map(|popped| popped.handle.clone());
            renewal::begin(client, handles, &call.caller.peer, request.attempt_id.as_deref());
        }
        client.prefetch.record_response(frame.body.len());
        call.caller.peer.record_delivery();
        trace::delivered(client, &messages);
        let topic = self.queue.topic.clone().unwrap_or_default();
        Ok(Delivery::new(Reply::ok(), Some(Batch { client: client.clone(), messages, topic, frame, receive })))
    }

    /// Sends the pop, and returns the broker's response.
    async fn ask(&self, receive: &mut Receive, target: &Target<'_>, terms: Terms) -> Outcome<Frame> {
        let Consumer { ref client, topic, group, ref filter, invisible_ms, .. } = *self;
        let (poll_ms, attempt_id) = (terms.poll.as_millis() as i64, self.request.attempt_id.as_deref());
        // A UringMQ broker treats 0 as its own current time, so clock skew does not matter.
        let born_ms = 0;
        let lite = PopLiteMessage {
            client_id: &client.id,
            consumer_group: group,
            topic,
            max_msg_num: terms.batch_size,
            invisible_ms,
            poll_ms,
            born_ms,
            attempt_id,
        };
        let plain = PopMessage {
            consumer_group: group,
            topic,
            queue_id: target.queue,
            max_msg_nums: terms.batch_size,
            invisible_ms,
            poll_ms,
            born_ms,
            init_mode: INIT_MODE_MAX,
            exp_type: Some(&filter.expression_type),
            exp: Some(&filter.sub_string),
            order: terms.is_ordered,
            attempt_id,
        };
        let (code, mut ext) =
            if terms.is_lite { (request::POP_LITE_MESSAGE, lite.ext()) } else { (request::POP_MESSAGE, plain.ext()) };
        if terms.is_lite {
            ext.extend(lite::pop_field(client));
        }
        let timeout = terms.poll + LATE_MAX;
        let asked = receive.pop(client, target.address, group, Request::new(code, &ext, timeout)).await;
        if terms.is_lite && asked.as_ref().is_ok_and(|frame| frame.head.code == response::SUBSCRIPTION_NOT_EXIST) {
            Box::pin(lite::restore(client, target.address)).await?;
            return receive.pop(client, target.address, group, Request::new(code, &ext, timeout)).await;
        }
        if !asked.as_ref().is_ok_and(is_rejected_as_late) {
            return asked;
        }
        ext.iter_mut().filter(|field| field.0 == "bornTime").for_each(|field| field.1 = now_ms().into());
        receive.pop(client, target.address, group, Request::new(code, &ext, timeout)).await
    }
}

/// What the gateway has decided about one pop.
#[derive(Clone, Copy)]
struct Terms {
    batch_size: i32,
    poll: Duration,
    is_ordered: bool,
    is_lite: bool,
}

fn no_new_message() -> Outcome<Delivery> {
    refuse(Code::MessageNotFound, "no new message")
}
