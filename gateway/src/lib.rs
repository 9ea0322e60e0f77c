//! RocketMQ's gRPC protocol, for the 5.x clients. The gateway runs on its own threads and translates each call into
//! remoting requests to the local broker or a remote broker. Storage, long polling, transactions and access rules are
//! therefore implemented only once, in the broker.
//!
//! Each gRPC client has a connection of its own to each broker, signed as its user. To the gateway's own broker that is
//! a pair of Unix sockets, which carries the client's address. The gateway keeps only clients' settings, the receipt
//! handles that it renews, and cached routes. At a stop it finishes its receives, and saves those handles for its next
//! start.
//!
//! The modules are layers, listed from the lowest.
pub mod api;

pub mod client;

mod base;

mod cluster;

mod clients;

mod calls;

mod server;

pub use base::settings::{Broker, Settings, Tracing};
pub use server::start;
