//! The gRPC connection of a producer or consumer of the model rig.
//!
//! The rig performs one operation at a time, so each method blocks until the gateway has responded, for at most
//! [`CALL_MAX`]. Like a real client, a session also has a telemetry stream. The gateway sends its transaction checks
//! there, and they are read only during [`Session::exchange`].
use super::link::CALL_MAX;
use super::{invalid, timed_out};
use crate::model::ops::Topic;
use std::io;
use std::net::SocketAddr;
use std::sync::LazyLock;
use std::time::{Duration, Instant};
use tokio::runtime::{Builder, Runtime};
use tokio::task::JoinHandle;
use uringmq_bench::support::error::BenchError;
use uringmq_gateway::api::*;
use uringmq_gateway::client::{Client, Stream};
use uringmq_security::Transport;

/// The deadline that each call tells the gateway. It is shorter than the client's own timeout, [`CALL_MAX`], so that a
/// slow broker shows as the gateway's status, which says what timed out.
const DEADLINE: Duration = Duration::from_secs(60);
const _: () = assert!(DEADLINE.as_secs() < CALL_MAX.as_secs());
const CACHE_POLL_PERIOD: Duration = Duration::from_millis(200);
const KEEP_ALIVE_PERIOD: Duration = Duration::from_secs(30);

/// The shared tokio runtime. Its worker thread drives the connections between blocking calls.
static RUNTIME: LazyLock<Runtime> =
    LazyLock::new(|| Builder::new_multi_thread().worker_threads(1).enable_all().build().expect("a tokio runtime"));

fn wait<T>(what: &str, call: impl Future<Output = io::Result<T>>) -> Result<T, BenchError> {
    RUNTIME.block_on(async { tokio::time::timeout(CALL_MAX, call).await? }).map_err(BenchError::io(what))
}

/// Turns a status other than OK into an error. `is_timeout` recognises those that report a timeout.
pub(super) fn check(what: &'static str, status: Option<Status>) -> Result<(), BenchError> {
    let status = status.unwrap_or_default();
    if matches!(status.code(), Code::ProxyTimeout | Code::MasterPersistenceTimeout) {
        return Err(timed_out(what, status.message));
    }
    if status.is_ok() { Ok(()) } else { Err(BenchError::Refused { what, code: status.code, remark: status.message }) }
}

/// Polls `is_current` until a metadata change has reached the gateway's cache.
pub(super) fn await_cache(
    what: &'static str,
    mut is_current: impl FnMut() -> Result<bool, BenchError>,
) -> Result<(), BenchError> {
    let begun = Instant::now();
    while !is_current()? {
        if begun.elapsed() > CALL_MAX {
            return Err(invalid(what, "the gateway keeps an outdated value"));
        }
        std::thread::sleep(CACHE_POLL_PERIOD);
    }
    Ok(())
}

/// Makes a call without effect in each period, because the gateway closes a connection after two minutes without one.
async fn keep_alive(client: Client) -> io::Result<()> {
    loop {
        tokio::time::sleep(KEEP_ALIVE_PERIOD).await;
        client.call::<StatusResponse>("QueryRoute", &QueryRouteRequest::default()).await?;
    }
}

pub(super) struct Session {
    keep_alive: JoinHandle<io::Result<()>>,
    client: Client,
    address: SocketAddr,
    /// The stream on which settings and the gateway's commands travel. The first [`Session::exchange`] opens it.
    telemetry: Option<Stream>,
    /// The transaction checks that have arrived on that stream. The producer takes them, and responds.
    pub(super) checks: Vec<RecoverOrphanedTransactionCommand>,
}

impl Drop for Session {
    fn drop(&mut self) {
        self.keep_alive.abort();
    }
}

impl Session {
    pub(super) fn connect(address: SocketAddr, client_id: &str) -> Result<Self, BenchError> {
        let mut client = wait("connecting by gRPC", Client::connect(address, client_id, &Transport::default()))?;
        let deadline = format!("{}S", DEADLINE.as_secs()); // S is gRPC's unit for seconds.
        client.set(header::TIMEOUT, &deadline).map_err(BenchError::io("setting the deadline"))?;
        let keep_alive = RUNTIME.spawn(keep_alive(client.clone()));
        Ok(Session { keep_alive, client, address, telemetry: None, checks: Vec::new() })
    }

    pub(super) fn call<R: prost::Message + Default>(
        &self,
        method: &str,
        request: &impl prost::Message,
    ) -> Result<R, BenchError> {
        wait(method, self.client.call(method, request))
    }

    pub(super) fn succeed(&self, method: &'static str, request: &impl prost::Message) -> Result<(), BenchError> {
        check(method, self.call::<StatusResponse>(method, request)?.status)
    }

    pub(super) fn receive(&self, request: &ReceiveMessageRequest) -> Result<Vec<Content>, BenchError> {
        wait("ReceiveMessage", async {
            let mut stream = self.client.start("ReceiveMessage", request).await?;
            let mut all = Vec::new();
            while let Some(ReceiveMessageResponse { content }) = stream.next().await? {
                all.extend(content);
            }
            Ok(all)
        })
    }

    /// Sends the client's settings, and returns the server's. Also collects the transaction checks that have arrived.
    pub(super) fn exchange(&mut self, settings: Settings) -> Result<Option<PubSub>, BenchError> {
        let reply = wait("Telemetry", self.send_settings(settings))?;
        if let Some(Command::Settings(settings)) = reply.command {
            return Ok(settings.pub_sub);
        }
        check("Telemetry", reply.status)?;
        Err(invalid("Telemetry", "it has no settings"))
    }

    /// Returns the first reply that is not a transaction check. It is empty if the gateway has ended the stream.
    async fn send_settings(&mut self, settings: Settings) -> io::Result<TelemetryCommand> {
        let stream = match &mut self.telemetry {
            Some(stream) => stream,
            unopened => {
                // The stream lasts as long as the session, so it has no deadline.
                let mut untimed = self.client.clone();
                untimed.metadata.remove(header::TIMEOUT);
                unopened.insert(untimed.open("Telemetry").await?)
            }
        };
        let command = TelemetryCommand { status: None, command: Some(Command::Settings(settings.into())) };
        let is_last = false; // Later exchanges use the same stream.
        stream.send(&command, is_last)?;
        loop {
            let reply = stream.next::<TelemetryCommand>().await?.unwrap_or_default();
            match reply.command {
                Some(Command::RecoverOrphanedTransaction(check)) => self.checks.push(*check),
                _ => return Ok(reply),
            }
        }
    }

    /// Waits until the topic has a route, with exactly `queues` queues if that is given.
    pub(super) fn await_route(&self, topic: Topic, queues: Option<u32>) -> Result<(), BenchError> {
        let addresses = vec![Address { host: self.address.ip().to_string(), port: self.address.port().into() }];
        let endpoints = Some(Endpoints { scheme: AddressScheme::Ipv4.into(), addresses });
        let request = QueryRouteRequest { topic: Resource::named(topic.name()), endpoints };
        await_cache("QueryRoute", || {
            let listed = self.call::<QueryRouteResponse>("QueryRoute", &request)?.message_queues;
            // Only the planned route of a missing topic takes both of these types.
            let is_planned = |queue: &&MessageQueue| {
                [MessageType::Lite, MessageType::Priority]
                    .iter()
                    .all(|kind| queue.accept_message_types.contains(&(*kind).into()))
            };
            let found = listed.iter().filter(|queue| !is_planned(queue)).count() as u32;
            Ok(found > 0 && queues.is_none_or(|queues| queues == found))
        })
    }
}
