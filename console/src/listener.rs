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
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::Semaphore;
use tokio::time::{sleep, timeout};
use tokio_rustls::TlsAcceptor;
use tracing::{debug, warn};
use uringmq_security::tls::Purpose;

/// Their descriptors come from the server's reserve. Further connections wait in the kernel's backlog.
const CONNECTIONS_MAX: usize = 48;
const HEAD_BYTES_MAX: usize = 16 * 1024;
const HEAD_MAX: Duration = Duration::from_secs(3);
const EXCHANGE_MAX: Duration = Duration::from_secs(60);
const TLS_HANDSHAKE: u8 = 0x16;

#[derive(Clone, Copy)]
pub(crate) struct Peer {
    pub ip: IpAddr,
    pub has_tls: bool,
}

trait Stream: AsyncRead + AsyncWrite + Send + Unpin {}
impl<T: AsyncRead + AsyncWrite + Send + Unpin> Stream for T {}

pub(crate) async fn accept(socket: std::net::TcpListener, port: Arc<Port>) {
    let listener = TcpListener::from_std(socket).expect("a non-blocking socket, inside the runtime");
    let places = Arc::new(Semaphore::new(CONNECTIONS_MAX));
    loop {
        let (place, port) = (places.clone().acquire_owned().await, port.clone());
        match listener.accept().await {
            Ok((socket, peer)) => drop(tokio::spawn(async move {
                if let Err(error) = timeout(EXCHANGE_MAX, serve(socket, peer.ip().to_canonical(), port))
                    .await
                    .unwrap_or_else(|late| Err(late.into()))
                {
                    debug!(%peer, %error, "HTTP connection failed");
                }
                drop(place);
            })),
            Err(error) => {
                warn!(%error, "failed to accept an HTTP connection");
                sleep(Duration::from_secs(1)).await;
            }
        }
    }
}

async fn serve(socket: TcpStream, ip: IpAddr, port: Arc<Port>) -> io::Result<()> {
    let mut first = [0];
    timeout(HEAD_MAX, socket.peek(&mut first)).await??;
    socket.set_nodelay(true)?;
    let peer = Peer { ip, has_tls: first == [TLS_HANDSHAKE] };
    let stream: Box<dyn Stream> = match peer.has_tls {
        true => {
            let seen = health::look(&port.settings.servers[0], false).await.map_err(io::Error::other)?;
            let config =
                seen.transport.server_tls(Purpose::Remoting).ok_or_else(|| io::Error::other("TLS is disabled"))?;
            Box::new(timeout(HEAD_MAX, TlsAcceptor::from(config).accept(socket)).await??)
        }
        false => Box::new(socket),
    };
    let service = service_fn(|request| {
        let reply = crate::respond(port.clone(), peer, request);
        async { Ok::<_, Infallible>(reply.await) }
    });
    let mut http = http1::Builder::new();
    http.timer(TokioTimer::new()).header_read_timeout(HEAD_MAX).max_buf_size(HEAD_BYTES_MAX).keep_alive(false);
    http.serve_connection(TokioIo::new(stream), service).await.map_err(io::Error::other)
}
