//! The producer of the model rig. It sends messages of every kind, over remoting and gRPC.
use super::link::{Link, field};
use super::session::{Session, check};
use super::transactions::{Transaction, Transactions};
use super::{invalid, lite_topic, unique_key};
use crate::model::ops::{Decision, QUEUES_MAX, SendKind, Topic};
use crate::model::reference::{Id, tag_of};
use crate::model::subject::{Addresses, SEGMENT_BYTES};
use uringmq_bench::support::error::BenchError;
use uringmq_bench::support::peer::{GROUP, Half, now_ms};
use uringmq_gateway::api;
use uringmq_proto::codes::{request, response};
use uringmq_proto::command::OwnedCommand;
use uringmq_proto::headers::pop::RecallMessage;
use uringmq_proto::headers::send::SendMessage;
use uringmq_proto::message::{
    BatchItem, parse_offset_id, prop, property, push_batch_item, push_property, sys_flag, with_only,
};

const SEND: i32 = request::SEND_MESSAGE_V2;

#[derive(Clone, Copy)]
pub(crate) struct Outgoing {
    pub(crate) id: Id,
    /// The message whose unique key this one has.
    pub(crate) key: Id,
    pub(crate) topic: Topic,
    pub(crate) queue: u32,
    pub(crate) kind: SendKind,
    /// The delivery time of a timer message, in Unix milliseconds on the broker's clock.
    pub(crate) date_ms: i64,
}

impl Outgoing {
    fn lite_topic(&self) -> Option<String> {
        (self.topic == Topic::Chat).then(|| lite_topic(self.queue))
    }

    fn properties(&self) -> String {
        let mut text = String::new();
        push_property(&mut text, prop::UNIQ_KEY, &unique_key(self.key));
        push_property(&mut text, prop::WAIT, "true");
        push_property(&mut text, prop::TAGS, tag_of(self.id));
        match self.kind {
            SendKind::Timer => push_property(&mut text, prop::TIMER_DELIVER_MS, &self.date_ms.to_string()),
            SendKind::DelayLevel => push_property(&mut text, prop::DELAY, "1"),
            SendKind::Half => Half::mark(&mut text),
            _ => {}
        }
        if let Some(lite) = self.lite_topic() {
            push_property(&mut text, prop::LITE_TOPIC, &lite);
        }
        text
    }
}

pub(crate) struct Producer {
    link: Link,
    session: Session,
    transactions: Transactions,
    recall_handles: Vec<(Id, Topic, String)>,
}

pub(super) fn send_header<'a>(topic: &'a str, queue: u32, properties: &'a str) -> SendMessage<'a> {
    uringmq_bench::support::peer::Outgoing { topic, half: false, queue, properties, body: b"", batch: false }.header()
}

fn log_offset_of(sent: &OwnedCommand) -> Result<u64, BenchError> {
    Ok(sent.get("msgId").and_then(parse_offset_id).ok_or_else(|| invalid("a send", "msgId is not an offset id"))?.1)
}

impl Producer {
    pub(crate) fn connect(addresses: Addresses) -> Result<Self, BenchError> {
        let link = Link::connect(addresses.broker)?;
        let session = Session::connect(addresses.grpc, GROUP)?;
        Ok(Producer { link, session, transactions: Transactions::default(), recall_handles: Vec::new() })
    }

    pub(crate) fn reconnect(&mut self, addresses: Addresses) -> Result<(), BenchError> {
        Producer { link: self.link, session: self.session, .. } = Producer::connect(addresses)?;
        Ok(())
    }

    pub(crate) fn await_route(&self, topic: Topic, queues: u32) -> Result<(), BenchError> {
        self.session.await_route(topic, Some(queues))
    }

    /// Sends `messages`, which must all have the same topic and kind.
    pub(crate) fn send(&mut self, messages: &[Outgoing]) -> Result<(), BenchError> {
        // A producer that resends has only the second response.
        self.recall_handles.retain(|(id, ..)| messages.iter().all(|message| message.id != *id));
        match messages[0].kind {
            SendKind::Batch => self.send_batch(messages),
            kind if kind.is_grpc() => messages.iter().try_for_each(|message| self.send_by_grpc(message)),
            _ => messages.iter().try_for_each(|message| self.send_one(message)),
        }
    }

    fn send_one(&mut self, message: &Outgoing) -> Result<(), BenchError> {
        let (&Outgoing { id, topic, queue, kind, .. }, properties) = (message, message.properties());
        let sys_flag = if kind == SendKind::Half { sys_flag::TRANSACTION_PREPARED } else { 0 };
        let header = SendMessage { sys_flag, ..send_header(topic.name(), queue, &properties) };
        if kind == SendKind::OneWay {
            return self.link.write_oneway(SEND, &header.ext(SEND), id.to_string().as_bytes());
        }
        let sent = self.link.succeed(SEND, &header.ext(SEND), id.to_string().as_bytes())?;
        self.recall_handles.extend(sent.get("recallHandle").map(|handle| (id, topic, handle.to_owned())));
        if kind == SendKind::Half {
            let queue_offset = field(&sent, "queueOffset")?;
            let log_offset = log_offset_of(&sent)? as i64;
            self.transactions.open.push_back((id, Transaction::Remoting { queue_offset, log_offset }));
        }
        Ok(())
    }

