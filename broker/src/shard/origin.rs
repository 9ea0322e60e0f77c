//! Identifies the sender of a request.
use std::net::SocketAddr;
use uringmq_proto::types::ConnId;

/// What any shard needs to respond to a request.
#[derive(Clone, Copy, Debug)]
pub struct Origin {
    pub(crate) conn: ConnId,
    pub(crate) opaque: i32,
    pub(crate) oneway: bool,
    pub(crate) peer: SocketAddr,
    pub(crate) version: i32,
    pub(crate) language: u8,
    /// Whether the request arrived on the fast (VIP) port, `listenPort - 2`.
    pub(crate) fast: bool,
}
