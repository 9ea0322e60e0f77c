//! Workloads for tests of replicated state. Each builds some state at a master, and checks it at another broker, or
//! after a restart.
pub(crate) mod deliveries;
pub(crate) mod holders;
pub(crate) mod tables;
