//! The errors that end a broker's run with exit code 1.
use crate::replication::election::controller::AgentError;
use crate::replication::election::epoch_file::EpochFileError;
use crate::server::start_checks::StartError;
use crate::tiering::start::TierStartError;
use std::io;
use std::net::SocketAddr;
use std::path::PathBuf;
use thiserror::Error;
use uringmq_broker_rules::placement::ShardId;
use uringmq_runtime::Unavailable;
use uringmq_security::acl::AclError;
use uringmq_security::tls::TlsError;
use uringmq_store::StoreError;

/// A failure to start the broker or to shut it down cleanly.
#[derive(Debug, Error)]
pub(super) enum RunError {
    #[error("{key} {why}")]
    UnavailableCpu { key: &'static str, why: String },
    #[error("{}", .0.refusal())]
    Backend(Unavailable),
    #[error(transparent)]
    Check(#[from] StartError),
    #[error(transparent)]
    Tls(#[from] TlsError),
    #[error(transparent)]
    Acl(#[from] AclError),
    #[error("cannot listen on {addr}: {source} ({key})")]
    Listen { addr: SocketAddr, key: &'static str, source: io::Error },
    #[error("cannot listen for slaves on {addr}: {source} (haListenPort)")]
    ListenForSlaves { addr: SocketAddr, source: io::Error },
    #[error("store {root}: {source}")]
    OpenStore { root: PathBuf, source: Box<OpenError> },
    #[error(transparent)]
    Store(#[from] StoreError),
    #[error(transparent)]
    Tier(#[from] TierStartError),
    #[error(transparent)]
    Role(#[from] RoleError),
    #[error("failed to start the executor of shard {id}: {source}")]
    SpawnShard { id: ShardId, source: io::Error },
    #[error(
        "shard {id} of {shards} did not start: {}; check cpuSet and writerCpu, raise the limits of locked memory \
         (ulimit -l) and open files (ulimit -n), or set fewer shards",
        .source.as_ref().map(ToString::to_string).unwrap_or_default()
    )]
    StartShard { id: ShardId, shards: usize, source: Option<io::Error> },
    #[error("a shard panicked")]
    ShardPanicked,
    /// The message from the callback that starts another server in this process: the NameServer or the gateway.
    #[error("{0}")]
    EmbeddedServer(String),
}

/// Why the store cannot be recovered, or a shard cannot open its part of it.
#[derive(Debug, Error)]
pub(super) enum OpenError {
    #[error(transparent)]
    Store(#[from] StoreError),
    #[error("{0} (asyncFlushRingDir, asyncFlushRingBytes)")]
    Ring(#[source] StoreError),
    #[error("failed to start the recovery executor: {0}")]
    SpawnExecutor(#[source] io::Error),
    #[error("recovery did not run: {0}; check cpuSet and the limit of locked memory (ulimit -l)")]
    RunExecutor(#[source] io::Error),
}

/// Why the broker cannot take a role from the controller.
#[derive(Debug, Error)]
pub(super) enum RoleError {
    #[error(transparent)]
    Agent(#[from] AgentError),
    #[error(transparent)]
    Epochs(#[from] EpochFileError),
    #[error("failed to save the epoch file: {0}")]
    SaveEpochs(#[source] StoreError),
    #[error("failed to start the executor that saves the epoch file: {0}")]
    SpawnExecutor(#[source] io::Error),
    #[error("the executor that saves the epoch file failed: {0}")]
    RunExecutor(#[source] io::Error),
}
