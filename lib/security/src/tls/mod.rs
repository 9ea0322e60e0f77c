//! TLS support, built on rustls.
mod authority;
pub mod blocking;
pub mod certificates;
pub(crate) mod contexts;
mod error;
mod expiry;
mod files;
mod overlap;
mod provider;
mod review;
mod session;
mod verify;
mod x509;

pub use error::{TlsError, is_untrusted};
pub(crate) use review::Review;
pub use review::Severity;
pub use session::{Session, Socket};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Purpose {
    Remoting,
    /// The HA port. Both ends present their server certificates, so a client certificate gives no access to the commit
    /// log.
    Replication,
}
