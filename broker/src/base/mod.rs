//! Utilities shared by all layers: errors, response codes, queue placement, wake-up primitives and machine information.
pub(crate) mod aside;
pub mod descriptors;
pub mod error;
pub mod event;
pub mod join;
pub mod machine;
pub mod placement;
pub mod progress;
pub mod quiet;
pub mod responses;
pub mod stop_signal;
#[cfg(test)]
pub(crate) mod testing;
