//! Utilities shared by all layers: errors, response codes, queue placement and machine information.
pub(crate) mod clock;
pub mod descriptors;
pub(crate) mod disk_watch;
pub mod error;
pub(crate) mod findings;
pub(crate) mod lease;
pub mod machine;
pub(crate) mod off_shard;
pub(crate) mod pace;
pub mod placement;
pub(crate) mod poll;
pub mod quiet;
pub(crate) mod reply;
pub mod responses;
pub mod sealed_file;
pub mod stop_signal;
#[cfg(test)]
pub(crate) mod testing;
pub(crate) mod unlogged;
