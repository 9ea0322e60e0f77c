//! Fault injection tests: kill -9 of a single broker, and faults in a cluster.
mod body;
pub(crate) mod cluster;
pub(crate) mod kill;
