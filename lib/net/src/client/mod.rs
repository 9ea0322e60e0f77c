//! The logic of a remoting client, without I/O.
//!
//! A driver, which is the code that owns the socket, connects through [`Addresses`], encodes and signs requests with
//! [`Calls`], splits its input with [`Framing`], and looks each response up in [`Calls`]. A driver with many requests
//! in flight owns its buffers, so that it can count their memory. The drivers that send one request at a time share
//! `Exchange`.
mod calls;
mod exchange;
mod framing;

pub use calls::{Calls, Request};
pub use exchange::CallError;
pub(crate) use exchange::Exchange;
pub use framing::{Decoded, Framing, InvalidFrame};
