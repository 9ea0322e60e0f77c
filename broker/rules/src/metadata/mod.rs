//! The tables of topics, groups and clients, and their snapshots. No I/O: `control` saves and publishes them.
pub mod assign;
pub mod attributes;
pub mod clients;
pub mod error;
pub mod filters;
pub mod generations;
pub mod groups;
pub mod locks;
pub mod mappings;
pub mod modes;
pub mod notices;
pub mod ranges;
pub mod roster;
pub mod senders;
pub mod snapshot;
pub mod subscriptions;
pub mod topics;
