//! Code shared by all benchmarks: a client, child processes, ports, clocks and reports.
pub(crate) mod clock;
pub(crate) mod counters;
pub(crate) mod error;
pub(crate) mod hlog;
pub(crate) mod keys;
pub(crate) mod ledger;
pub(crate) mod login;
pub(crate) mod markdown;
pub(crate) mod mistakes;
pub(crate) mod pauses;
pub(crate) mod peer;
pub(crate) mod plot;
pub(crate) mod ports;
pub(crate) mod process;
pub(crate) mod report;
pub(crate) mod scratch;
#[cfg(test)]
pub(crate) mod skip;
pub(crate) mod starts;
pub(crate) mod unlisted;
pub(crate) mod usage;
