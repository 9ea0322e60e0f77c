//! A blocking gRPC connection.
use super::link::CALL_MAX;
use super::{invalid, timed_out};
use crate::model::ops::Topic;
use crate::support::error::BenchError;
use std::io;
use std::net::SocketAddr;
use std::sync::LazyLock;
use std::time::{Duration, Instant};
use tokio::runtime::{Builder, Runtime};
use tokio::task::JoinHandle;
use uringmq_gateway::api::*;
use uringmq_gateway::client::{Client, Stream};
use uringmq_security::Transport;

const KEEP_ALIVE_PERIOD: Duration = Duration::from_secs(30);

/// The shared tokio runtime. Its worker thread drives the connections between blocking calls.
static RUNTIME: LazyLock<Runtime> =
    LazyLock::new(|| Builder::new_multi_thread().worker_threads(1).enable_all().build().expect("a tokio runtime"));

fn wait<T>(what: &str, call: impl Future<Output = io::Result<T>>) -> Result<T, BenchError> {
    RUNTIME.block_on(async { tokio::time::timeout(CALL_MAX, call).await? }).map_err(BenchError::io(what))
}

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
        std::thread::sleep(Duration::from_millis(200));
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
    telemetry: Option<Stream>,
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
        client.set(header::TIMEOUT, "60S").map_err(BenchError::io("setting the deadline"))?;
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
        let reply = wait("Telemetry", async {
            let mut untimed = self.client.clone();
            untimed.metadata.remove(header::TIMEOUT);
            let stream = match &mut self.telemetry {
                Some(stream) => stream,
                closed => closed.insert(untimed.open("Telemetry").await?),
            };
            stream
                .send(&TelemetryCommand { status: None, command: Some(Command::Settings(settings.into())) }, false)?;
            loop {
                let reply = stream.next::<TelemetryCommand>().await?.unwrap_or_default();
                match reply.command {
                    Some(Command::RecoverOrphanedTransaction(check)) => self.checks.push(*check),
                    Some(Command::Settings(settings)) => return Ok(Ok(settings.pub_sub)),
                    _ => return Ok(Err(reply.status)),
                }
            }
        })?;
        reply.or_else(|status| check("Telemetry", status).and(Err(invalid("Telemetry", "it has no settings"))))
    }

    /// Waits until the topic has a route, with exactly `queues` queues if that is given.
    pub(super) fn await_route(&self, topic: Topic, queues: Option<u32>) -> Result<(), BenchError> {
        let addresses = vec![Address { host: self.address.ip().to_string(), port: self.address.port().into() }];
        let endpoints = Some(Endpoints { scheme: AddressScheme::Ipv4.into(), addresses });
        let request = QueryRouteRequest { topic: Resource::named(topic.name()), endpoints };
        await_cache("QueryRoute", || {
            let found = self.call::<QueryRouteResponse>("QueryRoute", &request)?.message_queues.len() as u32;
            Ok(found > 0 && queues.is_none_or(|queues| queues == found))
        })
    }
}
