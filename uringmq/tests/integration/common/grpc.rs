//! A blocking client for the gRPC gateway, and the messages and requests that it sends.
use super::http::Http;
use super::{Process, Server};
use std::net::SocketAddr;
use std::sync::LazyLock;
use std::sync::atomic::{AtomicU64, Ordering};
use tokio::runtime::Runtime;
use uringmq_gateway::api::*;
use uringmq_gateway::client::{Client, Stream};
use uringmq_kit::eventually;
use uringmq_security::Transport;
/// Settings that open the gRPC port on a free port, and allow any invisible time.
pub(crate) const ON: &str = "grpcPort=0\nshards=2\nminInvisibleTimeMillsForRecv=0\n";

pub(super) static RUNTIME: LazyLock<Runtime> =
    LazyLock::new(|| tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build().unwrap());

/// Runs a future to its end, within a deadline.
pub(crate) fn wait<T>(work: impl Future<Output = T>) -> T {
    RUNTIME.block_on(async { tokio::time::timeout(std::time::Duration::from_secs(90), work).await.expect("in time") })
}

/// The gRPC address that the server logged at its most recent start.
pub(crate) fn port_of(server: &Process) -> SocketAddr {
    let find =
        || server.log().lines().rev().find_map(|line| line.split_once("gRPC port is open addr=")?.1.parse().ok());
    assert!(eventually(|| find().is_some()), "{}", server.log());
    find().unwrap()
}

/// A new message id, in the form that the official clients use.
pub(crate) fn unique() -> String {
    static NEXT: AtomicU64 = AtomicU64::new(0);
    format!("01{:032X}", NEXT.fetch_add(1, Ordering::Relaxed))
}

pub(crate) fn message(topic: &str, body: &str, change: impl FnOnce(&mut SystemProperties)) -> Message {
    let mut system = SystemProperties { message_id: unique(), ..Default::default() };
    change(&mut system);
    Message {
        topic: Resource::named(topic),
        system_properties: Some(system),
        body: body.to_owned().into(),
        ..Default::default()
    }
}

pub(crate) fn system(message: &Message) -> &SystemProperties {
    message.system_properties.as_ref().unwrap()
}

pub(crate) fn body(message: &Message) -> &str {
    std::str::from_utf8(&message.body).unwrap()
}

/// A simple consumer's receive request, without long polling.
pub(crate) fn ask(group: &str, topic: &str) -> ReceiveMessageRequest {
    ReceiveMessageRequest {
        group: Resource::named(group),
        message_queue: Some(MessageQueue { topic: Resource::named(topic), ..Default::default() }),
        batch_size: 32,
        invisible_duration: Some(Duration::of_ms(600_000)),
        long_polling_timeout: Some(Duration::of_ms(0)),
        ..Default::default()
    }
}

/// A push consumer's receive request, with automatic renewal and without long polling.
pub(crate) fn ask_renewed(group: &str, topic: &str) -> ReceiveMessageRequest {
    ReceiveMessageRequest { auto_renew: true, ..ask(group, topic) }
}

/// The number of messages that the gateway renews for push consumers.
pub(crate) fn renewed(server: &Server) -> usize {
    Http::of(server).metric("uringmq_grpc_renewed_messages", &[]).unwrap() as usize
}

pub(crate) fn publishing(topic: &str) -> Settings {
    let topics = Vec::from_iter(Resource::named(topic));
    Settings { pub_sub: Some(PubSub::Publishing(Publishing { topics, ..Default::default() })), ..Default::default() }
}

pub(crate) fn subscribing(kind: ClientType, group: &str, topic: &str) -> Settings {
    let subscriptions = vec![SubscriptionEntry { topic: Resource::named(topic), expression: None }];
    let subscription = Subscription { group: Resource::named(group), subscriptions, ..Default::default() };
    Settings { client_type: Some(kind.into()), pub_sub: Some(PubSub::Subscription(subscription)), ..Default::default() }
}

