//! Reads the PROXY protocol header and completes the TLS handshake of an accepted connection, if it has them.
use super::Conn;
use super::reader::{End, received};
use crate::greeting::in_time;
use futures_lite::ready;
use std::future::poll_fn;
use std::io::ErrorKind;
use std::task::Poll;
use uringmq_security::Transport;
use uringmq_security::tls::Session;

const READ_BYTES: usize = 512;

/// Processes the PROXY protocol header and the TLS handshake, if present. Returns any frame bytes that were read ahead.
pub(super) async fn greet(conn: &Conn, transport: &Transport) -> Result<Vec<u8>, End> {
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
