//! What operators see of a server: its metrics, its report for the console and `uringmq admin`, and its log. The broker, the NameServer and
//! the controller share it. It has no sockets; `uringmq-console` serves it over HTTP.
#![cfg_attr(not(test), warn(clippy::disallowed_methods, clippy::disallowed_types))]
pub mod config;
pub mod logs;
pub mod metrics;
pub mod priority;
pub mod report;
pub mod survey;
pub mod watch;

pub use config::{ConsoleConfig, MonitorConfig};
pub use watch::Watch;
