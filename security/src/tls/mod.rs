//! TLS, by rustls.
pub mod blocking;
pub mod certificates;
pub(crate) mod contexts;
mod error;
mod session;
mod verify;

pub use error::TlsError;
pub use session::Session;

#[allow(deprecated, reason = "ring has no post-quantum key exchange; docs/dependencies.md says why it is used")]
fn cryptography() -> rustls::crypto::CryptoProvider {
    rustls::crypto::ring::default_provider()
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Purpose {
    Remoting,
    /// The HA port. Both ends show their server certificates, so a client's certificate gives no access to the log.
    Replication,
}