    /// Sends one-way from a program that ends at once. A missing topic is created with [`QUEUES_MAX`] queues.
    pub(crate) fn send_and_close(addresses: Addresses, message: &Outgoing) -> Result<(), BenchError> {
        let properties = message.properties();
        let header = send_header(message.topic.name(), message.queue, &properties);
        let header = SendMessage { default_topic_queue_nums: QUEUES_MAX as i32, ..header };
        Link::connect(addresses.broker)?.write_oneway(SEND, &header.ext(SEND), message.id.to_string().as_bytes())
    }

    /// Sends `message` as another service does that puts its own properties over those that it `received`.
    pub(crate) fn send_again(&mut self, message: &Outgoing, received: &str) -> Result<(), BenchError> {
        let own = message.properties();
        let mut properties = with_only(received, |name| property(&own, name).is_none()) + &own;
        push_property(&mut properties, "MAX_OFFSET", "1");
        let header = send_header(message.topic.name(), message.queue, &properties);
        let header = SendMessage { producer_group: "forwarder", ..header };
        self.link.succeed(SEND, &header.ext(SEND), message.id.to_string().as_bytes()).map(drop)
    }

    fn send_batch(&mut self, messages: &[Outgoing]) -> Result<(), BenchError> {
        let mut batch = Vec::new();
        for message in messages {
            let body = message.id.to_string();
            let properties = message.properties();
            push_batch_item(&mut batch, &BatchItem { flag: 0, body: body.as_bytes(), properties: &properties });
        }
        let header = SendMessage { batch: true, ..send_header(messages[0].topic.name(), messages[0].queue, "") };
        self.link.succeed(request::SEND_BATCH_MESSAGE, &header.ext(request::SEND_BATCH_MESSAGE), &batch).map(drop)
    }

    fn send_by_grpc(&mut self, message: &Outgoing) -> Result<(), BenchError> {
        let message_type = match message.kind {
            SendKind::GrpcHalf => api::MessageType::Transaction,
            SendKind::GrpcTimer => api::MessageType::Delay,
            SendKind::GrpcFifo => api::MessageType::Fifo,
            _ if message.topic == Topic::Chat => api::MessageType::Lite,
            _ => api::MessageType::Normal,
        };
        let system_properties = Some(api::SystemProperties {
            message_type: message_type.into(),
            message_id: unique_key(message.key),
            tag: Some(tag_of(message.id).to_owned()),
            body_encoding: api::Encoding::Identity.into(),
            born_timestamp: Some(api::Timestamp::of_ms(now_ms())),
            message_group: (message.kind == SendKind::GrpcFifo).then(|| message.queue.to_string()),
            delivery_timestamp: (message.kind == SendKind::GrpcTimer).then(|| api::Timestamp::of_ms(message.date_ms)),
            lite_topic: message.lite_topic(),
            ..Default::default()
        });
        let topic = api::Resource::named(message.topic.name());
        let body = message.id.to_string().into();
        let messages = vec![api::Message { topic: topic.clone(), system_properties, body, ..Default::default() }];
        let sent: api::SendMessageResponse = self.session.call("SendMessage", &api::SendMessageRequest { messages })?;
        check("SendMessage", sent.status)?;
        let api::SendResultEntry { recall_handle, transaction_id, .. } =
            sent.entries.into_iter().next().unwrap_or_default();
        if !recall_handle.is_empty() {
            self.recall_handles.push((message.id, message.topic, recall_handle));
        }
        if message.kind == SendKind::GrpcHalf {
            self.transactions.published.insert(message.topic);
            self.transactions.open.push_back((message.id, Transaction::Grpc { topic, transaction_id }));
        }
        Ok(())
    }

    /// Recalls the newest timer message. Returns its id if the broker accepts the recall.
    pub(crate) fn recall(&mut self) -> Result<Option<Id>, BenchError> {
        let Some((id, topic, handle)) = self.recall_handles.pop() else { return Ok(None) };
        let header = RecallMessage { producer_group: Some(GROUP), topic: topic.name(), recall_handle: &handle };
        Ok((self.link.call(request::RECALL_MESSAGE, &header.ext(), b"")?.code == response::SUCCESS).then_some(id))
    }

    /// Applies `decision` to the oldest open transaction, if any. Returns its message id and the decision taken,
    /// which for a resent half is that of the first.
    pub(crate) fn decide(&mut self, decision: Decision) -> Result<Option<(Id, Decision)>, BenchError> {
        self.transactions.decide(&mut self.link, &self.session, decision)
    }

    pub(crate) fn decide_again(&mut self) -> Result<(), BenchError> {
        self.transactions.decide_again(&mut self.link, &self.session)
    }

    /// Sends heartbeats, and responds to the transaction checks that have arrived.
    pub(crate) fn serve_checks(&mut self) -> Result<(), BenchError> {
        self.transactions.serve_checks(&mut self.link, &mut self.session)
    }

    /// Forces a new commit log segment by sending two messages that cannot share one. Returns the start offset of the
    /// second message's segment.
    pub(crate) fn roll(&mut self) -> Result<u64, BenchError> {
        let header = send_header("filler", 0, "");
        let body = vec![0; SEGMENT_BYTES as usize / 2];
        self.link.succeed(SEND, &header.ext(SEND), &body)?;
        Ok(log_offset_of(&self.link.succeed(SEND, &header.ext(SEND), &body)?)? / SEGMENT_BYTES * SEGMENT_BYTES)
    }
}
