//! Authentication, authorization and transport security: request signatures, users and policies, TLS and address lists.
//! Nothing here opens a socket or needs a particular runtime, so the broker, NameServer and controller share this
//! crate.
#![cfg_attr(not(test), warn(clippy::disallowed_methods, clippy::disallowed_types))]
pub mod acl;
pub mod binding;
pub mod config;
mod files;
pub mod hosts;
pub mod networks;
mod proxy;
pub mod signature;
pub mod tls;
pub mod transport;
pub mod yaml_depth;

pub use config::{AclConfig, SecurityConfig};
pub use files::write_private;
pub use transport::Transport;
