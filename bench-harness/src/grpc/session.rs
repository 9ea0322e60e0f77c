//! One gRPC client of the load generator, for `bench grpc` and the runner.
use crate::support::error::BenchError;
use crate::support::login;
use crate::support::peer::GROUP;
use std::net::SocketAddr;
use std::time::{Duration, Instant};
use uringmq_gateway::api::*;
use uringmq_gateway::client::{Client, Stream};

/// Every call's deadline, in the form of `grpc-timeout`.
const DEADLINE: &str = "30S";
const ROUTE_POLL: Duration = Duration::from_millis(500);
const ROUTE_MAX: Duration = Duration::from_secs(60);

pub(crate) struct Session {
    client: Client,
    address: SocketAddr,
    topic: String,
    group: Option<Resource>,
    /// Keeps the client registered.
    _telemetry: Stream,
}

fn check(what: &'static str, status: Option<Status>) -> Result<(), BenchError> {
    match status.unwrap_or_default() {
        status if status.is_ok() => Ok(()),
        Status { code, message } => Err(BenchError::Refused { what, code, remark: message }),
    }
}

fn failed(method: &'static str) -> impl FnOnce(std::io::Error) -> BenchError {
    move |source| BenchError::Io { what: method.to_owned(), source }
}

async fn dial(address: SocketAddr) -> Result<Client, BenchError> {
    let id = format!("uringmq-bench@{}@{:x}", std::process::id(), fastrand::u64(..));
    let mut client =
        Client::connect(address, &id, login::transport()).await.map_err(BenchError::io(address.to_string()))?;
    client.set(header::TIMEOUT, DEADLINE).map_err(failed("setting the deadline"))?;
    // The consumers behave as Java's do, and the gateway gives extra assignments only to clients that it knows.
    client.set(header::LANGUAGE, "JAVA").map_err(failed("setting the language"))?;
    Ok(client)
}

fn endpoints(address: SocketAddr) -> Option<Endpoints> {
    let addresses = vec![Address { host: address.ip().to_string(), port: address.port().into() }];
    Some(Endpoints { scheme: AddressScheme::Ipv4.into(), addresses })
}

