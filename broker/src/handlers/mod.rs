//! Request handlers, one file per family of requests.
pub mod ack;
pub mod admin;
mod arrival;
pub mod balance;
pub mod client;
pub mod cold;
pub(crate) mod compacted;
mod configuration;
pub mod create;
pub(crate) mod drain;
pub mod group;
pub(crate) mod identity;
mod lifecycle;
mod listing;
pub mod lite;
pub(crate) mod locate;
pub mod lock;
pub mod offset;
pub mod pop;
pub(crate) mod probe;
pub mod pull;
pub mod query;
pub(crate) mod redriven;
pub mod relay;
pub(crate) mod remains;
pub mod replicas;
pub(crate) mod replicated;
pub mod reply;
pub mod request;
mod reset_notice;
mod resize;
pub mod rocksdb;
mod security_findings;
pub mod send;
pub mod send_back;
mod send_common;
mod send_rate;
pub mod static_topic;
pub mod stats;
pub(crate) mod tier;
mod time_search;
pub mod timer;
pub mod topic;
pub mod transaction;
pub(crate) mod undelete;
mod untaken_resets;
pub mod users;
pub(crate) mod waiting;

use crate::base::error::BrokerError;
use uringmq_proto::command::{Command, Response};
use uringmq_proto::frame::{self, Split};

/// Decodes an async handler's copy of a request frame, which intake has already validated, and runs `f` on it.
pub async fn with_command(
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
