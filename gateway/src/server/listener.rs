//! Accepts connections, plain or by TLS, and serves HTTP/2 on them.
use super::{Gateway, dispatch};
use crate::base::peer::Peer;
use crate::cluster::link::Socket;
use futures_util::future::BoxFuture;
use hyper::server::conn::http2;
use hyper::service::service_fn;
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use std::convert::Infallible;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;
use tokio::io::AsyncReadExt;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;
use tokio::time::{sleep, timeout};
use tokio_rustls::TlsAcceptor;
use tokio_rustls::rustls::ServerConfig;
use tracing::{debug, warn};
use uringmq_remoting::listener::Seat;
use uringmq_security::Transport;
use uringmq_security::transport::HANDSHAKE_MAX;

/// The longest PROXY protocol header, and a byte behind it.
const GREETING_BYTES_MAX: usize = 4097;
const GREETING_POLL: Duration = Duration::from_millis(10);
const CALLS_MAX: u32 = 1024;
const METADATA_BYTES_MAX: u32 = 8 * 1024;
const WINDOW_BYTES: u32 = 1 << 20;
/// A connection is looked at so often: for responses that it does not read, and for whether it is in use.
const PERIOD: Duration = Duration::from_secs(10);
const IDLE_PERIODS_MAX: u32 = 12;
const PING_AFTER: Duration = Duration::from_secs(60);
const PING_MAX: Duration = Duration::from_secs(30);

pub(super) async fn accept(listener: TcpListener, gateway: Arc<Gateway>, mut stop: BoxFuture<'static, ()>) {
    // Dropping the sender tells the connections.
    let (_serving, stopped) = watch::channel(());
    loop {
        let accepted = tokio::select! {
            accepted = listener.accept() => accepted,
            () = &mut stop => return,
        };
        match (accepted, Seat::take()) {
            (Ok((socket, from)), Ok(seat)) => {
                let (gateway, stopped) = (gateway.clone(), stopped.clone());
                tokio::spawn(async move {
                    gateway.figures.connections.fetch_add(1, Relaxed);
                    if let Err(error) = serve(socket, from, &gateway, stopped).await {
                        debug!(%from, %error, "gRPC connection failed");
                    }
                    gateway.figures.connections.fetch_sub(1, Relaxed);
                    drop(seat);
                });
            }
            (Ok((_, from)), Err(why)) => warn!(%from, why, "closed a gRPC connection"),
            (Err(error), _) => {
                warn!(%error, "failed to accept a gRPC connection");
                sleep(Duration::from_millis(200)).await;
            }
        }
    }
}

/// Reads the PROXY protocol header and completes the TLS handshake, if the connection has them.
async fn greet(mut socket: TcpStream, from: SocketAddr, transport: &Transport) -> io::Result<(Box<dyn Socket>, Peer)> {
    let mut first = vec![0; GREETING_BYTES_MAX];
    let greeting = loop {
        let got = socket.peek(&mut first).await?;
        match transport.greet(from, &first[..got]) {
            Ok(Some(greeting)) => break greeting,
            Ok(None) if got == 0 => return Err(io::ErrorKind::UnexpectedEof.into()),
            Ok(None) => sleep(GREETING_POLL).await,
            Err(what) => {
                warn!(%from, received = what, "closed a gRPC connection");
                return Err(io::Error::other(what));
            }
        }
    };
    socket.read_exact(&mut first[..greeting.header_bytes]).await?;
    socket.set_nodelay(true)?;
    let local = socket.local_addr()?;
    let peer = Peer::new(greeting.peer, SocketAddr::new(local.ip().to_canonical(), local.port()));
    let Some(config) = greeting.tls else { return Ok((Box::new(socket), peer)) };
    let mut config = ServerConfig::clone(&config);
    config.alpn_protocols = vec![b"h2".to_vec()];
    Ok((Box::new(TlsAcceptor::from(Arc::new(config)).accept(socket).await?), peer))
}

async fn serve(
    socket: TcpStream,
    from: SocketAddr,
    gateway: &Arc<Gateway>,
    mut stopped: watch::Receiver<()>,
) -> io::Result<()> {
    let (socket, peer) =
        Box::pin(timeout(HANDSHAKE_MAX, greet(socket, from, &gateway.cluster.settings.transport))).await??;
    let peer = Arc::new(peer);
    let service = service_fn(|request| {
        let response = dispatch::respond(gateway.clone(), peer.clone(), request);
        async { Ok::<_, Infallible>(response.await) }
    });
    let mut http = http2::Builder::new(TokioExecutor::new());
    http.timer(TokioTimer::new())
        .auto_date_header(false)
        .max_concurrent_streams(CALLS_MAX)
        .max_header_list_size(METADATA_BYTES_MAX)
        .initial_stream_window_size(WINDOW_BYTES)
        .initial_connection_window_size(WINDOW_BYTES)
        .keep_alive_interval(PING_AFTER)
        .keep_alive_timeout(PING_MAX);
    let mut connection = std::pin::pin!(http.serve_connection(TokioIo::new(socket), service));
    let (mut period, mut idle_periods, mut is_closing) = (tokio::time::interval(PERIOD), 0, false);
    let ended = loop {
        tokio::select! {
            ended = &mut connection => break ended.map_err(io::Error::other),
            _ = stopped.changed(), if !is_closing => is_closing = true,
            _ = period.tick() => {
                if peer.is_stalled() && gateway.cluster.budgets.responses.is_pressed() {
                    warn!(%from, "closed a gRPC connection that does not read its responses (memoryLimitBytes)");
                    break Ok(());
                }
                idle_periods = if peer.was_used() { 0 } else { idle_periods + 1 };
                // The second limit is for a peer that ignores the request to leave.
                is_closing |= idle_periods >= IDLE_PERIODS_MAX;
                if idle_periods > IDLE_PERIODS_MAX {
                    break Ok(());
                }
            }
        }
        if is_closing {
            connection.as_mut().graceful_shutdown();
        }
    };
    peer.close();
    ended
}
