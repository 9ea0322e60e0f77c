//! The broker. It runs as one process with one executor per core and uses no locks.
//!
//! The modules are layers, listed from the lowest. A layer imports only those before it; `ARCHITECTURE.md` describes
//! them. The binary starts a broker with [`run`].
#![cfg_attr(not(test), warn(clippy::disallowed_methods, clippy::disallowed_types))]

pub mod across_exec;

mod access;

mod control;

mod delivery;

pub mod replication;

mod inherited;

mod tiering;

pub mod handlers;

pub mod server;

pub use server::startup::{BrokerRun, Ended, run};
pub use tiering::restore::{RestoreOptions, restore};

// For `uringmq node`.
pub use {
    control::registration::discovery::TWO_CLUSTERS, tiering::read_only::is_read_only_store,
    tiering::restore::last_backed_up_ms,
};
