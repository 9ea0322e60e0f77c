//! Code shared by all benchmarks: a client, child processes, ports and reports. The public modules also serve
//! the tests and rigs in `testing/`.
pub mod body;
pub(crate) mod counters;
pub mod error;
pub(crate) mod hlog;
pub mod ledger;
pub mod login;
pub(crate) mod mistakes;
pub(crate) mod pauses;
pub mod peer;
pub mod ports;
pub mod process;
pub(crate) mod report;
pub(crate) mod scratch;
pub mod usage;
