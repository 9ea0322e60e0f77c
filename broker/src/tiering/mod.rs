//! The broker's side of tiered storage: what it tells the tier, and restoring a store from it. The crate `uringmq-tier`
//! has the uploads and the formats, and `shard/tiered.rs` the reads.
mod host;
pub(crate) mod restore;
pub(crate) mod retention;
mod snapshot;
pub(crate) mod start;
pub(crate) mod status;
