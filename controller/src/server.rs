//! The controller's socket server, which reads frames and writes responses without interpreting them. Requests on a
//! connection run concurrently, except for heartbeats, which take effect in arrival order.
use crate::call::Call;
use crate::front::Front;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::io::{AsyncReadExt, AsyncWriteExt, WriteHalf};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{Mutex, Notify, Semaphore};
use tracing::{debug, warn};
use uringmq_net::tokio::{Acceptor, Incoming, Stream};
use uringmq_proto::codes::request;
use uringmq_proto::command::{Command, Response, write_response};
use uringmq_proto::frame::{self, Frame, Serialize, Split};
use uringmq_security::transport::HANDSHAKE_MAX;

/// The most concurrent requests per connection. At this limit the socket is not read.
const IN_FLIGHT_MAX: usize = 64;
const CONNECTIONS_MAX: usize = 8192;
/// A connection is closed if writing a response takes longer than this.
const WRITE_TIMEOUT: Duration = Duration::from_secs(10);
const ACCEPT_PAUSE: Duration = Duration::from_millis(200);

#[derive(Clone, Copy)]
struct Endpoints {
    connection: u64,
    local: SocketAddr,
    peer: SocketAddr,
}

/// Accepts connections until the task is dropped.
pub(crate) async fn accept(server: Arc<Front>, listener: TcpListener) {
    let permits = Arc::new(Semaphore::new(CONNECTIONS_MAX));
    let acceptor = Acceptor {
        listener,
        pause: ACCEPT_PAUSE,
        log_failure: |error| warn!("a connection could not be accepted: {error}"),
    };
    loop {
        let (stream, peer) = acceptor.next().await;
        let Ok(permit) = permits.clone().try_acquire_owned() else {
            let line = || format!("closed the connection of {peer}: there are {CONNECTIONS_MAX} connections");
            server.warn(|log| log.paced(Instant::now(), line));
            continue;
        };
        let server = server.clone();
        tokio::spawn(async move {
            connection(server, stream, peer).await;
            drop(permit);
        });
    }
}

/// Sets up an accepted connection, with a TLS handshake if the client starts one. Returns the stream and the client's
/// address. The text of an `InvalidData` error describes what the peer sent.
async fn greet(server: &Front, socket: TcpStream, peer: SocketAddr) -> io::Result<(Stream, SocketAddr)> {
    let mut incoming = Incoming::new(socket)?;
    let greeting = incoming.greet(&server.config.transport, peer).await?;
    let failed = |error: io::Error| io::Error::new(error.kind(), format!("a TLS handshake that failed: {error}"));
    let stream = tokio::time::timeout(HANDSHAKE_MAX, incoming.into_stream(greeting.tls)).await?.map_err(failed)?;
    Ok((stream, greeting.peer))
}

async fn connection(server: Arc<Front>, stream: TcpStream, peer: SocketAddr) {
    let Ok(local) = stream.local_addr().map(uringmq_net::listen::canonical) else { return };
    let ends = Endpoints { connection: server.next_connection(), local, peer };
    match serve(&server, stream, ends).await {
        Err(error) if error.kind() == io::ErrorKind::InvalidData => {
            server.warn(|log| log.paced(Instant::now(), || format!("{peer} sent {error}; connection closed")));
        }
        Err(error) => debug!(%peer, "connection closed: {error}"),
        Ok(()) => {}
    }
    server.connection_closed(ends.connection);
}

async fn serve(server: &Arc<Front>, stream: TcpStream, mut ends: Endpoints) -> io::Result<()> {
    let idle = Duration::from_secs(server.config.idle_seconds);
    let (stream, peer) = tokio::time::timeout(idle, greet(server, stream, ends.peer)).await??;
    ends.peer = peer;
    let (mut reader, writer) = tokio::io::split(stream);
    let writer = Arc::new(Mutex::new(writer));
    let permits = Arc::new(Semaphore::new(IN_FLIGHT_MAX));
    let broken = Arc::new(Notify::new()); // Signals a partly written response, after which the connection is unusable.
    let mut buffer = Vec::with_capacity(4096);
    let mut first = true;
    loop {
        let late = |_| io::Error::other("idle timeout (serverChannelMaxIdleTimeSeconds)");
        let read = tokio::select! {
            read = tokio::time::timeout(idle, reader.read_buf(&mut buffer)) => read.map_err(late)??,
            () = broken.notified() => return Err(io::Error::other("cannot write responses to the peer")),
        };
        if read == 0 {
            return Ok(());
        }
        let mut at = 0;
        while let Split::Whole { frame, bytes } = frame::split(&buffer[at..], first).map_err(unreadable)? {
            (at, first) = (at + bytes, false);
            let permit = permits.clone().acquire_owned().await.expect("never closed");
            let request = Request::of(frame);
            if Command::decode(frame).map_err(unreadable)?.code == request::BROKER_HEARTBEAT {
                request.answer(server, &writer, ends).await?;
                continue;
            }
            let (server, writer, broken) = (server.clone(), writer.clone(), broken.clone());
            tokio::spawn(async move {
                if let Err(error) = request.answer(&server, &writer, ends).await {
                    debug!(peer = %ends.peer, "failed to send a response: {error}");
                    broken.notify_one();
                }
                drop(permit);
            });
        }
        buffer.drain(..at);
    }
}

fn unreadable(error: impl std::error::Error + Send + Sync + 'static) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, error)
}

/// An owned copy of a request frame, which can outlive the read buffer.
struct Request {
    serialize: Serialize,
    header: Vec<u8>,
    body: Vec<u8>,
}

impl Request {
    fn of(frame: Frame<'_>) -> Self {
        Request { serialize: frame.serialize, header: frame.header.to_vec(), body: frame.body.to_vec() }
    }

    async fn answer(&self, server: &Front, writer: &Mutex<WriteHalf<Stream>>, ends: Endpoints) -> io::Result<()> {
        let frame = Frame { serialize: self.serialize, header: &self.header, body: &self.body };
        let cmd = Command::decode(frame).map_err(unreadable)?;
        if cmd.is_response() {
            return Ok(()); // this server sends no requests, so it expects no responses
        }
        let Endpoints { connection, local, peer } = ends;
        let response = server.respond(&Call { cmd: &cmd, connection, local, peer }).await;
        if cmd.is_oneway() {
            return Ok(());
        }
        let late = |_| io::Error::from(io::ErrorKind::TimedOut);
        tokio::time::timeout(WRITE_TIMEOUT, write(writer, cmd.opaque, &response)).await.map_err(late)?
    }
}

async fn write(writer: &Mutex<WriteHalf<Stream>>, opaque: i32, response: &Response) -> io::Result<()> {
    let mut bytes = Vec::new();
    write_response(&mut bytes, opaque, response);
    let mut writer = writer.lock().await;
    writer.write_all(&bytes).await?;
    writer.flush().await
}
