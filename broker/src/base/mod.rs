//! Utilities shared by all layers: errors, response codes, queue placement and machine information.
pub(crate) mod clock;
pub mod descriptors;
pub(crate) mod disk_watch;
pub(crate) mod error;
pub(crate) mod findings;
pub(crate) mod lease;
pub mod machine;
pub(crate) mod off_shard;
pub(crate) mod pace;
pub(crate) mod placement;
pub(crate) mod poll;
pub(crate) mod quiet;
pub mod refusal;
pub(crate) mod reply;
pub(crate) mod responses;
pub mod sealed_file;
pub mod stop_signal;
pub mod store_settings;
#[cfg(test)]
pub(crate) mod testing;
pub(crate) mod unlogged;
