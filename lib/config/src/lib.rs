//! How the servers are configured: the tables of keys, the files that set them, and values as people type them.
#![cfg_attr(not(test), warn(clippy::disallowed_methods, clippy::disallowed_types))]
pub mod properties;
pub mod settings;
pub mod typed;
