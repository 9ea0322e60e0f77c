//! Sockets on tokio, plain or with TLS, for the controller, the gRPC gateway and the HTTP port.
mod accept;
mod client;

pub use accept::{Acceptor, Incoming, is_alert_of_peer};
pub use client::{Client, connect, connect_peer};

use std::fmt::Debug;
use tokio::io::{AsyncRead, AsyncWrite};

pub trait Socket: AsyncRead + AsyncWrite + Send + Sync + Unpin + Debug {}
impl<T: AsyncRead + AsyncWrite + Send + Sync + Unpin + Debug> Socket for T {}

/// An established connection. Writes must be flushed, because TLS buffers them.
pub type Stream = Box<dyn Socket>;
