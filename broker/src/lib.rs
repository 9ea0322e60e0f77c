//! The broker. It runs as one process with one executor per core and uses no locks.
//!
//! The modules are layers, listed from the lowest. A layer imports only those before it; `ARCHITECTURE.md` describes
//! them. The binary starts a broker with [`run`].
#![cfg_attr(not(test), warn(clippy::disallowed_methods, clippy::disallowed_types))]
pub mod config;

pub mod base;

pub mod metadata;

mod shard;

mod access;

mod writer;

mod control;

mod delivery;

pub mod replication;

mod inherited;

mod tiering;

pub mod handlers;

pub mod server;

pub use server::startup::{BrokerRun, Ended, run};
pub use tiering::restore::{RestoreOptions, restore};

/// The store's I/O back end. The store is generic over it, but the broker uses only this type.
pub type Io = uringmq_store::io::glommio::GlommioIo;
pub(crate) type Log = uringmq_store::commit_log::Appender<Io>;
pub(crate) type Keeper = uringmq_store::commit_log::Keeper<Io>;
pub(crate) type LogReader = uringmq_store::commit_log::log_reader::LogReader<Io>;
pub(crate) type ConsumeQueue = uringmq_store::derived::consume_queue::ConsumeQueue<Io>;
pub(crate) type CompactionStore = uringmq_store::derived::compaction::CompactionStore<Io>;
pub(crate) type Index = uringmq_store::derived::index::Index<Io>;

// For `uringmq node`.
pub use {
    control::registration::discovery::TWO_CLUSTERS, tiering::read_only::is_read_only_store,
    tiering::restore::last_backed_up_ms,
};
