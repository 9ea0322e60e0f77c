//! Connections from other threads of the server's own process. Each is a pair of Unix sockets, so a shard serves it
//! like an accepted connection.
use crate::listener::{ConnectionBalancer, ConnectionPermit, QueuedSocket};
use std::io;
use std::os::unix::net::UnixStream;

pub use crate::party::Party;

/// Opens local connections to the shards of one listener.
#[derive(Clone)]
pub struct LocalConnector {
    balancer: ConnectionBalancer,
}

impl LocalConnector {
    pub fn new(balancer: ConnectionBalancer) -> Self {
        LocalConnector { balancer }
    }

    /// Opens an in-process connection, and returns the caller's non-blocking end. It counts against the connection
    /// limit like an accepted connection.
    pub fn connect(&self, party: Party) -> io::Result<UnixStream> {
        let permit = ConnectionPermit::take().map_err(io::Error::other)?;
        let (ours, theirs) = UnixStream::pair()?;
        ours.set_nonblocking(true)?;
        theirs.set_nonblocking(true)?;
        let (queue, guard) = self.balancer.assign(permit);
        let handed = queue.try_send((QueuedSocket::Local(theirs, party), guard));
        handed.map(|()| ours).map_err(|_| io::Error::other("too many connections wait for a shard"))
    }
}
