//! Instances of generic code that is outside the message path. Without this crate, each user compiles its own copy, at its own
//! optimisation level. Here there is one copy, which the `release` profile optimises for size.
pub mod json;
pub mod store;
