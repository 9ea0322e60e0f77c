//! Startup, shutdown, message routing between shards, and request intake.
pub(crate) mod cores;
mod doors;
mod error;
mod expiry;
mod forwarding;
pub mod guest;
pub(crate) mod inbox;
mod inherited;
pub mod intake;
pub mod requests;
mod shutdown;
pub mod start_checks;
pub mod startup;
#[doc(hidden)]
pub mod state;
mod succession;
