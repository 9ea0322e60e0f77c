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
mod addresses;
mod broker_groups;
mod changes;
mod cluster;
mod consuming;
mod guards;
mod kept;
mod lite;
mod messages;
mod namespaces;
mod new_topics;
mod policy;
mod port;
mod prefetch;
mod renewal;
mod telemetry;
mod traces;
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

/// Connects a client that gives this language in `x-mq-language`, by which the gateway knows its quirks.
fn connect_as(server: &Process, language: &str) -> Grpc {
    let mut grpc = Grpc::connect(server);
    grpc.0.set(header::LANGUAGE, language).unwrap();
    grpc
}

/// A FIFO message for the topic `t`. All have the same message group, so they go to one queue.
pub(crate) fn in_order(text: &str) -> Message {
    message("t", text, |s| s.message_group = Some("order-7".into()))
}
