//! Accepts slaves on the HA port: the limits on connections, TLS and the login.
use super::{closing, replication, run};
use crate::replication::log_copy::LogCopy;
use crate::replication::log_copy::greeting;
use crate::replication::peers::connected_slave::ConnectedSlave;
use crate::replication::peers::link::Link;
use std::cell::RefCell;
use std::io;
use std::net::IpAddr;
use std::rc::Rc;
use std::time::Instant;
use tracing::warn;
use uringmq_proto::refusal_log::RefusalLog;
use uringmq_remoting::listener::{Accepting, Bound};
use uringmq_runtime::{spawn_local, timeout};
use uringmq_security::transport::{HANDSHAKE_MAX, NodeError};

/// The most slaves connected at once. Far above real deployments, this bounds the memory for their buffers.
const SLAVES_MAX: usize = 64;

/// Limits on the TLS handshakes and logins that are in progress.
const HANDSHAKES_MAX: usize = 1024;

const HANDSHAKES_PER_HOST_MAX: usize = 16;

/// Why a connection to the HA port is refused.
#[derive(Debug, thiserror::Error)]
enum AdmitError {
    #[error(transparent)]
    NotNode(#[from] NodeError),
    #[error("too many handshakes are under way, limit {HANDSHAKES_PER_HOST_MAX} a host")]
    TooManyHandshakes,
    #[error("{0} (haTlsEnable)")]
    Handshake(#[source] io::Error),
    #[error("{0}")]
    Login(#[source] io::Error),
    #[error("too many slaves, limit {SLAVES_MAX}")]
    TooManySlaves,
}

/// Accepts slaves on the HA port until the broker stops. A connection that ends before its first byte is only a probe of
/// the port, and is not logged. A slave closes every connection.
pub(crate) async fn serve(log_copy: &'static LogCopy, bound: Bound) {
    let mut accepting = Accepting::new(bound, closing(log_copy).clone());
    let refusals = Rc::new(RefCell::new(RefusalLog::default()));
    let pending = Rc::default();
    while let Some(stream) = accepting.accept().await {
        let link = match stream.bind_to_executor().and_then(Link::over) {
            Ok(link) => link,
            Err(_) => continue, // the peer has already disconnected
        };
        if log_copy.shard.is_slave() {
            continue;
        }
        let refusals = refusals.clone();
        let pending = Rc::clone(&pending);
        let peer = link.peer;
        spawn_local(async move {
            match admit(log_copy, link, &pending).await {
                Ok(slave) => run(log_copy, slave).await,
                Err(AdmitError::Handshake(error) | AdmitError::Login(error))
                    if error.kind() == io::ErrorKind::UnexpectedEof => {}
                Err(why) => {
                    let line = || format!("closed the connection of {peer} to the HA port: {why}");
                    refusals.borrow_mut().paced(Instant::now(), line).iter().for_each(|line| warn!("{line}"));
                }
            }
        })
        .detach();
    }
}

/// Checks a new connection's address and the connection limits, and performs the handshakes. `pending` has the peer
/// address of each handshake in progress, so that one host cannot take all slots.
async fn admit(log_copy: &LogCopy, link: Link, pending: &RefCell<Vec<IpAddr>>) -> Result<ConnectedSlave, AdmitError> {
    let transport = log_copy.shard.config().transport.clone();
    let host = link.peer.ip();
    transport.check_address(host)?;
    let of_host = pending.borrow().iter().filter(|other| **other == host).count();
    if of_host >= HANDSHAKES_PER_HOST_MAX || pending.borrow().len() >= HANDSHAKES_MAX {
        return Err(AdmitError::TooManyHandshakes);
    }
    pending.borrow_mut().push(host);
    let secured = secure(log_copy, link).await;
    let place = pending.borrow().iter().position(|other| *other == host);
    pending.borrow_mut().swap_remove(place.expect("added above"));
    let slave = secured?;
    if replication(log_copy).slaves.all().len() < SLAVES_MAX { Ok(slave) } else { Err(AdmitError::TooManySlaves) }
}

/// Performs the TLS handshake or the login, if this master needs one.
async fn secure(log_copy: &LogCopy, link: Link) -> Result<ConnectedSlave, AdmitError> {
    let transport = log_copy.shard.config().transport.clone();
    let slave = ConnectedSlave::new(link.secure_as_master(&transport).await.map_err(AdmitError::Handshake)?);
    if greeting::needs_login(log_copy, slave.link.peer.ip()) {
        let outcome = timeout(HANDSHAKE_MAX, greeting::log_in(log_copy, &slave.link)).await;
        outcome.unwrap_or_else(|| Err(io::ErrorKind::TimedOut.into())).map_err(AdmitError::Login)?;
        slave.record_greeting();
    }
    Ok(slave)
}
