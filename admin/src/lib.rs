//! Operator commands: `uringmq admin`, and `uringmq store`, which works on a store that no broker has open.
pub mod secure;
pub mod store;
