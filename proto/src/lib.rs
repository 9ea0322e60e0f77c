//! Encoding and decoding of the RocketMQ remoting protocol and of stored records. This crate uses no async code,
//! sockets, files or clocks.
#![cfg_attr(not(test), warn(clippy::disallowed_methods, clippy::disallowed_types))]
pub mod audit;
pub mod body;
pub mod codes;
pub mod command;
mod command_types;
pub mod compressed;
pub mod epochs;
pub mod fastjson;
pub mod frame;
pub mod ha;
pub mod ha_switch;
mod header_binary;
mod header_json;
pub mod headers;
pub mod held;
pub mod in_sync;
mod json_string;
pub mod message;
pub mod names;
pub mod queue_entry;
pub mod queue_extension;
pub mod recall;
pub mod receipt;
pub mod record;
pub mod refusal_log;
mod relaxed_json;
pub mod sharding;
pub mod small_file;
pub mod standing;
pub mod store_files;
pub mod types;
