//! The tables of topics, groups and clients, and their snapshots. No I/O: `control` saves and publishes them.
pub(crate) mod assign;
pub mod attributes;
pub(crate) mod clients;
pub(crate) mod error;
pub mod filters;
pub(crate) mod generations;
pub mod groups;
pub(crate) mod locks;
pub mod mappings;
pub mod modes;
pub(crate) mod ranges;
pub(crate) mod roster;
pub(crate) mod senders;
pub mod snapshot;
pub(crate) mod subscriptions;
pub mod topics;