/// Whether the queue's topic does not exist yet. No topic that exists takes all six types.
pub(crate) fn is_planned(queue: &MessageQueue) -> bool {
    queue.accept_message_types.len() == 6
}

/// A blocking client.
#[derive(Clone)]
pub(crate) struct Grpc(pub Client);

impl Grpc {
    pub(crate) fn connect(server: &Process) -> Self {
        Grpc::through(port_of(server), &Transport::default())
    }

    pub(crate) fn through(port: SocketAddr, transport: &Transport) -> Self {
        Grpc(wait(Client::connect(port, &unique(), transport)).unwrap())
    }

    #[track_caller]
    pub(crate) fn call<R: prost::Message + Default>(&self, method: &str, request: &impl prost::Message) -> R {
        wait(self.0.call(method, request)).unwrap()
    }

    /// Calls a method and returns the status of its first response message.
    #[track_caller]
    pub(crate) fn status(&self, method: &str, request: &impl prost::Message) -> Status {
        let first = wait(async { self.0.start(method, request).await?.next::<StatusResponse>().await });
        first.unwrap().unwrap().status.unwrap()
    }

    pub(crate) fn terminate(&self) {
        assert_eq!(self.status("NotifyClientTermination", &NotifyClientTerminationRequest::default()), Status::ok());
    }

    pub(crate) fn route(&self, topic: &str) -> QueryRouteResponse {
        self.call("QueryRoute", &QueryRouteRequest { topic: Resource::named(topic), endpoints: None })
    }

    /// Waits until the topic exists with this number of queues.
    pub(crate) fn await_route(&self, topic: &str, queues: usize) {
        let has_route = || {
            let listed = self.route(topic).message_queues;
            listed.len() == queues && !listed.iter().any(is_planned)
        };
        assert!(eventually(has_route), "{:?}", self.route(topic));
    }

    /// Waits until a send would create the topic.
    pub(crate) fn await_route_of_new_topic(&self, topic: &str) {
        assert!(eventually(|| self.route(topic).message_queues.iter().any(is_planned)), "{:?}", self.route(topic));
    }

    pub(crate) fn try_send(&self, message: &Message) -> std::io::Result<SendMessageResponse> {
        wait(self.0.call("SendMessage", &SendMessageRequest { messages: vec![message.clone()] }))
    }

    #[track_caller]
    pub(crate) fn send(&self, message: &Message) -> SendResultEntry {
        let mut response = self.try_send(message).unwrap();
        assert!(response.status.as_ref().unwrap().is_ok(), "{response:?}");
        response.entries.remove(0)
    }

    pub(crate) fn try_receive(&self, request: &ReceiveMessageRequest) -> (Status, Vec<Message>) {
        wait(async { read_delivery(self.0.start("ReceiveMessage", request).await.unwrap()).await })
    }

    #[track_caller]
    pub(crate) fn receive(&self, request: &ReceiveMessageRequest) -> Vec<Message> {
        let (status, messages) = self.try_receive(request);
        assert_eq!(status.code(), if messages.is_empty() { Code::MessageNotFound } else { Code::Ok }, "{status:?}");
        messages
    }

    /// Receives until `count` messages have arrived, and asserts that there are no extra ones.
    #[track_caller]
    pub(crate) fn receive_all(&self, request: &ReceiveMessageRequest, count: usize) -> Vec<Message> {
        let (request, mut all) =
            (ReceiveMessageRequest { long_polling_timeout: Some(Duration::of_ms(500)), ..request.clone() }, Vec::new());
        let has_all = eventually(|| {
            all.extend(self.receive(&request));
            all.len() >= count
        });
        assert!(has_all && all.len() == count, "{} of {count}", all.len());
        all
    }

