//! Observability for the broker, NameServer and controller: metrics, logging, and the report used by the console and
//! `uringmq admin`. This crate has no sockets; `uringmq-console` serves its data over HTTP.
#![cfg_attr(not(test), warn(clippy::disallowed_methods, clippy::disallowed_types))]
pub mod build;
mod config;
pub mod conflicts;
pub mod findings;
pub mod host;
mod log_level;
pub mod logs;
pub mod metrics;
pub mod priority;
pub mod report;
pub mod survey;
pub mod watch;

pub use config::{ConsoleConfig, MonitorConfig};
pub use watch::Watch;
