//! Outgoing connections, and the remoting client that sends one request at a time.
use super::Stream;
use crate::client::{CallError, Exchange, Request};
use std::io;
use std::sync::Arc;
use std::time::Duration;
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};
use tokio::net::{TcpStream, ToSocketAddrs, lookup_host};
use tokio::task::JoinSet;
use tokio::time::timeout;
use tokio_rustls::TlsConnector;
use tokio_rustls::rustls::ClientConfig;
use uringmq_proto::command::OwnedCommand;
use uringmq_resolve::addresses::Addresses;
use uringmq_security::transport::HANDSHAKE_MAX;

/// The delay before a connection attempt to the next address starts, as in RFC 8305 (Happy Eyeballs).
const ATTEMPT_DELAY: Duration = Duration::from_millis(250);

/// Returns the first connection that succeeds. Attempts overlap, because an unreachable host sends no reset and would
/// use up the caller's timeout.
async fn first_to_accept(addresses: &Addresses) -> io::Result<TcpStream> {
    let mut untried = addresses.iter().copied();
    let mut attempts = JoinSet::new();
    loop {
        if let Some(address) = untried.next() {
            attempts.spawn(TcpStream::connect(address));
        }
        if let Ok(Some(ended)) = timeout(ATTEMPT_DELAY, attempts.join_next()).await {
            let connected = ended?;
            if connected.is_ok() || untried.len() + attempts.len() == 0 {
                return connected;
            }
        }
    }
}

/// Connects to the first address of `server` that accepts. Only the TLS handshake has a time limit.
pub async fn connect(server: impl ToSocketAddrs, tls: Option<Arc<ClientConfig>>) -> io::Result<Stream> {
    let addresses = Addresses::new(lookup_host(server).await?)?;
    let socket = first_to_accept(&addresses).await?;
    socket.set_nodelay(true)?;
    let Some(config) = tls else { return Ok(Box::new(socket)) };
    let name = socket.peer_addr()?.ip().into();
    Ok(Box::new(timeout(HANDSHAKE_MAX, TlsConnector::from(config).connect(name, socket)).await??))
}

/// As [`connect`], for a server's peer at `HOST:PORT`, whose last addresses are used while the resolver fails.
pub async fn connect_peer(address: &str, tls: Option<Arc<ClientConfig>>) -> io::Result<Stream> {
    connect(&*uringmq_resolve::look_up_address(address).await?, tls).await
}

/// A connection that carries one request at a time.
#[derive(Debug)]
pub struct Client {
    stream: BufReader<Stream>,
    exchange: Exchange,
}

impl Client {
    pub fn new(stream: Stream) -> Self {
        Client { stream: BufReader::with_capacity(Exchange::READ_BYTES, stream), exchange: Exchange::default() }
    }

    /// Sends a request and returns its response, whatever the response code. The caller limits the time. A cancelled
    /// call may have written half a frame, so the client must then be dropped.
    pub async fn call(&mut self, request: Request<'_>) -> Result<OwnedCommand, CallError> {
        self.stream.write_all(&self.exchange.start(request)).await?;
        self.stream.flush().await?;
        loop {
            let read = self.stream.fill_buf().await?;
            let bytes = read.len();
            let response = self.exchange.receive(read)?;
            self.stream.consume(bytes);
            if let Some(response) = response {
                return Ok(response);
            }
        }
    }
}
