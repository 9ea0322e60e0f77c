//! Startup, shutdown, message routing between shards, and request intake.
pub(crate) mod cores;
pub mod embedded;
mod error;
mod expiry;
pub(crate) mod inbox;
pub(crate) mod intake;
mod keeping;
pub mod kept_config;
mod layout;
pub mod requests;
pub mod security;
mod shutdown;
pub mod start_checks;
pub mod startup;
mod succession;
