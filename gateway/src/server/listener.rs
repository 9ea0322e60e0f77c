//! Accepts connections, plain or by TLS, and serves HTTP/2 on them.
use super::framing::Unsent;
use super::{Gateway, dispatch};
use crate::base::peer::Peer;
use futures_util::future::BoxFuture;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;
use tokio::net::{TcpListener, TcpStream};
use tokio::runtime::Handle;
use tokio::sync::watch;
use tokio::time::timeout;
use tracing::{debug, warn};
use uringmq_net::tokio::{Acceptor, Incoming, Stream};
use uringmq_remoting::listener::Seat;
use uringmq_security::Transport;
use uringmq_security::transport::HANDSHAKE_MAX;

const ACCEPT_PAUSE: Duration = Duration::from_millis(200);
const CALLS_MAX: u32 = 1024;
const METADATA_BYTES_MAX: u32 = 8 * 1024;
const WINDOW_BYTES: u32 = 1 << 20;
/// A connection is looked at so often: for responses that it does not read, and for whether it is in use.
const PERIOD: Duration = Duration::from_secs(10);
const IDLE_PERIODS_MAX: u32 = 12;

/// Hands each connection to the next of `threads`.
pub(super) async fn accept(
    listener: TcpListener,
    threads: Vec<Handle>,
    gateway: Arc<Gateway>,
    mut stop: BoxFuture<'static, ()>,
) {
    // Dropping the sender tells the connections.
    let (_serving, stopped) = watch::channel(());
    let log_failure = |error: &io::Error| warn!(%error, "failed to accept a gRPC connection");
    let acceptor = Acceptor { listener, pause: ACCEPT_PAUSE, log_failure };
    for thread in threads.iter().cycle() {
        let (socket, from) = tokio::select! {
            accepted = acceptor.next() => accepted,
            () = &mut stop => return,
        };
        match (socket.into_std(), Seat::take()) {
            (Ok(socket), Ok(seat)) => {
                let (gateway, stopped) = (gateway.clone(), stopped.clone());
                thread.spawn(async move {
                    gateway.figures.connections.fetch_add(1, Relaxed);
                    if let Err(error) = serve(socket, from, &gateway, stopped).await {
                        debug!(%from, %error, "gRPC connection failed");
                    }
                    gateway.figures.connections.fetch_sub(1, Relaxed);
                    drop(seat);
                });
            }
            (Ok(_), Err(why)) => warn!(%from, why, "closed a gRPC connection"),
            (Err(error), _) => log_failure(&error),
        }
    }
}

/// Reads the PROXY protocol header and completes the TLS handshake, if the connection has them.
async fn greet(socket: TcpStream, from: SocketAddr, transport: &Transport) -> io::Result<(Stream, Peer)> {
    let local = socket.local_addr()?;
    let mut incoming = Incoming::new(socket)?;
    let mut greeting = incoming.greet(transport, from).await.inspect_err(|error| {
        if error.kind() == io::ErrorKind::InvalidData {
            warn!(%from, received = error.to_string(), "closed a gRPC connection");
        }
    })?;
    if let Some(config) = &mut greeting.tls {
        Arc::make_mut(config).alpn_protocols = vec![b"h2".to_vec()];
    }
    let peer = Peer::new(greeting.peer, SocketAddr::new(local.ip().to_canonical(), local.port()));
    Ok((incoming.into_stream(greeting.tls).await?, peer))
}

async fn serve(
    socket: std::net::TcpStream,
    from: SocketAddr,
    gateway: &Arc<Gateway>,
    mut stopped: watch::Receiver<()>,
) -> io::Result<()> {
    let open = async {
        let (socket, peer) = greet(TcpStream::from_std(socket)?, from, &gateway.cluster.settings.transport).await?;
        let mut http = h2::server::Builder::new();
        http.max_concurrent_streams(CALLS_MAX)
            .max_header_list_size(METADATA_BYTES_MAX)
            .initial_window_size(WINDOW_BYTES)
            .initial_connection_window_size(WINDOW_BYTES);
        Ok::<_, io::Error>((http.handshake::<_, Unsent>(socket).await.map_err(io::Error::other)?, Arc::new(peer)))
    };
    let (mut connection, peer) = Box::pin(timeout(HANDSHAKE_MAX, open)).await??;
    let (mut period, mut idle_periods, mut is_closing) = (tokio::time::interval(PERIOD), 0, false);
    let ended = loop {
        let calls = async {
            while let Some((request, respond)) = connection.accept().await.transpose()? {
                dispatch::start(gateway, &peer, request, respond);
            }
            Ok::<_, h2::Error>(())
        };
        tokio::select! {
            ended = calls => break ended.map_err(io::Error::other),
            _ = stopped.changed(), if !is_closing => is_closing = true,
            _ = period.tick() => {
                if peer.is_stalled() && gateway.cluster.budgets.responses.is_pressed() {
                    warn!(%from, "closed a gRPC connection that does not read its responses (memoryLimitBytes)");
                    break Ok(());
                }
                idle_periods = if peer.was_used() { 0 } else { idle_periods + 1 };
                is_closing |= idle_periods >= IDLE_PERIODS_MAX;
                // It has ignored the request to leave, or is dead.
                if idle_periods > IDLE_PERIODS_MAX {
                    break Ok(());
                }
            }
        }
        if is_closing {
            connection.graceful_shutdown();
        }
    };
    peer.close();
    ended
}
