//! Mechanisms that several crates share. They depend on neither RocketMQ's protocol nor a runtime.
#![cfg_attr(not(test), warn(clippy::disallowed_methods, clippy::disallowed_types))]
pub mod atomic_file;
pub mod kept_files;
pub mod log_limiter;
pub mod memory;
pub mod private;
pub mod ranges;
pub mod shared_map;
pub mod store_reads;
pub mod text_file;
pub mod units;
pub mod wake;
