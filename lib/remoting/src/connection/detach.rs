//! Takes the socket out of a connection, so that another server can continue it with [`crate::listener::resume`].
//!
//! Only the socket passes on, so nothing may be left in this process: no TLS session, no unread PROXY protocol header
//! (`is_greeted`), no buffered input (`input`) and no unsent output. `unanswered` counts the requests that were read
//! and have no response yet.
use super::{Conn, IN_PROCESS_ADDR};
use crate::party::Party;
use std::os::fd::OwnedFd;

impl Conn {
    /// Whether the socket alone is enough to continue the connection. That excludes TLS connections.
    pub fn is_detachable(&self) -> bool {
        self.is_open() && self.is_greeted.get() && self.tls.borrow().is_none()
    }

    /// Who sends the requests of a [local](crate::local) connection. `None` for a TCP connection.
    pub fn party(&self) -> Option<Party> {
        let party = if self.is_servers_own() { Party::Server } else { Party::Client(self.peer()) };
        (self.local == IN_PROCESS_ADDR).then_some(party)
    }

    /// Whether no frame is partly read or written, and exactly `unanswered` requests still await a response.
    pub fn is_quiescent(&self, unanswered: usize) -> bool {
        self.input.bytes() == 0 && self.unsent_bytes() == 0 && self.unanswered.get() == unanswered
    }

    /// Records that the peer will close the connection once it has its responses.
    pub fn set_leaving(&self) {
        self.is_leaving.set(true);
    }

    /// Whether [`Conn::set_leaving`] was called.
    pub fn is_leaving(&self) -> bool {
        self.is_leaving.get()
    }

    /// Duplicates the socket's file descriptor. The duplicate keeps the socket open, unless the connection is closed,
    /// which shuts the socket down.
    pub fn duplicate(&self) -> Option<OwnedFd> {
        self.with_socket(|socket| socket.try_clone()).ok().map(OwnedFd::from)
    }

    /// Ends the connection and returns its socket, without the peer noticing. Use it only in a server that is about to
    /// exit, because the service may get no `on_close`.
    pub fn detach(&self) -> Option<OwnedFd> {
        let socket = self.duplicate()?;
        self.socket.take();
        self.abort();
        Some(socket)
    }
}
