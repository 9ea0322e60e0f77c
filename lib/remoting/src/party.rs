//! Identifies the sender of the requests on a local connection.
use std::net::SocketAddr;

/// The party on whose behalf a local connection sends requests.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Party {
    /// The client at this address. Requests are authorized with that client's permissions.
    Client(SocketAddr),
    /// The server itself.
    Server,
}

impl Party {
    /// The client's address, or `None` for the server itself. A party passes between processes in this form.
    pub fn address(self) -> Option<SocketAddr> {
        match self {
            Party::Client(address) => Some(address),
            Party::Server => None,
        }
    }

    /// The inverse of [`Party::address`].
    pub fn at(address: Option<SocketAddr>) -> Self {
        address.map_or(Party::Server, Party::Client)
    }
}