    pub(crate) fn ack(&self, group: &str, message: &Message) -> Code {
        let SystemProperties { message_id, receipt_handle, lite_topic, .. } = system(message).clone();
        let entries = vec![AckMessageEntry { message_id, receipt_handle: receipt_handle.unwrap(), lite_topic }];
        let request = AckMessageRequest { group: Resource::named(group), topic: message.topic.clone(), entries };
        self.status("AckMessage", &request).code()
    }

    pub(crate) fn change(&self, group: &str, message: &Message, invisible_ms: i64) -> ChangeInvisibleDurationResponse {
        let request = ChangeInvisibleDurationRequest {
            group: Resource::named(group),
            topic: message.topic.clone(),
            message_id: system(message).message_id.clone(),
            receipt_handle: system(message).receipt_handle().to_owned(),
            invisible_duration: Some(Duration::of_ms(invisible_ms)),
            ..Default::default()
        };
        self.call("ChangeInvisibleDuration", &request)
    }

    pub(crate) fn forward(&self, group: &str, message: &Message) -> Status {
        let request = ForwardMessageToDeadLetterQueueRequest {
            delivery_attempt: system(message).delivery_attempt(),
            group: Resource::named(group),
            topic: message.topic.clone(),
            message_id: system(message).message_id.clone(),
            receipt_handle: system(message).receipt_handle().to_owned(),
            ..Default::default()
        };
        self.status("ForwardMessageToDeadLetterQueue", &request)
    }

    pub(crate) fn assignments(&self, group: &str, topic: &str) -> Vec<MessageQueue> {
        let request =
            QueryAssignmentRequest { topic: Resource::named(topic), group: Resource::named(group), endpoints: None };
        let response: QueryAssignmentResponse = self.call("QueryAssignment", &request);
        response.assignments.into_iter().map(|one| one.message_queue.unwrap()).collect()
    }

    /// The same client on a new connection.
    pub(crate) fn again_at(&self, port: SocketAddr) -> Self {
        let mut other = Grpc::through(port, &Transport::default());
        other.0.metadata = self.0.metadata.clone();
        other
    }

    /// Opens a telemetry stream and sends `settings`. Returns the stream and the server's first command.
    pub(crate) fn telemetry(&self, settings: Settings) -> (Stream, TelemetryCommand) {
        let mut stream = wait(self.0.open("Telemetry")).unwrap();
        stream
            .send(&TelemetryCommand { status: None, command: Some(Command::Settings(Box::new(settings))) }, false)
            .unwrap();
        let first = wait(stream.next()).unwrap().unwrap();
        (stream, first)
    }
}

/// Reads a `ReceiveMessage` stream, and asserts its order: the status, the messages, and the delivery timestamp.
pub(crate) async fn read_delivery(mut stream: Stream) -> (Status, Vec<Message>) {
    let mut contents = Vec::new();
    while let Some(ReceiveMessageResponse { content }) = stream.next().await.unwrap() {
        contents.push(content.unwrap());
    }
    let [Content::Status(status), messages @ .., Content::DeliveryTimestamp(_)] = &contents[..] else {
        panic!("{contents:?}")
    };
    let message = |content: &Content| {
        if let Content::Message(message) = content { (**message).clone() } else { panic!("{content:?}") }
    };
    (status.clone(), messages.iter().map(message).collect())
}

/// Starts a server with two-queue topics, each given as `name` or `name:TYPE`. Group `g` receives once from each, which
/// fixes its start offsets.
pub(crate) fn serve(name: &str, more: &str, topics: &[&str]) -> (Server, Grpc) {
    let server = Server::start(name, &format!("{ON}{more}"));
    let grpc = Grpc::connect(&server);
    server.await_registration();
    for topic in topics {
        let (topic, kind) = topic.split_once(':').unwrap_or((topic, "NORMAL"));
        server.client().create_topic_with(topic, "2", &format!("+message.type={kind}"));
        grpc.await_route(topic, 2);
        assert!(grpc.receive(&ask("g", topic)).is_empty());
    }
    (server, grpc)
}
