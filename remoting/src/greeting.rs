//! The TLS handshake on a glommio socket, with its time limit.
use futures_lite::future::or;
use glommio::net::TcpStream;
use glommio::timer::Timer;
use std::future::poll_fn;
use std::io::{self, ErrorKind};
use uringmq_security::tls::Session;
use uringmq_security::transport::HANDSHAKE_MAX;

/// Completes the TLS handshake on a socket that nothing else uses yet.
pub async fn handshake(session: &mut Session, socket: &mut TcpStream) -> io::Result<()> {
    socket.set_nodelay(true)?;
    let done = in_time(poll_fn(|cx| session.poll_handshake(cx, socket))).await;
    done.map_err(|error| io::Error::new(error.kind(), format!("TLS handshake: {error}")))
}

pub(crate) async fn in_time(handshake: impl Future<Output = io::Result<()>>) -> io::Result<()> {
    or(handshake, async {
        Timer::new(HANDSHAKE_MAX).await;
        Err(ErrorKind::TimedOut.into())
    })
    .await
}
