//! The start of a connection, before its first frame: a PROXY protocol header and a TLS handshake, if it has them.
use crate::connection::Conn;
use crate::reader::{End, received};
use futures_lite::future::or;
use futures_lite::ready;
use glommio::net::TcpStream;
use glommio::timer::Timer;
use std::future::poll_fn;
use std::io::{self, ErrorKind};
use std::task::Poll;
use uringmq_security::Transport;
use uringmq_security::tls::Session;
use uringmq_security::transport::HANDSHAKE_MAX;

const READ_BYTES: usize = 512;

/// Greets an accepted connection. Returns what it has read of the first frames.
pub(crate) async fn accept(conn: &Conn, transport: &Transport) -> Result<Vec<u8>, End> {
    let mut bytes = Vec::new();
    let greeting = loop {
        let read = poll_fn(|cx| {
            let mut piece = [0; READ_BYTES];
            let got = ready!(conn.poll_read(cx, &mut piece))?;
            bytes.extend_from_slice(&piece[..got]);
            Poll::Ready(Ok(got))
        });
        received(read.await)?;
        if !conn.is_open() {
            return Err(End::Closing);
        }
        if let Some(greeting) = transport.greet(conn.peer(), &bytes).map_err(|what| End::Broken(what.to_owned()))? {
            break greeting;
        }
    };
    conn.set_peer(greeting.peer);
    bytes.drain(..greeting.header_bytes);
    let Some(config) = greeting.tls else { return Ok(bytes) };
    let mut session = Session::server(config, bytes).map_err(End::Failed)?;
    match in_time(poll_fn(|cx| conn.poll_handshake(cx, &mut session))).await {
        Ok(()) => conn.set_tls(session),
        Err(error) if error.kind() == ErrorKind::InvalidData => {
            return Err(End::Broken(format!("a TLS handshake that failed: {error}")));
        }
        Err(error) => return Err(End::Failed(error)),
    }
    Ok(Vec::new())
}

/// Completes the TLS handshake on a socket that nothing else uses yet.
pub async fn handshake(session: &mut Session, socket: &mut TcpStream) -> io::Result<()> {
    socket.set_nodelay(true)?;
    let done = in_time(poll_fn(|cx| session.poll_handshake(cx, socket))).await;
    done.map_err(|error| io::Error::new(error.kind(), format!("TLS handshake: {error}")))
}

async fn in_time(handshake: impl Future<Output = io::Result<()>>) -> io::Result<()> {
    or(handshake, async {
        Timer::new(HANDSHAKE_MAX).await;
        Err(ErrorKind::TimedOut.into())
    })
    .await
}
