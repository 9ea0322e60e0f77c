//! The TLS handshake on a shard's socket, with its time limit.
use std::future::poll_fn;
use std::io::{self, ErrorKind};
use uringmq_runtime::net::Stream;
use uringmq_security::tls::{Session, Socket};
use uringmq_security::transport::HANDSHAKE_MAX;

/// Completes the TLS handshake on a socket that nothing else uses yet.
pub async fn secure(session: &mut Session, stream: &mut Stream) -> io::Result<()> {
    stream.socket().set_tcp_nodelay(true)?;
    complete(session, stream).await
}

async fn complete(session: &mut Session, socket: &mut dyn Socket) -> io::Result<()> {
    let done = in_time(poll_fn(|cx| session.poll_handshake(cx, socket))).await;
    done.map_err(|error| io::Error::new(error.kind(), format!("TLS handshake: {error}")))
}

pub(crate) async fn in_time(handshake: impl Future<Output = io::Result<()>>) -> io::Result<()> {
    uringmq_runtime::timeout(HANDSHAKE_MAX, handshake).await.unwrap_or_else(|| Err(ErrorKind::TimedOut.into()))
}
