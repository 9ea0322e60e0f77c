//! Black-box regression tests of the running binary for faults known from RocketMQ deployments. After each case,
//! [`Server::check_healthy`] checks that the process is still running and that a well-behaved client on another
//! connection can still send and pull. Its argument, such as `S07`, only tells the cases apart in failure messages.
//!
//! [`Server::check_healthy`]: crate::common::Server::check_healthy
mod admin;
mod backends;
mod carrying;
mod checks;
mod clock;
mod config_files;
mod durability;
mod environment;
mod extension;
pub(crate) mod fields;
mod filter;
mod full_disk;
mod group_start;
mod inner_batch;
mod late_writes;
mod lifecycle;
mod lite;
mod lmq;
mod log_dirs;
mod machines;
mod namesrv;
mod offsets;
mod owed_pops;
mod pop;
mod protocol;
mod query;
mod refusals;
mod relayout;
mod restart;
mod retry;
mod rocksdb;
mod sent_again;
mod servers;
mod settings;
mod state;
mod static_topic;
mod statistics;
mod store;
mod timers;
pub(crate) mod transactions;
mod unsaved;
mod visibility;
