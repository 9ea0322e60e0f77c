//! How the servers are configured: the tables of keys, the files that set them, and values as people type them.
#![cfg_attr(not(test), warn(clippy::disallowed_methods, clippy::disallowed_types))]
pub mod io_backend;
pub mod log_dirs;
pub mod properties;
pub mod settings;
pub mod store_file;
pub mod tier_url;
pub mod typed;
