//! Networking that does not need io_uring. [`client`] is the logic of every remoting client, and does no I/O.
//! [`blocking`] and [`tokio`] add sockets to it. The driver for shards is the crate `uringmq-remoting`. Servers find
//! their peers by [`resolve`], and open their ports by [`listen`].
//!
//! The modules are layers, listed from the lowest.
#[cfg_attr(not(test), warn(clippy::disallowed_methods, clippy::disallowed_types))] // `client` also runs on shards.
pub mod client;

pub mod listen;

pub mod blocking;

pub mod tokio;
