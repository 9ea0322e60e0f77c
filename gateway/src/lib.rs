//! RocketMQ's gRPC protocol, for the 5.x clients. The gateway runs on threads of its own, and turns each call into remoting requests to
//! its own broker or to another. So storage, long polling, transactions and access rules exist once, in the broker.
//!
//! The modules are layers, listed from the lowest.
pub mod api;

pub mod client;

mod base;

mod cluster;

mod clients;

mod calls;

mod server;

pub use base::settings::{Broker, Settings};
pub use server::start;
