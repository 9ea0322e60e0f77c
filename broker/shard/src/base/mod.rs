//! What the data path and all services share: errors, responses, pacing and the limits of the machine.
pub mod descriptors;
pub mod disk_watch;
pub mod error;
pub mod machine;
pub mod off_shard;
pub mod pace;
pub mod poll;
pub mod reply;
pub mod responses;
pub mod sealed_file;
pub mod stop_signal;
pub mod store_settings;
