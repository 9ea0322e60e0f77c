//! A request as the handlers receive it.
use std::net::SocketAddr;
use uringmq_proto::command::Command;

/// A request and the connection that it came from.
pub(crate) struct Call<'a> {
    pub cmd: &'a Command<'a>,
    /// The connection's unique number.
    pub connection: u64,
    /// The local address at which the caller reached this controller.
    pub local: SocketAddr,
    pub peer: SocketAddr,
}
