//! Operator commands: `uringmq admin`, which talks to a running cluster, and `uringmq store`, which works on a store
//! that no broker has open. The web console shows the same views as `uringmq admin`.
pub mod calls;
pub mod cli;
pub mod cluster;
mod json;
mod line;
mod secure;
pub mod store;
mod time;

pub use time::show as local_time;
