//! Request handlers, one file per family of requests.
pub(crate) mod ack;
pub(crate) mod admin;
mod arrival;
pub(crate) mod balance;
pub(crate) mod client;
pub(crate) mod cold;
pub(crate) mod compacted;
pub(crate) mod configuration;
pub(crate) mod create;
pub(crate) mod drain;
pub(crate) mod forwarding;
pub(crate) mod group;
pub(crate) mod identity;
mod lifecycle;
pub(crate) mod listing;
pub(crate) mod lite;
pub(crate) mod locate;
pub(crate) mod lock;
pub(crate) mod offset;
pub(crate) mod pop;
pub(crate) mod probe;
pub mod pull;
pub(crate) mod query;
pub(crate) mod redriven;
pub(crate) mod relay;
pub(crate) mod remains;
pub(crate) mod replicas;
pub(crate) mod replicated;
pub(crate) mod reply;
pub mod request;
mod reset_notice;
mod resize;
pub(crate) mod rocksdb;
mod security_findings;
pub(crate) mod send;
pub(crate) mod send_back;
mod send_common;
mod send_rate;
pub(crate) mod static_topic;
pub(crate) mod stats;
pub(crate) mod tier;
pub(crate) mod timer;
pub(crate) mod topic;
pub(crate) mod transaction;
pub(crate) mod undelete;
mod untaken_resets;
pub(crate) mod users;
pub(crate) mod waiting;

use crate::base::error::BrokerError;
use uringmq_proto::command::{Command, Response};
use uringmq_proto::frame::{self, Split};

/// Decodes an async handler's copy of a request frame, which intake has already validated, and runs `f` on it.
pub(crate) async fn with_command(
    bytes: &[u8],
    f: impl AsyncFnOnce(&Command<'_>) -> Result<Response, BrokerError>,
) -> Result<Response, BrokerError> {
    match frame::split_within(bytes, false, usize::MAX) {
        Ok(Split::Whole { frame, .. }) => match Command::decode(frame) {
            Ok(cmd) => f(&cmd).await,
            Err(e) => Err(BrokerError::Body(e.to_string())),
        },
        _ => Err(BrokerError::Body("not a frame".into())),
    }
}
