//! The broker's configuration, tables and decisions.
//!
//! A rule is a function of values: it has no shard, no task and no socket, so a table of cases can test it. A service
//! reads what a rule needs, asks it, and applies the answer. This crate depends on no runtime.
#![cfg_attr(not(test), warn(clippy::disallowed_methods, clippy::disallowed_types))]
pub mod clock;
pub mod config;
pub mod copies;
pub mod delay;
pub mod disk_outlook;
pub mod findings;
pub mod lease;
pub mod lite;
pub mod metadata;
pub mod placement;
pub mod pop;
pub mod prefix;
pub mod property_lookup;
pub mod quiet;
pub mod refusal;
pub mod repair;
pub mod replication;
pub mod retention;
pub mod state_log;
#[cfg(any(test, feature = "testing"))]
pub mod testing;
pub mod timer;
pub mod transaction;
pub mod unlogged;