/// Waits until the topic has a route, because a new topic reaches the NameServer with a delay.
pub(crate) async fn await_route(address: SocketAddr, topic: &str) -> Result<(), BenchError> {
    let until = Instant::now() + ROUTE_MAX;
    let client = dial(address).await?;
    let request = QueryRouteRequest { topic: Resource::named(topic), endpoints: endpoints(address) };
    loop {
        tokio::time::sleep(ROUTE_POLL).await;
        let response: StatusResponse = client.call("QueryRoute", &request).await.map_err(failed("QueryRoute"))?;
        match check("QueryRoute", response.status) {
            Err(BenchError::Refused { code, .. }) if code == Code::TopicNotFound as i32 && Instant::now() < until => {}
            outcome => return outcome,
        }
    }
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Role {
    Producer,
    Consumer,
}

impl Session {
    /// Connects, and sends the settings of a client in this role.
    pub(crate) async fn open(address: SocketAddr, topic: &str, role: Role) -> Result<Self, BenchError> {
        let client = dial(address).await?;
        let group = if role == Role::Consumer { Resource::named(GROUP) } else { None };
        let entry = SubscriptionEntry { topic: Resource::named(topic), expression: everything() };
        let (kind, pub_sub) = if role == Role::Consumer {
            (
                ClientType::PushConsumer,
                PubSub::Subscription(Subscription {
                    group: group.clone(),
                    subscriptions: vec![entry],
                    ..Default::default()
                }),
            )
        } else {
            (
                ClientType::Producer,
                PubSub::Publishing(Publishing { topics: Vec::from_iter(entry.topic), ..Default::default() }),
            )
        };
        let settings = Settings { client_type: Some(kind.into()), pub_sub: Some(pub_sub), ..Settings::default() };
        let mut untimed = client.clone();
        untimed.metadata.remove(header::TIMEOUT);
        let mut telemetry = untimed.open("Telemetry").await.map_err(failed("Telemetry"))?;
        let command = TelemetryCommand { status: None, command: Some(Command::Settings(Box::new(settings))) };
        telemetry.send(&command, false).map_err(failed("Telemetry"))?;
        check(
            "Telemetry",
            telemetry.next::<StatusResponse>().await.map_err(failed("Telemetry"))?.and_then(|reply| reply.status),
        )?;
        Ok(Session { client, address, topic: topic.to_owned(), group, _telemetry: telemetry })
    }

    async fn call(&self, method: &'static str, request: &impl prost::Message) -> Result<(), BenchError> {
        check(method, self.client.call::<StatusResponse>(method, request).await.map_err(failed(method))?.status)
    }

    pub(crate) async fn send(&self, body: &bytes::Bytes) -> Result<(), BenchError> {
        let system = SystemProperties {
            message_id: format!("01{:032X}", fastrand::u128(..)),
            body_encoding: Encoding::Identity.into(),
            message_type: MessageType::Normal.into(),
            born_timestamp: Some(Timestamp::of_ms(now_ms())),
            born_host: "bench".to_owned(),
            ..SystemProperties::default()
        };
        let message = Message {
            topic: Resource::named(&self.topic),
            system_properties: Some(system),
            body: body.clone(),
            ..Message::default()
        };
        self.call("SendMessage", &SendMessageRequest { messages: vec![message] }).await
    }

    /// Returns the queues from which a push consumer receives.
    pub(super) async fn assignments(&self) -> Result<Vec<MessageQueue>, BenchError> {
        const METHOD: &str = "QueryAssignment";
        let request = QueryAssignmentRequest {
            topic: Resource::named(&self.topic),
            group: self.group.clone(),
            endpoints: endpoints(self.address),
        };
        let response: QueryAssignmentResponse = self.client.call(METHOD, &request).await.map_err(failed(METHOD))?;
        check(METHOD, response.status)?;
        Ok(response.assignments.into_iter().filter_map(|assignment| assignment.message_queue).collect())
    }

    /// Receives up to `most` messages as a push consumer does, with the server renewing their invisible time.
    pub(super) async fn receive(&self, most: usize, poll: Duration) -> Result<Vec<Message>, BenchError> {
        let any = MessageQueue { topic: Resource::named(&self.topic), id: -1, ..MessageQueue::default() };
        self.call_receive(self.receive_request(any, most, poll)).await
    }

    /// Like [`Session::receive`], but from an assignment, and with a new attempt id as the Java client sends it.
    pub(super) async fn receive_from(
        &self,
        queue: &MessageQueue,
        most: usize,
        poll: Duration,
    ) -> Result<Vec<Message>, BenchError> {
        let attempt_id = Some(format!("{:032x}", fastrand::u128(..)));
        self.call_receive(ReceiveMessageRequest { attempt_id, ..self.receive_request(queue.clone(), most, poll) }).await
    }

    fn receive_request(&self, queue: MessageQueue, most: usize, poll: Duration) -> ReceiveMessageRequest {
        ReceiveMessageRequest {
            group: self.group.clone(),
            message_queue: Some(queue),
            filter_expression: everything(),
            batch_size: most as i32,
            auto_renew: true,
            long_polling_timeout: Some(uringmq_gateway::api::Duration::of_ms(poll.as_millis() as i64)),
            ..ReceiveMessageRequest::default()
        }
    }

    async fn call_receive(&self, request: ReceiveMessageRequest) -> Result<Vec<Message>, BenchError> {
        const METHOD: &str = "ReceiveMessage";
        let mut stream = self.client.start(METHOD, &request).await.map_err(failed(METHOD))?;
        let mut messages = Vec::new();
        while let Some(ReceiveMessageResponse { content }) = stream.next().await.map_err(failed(METHOD))? {
            match content {
                Some(Content::Message(message)) => messages.push(*message),
                Some(Content::Status(status)) if status.code() != Code::MessageNotFound => check(METHOD, Some(status))?,
                _ => {}
            }
        }
        Ok(messages)
    }

    /// Acknowledges one message per call, as the official clients do.
    pub(super) async fn acknowledge(&self, message: Message) -> Result<(), BenchError> {
        let SystemProperties { message_id, receipt_handle, .. } = message.system_properties.unwrap_or_default();
        let entries =
            vec![AckMessageEntry { message_id, receipt_handle: receipt_handle.unwrap_or_default(), lite_topic: None }];
        self.call("AckMessage", &AckMessageRequest { group: self.group.clone(), topic: message.topic, entries }).await
    }

    pub(super) async fn heartbeat(&self) -> Result<(), BenchError> {
        self.call(
            "Heartbeat",
            &HeartbeatRequest { group: self.group.clone(), client_type: ClientType::PushConsumer.into() },
        )
        .await
    }

    pub(crate) async fn end(&self) -> Result<(), BenchError> {
        self.call("NotifyClientTermination", &NotifyClientTerminationRequest { group: self.group.clone() }).await
    }
}

fn everything() -> Option<FilterExpression> {
    Some(FilterExpression { kind: FilterType::Tag.into(), expression: "*".to_owned() })
}
