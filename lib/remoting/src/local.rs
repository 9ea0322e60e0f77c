//! Connections from other threads or processes of the server itself. Each is a pair of Unix sockets, so a shard serves
//! it like an accepted connection.
use crate::listener::{ConnectionBalancer, ConnectionPermit, QueuedSocket};
use std::io;
use std::os::fd::OwnedFd;
use std::os::unix::net::UnixStream;
use std::sync::Arc;

pub use crate::party::Party;

/// Opens local connections to the shards of one listener.
#[derive(Clone)]
pub struct LocalConnector(Arc<dyn Fn(OwnedFd, Party) -> io::Result<()> + Send + Sync>);

impl LocalConnector {
    /// Connects to shards of this process. Each connection counts against the limit like an accepted one.
    pub fn new(balancer: ConnectionBalancer) -> Self {
        Self::through(move |socket, party| {
            let (queue, guard) = balancer.assign(ConnectionPermit::take().map_err(io::Error::other)?);
            let handed = queue.try_send((QueuedSocket::Local(socket, party, Vec::new()), guard));
            handed.map_err(|_| io::Error::other("too many connections wait for a shard"))
        })
    }

    /// Connects to shards of another process. `pass_on` must not block, and takes the server's end of each connection to
    /// that process's [`LocalConnector::hand_over`].
    pub fn through(pass_on: impl Fn(OwnedFd, Party) -> io::Result<()> + Send + Sync + 'static) -> Self {
        LocalConnector(Arc::new(pass_on))
    }

    /// Opens a connection, and returns the caller's non-blocking end.
    pub fn connect(&self, party: Party) -> io::Result<UnixStream> {
        let (ours, theirs) = UnixStream::pair()?;
        ours.set_nonblocking(true)?;
        theirs.set_nonblocking(true)?;
        self.hand_over(theirs.into(), party).map(|()| ours)
    }

    /// Has a shard serve the server's end of a connection.
    pub fn hand_over(&self, socket: OwnedFd, party: Party) -> io::Result<()> {
        (self.0)(socket, party)
    }
}
