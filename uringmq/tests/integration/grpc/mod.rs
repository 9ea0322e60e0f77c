//! Tests the gRPC gateway with a minimal protocol client. `bench-harness/interop/grpc` tests it with the official
//! clients.
//!
//! The client is in `common/grpc.rs`. The submodules get the imports below by `use super::*`.
//!
//! - `serve` starts a server with topics of two queues, given as `name` or `name:TYPE`, and returns it with a client.
//!   The group `g` has already fixed its start on them. The settings `ON` open a broker's gRPC port.
//! - `ask` is a simple consumer's receive request, with an invisible time of 10 minutes. `ask_renewed` is a push
//!   consumer's, whose invisible time the gateway renews. `renewed` counts the messages that it is renewing.
//! - A `Grpc` blocks, and its field `0` is the async client inside. `again_at` opens another connection with the same
//!   client id.
mod changes;
mod cluster;
mod consuming;
mod guards;
mod messages;
mod port;
mod prefetch;
mod renewal;
mod telemetry;
mod wire;

use crate::common::grpc::{
    Grpc, ON, ask, ask_renewed, body, message, port_of, publishing, read_delivery, renewed, serve, subscribing, system,
    unique, wait,
};
use crate::common::http::Http;
use crate::common::{Process, Server};
use std::net::SocketAddr;
use std::sync::atomic::Ordering;
use uringmq_gateway::api::*;
use uringmq_gateway::client::Client;
use uringmq_kit::eventually;
use uringmq_security::Transport;

/// A transaction's message for the topic `t`.
pub(crate) fn half(text: &str) -> Message {
    message("t", text, |s| s.set_message_type(MessageType::Transaction))
}

/// A FIFO message for the topic `t`. All have the same message group, so they go to one queue.
pub(crate) fn in_order(text: &str) -> Message {
    message("t", text, |s| s.message_group = Some("order-7".into()))
}
