//! The broker's side of tiered storage: supplies the state that uploads need, and restores a store from the tier.
//! Uploads and object formats are in the crate `uringmq-tier`, and the broker's reads are in `shard/tiered.rs`.
mod binding;
mod host;
mod keys;
mod queue_start;
pub(crate) mod read_only;
pub(crate) mod restore;
pub(crate) mod retention;
mod snapshot;
pub(crate) mod start;
pub(crate) mod status;
pub(crate) mod stop;
mod unsettled;
