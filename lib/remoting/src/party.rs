//! Identifies the sender of the requests on an in-process connection.
use std::net::SocketAddr;

/// The party on whose behalf an in-process connection sends requests.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Party {
    /// The client at this address. Requests are authorized with that client's permissions.
    Client(SocketAddr),
    /// The server itself.
    Server,
}
