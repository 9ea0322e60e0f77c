//! The client side of one connection. It sends requests to a peer and passes the peer's requests to a service.
use crate::connection::{self, CallError, Conn, Conns, Start};
use crate::{Limits, Service, greeting};
use std::io::ErrorKind;
use std::net::SocketAddr;
use std::rc::Rc;
use std::time::Duration;
use uringmq_proto::codes::response;
use uringmq_proto::command::{Command, Response};
use uringmq_runtime::net::Stream;
use uringmq_runtime::spawn_local;
use uringmq_security::tls::Purpose;

/// Connects and runs the connection as a detached task of this executor.
///
/// # Errors
/// Returns [`CallError::Connect`] if the TCP connection or the TLS handshake fails or exceeds `timeout`, which is
/// raised to at least 1 ms.
pub async fn connect<S: Service>(
    peer: SocketAddr,
    conns: &Rc<Conns>,
    service: Rc<S>,
    limits: Limits,
    timeout: Duration,
) -> Result<Rc<Conn>, CallError> {
    let failed = |source| CallError::Connect { peer, source };
    let timeout = timeout.max(Duration::from_millis(1));
    let mut stream = Stream::connect(peer, timeout).await.map_err(failed)?;
    let transport = conns.transport();
    let tls = transport.as_ref().map_or(Ok(None), |transport| transport.client_session(Purpose::Remoting, peer.ip()));
    let mut tls = tls.map_err(failed)?;
    if let Some(session) = &mut tls {
        let handshake = uringmq_runtime::timeout(timeout, greeting::secure(session, &mut stream)).await;
        handshake.unwrap_or_else(|| Err(ErrorKind::TimedOut.into())).map_err(failed)?;
    }
    let conn = connection::open(stream, conns, &limits, transport).map_err(failed)?;
    if let Some(session) = tls {
        conn.set_tls(session);
    }
    spawn_local(connection::drive(conn.clone(), conns.clone(), service, Start::With(Vec::new()))).detach();
    Ok(conn)
}

/// A service for clients that expect no requests from their peer. It responds with `REQUEST_CODE_NOT_SUPPORTED`.
pub struct NoService;

impl Service for NoService {
    fn on_request(&self, conn: &Rc<Conn>, cmd: &Command<'_>, _: &[u8]) {
        if !cmd.is_oneway() {
            let remark = format!(" request type {} not supported", cmd.code);
            conn.respond(cmd.opaque, &Response::err(response::REQUEST_CODE_NOT_SUPPORTED, remark));
        }
    }
}
