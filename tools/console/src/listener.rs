//! Accepts connections, plain or by TLS, and serves one request on each.
use crate::{Port, health};
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::{TokioIo, TokioTimer};
use std::convert::Infallible;
use std::io;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::Semaphore;
use tokio::time::timeout;
use tracing::{debug, warn};
use uringmq_net::tokio::{Acceptor, Incoming, is_alert_of_peer};
use uringmq_security::tls::Purpose;

/// The maximum number of open HTTP connections, which use the server's reserved file descriptors. Further connections
/// wait in the kernel's backlog.
const CONNECTIONS_MAX: usize = 48;
const HEAD_BYTES_MAX: usize = 16 * 1024;
const HEAD_MAX: Duration = Duration::from_secs(3);
const EXCHANGE_MAX: Duration = Duration::from_secs(60);
const ACCEPT_PAUSE: Duration = Duration::from_secs(1);

#[derive(Clone, Copy)]
pub(crate) struct Peer {
    pub ip: IpAddr,
    pub has_tls: bool,
}

pub(crate) async fn accept(socket: std::net::TcpListener, port: Arc<Port>) {
    let listener = TcpListener::from_std(socket).expect("a non-blocking socket, inside the runtime");
    let acceptor = Acceptor {
        listener,
        pause: ACCEPT_PAUSE,
        log_failure: |error| warn!(%error, "failed to accept an HTTP connection"),
    };
    let permits = Arc::new(Semaphore::new(CONNECTIONS_MAX));
    loop {
        let permit = permits.clone().acquire_owned().await;
        let port = port.clone();
        let (socket, peer) = acceptor.next().await;
        tokio::spawn(async move {
            let served = timeout(EXCHANGE_MAX, serve(socket, peer.ip().to_canonical(), port)).await;
            if let Err(error) = served.unwrap_or_else(|late| Err(late.into())) {
                debug!(%peer, %error, "HTTP connection failed");
            }
            drop(permit);
        });
    }
}

async fn serve(socket: TcpStream, ip: IpAddr, port: Arc<Port>) -> io::Result<()> {
    let mut incoming = Incoming::new(socket)?;
    let peer = Peer { ip, has_tls: timeout(HEAD_MAX, incoming.starts_with_tls()).await?? };
    let tls = if peer.has_tls {
        let seen = health::query_status(&port.settings.servers[0], false).await.map_err(io::Error::other)?;
        Some(seen.transport.server_tls(Purpose::Remoting).ok_or_else(|| io::Error::other("TLS is disabled"))?)
    } else {
        None
    };
    let stream = timeout(HEAD_MAX, incoming.into_stream(tls)).await?.inspect_err(|error| {
        // A browser that does not trust the CA sends an alert on each connection, and tells its user itself.
        if error.kind() == io::ErrorKind::InvalidData && !is_alert_of_peer(error) {
            warn!(peer = %ip, %error, "TLS handshake failed on the HTTP port");
        }
    })?;
    let service = service_fn(|request| {
        let reply = crate::respond(port.clone(), peer, request);
        async { Ok::<_, Infallible>(reply.await) }
    });
    let mut http = http1::Builder::new();
    http.timer(TokioTimer::new()).header_read_timeout(HEAD_MAX).max_buf_size(HEAD_BYTES_MAX).keep_alive(false);
    http.serve_connection(TokioIo::new(stream), service).await.map_err(io::Error::other)
}
