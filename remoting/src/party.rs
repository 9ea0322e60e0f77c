//! The sender behind a local connection.
use std::net::SocketAddr;

/// Whose requests a local connection carries.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Party {
    /// The client at this address. The requests need that client's rights.
    Client(SocketAddr),
    /// The server itself.
    Server,
}
