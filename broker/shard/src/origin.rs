//! Identifies the sender of a request.
use std::net::SocketAddr;
use uringmq_proto::types::ConnId;

/// What any shard needs to respond to a request.
#[derive(Clone, Copy, Debug)]
pub struct Origin {
    pub conn: ConnId,
    pub opaque: i32,
    pub oneway: bool,
    pub peer: SocketAddr,
    pub version: i32,
    pub language: u8,
    /// Whether the request arrived on the fast (VIP) port, `listenPort - 2`.
    pub fast: bool,
}
