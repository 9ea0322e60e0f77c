//! Request handlers, one file per family of requests.
pub(crate) mod ack;
pub(crate) mod admin;
mod arrival;
pub(crate) mod audit;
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
pub(crate) mod purge;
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

use crate::access::Access;
use crate::control::Control;
use crate::delivery::append::Copies;
use crate::delivery::delay::Delay;
use crate::delivery::escape::Escape;
use crate::delivery::light_queues::LightQueues;
use crate::delivery::limits::Limits;
use crate::delivery::lite::Lite;
use crate::delivery::pop::Pop;
use crate::delivery::timer::Timers;
use crate::delivery::transaction::Transactions;
use crate::replication::Replication;
use crate::replication::acting::Acting;
use crate::replication::election::Election;
use crate::replication::election::controller::Replicas;
use crate::replication::log_copy::LogCopy;
use crate::replication::repair::Repair;
use crate::replication::state::TableSync;
use crate::replication::state::state_log::StateLog;
use crate::tiering::Tiering;
use forwarding::Forwarding;
use stats::AdminState;
use std::rc::Rc;
use uringmq_broker_shard::Shard;
use uringmq_broker_shard::base::error::BrokerError;
use uringmq_broker_shard::sharded::Remote;
use uringmq_broker_shard::sharded::Sharded;
use uringmq_proto::command::{Command, Response};
use uringmq_proto::frame::{self, Split};

/// The services of one shard. Handlers get this struct, and each service gets only those that it uses.
pub struct Services {
    pub(crate) shard: Rc<Shard>,
    pub(crate) shards: Sharded<Services>,
    pub(crate) access: &'static Access,
    pub(crate) control: Remote<Control>,
    pub(crate) light_queues: &'static LightQueues,
    pub(crate) escape: &'static Escape,
    pub(crate) copies: &'static Copies,
    pub(crate) transactions: &'static Transactions,
    pub(crate) timers: &'static Timers,
    pub(crate) delay: &'static Delay,
    pub(crate) pop: &'static Pop,
    pub(crate) lite: &'static Lite,
    pub(crate) limits: &'static Limits,
    pub(crate) replication: Remote<Replication>,
    pub(crate) election: &'static Election,
    pub(crate) repair: &'static Repair,
    pub(crate) state_log: &'static StateLog,
    pub(crate) table_sync: &'static TableSync,
    pub(crate) log_copy: &'static LogCopy,
    pub(crate) acting: &'static Acting,
    pub(crate) tiering: &'static Tiering,
    pub(crate) replicas: Option<Replicas>,
    pub(crate) admin: AdminState,
    pub(crate) forwarding: Forwarding,
}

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
